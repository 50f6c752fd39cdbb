"""Reads what the product tells an operator about a change of times. It imports no product code."""

import re
from datetime import date, datetime, timedelta
from typing import NamedTuple

from tests.explore.simulate.careless.timetable import period_of
from tests.explore.simulate.operations.timetable import timestamp

DROPS_A_RUN = "would lose its run"
"""In the refusal of a change that moves a schedule's first run to before its creation."""

_TIME = r"\d{4}-\S+?Z"
_NEXT_RUNS = re.compile(rf"next runs at ({_TIME})(?: \(.*?\))?(?: and at ({_TIME}))?")
_PERIOD = r"(week of )?(\d{4}-\d\d)(-\d\d)?"
_REPEAT = re.compile(rf"{_PERIOD} gets a further run at ({_TIME})")
_GAP = re.compile(rf"{_PERIOD} loses its run at ({_TIME})")
_SKIPPED = re.compile(rf"former times up to ({_TIME}) are skipped")
_TIME_TO_APPLY = re.compile(rf"apply it just after ({_TIME})")


class NamedPeriod(NamedTuple):
    """The dates of a period that `--immediately` repeats or leaves out, and the time of the run concerned."""

    days: tuple[date, ...]
    at: datetime


class Announcement(NamedTuple):
    """The next runs that an apply printed, and the periods that it said it repeats and leaves out.

    Attributes:
        skipped: the last former time that it skips because of a restore.
    """

    runs: tuple[datetime, ...]
    repeats: tuple[NamedPeriod, ...]
    gaps: tuple[NamedPeriod, ...]
    skipped: datetime | None


def query(*, is_immediate):
    return {"immediately": "true"} if is_immediate else {}


def read(reply, prefix=""):
    """Return what an apply said of the schedules whose names begin with a prefix."""
    notes, warnings = (
        "\n".join(each for each in reply.get(key, ()) if each.partition("/")[2].startswith(prefix))
        for key in ("definition_notes", "warnings")
    )
    text = f"{notes}\n{warnings}"
    runs = found.groups() if (found := _NEXT_RUNS.search(notes)) else ()
    repeats, gaps = (tuple(_named_period(*each) for each in pattern.findall(text)) for pattern in (_REPEAT, _GAP))
    skipped = max(map(datetime.fromisoformat, _SKIPPED.findall(warnings)), default=None)
    return Announcement(tuple(map(datetime.fromisoformat, filter(None, runs))), repeats, gaps, skipped)


def _named_period(week, month, day, at):
    first, per = date.fromisoformat(month + (day or "-01")), "week" if week else "day" if day else "month"
    days = (first + timedelta(days=number) for number in range(31))
    return NamedPeriod(tuple(each for each in days if period_of(per, each) == first), datetime.fromisoformat(at))


def time_to_apply(refusal):
    """Return the time after which a refusal says to apply again, or None."""
    found = _TIME_TO_APPLY.search(refusal)
    return found and datetime.fromisoformat(found[1])


async def listed_times(cluster, namespace, name, count):
    """Return a schedule's coming local times, as `next --explain` lists them, and why each is skipped.

    One that precedes the first of a plain `next` already has its run or skip, and is "decided".
    """
    query = {"namespace": namespace, "name": name, "explain": "true"}
    status, rows = await cluster.get("/v1/next", **query, after=timestamp(cluster.now_s()), n=str(count))
    assert status == 200, rows
    _, (first,) = await cluster.get("/v1/next", **query, n="1")
    return {
        datetime.fromisoformat(row["local"]): "decided" if row["at"] < first["at"] else row["skipped"] for row in rows
    }
