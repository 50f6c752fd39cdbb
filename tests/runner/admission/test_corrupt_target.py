"""A command that was corrupted on disk is sent to no worker, and its voter steps down."""

import asyncio

from fencepost.worker.protocol import CommandTarget, NotOwner
from fencepost.worker.protocol.frozen_target import target_digest
from tests.support.clock import simulate
from tests.support.fake_node import HEALTHY
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter

ALTERED = "UPDATE payloads SET target = CAST(replace(target, 'true', 'tree') AS BLOB)"
MENDED = "UPDATE payloads SET target = CAST(replace(target, 'tree', 'true') AS BLOB)"


async def altered(one: Voter) -> str:
    await one.apply(tick(every_s=3_600))
    assert one.log.db.execute(ALTERED).rowcount == 1
    return await trigger_run(one)


async def found_out(worker: FakeWorker, one: Voter) -> None:
    """Poll until the voter believes its own tables no more; nothing is handed out meanwhile."""
    while not one.node.distrusted:
        reply = await one.admission.poll(worker.principal, worker.message(5.0))
        assert isinstance(reply, NotOwner) or not reply.claims, reply


def test_a_corrupted_target_is_not_dispatched_and_its_voter_steps_down() -> None:
    async def scenario() -> None:
        one = voter(voters=3)
        one.node.others = HEALTHY
        async with running(one):
            run_id = await altered(one)
            await found_out(FakeWorker(one), one)
            assert run_id in one.node.distrusted[0]
            assert one.node.leader_term is None, "whose tables are wrong decides nothing"

    simulate(scenario)


def test_the_claim_survives_and_is_dispatched_from_intact_tables() -> None:
    async def scenario() -> None:
        one = voter(voters=3)
        one.node.others = HEALTHY
        async with running(one):
            await altered(one)
            worker = FakeWorker(one)
            await found_out(worker, one)
            one.log.db.execute(MENDED)  # as another voter has them
            one.node.elect()
            await one.wait_until_owner()
            claim = await worker.claim()
            assert claim.target.argv == ("true",)
            assert target_digest(claim.target) == claim.binding.digest
            assert claim.binding.attempt == 1

    simulate(scenario)


def test_a_lone_voter_dispatches_intact_targets_and_backs_off_the_corrupt_one() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            run_id = await altered(one)
            await one.apply(tick("other", every_s=3_600, target=CommandTarget(argv=("sound",))), key="k2")
            other_id = await trigger_run(one, "t2", "other")
            worker, given = FakeWorker(one), set()
            for _ in range(60):
                for claim in (await worker.poll(5.0)).claims:
                    given.add(claim.binding.run_id)
                    worker.hold(claim)
                await asyncio.sleep(1)
            assert given == {other_id}
            assert one.node.distrusted
            tried = [attempt for attempt in one.attempts() if attempt.run_id == run_id]
            assert len(tried) <= 6, "once in a minute and a claim's deadline"

    simulate(scenario)
