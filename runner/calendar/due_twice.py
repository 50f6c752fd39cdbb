"""Finds two occurrences in one period of `once`, in short steps."""

from collections.abc import Generator, Mapping
from datetime import date, tzinfo
from functools import lru_cache
from itertools import chain, pairwise
from typing import Final, NamedTuple

from fencepost.models.once import Per
from fencepost.runner.calendar.cron.expression import Expression, parse
from fencepost.runner.calendar.cron.fire_times import LAST_S, offset_s
from fencepost.runner.calendar.cron.months import at_midnight, selected_months
from fencepost.runner.calendar.cron.wall import DAY_S, EPOCH_ORDINAL, count_wall_times
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.exclusions import Exclusions
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.pinned_zone import periods_of
from fencepost.runner.calendar.timing import Timing, next_run
from fencepost.runner.local_dates import Dates, local_date, period_dates
from fencepost.runner.schedule_spec import AnyOf, Cron, Every

HORIZON_DAYS: Final = 6 * 366
"""An interval of 30 days can take nearly six years to fall twice in a month."""
STEP: Final = 20
"""Occurrences between two yields."""
_DAY_MS: Final = DAY_S * 1000
_MONTH_DAYS: Final = 30
_YEAR_DAYS: Final = 366
_LONGEST_DAYS: Final[Mapping[Per, int]] = {"day": 1, "week": 7, "month": 31, "quarter": 92, "year": _YEAR_DAYS}


class _ClockChange(NamedTuple):
    """At `at_s`, the wall time jumps from `before_s` to `after_s`."""

    at_s: int
    before_s: int
    after_s: int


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
    return local_date(at_ms, offset_s(timing.in_force(at_ms).zone, at_ms // 1000))


def find_due_twice(timing: Timing, per: Per, after_ms: int) -> Generator[None, object, DueTwice | None]:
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


def _spans_to_search(timing: Timing, per: Per, first_ms: int) -> list[tuple[int, int]]:
    """Return the parts of the horizon that the trigger's form does not rule out. For most schedules there is none."""
    until_ms = first_ms + HORIZON_DAYS * _DAY_MS
    changes = _risky_clock_changes(timing, per, first_ms // 1000)
    if changes is None:
        return [(first_ms, until_ms)]
    reach_ms = (_LONGEST_DAYS[per] + 2) * _DAY_MS  # no clock change reaches two days
    times_ms = (change.at_s * 1000 for change in changes)
    return [(max(at_ms - reach_ms, first_ms), min(at_ms + reach_ms, until_ms)) for at_ms in times_ms]


def _risky_clock_changes(timing: Timing, per: Per, first_s: int) -> list[_ClockChange] | None:
    """Return the clock changes that could put two runs in a period; None if that could happen without one."""
    # Whole years, which schedules with different first runs share.
    first_year = max(first_s - 2 * DAY_S, 0) // (_YEAR_DAYS * DAY_S)
    days = range(first_year * _YEAR_DAYS - 2, (first_year + 1) * _YEAR_DAYS + HORIZON_DAYS + 4)
    if days.stop + _YEAR_DAYS > LAST_S // DAY_S:
        return None
    changes = _clock_changes(timing.zone, days)
    trigger = timing.trigger
    if isinstance(trigger, Every):
        if trigger.interval_s < _LONGEST_DAYS[per] * DAY_S:
            return None
        return [each for each in changes if _can_change_date(each, trigger, first_s)]
    parts = trigger.triggers if isinstance(trigger, AnyOf) else (trigger,)
    crons = tuple(part.expression for part in parts if isinstance(part, Cron))
    if len(crons) < len(parts) or not all(map(_has_one_time_of_day, crons)):
        return None
    if _has_two_dates(tuple(map(at_midnight, crons)), timing.exclusions, per, days):
        return None
    expressions = [parse(cron) for cron in crons]
    return [each for each in changes if any(_adds_run_to_date(each, one, timing.policy) for one in expressions)]


def _has_one_time_of_day(cron: str) -> bool:
    expression = parse(cron)
    return len(expression.minutes_of_day) == len(expression.seconds) == 1


@lru_cache(maxsize=1024)
def _has_two_dates(crons: tuple[str, ...], exclusions: Exclusions, per: Per, days: range) -> bool:
    """Return whether the expressions match twice in a period, not counting dates that are wholly excluded."""
    if per == "day" and len(crons) == 1:
        return False
    since = date.fromordinal(EPOCH_ORDINAL + days.start)
    months = (month for cron in crons for month in selected_months(cron, since, len(days) // _MONTH_DAYS + 2))
    periods: set[Dates] = set()
    for ordinal in chain.from_iterable(month.ordinals for month in months):
        midnight_s = (ordinal - EPOCH_ORDINAL) * DAY_S
        excluded = exclusions.covering(midnight_s)
        if excluded is not None and excluded[1] >= midnight_s + DAY_S:
            continue
        period = period_dates(per, date.fromordinal(ordinal))
        if period in periods:
            return True
        periods.add(period)
    return False


def _adds_run_to_date(change: _ClockChange, expression: Expression, policy: DstPolicy) -> bool:
    """Return whether a clock change repeats a match, or postpones one to the next date."""
    if change.after_s < change.before_s:
        is_risky = policy.fold == "both" or expression.wildcard
    else:
        is_risky = change.before_s // DAY_S != change.after_s // DAY_S
    return is_risky and count_wall_times(expression, *sorted((change.before_s, change.after_s))) is not None


def _can_change_date(change: _ClockChange, trigger: Every, first_s: int) -> bool:
    """Return False if an interval is a whole number of days, and a clock change does not take it across midnight."""
    if trigger.interval_s % DAY_S != 0:
        return True
    since_change_s = first_s - change.at_s
    return (change.before_s + since_change_s) // DAY_S != (change.after_s + since_change_s) // DAY_S


@lru_cache(maxsize=256)
def _clock_changes(zone: tzinfo, days: range) -> tuple[_ClockChange, ...]:
    """Return a zone's changes of offset on these UTC days, which are counted from 1970."""
    periods = periods_of(zone, days.start * DAY_S, days.stop * DAY_S)
    return tuple(
        _ClockChange(new.from_s, new.from_s + old.offset_s, new.from_s + new.offset_s) for old, new in pairwise(periods)
    )
