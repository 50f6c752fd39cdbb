"""`fencepost logs`: what a run's command wrote, read from its worker piece by piece, and followed while it runs."""

from argparse import Namespace
from base64 import b64decode
from codecs import IncrementalDecoder, getincrementaldecoder
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from textwrap import shorten
from types import MappingProxyType
from typing import Any, Final

from fencepost.cli.output import cell
from fencepost.cli.parser import Commands, between, text_argument
from fencepost.cli.run_lookup import resolve_run_id, run_path
from fencepost.cli.shell import OTHER_FORM, Shell, add_read, schedule_name
from fencepost.client.failover import Result
from fencepost.errors import Exit, Failure, Mistake, NotYetKnown, Unanswered
from fencepost.models.requests import MAX_ATTEMPT

LOOKS_AT: Final = "100"  # runs of a schedule, for one that was started
NOT_STARTED: Final = frozenset({"refused", "not_started"})
STREAMS: Final = MappingProxyType({"stdout": "standard output", "stderr": "standard error"})
FOLLOW_S: Final = 0.5  # between two looks for more
OWNERLESS_MS: Final = 3_000  # before a person is told: most elections are over by then
MOST_CHARS: Final = 300  # of what came of an attempt, on the line that tells its end
_UNDER_WAY: Final = frozenset({"Pending", "Active", "Cancelling"})
_LINES: Final = getincrementaldecoder("utf-8")


def add_logs(commands: Commands) -> None:
    """Add the command."""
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
    """Return the attempts of a run that have ended."""
    attempts = shell.client.read(run_path(run_id)).content["attempts"]
    return [each["n"] for each in attempts if each["ended_at"] is not None]


def wait_for_run(run_id: str, shell: Shell, pause: Callable[[float], None], earlier: Collection[int] = ()) -> Exit:
    """Show what a run's command writes until it has ended, then how; success is `Exit.DONE`.

    Args:
        pause: waits so many seconds.
        earlier: attempts that are not shown.
    """
    shown, waiting = set(earlier), _Waiting(shell, set(earlier))
    streams: list[_Stream] = []
    are_open: list[_Stream] = []
    while True:
        run = _begun(run_id, shell, pause)
        launched = [each["n"] for each in run["attempts"] if each["permit"] is not None and each["n"] not in shown]
        if launched:
            shown.add(launched[0])
            streams = _both(_Attempt(shell, run_id, launched[0]))
            are_open = [*streams]
        with suppress(Failure):  # owner or worker is away, and the next look goes on from here; or it is a webhook
            _follow(are_open, pause)
        if run["state"] in _UNDER_WAY:
            waiting.look(run, is_shown=_wrote(streams))
        elif not launched:
            break
        pause(FOLLOW_S)
    last = run["attempts"][-1] if run["attempts"] else {}
    is_whole = _wrote(streams) and not are_open
    if last.get("tail") and not is_whole:  # why it was not started, what a task raised, how an endpoint answered
        shell.write_error("\n".join(map(cell, last["tail"].splitlines())))
    how = f", {code}" if (code := _code(last)) else ""
    shell.warn(f"{run['state']}{how}; `fencepost show {run_id}` has the rest")
    return Exit.DONE if run["state"] == "Succeeded" else Exit.REFUSED


def wait_for_first_attempt(run_id: str, shell: Shell, pause: Callable[[float], None]) -> Exit:
    """Wait until a first attempt has ended, and say how: a webhook that failed is tried again for hours."""
    waiting = _Waiting(shell)
    while True:
        run = _begun(run_id, shell, pause)
        ended = next((each for each in run["attempts"] if each["ended_at"] is not None), None)
        if ended is not None or run["state"] not in _UNDER_WAY:
            break
        waiting.look(run)
        pause(FOLLOW_S)
    if ended is None:
        shell.warn(f"{run['state']} without a try; `fencepost show {run_id}` has the rest")
        return Exit.REFUSED
    shell.warn(_end(ended, ended["tail"]))
    if ended["state"] == "Succeeded":  # success may come with a warning, such as a killed background mailer
        for line in ended.get("evidence", "").splitlines():
            shell.warn(cell(line))
    return Exit.DONE if ended["state"] == "Succeeded" else Exit.REFUSED


def _end(attempt: Mapping[str, Any], words: str) -> str:
    """Return how an attempt has ended, as one line with the start of what came of it."""
    how = f": {code}" if (code := _code(attempt)) else ""
    return f"attempt {attempt['n']} {attempt['state']}{how}; {shorten(words, MOST_CHARS)}".rstrip("; ")


def _code(attempt: Mapping[str, Any]) -> str:
    """Return with what an endpoint answered, or how a command failed; nothing for neither."""
    if attempt.get("http_status") is not None:
        return f"HTTP {attempt['http_status']}"
    if attempt.get("reason") == "timeout":  # its exit code is only that of the signal that ended it
        return "timeout"
    return f"exit code {attempt['exit_code']}" if attempt.get("exit_code") else ""


@dataclass(slots=True)
class _Waiting:
    """Tells once how each attempt ended that is followed by another one, and each thing that a run waits for.

    It does so of what the run waits for at two looks: most wait for a moment alone.

    Attributes:
        ended: attempts whose end was told, or is not to be.
        told: what the run waited for.
    """

    shell: Shell
    ended: set[int] = field(default_factory=set)
    seen: str | None = None
    told: set[str | None] = field(default_factory=lambda: {None})

    def look(self, run: Mapping[str, Any], *, is_shown: bool = False) -> None:
        """Look at a run that has not ended; `is_shown` says that what its newest attempt wrote was shown."""
        for each in run["attempts"]:
            if each.get("ended_at") is not None and each["n"] not in self.ended:
                self.ended.add(each["n"])
                self.shell.warn(_end(each, "" if is_shown else each["tail"]))
        before, self.seen = self.seen, run.get("waits_for")
        if self.seen == before and self.seen not in self.told:
            self.told.add(self.seen)
            self.shell.warn(f"it waits for {self.seen}")


def _begun(run_id: str, shell: Shell, pause: Callable[[float], None]) -> dict[str, Any]:
    """Return a run as the owner has it, however long none is reached: the run goes on meanwhile.

    While a new owner is elected, the other voters may not have heard what began.
    """
    since_ms, told = shell.now_ms(), False
    while True:
        with suppress(NotYetKnown, Unanswered):
            answer = shell.client.read(run_path(run_id))
            if answer.stale_index is None:
                if told:
                    shell.warn("an owner is reached again")
                run: dict[str, Any] = answer.content
                return run
        if not told and shell.now_ms() - since_ms >= OWNERLESS_MS:
            shell.warn("no owner is reached, and this goes on trying; `fencepost status` says which voters are away")
            told = True
        pause(FOLLOW_S)


def _logs(arguments: Namespace, shell: Shell) -> Exit:
    if arguments.follow and (shell.sleep is None or arguments.json):
        raise Mistake("--follow is for a shell, and for text")
    if "/" in arguments.run:
        arguments.run = _newest(shell, arguments.run)
    arguments.run = resolve_run_id(arguments.run, shell)
    attempt = _Attempt(shell, arguments.run, arguments.attempt)
    streams = [_Stream(attempt, name, attempt.write) for name in STREAMS if getattr(arguments, name)]
    if len(streams) != 1:
        streams = _both(attempt)
    if arguments.follow and shell.sleep is not None:
        _follow([*streams], shell.sleep)
    else:
        for each in streams:
            while each.look():
                pass
    return _ended(arguments, attempt, streams)


@dataclass(slots=True)
class _Attempt:
    """Whose output is read.

    Attributes:
        n: None for the newest one, until a piece says which that is: all streams are of the same one.
    """

    shell: Shell
    run_id: str
    n: int | None

    def write(self, text: str) -> None:
        """Show a text on standard output."""
        self.shell.write(text, None)


@dataclass(slots=True)
class _Stream:
    """What an attempt writes to one stream, read piece by piece.

    Attributes:
        name: one of `STREAMS`.
        say: shows a text.
        piece: the last one.
        text: what was read and not shown.
    """

    attempt: _Attempt
    name: str
    write: Callable[[str], None]
    piece: dict[str, Any] = field(default_factory=lambda: {"next": 0})
    text: str = ""
    _decoder: IncrementalDecoder = field(default_factory=lambda: _LINES(errors="replace"))

    def look(self) -> bool:
        """Read the next piece; return whether there was one.

        Raises:
            Failure: refused, the worker is away, or a voter of another version answered in another form.
        """
        attempt, offset = self.attempt, self.piece["next"]
        query = {"stream": self.name.removeprefix("std"), "offset": str(offset)}
        if attempt.n is not None:
            query["attempt"] = str(attempt.n)
        found = attempt.shell.client.read(f"{run_path(attempt.run_id)}/output", query).content
        if not (
            isinstance(found, dict) and {"offset", "next", "data", "may_grow", "attempt", "worker"} <= found.keys()
        ):
            raise Failure(OTHER_FORM)
        self.piece, attempt.n, data = found, found["attempt"], b64decode(found["data"])
        if found["offset"] > offset:
            self.text += f"\n[fencepost: {found['offset'] - offset} bytes were not kept]\n"
        self.text += self._decoder.decode(data, final=not data and not found["may_grow"])
        return bool(data)

    def show_lines(self) -> None:
        """Show the lines that are whole."""
        lines, newline, rest = self.text.rpartition("\n")
        if newline:
            self.text = rest
            self.write(lines)

    def show_rest(self) -> None:
        """Show what was not shown."""
        if self.text:
            self.write(self.text.removesuffix("\n"))
        self.text = ""


def _both(attempt: _Attempt) -> list[_Stream]:
    """Return both streams of an attempt, each shown where it was written to: a pipe gets the output alone."""
    return [_Stream(attempt, "stdout", attempt.write), _Stream(attempt, "stderr", attempt.shell.write_error)]


def _follow(are_open: list[_Stream], pause: Callable[[float], None]) -> None:
    """Show what is written to streams until they have ended, and take out each that has."""
    while are_open:
        grew = False
        for each in tuple(are_open):
            if each.look():
                grew = True
                each.show_lines()
            elif not each.piece["may_grow"]:
                are_open.remove(each)
                each.show_rest()
        if are_open and not grew:
            pause(FOLLOW_S)


def _wrote(streams: Sequence[_Stream]) -> bool:
    """Return whether anything was written to streams, as far as they were read."""
    return any(each.piece["next"] for each in streams)


def _newest(shell: Shell, schedule: str) -> str:
    """Return the newest run of a schedule that was started.

    Raises:
        Mistake: the name has another form.
        Failure: there is none among the newest runs.
    """
    name = schedule_name(schedule)
    rows = shell.client.read("/v1/runs", {"schedule": f"{name.namespace}/{name.name}", "limit": LOOKS_AT}).content
    for row in rows:
        if any(each["permit"] is not None for each in row["attempts"]):
            return str(row["run_id"])
    raise Failure(f"none of its newest runs was started; `fencepost why {schedule}` says why")


def _ended(arguments: Namespace, attempt: _Attempt, streams: Sequence[_Stream]) -> Exit:
    """Show what was not shown yet; a program gets all of it, each stream by its name."""
    may_grow = any(each.piece["may_grow"] for each in streams)
    if arguments.json:
        form = {key: streams[0].piece[key] for key in ("run_id", "attempt", "worker")}
        texts = {each.name: each.text for each in streams}
        return attempt.shell.show(arguments, Result(form | {"may_grow": may_grow} | texts), str)
    for each in streams:
        each.show_rest()
    if not _wrote(streams):
        where = f" to its {STREAMS[streams[0].name]}" if len(streams) == 1 else ""
        nothing = f"wrote nothing{where}{' yet' if may_grow else ''}"
        attempt.shell.warn(f"attempt {attempt.n} {_not_started(attempt) or nothing}")
    return Exit.DONE


def _not_started(attempt: _Attempt) -> str:
    """Return why an attempt's command was not started; nothing if it was."""
    for each in attempt.shell.client.read(run_path(attempt.run_id)).content["attempts"]:
        if each["n"] == attempt.n and each["reason"] in NOT_STARTED:
            return f"was not started: {cell(each['tail'])}"
    return ""
