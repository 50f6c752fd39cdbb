"""A single voter's state is exported completely or not at all, however the voter stopped."""

import asyncio
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.snapshot.lone_voter import fully_applied_tables
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.node import create_data_dir, open_node, wait_for_leader
from tests.support.state_machine import AppendMachine, appended

WORK = [f"work {rank}" for rank in range(40)]


async def left_by_a_kill(home: Path) -> Path:
    """Return the folder of a voter that was killed right after it had acknowledged all its work."""
    live = create_data_dir(home)
    node = open_node(live)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        for op in WORK:
            await node.propose(op.encode())
        shutil.copytree(live, home / "left")
        await node.close()
    return home / "left"


def handed_on(folder: Path) -> list[str]:
    with closing(sqlite3.connect(fully_applied_tables(folder, read_identity(folder), AppendMachine()).path)) as db:
        return appended(db)


async def test_exported_tables_include_entries_only_in_the_log(tmp_path: Path) -> None:
    left = await left_by_a_kill(tmp_path)
    with closing(sqlite3.connect(left / "checkpoint.db")) as db:
        assert appended(db) != WORK, "the voter must not have written everything by itself"
    assert handed_on(left) == WORK
    assert handed_on(left) == WORK
    node = open_node(left)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        assert (await node.propose(b"more")).result == [len(WORK) + 1, "more"]
        await node.close()


def test_a_voter_that_never_ran_exports_empty_tables(tmp_path: Path) -> None:
    assert handed_on(create_data_dir(tmp_path)) == []


async def test_a_rolled_back_log_suggests_backup_and_restore(tmp_path: Path) -> None:
    left = await left_by_a_kill(tmp_path)
    for name in ("raft.db", "raft.db-wal", "raft.db-shm"):
        (left / name).unlink()
    shutil.copyfile(create_data_dir(tmp_path / "new") / "raft.db", left / "raft.db")
    (left / "checkpoint.db").unlink()
    (left / "checkpoint.db-wal").unlink()
    with pytest.raises(Unfit, match=r"no other voter .* take a backup of the remaining data and restore it") as raised:
        handed_on(left)
    assert "replace" not in str(raised.value)
    node = open_node(left)
    assert "no other voter" in str(node.status().trouble)
    await node.close()


async def test_an_unfit_voter_suggests_restoring_a_backup(tmp_path: Path) -> None:
    left = await left_by_a_kill(tmp_path)
    with closing(sqlite3.connect(left / "raft.db")) as db:
        db.execute("DELETE FROM log WHERE idx <= 1")
        db.commit()
    for start in (handed_on, open_node):
        with pytest.raises(Unfit, match=r"; restore a backup \(see `fencepost docs incidents/disaster-recovery`\)$"):
            start(left)


async def test_corrupt_tables_are_not_exported(tmp_path: Path) -> None:
    left = await left_by_a_kill(tmp_path)
    handed_on(left)
    with closing(sqlite3.connect(left / "checkpoint.db", isolation_level=None)) as db:
        db.execute("UPDATE appended SET op = 'altered' WHERE position = 7")
    assert handed_on(left) == WORK, "its log still has all of it"
    with closing(sqlite3.connect(left / "checkpoint.db", isolation_level=None)) as db:
        db.execute("UPDATE appended SET op = 'altered' WHERE position = 7")
    log = LogStore(left / "raft.db")
    log.start_at(log.last_index, log.last_term)  # as after a compaction
    log.close()
    with pytest.raises(Unfit, match=r"the file is corrupt.*restore a backup"):
        handed_on(left)
