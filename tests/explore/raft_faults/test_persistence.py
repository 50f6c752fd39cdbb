"""The persistence cases of project/behaviour.md that no other test covers."""

import hashlib
import sqlite3
from collections.abc import Callable
from contextlib import closing
from itertools import permutations
from pathlib import Path
from random import Random

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.node import Node
from fencepost.cluster.ports import Timing
from fencepost.cluster.storage.disk_identity import FolderLock
from tests.explore.raft_faults.process import Process, VirtualClock
from tests.explore.raft_faults.world import World
from tests.support.state_machine import AppendMachine, appended

NAMES = ("node1", "node2", "node3")


def working(home: Path, seed: int = 7) -> tuple[World, Process]:
    world = World(home, seed, len(NAMES))
    for name in world.names:
        world.start(name)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    leader = world.leader()
    assert leader is not None
    return world, leader


def committed(world: World, leader: Process, commands: int) -> list[str]:
    asked = [world.propose(leader.name) for _ in range(commands)]
    assert world.run_until(lambda: world.acknowledged >= set(asked), 3.0)
    return asked


def connect_to_the_living(world: World, name: str) -> None:
    for other in world.live:
        if other != name:
            world.connect(*sorted((name, other)))


@pytest.mark.parametrize("order", [*permutations(NAMES)], ids="-".join)
def test_c70_a_full_power_cut_loses_nothing_in_any_restart_order(tmp_path: Path, order: list[str]) -> None:
    world, leader = working(tmp_path)
    asked = committed(world, leader, 25)
    late = [world.propose(leader.name) for _ in range(5)]
    world.step()
    terms = {name: process.log.term for name, process in world.live.items()}
    for name in NAMES:
        world.kill(name, power=True)
    for name in order:
        world.start(name)
        connect_to_the_living(world, name)
        assert world.live[name].log.term >= terms[name]
        world.run(0.6)
    assert world.run_until(world.converged, 20.0)
    world.check_at_end()
    assert world.violations == []
    state = world.live["node1"].replica.read(appended)
    assert state[:25] == asked
    assert set(state[25:]) <= set(late)


@pytest.mark.parametrize("seed", range(4))
def test_c70_a_voter_that_loses_power_just_after_it_voted_still_knows_its_vote(tmp_path: Path, seed: int) -> None:
    world, leader = working(tmp_path, seed)
    committed(world, leader, 3)
    standing = {name: (process.log.term, process.log.voted_for) for name, process in world.live.items()}
    del standing[leader.name]
    world.kill(leader.name)

    def voted() -> list[str]:
        return [name for name, before in standing.items() if now_of(name) != before and now_of(name)[1] != name]

    def now_of(name: str) -> tuple[int, str | None]:
        return world.live[name].log.term, world.live[name].log.voted_for

    assert world.run_until(lambda: bool(voted()), 5.0)
    voter = voted()[0]
    term_and_vote = now_of(voter)
    world.kill(voter, power=True)
    world.start(voter)
    assert now_of(voter) == term_and_vote
    world.start(leader.name)
    world.connect_all()
    assert world.run_until(world.converged, 20.0)
    world.check_at_end()
    assert world.violations == [], "among others: no term has two leaders"


def opened(folder: Path, **different: object) -> Node:
    """Open a voter's folder as its own program does, but for what is different."""
    world = World(folder.parent / "world", 1, len(NAMES))
    identity = world.identities["node1"]
    as_usual: dict[str, object] = {
        "name": "node1",
        "cluster_id": identity.cluster_id,
        "members": NAMES,
        "machine": AppendMachine(),
        "clock": VirtualClock(world, "node1"),
        "randomness": Random(1),
        "timing": Timing(),
    }
    return Node.open(folder, **{**as_usual, **different})


def sums(folder: Path) -> dict[str, str]:
    return {path.name: hashlib.sha256(path.read_bytes()).hexdigest() for path in folder.iterdir() if path.is_file()}


def crashed(home: Path) -> tuple[Path, int]:
    """Return a voter's folder with history as kill -9 leaves it, and where its log ends."""
    world, leader = working(home)
    committed(world, leader, 20)
    last_index = world.live["node1"].log.last_index
    world.kill("node1")
    folder = world.disks["node1"].folder
    (folder / "lock").touch()
    return folder, last_index


def newer_format(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "raft.db", isolation_level=None)) as db:
        db.execute("UPDATE identity SET format = format + 1")


def newer_tables(folder: Path) -> None:
    with closing(sqlite3.connect(folder / "checkpoint.db", isolation_level=None)) as db:
        db.execute("UPDATE cluster_applied SET format = format + 1")


def locked(folder: Path) -> FolderLock:
    return FolderLock.take(folder)


def not_writable(folder: Path) -> None:
    (folder / "lock").unlink(missing_ok=True)
    (folder / "lock").mkdir()  # even root cannot open that to write


SPOILT: dict[str, tuple[Callable[[Path], object], dict[str, object], str]] = {
    "wrong node": (lambda _: None, {"name": "node2"}, "voter"),
    "wrong cluster": (lambda _: None, {"cluster_id": "11111111-0000-4000-8000-000000000001"}, "cluster"),
    "other members": (lambda _: None, {"members": ("node1", "node2", "node4")}, "members"),
    "newer format": (newer_format, {}, "start the version that wrote it"),
    "newer tables": (newer_tables, {}, "start that version"),
    "a second process": (locked, {}, "another process"),
    "a folder that cannot be written": (not_writable, {}, "lock"),
}


@pytest.mark.parametrize("what", SPOILT)
def test_c76_a_failed_start_reports_why_and_changes_no_file(tmp_path: Path, what: str) -> None:
    """The folder is as a crash has left it: what was written last stands in the WALs only."""
    folder, _ = crashed(tmp_path)
    spoil, different, word = SPOILT[what]
    held = spoil(folder)
    before = sums(folder)
    with pytest.raises(Unfit, match=word) as refused:
        opened(folder, **different)
    assert "\n" not in str(refused.value)
    assert sums(folder) == before
    if isinstance(held, FolderLock):
        held.release()


def test_c76_an_undamaged_folder_opens(tmp_path: Path) -> None:
    folder, last_index = crashed(tmp_path)
    node = opened(folder)
    assert node.status().last_index == last_index
    node._replica.close()
    node._executor.shutdown()
    node._lock.release()
