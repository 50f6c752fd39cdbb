"""Retention: deletes old runs and skip ranges, and prevents their times from being planned again."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

import msgspec

from fencepost.runner.checkpoint.apply.alerts.notification_runs import discard_events
from fencepost.runner.checkpoint.apply.once import retention
from fencepost.runner.checkpoint.apply.runs.expired import (
    ExpiredHistory,
    ExpiredRun,
    expired_history,
    is_tombstone_expired,
)
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Prune
from fencepost.runner.checkpoint.records import RunState, Schedule
from fencepost.runner.checkpoint.tables import payloads, rows
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.runner.checkpoint.tables.rerun import revisions
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.status import open_failures
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import After

# Deleting in bulk is several times faster than one statement per run.
_DELETE_RUNS: Final = tuple(
    f"DELETE FROM {table} WHERE run_id IN (SELECT value FROM json_each(?))"  # noqa: S608 -- two constants
    for table in ("attempts", "runs")
)
_SKIPS: Final = "FROM skips WHERE schedule_id = ? AND first_ms IN (SELECT value FROM json_each(?))"
_DELETE_SKIPS: Final = (
    f"DELETE FROM events WHERE (revision, ordinal) IN (SELECT line_revision, line_ordinal {_SKIPS})",  # noqa: S608 -- a constant
    f"DELETE {_SKIPS}",
)
_DELETE_SCHEDULE: Final = tuple(
    f"DELETE FROM {table} WHERE schedule_id = ?"  # noqa: S608 -- constants only
    for table in ("notices", "open_failures", "schedules")
)


def prune(commit: Commit, op: Prune) -> OpResult:
    """Delete a schedule's expired runs and skip ranges, with their attempts and events.

    Runs are deleted whole, so the first may exceed the limit. Stored results of idempotency keys remain. Later reports
    get `no_such_run`. A tombstone is removed last, after 30 days.
    This advances `pruned_before_ms`. The result counts the deletions and reports whether more remain.
    """
    schedule = commit.cache.schedule(op.schedule_id)
    if schedule is None:
        return OpResult("refused", "no_such_schedule")
    expired = expired_history(commit.tables, schedule, op.before_ms, commit.now_ms, op.limit, version=commit.version)
    once_ids = retention.before_pruning(commit, schedule, expired)
    if commit.has(Feature.MARKS):
        _keep_revisions(commit, schedule, expired)
    runs = expired.planned + expired.manual
    if runs:
        delete_runs(commit, schedule, runs)
    if expired.skips:
        _delete_skips(commit, schedule, expired.skips)
    retention.merge_old_records(commit, schedule.spec.namespace, once_ids)
    pruned_before_ms = _advance_pruned_before(commit, schedule, expired)
    has_more = expired.more
    if is_tombstone_expired(commit.tables, schedule, commit.now_ms):
        has_more |= not _delete_tombstone(commit, schedule.schedule_id)
    detail = {"runs": len(runs), "skips": len(expired.skips), "more": has_more}
    return OpResult("done", detail={**detail, "pruned_before_ms": pruned_before_ms})


def _delete_tombstone(commit: Commit, schedule_id: str) -> bool:
    """Return False if only a part of a rule's queued events could be deleted."""
    discard_events(commit, schedule_id, keeps_conditions=False)
    if event_queue.has_discarded(commit.tables, schedule_id):
        return False
    for statement in _DELETE_SCHEDULE:
        commit.db.execute(statement, (schedule_id,))
    commit.cache.forget_metrics(schedule_id)
    return True


def _keep_revisions(commit: Commit, schedule: Schedule, expired: ExpiredHistory) -> None:
    """Record when the expired history last changed, so that it still outdates the marks from before that."""
    db = commit.tables
    of_planned = revisions.of_runs(db, [run.run_id for run in expired.planned])
    of_skips = revisions.of_skips(db, schedule.schedule_id, expired.skips)
    of_manual = revisions.of_runs(db, [run.run_id for run in expired.manual])
    deleted = revisions.Deleted(pruned=max(of_planned, of_skips), forgotten=of_manual)
    revisions.record_deleted(db, schedule.schedule_id, deleted)


def delete_runs(commit: Commit, schedule: Schedule, runs: Sequence[ExpiredRun]) -> None:
    """Delete runs and their unused payloads, update run counts, and stop dependants waiting for Unknown ones.

    Their attempts and audit events are deleted too.
    """
    released = [commit.cache.run(run.run_id) for run in runs if run.state == RunState.UNKNOWN.value]
    # Dependent schedules stop waiting for these runs.
    commit.finished_runs += [run for run in released if run is not None and run.scheduled_for_ms is not None]
    db, ids_json = commit.tables, _json_list([run.run_id for run in runs])
    events.delete_of_runs(db, [run.run_id for run in runs])
    if schedule.problem is not None:
        open_failures.merge_pruned(db, schedule.schedule_id, [run.run_id for run in runs])
    for statement in _DELETE_RUNS:
        db.execute(statement, (ids_json,))
    rows.add_to_run_totals(
        db, [(RunState(state), -n) for state, n in sorted(Counter(run.state for run in runs).items())]
    )
    for digest in sorted({run.digest for run in runs} - {schedule.digest}):
        payloads.delete_unused(db, digest)
    for run in runs:
        commit.mark_changed(f"run:{run.run_id}")


def _delete_skips(commit: Commit, schedule: Schedule, skips: Sequence[int]) -> None:
    """Delete a schedule's skip ranges, identified by `first_ms`, with their audit events, and mark them as changed."""
    for statement in _DELETE_SKIPS:
        commit.tables.execute(statement, (schedule.schedule_id, _json_list(skips)))
    for first_ms in skips:
        commit.mark_changed(f"skip:{schedule.schedule_id}.{first_ms}")


def _json_list(keys: Sequence[str | int]) -> str:
    """Encode keys as a JSON array, to bind them as one SQL parameter."""
    return msgspec.json.encode(keys).decode()


def _advance_pruned_before(commit: Commit, schedule: Schedule, expired: ExpiredHistory) -> int:
    """Advance and return the time up to which the schedule's history is pruned.

    The mark never passes the watermark, or occurrences that were never planned would count as pruned. (Under cluster
    version 1 it does for a disabled schedule.) The watermark of an `after` schedule is only its start, and no bound.
    This also deducts the pruned runs from `kept_runs`, and clears `tail_skip_ms` if that range was pruned.
    """
    runs_after = isinstance(schedule.spec.trigger, After)
    is_planned = (schedule.enabled or commit.has(Feature.PRUNE_STOPS_AT_WATERMARK)) and not runs_after
    reached_ms = min(expired.until_ms, schedule.watermark_ms) if is_planned else expired.until_ms
    root = coverage.root_of(commit.tables, schedule)
    if runs_after and (root.spec.shift or commit.has(Feature.AWAITED_UPSTREAMS)):
        # Occurrences that wait for a catch-up or a business day are still to come, however old their times are.
        deleted_ms = (*(run.at_ms for run in expired.planned), *expired.skips)
        reached_ms = min(reached_ms, max([root.watermark_ms, *deleted_ms]))
    before = schedule.pruned_before_ms
    pruned_before_ms = reached_ms if before is None else max(before, reached_ms)
    tail_ms = None if schedule.tail_skip_ms in expired.skips else schedule.tail_skip_ms
    if expired.planned or (pruned_before_ms, tail_ms) != (before, schedule.tail_skip_ms):
        commit.cache.update_schedule(
            schedule.schedule_id,
            pruned_before_ms=pruned_before_ms,
            watermark_ms=schedule.watermark_ms if runs_after else max(schedule.watermark_ms, pruned_before_ms),
            tail_skip_ms=tail_ms,
            kept_runs=schedule.kept_runs - len(expired.planned),
            revision=commit.revision,
        )
        commit.mark_changed(f"schedule:{schedule.schedule_id}")
    return pruned_before_ms
