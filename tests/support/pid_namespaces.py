"""Runs a program as a container runtime does: as PID 1 of a new PID namespace, whose exit kills all other processes."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from fencepost.worker.engine.linux import host
from tests.support.processes import ENVIRON, HANG_S, ROOT, wait_for

_IMPORT_PATH = [ROOT, *(Path(each).absolute() for each in os.environ.get("PYTHONPATH", "").split(":") if each)]
_ENVIRON = {**ENVIRON, "PYTHONPATH": ":".join(map(str, _IMPORT_PATH))}
"""Keeps the packages of the host tests, such as Django."""
UNSHARE = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
INIT = [
    sys.executable,
    "-S",
    "-c",
    """
import os, signal, sys
main = os.posix_spawn(sys.argv[1], sys.argv[1:], os.environ)
signal.signal(signal.SIGTERM, lambda *_: os.kill(main, signal.SIGTERM))
while (child := os.wait())[0] != main:
    pass
sys.exit(os.waitstatus_to_exitcode(child[1]))
""",
]
"""Like `docker run --init`: forwards SIGTERM, reaps orphans and exits with its child."""


_KUBELET_MOUNTS = """
mkdir -p "${0%/*}" dev/shm && touch "$0" dev/null dev/urandom dev/termination-log
for each in null urandom; do mount --bind /dev/$each dev/$each; done
mount --bind "$0" dev/termination-log
mount --rbind dev /dev
exec "$@"
"""


def in_kubelet_container(start, argv, *, privileged=False):
    """Return a command that runs `argv` with the kubelet's mount for `start`, given as CONTAINER/HEX."""
    source = f"pods/{'0' * 32}/containers/{start}"
    confine = [] if privileged else ["setpriv", "--bounding-set=-sys_admin,-sys_ptrace", "--inh-caps=-all"]
    return ["unshare", "--mount", "sh", "-ec", _KUBELET_MOUNTS, source, *confine, *argv]


def require_pid_namespaces():
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("PID namespaces need root")


def children(pid):
    return [int(each) for path in Path(f"/proc/{pid}/task").glob("*/children") for each in path.read_text().split()]


class Container:
    """A running PID namespace. Leaving its block kills it.

    Attributes:
        init: its first process, by its PID on the host.
    """

    def __init__(self, argv, folder, log, pod=None):
        """With `pod`, join that container's PID namespace, as with `shareProcessNamespace`."""
        if pod is not None:
            # A process that started in a worker's own clock tick could be its child, and prevents any proof of stop.
            _, pod_ticks = host.key_of(pod.init)
            wait_for("the next clock tick", lambda: host.now_ticks() > pod_ticks)
        runtime = UNSHARE if pod is None else ["nsenter", f"--target={pod.init}", "--pid", "--mount", f"--wd={folder}"]
        with log.open("ab") as output:
            self._runtime = subprocess.Popen(
                [*runtime, *argv], cwd=folder, env=_ENVIRON, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        (self.init,) = wait_for("the container's init", lambda: children(self._runtime.pid))
        wait_for("its program", lambda: Path(f"/proc/{self.init}/comm").read_text().strip() != runtime[0])

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    @property
    def namespace(self):
        return Path(f"/proc/{self.init}/ns/pid")

    def terminate(self):
        os.kill(self.init, signal.SIGTERM)

    def wait(self, grace_s=HANG_S):
        """Return the exit status; None if the container had to be killed after `grace_s`."""
        try:
            return self._runtime.wait(grace_s)
        except subprocess.TimeoutExpired:
            self.kill()
            return None

    def kill(self):
        """Send SIGKILL to its first process, and wait for its exit. That empties a namespace of its own."""
        if self._runtime.poll() is None:
            os.kill(self.init, signal.SIGKILL)
            self._runtime.wait()
