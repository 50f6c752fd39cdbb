"""Finds two occurrences in one period of `once`, in short steps."""

from collections.abc import Generator, Iterator
from datetime import date, tzinfo
from functools import lru_cache
from typing import Final, NamedTuple

from fencepost.models.once import Per
from fencepost.runner.calendar.expression import parse
from fencepost.runner.calendar.fire_times import LAST_S, offset_s
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.timing import Timing, next_run
from fencepost.runner.calendar.wall import DAY_S
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.schedule_spec import Cron, Every, TriggerSpec

HORIZON_DAYS: Final = 6 * 366
"""An interval of 30 days can take nearly six years to fall twice in a month."""
STEP: Final = 20
"""Occurrences between two yields."""
_DAY_MS: Final = DAY_S * 1000


class DueTwice(NamedTuple):
    """Two occurrences in one period, as local times. `is_clock_set_back`: `dst_fold` runs one local time twice."""

    per: Per
    first: str
    second: str
    is_clock_set_back: bool

    def describe(self, upstream: str | None = None) -> str:
        """Return the problem and its fix. `upstream` is the first schedule of a dependant's chain."""
        source = "it is due" if upstream is None else f"it takes its times from {upstream}, which is due"
        shorter = "" if self.per == "day" else "choose a shorter `per`, "
        fix = f"change the times, {shorter}or give each of the runs a schedule and an `id` of its own"
        if self.is_clock_set_back:
            fix = 'the clocks go back then, so set dst_fold = "first" or "last"'
        return f"`once` allows one run per {self.per}, but {source} at {self.first} and again at {self.second}; {fix}"


def day_of(timing: Timing, at_ms: int) -> date:
    """Return the date that a calendar's occurrence gives its job."""
    return local_date(at_ms, offset_s(timing.zone, at_ms // 1000))


def find_due_twice(timing: Timing, per: Per, after_ms: int) -> Generator[None, None, DueTwice | None]:
    """Return the first period with two runs, within `HORIZON_DAYS` of the first run after a time.

    Raises:
        BadExpression: see `occurrences`.
    """
    first = next_run(timing, after_ms)
    if first is None:
        return None
    count = 0
    for from_ms, until_ms in _spans_to_search(timing, per, first.at_ms):
        # A clock change can take the date back, so the earlier run need not be the previous one.
        seen: dict[Dates, int] = {}
        found = next_run(timing, from_ms - 1)
        while found is not None and found.at_ms < until_ms:
            earlier_ms = seen.setdefault(period_dates(per, day_of(timing, found.at_ms)), found.at_ms)
            if earlier_ms != found.at_ms:
                return _due_twice(timing, per, earlier_ms, found.at_ms)
            count += 1
            if count % STEP == 0:
                yield
            found = next_run(timing, found.at_ms)
    return None


def _due_twice(timing: Timing, per: Per, first_ms: int, second_ms: int) -> DueTwice:
    first, second = (format_local_time(at_ms, timing.zone) for at_ms in (first_ms, second_ms))
    first_s, second_s = (at_ms // 1000 + offset_s(timing.zone, at_ms // 1000) for at_ms in (first_ms, second_ms))
    return DueTwice(per, first, second, is_clock_set_back=isinstance(timing.trigger, Cron) and first_s == second_s)


def _spans_to_search(timing: Timing, per: Per, first_ms: int) -> Iterator[tuple[int, int]]:
    if per != "day" or not _is_at_most_daily(timing.trigger):
        yield first_ms, first_ms + HORIZON_DAYS * _DAY_MS
        return
    # Only a clock change can put two of its runs on one date. This spares the usual daily job two thousand searches.
    for day in _days_of_clock_changes(timing.zone, first_ms // _DAY_MS):
        yield max((day - 2) * _DAY_MS, first_ms), (day + 3) * _DAY_MS


def _is_at_most_daily(trigger: TriggerSpec) -> bool:
    if isinstance(trigger, Cron):
        expression = parse(trigger.expression)
        return len(expression.minutes_of_day) == len(expression.seconds) == 1
    return isinstance(trigger, Every) and trigger.interval_s >= DAY_S


@lru_cache(maxsize=256)
def _days_of_clock_changes(zone: tzinfo, first_day: int) -> tuple[int, ...]:
    """Return the UTC days, counted from 1970, during which a zone changes its offset."""
    days = range(first_day - 1, min(first_day + HORIZON_DAYS, LAST_S // DAY_S))
    offsets_s = [offset_s(zone, day * DAY_S) for day in days]
    return tuple(day for day, before, after in zip(days, offsets_s, offsets_s[1:], strict=False) if before != after)
