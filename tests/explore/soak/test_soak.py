"""An application on three voters and two workers with default timing, through restarts and kills of single processes.

SOAK_MINUTES sets the duration. SOAK_SEED repeats the jobs and the faults, but not their timing.
"""

import os
import secrets
import shutil
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import product
from pathlib import Path
from random import Random
from threading import Event

import pytest

import fencepost
from tests.support.processes import Cluster, events, running_cluster, wait_for

DURATION_S = float(os.environ.get("SOAK_MINUTES", "60")) * 60
FAULT_EVERY_S = 40
SETTLE_S = 300
JOBS_PER_S = 2
TASK_WEIGHTS = {"pay": 8, "report": 5, "sync": 5, "export": 1}
STEADY = ("node1", "worker")
"""Never restarted, so that a leak adds up."""
MAX_GROWTH = {"MiB": 200, "files": 100}
FAULTS = list(product(("worker2", "worker2", "node2", "node3"), (signal.SIGTERM, signal.SIGKILL)))

# A payment that a crash cuts off rightly needs a person, so payments have a namespace that the rule does not watch.
SCHEDULES = """
[[schedule]]
namespace = "harmless"
name = "tick"
every = "20s"
idempotent = true
command.shell = "sleep 3; echo tick >> {folder}/ticks"

[[notify]]
namespace = "harmless"
name = "page"
on = ["condition"]
command.shell = 'echo "$FENCEPOST_SUBJECT" >> {folder}/pages'
"""

pytestmark = [pytest.mark.random, pytest.mark.processes, pytest.mark.timeout(DURATION_S + 5 * SETTLE_S)]


def start(cluster, name):
    options, event = ((), "ready") if name in cluster.voters else (("--tasks", "application"), "working")
    earlier = len(events(cluster, name, event)) if name in cluster.processes else 0
    cluster.start(name, options=options)
    wait_for(f"{name} to start", lambda: len(events(cluster, name, event)) > earlier)


def submit_jobs(cluster, random, stop):
    """Submit jobs until `stop` is set, and return the names of the payments and of the harmless jobs."""
    payments, harmless = set(), set()
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
        while not stop.wait(random.expovariate(JOBS_PER_S)):
            (task,) = random.choices(list(TASK_WEIGHTS), list(TASK_WEIGHTS.values()))
            name = f"{task}-{len(payments) + len(harmless)}"
            namespace, accepted, longest_s = ("bank", payments, 1) if task == "pay" else ("harmless", harmless, 4)
            args = {"name": name, "takes_s": random.uniform(0, longest_s)}
            client.submit(task, args=args, namespace=namespace, id=name, idempotent=task != "pay", required=True)
            accepted.add(name)
    return payments, harmless


def inject_faults(cluster, random, submitting):
    """Restart one process at a time. The first fault kills a worker, so that even a short run has a crash."""
    end_s = time.monotonic() + DURATION_S
    name, fault = "worker2", signal.SIGKILL
    while time.monotonic() < end_s and not submitting.done():
        time.sleep(FAULT_EVERY_S)
        cluster.assert_running(*cluster.processes)
        print(time.strftime("%T"), name, fault.name, measure_usage(cluster))
        cluster.processes[name].send_signal(fault)
        cluster.processes[name].wait(SETTLE_S)
        start(cluster, name)
        name, fault = random.choice(FAULTS)


def measure_usage(cluster):
    usage = {}
    for name in STEADY:
        process = Path(f"/proc/{cluster.processes[name].pid}")
        resident_pages = int((process / "statm").read_text().split()[1])
        usage[name, "MiB"] = resident_pages * os.sysconf("SC_PAGE_SIZE") // 2**20
        usage[name, "files"] = len(list((process / "fd").iterdir()))
    return usage


def read_lines(path):
    return path.read_text().splitlines() if path.exists() else []


def count_jobs(cluster, namespace, *states):
    tasks = wait_for("the tasks", lambda: cluster.json("tasks", "--namespace", namespace))
    return sum(task[state]["count"] for task in tasks for state in states)


def check_harmless_work(cluster, accepted):
    """All of it is done, and nobody was paged or is about to be."""
    folder = cluster.folder
    ticks = len(read_lines(folder / "ticks"))
    wait_for("every harmless job", lambda: count_jobs(cluster, "harmless", "succeeded") == len(accepted), SETTLE_S)
    assert accepted - set(read_lines(folder / "effects")) == set()
    wait_for("the schedule to continue", lambda: len(read_lines(folder / "ticks")) > ticks + 1, SETTLE_S)
    assert [each for each in cluster.json("status")["conditions"] if each["namespace"] == "harmless"] == []
    assert read_lines(folder / "pages") == []


def check_payments(cluster, accepted):
    """None is repeated, and each is either paid or listed for a person."""
    wait_for("the last payment", lambda: count_jobs(cluster, "bank", "waiting", "running") == 0, SETTLE_S)
    effects = Counter(read_lines(cluster.folder / "effects"))
    assert [name for name in accepted if effects[name] > 1] == []
    rows = [*cluster.json("runs", "--outstanding", "--limit", "1000"), *cluster.json("unknown")]
    listed = {row["schedule"].removeprefix("job:") for row in rows}
    print(f"Left for a person: {sorted(listed)}")
    assert accepted - effects.keys() - listed == set()
    assert count_jobs(cluster, "bank", "succeeded") == len(accepted - listed)


def test_restarts_repeat_no_payment_and_harmless_work_needs_nobody(tmp_path):
    seed = int(os.environ.get("SOAK_SEED") or secrets.randbelow(1 << 32))
    print(f"SOAK_SEED={seed}")
    shutil.copy(Path(__file__).with_name("application.py"), tmp_path)
    with running_cluster(tmp_path, workers=0, made=Cluster(tmp_path, workers=2)) as cluster:
        start(cluster, "worker")
        start(cluster, "worker2")
        cluster.apply(SCHEDULES.format(folder=tmp_path))
        usage_before = measure_usage(cluster)
        stop = Event()
        with ThreadPoolExecutor(1) as pool:
            submitting = pool.submit(submit_jobs, cluster, Random(f"{seed} jobs"), stop)
            try:
                inject_faults(cluster, Random(f"{seed} faults"), submitting)
            finally:
                stop.set()
        payments, harmless = submitting.result()
        print(f"{len(payments)} payments, {len(harmless)} harmless jobs")
        check_payments(cluster, payments)
        check_harmless_work(cluster, harmless)
        cluster.assert_running(*cluster.processes)
        for (name, unit), used in measure_usage(cluster).items():
            assert used - usage_before[name, unit] <= MAX_GROWTH[unit], f"{name} has grown to {used} {unit}"
