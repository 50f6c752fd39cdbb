"""A real cluster pages for failed, expired, interrupted and blocked work, and the commands in its pages work."""

import json
import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest

import fencepost
from tests.processes.webhooks.test_webhooks import tenant
from tests.support.processes import Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.timeout(600)]

TASKS = """
import pathlib, threading, fencepost

@fencepost.task(name="refund")
def refund(n: int):
    assert pathlib.Path("fixed").exists()
    with open("refunds", "a") as effects:
        effects.write(f"{n} ")

@fencepost.task(name="export")
def export():
    pathlib.Path("exporting").touch()
    threading.Event().wait()
"""
FILE = """
[[endpoint]]
namespace = "shop"
name = "chat"
url = "http://127.0.0.1:PORT/chat"
sign_with = []

[[notify]]
namespace = "*"
name = "on-call"
on = ["condition"]
endpoint = "shop/chat"

[[schedule]]
namespace = "shop"
name = "payout"
manual = true
required = false
command.argv = ["sh", "-c", "exit 3"]

[[schedule]]
namespace = "shop"
name = "sync"
every = "5s"
command.argv = ["sh", "-c", "while test -e FOLDER/ran -a ! -e FOLDER/fixed; do sleep 1; done; touch FOLDER/ran"]
"""


@pytest.fixture
def shop(tmp_path, request):
    """Yield a cluster whose second worker is not started, and a function that waits for a line of the chat."""
    made = Cluster(tmp_path, voters=getattr(request, "param", 1), workers=2).set_timing("worker2", drain_s=1)
    networks = 'networks = ["127.0.0.0/8"]'
    for name, line in (
        ("worker", networks),
        ("worker2", 'serves = ["task"]'),
        ("node1", 'console_url = "https://console.test"'),
    ):
        path = made.dir / f"{name}.toml"
        path.write_text(f"{line}\n{path.read_text()}")
    (tmp_path / "shop.py").write_text(TASKS)
    with tenant() as (port, requests), running_cluster(tmp_path, made=made) as cluster:
        cluster.apply(FILE.replace("PORT", str(port)).replace("FOLDER", str(tmp_path)))

        def find(text):
            lines = (line for *_, body in requests for line in json.loads(body)["text"].splitlines())
            return next((line for line in lines if text in line), None)

        try:
            yield cluster, lambda text: wait_for(text, lambda: find(text), 240)
        finally:
            (tmp_path / "fixed").touch()


def test_pages_and_their_commands(shop, tmp_path):
    cluster, page_with = shop
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        for n in range(12):
            client.submit(
                "refund",
                namespace="shop",
                id=f"r{n}",
                args={"n": n},
                deadline="1m" if n < 6 else "1h",
                retry={"attempts": 1},
                idempotent=True,
                required=False,
            )
        client.submit("export", namespace="shop", id="e", required=False)
    cluster.cli("trigger", "shop/payout")
    assert "https://console.test/runs/" in page_with("shop/payout failed (exit code 3)")
    cluster.cli("disable", "shop/payout")
    wait_for("expiry", lambda: len(cluster.json("jobs", "--state", "Skipped") or ()) == 6, 120)
    cluster.start("worker2", options=("--tasks", "shop"))
    wait_for("the export", (tmp_path / "exporting").exists)
    cluster.processes["worker2"].terminate()
    cluster.processes["worker2"].wait(90)
    cluster.start("worker2", options=("--tasks", "shop"))
    texts = (
        "shop/sync is blocked",
        "shop/export (1 job). The latest run was interrupted",
        "jobs of task refund in shop failed or expired",
    )
    pages = [page_with(each) for each in texts]
    assert "blocked; last success" in cluster.cli("schedules").stdout
    assert (cluster.cli("doctor").returncode, cluster.cli("doctor", "--strict").returncode) == (0, 1)
    (tmp_path / "fixed").touch()
    for command in re.findall(r"`fencepost ([^`]+)`", " ".join(pages)):
        expected = 2 if command == "recover" else 0  # it needs a terminal
        assert cluster.cli(*shlex.split(command)).returncode == expected, command
    assert (
        cluster.cli(*shlex.split("rerun --namespace shop --task refund --state Failed --state Skipped")).returncode == 0
    )
    for each in (
        "Paused: failing work (shop/payout; run ",
        "Resolved: failing work (shop/refund",
        "Resolved: failing work (shop/sync; run ",
    ):
        page_with(each)
    assert sorted(map(int, (tmp_path / "refunds").read_text().split())) == list(range(12))


@pytest.mark.parametrize("shop", [3], indirect=True)
def test_a_killed_worker_pages_while_another_task_keeps_failing(shop, tmp_path):
    cluster, page_with = shop
    cluster.cli("disable", "shop/sync")
    cluster.apply(
        '[[notify]]\nnamespace = "*"\nname = "on-call"\non = ["condition", "failed"]\nendpoint = "shop/chat"\n'
        '[[schedule]]\nnamespace = "shop"\nname = "invoices"\nmanual = true\ncall.task = "export"'
    )
    cluster.start("worker2", options=("--tasks", "shop"))
    cluster.cli("trigger", "shop/invoices")
    wait_for("the export", (tmp_path / "exporting").exists)
    cluster.kill("worker2")
    cluster.start("worker2", options=("--tasks", "shop"))
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client, ThreadPoolExecutor() as pool:
        page, numbers = pool.submit(page_with, "1 run with an unknown outcome"), count()

        def fail_another():
            client.submit("refund", namespace="shop", id=f"r{next(numbers)}", args={"n": 0}, retry={"attempts": 1})
            return page.done()

        wait_for("the page", fail_another, 300)
    (lost,) = cluster.json("unknown")
    assert all(name in page.result() for name in ("shop/invoices", lost["run_id"], "worker2"))
    assert "(raised AssertionError)" in page_with("times for jobs of refund")
    assert "(raised AssertionError)" in page_with("jobs of task refund in shop failed")
