"""Who is paged for required work that is late, Unknown or blocked, on the real owner and state machine."""

import asyncio
from unittest.mock import patch

from msgspec import UNSET

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.schedule_spec import After, At, Retry
from fencepost.worker.protocol import TaskTarget
from tests.runner.management.alerts.test_outstanding_alerts import apply_chain, failing, resolve, scenario
from tests.support.monitored import PAGER, alerts, names, rule, serve
from tests.support.rows import spec
from tests.support.runner import operation, tick, trigger_run

DAY_MS = 86_400_000


async def submit(one, job_id="a", within_s=120):
    fields = {"target": TaskTarget("pay"), "deadline_s": 10 * 86_400, "retry": Retry(1), "required": True}
    job = spec(f"job:{job_id}", At((0,)), required_within_s=within_s, **fields)
    return (await one.runner.submit(SubmitJob(operation(job.name), job, 0, bounded=False))).detail["run_id"]


@scenario
async def test_a_hung_job_pages_until_it_succeeds(one, worker):
    run_id = await submit(one, "secret-id")
    claim = await worker.launched()
    assert await serve(worker, 120) == []
    (page,) = await serve(worker, 60)
    assert alerts([page]) == [("trigger", "demo/late/pay")]
    assert page["payload"]["severity"] == "critical"
    assert run_id in str(page)
    assert "still running" in str(page)
    assert "secret-id" not in str(page)
    await worker.report(worker.finish(claim))
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/late/pay")]


@scenario
async def test_late_work_that_fails_continues_its_incident(one, worker):
    run_id = await submit(one)
    claim = await worker.launched()
    assert alerts(await serve(worker, 180)) == [("trigger", "demo/late/pay")]
    await worker.report(worker.finish(claim, succeeded=False))
    assert await serve(worker, 200) == []
    assert "outstanding" in names(one)
    await resolve(one, run_id)
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/late/pay")]


@scenario
async def test_another_failure_pages_beside_late_work(one, worker):
    await submit(one)
    await worker.launched()
    assert alerts(await serve(worker, 180)) == [("trigger", "demo/late/pay")]
    await submit(one, "b")
    await worker.report(worker.finish(await worker.launched(), succeeded=False))
    assert alerts(await serve(worker, 100)) == [("trigger", "demo/outstanding/pay")]


@scenario
async def test_a_dependant_whose_hung_upstream_fails_continues_its_incident(one, worker):
    soon = At((one.clock.wall_ms() + 1_000,))
    await one.apply(spec("load", soon), spec("payout", After("load"), required=True, required_within_s=60))
    claim = await worker.launched()
    (page,) = await serve(worker, 120)
    assert alerts([page]) == [("trigger", "demo/late/payout")]
    assert "demo/load" in str(page)
    await worker.report(worker.finish(claim, succeeded=False))
    assert await serve(worker, 200) == []


@scenario
async def test_a_job_from_before_the_upgrade_gets_the_default_limit(one, worker):
    with patch.object(Feature.LATE_WORK, "since", 99):
        await submit(one, within_s=UNSET)
    assert one.log.db.execute("SELECT * FROM job_deadlines").fetchall() == []
    one.node.depose()
    await asyncio.sleep(1)
    one.node.elect()
    await one.wait_until_owner()
    await worker.launched()
    await serve(worker, 50)
    ((allowed_ms,),) = one.log.db.execute("SELECT late_ms - from_ms FROM job_deadlines")
    assert allowed_ms == DAY_MS


@scenario
async def test_an_unknown_job_pages_the_rule_of_its_namespace_as_soon_as_a_global_one(one, worker):
    await one.apply(rule("team", all_namespaces=UNSET), endpoints=(PAGER,), key="team")
    await submit(one, within_s=UNSET)
    claim = await worker.launched()
    await worker.report(worker.cannot_tell(claim))
    assert await serve(worker, 50) == []
    keys = sorted(key for _, key in alerts(await serve(worker, 40)))
    assert keys == ["demo/unresolved/pay", "unresolved/w1"]


@scenario
async def test_an_unknown_scheduled_run_pages_each_rule_once(one, worker):
    await one.apply(rule("team", all_namespaces=UNSET), tick(every_s=86_400, required=True, required_within_s=120))
    await trigger_run(one)
    await worker.report(worker.cannot_tell(await worker.launched()))
    assert sorted(key for _, key in alerts(await serve(worker, 250))) == ["demo/unresolved/tick", "unresolved/w1"]


@scenario
async def test_a_missed_dependant_pages_in_place_of_the_warning_about_its_upstream(one, worker):
    await apply_chain(one)
    (page,) = await serve(worker, 150, failing(worker))
    assert alerts([page]) == [("trigger", "demo/outstanding/payout")]
    assert page["payload"]["severity"] == "critical"


@scenario
async def test_another_schedule_of_the_same_task_keeps_its_warning(one, worker):
    soon, target = At((one.clock.wall_ms() + 10_000,)), TaskTarget("pay")
    failed = [spec(name, soon, target=target) for name in ("load", "other")]
    await one.apply(*failed, spec("payout", After("load"), required=True))
    pages = {page["dedup_key"].split("/", 3)[3]: str(page) for page in await serve(worker, 150, failing(worker))}
    assert sorted(pages) == ["demo/failing/pay", "demo/outstanding/payout"]
    assert "demo/other" in pages["demo/failing/pay"]
