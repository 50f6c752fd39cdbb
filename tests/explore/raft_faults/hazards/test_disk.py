"""Hazards 4, 5, 8 and 9: the state of the disk after a crash, and recovery from it."""

import os
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from fencepost.cluster.messages import Matched, Vote, decode_frame
from fencepost.cluster.snapshot.installer import recover_stores
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore
from tests.explore.raft_faults.hazards.rig import APPLIED, SMALL, ScriptedCluster
from tests.support.state_machine import AppendMachine

NewOurs = Callable[..., ScriptedCluster]
ONE, TWO, THREE = "node1", "node2", "node3"


def works_with_two(rig: ScriptedCluster) -> int:
    """Nodes 1 and 2 commit three commands that node 3 has not; return where the log of node 2 ends."""
    for _ in range(3):
        rig.propose(ONE)
    rig.tick(ONE)
    rig.beat(ONE)
    rig.deliver(ONE, TWO)
    rig.deliver(TWO, ONE)
    rig.beat(ONE)
    assert len(rig.ops_with_outcome(APPLIED)) == 11
    return rig.log(TWO)[-1][0]


def eight_commands(rig: ScriptedCluster) -> None:
    rig.begin()
    for _ in range(8):
        rig.propose(ONE)
    rig.tick(ONE)
    rig.replicate(ONE, [TWO, THREE])
    rig.cut(ONE, THREE)


def goes_on_without_one(rig: ScriptedCluster) -> None:
    """Node 2 starts again, and with node 3, which has less, must bring everything acknowledged into the future."""
    if rig.live_process(TWO) is not None:
        rig.kill(TWO)
    rig.kill(ONE)
    rig.start(TWO)
    rig.join(TWO, THREE)
    rig.elect(TWO, [THREE])
    rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    rig.heal()


@contextmanager
def reopened(rig: ScriptedCluster, left: Path) -> Iterator[LogStore]:
    """Open what a death left of node 2, as a start does."""
    log = LogStore(left / "raft.db")
    try:
        checkpoint = CheckpointStore(
            left / "checkpoint.db", rig.world.identities[TWO], AppendMachine(), log.first_index
        )
        try:
            recover_stores(log, checkpoint)
            yield log
        finally:
            checkpoint.close()
    finally:
        log.close()


def photographed(rig: ScriptedCluster, act: Callable[[], None]) -> list[Path]:
    """Return what each way of dying would leave of node 2's disk at each place of what it does now."""
    photos: list[Path] = []

    def photograph(name: str) -> None:
        if name == TWO:
            photos.extend(rig.crash_image(TWO, power=power) for power in (False, True))

    rig.watch = photograph
    act()
    rig.watch = lambda _: None
    assert photos
    return photos


# ---- 4, L1: state and log do not start at the same entry


def test_hazard_04_l1_ours_keeps_its_log_regardless_of_the_checkpoint(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    eight_commands(rig)
    before = works_with_two(rig)
    assert rig.process(TWO).checkpoint.applied_index < before
    rig.kill(TWO)
    rig.start(TWO)
    assert rig.log(TWO)[-1][0] == before
    goes_on_without_one(rig)
    assert rig.violations == set()


def test_hazard_04_l1_ours_compacts_only_entries_that_are_durable_in_the_checkpoint(make_cluster: NewOurs) -> None:
    """A reader holds the WAL of checkpoint.db: what came after it is not synced, and power loss takes it."""
    rig = make_cluster(bounds=SMALL)
    rig.begin()
    rig.state(TWO)
    rig.process(TWO).checkpoint.commit()
    disk = rig.world.disks[TWO]
    synced = (disk.folder / "checkpoint.db-wal").stat().st_size
    with closing(sqlite3.connect(disk.folder / "checkpoint.db", isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM cluster_applied").fetchall()
        for _ in range(8):
            rig.propose(ONE)
        rig.replicate(ONE, [TWO, THREE])
        rig.now_s += 0.12
        for _ in range(2):
            rig.tick(TWO)
            rig.work(TWO)
        rig.tick(TWO)
        rig.propose(ONE)
        rig.replicate(ONE, [TWO])  # a compaction reaches the disk with what is appended next
        left = rig.crash_image(TWO, power=True)
    if (wal := left / "checkpoint.db-wal").exists():
        os.truncate(wal, min(synced, wal.stat().st_size))  # a copy that a reader held back has synced nothing
    with reopened(rig, left) as log:
        assert log.last_index == rig.log(TWO)[-1][0]


# ---- 5, L2: a compaction that is cut short


def test_hazard_05_l2_ours_survives_a_crash_at_any_point_of_compaction(make_cluster: NewOurs) -> None:
    rig = make_cluster(bounds=SMALL)
    eight_commands(rig)
    before = works_with_two(rig)

    def compact() -> None:
        rig.compact(TWO)
        rig.propose(ONE)
        rig.beat(ONE)
        rig.deliver(ONE, TWO)  # it reaches the disk with what is appended next

    photos = photographed(rig, compact)
    for left in photos:
        with reopened(rig, left) as log:
            assert log.last_index >= before
    rig.restart_from(TWO, photos[len(photos) // 2])
    goes_on_without_one(rig)
    assert rig.violations == set()


# ---- 8, D: nothing is synced


def test_hazard_08_d_ours_syncs_state_before_sending_messages_about_it(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    eight_commands(rig)
    rig.deliver(TWO, ONE)
    crash_images: list[tuple[int, Path]] = []

    def photograph(name: str) -> None:
        end = rig.network.end(TWO, ONE)
        if name == TWO and end is not None:
            words = [decode_frame(frame).message for _, frame in end.in_flight]
            acknowledged_index = max((word.index for word in words if isinstance(word, Matched)), default=0)
            crash_images.append((acknowledged_index, rig.crash_image(TWO, power=True)))

    for _ in range(3):
        rig.propose(ONE)
    rig.tick(ONE)
    rig.watch = photograph
    rig.deliver(ONE, TWO)
    rig.watch = lambda _: None
    assert max(acknowledged_index for acknowledged_index, _ in crash_images) == rig.log(TWO)[-1][0]
    for acknowledged_index, left in crash_images:
        with reopened(rig, left) as log:
            assert log.last_index >= acknowledged_index


def test_hazard_08_d_ours_keeps_acknowledged_entries_through_power_loss(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    eight_commands(rig)
    works_with_two(rig)
    rig.kill(TWO, power=True)
    goes_on_without_one(rig)
    assert rig.violations == set()


def loses_power_after_its_vote(rig: ScriptedCluster) -> None:
    """Node 2 elects node 3, loses power, and is asked by node 1 for the same term."""
    rig.begin()
    rig.cut(ONE, THREE)
    rig.elect(THREE, [TWO])
    rig.kill(TWO, power=True)
    rig.start(TWO)
    rig.join(ONE, TWO)
    rig.now_s += 40.0
    rig.tick(ONE)  # nobody has answered it for long: it leads no more
    rig.elect(ONE, [TWO])


def test_hazard_08_d_ours_votes_at_most_once_per_term(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    loses_power_after_its_vote(rig)
    assert rig.term(ONE) > rig.term(THREE)
    rig.heal()
    assert rig.violations == set()


def test_hazard_08_d_ours_syncs_a_vote_before_sending_it(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.cut(ONE, THREE)
    voted_and_left: list[tuple[bool, Path]] = []

    def photograph(name: str) -> None:
        end = rig.network.end(TWO, THREE)
        if name == TWO and end is not None:
            voted = any(isinstance(decode_frame(frame).message, Vote) for _, frame in end.in_flight)
            voted_and_left.append((voted, rig.crash_image(TWO, power=True)))

    rig.watch = photograph
    rig.elect(THREE, [TWO])
    rig.watch = lambda _: None
    assert any(voted for voted, _ in voted_and_left)
    for voted, left in voted_and_left:
        with reopened(rig, left) as log:
            assert not voted or (log.term, log.voted_for) == (rig.term(THREE), THREE)


# ---- 9, P: the commit index on disk is ahead of the log on disk


def all_lose_power(rig: ScriptedCluster) -> str:
    """All voters lose power. The next leader gets one command, and has not sent it yet."""
    rig.begin()
    for _ in range(6):
        rig.propose(ONE)
    rig.tick(ONE)
    rig.replicate(ONE, [TWO, THREE])
    for name in rig.names:
        rig.now_s += 1.1  # once a second it notes how far it has committed
        rig.tick(name)
    for name in rig.names:
        rig.kill(name, power=True)
    rig.start_all()
    rig.elect(ONE, [TWO, THREE])
    op = rig.propose(ONE)
    for _ in range(3):
        rig.tick(ONE)
    return op


def test_hazard_09_p_ours_acknowledges_only_after_replication(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    op = all_lose_power(rig)
    assert rig.answers(op) == []
    rig.heal()
    assert rig.violations == set()
    assert len(rig.state(TWO)) == 7


def test_hazard_09_p_ours_restarts_from_committed_entries_only(make_cluster: NewOurs) -> None:
    rig = make_cluster()
    rig.begin()
    rig.cut_off(ONE)
    for _ in range(3):
        rig.propose(ONE)
    rig.beat(ONE)
    rig.kill(ONE, power=True)
    rig.start(ONE)
    assert rig.state(ONE) == []
    rig.elect(TWO, [THREE])
    for _ in range(3):
        rig.propose(TWO)
    rig.replicate(TWO, [THREE])
    rig.heal()
    assert rig.violations == set()
