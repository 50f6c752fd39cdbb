"""A voter with a full disk sends no election message that it could not persist."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import NO_OP, REGULAR
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.messages import (
    Alive,
    Append,
    Conflict,
    Full,
    Matched,
    Message,
    PreVote,
    RequestVote,
    TimeoutNow,
    Vote,
    VoterStatus,
    WouldVote,
)
from fencepost.cluster.storage.disk_space import LOW_BYTES, unlimited_space
from tests.support.raft import ReplicaHarness
from tests.support.state_machine import appended

ELECTION = (PreVote, RequestVote, Vote, WouldVote, Alive, Matched, Conflict)


@pytest.fixture
def harness(tmp_path: Path) -> ReplicaHarness:
    """A follower of node2 in term 3."""
    harness = ReplicaHarness(tmp_path)
    for peer in ("node2", "node3"):
        harness.link(peer, f"s-{peer}")
    harness.receive("node2", 3, Append(1, 1, 0, ((3, NO_OP),)))
    return harness


def fill(harness: ReplicaHarness) -> None:
    harness.free_bytes = 0
    harness.replica.tick()
    for link in harness.links.values():
        link.frames.clear()


def empty(harness: ReplicaHarness) -> None:
    harness.free_bytes = unlimited_space()
    harness.replica.tick()


def lead(harness: ReplicaHarness) -> int:
    """Elect the voter with the vote of node3."""
    harness.wait(1.3)
    harness.receive("node3", 3, WouldVote(4))
    harness.receive("node3", 4, Vote())
    assert harness.replica.leadership.role == "leader"
    for peer in ("node2", "node3"):
        harness.receive(peer, 4, Matched(harness.log.last_index))
    return 4


def sent_raft_messages(harness: ReplicaHarness) -> list[Message]:
    return [frame.message for link in harness.links.values() for kind in ELECTION for frame in link.sent(kind)]


def test_a_full_voter_neither_campaigns_nor_sends_pre_votes(harness: ReplicaHarness) -> None:
    fill(harness)
    harness.wait(5.0)
    harness.replica.disconnected(harness.links["node2"])
    harness.replica.on_connection_refused("node2")
    harness.wait(5.0)
    assert not sent_raft_messages(harness)
    assert harness.replica.leadership.term == 3
    assert harness.replica.leader is None, "it knows all the same that the leader is gone"


def test_a_full_voter_discards_pre_votes_it_received_earlier(harness: ReplicaHarness) -> None:
    harness.wait(1.3)
    harness.receive("node3", 3, WouldVote(4), tick=False)
    fill(harness)
    harness.receive("node3", 3, WouldVote(4))
    assert (harness.replica.leadership.role, harness.replica.leadership.term) == ("follower", 3)


@pytest.mark.parametrize("asking", [PreVote(9, 9), RequestVote(9, 9), RequestVote(9, 9, by_leader_transfer=True)])
def test_a_full_voter_grants_no_votes_and_adopts_no_term(harness: ReplicaHarness, asking: Message) -> None:
    fill(harness)
    harness.wait(2.0)  # nothing to stick to any more
    harness.receive("node3", 9, asking)
    assert not sent_raft_messages(harness)
    assert (harness.replica.leadership.term, harness.log.term) == (3, 3)


def test_a_full_voter_adopts_no_term_from_responses(harness: ReplicaHarness) -> None:
    fill(harness)
    for answer in (Alive(), Matched(2), Conflict(2), Vote(), WouldVote(10)):
        harness.receive("node3", 9, answer)
    assert harness.replica.leadership.term == 3


def test_a_full_voter_ignores_timeout_now_even_after_space_is_freed(harness: ReplicaHarness) -> None:
    fill(harness)
    harness.receive("node2", 3, TimeoutNow())
    empty(harness)
    harness.replica.tick()
    assert not sent_raft_messages(harness)
    assert (harness.replica.leadership.role, harness.replica.leadership.term) == ("follower", 3)


def test_a_corruption_mark_is_persisted_once_space_is_freed(harness: ReplicaHarness) -> None:
    def kept() -> object:
        return harness.log._db.execute("SELECT doubt FROM raft_state").fetchone()[0]

    fill(harness)
    harness.replica.mark_corrupt("a target does not fit its digest")
    harness.replica.tick()
    assert (harness.log.corruption, kept()) == ("a target does not fit its digest", None)
    empty(harness)
    assert kept() == harness.log.corruption


def test_a_full_voter_appends_nothing_but_tracks_the_leader(harness: ReplicaHarness) -> None:
    fill(harness)
    last_index = harness.log.last_index
    harness.receive("node3", 5, Append(3, 2, 3, ((5, NO_OP),)))
    assert harness.log.last_index == last_index
    assert [(frame.term, frame.message) for frame in harness.links["node3"].sent(Full)] == [(3, Full())]
    assert harness.replica.leader == "node3"
    harness.receive("node2", 2, Append(3, 2, 3, ()))
    assert (harness.replica.leader, harness.links["node2"].sent(Full)) == ("node3", []), "an older leader is none"


def test_leader_stickiness_holds_after_space_is_freed(harness: ReplicaHarness) -> None:
    fill(harness)
    harness.wait(5.0)
    harness.receive("node2", 3, Append(2, 2, 3, ()))
    empty(harness)
    harness.receive("node3", 3, PreVote(9, 9))
    harness.receive("node3", 9, RequestVote(9, 9))
    assert not sent_raft_messages(harness)
    assert harness.replica.leadership.term == 3
    harness.receive("node2", 3, Append(2, 2, 3, ()))
    assert harness.links["node2"].sent(Matched)


def test_after_space_is_freed_a_voter_waits_a_timeout_before_campaigning(harness: ReplicaHarness) -> None:
    fill(harness)
    harness.wait(5.0)
    empty(harness)
    assert not sent_raft_messages(harness)
    harness.wait(0.7)
    assert harness.links["node3"].sent(PreVote)
    harness.receive("node3", 3, WouldVote(4))
    assert harness.replica.leadership.role == "candidate"


def test_a_candidate_whose_disk_fills_up_becomes_a_follower(harness: ReplicaHarness) -> None:
    harness.wait(1.3)
    harness.receive("node3", 3, WouldVote(4))
    assert harness.replica.leadership.role == "candidate"
    harness.free_bytes = 0
    harness.receive("node3", 4, Vote())
    assert harness.replica.leadership.role == "follower"


def test_a_full_disk_ends_leadership_and_cancels_a_pending_transfer(harness: ReplicaHarness) -> None:
    term = lead(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.transfer_leadership()
    fill(harness)
    harness.replica.transfer_leadership()
    harness.wait(1.0)
    assert harness.replica.leadership.role == "follower"
    assert not [link for link in harness.links.values() if link.sent(TimeoutNow)]
    empty(harness)
    harness.wait(1.9)
    harness.receive("node3", term, WouldVote(term + 1))
    harness.receive("node3", term + 1, Vote())
    harness.receive("node3", term + 1, Matched(harness.log.last_index))
    harness.replica.propose(b"later", lambda _: None)
    before = harness.log.last_index
    harness.replica.tick()
    assert harness.log.last_index == before + 1


# ---- who leads beside a full one


def test_a_full_peer_is_not_chosen_as_transfer_target(harness: ReplicaHarness) -> None:
    term = lead(harness)
    harness.receive("node2", 3, Full())
    harness.replica.transfer_leadership()
    harness.replica.tick()
    assert not harness.links["node2"].sent(TimeoutNow)
    assert len(harness.links["node3"].sent(TimeoutNow)) == 1
    harness.receive("node2", term, Matched(harness.log.last_index))
    harness.wait(0.35)
    assert len(harness.links["node2"].sent(TimeoutNow)) == 1, "it has room again"


def test_a_transfer_is_impossible_when_all_peers_are_full(harness: ReplicaHarness) -> None:
    lead(harness)
    for peer in ("node2", "node3"):
        harness.receive(peer, 3, Full())
    harness.replica.transfer_leadership()
    harness.replica.tick()
    assert harness.replica.leadership.role == "follower"


def test_voters_report_low_disk_space_to_their_peers(harness: ReplicaHarness) -> None:
    def low() -> list[str]:
        return [each.name for each in harness.replica.status().voters if each.low]

    assert low() == []
    harness.receive("node2", 3, VoterStatus(harness.log.last_index, low=True))
    assert low() == ["node2"]
    harness.free_bytes = LOW_BYTES - 1
    for link in harness.links.values():
        link.frames.clear()
    harness.wait(1.1)
    assert low() == ["node1", "node2"]
    assert harness.links["node3"].sent(VoterStatus)[-1].message.low
    harness.receive("node2", 3, VoterStatus(harness.log.last_index))
    assert low() == ["node1"]


def test_the_cluster_version_is_not_raised_during_a_transfer(harness: ReplicaHarness) -> None:
    harness.machine.version = 2
    term = lead(harness)
    harness.receive("node2", term, VoterStatus(harness.log.last_index, 2))
    harness.receive("node3", term, VoterStatus(harness.log.last_index, 1))
    harness.replica.transfer_leadership()
    harness.replica.tick()
    last_index = harness.log.last_index
    harness.receive("node3", term, VoterStatus(last_index, 2))
    harness.wait(1.5)
    assert harness.log.last_index == last_index


def test_a_command_during_a_transfer_is_rejected_without_a_trial(harness: ReplicaHarness) -> None:
    lead(harness)
    harness.replica.transfer_leadership()
    outcomes: list[object] = []
    harness.replica.propose(b"poison", outcomes.append)
    harness.replica.tick()
    (outcome,) = outcomes
    assert isinstance(outcome, NotApplied)
    assert outcome.why is NotAppliedReason.NOT_LEADER


# ---- a disk that fills between two ticks


def apply_one(harness: ReplicaHarness) -> None:
    harness.receive("node2", 3, Append(3, 2, 3, ((3, REGULAR + b"work"),)))
    harness.catch_up()


def test_a_read_writes_no_cached_rows_to_a_disk_that_has_just_filled(harness: ReplicaHarness) -> None:
    apply_one(harness)
    harness.free_bytes = 0
    assert harness.replica.read(appended) == []
    empty(harness)
    assert harness.replica.read(appended) == ["work"]


def test_a_backup_is_refused_on_a_disk_that_has_just_filled(harness: ReplicaHarness) -> None:
    apply_one(harness)
    harness.free_bytes = 0
    with pytest.raises(NotApplied, match="disk full"):
        harness.replica.copy()
    assert harness.checkpoint.unsaved_bytes > 0
