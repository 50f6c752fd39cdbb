"""The pager rings, and stays truthful, when there are more problems than one check can read.

The limits of a check are lowered, so that 150 schedules behave as 100,000 would.
"""

from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.states.lateness import DEFAULT_WITHIN_MS
from fencepost.runner.checkpoint.tables.schedules import busy_schedules
from fencepost.runner.management.advice.outstanding import outstanding_items as advice
from fencepost.runner.management.api.alerts import condition_monitor, work_tracker
from fencepost.runner.management.api.alerts.work_conditions import WorkReader
from fencepost.runner.owner.health_watch import HealthWatch
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.task_form import TaskForm
from tests.runner.management.alerts.test_condition_monitor import reporting
from tests.runner.management.alerts.test_late_alerts import submit
from tests.runner.management.alerts.test_outstanding_alerts import failing, resolve
from tests.support.clock import simulate
from tests.support.large_site import DUE_MINUTE, large_site
from tests.support.monitored import PAGER, alerts, monitored, rule, serve
from tests.support.runner import FakeWorker, operation, tick, voter

CUSTOMERS = 150
RECHECKED = 3


@pytest.fixture
def small_checks(monkeypatch):
    """A check examines 25 schedules."""
    monkeypatch.setattr(condition_monitor, "TRACKING_S", 0.0)
    monkeypatch.setattr(condition_monitor, "COMPARED_PER_CHECK", 10)
    monkeypatch.setattr(work_tracker, "READS_PER_ROUND", 5)
    monkeypatch.setattr(work_tracker, "RECHECKED", RECHECKED)


@asynccontextmanager
async def paged_cluster(site=None):
    """Yield an owner with a standby and a PagerDuty rule, and a worker. It starts with the tables of a `large_site`."""
    one = voter()
    one.standby = voter(one.log, name="node2")
    one.standby.standby = one
    if site is not None:
        site.db.backup(one.log.db)
        one.log.machine.clear_caches()
        one.clock.step_ms = one.standby.clock.step_ms = site.clock.now_ms
    async with monitored(one, one.standby):
        await one.apply(rule(), endpoints=(PAGER,), key="rule")
        yield one, FakeWorker(one, slots=8, reserve=4)


async def fail_over(worker):
    old, new = worker.voter, worker.voter.standby
    old.node.depose(new.node.name)
    new.node.elect()
    await new.wait_until_owner()
    worker.voter = new


def spying(owner, name):
    return patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


def paged_count(pages):
    return sum(each["payload"]["custom_details"]["count"] for each in pages)


async def fail_a_payment(one, worker, name, namespace="demo"):
    await one.apply(tick(name, 86_400 * 365, required=True, namespace=namespace), key=f"apply {name}")
    await one.runner.submit(Trigger(operation(f"trigger {name}"), namespace, name))
    return await serve(worker, 1, failing(worker))


def test_an_outage_that_keeps_failing_payments_pages_within_a_minute():
    async def check():
        async with paged_cluster() as (one, worker):
            first_failure_s, pages = one.clock.mono_s(), []
            for n in range(30):
                if pages := await fail_a_payment(one, worker, f"pay-{n}"):
                    break
            assert alerts(pages) == [("trigger", "outstanding/*")]
            assert one.clock.mono_s() - first_failure_s < 60

    simulate(check)


def test_owners_that_last_less_than_the_delay_page_for_outstanding_work_once():
    async def check():
        async with paged_cluster() as (one, worker):
            pages = await fail_a_payment(one, worker, "pay")
            for _ in range(6):
                await fail_over(worker)
                pages += await serve(worker, 16)
            assert alerts(pages) == [("trigger", "demo/outstanding/pay")]

    simulate(check)


@pytest.mark.usefixtures("small_checks")
def test_short_lived_owners_each_examine_other_schedules():
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (_, worker):
            counts = []
            for _ in range(3):
                counts.append(paged_count(await serve(worker, 12)))
                await fail_over(worker)
            assert all(0 < each < CUSTOMERS for each in counts)

    simulate(check)


async def page_for_all(worker):
    pages = await serve(worker, 20)
    assert alerts(pages) == [("trigger", "outstanding/*")]
    assert paged_count(pages) < CUSTOMERS, "the first page must not wait until all have been examined"
    pages += await serve(worker, 150)
    assert paged_count(pages) == CUSTOMERS
    return pages


@pytest.mark.usefixtures("small_checks")
def test_a_mass_failure_is_paged_in_full_and_then_costs_little_until_it_is_resolved():
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (one, worker):
            with spying(advice, "_advise") as advised:
                pages = await page_for_all(worker)
            assert all("fencepost recover" in str(each) for each in pages)
            assert advised.call_count == 0
            with (
                spying(advice, "_advise") as advised,
                spying(WorkReader, "conditions") as examined,
                spying(HealthWatch, "observe") as compared,
            ):
                assert await serve(worker, 60) == []
            assert (advised.call_count, compared.call_count) == (0, 0)
            assert examined.call_count <= 7 * RECHECKED

            reporting(worker, Resources(free_inodes=0))
            assert alerts(await serve(worker, 48)) == [("trigger", "worker_disk/w1")]
            await resolve(one, *(run.run_id for run in one.runs() if run.state.value == "Failed"))
            opened = {key for _, key in alerts(pages)}
            assert set(alerts(await serve(worker, 170))) == {("resolve", key) for key in opened}

    simulate(check)


@pytest.mark.usefixtures("small_checks")
@pytest.mark.parametrize("is_search_slow", [False, True])
def test_a_new_owner_ends_no_alert_of_work_that_it_has_yet_to_examine(monkeypatch, is_search_slow):
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (one, worker):
            await page_for_all(worker)
            monkeypatch.setattr(work_tracker, "READS_PER_ROUND", 1)
            if is_search_slow:  # work that has not been listed is not in a backlog either
                monkeypatch.setattr(work_tracker, "SLICES_PER_ROUND", 1)
                monkeypatch.setattr(work_tracker.slices, "INDEX_SLICE_ROWS", 2)
            await fail_over(worker)
            assert await serve(worker, 80) == []
            assert one.log.db.execute("SELECT ending FROM alert_members WHERE ending IS NOT NULL").fetchall() == []

    simulate(check)


@pytest.mark.usefixtures("small_checks")
def test_another_namespace_does_not_wait_until_an_outage_has_been_examined(monkeypatch):
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (one, worker):
            await serve(worker, 12)
            await fail_a_payment(one, worker, "salaries", "other")
            await serve(worker, 48)
            logged = [of for (of,) in one.log.db.execute("SELECT of FROM troubles")]
            assert "outstanding/other/salaries" in logged

    monkeypatch.setattr(work_tracker, "READS_PER_ROUND", 1)
    simulate(check)


@pytest.fixture
def slow_backlog(monkeypatch):
    """After the first 20 schedules, a check examines 5. Nothing else limits it, because virtual time stands still."""
    monkeypatch.setattr(condition_monitor, "COMPARED_PER_CHECK", 2)
    monkeypatch.setattr(work_tracker, "OUTAGE_SIZE", 20)
    monkeypatch.setattr(work_tracker, "BACKLOG_PER_CHECK", 5)
    monkeypatch.setattr(work_tracker, "RECHECKED", RECHECKED)


def is_partial(page):
    return "This count is incomplete" in str(page)


@pytest.mark.usefixtures("slow_backlog")
@pytest.mark.parametrize(
    ("kind", "condition"), [("failed", "outstanding"), pytest.param("late", "late", marks=pytest.mark.exhaustive)]
)
def test_a_backlog_costs_a_fixed_amount_and_sends_one_further_page(kind, condition):
    async def check():
        async with paged_cluster(await large_site(**{kind: CUSTOMERS})) as (_, worker):
            worker.slots = 0
            first = await serve(worker, 56)
            assert alerts(first) == [("trigger", f"{condition}/*")]
            assert is_partial(first[0])
            await serve(worker, 20)
            with spying(WorkReader, "conditions") as examined, spying(HealthWatch, "observe") as compared:
                assert await serve(worker, 100) == []
            assert 0 < examined.call_count <= 11 * 5
            assert compared.call_count <= 1
            rest = [each for each in await serve(worker, 160) if f"/{condition}/" in each["dedup_key"]]
            assert alerts(rest) == [("trigger", f"{condition}/*#2")]
            assert not is_partial(rest[0])
            assert paged_count(first + rest) == CUSTOMERS

    simulate(check)


@pytest.mark.usefixtures("slow_backlog")
def test_a_long_backlog_pages_before_it_is_finished(monkeypatch):
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (_, worker):
            assert list(map(is_partial, await serve(worker, 150))) == [True, True]

    monkeypatch.setattr(work_tracker, "HELD_CHECKS", 12)
    simulate(check)


@pytest.mark.usefixtures("slow_backlog")
def test_other_problems_page_and_end_during_a_backlog_and_its_own_alert_survives_a_failover():
    async def check():
        async with paged_cluster(await large_site(failed=2 * CUSTOMERS)) as (one, worker):
            await serve(worker, 72)
            await one.apply(tick("report", 86_400 * 365), key="apply report")
            await one.runner.submit(Trigger(operation("trigger report"), "demo", "report"))
            pages = await fail_a_payment(one, worker, "salaries", "other") + await serve(worker, 56, failing(worker))
            keys = {"other/outstanding/salaries", "demo/failing/report"}
            assert set(alerts(pages)) == {("trigger", key) for key in keys}

            await fail_over(worker)
            await resolve(worker.voter, *(run.run_id for run in one.runs() if run.schedule == "salaries"))
            ended = [key for action, key in alerts(await serve(worker, 100)) if action == "resolve"]
            assert ended == ["other/outstanding/salaries"]
            assert one.log.db.execute("SELECT ending FROM alert_members WHERE ending IS NOT NULL").fetchall() == []

    simulate(check)


@pytest.mark.usefixtures("slow_backlog")
def test_an_outage_that_is_resolved_during_its_backlog_ends_without_a_further_page():
    async def check():
        async with paged_cluster(await large_site(failed=CUSTOMERS)) as (one, worker):
            await serve(worker, 72)
            await resolve(one, *(run.run_id for run in one.runs() if run.state.value == "Failed"))
            assert alerts(await serve(worker, 90)) == [("resolve", "outstanding/*")]

    simulate(check)


@pytest.mark.usefixtures("slow_backlog")
def test_a_later_failure_does_not_wait_for_the_backlog_of_its_namespace():
    async def check():
        async with paged_cluster(await large_site(failed=2 * CUSTOMERS)) as (one, worker):
            await serve(worker, 72)
            pages = await fail_a_payment(one, worker, "salaries") + await serve(worker, 60)
            assert alerts(pages) == [("trigger", "demo/outstanding/salaries")]

    simulate(check)


@pytest.fixture
def slow_search(monkeypatch):
    """A slice has 5 schedules, and a part 2 slices. A check reads about two parts."""
    monkeypatch.setattr(busy_schedules, "SLICE_ROWS", 5)
    monkeypatch.setattr(condition_monitor, "SLICES_PER_PART", 2)
    monkeypatch.setattr(work_tracker, "SEARCH_SLICES_PER_CHECK", 10)


@pytest.mark.usefixtures("slow_search")
def test_work_that_becomes_late_together_pages_before_the_search_for_it_finishes():
    async def check():
        site = await large_site(late=CUSTOMERS)
        site.clock.now_ms = site.at_ms(DUE_MINUTE) + DEFAULT_WITHIN_MS - 25_000
        async with paged_cluster(site) as (_, worker):
            worker.slots = 0
            assert await serve(worker, 25) == []
            (first,) = await serve(worker, 56)
            assert alerts([first]) == [("trigger", "late/*")]
            assert paged_count([first]) < CUSTOMERS
            assert paged_count([first, *await serve(worker, 200)]) == CUSTOMERS

    simulate(check)


@pytest.mark.usefixtures("slow_search")
def test_a_long_search_is_spread_evenly_over_the_checks():
    async def check():
        async with paged_cluster(await large_site(late=CUSTOMERS)) as (_, worker):
            worker.slots = 0
            await serve(worker, 20)
            for _ in range(10):
                with spying(busy_schedules.BusyScan, "_next_ids") as read:
                    await serve(worker, 12)
                assert 0 < read.call_count <= 2 * 2 * 10, "two searches, in at most two checks"

    simulate(check)


def test_owners_that_last_less_than_the_delay_page_for_late_work_once():
    async def check():
        async with paged_cluster() as (one, worker):
            worker.tasks = [TaskForm("pay")]
            await submit(one)
            await worker.launched()
            pages = await serve(worker, 100)
            for _ in range(6):
                await fail_over(worker)
                pages += await serve(worker, 16)
            assert alerts(pages) == [("trigger", "demo/late/pay")]

    simulate(check)


def test_a_new_owner_does_not_page_for_late_work_whose_cause_has_paged():
    async def check():
        async with paged_cluster() as (one, worker):
            await submit(one)
            assert [key for _, key in alerts(await serve(worker, 400))] == ["demo/stranded/task/pay"]
            for _ in range(3):
                await fail_over(worker)
                assert await serve(worker, 24) == []

    simulate(check)


def test_work_that_catches_up_after_an_outage_has_the_delay_in_which_to_finish():
    async def check():
        site = await large_site(unplanned=1)
        await site.apply(pools=[{"name": "default", "limit": 8}])  # so that cluster time is the present
        async with paged_cluster(site) as (_, worker):
            claim = await worker.launched()
            assert await serve(worker, 20) == []
            await worker.report(worker.finish(claim))
            assert await serve(worker, 60) == []

    simulate(check)
