"""Advises on an occurrence that was skipped because a retiming would have repeated its period.

A command in this advice may repeat a payment. It is therefore only text, and no script finds it in a field.
"""

import sqlite3
from typing import Final

from fencepost.models.common import ActionForm
from fencepost.models.once import PERIOD_HELD
from fencepost.runner.calendar.periods import Unit, local_date, period_of, unit_of
from fencepost.runner.calendar.retiming import Dated, is_counted_by_date, latest_dated
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, coverage_of
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.deployment import surplus
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.outstanding.other_work import find_other_work
from fencepost.runner.owner.local_times import occurrence_offset_s, run_offset_s
from fencepost.runner.schedule_spec import ServedPeriod

_SAME_WORK: Final = "If it was meant as a further run, backfill it with --force; otherwise resolve it as not needed."
_NO_RECORD: Final = "No remaining record shows a run in its period, so check whether that work was done."
_SAME_WORK_IF_DONE: Final = (
    "If it was not, or if this was meant as a further run, backfill it with --force;"
    " otherwise resolve it as not needed."
)
_MAX_ZONE_DIFFERENCE_MS: Final = 26 * 3_600_000
_MAX_EARLIER_RUNS: Final = 8
"""How many runs of earlier definitions are searched for a later local time than that of the last occurrence."""


def advise_on_surplus(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange, version: int) -> str:
    """Return the guidance for a skip, with its backfill if there is reason to think that it is no repeat."""
    periods = surplus.periods_covering(db, schedule, skip.first_ms)
    period = max(periods, key=lambda each: each.last_ms or 0)
    signs = [_describe_other_work(db, schedule, period), _describe_own_period(db, schedule, period, skip.first_ms)]
    is_shown = any(surplus.is_shown_by_records(db, queries.head(db), schedule, each) for each in periods)
    if not any(signs):
        return _SAME_WORK if is_shown else f"{_NO_RECORD} {_SAME_WORK_IF_DONE}"
    advice = _forced_backfill(Commit.read_only(db, 0, version), schedule, skip).advise(
        "If that payment is still due, run"
    )
    question = "Is it a separate payment?"
    if not is_shown:
        question = f"{_NO_RECORD} Is it that period's only payment, or a separate payment?"
    return " ".join([*filter(None, signs), question, f"{advice}."])


def _forced_backfill(commit: Commit, schedule: Schedule, skip: SkipRange) -> ActionForm:
    first, last = format_timestamp(skip.first_ms), format_timestamp(skip.last_ms)
    backfill = ActionForm(verb="backfill", schedule=schedule.spec.qualified_name, first=first, last=last, force=True)
    return offer(commit, backfill)


def _describe_other_work(db: sqlite3.Connection, schedule: Schedule, period: ServedPeriod) -> str | None:
    ran_ms = period.start_ms if period.last_ms is None else period.last_ms
    other = find_other_work(db, schedule, schedule.spec, ran_ms, period.former_ids)
    if other is None:
        return None
    return (
        f"It may be other work than the run of {format_timestamp(ran_ms)}: {other.describe(with_values=False)}."
        " `fencepost events` shows the edit."
    )


def _describe_own_period(db: sqlite3.Connection, schedule: Schedule, period: ServedPeriod, at_ms: int) -> str | None:
    """The skip counts in one zone at a time, so it also stops a run whose job would receive the next period's date."""
    trigger = coverage.root_of(db, schedule).spec.trigger
    unit = unit_of(trigger)
    if period.last_ms is None or unit is None or unit < Unit.DAY or not is_counted_by_date(trigger):
        return None
    offset_s = occurrence_offset_s(db, schedule, at_ms)
    noted = noted_occurrence(db, schedule, period)
    if offset_s is None or noted is None:
        return None
    # An occurrence that the edit left behind may have been backfilled since.
    last = latest_dated(noted, latest_earlier_run(db, schedule, period.from_ms - 1)) or noted
    own = period_of(unit, at_ms, offset_s)
    if own <= last.period(unit):
        return None
    # A manual run may have had either zone.
    manual_ms = surplus.last_manual_run_ms(db, queries.head(db), schedule, period.former_ids, period.end_ms)
    if manual_ms >= 0 and own <= period_of(unit, manual_ms, max(offset_s, last.utc_offset_s)):
        return None
    return (
        f"Its job would receive the local date {local_date(at_ms, offset_s)}, which is in a later {unit.name.lower()}"
        f" than that of the earlier run, {local_date(last.at_ms, last.utc_offset_s)}."
    )


def noted_occurrence(db: sqlite3.Connection, schedule: Schedule, period: ServedPeriod) -> Dated | None:
    """Return the occurrence with the latest local time before the edit that stored a period, if that is known."""
    if period.latest_local:
        return Dated(*period.latest_local)
    # Earlier cluster versions stored only the last time, whose zone a later edit can obscure.
    last = None if period.last_ms is None else dated_occurrence(db, schedule, period.last_ms)
    return last and last._replace(has_run=True)


def latest_earlier_run(db: sqlite3.Connection, schedule: Schedule, last_ms: int) -> Dated | None:
    """Return the latest by local time of the runs that another zone may have dated after the time `last_ms`."""
    retimed_ms = max(coverage_of(coverage.root_of(db, schedule)).retimed_ms, coverage_of(schedule).retimed_ms)
    is_in_order = retimed_ms < last_ms and not _has_former_zone(db, schedule, last_ms)
    span_ms = (last_ms - _MAX_ZONE_DIFFERENCE_MS, retimed_ms if is_in_order else last_ms)
    if span_ms[0] > span_ms[1]:
        return None
    times_ms = coverage.recorded_times(db, schedule.schedule_id, span_ms, _MAX_EARLIER_RUNS, newest=True)
    occurrences = (dated_occurrence(db, schedule, at_ms) for at_ms in sorted(times_ms))
    return latest_dated(*(each for each in occurrences if each is not None and each.has_run))


def _has_former_zone(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    """Return whether a time is that of an omitted period, which can follow runs that have later local dates."""
    record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    if not isinstance(record, Run) or record.utc_offset_s is None:
        return False
    return record.utc_offset_s != occurrence_offset_s(db, schedule, at_ms)


def dated_occurrence(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> Dated | None:
    """Return a past occurrence with the offset that its job received, or would receive; None if its zone is unknown."""
    record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    offset_s = (
        run_offset_s(db, schedule, record) if isinstance(record, Run) else occurrence_offset_s(db, schedule, at_ms)
    )
    # A repeat that needs nobody stands for the run of its local period, which the next edit must not repeat either.
    is_repeat = isinstance(record, SkipRange) and record.reason == EARLIER_DEFINITION
    has_run = record is not None and (counts_as_run(record) or (is_repeat and record.outstanding_revision is None))
    return None if offset_s is None else Dated(at_ms, offset_s, has_run)


def counts_as_run(record: Run | SkipRange) -> bool:
    """Return whether new times could repeat the work of a recorded occurrence."""
    if isinstance(record, SkipRange):
        return record.reason in {"shadow", "restored"} or is_done(record)
    # Without `once`, a run that was skipped for its period would have launched.
    return record.state is not RunState.SKIPPED or is_done(record) or record.reason == PERIOD_HELD
