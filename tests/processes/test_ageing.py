"""Five years of mixed work on small disks, under libfaketime. No operator steps in, and everything levels off.

Every process restarts after each gap, because a running voter distrusts a step of its clock. Each quarter brings a
deployment, a worker from its original image, and work of every kind. With AGEING_QUICK=1, the voter starts only then,
which needs `--trust-clock`.
"""

import os
import shutil
import sqlite3
import sys
import time
from collections import Counter
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

import fencepost
from tests.processes.test_full_disk import mounts, move_to_small_disk  # noqa: F401 - a fixture
from tests.support.processes import STABLE_OWNER, Cluster, events, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(3_600)]

GAP_S = 6 * 86_400 + 20 * 3_600  # under a week
GAPS_PER_QUARTER, QUARTERS, JOBS = 13, 21, 12
SETTLED = 6
"""From this quarter on, even audit events expire as fast as they are written."""
IS_QUICK = os.environ.get("AGEING_QUICK") == "1"
BOUNDED_BY_COUNT = {"node1/raft.db/log": 2 * 8_192, "node1/checkpoint.db/time_jumps": 101}
"""Tables that five years of this work may not fill, with their limits."""

# libfaketime 0.9.10 fails the absolute `clock_nanosleep` of `time.sleep` if it leaves the monotonic clock alone.
LAUNCHER = (
    "import runpy, select, time; time.sleep = lambda s: select.select([], [], [], s) and None;"
    " runpy.run_module('fencepost', run_name='__main__', alter_sys=True)"
)
TASKS = """
from fencepost import Run, task


@task("charge")
async def charge(run: Run, order: str, fails: bool = False) -> None:
    with open("launches", "a") as file:
        print("job", order, run.attempt, file=file)
    if fails:
        raise RuntimeError("declined")
"""
SCHEDULES = """
[[schedule]]
namespace = "shop"
name = "report-{quarter}"
every = "365d"
command = {{ argv = ["sh", "-c", "echo report $FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT >> launches; seq 20000"] }}

[[schedule]]
namespace = "shop"
name = "hourly"
every = "1h"
command = {{ argv = ["sh", "-c", "echo hourly $FENCEPOST_SCHEDULED_FOR $FENCEPOST_ATTEMPT >> launches # {quarter}"] }}

[[notify]]
namespace = "shop"
name = "on-call"
on = ["failed"]
command = {{ argv = ["sh", "-c", "echo notice $FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT >> launches"] }}
"""


class AgeingCluster(Cluster):
    """A voter with TLS and two workers, one on a lasting directory and one that is replaced, on a shifted clock."""

    def __init__(self, folder, mounted):
        super().__init__(folder, voters=1, workers=2, tls=True)
        self.shift_s, self.data = 0, self.dir / "data"
        self.set_timing(**STABLE_OWNER, sweep_s=0.5).set_timing("worker", "worker2", prune_every_s=0.5)
        for name in ("node1", "worker1"):
            move_to_small_disk(self.data / name, mounted, 128)
        (folder / "shop_tasks.py").write_text(TASKS)
        self._image = {path: path.read_bytes() for path in (self.dir / "credentials").glob("worker2.*")}

    def wait_and_start_voter(self, seconds):
        self.shift_s += seconds
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        shift = f"LD_PRELOAD={library}", f"FAKETIME=+{self.shift_s}", "FAKETIME_DONT_FAKE_MONOTONIC=1"
        self.program = ["env", *shift, sys.executable, "-c", LAUNCHER]
        self.start("node1", options=["--trust-clock"] * IS_QUICK)
        wait_for("the voter", lambda: self.is_ready("node1"))
        self.wait_for_owner()

    def stop(self):
        super().stop()
        self.processes.clear()

    def work(self, quarter):
        """Deploy, run a mix of work, and wait until the previous quarter's history is gone."""
        shutil.rmtree(self.data / "worker2", ignore_errors=True)
        for path, content in self._image.items():
            path.write_bytes(content)
        self.start("worker", "worker2", options=["--tasks", "shop_tasks"])
        path = self.folder / "schedules.toml"
        path.write_text(SCHEDULES.format(quarter=quarter))
        applied = self.cli("apply", "-f", str(path), "--prune", "--yes")
        assert applied.returncode == 0, applied.stderr
        wait_for("both workers", lambda: len(self.json("status")["workers"] or ()) >= 2)
        with fencepost.Client.from_config(self.dir / "operator.toml") as client:

            def submit(n, **more):
                args = {"order": f"{quarter}-{n}", "fails": n == 0}
                return client.submit("charge", namespace="shop", id=args["order"], args=args, **more)

            jobs = [submit(n, retry={"attempts": 2, "backoff": 0}) for n in range(JOBS)]
            assert not submit(1).created
            submit("cancelled", delay=timedelta(days=3)).cancel()
            submit("delayed", delay=timedelta(days=40))
            assert self.cli("trigger", f"shop/report-{quarter}").returncode == 0
            assert Counter(job.wait(120).state for job in jobs) == {"Succeeded": JOBS - 1, "Failed": 1}
        assert self.cli("backup", "--into", str(self.folder / "backups"), "--keep", "2").returncode == 0
        old_ms = time.time_ns() // 1_000_000 - 40 * 86_400_000
        remaining = {
            "node1/checkpoint.db": f"runs WHERE ended_ms IS NULL OR ended_ms < {old_ms}"
            f" UNION ALL SELECT 1 FROM operations WHERE kept_from_ms < {old_ms}",
            self.ledger: f"attempt WHERE answered_ms < {old_ms}",
        }
        for file, rows in remaining.items():
            wait_for(rows, lambda file=file, rows=rows: not query(self.data / file, f"SELECT 1 FROM {rows}"), 120)

    @property
    def ledger(self):
        return next((self.data / "worker1").rglob("ledger.db")).relative_to(self.data)

    def sizes(self):
        """Return the rows of every table, and the files and bytes of every directory."""
        found = {}
        for file in ("node1/checkpoint.db", "node1/raft.db", self.ledger):
            for (table,) in query(self.data / file, "SELECT name FROM sqlite_schema WHERE type = 'table'"):
                found[f"{file}/{table}"] = query(self.data / file, f"SELECT COUNT(*) FROM {table}")[0][0]
        for folder in (self.data / "node1", self.data / "worker1", self.dir / "credentials", self.folder / "backups"):
            found[f"files in {folder.name}"] = len(list(folder.rglob("*")))
            files = [each for each in folder.rglob("*") if not each.name.startswith("raft.db")]
            found[f"64 KiB in {folder.name}"] = sum(each.stat().st_size for each in files) >> 16
        return found


def query(path, sql):
    with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as db:
        return db.execute(sql).fetchall()


def test_five_years_need_no_operator_repeat_nothing_and_level_off(tmp_path, mounts, monkeypatch):  # noqa: F811
    cluster, history, real_ns = AgeingCluster(tmp_path, mounts), [], time.time_ns
    monkeypatch.setattr(time, "time_ns", lambda: real_ns() + cluster.shift_s * 10**9)  # the clients' clock
    try:
        for quarter in range(QUARTERS + 1):
            for _ in range(GAPS_PER_QUARTER - 1 if quarter and not IS_QUICK else 0):
                cluster.wait_and_start_voter(GAP_S)
                cluster.stop()
            cluster.wait_and_start_voter(GAP_S * (GAPS_PER_QUARTER if IS_QUICK else 1) if quarter else 0)
            cluster.work(quarter)
            assert [each for each in cluster.json("status")["conditions"] if each["severity"] == "critical"] == []
            cluster.stop()
            history.append(cluster.sizes())
    finally:
        cluster.stop()
    assert cluster.shift_s > 5 * 365 * 86_400
    assert events(cluster, "node1", "checkpoint.db is corrupt") == []

    launches = Counter((tmp_path / "launches").read_text().splitlines())
    assert max(launches.values()) == 1
    kinds = Counter(line.split()[0] for line in launches)
    assert kinds["job"] == (QUARTERS + 1) * (JOBS + 1) + QUARTERS, "one retry each quarter, and the last is delayed"
    assert min(kinds["report"], kinds["notice"]) >= QUARTERS + 1

    growing = {}
    for name in history[-1]:
        series = [each.get(name, 0) for each in history]
        early = max(series[SETTLED : SETTLED + 4])
        # Each deployment deletes a schedule, and that event is kept.
        limit = BOUNDED_BY_COUNT.get(name, early * 1.2 + 8 + QUARTERS * name.endswith("/events"))
        print(name, series)  # noqa: T201 - shown on failure
        if min(series[-2:]) > limit:
            growing[name] = series
    assert growing == {}
