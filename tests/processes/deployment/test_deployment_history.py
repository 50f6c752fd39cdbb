"""Twenty deployments with the manual's commands, under running work, judged by the lines that the tasks write."""

import shutil
from collections import Counter
from typing import NamedTuple

import pytest

import fencepost
from tests.support.processes import HANG_S, wait_for
from tests.support.production import CLIENT, PAGE, WORKER, Application, cluster_with_api, commands

pytestmark = [pytest.mark.processes, pytest.mark.timeout(600)]

TASKS = """
import os, time
import fencepost

NAMESPACE = os.environ["SHOP_NAMESPACE"]

def declare(name, job, version=1, **settings):
    call = fencepost.call(work, job=job, namespace=NAMESPACE, version=version)
    fencepost.schedule(f"{NAMESPACE}/{name}", call, every="1s", **settings)

@fencepost.task(TASK_NAMES)
def work(run, job: str, namespace: str = "shop", version: int = 1):
    with open("effects", "a") as file:
        print(NAMESPACE, namespace, job, int(run.instant.timestamp()), version, file=file)
    while job == "payout" and not os.path.exists("bank-answers"):
        time.sleep(0.1)
"""
ALERTS = """
[[notify]]
namespace = "shop"
name = "on-call"
on = ["failed", "unknown"]
command.argv = ["true"]

[[notify]]
namespace = "*"
run_in = "shop"
name = "cluster"
on = ["condition"]
command.argv = ["true"]
"""

# A release maps each schedule's name to the arguments of `declare`. A job keeps its name through every rename.
V1 = {"tick": {"job": "tick"}, "payout": {"job": "payout"}}
ADDED = {"purge": {"job": "purge"}, "welcome": {"job": "welcome", "max_runs": 1}}
V2 = V1 | ADDED
V3 = {new: V1[old] | {"renamed_from": old} for old, new in (("tick", "beat"), ("payout", "daily-payout"))} | ADDED
V4 = {f"new-{name}": settings | {"version": 2, "renamed_from": name} for name, settings in V3.items()}
BILLING_1 = {"invoice": {"job": "invoice"}}
BILLING_2 = {"bill": {"job": "invoice", "version": 2, "renamed_from": "invoice"}}
STAGING = "shop-staging"


class Effect(NamedTuple):
    worker_namespace: str
    namespace: str
    job: str
    instant: str
    version: str


class History:
    """Deploys releases, and checks the cluster's definitions after each.

    Attributes:
        releases: the current release of each namespace and service.
        paused: the production jobs that an operator has paused.
    """

    def __init__(self, cluster, folder):
        self.cluster, self.app, self._folder = cluster, Application(cluster, folder), folder
        self.secrets = {each: self.app.issue(each) for each in ("shop", STAGING)}
        self.releases, self.paused, self.deployments, self._workers = {}, set(), 0, {}

    def name_task(self, *names):
        self.app.write({"work.py": TASKS.replace("TASK_NAMES", f"{names[0]!r}, aliases={names[1:]!r}")})

    def restart_worker(self, namespace):
        if old := self._workers.get(namespace):
            old.terminate()
            assert old.wait(HANG_S) == 0
        variables = {WORKER: self.secrets[namespace][WORKER], "SHOP_NAMESPACE": namespace}
        line = commands(PAGE, "2. Run a worker")[0].replace("jobs", "work")
        self._workers[namespace] = self.app.start_worker(line, **variables)

    def deploy(self, release, service="shop", namespace="shop"):
        self.deployments += 1
        module = f"jobs_of_{service}"
        shutil.rmtree(self._folder / "__pycache__", ignore_errors=True)  # an edit within a second could go unnoticed
        lines = ["from work import declare", *(f"declare({name!r}, **{each!r})" for name, each in release.items())]
        self.app.write({f"{module}.py": "\n".join(lines)})
        line = commands(PAGE, "3. Apply the schedules at each release")[0]
        line = line.replace("jobs", module) + ("" if release else f" --namespace {namespace}")
        # Billing deploys with the operator's credential, which could delete anything.
        operator = {"FENCEPOST_CONFIG": str(self.cluster.dir / "operator.toml")}
        credential = operator if service == "billing" else {CLIENT: self.secrets[namespace][CLIENT]}
        self.app.run(line, SHOP_NAMESPACE=namespace, **credential)
        self.releases[namespace, service] = release
        self._check_definitions()

    def _check_definitions(self):
        expected = {("shop", "customer-7"): True} | {
            (namespace, name): namespace == STAGING or each["job"] not in self.paused
            for (namespace, _), release in self.releases.items()
            for name, each in release.items()
        }
        assert {(row["namespace"], row["name"]): row["enabled"] for row in self.cluster.json("schedules")} == expected
        assert {row["name"] for row in self.cluster.json("notify", "list")} == {"on-call", "cluster"}

    def pause(self, name):
        """Pause a schedule, and return how often it has run once its last run has finished."""
        assert self.cluster.cli("disable", f"shop/{name}").returncode == 0
        self.paused.add(name)
        runs = ("--schedule", f"shop/{name}")
        wait_for(
            "its last run", lambda: all(row["state"] in {"Succeeded", "Skipped"} for row in self.cluster.runs(*runs))
        )
        return self.count(name)

    def effects(self):
        return [Effect(*line.split()) for line in self.app.lines("effects")]

    def count(self, job, namespace="shop"):
        return sum((each.namespace, each.job) == (namespace, job) for each in self.effects())

    def wait_for_runs(self, *jobs, namespace="shop"):
        """Wait for two more runs of each job, because the first may have been planned before the last deployment."""
        before = {job: self.count(job, namespace) for job in jobs}
        wait_for(f"{jobs}", lambda: all(self.count(job, namespace) >= count + 2 for job, count in before.items()))


@pytest.fixture
def history(tmp_path):
    """Production and staging workers, notification rules from a file, and a schedule that was made at run time."""
    with cluster_with_api(tmp_path) as cluster:
        history = History(cluster, tmp_path / "app")
        try:
            history.name_task("shop.work")
            for namespace in history.secrets:
                history.restart_worker(namespace)
            cluster.apply(ALERTS)
            with fencepost.Client.from_config(cluster.dir / "operator.toml") as client:
                client.put_schedule("shop/customer-7", task="shop.work", args={"job": "customer"}, every="1s")
            yield history
        finally:
            history.app.close()


def test_twenty_deployments_repeat_no_effect_and_lose_no_safeguard(history):
    history.deploy(V1, namespace=STAGING)
    history.deploy(V1)
    history.deploy(BILLING_1, "billing")
    history.deploy(V2)
    wait_for("the first runs", lambda: all(map(history.count, ("payout", "purge", "welcome", "invoice"))))
    purges = history.pause("purge")

    # The first payout runs throughout these rollbacks and renames.
    history.deploy(V1)
    history.deploy(V2)
    history.deploy(V3, namespace=STAGING)
    history.deploy(V3)
    history.wait_for_runs("tick")
    history.deploy(BILLING_2, "billing")
    history.deploy(V4)
    history.wait_for_runs("tick", "invoice")
    history.deploy(V4)
    history.deploy(V1)
    history.deploy(BILLING_1, "billing")
    history.deploy(V4)
    history.wait_for_runs("tick", namespace=STAGING)
    assert (history.count("payout"), history.count("payout", STAGING)) == (1, 1)
    history.app.write({"bank-answers": ""})

    # The task is renamed, in a release step that precedes the new worker.
    history.name_task("shop.perform", "shop.work")
    history.deploy(V4)
    history.restart_worker("shop")
    history.deploy({}, "billing")
    history.deploy({}, namespace=STAGING)
    # With the task's new name, these are no targets that the schedules ever had, so the rollback has to name them.
    history.deploy({name: V2[name] | {"renamed_from": current} for name, current in zip(V2, V4, strict=True)})
    history.deploy(BILLING_2, "billing")
    history.deploy(V4)
    history.wait_for_runs("tick", "payout", "invoice", "customer")

    effects = history.effects()
    occurrences = Counter((each.namespace, each.job, each.instant) for each in effects)
    assert (history.deployments, [each for each, count in occurrences.items() if count > 1]) == (20, [])
    assert (history.count("purge"), history.count("welcome")) == (purges, 1)
    assert {(each.worker_namespace, each.namespace) for each in effects} == {("shop", "shop"), (STAGING, STAGING)}
    versions = {each.job: each.version for each in effects if each.namespace == "shop"}
    assert [versions[job] for job in ("tick", "payout", "invoice")] == ["2"] * 3
