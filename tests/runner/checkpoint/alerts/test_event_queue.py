"""Repeats fold into a count, and every other event waits until a notification lists it."""

import json
import re

import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import (
    ClusterTrouble,
    ConditionChanged,
    Delete,
    Prune,
    SetEnabled,
    WorkStranded,
)
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import event_queue
from fencepost.worker.protocol import Interruption, Quiet, TaskTarget
from tests.runner.checkpoint.alerts.test_alerts import PAGERDUTY, with_rule
from tests.runner.checkpoint.alerts.test_notifications import RULE_ID, ended, notices, sent
from tests.runner.checkpoint.webhooks.test_redelivering import redeliver
from tests.support.alert_services import is_valid_payload
from tests.support.checkpoint import spec, webhook_checkpoint
from tests.support.jobs import submit


def subscribed(on=("condition", "failed", "recovered", "no_worker"), **changes):
    return with_rule(webhook_checkpoint(spec()), on=on, **changes)


def start_job(driver, task):
    driver.now_ms += 1
    run_id = submit(driver, f"{task}{driver.now_ms}", call=TaskTarget(task)).detail["run_id"]
    driver.claim(run_id)
    driver.admit(run_id)
    return run_id


def fail_jobs(driver, task, number, **report):
    run_ids = []
    for _ in range(number):
        run_ids.append(start_job(driver, task))
        driver.finish(run_ids[-1], succeeded=False, reason="raised", exit_code=None, **report)
    return run_ids


def page(driver, host, text="", *, is_over=False):
    driver.do(ConditionChanged(RULE_ID, "unresolved", "", host, is_over, "critical", text=f"Lost {host}.{text}"))


def stall_pools(driver, number):
    driver.send(*(ClusterTrouble("no_worker", f"pool{n}", False) for n in range(number)))


def pending(driver):
    return [each for each in notices(driver) if each.ended_ms is None]


def send_all(driver):
    messages = []
    while waiting := pending(driver):
        messages.append(sent(driver, waiting[0]))
        assert len(messages) < 50, "the queue empties within 50 notifications"
    assert driver.db.execute("SELECT * FROM queued_events").fetchall() == []
    return messages


def lines(driver):
    return [line for each in send_all(driver) for line in each["text"].splitlines()]


def test_the_failures_of_one_task_are_one_line_after_the_conditions():
    driver = subscribed()
    *_, latest = fail_jobs(driver, "order", 25)
    (refund,) = fail_jobs(driver, "refund", 1)
    page(driver, "d2")
    condition, orders, refunds = lines(driver)
    assert condition.startswith("Critical: Lost d2.")
    assert orders.startswith("25 times for jobs of order, most recently: demo/job:order25 failed")
    assert latest in orders
    assert refund in refunds


def test_an_interruption_is_not_folded_into_failures():
    driver = subscribed()
    driver.report(Quiet, start_job(driver, "order"), interrupted=Interruption("unknown", driver.now_ms))
    fail_jobs(driver, "order", 2)
    interrupted, failed = lines(driver)
    assert "was interrupted" in interrupted
    assert failed.startswith("2 times")


def test_a_flapping_schedule_ends_with_its_present_state():
    driver = subscribed()
    for second in (1, 2, 3):
        ended(driver, second * 1_000, succeeded=second == 2)
    recovered, failed = lines(driver)
    assert recovered.startswith("demo/tick recovered")
    assert failed.startswith("2 times, most recently: demo/tick failed")


def test_structured_events_fold_only_once_a_notification_is_full():
    driver = subscribed(body="events")
    orders, refunds = fail_jobs(driver, "order", 22), fail_jobs(driver, "refund", 2)
    first, second = send_all(driver)
    assert [each["run_id"] for each in first["events"]] == [*orders[:19], orders[21]]
    assert [(each["run_id"], each["repeats"]) for each in second["events"]] == [(refunds[1], 1)]
    assert (first["count"], second["count"]) == (22, 2)


@pytest.mark.parametrize("body", ["text", "discord", "teams"])
def test_what_does_not_fit_follows_exactly_once(body):
    driver = subscribed(body=body)
    stall_pools(driver, 21)
    for n in range(21):
        page(driver, f"host{n}", " Advice." * 80)
    messages = send_all(driver)
    assert all(is_valid_payload(body, each) for each in messages)
    named = re.findall(r"(?:host|pool)\d+", json.dumps(messages))
    assert named == [f"{kind}{n}" for kind in ("host", "pool") for n in range(21)]
    assert "more will follow" in str(messages[0])
    assert notices(driver)[1].not_before_ms <= 2_000, "a condition does not wait out the quiet interval"


def test_a_topic_that_did_not_fit_whole_goes_behind_the_others():
    driver = subscribed(body="events")
    fail_jobs(driver, "order", 20)
    (refund,) = fail_jobs(driver, "refund", 1)
    page(driver, "d2")
    assert send_all(driver)[1]["events"][0]["run_id"] == refund


def test_problems_go_before_successes():
    driver = subscribed(on=["failed", "succeeded"])
    ended(driver, 1_000, succeeded=True)
    (run_id,) = fail_jobs(driver, "order", 1)
    assert run_id in lines(driver)[0]


def test_two_pages_with_one_key_are_both_sent():
    driver = subscribed()
    for work in (" First.", " Second."):
        page(driver, "*", work)
        page(driver, "*", is_over=True)
    assert re.findall("First|Second|Resolved", str(lines(driver))) == ["First", "Resolved", "Second", "Resolved"]


@pytest.mark.parametrize("fate", ["expires", "is cancelled"])
def test_a_condition_outlasts_a_notification_that_was_never_attempted(fate):
    driver = subscribed()
    stall_pools(driver, 1)
    page(driver, "d2")
    (first,) = pending(driver)
    driver.now_ms = first.start_deadline_ms
    driver.do(CloseOp(first.run_id) if fate == "expires" else CancelOp(driver.operation(), first.run_id))
    assert driver.run(first.run_id).ended_ms is not None
    (line,) = lines(driver)
    assert line.startswith("Critical: Lost d2.")


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_notification_is_never_redelivered_without_text(is_replaced):
    driver = subscribed()
    stall_pools(driver, 1)
    (first,) = pending(driver)
    driver.do(CancelOp(driver.operation(), first.run_id))
    if is_replaced:
        page(driver, "d2")
    assert (redeliver(driver, first.run_id).reason == "no_events") is is_replaced
    assert [run.run_id == first.run_id for run in pending(driver)] == [not is_replaced]


def test_a_flood_of_subjects_leaves_pagerduty_free_for_a_condition():
    driver = subscribed(**PAGERDUTY)
    stall_pools(driver, 60)
    flood = pending(driver)
    page(driver, "d2")
    (condition,) = (each for each in pending(driver) if each not in flood)
    assert sum(each.not_before_ms <= condition.not_before_ms for each in flood) <= 21
    last_ms = max(each.not_before_ms for each in flood) - driver.now_ms
    assert 20_000 < last_ms <= 30_000, "the other 40 are sent at 80 to 120 a minute"


@pytest.mark.parametrize(("change", "hosts"), [("disable", 21), ("delete", 20)])
def test_disabling_or_deleting_a_rule_stops_its_backlog(change, hosts):
    driver = subscribed()
    stall_pools(driver, 3)
    for n in range(21):
        page(driver, f"host{n}")
    name = (driver.operation(), "ops", "all")
    driver.do(SetEnabled(*name, enabled=False) if change == "disable" else Delete(*name))
    assert re.findall(r"(?:host|pool)\d+", str(lines(driver))) == [f"host{n}" for n in range(hosts)]


def test_no_event_of_a_discarded_queue_is_sent_while_its_rows_remain(monkeypatch):
    monkeypatch.setattr(event_queue, "MAX_DELETED", 3)
    monkeypatch.setattr(event_queue, "DELETED_PER_EVENT", 2)
    driver = subscribed(body="events")
    stall_pools(driver, 30)
    page(driver, "host1")
    driver.cancel(pending(driver)[0].run_id)
    driver.do(ClusterTrouble("no_worker", "pool29", True))
    assert driver.db.execute("SELECT COUNT(*) FROM queued_events").fetchone()[0] > 20
    assert event_queue.count_waiting(driver.db, RULE_ID) == 2
    listed = [
        (each.event.subject, each.event.is_over, each.repeats) for each in event_queue.first_entries(driver.db, RULE_ID)
    ]
    assert listed == [("unresolved/host1", False, 0), ("pool29", True, 0)]

    driver.send(*(ClusterTrouble("no_worker", f"later{n}", False) for n in range(15)))
    (message,) = send_all(driver)
    assert set(re.findall(r"pool\d+", json.dumps(message))) == {"pool29"}


def test_the_tombstone_of_a_rule_outlasts_its_long_queue(monkeypatch):
    monkeypatch.setattr(event_queue, "MAX_DELETED", 8)
    driver = subscribed()
    stall_pools(driver, 30)
    rule = queries.schedule(driver.db, RULE_ID)
    driver.cancel(pending(driver)[0].run_id)
    driver.do(Delete(driver.operation(), *rule.spec.full_name))
    driver.now_ms += 400 * 86_400_000
    assert [driver.do(Prune(RULE_ID, driver.now_ms, 100)).detail["more"] for _ in range(4)] == [True, True, True, False]
    assert queries.schedule(driver.db, RULE_ID) is None
    assert driver.db.execute("SELECT * FROM queued_events").fetchall() == []


def test_a_full_batch_from_before_the_upgrade_takes_no_later_event(monkeypatch):
    with monkeypatch.context() as older:
        older.setattr(ops, "VERSION", 5)
        driver = subscribed()
        stall_pools(driver, 22)
    page(driver, "d2")
    *listed, counted, condition = lines(driver)
    assert (len(listed), counted) == (20, "… and 2 more: `fencepost runs` lists them.")
    assert condition.startswith("Critical: Lost d2.")


def test_a_flood_of_jobs_builds_no_backlog_for_pagerduty():
    driver = subscribed(**PAGERDUTY)
    orders = fail_jobs(driver, "order", 25)
    fail_jobs(driver, "refund", 1)
    for run_id in (orders[0], orders[-1]):
        driver.do(Rerun(driver.operation(), run_id))
        driver.claim(run_id, 2)
        driver.admit(run_id, 2)
        driver.finish(run_id, 2)
    driver.now_ms += 1
    page(driver, "d2")
    driver.now_ms += 1
    messages = send_all(driver)
    assert [(each["event_action"], each["dedup_key"].split("/", 2)[2]) for each in messages] == [
        *(("trigger", f"schedule/demo/job:order{n}") for n in range(1, 21)),
        ("trigger", "task/demo/order"),
        ("resolve", "schedule/demo/job:order1"),
        ("trigger", "condition/unresolved/d2"),
        ("trigger", "task/demo/refund"),
    ]
    assert messages[20]["payload"]["summary"].startswith("5 times for jobs of order")


@pytest.mark.parametrize(
    ("on", "count"), [(["failed"], 1), (["failed", "condition"], 0), (["stranded", "condition"], 1)]
)
def test_stranded_work_is_not_implied_for_a_rule_that_gets_its_condition(on, count):
    driver = subscribed(on=on)
    driver.do(WorkStranded("demo", "task/order", 1, False))
    assert len(notices(driver)) == count


@pytest.mark.parametrize(
    ("evidence", "cause"),
    [
        ("raised KeyError: 's3cret'", "raised KeyError"),
        ("raised shop.pay.<locals>.Declined; not listed in retry_on", "raised Declined"),
        ("raised an exception that cannot be printed", "raised"),
        ("raised @everyone: x", "raised"),
        (f"raised {'E' * 65}", "raised"),
    ],
)
def test_a_failure_names_the_class_of_its_exception_and_nothing_else_of_it(evidence, cause):
    driver = subscribed()
    fail_jobs(driver, "order", 1, evidence=evidence)
    assert lines(driver)[0].startswith(f"demo/job:order1 failed ({cause}): ")
