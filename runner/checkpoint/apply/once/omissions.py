"""Keeps the periods that edits left without an occurrence, and records each when its former time has come.

The owner finds those periods, because it needs both calendars. It reviews the stored ones at each later edit.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import json
from msgspec.structs import replace

from fencepost.models.once import PERIOD_OMITTED
from fencepost.runner.checkpoint.apply.once import holders, skips
from fencepost.runner.checkpoint.apply.once.local_days import LocalDay, day_at, day_of_run
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import has_required_dependant
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import was_left_out
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.local_dates import Dates, local_date, period_dates, times_in_any_zone
from fencepost.runner.schedule_spec import Omission

MAX_NEIGHBOURS: Final = 8
"""How many of the newest records are searched for one of the omitted period."""
MAX_STORED: Final = 100
"""How many omitted periods of one schedule can wait for their former times."""


def select_omitted(reviewed: Iterable[Omitted], now_ms: int) -> dict[str, list[Omitted]]:
    """Return each schedule's periods to store, oldest first: those that are kept, and the first of the others."""
    selected: dict[str, list[Omitted]] = {}
    for candidate in reviewed:
        if not candidate.holds_at(now_ms):
            continue
        earlier = selected.setdefault(candidate.schedule, [])
        if candidate.is_kept or all(each.is_kept for each in earlier):
            earlier.append(candidate)
    return {name: _one_for_each_period(omitted)[:MAX_STORED] for name, omitted in selected.items()}


def _one_for_each_period(omitted: Iterable[Omitted]) -> list[Omitted]:
    """A longer `per` can put several into one period, which needs only one item."""
    by_period: dict[Dates, Omitted] = {}
    for each in omitted:
        day = local_date(each.omission.at_ms, each.omission.utc_offset_s)
        by_period.setdefault(period_dates(each.omission.per, day), each)
    return list(by_period.values())


def store(commit: Commit, schedule: Schedule, omissions: Sequence[Omission]) -> None:
    encoded = json.encode(omissions).decode() if omissions else None
    if encoded != schedule.omitted:
        commit.cache.update_schedule(schedule.schedule_id, omitted=encoded, revision=commit.revision)
        commit.mark_changed(f"schedule:{schedule.schedule_id}")


def needs_record(commit: Commit, schedule: Schedule, omission: Omission) -> bool:
    """Return whether an omitted period is required, and has no other record from which a person can run it."""
    if not (schedule.spec.is_required or has_required_dependant(commit, schedule)):
        return False
    if queries.run_or_skip_at(commit.tables, schedule.schedule_id, omission.at_ms) is not None:
        return False
    day = local_date(omission.at_ms, omission.utc_offset_s)
    period = period_dates(omission.per, day)
    neighbours = _records_near(commit, schedule, period)
    once = schedule.spec.once
    if not once:  # then no permit would refuse a second backfill, so a doubt is enough
        if omission.has_no_skip:
            # A `shift` that came too late leaves an exclusion, which nobody can run.
            neighbours = [(record, found) for record, found in neighbours if record.reason != "excluded"]
            neighbours = [(record, found) for record, found in neighbours if not found.is_guess]
        return not any(found.is_guess or period.includes(found.day) for _, found in neighbours)
    if any(each.is_scheduled for each in holders.holding_of(commit, schedule.spec.namespace, once, day).holders):
        return False
    left_out = (found for record, found in neighbours if _is_left_out(schedule, record))
    return not any(period.includes(found.day) and not found.is_guess for found in left_out)


def _is_left_out(schedule: Schedule, record: Run | SkipRange) -> bool:
    """Return whether the checks of a retiming have made a time outstanding that a plain backfill runs."""
    return isinstance(record, SkipRange) and is_outstanding(record) and was_left_out(schedule, record.first_ms)


def _records_near(commit: Commit, schedule: Schedule, period: Dates) -> Sequence[tuple[Run | SkipRange, LocalDay]]:
    db, schedule_id = commit.tables, schedule.schedule_id
    found: list[tuple[Run | SkipRange, LocalDay]] = []
    for at_ms in sorted(
        coverage.recorded_times(db, schedule_id, times_in_any_zone(period), MAX_NEIGHBOURS, newest=True)
    ):
        record = queries.run_or_skip_at(db, schedule_id, at_ms)
        if record is not None:
            day = day_of_run(commit, record) if isinstance(record, Run) else day_at(commit, schedule, at_ms)
            found.append((record, day))
    return found


def record(commit: Commit, schedule: Schedule, omission: Omission) -> None:
    """Store a Skipped run at the former time, whose backfill gives the job the former date."""
    if schedule.spec.once:
        skips.record_omitted_period(commit, schedule, omission.at_ms, omission.utc_offset_s)
        return
    run = planned_run(commit, schedule, omission.at_ms, NewRunPlacement(skipped=PERIOD_OMITTED, holds_slot=False))
    run = replace(run, utc_offset_s=omission.utc_offset_s)
    insert_run(commit, run, Cause(commit.voter, "materialise"))
    commit.finished_runs.append(run)
