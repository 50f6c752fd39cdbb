"""The owner lets a restarted worker report first."""

import asyncio

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import OnEvents, Retry
from fencepost.worker.protocol import CannotTell, Quiet, TaskTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import FakeWorker, cancel, running, tick, trigger_run, voter

TASKS = [TaskForm("pay", ())]


def payout(idempotent, every_s=3_600, **changes):
    settings = {"target": TaskTarget("pay"), "retry": Retry(attempts=3), "on_unknown": "prove"}
    return tick(every_s=every_s, idempotent=idempotent, **settings, **changes)


async def poll_without_claims(worker, seconds=5):
    for _ in range(seconds):
        assert not (await worker.poll()).claims
        await asyncio.sleep(1)  # simulated time


def test_a_restarted_worker_has_time_to_report_on_cancelled_work():
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(payout(True))
            run_id = await trigger_run(one)
            claim = await FakeWorker(one, tasks=TASKS).launched()
            await cancel(one, run_id)
            successor = FakeWorker(one, incarnation="i2", life=2, tasks=TASKS)
            successor.hold(claim, "accepted", observable=False)
            await poll_without_claims(successor)
            assert not queries.attempts(one.log.db, run_id)[0].unresolved
            await successor.report(
                CannotTell(run_id=run_id, attempt=1, incarnation="i1", ledger="l1", process_exited=True)
            )
            assert one.states() == ["Quiesced"]

    simulate(scenario)


@pytest.mark.parametrize(
    ("idempotent", "delay_s", "was_unknown"), [(True, 5, False), (True, 35, True), (UNSET, 5, True)]
)
def test_a_restarted_worker_has_time_to_report_on_idempotent_work(idempotent, delay_s, was_unknown):
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(payout(idempotent))
            run_id = await trigger_run(one)
            killed = FakeWorker(one, tasks=TASKS)
            claim = await killed.launched()
            await killed.poll()
            successor = FakeWorker(one, incarnation="i2", life=2, tasks=TASKS)
            successor.hold(claim, "accepted", observable=False)
            await poll_without_claims(successor, delay_s)
            assert one.states() == ["Unknown" if was_unknown else "Active"]
            exited = CannotTell(run_id=run_id, attempt=1, incarnation="i1", ledger="l1", process_exited=True)
            await successor.report(exited)
            if idempotent:
                retry = await successor.launched()
                assert (retry.binding.attempt, retry.idempotency_key) == (2, claim.idempotency_key)

    simulate(scenario)


@pytest.mark.parametrize(
    ("idempotent", "attempts", "is_proved_meanwhile", "will_retry"),
    [(True, 3, False, True), (True, 3, True, True), (True, 1, False, False), (UNSET, 3, False, False)],
)
def test_the_unknown_notification_says_whether_a_retry_follows(idempotent, attempts, is_proved_meanwhile, will_retry):
    async def scenario():
        one = voter()
        async with running(one):
            work = replace(payout(idempotent), retry=Retry(attempts=attempts))
            await one.apply(work, spec("on-call", trigger=OnEvents(("unknown",))))
            run_id = await trigger_run(one)
            lost = FakeWorker(one, tasks=TASKS, serves=["task"])
            await lost.report(lost.cannot_tell(await lost.launched()))
            if is_proved_meanwhile:
                await lost.report(Quiet(run_id=run_id, attempt=1, incarnation=lost.incarnation, ledger=lost.ledger))
            assert queries.run(one.log.db, run_id).state.value == ("Pending" if is_proved_meanwhile else "Unknown")
            text = (await FakeWorker(one, "w2", "i2", "l2").claim()).target.env["FENCEPOST_NOTICE"]
            assert ("is retried once its stop is proved" in text) is will_retry
            assert ("will not be retried" in text) is not will_retry

    simulate(scenario)
