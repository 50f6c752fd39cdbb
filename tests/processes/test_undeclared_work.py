"""Work that declares nothing pays once when it is cut off or rerun in bulk, judged by the file that it writes."""

from collections import Counter

import pytest

from fencepost import Client
from tests.support.processes import HANG_S, STABLE_OWNER, Cluster, wait_for
from tests.support.releases import release_build

pytestmark = [pytest.mark.host, pytest.mark.gate, pytest.mark.processes, pytest.mark.timeout(600)]

TASKS = """
import asyncio, time
import fencepost

def pay(name):
    with open("paid", "a") as paid:
        print(name, file=paid)

@fencepost.task("hangs")
async def hangs(name: str):
    pay(name)
    await asyncio.sleep(600)

@fencepost.task("isolated", isolation="process")
@fencepost.task("batch")
def batch(run, name: str):
    pay(name)
    while True:
        run.raise_if_cancelled()
        time.sleep(0.05)

@fencepost.task("asks")
def asks(run, name: str):
    pay(name)
    while not run.cancelled:
        time.sleep(0.05)
    raise fencepost.RetryLater(after=0)

@fencepost.task("loses-reply")
def loses_reply(name: str):
    pay(name)
    raise ConnectionError
"""
SCHEDULE = """
[[schedule]]
namespace = "shop"
name = "{name}"
manual = true
retry = {{ attempts = 3, backoff = "100ms" }}
command = {{ shell = "echo {name} >> {folder}/paid; {then}", timeout = "{timeout}" }}
"""
COMMANDS = {
    "times-out": ("sleep 600", "2s"),
    "killed": ("kill -9 $$", "10m"),
    "exits-137": ("exit 137", "10m"),
    "exits-1": ("exit 1", "10m"),
}
RETRY = {"attempts": 3, "backoff": "100ms"}
JOBS = {
    "timeout": ("hangs", {"run_timeout": 1, "retry": RETRY}),
    "harmless": ("hangs", {"run_timeout": 1, "retry": RETRY, "idempotent": True}),
    "isolated": ("isolated", {"run_timeout": 10, "retry": RETRY}),
    "batch": ("batch", {"run_timeout": 1, "retry": RETRY}),
    "batch-under-false": ("batch", {"run_timeout": 1, "retry": RETRY, "idempotent": False}),
    "asks": ("asks", {"run_timeout": 1, "retry": RETRY}),
    "bare": ("loses-reply", {}),
    "listed": ("loses-reply", {"idempotent": False, "retry_on": Exception}),
}
RETRIED = ("harmless", "asks", "exits-1")


@pytest.mark.parametrize("worker_release", [None, "0.11.0"])
def test_neither_a_cut_off_nor_a_bulk_rerun_pays_again(tmp_path, worker_release):
    (tmp_path / "payments.py").write_text(TASKS)
    program = {"program": release_build(worker_release)} if worker_release else {}
    cluster = Cluster(tmp_path, voters=1).set_timing(**STABLE_OWNER)

    def paid():
        return Counter((tmp_path / "paid").read_text().split())

    def wait_until_finished():
        def have_finished():
            states = [each["state"] for each in cluster.runs() or ()]
            return len(states) == len(JOBS) + len(COMMANDS) and set(states) <= {"Failed", "Quiesced"}

        wait_for("all runs to finish", have_finished)

    try:
        cluster.start_voters()
        cluster.start("worker", options=["--tasks", "payments"], **program)
        cluster.apply(
            "".join(
                SCHEDULE.format(name=name, folder=tmp_path, then=then, timeout=timeout)
                for name, (then, timeout) in COMMANDS.items()
            )
        )
        with Client.from_config(cluster.dir / "operator.toml") as client:
            for name in COMMANDS:
                client.trigger(f"shop/{name}")
            for name, (task, settings) in JOBS.items():
                client.submit(task, namespace="shop", id=name, args={"name": name}, **settings)
        wait_until_finished()
        expected = dict.fromkeys((*JOBS, *COMMANDS), 1) | dict.fromkeys(RETRIED, 3)
        assert paid() == expected
        interrupted = [each for each in cluster.runs() if each["reason"] == "interrupted"]
        assert len(interrupted) == len(expected) - len((*RETRIED, "bare", "listed"))

        rerun = ("rerun", "--namespace", "shop", "--task", "loses-reply")
        refused = cluster.cli(*rerun)
        assert "--may-have-run" in refused.stdout + refused.stderr
        wait_until_finished()
        assert paid() == expected

        assert cluster.cli(*rerun, "--may-have-run", retry_for_s=HANG_S).returncode == 0
        wait_until_finished()
        assert paid() == expected | {"bare": 2, "listed": 2}
    finally:
        cluster.stop()
