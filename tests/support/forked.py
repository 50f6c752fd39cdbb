"""Starts a real process by forking one that has imported the product, which is most of the cost of a start.

Its command line in /proc is the fork server's.
"""

import json
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import weakref
from contextlib import suppress
from functools import cache
from pathlib import Path

from tests.support.cpu_time import FORKED_CPU_S
from tests.support.failures import watch_log

SERVER = Path(__file__).with_name("fork_server.py")
_MOUNTS = Path("/proc/self/ns/mnt")
_FIRST_MOUNTS = _MOUNTS.readlink()


def has_own_mounts() -> bool:
    """Return whether the test has entered a mount namespace, which a forked process would not share."""
    return _MOUNTS.readlink() != _FIRST_MOUNTS


@cache
def _connect(preloaded: tuple[str, ...], env: frozendict, _open_files: tuple[int, int]) -> int:
    """Start a fork server, which lasts as long as this process, and return the descriptor for its requests."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    with ours, theirs:
        command = [sys.executable, "-P", SERVER, str(theirs.fileno()), *preloaded]
        options = {"stdin": subprocess.DEVNULL, "env": env, "cwd": "/", "pass_fds": [theirs.fileno()]}
        started = subprocess.run(command, capture_output=True, text=True, check=False, **options)
        assert started.returncode == 0, started.stderr
        return ours.detach()


class ForkedProcess:
    """Runs `python -m MODULE ARGUMENTS` in a new session, with the part of `Popen`'s interface that tests use."""

    def __init__(self, module, arguments, *, preloaded, log, cwd, env):
        self.args = [module, *arguments]
        self.returncode = None
        watch_log(Path(log.name).absolute())
        request = {"folder": str(cwd), "module": module, "arguments": [str(each) for each in arguments]}
        self._replies, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        weakref.finalize(self, self._replies.close)
        requests = _connect(preloaded, frozendict(env), resource.getrlimit(resource.RLIMIT_NOFILE))
        with theirs, socket.socket(fileno=os.dup(requests)) as server:
            socket.send_fds(server, [json.dumps(request).encode()], [log.fileno(), theirs.fileno()])
        self.pid = json.loads(self._replies.recv(1024))

    def poll(self):
        with suppress(subprocess.TimeoutExpired):
            self.wait(timeout=0)
        return self.returncode

    def wait(self, timeout=None):
        """Return the exit code. The reply stays in the socket, so that several threads can wait."""
        replied = select.poll()
        replied.register(self._replies, select.POLLIN)
        if not replied.poll(None if timeout is None else timeout * 1000):
            raise subprocess.TimeoutExpired(self.args, timeout)
        if self.returncode is None:
            self.returncode, cpu_s = json.loads(self._replies.recv(1024, socket.MSG_PEEK))
            FORKED_CPU_S.append(cpu_s)
        return self.returncode

    def send_signal(self, number):
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)
