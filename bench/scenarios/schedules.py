"""Scaling with the number of schedules: a turn with ten due, and the initial scan at takeover.

There is no cluster, because only the owner's reads and planning could grow. Compare the ratios to the smallest size.
"""

import time
import tracemalloc
from contextlib import closing
from pathlib import Path
from statistics import median
from typing import Final

from bench.scenarios.retained import CheckpointDriver
from bench.support.figures import MS
from bench.support.table import print_line, table
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.models.common import MAX_SCHEDULES
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.planning.due_schedules import plan_due
from fencepost.runner.planning.next_fire_times import NextFireTimes
from fencepost.worker.protocol import CommandTarget

SIZES: Final = (1_000, 10_000, 100_000)
DUE: Final = 10
MINUTE_MS: Final = 60_000
KIB: Final = 1024
LIMIT: Final = 500


def run(folder: Path, turns: int) -> None:
    """Build a checkpoint for each schedule count in `SIZES`; print takeover time, turn time and memory use."""
    rows: list[tuple[str, ...]] = []
    baseline = (0.0, 0.0)
    for size in SIZES:
        path = folder / f"schedules-{size}.db"
        with closing(open_writer(path, "NORMAL", create=True)) as db:
            driver = CheckpointDriver(db)
            driver.acquire_ownership()
            _fill(driver, size)
            takeover_s, kib, fire_times = _measure_takeover(driver)
            turn_ms = median(_time_turn_ms(driver, fire_times, n) for n in range(turns))
        baseline = baseline if rows else (takeover_s / size, turn_ms)
        ratios = f"{takeover_s / size / baseline[0]:.2f}", f"{turn_ms / baseline[1]:.2f}"
        cells = f"{size:,}", f"{takeover_s:.2f}", ratios[0], f"{turn_ms:.2f}", ratios[1], f"{kib:.2f}"
        rows.append(cells)
    table(
        ("schedules", "takeover s", "per schedule, ratio", f"turn with {DUE} due, ms", "ratio", "memory KiB each"),
        rows,
    )
    print_line("\nTakeover time is summed over many turns; requests are served between them.")


def _fill(driver: CheckpointDriver, size: int) -> None:
    """Apply `size` schedules, of which `DUE` fall due in each minute and the others much later."""
    for first in range(0, size, MAX_SCHEDULES):
        specs = tuple(_spec(n, size) for n in range(first, first + MAX_SCHEDULES))
        driver.commit(Apply(driver.operation(), (), specs))


def _spec(n: int, size: int) -> schedule_spec.ScheduleSpec:
    """Return schedule `n` of `size`: `DUE` of them fire every minute, the rest yearly."""
    is_frequent = n % (size // DUE) == 0
    return schedule_spec.ScheduleSpec(
        namespace="many",
        name=f"s{n}",
        schedule_id=f"01900000-0000-7000-8001-{n:012d}",
        trigger=schedule_spec.Every(60)
        if is_frequent
        else schedule_spec.Cron(f"{n % 60} {n % 24} {1 + n % 28} {1 + n % 12} *"),
        timezone="Europe/Berlin",
        overlap="skip",
        pool="default",
        on_unknown="hold",
        retry=schedule_spec.Retry(),
        target=CommandTarget(argv=("true", str(n))),
    )


def _measure_takeover(driver: CheckpointDriver) -> tuple[float, float, NextFireTimes]:
    """Compute all fire times twice, for memory and for time; return the seconds, KiB per schedule and the index."""
    tracemalloc.start()
    before, _ = tracemalloc.get_traced_memory()
    fire_times = _compute_fire_times(driver)
    after, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    start_s = time.perf_counter()
    _compute_fire_times(driver)  # untraced
    return time.perf_counter() - start_s, (after - before) / KIB / len(fire_times.known), fire_times


def _compute_fire_times(driver: CheckpointDriver) -> NextFireTimes:
    """Build a new index of every enabled schedule's next fire time."""
    fire_times = NextFireTimes()
    fire_times.queue_all(queries.enabled_ids(driver.db))
    while not fire_times.complete:
        fire_times.compute(_read_schedules(driver, fire_times.schedules_to_read(driver.now_ms)))
    return fire_times


def _time_turn_ms(driver: CheckpointDriver, fire_times: NextFireTimes, n: int) -> float:
    """Plan minute `n`, advancing the stored watermarks and `fire_times`; return the time taken, excluding writes."""
    now_ms = driver.now_ms + (n + 1) * MINUTE_MS
    start_s = time.perf_counter()
    rows = _read_schedules(driver, fire_times.schedules_to_read(now_ms))
    found = plan_due(rows, fire_times.known, now_ms, LIMIT)
    elapsed_ms = (time.perf_counter() - start_s) * MS
    assert len(found) == DUE, len(found)
    for op, _ in found:
        until = (op.until_ms, op.schedule_id)
        driver.db.execute("UPDATE schedules SET watermark_ms = ? WHERE schedule_id = ?", until)
    start_s = time.perf_counter()
    for op, next_fire in found:
        assert next_fire is not None, "no schedule has max_runs"
        fire_times.store(op.schedule_id, next_fire)
    fire_times.compute(_read_schedules(driver, fire_times.schedules_to_read(now_ms)))
    assert fire_times.complete
    return elapsed_ms + (time.perf_counter() - start_s) * MS


def _read_schedules(driver: CheckpointDriver, schedule_ids: tuple[str, ...]) -> list[Schedule]:
    """Read the given schedules, omitting any that do not exist."""
    found = (queries.schedule(driver.db, schedule_id) for schedule_id in schedule_ids)
    return [row for row in found if row is not None]
