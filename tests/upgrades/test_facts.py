"""Audit events and reports have the same facts whether they were stored as text (version 1) or as fields (version 2)."""

import pytest
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.facts import Fact
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.ops.management_ops import SetDrained
from fencepost.runner.checkpoint.states.evidence import reports_of
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import ALL_EVENTS, fact_of
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.management.api.access.event_routes import list_events
from fencepost.runner.management.forms.fact_text import describe_event, evidence_lines
from fencepost.worker.protocol import CannotTell
from tests.support import rows
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.releases import fixtures_of
from tests.upgrades.replay import load_logs

AWKWARD = 'pid 7: {name} [x] "by w2/b from its ledger"'


@pytest.fixture(params=[1, 2], ids="version {}".format)
def driver(request, monkeypatch):
    monkeypatch.setattr(ops, "VERSION", request.param)
    return owned_checkpoint()


def facts(driver, run_id=None):
    return [fact_of(each) for each in reversed(queries.events(driver.db, run_id=run_id, limit=99))]


def test_the_facts_of_a_lost_and_attested_run(driver):
    run_id = driver.admitted()
    driver.report(CannotTell, run_id, incarnation="b", evidence=AWKWARD)
    driver.attest(run_id)
    lost = Fact("lost", "cannot_tell", message=AWKWARD)
    attested = Fact("attested", attester="Rita", statement="host is gone", evidence="ticket 7")
    claimed, permitted = Fact("claimed", worker="w1", incarnation="a"), Fact("permitted", token=2**40 + 1)
    assert facts(driver, run_id) == [None, claimed, permitted, lost, attested]
    assert reports_of(driver.attempt(run_id)) == [
        replace(lost, worker="w1", incarnation="b", same_ledger=True, at="1970-01-01T00:00:01Z"),
        replace(attested, at="1970-01-01T00:01:01.001000Z"),
    ]
    assert evidence_lines(driver.attempt(run_id)).split("\n") == [
        f"1970-01-01T00:00:01Z lose cannot_tell by w1/b from its ledger: {AWKWARD}",
        "1970-01-01T00:01:01.001000Z attested by Rita: host is gone (ticket 7)",
    ]


def test_a_viewer_sees_no_evidence_in_facts(driver):
    run_id = driver.admitted()
    driver.report(CannotTell, run_id, evidence="hunter2")
    driver.attest(run_id, statement="hunter2", evidence="hunter2", despite="hunter2")
    for role, sees in (("operator", True), ("viewer", False)):
        page = complete(driver.db, list_events(driver.db, Principal("p", role), None, None, 99))
        assert ("hunter2" in repr(page.rows)) is sees


def test_a_tenant_sees_the_changes_of_its_namespace_only(driver):
    driver.apply(spec(jitter_ms=5), spec("demo", namespace="other"), endpoints=(rows.endpoint(),))
    driver.do(SetDrained(driver.operation(), "demo/copy", drained=True))
    tenant = Principal("p", "operator", namespaces=frozenset({"demo"}))
    page = complete(driver.db, list_events(driver.db, tenant, None, None, 99))
    assert [each.fact for each in page.rows] == [
        Fact("schedule", namespace="demo", name="tick", keys=("jitter",)),
        Fact("endpoint", namespace="demo", name="ledger"),
        Fact("schedule", namespace="demo", name="tick"),
    ]


def test_reports_from_before_and_after_an_upgrade_share_a_row(monkeypatch):
    with monkeypatch.context() as old:
        old.setattr(ops, "VERSION", 1)
        driver = owned_checkpoint()
        run_id = driver.admitted()
        driver.report(CannotTell, run_id, evidence="pid 7", alive=True)
    driver.lose(run_id, why="not_held")
    assert [each.reason for each in reports_of(driver.attempt(run_id))] == ["cannot_tell", "not_held"]
    assert [each["message"] for each in driver.attest(run_id).detail["reports"]] == ["pid 7"]


def test_a_successful_run_stores_less_than_under_version_1(monkeypatch):
    def stored(version):
        monkeypatch.setattr(ops, "VERSION", version)
        driver = owned_checkpoint()
        run_id = driver.admitted()
        driver.finish(run_id, evidence="returned 3")
        events = driver.db.execute(f"SELECT why, evidence, fact FROM {ALL_EVENTS} WHERE run_id = ?", (run_id,))
        shown = [describe_event(each) for each in queries.events(driver.db, run_id=run_id, limit=9)]
        return [text for row in events for text in row if text], len(driver.attempt(run_id).evidence), shown

    (_, old_size, old_shown), (texts, size, shown) = stored(1), stored(2)
    assert texts == ["returned 3"]
    assert size < old_size
    assert shown == old_shown


def test_the_text_that_release_0_1_stored_parses_without_loss():
    codes = set()
    for log in load_logs(fixtures_of("0.1.0")).values():
        for row in log.rows.get("events", ()):
            if row.get("why") and row["op"] in legacy_text._CANDIDATES:
                fact = legacy_text.parse_event(row["op"], row["why"], row.get("evidence"))
                assert legacy_text.event_text(legacy_text.EVENT_WHY, fact) == row["why"]
                codes.add(fact.code)
        for row in log.rows.get("attempts", ()):
            for line in row["evidence"].splitlines():
                report = legacy_text.parse_report(line)
                assert f"{report.at} {legacy_text.report_line(report, is_delivery='timeout_ms' in row)}" == line
    assert codes >= {"schedule", "endpoint", "credential", "attested", "skipped", "superseded"}
