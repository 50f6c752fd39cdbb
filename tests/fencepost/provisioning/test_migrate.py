"""Migration of folders that release 0.0.1 wrote (tests/upgrades/record_052dd86.py). Its tables are the reference."""

import errno
import fcntl
import hashlib
import json
import os
import secrets
import shutil
import sqlite3
import tarfile
from contextlib import closing
from pathlib import Path

import pytest

from fencepost.cluster.errors import Unfit
from fencepost.cluster.storage.disk_identity import FolderLock, read_identity
from fencepost.cluster.storage.sqlite import open_unmodified
from fencepost.config.layout import Layout
from fencepost.errors import Failure
from fencepost.provisioning import init
from fencepost.provisioning.legacy.migrate import migrate
from fencepost.worker.ledger.file import legacy_lineage, open_file
from tests.upgrades.record_052dd86 import ARCHIVE

VOTERS = ("node1", "node2", "node3")
TABLES = ("head", "pools", "schedules", "runs", "attempts", "skips", "retired", "events", "tallies")


@pytest.fixture(scope="module")
def saved(tmp_path_factory):
    folder = tmp_path_factory.mktemp("saved")
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(folder, filter="data")
    return folder


@pytest.fixture(scope="module")
def old(saved):
    """The tables of the most advanced voter."""
    return max((tables(saved / "data" / name) for name in VOTERS), key=lambda found: found["head"][0]["revision"])


@pytest.fixture
def data(tmp_path, saved, old):
    layout = Layout(cluster_id=old["head"][0]["cluster_id"], voters=3, workers=1, base_port=7100, hosts={})
    init.create(tmp_path / "cluster", layout, secrets.token_hex)
    return replace_folder(tmp_path / "cluster" / "data", saved / "data")


def replace_folder(target, source):
    shutil.rmtree(target)
    return shutil.copytree(source, target)


def run(data, answers=lambda _: False):
    return migrate(data.parent, 0, secrets.token_hex, answers)


def tables(folder):
    with open_unmodified(folder / "checkpoint.db") as db:
        db.row_factory = sqlite3.Row
        names = [name for (name,) in db.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")]
        rows = {}
        for name in names:
            order = "1, 2" if len(db.execute(f"PRAGMA table_info({name})").fetchall()) > 1 else "1"
            rows[name] = [dict(row) for row in db.execute(f"SELECT * FROM {name} ORDER BY {order}")]
        return rows


def files(folder):
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def execute(data, file, script, voters=VOTERS):
    for name in voters:
        with closing(sqlite3.connect(data / name / file)) as db:
            db.executescript(script)


def rewind_checkpoints(data, to=None):
    """Do what a power loss can: checkpoint.db and the commit index are not synced on commit."""
    execute(data, "raft.db", "UPDATE standing SET commit_index = 1")
    for name in VOTERS:
        for path in (data / name).glob("checkpoint.db*"):
            path.unlink()
        if to is not None:
            shutil.copy(to, data / name / "checkpoint.db")


def assert_same_rows(old, new, names=TABLES, ignored=()):
    assert new["events"].pop()["op"] == "migrate"
    new["head"][0]["revision"] -= 1
    for name in names:
        columns = old[name][0].keys() - {"digest", "spec", "superseded", "deadline_ms", *ignored}
        before, after = (
            [{c: row[c] for c in columns} for row in each[name] if row.get("count") != 0] for each in (old, new)
        )
        assert after == before, name


def test_every_voter_gets_all_rows_with_their_states(data, old):
    assert {row["state"] for row in old["runs"]} >= {"Pending", "Active", "Unknown", "Quiesced", "Failed", "Cancelled"}
    assert len(tables(data / "node1")["runs"]) < len(old["runs"])
    assert "1 Pending" in run(data)
    for name in VOTERS:
        assert_same_rows(old, tables(data / name))
        assert read_identity(data / name).generation == 1


def test_a_configuration_with_the_removed_tick_s_is_migrated_and_left_for_a_rollback(data):
    config = data.parent / "node1.toml"
    text = config.read_text() + "\n[timing]\ntick_s = 0.02\n"
    config.write_text(text)
    assert run(data).startswith("migrated")
    assert config.read_text() == text


def test_targets_and_definitions_are_kept_under_new_digests(data, old):
    run(data)
    new = tables(data / "node1")
    assert all(hashlib.sha256(row["target"]).hexdigest() == row["digest"] for row in new["payloads"])
    targets = {"": {}} | {row["digest"]: json.loads(row["target"]) for row in old["payloads"]}
    converted = {"": {}} | {row["digest"]: json.loads(row["target"]) for row in new["payloads"]}
    for name in ("schedules", "runs", "attempts"):
        for before, after in zip(old[name], new[name], strict=True):
            assert targets[before["digest"]].items() <= converted[after["digest"]].items()
    for rows in zip(old["schedules"], new["schedules"], strict=True):
        before, after = (json.loads(row["spec"]) for row in rows)
        assert before.pop("delivery_deadline_s") is None
        assert before.pop("target").items() <= after["target"].items()
        assert before.items() <= after.items()


def test_new_columns_are_derived_from_the_history(data, old):
    run(data)
    new = tables(data / "node1")
    schedule = {row["run_id"]: row["schedule"] for row in new["runs"]}
    words = {schedule[row["run_id"]]: row["last_word"] for row in new["attempts"]}
    assert [words[name] for name in ("alive", "gone", "overruled", "running")] == ["alive", "gone", "gone", None]
    assert {row["namespace"] for row in new["attempts"]} == {"ops"}
    kept = {row["name"]: row["kept_runs"] for row in new["schedules"]}
    assert (kept["daily"], kept["waiting"], kept["failing"]) == (2, 1, 0)
    events = {(row["revision"], row["ordinal"]): row["why"] for row in old["events"]}
    for skip in new["skips"]:
        assert events[skip["line_revision"], skip["line_ordinal"]].startswith(f"overlap ops/{skip['schedule']} ")
    assert [row["definitions"] for row in new["stored"]] == [11]
    assert new["head"][0]["forgotten_ms"] == old["head"][0]["now_ms"] - 7 * 86_400_000


def test_a_request_key_of_two_principals_keeps_its_last_result(data, old):
    run(data)
    last = {row["key"]: row["result"] for row in sorted(old["operations"], key=lambda row: row["kept_from_ms"])}
    assert len(last) == len(old["operations"]) - 1
    assert {row["key"]: row["result"] for row in tables(data / "node1")["operations"]} == last


def test_committed_entries_that_no_checkpoint_holds_are_replayed(data, saved, old):
    rewind_checkpoints(data, saved / "early.db")
    assert len(tables(data / "node2")["runs"]) == 1
    run(data)
    new = tables(data / "node1")
    # The current state machine formats events and evidence differently, and also records a schedule's health in its row.
    assert_same_rows(old, new, set(TABLES) - {"events", "schedules"}, ignored=["evidence"])
    assert_same_rows(old, tables(data / "node2"), ["schedules"], ignored=["revision"])
    assert [row["last_word"] for row in new["attempts"]].count("alive") == 1


def test_a_longer_log_of_an_older_term_is_not_chosen(data, saved, old):
    rewind_checkpoints(data, saved / "early.db")
    append = "INSERT INTO log SELECT MAX(idx) + 1, term + {}, x'01' FROM log;"
    execute(data, "raft.db", append.format(1), ["node2", "node3"])
    execute(
        data,
        "raft.db",
        "UPDATE log SET term = 0 WHERE idx = (SELECT MAX(idx) FROM log);" + append.format(0) * 99,
        ["node1"],
    )
    run(data)
    assert_same_rows(old, tables(data / "node1"), ["runs"])


def test_a_cluster_that_never_started_is_migrated(data, saved):
    replace_folder(data, saved / "unstarted")
    assert "schedules: 0; runs: none" in run(data)
    assert read_identity(data / "node3").name == "node3"


def test_old_folders_are_kept_unchanged_and_cannot_start(data):
    before = files(data / "node2")
    with pytest.raises(Unfit, match="run `fencepost migrate DIR`"):
        read_identity(data / "node2")
    run(data)
    before["raft.db.retired"] = before.pop("raft.db")
    assert files(data / "node2.052dd86") == before
    with pytest.raises(Unfit, match="has retired this folder"):
        read_identity(data / "node2.052dd86")


def test_a_repeat_changes_nothing_after_folders_moved_to_their_hosts(data):
    (data.parent / "node3.toml").unlink()
    assert f"move {data / 'node3'} to the host of node3" in run(data)
    shutil.rmtree(data / "node3")
    before = files(data)
    assert "nothing to migrate" in run(data)
    assert files(data) == before


def test_a_linked_data_folder_stays_on_its_disk_with_its_owner(data, tmp_path):
    (data / "node1").symlink_to((data / "node1").rename(tmp_path / "disk"))
    user = os.geteuid() or 4321
    os.chown(tmp_path / "disk", user, -1)
    run(data)
    assert read_identity(tmp_path / "disk") == read_identity(data / "node1")
    assert {path.stat().st_uid for path in (tmp_path / "disk").iterdir()} == {user}


def mix_with_migrated(data):
    shutil.copytree(data / "node2", data / "copy")
    run(data)
    replace_folder(data / "node2", data / "copy")


CHANGE_TARGET = "UPDATE payloads SET target = CAST(replace(CAST(target AS TEXT), 'true', 'trux') AS BLOB)"
APPEND = "INSERT INTO log SELECT MAX(idx) + 1, 99, {} FROM log"
REFUSALS = {
    "data folder of node1 is missing": lambda data: shutil.rmtree(data / "node1"),
    "voter mismatch: node2 on disk": lambda data: replace_folder(data / "node1", data / "node2"),
    "copy it again with its -wal": lambda data: execute(data, "raft.db", "UPDATE standing SET syncs = 1", ["node2"]),
    "log entries are missing": lambda data: execute(data, "raft.db", "DELETE FROM log WHERE idx = 5", ["node3"]),
    "cannot be read": lambda data: execute(data, "raft.db", "UPDATE log SET term = 'x'", ["node3"]),
    "raft.mark": lambda data: (data / "node3" / "raft.mark").unlink(),
    "another cluster": lambda data: execute(data, "checkpoint.db", "UPDATE cluster_applied SET cluster_id = 'x'"),
    "does not continue": lambda data: execute(data, "checkpoint.db", "UPDATE cluster_applied SET applied_term = 99"),
    "checkpoint.db differ": lambda data: execute(
        data, "checkpoint.db", "UPDATE cluster_applied SET applied_index = 1, applied_term = 0"
    ),
    "the logs in .* differ": lambda data: execute(data, "raft.db", APPEND.format("randomblob(16)"), VOTERS[1:]),
    "log entry .* cannot be converted": lambda data: execute(data, "raft.db", APPEND.format("x'00c1'"), VOTERS[1:]),
    "no stored target matches": lambda data: execute(data, "checkpoint.db", CHANGE_TARGET),
    "would reject it .still_alive.; start all voters with release 0.0.1": rewind_checkpoints,
    "already exists": lambda data: (data / "node3.052dd86").mkdir(),
    "migrated already": mix_with_migrated,
}


@pytest.mark.parametrize("message", REFUSALS)
def test_unusable_folders_are_refused_and_left_unchanged(data, message):
    REFUSALS[message](data)
    before = files(data)
    with pytest.raises((Failure, Unfit), match=message):
        run(data)
    assert files(data) == before


def test_running_voters_another_migration_and_a_full_disk_are_refused(data, monkeypatch):
    with pytest.raises(Failure, match="still running: node2"):
        run(data, lambda url: url.endswith("7102"))
    lock = FolderLock.take(data / "node3")
    with pytest.raises(Unfit, match="another process"):
        run(data)
    lock.release()
    descriptor = os.open(data.parent, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    with pytest.raises(Failure, match="another migration"):
        run(data)
    os.close(descriptor)
    monkeypatch.setattr("fencepost.provisioning.legacy.migrate.free_space_probe", lambda _: lambda: 1 << 20)
    with pytest.raises(Failure, match="only 1 MiB"):
        run(data)


def fail_at(data, monkeypatch, renaming):
    rename = Path.rename

    def failing(source, target):
        if source.name == renaming:
            raise OSError(errno.EIO, "Input/output error")
        return rename(source, target)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "rename", failing)
        with pytest.raises(Failure, match="Input/output error; fix this and run"):
            run(data)


def test_changes_by_old_voters_after_an_interruption_are_not_lost(data, monkeypatch):
    fail_at(data, monkeypatch, "node2")
    execute(data, "checkpoint.db", "UPDATE pools SET capacity = 7", VOTERS[1:])
    run(data)
    assert {row["capacity"] for row in tables(data / "node1")["pools"]} == {7}


def test_a_repeat_after_the_commit_point_leaves_new_folders_alone(data, monkeypatch):
    fail_at(data, monkeypatch, ".node3.migrating")
    with pytest.raises(Unfit, match="a migration was interrupted"):
        read_identity(data / "node3")
    before = files(data / "node1")
    (data / "node3").mkdir()  # as a service manager does
    assert "completed an interrupted migration" in run(data)
    assert files(data / "node1") == before
    assert read_identity(data / "node3").members == read_identity(data / "node1").members


def test_a_crash_before_any_file_operation_is_repaired_by_a_repeat(data, old, tmp_path, monkeypatch):
    """A copy taken before a call is what SIGKILL would leave there: no cleanup has run."""
    execute(data, "raft.db", "SELECT * FROM log")  # folds the WAL in, which makes the copies small
    execute(data, "checkpoint.db", "SELECT * FROM head")
    shutil.rmtree(data / "worker1")
    crashes, copying = [], []

    def copying_first(call):
        def wrapper(*args, **kwargs):
            if not copying:
                copying.append(True)
                crashes.append(shutil.copytree(data.parent, tmp_path / str(len(crashes))) / "data")
                copying.clear()
            return call(*args, **kwargs)

        return wrapper

    with monkeypatch.context() as patch:
        for name in ("fsync", "rename", "mkdir", "rmdir", "unlink"):
            patch.setattr(os, name, copying_first(getattr(os, name)))
        run(data)
    assert len(crashes) > 30
    for crashed in crashes:
        formats = set()
        for path in crashed.glob("node?/raft.db"):
            with open_unmodified(path) as db:
                formats.update(db.execute("SELECT format FROM identity"))
        assert len(formats) <= 1, "old and new voters could both start"
        run(crashed)
        assert sorted(path.name for path in crashed.iterdir()) == [n + end for n in VOTERS for end in ("", ".052dd86")]
        assert not list(crashed.glob("*.052dd86/raft.db"))
        for name in VOTERS:
            assert_same_rows(old, tables(crashed / name))
            assert read_identity(crashed / name).members == read_identity(crashed / "node1").members
        shutil.rmtree(crashed)


def test_an_old_ledger_is_detected_unchanged_and_keeps_its_live_attempts(data, old):
    before = files(data / "worker1")
    assert legacy_lineage(data / "worker1").cluster_id == old["head"][0]["cluster_id"]
    assert files(data / "worker1") == before
    opened = open_file(data / "worker1", "worker1", secrets.SystemRandom())
    opened.db.close()
    for lock in opened.locks:
        os.close(lock)
    schedule = {row["run_id"]: row["schedule"] for row in old["runs"]}
    assert {schedule[row.binding.run_id] for row in opened.lost if row.alive} == {"alive", "overruled"}
    assert legacy_lineage(data / "worker1") is None
