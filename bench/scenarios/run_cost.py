"""CPU time and disk space per run in a leader's and a follower's checkpoint, in one process.

There is no network, Raft log or owner's turn, so the figures are stable enough to compare storage changes.
"""

import sqlite3
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from bench.support.table import print_line, table
from fencepost.cluster.entry import REGULAR, Entry
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import CommandResult, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Acceptance, Finish, TaskTarget

CLUSTER: Final = "7a6e2f3c-0000-4000-8000-000000000001"
SCHEDULES: Final = 750
BATCH: Final = 250
"""Operations per command."""
START_MS: Final = 1_767_225_600_000
POOL: Final = schedule_spec.PoolSpec("default", BATCH)
WORKER: Final = "worker"
INCARNATION: Final = "a" * 32
LEDGER: Final = "b" * 32


class Replicas:
    """A leader's and a follower's checkpoint that apply the same commands.

    Attributes:
        cpu_s: CPU time so far, by role and step.
    """

    def __init__(self, folder: Path) -> None:
        """Open a leader's and a follower's checkpoint store in `folder`."""
        identity = Identity(CLUSTER, 1, "node1", "0" * 32, {"node1": "0" * 32})
        self.leader = CheckpointStore(folder / "leader.db", identity, Checkpoint(CLUSTER))
        self.follower = CheckpointStore(folder / "follower.db", identity, Checkpoint(CLUSTER))
        self.cpu_s: dict[tuple[str, str], float] = defaultdict(float)
        self.now_ms = START_MS

    def commit(self, step: str, batch: Sequence[ops.Op]) -> tuple[OpResult, ...]:
        """Apply one command on both replicas, charge its CPU time to `step`, and return its results."""
        head = self.leader.read(queries.head)
        command = ops.Command(ops.VERSION, head.epoch, head.revision, self.now_ms, "node1", tuple(batch))
        entry = Entry(REGULAR + ops.encode(command), self.leader.applied_index + 1, 1)
        with self._timed("leader", step):
            with self.leader.trial() as trial:
                fault = trial.try_apply(entry.command)
            assert fault is None, fault
            result = self.leader.apply(entry)
        with self._timed("follower", step):
            self.follower.apply(entry)
        assert isinstance(result, CommandResult)
        return result.results

    def save(self) -> None:
        """Flush, commit and checkpoint both files, charging the CPU time to the step `save`."""
        for role, store in (("leader", self.leader), ("follower", self.follower)):
            with self._timed(role, "save"):
                store.finish_wal()

    def close(self) -> None:
        self.leader.close()
        self.follower.close()

    @contextmanager
    def _timed(self, role: str, step: str) -> Iterator[None]:
        """Add the block's CPU time to `cpu_s`."""
        start_s = time.process_time()
        yield
        self.cpu_s[role, step] += time.process_time() - start_s


def run(folder: Path, rounds: int) -> None:
    """Apply two runs per schedule and round to a leader's and a follower's checkpoint; print CPU and bytes per run."""
    specs = [_spec(n) for n in range(SCHEDULES)]
    batches = [specs[first : first + BATCH] for first in range(0, SCHEDULES, BATCH)]
    with closing(Replicas(folder)) as replicas:
        replicas.commit("setup", [ops.Acquire("node1")])
        replicas.commit("setup", [Apply(Operation("bench", "key", "d"), (POOL,), tuple(specs))])
        replicas.save()
        replicas.cpu_s.clear()
        empty_bytes = replicas.leader.path.stat().st_size
        for _ in range(rounds):
            for _ in range(2):  # a voter saves every two seconds
                replicas.now_ms += 1_000
                for batch in batches:
                    _run_once(replicas, [spec.schedule_id for spec in batch])
            replicas.save()
        grown_bytes = replicas.leader.path.stat().st_size - empty_bytes
    runs, steps = 2 * rounds * SCHEDULES, ("plan", "claim", "admit", "finish", "save")
    cost_us = {role: [replicas.cpu_s[role, step] / runs * 1e6 for step in steps] for role in ("leader", "follower")}
    rows = [[role, *(f"{us:.0f}" for us in (*each, sum(each)))] for role, each in cost_us.items()]
    table(["µs per run", *steps, "total"], rows)
    print_line(f"\n{grown_bytes // runs:,} bytes per run, over {runs:,} runs.")


def _run_once(replicas: Replicas, schedule_ids: Sequence[str]) -> None:
    """Plan, claim, admit and finish one run of each schedule, with one command per step."""
    read, now_ms = replicas.leader.read, replicas.now_ms
    planned = replicas.commit("plan", [read(partial(_plan_op, each, now_ms)) for each in schedule_ids])
    run_ids = [result.detail["runs"][0] for result in planned]
    replicas.commit("claim", [ClaimOp(each, 1, WORKER, INCARNATION, LEDGER, ("default",)) for each in run_ids])
    replicas.commit("admit", [read(partial(_admit_op, each)) for each in run_ids])
    finished = replicas.commit("finish", [_finish_op(each, now_ms) for each in run_ids])
    assert {result.kind for result in finished} == {"recorded"}


def _plan_op(schedule_id: str, now_ms: int, db: sqlite3.Connection) -> Materialise:
    """Return the operation that creates one run of the schedule, due at `now_ms`."""
    row = queries.schedule(db, schedule_id)
    assert row is not None
    return Materialise(schedule_id, row.definition_revision, row.watermark_ms, now_ms, missed=(), due=(now_ms,))


def _admit_op(run_id: str, db: sqlite3.Connection) -> AdmitOp:
    """Read the run's only attempt and return the operation that requests its launch permit."""
    row, (attempt,) = queries.run(db, run_id), queries.attempts(db, run_id)
    assert row is not None
    return AdmitOp(WORKER, binding_of(queries.head(db), row, attempt), run_id.replace("-", ""))


def _finish_op(run_id: str, now_ms: int) -> ReportOp:
    """Return the operation that reports the run's first attempt as started and succeeded at `now_ms`."""
    finish = Finish(
        run_id=run_id,
        attempt=1,
        incarnation=INCARNATION,
        ledger=LEDGER,
        succeeded=True,
        exit_code=None,
        ended_ms=now_ms,
        accepted=Acceptance(execution_id="process 12345", started_ms=now_ms),
    )
    return ReportOp(WORKER, finish)


def _spec(n: int) -> schedule_spec.ScheduleSpec:
    """Return the `n`th benchmark schedule, which calls the `noop` task every second."""
    return schedule_spec.ScheduleSpec(
        namespace="bench",
        name=f"s{n:03d}",
        schedule_id=f"0190a0a0-0000-7000-8000-{n:012x}",
        trigger=schedule_spec.Every(1),
        timezone="UTC",
        overlap="skip",
        pool="default",
        on_unknown="hold",
        retry=schedule_spec.Retry(),
        target=TaskTarget("noop", {"n": n}),
    )
