"""A killed voter's log is replayed into a copy of its tables, and its directory stays as it was."""

import sqlite3
from contextlib import closing

from fencepost.cluster.snapshot.stopped_voter import read_log_tail, replay_into
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.cluster.storage.sqlite import open_unmodified
from tests.cluster.snapshot.test_lone_voter import WORK, left_by_a_kill
from tests.support.state_machine import AppendMachine, appended


def replayed(data_dir, copy):
    identity = read_identity(data_dir)
    with open_unmodified(data_dir / "checkpoint.db") as tables:
        assert appended(tables) != WORK, "some work must be only in the log"
        tail = read_log_tail(data_dir, identity, tables)
        replay_into(copy, tables, tail.entries, identity, AppendMachine())
    with closing(sqlite3.connect(copy)) as db:
        return appended(db), tail.problem


async def test_the_copy_has_every_acknowledged_command(tmp_path):
    data_dir = await left_by_a_kill(tmp_path)
    before = {each: each.read_bytes() for each in data_dir.iterdir()}
    assert replayed(data_dir, tmp_path / "copy.db") == (WORK, None)
    assert {each: each.read_bytes() for each in data_dir.iterdir()} == before


async def test_replay_stops_at_a_corrupt_entry_and_reports_it(tmp_path):
    data_dir = await left_by_a_kill(tmp_path)
    with closing(sqlite3.connect(data_dir / "raft.db")) as db, db:
        (last,) = db.execute("SELECT max(idx) FROM log").fetchone()
        db.execute("UPDATE log SET sum = sum + 1 WHERE idx = ?", (last,))
    assert replayed(data_dir, tmp_path / "copy.db") == (WORK[:-1], f"entry {last} is corrupt")
