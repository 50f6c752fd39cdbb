"""Decides which schedules are required by default: those whose next run does not replace a lost one.

The owner and `fencepost validate` share this. The state machine only stores the answer.
"""

from collections.abc import Callable
from itertools import combinations
from typing import Final

from fencepost.runner.calendar.cron.dates import month_kind_index, month_lengths
from fencepost.runner.calendar.cron.expression import Expression, parse
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.schedule_spec import (
    After,
    AnyOf,
    At,
    Cron,
    Every,
    FullName,
    Manual,
    OnEvents,
    ScheduleSpec,
    TriggerSpec,
)

_DAY_S: Final = 86_400


def is_required_by_default(spec: ScheduleSpec, find: Callable[[FullName], ScheduleSpec | None]) -> bool | None:
    """Return whether a schedule is required unless it declares otherwise; None if its chain has no known beginning.

    Args:
        find: returns the definition of an upstream schedule.
    """
    for _ in range(MAX_CHAIN + 1):
        if not isinstance(spec.trigger, After):
            return _is_never_replaced(spec.trigger)
        if (upstream := find((spec.namespace, spec.trigger.schedule))) is None:
            return None
        spec = upstream
    return None


def _is_never_replaced(trigger: TriggerSpec) -> bool:
    """Read only the form of a trigger, so that neither the date nor a change of the clocks alters the answer."""
    match trigger:
        case Manual() | At():
            return True
        case Every():
            return trigger.interval_s >= _DAY_S
        case Cron():
            expression = parse(trigger.expression)
            return len(expression.seconds) == 1 and len(expression.minutes_of_day) == 1
        case AnyOf():
            # A few further times do not make a schedule frequent.
            repeating = [each for each in trigger.triggers if not isinstance(each, At)]
            if not all(map(_is_never_replaced, repeating)):
                return False
            return not any(_may_be_due_twice(*pair) for pair in combinations(repeating, 2))
        case After() | OnEvents():
            return False


def _may_be_due_twice(one: Cron | Every, other: Cron | Every) -> bool:
    """Return whether two triggers, each due at most once a day, can be due at different times of the same day."""
    if not (isinstance(one, Cron) and isinstance(other, Cron)):
        return True  # an interval is not tied to dates
    first, second = parse(one.expression), parse(other.expression)
    if (first.minutes_of_day, first.seconds) == (second.minutes_of_day, second.seconds):
        return False
    return _share_a_date(first, second)


def _share_a_date(first: Expression, second: Expression) -> bool:
    months = set(first.months).intersection(second.months)
    lengths = {length for month in months for length in month_lengths(month)}
    kinds = (month_kind_index(length, weekday) for length in lengths for weekday in range(7))
    return any(set(first.days[kind]).intersection(second.days[kind]) for kind in kinds)
