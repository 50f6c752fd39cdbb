"""`fencepost backup` against a scripted voter, and `fencepost backup verify`."""

import errno
import json
import os
import sqlite3
import stat
from base64 import b64encode
from contextlib import closing
from functools import partial
from hashlib import sha256
from pathlib import Path

import pytest

from fencepost.cli import remote
from fencepost.client.sync import RetryPolicy
from fencepost.cluster.entry import NO_OP
from fencepost.cluster.snapshot import image
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_space import LOW_BYTES
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.raft_db_schema import entry_checksum, state_checksum
from fencepost.commands import backup as backup_file
from fencepost.main import main
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.support.inserted_rows import insert_schedule, spec
from tests.support.management import FakeNode
from tests.support.node import create_data_dir
from tests.support.raft import identity
from tests.support.scripted_voter import (
    Responder,
    ScriptedVoter,
    hangs_up,
    problem,
    responds_json,
    responds_raw,
    sends,
    write_operator_config,
)

SECRET = "s3cret"  # in the command of `spec()`, and in its environment


def tables(change: str = "") -> bytes:
    """Return a voter's tables, as it would copy them."""
    db = FakeNode("node1").db
    checkpoint_db_schema.create(db, identity())
    db.execute("UPDATE cluster_applied SET applied_index = 40")
    insert_schedule(db, spec("demo", "tick"))
    insert_schedule(db, spec("billing", "close"))
    if change:
        db.execute(change)
    db.commit()
    content = db.serialize()
    db.close()
    assert SECRET.encode() in content
    return content


def gives(content: bytes, **headers: str) -> Responder:
    digest = f"sha-256=:{b64encode(sha256(content).digest()).decode()}:"
    return responds_raw(200, content, **{"Repr_Digest": digest, "Fencepost_Voter": "node1", **headers})


def run_cli(*words: str, capsys: pytest.CaptureFixture[str]) -> tuple[int, str, str]:
    code = main(words)
    out, err = capsys.readouterr()
    assert SECRET not in out + err
    assert "Traceback" not in err
    return code, out, err


def taken(folder: Path) -> list[Path]:
    return sorted(folder.iterdir())


def test_a_backup_is_written_verified_recorded_and_listed_without_secrets(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    into = tmp_path / "new"
    with ScriptedVoter(gives(tables()), responds_json(200, {"again": False})) as voter:
        code, out, err = run_cli(
            "backup", "--into", str(into), "--config", write_operator_config(tmp_path, voter.url), capsys=capsys
        )
    (path,) = taken(into)
    assert (code, err) == (0, "")
    assert out.startswith(f"{path}: verified backup of node1 as of 20")
    assert [request.line for request in voter.requests] == ["GET /v1/backup HTTP/1.1", "POST /v1/backup HTTP/1.1"]
    assert json.loads(voter.requests[1].body) == {"voter": "node1", "applied_index": 40}
    assert (into.stat().st_mode & 0o777, path.stat().st_mode & 0o777) == (0o700, 0o600)
    code, out, _ = run_cli("backup", "verify", str(path), "--json", capsys=capsys)
    (found,) = json.loads(out)
    assert code == 0
    assert (found["file"], found["voter"], found["applied_index"]) == (str(path), "node1", 40)
    assert found["schedules"] == ["billing/close", "demo/tick"]
    assert found["now"] == "2026-01-01T00:00:00Z"
    code, out, _ = run_cli("backup", "verify", str(path), capsys=capsys)
    assert code == 0
    assert "is intact." in out
    assert "demo" in out


def test_verify_does_not_count_a_job_as_a_schedule(tmp_path, capsys):
    with_job = tables("UPDATE schedules SET namespace = 'demo', name = 'job:7', listens = -1 WHERE name = 'close'")
    with ScriptedVoter(gives(with_job), responds_json(200, {"again": False})) as voter:
        config = write_operator_config(tmp_path, voter.url)
        run_cli("backup", "--into", str(tmp_path / "new"), "--config", config, capsys=capsys)
    (path,) = taken(tmp_path / "new")
    _, out, _ = run_cli("backup", "verify", str(path), capsys=capsys)
    assert ["demo", "1"] in map(str.split, out.splitlines())
    _, out, _ = run_cli("backup", "verify", str(path), "--json", capsys=capsys)
    assert json.loads(out)[0]["schedules"] == ["demo/job:7", "demo/tick"]


def test_a_backup_contains_all_of_the_voters_data(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(gives(tables()), responds_json(200, {"again": False})) as voter:
        run_cli(
            "backup",
            "--into",
            str(tmp_path / "new"),
            "--config",
            write_operator_config(tmp_path, voter.url),
            capsys=capsys,
        )
    (path,) = taken(tmp_path / "new")
    loaded, source = sqlite3.connect(":memory:"), sqlite3.connect(":memory:")
    with path.open("rb") as file:
        image.load(file, loaded)
    source.deserialize(tables())
    for name in ("cluster_applied", "cluster_disk"):  # of that voter alone
        source.execute(f"DROP TABLE {name}")
    assert sorted(source.iterdump()) == sorted(loaded.iterdump())
    loaded.close()
    source.close()


@pytest.mark.parametrize(
    ("acts", "why"),
    [
        ([problem(503, "not_done", "node1 gives no copy")], "node1 gives no copy"),
        ([problem(403, "not_done", "Only operators")], "Only operators"),
        ([hangs_up], "incomplete response"),
        ([sends(b"HTTP/1.1 200 OK\r\nContent-Length: 9999\r\n\r\nSQLite")], "incomplete response"),
        ([gives(tables(), Repr_Digest="sha-256=:no:")], "failed its checksum"),
        ([gives(b"no database" + SECRET.encode())], "corrupt"),
        ([gives(tables("UPDATE cluster_applied SET format = 99"))], "another version"),
        ([gives(tables("UPDATE schedules SET name = CAST(x'733363726574ff' AS TEXT) WHERE name = 'tick'"))], "UTF-8"),
        ([], "cannot connect to any voter"),
    ],
    ids=["no copy", "forbidden", "silence", "cut off", "altered", "no database", "version", "rotten text", "nobody"],
)
def test_a_failed_backup_leaves_no_file_and_keeps_existing_ones(
    acts: list[Responder], why: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    into = tmp_path / "kept"
    into.mkdir()
    (into / "fencepost-11111111-20250101T000000.000Z.backup").write_bytes(b"older")
    with ScriptedVoter(*acts) as voter:
        url = voter.url
        words = ("backup", "--into", str(into), "--keep", "1", "--config", write_operator_config(tmp_path, url))
        code, out, err = run_cli(*words, capsys=capsys)
    assert (code, out) == (1, "")
    assert why in err
    assert err.count("\n") == 1
    assert [each.read_bytes() for each in taken(into)] == [b"older"]


def test_keep_prunes_only_older_backups_of_this_cluster(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    own = identity().cluster_id[:8]
    stays = [
        f"fencepost-{own}-20250103T000000.000Z.backup",
        f"fencepost-{own}-20250102T000000.000Z.backup",
        "fencepost-99999999-20200101T000000.000Z.backup",
        f"fencepost-{own}-20250101T000000.000Z.backup.gz",
        f"my fencepost-{own}-20250101T000000.000Z.backup",
        "notes.txt",
        ".fencepost-young.part",
    ]
    goes = [
        f"fencepost-{own}-20250101T000000.000Z.backup",
        f"fencepost-{own}-20240101T000000.000Z.backup",
        ".fencepost-old.part",
    ]
    for name in (*stays, *goes):
        (tmp_path / name).write_text(name)
    os.utime(tmp_path / ".fencepost-old.part", (1, 1))
    link = tmp_path / f"fencepost-{own}-20230101T000000.000Z.backup"
    link.symlink_to("notes.txt")
    with ScriptedVoter(gives(tables()), responds_json(200, {"again": False})) as voter:
        config = write_operator_config(tmp_path, voter.url)
        before = {each.name for each in tmp_path.iterdir()}
        words = ("backup", "--into", str(tmp_path), "--keep", "3", "--config", config)
        assert run_cli(*words, capsys=capsys)[0] == 0
    after = {each.name for each in tmp_path.iterdir()}
    assert before - after == set(goes)
    (new,) = after - before
    assert new.startswith(f"fencepost-{own}-20")
    assert link.is_symlink()


@pytest.mark.parametrize(("number", "exit_code", "keeps_older"), [(errno.EINVAL, 0, False), (errno.EIO, 1, True)])
def test_a_directory_sync_may_be_unsupported_but_must_not_fail(
    number, exit_code, keeps_older, tmp_path, capsys, monkeypatch
):
    def fsync(descriptor):
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))

    older = tmp_path / f"fencepost-{identity().cluster_id[:8]}-20250101T000000.000Z.backup"
    older.touch()
    with ScriptedVoter(gives(tables()), responds_json(200, {"again": False})) as voter:
        config = write_operator_config(tmp_path, voter.url)
        monkeypatch.setattr(os, "fsync", fsync)
        code, _, err = run_cli("backup", "--into", str(tmp_path), "--keep", "1", "--config", config, capsys=capsys)
    (new,) = set(tmp_path.glob("*.backup")) - {older}
    assert (code, older.exists()) == (exit_code, keeps_older)
    assert f"{new} was written and verified, but its directory cannot be synced" in err


def test_a_disk_without_enough_space_is_left_unchanged(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_file, "free_space_probe", lambda _: lambda: LOW_BYTES)
    with ScriptedVoter(gives(tables())) as voter:
        words = ("backup", "--into", str(tmp_path / "new"), "--config", write_operator_config(tmp_path, voter.url))
        code, _, err = run_cli(*words, capsys=capsys)
    assert code == 1
    assert "MiB are free in" in err
    assert taken(tmp_path / "new") == []


@pytest.mark.parametrize(
    ("second", "message"),
    [
        (problem(403, "not_done", "Only operators"), "may not show it"),
        (hangs_up, "may not show it"),
    ],
)
def test_a_backup_succeeds_even_if_it_cannot_be_recorded(
    second: Responder, message: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(gives(tables()), second) as voter:
        words = ("backup", "--into", str(tmp_path / "new"), "--config", write_operator_config(tmp_path, voter.url))
        code, _, err = run_cli(*words, capsys=capsys)
    assert (code, message in err, len(taken(tmp_path / "new"))) == (0, True, 1)


def older_one(folder: Path) -> Path:
    """Return a backup of the same cluster that `--keep 1` would delete."""
    folder.mkdir()
    path = folder / f"fencepost-{identity().cluster_id[:8]}-20250101T000000.000Z.backup"
    path.touch()
    return path


def test_a_stale_copy_is_no_backup_unless_it_is_allowed(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(remote, "RetryPolicy", partial(RetryPolicy, total_s=0))
    with ScriptedVoter(gives(tables(), Fencepost_Stale="40")) as voter:
        config = write_operator_config(tmp_path, voter.url)
        code, out, err = run_cli("backup", "--into", str(tmp_path / "new"), "--config", config, capsys=capsys)
    assert (code, out, taken(tmp_path / "new")) == (1, "", [])
    assert "--allow-stale" in err


def test_a_backup_comes_from_the_voter_that_reaches_an_owner(tmp_path, capsys):
    current = gives(tables("UPDATE cluster_applied SET applied_index = 50"), Fencepost_Voter="node2")
    with (
        ScriptedVoter(gives(tables(), Fencepost_Stale="40"), problem(503, "not_done")) as isolated,
        ScriptedVoter(current, responds_json(200, {"again": False})) as healthy,
    ):
        config = write_operator_config(tmp_path, isolated.url, healthy.url)
        code, out, err = run_cli("backup", "--into", str(tmp_path / "new"), "--json", "--config", config, capsys=capsys)
    (file,) = taken(tmp_path / "new")
    assert (code, json.loads(out), err) == (0, {"file": str(file), "voter": "node2", "applied_index": 50}, "")


def test_a_stale_backup_is_the_most_recent_whole_copy_and_is_named_for_its_last_change(tmp_path, capsys):
    def copy(index, **headers):
        content = tables(f"UPDATE cluster_applied SET applied_index = {index}")
        return ScriptedVoter(gives(content, Fencepost_Stale=str(index), Fencepost_Voter=f"at{index}", **headers))

    with copy(40) as first, copy(45) as second, copy(50, Repr_Digest="damaged") as third, copy(41) as fourth:
        config = write_operator_config(tmp_path, first.url, second.url, third.url, fourth.url)
        words = ("backup", "--into", str(tmp_path / "new"), "--json", "--allow-stale", "--config", config)
        code, out, _ = run_cli(*words, capsys=capsys)
    (file,) = taken(tmp_path / "new")
    assert (code, json.loads(out)) == (0, {"file": str(file), "voter": "at45", "applied_index": 45, "stale": True})
    assert file.name.endswith("-20260101T000000.000Z.backup")


def test_an_unrecorded_backup_is_written_but_not_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    into = tmp_path / "new"
    with ScriptedVoter(gives(tables())) as voter:
        config = write_operator_config(tmp_path, voter.url)
        code, _, err = run_cli("backup", "--into", str(into), "--unrecorded", "--config", config, capsys=capsys)
    assert (code, err, len(taken(into))) == (0, "", 1)
    assert [request.line for request in voter.requests] == ["GET /v1/backup HTTP/1.1"]


def test_a_stale_backup_warns_and_is_not_recorded(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    better = older_one(tmp_path / "new")
    with ScriptedVoter(gives(tables(), Fencepost_Stale="40")) as voter:
        words = (
            "backup",
            "--into",
            str(tmp_path / "new"),
            "--keep",
            "1",
            "--allow-stale",
            "--config",
            write_operator_config(tmp_path, voter.url),
        )
        code, _, err = run_cli(*words, capsys=capsys)
    assert (code, len(taken(tmp_path / "new")), len(voter.requests)) == (0, 2, 1)
    assert better.exists()
    assert "may lack recent changes" in err


class Worked(Checkpoint):
    """Begins with tables in which something has happened, long ago."""

    def create(self, db: sqlite3.Connection) -> None:
        super().create(db)
        db.execute("UPDATE head SET now_ms = 1767225600000")


def test_a_stopped_voters_backup_is_dated_by_its_newest_change(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    old, into, config = (
        create_data_dir(tmp_path),
        tmp_path / "new",
        write_operator_config(tmp_path, "http://127.0.0.1:1"),
    )
    CheckpointStore(old / "checkpoint.db", identity(), Worked(identity().cluster_id)).close()
    code, out, _ = run_cli("backup", "--from", str(old), "--into", str(into), "--config", config, capsys=capsys)
    (path,) = taken(into)
    assert (code, "as of 2026-01-01T00:00:00Z" in out) == (0, True)
    assert path.name.endswith("-20260101T000000.000Z.backup"), "so that the newest name is the newest backup"
    (old / "checkpoint.db").unlink()
    CheckpointStore(old / "checkpoint.db", identity(), Checkpoint(identity().cluster_id)).close()
    code, _, err = run_cli("backup", "--from", str(old), "--into", str(into), "--config", config, capsys=capsys)
    assert (code, "has no data" in err) == (1, True)
    assert taken(into) == [path]


def test_a_killed_voters_backup_includes_entries_beyond_its_tables_and_stored_commit_index(tmp_path, capsys):
    data_dir, into = create_data_dir(tmp_path), tmp_path / "new"
    CheckpointStore(data_dir / "checkpoint.db", identity(), Worked(identity().cluster_id)).close()
    with closing(sqlite3.connect(data_dir / "raft.db")) as db, db:
        db.executemany("INSERT INTO log VALUES (?, 1, ?, ?)", [(n, NO_OP, entry_checksum(n, 1, NO_OP)) for n in (2, 3)])
        db.execute("UPDATE raft_state SET term = 1, sum = ?", (state_checksum((1, None, 1, 0, None)),))
    config = write_operator_config(tmp_path, "http://127.0.0.1:1")
    words = ("backup", "--from", str(data_dir), "--into", str(into), "--json", "--config", config)
    code, out, err = run_cli(*words, capsys=capsys)
    (file,) = taken(into)
    assert (code, json.loads(out), err) == (0, {"file": str(file), "voter": "node1", "applied_index": 3}, "")


def test_a_stopped_voter_with_corrupt_rows_is_backed_up_with_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data_dir, into = create_data_dir(tmp_path), tmp_path / "new"
    CheckpointStore(data_dir / "checkpoint.db", identity(), Worked(identity().cluster_id)).close()
    db = sqlite3.connect(data_dir / "checkpoint.db")
    db.execute("UPDATE pools SET capacity = capacity + 1")
    db.commit()
    db.close()
    better, config = older_one(into), write_operator_config(tmp_path, "http://127.0.0.1:1")
    words = ("backup", "--from", str(data_dir), "--into", str(into), "--keep", "1", "--config", config)
    code, _, err = run_cli(*words, capsys=capsys)
    assert (code, "last resort" in err) == (0, True)
    assert better.exists()


@pytest.mark.parametrize("doubt", [None, "a majority of the voters has other rows"])
def test_an_offline_backup_leaves_the_folder_unchanged_and_reports_doubts(
    doubt: str | None, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    data_dir, into = create_data_dir(tmp_path), tmp_path / "new"
    log = LogStore(data_dir / "raft.db")
    log.set_corruption(doubt)
    log.sync()
    CheckpointStore(data_dir / "checkpoint.db", identity(), Worked(identity().cluster_id)).close()
    log.close()
    before = {each: each.read_bytes() for each in data_dir.iterdir()}
    config = write_operator_config(tmp_path, "http://127.0.0.1:1")
    code, out, err = run_cli(
        *("backup", "--from", str(data_dir), "--into", str(into), "--config", config), capsys=capsys
    )
    assert (code, len(taken(into)), "backup of node1" in out) == (0, 1, True)
    assert ("last resort" in err and str(doubt) in err) is (doubt is not None)
    assert {each: each.read_bytes() for each in data_dir.iterdir()} == before
    code, _, err = run_cli("backup", "--from", str(into), "--into", str(into), "--config", config, capsys=capsys)
    assert (code, "not a voter's data directory" in err) == (1, True)


def test_verify_reports_invalid_backups_and_lists_the_rest(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(gives(tables()), responds_json(200, {})) as voter:
        run_cli(
            "backup",
            "--into",
            str(tmp_path / "new"),
            "--config",
            write_operator_config(tmp_path, voter.url),
            capsys=capsys,
        )
    (good,) = taken(tmp_path / "new")
    rotten, empty = tmp_path / "rotten", tmp_path / "empty"
    rotten.write_bytes(good.read_bytes().replace(SECRET.encode(), b"S3cret", 1))
    empty.touch()
    code, out, err = run_cli(
        *("backup", "verify", str(rotten), str(good), str(tmp_path / "none"), str(empty)), capsys=capsys
    )
    assert (code, f"{good} is intact." in out) == (1, True)
    for path, why in ((rotten, "corrupt"), (tmp_path / "none", "No such file"), (empty, "truncated")):
        assert any(str(path) in line and why in line for line in err.splitlines()), err


def test_a_backup_of_another_schema_version_is_reported_in_one_line(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    changed = tables("ALTER TABLE head RENAME COLUMN now_ms TO now_us")
    with ScriptedVoter(gives(changed), responds_json(200, {})) as voter:
        run_cli(
            "backup",
            "--into",
            str(tmp_path / "new"),
            "--config",
            write_operator_config(tmp_path, voter.url),
            capsys=capsys,
        )
    (path,) = taken(tmp_path / "new")
    code, out, err = run_cli("backup", "verify", str(path), capsys=capsys)
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert "use the one that wrote it" in err


@pytest.mark.parametrize("words", [["backup"], ["backup", "--into", "x", "--keep", "0"], ["backup", "verify"]])
def test_wrong_usage(
    words: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FENCEPOST_CONFIG", write_operator_config(tmp_path, "http://127.0.0.1:1"))
    code, _, err = run_cli(*words, capsys=capsys)
    assert (code, err.count("\n")) == (2, 1)


def test_a_file_that_cannot_shrink_needs_room_for_the_backup_beside_it(tmp_path, capsys, monkeypatch):
    """Voters before 0.4 send such a file."""
    content = tables()

    def probe(folder):
        return lambda: LOW_BYTES + len(content) - sum(each.stat().st_size for each in folder.iterdir())

    monkeypatch.setattr(backup_file, "free_space_probe", probe)
    with ScriptedVoter(gives(content)) as voter:
        words = ("backup", "--into", str(tmp_path / "new"), "--config", write_operator_config(tmp_path, voter.url))
        code, _, err = run_cli(*words, capsys=capsys)
    assert (code, taken(tmp_path / "new")) == (1, [])
    assert "free 1 MiB more in" in err
