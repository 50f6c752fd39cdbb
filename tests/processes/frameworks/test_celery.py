"""The Celery guide, with real Celery and Redis: two application instances, and a leader failure."""

import os
import re
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from datetime import datetime

import pytest

from tests.support.processes import ENVIRON, ROOT, Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(300)]

PAGE = (ROOT / "docs" / "jobs" / "celery.md").read_text()
APP = """
import os
from celery import Celery

app = Celery("shop", broker=f"redis+socket://{os.path.abspath('redis.sock')}", include=["shop.tasks"])
"""
TASKS = """
from shop.celery import app

@app.task(bind=True, queue="carts")
def expire_carts(self, days):
    with open("executed", "a") as file:
        print(self.request.id, repr(days), file=file)
"""
REDIS = ["redis-server", "--port", "0", "--unixsocket", "redis.sock", "--save", ""]
CELERY = [sys.executable, "-m", "celery", "--app", "shop.celery", "worker", "--queues", "carts", "--concurrency", "1"]


@contextmanager
def running(argv, folder, name):
    env = ENVIRON | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}
    with (folder / f"{name}.log").open("wb") as log:
        process = subprocess.Popen(argv, cwd=folder, env=env, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


def documented(cluster, verb):
    """Return the guide's command line that starts with this verb."""
    words = re.search(rf"(?m)^\$ fencepost ({verb} .*)", PAGE)[1].split()
    config = ["--config", "worker.toml" if verb == "worker" else "operator.toml"]
    return [*cluster.program, *(str(cluster.dir / each) if each.endswith(".toml") else each for each in words + config)]


def write_shop(folder):
    beat = re.search(r"(?s)```python\n(.*?)```", PAGE)[1].replace("after=10", "after=1")
    beat = re.sub(r"cron=.*\n.*timezone=.*", 'every="1s", overlap="queue_all", catch_up={"policy": "all"},', beat)
    beat = "from decimal import Decimal\n" + beat.replace('"days": 30', '"days": Decimal(30)')
    (folder / "shop").mkdir()
    for name, text in {"__init__": "", "celery": APP, "tasks": TASKS, "beat": beat}.items():
        (folder / "shop" / f"{name}.py").write_text(text)


def test_each_occurrence_is_enqueued_once_through_a_broker_outage_and_a_leader_failure(tmp_path):
    write_shop(tmp_path)
    cluster, executed = Cluster(tmp_path), tmp_path / "executed"
    config = cluster.dir / "worker.toml"
    config.write_text(f"copies = true\n{config.read_text()}")

    def executions():
        return executed.read_text().splitlines() if executed.exists() else []

    def runs():
        return cluster.runs("--schedule", "shop/expire-carts")

    def wait_for_more_executions():
        count = len(executions())
        wait_for("more executions", lambda: len(executions()) >= count + 4)

    with running_cluster(tmp_path, workers=0, made=cluster), ExitStack() as stack:
        instances = [stack.enter_context(running(documented(cluster, "worker"), tmp_path, name)) for name in "ab"]
        wait_for("both instances", lambda: len((cluster.json("status") or {}).get("workers") or ()) == 2)
        with running(documented(cluster, "apply"), tmp_path, "apply") as apply:
            assert apply.wait() == 0, (tmp_path / "apply.log").read_text()
        first = runs()[-1]["run_id"]
        wait_for("a retry without a broker", lambda: len(cluster.json("show", first)["attempts"]) > 1)
        stack.enter_context(running(REDIS, tmp_path, "redis"))
        stack.enter_context(running(CELERY, tmp_path, "celery"))
        wait_for_more_executions()

        cluster.kill(cluster.wait_for_owner())
        wait_for("a new owner", lambda: cluster.owner() in cluster.processes)
        wait_for_more_executions()
        instances[0].terminate()
        instances[0].wait()
        wait_for_more_executions()

        assert cluster.cli("disable", "shop/expire-carts").returncode == 0
        wait_for("the last run", lambda: {each["state"] for each in runs()} == {"Succeeded"})
        finished = runs()
        wait_for("Celery to catch up", lambda: len(executions()) >= len(finished))

    assert sorted(executions()) == sorted(f"{each['run_id']} Decimal('30')" for each in finished)
    seconds = sorted(int(datetime.fromisoformat(each["scheduled_for"]).timestamp()) for each in finished)
    assert seconds == list(range(seconds[0], seconds[-1] + 1))
