"""Silent workers are declared lost, and never cause an election."""

import asyncio

import pytest

from fencepost.cluster.ports import PeerStatus
from fencepost.runner.owner.successor import has_successor
from tests.support.clock import simulate
from tests.support.fake_node import HEALTHY
from tests.support.runner import FakeWorker, Voter, running, tick, trigger_run, voter


@pytest.mark.parametrize(
    ("others", "expected"),
    [
        (HEALTHY, True),
        ([*HEALTHY[:1], PeerStatus("node3", False, 1)], False),
        ([PeerStatus("node2", True, 1, "d2", "voter", full=True), PeerStatus("node3", False, 1)], False),
        ([PeerStatus("node2", True, 1, "d2", "catching_up"), PeerStatus("node3", False, 1)], False),
        ([], False),
    ],
)
def test_has_successor(others, expected) -> None:
    async def scenario() -> None:
        one = voter()
        one.node.others = others
        assert has_successor(one.node.status()) is expected

    simulate(scenario)


async def launched(one: Voter, *names: str) -> list[FakeWorker]:
    await one.apply(*(tick(name, 3_600) for name in names))
    workers = [FakeWorker(one, name, ledger=f"l-{name}", slots=1) for name in names]
    for worker in workers:
        await trigger_run(one, f"t-{worker.name}", worker.name)
        await worker.launched()
    for worker in workers:
        await worker.poll()
    return workers


def reasons(one: Voter) -> set[tuple[str, str | None]]:
    return {(row.state.value, row.reason) for row in one.attempts()}


def test_the_owner_stays_when_all_workers_go_silent() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.others = HEALTHY
        async with running(one):
            await launched(one, "a", "b", "c")
            await asyncio.sleep(29)
            assert reasons(one) == {("Admitted", None)}
            await asyncio.sleep(6)
            assert reasons(one) == {("Unknown", "worker_out_of_contact")}
            assert one.node.transfers == []

    simulate(scenario)
