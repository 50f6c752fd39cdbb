"""An attempt records the host on which its work runs."""

import pytest

from fencepost.worker.protocol import CommandTarget, PodTarget, RemoteTarget
from tests.support.clock import simulate
from tests.support.rows import endpoint
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

COMMAND = CommandTarget(("true",))


@pytest.mark.parametrize(
    ("target", "reported", "version", "recorded"),
    [
        (COMMAND, "web-1", 4, "web-1"),
        (COMMAND, None, 4, None),
        (COMMAND, "web-1", 3, None),
        (PodTarget(image="report"), "web-1", 4, None),
        (RemoteTarget("ledger"), "web-1", 4, None),
    ],
    ids=["command", "old worker", "during an upgrade", "pod", "remote job"],
)
def test_a_claim_records_the_workers_host_only_for_work_that_runs_there(target, reported, version, recorded):
    async def scenario():
        one = voter()
        one.node.cluster_version = version
        async with running(one):
            await one.apply(tick(every_s=86_400, target=target), endpoints=(endpoint(),))
            await trigger_run(one)
            await FakeWorker(one, host=reported, serves=["command", "pod", "remote"]).launched()
            assert [each.host for each in one.attempts()] == [recorded]

    simulate(scenario)
