"""A worker never receives a target with a field that it does not support."""

import asyncio

import pytest

from fencepost.runner.management.api.runs import run_routes
from fencepost.runner.schedule_spec import EndpointSpec
from fencepost.worker.protocol import targets
from fencepost.worker.protocol.kinds import kind_of
from fencepost.worker.protocol.targets import CommandTarget, Endpoint, RemoteTarget, TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.management import OPERATOR
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

SHOP = EndpointSpec("demo", "shop", Endpoint("https://shop.example", 5_000), 1)
TASKS = [TaskForm("close", ())]
NO_TARGET_FIELDS = frozenset({targets.IDEMPOTENT_EXTENSION})


def test_waiting_deliveries_do_not_hide_those_that_an_old_worker_supports():
    async def scenario():
        one = voter()
        async with running(one):
            put = tick("put", 3_600, target=WebhookTarget("shop", method="PUT"))
            await one.apply(put, tick("post", 3_600, target=WebhookTarget("shop")), endpoints=(SHOP,))
            for n, name in enumerate(("put", "put", "put", "post")):
                await trigger_run(one, f"t{n}", name)
                await asyncio.sleep(1)  # simulated time
            assert (await FakeWorker(one, extensions=NO_TARGET_FIELDS).claim()).schedule == "post"

    simulate(scenario)


async def poll_without_claims(worker):
    for _ in range(15):
        assert not (await worker.poll()).claims
        await asyncio.sleep(1)  # simulated time


@pytest.mark.parametrize("every_s", [1, 3_600], ids=["scheduled", "triggered"])
@pytest.mark.parametrize(
    ("target", "field"),
    [
        (CommandTarget(("true",)), "argv"),
        (WebhookTarget("shop"), "body"),
        (TaskTarget("close"), "args"),
        (RemoteTarget("shop"), "body"),
    ],
)
def test_a_run_waits_for_an_upgraded_worker_and_shows_why(monkeypatch, target, field, every_s):
    monkeypatch.setitem(targets._EXTENSION_FIELDS, kind_of(target), (field,))

    async def scenario():
        one = voter()
        async with running(one):
            old = FakeWorker(one, slots=9, tasks=TASKS, extensions=NO_TARGET_FIELDS)
            await old.poll()
            await one.apply(tick(every_s=every_s, target=target), endpoints=(SHOP,))
            if every_s > 1:
                await trigger_run(one)
            await poll_without_claims(old)
            (run_id,) = one.log.db.execute("SELECT MIN(run_id) FROM runs WHERE state = 'Pending'").fetchone()
            shown = run_routes.show_run(one.log.db, OPERATOR, run_id, diagnose=one.runner.fleet().diagnose)
            assert f"supports {kind_of(target)}.{field}: upgrade Fencepost on worker w1" in shown.waits_for

            claim = await FakeWorker(one, "w2", "i2", "l2", slots=2, tasks=TASKS).claim()
            assert (claim.binding.run_id, claim.binding.attempt, claim.target) == (run_id, 1, target)
            assert one.runner.fleet().diagnose(target, "default", "demo") is None
            assert one.runner.fleet(["w2"]).diagnose(target, "default", "demo").waits

    simulate(scenario)
