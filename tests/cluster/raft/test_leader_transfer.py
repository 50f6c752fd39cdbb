from dataclasses import replace

from fencepost.cluster.raft.elections import VoterView
from fencepost.cluster.raft.leader_transfer import NO_QUORUM, LeaderTransfer
from tests.support.raft import TIMING

LEADER = VoterView(role="leader", term=4, last_term=4, last_index=9, now_s=100.0, deadline_s=0.0)
ALL = {"node2": 9, "node3": 9}


def begun(voters: int = 3) -> LeaderTransfer:
    handover = LeaderTransfer(voters, TIMING)
    handover.begin()
    return handover


def test_no_target_is_chosen_without_a_transfer_request() -> None:
    assert LeaderTransfer(3, TIMING).choose_target(LEADER, ALL, applied_index=9) is None


def test_the_most_current_peer_is_chosen_with_ties_broken_by_name() -> None:
    assert begun().choose_target(LEADER, {"node3": 9, "node2": 9}, applied_index=9) == "node2"
    assert begun().choose_target(LEADER, {"node3": 9, "node2": 8}, applied_index=9) == "node3"


def test_no_target_is_chosen_while_entries_are_pending() -> None:
    handover = begun()
    assert handover.choose_target(LEADER, ALL, applied_index=8) is None
    assert handover.choose_target(LEADER, {"node2": 8, "node3": 7}, applied_index=9) is None
    assert handover.choose_target(LEADER, ALL, applied_index=9) == "node2"


def test_another_target_is_chosen_after_the_minimum_election_timeout() -> None:
    handover = begun()
    assert handover.choose_target(LEADER, ALL, applied_index=9) == "node2"
    assert handover.choose_target(replace(LEADER, now_s=100.29), ALL, applied_index=9) is None
    assert handover.choose_target(replace(LEADER, now_s=100.31), {"node3": 9}, applied_index=9) == "node3"


def test_a_transfer_is_impossible_without_a_majority() -> None:
    assert begun().choose_target(LEADER, {}, applied_index=9) is NO_QUORUM
    assert begun(1).choose_target(LEADER, {}, applied_index=9) is NO_QUORUM
    assert begun(5).choose_target(LEADER, {"node2": 9}, applied_index=9) is NO_QUORUM
    assert begun(5).choose_target(LEADER, ALL, applied_index=9) == "node2"


def test_a_transfer_request_ends_with_leadership() -> None:
    handover = begun()
    assert handover.choose_target(replace(LEADER, role="follower"), ALL, applied_index=9) is None
    assert not handover.active
    assert handover.choose_target(LEADER, ALL, applied_index=9) is None
