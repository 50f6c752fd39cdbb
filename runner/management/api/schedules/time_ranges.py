"""Reads the `from` and `to` of a request. A date is the whole scheduled date, as the schedule's jobs receive it."""

import sqlite3
from bisect import bisect_left
from dataclasses import dataclass
from datetime import date, timedelta
from functools import partial
from typing import NamedTuple

from fencepost.runner.calendar.pinned_zone import zone_offset_s
from fencepost.runner.calendar.timestamps import DAY_OFFSETS, parse_date
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import coverage_of, known_since_ms
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.local_dates import Dates, local_date, times_in_any_zone
from fencepost.runner.management.api.parameters import bad_request, parse_timestamp
from fencepost.runner.owner.local_times import occurrence_offset_s


@dataclass(frozen=True, slots=True)
class ScheduleRange:
    """A schedule and an inclusive time range."""

    namespace: str
    name: str
    first_ms: int
    last_ms: int


class RequestedRange(NamedTuple):
    """A range as it was written. Only the schedule shows which times a date has."""

    namespace: str
    name: str
    first: str
    last: str

    def validate(self) -> None:
        """Raise a 400 unless both ends are absolute, so that a repeated change is the same change."""
        parse_timestamp(self.first, "from")
        parse_timestamp(self.last, "to")

    def times(self, db: sqlite3.Connection, now_ms: int, *, today_ends_now: bool = False) -> ScheduleRange:
        """Return the range's times.

        Raises:
            Problem: 400 for an invalid timestamp or a reversed range.
        """
        schedule = queries.schedule_named(db, self.namespace, self.name)
        date_at = partial(_scheduled_date, db, schedule)

        def span_of(text: str, field: str) -> tuple[int, int]:
            offset = DAY_OFFSETS.get(text.strip().lower())
            day = parse_date(text) if offset is None else date_at(now_ms) + timedelta(days=offset)
            if day is None:
                at_ms = parse_timestamp(text, field)
                return at_ms, at_ms
            times_ms = range(*times_in_any_zone(Dates(day, day)))
            start_ms, end_ms = (
                times_ms.start + bisect_left(times_ms, each, key=date_at) for each in (day, day + timedelta(days=1))
            )
            is_cut = today_ends_now and start_ms <= now_ms < end_ms
            return max(0, start_ms), now_ms if is_cut else min(end_ms - 1, MAX_TIMESTAMP_MS)

        first_ms, last_ms = span_of(self.first, "from")[0], span_of(self.last, "to")[1]
        if last_ms < first_ms:
            raise bad_request(f"to {self.last!r} is before from {self.first!r}; swap them.")
        return ScheduleRange(self.namespace, self.name, first_ms, last_ms)


def _scheduled_date(db: sqlite3.Connection, schedule: Schedule | None, at_ms: int) -> date:
    """Return the date that the job of an occurrence at this time receives; that of UTC if its zone is unknown."""
    if schedule is None or at_ms < 0:
        return local_date(at_ms, 0)
    root = coverage.root_of(db, schedule)
    covered = coverage_of(root)
    if at_ms <= known_since_ms(root) and not covered.created_ms < at_ms <= covered.served_until_ms:
        # No former definition planned this time, so a backfill gives it the current zone.
        return local_date(at_ms, zone_offset_s(root.spec.timezone, root.zone_offsets, at_ms) or 0)
    return local_date(at_ms, occurrence_offset_s(db, schedule, at_ms) or 0)
