"""Arguments and permanent failures on a real cluster, whose two workers run different versions of a task."""

from datetime import UTC, datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import pytest

import fencepost
from tests.support.processes import STABLE_OWNER, Cluster, wait_for

pytestmark = pytest.mark.processes

SHOP = """
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal

import fencepost


@dataclass
class Charge:
    amount: Decimal
    {field}


@fencepost.task("charge")
def charge(run, c: Charge, due: datetime | None = None):
    if not c.amount:
        raise fencepost.PermanentError("card declined")
    return run.job_id, str(c.amount), getattr(c, "currency", None)
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")
    cluster = Cluster(folder, voters=1, workers=2).set_timing(poll_s=0.5, **STABLE_OWNER)
    try:
        cluster.start("node1")
        for worker, module, field in (("worker", "shop_old", ""), ("worker2", "shop_new", "currency: str")):
            (folder / f"{module}.py").write_text(SHOP.format(field=field))
            cluster.start(worker, options=["--tasks", module])
        wait_for("both workers", lambda: len((cluster.json("status") or {}).get("workers") or ()) == 2)
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def client(cluster):
    with fencepost.Client.from_config(cluster.dir / "operator.toml") as made:
        yield made


def submit(client, job_id, amount, due=None, **fields):
    args = {"c": {"amount": Decimal(amount), **fields}, "due": due}
    return client.submit("charge", namespace="shop", id=job_id, args=args, retry={"attempts": 3, "backoff": 0})


def only_attempt(client, job):
    (attempt,) = client.get_run(job.wait(60).run_id).attempts
    return attempt


def test_each_form_runs_on_its_own_version_at_the_first_attempt(client):
    forms = [{}, {"currency": "USD"}] * 20
    jobs = [submit(client, f"Order {n}", "10.50", **fields) for n, fields in enumerate(forms)]
    for job, fields in zip(jobs, forms, strict=True):
        assert f"returned {(job.id, '10.50', fields.get('currency'))}" in only_attempt(client, job).evidence


def test_a_job_waits_while_only_workers_without_its_field_take_work(cluster, client):
    assert cluster.cli("drain", "worker2").returncode == 0
    job = submit(client, "rolled back", "9", currency="USD")
    assert only_attempt(client, submit(client, "later", "1")).state == "Succeeded"
    assert job.status().state == "Pending"
    assert cluster.cli("undrain", "worker2").returncode == 0
    assert f"returned {(job.id, '9', 'USD')}" in only_attempt(client, job).evidence


def test_only_an_unequal_resubmission_conflicts(client):
    due = datetime(2026, 7, 1, 12, tzinfo=UTC)
    assert submit(client, "again", "10.5", due).created
    assert not submit(client, "again", "10.50", due.astimezone(ZoneInfo("Asia/Tokyo"))).created
    with pytest.raises(fencepost.Conflict):
        submit(client, "again", "10.51", due)


def test_a_declined_card_is_tried_once(client):
    job = submit(client, "declined", "0")
    assert only_attempt(client, job).reason == "permanent"
    assert (job.status().state, job.status().reason) == ("Failed", "permanent")
