import errno
import os
import sqlite3
from pathlib import Path
from typing import Any

import pytest

from fencepost import fsync
from fencepost.cluster.entry import CONFIGURE, NO_OP, Change, Entry, encode_change
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.storage import raft_db, raft_db_schema
from fencepost.cluster.storage.high_water_mark import SLOT_BYTES
from fencepost.cluster.storage.raft_db import LogStore
from tests.support.raft import identity


@pytest.fixture
def path(tmp_path: Path) -> Path:
    raft_db_schema.create(tmp_path / "raft.db", identity())
    return tmp_path / "raft.db"


def filled(path: Path, *terms: int) -> LogStore:
    log = LogStore(path)
    for index, term in enumerate(terms, start=2):
        log.set_term(term, log.voted_for if term == log.term else None)
        log.append(b"\x00%d" % index, index, term)
    log.sync()
    return log


def reopened(log: LogStore, path: Path) -> LogStore:
    log.close()
    return LogStore(path)


def test_genesis_holds_the_initial_entry_and_no_term(path: Path) -> None:
    log = LogStore(path)
    assert (log.entries, log.term, log.voted_for, log.commit_index) == ([Entry(NO_OP, 1, 0)], 0, None, 1)
    log.close()


def test_sync_makes_all_writes_durable(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flushed: list[tuple[str, int]] = []

    def fdatasync(descriptor: int) -> None:
        flushed.append((Path(f"/proc/self/fd/{descriptor}").readlink().name, os.fstat(descriptor).st_size))

    log = LogStore(path)
    wal = path.with_name("raft.db-wal")
    monkeypatch.setattr(os, "fdatasync", fdatasync)
    log.set_term(1, "node1")
    log.append(b"\x00command", 2, 1)
    log.sync()
    assert flushed == [("raft.db-wal", wal.stat().st_size), ("raft.mark", 2 * SLOT_BYTES)], "the mark never tells more"
    assert (log.synced_index, log.synced_term, log.term_or_vote_unsynced) == (2, 1, False)
    for step in (lambda: log.record_install_intent(2, 1), log.clear_install_intent, lambda: log.start_at(1, 0)):
        flushed.clear()
        step()
        assert flushed == [("raft.db-wal", wal.stat().st_size)]
    flushed.clear()
    log.sync()
    assert not flushed, "nothing to write"
    log.close()


def test_unflushed_writes_do_not_count_as_synced(path: Path) -> None:
    log = LogStore(path)
    log.set_term(1, "node1")
    log.append(b"\x00command", 2, 1)
    assert log.write()
    assert (log.synced_index, log.synced_term, log.term_or_vote_unsynced) == (1, 0, True)
    log.flush()
    log.mark_flushed()
    assert (log.synced_index, log.synced_term, log.term_or_vote_unsynced) == (2, 1, False)
    assert not log.write()
    log.close()


def test_a_flush_that_fails_stops_the_process(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = LogStore(path)

    def broken(_descriptor: int) -> None:
        raise OSError(errno.EIO, "the disk is gone")

    monkeypatch.setattr(os, "fdatasync", broken)
    log.set_term(1, "node1")
    with pytest.raises(FailStop, match=r"flushing raft\.db"):
        log.sync()
    assert (log.term_or_vote_unsynced, log._mark.newest.term) == (True, 0)
    log.close()


def test_entries_that_are_truncated_during_their_flush_are_replaced_on_disk(path: Path) -> None:
    log = filled(path, 1)
    log.append(b"\x00old", 3, 1)
    log.write()
    log.detach(flush := log.prepare_flush())
    log.set_term(2, None)
    log.append_from_leader([Entry(b"\x00new", 3, 2)], truncate_from=3)
    flush()
    log.collect_detached()
    assert log.synced_index == 2
    log.sync()
    log = reopened(log, path)
    assert log.entries[2:] == [Entry(b"\x00new", 3, 2)]
    log.close()


def test_exactly_the_synced_entries_survive_a_crash(path: Path) -> None:
    log = filled(path, 1, 1, 2)
    log.set_commit(3)
    log.set_term(3, "node2")
    log.sync()
    log.append(b"\x00lost", 5, 3)
    log.set_term(4, "node3")
    assert (log.synced_index, log.last_index, log.term_or_vote_unsynced) == (4, 5, True)
    log = reopened(log, path)
    assert [(entry.index, entry.term) for entry in log.entries] == [(1, 0), (2, 1), (3, 1), (4, 2)]
    assert (log.term, log.voted_for, log.commit_index, log.synced_index) == (3, "node2", 3, 4)
    log.close()


def test_a_truncation_and_its_replacement_entries_are_synced_together(path: Path) -> None:
    log = filled(path, 1, 1, 1)
    log.set_term(2, None)
    log.append(b"\x00unsynced", 5, 2)
    log.truncate_from(4)
    log.truncate_from(3)
    assert log.synced_index == 2
    log.append(b"\x00new", 3, 2)
    log = reopened(log, path)
    assert [entry.term for entry in log.entries] == [0, 1, 1, 1]
    log.set_term(2, None)
    log.truncate_from(3)
    log.append(b"\x00new", 3, 2)
    log.sync()
    log = reopened(log, path)
    assert [(entry.command, entry.term) for entry in log.entries[1:]] == [(b"\x002", 1), (b"\x00new", 2)]
    log.close()


@pytest.mark.parametrize(
    "step",
    [
        lambda log: log.append(b"\x00", 9, 2),
        lambda log: log.append(b"\x00", 4, 1),
        lambda log: log.append(b"\x00", 4, 3),
        lambda log: log.truncate_from(2),
        lambda log: log.set_term(1, None),
        lambda log: log.set_term(2, "node3"),
        lambda log: log.set_term(2, None),
        lambda log: log.set_commit(1),
        lambda log: log.set_commit(4),
    ],
)
def test_a_raft_invariant_violation_stops_the_voter(path: Path, step: object) -> None:
    log = filled(path, 1, 2)
    log.set_term(2, "node2")
    log.set_commit(2)
    with pytest.raises(FailStop):
        step(log)
    log.close()


def test_a_full_disk_stops_the_voter_and_leaves_the_disk_as_it_was(path: Path) -> None:
    log = filled(path, 1)
    (pages,) = log._db.execute("PRAGMA page_count").fetchone()
    log._db.execute(f"PRAGMA max_page_count = {pages}")
    log.append(bytes(100_000), 3, 1)
    with pytest.raises(FailStop, match=r"raft\.db: OperationalError: database or disk is full"):
        log.sync()
    log = reopened(log, path)
    assert log.last_index == 2
    log.close()


@pytest.mark.parametrize(
    "damage",
    [
        "DELETE FROM log WHERE idx = 3",
        "DELETE FROM log WHERE idx = 4",
        "DELETE FROM log",
        "UPDATE log SET idx = 9 WHERE idx = 4",
        "UPDATE raft_state SET term = term - 1",
        "UPDATE raft_state SET voted_for = 'node3'",
        "UPDATE raft_state SET commit_index = 40",
        "DELETE FROM raft_state",
        "DROP TABLE log",
        # One letter of a definition: what was the key is another column now, which no row has.
        "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, 'idx INTEGER', 'idx INTEXER')",
    ],
)
def test_a_damaged_file_is_unfit_with_one_line(path: Path, damage: str) -> None:
    filled(path, 1, 1, 2).close()
    db = sqlite3.connect(path)
    db.executescript(damage)
    db.close()
    with pytest.raises(Unfit) as unfit:
        LogStore(path)
    assert str(path) in str(unfit.value)
    assert "\n" not in str(unfit.value)


@pytest.mark.parametrize("damage", ["command = x'0078'", "term = 9", "term = 0", "sum = sum + 1"])
def test_a_corrupt_entry_is_detected_by_its_checksum(path: Path, damage: str) -> None:
    filled(path, 1, 1, 2).close()
    db = sqlite3.connect(path)
    db.execute(f"UPDATE log SET {damage} WHERE idx = 3")
    db.commit()
    db.close()
    log = LogStore(path)
    assert log.corrupt_indices == {3}
    log.close()


def test_a_changed_identity_invalidates_the_mark(path: Path) -> None:
    filled(path, 1).close()
    db = sqlite3.connect(path)
    db.execute("UPDATE member SET disk_id = 'another' WHERE name = 'node2'")
    db.commit()
    db.close()
    with pytest.raises(Unfit, match="from another disk"):
        LogStore(path)


def test_a_file_that_is_not_a_database_is_unfit(tmp_path: Path) -> None:
    (tmp_path / "raft.db").write_bytes(b"not a database at all, but long enough to look at" * 50)
    with pytest.raises(Unfit):
        LogStore(tmp_path / "raft.db")


def test_a_wal_that_a_killed_process_left_is_synced_before_the_log_is_read(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = filled(path, 1)  # its WAL stays while it is open, as after kill -9
    done: list[str] = []
    real = raft_db.open_writer

    def opened(*words: Any, **options: Any) -> sqlite3.Connection:
        done.append("opened")
        return real(*words, **options)

    monkeypatch.setattr(fsync, "sync_file", lambda file: done.append(file.name))
    monkeypatch.setattr(fsync, "sync_folder", lambda folder: done.append(folder.name))
    monkeypatch.setattr(raft_db, "open_writer", opened)
    LogStore(path).close()
    assert done == ["raft.db-wal", path.parent.name, "opened"]

    def broken(_: Path) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(fsync, "sync_file", broken)
    with pytest.raises(Unfit, match="Input/output error"):
        LogStore(path)
    log.close()


def test_a_detected_checkpoint_corruption_survives_a_restart(path: Path) -> None:
    log = LogStore(path)
    log.set_corruption("checksum mismatch")
    log.sync()
    log = reopened(log, path)
    assert log.corruption == "checksum mismatch"
    log.close()


def test_an_unapplied_configuration_entry_is_found_after_a_restart(path: Path) -> None:
    log = filled(path, 1)
    command = CONFIGURE + encode_change(Change("node2", "f" * 32, dict(identity().members)))
    log.append(command, 3, 1)
    log.sync()
    log = reopened(log, path)
    assert log.config_entries == [Entry(command, 3, 1)]
    log.close()
