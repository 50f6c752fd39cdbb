"""What a power loss or damage leaves of checkpoint.sums neither condemns a sound database nor hides a corrupt one."""

import shutil
from contextlib import closing

import pytest
from structlog.testing import capture_logs

from fencepost import fsync
from fencepost.cluster.entry import Entry
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.storage import checksum_file
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.page_checksums import PAGE_BYTES, PageChecksums
from tests.explore.raft_faults.power import up_to, write_out, zero_filled
from tests.support.raft import identity
from tests.support.releases import release_build, run_python
from tests.support.state_machine import AppendMachine

DB, WAL, SUMS = "checkpoint.db", "checkpoint.db-wal", "checkpoint.sums"
MARK = "checkpoint.mark"


def commit(store, text="row"):
    store.apply(Entry(b"\0" + text.encode(), store.applied_index + 1, 1))
    store.commit()


@pytest.fixture
def store(tmp_path, monkeypatch):
    """A store whose database is ahead of its base record, with a page that no later commit writes."""
    monkeypatch.setattr(fsync, "_sync", lambda *_: None)
    (tmp_path / "live").mkdir()
    with closing(CheckpointStore(tmp_path / "live" / DB, identity(), AppendMachine())) as first:
        commit(first, "x" * 30_000 + "untouched" + "x" * 30_000)
    with closing(CheckpointStore(first.path, identity(), AppendMachine())) as store:
        commit(store)
        commit(store)
        store.finish_wal()
        yield store


def files_of(store):
    return {name: store.path.with_name(name).read_bytes() for name in (DB, WAL, SUMS, MARK)}


def corrupted(files):
    assert b"untouched" in files[DB]
    return {**files, DB: files[DB].replace(b"untouched", b"Untouched")}


@pytest.fixture
def write(tmp_path):
    """Return a function that puts files in an empty folder, and returns the database's path."""

    def write(files):
        shutil.rmtree(tmp_path / "image", ignore_errors=True)
        write_out(files, tmp_path / "image")
        return tmp_path / "image" / DB

    return write


def start(path):
    """Open the store; return whether it is corrupt, and the number of warnings."""
    with capture_logs() as logs, closing(CheckpointStore(path, identity(), AppendMachine())) as store:
        return store.is_corrupt, len(logs)


def as_earlier_release(files):
    return {name: content for name, content in files.items() if name != MARK}


TAILS = {
    "lost": lambda synced, _: synced,
    "zeros": lambda synced, written: zero_filled(len(synced), written),
    "torn header": lambda synced, written: written[: len(synced) + 3],
    "torn record": lambda _, written: written[:-3],
    "torn, then zeros": lambda _, written: zero_filled(len(written) - 9, written),
    "hole": lambda synced, written: synced + bytes(12) + written[len(synced) + 12 :],
}


@pytest.mark.parametrize("tail", TAILS)
@pytest.mark.parametrize("wal", ["kept", "zeros", "missing"])
def test_an_unsynced_tail_causes_no_false_alarm_and_no_lost_check(store, write, tail, wal):
    synced = files_of(store)[SUMS]
    commit(store)
    commit(store)
    files = files_of(store)
    files[SUMS] = TAILS[tail](synced, files[SUMS])
    if wal == "zeros":
        files[WAL] = zero_filled(0, files[WAL])
    elif wal == "missing":
        del files[WAL]
    assert start(write(files)) == (False, 0)
    path = write(corrupted(files))
    assert [start(path), start(path)] == [(True, 0), (True, 0)]


def test_damage_to_the_checksums_alone_never_condemns_the_database(store, write):
    files = files_of(store)
    sums, path = files[SUMS], write(files)
    for at in range(len(sums)):
        flipped = sums[:at] + bytes([sums[at] ^ 16]) + sums[at + 1 :]
        for damaged in (flipped, sums[:at], zero_filled(at, sums), up_to(at, sums, bytes(at))):
            path.with_name(SUMS).write_bytes(damaged)
            assert PageChecksums(path).matches_file(), at


def test_lost_synced_records_are_reported_once_and_regenerated(store, write):
    files = files_of(store)
    path = write({**files, SUMS: zero_filled(len(files[SUMS]) - 9, files[SUMS])})
    assert start(path) == (False, 1)
    path.write_bytes(path.read_bytes().replace(b"untouched", b"Untouched"))
    assert start(path) == (True, 0)


def test_a_power_loss_cannot_bring_back_removed_checksums_after_the_database_changed(store, write, monkeypatch):
    removed = {SUMS: files_of(store)[SUMS]}
    commit(store)
    path = write(files_of(store))
    path.with_name(SUMS).unlink()
    images = []

    def lose_power(_):
        images.append({name: path.with_name(name).read_bytes() for name in (DB, MARK)} | removed)

    with monkeypatch.context() as patch:
        patch.setattr(fsync, "sync_folder", lambda _: removed.clear())
        patch.setattr(fsync, "sync_file", lose_power)
        start(path)
    assert {start(write(each)) for each in images} == {(False, 0)}


def test_commits_are_not_appended_after_lost_records(store, write):
    commit(store, "y" * PAGE_BYTES * 2)
    store.copy_wal()
    lost = len(files_of(store)[SUMS])
    assert store.restart_wal()
    for _ in range(4):
        commit(store)
    files = files_of(store)
    assert start(write({**files, SUMS: files[SUMS][: lost - 1]})) == (False, 1)


def test_a_file_that_is_cut_short_while_in_use_does_not_condemn_the_database(store):
    path = store.path.with_name(SUMS)
    before = path.read_bytes()
    commit(store, "y" * PAGE_BYTES * 2)
    path.write_bytes(before)
    commit(store)
    store.close()
    assert start(store.path) == (False, 1)


def test_a_file_that_is_moved_away_and_back_while_in_use_does_not_condemn_the_database(store):
    path = store.path.with_name(SUMS)
    aside = path.rename(path.with_name("aside"))
    commit(store)
    aside.rename(path)
    store.close()
    assert [start(store.path), start(store.path)] == [(False, 1), (False, 0)]


def copy_a_commit(store):
    commit(store)
    store.finish_wal()


def compact(store):
    commit(store, "y" * 100_000)
    store.finish_wal()
    store._checksums._write_base_record()


def change_pages_without_an_entry(store):
    store._db.execute("CREATE TABLE added_by_an_upgrade (a)")
    store.finish_wal()


@pytest.mark.parametrize("change", [copy_a_commit, compact, change_pages_without_an_entry])
@pytest.mark.parametrize("has_wal", [False, True])
def test_older_checksums_are_reported_once_and_regenerated(store, write, change, has_wal):
    older = files_of(store)[SUMS]
    change(store)
    if has_wal:
        store._db.execute("PRAGMA user_version = 0")
    path = write({**files_of(store), SUMS: older})
    assert [start(path), start(path)] == [(False, 1), (False, 0)]
    path.write_bytes(path.read_bytes().replace(b"untouched", b"Untouched"))
    assert start(path) == (True, 0)


def test_older_checksums_that_the_wal_completes_keep_the_check(store, write):
    commit(store)
    older = files_of(store)[SUMS]
    commit(store)
    store.copy_wal()
    files = {**files_of(store), SUMS: older}
    assert [start(write(files)), start(write(corrupted(files)))] == [(False, 0), (True, 0)]


def test_longer_checksums_from_before_a_restart_do_not_condemn_the_database(store):
    older = files_of(store)[SUMS]
    store.close()
    with closing(CheckpointStore(store.path, identity(), AppendMachine())) as again:
        commit(again)
    path = store.path.with_name(SUMS)
    assert path.stat().st_size < len(older)
    path.write_bytes(older)
    assert start(store.path) == (False, 1)


def test_a_database_that_is_older_than_its_checksums_is_corrupt(store, write):
    older = files_of(store)[DB]
    compact(store)
    assert start(write({**files_of(store), DB: older})) == (True, 0)


def test_damage_to_the_mark_alone_changes_no_verdict(store, write):
    files = files_of(store)
    mark = files[MARK]
    for image, is_sound in ((files, True), (corrupted(files), False)):
        path = write(image)
        for at in range(0, len(mark), 3):
            flipped = mark[:at] + bytes([mark[at] ^ 16]) + mark[at + 1 :]
            for damaged in (flipped, mark[:at], zero_filled(at, mark)):
                path.with_name(MARK).write_bytes(damaged)
                assert PageChecksums(path).matches_file() == is_sound, at


def test_a_power_loss_during_a_sync_keeps_the_check(store, write, monkeypatch):
    durable = corrupted(files_of(store))
    commit(store)
    syncs = []
    with monkeypatch.context() as patch:
        patch.setattr(fsync, "sync_file", lambda path: syncs.append((path.name, path.read_bytes())))
        store.copy_wal()
    assert [name for name, _ in syncs] == [SUMS, MARK]
    path = write(durable)
    for name, written in syncs:
        for at in range(len(written) + 1):
            # The zeros are a later commit, which another thread appended meanwhile.
            tail = bytes(40) if name == SUMS else b""
            path.with_name(name).write_bytes(up_to(at, durable[name], written) + tail)
            assert not PageChecksums(path).matches_file(), (name, at)


def test_a_crash_during_compaction_keeps_the_check(store, write, monkeypatch):
    images = []
    with monkeypatch.context() as patch:
        patch.setattr(fsync, "_sync", lambda *_: images.append(files_of(store)))
        store._checksums._write_base_record()
    assert len({files[SUMS] for files in images}) == 2
    for files in images:
        assert [start(write(files)), start(write(corrupted(files)))] == [(False, 0), (True, 0)]


def test_a_refused_startup_does_not_copy_unrecorded_commits(store, write):
    synced = files_of(store)[SUMS]
    commit(store)
    path = write({**files_of(store), SUMS: synced + bytes(40)})
    with pytest.raises(Unfit):
        CheckpointStore(path, identity(cluster_id="another"), AppendMachine())
    assert start(path) == (False, 0)


def test_checksums_that_failed_to_be_written_are_written_on_close(store, monkeypatch):
    def fail(*_):
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as patch:
        patch.setattr(checksum_file.ChecksumWriter, "append", fail)
        with pytest.raises(FailStop):
            commit(store)
    store.close()
    assert start(store.path) == (False, 0)


def test_a_file_of_an_earlier_release_is_verified(store, write):
    files = as_earlier_release(files_of(store))
    assert [start(write(files)), start(write(corrupted(files)))] == [(False, 0), (True, 0)]


def test_a_torn_tail_left_by_an_earlier_release_keeps_the_check(store, write):
    commit(store)
    recorded = len(files_of(store)[SUMS])
    commit(store)
    files = as_earlier_release(files_of(store))
    files[SUMS] = zero_filled(recorded, files[SUMS]) + bytes(500)
    assert [start(write(files)), start(write(corrupted(files)))] == [(False, 0), (True, 0)]


def test_a_lone_base_record_of_an_earlier_release_causes_no_warning(store, write):
    store.close()
    with closing(CheckpointStore(store.path, identity(), AppendMachine())) as again:
        base = files_of(again)[SUMS]
        commit(again)
        assert start(write(as_earlier_release({**files_of(again), SUMS: base}))) == (False, 0)


@pytest.mark.host
@pytest.mark.gate
def test_the_previous_release_verifies_with_our_checksums(store, write):
    script = (
        "import pathlib, sys; from fencepost.cluster.storage.page_checksums import PageChecksums;"
        "print(PageChecksums(pathlib.Path(sys.argv[1])).matches_file())"
    )
    files = files_of(store)
    printed = [run_python(release_build(), "-c", script, write(each)).stdout for each in (files, corrupted(files))]
    assert printed == ["True\n", "False\n"]
