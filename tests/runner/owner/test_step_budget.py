"""The owner's own work keeps to the budget of `management/test_step_budget.py`: a takeover, planning and claims."""

import asyncio

import pytest

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner import excused_waits
from fencepost.runner.owner.excused_waits import INTERVAL_MS, WaitSweep
from tests.support import backlogs
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.large_site import large_site
from tests.support.required import schedule, site_with
from tests.support.runner import FakeWorker, running, voter
from tests.support.step_meter import metering_tables
from tests.support.step_peaks import counting_work, shrinking

MAX_SQL_STEPS = 100_000
"""A takeover lists 5,000 schedules in one step, which takes about 80,000."""


@pytest.mark.parametrize("scale", [1, pytest.param(7, marks=pytest.mark.exhaustive)])
def test_a_new_owner_plans_and_claims_within_the_budget(scale):
    async def scenario():
        site = await large_site(paused=1_000 * scale, failed=2_000 * scale, late=2_000 * scale, unplanned=1_200 * scale)
        one = voter(FakeLog())
        site.db.backup(one.log.db)
        one.log.machine.clear_caches()
        one.clock.step_ms = site.clock.now_ms
        with metering_tables(one.log.db) as meter:
            async with running(one):
                worker = FakeWorker(one)
                await worker.report(worker.finish(await worker.launched()))
                await asyncio.sleep(30)
        assert queries.counts_by_state(one.log.db)["Pending"] == 3_200 * scale - 1
        meter.assert_within_budget("the owner", MAX_SQL_STEPS)

    simulate(scenario)


async def peaks_of_idle_owner(site):
    """Return the work of a minute in which every periodic search runs, after that of the takeover."""
    one = voter(FakeLog())
    site.db.backup(one.log.db)
    one.log.machine.clear_caches()
    one.clock.step_ms = site.clock.now_ms

    async def poll():
        for _ in range(14):
            await worker.poll()
            await asyncio.sleep(5)

    async with running(one):
        worker = FakeWorker(one)
        await asyncio.sleep(20)
        with counting_work(one.log.db) as peaks_of:
            return (await peaks_of(poll())).by_function()


async def many_upstreams(site, numbers):
    for n in numbers:
        await site.apply(schedule(f"up{n}", cron="0 0 1 1 *"), schedule(f"down{n}", after=f"up{n}"))


@pytest.mark.parametrize("shape", [backlogs.many_namespaces, many_upstreams])
def test_no_periodic_step_grows_with_a_backlog(shape):
    async def scenario():
        site, peaks = await site_with(schedule(cron="0 0 1 1 *")), []
        for numbers in (range(16), range(16, 48)):
            await shape(site, numbers)
            with shrinking({"SLICE_ROWS", "SLICE_RUNS", "SLICE_KEYS", "MAX_SCANNED"}, 4):
                peaks.append(await peaks_of_idle_owner(site))
        assert {name: units for name, units in (peaks[1] - peaks[0]).items() if units >= 32} == {}

    simulate(scenario)


async def test_a_sweep_lists_each_upstream_once_in_slices(monkeypatch):
    monkeypatch.setattr(excused_waits, "SLICE_RUNS", 2)
    names = [(namespace, f"up{n}") for namespace in "ab" for n in range(3)]
    upstreams = [schedule(name, namespace=namespace) for namespace, name in names]
    dependants = [schedule(f"{name}-{n}", namespace=space, after=name) for space, name in names for n in range(2)]
    site, sweep = await site_with(*upstreams, *dependants), WaitSweep()

    def turn(now_ms):
        found = sweep.next_upstreams(site.db, now_ms)
        sweep.next_slice(site.db, now_ms)
        return found

    assert turn(1) == []
    assert [turn(1 + INTERVAL_MS) for _ in range(5)] == [names[:2], names[2:4], names[4:], [], []]
