"""Writes the jobs of another program as schedule files, each of which `fencepost apply` takes. Pure."""

import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from hashlib import sha256
from itertools import count
from typing import Final

import msgspec

from fencepost.config.toml_file import MAX_BYTES
from fencepost.errors import Mistake
from fencepost.models.common import MAX_SCHEDULES
from fencepost.models.requests import ScheduleBody
from fencepost.runner.calendar import BadExpression, check_timing, next_run, timing_of
from fencepost.runner.ids import NAME
from fencepost.runner.management.definitions.policies import BadPolicy
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.file_text import entry_text
from fencepost.schedules.importing.job import Defaults, Job, Left
from fencepost.schedules.schedule_file import IN_A_FILE

LONGEST_NAME: Final = 60
"""So that a number fits behind it."""
DIGITS: Final = 6
"""Of a command's digest: few enough to type."""


@dataclass(frozen=True, slots=True)
class Written:
    """The schedule files, and how many schedules stand in them.

    Attributes:
        comments: how many more stand there as comments that say why.
    """

    files: list[str]
    schedules: int
    comments: int


def write(head: str, found: Iterable[Job | Left], now_ms: int, defaults: Defaults) -> Written:
    """Return the jobs as schedule files: one, unless they are more than one apply takes.

    Args:
        head: for the top of each file: lines of comment, and what the schedules need.
        now_ms: milliseconds since the epoch, UTC: what would run only before this is none of the schedules.
        defaults: say which pool the schedules have, and whether they launch anything.

    Raises:
        Mistake: there is no job.
    """
    jobs = list(found)
    names = _Names(jobs)
    entries = [_entry(each, names, now_ms, defaults) for each in jobs]
    if not entries:
        raise Mistake("nothing in it is a job")
    files, room, bytes_left = [[head]], MAX_SCHEDULES, MAX_BYTES - len(head.encode())
    for is_schedule, text in entries:
        length = len(text.encode()) + 2
        if room < is_schedule or bytes_left < length:
            files, room, bytes_left = [*files, [head]], MAX_SCHEDULES, MAX_BYTES - len(head.encode())
        files[-1].append(text)
        room, bytes_left = room - is_schedule, bytes_left - length
    taken = sum(is_schedule for is_schedule, _ in entries)
    return Written(["\n\n".join(each) for each in files], taken, len(entries) - taken)


def _entry(found: Job | Left, names: "_Names", now_ms: int, defaults: Defaults) -> tuple[bool, str]:
    """Return whether a job becomes a schedule, and what the file says of it."""
    if isinstance(found, Left):
        return False, _comment(found.origin, f"is not taken over: {found.why}")
    follows = found.schedule.after
    if follows is not None and names.taken_over(found.schedule.namespace, follows) is None:
        return False, _comment(found.origin, f"is not taken over: it runs after {follows}, which is no schedule here")
    named, notes = names.named(found.schedule)
    schedule = msgspec.structs.replace(named, shadow=defaults.shadow, pool=defaults.pool)
    fault = _fault(schedule, now_ms)
    if fault is not None:
        return False, _comment(found.origin, f"is not taken over: {fault}")
    notes = (*found.notes, *notes)
    if schedule.command is not None and schedule.command.user is not None:
        notes = (*notes, f"each worker's file has to allow the user {schedule.command.user}")
    text = entry_text("schedule", schedule)
    if found.off:
        why = [*found.off, *notes, "See to that, and take the # away:"]
        return False, "\n".join([_comment(found.origin, *why), *(f"# {line}" for line in text.splitlines())])
    names.take_over(found.schedule, schedule.name)
    return True, "\n".join([_comment(found.origin, *notes), text])


def _fault(schedule: ScheduleBody, now_ms: int) -> str | None:
    """Return why a voter would refuse a schedule, or None."""
    try:
        spec = spec_of(msgspec.convert(msgspec.to_builtins(schedule), ScheduleBody), Calendars(), "")
        if schedule.after is not None:
            return None  # another schedule says when
        when = timing_of(spec, now_ms, now_ms)
        check_timing(when, now_ms)
    except (msgspec.ValidationError, BadExpression, UnicodeEncodeError) as fault:
        return str(fault)
    except BadPolicy as fault:
        key = ".".join(IN_A_FILE.get(str(each), str(each)) for each in fault.keys if isinstance(each, str))
        return str(fault) if str(fault).startswith(key) else f"{key}: {fault}"
    return None if next_run(when, now_ms) else "its time has passed"


def _comment(*lines: str) -> str:
    """Return lines as a comment; nothing in them ends one, or moves a terminal's cursor."""
    return "\n".join("# " + "".join(each if each.isprintable() else " " for each in line).strip() for line in lines)


def _plain(name: str) -> str:
    """Return what comes nearest to a job's name, and is one that a schedule can have."""
    bare = "".join(each for each in unicodedata.normalize("NFKD", name) if not unicodedata.combining(each))
    return re.sub(r"[^a-z0-9._-]+", "-", bare.lower())[:LONGEST_NAME].strip("._-") or "job"


class _Names:
    """The names of schedules: of what a job is called, and where several are called alike, of what each runs.

    So each keeps its name when the file is made again after a job came or went: a disabled schedule stays the same job.
    """

    def __init__(self, found: Iterable[Job | Left]) -> None:
        self._called = Counter(
            (each.schedule.namespace, _plain(each.schedule.name)) for each in found if isinstance(each, Job)
        )
        self._taken: set[tuple[str, str]] = set()
        self._taken_over: dict[tuple[str, str], str] = {}

    def named(self, schedule: ScheduleBody) -> tuple[ScheduleBody, tuple[str, ...]]:
        """Return the schedule under a free name, and what a person has to know of that."""
        namespace, plain = schedule.namespace, _plain(schedule.name)
        notes: tuple[str, ...] = ()
        called = plain
        if self._called[namespace, plain] > 1 and schedule.command is not None:
            digest = sha256("\0".join(schedule.command.argv).encode(errors="surrogatepass")).hexdigest()[:DIGITS]
            called = f"{plain[: LONGEST_NAME - DIGITS - 1]}-{digest}"
            notes = (f"named by its command, as several are called {plain}",)
        name = next(each for each in self._like(called) if (namespace, each) not in self._taken)
        if name != called:
            notes = (
                f"numbered by its place, as it runs the same as {called}: see which is which when you import again",
            )
        assert NAME.fullmatch(name)
        self._taken.add((namespace, name))
        after = None if schedule.after is None else self.taken_over(namespace, schedule.after)
        return msgspec.structs.replace(schedule, name=name, after=after), notes

    def take_over(self, job: ScheduleBody, name: str) -> None:
        """Take note of the name of the schedule that a job has become."""
        self._taken_over[job.namespace, job.name] = name

    def taken_over(self, namespace: str, job: str) -> str | None:
        """Return the name of the schedule that a job has become; None if it is none."""
        return self._taken_over.get((namespace, job))

    @staticmethod
    def _like(plain: str) -> Iterator[str]:
        yield plain
        yield from (f"{plain}-{n}" for n in count(2))
