"""CPU time to find the same few one-off jobs among few and among many, in a real checkpoint without a cluster."""

import sqlite3
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from bench.scenarios.retained import START_MS, CheckpointDriver
from bench.support.figures import MS
from bench.support.processes import Failed
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.tables.runs.run_lists import page_of_history
from fencepost.runner.checkpoint.tables.runs.selection import Selection, page_of_jobs, page_of_newest_jobs
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.management.definitions.job import job_spec
from fencepost.worker.protocol import TaskTarget

FEW: Final = 20_000
MANY: Final = 200_000
MATCHES: Final = 21
REPEATS: Final = 100

_LISTS: Final[Mapping[str, Callable[..., Any]]] = {
    "runs": page_of_history,
    "jobs": page_of_jobs,
    "jobs --order newest": page_of_newest_jobs,
}
_FILTERS: Final = {
    "--task": Selection(task="payout"),
    "--state": Selection(states=("Pending",)),
    "--prefix": Selection(prefix="payout"),
    "--until": Selection(until_ms=START_MS),
    "--namespace --task --state": Selection(namespaces=["bench"], task="payout", states=("Pending",)),
}
SEARCHES: Final = {
    f"{name} {flags}": (find, selection) for name, find in _LISTS.items() for flags, selection in _FILTERS.items()
}
_AT_MS: Final = f"({START_MS + 1} + n)"
_COPIED: Final = {
    "schedules": {"schedule_id": "'copy' || n", "name": "'job:mail-' || n", "watermark_ms": _AT_MS},
    "runs": {
        "run_id": f"printf('%08x-%04x-8000-8000-%012x', {_AT_MS} >> 16, {_AT_MS} & 0xffff, n)",
        "schedule_id": "'copy' || n",
        "schedule": "'job:mail-' || n",
        "scheduled_for_ms": _AT_MS,
    },
}


def run(folder: Path, rounds: int) -> None:
    """Fill two checkpoints, and print the time of each search in both."""
    with ExitStack() as stack:
        measurements = {}
        for jobs in (MANY, FEW):
            db = stack.enter_context(closing(open_writer(folder / f"lists{jobs}.db", "NORMAL", create=True)))
            fill(db, jobs)
            measurements[jobs] = partial(_time_searches_ms, db)
        many, few = (zip(*each, strict=True) for each in alternate(rounds, measurements).values())
    rows = zip(SEARCHES, many, few, strict=True)
    print_comparisons(
        f"{MANY:,} jobs", f"{FEW:,}", [Comparison(f"`{t}`, ms", a, b, at_most(1.5), 2) for t, a, b in rows]
    )


def fill(db: sqlite3.Connection, jobs: int) -> None:
    """Store `MATCHES` Pending payouts, which are last in every order, and `jobs` copies of a job that succeeded."""
    driver = CheckpointDriver(db)
    driver.initialize()

    def submit(name: str, task: str) -> str:
        spec = replace(job_spec(JobBody("bench", name, call=TaskTarget(task)), 0), schedule_id=name)
        return str(driver.commit(SubmitJob(driver.operation(), spec, 0, bounded=False)).detail["run_id"])

    for n in range(MATCHES):
        submit(f"payout-{n}", "payout")
    driver.now_ms += 1
    driver.admit(submit("mail", "mail"))
    for table, changed in _COPIED.items():
        columns = ", ".join(changed.get(row[1], row[1]) for row in db.execute(f"PRAGMA table_info({table})"))
        db.execute(
            "WITH RECURSIVE copies(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copies WHERE n < ?)"  # noqa: S608 -- our names
            f" INSERT INTO {table} SELECT {columns} FROM {table} CROSS JOIN copies WHERE schedule_id = 'mail'",
            (jobs,),
        )
    db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()


def search(db: sqlite3.Connection, title: str) -> None:
    """Follow one of `SEARCHES` to its last page. Raises `Failed` unless it finds `MATCHES` rows."""
    find, selection = SEARCHES[title]
    _, rows, cursor = complete(db, find(db, selection, None, 50))
    while cursor is not None:
        _, more, cursor = complete(db, find(db, selection, cursor, 50))
        rows += more
    if len(rows) != MATCHES:
        raise Failed(f"`{title}` found {len(rows)} rows instead of {MATCHES}")


def _time_searches_ms(db: sqlite3.Connection) -> list[float]:
    figures = []
    for title in SEARCHES:
        search(db, title)
        start_s = time.process_time()
        for _ in range(REPEATS):
            search(db, title)
        figures.append(round(MS * (time.process_time() - start_s) / REPEATS, 3))
    return figures
