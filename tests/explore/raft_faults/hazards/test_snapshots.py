"""Hazards 11 to 14: corrupt, partial, stale and late snapshots."""

from collections.abc import Callable

from fencepost.cluster.snapshot.copy import OUTGOING
from tests.explore.raft_faults.hazards.rig import APPLIED, SMALL, ScriptedCluster

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


def needs_a_snapshot(rig: ScriptedCluster, tail: int) -> None:
    """Node 1 comes back, with a tail that no other voter has, to a leader whose log starts where it cannot follow."""
    rig.begin()
    rig.cut_off(ONE)
    for _ in range(tail):
        rig.propose(ONE)
    rig.beat(ONE)
    rig.elect(TWO, [THREE])
    for _ in range(10):
        rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    rig.compact(TWO)
    rig.join(ONE, TWO)


def answers_without_any_other_voter(rig: ScriptedCluster) -> list[str]:
    """Return what callers are told of commands that no voter but node 2 has ever seen."""
    rig.cut(TWO, THREE)
    rig.silence(TWO, ONE)
    ops = [rig.propose(TWO) for _ in range(5)]
    for _ in range(3):
        rig.beat(TWO)
    return [answer for op in ops for answer in rig.answers(op)]


def send(rig: ScriptedCluster, *, until: Callable[[], bool], to: str = ONE) -> None:
    for _ in range(100):
        if until():
            return
        rig.beat(TWO)
        rig.work(TWO)
        rig.deliver(TWO, to, 1)
        rig.deliver(to, TWO)
    raise AssertionError("it does not come to that")


def whole(rig: ScriptedCluster, name: str) -> bool:
    return rig.process(name).replica._maintenance._receiver._check is not None


# ---- 11, L3: what could not be loaded is acknowledged, with the follower's own end


def test_hazard_11_l3_ours_installs_and_acknowledges_only_the_announced_snapshot(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    needs_a_snapshot(rig, tail=30)
    outgoing = rig.world.disks[TWO].folder / OUTGOING
    for _ in range(2):
        rig.beat(TWO)
        rig.deliver(TWO, ONE)
        rig.deliver(ONE, TWO)
    rig.process(TWO).work()
    content = outgoing.read_bytes()
    assert b"op35 " in content
    outgoing.write_bytes(content.replace(b"op35 ", b"op34 "))
    send(rig, until=lambda: whole(rig, ONE))
    rig.work(ONE)
    rig.tick(ONE)
    rig.deliver(ONE, TWO)
    assert rig.process(ONE).replica._maintenance.snapshots_installed == 0
    assert rig.match(TWO, ONE) == 0
    assert answers_without_any_other_voter(rig) == []
    assert rig.heal()
    assert rig.violations == set()


def test_hazard_11_l3_ours_acknowledges_the_matched_index_not_its_last_index(make_cluster: NewOurs) -> None:
    rig = make_cluster(batch_bytes=1)
    rig.begin()
    rig.propose(ONE)
    rig.beat(ONE)
    rig.deliver(ONE, TWO)
    rig.cut_off(ONE)
    for _ in range(3):
        rig.propose(ONE)
    rig.beat(ONE)
    rig.elect(TWO, [THREE])
    rig.cut(TWO, THREE)
    rig.join(ONE, TWO)
    for _ in range(3):
        rig.propose(TWO)
    for _ in range(40):
        rig.beat(TWO)
        rig.deliver(TWO, ONE, 1)
        rig.deliver(ONE, TWO, 1)
        match = rig.match(TWO, ONE)
        assert rig.log(ONE)[:match] == rig.log(TWO)[:match]
    assert rig.match(TWO, ONE) == rig.log(TWO)[-1][0]
    rig.heal()
    assert rig.violations == set()


# ---- 12, L4: a transfer goes on over another connection


def test_hazard_12_l4_ours_continues_a_transfer_on_a_new_connection(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    needs_a_snapshot(rig, tail=30)
    receiving = rig.process(ONE).replica._maintenance._receiver
    send(rig, until=lambda: receiving._offset > 0)
    assert not whole(rig, ONE)
    rig.cut(ONE, TWO)
    rig.join(ONE, TWO)
    rig.run_for(1.0)
    assert rig.process(ONE).replica._maintenance.snapshots_installed == 1
    assert rig.state(ONE) == rig.state(TWO)
    assert rig.heal()
    assert rig.violations == set()


# ---- 13, L5: an installation clears the log and goes back


def copy_and_log_arrive(rig: ScriptedCluster) -> None:
    """Node 1 has received a whole copy from node 2, which died; node 3 leads and brings the log, and what follows it.

    Node 3 has not heard how far node 2 had committed, so what it brings is acknowledged, and not applied.
    """
    rig.begin()
    rig.cut_off(ONE)
    rig.elect(TWO, [THREE])
    rig.deliver(TWO, THREE)
    rig.deliver(THREE, TWO)
    for _ in range(10):
        rig.propose(TWO)
    rig.tick(TWO)
    rig.deliver(TWO, THREE)
    rig.deliver(THREE, TWO)
    rig.compact(TWO)
    rig.join(ONE, TWO)
    send(rig, until=lambda: whole(rig, ONE))
    rig.kill(TWO)
    rig.join(ONE, THREE)
    rig.elect(THREE, [ONE])


def answers_come(rig: ScriptedCluster) -> None:
    for _ in range(3):
        rig.propose(THREE)
    rig.tick(THREE)
    for _ in range(3):
        rig.deliver(THREE, ONE, 1)
        rig.deliver(ONE, THREE)


def test_hazard_13_l5_ours_keeps_log_entries_after_the_snapshot(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    copy_and_log_arrive(rig)
    answers_come(rig)
    assert rig.ops_with_outcome(APPLIED)[-3:] == ["op11", "op12", "op13"]
    end = rig.log(ONE)[-1]
    assert rig.tables(ONE) == []
    rig.work(ONE)
    rig.tick(ONE)
    assert rig.process(ONE).replica._maintenance.snapshots_installed == 1
    assert rig.log(ONE)[-1] == end
    rig.kill(THREE)
    rig.start(TWO)
    rig.join(ONE, TWO)
    rig.elect(ONE, [TWO])
    rig.heal()
    assert rig.violations == set()


def test_hazard_13_l5_ours_never_goes_back_to_an_older_snapshot(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    copy_and_log_arrive(rig)
    answers_come(rig)
    rig.replicate(THREE, [ONE])
    assert len(rig.state(ONE)) == 13
    applied = rig.process(ONE).checkpoint.applied_index
    rig.work(ONE)
    rig.tick(ONE)
    assert rig.process(ONE).checkpoint.applied_index == applied
    assert rig.process(ONE).replica._maintenance.snapshots_installed == 0
    rig.heal()
    assert rig.violations == set()


# ---- 14, L6: an older dump, begun earlier, replaces a newer one that was installed


def test_hazard_14_l6_ours_replaces_its_checkpoint_only_while_no_thread_works_on_it(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    rig.begin()
    for _ in range(8):
        rig.propose(ONE)
    rig.replicate(ONE, [TWO, THREE])
    rig.cut_off(THREE)
    rig.elect(TWO, [ONE])
    for _ in range(8):
        rig.propose(TWO)
    rig.replicate(TWO, [ONE])
    rig.compact(TWO)
    process, upkeep = rig.process(THREE), rig.process(THREE).replica._maintenance
    rig.work(THREE)
    rig.tick(THREE)
    upkeep._not_before_mono_s = float("inf")
    rig.join(TWO, THREE)
    send(rig, until=lambda: whole(rig, THREE), to=THREE)
    upkeep._checkpoint.durable_index = 1  # much was applied since its WAL was copied
    upkeep._not_before_mono_s, upkeep._wal_checked_at = 0.0, None
    rig.tick(THREE)
    assert process.executor.waiting == 2
    process.work()
    rig.tick(THREE)
    assert upkeep.snapshots_installed == 0, "the copy is sound, and a thread is at work on the old file"
    process.work()
    rig.tick(THREE)
    assert upkeep.snapshots_installed == 1
    assert rig.heal()
    assert rig.violations == set()
