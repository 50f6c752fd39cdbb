"""An attestation is checked against the reports of connected workers, also right after a takeover."""

import asyncio

from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.runner import FakeWorker, Voter, cancel, operation, running, tick, trigger_run, voter


async def attest(one: Voter, key: str) -> OpResult:
    (row,) = one.attempts()
    return await one.runner.submit(AttestOp(operation(key), row.run_id, 1, "Rita", "gone", "OPS-7", row.revision))


def test_a_worker_that_lists_the_job_blocks_attestation_under_any_owner() -> None:
    async def scenario() -> None:
        log = FakeLog()
        one, two = voter(log), voter(log, name="node2")
        async with running(one, two):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            run_id = await trigger_run(one)
            await worker.launched()
            await worker.poll()
            await asyncio.sleep(65)  # it stood still, and its permit is void by now
            assert one.states() == ["Unknown"]
            await cancel(one, run_id)
            await worker.poll()
            refused = await attest(one, "a1")
            assert refused.reason == "still_alive"
            assert "lists attempt 1 as accepted" in str(refused.detail["heard"])

            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            refusal = await attest(two, "a2")
            assert (refusal.reason, "w1 has not polled" in str(refusal.detail["heard"])) == ("still_alive", True)
            worker.voter = two
            await worker.poll()
            assert "lists attempt 1 as accepted" in str((await attest(two, "a3")).detail["heard"])

            await asyncio.sleep(31)
            assert (await attest(two, "a4")).kind == "done", "silent for as long as it takes to be lost"

    simulate(scenario)


def test_a_new_owner_accepts_attestation_only_after_the_contact_timeout() -> None:
    async def scenario() -> None:
        log = FakeLog()
        one, two = voter(log), voter(log, name="node2")
        async with running(one, two):
            await one.apply(tick(every_s=3_600))
            worker = FakeWorker(one)
            run_id = await trigger_run(one)
            await worker.launched()
            await worker.poll()
            await asyncio.sleep(65)
            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            assert (await attest(two, "a1")).reason == "still_alive"
            await asyncio.sleep(31)
            assert (await attest(two, "a2")).kind == "done"
            assert (await two.runner.submit(Rerun(operation("r1"), run_id))).kind == "done"

    simulate(scenario)
