"""A model's default values, on real processes."""

import json
from contextlib import contextmanager

import pytest

from tests.support.processes import ROOT, STABLE_OWNER, Cluster, wait_for
from tests.support.releases import run_python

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


def submit(cluster, jobs):
    program = MODEL + TASK.format(isolation="") + SUBMIT
    done = run_python(ROOT, "-c", program, cluster.dir / "operator.toml", json.dumps(jobs))
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def payments(cluster, count):
    path = cluster.folder / "payments"
    wait_for("the payments", lambda: path.exists() and path.read_text().count("\n") >= count)
    return sorted(path.read_text().splitlines())


def test_an_isolated_task_gets_the_default_of_its_submitter(tmp_path):
    with shop(tmp_path, "USD", ', isolation="process"') as cluster:
        submit(cluster, [("a", {})])
        assert payments(cluster, 1) == ["a EUR amount"]
