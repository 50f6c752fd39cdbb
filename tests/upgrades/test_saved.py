"""The current build reads the logs, messages and data folders in `saved/`, which shipped with release 0.1.0.

A failure means that the two builds cannot work together. Fix the code as "Versions" in cluster/DESIGN.md describes; the
fixtures are never regenerated.
"""

import gzip
import hashlib
import re
import shutil
import sqlite3
import tarfile
from collections.abc import Iterable
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import msgspec
import pytest

from fencepost.cluster import messages as voters
from fencepost.cluster.snapshot import image
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.cluster.storage.sqlite import open_reader
from fencepost.runner.checkpoint.apply.machine import TABLES, Checkpoint
from fencepost.runner.checkpoint.ops import Command
from fencepost.runner.checkpoint.tables import schema_upgrade
from fencepost.worker import protocol as workers
from tests.support.checkpoint import CLUSTER
from tests.support.history import read_history
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.releases import fixtures_of
from tests.support.shifted_clock import shift_clock
from tests.upgrades.formats import describe_structs
from tests.upgrades.freeze import RELEASES

SAVED = Path(__file__).parent / "saved"
LOGS, FOLDERS = SAVED / "logs.msgpack.gz", SAVED / "folders.tar.gz"
SAVED_AT = datetime(2026, 12, 24, 0, 11, tzinfo=UTC)
DATA, IMAGE = ("node1", "worker1"), "image"
KEPT: dict[str, tuple[str, list[bytes]]] = msgspec.msgpack.decode(gzip.decompress(LOGS.read_bytes()))
RELEASED_TABLES = msgspec.json.decode((fixtures_of("0.1.0") / "formats.json").read_bytes())["sql"].keys()
MESSAGES = [
    msgspec.json.decode(path.read_bytes())
    for path in (SAVED / "messages.json", *sorted(RELEASES.glob("*/messages.json")))
]


def samples(part):
    return [pytest.param(kind, sample, id=kind) for saved in MESSAGES for kind, sample in saved[part].items()]


def unpacked(folder: Path) -> None:
    with tarfile.open(FOLDERS) as archive:
        archive.extractall(folder, filter="data")


def outcome(commands: Iterable[bytes]) -> str:
    """Return a digest of the results of commands, and of the rows that they leave; columns without a value do not count."""
    machine, seen = Checkpoint(CLUSTER), hashlib.sha256()
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        machine.create(db)
        for command in commands:
            seen.update(msgspec.msgpack.encode(machine.apply(db, command), order="deterministic"))
            machine.flush(db)
        for table in TABLES:
            found = db.execute(f"SELECT * FROM {table}")
            names = [each[0] for each in found.description]
            rows = [{name: each for name, each in zip(names, row, strict=True) if each is not None} for row in found]
            if rows or table in RELEASED_TABLES:  # tables that the release lacked must stay empty
                seen.update(msgspec.msgpack.encode([table, rows] if rows else None, order="sorted"))
    return seen.hexdigest()


def test_every_saved_struct_and_field_still_exists() -> None:
    structs = describe_structs(Command)
    fields = {f"{name}.{field}" for name, struct in structs.items() for field in struct["fields"]}
    assert set((SAVED / "words.txt").read_text().split()) <= {*structs, *fields}


@pytest.mark.parametrize("story", KEPT)
def test_a_saved_log_replays_to_the_same_results_and_rows(story: str) -> None:
    then, commands = KEPT[story]
    assert outcome(commands) == then


def test_saved_logs_exist_and_a_changed_one_is_detected() -> None:
    then, commands = next(iter(KEPT.values()))
    assert len(KEPT) > 10
    assert outcome(commands[:-1]) != then


@pytest.mark.parametrize(("kind", "sample"), samples("frames"))
def test_saved_voter_messages_decode(kind: str, sample: str) -> None:
    frame = bytes.fromhex(sample)
    message = voters.decode_frame(frame).message
    assert type(message).__name__ == kind
    then, now = (msgspec.msgpack.decode(each) for each in (frame, voters.encode_frame(voters.decode_frame(frame))))
    assert now[-1][: len(then[-1])] == then[-1]


def test_a_voter_of_the_saved_version_is_accepted() -> None:
    assert {voters.decode_hello(bytes.fromhex(saved["hello"])).version for saved in MESSAGES} == {
        voters.PROTOCOL_VERSION
    }


@pytest.mark.parametrize(("kind", "body"), samples("bodies"))
def test_saved_worker_messages_decode(kind: str, body: Any) -> None:
    now = msgspec.json.decode(msgspec.json.encode(msgspec.convert(body, getattr(workers, kind))))
    assert holds(now, body)


def holds(now: Any, then: Any) -> bool:
    """Return whether all that was said then is said now; there may be more."""
    if isinstance(then, dict):
        return isinstance(now, dict) and all(name in now and holds(now[name], each) for name, each in then.items())
    if isinstance(then, list):
        return isinstance(now, list) and len(now) == len(then) and all(map(holds, now, then, strict=False))
    return bool(now == then)


def test_a_saved_image_matches_the_saved_tables(tmp_path: Path) -> None:
    unpacked(tmp_path)
    with closing(sqlite3.connect(":memory:")) as restored, closing(sqlite3.connect(":memory:")) as saved:
        with (tmp_path / IMAGE).open("rb") as file:
            image.load(file, restored)
        with closing(open_reader(tmp_path / DATA[0] / "checkpoint.db")) as there:
            there.backup(saved)
        found = []
        for db in (restored, saved):
            schema_upgrade.complete(db)
            found.append(read_history(db, limit=50))
    assert len(found[0]) > 2
    assert found[0] == found[1]


@pytest.mark.processes
@pytest.mark.timeout(120)
def test_a_voter_and_a_worker_continue_from_the_saved_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster(tmp_path, voters=1).set_timing(sweep_s=3_600)  # retention would prune the saved runs
    shift_clock(cluster, monkeypatch, SAVED_AT + timedelta(days=2))  # the saved delivery has a day
    unpacked(tmp_path / "saved")
    for name in DATA:
        shutil.rmtree(cluster.dir / "data" / name, ignore_errors=True)
        shutil.copytree(tmp_path / "saved" / name, cluster.dir / "data" / name)
    of_it = read_identity(tmp_path / "saved" / "node1").cluster_id
    for path in cluster.dir.glob("*.toml"):
        path.write_text(re.sub(r'(?m)^cluster_id = ".*"', f'cluster_id = "{of_it}"', path.read_text()))
    with running_cluster(tmp_path, made=cluster):
        cluster.wait_for_owner()

        def saved_runs():
            """Return the state and reason of the manually triggered runs; the others are the catch-up."""
            return {run["schedule"]: (run["state"], run["reason"]) for run in cluster.runs() if run.get("triggered_at")}

        wait_for("the saved delivery to expire", lambda: saved_runs()["waits"][0] != "Pending")
        assert saved_runs() == {
            "well": ("Succeeded", None),
            "unwell": ("Failed", "exit"),
            "waits": ("Failed", "refused"),  # the reason of its saved attempt
        }
        # An instant that has come since then may run at the same time.
        done = cluster.cli("trigger", "demo/well", "--wait", "--overlap", "allow")
        assert done.returncode == 0, done.stderr
        wait_for("the worker's place to be free again", lambda: cluster.json("status")["unresolved"] == 0)
