"""Keeps a cluster at what one schedule file says, and tells a person what becomes of the runs."""

from base64 import b64decode
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from secrets import SystemRandom
from typing import Final, TypeVar

from fencepost.cli.output import cell
from fencepost.cli.shell import schedule_name
from fencepost.client import api
from fencepost.client.calls import Change, Result
from fencepost.client.formatting import format_duration
from fencepost.client.records import IN_PROGRESS, AnyRun, duration_s, first_due, last_attempt
from fencepost.client.sync import Client
from fencepost.errors import Failure, Mistake, Uncertain, Unfitting
from fencepost.models.requests import ApplyBody, DisableBody, EnableBody
from fencepost.models.runs import RangeForm, RunForm
from fencepost.runner.ids import instant_text, uuid7
from fencepost.schedules.calendar_files import referenced_files
from fencepost.schedules.schedule_file import load_schedules

MOST_LINES: Final = 5
"""Of what a run wrote; `fencepost logs` has all of it."""
MOST_RUNS: Final = 200
BEGUN: Final = "+"
"""Marks a name in the memory that an apply under way may have taken up."""


T = TypeVar("T")


def load_followed(file: Path) -> ApplyBody:
    """Read the file that is followed.

    Raises:
        Mistake: it is not right, or can be read only once, as a pipe can.
    """
    if file.exists() and not file.is_file():
        raise Mistake(f"{file}: is no regular file, which alone can be followed; save its text to one")
    return load_schedules(file)


def _stamp(file: Path) -> tuple[int, ...] | None:
    """Return a value that changes whenever the file is saved; None if it does not exist."""
    try:
        stat = file.stat()
    except (OSError, ValueError):
        return None
    return stat.st_mtime_ns, stat.st_size, stat.st_ino


class ScheduleFollower:
    """One file, the cluster that follows it, and the person who watches."""

    def __init__(
        self, file: Path, memory: Path, client: Client, say: Callable[[str], None], now_ms: Callable[[], int]
    ) -> None:
        """Nothing of the file is taken yet; runs are told from now on.

        Args:
            memory: the file that holds the names that `file` had last, so that what others applied is left alone.
        """
        self._file, self._memory, self._client, self._say, self._now_ms = file, memory, client, say, now_ms
        self._seen: dict[Path, tuple[int, ...] | None] = {}
        self._trouble = ""
        self._since = self._heard = instant_text(now_ms())
        self._told: set[str] = set()
        self._uncalled: set[str] = set()

    def is_there(self) -> bool:
        """Return whether the cluster can decide."""
        try:
            return self._client.read(api.status()).value.owner is not None
        except Failure:
            return False

    def take_file(self) -> None:
        """Apply the file if it or one of its calendar files has changed; an invalid file changes nothing."""
        if self._seen and all(_stamp(path) == stamp for path, stamp in self._seen.items()):
            return
        seen = {self._file: _stamp(self._file)}  # stamp before reading, so that a concurrent save is not missed
        seen |= {path: _stamp(path) for path in referenced_files(self._file)}
        try:
            self._follow(load_followed(self._file))
        except (Mistake, Unfitting) as fault:
            lines = fault.lines if isinstance(fault, Mistake) else (str(fault),)
            self._say("\n".join([*lines, "the schedules stay as they were"]))
        except (Failure, Uncertain) as fault:  # the voter could not just then, or may have: the next look asks again
            if str(fault) != self._trouble:
                self._say(f"{fault}\n{self._file} is not taken up yet")
            self._trouble = str(fault)
            return
        self._seen, self._trouble = seen, ""

    def _follow(self, body: ApplyBody) -> None:
        names = {f"{each.namespace}/{each.name}" for each in body.schedules}
        names |= {f"{each.home}/{each.name}" for each in body.notify}
        before, begun = self._remembered()
        self._remember(before, begun | names)  # whatever ends this process next, what leaves the file is disabled
        try:
            done = self._change(api.apply(body))
        except Failure:  # others may have applied the same names
            self._remember(before, begun)
            raise
        schedules, rules = self._client.read_all(api.schedules()), self._client.read_all(api.notification_rules())
        on_record = {f"{row.namespace}/{row.name}": row.enabled for row in schedules.value}
        on_record |= {f"{rule.namespace}/{rule.name}": rule.enabled for rule in rules.value}
        off, on = moves(names, before, begun, on_record)
        for name in map(schedule_name, off):
            self._change(api.disable(DisableBody(name.namespace, name.name)))
        for name in map(schedule_name, on):
            self._change(api.enable(EnableBody(name.namespace, name.name)))
        self._remember(names)
        changed = [
            f"{row.namespace}/{row.name} {row.outcome}" for row in done.value.schedules if row.outcome != "unchanged"
        ]
        told = [*changed, *(f"{name} enabled" for name in on), *(f"{name} disabled: it left the file" for name in off)]
        self._say(f"{self._file}: {', '.join(map(cell, told)) or 'nothing new'}")
        for warning in done.value.warnings or ():
            self._say(cell(warning))

    def _remembered(self) -> tuple[set[str], set[str]]:
        """Return the names of the file as it was taken up last, and those that may have been taken up since."""
        words = self._memory.read_text().split() if self._memory.exists() else []
        begun = {each.removeprefix(BEGUN) for each in words if each.startswith(BEGUN)}
        return {each for each in words if not each.startswith(BEGUN)}, begun

    def _remember(self, names: Collection[str], begun: Collection[str] = ()) -> None:
        """Write down what `_remembered` returns.

        Raises:
            Failure: the disk does not take it; what was there before stays.
        """
        draft = self._memory.with_suffix(".draft")
        try:
            draft.write_text("\n".join([*sorted(names), *(BEGUN + each for each in sorted(begun))]))
            draft.replace(self._memory)
        except OSError as fault:
            raise Failure(f"{self._memory} cannot be written: {fault.strerror}") from fault

    def goes_on(self) -> list[str]:
        """Return a line for each command that still runs, and will when its worker has ended."""
        with suppress(Failure):
            return [
                f"{row.namespace}/{row.schedule} goes on by itself, and the next start takes it up again;"
                f" its run is {row.run_id}"
                for row in self._client.read(api.runs(state="Active", limit=MOST_RUNS)).value
                if isinstance(row, RunForm) and not row.endpoint
            ]
        return []

    def _change(self, call: Change[T]) -> Result[T]:
        return self._client.change(call, uuid7(self._now_ms(), SystemRandom()))

    def tell_runs(self) -> None:
        """Tell of each run that has ended since the last look, and of those that nobody can tell the end of."""
        with suppress(Failure):  # the next look tells
            rows = self._client.read(api.runs(since=self._since, limit=MOST_RUNS)).value
            events = self._client.read(api.events(limit=MOST_RUNS)).value
            moved = {row.run_id for row in events if row.run_id is not None and row.at >= self._heard}
            earlier = sorted(moved - {row.run_id for row in rows})  # caught up, backfilled, or going on since then
            for row in [*map(self._run, earlier), *reversed(rows)]:
                key = f"{row.run_id or row.schedule_id + first_due(row)} {row.state}"
                if row.state not in IN_PROGRESS and key not in self._told:
                    self._told.add(key)
                    self._say("\n".join([line_of(row), *self._output(row)]))
            self._heard = max([self._heard, *(row.at for row in events)])

    def tell_calls(self) -> None:
        """Tell of each schedule whose call no program can make, once as long as that is so."""
        with suppress(Failure):
            uncalled = self._client.read(api.status()).value.uncalled or ()
            says = {f"{each.name} cannot run: {each.says}" for each in uncalled}
            for line in sorted(says - self._uncalled):
                self._say(cell(line))
            self._uncalled = says

    def _run(self, run_id: str) -> AnyRun:
        return self._client.read(api.run(run_id)).value

    def _output(self, row: AnyRun) -> Iterator[str]:
        """Yield the first lines that a run's command wrote; else what is known of its failure."""
        if isinstance(row, RangeForm) or not row.attempts:
            return
        wrote = False
        for stream in () if row.endpoint else ("out", "err"):
            with suppress(Failure):
                piece = self._client.read(api.output(row.run_id, stream=stream)).value
                lines = b64decode(piece.data).decode(errors="replace").splitlines()
                wrote = wrote or bool(lines)
                yield from (f"          {cell(line)}" for line in lines[:MOST_LINES])
                if len(lines) > MOST_LINES:
                    yield f"          … `fencepost logs {row.run_id}` has all of it"
        if not wrote and row.state != "Succeeded":
            with suppress(Failure):
                last = self._client.read(api.run(row.run_id)).value.attempts[-1]
                yield from (f"          {cell(line)}" for line in last.tail.splitlines()[-MOST_LINES:])


def moves(
    names: Collection[str], before: Collection[str], begun: Collection[str], on_record: Mapping[str, bool]
) -> tuple[list[str], list[str]]:
    """Return what is to be disabled, since it left the file, and what is to be enabled, since it came back.

    What was never in the file is left alone; so is what somebody disabled by hand, as long as it stays in the file.

    Args:
        names: of the file.
        before: of the file as it was taken up last.
        begun: of what may have been taken up since, by a process that did not get to the end.
        on_record: all that the cluster has, and whether it is enabled.
    """
    off = [name for name in sorted({*before, *begun}) if on_record.get(name, False) and name not in names]
    on = [name for name in sorted(names) if name not in before and not on_record.get(name, True)]
    return off, on


def line_of(row: AnyRun) -> str:
    """Return a run that has ended as one line, with this machine's time of day."""
    last = last_attempt(row)
    at = (last and last.ended_at) or first_due(row)
    clock = datetime.fromisoformat(at).astimezone().strftime("%H:%M:%S")
    what = [f"{row.namespace}/{row.schedule}", row.state]
    if (seconds := duration_s(last)) is not None:
        what.append(f"in {format_duration(seconds)}")
    # A timeout's exit code is that of a signal, which reads as if the kernel had sent it.
    if last and last.exit_code and row.reason != "timeout":
        what.append(f"exit code {last.exit_code}")
    elif row.reason:
        what.append(f"({row.reason})")
    return f"{clock}  {cell(' '.join(what))}"
