"""Admission cost with few and with many retained runs, alternating between two real checkpoints.

There is no cluster, because consensus and fsync cost the same for both. Only the state machine's SQL and the owner's
reads could grow with the number of rows.
"""

import sqlite3
import time
from contextlib import closing
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from statistics import median
from typing import Final

from bench.support.figures import spread
from bench.support.table import print_line, table
from fencepost.cluster.storage.sqlite import open_writer
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.routine_events import run_key
from fencepost.runner.owner.turn_view import TurnQuery, read_view
from fencepost.runner.workers.contact import Contact
from fencepost.worker.protocol import MAX_POLL_S, CommandTarget, Finish
from fencepost.worker.protocol.targets import supported_extensions

CLUSTER: Final = "7a6e2f3c-0000-4000-8000-000000000001"
BASELINE_RUNS: Final = 1_000
SCHEDULES: Final = 100
START_MS: Final = 1_767_225_600_000
GAP_MS: Final = 1_000
US: Final = 1e6
WORKER: Final = "w1"
STEPS: Final = ("claim", "admit", "finish", "the owner's reads", "total")


@dataclass
class CheckpointDriver:
    """A checkpoint in a file, driven one command at a time as an owner drives it."""

    db: sqlite3.Connection
    machine: Checkpoint = field(default_factory=lambda: Checkpoint(CLUSTER))
    now_ms: int = START_MS
    keys: count[int] = field(default_factory=lambda: count(1))

    def acquire_ownership(self) -> None:
        """Create the tables and acquire ownership."""
        with self.db:
            self.db.execute("BEGIN")
            self.machine.create(self.db)
        self.commit(ops.Acquire("node1"))

    def initialize(self) -> None:
        """Create the tables, acquire ownership and apply `SCHEDULES` schedules with distinct targets."""
        self.acquire_ownership()
        self.commit(Apply(self.operation(), (), tuple(_spec(n) for n in range(SCHEDULES))))

    def commit(self, op: ops.Op) -> OpResult:
        """Apply one operation in its own transaction, assert that the command was applied, and return the result."""
        head = queries.head(self.db)
        command = ops.encode(ops.Command(ops.VERSION, head.epoch, head.revision, self.now_ms, "node1", (op,)))
        self.db.execute("BEGIN")
        result = self.machine.apply(self.db, command)
        self.machine.flush(self.db)
        self.db.execute("COMMIT")
        self.machine.committed()
        assert result.verdict == "applied", result
        return result.results[0]

    def operation(self) -> Operation:
        """Return an `Operation` of the caller `bench` with the next unused operation key."""
        return Operation("bench", f"key-{next(self.keys)}", "d")

    def read_turn(self) -> None:
        """Run the queries of one owner turn, with one available worker, and discard the results."""
        no_edits = frozenset[tuple[str, str]]()
        query = TurnQuery(
            self.now_ms,
            edited=no_edits,
            enabled=False,
            schedules=(),
            available_workers=[(_CONTACT,)],
            served_s=_CONTACT.served_s,
            poll_s=MAX_POLL_S,
            scan_cursors={},
        )
        read_view(self.db, query, self.machine)

    def make_due(self) -> str:
        """Advance the clock, commit one due run and return its ID."""
        self.now_ms += GAP_MS
        row = queries.schedule(self.db, _schedule_id(self.now_ms // GAP_MS % SCHEDULES))
        assert row is not None
        plan = (row.schedule_id, row.definition_revision, row.watermark_ms, self.now_ms)
        planned = self.commit(Materialise(*plan, missed=(), due=(self.now_ms,)))
        run_id = planned.detail["runs"][0]
        assert isinstance(run_id, str)
        return run_id

    def admit(self, run_id: str) -> list[float]:
        """Claim, permit and finish an attempt; return each step's seconds, then the total of the reads before them."""
        claim = ClaimOp(run_id, 1, WORKER, "a", "disk", ("default",))
        elapsed_s, read_s = [], 0.0
        for step in range(3):
            start_s = time.perf_counter()
            self.read_turn()
            read_s += time.perf_counter() - start_s
            op = claim if step == 0 else self._report_op(run_id) if step == 2 else self.permit_op(run_id)  # noqa: PLR2004 -- three
            start_s = time.perf_counter()
            result = self.commit(op)
            elapsed_s.append(time.perf_counter() - start_s)
            assert result.kind == ("claimed", "granted", "recorded")[step], result
        return [*elapsed_s, read_s]

    def permit_op(self, run_id: str) -> AdmitOp:
        """Read the run's only attempt and return the operation that requests its launch permit."""
        run, (attempt,) = queries.run(self.db, run_id), queries.attempts(self.db, run_id)
        assert run is not None
        return AdmitOp(WORKER, binding_of(queries.head(self.db), run, attempt), "x1")

    def _report_op(self, run_id: str) -> ReportOp:
        """Return the operation that reports the run's first attempt as succeeded."""
        finish = Finish(
            run_id=run_id,
            attempt=1,
            incarnation="a",
            ledger="disk",
            succeeded=True,
            exit_code=0,
            ended_ms=self.now_ms,
        )
        return ReportOp(WORKER, finish)


def run(folder: Path, retained: int, rounds: int, admissions: int) -> None:
    """Fill checkpoints with `BASELINE_RUNS` and `retained` runs, and print how long each admission step takes in both."""
    small, large = (open_writer(folder / f"{name}.db", "NORMAL", create=True) for name in ("few", "many"))
    with closing(small), closing(large):
        pair = (CheckpointDriver(small), CheckpointDriver(large))
        elapsed_s = [fill(each, rows) for each, rows in zip(pair, (BASELINE_RUNS, retained), strict=True)]
        figures = [_measure_round(pair, admissions) for _ in range(rounds + 1)][1:]  # the first is a warm-up
    print_line(
        f"\n### {BASELINE_RUNS:,} and {retained:,} retained runs, {SCHEDULES} schedules ({elapsed_s[1]:.0f} s to fill)\n"
    )
    rows = []
    for position, step in enumerate(STEPS):
        small_us, large_us = ([timings[index][position] * US for timings in figures] for index in (0, 1))
        ratio = median(b / a for a, b in zip(small_us, large_us, strict=True))
        rows.append([step, spread(small_us), spread(large_us), f"{ratio:.2f} x"])
    table(["step", f"µs with {BASELINE_RUNS:,}", f"µs with {retained:,}", "ratio"], rows)


def _measure_round(pair: tuple[CheckpointDriver, CheckpointDriver], admissions: int) -> list[list[float]]:
    """Admit new runs alternately in both checkpoints and empty their WALs; return median step times and their sum.

    Medians are summed because, on a busy machine, few whole admissions run uninterrupted.
    """
    samples: tuple[list[list[float]], list[list[float]]] = ([], [])
    for _ in range(admissions):
        for each, figures in zip(pair, samples, strict=True):
            figures.append(each.admit(each.make_due()))
    for each in pair:
        each.db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    steps = [[median(column) for column in zip(*figures, strict=True)] for figures in samples]
    return [[*each, sum(each)] for each in steps]


def fill(driver: CheckpointDriver, rows: int) -> float:
    """Initialize the checkpoint, finish one run and clone it in SQL to `rows` runs; return the elapsed seconds."""
    start_s = time.perf_counter()
    driver.initialize()
    driver.admit(driver.make_due())
    db = driver.db
    (cache,) = db.execute("PRAGMA cache_size").fetchone()
    db.execute("PRAGMA cache_size = -3000000")  # 3 GB while it is filled: no page is written twice
    db.execute("BEGIN")
    db.execute("CREATE TEMP TABLE copies (run_id, schedule_id, name, at_ms, revision, run_high, run_low)")
    first = driver.now_ms + GAP_MS
    head = queries.head(db)
    db.executemany(
        "INSERT INTO copies VALUES (?, ?, ?, ?, ?, ?, ?)",
        (_copied_run_row(first, head.revision, n) for n in range(rows - 1)),
    )
    for table_name, changed in _COPIED.items():
        columns = [row[1] for row in db.execute(f"PRAGMA table_info({table_name})")]
        selected = ", ".join(changed.get(column, f"model.{column}") for column in columns)
        db.execute(f"CREATE TEMP TABLE model AS SELECT * FROM {table_name}")  # noqa: S608 -- our names
        # Insert copy by copy, so that keys arrive in a realistic order.
        db.execute(f"INSERT INTO {table_name} SELECT {selected} FROM copies CROSS JOIN model")  # noqa: S608 -- our names
        db.execute("DROP TABLE model")
    driver.now_ms = first + rows * GAP_MS
    db.execute("UPDATE head SET revision = ?, now_ms = ?", (head.revision + rows, driver.now_ms))
    db.execute("UPDATE schedules SET watermark_ms = ?", (driver.now_ms,))
    db.execute("UPDATE tallies SET count = count + ? WHERE state = 'Succeeded'", (rows - 1,))
    driver.machine.clear_caches()
    db.execute("DROP TABLE copies")
    db.execute("COMMIT")
    db.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchall()
    db.execute(f"PRAGMA cache_size = {cache}")
    db.execute("PRAGMA shrink_memory").fetchall()
    counted = queries.counts_by_state(db)["Succeeded"]
    assert counted == rows, counted
    return time.perf_counter() - start_s


_RUN: Final = {"run_id": "copies.run_id", "revision": "copies.revision"}
_TIMESTAMP_COLUMNS: Final = dict.fromkeys(
    ("scheduled_for_ms", "not_before_ms", "closes_ms", "created_ms", "ended_ms"), "copies.at_ms"
)
_COPIED: Final = {
    "runs": {**_RUN, **_TIMESTAMP_COLUMNS, "schedule_id": "copies.schedule_id", "schedule": "copies.name"},
    "attempts": {**_RUN, "token": "copies.revision", "claimed_ms": "copies.at_ms", "ended_ms": "copies.at_ms"},
    "routine_events": {
        "revision": "copies.revision",
        "ordinal": "model.revision * 100 + model.ordinal",
        "run_high": "copies.run_high",
        "run_low": "copies.run_low",
    },
}


def _copied_run_row(first_ms: int, revision: int, n: int) -> tuple[str | int, ...]:
    """Return the values that distinguish the `n`th synthetic run: IDs, name, time, revision and key."""
    at_ms, index = first_ms + n * GAP_MS, n % SCHEDULES
    stamp = f"{at_ms:012x}"
    run_id = f"{stamp[:8]}-{stamp[8:]}-8000-8000-{n:012x}"
    return run_id, _schedule_id(index), f"s{index:03d}", at_ms, revision + n + 1, *(run_key(run_id) or ())


def _schedule_id(n: int) -> str:
    """Return the fixed UUID of the `n`th benchmark schedule."""
    return f"0190a0a0-0000-7000-8000-{n:012x}"


def _spec(n: int) -> schedule_spec.ScheduleSpec:
    """Return the `n`th benchmark schedule, which runs `true` every second."""
    return schedule_spec.ScheduleSpec(
        namespace="bench",
        name=f"s{n:03d}",
        schedule_id=_schedule_id(n),
        trigger=schedule_spec.Every(1),
        timezone="UTC",
        overlap="skip",
        pool="default",
        on_unknown="hold",
        retry=schedule_spec.Retry(),
        target=CommandTarget(argv=("true", str(n))),
    )


_CONTACT: Final = Contact(
    worker=WORKER,
    pools=None,
    namespaces=None,
    incarnation="a",
    ledger="disk",
    start_count=1,
    number=1,
    epoch=1,
    slots=1,
    held={},
    complete=True,
    served_s=0.0,
    mono_s=0.0,
    extensions=supported_extensions(),
)
