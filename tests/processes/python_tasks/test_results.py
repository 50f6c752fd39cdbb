"""A result on real processes: through a worker's crash before its report, and a failover."""

import runpy
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

import fencepost
from fencepost.cluster.snapshot import image
from tests.support.processes import HANG_S, ROOT, Cluster, running_cluster, wait_for

pytestmark = pytest.mark.processes
OPTIONS = ["--tasks", "tests.support.result_tasks"]


@pytest.fixture
def shop(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})
    for name in ("_tasks", "_isolated"):
        monkeypatch.setattr(f"fencepost.worker.task.{name}", {})
    return SimpleNamespace(**runpy.run_path(str(ROOT / "tests/support/result_tasks.py")))


def values_in_ledger(cluster):
    """Return how many rows have the value. Reading the live file is safe, because it is in WAL mode."""
    (path,) = cluster.dir.rglob("ledger.db")
    with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
        return sum("31337" in str(row) for row in db.execute("SELECT * FROM attempt"))


def test_a_result_survives_a_crash_before_its_report_and_a_failover(tmp_path, shop):
    with (
        running_cluster(tmp_path, workers=0, made=Cluster(tmp_path)) as cluster,
        fencepost.Client.from_config(cluster.dir / "operator.toml") as client,
    ):
        cluster.start("worker", options=OPTIONS)
        calls = {"plain": fencepost.call(shop.plain), "isolated": fencepost.call(shop.isolated)}
        jobs = client.submit_many(calls, namespace="shop")
        wait_for("both calls", lambda: all((tmp_path / f"{name}.calls").exists() for name in jobs))
        owner = cluster.wait_for_owner()
        follower = next(each for each in cluster.voters if each != owner)
        cluster.kill(owner, follower)  # so that no report can be committed
        (tmp_path / "go").touch()
        wait_for("both outcomes in the ledger", lambda: values_in_ledger(cluster) == 2)
        cluster.kill("worker")
        cluster.start(owner, follower)
        cluster.start("worker", options=OPTIONS)
        expected = [shop.SoldOut(shop.Decimal("31337.50"))] * 2
        assert [job.result(HANG_S) for job in jobs.values()] == expected
        wait_for("the ledger to drop the values", lambda: values_in_ledger(cluster) == 0)

        cluster.kill(cluster.wait_for_owner())
        assert [job.result(HANG_S) for job in client.submit_many(calls, namespace="shop").values()] == expected
        assert [len((tmp_path / f"{name}.calls").read_text().split()) for name in jobs] == [1, 1]
        assert cluster.json("job", "show", "shop/plain")["result"]["value"] == {"total": "31337.50"}
        for command in (("job", "show"), ("show",)):
            assert '{"total": "31337.50"}' in cluster.cli(*command, "shop/isolated").stdout
        backup = Path(cluster.json("backup", "--into", str(tmp_path / "backups"))["file"])
        with backup.open("rb") as file, closing(sqlite3.connect(":memory:")) as db:
            image.load(file, db)
            assert db.execute("SELECT value FROM job_results").fetchall() == [(b'{"total":"31337.50"}',)] * 2
        assert not [log for log in tmp_path.glob("*.log") if "31337.5" in log.read_text()]
