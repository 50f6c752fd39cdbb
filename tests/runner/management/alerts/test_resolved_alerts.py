"""What a resolution does to alerts, on the real owner and state machine."""

import asyncio

from fencepost.runner.checkpoint.ops.management_ops import AttestOp
from fencepost.runner.checkpoint.ops.resolution_ops import Resolve
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Manual, OnEvents, Retry
from fencepost.worker.protocol import Interruption, Quiet
from tests.runner.management.alerts.test_condition_monitor import failing, scenario, submit
from tests.support.monitored import alerts, names, serve
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, trigger_run


async def resolve(one, run_ids, outcome="done", key="resolve"):
    results = await one.runner.submit_all([Resolve(operation(f"{key} {each}"), each, outcome) for each in run_ids])
    assert {each.kind for each in results} == {"done"}


async def attest(one, run_id):
    (attempt,) = queries.attempts(one.log.db, run_id)
    op = AttestOp(operation(f"attest {run_id}"), run_id, 1, "Rita", "it is off", "seen", attempt.revision)
    assert (await one.runner.submit(op)).kind == "done"


async def lose(one, worker, start):
    """Let a second worker launch what `start` creates and fall silent; return it, the claim and the pages."""
    other = FakeWorker(one, name="w2", incarnation="i2", ledger="l2", tasks=worker.tasks, host="web-2")
    await other.poll()
    slots, worker.slots = worker.slots, 0
    await worker.poll()
    await start()
    claim = await other.launched()
    worker.slots = slots
    return other, claim, alerts(await serve(worker, 400))


@scenario
async def test_resolving_failed_jobs_ends_their_alert_and_undoing_it_pages_again(one, worker):
    run_ids = await submit(one, 12)
    assert alerts(await serve(worker, 60, failing(worker))) == [("trigger", "demo/failing/mail")]
    await resolve(one, run_ids, "not_needed")
    assert (alerts(await serve(worker, 90)), names(one)) == ([("resolve", "demo/failing/mail")], [])
    await resolve(one, run_ids, "undo", key="undo")
    assert alerts(await serve(worker, 90)) == [("trigger", "demo/failing/mail")]


@scenario
async def test_resolving_an_interrupted_job_ends_its_alert(one, worker):
    (run_id,) = await submit(one, 1)
    report = Quiet(**worker._of(run_id, 1), interrupted=Interruption("unknown", one.clock.wall_ms()))
    assert alerts(await serve(worker, 70, lambda _: worker.report(report))) == [("trigger", "demo/outstanding/mail")]
    await resolve(one, [run_id])
    assert (alerts(await serve(worker, 90)), names(one)) == ([("resolve", "demo/outstanding/mail")], [])


@scenario
async def test_attesting_and_then_resolving_a_job_closes_the_page_and_sends_no_other(one, worker):
    _, claim, pages = await lose(one, worker, lambda: submit(one, 1))
    (key,) = (key for _, key in pages if "unresolved" in key)
    await attest(one, claim.binding.run_id)
    assert await serve(worker, 300) == []  # the attester checks the job's effects
    await resolve(one, [claim.binding.run_id])
    later = alerts(await serve(worker, 1_000))
    assert [each for each in later if "worker_out_of_contact" not in each[1]] == [("resolve", key)]


@scenario
async def test_a_job_that_turns_out_to_be_running_pages_until_a_person_resolves_it_again(one, worker):
    other, claim, _ = await lose(one, worker, lambda: submit(one, 1))
    run_id = claim.binding.run_id
    await attest(one, run_id)
    await resolve(one, [run_id], "not_needed")
    await serve(worker, 90)
    other.slots = 0
    pages, _ = await asyncio.gather(serve(worker, 60), serve(other, 60))
    key = f"demo/outstanding/{run_id}"
    (page,) = (each for each in pages if each["dedup_key"].endswith(key))
    assert page["payload"]["summary"] == (
        "Critical: A job of mail in demo was resolved as not needed by operator,"
        " but its worker has since reported that it was still running"
    )
    await other.report(other.finish(claim))
    other.drop(claim)
    assert "outstanding" in names(one)
    await resolve(one, [run_id], key="again")
    assert ("resolve", key) in alerts(await serve(worker, 90))


@scenario
async def test_attesting_and_then_resolving_a_schedule_pages_nobody_again_and_satisfies_expect(one, worker):
    await one.apply(spec("pay", Manual(), expect_s=1_500, retry=Retry(1)))
    _, claim, pages = await lose(one, worker, lambda: trigger_run(one, name="pay"))
    await attest(one, claim.binding.run_id)
    assert await serve(worker, 300) == []
    await resolve(one, [claim.binding.run_id])
    later = alerts(await serve(worker, 1_200))  # past the review, and past the deadline of `expect` before it
    assert [each for each in later if "worker_out_of_contact" not in each[1]] == [
        ("resolve", key) for _, key in pages if "unresolved" in key
    ]
    assert names(one) == ["worker_out_of_contact"]


@scenario
async def test_resolving_an_undelivered_notification_clears_its_rule(one, worker):
    await one.apply(spec("mailer", OnEvents(("failed",)), retry=Retry(1), overlap="allow"))
    await submit(one, 1)
    pages = alerts(await serve(worker, 400, failing(worker)))
    assert pages == [("trigger", "demo/notification/mailer")]
    (notification,) = (each for each in one.runs() if each.schedule == "mailer")
    await resolve(one, [notification.run_id], "not_needed")
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/notification/mailer")]
