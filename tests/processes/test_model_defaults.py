"""A model's default values, with the real clients of earlier releases."""

import json
from contextlib import contextmanager

import pytest

from tests.support.processes import ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.releases import release_build, run_python

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

MODEL = """
import fencepost, pydantic

class Pay(pydantic.BaseModel):
    amount: int
    currency: str = "EUR"
    note: str | None = None
"""
TASK = """
@fencepost.task("pay"{isolation})
def pay(run: fencepost.Run, p: Pay):
    with open("payments", "a") as file:
        print(run.job_id or "scheduled", p.currency, *sorted(p.model_fields_set), file=file)
"""
SUBMIT = """
import json, sys

def submit(job_id, **fields):
    try:
        return client.submit("pay", namespace="shop", id=job_id, args={"p": Pay(amount=5, **fields)}).created
    except fencepost.Conflict as conflict:
        return str(conflict)

client = fencepost.Client.from_config(sys.argv[1])
print(json.dumps([submit(job_id, **fields) for job_id, fields in json.loads(sys.argv[2])]))
"""
RELEASES = ("0.3.0", "0.4.0", "current")


def build(release):
    return ROOT if release == "current" else release_build(release)


@contextmanager
def shop(folder, currency="EUR", isolation=""):
    (folder / "shop.py").write_text(MODEL.replace("EUR", currency) + TASK.format(isolation=isolation))
    cluster = Cluster(folder, voters=1)
    try:
        cluster.set_timing(poll_s=0.5, **STABLE_OWNER).start("node1")
        cluster.start("worker", options=["--tasks", "shop"])
        wait_for("the worker", lambda: (cluster.json("status") or {}).get("workers"))
        yield cluster
    finally:
        cluster.stop()


def submit(cluster, release, jobs, *, imported=False):
    program = MODEL + (TASK.format(isolation="") if imported else "") + SUBMIT
    done = run_python(build(release), "-c", program, cluster.dir / "operator.toml", json.dumps(jobs))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def payments(cluster, count):
    path = cluster.folder / "payments"
    wait_for("the payments", lambda: path.exists() and path.read_text().count("\n") >= count)
    return sorted(path.read_text().splitlines())


def test_every_client_recognizes_the_jobs_of_every_other(tmp_path):
    with shop(tmp_path) as cluster:
        for release in RELEASES:
            assert submit(cluster, release, [(release, {})]) == [True]
        for release in RELEASES:
            answers = submit(cluster, release, [(each, f) for f in ({}, {"currency": "GBP"}) for each in RELEASES])
            assert answers[:3] == [False] * 3, release
            assert all("may be the same work" in each and "another id" not in each for each in answers[3:])
        assert payments(cluster, 3) == ["0.3.0 EUR amount currency note", "0.4.0 EUR amount", "current EUR amount"]


def test_an_isolated_task_gets_the_default_of_its_submitter(tmp_path):
    with shop(tmp_path, "USD", ', isolation="process"') as cluster:
        submit(cluster, "current", [("a", {})], imported=True)
        assert payments(cluster, 1) == ["a EUR amount"]
