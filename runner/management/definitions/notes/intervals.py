"""Notes on intervals whose times are probably not the intended ones."""

from collections.abc import Generator
from typing import Final

from fencepost.runner.calendar import Timing, next_occurrence
from fencepost.runner.calendar.cron.fire_times import LAST_S, offset_s
from fencepost.runner.calendar.cron.wall import DAY_S
from fencepost.runner.management.definitions.notes.coming_year import local_date, split_triggers
from fencepost.runner.schedule_spec import Every, counts_from_apply

_YEAR_S: Final = 366 * DAY_S


def find_start_without_origin(timing: Timing) -> Generator[None, object, list[str]]:
    """Return the note if no trigger has `start` as one of its times, yielding before the search of each."""
    if timing.start_ms is None or not counts_from_apply(timing.trigger):
        return []
    for each in split_triggers(timing):
        yield
        first = next_occurrence(each, timing.start_ms - 1)
        if first is not None and first.at_ms == timing.start_ms:
            return []
    note = (
        "every counts from the apply, so start is not one of its times;"
        " to run at that time and at each interval after it, write it as origin"
    )
    return [note]


def find_changing_date(timing: Timing, from_ms: int) -> Generator[None, object, list[str]]:
    """Return the note on an interval of whole days whose time crosses midnight when the clocks change."""
    for each in split_triggers(timing):
        if not isinstance(each.trigger, Every) or each.trigger.interval_s % DAY_S:
            continue
        yield
        if (changed_ms := _first_on_other_day(each, each.trigger.interval_s, from_ms)) is not None:
            note = (
                f"every counts elapsed time, so a clock change moves its run of {local_date(changed_ms, timing)} across"
                " midnight, which changes its date and weekday; set origin to a time in the day, such as 09:00"
            )
            return [note]
    return []


def _first_on_other_day(timing: Timing, interval_s: int, from_ms: int) -> int | None:
    """Return the first time of the coming year that is not a whole number of intervals after the first local date."""
    first = next_occurrence(timing, from_ms)
    if first is None:
        return None
    first_s, zone = first.at_ms // 1000, timing.zone

    def days_from_utc(at_s: int) -> int:
        return (at_s + offset_s(zone, at_s)) // DAY_S - at_s // DAY_S

    expected = days_from_utc(first_s)
    for at_s in range(first_s, min(first_s + _YEAR_S, LAST_S), interval_s):
        if timing.is_within_end(at_s * 1000) and days_from_utc(at_s) != expected:
            return at_s * 1000
    return None
