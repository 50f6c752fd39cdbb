"""Classifies a past occurrence: it never launched, it may have run, or it was skipped deliberately.

Backfill, rerun, `why`, apply and dependent schedules all decide by this module. "Never launched" needs proof, so any
doubt makes an occurrence "may have run". The rules are in docs/jobs/backfill.md.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.completion import left_work_in_flight, reported_result
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW, TERMINAL
from fencepost.runner.ids import uuid7_ms
from fencepost.runner.schedule_spec import AnyOf, Every, ScheduleSpec

HAS_RUN: Final = "has_run"
PRUNED: Final = "pruned"
RESTORED: Final = "restored"
EARLIER_DEFINITION: Final = "earlier_definition"
BEFORE_CREATION: Final = "before_definition"
UNPLANNED: Final = "unplanned"
RETIMED: Final = "retimed"
NOT_SUCCEEDED: Final = "not_succeeded"
REDEFINED: Final = "redefined"

DELIBERATE: Final = ("excluded", "dst_gap", "shadow")
"""Skip reasons that no option overrides."""


class Verdict(Struct, frozen=True):
    """The class of an occurrence and its cause.

    Attributes:
        record: its run, or the skip range that spans its time.
        forbidden: no backfill may run it, even with `--force`, unless `upstream_reported_success`.
        from_backup: as in `Evidence`, like the fields after it.
    """

    launch: Launch
    reason: str
    record: Run | SkipRange | None = None
    forbidden: bool = False
    from_backup: bool = False
    upstream_reported_success: bool = False
    may_have_new_key: bool = False


class Evidence(Struct, frozen=True):
    """The facts about one occurrence that are not in the head or the schedule's row.

    Attributes:
        record: its run, or the skip range that spans its time.
        attempts: of that run.
        reproduced: the skip range `is_reproducible`, and the calendar yields this time and the range's ends and count.
        shifted: a neighbouring record lies at a time that the current calendar does not yield.
        forgotten: a schedule of the same name was deleted after this time, and its row has been pruned.
        upstream_succeeded: whether the run that it depends on succeeded; None if it depends on none.
        from_backup: its run's result comes from a backup, so that a later rerun may be missing.
        upstream_reported_success: the run that it depends on is not Succeeded, but `finished_with_reported_success`.
        may_have_new_key: a restore followed this time, and the schedule was created or retimed after that restore. A
            lost run then had another schedule ID or time, and so another idempotency key.
    """

    record: Run | SkipRange | None = None
    attempts: Sequence[Attempt] = ()
    reproduced: bool = False
    shifted: bool = False
    forgotten: bool = False
    upstream_succeeded: bool | None = None
    from_backup: bool = False
    upstream_reported_success: bool = False
    may_have_new_key: bool = False


class Coverage(NamedTuple):
    """Which definition of a schedule was responsible for which time; the fields are described in `Schedule`."""

    created_ms: int
    retimed_ms: int
    served_until_ms: int


def classify(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> Verdict:
    """Return whether a past occurrence never launched, may have launched or was declined, and why."""
    record = evidence.record
    if isinstance(record, Run):
        verdict = replace(classify_run(head, record, evidence.attempts), from_backup=evidence.from_backup)
        # A rewind can leave a skip dated after its restore. Rows from before cluster version 5 keep their verdict.
        is_doubtful = evidence.from_backup and verdict.launch is Launch.NEVER and record.created_revision is not None
        return replace(verdict, launch=Launch.POSSIBLE, reason=RESTORED) if is_doubtful else verdict
    if record is not None and record.reason in DELIBERATE:
        return Verdict(Launch.DECLINED, record.reason, record, forbidden=True)
    reason = _may_have_run_reason(head, schedule, at_ms, evidence)
    if reason is not None:
        verdict = Verdict(Launch.POSSIBLE, reason, record, may_have_new_key=evidence.may_have_new_key)
        return _awaiting_upstream(verdict, evidence) if evidence.upstream_succeeded is False else verdict
    if evidence.upstream_succeeded is False:
        verdict = Verdict(Launch.DECLINED, NOT_SUCCEEDED if record is None else record.reason, record)
        return _awaiting_upstream(verdict, evidence)
    if record is not None:
        return Verdict(Launch.NEVER, record.reason, record)
    return Verdict(Launch.NEVER, _unplanned_reason(schedule, at_ms))


def _awaiting_upstream(verdict: Verdict, evidence: Evidence) -> Verdict:
    return replace(verdict, forbidden=True, upstream_reported_success=evidence.upstream_reported_success)


def classify_run(head: Head, run: Run, attempts: Sequence[Attempt]) -> Verdict:
    """Return whether a run never launched, may have or was declined. An open run counts as launched."""
    if run.state is RunState.SKIPPED:
        if _is_before_restore(head, run.scheduled_for_ms or run.created_ms):
            return Verdict(Launch.POSSIBLE, RESTORED, run)
        if run.backlog != "forced":
            return Verdict(Launch.NEVER, run.reason or MISSED_WINDOW, run)
    unlaunched = run.state is RunState.CANCELLED and not any(map(was_launched, attempts))
    declined = unlaunched and run.backlog != "forced" and not _is_before_restore(head, run.created_ms)
    return Verdict(Launch.DECLINED if declined else Launch.POSSIBLE, HAS_RUN, run, forbidden=True)


def finished_with_reported_success(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run is finished and its latest launch reported success, even after a timeout or attestation.

    Unlike `may_be_complete`, which errs toward success, this needs the work's own word.
    """
    launched = [each for each in attempts if was_launched(each)]
    if run.state not in TERMINAL or not launched:
        return False
    return reported_result(launched[-1]) == SUCCEEDED and not left_work_in_flight(launched[-1])


def may_backfill(verdict: Verdict, schedule: Schedule, version: int, *, include_skipped: bool, force: bool) -> bool:
    """Return whether a backfill with these options runs an occurrence.

    One that never launched runs, but a recorded skip needs `include_skipped`. One that may have launched needs
    `force`, except a webhook that a restore left with its key but without a record.
    """
    if verdict.forbidden:
        return force and verdict.upstream_reported_success and Feature.DEPENDANTS_FOLLOW.is_in(version)
    if verdict.launch is Launch.NEVER:
        return verdict.record is None or include_skipped
    if verdict.may_have_new_key and Feature.RESTORED_WEBHOOK_KEYS.is_in(version):
        return force
    # Webhooks are at least once: a delivery that a restore lost is sent again under the same key.
    return force or (schedule.spec.is_delivery and verdict.reason == RESTORED and verdict.record is None)


def is_reproducible(schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a skip range's times can be recomputed: the schedule's timing has not changed since it began.

    Matching ends and count are not enough, because another calendar may share those, yet differ inside.
    """
    created_ms, retimed_ms, _ = coverage_of(schedule)
    return skip.first_ms > retimed_ms or created_ms == retimed_ms


def predates_restore(head: Head, run: Run) -> bool:
    """Like `tables.coverage.is_from_backup`, but by times, which a rewind invalidates. Cluster versions 2 to 4 use it."""
    return run.ended_ms is not None and _is_before_restore(head, run.ended_ms)


def lost_history_reason(head: Head, schedule: Schedule, at_ms: int) -> str | None:
    """Return `pruned` or `restored` if a run at this time may have left no record, else None.

    A restore does not count for webhooks, which are safe to send again.
    """
    if is_pruned(schedule, at_ms):
        return PRUNED
    return RESTORED if _is_before_restore(head, at_ms) and not schedule.spec.is_delivery else None


def is_pruned(schedule: Schedule, at_ms: int) -> bool:
    """Return whether retention may have deleted the record of an occurrence, also under a time that was rewound."""
    if schedule.early_until_ms(at_ms) is not None:
        return True
    return schedule.pruned_before_ms is not None and at_ms <= schedule.pruned_before_ms


def was_left_out(schedule: Schedule, at_ms: int) -> bool:
    """Return whether the last change of trigger or zone passed over an occurrence whose period nothing had served."""
    return schedule.left_out_ms is not None and schedule.left_out_ms <= at_ms <= coverage_of(schedule).retimed_ms


def counted_runs(spec: ScheduleSpec, planned_runs: int, possible_runs: int) -> int:
    """Return the count for `max_runs` after adding runs that a restore may have lost.

    The addition stops at `max_runs`, and a shadow schedule adds none.
    """
    total = planned_runs if spec.shadow else planned_runs + possible_runs
    return total if spec.max_runs is None else max(planned_runs, min(total, spec.max_runs))


def coverage_of(schedule: Schedule) -> Coverage:
    """Return when a schedule was created and last retimed, and until when earlier definitions planned it.

    Cluster version 1 kept only the time of the last edit, so that counts as retiming.
    """
    if schedule.created_ms is not None and schedule.retimed_ms is not None and schedule.served_until_ms is not None:
        return Coverage(schedule.created_ms, schedule.retimed_ms, schedule.served_until_ms)
    edited_ms = schedule.watermark_ms if schedule.defined_ms is None else schedule.defined_ms
    return Coverage(min(uuid7_ms(schedule.schedule_id) or 0, edited_ms), edited_ms, edited_ms)


def coverage_after(spec: ScheduleSpec, stored: Schedule | None, now_ms: int) -> Coverage:
    """Return when the schedule was created and last retimed, and until when earlier definitions planned it.

    The values are those after applying `spec`. Leaving shadow mode counts all time until now as already planned.
    """
    if stored is None:
        return Coverage(now_ms, now_ms, now_ms)
    before = coverage_of(stored)
    if not has_same_times(spec, stored):
        stopped_ms = min(each for each in (stored.paused_ms, stored.deleted_ms, now_ms) if each is not None)
        before = Coverage(before.created_ms, now_ms, max(before.served_until_ms, stopped_ms))
    # The scheduler that a shadow watches keeps running while the shadow is disabled.
    return before._replace(served_until_ms=now_ms) if stored.spec.shadow and not spec.shadow else before


def has_same_times(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether a definition yields the same times as the stored one, apart from exclusions and bounds.

    Reviving a deleted `every` schedule never does, because its interval restarts.
    """
    parts = spec.trigger.triggers if isinstance(spec.trigger, AnyOf) else (spec.trigger,)
    if stored.deleted_ms is not None and any(isinstance(part, Every) for part in parts):
        return False  # a revived interval has a new anchor
    return all(
        getattr(spec, key) == getattr(stored.spec, key) for key in ("trigger", "timezone", "dst_gap", "dst_fold")
    )


def _may_have_run_reason(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> str | None:
    """Return why an occurrence without a run may have run, or None if it provably did not."""
    lost = PRUNED if evidence.forgotten else lost_history_reason(head, schedule, at_ms)
    if lost is not None:
        return lost
    skip, coverage = evidence.record, coverage_of(schedule)
    if isinstance(skip, SkipRange):
        is_original = evidence.reproduced or at_ms in {skip.first_ms, skip.last_ms}
    else:
        is_original = not evidence.shifted and not coverage.created_ms < at_ms <= coverage.served_until_ms
    if not is_original and not was_left_out(schedule, at_ms):
        return EARLIER_DEFINITION
    return RESTORED if _is_before_restore(head, at_ms) else None


def _unplanned_reason(schedule: Schedule, at_ms: int) -> str:
    if was_left_out(schedule, at_ms):
        return RETIMED
    return BEFORE_CREATION if at_ms <= coverage_of(schedule).created_ms else UNPLANNED


def _is_before_restore(head: Head, at_ms: int) -> bool:
    """Return whether `at_ms` is at or before the latest restore from backup."""
    return head.restored_ms is not None and at_ms <= head.restored_ms
