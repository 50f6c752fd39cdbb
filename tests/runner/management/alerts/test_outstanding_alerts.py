"""Each newly outstanding occurrence pages once, on the real owner and state machine."""

import re
import sqlite3
from contextlib import closing

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.alerts.open_alerts import LOG, scan_open_alerts
from fencepost.runner.management.api.status.metrics import cluster_series
from fencepost.runner.schedule_spec import After, At, Retry
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.monitored import PAGER, alerts, monitored, names, rule, serve, status
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter


def scenario(test):
    """Run an async test with an owner, a PagerDuty rule for conditions and one worker."""

    async def run():
        one = voter()
        async with monitored(one):
            await one.apply(rule(), endpoints=(PAGER,), key="rule")
            worker = FakeWorker(one, tasks=[TaskForm("pay")], slots=64, reserve=4)
            assert await serve(worker, 61) == []
            await test(one, worker)

    return lambda: simulate(run)


def failing(worker):
    return lambda claim: worker.report(worker.finish(claim, succeeded=False))


async def submit(one, *ids):
    fields = {"target": TaskTarget("pay"), "deadline_s": 86_400, "retry": Retry(1), "required": True}
    jobs = [spec(f"job:{each}", At((0,)), **fields) for each in ids]
    results = await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in jobs])
    return [each.detail["run_id"] for each in results]


async def resolve(one, *run_ids):
    await one.runner.submit_all([Resolve(operation(f"resolve {each}"), each, "done") for each in run_ids])


@scenario
async def test_one_failed_job_pages_with_one_next_step_until_it_is_resolved(one, worker):
    (run_id,) = await submit(one, "secret-id")
    (page,) = await serve(worker, 200, failing(worker))
    assert alerts([page]) == [("trigger", "demo/outstanding/pay")]
    assert set(re.findall("`fencepost [^`]*`", str(page))) == {"`fencepost recover`"}
    assert "secret-id" not in str(page)
    assert b'fencepost_outstanding_occurrences{namespace="demo"} 1.0' in cluster_series(status(one), (), (), 0)
    outsider = status(one, Principal("other", "operator", frozenset({"other"})))
    assert (outsider.outstanding, outsider.outstanding_counts, outsider.conditions) == ([], {}, [])
    await resolve(one, run_id)
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/outstanding/pay")]
    assert "outstanding" not in names(one)


@scenario
async def test_an_occurrence_that_replaces_a_resolved_one_between_two_checks_pages(one, worker):
    (first,) = await submit(one, "a")
    assert len(await serve(worker, 200, failing(worker))) == 1
    await resolve(one, first)
    await submit(one, "b")
    assert alerts(await serve(worker, 120, failing(worker))) == [("trigger", "demo/outstanding/pay#2")]


@scenario
async def test_a_restore_sends_the_open_alerts_of_its_backup_again(one, worker):
    await submit(one, "a")
    assert len(await serve(worker, 200, failing(worker))) == 1
    with closing(sqlite3.connect(":memory:")) as backup:
        backup.deserialize(one.log.db.serialize())
        restore(backup, Restore(2, one.clock.wall_ms(), "olga", "gone"))
        resent = [
            alert.needs_resend
            for rule_id, found in slices.complete(backup, scan_open_alerts({})).conditions.items()
            if rule_id != LOG
            for alert in found.values()
        ]
    assert resent == [True]


@scenario
async def test_a_repaired_rule_gets_one_page_for_two_open_alerts_of_a_subject(one, worker):
    for job_id in "ab":
        await submit(one, job_id)
        assert len(await serve(worker, 100, failing(worker))) == 1
    repaired = replace(PAGER, spec=replace(PAGER.spec, url="https://pager.example/repaired"))
    await one.apply(rule(), endpoints=(repaired,), key="repair")
    sent = sorted(alerts(await serve(worker, 100)))
    assert sent == [("resolve", "demo/outstanding/pay"), ("trigger", "demo/outstanding/pay#2")]


@scenario
async def test_a_mass_failure_pages_once(one, worker):
    run_ids = await submit(one, *range(30))
    assert alerts(await serve(worker, 200, failing(worker))) == [("trigger", "demo/outstanding/pay")]
    assert "failing" in names(one)
    await one.runner.submit_all([Rerun(operation(f"again {each}"), each) for each in run_ids])
    assert alerts(await serve(worker, 120)) == [("resolve", "demo/outstanding/pay")]


@scenario
async def test_a_failed_schedule_pages_once_and_another_success_does_not_end_the_alert(one, worker):
    await one.apply(tick(every_s=86_400, required=True))
    await trigger_run(one)
    assert alerts(await serve(worker, 200, failing(worker))) == [("trigger", "demo/outstanding/tick")]
    await trigger_run(one, "t2")
    assert await serve(worker, 200) == []
    assert names(one) == ["outstanding"]


async def apply_chain(one, **upstream):
    soon = At((one.clock.wall_ms() + 10_000,))
    await one.apply(spec("load", soon, **upstream), spec("payout", After("load"), required=True))


@scenario
async def test_a_dependant_is_a_symptom_of_its_outstanding_upstream(one, worker):
    await apply_chain(one, required=True)
    assert alerts(await serve(worker, 150, failing(worker))) == [("trigger", "demo/outstanding/load")]
    causes = {each.subject: each.caused_by for each in status(one).conditions if each.name == "outstanding"}
    assert causes == {"load": None, "payout": "outstanding/demo/load"}


@scenario
async def test_a_page_for_two_jobs_counts_them_and_ends_a_minute_after_both(one, worker):
    run_ids = await submit(one, "a", "b")
    (page,) = await serve(worker, 200, failing(worker))
    assert page["payload"]["custom_details"]["count"] == 2
    await resolve(one, *run_ids)
    assert await serve(worker, 45) == []
    assert alerts(await serve(worker, 30)) == [("resolve", "demo/outstanding/pay")]
