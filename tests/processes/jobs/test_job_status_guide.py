"""The code of docs/jobs/job-status.md closes an application's rows after a failure, a cancellation and a kill."""

import sqlite3
from contextlib import closing

import pytest

import fencepost
from tests.support.attestations import is_attested
from tests.support.processes import ENVIRON, HANG_S, Cluster, wait_for
from tests.support.production import example

pytestmark = [pytest.mark.processes, pytest.mark.timeout(300)]

PAGE = "jobs/job-status.md"
SHOP = {
    "jobs": example("jobs/one-server.md", "shop/jobs.py"),
    "reconcile": example(PAGE, "shop/reconcile.py"),
    "imports": example(PAGE, "shop/imports.py"),
    "database": """
import sqlite3
from contextlib import closing

def execute(statement, values=()):
    with closing(sqlite3.connect("shop.db", timeout=60)) as db, db:
        return db.execute(statement, values).fetchall()
""",
    "files": """
import time
from pathlib import Path

def import_file(path):
    Path(path).touch()
    time.sleep(0.1)
""",
}
TASKS = ["--tasks", "shop.reconcile", "--tasks", "shop.imports"]


class Shop:
    def __init__(self, cluster, client, db):
        self.cluster, self.client, self.db = cluster, client, db
        db.execute("CREATE TABLE imports (job_id, state DEFAULT 'in_progress', stopped_by)")

    def add_row(self, job_id):
        self.db.execute("INSERT INTO imports (job_id) VALUES (?)", (job_id,))

    def submit(self, job_id, paths, **options):
        self.add_row(job_id)
        return self.client.submit("shop.import", namespace="shop", id=job_id, args={"paths": paths}, **options)

    def start_long_import(self, job_id):
        job = self.submit(job_id, [job_id] * 3_000)
        wait_for("its first file", (self.cluster.folder / job_id).exists)
        return job

    def attest(self, run_id):
        (attempt,) = self.cluster.json("show", run_id)["attempts"]
        flags = ("--attester", "Rita", "--statement", "it was killed", "--evidence", "no process is left")
        revision = ("--row-revision", str(attempt["row_revision"]))
        return is_attested(self.cluster.cli("attest", run_id, "1", *revision, *flags, config="recovery.toml"))

    def reconcile(self, job_id):
        job = self.client.submit("shop.reconcile", namespace="shop", id=job_id, retry={"attempts": 5})
        assert job.wait(HANG_S).state == "Succeeded"
        return dict(self.db.execute("SELECT job_id, state FROM imports"))


@pytest.fixture
def shop(tmp_path, monkeypatch):
    cluster = Cluster(tmp_path, voters=1)
    monkeypatch.setitem(ENVIRON, "FENCEPOST_CONFIG", str(cluster.dir / "operator.toml"))
    (tmp_path / "shop").mkdir()
    for name, text in SHOP.items():
        (tmp_path / "shop" / f"{name}.py").write_text(text)
    try:
        cluster.start_voters()
        cluster.start("worker", options=TASKS)
        with (
            fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
            closing(sqlite3.connect(tmp_path / "shop.db", timeout=60, isolation_level=None)) as db,
        ):
            yield Shop(cluster, client, db)
    finally:
        cluster.stop()


def test_rows_follow_their_jobs_and_doubt_stays_unknown(shop):
    shop.add_row("missing")
    shop.submit("good", ["good"]).wait(HANG_S)
    shop.submit("bad", ["no/such/folder"]).wait(HANG_S)
    shop.submit("unstarted", [], delay=3_600).cancel()
    cancelled, killed = shop.start_long_import("cancelled"), shop.start_long_import("killed")
    cancelled.cancel()
    cancelled.wait(HANG_S)
    others = {"missing": "unknown", "good": "done", "bad": "stopped", "unstarted": "stopped", "cancelled": "stopped"}
    assert shop.reconcile("running") == others | {"killed": "in_progress"}
    assert dict(shop.db.execute("SELECT job_id, stopped_by FROM imports"))["cancelled"] == "cancellation"

    shop.cluster.kill("worker")
    shop.cluster.start("worker", options=TASKS)
    wait_for("the lost job", lambda: killed.status().state == "Unknown")
    assert shop.reconcile("lost") == others | {"killed": "unknown"}

    run_id = killed.status().run_id
    wait_for("the attestation", lambda: shop.attest(run_id))
    assert shop.reconcile("attested") == others | {"killed": "unknown"}
    shop.client.resolve(run_id, "done", because="imported the rest by hand")
    assert shop.reconcile("resolved") == others | {"killed": "done"}


def test_a_stopped_row_follows_a_later_resolution_or_rerun(shop):
    by_hand, rerun = (shop.submit(job_id, ["new/file"] * 3_000).wait(HANG_S) for job_id in ("by-hand", "rerun"))
    assert shop.reconcile("failed") == {"by-hand": "stopped", "rerun": "stopped"}

    shop.db.execute("INSERT INTO imports (job_id, state) VALUES ('deleted', 'stopped')")
    shop.client.resolve(by_hand.run_id, "done", because="imported it by hand")
    (shop.cluster.folder / "new").mkdir()
    shop.client.rerun(rerun.run_id)
    assert shop.reconcile("decided") == {"by-hand": "done", "rerun": "in_progress", "deleted": "archived"}
    shop.client.job("rerun", namespace="shop").cancel()
