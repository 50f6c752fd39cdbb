"""Moves a notification rule's waiting notifications and open alerts to its new destination.

A run keeps the definition under which it was created. For a notification, that may be the broken endpoint or pool that
an edit has just replaced, and later events would wait behind it until it expires.
"""

from typing import Final

from fencepost.runner.checkpoint.apply.alerts import notification_runs
from fencepost.runner.checkpoint.apply.runs.overlap import skip_if_pending
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.alerts.notifications import batch_of, draft_of, is_alert
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import OnEvents, ScheduleSpec

MAX_MOVED: Final = 1_000
"""Notifications per edit. Only a flood of PagerDuty alerts leaves more, and those hold up no other subject."""
_WAITING: Final = "SELECT run_id FROM runs WHERE schedule_id = ? AND state = 'Pending' ORDER BY run_id LIMIT ?"


def on_rule_edited(commit: Commit, before: Schedule, principal: str) -> None:
    """Follow the stored edit of a rule, if it changed where or in which format notifications are sent."""
    if not commit.has(Feature.REPAIRED_RULES):
        return
    rule = commit.cache.schedule(before.schedule_id)
    assert rule is not None, "it was stored a moment ago"
    keeps_format = _format_of(rule.spec) == _format_of(before.spec)
    if keeps_format and (rule.digest, rule.spec.pool) == (before.digest, before.spec.pool):
        return
    open_alerts.mark_for_resend(commit.tables, rule.schedule_id)
    batch = batch_of(commit.tables, rule.schedule_id)
    collecting = None if batch is None or batch.news else batch.run_id
    waiting = [run_id for (run_id,) in commit.tables.execute(_WAITING, (rule.schedule_id, MAX_MOVED))]
    cause = Cause(principal, "displace")
    if collecting is not None and _is_unfinished(commit, collecting):
        # The queue passes to the new notification first, or it would be discarded with the old one.
        notification_runs.reopen_batch(commit, rule)
        skip_if_pending(commit, collecting, cause)
    for run_id in waiting:
        if run_id != collecting:
            _move(commit, rule, run_id, cause, keeps_format=keeps_format)


def on_endpoint_moved(commit: Commit, namespace: str, name: str) -> None:
    """Send open alerts again to an endpoint with a new URL. Waiting notifications get that URL with their next claim."""
    if commit.has(Feature.REPAIRED_RULES):
        for rule_id in open_alerts.rules_of_endpoint(commit.tables, namespace, name):
            open_alerts.mark_for_resend(commit.tables, rule_id)


def _format_of(rule: ScheduleSpec) -> tuple[object, ...]:
    """Return the settings that decide whether one rule can send the text that was rendered for another."""
    assert isinstance(rule.trigger, OnEvents)
    return rule.is_delivery, rule.trigger.body, rule.trigger.service


def _is_unfinished(commit: Commit, run_id: str) -> bool:
    run = commit.cache.run(run_id)
    return run is not None and run.ended_ms is None


def _move(commit: Commit, rule: Schedule, run_id: str, cause: Cause, *, keeps_format: bool) -> None:
    """Move a Pending notification whose events are not in the rule's queue."""
    run = commit.cache.run(run_id)
    assert run is not None, "it was listed a moment ago"
    draft = draft_of(commit.tables, run)
    has_own_body = run.is_delivery and (draft is None or is_alert(run))
    if has_own_body and keeps_format:
        notification_runs.redirect(commit, rule, run)
    elif draft is not None:
        skip_if_pending(commit, run_id, cause)
        for entry in draft.entries:
            if entry.event.kind != "test":  # whoever asked for it was testing the old definition
                notification_runs.notify_rule(commit, rule, entry.event)
    # Otherwise only its text is left, which the new target cannot read. It is still tried at the old one.
