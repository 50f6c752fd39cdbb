"""A credential that is restricted to some namespaces learns nothing about the runs of others from the totals."""

import pytest
from msgspec.structs import replace

from fencepost.runner.management.api.status import run_totals
from tests.support.inserted_rows import insert_attempt, insert_run, spec
from tests.support.management import NOW_MS, TENANT, cluster, decoded, insert_row


def add_work(db, namespace, each):
    """Give a namespace its own pool, `each` runs in three states, and `each` ranges of three skips."""
    schedule = replace(spec(namespace), pool=f"{namespace}-pool")
    db.execute("INSERT OR IGNORE INTO pools VALUES (?, 1, 0, NULL)", (schedule.pool,))
    for n in range(each):
        for offset, state in enumerate(("Pending", "Succeeded", "Unknown")):
            insert_run(db, f"{namespace}-{state}-{n}", schedule, NOW_MS + 3 * n + offset, state)
        insert_attempt(db, f"{namespace}-Unknown-{n}", 1, "Unknown", namespace=namespace)
        insert_row(
            db, "skips", schedule_id=schedule.schedule_id, first_ms=n, last_ms=n, namespace=namespace,
            schedule=schedule.name, count=3, reason="overlap", revision=4, line_revision=4, line_ordinal=0,
        )  # fmt: skip


def nonzero(counts):
    return {state: count for state, count in counts.items() if count}


@pytest.mark.parametrize("path", ["/v1/status", "/metrics"])
async def test_work_in_another_namespace_does_not_change_the_response(path):
    voter, _ = cluster()
    add_work(voter.db, "demo", 2)
    before = (await voter.ask("GET", path, principal=TENANT)).body
    add_work(voter.db, "other", 5)
    after = await voter.ask("GET", path, principal=TENANT)
    assert (after.status, after.body) == (200, before)


async def test_totals_cover_the_callers_namespaces():
    voter, _ = cluster()
    add_work(voter.db, "demo", 2)
    add_work(voter.db, "other", 5)
    mine = decoded(await voter.ask("GET", "/v1/status", principal=TENANT))
    everything = decoded(await voter.ask("GET", "/v1/status"))
    assert nonzero(mine["runs"]) == {"Pending": 2, "Succeeded": 2, "Unknown": 2, "Skipped": 6}
    assert mine["runs"].keys() == everything["runs"].keys()
    assert (mine["waiting_pools"], mine["unresolved"]) == (["demo-pool"], 2)
    assert (everything["waiting_pools"], everything["unresolved"]) == (["demo-pool", "other-pool"], 7)


def test_counting_stops_at_the_limit(monkeypatch):
    monkeypatch.setattr(run_totals, "MAX_COUNTED", 4)
    voter, _ = cluster()
    add_work(voter.db, "demo", 3)
    add_work(voter.db, "other", 3)
    totals = run_totals.run_totals(voter.db, {"demo", "other"})
    assert nonzero(totals.by_state) == dict.fromkeys(("Pending", "Succeeded", "Unknown", "Skipped"), 4)


@pytest.mark.parametrize("limit", [1, 3, 7])
async def test_the_metric_counts_beyond_the_limit(monkeypatch, limit):
    monkeypatch.setattr(run_totals, "MAX_COUNTED", limit)
    voter, _ = cluster()
    for namespace, each in (("demo", 7), ("twin", 4), ("other", 5)):
        add_work(voter.db, namespace, each)
    voter.db.execute("UPDATE skips SET namespace = 'demo' WHERE namespace = 'twin'")  # ranges that end together
    lines = (await voter.ask("GET", "/metrics", principal=TENANT)).body.decode().splitlines()
    counts = {each.split('"')[1]: float(each.split()[1]) for each in lines if each.startswith("fencepost_runs{")}
    assert nonzero(counts) == {"Pending": 7, "Succeeded": 7, "Unknown": 7, "Skipped": 33}


def test_the_cost_does_not_grow_with_other_namespaces_runs():
    def steps(others):
        voter, counted = cluster()[0], []
        add_work(voter.db, "demo", 2)
        add_work(voter.db, "other", others)
        voter.db.execute("UPDATE attempts SET state = 'Quiesced' WHERE namespace = 'other'")
        voter.db.set_progress_handler(lambda: counted.append(1), 1)
        run_totals.run_totals(voter.db, {"demo"})
        return len(counted)

    assert steps(100) == steps(2)
