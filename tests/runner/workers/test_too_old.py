"""A worker before 0.8.0 gets no new work, and the waiting run names it."""

import asyncio

from fencepost.runner.management.api.runs import run_routes
from fencepost.worker.protocol import VERSION, Reports, SlotUpdate
from fencepost.worker.protocol.targets import IDEMPOTENT_EXTENSION, supported_extensions
from tests.support.clock import simulate
from tests.support.management import OPERATOR
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

OF_RELEASE_0_7 = supported_extensions() - {IDEMPOTENT_EXTENSION}


def test_neither_its_polls_nor_its_slot_updates_get_it_a_claim():
    async def scenario():
        one = voter()
        async with running(one):
            old = FakeWorker(one, reserve=4, extensions=OF_RELEASE_0_7)
            await one.apply(tick(every_s=3_600))
            run_id = await trigger_run(one)
            update = SlotUpdate(old.incarnation, old.ledger, 4, 4, [])
            for _ in range(35):
                assert not (await old.poll()).claims
                await one.admission.reports(old.principal, Reports(VERSION, old.next_number(), [], slot_update=update))
                await asyncio.sleep(1)  # simulated time
            shown = run_routes.show_run(one.log.db, OPERATOR, run_id, diagnose=one.runner.fleet().diagnose)
            assert "upgrade Fencepost on worker w1" in shown.waits_for

            claim = await FakeWorker(one, "w2", "i2", "l2").claim()
            assert (claim.binding.run_id, claim.binding.attempt) == (run_id, 1)

    simulate(scenario)
