"""Describing outstanding work costs no more per item as the work grows."""

import pytest

from fencepost.runner.checkpoint.tables.schedules import coverage
from tests.support import backlogs
from tests.support.costs import counting
from tests.support.required import schedule, site_with
from tests.support.undecided import lose, submit


async def steps_of(site, path, **query):
    with counting(site.db) as cost:
        await site.get(path, **query)
    return cost.steps


async def failed_upstream(dependants):
    site = await site_with(schedule("load"), *(schedule(f"report{n}", after="load") for n in range(dependants)))
    site.fail(site.due(1, "load"))
    return site


@pytest.mark.parametrize(
    ("path", "query"), [("/v1/status", {}), ("/v1/runs", {"outstanding": "true"})], ids=["status", "runs"]
)
async def test_the_dependants_of_a_failed_run_share_its_advice(path, query):
    few, many = await failed_upstream(4), await failed_upstream(16)
    assert len(await many.items()) == 17
    assert await steps_of(many, path, **query) < 4 * await steps_of(few, path, **query)


async def lost_jobs(count):
    site = await site_with()
    for n in range(count):
        lose(site, await submit(site, f"job{n}"))
    return site


async def test_the_list_of_decisions_does_not_count_a_pool_for_each_unknown_run():
    few, many = await lost_jobs(10), await lost_jobs(60)
    assert len(await many.get("/v1/decisions")) == 60
    assert await steps_of(many, "/v1/decisions") < 6.5 * await steps_of(few, "/v1/decisions")


async def test_the_cli_lists_and_reruns_five_times_as_many_failed_jobs_at_five_times_the_cost():
    rerun = "rerun --namespace demo --prefix j --may-have-run"
    steps = {line: [] for line in ("decisions", f"{rerun} --dry-run", rerun)}
    for jobs in (6, 30):
        site = await site_with()
        await backlogs.one_task(site, range(jobs))
        for line, found in steps.items():
            with counting(site.db) as cost:
                assert (await site.cli(line)).code == 0
            found.append(cost.steps)
    assert {line: (few, many) for line, (few, many) in steps.items() if many > 5.5 * few} == {}


async def test_the_skips_after_a_span_are_ruled_out_in_the_index():
    site = await site_with(schedule())
    for minute in range(1, 101):
        site.skip(minute, minute, reason=("missed_window", "restored")[minute % 2])
    with counting(site.db) as cost:
        skips = coverage.skips_within(site.db, site.row().schedule_id, site.at_ms(2), site.at_ms(3), 1_000)
    assert [each.first_ms for each in skips] == [site.at_ms(2), site.at_ms(3)]
    assert cost.steps < 12 * 100, "reading a whole row takes over 25 steps"
