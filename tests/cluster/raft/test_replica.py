from pathlib import Path

import pytest

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.errors import Applied, FailStop, NotApplied, OutcomeUnknown, Unfit
from fencepost.cluster.membership.voting_rights import VotingRights
from fencepost.cluster.messages import (
    Alive,
    Append,
    Conflict,
    Goodbye,
    Matched,
    PreVote,
    RequestVote,
    Vote,
    VoterStatus,
    WouldVote,
    decode_hello,
)
from fencepost.cluster.raft.proposals import Outcome
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.raft import (
    FakeLink,
    ReplicaHarness,
    acknowledge_all,
    announce_peers,
    become_candidate,
    become_follower,
    become_leader,
)
from tests.support.state_machine import appended

# ---- genesis


def test_the_first_election_needs_all_voters_present_and_empty(harness: ReplicaHarness) -> None:
    harness.wait(3.0)
    harness.receive("node2", 0, VoterStatus(1))
    harness.wait(3.0)
    assert not any(link.sent(PreVote) for link in harness.links.values())
    harness.receive("node3", 0, VoterStatus(1))
    harness.wait(0.7)
    assert harness.links["node3"].sent(PreVote)
    harness.receive("node3", 0, WouldVote(1))
    assert (harness.replica.leadership.term, harness.replica.leadership.role) == (1, "candidate")


@pytest.mark.parametrize(("term", "last_index"), [(3, 9), (3, 1), (0, 3)])
def test_an_empty_disk_never_campaigns_when_a_peer_has_history(
    harness: ReplicaHarness, term: int, last_index: int
) -> None:
    harness.receive("node2", 0, VoterStatus(1))
    harness.receive("node3", term, VoterStatus(last_index))
    harness.wait(3.0)
    assert not harness.links["node2"].sent(PreVote)
    harness.receive("node2", 0, WouldVote(1))
    assert harness.replica.leadership.term == 0


def test_status_from_a_closed_link_does_not_count_for_the_first_election(harness: ReplicaHarness) -> None:
    announce_peers(harness)
    harness.replica.disconnected(harness.links["node3"])
    harness.wait(3.0)
    assert not harness.links["node2"].sent(PreVote)
    assert harness.replica.leadership.term == 0


def test_an_empty_disk_votes_and_follows(harness: ReplicaHarness) -> None:
    harness.receive("node2", 1, RequestVote(1, 0))
    assert [frame.term for frame in harness.links["node2"].sent(Vote)] == [1]
    become_follower(harness)
    assert harness.links["node2"].sent(Matched)[-1].message == Matched(2)


def test_a_lone_voter_elects_itself_and_commits(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path, voters=1)
    outcomes: list[Outcome] = []
    harness.wait(0.7)
    harness.replica.propose(b"work", outcomes.append)
    harness.replica.tick()
    assert harness.replica.due_mono_s < harness.clock.mono, "nobody's acknowledgement will wake it to count itself"
    assert not outcomes, "counted before it was on disk"
    harness.replica.tick()
    assert outcomes == [Applied(3, 1, [1, "work"])]
    assert harness.replica.read(appended) == ["work"]


# ---- links and frames


def test_malformed_frames_other_sessions_and_old_links_are_ignored(harness: ReplicaHarness) -> None:
    become_follower(harness)
    link, before = harness.links["node2"], harness.replica.status()
    old = FakeLink("node2", "older")
    for from_link, raw in (
        (link, b"noise"),
        (link, link.peer_frame(9, RequestVote(50, 9), session="older")),
        (link, link.peer_frame(9, RequestVote(50, 9), session="none")),
        (old, old.peer_frame(9, RequestVote(50, 9))),
        (link, link.peer_frame(9, Goodbye("so long"))),
    ):
        harness.replica.received(from_link, raw)
        harness.replica.tick()
    assert harness.replica.status() == before
    assert harness.replica.refused_frames == 3


def test_a_non_member_link_is_rejected(harness: ReplicaHarness) -> None:
    stranger = FakeLink("node9", "s9")
    harness.replica.connected(stranger)
    harness.replica.received(stranger, stranger.peer_frame(9, RequestVote(50, 9)))
    harness.replica.disconnected(stranger)
    harness.replica.tick()
    assert stranger.closed
    assert harness.replica.leadership.term == 0


def test_a_new_link_replaces_the_old_one_whose_disconnect_is_ignored(harness: ReplicaHarness) -> None:
    old, new = harness.links["node2"], harness.link("node2", "newer")
    harness.replica.disconnected(old)
    harness.replica.tick()
    assert next(voter for voter in harness.replica.status().voters if voter.name == "node2").connected
    assert [frame.session for frame in new.sent(VoterStatus)] == ["newer"]
    harness.replica.received(old, old.peer_frame(9, RequestVote(50, 9)))
    harness.replica.tick()
    assert harness.replica.leadership.term == 0


def test_peer_clocks_are_taken_from_their_latest_frames(harness: ReplicaHarness) -> None:
    assert harness.replica.clocks() == ()
    harness.receive("node3", 0, VoterStatus(1))
    (clock,) = harness.replica.clocks()
    assert (clock.name, clock.wall_ms, clock.seen_mono_s) == ("node3", 5, harness.clock.mono)


def test_a_hello_reports_the_durable_state(harness: ReplicaHarness) -> None:
    become_follower(harness, term=4)
    hello = decode_hello(harness.replica.hello(bytes(16)))
    assert (hello.name, hello.term, hello.last_index) == ("node1", 4, 2)


# ---- following


def test_a_follower_acknowledges_and_commits_only_matched_entries(harness: ReplicaHarness) -> None:
    entries = tuple((1, b"\x00%d" % n) for n in range(4))
    harness.receive("node2", 1, Append(1, 1, 0, entries))
    harness.receive("node3", 2, Append(5, 2, 1, ()))
    assert harness.links["node3"].sent(Matched)[-1].message == Matched(2)
    assert (harness.log.last_index, harness.log.commit_index) == (5, 2)


def test_a_stale_leader_learns_the_term(harness: ReplicaHarness) -> None:
    become_follower(harness, term=5)
    harness.receive("node3", 4, Append(1, 1, 0, ()))
    assert [frame.term for frame in harness.links["node3"].sent(Alive)] == [5]
    assert harness.replica.status().leader == "node2"


def test_a_conflict_includes_the_next_index_to_try(harness: ReplicaHarness) -> None:
    harness.receive("node2", 3, Append(1, 9, 2, ()))
    assert harness.links["node2"].sent(Conflict)[-1].message == Conflict(2)


def test_a_voter_votes_at_most_once_per_term(harness: ReplicaHarness) -> None:
    harness.receive("node2", 7, RequestVote(1, 0))
    harness.receive("node3", 7, RequestVote(1, 0))
    assert (len(harness.links["node2"].sent(Vote)), len(harness.links["node3"].sent(Vote))) == (1, 0)
    harness.replica.close()
    harness.open()
    for peer in ("node2", "node3"):
        harness.link(peer, f"again-{peer}")
    harness.receive("node3", 7, RequestVote(1, 0))
    harness.receive("node2", 7, RequestVote(1, 0))
    assert (len(harness.links["node2"].sent(Vote)), len(harness.links["node3"].sent(Vote))) == (1, 0)


def test_no_vote_for_an_outdated_log(harness: ReplicaHarness) -> None:
    become_follower(harness, term=3)
    harness.wait(2.0)
    for term, request in ((50, RequestVote(1, 0)), (51, RequestVote(9, 2))):
        harness.receive("node3", term, request)
    assert not harness.links["node3"].sent(Vote)
    harness.receive("node3", 52, RequestVote(2, 3))
    assert len(harness.links["node3"].sent(Vote)) == 1


def test_a_returning_voter_does_not_depose_a_reachable_leader(harness: ReplicaHarness) -> None:
    become_follower(harness, term=3)
    harness.receive("node3", 9, RequestVote(9, 9))
    assert harness.replica.leadership.term == 3
    harness.clock.mono += 0.35
    harness.receive("node3", 9, RequestVote(9, 9))
    assert harness.replica.leadership.term == 9


def test_a_refused_connection_starts_an_election_only_if_the_leader_is_unlinked(harness: ReplicaHarness) -> None:
    become_follower(harness)
    harness.replica.on_connection_refused("node2")
    harness.replica.tick()
    assert not harness.links["node3"].sent(PreVote)
    harness.replica.disconnected(harness.links["node2"])
    harness.replica.tick()
    assert harness.replica.leader == "node2", "a link that broke says nothing about the leader"
    harness.replica.on_connection_refused("node2")
    harness.replica.tick()
    assert harness.replica.leader is None
    assert len(harness.links["node3"].sent(PreVote)) == 1
    harness.receive("node3", 1, WouldVote(2))
    assert harness.replica.leadership.role == "candidate"


def test_a_stalled_voter_processes_messages_before_campaigning(harness: ReplicaHarness) -> None:
    become_follower(harness)
    harness.clock.mono += 60.0
    harness.replica.tick()
    assert not harness.links["node3"].sent(PreVote)
    harness.receive("node2", 1, Append(2, 2, 1, ()))
    harness.wait(0.2)
    assert not harness.links["node3"].sent(PreVote)


@pytest.mark.parametrize("obstacle", ["a voter is missing", "no pre-vote is granted", "it has no voting rights"])
def test_a_deadline_that_passes_within_a_tick_starts_no_candidacy(harness, monkeypatch, obstacle):
    if obstacle != "a voter is missing":
        announce_peers(harness)
        become_follower(harness)
    if obstacle == "it has no voting rights":
        monkeypatch.setattr(VotingRights, "may_vote", False)
    term = harness.replica.leadership.term
    harness.clock.per_reading_s = 0.001
    harness.wait(20.0, step_s=0.0001)
    assert (harness.replica.leadership.term, harness.replica.leadership.role) == (term, "follower")
    assert not harness.links["node3"].sent(RequestVote)
    assert bool(harness.links["node3"].sent(PreVote)) == (obstacle == "no pre-vote is granted")


# ---- starting again


def test_a_lagging_or_missing_checkpoint_is_rebuilt_from_the_log(harness: ReplicaHarness) -> None:
    harness.receive("node2", 1, Append(4, 1, 0, ((1, NO_OP), (1, b"\x00a"), (1, b"\x00b"))))
    harness.catch_up()
    harness.receive("node2", 1, Append(4, 4, 1, ((1, b"\x00c"),)))
    digest = harness.checkpoint.digest
    harness.replica.close()
    (harness.home / "checkpoint.db").unlink()
    harness.open()
    harness.replica.tick()
    assert (harness.checkpoint.digest, harness.replica.read(appended)) == (digest, ["a", "b"])


def test_a_checkpoint_of_another_log_is_unfit(
    harness: ReplicaHarness, tmp_path_factory: pytest.TempPathFactory
) -> None:
    harness.receive("node2", 1, Append(3, 1, 0, ((1, NO_OP), (1, b"\x00a"))))
    harness.catch_up()
    harness.replica.close()
    other = ReplicaHarness(tmp_path_factory.mktemp("other"))
    other.replica.close()
    (other.home / "checkpoint.db").write_bytes((harness.home / "checkpoint.db").read_bytes())
    with pytest.raises(Unfit, match=r"missing from raft\.db"):
        other.open()
    assert isinstance(other.log, LogStore)
    assert isinstance(other.checkpoint, CheckpointStore)


def test_closing_answers_pending_proposals_and_rejects_new_ones(harness: ReplicaHarness) -> None:
    become_leader(harness)
    appended_one: list[Outcome] = []
    queued: list[Outcome] = []
    harness.replica.propose(b"a", appended_one.append)
    harness.replica.tick()
    harness.replica.propose(b"b", queued.append)
    harness.replica.close()
    harness.replica.close()
    assert isinstance(appended_one[0], OutcomeUnknown)
    assert isinstance(queued[0], NotApplied)
    with pytest.raises(NotApplied):
        harness.replica.read(appended)
    with pytest.raises(FailStop):
        harness.replica.tick()


@pytest.mark.parametrize("corruption", [None, "checksum mismatch"])
def test_only_a_voter_with_an_intact_checkpoint_starts_an_election(
    harness: ReplicaHarness, corruption: str | None
) -> None:
    announce_peers(harness)
    become_follower(harness)
    harness.log.set_corruption(corruption)
    harness.wait(3.0)
    assert bool(harness.links["node3"].sent(PreVote)) is (corruption is None)


def test_the_raft_core_tracks_the_applied_index_of_the_checkpoint(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    for index in range(3, 60):
        harness.replica.propose(b"work", lambda _: None)
        harness.replica.tick()
        acknowledge_all(harness, term)
        assert harness.replica._voter.applied_index == harness.checkpoint.applied_index == index


def test_a_new_leader_syncs_its_first_entry_before_sending_it(harness: ReplicaHarness) -> None:
    term = become_candidate(harness)
    link, synced_at_send = harness.links["node2"], []
    link.send = lambda _: synced_at_send.append(harness.log.synced_index)
    harness.receive("node2", term, Vote())
    assert set(synced_at_send) == {2}
