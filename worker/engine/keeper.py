"""The keeper: a supervisor process between the worker and a command.

It starts the command, stores its output, enforces its timeout and terminates its process tree. It records progress in a
file, so that a worker crash loses nothing. As a child subreaper it adopts every orphan, regardless of session, group or
environment; having no children therefore proves that it has no descendants.

`main` is the fork server, which forks a keeper for each socket and record file that the worker sends. A keeper runs one
job at a time, and exits once its worker and its current process tree are gone. Modules that it imports may depend only
on the standard library.
"""

import ctypes
import fcntl
import gc
import json
import os
import resource
import select
import signal
import socket
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from fencepost.worker.engine.commands.command_tree import CommandTree
from fencepost.worker.engine.commands.deadline import KillTimer
from fencepost.worker.engine.commands.record import (
    MAX_JOB_BYTES,
    MAX_MESSAGE_CHARS,
    RECORD_BYTES,
    STOP,
    Job,
    Limits,
    Record,
)
from fencepost.worker.engine.commands.script_hints import script_hint
from fencepost.worker.engine.commands.spawn import NotStarted, spawn
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.oom_kills import RecentKills, count_kills, find_counter
from fencepost.worker.engine.masking import mask_text
from fencepost.worker.engine.output import Stream

Spawn = Callable[[Job, int, int, Sequence[int]], int]

_PR_SET_NAME: Final = 15
_PR_SET_CHILD_SUBREAPER: Final = 36
_SHIELDED: Final = (signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM, signal.SIGUSR1, signal.SIGUSR2)
CHANGED_SIGNALS: Final = (*_SHIELDED, signal.SIGCHLD, STOP)
"""The signals whose handling differs between a keeper and a new interpreter."""


def main(start: Spawn = spawn) -> None:
    """Run the fork server: fork one keeper per request on the inherited socket, until the worker closes it.

    Takes its socket and limits from `sys.argv`, sets the open-file limit and ignores the `_SHIELDED` signals.
    Its keepers start each job with `start`.
    """
    requests = socket.socket(fileno=int(sys.argv[1]))
    requests.set_inheritable(False)
    limits = Limits(*json.loads(sys.argv[2]))
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (int(sys.argv[3]), hard_limit))
    reset_signals = [number for number in _SHIELDED if signal.getsignal(number) is not signal.SIG_IGN]
    for number in reset_signals:
        signal.signal(number, signal.SIG_IGN)  # a command that signals its parent must not kill the keeper
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps keepers
    gc.freeze()  # keeps imported objects in pages shared by all keepers
    while True:
        _, handles, _, _ = socket.recv_fds(requests, 1, 2)
        if not handles:
            return
        for handle in handles:
            os.set_inheritable(handle, False)  # noqa: FBT003 - positional-only
        sock, file = socket.socket(fileno=handles[0]), handles[1]
        try:
            child = os.fork()
        except OSError as fault:
            why = f"cannot create a supervisor process: {fault.strerror}"
            sock.send(Record("", 0, "", (0, 0), 0, state="refused", why=why, not_now=True).encoded())
            child = -1
        if child == 0:
            requests.close()
            with sock:
                Keeper(sock, file, limits, [*reset_signals, signal.SIGPIPE, signal.SIGXFSZ], start).serve()
            os._exit(0)  # interpreter shutdown takes longer than a short command
        sock.close()
        os.close(file)


class Keeper:
    """The main loop of one keeper process."""

    def __init__(self, sock: socket.socket, file: int, limits: Limits, reset_signals: list[int], start: Spawn) -> None:
        """Rename this process, try to make it a subreaper, and create its start timer, unarmed.

        Installs signal handlers and a wakeup pipe. The process must already ignore `reset_signals`; commands get their
        default handling.
        """
        libc = ctypes.CDLL(None)
        libc.prctl(_PR_SET_NAME, b"fencepost-keep", 0, 0, 0)
        self._subreaper = libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
        self._socket, self._file, self._limits, self._reset_signals = sock, file, limits, reset_signals
        self._boot, self._key = host.boot_id(), host.key_of(os.getpid())
        self._namespace = host.pid_namespace()
        with suppress(OSError):  # shows a worker in any container that a result may still come
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        self._spawn, self._start_timer = start, KillTimer()
        self._stop_requested = False
        self._count_oom_kills = partial(count_kills, find_counter())
        self._wakeup_fd, wakeup_write_fd = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        signal.set_wakeup_fd(wakeup_write_fd, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)  # only wakes the poll
        signal.signal(STOP, lambda *_: setattr(self, "_stop_requested", True))
        self._events = select.poll()
        self._events.register(self._wakeup_fd, select.POLLIN)

    def serve(self) -> None:
        """Run jobs one at a time until the worker closes the socket."""
        with suppress(ConnectionResetError):
            while raw := self._socket.recv(MAX_JOB_BYTES):
                self._run_job(Job(**json.loads(raw)))

    def _run_job(self, job: Job) -> None:
        """Start a job and supervise it to completion, publishing each change of state.

        A failed start is published as a refusal. A timer kills this keeper if the start outlasts the permit.
        """
        record = Record(job.run_id, job.attempt, self._boot, self._key, job.started_ms, pid_namespace=self._namespace)
        streams: list[Stream] = []
        oom_kills = RecentKills(self._count_oom_kills, time.monotonic())
        try:
            os.pwrite(self._file, record.encoded().ljust(RECORD_BYTES, b"\0"), 0)  # erases the previous job's tail
            self._check_may_start(job)
            self._start_timer.set(job.begin_by_s)  # a keeper that stalls here must not start the job late
            streams += [Stream(f"{job.output}/out", job.secrets), Stream(f"{job.output}/err", job.secrets)]
            pid = self._spawn(job, streams[0].write_end, streams[1].write_end, self._reset_signals)
            self._start_timer.clear()
        except (NotStarted, OSError) as fault:
            self._start_timer.clear()
            refusal = NotStarted.from_os_error(fault) if isinstance(fault, OSError) else fault
            hint = "" if refusal.not_now else script_hint(job)
            why = "; ".join(mask_text(part, job.secrets) for part in (str(refusal), hint) if part)
            record.state, record.why, record.not_now = "refused", why[:MAX_MESSAGE_CHARS], refusal.not_now
            for stream in streams:
                stream.close_write_end()
                stream.close()
            self._publish(record)
            return
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])  # for `CommandTree`; commands must not inherit this
        record.state, record.command = "running", host.key_of(pid)
        self._publish(record)
        for stream in streams:
            stream.close_write_end()
            self._events.register(stream.source, select.POLLIN)
        publish = partial(self._publish, record)
        tree = CommandTree(record, streams, limits=self._limits, job=job, oom_kills=oom_kills, publish=publish)
        while (timeout_s := tree.supervise(stop_requested=self._stop_requested)) is not None:
            self._wait_and_drain_output(tree, timeout_s)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        self._publish(record)

    def _check_may_start(self, job: Job) -> None:
        """Raise NotStarted if the permit has expired, the worker has died, or this process is not a subreaper.

        A later incarnation that finds no record assumes that the command cannot start. It looks only after this
        keeper's worker has died, and the first record is already written, so either it finds the record or this check
        fails.
        """
        if not self._subreaper:
            raise NotStarted("cannot supervise processes: this host lacks PR_SET_CHILD_SUBREAPER")
        if time.clock_gettime(time.CLOCK_BOOTTIME) > job.begin_by_s:
            raise NotStarted("the permit expired before the command could start", not_now=True)
        with suppress(BlockingIOError):  # no EOF, so the worker is alive
            if not self._socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT):
                raise NotStarted("the worker exited before the command could start", not_now=True)

    def _publish(self, record: Record) -> None:
        """Write the record to its file, then send it to the worker. Supervision continues if either fails."""
        line = record.encoded()
        with suppress(OSError):
            os.pwrite(self._file, line, 0)
        with suppress(OSError):
            self._socket.send(line, socket.MSG_NOSIGNAL)

    def _wait_and_drain_output(self, tree: CommandTree, timeout_s: float) -> None:
        """Wait for output, a signal or the timeout, and store any output."""
        for handle, _ in self._events.poll(None if timeout_s == float("inf") else max(0.0, timeout_s) * 1000):
            if handle == self._wakeup_fd:
                os.read(handle, 512)
            elif not tree.drain(handle):
                self._events.unregister(handle)
