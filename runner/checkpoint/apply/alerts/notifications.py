"""Raises events and passes them to the rules that subscribe, in the same commit as their cause.

A rule is a schedule triggered by events. `notification_runs.py` batches them.
"""

from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final, TypedDict, Unpack

from msgspec import UNSET
from msgspec.structs import astuple, replace

from fencepost.models.common import EventType
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.apply.alerts.notification_runs import (
    end_waits,
    notify_rule,
    on_notification_ended,
    on_notification_retried,
)
from fencepost.runner.checkpoint.apply.recovery.freeze import FROZEN, overlaps_last_freeze
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import ConditionDetail, NotificationEvent, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import (
    AlertUpdate,
    ClusterTrouble,
    ConditionChanged,
    Overdue,
    WorkStranded,
)
from fencepost.runner.checkpoint.records import (
    BACKFILLED,
    Attempt,
    AttemptState,
    Endpoint,
    Run,
    RunState,
    Schedule,
    ScheduleUpdates,
    SkipRange,
)
from fencepost.runner.checkpoint.states import run as run_states
from fencepost.runner.checkpoint.states.attempt import was_attested
from fencepost.runner.checkpoint.states.endpoint import health_of
from fencepost.runner.checkpoint.states.resolution import is_resolved
from fencepost.runner.checkpoint.tables.alerts.open_alerts import (
    LOG,
    MEMBER_COLUMNS,
    event_subject,
    paged_names,
    record_daily_pages,
    stored_key,
)
from fencepost.runner.checkpoint.tables.status import open_failures
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import CONDITION, LATENESS_MS, STRANDED, After, OnEvents, ScheduleSpec
from fencepost.worker.protocol import INTERRUPTED, TaskTarget

FAILED: Final = "failed"
UNTOLD: Final = "untold"
"""The problem of a schedule that has failed, and whose next failure is notified nonetheless."""
RESOLVED: Final = "resolved"
"""The reason of a `recovered` event that a resolution caused."""
CONFIRMED: Final = "confirmed"
"""The reason of a `recovered` event for a run whose outcome was unknown, and that ended as Cancelled or Skipped."""

_KINDS: Final[dict[RunState, tuple[EventType, str | None]]] = {
    RunState.SUCCEEDED: ("succeeded", None),
    RunState.FAILED: ("failed", None),
    RunState.QUIESCED: ("failed", INTERRUPTED),
    RunState.UNKNOWN: ("unknown", None),
    RunState.CANCELLING: ("unknown", run_states.UNRESOLVED),
    RunState.SKIPPED: ("missed", run_states.MISSED_WINDOW),
}
"""The event kind of each run state, and the reason that it requires, if any."""


class ExpectColumns(TypedDict):
    """The columns that track a schedule's `expect` deadline."""

    healthy_ms: int | None
    overdue_ms: int | None


def on_run_changed(commit: Commit, run: Run, attempts: Sequence[Attempt], before: RunState) -> None:
    """Update a schedule's health after a run changes state, and notify matching rules.

    A failure is notified once until the next success. Unknown and missed runs are notified every time.
    """
    if run.is_notification and run.ended_ms is not None:
        on_notification_ended(commit, run)
    if run.is_notification and (before, run.state) == (RunState.ACTIVE, RunState.PENDING):
        on_notification_retried(commit, run)
    if _is_unreported_stop(run, attempts, before) and commit.has(Feature.PROVED_STOPS_FAIL):
        run = replace(run, reason=INTERRUPTED)
    kind = _event_kind(run)
    if kind == "succeeded":
        on_success(commit, run)
    elif kind is not None and not is_resolved(run):  # a rerun that never launched returns to its resolved result
        _mark_unhealthy(commit, commit.cache.schedule_of(run), _run_event(commit, run, attempts, kind))
    if attempts and run.state in {RunState.CANCELLED, RunState.SKIPPED} and commit.has(Feature.CONFIRMED_OUTCOMES):
        _on_outcome_confirmed(commit, run, attempts)


def _on_outcome_confirmed(commit: Commit, run: Run, attempts: Sequence[Attempt]) -> None:
    """Withdraw the problem `unknown`, if this run raised it. That is no success, so the `expect` deadline stays."""
    schedule = commit.cache.schedule_of(run)
    is_unknown = (schedule.problem or schedule.unlisted_problem) == "unknown"
    repeats_failure = any(each.n == run.reopened_after and each.state is AttemptState.FAILED for each in attempts)
    remaining = None
    if _lists_failures(commit, schedule):
        if not open_failures.remove_unknown(commit.cache.db, schedule.schedule_id, run.run_id):
            return
        if repeats_failure and not is_unknown:  # the rerun's row had replaced that of the failure
            open_failures.add(commit.cache.db, schedule.schedule_id, run.run_id, FAILED)
        remaining = open_failures.remaining_problem(commit.tables, schedule.schedule_id)
    elif repeats_failure or schedule.spec.is_rule:
        return
    if not is_unknown:
        return
    if remaining is not None:
        _keep_unhealthy(commit, schedule, remaining)
    elif schedule.enabled and schedule.spec.expect_s is not None and schedule.overdue_ms is None:
        _keep_unhealthy(commit, schedule, "overdue")
    else:
        _update_schedule(commit, schedule, problem=None, unlisted_problem=None)
        _emit_and_notify(commit, schedule, replace(_recovery_event(commit, run), reason=CONFIRMED))


def _is_unreported_stop(run: Run, attempts: Sequence[Attempt], before: RunState) -> bool:
    """Return whether a run has become Quiesced in a way that its event `unknown` has not reported, if it had one."""
    if run.state is not RunState.QUIESCED or run.cancelled:
        return False
    if before is RunState.ACTIVE:
        return True
    if run.idempotent is None:
        return False
    # A lost attempt was retried without a page. That retry has now been given up, or has reported a failure.
    was_retried = any(was_attested(attempt) for attempt in attempts if attempt.n > run.reopened_after)
    return was_retried and (before is RunState.PENDING or not was_attested(attempts[-1]))


def on_success(commit: Commit, run: Run) -> None:
    """Update the health of a successful run's schedule, and notify matching rules.

    A live success shows that the schedule works. Any other settles only its own occurrence.
    """
    schedule = commit.cache.schedule_of(run)
    remaining = None
    if schedule.problem is not None and _lists_failures(commit, schedule) and not _is_live(run, schedule):
        open_failures.remove(commit.tables, schedule.schedule_id, run.run_id)
        remaining = open_failures.remaining_problem(commit.tables, schedule.schedule_id)
    if remaining is None:
        _mark_healthy(commit, schedule, run)
    else:
        # The `expect` deadline stays too: a long backfill would otherwise postpone the page for failing live runs.
        _keep_unhealthy(commit, schedule, remaining)
    for rule in commit.cache.rules(run.namespace):
        if isinstance(rule.spec.trigger, OnEvents) and "succeeded" in rule.spec.trigger.kinds:  # few rules do
            _notify(commit, schedule, _run_event(commit, run, (), "succeeded"))
            break


def on_resolved(commit: Commit, schedule: Schedule, records: Sequence[Run | SkipRange]) -> None:
    """Update a schedule's health after the resolutions of these records were stored or removed."""
    resolved = [each for each in records if is_resolved(each)]
    for record in records:
        if not is_resolved(record):
            _restore_problem(commit, record)
    if not resolved:
        return
    schedule = commit.cache.schedule(schedule.schedule_id) or schedule
    if not _lists_failures(commit, schedule):
        _mark_healthy(commit, schedule, resolved[-1])
        return
    db, schedule_id = commit.tables, schedule.schedule_id
    was_listed = [open_failures.remove(db, schedule_id, each.run_id) for each in resolved if isinstance(each, Run)]
    _, success_ms, _ = open_failures.newest_success(db, schedule_id)
    # Closing work that a later success has left behind says nothing about the schedule's present state.
    if not any(was_listed) and max(map(_due_ms, resolved)) <= success_ms:
        return
    remaining = open_failures.remaining_problem(db, schedule_id)
    if remaining is None:
        _mark_healthy(commit, schedule, resolved[-1])
    elif schedule.problem is not None:
        _keep_unhealthy(commit, schedule, remaining)


def _restore_problem(commit: Commit, record: Run | SkipRange) -> None:
    """Raise the problem of work whose resolution was removed again, unless a later occurrence has succeeded since."""
    schedule = commit.cache.schedule(record.schedule_id)
    assert schedule is not None, "a schedule's row outlives its history"
    _, success_ms, success_ended_ms = open_failures.newest_success(commit.tables, record.schedule_id)
    is_overtaken = _due_ms(record) < success_ms
    if isinstance(record, SkipRange):
        if record.reason == run_states.MISSED_WINDOW and not is_overtaken:
            on_missed(commit, schedule, record.first_ms, record.last_ms, record.count)
        return
    if is_overtaken and (record.ended_ms or 0) < success_ended_ms:
        return
    is_interrupted = record.state is RunState.QUIESCED and not record.cancelled
    run = replace(record, reason=INTERRUPTED) if is_interrupted else record
    if (kind := _event_kind(run)) is not None:
        _mark_unhealthy(commit, schedule, _run_event(commit, run, commit.cache.attempts(run.run_id), kind))


def _due_ms(record: Run | SkipRange) -> int:
    """Return when a run, or the last occurrence of a skip range, was due."""
    return record.last_ms if isinstance(record, SkipRange) else record.scheduled_for_ms or record.triggered_ms or 0


def _lists_failures(commit: Commit, schedule: Schedule) -> bool:
    """Return whether `open_failures` applies. A job has only one run, and any delivery shows that a rule works."""
    return commit.has(Feature.LASTING_FAILURES) and not schedule.spec.is_job and not schedule.spec.is_rule


def _is_live(run: Run, schedule: Schedule) -> bool:
    """Return whether a run was triggered or planned on time, and has not been rerun or redelivered."""
    if run.backlog in BACKFILLED or run.reopened_after or run.caught_up is not None:
        return False
    # A webhook that is caught up, or redelivered after it was missed, has no such mark.
    if run.is_delivery and run.scheduled_for_ms is not None and not isinstance(schedule.spec.trigger, After):
        return run.created_ms - (run.moved_ms or run.scheduled_for_ms) <= LATENESS_MS
    return True


def _keep_unhealthy(commit: Commit, schedule: Schedule, problem: str) -> None:
    """Store the problem that remains after one occurrence was settled. The next failure is notified again."""
    stored = UNTOLD if problem == FAILED else problem
    if stored != schedule.problem:
        _update_schedule(commit, schedule, problem=stored)


def _mark_healthy(commit: Commit, schedule: Schedule, cause: Run | SkipRange) -> None:
    """Restart a schedule's `expect` deadline and clear its problem, because of a success or a resolution."""
    if schedule.overdue_ms is not None or schedule.spec.expect_s is not None:
        updates = expect_deadline(schedule.spec, commit.now_ms, enabled=schedule.enabled)
        _update_schedule(commit, schedule, **updates)
    if schedule.problem is not None or schedule.unlisted_problem is not None:
        _update_schedule(commit, schedule, problem=None, unlisted_problem=None)
        if _lists_failures(commit, schedule):
            open_failures.clear(commit.cache.db, schedule.schedule_id)
        _emit_and_notify(commit, schedule, _recovery_event(commit, cause))


def _recovery_event(commit: Commit, cause: Run | SkipRange) -> NotificationEvent:
    if isinstance(cause, Run) and cause.state is RunState.SUCCEEDED:
        return _run_event(commit, cause, (), "recovered")
    run_id = cause.run_id if isinstance(cause, Run) else None
    subject = (cause.namespace, cause.schedule)
    return NotificationEvent("recovered", *subject, commit.now_ms, run_id, _due_ms(cause), reason=RESOLVED)


def expect_deadline(spec: ScheduleSpec, healthy_ms: int, *, enabled: bool) -> ExpectColumns:
    """Return the fields `healthy_ms` and `overdue_ms`: the start and the deadline of a schedule's `expect` period.

    Both are None without `expect`. Disabled and shadow schedules have no deadline.
    """
    if spec.expect_s is None:
        return {"healthy_ms": None, "overdue_ms": None}
    return {
        "healthy_ms": healthy_ms,
        "overdue_ms": healthy_ms + spec.expect_s * 1_000 if enabled and not spec.shadow else None,
    }


def on_missed(commit: Commit, schedule: Schedule, first_ms: int, last_ms: int, count: int) -> None:
    """Mark the schedule unhealthy and notify rules of occurrences that were skipped for being too late."""
    subject, until_ms = (schedule.spec.namespace, schedule.spec.name), None if count == 1 else last_ms
    has_rules = bool(commit.cache.rules(schedule.spec.namespace))  # reading the audit log forces a flush
    reason = FROZEN if has_rules and overlaps_last_freeze(commit.tables, first_ms, last_ms) else None
    _mark_unhealthy(
        commit, schedule, NotificationEvent("missed", *subject, commit.now_ms, None, first_ms, until_ms, count, reason)
    )


def mark_overdue(commit: Commit, op: Overdue) -> OpResult:
    """If a schedule has passed its `expect` deadline, clear that, mark the schedule unhealthy and notify rules."""
    schedule = commit.cache.schedule(op.schedule_id)
    if schedule is None:
        return OpResult("refused", "no_such_schedule")
    if schedule.overdue_ms is None or commit.now_ms < schedule.overdue_ms:
        return OpResult("refused", "not_yet")
    _update_schedule(commit, schedule, overdue_ms=None)
    event = NotificationEvent(
        "overdue", schedule.spec.namespace, schedule.spec.name, commit.now_ms, planned_ms=schedule.healthy_ms
    )
    _mark_unhealthy(commit, schedule, event)
    return OpResult("done")


def on_cluster_problem(commit: Commit, op: ClusterTrouble) -> OpResult:
    """Record and notify the start or end of a cluster problem, once even across failovers."""
    if not _record_problem(commit, (op.kind, op.of), is_over=op.is_over):
        return OpResult("done", detail={"unchanged": True})
    event = NotificationEvent(op.kind, "", op.of, commit.now_ms, is_over=op.is_over)
    commit.emit(event)
    for rule in commit.cache.rules(None):
        if isinstance(rule.spec.trigger, OnEvents) and op.kind in rule.spec.trigger.kinds:
            notify_rule(commit, rule, event)
    return OpResult("done")


def on_work_stranded(commit: Commit, op: WorkStranded) -> OpResult:
    """Record and notify that a group of work cannot start, or can again, once even across failovers."""
    if not _record_problem(commit, (STRANDED, f"{op.namespace}/{op.group}"), is_over=op.is_over):
        return OpResult("done", detail={"unchanged": True})
    event = NotificationEvent(
        STRANDED,
        op.namespace,
        op.group,
        commit.now_ms,
        count=op.count,
        reason=op.group.partition("/")[0],
        is_over=op.is_over,
    )
    commit.emit(event)
    for rule in commit.cache.rules(op.namespace):
        is_duplicate = commit.has(Feature.QUEUED_EVENTS) and _has_stranded_condition(rule.spec, event)
        if _subscribes(rule.spec, event) and not is_duplicate:
            notify_rule(commit, rule, event)
    return OpResult("done")


def _has_stranded_condition(rule: ScheduleSpec, event: NotificationEvent) -> bool:
    """Return whether a rule learns of stranded work from the condition, and has not asked for the event as well."""
    assert isinstance(rule.trigger, OnEvents)
    if event.is_over and rule.trigger.service == "pagerduty":
        return False  # it may resolve an alert from before an edit or an upgrade
    return CONDITION in rule.trigger.kinds and STRANDED not in rule.trigger.kinds


def on_condition_changed(commit: Commit, op: ConditionChanged) -> OpResult:
    """Record the start or the end of a condition for one rule and notify it, once even across failovers."""
    rule = commit.cache.schedule(op.rule_id)
    if rule is not None and not (rule.spec.is_rule and rule.enabled and rule.deleted_ms is None):
        rule = None
    if rule is None and op.rule_id != LOG and not op.is_over:
        return OpResult("refused", "no_such_schedule")
    key = stored_key(op.rule_id, ConditionKey(op.name, op.namespace, op.subject))
    names = paged_names(commit.tables, key) if op.is_over else None
    if is_change := _record_alert(commit, key, op):
        event = _condition_event(op, commit.now_ms, names)
        if op.rule_id == LOG:
            commit.emit(event)
        elif rule is not None:
            notify_rule(commit, rule, event)
    if op.paged_daily:
        record_daily_pages(commit.tables, op.rule_id, op.paged_daily, commit.now_ms)
    if op.is_immediate:
        end_waits(commit, op.rule_id)
    return OpResult("done", detail={} if is_change else {"unchanged": True})


def _record_alert(commit: Commit, key: tuple[str, str], op: ConditionChanged) -> bool:
    """Store or delete an alert and its members; return whether to notify. An update without text opens no alert."""
    db = commit.tables
    if op.is_over:
        db.execute("DELETE FROM alert_members WHERE kind = ? AND of = ?", key)
    if op.is_over or op.update is UNSET:
        return _record_problem(commit, key, is_over=op.is_over)
    if op.update.is_reminder:
        _record_problem(commit, key, is_over=True)
    is_change = bool(op.text) and _record_problem(commit, key, is_over=False)
    if op.update.names is not UNSET:
        db.execute("UPDATE troubles SET names = ? WHERE kind = ? AND of = ?", (op.update.names, *key))
    if db.execute("SELECT 1 FROM troubles WHERE kind = ? AND of = ?", key).fetchone():
        insert = f"INSERT OR REPLACE INTO alert_members ({MEMBER_COLUMNS}) VALUES (?, ?, ?, ?, ?, ?, ?)"  # noqa: S608 -- constants only
        db.executemany(insert, [(*key, *astuple(each)) for each in op.update.members])
    return is_change


def _condition_event(op: ConditionChanged, now_ms: int, names: str | None) -> NotificationEvent:
    update, of = op.update or AlertUpdate(), event_subject(ConditionKey(op.name, op.namespace, op.subject))
    detail = ConditionDetail(op.severity, op.text, update.link, update.ending, names)
    event = NotificationEvent(CONDITION, op.namespace, of, now_ms, update.run_id, count=op.count, reason=op.name)
    return replace(event, is_over=op.is_over, detail=None if op.is_over and update.ending is None else detail)


def _record_problem(commit: Commit, subject: tuple[str, str], *, is_over: bool) -> bool:
    """Store or delete a lasting problem; return whether that changed anything."""
    if is_over:
        return commit.tables.execute("DELETE FROM troubles WHERE kind = ? AND of = ?", subject).rowcount > 0
    insert = "INSERT OR IGNORE INTO troubles (kind, of, since_ms) VALUES (?, ?, ?)"
    return commit.tables.execute(insert, (*subject, commit.now_ms)).rowcount > 0


def on_endpoint_state_changed(commit: Commit, endpoint: Endpoint) -> None:
    """Emit an event and notify rules that an endpoint is off or, from cluster version 2, failing or recovered."""
    event = NotificationEvent("endpoint_off", endpoint.namespace, endpoint.name, commit.now_ms)
    if not endpoint.off:
        if not commit.has(Feature.ENDPOINT_ALERTS):
            return
        kind = "endpoint_recovered" if health_of(endpoint) == "well" else "endpoint_failing"
        event = replace(event, kind=kind, run_id=endpoint.failed_run, http_status=endpoint.http_status)
    commit.emit(event)
    _notify_rules(commit, endpoint.namespace, event)


def _update_schedule(commit: Commit, schedule: Schedule, **updates: Unpack[ScheduleUpdates]) -> None:
    """Set fields of a schedule at the commit's revision, and mark it as changed."""
    commit.cache.update_schedule(schedule.schedule_id, revision=commit.revision, **updates)
    commit.mark_changed(f"schedule:{schedule.schedule_id}")


def _event_kind(run: Run) -> EventType | None:
    """Return the event for a run's state, if any. An interruption is `failed`, and an unresolved stop `unknown`."""
    kind, required_reason = _KINDS.get(run.state, (None, None))
    return kind if required_reason in {None, run.reason} else None


def _run_event(commit: Commit, run: Run, attempts: Sequence[Attempt], kind: EventType) -> NotificationEvent:
    """Build a notification event for the run; a failure includes the last attempt's status and output."""
    last = attempts[-1] if attempts else None
    at_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    outcome = (None, None, "") if last is None or kind != "failed" else (last.exit_code, last.http_status, last.tail)
    reason = FROZEN if kind == "missed" and commit.head.frozen else run.reason
    event = NotificationEvent(
        kind, run.namespace, run.schedule, commit.now_ms, run.run_id, at_ms, None, 1, reason, *outcome
    )
    if last is None or kind != "unknown":
        return event
    # Attempts store neither before `Feature.HOSTS` and cluster version 7.
    detail = None if last.worker_pod is None else ConditionDetail("", "", worker_pod=last.worker_pod)
    return replace(event, host=last.host, detail=detail)


def _mark_unhealthy(commit: Commit, schedule: Schedule, event: NotificationEvent) -> None:
    """Mark a schedule unhealthy and notify rules, except about a repeated failure. A one-off job's are all notified.

    The event is always emitted. An earlier problem stays recorded, unless the new one is a failure.
    """
    before = schedule.problem
    if _lists_failures(commit, schedule):
        if before is None:  # reviving the schedule, or a clock rewind, cleared its last problem but not the list
            open_failures.clear(commit.cache.db, schedule.schedule_id)
        if event.run_id is not None and event.kind in {FAILED, "unknown"}:
            open_failures.add(commit.cache.db, schedule.schedule_id, event.run_id, event.kind)
    is_new_problem = before is None or (event.kind == FAILED and before != FAILED)
    if is_new_problem and not schedule.spec.is_job:
        _update_schedule(commit, schedule, problem=event.kind)
    elif schedule.spec.is_job and commit.has(Feature.JOBS_RECOVER):
        _update_schedule(commit, schedule, unlisted_problem=event.kind)
    if event.kind == before == FAILED:
        commit.emit(event)
    else:
        _emit_and_notify(commit, schedule, event)


def _emit_and_notify(commit: Commit, schedule: Schedule, event: NotificationEvent) -> None:
    """Add the event to the operation's result, and queue notifications for the rules that match it."""
    commit.emit(event)
    _notify(commit, schedule, event)


def _notify(commit: Commit, schedule: Schedule, event: NotificationEvent) -> None:
    """Queue notifications of a schedule's event for matching rules, unless the schedule is itself a rule."""
    if not schedule.spec.is_rule:  # failed notifications cause no notifications
        _notify_rules(commit, schedule.spec.namespace, event, schedule.earlier_names, _job_task(schedule.spec))


def _job_task(spec: ScheduleSpec) -> str | None:
    """Return the task or `endpoint:NAME` of a one-off job, and None for a schedule."""
    if not spec.is_job:
        return None
    return spec.target.task if isinstance(spec.target, TaskTarget) else f"endpoint:{spec.endpoint}"


def _notify_rules(
    commit: Commit, namespace: str, event: NotificationEvent, former_names: Sequence[str] = (), task: str | None = None
) -> None:
    """Add the event to the notification batch of each rule in `namespace` that subscribes to it.

    A rule's pattern also matches a schedule's former names, so that a rename never silences it.
    """
    for rule in commit.cache.rules(namespace):
        if _subscribes(rule.spec, event) or any(
            _subscribes(rule.spec, replace(event, of=name)) for name in former_names
        ):
            notify_rule(commit, rule, event, task)


def _subscribes(rule: ScheduleSpec, event: NotificationEvent) -> bool:
    """Return whether a notification rule matches an event by kind and schedule pattern.

    Endpoint failure and recovery events skip rules that send to that endpoint or have `body = "events"`.
    Otherwise they match rules for `endpoint_off`, or for `failed` on all schedules. PagerDuty rules imply `recovered`.
    `failed` on all schedules implies `stranded` in the same way.
    """
    trigger = rule.trigger
    assert isinstance(trigger, OnEvents)
    kinds = {*trigger.kinds} - {CONDITION}  # `on_condition_changed` notifies of conditions
    if kinds and trigger.service == "pagerduty":
        kinds.add("recovered")
    watches_failures = FAILED in kinds and trigger.schedules == "*"
    if event.kind == STRANDED:
        is_implied = watches_failures and trigger.body != "events" and (not event.is_over or "recovered" in kinds)
        return STRANDED in kinds or is_implied
    if event.kind not in {"endpoint_failing", "endpoint_recovered"}:
        return event.kind in kinds and (event.kind == "endpoint_off" or fnmatchcase(event.of, trigger.schedules))
    if (rule.namespace, rule.endpoint) == (event.namespace, event.of):
        return False  # it could arrive only once it is no longer true
    if trigger.body == "events":
        return False  # its event types are frozen in contracts/openapi/scheduler.yaml
    watches_endpoints = "endpoint_off" in kinds or watches_failures
    return watches_endpoints and (event.kind == "endpoint_failing" or "recovered" in kinds)
