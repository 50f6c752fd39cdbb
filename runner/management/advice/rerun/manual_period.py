"""Places a manual run among the occurrences of its schedule, by the local times that their jobs receive."""

import sqlite3
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from itertools import islice, takewhile
from typing import Final

from fencepost.runner.calendar import BadExpression, Timing, occurrences
from fencepost.runner.calendar.due_twice import day_of
from fencepost.runner.calendar.periods import Unit, local_date, period_of, unit_of
from fencepost.runner.checkpoint.apply.once.local_days import due_ms
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.local_dates import period_dates
from fencepost.runner.owner.local_times import occurrence_offset_s, run_offset_s
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.schedule_spec import Manual

MAX_OCCURRENCES: Final = 200
"""How many occurrences of a period are examined."""
_ZONE_MARGIN_MS: Final = 26 * 3_600_000
"""The greatest difference between two zones."""


class LocalTime:
    """The time that a job receives."""

    def __init__(self, at_ms: int, utc_offset_s: int | None) -> None:
        """A time whose zone is no longer known counts as UTC, which is all that its job receives."""
        self.at_ms = at_ms
        self.offset_s = utc_offset_s or 0

    @property
    def date(self) -> date:
        return local_date(self.at_ms, self.offset_s)

    def format(self, unit: Unit) -> str:
        """Return the date, or the whole time if periods are shorter than a day."""
        if unit >= Unit.DAY:
            return self.date.isoformat()
        zone = timezone(timedelta(seconds=self.offset_s))
        return datetime.fromtimestamp(self.at_ms // 1000, zone).isoformat()


class ManualPeriod:
    """The period in which a manual run was triggered, or the one that it names.

    Attributes:
        root: the schedule whose calendar gives `schedule` its times.
        timing: of that calendar; None if the installed tzdata cannot evaluate it.
    """

    def __init__(self, db: sqlite3.Connection, schedule: Schedule, run: Run) -> None:
        self._db = db
        self.schedule = schedule
        self.run = run
        self.root = coverage.root_of(db, schedule)
        self.timing = read_timing(self.root)
        # A calendar with a single time has no periods, but its job may still work by date.
        self.unit = unit_of(self.root.spec.trigger) or Unit.DAY
        self.time = self.time_of_run(run)
        self.period = period_of(self.unit, self.time.at_ms, self.time.offset_s)
        self.span = self.period.span_in(self._zone)

    @property
    def has_calendar(self) -> bool:
        return not isinstance(self.root.spec.trigger, Manual)

    @property
    def name(self) -> str:
        """Such as `2027-01-05`, or `the month of 2027-01-05`."""
        text = self.time.format(self.unit)
        return text if self.unit is Unit.DAY else f"the {self.unit.name.lower()} of {text}"

    @property
    def noun(self) -> str:
        """What `LocalTime.format` shows for periods of this length."""
        return "date" if self.unit >= Unit.DAY else "time"

    @property
    def _zone(self) -> tzinfo:
        return UTC if self.timing is None else self.timing.zone

    def time_of_run(self, run: Run) -> LocalTime:
        return LocalTime(due_ms(run), run_offset_s(self._db, self.schedule, run))

    def time_of_occurrence(self, at_ms: int) -> LocalTime:
        """Return the time of an occurrence that has no run."""
        return LocalTime(at_ms, occurrence_offset_s(self._db, self.schedule, at_ms))

    def contains(self, time: LocalTime) -> bool:
        return period_of(self.unit, time.at_ms, time.offset_s) == self.period

    def shares_once(self, time: LocalTime) -> bool:
        """Return whether the schedule's `once` puts that other time in the manual run's period."""
        once = self.schedule.spec.once
        return period_dates(once.per, self.time.date).includes(time.date) if once else False

    def may_do_work_of(self, time: LocalTime) -> bool:
        """Return whether a job that works by its local time would do the work of that other time in the manual run."""
        if not self.contains(time):
            return False
        # A job for the 1st and the 15th is monthly, but a run on the 16th does not make up for the 1st.
        return time.date == self.time.date or not self._has_occurrence_besides(time.date)

    def may_do_work_at(self, at_ms: int) -> bool:
        """Return `may_do_work_of` an occurrence that has no run. One that is days away needs no search for its zone."""
        is_near = self.span.start_ms - _ZONE_MARGIN_MS <= at_ms <= self.span.end_ms + _ZONE_MARGIN_MS
        return is_near and self.may_do_work_of(self.time_of_occurrence(at_ms))

    def _has_occurrence_besides(self, day: date) -> bool:
        """Return whether the period has an occurrence on another date."""
        if self.timing is None:
            return True
        within = takewhile(lambda each: self.span.covers(each.at_ms), occurrences(self.timing, self.span.start_ms - 1))
        times_ms = (each.at_ms for each in islice(within, MAX_OCCURRENCES) if each.skipped is None)
        return any(day_of(self.timing, at_ms) != day for at_ms in times_ms)


def read_timing(root: Schedule) -> Timing | None:
    """Return None if the installed tzdata cannot evaluate the schedule's calendar."""
    try:
        timing = stored_timing(root)
        _ = timing.zone
    except BadExpression:
        return None
    return timing
