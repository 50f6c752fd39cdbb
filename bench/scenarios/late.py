"""CPU time of the search for late work, with much and with little of it, in a real checkpoint."""

import sqlite3
import time
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from bench.scenarios.retained import CheckpointDriver
from bench.support.figures import MS
from bench.support.processes import Failed
from bench.support.rounds import Comparison, alternate, at_most, print_comparisons
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.models.definitions import ScheduleBody
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.jobs.job_deadlines import MAX_COUNTED
from fencepost.runner.management.api.outstanding import late_search
from fencepost.runner.management.api.outstanding.late_in_freeze import FreezeDeadlines
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.schedule_spec import EndpointSpec
from fencepost.worker.protocol import Endpoint, TaskTarget, WebhookTarget

FEW: Final = 2 * MAX_COUNTED
"""Enough to reach the limit of counting, up to which the cost grows."""
REPEATS: Final = 20
SCHEDULE_ID: Final = "0190a0a0-0000-7000-8000-00000000000a"
LATER_MS: Final = 2 * 86_400_000


def run(folder: Path, rounds: int, many: int) -> None:
    """Fill two checkpoints, and print the time of a search in both."""
    with ExitStack() as stack:
        measurements = {}
        for name, runs in (("many", many), ("few", FEW)):
            db = stack.enter_context(closing(open_writer(folder / f"late-{name}.db", "NORMAL", create=True)))
            # No voter empties the WAL here. Only reads are timed.
            db.execute("PRAGMA wal_autocheckpoint = 1000")
            db.execute("PRAGMA synchronous = OFF")
            measurements[name] = partial(_time_search_ms, db, fill(db, runs) + LATER_MS)
        slow, fast = alternate(rounds, measurements).values()
    title = "The search of `status` and the condition monitor, ms"
    print_comparisons(f"{many:,} late runs", f"{FEW:,}", [Comparison(title, slow, fast, at_most(1.5), 2)])


def fill(db: sqlite3.Connection, runs: int) -> int:
    """Create required runs that never start, half as one schedule's webhooks and half as jobs; return the time."""
    driver = CheckpointDriver(db)
    driver.acquire_ownership()
    bank = EndpointSpec("bench", "bank", Endpoint("https://bank.example/", 1_000), 1)
    body = ScheduleBody(namespace="bench", name="payout", every_s=1, webhook=WebhookTarget("bank"), required=True)
    driver.commit(Apply(driver.operation(), (), (spec_of(body, Calendars(), SCHEDULE_ID),), (bank,)))
    for n in range(runs // 2):
        driver.now_ms += 1_000
        row = queries.schedule(db, SCHEDULE_ID)
        assert row is not None
        due = (driver.now_ms,)
        driver.commit(Materialise(SCHEDULE_ID, row.definition_revision, row.watermark_ms, driver.now_ms, (), due))
        job = JobBody("bench", f"payout-{n}", call=TaskTarget("payout", {"n": n}), required=True)
        spec = replace(job_spec(job, 0), schedule_id=f"0190a0a0-0001-7000-8000-{n:012x}")
        driver.commit(SubmitJob(driver.operation(), spec, 0, bounded=False))
    if (waiting := db.execute("SELECT COUNT(*) FROM runs WHERE ended_ms IS NULL").fetchone()[0]) != runs // 2 * 2:
        raise Failed(f"{waiting} runs are unfinished instead of {runs}")
    return driver.now_ms


def _time_search_ms(db: sqlite3.Connection, now_ms: int) -> float:
    start_s = time.process_time()
    for _ in range(REPEATS):
        suspects = slices.complete(db, late_search.scan_possibly_late_work(None, now_ms, FreezeDeadlines()))
        found = [late_search.find(db, each, now_ms) for each in suspects]
        if [each is not None and each.has_more for each in found] != [True, True]:
            raise Failed(f"the search found {found}")
    return round(MS * (time.process_time() - start_s) / REPEATS, 3)
