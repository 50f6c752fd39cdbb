"""A pinned commit of the live file reads as that commit, whatever the writer does, and the file can shrink."""

import os
import sqlite3
from contextlib import closing
from random import Random

import pytest

from fencepost.cluster.entry import Entry
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.page_checksums import PAGE_BYTES, PageChecksums
from tests.support.raft import identity
from tests.support.state_machine import AppendMachine, appended


@pytest.fixture
def store(tmp_path):
    with closing(CheckpointStore(tmp_path / "checkpoint.db", identity(), AppendMachine())) as opened:
        yield opened


def commit(store, *commands):
    for command in commands:
        store.apply(Entry(b"\x00" + command.encode(), store.applied_index + 1, 1))
    store.commit()


def rows_of(pinned):
    with closing(sqlite3.connect(":memory:")) as db:
        db.deserialize(b"".join(pinned.read_at(at, 5_000) for at in range(0, pinned.total, 5_000)))
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return appended(db)


@pytest.mark.parametrize("seed", range(3))
def test_a_pinned_commit_is_unaffected_by_later_writes(store, seed):
    random, commands, pins = Random(seed), [], []

    def write():
        commands.append(
            random.choice(["fill", "empty", "row"] if commands else ["fill"]) + "x" * random.randrange(6_000)
        )
        commit(store, commands[-1])

    def pin():
        pins.append((store.pin(), commands.copy()))
        pins[-1][0].read_at(0, 1)

    def check_and_release():
        while pins:
            pinned, expected = pins.pop()
            assert rows_of(pinned) == expected
            pinned.release()

    for step in (write, store.copy_wal, pin, write, write, check_and_release):  # the WAL restarts under the pin
        step()
    steps = write, write, pin, check_and_release, store.copy_wal, store.finish_wal
    for _ in range(60):
        random.choice([*steps, lambda: store.release_free_pages(10, bool)])()
    check_and_release()


def test_closing_the_store_aborts_its_readers(store):
    pinned = store.pin()
    store.close()
    with pytest.raises(OSError, match="aborted: the file was closed"):
        pinned.read_at(0, 1)


def test_checksums_tell_a_file_that_has_shrunk_from_a_truncated_one(store):
    commit(store, "fill", "row" * 3_000, "fill")
    store.finish_wal()
    before = store.path.stat().st_size
    commit(store, "empty")
    store.release_free_pages(1_000, bool)
    store.close()
    assert store.path.stat().st_size < before - 190_000
    assert PageChecksums(store.path).matches_file()
    os.truncate(store.path, store.path.stat().st_size - PAGE_BYTES)
    assert not PageChecksums(store.path).matches_file()
