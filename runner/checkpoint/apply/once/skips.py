"""Creates the skipped runs of `once`, and judges them whenever a holder of their period changes."""

from typing import Final

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.once import PERIOD_HELD, PERIOD_OMITTED
from fencepost.runner.checkpoint.apply.once import holders
from fencepost.runner.checkpoint.apply.once.local_days import due_ms, offset_of_left_out_s
from fencepost.runner.checkpoint.apply.once.second_occurrences import (
    as_stand_in,
    is_second_occurrence,
    precedes_retiming,
    retimed_ms,
)
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.runs import run_limit
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, planned_run
from fencepost.runner.checkpoint.apply.runs.write_run import insert_run
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import once as rules
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, RESTORED, RETIMED, UNKNOWN_TIMES
from fencepost.runner.checkpoint.states.once import Holding, Judgement, Stamp
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, ChangedPeriod, Commit
from fencepost.runner.local_dates import Dates, local_date, period_dates, times_in_any_zone

_OWN_REASONS: Final = (PERIOD_HELD, PERIOD_OMITTED)


def skip_held_occurrence(
    commit: Commit, schedule: Schedule, at_ms: int, op: str, moved_ms: int | None, utc_offset_s: int | None = None
) -> None:
    """Store a Skipped run for an occurrence that `holders.is_blocked`, and have its dependants record it.

    Args:
        utc_offset_s: fixes its local date, as a claim does.
    """
    run = _skipped_run(commit, schedule, at_ms, PERIOD_HELD)
    run = replace(run, triggered_ms=moved_ms, utc_offset_s=utc_offset_s)
    _insert(commit, run, op)
    commit.finished_runs.append(run)


def record_omitted_period(commit: Commit, schedule: Schedule, at_ms: int, utc_offset_s: int) -> str:
    """Store a Skipped run for a period that an edit left without an occurrence, and return its ID.

    It is outstanding unless a holder matches. A rerun or backfill gives its job the local date of that period.

    Args:
        schedule: it has `once`, and neither a run nor a skip at `at_ms`.
        at_ms: the time of the former occurrence, which has passed.
        utc_offset_s: of that occurrence.
    """
    run = replace(_skipped_run(commit, schedule, at_ms, PERIOD_OMITTED), utc_offset_s=utc_offset_s)
    run = as_stand_in(commit, run)
    _insert(commit, run, "materialise")
    commit.finished_runs.append(run)
    return run.run_id


def _skipped_run(commit: Commit, schedule: Schedule, at_ms: int, reason: str) -> Run:
    run = planned_run(commit, schedule, at_ms, NewRunPlacement(skipped=reason, holds_slot=False))
    stamp = rules.stamp_of(run)
    assert stamp is not None, "its schedule has `once`"
    return rules.with_stamp(run, replace(stamp, is_uncounted=True))


def _insert(commit: Commit, run: Run, op: str) -> None:
    stamp = holders.current_stamp(commit, run)
    assert stamp is not None, "it comes from `_skipped_run`"
    holder_id = next((each.run_id for each in holders.holding_for(commit, run.namespace, stamp).holders), None)
    insert_run(commit, run, Cause(commit.voter, op, fact=Fact(str(run.reason), run_id=holder_id)))


def judge_skips(commit: Commit) -> None:
    """Bring the skips of each changed period up to date. This empties `commit.changed_periods`."""
    while commit.changed_periods:
        changed = next(iter(commit.changed_periods))
        schedule = commit.cache.schedule(changed.schedule_id)
        assert schedule is not None, "it has changed in this operation"
        _replace_settled_ranges(commit, schedule, changed)
        del commit.changed_periods[changed]
        namespace = schedule.spec.namespace
        for run_id in period_records.skipped_run_ids(commit.cache.db, namespace, changed.once_id, changed.dates):
            if (run := commit.cache.run(run_id)) is not None:
                _judge(commit, run)


def _replace_settled_ranges(commit: Commit, schedule: Schedule, changed: ChangedPeriod) -> None:
    """Turn the single skips of a period whose work has succeeded, or that is resolved, into Skipped runs, which can store that.

    For example, today's occurrence was missed, and a person has triggered the schedule instead.
    """
    once = schedule.spec.once
    if not once or once.id != changed.once_id or schedule.deleted_ms is not None:
        return
    day = changed.dates.last
    holding = holders.holding_of(commit, schedule.spec.namespace, once, day)
    if all(record.work is None for record in holding.records):
        return  # which spares an adoption the hashing
    judgement = holding.judge_skip(holders.work_of_occurrence(schedule.spec, day), once.per, day)
    holder = judgement.success or judgement.resolution
    if holder is None:
        return
    if holder.is_scheduled and not schedule.has_kept_work:
        return  # no skip is outstanding, and the holder has counted toward `max_runs`
    period = period_dates(once.per, day)
    for skip in coverage.skips_within(commit.tables, schedule.schedule_id, *times_in_any_zone(period), MAX_WAITING):
        if _is_replaceable(commit, schedule, skip, period):
            replace_range(commit, schedule, skip)


def replace_range(commit: Commit, schedule: Schedule, skip: SkipRange) -> Run:
    """Replace a skip range of one occurrence by a run that is skipped for its period, and return that."""
    is_stand_in = precedes_retiming(commit, schedule, skip)
    commit.cache.drop_skip(skip)
    commit.mark_changed(f"skip:{skip.schedule_id}.{skip.first_ms}")
    commit.cache.update_schedule(skip.schedule_id, tail_skip_ms=None, revision=commit.revision)
    run = _skipped_run(commit, schedule, skip.first_ms, PERIOD_HELD)
    run = replace(run, utc_offset_s=offset_of_left_out_s(commit, schedule, skip))
    if is_stand_in:
        run = as_stand_in(commit, run)
    _insert(commit, run, "materialise")
    return run


def _is_replaceable(commit: Commit, schedule: Schedule, skip: SkipRange, period: Dates) -> bool:
    if skip.count > 1 or skip.first_ms != skip.last_ms or skip.resolution is not None:
        return False
    if skip.reason in {*DELIBERATE, UNKNOWN_TIMES} or commit.cache.has_run(skip.schedule_id, skip.first_ms):
        return False
    if skip.reason != RETIMED and skip.first_ms <= min(retimed_ms(commit, schedule), _declared_ms(schedule)):
        return False  # it may be one of several, as of a daily job that has become monthly
    if skip.reason == RESTORED and commit.has(Feature.ONCE_ACROSS_EDITS) and _has_occurrence(commit, schedule, period):
        return False  # it may be the former time of an omitted period, whose date is that of the former zone
    if (offset_s := offset_of_left_out_s(commit, schedule, skip)) is not None:
        return period.includes(local_date(skip.first_ms, offset_s))
    stamp = holders.new_stamp(commit, schedule, skip.first_ms)
    return stamp is not None and not stamp.is_guess and period.includes(stamp.day)


def _has_occurrence(commit: Commit, schedule: Schedule, period: Dates) -> bool:
    once = schedule.spec.once
    records = holders.holding_of(commit, schedule.spec.namespace, once, period.first).records if once else ()
    return any(each.is_scheduled and each.run_id is not None for each in records)


def _judge(commit: Commit, run: Run) -> None:
    """Store a skipped run's verdict, and make it outstanding or not."""
    stamp = rules.stamp_of(run)
    if stamp is None or run.state is not RunState.SKIPPED or run.resolution is not None:
        return
    holding = holders.holding_for(commit, run.namespace, stamp).without(run)
    if stamp.verdict is None and is_second_occurrence(commit, run, holding):
        stamp = replace(stamp, is_second=True)
    work = _work_of_skip(commit, run, stamp, holding)
    judgement = holding.judge_skip(work, (stamp.created_under or stamp.once).per, stamp.day)
    has_succeeded = judgement.success is not None
    # Released rules decide about a run that was skipped for another reason, until its work has succeeded or its period is
    # resolved. If that resolution is removed, the run is judged once more.
    is_judged = has_succeeded or judgement.resolution is not None or stamp.verdict is not None
    if stamp.is_final or not (is_judged or run.reason in _OWN_REASONS):
        return
    is_not_needed = judgement.resolution is not None and judgement.resolution.result != "resolved_done"
    held_by = None if judgement.holder is None else judgement.holder.run_id
    judged = replace(
        stamp, verdict=judgement.verdict, held_by=held_by, is_final=has_succeeded, is_not_needed=is_not_needed
    )
    if judged.is_uncounted and _replaces_occurrence(judgement, holding, run):
        run_limit.count_run(commit, commit.cache.schedule_of(run))
        judged = replace(judged, is_uncounted=False)
    marked = outstanding_marks.marked_period_skip(commit, rules.with_stamp(run, judged), judgement.verdict)
    marked = run_limit.counted_period_skip(commit, marked)
    if marked != run:
        commit.cache.put_run(marked)
        commit.mark_changed(f"run:{run.run_id}")
    if "settled" in {stamp.verdict, judgement.verdict}:
        commit.settled_skips.append(marked)


def _work_of_skip(commit: Commit, run: Run, stamp: Stamp, holding: Holding) -> str | None:
    """Return the work that a holder must match. A skip that waits for its holder follows that run's correction."""
    work = holders.work_of_run(commit, run, stamp)
    if work is None or stamp.held_by is None or stamp.verdict not in {"waiting", "covered"}:
        return work
    if not commit.has(Feature.SETTLED_FAILURES):
        return work
    return next((each.work for each in holding.holders if each.run_id == stamp.held_by), work)


def _declared_ms(schedule: Schedule) -> int:
    history = rules.history_of(schedule)
    assert history is not None, "the schedule has `once`"
    return history.since_ms


def _replaces_occurrence(judgement: Judgement, holding: Holding, run: Run) -> bool:
    """Return whether a matching manual run takes the place of this occurrence, and of no earlier one."""
    if judgement.verdict == "outstanding" or judgement.holder is None or judgement.holder.is_scheduled:
        return False
    occurrences = (each for each in holding.records if each.is_scheduled and each.run_id is not None)
    return not any(each.is_holder or each.at_ms < due_ms(run) for each in occurrences)
