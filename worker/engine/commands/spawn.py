"""Starts a command in a new session, without a shell."""

import errno
import os
import pwd
import resource
import signal
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Self

from fencepost.worker.engine.commands.deadline import KillTimer
from fencepost.worker.engine.commands.record import MAX_MESSAGE_CHARS, Job

_OUT_OF_RESOURCES: Final = frozenset({errno.EAGAIN, errno.ENOMEM, errno.EMFILE, errno.ENFILE})


class NotStarted(Exception):
    """The command definitely did not start.

    Attributes:
        not_now: it is not the job's fault: the host ran out of processes, descriptors or memory, or the permit expired.
    """

    def __init__(self, why: str, *, not_now: bool = False) -> None:
        super().__init__(why)
        self.not_now = not_now

    @classmethod
    def from_os_error(cls, fault: OSError, what: str = "") -> Self:
        """Convert an OSError, naming `what` if the error has no file name.

        Running out of host resources sets `not_now`.
        """
        named = fault.filename or what
        why = fault.strerror or str(fault)
        return cls(f"{named}: {why}" if named else why, not_now=fault.errno in _OUT_OF_RESOURCES)


def spawn(job: Job, out: int, err: int, reset_signals: Sequence[int]) -> int:
    """Start a job's command with `out` and `err` as its output descriptors; return its PID.

    Args:
        reset_signals: the signals to reset to their default handling.

    Raises:
        NotStarted: the command did not start.
    """
    try:
        original_cwd = os.open(".", os.O_PATH | os.O_CLOEXEC)
    except OSError as fault:
        raise NotStarted.from_os_error(fault) from fault
    is_plain = (job.user, job.umask, job.nofile, job.memory_bytes, job.cpu_s) == (None,) * 5
    try:
        if job.cwd is not None:
            os.chdir(job.cwd)
        path = _find_program(job.argv[0], job.env)
        if is_plain:
            actions = [(os.POSIX_SPAWN_DUP2, out, 1), (os.POSIX_SPAWN_DUP2, err, 2)]
            # A Python built for older systems lacks `setsid` here, and raises before starting the process.
            with suppress(RuntimeError):
                return os.posix_spawn(
                    path, job.argv, job.env, file_actions=actions, setsid=True, setsigdef=reset_signals
                )
        return _fork_and_exec(job, path, (out, err), reset_signals)
    except OSError as fault:
        raise NotStarted.from_os_error(fault, job.argv[0]) from fault
    except ValueError as fault:  # a NUL byte or "=" where the system allows none
        raise NotStarted(f"invalid argv, environment or working directory: {fault}") from fault
    finally:
        os.fchdir(original_cwd)
        os.close(original_cwd)


def _fork_and_exec(job: Job, path: str, output: tuple[int, int], reset_signals: Iterable[int]) -> int:
    """Fork and exec a command and return its PID. Three times slower than posix_spawn, but can set user and limits.

    Raises:
        NotStarted: the child failed before exec and has exited.
        OSError: the pipe or the process could not be created.
    """
    source, sink = os.pipe2(os.O_CLOEXEC)
    with os.fdopen(source, "rb") as errors:
        try:
            child = os.fork()
        except OSError:
            os.close(sink)
            raise
        if child == 0:
            try:
                _exec_command(job, path, output, reset_signals)
            except BaseException as fault:  # noqa: BLE001 - the child must never return to keeper code
                os.write(sink, str(fault).encode(errors="replace")[:MAX_MESSAGE_CHARS])
            os._exit(127)
        os.close(sink)
        why = errors.read().decode(errors="replace")  # exec closes the pipe
    if why:
        os.waitpid(child, 0)
        raise NotStarted(why)
    return child


def _exec_command(job: Job, path: str, output: tuple[int, int], reset_signals: Iterable[int]) -> None:
    """In the forked child, apply the job's limits, umask, user and user environment, then exec. Never returns normally.

    Also starts a session, redirects output, resets signals and arms a timer that kills the child if exec is late.
    """
    KillTimer().set(job.begin_by_s)  # a user lookup can be slow; exec deletes the timer
    os.setsid()
    for number, handle in enumerate(output, 1):
        os.dup2(handle, number)
    for each in reset_signals:
        signal.signal(each, signal.SIG_DFL)
    limits = (
        (resource.RLIMIT_NOFILE, job.nofile),
        (resource.RLIMIT_AS, job.memory_bytes),
        (resource.RLIMIT_CPU, job.cpu_s),
    )
    for which, limit in limits:
        if limit is not None:
            resource.setrlimit(which, (limit, limit))
    if job.umask is not None:
        os.umask(job.umask)
    env = job.env
    if job.user is not None:
        account = pwd.getpwnam(job.user)
        env = {"HOME": account.pw_dir, "USER": account.pw_name, "LOGNAME": account.pw_name, **env}
        for handle in output:  # opening /dev/stdout or /dev/stderr checks the owner of the pipe
            with suppress(PermissionError):  # without CAP_CHOWN, the inherited descriptors still work
                os.fchown(handle, account.pw_uid, account.pw_gid)
        os.initgroups(account.pw_name, account.pw_gid)
        os.setgid(account.pw_gid)
        os.setuid(account.pw_uid)
        _reenter_directory(is_required=job.cwd is not None)
    os.execve(path, job.argv, env)  # noqa: S606 - no shell, on purpose


def _reenter_directory(*, is_required: bool) -> None:
    """Enter the working directory again by its path, with the permissions of the command's user.

    Root entered it first, which would expose files below a directory that this user cannot search.

    Raises:
        NotStarted: the user cannot reach a required directory. Any other is replaced with `/`.
    """
    try:
        os.chdir(Path.cwd())
    except OSError as fault:
        if is_required:
            raise NotStarted.from_os_error(fault) from fault
        os.chdir("/")


def _find_program(name: str, env: dict[str, str]) -> str:
    """Return a program's path, searching the command's PATH unless the name contains a slash.

    Raises:
        FileNotFoundError: the program was not found.
        PermissionError: it is not executable by this user.
    """
    if "/" in name:
        return name
    paths = [os.path.join(directory, name) for directory in env.get("PATH", os.defpath).split(":")]  # noqa: PTH118 - preserves the path as given
    found = [path for path in paths if os.path.isfile(path)]  # noqa: PTH113 - the same
    for path in found:
        if os.access(path, os.X_OK):
            return path
    why = errno.EACCES if found else errno.ENOENT
    raise OSError(why, os.strerror(why), name)
