"""The status, the metrics and the console's first page cost nothing for a healthy schedule, and little for a busy one."""

from types import SimpleNamespace

import pytest

from fencepost.models.common import MAX_LISTED
from fencepost.runner.management.api.status.probes import get_metrics, get_status
from tests.runner.management.status.test_mass_failures import paged_cluster
from tests.support.clock import simulate
from tests.support.console import console
from tests.support.large_site import DUE_MINUTE, large_site
from tests.support.monitored import OPERATOR, serve
from tests.support.required import DAY_MS
from tests.support.step_meter import metering, metering_tables


async def costs_of_reads(healthy):
    """Return the work of each read with a pause and killed processes, and then during a long freeze."""
    site = await large_site(healthy=healthy, paused=1, failed=1, late=1, unplanned=1)
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()

        async def overview():
            assert "demo/paused-000000" in await browser.get()

        async def metrics():
            assert (await site.voter.ask("GET", "/metrics", schedules="10")).status == 200

        async def measure():
            for read in (lambda: site.get("/v1/status"), lambda: site.get("/v1/schedules/count"), metrics, overview):
                with metering(site) as meter:
                    await read()
                yield meter.total

        costs = [each async for each in measure()]
        await site.post("/v1/freeze", {})
        site.clock.now_ms += 2 * DAY_MS
        status = await site.get("/v1/status")  # reads every calendar, once for the whole freeze
        assert [each["name"] for each in status["late"]] == ["late-000000", "unplanned-000000"]
        assert [len(status[each]) for each in ("paused", "troubled")] == [1, 1]
        return costs + [each async for each in measure()]


async def test_healthy_schedules_cost_nothing():
    few, many = await costs_of_reads(300), await costs_of_reads(2_300)
    for small, large in zip(few, many, strict=True):
        assert large.sql_steps < small.sql_steps + 2_000, str(large)  # one step for each further schedule
        assert large.calendar_searches == small.calendar_searches


async def steps_of_status_in_a_burst(busy):
    """Return the SQLite steps of a status while that many runs are Pending: first in time, and then late."""
    site, steps = await large_site(late=busy), []
    for waited_ms, listed in ((DAY_MS - 1, 0), (DAY_MS, MAX_LISTED)):
        site.clock.now_ms = site.at_ms(DUE_MINUTE) + waited_ms
        with metering(site) as meter:
            status = await site.get("/v1/status")
        names = [each["name"] for each in status["late"]]
        assert (len(names), names) == (listed, sorted(set(names)))
        assert ("late" in status["truncated"]) == bool(listed)
        steps.append(meter.total.sql_steps)
    return steps


async def test_a_burst_costs_the_status_only_a_pass_over_one_index():
    few, many = await steps_of_status_in_a_burst(600), await steps_of_status_in_a_burst(1_600)
    in_time, late = ((large - small) / 1_000 for small, large in zip(few, many, strict=True))
    assert in_time < 90, "the searches for stalls and for late work"
    assert late < 50, "the search for late work stops once the list is full"


async def steps_to_list_skips(failed, dependants):
    site = await large_site(failed=failed, missed=1, late=dependants, dependant=dependants)
    with metering(site) as meter:
        items = await site.get("/v1/decisions", state="Skipped")
    assert [each["schedule"] for each in items] == ["missed-000000"]
    return meter.total.sql_steps


@pytest.mark.parametrize(("dependants", "steps_per_failure"), [(0, 1), (1, 40)])
async def test_a_mass_failure_costs_the_list_of_skips_little(dependants, steps_per_failure):
    """The console's first page reads that list. Without dependants, no failure can lead to a skip."""
    few, many = await steps_to_list_skips(300, dependants), await steps_to_list_skips(1_300, dependants)
    assert (many - few) / 1_000 < steps_per_failure


def steps_on_a_running_owner(healthy):
    """Return the SQLite steps of a status and a scrape. Unlike a `Site`, a running owner surveys its schedules."""

    async def measure():
        async with paged_cluster(await large_site(healthy=healthy)) as (one, worker):
            await serve(worker, 40)
            for route, query in ((get_status, {}), (get_metrics, {"schedules": "0"})):
                request = SimpleNamespace(method="GET", principal=OPERATOR, query=query)
                with metering_tables(one.log.db) as meter:
                    assert (await route(one.management, request)).status == 200
                steps.append(meter.total.sql_steps)
            assert one.runner.last_survey() is not None

    steps = []
    simulate(measure)
    return steps


@pytest.mark.parametrize("few", [2, 40, pytest.param(400, marks=pytest.mark.exhaustive)])
def test_ten_times_as_many_healthy_schedules_cost_an_owner_at_most_twice_as_much(few):
    for small, large in zip(steps_on_a_running_owner(few), steps_on_a_running_owner(10 * few), strict=True):
        assert large <= 2 * small
