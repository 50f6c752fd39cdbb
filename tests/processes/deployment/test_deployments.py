"""Deployments on real workers: attempts that never entered the function use no retry, and the work runs once."""

from contextlib import contextmanager
from itertools import cycle

import pytest

import fencepost
from tests.support.processes import STABLE_OWNER, Cluster, wait_for

pytestmark = pytest.mark.processes

SHOP = """
import os
from contextlib import nullcontext
from dataclasses import dataclass

import fencepost


@dataclass
class Charge:
    order: str
    currency: str = "USD"

    def __post_init__(self):  # no signature shows this to the owner
        if self.currency not in ("USD", "{currency}"):
            raise ValueError("unknown currency")


def charge(run, charge: Charge):
    with open("charged", "a") as file:
        print(charge.order, __name__, file=file)


@fencepost.around_task
def database(run):
    if os.path.exists("database-down"):
        raise ConnectionError("the database is down")
    return nullcontext()


fencepost.task("charge")(charge)
fencepost.task("isolated", isolation="process")(charge)
"""
CURRENCIES = {"shop_old": "HRK", "shop_new": "EUR"}


@contextmanager
def deployment(folder):
    """Run a worker for each version of the shop."""
    cluster = Cluster(folder, voters=1, workers=2).set_timing(poll_s=0.5, **STABLE_OWNER)
    for module, currency in CURRENCIES.items():
        (folder / f"{module}.py").write_text(SHOP.format(currency=currency))
    try:
        cluster.start("node1")
        cluster.start("worker", options=["--tasks", "shop_new"])
        cluster.start("worker2", options=["--tasks", "shop_old"])
        wait_for("both workers", lambda: len((cluster.json("status") or {}).get("workers") or ()) == 2)
        with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
            yield cluster, client
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    with deployment(tmp_path_factory.mktemp("shop")) as running:
        yield running


def submit(client, task, order, **fields):
    return client.submit(task, namespace="shop", id=order, args={"charge": {"order": order, **fields}})


def attempts(cluster, job):
    return cluster.json("show", job.status().run_id)["attempts"]


def reasons(cluster, job):
    return [each["reason"] for each in attempts(cluster, job)]


def charged(cluster, prefix):
    path = cluster.folder / "charged"
    return sorted(line for line in (path.read_text().splitlines() if path.exists() else ()) if line.startswith(prefix))


@pytest.mark.parametrize("task", ["charge", "isolated"])
def test_arguments_reach_the_version_that_accepts_them(shop, task):
    """Submits jobs for both versions in turn, until one has first gone to the worker that rejects it."""
    (cluster, client), expected = shop, []
    for n, module in zip(range(20), cycle(CURRENCIES)):
        job = submit(client, task, f"{task}-{n}", currency=CURRENCIES[module])
        assert job.wait(60).state == "Succeeded"
        expected.append(f"{task}-{n} {module}")
        if reasons(cluster, job) != [None]:
            break
    assert reasons(cluster, job) == ["not_started", None]
    assert charged(cluster, f"{task}-") == sorted(expected)


def test_arguments_that_both_versions_reject_fail_as_refused(shop):
    cluster, client = shop
    job = submit(client, "charge", "invalid", currency="XXX")
    assert (job.wait(60).state, job.status().reason) == ("Failed", "refused")
    assert reasons(cluster, job) == ["not_started", "refused"]
    assert {each["worker"] for each in attempts(cluster, job)} == {"worker1", "worker2"}


def test_a_schedule_waits_out_a_failing_hook(shop):
    cluster, _ = shop
    (cluster.folder / "database-down").touch()
    call = 'call = { task = "charge", args = { charge = { order = "hook" } } }'
    cluster.apply(f'[[schedule]]\nnamespace = "shop"\nname = "hook"\nevery = "365d"\n{call}')
    assert cluster.cli("trigger", "shop/hook").returncode == 0
    run_id = cluster.runs("--schedule", "shop/hook")[0]["run_id"]
    wait_for("a failure", lambda: any(each["reason"] for each in cluster.json("show", run_id)["attempts"]))
    (cluster.folder / "database-down").unlink()
    wait_for("its success", lambda: cluster.json("show", run_id)["state"] == "Succeeded")
    first = cluster.json("show", run_id)["attempts"][0]
    assert (first["reason"], "the database is down" in first["tail"]) == ("not_started", True)
    assert len(charged(cluster, "hook")) == 1


@contextmanager
def missing_dependency(cluster):
    """Update the code on disk, and install its new dependency on exit."""
    for module in CURRENCIES:
        path = cluster.folder / f"{module}.py"
        path.write_text("import newdependency\n" + path.read_text())
    try:
        yield
    finally:
        (cluster.folder / "newdependency.py").touch()


def test_a_lasting_import_error_is_reported_and_the_job_runs_once_it_is_fixed(shop):
    cluster, client = shop
    with missing_dependency(cluster):
        job = submit(client, "isolated", "import")
        (group,) = wait_for("the report", lambda: cluster.json("status")["stranded"])
        assert (group["cause"], group["subject"], group["runs"]) == ("not_started", "isolated", 1)
        assert "No module named 'newdependency'" in attempts(cluster, job)[0]["tail"]
    assert job.wait(60).state == "Succeeded"
    assert len(charged(cluster, "import")) == 1


def test_a_renamed_task_and_a_foreign_user_are_reported_before_they_are_due(shop, caplog):
    cluster, client = shop
    command = 'command = { argv = ["true"], user = "backup" }'
    (cluster.folder / "dump.toml").write_text(
        f'[[schedule]]\nnamespace = "ops"\nname = "dump"\nevery = "365d"\n{command}'
    )
    applied = cluster.cli("apply", "-f", str(cluster.folder / "dump.toml"))
    assert "no connected worker allows the user backup" in applied.stdout + applied.stderr
    jobs = [client.submit("renamed", namespace="mail", id=str(n), delay=86_400) for n in range(3)]
    assert {job.warnings for job in jobs} == {
        ("no connected worker has the task renamed; the job waits for a compatible worker",)
    }
    assert caplog.text.count("has the task renamed") == 1
    doctor = cluster.cli("doctor", "--config", str(cluster.dir / "operator.toml"))
    assert doctor.returncode == 1
    for output in (cluster.cli("status").stdout, doctor.stdout):
        assert "3 scheduled jobs in mail" in " ".join(output.split())
        assert "1 schedule in ops (ops/dump) cannot start" in " ".join(output.split())
    for job in jobs:
        job.cancel()
    assert cluster.cli("delete", "ops/dump").returncode == 0
