"""The owner lists pods that it has no record of, and releases one only if no run can need its evidence."""

import asyncio

import pytest
from msgspec.structs import replace

from fencepost.runner.checkpoint.records import AttemptState
from fencepost.runner.workers.untracked_pods import is_untracked
from fencepost.worker.protocol.adoption import PodSummary, Sighting
from tests.support.clock import simulate
from tests.support.rows import attempt
from tests.support.runner import FakeWorker, running, voter

DELETED = PodSummary("jobs", "pay-1", "billing", "pay", "exited", 3, is_marked=True, is_deleted=True)


async def is_released(one, pod, **credential):
    worker = FakeWorker(one, **credential)
    poll = replace(worker.message(), sightings=[Sighting("r1", 1, "jobs/pay-1/u1", pod=pod)])
    return (await one.admission.poll(worker.principal, poll)).released == ["jobs/pay-1/u1"]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [({}, True), ({"is_marked": False}, False), ({"is_deleted": False}, False), ({"state": "unconfirmed"}, False)],
)
def test_a_pod_is_listed_until_its_reports_stop(changes, expected):
    async def scenario():
        async with running(one := voter()):
            assert await is_released(one, replace(DELETED, **changes)) is expected
            assert [each.pod.exit_code for each in one.runner.untracked_pods()] == [3]
            await asyncio.sleep(60)
            assert not one.runner.untracked_pods()

    simulate(scenario)


def test_a_worker_has_no_say_about_another_namespace():
    async def scenario():
        async with running(one := voter()):
            assert not await is_released(one, DELETED, namespaces=frozenset({"shop"}))
            assert not one.runner.untracked_pods()

    simulate(scenario)


def test_an_owner_without_a_quorum_releases_nothing():
    async def scenario():
        async with running(one := voter()):
            one.node.unblocked.clear()
            assert not await is_released(one, DELETED)

    simulate(scenario)


def test_a_release_follows_a_committed_barrier():
    async def scenario():
        async with running(one := voter()):
            before = one.node.committed_barriers
            assert await is_released(one, DELETED)
            assert one.node.committed_barriers == before + 1

    simulate(scenario)


def test_a_lost_attempt_of_a_known_run_is_evidence_until_the_attestation():
    assert not is_untracked(2, [attempt(n=1, state=AttemptState.UNKNOWN)])
    assert is_untracked(2, [attempt(n=1, state=AttemptState.QUIESCED)])
    assert not is_untracked(1, [attempt(n=1, state=AttemptState.QUIESCED)])
