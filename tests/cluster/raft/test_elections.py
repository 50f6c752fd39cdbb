from dataclasses import replace

import pytest

from fencepost.cluster.messages import Alive, PreVote, RequestVote, TimeoutNow, Vote, WouldVote
from fencepost.cluster.raft.elections import PRE_VOTE_RETRY_S, STAGGER_S, Elections, ElectionStep, VoterView
from tests.support.raft import TIMING

FIVE = ("node1", "node2", "node3", "node4", "node5")
TIMEOUT_S = 0.4
LATE = VoterView(role="follower", term=4, last_term=3, last_index=9, now_s=100.0, deadline_s=100.0)
NOW = float("-inf")


def elections(name: str = "node2", members: tuple[str, ...] = FIVE) -> Elections:
    return Elections(name, members, TIMING, lambda: TIMEOUT_S, LATE.now_s)


def at(seconds: float, view: VoterView = LATE) -> VoterView:
    return replace(view, now_s=100.0 + seconds)


# ---- standing only with leave


def test_a_timed_out_voter_runs_a_pre_vote_without_raising_its_term() -> None:
    mine = elections()
    assert mine.tick(replace(LATE, deadline_s=100.1), may_campaign=True) == ElectionStep(100.1)
    assert mine.tick(LATE, may_campaign=True) == ElectionStep(100.0 + TIMEOUT_S, PreVote(9, 3))
    waiting = replace(LATE, deadline_s=100.4)
    for backer in ("node1", "node1", "node1"):
        mine.handle_message(waiting, backer, 4, WouldVote(5))
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(100.4), (
        "one backer, however often, is no majority of five"
    )
    mine.handle_message(waiting, "node5", 4, WouldVote(5))
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(NOW)
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(100.4), "leave is used up"


def test_pre_votes_for_another_term_or_round_are_ignored() -> None:
    mine = elections()
    mine.handle_message(LATE, "node1", 4, WouldVote(5))
    mine.tick(LATE, may_campaign=True)
    mine.handle_message(LATE, "node3", 4, WouldVote(4))
    mine.handle_message(LATE, "node4", 4, WouldVote(6))
    mine.handle_message(LATE, "node5", 4, WouldVote(5))
    assert mine.tick(replace(LATE, deadline_s=101.0), may_campaign=True) == ElectionStep(101.0)
    mine.tick(at(0.1), may_campaign=True)  # asks anew
    mine.handle_message(at(0.1), "node4", 4, WouldVote(5))
    waiting = replace(at(0.1), deadline_s=101.0)
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(101.0)
    later = replace(waiting, term=5)  # another candidate's term was adopted meanwhile
    mine.handle_message(waiting, "node5", 4, WouldVote(5))
    assert mine.tick(later, may_campaign=True) == ElectionStep(101.0)


def test_leader_contact_cancels_the_pre_vote_round() -> None:
    mine = elections()
    mine.tick(LATE, may_campaign=True)
    mine.handle_message(LATE, "node1", 4, WouldVote(5))
    mine.handle_message(LATE, "node3", 4, WouldVote(5))
    mine.record_leader_contact("node1", 100.0)
    assert mine.tick(replace(LATE, deadline_s=101.0), may_campaign=True) == ElectionStep(101.0)


def test_winning_an_election_discards_pre_votes_for_the_next_term() -> None:
    """Else it would raise the term as soon as it steps down, however long after."""
    mine, waiting = elections(), replace(LATE, role="candidate")
    assert mine.tick(waiting, may_campaign=True).pre_vote is not None
    for backer in ("node1", "node3"):
        mine.handle_message(waiting, backer, 4, WouldVote(5))
    mine.tick(replace(LATE, role="leader"), may_campaign=True)
    assert mine.tick(replace(LATE, deadline_s=101.0), may_campaign=True) == ElectionStep(101.0)


def test_a_lone_voter_needs_no_pre_votes() -> None:
    assert elections("node1", ("node1",)).tick(LATE, may_campaign=True).deadline_s == NOW


def test_a_lone_voter_skips_only_its_first_timeout_and_only_if_it_may_campaign():
    lone, early = elections("node1", ("node1",)), replace(LATE, deadline_s=100.3)
    assert lone.tick(early, may_campaign=False) == ElectionStep(100.3)
    assert lone.tick(replace(early, may_vote=False), may_campaign=True) == ElectionStep(100.3)
    assert lone.tick(early, may_campaign=True).deadline_s == NOW
    assert lone.tick(early, may_campaign=True) == ElectionStep(100.3)


def test_a_voter_that_may_not_campaign_sends_no_pre_vote() -> None:
    assert elections().tick(LATE, may_campaign=False) == ElectionStep(100.0 + TIMEOUT_S)


def test_a_leader_never_campaigns() -> None:
    assert elections().tick(replace(LATE, role="leader"), may_campaign=True) == ElectionStep(100.0)


def test_a_stall_extends_the_election_deadline() -> None:
    mine = elections()
    assert mine.tick(at(0.2), may_campaign=True) == ElectionStep(100.2 + TIMEOUT_S / 2)
    assert mine.tick(replace(at(0.3), deadline_s=100.25), may_campaign=True).pre_vote is not None


def test_sleeping_for_the_scheduled_interval_is_not_a_stall() -> None:
    late = replace(at(0.29), deadline_s=100.2)
    assert elections().tick(late, may_campaign=True, interval_s=0.15).pre_vote is not None
    assert elections().tick(late, may_campaign=True, interval_s=0.1).pre_vote is None


# ---- whom it would let win


@pytest.mark.parametrize(
    ("asking", "term", "answer"),
    [
        (PreVote(9, 3), 4, (WouldVote(5),)),
        (PreVote(2, 4), 4, (WouldVote(5),)),
        (PreVote(8, 3), 4, ()),
        (PreVote(99, 2), 4, ()),
        (PreVote(9, 3), 9, (WouldVote(10),)),
        (PreVote(9, 3), 3, (Alive(),)),
    ],
)
def test_a_pre_vote_is_answered_like_the_real_vote(asking: PreVote, term: int, answer: tuple[object, ...]) -> None:
    assert elections().handle_message(LATE, "node1", term, asking) == answer


def test_a_voter_rejects_candidates_while_its_leader_is_reachable() -> None:
    mine = elections()
    mine.record_leader_contact("node1", 100.0)
    for request in (RequestVote(99, 4), RequestVote(99, 4, by_leader_transfer=False)):
        assert mine.decide_vote(at(0.29), "node3", 5, request, None) is None
    assert mine.handle_message(at(0.29), "node3", 4, PreVote(99, 4)) == ()
    assert mine.decide_vote(at(0.29), "node3", 5, RequestVote(99, 4, by_leader_transfer=True), None) == Vote()
    assert mine.decide_vote(at(0.31), "node3", 5, RequestVote(99, 4), None) == Vote()
    assert mine.handle_message(at(0.31), "node3", 4, PreVote(99, 4)) == (WouldVote(5),)


def test_a_leader_rejects_candidates_while_a_majority_responds() -> None:
    fresh, stale = 100.0, 99.0
    leading = replace(LATE, role="leader")
    assert elections().has_live_leader(replace(leading, answered_s=(fresh, fresh, stale, stale)))
    assert not elections().has_live_leader(replace(leading, answered_s=(fresh, stale, stale, stale)))


@pytest.mark.parametrize(
    ("term", "voted_for", "asking", "verdict"),
    [
        (4, None, RequestVote(9, 3), Vote()),
        (4, "node3", RequestVote(9, 3), Vote()),
        (4, "node1", RequestVote(9, 3), Alive()),
        (5, "node1", RequestVote(9, 3), Vote()),
        (5, None, RequestVote(8, 3), Alive()),
        (3, None, RequestVote(9, 3), Alive()),
        (3, None, RequestVote(9, 3, by_leader_transfer=True), Alive()),
    ],
)
def test_one_vote_per_term_and_only_for_an_up_to_date_log(
    term: int, voted_for: str | None, asking: RequestVote, verdict: Vote | Alive
) -> None:
    assert elections().decide_vote(LATE, "node3", term, asking, voted_for) == verdict


# ---- a leader that is gone


def test_stickiness_ends_only_when_the_current_leader_is_seen_gone() -> None:
    mine = elections()
    mine.record_leader_contact("node1", 100.0)
    assert mine.record_leader_gone("node3", at(0.1)) is None
    assert mine.has_live_leader(at(0.1))
    assert mine.record_leader_gone("node1", at(0.1)) == 100.0, "a deadline that has passed is not put off"
    assert not mine.has_live_leader(at(0.1))
    mine.record_leader_contact("node1", 100.1)
    assert mine.has_live_leader(at(0.1)), "it speaks: it is not gone"


def test_campaigns_are_staggered_after_the_leader_is_gone() -> None:
    waiting = replace(LATE, deadline_s=101.0)
    starts = []
    for name in FIVE[1:]:
        mine = elections(name)
        mine.record_leader_contact("node1", 100.0)
        starts.append(mine.record_leader_gone("node1", waiting))
    assert starts == [100.0 + rank * STAGGER_S for rank in range(4)]
    first = elections("node1")
    first.record_leader_contact("node3", 100.0)
    assert first.record_leader_gone("node3", waiting) == 100.0


def test_a_leader_ignores_that_its_predecessor_is_gone() -> None:
    mine = elections()
    mine.record_leader_contact("node1", 100.0)
    assert mine.record_leader_gone("node1", replace(LATE, role="leader")) is None


def test_fast_pre_vote_retries_after_leader_loss_are_time_limited() -> None:
    mine = elections("node1")
    mine.record_leader_contact("node3", 100.0)
    mine.record_leader_gone("node3", LATE)
    assert mine.tick(LATE, may_campaign=True).deadline_s == 100.0 + PRE_VOTE_RETRY_S
    mine.tick(at(0.1, replace(LATE, deadline_s=200.0)), may_campaign=True)
    mine.tick(at(0.2, replace(LATE, deadline_s=200.0)), may_campaign=True)
    for step in range(3, 7):
        again = mine.tick(at(step / 10), may_campaign=True)
    assert again.deadline_s == pytest.approx(100.6 + TIMEOUT_S)


# ---- bidden by the leader


def test_timeout_now_starts_one_immediate_transfer_election() -> None:
    mine, waiting = elections(), replace(LATE, deadline_s=101.0)
    mine.record_leader_contact("node1", 100.0)
    mine.handle_message(waiting, "node1", 4, TimeoutNow())
    mine.record_leader_contact("node1", 100.0)  # a heartbeat that was on its way
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(NOW, by_leader_transfer=True)
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(101.0)


def test_timeout_now_is_discarded_in_a_later_term() -> None:
    mine = elections()
    mine.record_leader_contact("node1", 100.0)
    mine.handle_message(LATE, "node1", 4, TimeoutNow())
    mine.record_leader_contact("node3", 100.0)
    next_term = replace(LATE, term=5, deadline_s=101.0)
    assert mine.tick(next_term, may_campaign=True) == ElectionStep(101.0)


@pytest.mark.parametrize(
    ("peer", "term", "role"), [("node3", 4, "follower"), ("node1", 3, "follower"), ("node1", 4, "candidate")]
)
def test_timeout_now_is_accepted_only_from_the_current_leader(peer: str, term: int, role: str) -> None:
    mine, waiting = elections(), replace(LATE, deadline_s=101.0, role=role)
    mine.record_leader_contact("node1", 100.0)
    mine.handle_message(waiting, peer, term, TimeoutNow())
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(101.0)


def test_votes_of_another_term_are_not_counted_together() -> None:
    mine = elections()
    assert not mine.count_vote("node1", 5)
    assert not mine.count_vote("node3", 6)
    assert mine.count_vote("node1", 6)


# ---- without a say


MUTE = replace(LATE, may_vote=False)


@pytest.mark.parametrize(("term", "by_leader_transfer"), [(4, False), (5, False), (5, True)])
def test_a_non_voter_grants_no_vote_but_adopts_the_term(term: int, *, by_leader_transfer: bool) -> None:
    request = RequestVote(99, 4, by_leader_transfer)
    assert elections().decide_vote(LATE, "node3", term, request, None) == Vote()
    assert elections().decide_vote(MUTE, "node3", term, request, None) == Alive()


def test_a_non_voter_keeps_leader_stickiness() -> None:
    mine = elections()
    mine.record_leader_contact("node1", 100.0)
    assert mine.decide_vote(at(0.1, MUTE), "node3", 5, RequestVote(99, 4), None) is None


def test_a_non_voter_grants_no_pre_vote_but_reports_its_term() -> None:
    assert elections().handle_message(MUTE, "node1", 4, PreVote(99, 4)) == ()
    assert elections().handle_message(MUTE, "node1", 3, PreVote(99, 4)) == (Alive(),)


def test_a_non_voter_never_campaigns() -> None:
    mine = elections("node1")
    mine.record_leader_contact("node3", 100.0)
    mine.record_leader_gone("node3", MUTE)
    assert mine.tick(MUTE, may_campaign=True) == ElectionStep(100.0 + TIMEOUT_S)
    asked = elections()
    asked.tick(LATE, may_campaign=True)
    asked.handle_message(LATE, "node1", 4, WouldVote(5))
    asked.handle_message(LATE, "node3", 4, WouldVote(5))
    assert asked.tick(MUTE, may_campaign=True) == ElectionStep(100.0 + TIMEOUT_S)
    assert asked.tick(replace(LATE, deadline_s=101.0), may_campaign=True) == ElectionStep(101.0), (
        "leave does not wait for a say"
    )


def test_timeout_now_sent_to_a_non_voter_stays_void_after_it_gains_rights() -> None:
    mine, waiting = elections(), replace(LATE, deadline_s=101.0)
    mine.record_leader_contact("node1", 100.0)
    mine.handle_message(replace(waiting, may_vote=False), "node1", 4, TimeoutNow())
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(101.0)


def test_timeout_now_is_discarded_if_voting_rights_are_lost_first() -> None:
    mine, waiting = elections(), replace(LATE, deadline_s=101.0)
    mine.record_leader_contact("node1", 100.0)
    mine.handle_message(waiting, "node1", 4, TimeoutNow())
    assert mine.tick(replace(waiting, may_vote=False), may_campaign=True) == ElectionStep(101.0)
    assert mine.tick(waiting, may_campaign=True) == ElectionStep(101.0)
