"""Supervises a command's process tree inside the keeper, until the kernel reports that it is empty."""

import os
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from fencepost.worker.engine.commands.leftovers import find_helpers, leftover_warning, list_names, name_processes
from fencepost.worker.engine.commands.record import MAX_MESSAGE_CHARS, UNSTOPPED, Job, Limits, Record
from fencepost.worker.engine.commands.script_hints import broken_pipe_hint, script_hint
from fencepost.worker.engine.linux import host
from fencepost.worker.engine.linux.oom_kills import SAMPLE_S, RecentKills
from fencepost.worker.engine.output import Stream, tail_text

_MIN_SCAN_S: Final = 0.01
_MAX_SCAN_S: Final = 0.25
_STUCK_SCAN_S: Final = 5.0  # scan interval for processes that survived SIGKILL
_NEVER: Final = float("inf")


def _was_terminated_by_init() -> bool:
    """Return whether PID 1 has sent this keeper SIGTERM, as it does to all remaining processes at shutdown.

    The keeper blocks the signal while it supervises a command, so that it stays pending with its sender.
    """
    pending = signal.sigtimedwait([signal.SIGTERM], 0)
    return pending is not None and pending.si_pid == 1


class CommandTree:
    """Reaps the keeper's descendants and terminates them when needed.

    The first of three events determines the result: the command's exit, a stop request, or the timeout.
    """

    def __init__(
        self,
        record: Record,
        streams: Sequence[Stream],
        *,
        limits: Limits,
        job: Job,
        oom_kills: RecentKills,
        publish: Callable[[], None],
    ) -> None:
        """Supervise a command that has just started.

        Args:
            record: updated in place.
            publish: called when the record has a problem that the worker must see immediately.
        """
        self._record = record
        self._streams = streams
        self._open_streams = {stream.source: stream for stream in streams}
        self._limits = limits
        self._job = job
        self._oom_kills = oom_kills
        self._timeout_mono_s = _NEVER if job.timeout_s is None else time.monotonic() + job.timeout_s
        self._publish = publish
        self._stop_mono_s = self._stop_ticks = _NEVER  # when termination began
        self._emptied_mono_s = _NEVER
        self._next_scan_mono_s = 0.0
        self._scan_delay_s = _MIN_SCAN_S
        self._signalled: set[host.Key] = set()
        self._wait_until_mono_s = _NEVER  # for background processes, after an exit with 0
        self._awaited: dict[host.Key, str] = {}
        self._helpers: set[host.Key] = set()
        self._leftovers: dict[host.Key, str] = {}

    def drain(self, source: int) -> bool:
        """Store the output available on one pipe; at EOF, stop tracking the pipe and return False."""
        stream = self._open_streams[source]
        is_open = stream.drain()
        if stream.files.error and not self._record.output_error:
            self._record.output_error = stream.files.error
            self._publish()
        if not is_open:
            del self._open_streams[source]
        return is_open

    def supervise(self, *, stop_requested: bool) -> float | None:
        """Reap and signal processes; return the seconds until the next call, or None once the record is final."""
        empty = self._reap()  # first, so that an exit takes precedence over a later stop
        now_s = time.monotonic()
        has_just_succeeded = self._record.cause is None and self._record.exit_code == 0
        if has_just_succeeded and stop_requested:
            self._count_leftovers(self._awaited)  # the worker may have killed them already
        elif has_just_succeeded and not empty and self._awaits_leftovers(now_s):
            return self._next_scan_mono_s - now_s
        if self._record.cause is None:
            self._record_cause(now_s, stop_requested=stop_requested)
        if not empty and self._record.cause is None:
            self._oom_kills.sample(now_s)
            return min(self._timeout_mono_s - now_s, SAMPLE_S)
        if not empty:
            return self._terminate(now_s)
        self._emptied_mono_s = min(self._emptied_mono_s, now_s)
        if self._open_streams:
            return self._check_output_timeout(now_s)
        self._finish()
        return None

    def _finish(self) -> None:
        """Mark the record final, with an output tail on failure; append any warnings to stderr and close the output."""
        record, (out, err) = self._record, self._streams
        record.state, record.trouble = "over", ""
        if (record.cause, record.exit_code) != ("exited", 0):
            hint = record.cause == "exited" and (
                broken_pipe_hint(self._job, record.exit_code) or script_hint(self._job)
            )
            if hint:
                err.annotate(hint)
            record.tail = tail_text(err.last, out.last)
        if record.ended:
            err.annotate(leftover_warning(record))
        out.close()
        err.close()
        record.output_sizes = (out.files.size, err.files.size)
        record.output_error = out.files.error or err.files.error

    def _reap(self) -> bool:
        """Reap exited children and record the command's exit code; return True if no children remain."""
        command = self._record.command
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return True
            if pid == 0:
                return False
            if command is not None and pid == command[0] and self._record.exit_code is None:
                self._record.exit_code = os.waitstatus_to_exitcode(status)
                self._record.ended_ms = time.time_ns() // 1_000_000

    def _awaits_leftovers(self, now_s: float) -> bool:
        """Return whether to give the background processes of a command that exited with 0 more time to finish."""
        self._wait_until_mono_s = min(self._wait_until_mono_s, now_s + self._limits.leftover_wait_s)
        if now_s >= self._wait_until_mono_s:
            return False
        if now_s >= self._next_scan_mono_s:
            alive = host.descendants(self._record.keeper)
            helpers = find_helpers(alive, self._record.keeper[0], self._job.output)
            self._awaited = name_processes([each for each in alive if each.key not in helpers])
            if helpers and not self._awaited:
                return False
            self._next_scan_mono_s = min(now_s + _MAX_SCAN_S, self._wait_until_mono_s)
        return True

    def _count_leftovers(self, names: dict[host.Key, str]) -> None:
        self._leftovers = names | self._leftovers
        self._record.ended, self._record.leftovers = len(self._leftovers), list_names(self._leftovers)

    def _record_cause(self, now_s: float, *, stop_requested: bool) -> None:
        """Record why the tree must terminate, if it must: exit, stop request or timeout, in that order."""
        if self._record.exit_code is not None:
            self._record.cause, self._record.shutdown = "exited", _was_terminated_by_init()
            self._record.out_of_memory = self._oom_kills.explain(self._record.exit_code)
        elif stop_requested:
            self._record.cause = "stopped"
        elif now_s >= self._timeout_mono_s:
            self._record.cause = "timed_out"
        else:
            return
        self._stop_mono_s, self._stop_ticks = now_s, host.now_ticks()
        self._next_scan_mono_s = now_s
        if self._record.cause != "exited":
            self._record.stopped_mono_s = now_s
            with suppress(OSError):  # a command has no marker
                Path(self._job.output, UNSTOPPED).rename(Path(self._job.output, self._record.cause))

    def _terminate(self, now_s: float) -> float:
        """Send descendants SIGTERM, or SIGKILL after the grace period; return the seconds until the next scan.

        Processes started by cleanup handlers get no SIGTERM, and may use the rest of the grace period.

        Counts leftover processes in the record, and publishes a problem if any outlast SIGKILL by `kill_s`.
        """
        if now_s < self._next_scan_mono_s:
            return self._next_scan_mono_s - now_s
        has_exited, limits = self._record.cause == "exited", self._limits
        past_grace_s = now_s - self._stop_mono_s - (limits.leftover_grace_s if has_exited else limits.stop_grace_s)
        alive = host.descendants(self._record.keeper)
        if has_exited and not self._signalled:
            self._helpers = find_helpers(alive, self._record.keeper[0], self._job.output)
        unsignalled = [each for each in alive if each.key not in self._signalled]
        names = name_processes(unsignalled if has_exited else ())  # now, because a killed process has none
        if past_grace_s >= 0:
            for each in alive:
                # The tree has its own sessions, so its groups contain no unrelated process.
                host.kill_with_group(each.key)
        else:
            if self._signalled:  # the first scan precedes any cleanup; later ones signal only what it missed
                unsignalled = [each for each in unsignalled if each.started_ticks < self._stop_ticks]
            unsignalled = [each for each in unsignalled if host.send_signal(each.key, signal.SIGTERM)]
        self._signalled.update(each.key for each in unsignalled)
        if has_exited:
            self._count_leftovers({each.key: names[each.key] for each in unsignalled if each.key not in self._helpers})
        if past_grace_s >= limits.kill_s and not self._record.trouble:
            self._report_unconfirmed(
                f"still running {limits.kill_s:.0f} s after SIGKILL; alive: process(es) {host.format_pids(alive)}",
                alive=True,
            )
        self._scan_delay_s = self._next_scan_delay_s(past_grace_s, grows=bool(unsignalled))
        self._next_scan_mono_s = now_s + self._scan_delay_s
        return self._scan_delay_s

    def _next_scan_delay_s(self, past_grace_s: float, *, grows: bool) -> float:
        """Return the delay before the next process scan: it doubles up to `_MAX_SCAN_S` or the grace period's end.

        After that period (`past_grace_s` >= 0), new processes reset it. A reported problem makes it `_STUCK_SCAN_S`.
        """
        if self._record.trouble:
            return _STUCK_SCAN_S
        if past_grace_s >= 0:  # rescan quickly, before new processes can fork again
            return _MIN_SCAN_S if grows else min(max(2 * self._scan_delay_s, _MIN_SCAN_S), _MAX_SCAN_S)
        return min(2 * self._scan_delay_s, _MAX_SCAN_S, -past_grace_s)

    def _check_output_timeout(self, now_s: float) -> float:
        """Return how long to wait for EOF; report a problem if a process outside the tree keeps the pipes open."""
        left_s = self._emptied_mono_s + self._limits.drain_s - now_s
        if left_s > 0:
            return left_s
        if not self._record.trouble:
            pids = host.pipe_holders(os.fstat(source).st_ino for source in self._open_streams)
            holders = f"process(es) {host.format_pids(pids)}" if pids else "not visible to the worker's user"
            self._report_unconfirmed(
                f"the job's processes exited, but another process still holds its output open: {holders}"
            )
        return _NEVER

    def _report_unconfirmed(self, why: str, *, alive: bool = False) -> None:
        """Report that termination cannot be confirmed. Supervision continues and may confirm it later."""
        self._record.trouble, self._record.alive = why[:MAX_MESSAGE_CHARS], alive
        self._publish()
