"""An item of a list of outstanding work costs the same, however much other work is outstanding."""

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.outstanding import decision_routes
from tests.support.management import decoded
from tests.support.required import JOB, schedule, site_with
from tests.support.step_meter import MAX_SQL_STEPS, metering


async def steps_of_list(site, path, **query):
    with metering(site) as meter:
        items = await site.get(path, **query)
    return len(items), meter.total.sql_steps


async def site_with_failed_namespaces(count):
    site = await site_with(*(schedule(namespace=f"team{n}") for n in range(count)))
    for n in range(count):
        site.row = lambda name, n=n: queries.schedule_named(site.db, f"team{n}", name)
        site.fail(site.due(1))
    return site


async def test_a_page_passes_over_the_namespaces_once_and_not_for_each_item():
    steps = []
    for namespaces in (20, 120):
        site = await site_with_failed_namespaces(namespaces)
        items, used = await steps_of_list(site, "/v1/runs", outstanding="true", limit="20")
        assert items == 20
        steps.append(used)
    assert (steps[1] - steps[0]) / 100 < 60


async def steps_of_failed_upstream(depth, dependants):
    """Return the steps of one item: a failed schedule that has `depth` upstreams, and some direct dependants."""
    chain = [schedule("link0"), *(schedule(f"link{n + 1}", after=f"link{n}") for n in range(depth))]
    site = await site_with(*chain, *(schedule(f"leaf{n}", after=f"link{depth}") for n in range(dependants)))
    run_id = site.due(1, "link0")
    for _ in range(depth):
        site.succeed(run_id)
        (run_id,) = site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'").fetchone()
    site.fail(run_id)
    items, steps = await steps_of_list(site, "/v1/runs", outstanding="true", state="Failed")
    assert items == 1
    return steps


async def test_the_advice_for_an_upstream_does_not_walk_up_the_chain_for_each_dependant():
    async def steps_per_dependant(depth):
        return (await steps_of_failed_upstream(depth, 30) - await steps_of_failed_upstream(depth, 10)) / 20

    assert await steps_per_dependant(12) < 1.2 * await steps_per_dependant(1)


async def site_with_failed_jobs(count):
    site = await site_with()
    for n in range(count):
        site.fail((await site.post("/v1/jobs", JOB | {"id": f"j{n}", "retry": {"attempts": 1}}))["run_id"])
    return site


@pytest.mark.parametrize(
    ("path", "query"), [("/v1/decisions", {}), ("/v1/jobs", {}), ("/v1/jobs", {"order": "newest"})]
)
async def test_a_page_ends_at_its_size_and_the_next_ones_have_the_rest(path, query, monkeypatch):
    monkeypatch.setattr(full_pages, "MAX_PAGE_BYTES", 1)
    monkeypatch.setattr(full_pages, "ROWS_PER_STEP", 2)
    monkeypatch.setattr(decision_routes, "JOBS_PER_STEP", 2)
    site, pages, cursor = await site_with_failed_jobs(5), [], {}
    while cursor is not None:
        reply = await site.voter.ask("GET", path, **query, **cursor)
        pages.append([each["run_id"] for each in decoded(reply)])
        after = dict(reply.headers).get("Fencepost-Next")
        cursor = after and {"after": after}
    assert (max(map(len, pages)), sorted(each for page in pages for each in page)) == (2, sorted(site.run_ids()))


async def test_no_step_of_a_page_of_jobs_grows_with_the_page(monkeypatch):
    monkeypatch.setattr(full_pages, "ROWS_PER_STEP", 3)
    site = await site_with_failed_jobs(18)
    with metering(site) as meter:
        assert len(await site.get("/v1/jobs")) == 18
    assert max(each.sql_steps for each in meter.steps) < meter.total.sql_steps / 3


async def test_a_folded_job_costs_no_statement_of_its_own_and_steps_stay_within_budget():
    site = await site_with_failed_jobs(40)
    with metering(site) as meter:
        (item,) = await site.get("/v1/decisions", fold="true")
    assert (len(item["alike"]), len(meter.total.statements) < 39) == (39, True)
    meter.assert_within_budget(max_sql_steps=MAX_SQL_STEPS * 40 // decision_routes.FOLDED_PER_STEP)
