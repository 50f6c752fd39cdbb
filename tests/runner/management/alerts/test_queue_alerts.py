"""Jobs that are required only by default page at most daily, on the real owner and state machine."""

from unittest.mock import patch

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.schedule_spec import Retry
from fencepost.worker.protocol import TaskTarget
from tests.runner.management.alerts.test_outstanding_alerts import failing, resolve, scenario
from tests.support.monitored import alerts, serve
from tests.support.rows import spec
from tests.support.runner import operation, tick, trigger_run

DAY_S = 900
"""Stands for a day between pages, which would take many polls."""
PAGE = ("trigger", "demo/outstanding/pay")


@pytest.fixture(autouse=True)
def short_days():
    with patch("fencepost.runner.owner.rule_alerts.REMIND_AFTER_MS", DAY_S * 1_000):
        yield


async def submit(one, job_id, required=UNSET):
    job = job_spec(JobBody("demo", job_id, call=TaskTarget("pay"), required=required), 0)
    op = SubmitJob(operation(job_id), replace(job, schedule_id=spec(job.name).schedule_id), 0, bounded=False)
    return (await one.runner.submit(one.management.with_cluster_settings(op, one.runner.fleet()))).detail["run_id"]


@scenario
async def test_further_failures_wait_for_the_daily_page(one, worker):
    await submit(one, "a")
    assert alerts(await serve(worker, 100, failing(worker))) == [PAGE]
    for job_id in "bcd":
        await submit(one, job_id)
        assert await serve(worker, 200, failing(worker)) == []
    pages = await serve(worker, DAY_S - 200)
    assert alerts(pages) == [("trigger", "demo/outstanding/pay#2"), ("resolve", "demo/outstanding/pay")]
    assert pages[0]["payload"]["custom_details"]["count"] == 4


@scenario
async def test_a_failure_after_the_alert_has_ended_waits_for_the_next_day(one, worker):
    first = await submit(one, "a")
    assert alerts(await serve(worker, 100, failing(worker))) == [PAGE]
    await resolve(one, first)
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/outstanding/pay")]
    await submit(one, "b")
    assert await serve(worker, DAY_S - 300, failing(worker)) == []
    assert alerts(await serve(worker, 200)) == [PAGE]


@scenario
async def test_a_declared_job_pages_although_the_queue_fails_after_it(one, worker):
    await submit(one, "a")
    assert alerts(await serve(worker, 100, failing(worker))) == [PAGE]
    declared = await submit(one, "b", required=True)
    await worker.report(worker.finish(await worker.launched(), succeeded=False))
    await submit(one, "c")
    (page,) = await serve(worker, 200, failing(worker))
    assert page["payload"]["custom_details"]["run_id"] == declared
    await submit(one, "d")
    assert await serve(worker, 300, failing(worker)) == []


@scenario
async def test_the_daily_page_does_not_silence_a_task_that_begins_to_fail(one, worker):
    await submit(one, "a")
    assert alerts(await serve(worker, 100, failing(worker))) == [PAGE]
    for n in range(12):
        await submit(one, f"b{n}")
    assert alerts(await serve(worker, 200, failing(worker))) == [("trigger", "demo/failing/pay")]


@scenario
async def test_a_schedule_that_is_required_by_default_pages_for_each_failure(one, worker):
    await one.apply(tick(every_s=86_400, retry=Retry(1), required_by_default=True))
    for key in ("demo/outstanding/tick", "demo/outstanding/tick#2"):
        await trigger_run(one, key=key)
        assert alerts(await serve(worker, 200, failing(worker))) == [("trigger", key)]
