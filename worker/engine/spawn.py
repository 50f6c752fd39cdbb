"""How a keeper starts a command: in a session of its own, never through a shell of ours."""

import errno
import os
import pwd
import resource
import signal
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final, Self

from fencepost.worker.engine.deadline import Deadline
from fencepost.worker.engine.record import MAX_WORDS, Job

_NO_ROOM: Final = frozenset({errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE})


class NotStarted(Exception):
    """The command was not started, for certain; the text says what failed, and why.

    Attributes:
        not_now: for no fault of the work: the host had no process, descriptor or memory left just then, or it came too late.
    """

    def __init__(self, why: str, *, not_now: bool = False) -> None:
        super().__init__(why)
        self.not_now = not_now

    @classmethod
    def because(cls, fault: OSError, what: str = "") -> Self:
        """Return the refusal that a system call's fault stands for."""
        named = fault.filename or what
        why = fault.strerror or str(fault)
        return cls(f"{named}: {why}" if named else why, not_now=fault.errno in _NO_ROOM)


def spawn(job: Job, out: int, err: int, freed: Sequence[int]) -> int:
    """Start the command of a job with these handles as its output; return its pid.

    Args:
        freed: signals that this process ignores, and the command does not.

    Raises:
        NotStarted: nothing was started.
    """
    try:
        home = os.open(".", os.O_PATH | os.O_CLOEXEC)
    except OSError as fault:
        raise NotStarted.because(fault) from fault
    is_plain = (job.user, job.umask, job.nofile, job.memory_bytes, job.cpu_s) == (None,) * 5
    try:
        if job.cwd is not None:
            os.chdir(job.cwd)
        path = _program(job.argv[0], job.env)
        if is_plain:
            actions = [(os.POSIX_SPAWN_DUP2, out, 1), (os.POSIX_SPAWN_DUP2, err, 2)]
            # A Python that was built for older systems makes no session this way, and says so before anything begins.
            with suppress(RuntimeError):
                return os.posix_spawn(path, job.argv, job.env, file_actions=actions, setsid=True, setsigdef=freed)
        return _forked(job, path, (out, err), freed)
    except OSError as fault:
        raise NotStarted.because(fault, job.argv[0]) from fault
    except ValueError as fault:  # a NUL byte or "=" where the system allows none
        raise NotStarted(f"its argv, environment or folder cannot be passed to the system: {fault}") from fault
    finally:
        os.fchdir(home)
        os.close(home)


def _forked(job: Job, path: str, output: tuple[int, int], freed: Iterable[int]) -> int:
    """Start a command that is to have another user or limits of its own, which takes a fork and three times as long.

    Raises:
        NotStarted: the process that was to become the command could not, and has ended.
    """
    source, sink = os.pipe2(os.O_CLOEXEC)
    with os.fdopen(source, "rb") as said:
        child = os.fork()
        if child == 0:
            try:
                _become(job, path, output, freed)
            except BaseException as fault:  # noqa: BLE001 - nothing of the keeper may run on here
                os.write(sink, str(fault).encode(errors="replace")[:MAX_WORDS])
            os._exit(127)
        os.close(sink)
        why = said.read().decode(errors="replace")  # ends when the command begins
    if why:
        os.waitpid(child, 0)
        raise NotStarted(why)
    return child


def _become(job: Job, path: str, output: tuple[int, int], freed: Iterable[int]) -> None:
    """Turn this process into the command; returns never, or raises."""
    Deadline().set(job.begin_by_s)  # until the command begins, which deletes it: to find a user may take long
    os.setsid()
    for number, handle in enumerate(output, 1):
        os.dup2(handle, number)
    for each in freed:
        signal.signal(each, signal.SIG_DFL)
    limits = (
        (resource.RLIMIT_NOFILE, job.nofile),
        (resource.RLIMIT_AS, job.memory_bytes),
        (resource.RLIMIT_CPU, job.cpu_s),
    )
    for which, most in limits:
        if most is not None:
            resource.setrlimit(which, (most, most))
    if job.umask is not None:
        os.umask(job.umask)
    env = job.env
    if job.user is not None:
        who = pwd.getpwnam(job.user)
        env = {"HOME": who.pw_dir, "USER": who.pw_name, "LOGNAME": who.pw_name, **env}
        for handle in output:  # opening /dev/stdout or /dev/stderr checks the owner of the pipe
            with suppress(PermissionError):  # without CAP_CHOWN, the inherited descriptors still work
                os.fchown(handle, who.pw_uid, who.pw_gid)
        os.initgroups(who.pw_name, who.pw_gid)
        os.setgid(who.pw_gid)
        os.setuid(who.pw_uid)
    os.execve(path, job.argv, env)  # noqa: S606 - no shell, on purpose


def _program(name: str, env: dict[str, str]) -> str:
    """Return where a program is: where its name says, or the first that may be run in the command's own PATH.

    Raises:
        FileNotFoundError: there is none of that name.
        PermissionError: there is, and this user may not run it.
    """
    if "/" in name:
        return name
    paths = [os.path.join(place, name) for place in env.get("PATH", os.defpath).split(":")]  # noqa: PTH118 - bytes survive
    found = [path for path in paths if os.path.isfile(path)]  # noqa: PTH113 - the same
    for path in found:
        if os.access(path, os.X_OK):
            return path
    why = errno.EACCES if found else errno.ENOENT
    raise OSError(why, os.strerror(why), name)
