"""`fencepost logs` and `--wait`: read a job's output from its worker and follow it."""

import math
import re
from argparse import Namespace
from base64 import b64decode
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from textwrap import shorten
from typing import Final

from fencepost.cli.job_output import escape_controls, has_caught_up
from fencepost.cli.parser import Commands, between, text_argument
from fencepost.cli.run_lookup import resolve_run_id
from fencepost.cli.shell import Shell, add_read
from fencepost.client import api
from fencepost.client.formatting import cell
from fencepost.client.records import IN_PROGRESS, is_of_job, permitted_attempts, schedule_of
from fencepost.errors import Exit, Failure, Forbidden, InputError, NoResponse, Unauthenticated
from fencepost.models.common import MAX_ATTEMPT
from fencepost.models.runs import AttemptInFull, ShowForm
from fencepost.worker.engine.output import MERGED_STDERR

WAIT_HELP: Final = "stream the output until the run finishes; exit with 1 if it fails"
SEARCHED_RUNS: Final = 100
NOT_STARTED: Final = frozenset({"refused", "not_started"})
STREAMS: Final = frozendict({"stdout": "standard output", "stderr": "standard error"})
POLL_S: Final = 0.5
NO_OWNER_WARNING_MS: Final = 3_000  # delay before warning; most elections are shorter
MAX_SUMMARY_CHARS: Final = 300  # of output in an attempt's summary line
_TRACEBACK_FRAMES: Final = re.compile(
    r"\A.*^Traceback \(most recent call last\):\n(  [^\n]*\n)+", re.DOTALL | re.MULTILINE
)


def register(commands: Commands) -> None:
    logs = add_read(commands, "logs", "Print the output of a running or finished job.", _logs)
    which = "run ID or its last 8 digits, or a schedule name for its latest started run"
    logs.add_argument("run", metavar="RUN|NS/NAME", type=text_argument, help=which)
    logs.add_argument("-f", "--follow", action="store_true", help="stream the output until the job finishes")
    for name, what in STREAMS.items():
        logs.add_argument(f"--{name}", action="store_true", help=f"print only the job's {what}, on standard output")
    logs.add_argument(
        "--attempt", type=between(1, MAX_ATTEMPT), metavar="N", help="attempt number (default: the latest)"
    )


def finished_attempts(run_id: str, shell: Shell) -> Collection[int]:
    attempts = shell.client.read(api.run(run_id)).value.attempts
    return [each.n for each in attempts if each.ended_at is not None]


def wait_for_run(run_id: str, shell: Shell, sleep: Callable[[float], None], earlier: Collection[int] = ()) -> Exit:
    """Print a run's output, progress and final state, skipping `earlier` attempts; return DONE if it succeeded.

    Blocks until the run is no longer in progress. Any other final state returns REFUSED.
    """
    shown, progress = set(earlier), _ProgressReporter(shell, set(earlier))
    streams: list[_Stream] = []
    open_streams: list[_Stream] = []
    watcher = _RunWatcher(run_id, shell, sleep)
    while True:
        run = watcher.fetch()
        launched = [n for n in permitted_attempts(run) if n not in shown]
        if launched:
            shown.add(launched[0])
            streams = _both_streams(_Attempt(shell, run_id, launched[0]))
            open_streams = [*streams]
        with suppress(Failure):  # the owner or worker is unreachable, so resume at the next poll; or it is a webhook
            _follow(open_streams, watcher.pause)
        if run.state in IN_PROGRESS:
            progress.update(run, is_shown=_has_output(streams))
        elif not launched:
            break
    last = run.attempts[-1] if run.attempts else None
    if loss := _describe_loss(streams):
        shell.warn(cell(loss))
    is_complete = _has_output(streams) and not open_streams and not loss
    if last and last.tail and not is_complete:  # a launch error, a task's exception or an endpoint's response
        shell.write_error("\n".join(map(cell, last.tail.splitlines())))
    detail = f", {code}" if last and (code := _result_code(last)) else ""
    shell.warn(f"{run.state}{detail}; see `fencepost show {run_id}`")
    return Exit.DONE if run.state == "Succeeded" else Exit.REFUSED


def wait_for_first_attempt(run_id: str, shell: Shell, sleep: Callable[[float], None]) -> Exit:
    """Wait for the first attempt, not for retries, and print its result; return DONE if it succeeded."""
    progress, watcher = _ProgressReporter(shell), _RunWatcher(run_id, shell, sleep)
    while True:
        run = watcher.fetch()
        finished = next((each for each in run.attempts if each.ended_at is not None), None)
        if finished is not None or run.state not in IN_PROGRESS:
            break
        progress.update(run)
    if finished is None:
        shell.warn(f"{run.state} without an attempt; see `fencepost show {run_id}`")
        return Exit.REFUSED
    shell.warn(_summarize(finished, finished.tail))
    if finished.state == "Succeeded":  # success may come with a warning, such as a killed background mailer
        for line in finished.evidence.splitlines():
            shell.warn(cell(line))
    return Exit.DONE if finished.state == "Succeeded" else Exit.REFUSED


def _summarize(attempt: AttemptInFull, output: str) -> str:
    """Summarize a finished attempt in one line, with the start of `output`, or the exception of its traceback."""
    output = _TRACEBACK_FRAMES.sub("", output)
    detail = f": {code}" if (code := _result_code(attempt)) else ""
    return f"attempt {attempt.n} {attempt.state}{detail}; {shorten(output, MAX_SUMMARY_CHARS)}".rstrip("; ")


def _result_code(attempt: AttemptInFull) -> str:
    """Return the HTTP status, the reason for a stop or a nonzero exit code; empty if there is none."""
    if attempt.http_status is not None:
        return f"HTTP {attempt.http_status}"
    if attempt.reason in {"timeout", "interrupted", "possibly_complete"}:  # an exit code only reflects the stop request
        return attempt.reason.replace("_", " ")
    return f"exit code {attempt.exit_code}" if attempt.exit_code else ""


@dataclass(slots=True)
class _ProgressReporter:
    """Reports each finished attempt and each reason for waiting once.

    A reason must last for two polls, because most waits are brief.
    """

    shell: Shell
    finished: set[int] = field(default_factory=set)
    last_wait_reason: str | None = None
    reported: set[str | None] = field(default_factory=lambda: {None})

    def update(self, run: ShowForm, *, is_shown: bool = False) -> None:
        """Print each finished attempt once, and each reason for waiting once it is seen twice in a row.

        `is_shown` means that the latest output was already printed.
        """
        for each in run.attempts:
            if each.ended_at is not None and each.n not in self.finished:
                self.finished.add(each.n)
                self.shell.warn(_summarize(each, "" if is_shown else each.tail))
        before, self.last_wait_reason = self.last_wait_reason, run.waits_for
        if self.last_wait_reason == before and self.last_wait_reason not in self.reported:
            self.reported.add(self.last_wait_reason)
            self.shell.warn(f"waiting for {self.last_wait_reason}")


@dataclass(slots=True)
class _RunWatcher:
    """Reads a run once per `POLL_S`. The owner holds each read for that long, unless the run finishes."""

    run_id: str
    shell: Shell
    sleep: Callable[[float], None]
    next_read_s: float = -math.inf
    finished: ShowForm | None = None

    def fetch(self) -> ShowForm:
        if self.finished is not None:
            return self.finished
        mono_s = self.shell.client.retry.mono_s
        if (early_s := self.next_read_s - mono_s()) > 0:  # the last read was not held
            self.sleep(early_s)
        self.next_read_s = mono_s() + POLL_S
        run = _fetch_from_owner(self.run_id, self.shell, self.sleep, wait_s=POLL_S)
        self.finished = None if run.state in IN_PROGRESS else run
        return run

    def pause(self, delay_s: float) -> None:
        """Wait between two reads of output, but only until the run finishes."""
        if self.finished is None:
            self.fetch()
        else:
            self.sleep(delay_s)


def _fetch_from_owner(run_id: str, shell: Shell, sleep: Callable[[float], None], wait_s: float = 0.0) -> ShowForm:
    """Fetch a run from the owner, since other voters may lag. Retries indefinitely, warning of a long outage."""
    client = replace(shell.client, allow_stale=False, retry=replace(shell.client.retry, total_s=0.0))
    since_ms, reported = shell.now_ms(), False
    while True:
        with suppress(NoResponse):
            run = client.read(replace(api.run(run_id), wait_s=wait_s)).value
            if reported:
                shell.warn("reconnected to the owner")
            return run
        if not reported and shell.now_ms() - since_ms >= NO_OWNER_WARNING_MS:
            shell.warn("no owner is reachable; still trying (see `fencepost status`)")
            reported = True
        sleep(POLL_S)


def _logs(arguments: Namespace, shell: Shell) -> Exit:
    """Print or follow an attempt's output; if it is unavailable, print the stored tail and re-raise."""
    if arguments.follow and (shell.sleep is None or arguments.json):
        raise InputError("--follow is available only in a shell, without --json")
    if "/" in arguments.run:
        arguments.run = _latest_started_run(shell, arguments.run)
    arguments.run = resolve_run_id(arguments.run, shell)
    attempt = _Attempt(shell, arguments.run, arguments.attempt)
    streams = [
        _Stream(attempt, name, attempt.write, shell.pipes().get("stdout"))
        for name in STREAMS
        if getattr(arguments, name)
    ]
    if len(streams) != 1:
        streams = _both_streams(attempt)
    try:
        if arguments.follow and shell.sleep is not None:
            _follow_across_outages(attempt, [*streams], shell.sleep)
        else:
            for each in streams:
                each.fetch_written()
    except Forbidden, NoResponse, Unauthenticated:
        raise
    except Failure as error:
        _show_stored_tail(attempt, run := _fetch_run(attempt))
        _show_log_url(shell, run)
        raise Failure(error.summary, code=error.code) from error  # without the voter, which is not at fault
    return _print_buffered_output(arguments, attempt, streams)


def _show_stored_tail(attempt: _Attempt, run: ShowForm | None) -> None:
    """Print the attempt's failure output that the cluster stores, if any, on standard error."""
    failed = [each for each in run.attempts if each.tail and attempt.n in {None, each.n}] if run is not None else []
    if failed:
        attempt.shell.warn(f"full output is unavailable; stored failure tail of attempt {failed[-1].n}:")
        attempt.shell.write_error(escape_controls(failed[-1].tail))


def _fetch_run(attempt: _Attempt) -> ShowForm | None:
    """Fetch the attempt's run from the cluster; return None on failure, since it only adds detail to the output."""
    with suppress(Failure):
        return attempt.shell.read(api.run(attempt.run_id))
    return None


def _show_log_url(shell: Shell, run: ShowForm | None) -> None:
    """Print the run's external log URL, if it has one, as a warning."""
    if run is not None and isinstance(run.log_url, str):
        shell.warn(f"external logs: {run.log_url}")


@dataclass(slots=True)
class _Attempt:
    """The attempt being read. The first chunk fixes `n` if it was None, so that both streams are from one attempt."""

    shell: Shell
    run_id: str
    n: int | None
    worker: str | None = None

    def write(self, text: str) -> None:
        self.shell.write(text, None)


@dataclass(slots=True)
class _Stream:
    """A reader for one of an attempt's `STREAMS`.

    Output goes to `pipe` unchanged if there is one. Otherwise it is decoded and escaped for `write`.
    """

    attempt: _Attempt
    name: str
    write: Callable[[str], None]
    pipe: Callable[[bytes], None] | None
    offset: int = 0
    may_grow: bool = True
    loss: str | None = None
    buffer: bytes = b""

    def fetch(self) -> bool:
        """Buffer the next chunk and return whether it had data; raises Failure if the output is unavailable.

        Advances the offset, marks any gap in the buffer, and sets the shared attempt's number and worker.
        """
        attempt = self.attempt
        call = api.output(
            attempt.run_id, stream="out" if self.name == "stdout" else "err", offset=self.offset, attempt=attempt.n
        )
        chunk = attempt.shell.client.read(call).value
        data = b64decode(chunk.data)
        if chunk.offset > self.offset:
            self.buffer += f"\n[fencepost: {chunk.offset - self.offset} bytes were not kept]\n".encode()
        self.buffer += data
        self.offset, self.may_grow, self.loss = chunk.next, chunk.may_grow, chunk.loss
        attempt.n, attempt.worker = chunk.attempt, chunk.worker
        return bool(data)

    def fetch_written(self) -> None:
        """Buffer what the job has written so far, without chasing a job that keeps writing."""
        size = 0
        while self.fetch() and not has_caught_up(len(self.buffer) - size, len(self.buffer), may_grow=self.may_grow):
            size = len(self.buffer)

    def show_lines(self) -> None:
        """Print the complete lines and remove them from the buffer."""
        self._show(self.buffer.rfind(b"\n") + 1)

    def show_rest(self) -> None:
        """Print the whole buffer and empty it."""
        self._show(len(self.buffer))

    def _show(self, size: int) -> None:
        """Remove `size` bytes from the buffer and write them: raw to the pipe if there is one, otherwise escaped."""
        data, self.buffer = self.buffer[:size], self.buffer[size:]
        if self.pipe is not None:
            self.pipe(data)
        elif data:
            self.write(escape_controls(data.decode(errors="replace").removesuffix("\n")))


def _both_streams(attempt: _Attempt) -> list[_Stream]:
    """Return readers that print the job's stdout and stderr on the corresponding streams."""
    pipes = attempt.shell.pipes()
    return [
        _Stream(attempt, "stdout", attempt.write, pipes.get("stdout")),
        _Stream(attempt, "stderr", attempt.shell.write_error, pipes.get("stderr")),
    ]


def _follow(open_streams: list[_Stream], sleep: Callable[[float], None]) -> None:
    """Print streams until they close, removing each from the list, so that a caller can resume after an error."""
    while open_streams:
        grew = False
        for each in tuple(open_streams):
            if each.fetch():
                grew = True
                each.show_lines()
            elif not each.may_grow:
                open_streams.remove(each)
                each.show_rest()
        if open_streams and not grew:
            sleep(POLL_S)


def _follow_across_outages(attempt: _Attempt, open_streams: list[_Stream], sleep: Callable[[float], None]) -> None:
    """Follow streams, resuming after a worker restart or a failover for as long as the attempt is in progress.

    Raises Failure if the first request fails, or one that was sent after the attempt finished or became Unknown.
    """
    is_in_progress, warned_at = True, None
    while open_streams:
        try:
            _follow(open_streams, sleep)
        except Forbidden, Unauthenticated:
            raise
        except Failure:
            if attempt.worker is None or not is_in_progress:
                raise
            run = _fetch_from_owner(attempt.run_id, attempt.shell, sleep)
            unfinished = [each.n for each in run.attempts if each.ended_at is None]
            is_in_progress = run.state in IN_PROGRESS and attempt.n in unfinished
            offsets = [each.offset for each in open_streams]
            if is_in_progress and offsets != warned_at:
                attempt.shell.warn(f"output from worker {cell(attempt.worker)} is unavailable; still trying")
                warned_at = offsets
            sleep(POLL_S)


def _has_output(streams: Sequence[_Stream]) -> bool:
    """Return whether any stream has been read past offset 0, even if its buffer is now empty."""
    return any(each.offset for each in streams)


def _describe_loss(streams: Sequence[_Stream]) -> str:
    """Return why the output that was read is, or may be, incomplete; empty if it is whole."""
    ignored = MERGED_STDERR if len(streams) > 1 else None
    return "; ".join(dict.fromkeys(each.loss for each in streams if each.loss and each.loss != ignored))


def _latest_started_run(shell: Shell, name: str) -> str:
    """Return the ID of a schedule's or job's latest run with a permit; raises Failure if no recent run has one."""
    latest = shell.read(api.run(name))
    if permitted_attempts(latest):
        return latest.run_id
    if is_of_job(latest):
        raise Failure(f"the job has not started; see `fencepost show {latest.run_id}`")
    recent = shell.client.read_to_limit(api.runs(schedule=schedule_of(latest), limit=SEARCHED_RUNS), "before")
    shell.warn_if_stale(recent)
    for run in recent.value:
        if run.run_id is not None and permitted_attempts(run):
            return run.run_id
    raise Failure(f"none of its recent runs started; see `fencepost why {schedule_of(latest)}`")


def _print_buffered_output(arguments: Namespace, attempt: _Attempt, streams: Sequence[_Stream]) -> Exit:
    """Print the buffered output, or why there is none, and any log link; with --json, print one object."""
    may_grow, loss = any(each.may_grow for each in streams), _describe_loss(streams)
    if arguments.json:
        form = {"run_id": attempt.run_id, "attempt": attempt.n, "worker": attempt.worker}
        texts = {each.name: each.buffer.decode(errors="replace") for each in streams}
        return attempt.shell.show_local(arguments, form | {"may_grow": may_grow, "loss": loss or None} | texts, "")
    for each in streams:
        each.show_rest()
    run = _fetch_run(attempt)
    if loss:
        attempt.shell.warn(f"attempt {attempt.n}: {cell(loss)}")
        _show_stored_tail(attempt, run)
    elif not _has_output(streams):
        where = f" to its {STREAMS[streams[0].name]}" if len(streams) == 1 else ""
        nothing = f"wrote nothing{where}{' yet' if may_grow else ''}"
        attempt.shell.warn(f"attempt {attempt.n} {_not_started_reason(attempt, run) or nothing}")
    _show_log_url(attempt.shell, run)
    return Exit.DONE


def _not_started_reason(attempt: _Attempt, run: ShowForm | None) -> str:
    """Explain why an attempt was not launched; empty if it was."""
    for each in run.attempts if run is not None else ():
        if each.n == attempt.n and each.reason in NOT_STARTED:
            return f"was not started: {cell(each.tail)}" if each.tail else "was not started"
    return ""


def sleep_for_wait(arguments: Namespace, shell: Shell) -> Callable[[float], None] | None:
    """Return the shell's sleep function, without calling it, if `--wait` is set; otherwise None.

    Raises:
        InputError: waiting is not possible here. Call this before sending the change.
    """
    if arguments.wait and shell.sleep is None:
        raise InputError("--wait is available only in a shell")
    return shell.sleep if arguments.wait else None


def follow_run(run_id: str, shell: Shell, sleep: Callable[[float], None], shown: Collection[int] = ()) -> Exit:
    """Follow a run with `wait_for_run`; on Ctrl-C, warn that the run continues and re-raise."""
    try:
        return wait_for_run(run_id, shell, sleep, shown)
    except KeyboardInterrupt:
        shell.warn(f"the run continues; stop it with `fencepost cancel {run_id}`")
        raise
