"""Takes back the marks of the skips that a retiming caused, when another occurrence accounts for their period.

A surplus skip is stored as outstanding, and is judged at the end of the same operation. It is judged again whenever a
run of its period ends or a resolution changes.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from fencepost.models.once import PERIOD_OMITTED
from fencepost.runner.checkpoint.apply.dependants.inherited_skips import all_copies
from fencepost.runner.checkpoint.apply.legacy import surplus_holders
from fencepost.runner.checkpoint.apply.once.holders import holding_for
from fencepost.runner.checkpoint.apply.once.local_days import due_ms
from fencepost.runner.checkpoint.apply.outstanding import outstanding_marks
from fencepost.runner.checkpoint.apply.runs.expired import ExpiredRun
from fencepost.runner.checkpoint.apply.runs.prune import delete_runs
from fencepost.runner.checkpoint.ops.schedule_ops import Withdrawal
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import NOT_SUCCEEDED, RETIMED, coverage_of, was_left_out
from fencepost.runner.checkpoint.states.once import VERDICTS, Verdict, ref_of, stamp_of
from fencepost.runner.checkpoint.states.outstanding import KEPT, is_outstanding
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.once import period_records
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.transaction import Commit


def judge_surplus_skips(commit: Commit) -> None:
    """Bring the skips that each changed record can hold up to date. This empties `commit.changed_holders`."""
    while commit.changed_holders:
        (schedule_id, at_ms), is_undone = commit.changed_holders.popitem()
        schedule = commit.cache.schedule(schedule_id)
        if schedule is None:
            continue
        for skip in surplus.skips_held_by(commit.tables, schedule, at_ms):
            # Retention may have deleted the success that settled a skip, so only a person's decision reopens one.
            if skip.retained_from_ms == KEPT or (is_undone and _could_be_settled(commit, schedule, skip, at_ms)):
                _store_verdict(commit, schedule, skip, _judge(commit, schedule, skip))


def _could_be_settled(commit: Commit, schedule: Schedule, skip: SkipRange, holder_ms: int) -> bool:
    periods = surplus.periods_covering(commit.tables, schedule, skip.first_ms)
    return any(each.dates and each.start_ms <= holder_ms < each.end_ms for each in periods)


def _judge(commit: Commit, schedule: Schedule, skip: SkipRange) -> Verdict:
    work = surplus_holders.stored_work_key(commit, schedule, schedule.last_digest)
    followed_from_ms = _followed_from_ms(commit, schedule)
    verdicts = set()
    for period in surplus.periods_covering(commit.tables, schedule, skip.first_ms):
        noted = [
            each for each in period.holders or () if each.schedule_id in {schedule.schedule_id, *period.former_ids}
        ]
        holders = surplus_holders.read_holders(commit, schedule, skip.first_ms, noted)
        verdicts.add(surplus_holders.judge(holders, period, work, followed_from_ms))
    return next((each for each in VERDICTS.values() if each in verdicts), "outstanding")


def _followed_from_ms(commit: Commit, schedule: Schedule) -> int | None:
    """Return since when all the required dependants of a schedule have run after it; None if it has none."""
    times_ms = []
    for dependant in outstanding_marks.following(commit, schedule):
        further_ms = _followed_from_ms(commit, dependant)
        if dependant.spec.is_required or further_ms is not None:
            times_ms.append(max(coverage_of(dependant).served_until_ms, further_ms or 0))
    return max(times_ms, default=None)


def _store_verdict(commit: Commit, schedule: Schedule, skip: SkipRange, verdict: Verdict) -> None:
    if verdict == "outstanding":
        if not is_outstanding(skip):
            outstanding_marks.mark_record(commit, schedule, skip)
            commit.skips_to_copy.append(replace(skip, retained_from_ms=KEPT))
        return
    _drop_skips(commit, all_copies(commit, schedule, skip))  # its dependants follow the holder instead
    if verdict == "settled":
        outstanding_marks.release_skip(commit, schedule, skip)
        return
    # Retention must leave it, because its holder may still end without success.
    outstanding_rows.remove(commit.tables, skip)
    commit.cache.put_skip_marks(replace(skip, outstanding_revision=None, retained_from_ms=KEPT))
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def is_left_out(schedule: Schedule, record: Run | SkipRange) -> bool:
    """Return whether a record is outstanding only because an edit left its period without an occurrence."""
    if not is_outstanding(record):
        return False
    if isinstance(record, Run):
        return record.state is RunState.SKIPPED and record.reason == PERIOD_OMITTED
    if record.reason == "missed_window":  # a `shift` that comes too late records the occurrence that it did not move
        return record.count == 1 and record.first_ms <= schedule.move_state.unmoved_until_ms
    awaits_new_upstream = (
        record.reason == NOT_SUCCEEDED and record.count == 1 and was_left_out(schedule, record.first_ms)
    )
    return record.reason == RETIMED or awaits_new_upstream


def read_withdrawn(commit: Commit, withdrawals: Iterable[Withdrawal]) -> list[Run | SkipRange]:
    """Return the records to withdraw, before their schedules change. One that was resolved or run since the check stays."""
    records = []
    for each in withdrawals:
        schedule = commit.cache.schedule(each.schedule_id)
        record = queries.run_or_skip_at(commit.tables, each.schedule_id, each.at_ms)
        if schedule is not None and record is not None and is_left_out(schedule, record):
            records.append(record)
    return records


def withdraw(commit: Commit, records: Iterable[Run | SkipRange]) -> None:
    """Delete the records of left-out periods that have an occurrence again, with those of their dependants."""
    for record in records:
        (schedule,) = commit.cache.load_schedules([record.schedule_id])
        if isinstance(record, Run):
            _drop_omitted_run(commit, schedule, record, due_ms(record))
        else:
            _drop_skips(commit, [*all_copies(commit, schedule, record), record])


def _drop_omitted_run(commit: Commit, schedule: Schedule, run: Run, at_ms: int) -> None:
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name)):
        skip = commit.cache.skip_at(dependant.schedule_id, at_ms)
        if skip is not None and skip.blocked_by == run.run_id and skip.resolution is None:
            _drop_skips(commit, [*all_copies(commit, dependant, skip), skip])
    if (stamp := stamp_of(run)) is not None:
        records = holding_for(commit, run.namespace, stamp).records
        period_records.delete(commit.cache.db, [each for each in records if each.ref == ref_of(run)])
    outstanding_rows.remove(commit.tables, run)
    delete_runs(commit, schedule, [ExpiredRun(run.run_id, run.state.value, run.digest, at_ms, rows=1)])
    commit.cache.flush_and_clear()  # it may hold the deleted run
    commit.cache.update_schedule(schedule.schedule_id, kept_runs=schedule.kept_runs - 1, revision=commit.revision)
    commit.changed_holders.setdefault((schedule.schedule_id, at_ms), False)


def _drop_skips(commit: Commit, skips: Iterable[SkipRange]) -> None:
    for skip in list(skips):
        commit.cache.drop_skip(skip)
        commit.cache.update_schedule(skip.schedule_id, tail_skip_ms=None, revision=commit.revision)
        commit.mark_changed(f"skip:{skip.schedule_id}.{skip.first_ms}")
        commit.mark_changed(f"schedule:{skip.schedule_id}")
        commit.changed_holders.setdefault((skip.schedule_id, skip.first_ms), False)
