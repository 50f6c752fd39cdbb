"""The fork server of isolated tasks. It imports the framework once, but no user code.

Its keepers fork a task's process instead of executing a new interpreter. That process must behave like the
interpreter that the job's command line starts, so a keeper runs that command line whenever the two could differ.
"""

import ctypes
import os
import re
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from importlib.machinery import PathFinder
from importlib.util import find_spec
from io import TextIOWrapper
from pathlib import Path
from typing import Final

from fencepost.worker.engine import keeper, task_process
from fencepost.worker.engine.commands.record import Job
from fencepost.worker.engine.commands.spawn import NotStarted, spawn

_BOOTSTRAP: Final = (
    "import sys; _, _, folder, *sys.path[:] = sys.argv; del sys.argv[1:];"
    " import os; from fencepost.worker.engine import task_process as process;"
    f" hasattr(process, 'UNCALLED') or os.unlink(os.path.join(folder, '{task_process.UNCALLED}')); process.main(folder)"
)
"""After a downgrade, the code on disk may be a release that would call the task without deleting the marker."""
_SERVER: Final = """\
import os, sys
sys.path[:] = sys.argv[1:-4]; del sys.argv[1:-3]
try:
    from fencepost.worker.engine import task_server
    task_server.preload()
except Exception:
    os.execv(sys.executable, {fallback!r} + sys.argv[1:])
task_server.main()"""
"""A server that cannot preload becomes an ordinary one, whose keepers start a new interpreter for each task."""
_SPARE: Final = "RESERVED_FOR_FENCEPOST"
"""Padding in /proc/PID/environ, which a task's process overwrites with the attempt's variables."""
_SPARE_BYTES: Final = 4096
_TITLE: Final = "fencepost-task-server".ljust(256)
"""An argument that a task's process overwrites with its name, for ps."""
_PATCHERS: Final = ("gevent", "eventlet")
"""An application that uses one of these must patch `ssl` before asyncio imports it."""
_READ_AT_STARTUP: Final = re.compile(r"PYTHON|LD_|LANG|LC_|TZ$|MALLOC_|GLIBC_|OPENSSL_|COVERAGE_")
_PR_SET_NAME: Final = 15
_ARGUMENTS, _ENVIRONMENT = 45, 47
"""The indexes of arg_start and env_start among the fields that follow the name in /proc/PID/stat."""


def task_argv(task: str, folder: Path) -> tuple[str, ...]:
    """Return the command line of a new interpreter that runs the task requested in `folder`."""
    return (sys.executable, "-u", "-c", _BOOTSTRAP, task, str(folder), *map(str, sys.path))


def server_command(fallback: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the server's command line and environment, which match those of a task that would start now."""
    argv = [sys.executable, "-u", "-c", _SERVER.format(fallback=list(fallback)), *map(str, sys.path), _TITLE]
    return argv, {**os.environ, _SPARE: "-" * _SPARE_BYTES}


class _Forked(BaseException):
    """Unwinds the keeper's stack in a task's process, so that no keeper code can ever run there again."""

    def __init__(self, job: Job, output: tuple[int, int], ready: int) -> None:
        self.job, self.output, self.ready = job, output, ready


def preload() -> None:
    """Import what every task needs. Raises RuntimeError if sitecustomize or a .pth file has made forking unsafe."""
    if not any(map(find_spec, _PATCHERS)):
        import_module("fencepost.worker.engine.tracked_work.instrumentation")
        import_module("fencepost.worker.engine.tracked_process")
        with suppress(ImportError):
            import_module("anyio._backends._asyncio")
    if _has_threads():
        raise RuntimeError("this interpreter has started threads")


def main() -> None:
    """Serve keepers until the worker exits. In a task's process, run the task and exit as an interpreter would."""
    interpreter = _Interpreter(int(sys.argv[1]))
    try:
        keeper.main(interpreter.spawn)
    except _Forked as forked:
        job, output, ready = forked.job, forked.output, forked.ready
    else:
        return
    interpreter.become(job, output, ready)
    task_process.main(job.argv[5])


class _Interpreter:
    """The state of this interpreter before it became a fork server."""

    def __init__(self, requests: int) -> None:
        self._handlers = {number: signal.getsignal(number) for number in keeper.CHANGED_SIGNALS}
        self._handles = _open_handles() - {requests}
        self._name = Path("/proc/self/comm").read_bytes().rstrip()
        self._env, self._startup_env = {**os.environ}, _startup_variables(os.environ)
        modules = [*sys.modules.values()]
        self._files = [sys.executable, *filter(None, (getattr(each, "__file__", None) for each in modules))]
        self._packages = [*{name.partition(".")[0] for name in sys.modules} - sys.stdlib_module_names, *_PATCHERS]
        self._code = self._code_on_disk()
        self._spare = _find_initial(_ENVIRONMENT, "environ", f"{_SPARE}=".encode())
        self._title = _find_initial(_ARGUMENTS, "cmdline", _TITLE.encode())

    def spawn(self, job: Job, out: int, err: int, reset_signals: Sequence[int]) -> int:
        """Start a task's process as `spawn.spawn` would, and return its PID once it can be signalled and found."""
        if not self._is_equivalent(job):
            return spawn(job, out, err, reset_signals)
        source, ready = os.pipe2(os.O_CLOEXEC)
        try:
            child = os.fork()
        except OSError:
            os.close(source)
            os.close(ready)
            raise
        if child == 0:
            raise _Forked(job, (out, err), ready)
        os.close(ready)
        is_ready = os.read(source, 1)
        os.close(source)
        if not is_ready:
            os.waitpid(child, 0)
            raise NotStarted("the task's process exited while it was being set up", not_now=True)
        return child

    def _is_equivalent(self, job: Job) -> bool:
        """Return whether a fork has the code and settings that a new interpreter would load for this job."""
        return (
            self._spare is not None
            and len(_attempt_variables(job.env)) <= _SPARE_BYTES
            and job.argv[0] == sys.executable
            and job.argv[6 : 6 + len(sys.path)] == sys.path
            and _startup_variables(job.env) == self._startup_env
            and self._code_on_disk() == self._code
            and not _has_threads()
        )

    def _code_on_disk(self) -> list[object]:
        """Return a value that changes when an imported file is replaced, or its package is now found elsewhere."""
        specs = map(PathFinder.find_spec, self._packages)
        return [*map(_file_version, self._files), *(spec and spec.origin for spec in specs)]

    def become(self, job: Job, output: tuple[int, int], ready: int) -> None:
        """Turn a forked keeper into the job's process, then tell the keeper."""
        os.setsid()
        signal.set_wakeup_fd(-1)
        for number, handler in self._handlers.items():
            signal.signal(number, handler)
        for number, handle in enumerate(output, 1):
            os.dup2(handle, number)
        for handle in _open_handles() - self._handles - {ready}:
            os.close(handle)
        sys.stdout = sys.__stdout__ = _reopen(sys.__stdout__)  # type: ignore[misc]  # typed as Final
        sys.stderr = sys.__stderr__ = _reopen(sys.__stderr__)  # type: ignore[misc]  # typed as Final
        for name in self._env.keys() - job.env.keys():
            del os.environ[name]
        os.environ.update(job.env.items() - self._env.items())
        del sys.argv[1:]
        sys.path[:] = job.argv[6:]
        sys.path_importer_cache.clear()
        self._identify(job)
        os.write(ready, b"r")
        os.close(ready)

    def _identify(self, job: Job) -> None:
        """Show the attempt in /proc. Recovery searches `environ` there, which `putenv` does not change."""
        assert self._spare is not None
        size = len(_SPARE) + 1 + _SPARE_BYTES
        ctypes.memmove(self._spare, _attempt_variables(job.env).ljust(size, b"\0"), size)
        if self._title is not None:
            ctypes.memmove(self._title, os.fsencode(job.argv[4]).ljust(len(_TITLE)), len(_TITLE))
        ctypes.CDLL(None).prctl(_PR_SET_NAME, self._name, 0, 0, 0)


def _find_initial(field: int, name: str, text: bytes) -> int | None:
    """Return the address of `text` in the memory that /proc/self/NAME shows, or None if it cannot be located."""
    with suppress(OSError, ValueError, IndexError):
        start, end = map(int, Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[field : field + 2])
        shown = Path("/proc/self", name).read_bytes()
        if start and end - start == len(shown):
            return start + shown.index(text)
    return None


def _attempt_variables(env: Mapping[str, str]) -> bytes:
    return b"\0".join(os.fsencode(f"{name}={value}") for name, value in env.items() if name.startswith("FENCEPOST_"))


def _startup_variables(env: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in env.items() if _READ_AT_STARTUP.match(name)}


def _file_version(path: str) -> tuple[int, int, int] | None:
    try:
        found = os.stat(path)  # noqa: PTH116 - hot path
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def _has_threads() -> bool:
    return len(os.listdir("/proc/self/task")) > 1  # noqa: PTH208 - hot path


def _open_handles() -> set[int]:
    """Return the open file descriptors, without the one that listed them."""
    names = os.listdir("/proc/self/fd")  # noqa: PTH208 - hot path
    return {int(name) for name in names if os.path.lexists(f"/proc/self/fd/{name}")}


def _reopen(stream: TextIOWrapper | None) -> TextIOWrapper:
    """Return a new unbuffered standard stream. The old one remembers that /dev/null was seekable."""
    assert stream is not None
    raw = open(stream.fileno(), "wb", buffering=0, closefd=False)  # noqa: SIM115 - open until the process exits
    raw.name = stream.name
    reopened = TextIOWrapper(raw, stream.encoding, stream.errors, write_through=True)
    reopened.mode = stream.mode  # type: ignore[misc]  # `open` sets it in the same way
    return reopened
