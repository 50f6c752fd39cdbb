"""All voters of a cluster with initial tables start from those tables, and never from empty ones."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import Tables, create_disk
from tests.support.node import open_node, run_linked, wait_for_leader
from tests.support.raft import identity
from tests.support.state_machine import appended

NAMES = ("node1", "node2", "node3")


def filled(path: Path) -> Tables:
    """Return tables that hold work of another cluster, which has left its own beside them."""
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.executescript(
            "PRAGMA journal_mode = WAL; CREATE TABLE appended (position INTEGER PRIMARY KEY, op TEXT NOT NULL);"
            "INSERT INTO appended VALUES (1, 'before'); CREATE TABLE cluster_applied (one); CREATE TABLE cluster_disk (one)"
        )
    return Tables(path, 1)


async def test_all_voters_start_from_the_same_genesis_tables(tmp_path: Path) -> None:
    tables = filled(tmp_path / "tables.db")
    for name in NAMES:
        create_disk(tmp_path / name, identity(name), tables)
    nodes = [open_node(tmp_path / name, name, len(NAMES)) for name in NAMES]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        assert (await leader.propose(b"after")).result == [2, "after"]
        assert await leader.read(appended) == ["before", "after"]
        for node in nodes:
            assert (await node.read(appended))[0] == "before"
            assert node.status().trouble is None
            await node.close()


def test_a_voter_that_lost_its_genesis_tables_does_not_start_with_empty_ones(tmp_path: Path) -> None:
    create_disk(tmp_path / "disk", identity(voters=1), filled(tmp_path / "tables.db"))
    (tmp_path / "disk" / "checkpoint.db").unlink()
    with pytest.raises(Unfit, match=r"is missing.* cannot be rebuilt"):
        open_node(tmp_path / "disk")
    assert not (tmp_path / "disk" / "checkpoint.db").exists()


def test_a_failed_copy_of_genesis_tables_creates_no_disk(tmp_path: Path) -> None:
    (tmp_path / "tables.db").write_bytes(b"noise" * 1000)
    with pytest.raises(Unfit, match=r"checkpoint\.db"):
        create_disk(tmp_path / "disk", identity(), Tables(tmp_path / "tables.db", 1))
    assert not (tmp_path / "disk" / "raft.db").exists()
