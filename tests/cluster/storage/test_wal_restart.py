"""Restarting a WAL without a sync, checked against SQLite's own recovery of what a power loss can leave."""

import sqlite3
from contextlib import closing
from itertools import product

import pytest

from fencepost import fsync
from fencepost.cluster.storage import wal
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.sqlite import open_reader, open_writer
from tests.support.raft import identity
from tests.support.state_machine import AppendMachine

ONE_FRAME = 32 + 24 + 4096
PARTS = ((0, 512), (512, 4096), (4096, 8192), (8192, 12288), (12288, None))
"""The header's sector, the rest of its block, the two next blocks, and all others."""


@pytest.fixture
def path(tmp_path):
    return tmp_path / "live.db"


@pytest.fixture
def db(path):
    """A writer whose WAL is fully copied. Replaying only a part of it would bring back an older value."""
    with closing(open_writer(path, "NORMAL", create=True)) as db:
        db.executescript("CREATE TABLE t (value); CREATE TABLE filler (bytes); INSERT INTO t VALUES (0)")
        wal.finish(db)
        for value in range(1, 6):
            db.execute("UPDATE t SET value = ?", (value,))
        db.execute("PRAGMA cache_size = 10")
        assert wal.backfill(path) == 0
        yield db


def wal_of(path):
    return path.with_name(f"{path.name}-wal")


def values_after_power_loss(path, synced):
    """Return what recovery finds for every mix of the WAL's `synced` and current parts, at either length."""
    written, image, found = wal_of(path).read_bytes(), path.with_name("crashed.db"), set()
    mixes = product(*({each.ljust(len(synced), b"\0")[a:b] for each in (synced, written)} for a, b in PARTS))
    for parts, length in product(mixes, {len(synced), len(written)}):
        image.write_bytes(path.read_bytes())
        wal_of(image).write_bytes(b"".join(parts)[:length])
        with closing(sqlite3.connect(image)) as crashed:
            crashed.execute("PRAGMA synchronous = OFF")
            found.update(crashed.execute("SELECT value FROM t").fetchone())
    return found


def test_no_power_loss_before_the_sync_brings_back_old_pages(db, path, monkeypatch):
    synced, found = wal_of(path).read_bytes(), []
    assert wal.restart_unsynced(db, path)
    db.executescript("BEGIN; INSERT INTO filler VALUES (zeroblob(200000))")
    monkeypatch.setattr(fsync, "sync_file", lambda _: found.append(values_after_power_loss(path, synced)))
    wal.sync_restarted(path)
    assert (found, wal.size(path)) == ([{5}], ONE_FRAME)
    wal.allow_spills(db)
    db.execute("INSERT INTO filler VALUES (zeroblob(200000))")
    assert wal.size(path) > 200_000


def test_a_second_commit_before_the_sync_could_bring_them_back(db, path):
    synced = wal_of(path).read_bytes()
    assert wal.restart_unsynced(db, path)
    db.execute("INSERT INTO filler VALUES (zeroblob(20000))")
    assert min(values_after_power_loss(path, synced)) < 5


def test_later_commits_are_synced_as_before(db, path):
    wal.restart_unsynced(db, path)
    assert db.execute("PRAGMA synchronous").fetchone() == (1,)


def test_a_wal_that_is_in_use_or_empty_is_not_restarted(db, path):
    db.execute("UPDATE t SET value = 6")
    with closing(open_reader(path)) as reader:
        reader.executescript("BEGIN; SELECT * FROM t")
        assert (wal.backfill(path), wal.restart_unsynced(db, path)) == (0, False)
    wal.finish(db)
    assert (wal.restart_unsynced(db, path), wal.size(path)) == (False, 0)


def test_a_large_wal_is_freed_in_steps(db, path, monkeypatch):
    monkeypatch.setattr(wal, "STEP_BYTES", 5_000)
    before = wal.size(path)
    assert wal.restart_unsynced(db, path)
    wal.sync_restarted(path)
    assert wal.size(path) == before - 5_000


def test_a_start_syncs_a_wal_that_a_reader_keeps_it_from_copying(tmp_path, monkeypatch):
    path, synced = tmp_path / "checkpoint.db", []
    store = CheckpointStore(path, identity(), AppendMachine())
    store.copy_wal()
    with closing(open_reader(path)) as reader:
        reader.executescript("BEGIN; SELECT * FROM cluster_applied")
        assert store.restart_wal()
        store.close()
        monkeypatch.setattr(fsync, "sync_file", synced.append)
        CheckpointStore(path, identity(), AppendMachine()).close()
    assert wal_of(path) in synced
