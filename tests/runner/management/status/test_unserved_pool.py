"""Warnings about a run in a pool that has no worker, or only drained workers."""

import asyncio
from collections.abc import Collection

from fencepost.runner.management.api.runs import run_routes
from fencepost.runner.schedule_spec import PoolSpec
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import VERSION, Poll
from fencepost.worker.protocol.targets import supported_extensions
from tests.support.clock import simulate
from tests.support.management import OPERATOR
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter


def waits_for(one: Voter, run_id: str, drained: Collection[str] = ()) -> str:
    details = run_routes.show_run(one.log.db, OPERATOR, run_id, diagnose=one.runner.fleet(drained).diagnose)
    assert details.waits_for is not None
    return details.waits_for


def test_show_reports_an_unserved_pool_after_the_startup_grace_period() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600, pool="gpu"), pools=(PoolSpec("gpu", 4),))
            run_id = await trigger_run(one)
            plain = FakeWorker(one, pools=frozenset({"default"}))
            await plain.poll()
            generic = "a worker of pool gpu that has a free slot; see `fencepost status`"
            assert waits_for(one, run_id) == generic, "others may not have polled this owner yet"
            await asyncio.sleep(11)  # of simulated time: for ten of these seconds the owner still expects others
            assert waits_for(one, run_id) == (
                "a worker that can take it: no connected worker serves pool gpu for namespace demo: start one that does,"
                " or add it to a worker: if `init` created the worker, extend `pools` of its [[principal]] on every voter"
                " and reload them; if it was invited, run `fencepost worker pools NAME POOL,...`; see `fencepost status`"
            )
            assert "principal" not in Fleet([]).diagnose(None, "gpu", "demo").message, "no worker could be given it"
            full = FakeWorker(one, "w2", "i2", "l2", slots=0, pools=frozenset({"gpu"}))
            await full.poll()
            assert waits_for(one, run_id) == generic
            assert waits_for(one, run_id, ["w2"]) == (
                "a worker that can take it: all workers serving pool gpu for namespace demo are drained: w2;"
                " run `fencepost undrain`; see `fencepost status`"
            )
            assert waits_for(one, run_id, ["w1"]) == generic

    simulate(scenario)


def test_show_names_a_worker_whose_own_file_omits_the_pool():
    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600, pool="gpu"), pools=(PoolSpec("gpu", 4),))
            run_id = await trigger_run(one)
            await asyncio.sleep(11)  # of simulated time, until the owner expects no more workers
            poll = Poll(
                version=VERSION,
                incarnation="i",
                ledger="l",
                life=1,
                number=1,
                epoch=0,
                slots=1,
                held=[],
                extensions=sorted(supported_extensions()),
                wait_s=0,
                pools=["default"],
            )
            owned = one.runner.owned
            owned.workers.record_poll(
                "w1",
                frozenset({"default", "gpu"}),
                None,
                poll,
                served_s=owned.served.served_s,
                mono_s=one.clock.mono_s(),
                contact_s=30,
            )
            assert "w1 may serve pool gpu but does not list it: delete `pools` from" in waits_for(one, run_id)

    simulate(scenario)
