"""A model's default values, with the real clients, workers and voters of earlier releases."""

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
DECLARATION = 'fencepost.schedule("shop/pay", fencepost.call(pay, Pay(amount=5)), every="1s", max_runs=1)'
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
def shop(folder, voter, worker, currency="EUR", isolation=""):
    (folder / "shop.py").write_text(MODEL.replace("EUR", currency) + TASK.format(isolation=isolation))
    cluster = Cluster(folder, voters=1, init_with=None if voter == worker else build("0.4.0"))
    try:
        cluster.set_timing(poll_s=0.5, **STABLE_OWNER).start("node1", program=build(voter))
        cluster.start("worker", program=build(worker), options=["--tasks", "shop"])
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
    with shop(tmp_path, "current", "current") as cluster:
        for release in RELEASES:
            assert submit(cluster, release, [(release, {})]) == [True]
        for release in RELEASES:
            answers = submit(cluster, release, [(each, f) for f in ({}, {"currency": "GBP"}) for each in RELEASES])
            assert answers[:3] == [False] * 3, release
            assert all("may be the same work" in each and "another id" not in each for each in answers[3:])
        assert payments(cluster, 3) == ["0.3.0 EUR amount currency note", "0.4.0 EUR amount", "current EUR amount"]


def test_an_isolated_task_gets_the_default_of_its_submitter(tmp_path):
    with shop(tmp_path, "current", "current", "USD", ', isolation="process"') as cluster:
        submit(cluster, "current", [("a", {})], imported=True)
        assert payments(cluster, 1) == ["a EUR amount"]


@pytest.mark.parametrize(
    ("voter", "worker"),
    [("current", "0.4.0"), ("0.4.0", "current"), pytest.param("current", "0.3.0", marks=pytest.mark.extended)],
)
def test_an_older_worker_or_voter_runs_what_a_new_client_sends(tmp_path, voter, worker):
    with shop(tmp_path, voter, worker) as cluster:
        assert submit(cluster, "current", [("imported", {}), ("imported", {})], imported=True) == [True, False]
        *answers, conflict = submit(cluster, "current", [("named", {}), ("imported", {}), ("named", {"note": "x"})])
        assert (answers, "another id" in conflict) == ([True, False], False)
        (tmp_path / "declared.py").write_text(MODEL + TASK.format(isolation="") + DECLARATION)
        for options, code in ((["--dry-run"], 10), ([], 0), (["--dry-run"], 0)):
            done = cluster.call("apply", "--tasks", "declared", *options)
            assert done.returncode == code, done.stderr
        assert payments(cluster, 3) == ["imported EUR amount", "named EUR amount currency note", "scheduled EUR amount"]
