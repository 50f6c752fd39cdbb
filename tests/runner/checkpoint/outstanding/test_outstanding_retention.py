"""Outstanding work is kept until it is settled, and reading it stays cheap."""

import sqlite3
from contextlib import closing

import pytest

from bench.scenarios import outstanding as benchmark
from fencepost.runner.checkpoint.apply.runs import expired
from fencepost.runner.checkpoint.tables import queries
from tests.support.item_commands import command_of
from tests.support.required import DAY_MS, JOB, MINUTE_MS, chain, schedule, site_with


@pytest.mark.parametrize("closes_with", ["action", "resolve_command"])
async def test_upstream_records_are_kept_while_required_work_waits_for_them(closes_with):
    site = await site_with(*chain(keep=1))
    failed = site.fail(site.due(1, "load"))
    site.skip(2, 3, name="load")
    for minute in (4, 5):
        newest = site.due(minute, "load")
        site.work()
    site.prune(1_000)
    assert {each for each in site.run_ids() if queries.run(site.db, each).schedule == "load"} == {failed, newest}
    site.prune(400 * DAY_MS)
    assert site.run_ids() == {failed}
    for item in await site.items():
        await site.follow(command_of(item) if closes_with == "action" else item[closes_with])
    paid = [minute for name, minute in site.work() if name == "payout"]
    assert (sorted(paid), await site.items()) == ([1, 2, 3] if closes_with == "action" else [], [])
    site.prune(400 * DAY_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (set(), (0,))


async def test_retention_counts_from_the_resolution():
    site = await site_with(schedule(retention_s=3_600))
    failed = site.fail(site.due(1))
    site.skip(2, 2)
    site.succeed(site.due(3))
    site.prune(DAY_MS)
    assert site.run_ids() == {failed}
    for item in await site.items():
        await site.follow(item["resolve_command"])
    site.prune(59 * MINUTE_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == ({failed}, (1,))
    site.prune(2 * MINUTE_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (set(), (0,))


async def test_keep_ignores_outstanding_runs_and_counts_from_the_success():
    site = await site_with(schedule(keep=2))
    failed = site.fail(site.due(1))
    later = [site.succeed(site.due(n)) for n in (2, 3, 4)]
    site.prune(1_000)
    assert site.run_ids() == {failed, *later[1:]}
    await site.post("/v1/rerun", {"run_id": failed})
    site.work()
    site.prune(1_000)
    assert site.run_ids() == {failed, later[2]}


async def test_kept_work_does_not_stall_the_pruning_of_later_work(monkeypatch):
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 3)
    site = await site_with()
    failed = {site.fail(site.due(n)) for n in range(1, 6)}
    await site.apply(schedule(required=False))
    site.fail(site.due(6))
    site.succeed(site.due(7))
    site.skip(8, 8)
    site.succeed((await site.named("/v1/trigger"))["run_id"])
    site.prune(400 * DAY_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (failed, (0,))


async def test_old_outstanding_work_and_its_dependants_run_without_an_override():
    site = await site_with(schedule("load"), *chain()[1:2], schedule(after="check", required=False))
    site.fail(site.due(1, "load"))
    site.skip(2, 3, name="load")
    site.prune(400 * DAY_MS)
    for item in await site.items():
        await site.follow(command_of(item))
    assert sorted(site.work()) == [(name, n) for name in ("check", "load", "payout") for n in (1, 2, 3)]


async def test_a_resolution_releases_the_skips_of_dependants():
    site = await site_with(schedule("load"), *chain()[1:2], schedule(after="check", required=False))
    site.fail(site.due(1, "load"))
    await site.follow((await site.items())[0]["resolve_command"])
    site.prune(400 * DAY_MS)
    assert site.db.execute("SELECT COUNT(*) FROM skips").fetchone() == (0,)


async def test_a_range_that_spans_a_pruned_run_no_longer_proves_that_it_never_launched():
    site = await site_with()
    site.skip(1, 4)
    await site.apply(schedule(cron="0 0 1 1 *"))
    first = {"from": site.at(1), "to": site.at(1), "include_skipped": True}
    await site.named("/v1/backfill", **first)
    assert site.work() == [("payout", 1)]
    site.prune(40 * DAY_MS)
    assert (await site.named("/v1/backfill", **first))["runs"] == []


async def test_a_job_is_deduplicated_until_its_retention_after_the_resolution():
    site = await site_with()
    run_id = site.fail((await site.post("/v1/jobs", JOB))["run_id"])
    site.prune(400 * DAY_MS)
    assert [each["id"] for each in await site.get("/v1/jobs", outstanding="true")] == ["j"]
    await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    site.prune(59 * MINUTE_MS)
    assert not (await site.post("/v1/jobs", JOB))["created"]
    site.prune(2 * MINUTE_MS)
    assert (await site.post("/v1/jobs", JOB))["created"]


def test_no_read_takes_more_steps_as_outstanding_work_grows(monkeypatch):
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 10)
    steps = []
    for runs in (440, 880):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            benchmark.fill(db, runs)
            steps.append({title: count_steps(db, read) for title, read in benchmark.READS.items()})
    assert steps[0] == steps[1]


def count_steps(db, read):
    steps = []
    db.set_progress_handler(lambda: steps.append(1), 1)
    read(db)
    return len(steps)
