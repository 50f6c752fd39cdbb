"""Notifications are queued in the commit that records their event, once, and are batched."""

import json

import pytest
from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, CloseOp, LoseOp, RenderedNotification
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble, Delete, Overdue, Prune, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import drafts
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.management.api.webhooks import webhook_routes
from fencepost.runner.owner.proposer import BatchItem
from fencepost.runner.owner.retention import scan_expired
from fencepost.runner.owner.turn import with_notifications
from fencepost.worker.protocol import CommandTarget, Finish
from tests.support import rows
from tests.support.checkpoint import HOUR_MS, CheckpointDriver, spec, webhook_checkpoint
from tests.support.history import read_history
from tests.support.management import TENANT

RULE_ID = "0190a0a0-0000-7000-8000-0000000000cc"


def checkpoint_with_rule(*kinds: schedule_spec.EventType, **changes: object) -> CheckpointDriver:
    return webhook_checkpoint(spec(), rows.rule("on-call", *kinds, **changes))


def notices(driver: CheckpointDriver) -> list[Run]:
    found = read_history(driver.db, schedule_id=RULE_ID, limit=100)
    return [run for run in reversed(found) if isinstance(run, Run)]


def sent(driver: CheckpointDriver, run: Run) -> dict[str, object]:
    """Have a notice claimed and taken by its endpoint; return what it said."""
    driver.now_ms = max(driver.now_ms, driver.run(run.run_id).not_before_ms)
    assert driver.claim(run.run_id).kind == "claimed"
    assert driver.admit(run.run_id, reservation=run.run_id).kind == "granted"
    driver.report(
        Finish, run.run_id, succeeded=True, reason=None, exit_code=None, http_status=200, ended_ms=driver.now_ms
    )
    target = queries.target(driver.db, driver.run(run.run_id).digest)
    payload = json.loads(target.body)  # type: ignore[union-attr]  # a rule's target is a webhook
    assert isinstance(payload, dict)
    return payload


def ended(driver: CheckpointDriver, due_ms: int, *, succeeded: bool) -> str:
    run_id = driver.admitted(due_ms)
    driver.finish(run_id, succeeded=succeeded)
    return run_id


def test_a_failure_is_notified_once_until_recovery() -> None:
    driver = checkpoint_with_rule()
    first = ended(driver, 1_000, succeeded=False)
    (notice,) = notices(driver)
    assert sent(driver, notice) == {
        "text": f"demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z. See `fencepost show {first}`."
    }
    ended(driver, 60_000, succeeded=False)
    ended(driver, 120_000, succeeded=False)
    assert len(notices(driver)) == 1, "a repeated failure is not notified"
    ended(driver, 180_000, succeeded=True)
    ended(driver, 240_000, succeeded=True)
    _, recovered = notices(driver)
    assert sent(driver, recovered) == {
        "text": "demo/tick recovered: the run scheduled for 1970-01-01T00:03:00Z succeeded."
    }
    ended(driver, 300_000, succeeded=False)
    assert len(notices(driver)) == 3


def test_a_timeout_is_notified_as_a_timeout_not_as_its_signal() -> None:
    driver = checkpoint_with_rule()
    driver.finish(driver.admitted(1_000), succeeded=False, reason="timeout", exit_code=-9)
    (notice,) = notices(driver)
    assert str(sent(driver, notice)["text"]).startswith("demo/tick failed (timeout): run scheduled for ")


def test_an_unknown_outcome_notification_suggests_a_command() -> None:
    driver = checkpoint_with_rule()
    run_id = driver.admitted(1_000)
    driver.lose(run_id)
    (notice,) = notices(driver)
    text = str(sent(driver, notice)["text"])
    assert "demo/tick has an unknown outcome (worker out of contact)" in text
    assert f"fencepost show {run_id}" in text


def test_missed_occurrences_are_notified_with_their_count() -> None:
    driver = checkpoint_with_rule()
    driver.now_ms = 10 * HOUR_MS
    driver.materialise(missed=(schedule_spec.Missed(1_000, 5_000, 5, "missed_window"),))
    (notice,) = notices(driver)
    assert "missed 5 runs from 1970-01-01T00:00:01Z to 1970-01-01T00:00:05Z" in str(sent(driver, notice)["text"])


def set_frozen(driver: CheckpointDriver, at_ms: int, *, frozen: bool) -> None:
    driver.now_ms = at_ms
    assert driver.do(SetFrozen(driver.operation(), frozen)).kind == "done"


@pytest.mark.parametrize(
    ("first_ms", "last_ms", "why"),
    [
        (1_000, 19_000, "the catch-up policy did not allow a late start. See `fencepost why demo/tick`"),
        (20_000, 20_000, "the cluster was frozen"),
        (10_000, 50_000, "the cluster was frozen"),
        (40_000, 50_000, "the cluster was frozen"),
        (41_000, 50_000, "the catch-up policy did not allow a late start. See `fencepost why demo/tick`"),
    ],
)
def test_occurrences_missed_in_a_freeze_cite_the_freeze(first_ms: int, last_ms: int, why: str) -> None:
    driver = checkpoint_with_rule("missed")
    set_frozen(driver, 20_000, frozen=True)
    set_frozen(driver, 40_000, frozen=False)
    driver.now_ms = 60_000
    count = 1 if first_ms == last_ms else 2
    driver.materialise(missed=(schedule_spec.Missed(first_ms, last_ms, count, "missed_window"),))
    (notice,) = notices(driver)
    assert str(sent(driver, notice)["text"]).endswith(f": {why}.")


def test_a_run_whose_window_closes_in_a_freeze_cites_the_freeze() -> None:
    driver = checkpoint_with_rule("missed", body="events")
    run_id = driver.create_run(1_000)
    set_frozen(driver, 2_000, frozen=True)
    driver.now_ms = driver.run(run_id).start_deadline_ms
    assert driver.do(CloseOp(run_id)).kind == "done"
    set_frozen(driver, driver.now_ms + 1, frozen=False)
    (notice,) = notices(driver)
    (event,) = sent(driver, notice)["events"]  # type: ignore[misc]  # a list
    assert event["reason"] == "frozen"
    assert event["text"] == "demo/tick missed its run at 1970-01-01T00:00:01Z: the cluster was frozen."


def test_events_join_a_pending_notification_until_it_is_claimed() -> None:
    driver = checkpoint_with_rule("succeeded", body="events")
    for n in range(1, 31):
        ended(driver, n * 10, succeeded=True)
    (first,) = notices(driver)
    payload = sent(driver, first)
    assert payload["notice"] == "demo/on-call"
    assert payload["count"] == 30
    events = payload["events"]
    assert isinstance(events, list)
    assert len(events) == 20
    assert events[0]["type"] == "schedule.run.succeeded"
    frozen = driver.run(first.run_id).digest
    ended(driver, 400, succeeded=True)
    _, second = notices(driver)
    assert driver.run(first.run_id).digest == frozen, "a claimed notification's body does not change"
    assert second.not_before_ms >= 30_000, "the next notification waits 30 seconds"
    assert queries.run(driver.db, first.run_id) != queries.run(driver.db, second.run_id)


def test_a_rule_gets_only_its_subscribed_events() -> None:
    driver = checkpoint_with_rule("failed", schedules="backup-*")
    ended(driver, 1_000, succeeded=False)
    assert notices(driver) == []
    other = rows.rule("others", "failed", namespace="elsewhere", schedule_id="0190a0a0-0000-7000-8000-0000000000dd")
    driver.apply(other, endpoints=(rows.endpoint(namespace="elsewhere"),))
    ended(driver, 60_000, succeeded=False)
    assert read_history(driver.db, schedule_id=other.schedule_id, limit=9) == []


def test_a_new_rule_is_notified_when_an_already_failing_schedule_fails_again() -> None:
    driver = webhook_checkpoint(spec())
    ended(driver, 1_000, succeeded=False)
    driver.apply(rows.rule())
    ended(driver, 60_000, succeeded=False)
    assert len(notices(driver)) == 1


def test_an_undelivered_notification_marks_its_rule_without_notifying_again() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    (notice,) = notices(driver)
    driver.now_ms = notice.start_deadline_ms + 1
    assert driver.do(CloseOp(notice.run_id)).detail["state"] == "Skipped"
    assert len(notices(driver)) == 1
    rule = queries.schedule_named(driver.db, "demo", "on-call")
    assert rule is not None
    assert rule.problem == "missed"
    ended(driver, driver.now_ms + 1, succeeded=True)
    assert len(notices(driver)) == 2, "new events go into a new notification"


def test_status_reports_a_rule_with_an_undelivered_notification() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    (notice,) = notices(driver)
    assert complete(driver.db, webhook_routes.scan_undelivered_notifications(TENANT)) == []
    driver.claim(notice.run_id)
    driver.admit(notice.run_id, reservation=notice.run_id)
    driver.report(Finish, notice.run_id, succeeded=False, reason="no_answer", exit_code=None, ended_ms=driver.now_ms)
    assert [
        f"{each.namespace}/{each.name}: {each.says}"
        for each in complete(driver.db, webhook_routes.scan_undelivered_notifications(TENANT))
    ] == ["demo/on-call: 1 notification undelivered; see `fencepost deliveries`"]
    elsewhere = Principal("theo", "operator", namespaces=frozenset({"other"}))
    assert complete(driver.db, webhook_routes.scan_undelivered_notifications(elsewhere)) == []


def test_notifications_are_sent_while_the_cluster_is_frozen() -> None:
    driver = checkpoint_with_rule()
    run_id = driver.admitted(1_000)
    driver.do(SetFrozen(driver.operation(), frozen=True))
    driver.finish(run_id, succeeded=False)
    (notice,) = notices(driver)
    assert "failed" in str(sent(driver, notice)["text"])


def test_triggering_a_rule_sends_a_test() -> None:
    driver = checkpoint_with_rule()
    made = driver.do(Trigger(driver.operation(), "demo", "on-call"))
    (notice,) = notices(driver)
    assert made.detail["run_id"] == notice.run_id
    assert sent(driver, notice) == {"text": "Test notification from demo/on-call. No action is needed."}


def test_a_test_and_real_events_never_share_a_notification() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    for _ in range(2):
        driver.do(Trigger(driver.operation(), "demo", "on-call"))
    ended(driver, 2_000, succeeded=True)
    texts = [str(sent(driver, notice)["text"]) for notice in notices(driver)]
    assert len(texts) == 3
    assert "failed" in texts[0]
    assert "recovered" in texts[0]
    assert texts[1:] == ["Test notification from demo/on-call. No action is needed."] * 2


def test_a_disabled_rule_is_silent() -> None:
    driver = checkpoint_with_rule()
    driver.do(SetEnabled(driver.operation(), "demo", "on-call", enabled=False))
    ended(driver, 1_000, succeeded=False)
    assert notices(driver) == []


@pytest.mark.parametrize("status", [410])
def test_a_disabled_endpoint_is_notified_through_another_endpoint(status: int) -> None:
    gone = rows.endpoint(name="gone")
    hooked = rows.webhook("hooked", to="gone", schedule_id="0190a0a0-0000-7000-8000-0000000000ee")
    driver = webhook_checkpoint(rows.rule())
    driver.apply(hooked, endpoints=(gone,))
    driver.now_ms = 5_000
    runs = driver.materialise(1_000, 2_000, name="hooked").detail["runs"]
    for run_id in runs:
        assert driver.claim(run_id).kind == "claimed"
        driver.admit(run_id, reservation=run_id)
        driver.report(
            Finish, run_id, succeeded=False, reason="http", exit_code=None, http_status=status, ended_ms=driver.now_ms
        )
    (notice,) = notices(driver)
    assert "Endpoint demo/gone was disabled because it no longer exists" in str(sent(driver, notice)["text"])


def test_an_overdue_schedule_is_notified_once_from_its_last_success() -> None:
    driver = webhook_checkpoint(spec(expect_s=3_600), rows.rule("on-call", "overdue", "recovered"))
    schedule_id = spec().schedule_id
    ended(driver, 1_000, succeeded=True)
    driver.now_ms = 1_000 + HOUR_MS - 1
    assert driver.do(Overdue(schedule_id)).reason == "not_yet"
    assert queries.overdue_schedule_ids(driver.db, driver.now_ms, 9) == []
    driver.now_ms += 1
    assert queries.overdue_schedule_ids(driver.db, driver.now_ms, 9) == [schedule_id]
    assert driver.do(Overdue(schedule_id)).kind == "done"
    assert driver.do(Overdue(schedule_id)).reason == "not_yet", "an overdue schedule is reported only once"
    (notice,) = notices(driver)
    assert "overdue: no run has succeeded since 1970-01-01T00:00:01Z" in str(sent(driver, notice)["text"])
    ended(driver, driver.now_ms + 1, succeeded=True)
    assert len(notices(driver)) == 2, "the recovery is notified"
    assert queries.overdue_schedule_ids(driver.db, driver.now_ms + HOUR_MS, 9) == [schedule_id]


def test_a_disabled_schedule_is_never_overdue() -> None:
    driver = webhook_checkpoint(spec(expect_s=3_600))
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=False))
    assert queries.overdue_schedule_ids(driver.db, 100 * HOUR_MS, 9) == []
    driver.now_ms = 50 * HOUR_MS
    driver.do(SetEnabled(driver.operation(), "demo", "tick", enabled=True))
    assert queries.overdue_schedule_ids(driver.db, 51 * HOUR_MS - 1, 9) == []
    assert queries.overdue_schedule_ids(driver.db, 51 * HOUR_MS, 9) == [spec().schedule_id]


def test_a_cluster_problem_and_its_resolution_are_each_notified_once() -> None:
    driver = webhook_checkpoint(spec(), rows.rule("on-call", "no_worker"))
    gone = ClusterTrouble("no_worker", "reports", is_over=False)
    driver.do(gone)
    assert driver.do(gone).detail == {"unchanged": True}, "a problem that was already notified changes nothing"
    (notice,) = notices(driver)
    assert str(sent(driver, notice)["text"]).startswith("Pool reports has pending runs")
    driver.do(ClusterTrouble("voter_away", "node3", is_over=False))
    assert len(notices(driver)) == 1, "a rule gets only the event types that it lists"
    driver.now_ms += 1
    driver.do(ClusterTrouble("no_worker", "reports", is_over=True))
    _, over = notices(driver)
    assert "recovered: it has a worker" in str(sent(driver, over)["text"])


def test_a_command_rule_gets_the_event_and_output_tail_in_its_environment() -> None:
    mail = CommandTarget(argv=("sh", "-c", "mail"), env={"TO": "ops"})
    driver = checkpoint_with_rule(target=mail, on_unknown="release")
    run_id = driver.admitted(1_000)
    driver.finish(run_id, succeeded=False, tail="disk full\0\n")
    (notice,) = notices(driver)
    driver.do(SetFrozen(driver.operation(), frozen=True))
    assert driver.claim(notice.run_id).kind == "claimed"
    target = queries.target(driver.db, driver.run(notice.run_id).digest)
    assert isinstance(target, CommandTarget)
    assert target.argv == mail.argv
    assert target.env == {
        "TO": "ops",
        "FENCEPOST_SUBJECT": "demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z",
        "FENCEPOST_NOTICE": "demo/tick failed (exit code 1): run scheduled for 1970-01-01T00:00:01Z."
        f" See `fencepost show {run_id}`.\n\ndisk full",
    }


def test_a_deleted_rules_pending_notification_is_still_sent() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    driver.do(Delete(driver.operation(), "demo", "on-call"))
    (notice,) = notices(driver)
    assert "failed" in str(sent(driver, notice)["text"])


def test_the_state_machine_stores_the_text_that_the_owner_rendered() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    (notice,) = notices(driver)
    for missing_or_stale in (UNSET, RenderedNotification(2, "{}")):
        assert driver.claim(notice.run_id, notification=missing_or_stale).reason == "stale_plan"
    assert driver.claim(notice.run_id, notification=RenderedNotification(1, '"any wording"')).kind == "claimed"
    assert queries.target(driver.db, driver.run(notice.run_id).digest).body == '"any wording"'


def test_an_event_in_the_same_command_neither_blocks_the_claim_nor_is_lost() -> None:
    driver = checkpoint_with_rule()
    ended(driver, 1_000, succeeded=False)
    (notice,) = notices(driver)
    lose = LoseOp(driver.admitted(2_000), 1, "not_held")
    claim = ClaimOp(notice.run_id, 1, "w1", "a", "w1-disk", ("default",))
    slots = with_notifications([BatchItem(lose), BatchItem(claim)], drafts(driver.db, [notice.run_id, lose.run_id]))
    assert [each.kind for each in driver.send(*(slot.op for slot in slots)).results] == ["claimed", "recorded"]
    assert lose.run_id in sent(driver, notices(driver)[1])["text"]


@pytest.mark.parametrize(("version", "pruned"), [(1, 0), (2, 1)])
def test_finished_notifications_expire_from_cluster_version_2(monkeypatch, version, pruned):
    monkeypatch.setattr(ops, "VERSION", version)
    driver = checkpoint_with_rule("failed", "recovered")
    ended(driver, 1_000, succeeded=False)
    sent(driver, notices(driver)[0])
    ended(driver, 2_000, succeeded=True)
    first, waiting = notices(driver)
    driver.now_ms = first.ended_ms + 30 * 24 * HOUR_MS - 1
    assert driver.do(Prune(RULE_ID, driver.now_ms, 100)).detail["runs"] == 0
    driver.now_ms += HOUR_MS
    assert scan_expired(driver.db, "", driver.now_ms, driver.now_ms, version).found.count(RULE_ID) == pruned
    assert driver.do(Prune(RULE_ID, driver.now_ms, 100)).detail["runs"] == pruned
    assert notices(driver) == [first, waiting][pruned:]
