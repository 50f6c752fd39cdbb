"""Stores the skip of an occurrence that a manual run has replaced, if no plan will, as in a pause.

Dependants and `max_runs` follow that skip. It is stored at the occurrence's time and judged like any other, so a pause
changes nothing for them. The time is kept in the holder's period record, which outlives edits and retention.
"""

from datetime import date
from typing import Final

from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.dependants.inherited_skips import record_for_required
from fencepost.runner.checkpoint.apply.once import holders, skips
from fencepost.runner.checkpoint.apply.once.local_days import day_at, offsets_since_s
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import SkipReplaced
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import DISABLED, coverage_of
from fencepost.runner.checkpoint.states.once import PeriodRecord, named_ms
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.once import once_ids, period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.local_dates import Dates, local_date, period_dates, times_in_any_zone

RECHECK_MS: Final = 3_600_000
"""The delay after a check that found the occurrence still to come, as after a retiming or while its upstream runs."""


def skip_replaced(commit: Commit, op: SkipReplaced) -> OpResult:
    for holder in period_records.with_due_check(commit.cache.db, commit.now_ms, max(op.limit, 0)):
        schedule = _schedule_of(commit, holder)
        is_decided = schedule is None or _skip_if_passed(commit, schedule, holder)
        check_ms = None if is_decided else commit.now_ms + RECHECK_MS
        period_records.put(commit.cache.db, replace(holder, check_ms=check_ms))
    return OpResult("done")


def _schedule_of(commit: Commit, holder: PeriodRecord) -> Schedule | None:
    """Return the schedule that has the holder's work now; None if it was deleted without a successor."""
    owner = once_ids.live_owner(commit.tables, holder.namespace, holder.once_id)
    schedule = commit.cache.schedule(holder.schedule_id if owner is None else owner[0])
    if schedule is not None and schedule.deleted_ms is None:
        return schedule
    if not commit.has(Feature.ONCE_ACROSS_EDITS):
        return None
    successor_id = once_ids.former_owner_id(commit.tables, holder.namespace, holder.once_id)
    return None if successor_id is None else commit.cache.schedule(successor_id)


def _skip_if_passed(commit: Commit, schedule: Schedule, holder: PeriodRecord) -> bool:
    """Store the occurrence's skip if it needs one. Return False if a plan or an upstream run may still do that."""
    assert holder.replaces_ms is not None, "it has a `check_ms`"
    root = coverage.root_of(commit.tables, schedule)
    retimed_ms = coverage_of(root).retimed_ms
    # If an edit took that time away, only the calendar knows the new one. The run's own time then stands in for it.
    is_retimed = holder.at_ms <= retimed_ms < holder.replaces_ms
    stands_in = is_retimed and _was_triggered_within(commit, schedule, holder)
    at_ms = holder.at_ms // 1_000 * 1_000 if stands_in else holder.replaces_ms
    utc_offset_s = _paid_offset_s(commit, schedule, root, holder, at_ms)
    if not _is_unrecorded_period(commit, schedule, holder, at_ms, utc_offset_s):
        return True
    passed_ms = root.watermark_ms if root.enabled else commit.now_ms
    if passed_ms <= retimed_ms if stands_in else passed_ms < at_ms:
        return root.reached_max_runs
    if is_retimed and not stands_in and commit.now_ms <= times_in_any_zone(_period_of(commit, schedule, holder))[1]:
        return False  # the period was paid ahead, and a plan may record its new time until it is over
    if coverage.awaited_run(commit.tables, schedule, at_ms) is not None:
        return False
    record = queries.run_or_skip_at(commit.tables, schedule.schedule_id, at_ms)
    if record is None:
        skips.skip_held_occurrence(commit, schedule, at_ms, "materialise", None, utc_offset_s)
        if is_retimed and commit.has(Feature.ONCE_ACROSS_EDITS):
            record_for_required(commit, schedule, at_ms)  # a dependant with a new upstream does not follow that time
    elif isinstance(record, SkipRange) and _is_left_by_pause(record):
        commit.finished_runs.append(skips.replace_range(commit, schedule, record))
    return True


def _period_of(commit: Commit, schedule: Schedule, holder: PeriodRecord) -> Dates:
    """Return the period of a holder's date, or only that date if `once` no longer applies to it."""
    day = date.fromisoformat(holder.last_day)
    stamp = holders.new_stamp(commit, schedule, holder.replaces_ms or holder.at_ms)
    return period_dates("day" if stamp is None else stamp.checks[0].per, day)


def _was_triggered_within(commit: Commit, schedule: Schedule, holder: PeriodRecord) -> bool:
    """Return whether a holder's own time is in its period. Only one that names its period can be outside it."""
    run = None if holder.run_id is None else commit.cache.run(holder.run_id)
    if not commit.has(Feature.NAMED_PERIODS) or (run is not None and named_ms(run) is None):
        return True
    return _period_of(commit, schedule, holder).includes(day_at(commit, schedule, holder.at_ms, is_manual=True).day)


def _paid_offset_s(commit: Commit, schedule: Schedule, root: Schedule, holder: PeriodRecord, at_ms: int) -> int | None:
    """Return the UTC offset that gives a time the date that was paid, if a change of zone may have given it another."""
    day, is_guess = day_at(commit, schedule, at_ms)
    run = commit.cache.run(holder.run_id) if is_guess and holder.run_id is not None else None
    if run is not None and run.utc_offset_s is not None:
        return run.utc_offset_s
    if not commit.has(Feature.REPLACED_IN_FORMER_ZONE):
        return None
    period = _period_of(commit, schedule, holder)
    offsets_s = offsets_since_s(root, holder.at_ms, at_ms) if is_guess or not period.includes(day) else ()
    return next((each for each in offsets_s if period.includes(local_date(at_ms, each))), None)


def _is_unrecorded_period(
    commit: Commit, schedule: Schedule, holder: PeriodRecord, at_ms: int, utc_offset_s: int | None
) -> bool:
    """Return whether a time is certain to be in the holder's period, and no occurrence of that period has a run."""
    stamp = holders.new_stamp(commit, schedule, at_ms)
    if stamp is None or (stamp.is_guess and utc_offset_s is None):
        return False
    day = stamp.day if utc_offset_s is None else local_date(at_ms, utc_offset_s)
    # If `once` was edited after the manual run, the first check is the former one.
    records = holders.holding_of(commit, holder.namespace, stamp.checks[0], day).records
    if not any(each.ref == holder.ref for each in records):
        return False
    return not any(each.is_scheduled and each.run_id is not None for each in records)


def _is_left_by_pause(skip: SkipRange) -> bool:
    """Return whether a paused dependant has recorded one success of its upstream. Its own dependants get no copy."""
    return skip.reason == DISABLED and skip.count == 1 and skip.resolution is None
