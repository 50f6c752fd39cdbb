"""A leader confirms reads with numbered rounds of heartbeats."""

import math

import pytest

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.errors import Applied, NotApplied, NotAppliedReason
from fencepost.cluster.messages import Alive, Append, Conflict, Full, Matched, Vote, WouldVote
from fencepost.cluster.raft import read_rounds
from tests.support.raft import ReplicaHarness
from tests.support.state_machine import appended


class Cluster(ReplicaHarness):
    """node1, which has followed node2 in term 1 and applied a version increase."""

    def __init__(self, home, voters=3):
        super().__init__(home, voters=voters)
        for rank in range(2, voters + 1):
            self.link(f"node{rank}")
        self.receive("node2", 1, Append(2, 1, 0, ((1, NO_OP),)))
        self.catch_up()

    @property
    def term(self):
        return self.replica.leadership.term

    def elect(self):
        """Win the next term, leaving its no-op uncommitted."""
        self.wait(1.3)
        term = self.term + 1
        for peer in self.links:
            self.receive(peer, term - 1, WouldVote(term))
        for peer in self.links:
            self.receive(peer, term, Vote())
        assert self.replica.leadership.role == "leader"

    def lead(self):
        self.elect()
        for peer in self.links:
            self.acknowledge(peer, 0)
        return self

    def read(self, *, tick=True):
        """Begin a read, and return the list that receives its outcome."""
        outcomes = []
        self.replica.read_barrier(outcomes.append)
        if tick:
            self.replica.tick()
        return outcomes

    def acknowledge(self, peer, read_round, **options):
        self.receive(peer, self.term, Matched(self.log.last_index, read_round), **options)


@pytest.fixture
def leader(tmp_path):
    return Cluster(tmp_path).lead()


def is_confirmed(outcomes):
    return [type(each) for each in outcomes] == [Applied]


def test_concurrent_reads_share_one_heartbeat_and_append_nothing(leader):
    last_index = leader.log.last_index
    for link in leader.links.values():
        link.frames.clear()
    reads = [leader.read(tick=False) for _ in range(3)]
    assert leader.replica.due_mono_s == -math.inf
    leader.replica.tick()
    for link in leader.links.values():
        assert [(each.message.entries, each.message.read_round) for each in link.sent(Append)] == [((), 1)]
    assert reads == [[], [], []]
    leader.acknowledge("node2", 1)
    assert reads == [[Applied(last_index, leader.term, None)]] * 3
    assert leader.log.last_index == last_index


def test_a_follower_names_the_round_of_the_append_that_it_answers(tmp_path):
    follower = Cluster(tmp_path)
    follower.receive("node2", 1, Append(2, 2, 1, (), read_round=7))
    follower.receive("node3", 2, Append(2, 2, 1, (), read_round=3))
    follower.receive("node2", 1, Append(2, 2, 1, (), read_round=8))
    assert [each.message for each in follower.links["node2"].sent(Matched | Alive)][-2:] == [Matched(2, 7), Alive()]
    assert [each.message for each in follower.links["node3"].sent(Matched)] == [Matched(2, 3)]


def test_a_read_that_arrives_after_a_round_began_waits_for_the_next(leader):
    first, second = leader.read(), leader.read()
    for peer in leader.links:
        leader.acknowledge(peer, 1)
    assert (is_confirmed(first), second) == (True, [])
    leader.acknowledge("node3", 2)
    assert is_confirmed(second)


def test_a_round_needs_a_majority_of_distinct_voters(tmp_path):
    leader = Cluster(tmp_path, voters=5).lead()
    read = leader.read()
    for _ in range(2):
        leader.acknowledge("node2", 1)
    assert read == []
    leader.acknowledge("node5", 1)
    assert is_confirmed(read)


@pytest.mark.parametrize("response", [Matched(3), Conflict(2), Alive(), Full()], ids=repr)
def test_a_response_that_does_not_name_the_round_confirms_nothing(leader, response):
    read = leader.read()
    for peer in leader.links:
        leader.receive(peer, leader.term, response)
    assert read == []


def test_an_acknowledgement_of_an_earlier_term_confirms_nothing(leader):
    """A restarted leader numbers its rounds from 1 again."""
    read = leader.read()
    leader.receive("node2", leader.term - 1, Matched(leader.log.last_index, 1))
    assert read == []


def test_an_acknowledgement_over_an_earlier_link_confirms_nothing(leader):
    earlier = leader.links["node2"]
    leader.link("node2", "s2")
    read = leader.read()
    frame = earlier.peer_frame(leader.term, Matched(leader.log.last_index, 1))
    for link in (earlier, leader.links["node2"]):
        leader.replica.received(link, frame)
    leader.replica.tick()
    assert read == []


def test_acknowledging_a_round_that_has_not_begun_closes_the_link(leader):
    leader.acknowledge("node2", 1)
    assert leader.links["node2"].closed == ["node2 acknowledges round 1 of reads, the latest is 0"]
    assert leader.read() == []


def test_a_disk_without_voting_rights_confirms_nothing(leader):
    leader.link("node2", "s2", disk_id="e" * 32)
    read = leader.read()
    leader.acknowledge("node2", 1)
    assert read == []


def test_a_round_is_not_credited_to_another_disk(leader):
    leader.link("node2", "s2", disk_id="e" * 32)
    read = leader.read()
    leader.acknowledge("node2", 1)
    leader.link("node2", "s3")
    leader.acknowledge("node2", 0)
    assert read == []


def test_a_round_whose_heartbeat_was_lost_is_repeated_on_the_next_link(leader):
    read = leader.read()
    link = leader.link("node2", "s2")
    leader.replica.tick()
    leader.acknowledge("node2", link.sent(Append)[-1].message.read_round)
    assert is_confirmed(read)


def test_a_new_leader_answers_only_once_an_entry_of_its_term_is_applied(tmp_path):
    leader = Cluster(tmp_path)
    leader.receive("node2", 1, Append(2, 2, 1, ((1, b"\x00acknowledged"),)))
    leader.elect()
    read = leader.read()
    leader.receive("node3", leader.term, Matched(3, 1))  # it lacks the new term's no-op
    assert read == []
    leader.acknowledge("node3", 1)
    assert is_confirmed(read)
    assert leader.replica.read(appended) == ["acknowledged"]


def test_a_read_follows_a_command_whose_outcome_was_reported_as_unknown(leader):
    """Otherwise its caller could read that it is not done, just before it commits."""
    leader.replica.propose(b"late", lambda _: None, within_s=0.01)
    leader.replica.tick()
    leader.wait(0.02)
    read = leader.read()
    leader.receive("node2", leader.term, Matched(leader.log.last_index - 1, 1))
    assert read == []
    leader.acknowledge("node2", 1)
    assert is_confirmed(read)


@pytest.mark.parametrize(
    ("stop", "why"),
    [
        (lambda leader: leader.receive("node3", leader.term + 1, Alive()), NotAppliedReason.NOT_LEADER),
        (lambda leader: leader.wait(2.0), NotAppliedReason.NOT_LEADER),
        (lambda leader: leader.replica.close(), NotAppliedReason.CLOSED),
    ],
    ids=["deposed", "isolated", "closed"],
)
def test_waiting_reads_fail_once_when_leadership_ends(leader, stop, why):
    reads = leader.read(), leader.read(tick=False)
    stop(leader)
    assert [[each.why for each in read] for read in reads] == [[why], [why]]
    with pytest.raises(NotApplied):
        leader.read()


def test_a_leader_with_a_full_disk_confirms_no_read(leader):
    read = leader.read()
    leader.free_bytes = 0
    leader.acknowledge("node2", 1)
    assert [type(each) for each in read] == [NotApplied]
    with pytest.raises(NotApplied, match="store_full"):
        leader.read()


def test_only_an_acknowledgement_that_a_read_awaits_wakes_the_leader(leader):
    leader.read()
    leader.acknowledge("node2", 1, tick=False)
    assert leader.replica.urgent
    leader.replica.tick()
    leader.acknowledge("node3", 1, tick=False)
    assert not leader.replica.urgent


def test_unconfirmed_rounds_are_bounded(leader, monkeypatch):
    monkeypatch.setattr(read_rounds, "MAX_ROUNDS", 2)
    reads = leader.read(), leader.read()
    with pytest.raises(NotApplied, match="queue_full"):
        leader.read()
    leader.acknowledge("node2", 2)
    assert all(map(is_confirmed, reads))
    assert leader.read() == []
