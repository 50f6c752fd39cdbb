"""A replica as candidate and leader: votes, commits, resending and loss of leadership."""

from pathlib import Path

import pytest

from fencepost.cluster.entry import NO_OP
from fencepost.cluster.errors import Applied, FailStop, NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.messages import (
    Alive,
    Append,
    Conflict,
    Matched,
    PreVote,
    RequestVote,
    Vote,
)
from fencepost.cluster.raft.proposals import Outcome
from tests.support.raft import (
    ReplicaHarness,
    acknowledge_all,
    become_candidate,
    become_follower,
    become_leader,
    elect,
)
from tests.support.state_machine import appended


def test_a_follower_rejects_proposals_without_forwarding(harness: ReplicaHarness) -> None:
    become_follower(harness)
    frames = len(harness.links["node2"].frames)
    with pytest.raises(NotApplied) as refused:
        harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    assert refused.value.why is NotAppliedReason.NOT_LEADER
    assert "node2" in str(refused.value)
    assert len(harness.links["node2"].frames) == frames


def test_votes_are_counted_by_voter(tmp_path: Path) -> None:
    harness = ReplicaHarness(tmp_path, voters=5)
    for peer in ("node2", "node3", "node4", "node5"):
        harness.link(peer, f"s-{peer}")
    harness.replica.tick()
    term = become_candidate(harness)
    harness.receive("node2", term, Vote())
    harness.receive("node2", term, Vote())
    assert harness.replica.leadership.role == "candidate"
    harness.receive("node3", term - 1, Vote())
    assert harness.replica.leadership.role == "candidate"
    harness.receive("node4", term, Vote())
    assert harness.replica.leadership.role == "leader"


def test_a_majority_commits_and_the_proposer_is_notified_once(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    outcomes: list[Outcome] = []
    harness.replica.propose(b"work", outcomes.append)
    harness.replica.tick()
    batch = harness.links["node2"].sent(Append)[-1].message
    assert isinstance(batch, Append)
    assert batch.entries[-1] == (term, b"\x00work")
    harness.receive("node2", term, Matched(2))
    assert not outcomes
    harness.receive("node2", term, Matched(3))
    harness.receive("node3", term, Matched(3))
    assert outcomes == [Applied(3, term, [1, "work"])]


def test_an_entry_of_an_earlier_term_commits_only_with_one_of_this_term(harness: ReplicaHarness) -> None:
    """Until then, a voter that lacks it can still win an election and overwrite it."""
    become_follower(harness)
    inherited = harness.log.last_index
    term = elect(harness)
    harness.receive("node2", term, Matched(inherited))
    assert harness.replica.status().commit_index < inherited
    harness.receive("node2", term, Matched(inherited + 1))
    assert harness.replica.status().commit_index == inherited + 1


def test_acknowledgements_of_an_earlier_leadership_count_for_nothing(harness: ReplicaHarness) -> None:
    term = elect(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    harness.receive("node2", term - 1, Matched(3))
    harness.receive("node3", 0, Matched(3))
    assert harness.log.commit_index == 1


def test_a_late_acknowledgement_does_not_lower_the_match_index(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    harness.receive("node2", term, Matched(3), tick=False)
    harness.receive("node2", term, Matched(2))
    assert harness.log.commit_index == 3


def test_an_acknowledgement_never_rewinds_the_next_index(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    for _ in range(3):
        harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    sent = len(harness.links["node2"].sent(Append))
    harness.receive("node2", term, Matched(2))
    again = [frame.message for frame in harness.links["node2"].sent(Append)[sent:]]
    assert all(isinstance(message, Append) and not message.entries for message in again)


def test_a_conflict_resends_missing_entries_at_once(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    harness.receive("node3", term, Conflict(1))
    batch = harness.links["node3"].sent(Append)[-1].message
    assert isinstance(batch, Append)
    assert (batch.prev_index, batch.entries) == (1, ((term, NO_OP),))


def test_a_new_link_is_sent_all_unacknowledged_entries(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    link = harness.link("node2", "newer")
    harness.replica.tick()
    batch = link.sent(Append)[0].message
    assert isinstance(batch, Append)
    assert (batch.prev_index, batch.entries) == (2, ((term, b"\x00work"),))


def test_a_new_link_starts_with_an_empty_send_window(harness: ReplicaHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fencepost.cluster.raft.progress.MAX_WINDOW_BYTES", 20)
    monkeypatch.setattr("fencepost.cluster.raft.progress.MAX_BATCH_BYTES", 30)
    become_leader(harness)
    for _ in range(3):
        harness.replica.propose(b"work", lambda _: None)
    harness.replica.tick()
    (batch,) = [frame.message for frame in harness.links["node2"].sent(Append) if frame.message.prev_index > 1]
    assert len(batch.entries) == 1, "more do not fit at once"
    harness.replica.disconnected(harness.links["node2"])
    harness.replica.tick()
    link = harness.link("node2", "newer")
    harness.replica.tick()
    batch = link.sent(Append)[0].message
    assert isinstance(batch, Append)
    assert (batch.prev_index, len(batch.entries)) == (2, 1)


def test_losing_leadership_answers_unknown_once_even_if_the_entry_commits(
    harness: ReplicaHarness,
) -> None:
    term = become_leader(harness)
    outcomes: list[Outcome] = []
    harness.replica.propose(b"work", outcomes.append)
    harness.replica.tick()
    harness.receive("node3", term + 1, Append(1, 3, term, ((term + 1, NO_OP),)))
    assert [type(outcome) for outcome in outcomes] == [OutcomeUnknown]
    harness.receive("node3", term + 1, Append(4, 4, term + 1, ()))
    harness.catch_up()
    assert harness.replica.read(appended) == ["work"]
    assert len(outcomes) == 1


def test_a_leader_without_majority_contact_steps_down(harness: ReplicaHarness) -> None:
    become_leader(harness)
    outcomes: list[Outcome] = []
    harness.replica.propose(b"work", outcomes.append)
    harness.wait(1.3)
    assert harness.replica.leadership.role != "leader"
    assert [type(outcome) for outcome in outcomes] == [OutcomeUnknown]


@pytest.mark.parametrize(
    ("depose", "cause"),
    [
        (lambda harness, _: harness.wait(1.3), "majority"),
        (lambda harness, term: harness.receive("node2", term + 1, Alive()), "term"),
        (lambda harness, _: harness.replica.resign(), "resigned"),
    ],
)
def test_a_leader_records_why_it_stepped_down(harness: ReplicaHarness, depose, cause) -> None:
    depose(harness, become_leader(harness))
    harness.replica.tick()
    assert cause in harness.replica.leadership.step_down_reason


def test_a_resigned_leader_lets_another_voter_win(harness: ReplicaHarness) -> None:
    term = elect(harness)
    for _ in range(20):  # long enough for the deadline of its own candidacy to be over
        harness.wait(0.1)
        acknowledge_all(harness, term)
    asked = len(harness.links["node2"].sent(PreVote))
    harness.replica.resign()
    harness.replica.tick()
    assert harness.replica.leadership.role == "follower"
    harness.wait(0.8)
    assert len(harness.links["node2"].sent(PreVote)) == asked, "it wants to lead again before anybody else can"
    harness.receive("node3", term + 1, RequestVote(9, term + 1))
    assert len(harness.links["node3"].sent(Vote)) == 1


def test_a_barrier_is_answered_after_a_no_op_of_this_term(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    outcomes: list[Outcome] = []
    harness.replica.barrier(outcomes.append)
    harness.replica.tick()
    acknowledge_all(harness, term)
    assert outcomes == [Applied(3, term, None)]


def test_an_outcome_callback_may_propose_again(harness: ReplicaHarness) -> None:
    term = become_leader(harness)
    outcomes: list[Outcome] = []
    harness.replica.propose(b"first", lambda _: harness.replica.propose(b"second", outcomes.append))
    harness.replica.tick()
    acknowledge_all(harness, term)
    harness.replica.tick()
    acknowledge_all(harness, term)
    assert outcomes == [Applied(4, term, [2, "second"])]


def test_two_leaders_in_one_term_stop_the_voter(harness: ReplicaHarness) -> None:
    term = elect(harness)
    with pytest.raises(FailStop, match="two leaders in term"):
        harness.receive("node2", term, Append(1, 1, 0, ()))
