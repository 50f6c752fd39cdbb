"""Rules for all namespaces, endpoint health events and service formats."""

import json
import tomllib

import msgspec
import pytest

from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import ApplyBody, NotifyBody
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.results import ConditionDetail, NotificationEvent
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, ClusterTrouble, Delete, SetEnabled
from fencepost.runner.checkpoint.states.endpoint import health_of
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.alerts.event_queue import Entry
from fencepost.runner.checkpoint.tables.alerts.notifications import Draft, uncovered_namespaces
from fencepost.runner.checkpoint.tables.status import schedule_health
from fencepost.runner.checkpoint.tables.webhooks.backlog import scan_unhealthy_endpoints
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.access.permissions import protect_global_rules
from fencepost.runner.management.api.deployment.apply_request import check_request
from fencepost.runner.management.definitions.notify import rule_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.forms.notify import notify_body
from fencepost.runner.management.forms.schedules import body_of
from fencepost.runner.notification_text import TYPES, render
from fencepost.schedules.file_text import file_text
from tests.runner.checkpoint.alerts.test_notifications import RULE_ID, ended, notices, sent
from tests.support import incident, rows
from tests.support.alert_services import ROUTING_KEY, is_valid_payload
from tests.support.checkpoint import spec, webhook_checkpoint, webhook_spec
from tests.support.console import console
from tests.support.management import OPERATOR, TENANT, decoded

PAGERDUTY = {"body": "pagerduty", "routing_key": {"secret": "key"}}
COMMAND = {"endpoint": None, "command": {"argv": ["true"]}}


def body(**changes):
    fields = {"namespace": "*", "name": "all", "on": ["failed"], "endpoint": "ops/chat"}
    return msgspec.convert(fields | changes, NotifyBody)


def with_rule(driver, **changes):
    result = driver.apply(rule_spec(body(**changes), RULE_ID), endpoints=(rows.endpoint("chat", namespace="ops"),))
    assert result.kind == "done"
    return driver


def attempt(driver, run_id, n, status):
    driver.now_ms = max(driver.now_ms, driver.run(run_id).not_before_ms)
    assert driver.claim(run_id, n).kind == "claimed"
    driver.admit(run_id, n, reservation=f"{run_id}.{n}")
    driver.finish(
        run_id, n, succeeded=status == 200, reason=None if status == 200 else "http", exit_code=None, http_status=status
    )


def test_a_global_rule_covers_the_cluster_and_schedules_that_were_already_failing():
    driver = webhook_checkpoint(spec())
    ended(driver, 1_000, succeeded=False)
    with_rule(driver, on=["failed", "voter_away"], body="events")
    ended(driver, 2_000, succeeded=False)
    driver.do(ClusterTrouble("voter_away", "node2", False))
    (notice,) = notices(driver)
    assert [each["type"] for each in sent(driver, notice)["events"]] == ["schedule.run.failed", "voter.away"]


@pytest.mark.parametrize(
    ("changes", "uncovered"),
    [
        ({}, []),
        ({"on": ["succeeded"]}, ["demo"]),
        ({"namespace": "ops", "endpoint": "chat"}, ["demo"]),
        ({"namespace": "demo", "endpoint": "ledger"}, []),
    ],
)
def test_uncovered_namespaces(changes, uncovered):
    driver = with_rule(webhook_checkpoint(), **changes)
    assert uncovered_namespaces(driver.db, None, 10) == uncovered
    assert uncovered_namespaces(driver.db, {"ops"}, 10) == []
    assert uncovered_namespaces(driver.db, {"ops", *uncovered}, 10) == uncovered


def test_a_restricted_credential_cannot_write_silence_or_redirect_a_global_rule():
    with pytest.raises(Problem, match="all namespaces"):
        check_request(ApplyBody(notify=(body(endpoint="demo/ledger"),)), TENANT)
    driver = with_rule(webhook_checkpoint(), endpoint="demo/ledger")
    operation = driver.operation()
    for op in (
        Delete(operation, "demo", "all"),
        SetEnabled(operation, "demo", "all", enabled=False),
        Apply(operation, (), (rows.rule("all"),)),
        Apply(operation, (), (), (rows.endpoint(url="https://other.example/"),)),
    ):
        protect_global_rules(driver.db, None, OPERATOR, op)
        with pytest.raises(Problem, match="all namespaces"):
            protect_global_rules(driver.db, None, TENANT, op)
    protect_global_rules(driver.db, None, TENANT, Apply(operation, (), (spec(),), (rows.endpoint(),)))


@pytest.mark.parametrize(
    "changes", [{}, PAGERDUTY, COMMAND | {"run_in": "ops"}, {"namespace": "ops", "endpoint": "chat", "body": "teams"}]
)
def test_new_settings_round_trip(changes):
    rule = rule_spec(body(**changes))
    assert notify_body(rule) == body(**changes)


def test_an_exported_webhook_omits_unset_fields():
    text = file_text(msgspec.to_builtins(ApplyBody(schedules=(body_of(webhook_spec()),))))
    assert tomllib.loads(text)["schedule"][0]["webhook"] == {"endpoint": "ledger", "body": "{}"}


@pytest.mark.parametrize(
    ("changes", "fix"),
    [
        ({"namespace": None}, "to cover all"),
        ({"endpoint": "chat"}, "NAMESPACE/NAME"),
        (COMMAND, "set run_in"),
        ({"run_in": "ops"}, "only to a command"),
        ({"body": "pagerduty"}, "requires routing_key"),
        (PAGERDUTY | {"body": "text"}, "requires body"),
        (PAGERDUTY | {"on": ["succeeded"]}, "remove succeeded"),
        (PAGERDUTY | COMMAND | {"run_in": "ops"}, "requires an endpoint"),
    ],
)
def test_conflicting_settings_name_the_fix(changes, fix):
    with pytest.raises(InvalidDefinition, match=fix):
        rule_spec(body(**changes))


@pytest.mark.parametrize("version", [1, 2])
def test_one_run_marks_an_endpoint_failing_and_notifies_from_version_2(version, monkeypatch):
    monkeypatch.setattr(ops, "VERSION", version)
    driver = with_rule(webhook_checkpoint(), namespace="demo", **COMMAND)
    run_id = driver.create_run()
    for n in range(1, 10):
        attempt(driver, run_id, n, 405)
        unhealthy = slices.complete(driver.db, scan_unhealthy_endpoints(None))
        assert [health_of(queries.endpoint(driver.db, *name)) for name in unhealthy] == ["failing"] * (n >= 5)
        assert driver.db.execute("SELECT count FROM notices").fetchall() == [(1,)] * (n >= 5 and version == 2)


@pytest.mark.parametrize("changes", [{"body": "events"}, {"endpoint": "demo/ledger"}, {"schedules": "backup-*"}])
def test_rules_that_get_no_endpoint_alert(changes):
    driver = with_rule(webhook_checkpoint(), **changes)
    run_id = driver.create_run()
    for n in range(1, 7):
        attempt(driver, run_id, n, 405)
    assert notices(driver) == []


def test_an_endpoint_alert_is_resolved_by_the_next_delivery():
    driver = with_rule(webhook_checkpoint(), **PAGERDUTY)
    run_id = driver.create_run()
    for n, status in enumerate([405] * 6 + [200], 1):
        attempt(driver, run_id, n, status)
    trigger, resolve = (sent(driver, each) for each in notices(driver))
    assert trigger["payload"]["summary"] == "Deliveries to endpoint demo/ledger keep failing (HTTP status 405)"
    assert resolve == {"event_action": "resolve", "dedup_key": trigger["dedup_key"]}


@pytest.mark.parametrize(("service", "is_off"), [("discord", True), ("teams", False)])
def test_a_deleted_discord_webhook_is_not_called_again(service, is_off):
    driver = with_rule(webhook_checkpoint(spec()), body=service)
    ended(driver, 1_000, succeeded=False)
    (notification,) = notices(driver)
    for n in (1, 2):
        assert not queries.endpoint(driver.db, "ops", "chat").off
        attempt(driver, notification.run_id, n, 404)
    assert queries.endpoint(driver.db, "ops", "chat").off == is_off


def test_rejected_alerts_do_not_delay_a_valid_page():
    driver = with_rule(webhook_checkpoint(spec()), on=["failed", "voter_away"], **PAGERDUTY)
    for voter in "abc":
        driver.do(ClusterTrouble("voter_away", voter, False))
    for n in (1, 2, 3):
        for rejected in notices(driver):
            attempt(driver, rejected.run_id, n, 400)
    before = {each.run_id for each in notices(driver)}
    ended(driver, driver.now_ms // 1_000 * 1_000, succeeded=False)
    (page,) = {each.run_id for each in notices(driver)} - before
    assert page in driver.claimable()


def test_pagerduty_events_are_ordered_per_subject_across_retries():
    driver = with_rule(webhook_checkpoint(spec()), on=["failed", "voter_away"], **PAGERDUTY)
    for second in (1, 2, 3):
        ended(driver, second * 1_000, succeeded=second == 2)
    driver.now_ms += 1
    driver.do(ClusterTrouble("voter_away", "node2", False))
    *ordered, unrelated = notices(driver)
    assert len(ordered) == 3
    for run in ordered:
        assert driver.claimable() == [run.run_id, unrelated.run_id]
        attempt(driver, run.run_id, 1, 503)
        assert set(driver.claimable()) <= {run.run_id, unrelated.run_id}
        attempt(driver, run.run_id, 2, 200)
    unused = "SELECT digest FROM payloads EXCEPT SELECT digest FROM runs EXCEPT SELECT digest FROM schedules"
    assert driver.db.execute(unused).fetchall() == []


@pytest.mark.parametrize("name", ["s" * 64, job_name("Ж" * 39), job_name("x" * 200), job_name("😀" * 200)], ids=len)
@pytest.mark.parametrize("service", ["text", "discord", "teams", "pagerduty"])
def test_the_largest_notification_fits_and_carries_no_mention_or_header(service, name):
    hostile = "@everyone <!here>\nBcc: x".ljust(64, "x")
    trigger = rule_spec(body(**(PAGERDUTY if service == "pagerduty" else {"body": service}))).trigger
    for kind in TYPES:
        event = NotificationEvent(kind, "n" * 64, name, 0, RULE_ID, 0, reason=hostile, output=hostile)
        news = [Entry(event, "t" * 64, repeats=1, exception="E" * 64), *[Entry(event)] * 19]
        draft = Draft("ops/all", trigger, True, news, 99, RULE_ID if service == "pagerduty" else None)
        message = json.loads(render(draft, "https://console.example/".ljust(200, "x")).body)
        assert is_valid_payload(service, message | {"routing_key": ROUTING_KEY})
        assert not {"@", "<"} & set(str(message.get("payload", {}).get("summary", message)))
        assert "\n" not in render(Draft("ops/all", trigger, False, news, 20)).env["FENCEPOST_SUBJECT"]
        if service == "discord":
            *listed, rest = message["content"].splitlines()
            assert listed
            assert f"and {98 - len(listed)} more" in rest
            assert message["allowed_mentions"] == {"parse": []}


def test_a_long_dedup_key_is_stable_and_distinct_and_one_that_fits_is_unchanged():
    def key(kind, name):
        draft = Draft(
            "ops/all",
            rule_spec(body(**PAGERDUTY)).trigger,
            True,
            [Entry(NotificationEvent(kind, "a", name, 0))],
            1,
            "c",
        )
        return json.loads(render(draft).body)["dedup_key"]

    fits = "job:".ljust(255 - len("fencepost/c/schedule/a/"), "x")
    assert key("failed", fits) == f"fencepost/c/schedule/a/{fits}"
    # The digest is from `sha256sum`. Changing it would leave open alerts unresolved.
    assert key("failed", fits + "1") == f"fencepost/c/schedule/a/{fits}"[:222] + "#82f64202bf4bb0cf995ef875e3ebbb81"
    assert key("recovered", fits + "1") == key("failed", fits + "1") != key("failed", fits + "2")


def test_the_last_duration_is_that_of_the_newest_finished_run():
    driver, last_ms = webhook_checkpoint(spec()), None
    for due_ms, duration_ms, succeeded in ((10_000, 2_500, True), (20_000, 700, False), (30_000, 40, True)):
        run_id = driver.admitted(due_ms)
        assert schedule_health.by_name(driver.db, None, ("", ""), 1)[0].duration_ms == last_ms
        driver.now_ms += duration_ms
        driver.finish(run_id, succeeded=succeeded)
        last_ms = duration_ms


async def test_status_and_the_console_show_an_endpoint_that_fails_for_one_run():
    driver = webhook_checkpoint()
    run_id = driver.create_run()
    for n in range(1, 10):
        attempt(driver, run_id, n, 405)
    voters = incident.voters(driver.db)
    assert [each["name"] for each in decoded(await voters[0].ask("GET", "/v1/status"))["held_up"]] == ["demo/ledger"]
    async with console(voters) as site:
        await site.sign_in()
        page = await site.get("deliveries")
        assert "9 consecutive attempts failed" in page
        assert "is healthy" not in page
        assert "demo/ledger" in await site.get("")


@pytest.mark.parametrize(("failures", "is_reported"), [(4, False), (5, True)])
async def test_metrics_report_a_failing_endpoint(failures, is_reported):
    driver = webhook_checkpoint()
    run_id = driver.create_run()
    for n in range(1, failures + 1):
        attempt(driver, run_id, n, 500)
    reply = await incident.voters(driver.db)[0].ask("GET", "/metrics")
    assert (b'fencepost_endpoint_unhealthy{endpoint="demo/ledger"} 1.0' in reply.body) is is_reported


def test_a_subject_leads_with_the_most_severe_event_and_then_the_largest():
    def entry(severity, count, **fields):
        detail = ConditionDetail(severity, f"{count} runs.")
        return Entry(NotificationEvent("condition", "demo", "unresolved/vm", 0, count=count, detail=detail, **fields))

    entries = [entry("critical", 99, is_over=True), entry("warning", 50), entry("critical", 2), entry("critical", 7)]
    draft = Draft("ops/all", rule_spec(body(body="text")).trigger, False, entries, 4)
    assert render(draft).env["FENCEPOST_SUBJECT"] == "Critical: 7 runs, and 3 more"
