"""Measures the disk space of a retained run and job, and compares it with the sizing table. Prints it with `-s`."""

import asyncio
import re
import sqlite3
import uuid
from contextlib import closing

import pytest

import fencepost
from tests.support.processes import ROOT, Cluster, running_cluster, wait_for

pytestmark = [pytest.mark.processes, pytest.mark.exhaustive, pytest.mark.timeout(600)]

COUNT = 2_000
TASKS = """
from fencepost import Run, task


@task("shop.charge")
async def charge(run: Run, order: str = "", note: str = "") -> None:
    pass
"""


def used_bytes(path):
    with closing(sqlite3.connect(path)) as db:
        return db.execute(
            "SELECT (page_count - freelist_count) * page_size"
            " FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
        ).fetchone()[0]


async def submit_jobs(cluster):
    async with fencepost.AsyncClient.from_config(cluster.dir / "operator.toml") as client:

        async def submit(count):
            for _ in range(count):
                order = str(uuid.uuid4())
                await client.submit("shop.charge", namespace="shop", id=order, args={"order": order, "note": "x" * 50})

        await asyncio.gather(*(submit(COUNT // 20) for _ in range(20)))


def apply_schedules(cluster):
    schedule = '[[schedule]]\nnamespace = "shop"\nname = "close-books-{}"\nevery = "1s"\n[schedule.call]\ntask = "shop.charge"\n'
    cluster.apply("".join(map(schedule.format, range(50))))


@pytest.mark.parametrize("kind", ["Scheduled run", "One-off job"])
def test_the_sizing_table_has_the_measured_sizes(tmp_path, kind):
    cluster = Cluster(tmp_path, voters=1)
    config = cluster.dir / "node1.toml"
    config.write_text(config.read_text().replace('role = "operator"', 'role = "operator"\nrate_limit = 100000'))
    (tmp_path / "shop_tasks.py").write_text(TASKS)
    with running_cluster(tmp_path, workers=0, made=cluster):
        cluster.start("worker", options=["--tasks", "shop_tasks"])
        apply_schedules(cluster) if kind == "Scheduled run" else asyncio.run(submit_jobs(cluster))
        wait_for("the runs", lambda: cluster.json("status")["runs"].get("Succeeded", 0) >= COUNT, 400)
    checkpoint = cluster.dir / "data" / "node1" / "checkpoint.db"
    with closing(sqlite3.connect(checkpoint)) as db:
        (runs,) = db.execute("SELECT COUNT(*) FROM runs").fetchone()
        (empty,) = db.execute("SELECT COUNT(*) * 4096 FROM sqlite_schema WHERE rootpage > 0").fetchone()
    measured = (used_bytes(checkpoint) - empty) / runs
    print(f"{kind}: {measured:.0f} bytes on each voter")  # noqa: T201 - the result
    documented = re.search(rf"\| {kind}[^|]*\| ([\d.]+) KB", (ROOT / "docs/operate/disk-space.md").read_text())
    assert measured == pytest.approx(float(documented[1]) * 1_000, rel=0.15)
