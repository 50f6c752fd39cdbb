import errno
import os
import signal
import subprocess
from pathlib import Path

import pytest

from fencepost import linux


def test_a_pidfd_signals_its_process_and_fails_once_it_is_gone() -> None:
    with subprocess.Popen(["sleep", "600"]) as process:
        handle = linux.pidfd_open(process.pid)
        linux.pidfd_send_signal(handle, signal.SIGTERM)
        assert process.wait() == -signal.SIGTERM
    with pytest.raises(ProcessLookupError):
        linux.pidfd_send_signal(handle, signal.SIGTERM)
    with pytest.raises(ProcessLookupError):
        linux.pidfd_open(process.pid)
    assert not os.get_inheritable(handle)
    os.close(handle)
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        linux.pidfd_send_signal(handle, signal.SIGTERM)


def test_a_memory_file_has_no_path() -> None:
    file = linux.memfd_create("certificate")
    try:
        assert str(Path(f"/proc/self/fd/{file}").readlink()) == "/memfd:certificate (deleted)"
        assert not os.get_inheritable(file)
    finally:
        os.close(file)
