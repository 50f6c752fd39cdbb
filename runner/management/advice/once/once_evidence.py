"""Rules out the doubts about past work that the records of `once` have settled."""

import sqlite3

from msgspec.structs import replace

from fencepost.runner.calendar.periods import Unit, unit_of
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.local_dates import Dates
from fencepost.runner.management.advice.rerun.verdict import Evidence, OtherRun


def once_decides(db: sqlite3.Connection, schedule: Schedule) -> bool:
    """Return whether `once` links all runs of one occurrence's work. It does not for a monthly job with `per = "day"`."""
    once = schedule.spec.once
    if not once:
        return False
    unit = unit_of(coverage.root_of(db, schedule).spec.trigger)
    return unit is not None and unit <= Unit[once.per.upper()]


def narrow(db: sqlite3.Connection, schedule: Schedule, evidence: Evidence, dates: Dates, run_id: str = "") -> Evidence:
    """Return the evidence about the work of some periods, without the runs that cannot have done it.

    Args:
        schedule: it has `once`.
        run_id: the work's own run, if it has one.
    """
    assert schedule.spec.once, "only `once` gives it periods"
    is_decisive = once_decides(db, schedule)
    other_runs = [
        other
        for other in evidence.other_runs
        if not (is_decisive or other.kind == "manual") or _may_work_in(db, schedule, other, dates)
    ]
    evidence = replace(evidence, other_runs=other_runs)
    records = period_records.within(db, schedule.spec.namespace, schedule.spec.once.id, dates)
    if any(each.role != "skipped" and each.run_id != run_id for each in records):
        return replace(evidence, may_have_launched=True)
    if not is_decisive:
        return evidence
    # A restore remains a doubt, because it can lose a holder.
    return replace(evidence, retimed_ms=None, is_pruned=False, may_stand_in=False)


def _may_work_in(db: sqlite3.Connection, schedule: Schedule, other: OtherRun, dates: Dates) -> bool:
    """Return False if a run has another period under the current `once`. A forced one may have been meant for any."""
    run = None if other.run is None else queries.run(db, other.run.run_id)
    stamp = None if run is None else stamp_of(run)
    if stamp is None or stamp.is_guess or stamp.force is not None:
        return True
    if not stamp.created_under == stamp.once == schedule.spec.once:
        return True
    return stamp.period.first <= dates.last and dates.first <= stamp.period.last
