"""Turns a rule's events into notifications, which are ordinary runs.

A Pending notification collects events until its first claim fixes its text. An event leaves the rule's queue in the
commit of the claim that lists it, and that commit creates the next notification for the rest.
"""

from typing import Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.runs.new_run import NewRunPlacement, notification_run, redefine_run
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, RenderedNotification
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import NotificationEvent, OpResult
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.tables import payloads, queries
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.runner.checkpoint.tables.alerts.event_queue import MAX_LISTED, Entry
from fencepost.runner.checkpoint.tables.alerts.notifications import (
    TEST_SUFFIX,
    Batch,
    Draft,
    alert_id,
    batch_of,
    count_pending,
    decode_events,
    draft_of,
    has_alerted,
    is_alert,
)
from fencepost.runner.checkpoint.tables.alerts.open_alerts import LOG
from fencepost.runner.checkpoint.tables.schema import Lane, pending_in
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import CONDITION, OnEvents
from fencepost.worker.protocol import CommandTarget, Target, WebhookTarget
from fencepost.worker.protocol.frozen_target import digest_of, target_bytes

MIN_INTERVAL_MS: Final = 30_000
"""Minimum interval between a rule's notifications. Events in between are batched."""
URGENT_INTERVAL_MS: Final = 2_000
"""The interval while conditions are left over. Chat services limit the rate of messages."""
MAX_PENDING_ALERTS: Final = 20
"""While this many notifications of a PagerDuty rule wait, the one-off jobs of a task share an alert."""
ALERT_SPACING_MS: Final = 750
"""Between the further alerts of such a rule. PagerDuty accepts about 120 events a minute per integration key."""
MAX_SPACED_ALERTS: Final = 10_000
"""Bounds the cost of counting them."""

_WRITE: Final = (
    "INSERT OR REPLACE INTO notices (schedule_id, run_id, count, news, quiet_until_ms) VALUES (?, ?, ?, ?, ?)"
)

_LATEST_FIRST: Final = "ORDER BY not_before_ms DESC, run_id LIMIT 100"
_WAITING: Final = f"SELECT run_id FROM runs WHERE schedule_id = ? AND state = 'Pending' {_LATEST_FIRST}"  # noqa: S608 -- constants only
_ALL_WAITING: Final = f"SELECT run_id FROM runs {pending_in(Lane.NOTIFICATION)} {_LATEST_FIRST}"  # noqa: S608 -- the same

_encoder = msgspec.msgpack.Encoder()


def notify_rule(commit: Commit, rule: Schedule, event: NotificationEvent, task: str | None = None) -> None:
    """Add an event to a rule's next notification. `task` is that of a one-off job."""
    assert isinstance(rule.spec.trigger, OnEvents)
    if rule.spec.trigger.service == "pagerduty":
        _notify_pagerduty(commit, rule, Entry(event, task))
    elif commit.has(Feature.QUEUED_EVENTS):
        _enqueue(commit, rule, Entry(event, task))
    else:
        _add_to_batch_v1(commit, rule, event)


def _notify_pagerduty(commit: Commit, rule: Schedule, entry: Entry) -> None:
    """Give an event a notification of its own, unless a flood of one-off jobs would then hold up other pages."""
    may_fold = entry.task is not None and commit.has(Feature.QUEUED_EVENTS)
    if not may_fold or count_pending(commit.tables, rule.schedule_id, MAX_PENDING_ALERTS) < MAX_PENDING_ALERTS:
        _queue_alert(commit, rule, entry.event)
    elif entry.event.kind != "recovered":
        _enqueue(commit, rule, entry)
    elif has_alerted(commit.tables, rule.schedule_id, entry.event):  # otherwise there is nothing to resolve
        _queue_alert(commit, rule, entry.event)


def _enqueue(commit: Commit, rule: Schedule, entry: Entry) -> None:
    """Add an entry to a rule's queue, and make sure that a Pending notification will take it."""
    assert isinstance(rule.spec.trigger, OnEvents)
    batch = batch_of(commit.tables, rule.schedule_id)
    if batch is None or not _is_collecting(commit, batch):
        # Whatever is queued belongs to a notification that expired or was cancelled.
        discard_events(commit, rule.schedule_id, keeps_conditions=True)
        event_queue.add(commit.tables, rule.schedule_id, entry, folds=False)
        _open_batch(commit, rule, entry.event, _next_start_ms(commit, batch))
        return
    # A program that reads structured events gets each one while they fit in a notification.
    lists_each = rule.spec.trigger.body == "events" and batch.count < MAX_LISTED
    # Two pages with one key can name different work.
    folds = not lists_each and entry.event.kind != CONDITION
    event_queue.add(commit.tables, rule.schedule_id, entry, folds=folds)
    if not batch.news:  # a batch from before the upgrade is sent as it is
        commit.tables.execute("UPDATE notices SET count = count + 1 WHERE schedule_id = ?", (rule.schedule_id,))


def discard_events(commit: Commit, rule_id: str, *, keeps_conditions: bool) -> None:
    is_gradual = commit.has(Feature.GRADUAL_DISCARDS)
    event_queue.discard(commit.tables, rule_id, keeps_conditions=keeps_conditions, is_gradual=is_gradual)


def _add_to_batch_v1(commit: Commit, rule: Schedule, event: NotificationEvent) -> None:
    """Batch an event as cluster versions 1 to 5 do, which only count those after `MAX_LISTED`."""
    batch = batch_of(commit.tables, rule.schedule_id)
    if batch is not None and _is_collecting(commit, batch):
        encoded = batch.news if batch.count >= MAX_LISTED else _encoder.encode([*decode_events(batch.news), event])
        commit.tables.execute(_WRITE, (rule.schedule_id, batch.run_id, batch.count + 1, encoded, batch.quiet_until_ms))
        return
    start_ms = _next_start_ms(commit, batch)
    run = _new_notification(commit, rule, event, start_ms)
    commit.cache.insert_run(run)
    commit.tables.execute(_WRITE, (rule.schedule_id, run.run_id, 1, _encoder.encode([event]), start_ms))


def _is_collecting(commit: Commit, batch: Batch) -> bool:
    run = None if batch.run_id is None else commit.cache.run(batch.run_id)
    return run is not None and run.ended_ms is None


def _next_start_ms(commit: Commit, batch: Batch | None) -> int:
    return commit.now_ms if batch is None else max(commit.now_ms, batch.quiet_until_ms)


def _open_batch(commit: Commit, rule: Schedule, first: NotificationEvent, start_ms: int) -> None:
    """Create the notification that will list the first entries of a rule's queue."""
    run = _new_notification(commit, rule, first, start_ms)
    commit.cache.insert_run(run)
    waiting = event_queue.count_waiting(commit.tables, rule.schedule_id)
    commit.tables.execute(_WRITE, (rule.schedule_id, run.run_id, waiting, b"", start_ms))


def reopen_batch(commit: Commit, rule: Schedule) -> None:
    """Pass a rule's queued events to a new notification, which has the rule's present definition and is due now."""
    if waiting := event_queue.first_entries(commit.tables, rule.schedule_id):
        _open_batch(commit, rule, waiting[0].event, commit.now_ms)


def _close_batch(commit: Commit, rule: Schedule) -> None:
    """Start a rule's quiet interval, and carry what is still queued to a new notification."""
    commit.tables.execute(_WRITE, (rule.schedule_id, None, 0, b"", commit.now_ms + MIN_INTERVAL_MS))
    is_defined = rule.spec.is_rule and rule.deleted_ms is None
    if not (is_defined and rule.enabled):
        # A disabled rule's alerts stay open, so nothing would announce them again.
        discard_events(commit, rule.schedule_id, keeps_conditions=is_defined)
    if rest := event_queue.first_entries(commit.tables, rule.schedule_id):
        first = rest[0].event
        interval_ms = URGENT_INTERVAL_MS if first.kind == CONDITION else MIN_INTERVAL_MS
        _open_batch(commit, rule, first, commit.now_ms + interval_ms)


def on_notification_ended(commit: Commit, run: Run) -> None:
    """Pass on the conditions of a notification that ended before its first claim. No page has named them yet."""
    batch = batch_of(commit.tables, run.schedule_id)
    if batch is None or batch.run_id != run.run_id:
        return
    if any(each.event.kind == CONDITION for each in event_queue.first_entries(commit.tables, run.schedule_id)):
        discard_events(commit, run.schedule_id, keeps_conditions=True)
        _close_batch(commit, commit.cache.schedule_of(run))


def redirect(commit: Commit, rule: Schedule, run: Run) -> None:
    """Make a Pending webhook notification due now, with its own body and its rule's present endpoint and pool."""
    old = queries.target(commit.tables, run.digest)
    assert isinstance(old, WebhookTarget)
    assert isinstance(rule.spec.target, WebhookTarget)
    encoded = target_bytes(replace(rule.spec.target, body=old.body))
    payloads.store(commit.tables, digest_of(encoded), encoded)
    # An alert that has had no attempt keeps its place in a flood, which is spread out for the receiver's rate limit.
    due_ms = min(run.not_before_ms, commit.now_ms) if commit.cache.attempts(run.run_id) else run.not_before_ms
    commit.cache.put_run(replace(run, not_before_ms=due_ms, revision=commit.revision))
    redefine_run(commit, run, rule, digest_of(encoded))
    commit.mark_changed(f"run:{run.run_id}")


def on_notification_retried(commit: Commit, run: Run) -> None:
    """Redirect a PagerDuty alert that was in flight when its rule was edited. Later ones of its subject wait for it."""
    if not (is_alert(run) and commit.has(Feature.REPAIRED_RULES)):
        return
    rule = commit.cache.schedule_of(run)
    is_pagerduty = isinstance(rule.spec.trigger, OnEvents) and rule.spec.trigger.service == "pagerduty"
    has_moved = (run.endpoint, run.pool) != (rule.spec.endpoint, rule.spec.pool)
    if is_pagerduty and has_moved and rule.deleted_ms is None:
        redirect(commit, rule, run)


def has_lost_its_events(commit: Commit, run: Run) -> bool:
    """Return whether a run is a notification that never got its text, and that a later one has replaced."""
    if not (run.is_notification and commit.has(Feature.QUEUED_EVENTS)):
        return False
    was_claimed = any(each.worker for each in queries.attempts(commit.tables, run.run_id))
    return not was_claimed and draft_of(commit.tables, run) is None


def end_waits(commit: Commit, rule_id: str) -> None:
    """End the quiet intervals and backoffs of a rule's notifications, or for `LOG` of all rules'.

    An open circuit breaker of their endpoints allows its next probe.
    """
    query, of_rule = (_ALL_WAITING, ()) if rule_id == LOG else (_WAITING, (rule_id,))
    for (run_id,) in commit.tables.execute(query, of_rule).fetchall():
        run = commit.cache.run(run_id)
        assert run is not None
        if run.not_before_ms > commit.now_ms:
            commit.cache.put_run(replace(run, not_before_ms=commit.now_ms, revision=commit.revision))
            commit.mark_changed(f"run:{run_id}")
        endpoint = None if run.endpoint is None else commit.cache.endpoint(run.namespace, run.endpoint)
        if endpoint is not None and (endpoint.next_probe_ms or 0) > commit.now_ms:
            commit.cache.put_endpoint(replace(endpoint, next_probe_ms=commit.now_ms))
            commit.mark_changed(f"endpoint:{run.namespace}/{run.endpoint}")


def queue_test_notification(commit: Commit, rule: Schedule) -> str:
    """Queue a test notification and return its run id. Real events never join it, because readers would ignore them."""
    event = NotificationEvent("test", rule.spec.namespace, rule.spec.name, commit.now_ms)
    if commit.has(Feature.STORED_FACTS):
        run = _new_notification(commit, rule, event, commit.now_ms, TEST_SUFFIX)
    else:
        assert isinstance(rule.spec.trigger, OnEvents)
        run = _new_notification(commit, rule, event, commit.now_ms)
        draft = Draft(event.subject, rule.spec.trigger, run.is_delivery, [Entry(event)], 1)
        run = _store_target(commit, run, _target_with_text(commit, run, _render_v1(draft)))
    commit.cache.insert_run(run)
    return run.run_id


def target_for_claim(commit: Commit, run: Run, op: ClaimOp) -> Target | OpResult | None:
    """Return the final target if this is a notification's first claim, or a denial if its text is missing or stale.

    Returns None for any other claim.
    """
    draft = draft_of(commit.tables, run) if run.is_notification else None
    if draft is None:
        return None
    rendered = op.notification if commit.has(Feature.STORED_FACTS) else _render_v1(draft)
    if rendered is UNSET or rendered.count != draft.count:
        return OpResult("denied", "stale_plan")
    return _target_with_text(commit, run, rendered)


def _render_v1(draft: Draft) -> RenderedNotification:
    """Render a notification's body and environment in the frozen wording of cluster version 1."""
    events = [each.event for each in draft.entries]
    body = legacy_text.notification_body(draft.trigger.body, draft.rule, events, draft.count)
    return RenderedNotification(draft.count, body, legacy_text.notification_env(events, draft.count))


def _target_with_text(commit: Commit, run: Run, rendered: RenderedNotification) -> Target:
    """Return the run's target with the notification as its webhook body or added to its environment."""
    target = queries.target(commit.tables, run.digest)
    if isinstance(target, WebhookTarget):
        return replace(target, body=rendered.body)
    assert isinstance(target, CommandTarget), "a rule sends webhooks or runs a command"
    return replace(target, env={**target.env, **rendered.env})


def finalize_target(commit: Commit, run: Run, target: Target, op: ClaimOp) -> Run:
    """Store a notification's final target, close its batch to later events, and return the updated, unsaved run.

    The entries that the claim lists leave the queue. An unbatched alert's draft payload is deleted.
    """
    if is_alert(run):
        commit.tables.execute("DELETE FROM payloads WHERE digest = ?", (run.digest,))
    elif not run.occurrence.endswith(TEST_SUFFIX):
        if op.notification is not UNSET and op.notification.listed is not UNSET:
            event_queue.remove_first(commit.tables, run.schedule_id, op.notification.listed)
        _close_batch(commit, commit.cache.schedule_of(run))
    return _store_target(commit, run, target)


def _store_target(commit: Commit, run: Run, target: Target) -> Run:
    """Store the target payload and return a copy of the run that refers to it. The run is not stored."""
    encoded = target_bytes(target)
    digest = digest_of(encoded)
    payloads.store(commit.tables, digest, encoded)
    return replace(run, digest=digest)


def _queue_alert(commit: Commit, rule: Schedule, event: NotificationEvent) -> None:
    """Insert and audit a notification run for this event alone.

    Until its first claim, the run's body holds the event without job output, made unique by the run ID.
    """
    assert isinstance(rule.spec.target, WebhookTarget)
    run = _new_notification(commit, rule, event, _alert_start_ms(commit, rule, event), as_alert=True)
    body = msgspec.json.encode({run.run_id: replace(event, output="")}).decode()
    commit.cache.insert_run(_store_target(commit, run, replace(rule.spec.target, body=body)))


def _alert_start_ms(commit: Commit, rule: Schedule, event: NotificationEvent) -> int:
    """Spread out a flood of other alerts, so that a condition meets neither their backlog nor the rate limit."""
    assert isinstance(rule.spec.trigger, OnEvents)
    competes = CONDITION in rule.spec.trigger.kinds and event.kind != CONDITION
    if not (competes and commit.has(Feature.QUEUED_EVENTS)):
        return commit.now_ms
    excess = count_pending(commit.tables, rule.schedule_id, MAX_SPACED_ALERTS) - MAX_PENDING_ALERTS
    return commit.now_ms + max(0, excess) * ALERT_SPACING_MS


def _new_notification(
    commit: Commit, rule: Schedule, event: NotificationEvent, start_ms: int, suffix: str = "", *, as_alert: bool = False
) -> Run:
    """Build a notification run and write its audit event. The caller inserts the run.

    The run bypasses the overlap slot and is due at `start_ms`. Its notification ID ends in `suffix`, unless
    `as_alert` selects the ID format of an unbatched notification.
    """
    fact = Fact("notification", event.kind, event.namespace or None, event.of)
    ordinal = commit.audit(Cause(commit.voter, "notice", fact=fact), to_state=f"{rule.spec.namespace}/{rule.spec.name}")
    # The generation keeps the id, and so the idempotency key, unique after a restore.
    notification_id = f"{commit.head.generation}.{commit.revision}.{ordinal}{suffix}"
    if as_alert:
        notification_id = alert_id(event, commit.head.generation, commit.revision, ordinal)
    placement = NewRunPlacement(skipped=None, holds_slot=False, concurrent=True, overlap_exempt=True, start_ms=start_ms)
    run = notification_run(commit, rule, notification_id, placement)
    commit.mark_changed(f"run:{run.run_id}")
    return run
