"""A checkpoint in memory that is driven one command at a time."""

import sqlite3
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from msgspec.structs import replace

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, CancelOp, Operation
from fencepost.runner.checkpoint.ops.results import CommandResult, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Materialise
from fencepost.runner.checkpoint.records import Attempt, Run
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts.notifications import drafts
from fencepost.runner.checkpoint.tables.runs import claimable
from fencepost.runner.management.forms.fact_text import describe_event
from fencepost.runner.notification_text import render
from fencepost.worker.protocol import AnyReport, Binding, Finish
from tests.support import rows
from tests.support.in_memory import InMemory, create_checkpoint
from tests.support.scans import ready_deliveries, ready_runs

CLUSTER = "7a6e2f3c-0000-4000-8000-000000000001"
SCHEDULE = "0190a0a0-0000-7000-8000-00000000000a"
OTHER_SCHEDULE = "0190a0a0-0000-7000-8000-00000000000b"
HOUR_MS = 3_600_000


def spec(name: str = "tick", **changes: Any) -> schedule_spec.ScheduleSpec:
    """Return a one-second command schedule with the ID `SCHEDULE` if named `tick`, otherwise `OTHER_SCHEDULE`."""
    return rows.spec(name, **{"schedule_id": SCHEDULE if name == "tick" else OTHER_SCHEDULE, **changes})


@dataclass
class CheckpointDriver:
    """Applies commands to a real in-memory checkpoint as `voter`, at the time `now_ms`, which tests set."""

    db: sqlite3.Connection = field(default_factory=InMemory)
    now_ms: int = 0
    voter: str = "node1"
    epoch: int = 0
    keys: int = 0
    machine: Checkpoint = field(default_factory=lambda: Checkpoint(CLUSTER))
    version: int | None = None  # by default `ops.VERSION`, which a test may patch between commands

    def __post_init__(self) -> None:
        create_checkpoint(self.machine, self.db)

    def send(self, *operations: ops.Op, epoch: int | None = None, revision: int | None = None) -> CommandResult:
        """Apply and flush one command, by default expecting this driver's epoch and the current revision."""
        head = queries.head(self.db)
        command = ops.Command(
            version=self.version or ops.VERSION,
            expect_epoch=self.epoch if epoch is None else epoch,
            expect_revision=head.revision if revision is None else revision,
            now_ms=self.now_ms,
            actor=self.voter,
            ops=operations,
        )
        answer = self.machine.apply(self.db, ops.encode(command))
        self.machine.flush(self.db)
        return answer

    def restore(self, generation: int | None = None, *, freeze: bool = False) -> dict[str, int]:
        """Start a new generation as `fencepost restore` does; return counts of unfinished runs by new state."""
        later = queries.head(self.db).generation + 1 if generation is None else generation
        reason = "all voters are gone (their disks are here)"
        declared = Restore(later, self.now_ms, "olga", reason, self.version or ops.VERSION)
        runs = restore(self.db, replace(declared, freeze=True) if freeze else declared)
        self.machine.clear_caches()
        return runs

    def execute_sql(self, statement: str) -> None:
        """Run SQL directly and clear the state machine's cache, as if the database file had been replaced."""
        self.db.execute(statement)
        self.machine.clear_caches()

    def do(self, op: ops.Op) -> OpResult:
        """Apply one operation, assert that compare-and-set succeeded, and return its result, which may be a refusal."""
        result = self.send(op)
        assert result.verdict == "applied", result
        return result.results[0]

    def acquire(self, voter: str = "node1") -> None:
        """Make `voter` the owner in a new epoch, and send later commands as that voter."""
        self.voter = voter
        result = self.send(ops.Acquire(owner=voter), epoch=queries.head(self.db).epoch)
        self.epoch = result.epoch

    def operation(self, key: str | None = None, *, principal: str = "alice", digest: str = "d") -> Operation:
        """Return the identity of a management request, by default with a new idempotency key."""
        self.keys += 1
        return Operation(principal=principal, key=key or f"key-{self.keys}", digest=digest)

    def apply(
        self,
        *schedules: schedule_spec.ScheduleSpec,
        pools: tuple[schedule_spec.PoolSpec, ...] = (),
        endpoints: tuple[schedule_spec.EndpointSpec, ...] = (),
    ) -> OpResult:
        """Create or update schedules, pools and endpoints."""
        return self.do(Apply(operation=self.operation(), pools=pools, schedules=schedules, endpoints=endpoints))

    def claimable(self) -> list[str]:
        """Return the ids of the runs that could be claimed now, oldest first."""
        free_pools: claimable.ServedScopes = {
            pool.name: None for pool in queries.pools(self.db) if pool.held < pool.limit
        }
        found, _ = ready_runs(self.db, free_pools, self.now_ms)
        sent, _ = ready_deliveries(self.db, free_pools, self.now_ms, None, dict.fromkeys(free_pools, 10_000))
        return sorted(one.run_id for one in (*found, *sent))

    def materialise(self, *due_ms: int, name: str = "tick", until_ms: int | None = None, **changes: Any) -> OpResult:
        """Create a schedule's runs for `due_ms` and advance its watermark to `until_ms`, by default now."""
        schedule = queries.schedule_named(self.db, "demo", name)
        assert schedule is not None
        values: dict[str, Any] = {
            "schedule_id": schedule.schedule_id,
            "schedule_revision": schedule.definition_revision,
            "after_ms": schedule.watermark_ms,
            "until_ms": self.now_ms if until_ms is None else until_ms,
            "missed": (),
            "due": due_ms,
        }
        return self.do(Materialise(**{**values, **changes}))

    def create_run(self, due_ms: int = 1_000) -> str:
        """Advance the clock to at least `due_ms`, materialise that occurrence of `tick` and return its run ID."""
        self.now_ms = max(self.now_ms, due_ms)
        (run_id,) = self.materialise(due_ms).detail["runs"]
        assert isinstance(run_id, str)
        return run_id

    def claim(self, run_id: str, n: int = 1, worker: str = "w1/a", **changes: Any) -> OpResult:
        """Claim attempt `n` for `worker`, given as NAME/INCARNATION."""
        name, incarnation = worker.split("/")
        values = {"run_id": run_id, "attempt": n, "worker": name, "incarnation": incarnation, "ledger": f"{name}-disk"}
        if draft := drafts(self.db, [run_id]).get(run_id):
            values["notification"] = render(draft)
        return self.do(ClaimOp(**{**values, "authorities": ("default",), **changes}))

    def binding(self, run_id: str, n: int = 1) -> Binding:
        """Return the binding with which a worker requests the permit of attempt `n`."""
        return binding_of(queries.head(self.db), self.run(run_id), self.attempt(run_id, n))

    def admit(self, run_id: str, n: int = 1, reservation: str = "x1", worker: str = "w1") -> OpResult:
        """Request the launch permit of attempt `n`."""
        return self.do(AdmitOp(worker=worker, binding=self.binding(run_id, n), reservation=reservation))

    def admitted(self, due_ms: int = 1_000) -> str:
        """Create a run, claim and admit its first attempt, and return the run ID."""
        run_id = self.create_run(due_ms)
        assert self.claim(run_id).kind == "claimed"
        assert self.admit(run_id).kind == "granted"
        return run_id

    def report(
        self, report_type: Callable[..., AnyReport], of: str, n: int = 1, worker: str | None = None, **fields: Any
    ) -> OpResult:
        """Apply a report about attempt `n` of the run `of`, by default from the worker that holds it."""
        attempt = self.attempt(of, n)
        who = {"run_id": of, "attempt": n, "incarnation": attempt.incarnation, "ledger": attempt.ledger}
        return self.do(ReportOp(worker or attempt.worker, report_type(**{**who, **fields})))

    def finish(self, run_id: str, n: int = 1, *, succeeded: bool = True, **fields: Any) -> OpResult:
        """Report that attempt `n` has just exited with code 0, or 1 unless `succeeded`."""
        result = {"succeeded": succeeded, "reason": None if succeeded else "exit", "exit_code": 0 if succeeded else 1}
        return self.report(Finish, run_id, n, **{**result, "ended_ms": self.now_ms, **fields})

    def lose(self, run_id: str, n: int = 1, why: str = "worker_out_of_contact", **fields: Any) -> OpResult:
        """Record that the outcome of attempt `n` cannot be confirmed."""
        return self.do(LoseOp(run_id=run_id, attempt=n, why=why, **fields))

    def cancel(self, run_id: str, key: str | None = None) -> OpResult:
        return self.do(CancelOp(operation=self.operation(key), run_id=run_id))

    def attest(self, run_id: str, n: int = 1, **changes: Any) -> OpResult:
        """Advance the clock past the permit's expiry and attest the attempt."""
        admitted_ms = self.attempt(run_id, n).admitted_ms
        self.now_ms = max(self.now_ms, (admitted_ms or 0) + 60_001)
        values: dict[str, Any] = {
            "operation": self.operation(principal="rita"),
            "run_id": run_id,
            "attempt": n,
            "attester": "Rita",
            "statement": "host is gone",
            "evidence": "ticket 7",
            "row_revision": self.attempt(run_id, n).revision,
        }
        return self.do(AttestOp(**{**values, **changes}))

    def run(self, run_id: str) -> Run:
        """Return a run's stored record, which must exist."""
        found = queries.run(self.db, run_id)
        assert found is not None
        return found

    def attempt(self, run_id: str, n: int = 1) -> Attempt:
        """Return an attempt's stored record, which must exist."""
        return next(each for each in queries.attempts(self.db, run_id) if each.n == n)

    def states(self, run_id: str) -> tuple[str, ...]:
        """Return the run's state and those of its attempts."""
        return (self.run(run_id).state.value, *(a.state.value for a in queries.attempts(self.db, run_id)))


def webhook_spec(name: str = "tick", **changes: Any) -> schedule_spec.ScheduleSpec:
    """Return a webhook schedule for the endpoint `ledger`."""
    return rows.webhook(name, **{"schedule_id": SCHEDULE if name == "tick" else OTHER_SCHEDULE, **changes})


def webhook_checkpoint(*schedules: schedule_spec.ScheduleSpec, **endpoint: Any) -> CheckpointDriver:
    """Return a checkpoint owned by node1, with an endpoint and `schedules` (default: one webhook schedule)."""
    driver = CheckpointDriver()
    driver.acquire()
    assert driver.apply(*(schedules or (webhook_spec(),)), endpoints=(rows.endpoint(**endpoint),)).kind == "done"
    return driver


def owned_checkpoint(*schedules: schedule_spec.ScheduleSpec) -> CheckpointDriver:
    """Return a checkpoint owned by node1, with `schedules` (default: one) applied at time 0."""
    driver = CheckpointDriver()
    driver.acquire()
    assert driver.apply(*(schedules or (spec(),))).kind == "done"
    return driver


def rendered_events(db, **query):
    """Return audit events with the `why` and `evidence` that the API shows."""
    described = ((event, describe_event(event)) for event in queries.events(db, **query))
    return [replace(event, why=why, evidence=evidence) for event, (_, why, evidence) in described]
