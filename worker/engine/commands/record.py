"""The job that a worker sends to a keeper, and the record that the keeper writes.

The keeper imports this, so it may use only the standard library. Timestamps are Unix milliseconds. A process is
identified by its PID and its start time in clock ticks since boot.
"""

import json
import signal
from dataclasses import dataclass, field
from typing import Final, Literal
from zlib import crc32

MAX_JOB_BYTES: Final = 160 * 1024  # one message of a local socket; a claim's target has at most 64 KiB
RECORD_BYTES: Final = 8192  # fits a fully escaped 1 KiB tail and the other fields
MAX_MESSAGE_CHARS: Final = 500
STOP: Final = getattr(signal, "SIGRTMIN", 0) + 7  # macOS lacks SIGRTMIN, but never starts a keeper
"""Asks a keeper to terminate its command. It is a signal because later incarnations have no socket to the keeper.

A signalled keeper is never reused, since a delayed signal could stop the wrong command.
"""
UNSTOPPED: Final = "unstopped"
"""A marker file in an isolated task's output directory. Before its first signal, the keeper renames it to the `Cause`.

Python cannot see who sent a signal, and a rename works on a full disk.
"""
CANCELLED: Final = "cancelled"
"""The worker creates this file before it cancels a task, because the keeper cannot tell that from a shutdown."""
SHUTTING_DOWN: Final = "shutting-down"
"""The worker creates this file to set an isolated task's `run.cancelled`. A signal could cut the task short."""
HELPERS: Final = "helpers"
"""An isolated task's process lists in this file the PIDs of its children that hold none of its work."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Timeouts for terminating a process tree.

    Attributes:
        stop_grace_s: from SIGTERM to SIGKILL after a stop request or timeout.
        leftover_grace_s: the same for background processes left when the command exits.
        kill_s: from the first SIGKILL until surviving processes are reported.
        drain_s: how long to wait for EOF after the last process exits.
        leftover_wait_s: how long background processes such as `tee` may take to finish after an exit with 0.
    """

    stop_grace_s: float = 10.0
    leftover_grace_s: float = 1.0
    kill_s: float = 30.0
    drain_s: float = 2.0
    leftover_wait_s: float = 2.0


@dataclass
class Job:
    """A command for a keeper to run. The user, umask and limits are inherited from the keeper if None.

    Attributes:
        output: the output directory, created on the first write.
        started_ms: when the job was submitted to the engine.
        begin_by_s: the latest allowed start, on `CLOCK_BOOTTIME`.
        secret_variables: the names in `env` whose values must be masked.
    """

    run_id: str
    attempt: int
    argv: list[str]
    env: dict[str, str]
    cwd: str | None
    timeout_s: float | None
    output: str
    started_ms: int
    begin_by_s: float
    user: str | None = None
    umask: int | None = None
    nofile: int | None = None
    memory_bytes: int | None = None
    cpu_s: int | None = None
    secret_variables: list[str] = field(default_factory=list)

    @property
    def secrets(self) -> list[str]:
        """The values of the environment variables that hold secrets."""
        return [self.env[name] for name in self.secret_variables]

    def encoded(self) -> bytes:
        """Encode the job as JSON, preserving bytes in paths that are not valid UTF-8."""
        return json.dumps(vars(self)).encode()


State = Literal["beginning", "refused", "running", "over"]
Cause = Literal["exited", "stopped", "timed_out"]


@dataclass
class Record:
    """An attempt's progress. Workers of other releases read this format.

    Attributes:
        boot: the host's boot ID.
        state: `beginning` before the start, `refused` if the start failed, `over` once every process has exited.
        command: the main process, once started.
        exit_code: its exit code, or -N for signal N; None while it runs.
        cause: whichever came first of exit, stop request and timeout.
        ended: the number of leftover background processes that were killed, except those that hold no work.
        leftovers: names the first few of them. A keeper before 0.12.0 does not.
        trouble: why termination cannot be confirmed; the keeper continues, and `over` may follow.
        alive: processes were still running when `trouble` was set.
        why: the reason for a refusal.
        not_now: the refusal is not the job's fault.
        tail: the end of a failed command's output.
        stopped_mono_s: when a stop request or the timeout took effect, on `CLOCK_MONOTONIC`.
        output_sizes: the bytes written to stdout and stderr; set when the state becomes `over`.
        output_error: why output could not be stored. It is published as soon as it happens.
        shutdown: a shutdown stopped the command. The keeper sets it if the init system's SIGTERM preceded the exit, and
            the worker if its own stop request was not a cancellation.
        out_of_memory: the command died of SIGKILL when its cgroup counted an out-of-memory kill.
        pid_namespace: the `host.pid_namespace` of `keeper` and `command`; "" if it is unknown.
    """

    run_id: str
    attempt: int
    boot: str
    keeper: tuple[int, int]
    started_ms: int
    state: State = "beginning"
    command: tuple[int, int] | None = None
    exit_code: int | None = None
    ended_ms: int = 0
    cause: Cause | None = None
    ended: int = 0
    trouble: str = ""
    alive: bool = False
    why: str = ""
    not_now: bool = False
    tail: str = ""
    stopped_mono_s: float | None = None
    output_sizes: tuple[int, int] = (0, 0)
    output_error: str = ""
    shutdown: bool = False
    out_of_memory: bool = False
    pid_namespace: str = ""
    leftovers: str = ""

    @property
    def is_final(self) -> bool:
        """Whether every process has exited, or the command never started."""
        return self.state in {"over", "refused"}

    def encoded(self) -> bytes:
        """Encode the record as one checksummed line of at most `RECORD_BYTES`."""
        text = json.dumps(vars(self), ensure_ascii=False).encode(errors="replace")
        return b"%08x %s\n" % (crc32(text), text)


def verified_json(raw: bytes) -> bytes | None:
    """Return the JSON of an encoded record, or None if its checksum does not match."""
    line, _, _ = raw.partition(b"\n")
    checksum, _, text = line.partition(b" ")
    return text if checksum == b"%08x" % crc32(text) else None
