"""A release that supports version 3 and runs at no version below 2, beside voters that allow only 1."""

import pytest

from fencepost.cluster.entry import NO_OP, encode_version_raise
from fencepost.cluster.messages import PROTOCOL_VERSION, Append, Hello, Matched, PreVote, Vote, VoterStatus, WouldVote
from fencepost.cluster.raft.outdated_voters import STOPPED_AFTER_S
from tests.support.raft import CLUSTER, ReplicaHarness, acknowledge_all, become_follower
from tests.support.state_machine import AppendMachine

OLD = VoterStatus(2, 1)
HELD = VoterStatus(2, 1, version_without_hold=2)
PREVIOUS = VoterStatus(2, 2)
NEW = VoterStatus(2, 3)
STEPS = "stop every process, upgrade, remove any pin below 2, and start"


@pytest.fixture
def harness(tmp_path):
    """The voter node1, just upgraded, whose history is at cluster version 1."""
    before = ReplicaHarness(tmp_path)
    before.link("node2")
    become_follower(before)
    before.replica.close()
    machine = AppendMachine()
    machine.version, machine.lowest_version = 3, 2
    return ReplicaHarness(tmp_path, machine=machine)


def connect(harness, peer, status, life="first process"):
    link = harness.link(peer, f"s-{peer}")
    link.life = life
    harness.receive(peer, 1, status)
    return link


def rejection(harness, peer, life="first process"):
    disk_id = harness.identity.members[peer]
    return harness.replica.hello_rejection(Hello(PROTOCOL_VERSION, CLUSTER, 1, peer, disk_id, 1, 2, bytes(16), life))


def campaigns(harness, peer):
    harness.links[peer].frames.clear()
    harness.wait(1.0)
    return bool(harness.links[peer].sent(PreVote))


def lead_with_node2(harness):
    assert campaigns(harness, "node2")
    harness.receive("node2", 1, WouldVote(2))
    harness.receive("node2", 2, Vote())
    acknowledge_all(harness, 2)
    harness.replica.barrier(lambda _: None)
    harness.replica.tick()
    acknowledge_all(harness, 2)


@pytest.mark.parametrize("third", [None, OLD, HELD], ids=["lost", "old", "held"])
def test_an_upgraded_majority_rises_to_the_lowest_version_without_the_third_voter(harness, third):
    if third is not None:
        assert connect(harness, "node3", third).closed
    connect(harness, "node2", NEW)
    assert harness.replica.not_ready_reason is None
    lead_with_node2(harness)
    assert harness.replica.cluster_version == 2


@pytest.mark.parametrize("outdated", [OLD, HELD], ids=["old", "held"])
def test_an_upgraded_minority_neither_leads_nor_is_ready_until_the_outdated_voter_stops(harness, outdated):
    connect(harness, "node2", PREVIOUS)
    (reason,) = connect(harness, "node3", outdated).closed
    assert reason.startswith("node3 cannot rise")
    assert reason.endswith(STEPS)
    for _ in range(2 * int(STOPPED_AFTER_S)):
        assert rejection(harness, "node3") == reason
        assert not campaigns(harness, "node2")
        assert harness.replica.not_ready_reason == reason
    assert [each.name for each in harness.replica.status().voters if each.is_outdated] == ["node3"]

    harness.wait(STOPPED_AFTER_S)
    assert harness.replica.not_ready_reason is None
    assert campaigns(harness, "node2")


def test_a_refused_voter_is_accepted_as_soon_as_it_restarts_upgraded(harness):
    connect(harness, "node3", OLD)
    assert rejection(harness, "node3", life="second process") is None
    assert connect(harness, "node3", NEW, life="second process").closed == []
    assert [each.name for each in harness.replica.status().voters if each.is_outdated] == []


@pytest.mark.parametrize(("status", "leader"), [(OLD, None), (PREVIOUS, "node3")])
def test_a_leader_is_followed_only_once_its_status_has_arrived(harness, status, leader):
    link = harness.link("node3")
    heartbeat = Append(2, 2, 1, ((1, NO_OP),))
    harness.receive("node3", 1, heartbeat)
    assert (harness.replica.leader, link.sent(Matched), harness.log.last_index) == (None, [], 2)
    harness.receive("node3", 1, status)
    harness.receive("node3", 1, heartbeat)
    assert harness.replica.leader == leader


@pytest.mark.parametrize(
    ("status", "closed"),
    [(OLD, ["the cluster version is 2, but the release on node3 supports only 1; upgrade it"]), (HELD, [])],
)
def test_a_cluster_at_the_lowest_version_refuses_an_old_release_but_not_a_forgotten_hold(harness, status, closed):
    connect(harness, "node2", PREVIOUS)
    harness.receive("node2", 1, Append(3, 2, 1, ((1, encode_version_raise(2)),)))
    harness.catch_up()
    assert connect(harness, "node3", status).closed == closed
    assert harness.replica.not_ready_reason is None
    assert campaigns(harness, "node2")
