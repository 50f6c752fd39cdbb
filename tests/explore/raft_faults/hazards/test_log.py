"""Hazards 1, 2, 3 and 10: log matching, and no truncation of matching logs."""

from collections.abc import Callable

import pytest

from fencepost.cluster.messages import Append, decode_frame
from tests.explore.raft_faults.hazards.rig import APPLIED, SMALL, ScriptedCluster

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


# ---- 1, S: a message without a previous entry commits whatever the follower has


def rejoins_with_a_tail(rig: ScriptedCluster, *, compacted: bool) -> list[str]:
    """A leader is cut off with three commands that no other voter has, behind one that a follower has, and comes back."""
    rig.begin()
    before = rig.log(ONE)[-1][0]
    rig.cut(ONE, THREE)
    _, *alone = [rig.propose(ONE) for _ in range(4)]  # one batch, a message for each
    rig.beat(ONE)
    while rig.log(TWO)[-1][0] == before:
        assert rig.deliver(ONE, TWO, 1)
    rig.cut(ONE, TWO)
    assert rig.log(ONE)[-1][0] == rig.log(TWO)[-1][0] + 3
    rig.elect(TWO, [THREE])
    for _ in range(10):
        rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    if compacted:
        rig.compact(TWO)
    rig.join(ONE, TWO)
    for _ in range(5):
        rig.beat(TWO)
        while rig.deliver(TWO, ONE, 1):
            rig.process(ONE).replica.catch_up()  # somebody reads there: what is committed is applied at once
            rig.tick(ONE)
        rig.deliver(ONE, TWO)
    return alone


@pytest.mark.parametrize("compacted", [False, True])
def test_hazard_01_s_ours_commits_only_what_a_leader_has_matched(make_cluster: NewOurs, *, compacted: bool) -> None:
    rig = make_cluster(batch_bytes=1, bounds=SMALL)
    alone = rejoins_with_a_tail(rig, compacted=compacted)
    assert APPLIED not in {answer for op in alone for answer in rig.answers(op)}
    assert rig.heal()
    assert rig.violations == set()


# ---- 2, A: a shorter batch that comes later cuts off what a longer one brought


def asks_back_twice(rig: ScriptedCluster) -> int:
    """Two heartbeats in flight are both answered "I lack that"; the later answer is older than what was sent since.

    Node 3 has committed with node 2, and is about to hear of nothing that it does not know. Returns where the log of
    node 2 ends; what the later answer made node 3 send again comes next.
    """
    rig.begin()
    rig.cut(ONE, TWO)
    for _ in range(5):
        rig.propose(ONE)
        rig.beat(ONE)
    rig.replicate(ONE, [THREE])
    rig.cut(TWO, THREE)
    rig.elect(THREE, [ONE])
    rig.replicate(THREE, [ONE])
    rig.cut(ONE, THREE)
    rig.join(TWO, THREE)
    rig.beat(THREE)
    rig.beat(THREE)
    rig.deliver(THREE, TWO)
    assert rig.in_flight(TWO, THREE) >= 2
    rig.deliver(TWO, THREE, 1)
    for _ in range(4):
        rig.propose(THREE, 60)
    rig.tick(THREE)
    rig.beat(THREE)
    rig.deliver(THREE, TWO)
    rig.deliver(TWO, THREE, 1)  # the second answer, before the acknowledgements behind it
    rig.beat(THREE)
    rig.deliver(TWO, THREE)
    rig.beat(THREE)
    return rig.log(TWO)[-1][0]


def leader_goes(rig: ScriptedCluster) -> None:
    """Node 3 dies; node 2 and node 1, which was away, go on."""
    rig.kill(THREE)
    if rig.live_process(TWO) is None:
        rig.start(TWO)
    rig.join(ONE, TWO)
    for name, voter in ((TWO, ONE), (ONE, TWO)):
        try:
            rig.elect(name, [voter])
        except AssertionError:
            continue
        for _ in range(3):
            rig.propose(name)
        rig.replicate(name, [voter])
        break
    rig.heal()


def test_hazard_02_a_ours_never_truncates_matching_entries(make_cluster: NewOurs) -> None:
    rig = make_cluster(batch_bytes=80)
    before = asks_back_twice(rig)
    rig.deliver(THREE, TWO, 1)
    assert rig.log(TWO)[-1][0] >= before
    assert len(rig.ops_with_outcome(APPLIED)) == 9
    leader_goes(rig)
    assert rig.violations == set()


def acknowledged_in_parts(rig: ScriptedCluster) -> int:
    """Three batches are on their way at once; what the first acknowledgement makes the leader send is all of it.

    Everything is committed by nodes 1 and 2 then. Returns where the log of node 2 ends.
    """
    rig.begin()
    rig.cut_off(ONE)
    for _ in range(6):
        rig.propose(ONE)
    rig.beat(ONE)
    rig.join(ONE, TWO)
    rig.beat(ONE)
    rig.deliver(ONE, TWO)
    assert rig.in_flight(TWO, ONE) >= 2
    rig.deliver(TWO, ONE, 1)
    rig.beat(ONE)
    rig.deliver(TWO, ONE)
    rig.beat(ONE)
    assert len(rig.ops_with_outcome(APPLIED)) == 6
    return rig.log(TWO)[-1][0]


def test_hazard_02_a_ours_does_not_resend_entries_in_flight(make_cluster: NewOurs) -> None:
    rig = make_cluster(batch_bytes=100)
    before = acknowledged_in_parts(rig)
    end = rig.network.end(ONE, TWO)
    assert end is not None
    words = [decode_frame(frame).message for _, frame in end.in_flight]
    assert not [word for word in words if isinstance(word, Append) and word.entries]
    rig.deliver(ONE, TWO)
    assert rig.log(TWO)[-1][0] == before
    rig.kill(ONE)
    rig.join(TWO, THREE)
    rig.elect(TWO, [THREE])
    rig.heal()
    assert rig.violations == set()


# ---- 3, A': the same with one whole batch, and a process that dies between cutting off and adding


def test_hazard_03_a_ours_survives_a_crash_at_any_point_of_a_resent_batch(make_cluster: NewOurs) -> None:
    for place in range(1, 100):
        rig = make_cluster()
        before = asks_back_twice(rig)
        rig.process(TWO).crash_countdown = place
        rig.deliver(THREE, TWO, 1)
        died = rig.live_process(TWO) is None
        if not died:
            rig.process(TWO).crash_countdown = None
        leader_goes(rig)
        assert rig.violations == set()
        assert rig.log(TWO)[-1][0] >= before
        if not died:
            break
    assert place > 1


# ---- 10, B: an acknowledgement of an earlier leadership counts in a later one


def hears_old_acknowledgements(rig: ScriptedCluster) -> list[str]:
    """Five voters. What node 2 acknowledged in term 1 arrives in term 3, where it holds none of it."""
    one, two, three, four, five = rig.names
    rig.begin()
    for name in (three, four, five):
        rig.cut(one, name)
    for _ in range(4):
        rig.propose(one)
    rig.beat(one)
    rig.beat(one)
    rig.deliver(one, two)
    assert rig.in_flight(two, one) >= 1
    rig.elect(three, [four, five])
    rig.replicate(three, [four, five])
    for name in (three, four, five):
        rig.join(one, name)
    rig.replicate(three, [one])
    rig.cut(three, one)
    rig.cut(three, two)
    rig.elect(one, [four, five])
    rig.deliver(two, one)
    rig.silence(one, two)
    rig.silence(one, five)
    ops = [rig.propose(one), rig.propose(one)]
    rig.tick(one)
    for _ in range(4):
        rig.beat(one)
        rig.deliver(one, four)
        rig.deliver(four, one)
    answered = [answer for op in ops for answer in rig.answers(op)]
    rig.kill(one)
    rig.now_s += 40.0
    rig.tick(three)  # nobody has answered it for long: it leads no more
    rig.join(three, two)
    rig.elect(three, [two, five])
    for _ in range(3):
        rig.propose(three)
    rig.replicate(three, [two, five])
    rig.heal()
    return answered


def test_hazard_10_b_ours_counts_no_acknowledgement_of_an_earlier_term(make_cluster: NewOurs) -> None:
    rig = make_cluster(voters=5)
    assert hears_old_acknowledgements(rig) == []
    assert rig.violations == set()
    assert rig.converged
