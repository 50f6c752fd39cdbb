"""Hazards 6, 7, 15, 20 and 23: proposal outcomes, and the effect of exceptions and invalid commands on the state."""

from collections.abc import Callable
from typing import NoReturn

import pytest

from fencepost.cluster.entry import encode_version_raise
from fencepost.cluster.errors import Applied, FailStop, NotApplied
from fencepost.cluster.messages import Append, Frame, encode_frame
from fencepost.cluster.raft.proposals import Outcome
from tests.explore.raft_faults.hazards.rig import (
    APPLIED,
    REFUSED,
    SMALL,
    UNKNOWN,
    ScriptedCluster,
)
from tests.support.state_machine import appended

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


def closed_loop(*_: object) -> NoReturn:
    raise RuntimeError("the caller's event loop is closed")


# ---- 6, J1: a callback raises


def test_hazard_06_j1_ours_has_applied_once_when_a_callback_raises(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.process(ONE).replica.propose(b"op1 ", closed_loop)

    def commit() -> None:
        for _ in range(5):
            rig.now_s += rig.beat_s
            rig.process(ONE).replica.tick()
            rig.deliver(ONE, TWO)
            end = rig.network.end(TWO, ONE)
            while end is not None and end.in_flight:
                rig.network.carry(end)

    with pytest.raises(FailStop, match="event loop is closed"):
        commit()
    rig.kill(ONE)
    rig.start(ONE)
    assert rig.heal()
    assert rig.state(ONE) == rig.state(TWO) == ["op1"]
    assert rig.violations == set()


# ---- 7, J2: a command that apply cannot bear


def test_hazard_07_j2_ours_rejects_a_failing_command_and_continues(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    outcomes: list[Outcome] = []
    rig.process(ONE).replica.propose(b"poison", outcomes.append)
    op = rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])
    assert [type(outcome) for outcome in outcomes] == [NotApplied]
    assert rig.answers(op) == [APPLIED]
    assert rig.heal()
    assert rig.state(TWO) == [op]
    assert rig.violations == set()


# ---- 15, I: answers that never come, or say what is not so


def cut_off_with_commands_pending(rig: ScriptedCluster) -> list[str]:
    rig.begin()
    rig.cut_off(ONE)
    ops = [rig.propose(ONE) for _ in range(5)]
    rig.beat(ONE)
    rig.elect(TWO, [THREE])
    rig.replicate(TWO, [THREE])
    rig.heal()
    rig.run_for(2.0)
    return ops


def test_hazard_15_i_ours_says_unknown_when_leadership_ends(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    ops = cut_off_with_commands_pending(rig)
    assert [rig.answers(op) for op in ops] == [[UNKNOWN]] * 5
    assert rig.violations == set()


def asks_a_follower_and_its_leader_dies(rig: ScriptedCluster) -> str:
    """The leader has stored and passed on what the follower handed to it; then it dies."""
    rig.begin()
    op = rig.propose(TWO)
    rig.tick(TWO)
    rig.deliver(TWO, ONE)
    rig.tick(ONE)
    rig.beat(ONE)
    rig.deliver(ONE, THREE)
    rig.kill(ONE)
    rig.elect(THREE, [TWO])
    rig.replicate(THREE, [TWO])
    rig.heal()
    return op


def test_hazard_15_i_ours_forwards_nothing_and_refuses_at_once(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    op = asks_a_follower_and_its_leader_dies(rig)
    assert rig.answers(op) == [REFUSED]
    assert op not in rig.state(THREE)
    assert rig.violations == set()


def test_hazard_15_i_ours_never_rejects_a_command_that_a_successor_may_apply(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    op = rig.propose(ONE)
    rig.tick(ONE)
    rig.deliver(ONE, THREE)
    rig.cut_off(ONE)
    rig.elect(THREE, [TWO])
    rig.replicate(THREE, [TWO])
    rig.heal()
    assert rig.answers(op) == [UNKNOWN]
    assert rig.state(ONE) == [op]
    assert rig.violations == set()


def test_hazard_15_i_ours_does_not_queue_commands_without_a_leader(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    op = rig.propose(ONE)
    rig.process(ONE).replica.resign()  # before the command is in the log
    rig.tick(ONE)
    assert rig.answers(op) == [REFUSED]
    rig.heal()
    assert rig.violations == set()


def pending_under_a_snapshot(rig: ScriptedCluster) -> str:
    """What an old leader waits for is jumped over by a snapshot."""
    rig.begin()
    rig.cut_off(ONE)
    op = rig.propose(ONE)
    rig.beat(ONE)
    rig.elect(TWO, [THREE])
    for _ in range(10):
        rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    rig.compact(TWO)
    rig.join(ONE, TWO)
    rig.beat(TWO)
    rig.deliver(TWO, ONE)
    rig.heal()
    return op


def test_hazard_15_i_ours_answers_pending_proposals_before_installing_a_snapshot(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    assert rig.answers(pending_under_a_snapshot(rig)) == [UNKNOWN]
    assert rig.violations == set()


# ---- 20, V: a version that is not known here


def test_hazard_20_v_ours_stops_at_an_unknown_version(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])
    follower = rig.process(TWO)
    link = follower.replica._peers.links[ONE]
    last, term = rig.log(TWO)[-1]
    entries = ((term, encode_version_raise(9)), (term, b"\x00op2 "))
    batch = Append(last + 2, last, term, entries)
    follower.replica.received(link, encode_frame(Frame(link.session, term, 0, 1, batch)))
    follower.replica.tick()  # it stores the two, and applies nothing that is not on disk
    with pytest.raises(FailStop, match="version 9 is required, but this release supports only 1"):
        follower.replica.tick()
    assert [op.split()[0] for op in follower.replica.read(appended)] == ["op1"]


def test_hazard_20_v_ours_raises_the_version_only_once_all_voters_support_it(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.world.versions |= {ONE: 2, TWO: 2}
    rig.begin()
    rig.run_for(3.0)
    assert {process.checkpoint.cluster_version for process in rig.world.live.values()} == {1}
    assert rig.heal()
    assert rig.violations == set()


# ---- 23, H: reads


def reads_behind_a_successor(rig: ScriptedCluster) -> str:
    """A leader that is cut off does not know yet that another one has acknowledged something."""
    rig.begin()
    rig.cut_off(ONE)
    rig.elect(TWO, [THREE])
    op = rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    assert rig.answers(op) == [APPLIED]
    assert rig.is_leader(ONE)
    return op


def test_hazard_23_h_ours_completes_a_barrier_only_with_a_majority(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    op = reads_behind_a_successor(rig)
    outcomes: list[Outcome] = []
    rig.process(ONE).replica.barrier(outcomes.append)
    rig.tick(ONE)
    assert outcomes == []
    assert rig.heal()
    assert not any(isinstance(outcome, Applied) for outcome in outcomes)
    outcomes.clear()
    leader = next(name for name in rig.names if rig.is_leader(name))
    rig.process(leader).replica.barrier(outcomes.append)
    rig.run_for(0.2)
    assert [type(outcome) for outcome in outcomes] == [Applied]
    assert op in rig.state(leader)


def test_hazard_23_h_ours_shows_readers_only_committed_state(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    op = rig.propose(ONE)
    rig.beat(ONE)
    rig.deliver(ONE, TWO)
    replica = rig.process(ONE).replica
    assert replica.read_must_wait(replica.catch_up()), "who reads waits for what is on trial"
    rig.deliver(TWO, ONE)
    rig.tick(ONE)
    assert rig.violations == set()
    assert not replica.read_must_wait(replica.catch_up())
    assert rig.state(ONE) == [op]


def test_hazard_23_h_ours_answers_only_once_the_result_is_readable(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    seen: list[list[str]] = []
    rig.process(ONE).replica.propose(b"op1 ", lambda _: seen.append(rig.state(ONE)))
    rig.replicate(ONE, [TWO, THREE])
    assert seen == [["op1"]]
