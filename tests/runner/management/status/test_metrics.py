"""Prometheus metrics for the cluster and each schedule, with a bounded number of series and bounded cost."""

import sqlite3
from datetime import datetime

import pytest
from prometheus_client.parser import text_string_to_metric_families

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.ports import PeerClock
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.status import schedule_health
from fencepost.runner.workers.registry import WorkerContact
from tests.support.failing_work import find_troubled
from tests.support.inserted_rows import insert_run, insert_schedule, spec
from tests.support.live_management import NAME, TICK, change, live_cluster
from tests.support.management import NOW_MS, OPERATOR, TENANT, Voter, bearers_with_workers, cluster, decoded

NOW_S = NOW_MS / 1000


async def scrape_metrics(voter: Voter, principal: Principal = OPERATOR, **query: str) -> dict[str, float]:
    reply = await voter.ask("GET", "/metrics", principal=principal, **query)
    assert (reply.status, reply.content_type.partition(";")[0]) == (200, "text/plain")
    families = text_string_to_metric_families(reply.body.decode())
    return {
        each.name + "".join(f"{{{value}}}" for value in each.labels.values()): each.value
        for family in families
        for each in family.samples
    }


async def test_the_owner_exports_owner_only_metrics() -> None:
    voter, _ = cluster()
    status, metrics = decoded(await voter.ask("GET", "/v1/status")), await scrape_metrics(voter)
    assert metrics["fencepost_owner"] == 1
    for key in ("epoch", "revision", "term", "applied_index"):
        assert metrics[f"fencepost_{key}"] == status[key]
    assert metrics["fencepost_runs{Skipped}"] == status["runs"]["Skipped"]
    assert metrics["fencepost_clock_stepped"] == metrics["fencepost_clock_behind"] == 0
    assert metrics["fencepost_workers"] == len(status["workers"])


async def test_a_non_owner_exports_no_clock_or_worker_metrics() -> None:
    _, other = cluster()
    metrics = await scrape_metrics(other)
    assert metrics["fencepost_owner"] == 0
    assert not {"fencepost_clock_stepped", "fencepost_workers"} & metrics.keys()


async def test_overload_is_reported_only_for_visible_namespaces() -> None:
    voter, follower = cluster()
    voter.owner.overloaded_since_ms = {"foreign": 1_500}
    series = 'fencepost_namespace_overloaded{namespace="foreign"} 1.0'
    assert series in (await voter.ask("GET", "/metrics")).body.decode()
    assert decoded(await follower.ask("GET", "/v1/workers"))["overloaded"] == {"foreign": "1970-01-01T00:00:01Z"}
    assert decoded(await voter.ask("GET", "/v1/status", principal=TENANT))["overloaded"] == {}


async def test_a_stepped_clock_is_exported_and_makes_the_owner_not_ready() -> None:
    voter, _ = cluster()
    voter.owner.clock = "clock_stepped"
    assert (await scrape_metrics(voter))["fencepost_clock_stepped"] == 1
    reply = await voter.ask("GET", "/readyz")
    assert reply.status == 503
    assert "fencepost clock accept" in decoded(reply)["why"]


async def test_worker_instances_share_one_series() -> None:
    voter, _ = cluster()
    copies = [WorkerContact(f"web/{n:08x}", f"i{n}", 5.0 + n) for n in range(300)]
    voter.owner.workers = lambda: [WorkerContact("w1", "a4", 2.0), *copies]
    object.__setattr__(voter.management, "bearers", bearers_with_workers("w1", "web"))
    metrics = await scrape_metrics(voter)
    assert metrics["fencepost_workers"] == 301
    assert {name: value for name, value in metrics.items() if "last_contact" in name} == {
        "fencepost_worker_last_contact_timestamp_seconds{w1}": NOW_S - 2.0,
        "fencepost_worker_last_contact_timestamp_seconds{web/*}": NOW_S - 5.0,
    }


async def test_a_silent_worker_exports_its_last_contact() -> None:
    voter, _ = cluster()
    voter.db.execute("INSERT INTO drained VALUES ('w0', 1)")
    metrics = await scrape_metrics(voter)
    assert metrics["fencepost_worker_last_contact_timestamp_seconds{w1}"] == pytest.approx(NOW_S - 1.235)
    assert [name for name in metrics if "drained" in name] == ["fencepost_worker_drained{w0}"]


async def test_a_worker_without_a_credential_is_not_reported_as_missing() -> None:
    voter, _ = cluster()
    assert (await scrape_metrics(voter))["fencepost_worker_credential{w1}"] == 1
    object.__setattr__(voter.management, "bearers", bearers_with_workers("wanda"))
    assert not [name for name in await scrape_metrics(voter) if "{w1}" in name]
    for path in ("/v1/status", "/v1/workers"):
        status = decoded(await voter.ask("GET", path))
        assert (status["workers"], status["unheard"]) == ([], ["wanda"])
    voter.db.execute("INSERT INTO drained VALUES ('wanda', 1)")
    assert decoded(await voter.ask("GET", "/v1/status"))["unheard"] == []


async def test_the_clocks_of_other_voters_are_compared_with_this_one(monkeypatch: pytest.MonkeyPatch) -> None:
    voter, _ = cluster()
    clocks = (PeerClock("node2", NOW_MS + 2_500, -0.5), PeerClock("node3", NOW_MS, -60.0))
    monkeypatch.setattr(voter.node, "clocks", lambda: clocks)
    metrics = await scrape_metrics(voter)
    offsets = {name: value for name, value in metrics.items() if "offset" in name}
    assert offsets == {"fencepost_voter_clock_offset_seconds{node2}": 3.0}, "node3 was not heard for a minute"
    status = decoded(await voter.ask("GET", "/v1/status"))
    assert {each["name"]: each["clock_ahead_s"] for each in status["voters"]} == {"node1": None, "node2": 3.0}


async def test_the_last_recorded_backup_time_is_exported() -> None:
    owner, follower, _ = live_cluster()
    assert decoded(await owner.ask("GET", "/v1/status"))["backup"] is None
    assert (await scrape_metrics(owner))["fencepost_last_backup_timestamp_seconds"] == 0
    reply = await change(follower, "/v1/backup", {"voter": "node2", "applied_index": 40}, 1)
    assert reply.status == 200
    backup_s = queries.head(owner.db).now_ms / 1000
    assert datetime.fromisoformat(decoded(await owner.ask("GET", "/v1/status"))["backup"]).timestamp() == backup_s
    assert (await scrape_metrics(owner))["fencepost_last_backup_timestamp_seconds"] == backup_s
    (line,) = [each for each in decoded(await owner.ask("GET", "/v1/events")) if each["op"] == "backup"]
    assert (line["actor"], line["why"]) == ("olga", "from node2, up to log entry 40")
    for wrong in ({"voter": "a b", "applied_index": 1}, {"voter": "node2", "applied_index": 0}, {"voter": "node2"}):
        assert (await change(owner, "/v1/backup", wrong, 2)).status == 400


def put_watched(db: sqlite3.Connection) -> None:
    """One schedule whose success is overdue, with a run that waits, one that never ran, and one of another tenant."""
    late, other = spec(name="late", expect_s=3_600), spec("other", "tock")
    for row in (late, spec(name="new"), other):
        insert_schedule(db, row)
    insert_run(db, "0001", late, NOW_MS - 9_000_000, "Succeeded")
    insert_run(db, "0002", late, NOW_MS - 90_000, "Pending")
    db.execute("UPDATE runs SET ended_ms = created_ms + 5000 WHERE run_id = '0001'")
    db.execute("UPDATE schedules SET troubled_by = 'overdue', well_ms = ? WHERE name = 'late'", (NOW_MS - 8_995_000,))


async def test_each_schedule_exports_its_last_success_and_lateness() -> None:
    voter, _ = cluster()
    put_watched(voter.db)
    metrics = await scrape_metrics(voter)
    assert metrics["fencepost_schedule_last_success_timestamp_seconds{demo}{late}"] == NOW_S - 8_995
    assert metrics["fencepost_schedule_success_expected_by_timestamp_seconds{demo}{late}"] == NOW_S - 8_995 + 3_600
    assert metrics["fencepost_schedule_lateness_seconds{demo}{late}"] == 90
    assert metrics["fencepost_schedule_troubled{demo}{late}{overdue}"] == 1
    assert metrics["fencepost_schedule_lateness_seconds{demo}{new}"] == 0
    assert metrics["fencepost_schedule_runs_total{demo}{new}{Failed}"] == 0, "so that the first failure is an increase"
    assert "fencepost_schedule_last_success_timestamp_seconds{demo}{new}" not in metrics
    assert metrics["fencepost_schedules_left_out"] == 0


async def test_a_disabled_or_shadow_schedule_is_never_overdue() -> None:
    voter, _ = cluster()
    insert_schedule(voter.db, spec(name="off", expect_s=60), enabled=False)
    insert_schedule(voter.db, spec(name="shadow", expect_s=60, shadow=True))
    voter.db.execute("UPDATE schedules SET well_ms = 1, troubled_by = 'failed' WHERE name = 'off'")
    voter.db.execute("UPDATE schedules SET well_ms = 1 WHERE name = 'shadow'")
    names = {name.partition("{")[0] for name in await scrape_metrics(voter)}
    assert not {"fencepost_schedule_success_expected_by_timestamp_seconds", "fencepost_schedule_troubled"} & names


async def test_a_failure_that_a_new_rule_has_yet_to_report_is_shown_as_failed():
    voter, _ = cluster()
    insert_schedule(voter.db, spec(name="failing"))
    voter.db.execute("UPDATE schedules SET troubled_by = 'untold' WHERE name = 'failing'")
    (series,) = [name for name in await scrape_metrics(voter) if name.startswith("fencepost_schedule_troubled")]
    assert ("failed" in series, "untold" in series) == (True, False)
    assert [each.by for each in find_troubled(voter.db, NOW_MS)] == ["failed"]


async def test_a_tenant_sees_only_its_own_schedules() -> None:
    voter, _ = cluster()
    put_watched(voter.db)
    metrics = await scrape_metrics(voter, TENANT, schedules="1")
    assert not [name for name in metrics if "other" in name or "tock" in name]
    assert metrics["fencepost_schedules_left_out"] == 1
    assert (await scrape_metrics(voter, schedules="1"))["fencepost_schedules_left_out"] == 2


async def test_over_the_limit_unhealthy_schedules_and_the_first_by_name_are_exported() -> None:
    voter, _ = cluster()
    for n in range(300):
        insert_schedule(voter.db, spec(name=f"s{n:03}"))
    voter.db.execute("UPDATE schedules SET troubled_by = 'failed' WHERE name = 's299'")

    async def shown(**query: str) -> tuple[list[str], float]:
        metrics = await scrape_metrics(voter, **query)
        late = [name[:-1].rpartition("{")[2] for name in metrics if name.startswith("fencepost_schedule_lateness")]
        return sorted(late), metrics["fencepost_schedules_left_out"]

    assert await shown(schedules="2") == (["s000", "s001", "s299"], 297)
    assert await shown(schedules="0") == ([], 300)
    assert await shown() == ([f"s{n:03}" for n in range(300)], 0)
    for wrong in ("-1", "10001", "all"):
        assert (await voter.ask("GET", "/metrics", schedules=wrong)).status == 400


async def test_runs_are_counted_by_state() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    run_id = decoded(await change(owner, "/v1/trigger", NAME, 2))["run_id"]
    await change(owner, "/v1/trigger", NAME, 3)  # meets the first one
    await change(owner, "/v1/cancel", {"run_id": run_id}, 4)
    metrics = await scrape_metrics(owner)
    counts = {name.rpartition("{")[2][:-1]: n for name, n in metrics.items() if "_runs_total" in name}
    assert counts == {"Succeeded": 0, "Failed": 0, "Cancelled": 1, "Skipped": 1}


@pytest.mark.parametrize("namespaces", [None, frozenset({"demo"})])
def test_schedule_health_queries_use_indexes(namespaces: frozenset[str] | None) -> None:
    voter, _ = cluster()
    put_watched(voter.db)
    statements: list[str] = []
    voter.db.set_trace_callback(statements.append)
    schedule_health.by_name(voter.db, namespaces, ("", ""), 10)
    slices.complete(voter.db, schedule_lists.scan_unhealthy(namespaces, 10))
    schedule_health.by_id(voter.db, ["id-of-demo-tick"])
    voter.db.set_trace_callback(None)
    assert len(statements) == 4
    for statement in statements:
        plan = [row[3] for row in voter.db.execute(f"EXPLAIN QUERY PLAN {statement}")]
        walks = [step for step in plan if step.startswith(("SCAN", "USE TEMP")) and "json_each" not in step]
        assert not walks or ("json_each" in statement and walks == ["USE TEMP B-TREE FOR ORDER BY"]), plan


async def test_certificate_lifetime_is_exported_in_days() -> None:
    voter, _ = cluster()
    assert "fencepost_certificate_days" not in "".join(await scrape_metrics(voter)), "a cluster on one machine has none"
    day_ms = 86_400_000
    ends = {"authority": voter.clock.wall_ms() + 70 * day_ms, "node1": voter.clock.wall_ms() - 1}
    object.__setattr__(voter.management, "certificates", lambda: ends)
    metrics = await scrape_metrics(voter)
    assert metrics["fencepost_certificate_days{authority}"] == 70
    assert metrics["fencepost_certificate_expiry_timestamp_seconds{node1}"] == ends["node1"] / 1000
    assert metrics["fencepost_certificate_days{node1}"] == -1
