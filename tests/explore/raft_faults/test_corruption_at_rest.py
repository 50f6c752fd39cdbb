"""Corruption while a voter is down is repaired, refused or reported. No voter serves data that was never proposed."""

import sqlite3
from pathlib import Path

from tests.explore.raft_faults.process import Process
from tests.explore.raft_faults.world import World, cluster, others
from tests.support.state_machine import appended


def alter(world: World, name: str, table: str, column: str, op: str, *, unseen: bool = False) -> None:
    """Change one letter of an operation in a file of a voter that is down; `unseen` = its start does not notice."""
    file = "raft.db" if table == "log" else "checkpoint.db"
    db = sqlite3.connect(world.disks[name].folder / file, isolation_level=None)
    rows = [(rowid, bytes(value) if table == "log" else value.encode()) for rowid, value in _values(db, table, column)]
    ((rowid, found),) = [(rowid, value) for rowid, value in rows if value.endswith(op.encode())]
    changed = found[: -len(op)] + b"O" + found[len(found) - len(op) + 1 :]
    db.execute(
        f"UPDATE {table} SET {column} = ? WHERE rowid = ?", (changed if table == "log" else changed.decode(), rowid)
    )
    db.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    db.close()
    world.disks[name].changed = True
    if unseen:
        (world.disks[name].folder / "checkpoint.sums").unlink()


def _values(db: sqlite3.Connection, table: str, column: str) -> list[tuple[int, bytes | str]]:
    return db.execute(f"SELECT rowid, {column} FROM {table}").fetchall()


def serves_what_nobody_proposed(world: World) -> list[str]:
    """Return the voters that believe themselves fit and hold an operation that was never proposed."""
    known = set(world.answers)
    return [
        name
        for name, process in world.live.items()
        if not process.replica.status().trouble and set(process.replica.read(appended)) - known
    ]


def stored(world: World, leader: Process) -> list[str]:
    """Have ten operations committed, and in the tables on every disk."""
    ops = [world.propose(leader.name) for _ in range(10)]
    assert world.run_until(lambda: world.acknowledged >= set(ops) and world.converged(), 3.0)
    world.run(3.0)
    return ops


def test_a_checkpoint_row_corrupted_at_rest_is_not_served(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    ops = stored(world, leader)
    odd = others(world, leader)[0]
    world.kill(odd)
    alter(world, odd, "appended", "op", ops[2])
    world.start(odd)
    world.connect_all()
    assert world.run_until(lambda: world.installed == 1, 60.0)
    assert world.run_until(world.converged, 10.0)
    assert serves_what_nobody_proposed(world) == []
    assert world.live[odd].replica.read(appended)[:10] == ops
    assert [process.replica.status().trouble for process in world.live.values()] == [None] * 3
    world.check_at_end()
    assert world.violations == []


def test_a_leader_corrupted_at_rest_steps_down_and_is_repaired(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    ops = stored(world, leader)
    odd = leader.name
    world.kill(odd)
    alter(world, odd, "appended", "op", ops[2], unseen=True)
    world.start(odd)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None and world.converged(), 5.0)
    first = world.leader()
    assert first is not None
    if first.name != odd:
        first.replica.transfer_leadership()
        assert world.run_until(lambda: world.leader() is world.live[odd], 30.0) or world.installed
    assert world.run_until(lambda: world.installed == 1, 60.0)
    assert world.run_until(world.converged, 10.0)
    assert serves_what_nobody_proposed(world) == []
    assert world.violations == []


def test_two_disagreeing_voters_report_a_dispute_until_the_third_returns(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    ops = stored(world, leader)
    odd, away = others(world, leader)
    for name in (odd, away):
        world.kill(name)
    alter(world, odd, "appended", "op", ops[2], unseen=True)
    world.start(odd)
    world.connect_all()

    def troubled() -> bool:
        return all(
            "no majority for either" in str(world.live[name].replica.status().trouble) for name in (odd, leader.name)
        )

    assert world.run_until(troubled, 60.0)
    assert world.installed == 0
    world.start(away)
    world.connect_all()
    assert world.run_until(lambda: world.installed == 1, 60.0)
    assert world.run_until(world.converged, 10.0)
    assert world.live[odd].replica.read(appended)[:10] == ops
    assert [process.replica.status().trouble for process in world.live.values()] == [None] * 3
    assert world.violations == []


def test_a_log_entry_corrupted_at_rest_is_never_sent(tmp_path: Path) -> None:
    world, leader = cluster(tmp_path)
    odd, behind = others(world, leader)
    world.kill(behind)
    ops = [world.propose(leader.name) for _ in range(10)]
    assert world.run_until(lambda: world.acknowledged >= set(ops), 3.0)
    world.run(1.0)
    for name in (odd, leader.name):
        world.kill(name)
    alter(world, odd, "log", "command", ops[2])
    for name in (odd, behind):
        world.start(name)
    world.connect_all()
    world.run(5.0)
    world.start(leader.name)
    world.connect_all()
    world.run(10.0)
    assert behind in world.live, "the innocent one stops"
    assert serves_what_nobody_proposed(world) == []


def test_a_voter_with_corrupt_tables_does_not_lead_until_repaired(tmp_path: Path) -> None:
    world, first = cluster(tmp_path)
    ops = stored(world, first)
    odd = first.name
    world.kill(odd)
    alter(world, odd, "appended", "op", ops[2], unseen=True)
    world.start(odd)
    world.connect_all()
    assert world.run_until(lambda: world.leader() is not None, 5.0)
    world.live[odd].replica.mark_corrupt("a test found it")
    world.run(0.1)
    assert "a test found it" in str(world.live[odd].replica.status().trouble)
    world.kill(odd)
    world.start(odd)
    assert "a test found it" in str(world.live[odd].replica.status().trouble), "a restart ends no doubt"
    world.connect_all()
    led = set()

    def mended() -> bool:
        leader = world.leader()
        led.add(leader and leader.name)
        world.propose(leader.name if leader else odd)
        return world.live[odd].replica.status().trouble is None

    assert world.run_until(mended, 10.0)
    assert odd not in led
    assert world.live[odd].replica.read(appended)[:10] == ops
    leader = world.leader()
    assert leader is not None
    leader.replica.transfer_leadership()
    assert world.run_until(world.converged, 10.0)
    world.check_at_end()
    assert world.violations == []


def test_a_corrupt_leader_transfers_leadership_and_is_repaired_while_idle(tmp_path: Path) -> None:
    world, first = cluster(tmp_path)
    stored(world, first)
    first.replica.mark_corrupt("a test found it")
    assert world.run_until(lambda: first.replica.status().trouble is None and world.installed == 1, 20.0)
    leader = world.leader()
    assert leader is not None
    assert leader is not first
    assert world.run_until(world.converged, 10.0)
    world.check_at_end()
    assert world.violations == []
