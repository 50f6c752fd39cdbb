"""A command that is corrupted on a stopped voter's disk never runs, and the voter is repaired."""

import sqlite3
from pathlib import Path

import pytest

from tests.support.processes import events, running_cluster, wait_for

pytestmark = pytest.mark.processes

SCHEDULE = """
[[schedule]]
namespace = "demo"
name = "tick"
every = "1s"
command = { argv = ["/bin/sh", "-c", "echo right >> OUT"] }
"""


def command_in(path: Path) -> str:
    db = sqlite3.connect(path)
    try:
        return "".join(target for (target,) in db.execute("SELECT CAST(target AS TEXT) FROM payloads"))
    finally:
        db.close()


def test_a_corrupted_command_is_never_run_and_is_repaired(tmp_path: Path) -> None:
    out = tmp_path / "out"
    with running_cluster(tmp_path) as cluster:
        cluster.apply(SCHEDULE.replace("OUT", str(out)))
        wait_for("a run", out.exists)
        odd = next(name for name in cluster.voters if name != cluster.wait_for_owner())
        path = cluster.dir / "data" / odd / "checkpoint.db"
        # A voter that is stopped during a sync leaves its unsaved changes in the log.
        wait_for("the command to be saved", lambda: "right" in command_in(path))
        cluster.processes[odd].terminate()
        cluster.processes.pop(odd).wait()
        db = sqlite3.connect(path, isolation_level=None)
        changed = db.execute("UPDATE payloads SET target = CAST(replace(target, 'right', 'wrong') AS BLOB)").rowcount
        db.close()
        assert changed == 1
        assert "wrong" in command_in(path)
        cluster.start(odd)
        wait_for("the leader's copy", lambda: events(cluster, odd, "snapshot installed"))
        wait_for("its rows", lambda: "right" in command_in(path))
        assert events(cluster, odd, "checkpoint.db is corrupt")
        lines = len(out.read_text().splitlines())
        wait_for("more runs", lambda: len(out.read_text().splitlines()) > lines)
        assert set(out.read_text().splitlines()) == {"right"}
