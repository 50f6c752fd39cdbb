"""Hazards 19 and 22: election results, needless elections and stale leaders."""

from collections.abc import Callable

from tests.explore.raft_faults.hazards.rig import ScriptedCluster

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


# ---- 19, C: the same vote counts twice


def test_hazard_19_c_ours_counts_voters(make_cluster: NewOurs) -> None:
    rig = make_cluster(voters=5)
    one, two, three, four, five = rig.names
    rig.start_all()
    for candidate in (one, two):
        rig.start_election(candidate)
        for voter in (three, four, five):  # each asks beforehand, and is told that it would win
            rig.deliver(candidate, voter, 1)
            rig.deliver(voter, candidate, 1)
    assert rig.term(one) == rig.term(two) == 1
    rig.deliver(one, three)
    end = rig.network.end(three, one)
    assert end is not None
    end.in_flight.extend(end.in_flight)
    rig.deliver(three, one)
    for voter in (four, five):
        rig.deliver(two, voter)
        rig.deliver(voter, two)
    assert not rig.is_leader(one)
    assert rig.is_leader(two)
    rig.heal()
    assert rig.violations == set()


# ---- 22, G: elections for nothing, and leaders that stay too long


def comes_back_after_a_long_time(rig: ScriptedCluster) -> int:
    """A follower is cut off for a while and comes back; return the term that it finds."""
    rig.begin()
    term = rig.term(ONE)
    for other in (ONE, TWO):
        rig.silence(THREE, other)
        rig.silence(other, THREE)
    rig.postpone_election(THREE, 0.5)
    for name in (ONE, TWO):
        rig.postpone_election(name, 0.5)
    rig.run_for(5.0)
    assert rig.is_leader(ONE)
    assert rig.term(ONE) == term
    for other in (ONE, TWO):
        rig.cut(THREE, other)
        rig.join(THREE, other)
    rig.run_for(3.0)
    return term


def test_hazard_22_g_ours_keeps_its_leader_when_a_voter_returns(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    term = comes_back_after_a_long_time(rig)
    assert rig.is_leader(ONE)
    assert {rig.term(name) for name in rig.names} == {term}


def believes_for(rig: ScriptedCluster) -> float:
    """Return how long a leader that is cut off still believes that it leads, while another one does."""
    rig.begin()
    for other in (TWO, THREE):
        rig.silence(ONE, other)
        rig.silence(other, ONE)
    for name in (TWO, THREE):
        rig.postpone_election(name, 0.5)
    began_s = rig.now_s
    while rig.is_leader(ONE) and rig.now_s < began_s + 60.0:
        rig.run_for(0.1)
    return rig.now_s - began_s


def test_hazard_22_g_ours_steps_down_within_twice_the_longest_timeout(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    assert believes_for(rig) <= 2 * rig.world.timing.raft_max_s + 0.2
