"""Write a release's fixtures. `freeze.py` runs this inside an export of the release's source tree."""

import json
import lzma
import shutil
import sys
import tarfile
import tempfile
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from unittest.mock import patch

import msgspec
import pytest

from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.restore import restore
from fencepost.runner.checkpoint.ops.attempt_ops import ResumeOp
from fencepost.runner.checkpoint.ops.management_ops import NoteBackup
from fencepost.runner.schedule_spec import OnNews
from fencepost.worker.protocol import Accept, CannotTell, HandOver, PollReply
from fencepost.worker.protocol.frozen_target import target_bytes, target_digest
from tests.support.checkpoint import owned_book
from tests.support.processes import Cluster, running_cluster, wait_for
from tests.support.side_effects import UNTIL_LET_GO, let_go
from tests.upgrades.formats import describe_formats
from tests.upgrades.messages import sent, with_workers
from tests.upgrades.replay import Log, replay

SUITES = (
    "tests/runner/checkpoint",
    "tests/runner/admission",
    *(f"tests/runner/owner/test_{name}.py" for name in ("accepted_clock", "draining", "loop")),
    *map(str, Path("tests/runner/owner").glob("test_troubles.py")),  # its name in release 3f39708
    *map(str, Path("tests/runner/owner").glob("test_health_watch.py")),
    "--ignore=tests/runner/checkpoint/test_bounded_apply.py",
)
MAX_LOG_BYTES = 60_000
MAX_LOG_ROWS = 1_000
MAX_LOGS_PER_TEST = 12
WITHOUT_MACHINE_ID = (
    "from fencepost.worker.engine import host; host.machine = lambda: 'fixture'; import fencepost.__main__"
)
"""Starts the release without writing this machine's ID and MAC addresses to the ledger."""

SCRIPTS = {
    "succeeds": "echo done",
    "fails": "echo disk full >&2; exit 3",
    "loses-its-keeper": "sleep 1; kill -KILL $PPID",
    "outlives-its-worker": f"echo started; {UNTIL_LET_GO}; exit 7",
    "pending": "true",
}
DEFINITIONS = """
[[notify]]
namespace = "demo"
name = "mail"
on = ["failed"]
command = { argv = ["true"] }

[[endpoint]]
namespace = "demo"
name = "shop"
url = { secret = "address" }
sign_with = []

[[schedule]]
namespace = "demo"
name = "hook"
cron = "0 0 29 2 *"
retention = "3650d"
webhook = { endpoint = "shop" }
""" + "".join(
    f"""
[[schedule]]
namespace = "demo"
name = "{name}"
cron = "0 0 29 2 *"
retention = "3650d"
command.argv = ["sh", "-c", "{script}"]
"""
    for name, script in SCRIPTS.items()
)


class LogRecorder:
    """A pytest plugin that records what the release's own tests apply to each state machine."""

    def __init__(self):
        self.logs = {}

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item):
        with self.recording(f"{item.path.stem}::{item.originalname}"):
            return (yield)

    @contextmanager
    def recording(self, name):
        by_database, apply = {}, Checkpoint.apply

        def record_command(machine, db, command):
            result = apply(machine, db, command)
            by_database.setdefault(db, Log(machine._cluster_id, [])).steps.append(("command", command))
            return result

        def record_restore(db, declared):
            result = restore(db, declared)
            if db in by_database:
                by_database[db].steps.append(("restore", msgspec.msgpack.encode(declared)))
            return result

        with (
            patch.object(Checkpoint, "apply", record_command),
            patch("tests.support.checkpoint.restore", record_restore),
        ):
            yield
        self.logs.setdefault(name, []).extend(by_database.values())


def record_logs():
    recorder = LogRecorder()
    with recorder.recording("remaining_operations"):
        apply_remaining_operations()
    assert pytest.main(["-q", "--timeout=0", *SUITES], plugins=[recorder]) == 0
    logs, seen = {}, set()
    for test, recorded in recorder.logs.items():
        for n, log in enumerate(recorded if test.startswith("test_stories") else recorded[:MAX_LOGS_PER_TEST]):
            steps = b"".join(step for _, step in log.steps)
            if steps not in seen and len(steps) <= MAX_LOG_BYTES:
                seen.add(steps)
                replayed = replay(log)
                if sum(map(len, replayed.rows.values())) <= MAX_LOG_ROWS:
                    logs[f"{test}[{n}]"] = replayed
    return logs


def apply_remaining_operations():
    """Apply what those suites leave out: a backup note, and the resumption of an interrupted attempt."""
    for interrupt in (
        lambda book, run_id: book.lose(run_id),
        lambda book, run_id: book.report(HandOver, run_id, by="a"),
        lambda book, run_id: book.report(CannotTell, run_id, alive=True),
    ):
        book = owned_book()
        run_id = book.admitted()
        book.report(Accept, run_id, execution_id="x1", started_ms=1_000)
        interrupt(book, run_id)
        book.do(ResumeOp(run_id, 1, "w1", "b", "w1-disk"))
        book.finish(run_id)
        book.do(NoteBackup(book.operation(), "node1", 7))


def record_targets():
    (reply,) = (message for message in with_workers() if isinstance(message, PollReply))
    return {target_digest(claim.target): target_bytes(claim.target).decode() for claim in reply.claims}


def record_notifications():
    """Return every notification template, rendered in each format."""
    if ops.VERSION > 1:
        return {}  # only version 1 renders notifications in the state machine
    notice = import_module("fencepost.runner.checkpoint.states.notice")
    details = [{}, {"is_over": True}, {"reason": "frozen", "until_ms": 9_000, "count": 9}, {"reason": "timeout"}]
    details += [{"exit_code": 3, "http_status": 500, "output": "disk full"}]
    news = [notice.News(kind, "demo", "tick", 2_000, "r1", 1_000, **more) for kind in notice.TYPES for more in details]
    triggers = [OnNews(kinds=("failed",), body=body) for body in ("text", "events")]
    return {
        "news": news,
        "bodies": [(trigger, notice.body_of(trigger, "demo/rule", news, 99)) for trigger in triggers],
        "environment": notice.environment(news, 99),
    }


def record_cluster(folder, out):
    """Save the data folders and a backup of three voters, and of a worker that was killed while a command ran."""
    cluster = Cluster(folder)
    cluster.program = [sys.executable, "-c", WITHOUT_MACHINE_ID]
    with running_cluster(folder, made=cluster):
        cluster.apply(DEFINITIONS)

        def trigger(name, state):
            assert cluster.told("trigger", f"demo/{name}").returncode == 0
            run_id = cluster.runs("--schedule", f"demo/{name}")[0]["run_id"]
            wait_for(f"{name} to be {state}", lambda: cluster.json("show", run_id)["state"] == state)
            return run_id

        runs = [trigger("succeeds", "Succeeded"), trigger("fails", "Failed"), trigger("loses-its-keeper", "Unknown")]
        runs.append(trigger("outlives-its-worker", "Active"))
        wait_for("the launch", lambda: cluster.json("show", runs[-1])["attempts"][0]["state"] == "Accepted")
        assert cluster.told("drain", "worker1").returncode == 0
        runs += [trigger("pending", "Pending"), trigger("hook", "Pending")]
        write_json(out / "runs.json", [cluster.json("show", run_id) for run_id in runs])
        assert cluster.told("backup", "--into", str(folder / "backups")).returncode == 0
        cluster.kill("worker")
    let_go(folder)
    data = cluster.dir / "data"
    files = [path for path in (data / "worker1").rglob("*") if path.is_file()]
    wait_for("the keeper's record", lambda: any(b'"exit_code": 7' in path.read_bytes() for path in files))
    shutil.copyfile(*(folder / "backups").iterdir(), out / "cluster.backup")
    with tarfile.open(out / "folders.tar.xz", "w:xz") as archive:
        for name in (*cluster.voters, "worker1"):
            archive.add(data / name, name)


def write_json(path, value):
    path.write_text(json.dumps(msgspec.to_builtins(value), indent=1) + "\n")


def record(out):
    write_json(out / "formats.json", describe_formats())
    write_json(out / "messages.json", sent())
    write_json(out / "targets.json", record_targets())
    write_json(out / "notifications.json", record_notifications())
    with tempfile.TemporaryDirectory() as folder:
        record_cluster(Path(folder), out)
    (out / "logs.msgpack.xz").write_bytes(lzma.compress(msgspec.msgpack.encode(record_logs())))


if __name__ == "__main__":
    record(Path(sys.argv[1]))
