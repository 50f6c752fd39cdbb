"""Five years of mixed work on small disks, under libfaketime. No operator steps in, and everything levels off.

All clocks of all processes advance together, by just under a week at a time, as if their hosts had been paused. Voters
accept that without an operator, so the same processes live for years. Each quarter brings a deployment, new worker
instances and work of every kind. Each pause also changes the owner, so a second test measures a lasting one.
"""

import json
import shutil
import sqlite3
import time
from collections import Counter
from contextlib import closing, suppress
from datetime import timedelta
from functools import partial
from pathlib import Path
from statistics import median

import pytest

import fencepost
from fencepost.cluster.raft.state_digests import MAX_INDICES
from tests.processes.voter.test_full_disk import mounts, move_to_small_disk  # noqa: F401 - a fixture
from tests.support.census import PROGRAM, take_census
from tests.support.processes import STABLE_OWNER, Cluster, events, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.host, pytest.mark.timeout(3_600)]

HOUR_S, DAY_S = 3_600, 86_400
WEEK_S = 7 * DAY_S - 2 * HOUR_S
WEEKS_PER_QUARTER, QUARTERS, JOBS, REPORTS = 13, 21, 12, 4
SETTLED = 6
"""From this quarter on, even audit events expire as fast as they are written."""
LOG_ENTRIES = 2 * 8_192
LIMITS = {
    "raft.db/log": LOG_ENTRIES,
    "fencepost.cluster.entry.Entry": 3 * LOG_ENTRIES,
    "fencepost.cluster.storage.raft_db.LogStore.entries": 3 * LOG_ENTRIES,
    "fencepost.cluster.raft.state_digests.DigestComparison._digests": 3 * MAX_INDICES,
    "KiB of logs": 40 << 10,
    "checkpoint.db/time_jumps": 101,
}
"""What is limited by count or size, and may still be filling after five years of this work."""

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
name = "report-{release}"
every = "365d"
idempotent = true  # otherwise its runs are kept until their year has ended
required = false  # a pause can miss its time
overlap = "allow"
command = {{ argv = ["sh", "-c", "echo report $FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT >> launches; seq 20000"] }}

[[schedule]]
namespace = "shop"
name = "hourly"
every = "1h"
command = {{ argv = ["sh", "-c", "echo hourly $FENCEPOST_SCHEDULED_FOR $FENCEPOST_ATTEMPT | tee -a launches # {release}"] }}

[[notify]]
namespace = "shop"
name = "on-call"
on = ["failed"]
command = {{ argv = ["sh", "-c", "echo notification $FENCEPOST_RUN_ID $FENCEPOST_ATTEMPT >> launches"] }}
"""


class AgeingCluster(Cluster):
    """Voters with TLS, and three workers.

    `worker` is never restarted. `worker2` runs instances on a lasting volume, and is scaled up and down. `worker3` is a
    new instance at each deployment, from an image with the first day's certificate.
    """

    def __init__(self, folder, voters):
        super().__init__(folder, voters=voters, workers=3, tls=True)
        self.data, self.program = self.dir / "data", PROGRAM
        for name in ("worker2", "worker3"):
            path = self.dir / f"{name}.toml"
            path.write_text(f"copies = true\n{path.read_text()}")
        shutil.copy(self.dir / "worker2.toml", self.dir / "worker2b.toml")
        (folder / "shop_tasks.py").write_text(TASKS)
        self._image = {path: path.read_bytes() for path in (self.dir / "credentials").glob("worker3.*")}
        assert self._image

    def client(self):
        return fencepost.Client.from_config(self.dir / "operator.toml")

    def start_workers(self, *names):
        """Start workers, and wait until the owner lists all that are running."""
        self.start(*names, options=["--tasks", "shop_tasks"])
        running = len(self.processes) - len(self.voters)
        wait_for("the workers to start", lambda: all(map(self.is_working, names)))
        wait_for("the workers to connect", lambda: len((self.json("status") or {}).get("workers") or ()) >= running)

    def is_working(self, name):
        assert self.processes[name].poll() is None, self.log(name).read_text()[-3_000:]
        return b'"event": "working"' in self.log(name).read_bytes()[self._log_offsets[name] :]

    def terminate(self, *names):
        for name in names:
            self.processes[name].terminate()
        assert [self.processes.pop(name).wait(60) for name in names] == [0] * len(names)

    def work(self, release, *, scales_up=False):
        """Deploy a release, run a mix of work, and take a backup."""
        shutil.rmtree(self.data / "worker3", ignore_errors=True)
        for path, content in self._image.items():
            path.write_bytes(content)
        temporary = ["worker3", *["worker2b"] * scales_up]
        self.start_workers(*temporary)
        path = self.folder / "schedules.toml"
        path.write_text(SCHEDULES.format(release=release))
        applied = self.cli("apply", "-f", str(path), "--prune", "--yes")
        assert applied.returncode == 0, applied.stderr
        with self.client() as client:

            def submit(n, **more):
                args = {"order": f"{release}-{n}", "fails": n == 0}
                return client.submit("charge", namespace="shop", id=args["order"], args=args, **more)

            # The failure of a required job would need an operator.
            jobs = [submit(n, retry={"attempts": 2, "backoff": 0}, required=n > 0) for n in range(JOBS)]
            assert not submit(1).created
            submit("cancelled", delay=timedelta(days=3)).cancel()
            for _ in range(REPORTS):
                assert self.cli("trigger", f"shop/report-{release}").returncode == 0
            assert Counter(job.wait(120).state for job in jobs) == {"Succeeded": JOBS - 1, "Failed": 1}
        assert self.cli("backup", "--into", str(self.folder / "backups"), "--keep", "2").returncode == 0
        self.terminate(*temporary)

    def wait_until_idle(self):
        def is_idle():
            return all(self.json("runs", "--state", state) == [] for state in ("Pending", "Active"))

        wait_for("all runs to finish", is_idle)

    def is_healthy(self):
        status = self.json("status")
        return status is not None and all(each["severity"] != "critical" for each in status["conditions"])

    def memory(self):
        """Return the census of the voters, which is summed because any may be the owner, and of the lasting workers."""
        found = Counter()
        for name in (*self.voters, "worker", "worker2"):
            census = take_census(self.processes[name], self.folder)
            found.update({f"{'voters' if name in self.voters else name}: {key}": n for key, n in census.items()})
        return found

    def disks(self):
        """Return the rows of every table, and the files and bytes of every directory."""
        found = Counter()
        for name in (*self.voters, "worker1", "worker2"):
            for file in (self.data / name).rglob("*.db"):
                for (table,) in query(file, "SELECT name FROM sqlite_schema WHERE type = 'table'"):
                    found[f"{name}: {file.name}/{table}"] += query(file, f"SELECT COUNT(*) FROM {table}")[0][0]
        folders = [self.data / name for name in (*self.voters, "worker1", "worker2")]
        for folder in (*folders, self.dir / "credentials", self.folder / "backups"):
            for path in folder.rglob("*"):
                is_log = path.name.startswith("raft.db") or path.name.endswith("-wal")
                with suppress(FileNotFoundError):
                    size = path.stat().st_size
                    found[f"{folder.name}: {'KiB of logs' if is_log else 'pages'}"] += size >> (10 if is_log else 12)
                    found[f"{folder.name}: files"] += 1
        return found


class SharedClock:
    """The clocks of a cluster's processes and of this one's clients."""

    def __init__(self, cluster, monkeypatch):
        self._file, self._real_ns, self.shift_s = cluster.folder / "faketime", time.time_ns, 0
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        settings = f"FAKETIME_TIMESTAMP_FILE={self._file}", "FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=0"
        cluster.program = ["env", f"LD_PRELOAD={library}", *settings, *PROGRAM]
        monkeypatch.setattr(time, "time_ns", lambda: self._real_ns() + self.shift_s * 10**9)
        self.advance(HOUR_S)

    def advance(self, seconds):
        """Advance by up to this much, to a minute past an hour, so that no hourly run starts just before a pause."""
        self.shift_s += seconds - (time.time_ns() // 10**9 + seconds - 60) % HOUR_S
        draft = self._file.with_suffix(".draft")
        draft.write_text(f"+{self.shift_s}\n")
        draft.rename(self._file)


def query(path, sql):
    with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as db:
        return db.execute(sql).fetchall()


def find_growth(history):
    """Return the series that exceed their limit or, lacking one, keep rising by about one per sample or more."""
    growing, third = {}, len(history) // 3
    for name in set().union(*history):
        series = [each[name] for each in history]
        if name.endswith("/events"):  # each deployment deletes a schedule, and that event is kept
            series = [count - deployments for deployments, count in enumerate(series)]
        first, middle, last = series[:third], series[third:-third], series[-third:]
        rise = min(median(middle) - median(first), median(last) - median(middle))
        is_rising = rise >= 0.8 * third and min(last) > max(first)
        limit = LIMITS.get(name.partition(": ")[2])
        if is_rising if limit is None else max(series) > limit:
            growing[name] = series
    return growing


def count_launches(folder):
    """Return the number of launches of each kind of work, after checking that none was repeated."""
    launches = Counter((folder / "launches").read_text().splitlines())
    assert max(launches.values()) == 1
    return Counter(line.split()[0] for line in launches)


def live_through_a_quarter(cluster, clock, quarter):
    """Deploy, then run a job each week. The voters are restarted in the first year, and then live for four."""
    if quarter == 3:
        for name in cluster.voters:
            cluster.terminate(name)
            cluster.start(name)
            wait_for(f"the restart of {name}", partial(cluster.is_ready, name))
    scales_up = quarter % 4 == 1
    cluster.work(quarter, scales_up=scales_up)
    cluster.wait_until_idle()
    wait_for("no critical condition", cluster.is_healthy)  # frames from before a pause halt the clock for a moment
    with cluster.client() as client:
        order = f"delayed-{quarter}"
        client.submit("charge", namespace="shop", id=order, args={"order": order}, delay=timedelta(days=40))
    for week in range(WEEKS_PER_QUARTER):
        hourly = count_launches(cluster.folder)["hourly"]
        clock.advance(WEEK_S)
        with cluster.client() as client:
            order = f"weekly-{quarter}-{week}"
            job = client.submit("charge", namespace="shop", id=order, args={"order": order})
            assert job.wait(120).state == "Succeeded"
        wait_for("the hourly schedule", lambda before=hourly: count_launches(cluster.folder)["hourly"] > before)
        cluster.wait_until_idle()
    if not scales_up:
        assert len(list((cluster.data / "worker2").iterdir())) == 1, "the unused instance was pruned"


def test_five_years_need_no_operator_repeat_nothing_and_level_off(tmp_path, mounts, monkeypatch):  # noqa: F811 - the fixture
    cluster, history = AgeingCluster(tmp_path, voters=3), []
    cluster.set_timing(sweep_s=0.5, clock_steady_s=0.5).set_timing("worker", "worker2", "worker2b", prune_every_s=0.5)
    for name in (*cluster.voters, "worker1", "worker2"):
        move_to_small_disk(cluster.data / name, mounts, 128)
    clock = SharedClock(cluster, monkeypatch)
    try:
        cluster.start_voters()
        cluster.start_workers("worker", "worker2")
        for quarter in range(QUARTERS):
            live_through_a_quarter(cluster, clock, quarter)
            history.append(cluster.disks() + cluster.memory())
        wait_for("no critical condition", cluster.is_healthy)
        assert wait_for("a status", partial(cluster.json, "status"))["runs"].get("Unknown", 0) == 0
    finally:
        cluster.stop()
        (tmp_path / "history.json").write_text(json.dumps(history))
    assert clock.shift_s > 5 * 366 * DAY_S
    assert not any(events(cluster, name, "checkpoint.db is corrupt") for name in cluster.voters)
    assert [log.name for log in tmp_path.glob("*.log") if "Exception in thread" in log.read_text()] == []
    launched = count_launches(tmp_path)
    assert launched["job"] == QUARTERS * (JOBS + 2 + WEEKS_PER_QUARTER), "one is retried, and one delayed"
    assert launched["notification"] == QUARTERS
    assert launched["report"] >= QUARTERS * REPORTS
    assert launched["hourly"] >= QUARTERS * WEEKS_PER_QUARTER
    assert find_growth(history[SETTLED:]) == {}


def test_the_memory_of_a_lasting_owner_levels_off(tmp_path):
    cluster, history = AgeingCluster(tmp_path, voters=1).set_timing(**STABLE_OWNER), []
    try:
        cluster.start_voters()
        cluster.start_workers("worker", "worker2")
        for release in range(16):
            cluster.work(release)
            history.append(cluster.memory())
    finally:
        cluster.stop()
        (tmp_path / "history.json").write_text(json.dumps(history))
    assert len(events(cluster, "node1", "owner")) == 1
    assert count_launches(tmp_path)["job"] == len(history) * (JOBS + 1)
    retained = ("RunCounts._committed", "OutputRetention._finished", "Usage")  # no history expires in this test
    retained += ("failing_workers._Result",)  # the failures of the last 15 minutes
    assert {name: series for name, series in find_growth(history[1:]).items() if not name.endswith(retained)} == {}
