"""An item of a list of outstanding work costs the same, however much other work is outstanding."""

from fencepost.runner.checkpoint.tables import queries
from tests.support.required import schedule, site_with
from tests.support.step_meter import metering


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
