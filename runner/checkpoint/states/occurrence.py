"""Classifies a past occurrence, which is one scheduled time of one schedule, so that a backfill does not repeat it.

It never launched (`Launch.NEVER`), may have run (`POSSIBLE`) or was skipped deliberately (`DECLINED`). "Never launched"
needs proof, and a missing run is none if:

- retention may have deleted (*pruned*) the run;
- the time precedes a restore, whose backup lacks later runs;
- an earlier definition of the schedule *served* the period, and so may have done the same work at another time.

Backfill, rerun, `why`, apply and dependent schedules all decide by this module. See docs/jobs/run-work-again.md.

`tables.schedules.coverage` reads the evidence. A backfill is classified in the command that stores its runs, so a second request
finds those runs. Only `reproduced` and `shifted` need the calendar, and the leading voter computes them beforehand.
The backfill is refused if the definition has changed since, or if it names a time that planning has yet to reach.

Terms:
    skip range: consecutive skipped occurrences, stored only as their first time, last time and count.
    retimed: an edit changed the schedule's trigger, time zone or DST policy.
    upstream: the run that must succeed before a dependent schedule runs for the same time.
    shadow: a schedule that only records its occurrences, while another scheduler runs them.
    resolved: a person has stated that the work was done, or is not needed.
    rewind: cluster time was moved back, after a wrong clock had advanced it.
    backfill: an operator's request to run past occurrences. A rerun instead reopens a finished run.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.models.outstanding.resolutions import RESOLVED_DONE, RESOLVED_NOT_NEEDED
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Attempt, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import was_launched
from fencepost.runner.checkpoint.states.completion import left_work_in_flight, reported_result
from fencepost.runner.checkpoint.states.evidence import SUCCEEDED
from fencepost.runner.checkpoint.states.resolution import is_done, is_resolved
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW, TERMINAL
from fencepost.runner.ids import uuid7_ms
from fencepost.runner.schedule_spec import ScheduleSpec, counts_from_apply

HAS_RUN: Final = "has_run"
PRUNED: Final = "pruned"
RESTORED: Final = "restored"
EARLIER_DEFINITION: Final = "earlier_definition"
BEFORE_CREATION: Final = "before_definition"
UNPLANNED: Final = "unplanned"
RETIMED: Final = "retimed"
NOT_SUCCEEDED: Final = "not_succeeded"
REDEFINED: Final = "redefined"
DISABLED: Final = "disabled"
"""The upstream run succeeded while a person had paused or removed the dependant."""
UNKNOWN_TIMES: Final = "unknown_times"
"""A period in which a former calendar may have missed occurrences. Its bounds are none, and its count is an estimate."""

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
    has_predecessor: bool = False


class Evidence(Struct, frozen=True):
    """The facts about one occurrence that are not in the head or the schedule's row.

    Attributes:
        record: its run, or the skip range that spans its time.
        attempts: of that run.
        reproduced: the skip range `is_reproducible`, and the calendar yields this time and the range's ends and count.
        shifted: a neighbouring record lies at a time that the current calendar does not yield.
        forgotten: a schedule of the same name was deleted after this time, and its row has been pruned.
        upstream_succeeded: whether the work that it depends on succeeded or is resolved as done; None if it depends on none.
        from_backup: its run's result comes from a backup, so that a later rerun may be missing.
        upstream_reported_success: the run that it depends on is not Succeeded, but `finished_with_reported_success`.
        may_have_new_key: a restore followed this time, and the schedule was created or retimed after that restore. A
            lost run then had another schedule ID or time, and so another idempotency key.
        has_predecessor: the time precedes the creation or revival of a dependant whose target another schedule had.
        is_surplus: a retiming added it to a period that has had its runs; see `tables.legacy.surplus`.
        once_decides: a run at another time of its period would hold that under `once`, and so block a backfill.
        once_guards_surplus: that is also true of the runs for whose sake it is surplus.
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
    has_predecessor: bool = False
    is_surplus: bool = False
    once_decides: bool = False
    once_guards_surplus: bool = False


class Coverage(NamedTuple):
    """Which definition of a schedule was responsible for which time.

    Attributes:
        created_ms: when the schedule was first applied.
        retimed_ms: since when its current times have been in force.
        served_until_ms: earlier definitions were responsible from `created_ms` up to here.
    """

    created_ms: int
    retimed_ms: int
    served_until_ms: int


def classify(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> Verdict:
    """Return whether a past occurrence never launched, may have launched or was declined, and why.

    `at_ms` is not checked against the calendar here. The caller must pass one of the schedule's times, because any
    other time has no run either, and could be classified as never launched.
    """
    if is_resolved(evidence.record):
        return _classify_resolved(head, schedule, at_ms, evidence)
    return _classify_unresolved(head, schedule, at_ms, evidence)


def _classify_resolved(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> Verdict:
    """Forbid starting an occurrence that a person has resolved. No option of a backfill overrides that."""
    if is_done(evidence.record):
        return Verdict(Launch.POSSIBLE, RESOLVED_DONE, evidence.record, forbidden=True)
    # That the work is not needed does not show that it never launched.
    may_have_run = _classify_unresolved(head, schedule, at_ms, evidence).launch is Launch.POSSIBLE
    launch = Launch.POSSIBLE if may_have_run else Launch.DECLINED
    return Verdict(launch, RESOLVED_NOT_NEEDED, evidence.record, forbidden=True)


def _classify_unresolved(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> Verdict:
    record = evidence.record
    if isinstance(record, Run):
        return _classify_with_run(head, record, evidence)
    if record is not None and record.reason in {*DELIBERATE, UNKNOWN_TIMES}:
        return Verdict(Launch.DECLINED, record.reason, record, forbidden=True)

    lacks_upstream_success = evidence.upstream_succeeded is False  # None means that it has no upstream
    # Doubt comes before a recorded skip, which may have been backfilled in history that is now lost.
    doubt = _may_have_run_reason(head, schedule, at_ms, evidence)
    if doubt is not None:
        verdict = Verdict(Launch.POSSIBLE, doubt, record, may_have_new_key=evidence.may_have_new_key)
        verdict = replace(verdict, has_predecessor=evidence.has_predecessor)
        return _awaiting_upstream(verdict, evidence) if lacks_upstream_success else verdict
    if lacks_upstream_success:
        reason = NOT_SUCCEEDED if record is None else record.reason
        return _awaiting_upstream(Verdict(Launch.DECLINED, reason, record), evidence)
    if record is not None:
        return Verdict(Launch.NEVER, record.reason, record)
    return Verdict(Launch.NEVER, _unplanned_reason(schedule, at_ms))


def is_decided(verdict: Verdict) -> bool:
    """Return whether a dependant no longer waits for its upstream run: it has run or skipped this time, or may have."""
    if verdict.launch is Launch.POSSIBLE:
        return True
    return verdict.record is not None and verdict.reason != NOT_SUCCEEDED


def _awaiting_upstream(verdict: Verdict, evidence: Evidence) -> Verdict:
    """Forbid the backfill of an occurrence whose upstream has not succeeded, which would bypass the dependency."""
    return replace(verdict, forbidden=True, upstream_reported_success=evidence.upstream_reported_success)


def _classify_with_run(head: Head, run: Run, evidence: Evidence) -> Verdict:
    """Classify an occurrence by its run. If that comes from a backup, it may have been rerun since."""
    verdict = classify_run(head, run, evidence.attempts)
    if not evidence.from_backup:
        return verdict
    # `classify_run` detects a restore by comparing times, but a rewind can leave a Skipped run dated after its restore.
    # Rows from before cluster version 5, which have no `created_revision`, keep the verdict that those versions gave.
    if verdict.launch is Launch.NEVER and run.created_revision is not None:
        verdict = replace(verdict, launch=Launch.POSSIBLE, reason=RESTORED)
    return replace(verdict, from_backup=True)


def classify_run(head: Head, run: Run, attempts: Sequence[Attempt]) -> Verdict:
    """Return whether a run never launched, may have or was declined. An unfinished run counts as launched.

    Unlike `classify`, it needs no schedule, so it also serves to check other schedules' runs of the same work.
    """
    if is_done(run):
        return Verdict(Launch.POSSIBLE, RESOLVED_DONE, run, forbidden=True)
    # A backfill is forced because the occurrence may have run before. That stays true if the new run never launches.
    was_forced = run.backlog == "forced"
    if run.state is RunState.SKIPPED:
        # Skipped means that no recorded attempt launched. Only a triggered run has no scheduled time.
        if _is_before_restore(head, run.moved_ms or run.scheduled_for_ms or run.created_ms):
            return Verdict(Launch.POSSIBLE, RESTORED, run)  # it may have been backfilled after the backup
        if not was_forced:
            return Verdict(Launch.NEVER, run.reason or MISSED_WINDOW, run)
    # Any other run is closed to a backfill. Only a rerun, which checks its attempts, can repeat it.
    if run.state is RunState.CANCELLED:
        may_lack_attempts = was_forced or _is_before_restore(head, run.created_ms)
        has_launch = any(was_launched(attempt) for attempt in attempts)
        if not has_launch and not may_lack_attempts:
            return Verdict(Launch.DECLINED, HAS_RUN, run, forbidden=True)
    return Verdict(Launch.POSSIBLE, HAS_RUN, run, forbidden=True)


def finished_with_reported_success(run: Run, attempts: Sequence[Attempt]) -> bool:
    """Return whether a run is finished and its latest launch reported success, even after a timeout or attestation.

    This lets an operator force the run's dependants. Unlike `completion.may_be_complete`, it therefore errs toward
    False. `attempts` must be oldest first.
    """
    if run.state not in TERMINAL:
        return False
    launched = [attempt for attempt in attempts if was_launched(attempt)]
    if not launched:
        return False
    latest = launched[-1]
    if left_work_in_flight(latest):
        return False  # the task gave up; that is stored as a success only to guard against a rerun
    return reported_result(latest) == SUCCEEDED


def may_backfill(verdict: Verdict, schedule: Schedule, version: int, *, include_skipped: bool, force: bool) -> bool:
    """Return whether a backfill with these options runs an occurrence, by the rules of a cluster version.

    From cluster version 5, `force` is not enough for work that is known to be running or to have succeeded.
    `apply.rerun.backfill` checks that afterwards, except for webhooks.
    """
    if verdict.forbidden:
        # The one exception: the upstream run is not Succeeded, but its work reported success.
        # `classify` sets that flag only for an occurrence without a run, so it cannot reopen one that launched.
        can_be_forced = verdict.upstream_reported_success and Feature.DEPENDANTS_FOLLOW.is_in(version)
        return force and can_be_forced
    if verdict.launch is Launch.NEVER:
        if verdict.reason == RETIMED:
            return True  # no policy skipped it, although required work has a record of it
        # Running it repeats nothing. But a recorded skip was a policy's decision, which the operator must ask to undo.
        is_gap = was_left_by_pause(verdict) and Feature.RECORDED_DEPENDANTS.is_in(version)
        return verdict.record is None or is_gap or include_skipped
    # Only `POSSIBLE` remains, because every `DECLINED` verdict is forbidden.
    if force:
        return True  # it may have run, and the operator accepts that
    # A webhook that a restore lost is safe to send again, but only under the idempotency key that its receiver knows.
    if verdict.may_have_new_key and Feature.RESTORED_WEBHOOK_KEYS.is_in(version):
        return False
    was_lost_in_restore = verdict.reason == RESTORED and verdict.record is None
    return schedule.spec.is_delivery and was_lost_in_restore


def was_left_by_pause(verdict: Verdict) -> bool:
    """Return whether a dependent occurrence is skipped only because the dependant was stopped when it became due.

    That includes a `not_succeeded` skip whose upstream run has succeeded since, which a running dependant replaces.
    """
    return verdict.launch is Launch.NEVER and verdict.reason in {DISABLED, NOT_SUCCEEDED}


def is_reproducible(schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a skip range's times can be recomputed: the schedule still has the timing of its start.

    Matching ends and count are not enough, because another calendar may share those, yet differ inside.
    Callers treat the recomputed times as never launched, so a wrong True could repeat work.
    """
    coverage = coverage_of(schedule)
    was_never_retimed = coverage.retimed_ms == coverage.created_ms
    return was_never_retimed or skip.first_ms > known_since_ms(schedule)


def known_since_ms(schedule: Schedule) -> int:
    """Return the time after which a schedule's calendar has the occurrences that it really had."""
    return coverage_of(schedule).retimed_ms if schedule.splice is None else schedule.splice.since_ms


def predates_restore(head: Head, run: Run) -> bool:
    """Return whether a run finished before the latest restore, so that a later rerun of it may have been lost.

    This is the rule of cluster versions 2 to 4. It compares times, which a rewind invalidates, so later versions use
    `tables.schedules.coverage.is_from_backup`, which falls back on this only if the restore's revision is not recorded.
    """
    return run.ended_ms is not None and _is_before_restore(head, run.ended_ms)


def is_inherited(skip: SkipRange) -> bool:
    """Return whether a dependant's skip copies a skip of its upstream, which had no run to wait for."""
    return skip.reason == NOT_SUCCEEDED and skip.blocked_by is None


def lost_history_reason(
    head: Head, schedule: Schedule, at_ms: int, skip: SkipRange | None = None, moved_ms: int | None = None
) -> str | None:
    """Return `pruned` or `restored` if a run at this time may have left no record, else None.

    A dependent schedule skips such a time instead of running it. A backfill also needs `_may_have_run_reason`.

    Args:
        skip: the range that holds the time, if any.
        moved_ms: when it first fell due under `shift`, if that is known.
    """
    # A backfill would have taken the occurrence out of a range that retention had to keep.
    is_still_recorded = skip is not None and skip.outlives_pruning
    if is_pruned(schedule, at_ms) and not is_still_recorded:
        return PRUNED
    if schedule.moves is not None and skip is not None and skip.reason == PRUNED:
        return PRUNED  # after a rewind, only the skip shows that
    if schedule.spec.is_delivery:
        return None  # webhooks are delivered at least once, so one that a restore lost is sent again
    return RESTORED if is_lost_to_restore(head, schedule, at_ms, moved_ms) else None


def is_lost_to_restore(head: Head, schedule: Schedule, at_ms: int, moved_ms: int | None = None) -> bool:
    """Return whether an occurrence may have fallen due by the latest restore. `shift` can move one across it."""
    if head.restored_ms is None:
        return False
    is_due_before = _is_before_restore(head, moved_ms or at_ms) and at_ms not in schedule.move_state.waited
    return is_due_before or at_ms <= schedule.move_state.lost_until_ms


def is_pruned(schedule: Schedule, at_ms: int) -> bool:
    """Return whether retention may have deleted the record of an occurrence.

    The command that deletes records also advances `pruned_before_ms`, so a deleted run is not taken for a missed one.
    """
    # The time was planned early, under a wrong clock. Its run may have been pruned before the rewind, which
    # `pruned_before_ms` no longer shows.
    if schedule.early_until_ms(at_ms) is not None:
        return True
    return schedule.pruned_before_ms is not None and at_ms <= schedule.pruned_before_ms


def was_left_out(schedule: Schedule, at_ms: int) -> bool:
    """Return whether the last retiming passed over an occurrence whose period no definition had served.

    For example, a daily job is moved at noon from 18:00 to 06:00. Neither time runs that day.
    The edit sets `left_out_ms` only if that gap is certain. A later retiming keeps it only with a cutover.
    """
    if schedule.left_out_ms is None:
        return False
    if schedule.former_times is not None:  # `retimed_ms` no longer shows where the gap ended
        return at_ms == schedule.left_out_ms
    return schedule.left_out_ms <= at_ms <= coverage_of(schedule).retimed_ms


def counted_runs(spec: ScheduleSpec, planned_runs: int, possible_runs: int) -> int:
    """Return the count for `max_runs` after adding the runs that a restore may have lost.

    Without them, a restored schedule could run more often than its limit.
    """
    if spec.shadow:
        return planned_runs  # it launches nothing, so no run was lost
    total = planned_runs + possible_runs
    if spec.max_runs is None:
        return total
    # The schedule would have stopped at its limit. A count that is already above a lowered limit must not shrink.
    capped = min(total, spec.max_runs)
    return max(planned_runs, capped)


def coverage_of(schedule: Schedule) -> Coverage:
    """Return when a schedule was created and last retimed, and until when earlier definitions served it."""
    if schedule.created_ms is not None and schedule.retimed_ms is not None and schedule.served_until_ms is not None:
        return Coverage(schedule.created_ms, schedule.retimed_ms, schedule.served_until_ms)
    # Cluster version 1 kept only the time of the last edit, or else how far planning had got (the watermark). Treating
    # that as a retiming errs toward "may have run".
    edited_ms = schedule.watermark_ms if schedule.defined_ms is None else schedule.defined_ms
    # An ID without a timestamp gives 0, so that all earlier times count as served.
    id_created_ms = uuid7_ms(schedule.schedule_id) or 0
    return Coverage(created_ms=min(id_created_ms, edited_ms), retimed_ms=edited_ms, served_until_ms=edited_ms)


def coverage_after(
    spec: ScheduleSpec, stored: Schedule | None, now_ms: int, *, has_recorded_pause: bool = False
) -> Coverage:
    """Return a schedule's coverage once `spec` has replaced the `stored` definition, if it had one.

    It is stored with the definition. A backfill needs `force` for unrecorded times in the served period, unless they
    were left out, so a `served_until_ms` that is too early could repeat work.

    Args:
        has_recorded_pause: the stored definition is a stopped dependant with skips for the time since it stopped.
    """
    if stored is None:
        return Coverage(created_ms=now_ms, retimed_ms=now_ms, served_until_ms=now_ms)
    coverage = coverage_of(stored)
    if not has_same_times(spec, stored):
        # The old definition planned nothing while it was paused or deleted, so that period stays open to a backfill.
        stop_times_ms = (stored.paused_ms, stored.deleted_ms, now_ms)
        stopped_ms = min(at_ms for at_ms in stop_times_ms if at_ms is not None)
        if has_recorded_pause:
            stopped_ms = now_ms  # or a backfill would run those days twice, at the old times and at the new
        served_until_ms = max(coverage.served_until_ms, stopped_ms)
        coverage = coverage._replace(retimed_ms=now_ms, served_until_ms=served_until_ms)
    if stored.spec.shadow and not spec.shadow:
        # The other scheduler ran the job until now, even while the shadow was paused.
        coverage = coverage._replace(served_until_ms=now_ms)
    return coverage


def has_same_times(spec: ScheduleSpec, stored: Schedule) -> bool:
    """Return whether a definition yields the same times as the stored one.

    Exclusions and bounds are ignored: they remove occurrences, but never move one to a time that has no record.
    """
    if stored.deleted_ms is not None and counts_from_apply(spec.trigger):
        return False  # reviving a deleted schedule restarts its interval, which shifts every time
    return (
        spec.trigger == stored.spec.trigger
        and spec.timezone == stored.spec.timezone
        and spec.dst_gap == stored.spec.dst_gap
        and spec.dst_fold == stored.spec.dst_fold
    )


def _may_have_run_reason(head: Head, schedule: Schedule, at_ms: int, evidence: Evidence) -> str | None:
    """Return why an occurrence without a run may have run, or None if it provably did not."""
    if evidence.forgotten:
        return PRUNED  # a deleted schedule of the same name may have run it
    skip = evidence.record if isinstance(evidence.record, SkipRange) else None
    lost_reason = lost_history_reason(head, schedule, at_ms, skip)
    if lost_reason is not None:
        return lost_reason
    if evidence.has_predecessor:
        return EARLIER_DEFINITION  # the other schedule may have done this work, at its own time and under its own key
    if evidence.is_surplus and not evidence.once_guards_surplus:
        return EARLIER_DEFINITION  # even if a pause or an outage kept it from being recorded as such
    if _may_be_served_earlier(schedule, at_ms, evidence):
        return EARLIER_DEFINITION
    # Only a webhook gets here with a time before a restore. This check is last because `may_backfill` sends a
    # `restored` webhook without `force`, which would be wrong if one of the reasons above applied too.
    return RESTORED if is_lost_to_restore(head, schedule, at_ms) else None


def _may_be_served_earlier(schedule: Schedule, at_ms: int, evidence: Evidence) -> bool:
    """Return whether an earlier definition may have done this occurrence's work at another time.

    For example, after a daily job moves from 02:00 to 03:00, no past day has a run at 03:00, although each one ran.
    """
    if was_left_out(schedule, at_ms):
        return False
    record = evidence.record
    if isinstance(record, SkipRange):
        if record.reason == EARLIER_DEFINITION:
            # The schedule that it was skipped for may have left no other trace.
            return not evidence.once_guards_surplus
        if record.reason == RETIMED:
            # The gap was not certain, or a later retiming may have served its period.
            return not evidence.once_decides
        # A range names only its ends. A time between them is known to be skipped only if the calendar yields the range.
        was_skipped = evidence.reproduced or at_ms in {record.first_ms, record.last_ms}
        return not was_skipped
    if evidence.shifted:
        return True  # the neighbouring record may be this occurrence, at its former time
    coverage = coverage_of(schedule)
    return coverage.created_ms < at_ms <= coverage.served_until_ms


def _unplanned_reason(schedule: Schedule, at_ms: int) -> str:
    """Return why an occurrence has no record. The caller has established that it never launched.

    The reason is only reported: `may_backfill` treats all three alike.
    """
    if was_left_out(schedule, at_ms):
        return RETIMED
    if at_ms <= coverage_of(schedule).created_ms:
        return BEFORE_CREATION
    return UNPLANNED  # for example, the schedule was paused


def _is_before_restore(head: Head, at_ms: int) -> bool:
    """Return whether `at_ms` is at or before the latest restore.

    Times before the backup count too, because they may have been backfilled or rerun after it was taken.
    Later times count as never lost. That rests on the failure model: at a restore, every old voter is stopped for good,
    and the host's clock is not behind the lost cluster's time. A rewind to before the restore breaks that too.
    """
    return head.restored_ms is not None and at_ms <= head.restored_ms
