"""Marks required work as outstanding in the command that finishes or skips it, and keeps its records from retention.

`states.outstanding` decides. The marks are fields of `Run` and `SkipRange`. They need no check of the cluster version,
because only `required`, `once`, `shift` or a surplus occurrence sets the first, and each needs its own feature.
"""

from typing import Final

from msgspec.structs import replace

from fencepost.models.shift import NO_BUSINESS_DAY, SHIFT_REMOVED
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.occurrence import EARLIER_DEFINITION, NOT_SUCCEEDED, RETIMED, is_pruned
from fencepost.runner.checkpoint.states.once import Verdict
from fencepost.runner.checkpoint.states.outstanding import KEPT, Effect, Outcome, decide, is_outstanding
from fencepost.runner.checkpoint.states.run import SUPERSEDED, WITHDRAWN, RunHistory
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit

_CHECK_JOB: Final = "UPDATE schedules SET job_check_ms = ? WHERE schedule_id = ?"


def marked_new_run(commit: Commit, run: Run) -> Run:
    """Return a new run, marked if it is already skipped or takes the place of an outstanding skip."""
    schedule = commit.cache.schedule_of(run)
    if run.scheduled_for_ms is not None and (replaced := _replaced_skip(commit, schedule, run.scheduled_for_ms)):
        return replace(run, outstanding_revision=replaced.outstanding_revision, retained_from_ms=KEPT)
    if schedule.spec.is_required and decide(Outcome(run.state, run.reason)) is Effect.OUTSTANDING:
        return _marked(commit, schedule, run)
    return run


def marked_run(commit: Commit, before: Run, after: Run, history: RunHistory, cause: Cause) -> Run:
    """Return a run that is about to be stored in a new status, with its marks brought up to date."""
    schedule = commit.cache.schedule_of(after)
    if after.ended_ms is not None and (before.ended_ms is None or after.state is not before.state):
        note_changed_holder(commit, schedule, after)
    was_marked = after.outstanding_revision is not None
    may_be_outstanding = schedule.spec.is_required or was_marked
    if not may_be_outstanding and after.once is None:
        return after
    if after.cancelled != before.cancelled:
        # The stop may be confirmed much later, by a report that does not say who asked for it.
        by_policy = after.cancelled and cause.fact is not None and cause.fact.code == SUPERSEDED
        after = replace(after, superseded=by_policy or None)
    if not may_be_outstanding or (after.state is before.state and after.ended_ms == before.ended_ms):
        return after

    effect = decide(_outcome_of(after, history))
    if effect is Effect.UNFINISHED:
        return after
    if effect is Effect.DONE:
        return without_marks(commit, after)
    if after.resolution is not None:
        return after  # its rerun never launched, so the resolution still holds
    # An outstanding run whose rerun has ended needs a person again. The new revision makes it page.
    return _marked(commit, schedule, after) if effect is Effect.OUTSTANDING or was_marked else after


def marked_period_skip(commit: Commit, run: Run, verdict: Verdict) -> Run:
    """Return a run that was skipped for its period with the marks of its verdict, whether or not it is required."""
    schedule = commit.cache.schedule_of(run)
    if verdict == "outstanding":
        return run if run.outstanding_revision is not None else _marked(commit, schedule, run)
    run = replace(run, outstanding_revision=None)
    if verdict == "settled":
        return _released(commit, schedule, run) if run.retained_from_ms == KEPT else run
    # Retention must leave it, because its holder may still end without success.
    _note_kept_work(commit, schedule)
    return replace(run, retained_from_ms=KEPT)


def mark_record(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> None:
    """Make a stored run or skip outstanding, whether or not it is required."""
    if isinstance(record, Run):
        commit.cache.put_run(_marked(commit, schedule, record))
    else:
        _note_kept_work(commit, schedule)
        commit.cache.put_skip_marks(replace(record, outstanding_revision=commit.revision, retained_from_ms=KEPT))
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def release_skip(commit: Commit, schedule: Schedule, skip: SkipRange) -> None:
    """Take back the marks of a stored skip, because another run stands for its work."""
    if skip.retained_from_ms != KEPT:
        return
    outstanding_rows.remove(commit.tables, skip)
    _release_skip(commit, schedule, replace(skip, outstanding_revision=None))
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def on_released(commit: Commit, run: Run) -> None:
    """Have the dependants of a released run record its occurrence, as they do a skip. Its result may never arrive.

    A late success still starts them.
    """
    if run.scheduled_for_ms is None or run.is_job:
        return
    span = (run.scheduled_for_ms, run.scheduled_for_ms, 1)
    unstored = SkipRange(run.schedule_id, run.namespace, run.schedule, *span, NOT_SUCCEEDED, commit.revision, 0, 0)
    unstored = replace(unstored, retained_from_ms=run.retained_from_ms)
    commit.skips_to_copy.append(unstored)
    commit.failure_skips.append(unstored)


def without_marks(commit: Commit, run: Run) -> Run:
    """Return a run that nothing can make outstanding again but a new failure."""
    if run.outstanding_revision is None:
        return run
    return _released(commit, commit.cache.schedule_of(run), replace(run, outstanding_revision=None))


def _outcome_of(run: Run, history: RunHistory) -> Outcome:
    launches = [attempt.n for attempt in history.attempts if was_launched(attempt)]
    only_earlier_launches = bool(launches) and launches[-1] <= run.reopened_after
    return Outcome(
        run.state,
        run.reason,
        is_released=run.ended_ms is not None,
        is_superseded=bool(run.superseded),
        is_earlier_result=only_earlier_launches or history.given_up == WITHDRAWN,
    )


def _marked(commit: Commit, schedule: Schedule, run: Run) -> Run:
    _note_kept_work(commit, schedule)
    return replace(run, outstanding_revision=commit.revision, retained_from_ms=KEPT)


def _released(commit: Commit, schedule: Schedule, run: Run) -> Run:
    """Return a run that is no longer outstanding, with its retention starting now, as that of its dependants does."""
    if run.is_job:
        commit.cache.db.execute(_CHECK_JOB, (commit.now_ms + schedule.spec.retention_s * 1_000, run.schedule_id))
    elif run.scheduled_for_ms is not None:
        _release_dependants(commit, schedule, run.scheduled_for_ms, run.scheduled_for_ms)
    return replace(run, retained_from_ms=commit.now_ms)


def marked_skip(commit: Commit, schedule: Schedule, skip: SkipRange, *, awaits_kept: bool) -> SkipRange:
    """Return a new skip range with its marks.

    Args:
        awaits_kept: it waits for an upstream occurrence that is kept. It is then kept too, even if it is not required,
            because it proves that the dependant has yet to run.
    """
    revision = None
    if (replaced := _replaced_skip(commit, schedule, skip.first_ms)) is not None:
        revision = replaced.outstanding_revision
    # A surplus occurrence may have been meant as the next period's work, which only a person can tell. `retimed_skips`
    # takes the mark back if another occurrence accounts for its period.
    is_in_doubt = skip.reason == EARLIER_DEFINITION and is_surplus(commit, schedule, skip.first_ms)
    if is_in_doubt and commit.has(Feature.SETTLED_REPEATS):
        commit.changed_holders.setdefault((schedule.schedule_id, skip.first_ms), False)
    is_omitted_period = bool(schedule.spec.once) and _is_dropped_by_edit(schedule, skip)
    if (schedule.spec.is_required or is_in_doubt or is_omitted_period) and not is_excused(schedule, skip):
        revision = commit.revision
    if skip.reason in {NO_BUSINESS_DAY, SHIFT_REMOVED}:  # `shift` declares that no date is dropped
        revision = commit.revision
    is_kept = revision is not None or awaits_kept
    # Retention also keeps a skip for as long as an outstanding dependant waits for it.
    if is_kept or has_required_dependant(commit, schedule):
        was_proof = replaced is not None and replaced.outlives_pruning
        skip = replace(skip, outlives_pruning=not is_pruned(schedule, skip.first_ms) or was_proof or None)
    if not is_kept:
        return replace(skip, retained_from_ms=skip.last_ms) if schedule.has_kept_work else skip
    _note_kept_work(commit, schedule)
    return replace(skip, outstanding_revision=revision, retained_from_ms=KEPT)


def is_surplus(commit: Commit, schedule: Schedule, at_ms: int) -> bool:
    """Like `tables.legacy.surplus.is_surplus`, but an ordinary occurrence does not flush the cache."""
    return surplus.may_be_surplus(schedule, at_ms) and surplus.is_surplus(commit.tables, commit.head, schedule, at_ms)


def note_changed_holder(
    commit: Commit, schedule: Schedule, record: Run | SkipRange, *, is_undone: bool = False
) -> None:
    """Have the surplus skips of a record's period judged again, because its result or resolution has changed."""
    if commit.has(Feature.SETTLED_REPEATS) and schedule.has_kept_work:
        at_ms = (record.scheduled_for_ms or record.created_ms) if isinstance(record, Run) else record.last_ms
        key = (schedule.schedule_id, at_ms)
        commit.changed_holders[key] = is_undone or commit.changed_holders.get(key, False)


def is_excused(schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a person or a deliberate exclusion caused a skip that is being recorded now."""
    is_paused = not schedule.enabled and not _is_dropped_by_edit(schedule, skip)
    return decide(Outcome(RunState.SKIPPED, skip.reason, is_paused=is_paused)) is Effect.EXCUSED


def _is_dropped_by_edit(schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether an edit left out an occurrence of `shift` that was still to come. No pause has caused that."""
    return schedule.moves is not None and skip.reason in {RETIMED, SHIFT_REMOVED}


def heirs_of(commit: Commit, schedule: Schedule, skip: SkipRange) -> list[Schedule]:
    """Return the dependants that must record a new skip too: all if it is kept, or else those that lead to required work."""
    dependants = following(commit, schedule)
    if not dependants or is_excused(schedule, skip):
        return []
    return [each for each in dependants if skip.retained_from_ms == KEPT or leads_to_required(commit, each)]


def following(commit: Commit, schedule: Schedule) -> list[Schedule]:
    """Return the direct dependants that a success would start."""
    dependants = commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name))
    return [each for each in dependants if each.enabled and not each.spec.shadow and not each.reached_max_runs]


def leads_to_required(commit: Commit, schedule: Schedule) -> bool:
    return schedule.spec.is_required or has_required_dependant(commit, schedule)


def has_required_dependant(commit: Commit, schedule: Schedule) -> bool:
    """Return whether a success of this schedule leads to required work, directly or through other dependants."""
    return any(leads_to_required(commit, each) for each in following(commit, schedule))


def _replaced_skip(commit: Commit, schedule: Schedule, at_ms: int) -> SkipRange | None:
    """Return the outstanding range from which the current operation took an occurrence, if it did."""
    if not schedule.has_kept_work:
        return None
    dropped = commit.cache.dropped_skips
    # A backfill can drop a thousand single skips, which this finds without a search.
    found = dropped.get((schedule.schedule_id, at_ms))
    if found is None:
        of_schedule = (each for each in dropped.values() if each.schedule_id == schedule.schedule_id)
        found = next((each for each in of_schedule if each.first_ms <= at_ms <= each.last_ms), None)
    return found if found is not None and is_outstanding(found) else None


def _note_kept_work(commit: Commit, schedule: Schedule) -> None:
    if not schedule.has_kept_work and not schedule.spec.is_job:
        commit.cache.update_schedule(schedule.schedule_id, has_kept_work=True, revision=commit.revision)
        commit.mark_changed(f"schedule:{schedule.schedule_id}")


def on_resolution_changed(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> None:
    """Start the retention of a record that was just resolved, or make it outstanding again if that was undone."""
    if record.outstanding_revision is None:
        _restart_retention(commit, schedule, record)
    elif isinstance(record, Run):
        run = _marked(commit, schedule, record) if is_outstanding(record) else _released(commit, schedule, record)
        commit.cache.put_run(run)
    elif is_outstanding(record):
        commit.cache.put_skip_marks(replace(record, outstanding_revision=commit.revision, retained_from_ms=KEPT))
    else:
        _release_skip(commit, schedule, record)


def _restart_retention(commit: Commit, schedule: Schedule, record: Run | SkipRange) -> None:
    """Count retention from the resolution of work that is not required.

    Otherwise an old occurrence would be pruned at once, and the forced backfill that is meant to pass over it would run it.
    """
    if record.resolution is None or record.retained_from_ms == KEPT or schedule.spec.is_rule:
        return
    _note_kept_work(commit, commit.cache.schedule(schedule.schedule_id) or schedule)
    if isinstance(record, Run):
        commit.cache.put_run(replace(commit.cache.run(record.run_id) or record, retained_from_ms=commit.now_ms))
    else:
        commit.cache.put_skip_marks(replace(record, retained_from_ms=max(commit.now_ms, record.last_ms)))


def _release_skip(commit: Commit, schedule: Schedule, skip: SkipRange) -> None:
    commit.cache.put_skip_marks(replace(skip, retained_from_ms=max(commit.now_ms, skip.last_ms)))
    _release_dependants(commit, schedule, skip.first_ms, skip.last_ms)


def _release_dependants(commit: Commit, schedule: Schedule, first_ms: int, last_ms: int) -> None:
    """Start the retention of the skips that were kept only because they waited for these occurrences."""
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name)):
        if not dependant.has_kept_work:
            continue
        for skip in coverage.skips_starting_within(commit.tables, dependant.schedule_id, first_ms, last_ms):
            if skip.retained_from_ms == KEPT and skip.last_ms <= last_ms and not is_outstanding(skip):
                _release_skip(commit, dependant, skip)
