"""CPU time of everything that reads outstanding work, with much and with little of it, in a real checkpoint."""

import sqlite3
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from bench.scenarios.retained import START_MS, CheckpointDriver
from bench.support.figures import MS
from bench.support.processes import Failed
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.models.common import MAX_LISTED
from fencepost.models.definitions import ScheduleBody
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.apply.runs.expired import MAX_PASSED_OVER, expired_history
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.runs.run_lists import page_of_outstanding
from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.management.advice.outstanding.outstanding_items import (
    describe,
    without_polls,
)
from fencepost.runner.management.api.status.outstanding_work import MAX_ITEMS, group_forms
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.worker.protocol import Finish, TaskTarget

FEW: Final = 4 * MAX_PASSED_OVER
"""Enough to fill the retention scan's window, whose cost grows up to that bound."""
REPEATS: Final = 20
PAGE: Final = 50
SCHEDULE_ID: Final = "0190a0a0-0000-7000-8000-00000000000a"
YEAR_MS: Final = 365 * 86_400_000


def run(folder: Path, rounds: int, many: int) -> None:
    """Fill two checkpoints, and print the time of each read in both and the disk space of an outstanding run."""
    with ExitStack() as stack:
        measurements, sizes = {}, {}
        for name, runs in (("many", many), ("few", FEW)):
            db = stack.enter_context(closing(open_writer(folder / f"outstanding-{name}.db", "NORMAL", create=True)))
            # No voter empties the WAL here, and it would reach tens of gigabytes. Only reads are timed.
            db.execute("PRAGMA wal_autocheckpoint = 1000")
            db.execute("PRAGMA synchronous = OFF")
            sizes[name] = fill(db, runs)
            measurements[name] = partial(_time_reads_ms, db)
        slow, fast = (zip(*each, strict=True) for each in alternate(rounds, measurements).values())
    rows = [Comparison(f"{title}, ms", a, b, at_most(1.5), 2) for title, a, b in zip(READS, slow, fast, strict=True)]
    print_comparisons(f"{many:,} outstanding runs", f"{FEW:,}", rows)
    run_bytes, job_bytes = sizes["many"]
    print(f"\nBytes per outstanding run of a schedule: {run_bytes:,}; per outstanding job: {job_bytes:,}.")


def fill(db: sqlite3.Connection, runs: int) -> tuple[int, int]:
    """Fail `runs` required runs, half of one schedule and half jobs, and then let one occurrence succeed.

    Returns the bytes that each run of the schedule and each job added.
    """
    driver, half = CheckpointDriver(db), runs // 2
    driver.acquire_ownership()
    body = ScheduleBody(namespace="bench", name="payout", every_s=1, call=TaskTarget("payout"), required=True)
    driver.commit(Apply(driver.operation(), (), (spec_of(body, Calendars(), SCHEDULE_ID),)))
    empty_bytes = _used_bytes(db)
    for _ in range(half):
        _finish(driver, _plan_next(driver), succeeded=False)
    scheduled_bytes = _used_bytes(db)
    for n in range(half):
        job = JobBody("bench", f"payout-{n}", call=TaskTarget("payout", {"n": n}), required=True)
        spec = replace(job_spec(job, 0), schedule_id=f"0190a0a0-0001-7000-8000-{n:012x}")
        run_id = driver.commit(SubmitJob(driver.operation(), spec, 0, bounded=False)).detail["run_id"]
        _finish(driver, run_id, succeeded=False)
    sizes = (scheduled_bytes - empty_bytes) // half, (_used_bytes(db) - scheduled_bytes) // half
    _finish(driver, _plan_next(driver), succeeded=True)
    if (counts := _counts(db)) != {"bench": 2 * half}:
        raise Failed(f"{counts} are outstanding instead of {2 * half}")
    return sizes


def _plan_next(driver: CheckpointDriver) -> str:
    driver.now_ms += 1_000
    row = queries.schedule(driver.db, SCHEDULE_ID)
    assert row is not None
    plan = Materialise(SCHEDULE_ID, row.definition_revision, row.watermark_ms, driver.now_ms, (), (driver.now_ms,))
    return str(driver.commit(plan).detail["runs"][0])


def _finish(driver: CheckpointDriver, run_id: str, *, succeeded: bool) -> None:
    driver.commit(ClaimOp(run_id, 1, "w1", "a", "disk", ("default",)))
    driver.commit(driver.permit_op(run_id))
    finish = Finish(
        run_id=run_id,
        attempt=1,
        incarnation="a",
        ledger="disk",
        succeeded=succeeded,
        reason=None if succeeded else "exception",
        ended_ms=driver.now_ms,
    )
    driver.commit(ReportOp("w1", finish))


def _used_bytes(db: sqlite3.Connection) -> int:
    pages, free, size = (
        db.execute(f"PRAGMA {each}").fetchone()[0] for each in ("page_count", "freelist_count", "page_size")
    )
    return int((pages - free) * size)


def _status_items(db: sqlite3.Connection) -> object:
    return [
        describe(db, outstanding_rows.record_at(db, key), without_polls, VERSION)
        for key in outstanding_rows.oldest(db, None, MAX_ITEMS)
    ]


def _groups(db: sqlite3.Connection) -> object:
    first = outstanding_rows.WorkScan(None).next_versions(db)[:MAX_LISTED]
    return [form for namespace, work, _ in first for form in group_forms(db, namespace, work, START_MS)]


def _counts(db: sqlite3.Connection) -> dict[str, int]:
    return slices.complete(db, outstanding_rows.scan_counts(None))


def _first_page(db: sqlite3.Connection) -> object:
    return [
        describe(db, each, without_polls, VERSION)
        for each in page_of_outstanding(db, Selection(outstanding=True), None, PAGE)[0]
    ]


def _retention_scan(db: sqlite3.Connection) -> object:
    """Look for expired history a year later. Raises `Failed` unless that finds only the run that succeeded."""
    schedule, later_ms = queries.schedule(db, SCHEDULE_ID), START_MS + YEAR_MS
    assert schedule is not None
    states = [each.state for each in expired_history(db, schedule, later_ms, later_ms, 100).planned]
    if states != ["Succeeded"]:
        raise Failed(f"retention would prune {states}")
    return job_rows.maybe_expired(db, later_ms, 100)


READS: Final[Mapping[str, Callable[[sqlite3.Connection], object]]] = {
    "The oldest items in `status`": _status_items,
    "The groups of `status` and the condition monitor": _groups,
    "The metric": _counts,
    "The first page of `runs --outstanding`": _first_page,
    "A retention scan": _retention_scan,
}


def _time_reads_ms(db: sqlite3.Connection) -> list[float]:
    figures = []
    for read in READS.values():
        read(db)
        start_s = time.process_time()
        for _ in range(REPEATS):
            read(db)
        figures.append(round(MS * (time.process_time() - start_s) / REPEATS, 3))
    return figures
