"""The runner on one real voter with real files, as a check of the fake node."""

import asyncio
import random
import time
from dataclasses import dataclass
from pathlib import Path

from fencepost.cluster.node import Node
from fencepost.cluster.ports import Identity
from fencepost.cluster.ports import Timing as RaftTiming
from fencepost.cluster.storage.disk_identity import create_disk
from fencepost.runner import ports
from fencepost.runner.admission.service import Admission
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from tests.support.fake_node import CLUSTER_ID
from tests.support.runner import URLS, FakeWorker, operation, tick


class RealClock:
    """The host's wall time at creation, advanced by the running event loop's clock."""

    def __init__(self) -> None:
        self.mono_s = asyncio.get_running_loop().time
        self._offset_s = time.time() - self.mono_s()

    def wall_ms(self) -> int:
        return int((self._offset_s + self.mono_s()) * 1_000)


@dataclass(frozen=True)
class Opened:
    admission: Admission


def opened(data_dir: Path, machine: Checkpoint) -> Node:
    clock, timing = RealClock(), RaftTiming(0.05, 0.1, 0.01, 0.005)
    return Node.open(
        data_dir,
        name="node1",
        cluster_id=CLUSTER_ID,
        members=["node1"],
        machine=machine,
        clock=clock,
        randomness=random.Random(1),
        timing=timing,
    )


async def test_a_run_goes_from_occurrence_to_success_and_survives_a_restart(tmp_path: Path) -> None:
    create_disk(tmp_path, Identity(CLUSTER_ID, 1, "node1", "d" * 32, {"node1": "d" * 32}))
    for life in (1, 2):
        memory = Checkpoint(CLUSTER_ID)
        node: Node = opened(tmp_path, memory)
        port: ports.Node = node
        clock = RealClock()
        runner = Runner(node=port, memory=memory, clock=clock, name="node1", voters=1, timing=Timing())
        admission = Admission(runner=runner, node=port, memory=memory, clock=clock, urls=URLS, timing=Timing())
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(node.run()), group.create_task(runner.run())]
            async with asyncio.timeout(30):
                while not runner.is_owner:  # noqa: ASYNC110 -- the runner has no hook only for tests
                    await asyncio.sleep(0.005)
                worker = FakeWorker(Opened(admission), incarnation=f"i{life}")
                applied = await runner.submit(Apply(operation("k1"), (), (tick(),)))
                assert (applied.kind, applied.again) == ("done", life == 2)
                claim = await worker.claim()
                worker.hold(claim)
                answer = await worker.permit(claim)
                assert (answer.kind, answer.token) == ("granted", (1 << 40) + life)
                assert (await worker.report(worker.finish(claim))).kind == "recorded"
                assert runner.epoch == life
            for task in tasks:
                task.cancel()
        await node.close()
