"""Starting a command when the host is out of processes."""

import errno
import os
from unittest.mock import Mock

import pytest

from fencepost.worker.engine.commands.record import Job
from fencepost.worker.engine.commands.spawn import NotStarted, spawn


def test_failed_fork_closes_both_ends_of_the_error_pipe(monkeypatch):
    pipe = os.pipe()
    inode = os.fstat(pipe[0])
    monkeypatch.setattr(os, "pipe2", lambda _: pipe)
    monkeypatch.setattr(os, "fork", Mock(side_effect=OSError(errno.EAGAIN, "out of processes")))
    with pytest.raises(NotStarted, match="out of processes"):
        spawn(Job("run", 1, ["/bin/true"], {}, None, None, "", 0, 0.0, umask=0o077), 1, 2, ())
    assert [each for each in pipe if refers_to(each, inode)] == []


def refers_to(descriptor, inode):
    """Return whether a descriptor is open on this inode; another thread may have reused its number."""
    try:
        return os.path.samestat(os.fstat(descriptor), inode)
    except OSError:
        return False
