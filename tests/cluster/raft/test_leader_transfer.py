from dataclasses import replace

from fencepost.cluster.raft.elections import VoterView
from fencepost.cluster.raft.leader_transfer import NO_QUORUM, LeaderTransfer
from tests.rigs.raft import TIMING

LEADER = VoterView(role="leader", term=4, last_term=4, last_index=9, now_s=100.0, deadline_s=0.0)
ALL = {"node2": 9, "node3": 9}


def begun(voters: int = 3) -> LeaderTransfer:
    handover = LeaderTransfer(voters, TIMING)
    handover.begin()
    return handover


def test_nobody_is_bidden_unless_it_is_wished() -> None:
    assert LeaderTransfer(3, TIMING).choose_target(LEADER, ALL, applied_index=9) is None


def test_the_most_caught_up_peer_is_bidden_the_first_by_name_among_equals() -> None:
    assert begun().choose_target(LEADER, {"node3": 9, "node2": 9}, applied_index=9) == "node2"
    assert begun().choose_target(LEADER, {"node3": 9, "node2": 8}, applied_index=9) == "node3"


def test_nobody_is_bidden_before_what_is_pending_is_done() -> None:
    handover = begun()
    assert handover.choose_target(LEADER, ALL, applied_index=8) is None
    assert handover.choose_target(LEADER, {"node2": 8, "node3": 7}, applied_index=9) is None
    assert handover.choose_target(LEADER, ALL, applied_index=9) == "node2"


def test_an_heir_has_the_shortest_timeout_before_somebody_is_bidden_again() -> None:
    handover = begun()
    assert handover.choose_target(LEADER, ALL, applied_index=9) == "node2"
    assert handover.choose_target(replace(LEADER, now_s=100.29), ALL, applied_index=9) is None
    assert handover.choose_target(replace(LEADER, now_s=100.31), {"node3": 9}, applied_index=9) == "node3"


def test_it_is_hopeless_without_a_majority_to_elect_anybody() -> None:
    assert begun().choose_target(LEADER, {}, applied_index=9) is NO_QUORUM
    assert begun(1).choose_target(LEADER, {}, applied_index=9) is NO_QUORUM
    assert begun(5).choose_target(LEADER, {"node2": 9}, applied_index=9) is NO_QUORUM
    assert begun(5).choose_target(LEADER, ALL, applied_index=9) == "node2"


def test_the_wish_ends_with_leadership() -> None:
    handover = begun()
    assert handover.choose_target(replace(LEADER, role="follower"), ALL, applied_index=9) is None
    assert not handover.active
    assert handover.choose_target(LEADER, ALL, applied_index=9) is None
