"""What workers have reported of their tasks still applies under a new owner, whose workers all have older code."""

import asyncio

import pytest

from fencepost.models.definitions import PerGroupBody, PoolBody, RetryBody
from fencepost.runner.management.definitions.pool import pool_spec
from fencepost.runner.workers import reported_settings
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.runner.owner.runs.test_blocked_work import MAIL, Site
from tests.runner.owner.runs.test_groups import launch_all
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, tick, voter

CAUTIOUS = TaskForm("mail", defaults=("required", "not_idempotent"))
IN_POOL = TaskForm("mail", pool="slow")


def after_failover(form, scenario, *, before=None, version=13):
    """Let a worker report a task and leave. Then run a scenario under the next owner, beside only older code."""

    async def run():
        first = voter()
        second = voter(first.log, name="node2")
        first.node.cluster_version = version
        async with running(first, second):
            if version == 13:
                await first.apply(pools=(pool_spec(PoolBody("slow", per_group=PerGroupBody(limit=1))),))
            worker = FakeWorker(first, tasks=[form], slots=0)
            await worker.poll(2.0)
            if before is not None:
                await before(first, worker)
            first.node.depose("node2")
            second.node.elect()
            await second.wait_until_owner()
            site = Site(second)
            site.busy.tasks = []
            await site.settle(12)
            await scenario(site)

    simulate(run)


def pools_of(claims):
    return [each.binding.authority for each in claims]


def test_jobs_and_schedules_obey_the_limit_of_their_tasks_pool():
    async def scenario(site):
        await site.submit(2, group="a")
        await site.schedules(1, "mail", group="a")
        for _ in range(3):
            claims = await launch_all(site)
            assert pools_of(claims) == ["slow"]
            await site.finish(site.idle, claims)

    after_failover(IN_POOL, scenario)


def test_a_failure_is_not_retried_and_a_new_schedule_is_required():
    async def scenario(site):
        await site.submit(1, retry=RetryBody(attempts=3, backoff_ms=0))
        await site.schedules(1, "mail")
        await site.finish(site.idle, await launch_all(site), succeeded=False)
        assert (await launch_all(site), site.one.states()) == ([], ["Failed"] * 2)
        assert [run.outstanding_revision is not None for run in site.one.runs() if not run.is_job] == [True]

    after_failover(CAUTIOUS, scenario)


@pytest.mark.parametrize("form", [IN_POOL, TaskForm("mail", pool="typo")], ids=["removed", "undefined"])
def test_a_setting_that_has_lapsed_does_not_return(form, monkeypatch):
    for name, seconds in (("REFRESH_S", 1), ("CURRENT_S", 20), ("RETENTION_S", 20 if form is IN_POOL else 3_600)):
        monkeypatch.setattr(reported_settings, name, seconds)

    async def remove(_, worker):
        worker.tasks = [MAIL]
        await worker.poll()
        await asyncio.sleep(22)

    async def scenario(site):
        await site.submit(1)
        assert pools_of(await launch_all(site)) == ["default"]

    after_failover(form, scenario, before=remove)


@pytest.mark.parametrize("version", [12, 13])
def test_repeated_reports_write_nothing_and_an_older_cluster_stores_none(version, monkeypatch):
    monkeypatch.setattr(reported_settings, "REFRESH_S", 1)

    async def poll_again(one, worker):
        revision = one.runner.owned.revision
        for _ in range(5):
            await worker.poll(1.0)
        assert one.runner.owned.revision == revision

    async def scenario(site):
        assert site.one.runner.fleet().requires(tick(target=TaskTarget("mail"))) is (version == 13)

    after_failover(CAUTIOUS, scenario, before=poll_again, version=version)
