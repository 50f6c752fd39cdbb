"""With nearly full disks, no new work starts, but operations that finish work or free space are accepted."""

import asyncio

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.ports import PeerStatus
from fencepost.runner.checkpoint.ops.management_ops import REFUSED, Line, Note
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, SetEnabled, Trigger
from fencepost.runner.owner.successor import has_disk_space
from tests.support.clock import simulate
from tests.support.fake_node import HEALTHY
from tests.support.runner import FakeWorker, cancel, operation, running, tick, trigger_run, voter

LOW = [PeerStatus(each.name, True, 1, each.disk_id, "voter", low=True) for each in HEALTHY]


@pytest.mark.parametrize(("others", "room"), [(HEALTHY, True), ([LOW[0], HEALTHY[1]], True), (LOW, False)])
def test_new_work_needs_disk_space_on_a_majority(others: list[PeerStatus], room: bool) -> None:
    one = voter()
    one.node.others = others
    assert has_disk_space(one.node.status()) is room


def test_low_disk_space_blocks_new_work_but_not_operations_that_free_space() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.others = HEALTHY
        async with running(one):
            await one.apply(tick(every_s=3_600), tick("quick"), tick("gone", 3_600))
            worker = FakeWorker(one, slots=3)
            run_id = await trigger_run(one)
            claim = await worker.launched()
            one.node.others = LOW
            await asyncio.sleep(2)
            made = len(one.runs())
            for op in (
                Apply(operation("a9"), (), (tick("new"),)),
                Trigger(operation("t9"), "demo", "gone"),
                SetEnabled(operation("e8"), "demo", "gone", enabled=True),
                Note((Line("unknown", REFUSED, "management, 9 times"),)),
            ):
                with pytest.raises(NotApplied) as refused:
                    await one.runner.submit(op)
                assert refused.value.why is NotAppliedReason.STORE_LOW
            assert (await one.runner.submit(Delete(operation("d9"), "demo", "gone"))).kind == "done"
            disable = SetEnabled(operation("e9"), "demo", "tick", enabled=False)
            assert (await one.runner.submit(disable)).kind == "done"
            await asyncio.sleep(10)
            assert len(one.runs()) == made, "nothing is materialised"
            await cancel(one, run_id)
            assert [stop.run_id for stop in (await worker.poll()).stops] == [run_id]
            assert (await worker.report(worker.finish(claim))).kind == "recorded"
            one.node.others = HEALTHY
            await asyncio.sleep(5)
            assert len(one.runs()) > made

    simulate(scenario)
