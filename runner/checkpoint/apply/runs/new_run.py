"""Builds a run's row, with a snapshot of its schedule's settings and its start deadline."""

from typing import Final

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.apply.once.holders import new_stamp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Backlog, Run, RunState, Schedule
from fencepost.runner.checkpoint.states import once
from fencepost.runner.checkpoint.states.repeats import RepeatPolicy
from fencepost.runner.checkpoint.tables import payloads
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import MAX_TIMESTAMP_MS, format_timestamp, manual_occurrence, notification_occurrence, run_id
from fencepost.runner.schedule_spec import ScheduleSpec, max_lateness_ms
from fencepost.worker.protocol.kinds import required_capability

_DEFINITION: Final = (
    *("schedule_revision", "pool", "digest", "needs", "endpoint", "attempts_allowed", "backoff_ms", "factor_milli"),
    *("max_backoff_ms", "on_exit_codes", "on_unknown", "retry_jitter_ms", "idempotent", "group_name"),
)
"""The columns that a run copies from its schedule."""
_REDEFINE: Final = f"UPDATE runs SET {', '.join(f'{name} = ?' for name in _DEFINITION)} WHERE run_id = ?"  # noqa: S608 -- constants


class NewRunPlacement(Struct, frozen=True, gc=False):
    """The initial state and overlap position of a run.

    Attributes:
        skipped: the skip reason, or None for a Pending run.
        holds_slot: it takes its schedule's overlap slot.
        concurrent: it runs concurrently, without the slot.
        overlap_exempt: it is also exempt from overlap limits.
        caught_up: the policy that lets it run although it is late, or None.
        start_ms: its start time after jitter, if any.
        counts_from_ms: when its window and deadline start; None for its scheduled time.
        backlog: its part in a backfill; such a run never expires, unless it is a webhook delivery.
        moved_ms: its `Run.moved_ms`.
        deadline_ms: its start deadline, if that is later than the end of its window.
    """

    skipped: str | None
    holds_slot: bool
    concurrent: bool = False
    overlap_exempt: bool = False
    caught_up: str | None = None
    start_ms: int | None = None
    counts_from_ms: int | None = None
    backlog: Backlog | None = None
    moved_ms: int | None = None
    deadline_ms: int | None = None


def planned_run(commit: Commit, schedule: Schedule, at_ms: int, placement: NewRunPlacement) -> Run:
    """Build the run of a scheduled occurrence, without storing it."""
    return _build_run(commit, schedule, format_timestamp(at_ms), at_ms, placement, scheduled_for_ms=at_ms)


def start_at_once_ms(commit: Commit, at_ms: int) -> int:
    """Return the start of a run that is due now, although a rewind may have left its occurrence in the future."""
    return min(at_ms, commit.now_ms) if commit.has(Feature.DUE_AFTER_REWIND) else at_ms


def manual_run(commit: Commit, schedule: Schedule, trigger_id: str, placement: NewRunPlacement) -> Run:
    """Build a manually triggered run, without storing it. It never replaces a scheduled occurrence."""
    return _build_run(commit, schedule, manual_occurrence(trigger_id), commit.now_ms, placement, trigger_id=trigger_id)


def notification_run(commit: Commit, rule: Schedule, notification_id: str, placement: NewRunPlacement) -> Run:
    """Build a notification run, triggered now, without storing it."""
    return _build_run(
        commit, rule, notification_occurrence(notification_id), commit.now_ms, placement, trigger_id=notification_id
    )


def redefine_run(commit: Commit, run: Run, schedule: Schedule, digest: str) -> None:
    """Give a stored run its schedule's current settings and a stored target, and delete its old target if unused."""
    commit.db.execute(_REDEFINE, (*_definition(commit, schedule, digest).values(), run.run_id))
    payloads.delete_unused(commit.db, run.digest)


def has_definition(commit: Commit, run: Run, schedule: Schedule, digest: str) -> bool:
    """Return whether `redefine_run` would change only the run's `schedule_revision`."""
    definition = _definition(commit, schedule, digest)
    return all(getattr(run, name) == value for name, value in definition.items() if name != "schedule_revision")


def _definition(commit: Commit, schedule: Schedule, digest: str) -> dict[str, object]:
    """Return the `_DEFINITION` of a new run with this target."""
    fresh = planned_run(commit, schedule, commit.now_ms, NewRunPlacement(skipped=None, holds_slot=False))
    fresh = replace(fresh, digest=digest)
    return {name: getattr(fresh, name) for name in _DEFINITION}


def retried_exit_codes(run: Run) -> frozenset[int] | None:
    """Return the exit codes that a run retries; None for any failure."""
    if run.on_exit_codes is None:
        return None
    return frozenset(int(code) for code in run.on_exit_codes.split(",") if code)


def repeat_policy(run: Run) -> RepeatPolicy:
    """Return what a run stores about repeating its work."""
    return RepeatPolicy(idempotent=run.idempotent, retried_codes=retried_exit_codes(run))


def _start_deadline_ms(spec: ScheduleSpec, at_ms: int, placement: NewRunPlacement) -> int:
    """Return the first millisecond that is too late. A run in a backlog has no deadline, unless it is a webhook."""
    if placement.backlog is not None and not spec.is_delivery:
        return MAX_TIMESTAMP_MS
    from_ms = at_ms if placement.counts_from_ms is None else placement.counts_from_ms
    return max(from_ms + max_lateness_ms(spec) + 1, min(placement.deadline_ms or 0, MAX_TIMESTAMP_MS))


def _build_run(
    commit: Commit,
    schedule: Schedule,
    occurrence: str,
    at_ms: int,
    placement: NewRunPlacement,
    *,
    scheduled_for_ms: int | None = None,
    trigger_id: str | None = None,
) -> Run:
    """Build a Pending or Skipped run with the schedule's current settings, without storing it."""
    spec, retry = schedule.spec, schedule.spec.retry
    skipped = placement.skipped is not None
    start_deadline_ms = _start_deadline_ms(spec, at_ms, placement)
    stamp = new_stamp(commit, schedule, at_ms, is_manual=scheduled_for_ms is None)
    return Run(
        run_id=run_id(commit.head.cluster_id, schedule.schedule_id, occurrence, at_ms),
        schedule_id=schedule.schedule_id,
        namespace=spec.namespace,
        schedule=spec.name,
        schedule_revision=schedule.definition_revision,
        scheduled_for_ms=scheduled_for_ms,
        trigger_id=trigger_id,
        triggered_ms=placement.moved_ms if trigger_id is None else at_ms,
        occurrence=occurrence,
        state=RunState.SKIPPED if skipped else RunState.PENDING,
        reason=placement.skipped,
        pool=spec.pool,
        group_name=spec.group or None,
        digest=schedule.digest,
        endpoint=spec.delivery_endpoint,
        needs=required_capability(spec.target),
        attempts_allowed=retry.attempts,
        backoff_ms=retry.backoff_ms,
        factor_milli=retry.factor_milli,
        max_backoff_ms=retry.max_ms,
        retry_jitter_ms=retry.jitter_ms or None,
        on_exit_codes=None if retry.on_exit_codes is None else ",".join(map(str, retry.on_exit_codes)),
        on_unknown=spec.on_unknown,
        idempotent=None if spec.idempotent is UNSET else spec.idempotent,
        not_before_ms=at_ms if placement.start_ms is None else placement.start_ms,
        start_deadline_ms=start_deadline_ms,
        expires_ms=None if skipped else start_deadline_ms,
        reopened_after=0,
        cancelled=False,
        given_up=skipped,
        concurrent=placement.concurrent,
        overlap_exempt=placement.overlap_exempt,
        caught_up=placement.caught_up,
        backlog=placement.backlog,
        holds_slot=placement.holds_slot,
        created_ms=commit.now_ms,
        ended_ms=commit.now_ms if skipped else None,
        revision=commit.revision,
        retained_from_ms=at_ms if schedule.has_kept_work else None,
        created_revision=commit.revision if commit.has(Feature.CREATION_REVISIONS) else None,
        once=None if stamp is None else once.encode(stamp),
    )
