"""Applications with an embedded worker, with several instances and their shutdowns."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.examples import write_python_examples
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, Cluster, never_due, running_cluster, wait_for

EMBEDDING = (ROOT / "docs" / "jobs" / "production.md").read_text()
BLOCKS = {
    "with_fastapi.py": re.findall(r"(?s)# with_fastapi.py\n(.*?)```", EMBEDDING)[0],
    "jobs.py": """
from fencepost import Run, task


@task("billing.close-ledger")
async def close_ledger(run: Run, month: str) -> None:
    print("closing", month, run.instant, run.idempotency_key)


@task("uploads.purge")
def purge_uploads(run: Run, days: int = 30) -> str:
    for upload in range(100):
        run.raise_if_cancelled()
        print("purging", upload)
    return "purged all"
""",
    "with_aiohttp.py": """
from collections.abc import AsyncIterator

import fencepost
import jobs
from aiohttp import web


async def tasks(app: web.Application) -> AsyncIterator[None]:
    async with fencepost.serving(".fencepost/worker.toml"):
        yield


app = web.Application()
app.cleanup_ctx.append(tasks)
""",
    "schedules.toml": """
[[schedule]]
namespace = "billing"
name = "close-ledger"
cron = "0 3 * * *"
timezone = "Europe/Berlin"
call = { task = "billing.close-ledger", args = { month = "last" }, timeout = "2h" }

[[schedule]]
namespace = "uploads"
name = "purge"
every = "15m"
on_unknown = "release"
call = { task = "uploads.purge", args = { days = 30 } }
""",
}

pytestmark = pytest.mark.processes

SERVE = [sys.executable, "-c", "from aiohttp import web; import with_aiohttp; web.run_app(with_aiohttp.app, port=0)"]
WORK = '''
import asyncio, os
from pathlib import Path


@task("test.work")
async def work(run: Run, name: str) -> None:
    """Note the process, then go on until somebody says so."""
    with Path(name).open("a") as file:
        print(os.getpid(), file=file)
    while not Path(name + ".may-end").exists():
        await asyncio.sleep(0.01)
'''
SCHEDULE = """
[[schedule]]
namespace = "test"
name = "{name}"
every = "1h"
retry = {{ attempts = 2, backoff = "100ms" }}
call = {{ task = "test.{task}", args = {{ name = "{place}" }} }}
"""


@contextmanager
def programs(cluster: Cluster, words: Sequence[str] = SERVE, *, jobs: str = "", copies: int = 1) -> Iterator[Path]:
    """Run copies of a program with the example jobs and more; yield its folder, where each has its log."""
    folder = cluster.folder / f"program{len(list(cluster.folder.glob('program*')))}"
    folder.mkdir()
    for name in ("jobs.py", "with_aiohttp.py", "with_fastapi.py"):
        (folder / name).write_text(BLOCKS[name] + (jobs if name == "jobs.py" else ""))
    (folder / ".fencepost").symlink_to(cluster.dir)
    given = [str(Path(each).absolute()) for each in os.environ.get("PYTHONPATH", "").split(os.pathsep) if each]
    env = {**ENVIRON, "PYTHONPATH": os.pathsep.join([str(folder), str(ROOT), *given]), "PYTHONUNBUFFERED": "1"}
    running = []
    try:
        for n in range(copies):
            with (folder / f"{n}.log").open("wb") as log:
                running.append(subprocess.Popen(words, cwd=folder, env=env, stdout=log, stderr=log))
        yield folder
    finally:
        for each in running:
            each.send_signal(signal.SIGTERM)
        for each in running:
            each.wait(30)


def logs(folder: Path) -> str:
    return "".join(path.read_text() for path in folder.glob("*.log"))


def begun(place: Path) -> list[int]:
    """Return the process of each launch."""
    return [int(line) for line in place.read_text().split()] if place.exists() else []


def newest(cluster: Cluster, name: str) -> dict[str, Any]:
    (run, *_) = cluster.runs("--schedule", name)
    return cluster.json("show", run["run_id"]) or {}


@pytest.mark.host
def test_each_job_runs_in_one_of_three_instances_of_the_example(tmp_path: Path) -> None:
    made = Cluster(tmp_path, voters=1, tls=True)
    with running_cluster(tmp_path, made=made) as cluster, programs(cluster, copies=3) as folder:
        wait_for("three copies", lambda: len(cluster.json("status")["workers"]) == 4)
        cluster.apply(never_due(BLOCKS["schedules.toml"]))
        for name in ("billing/close-ledger", "uploads/purge"):
            done = cluster.call("trigger", name, "--wait")
            assert done.returncode == 0, done.stdout + done.stderr + logs(folder)
        assert logs(folder).count("closing last") == 1
        (attempt,) = newest(cluster, "uploads/purge")["attempts"]
        assert attempt["evidence"].endswith("returned 'purged all'")
        wrong = BLOCKS["schedules.toml"].replace('month = "last"', "moth = 1")
        (tmp_path / "wrong.toml").write_text(wrong)
        refused = cluster.cli("apply", "-f", str(tmp_path / "wrong.toml"))
        assert refused.returncode != 0
        assert "it has no parameter 'moth'; it takes month" in refused.stderr


@pytest.mark.host  # mypy reads the whole package once more
def test_the_documented_programs_type_check(tmp_path: Path) -> None:
    write_python_examples("docs/start/python.md", tmp_path)
    (tmp_path / "with_aiohttp.py").write_text(BLOCKS["with_aiohttp.py"])
    words = [sys.executable, "-m", "mypy", "--strict", "--config-file=", "--follow-imports=silent"]
    env = {**ENVIRON, "MYPYPATH": str(ROOT)}
    done = subprocess.run(
        [*words, "order.py", "with_aiohttp.py"], cwd=tmp_path, env=env, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_tasks_are_routed_to_capable_workers_and_report_shutdowns_and_kills(tmp_path: Path) -> None:
    made = Cluster(tmp_path, voters=1)
    with (made.dir / "worker.toml").open("a") as config:
        config.write("\n[timing]\ndrain_s = 0.2\n")
    with running_cluster(tmp_path, voters=1, made=made) as cluster, programs(cluster):
        terminated, killed = tmp_path / "told", tmp_path / "killed"
        with programs(cluster, jobs=WORK):
            wait_for("both copies", lambda: len(cluster.json("status")["workers"]) == 3)
            cluster.apply(SCHEDULE.format(name="told", task="work", place=terminated) + "idempotent = true\n")
            assert cluster.cli("trigger", "test/told").returncode == 0
            wait_for("its start", lambda: begun(terminated))
        (tmp_path / "told.may-end").touch()
        words = [*FENCEPOST, "worker", "--config", ".fencepost/worker2.toml", "--tasks", "jobs"]
        (made.dir / "worker2.toml").write_text(
            (made.dir / "worker.toml").read_text().replace("data_dir", "copies = true\ndata_dir")
        )
        with programs(cluster, words, jobs=WORK) as folder:
            wait_for("the second attempt", lambda: newest(cluster, "test/told").get("state") == "Succeeded")
            first, second = newest(cluster, "test/told")["attempts"]
            assert (first["state"], first["reason"]) == ("Failed", "raised"), logs(folder)
            assert "CancelledError" in first["tail"]
            assert second["state"] == "Succeeded"
            assert len(begun(terminated)) == 2
            cluster.apply(SCHEDULE.format(name="killed", task="work", place=killed))
            assert cluster.cli("trigger", "test/killed").returncode == 0
            (process,) = wait_for("its start", lambda: begun(killed))
            wait_for("its receipt", lambda: newest(cluster, "test/killed")["attempts"][0]["state"] == "Accepted")
            os.kill(process, signal.SIGKILL)
        with programs(cluster, words, jobs=WORK):
            wait_for("what is known", lambda: newest(cluster, "test/killed")["state"] == "Unknown")
            (attempt,) = newest(cluster, "test/killed")["attempts"]
            assert f"process {process} exited, which stopped the task" in attempt["evidence"]
            assert newest(cluster, "test/killed")["process_exited"]
            assert len(begun(killed)) == 1


def test_an_unstoppable_task_is_ended_and_reported_as_interrupted(tmp_path: Path) -> None:
    deaf = """
import time
from pathlib import Path


@task("test.deaf")
def deaf(run: Run, name: str) -> None:
    Path(name).write_text("0")
    while True:
        time.sleep(0.1)
"""
    made = Cluster(tmp_path, voters=1)
    with (made.dir / "worker.toml").open("a") as config:
        config.write("\n[timing]\ndrain_s = 0.2\nflush_s = 3\n")
    (tmp_path / "jobs.py").write_text(BLOCKS["jobs.py"] + deaf)
    words = [*FENCEPOST, "worker", "--config", str(made.dir / "worker.toml"), "--tasks", "jobs"]

    def worker() -> "subprocess.Popen[bytes]":
        with (tmp_path / "worker.log").open("ab") as log:
            return subprocess.Popen(words, cwd=tmp_path, env=ENVIRON, stdout=log, stderr=log)

    made.start_voters()
    running = worker()
    try:
        made.apply(SCHEDULE.format(name="deaf", task="deaf", place=tmp_path / "deaf"))
        assert made.cli("trigger", "test/deaf").returncode == 0
        wait_for("its start", (tmp_path / "deaf").exists)
        wait_for("its receipt", lambda: newest(made, "test/deaf")["attempts"][0]["state"] == "Accepted")
        running.send_signal(signal.SIGTERM)
        assert running.wait(30) == 1
        assert "killing tasks that did not stop" in (tmp_path / "worker.log").read_text()
        (attempt,) = newest(made, "test/deaf")["attempts"]
        assert (attempt["state"], attempt["reason"]) == ("Quiesced", "interrupted")
    finally:
        running.kill()
        running.wait()
        made.stop()
