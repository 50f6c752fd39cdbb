"""The real checkpoint state machine, memoized for exhaustive search.

A state is the tables' rows in canonical form: irrelevant revisions, text and timestamps are dropped, deadlines are
either past or far ahead, and all backoffs have elapsed. Each (state, operation) pair is computed once.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import starmap

from fencepost.models.once import Once
from fencepost.runner import schedule_spec
from fencepost.runner.admission.listing import Listing, read_listing
from fencepost.runner.admission.offers import _read_offers
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.runs import write_run
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.management_ops import Note, Operation, Redeliver, Rerun
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Prune
from fencepost.runner.checkpoint.records import Attempt, AttemptState, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states import run as runs_of
from fencepost.runner.checkpoint.states.attempt import TERMINAL as ATTEMPT_TERMINAL
from fencepost.runner.checkpoint.states.attempt_guards import NO_ANSWER
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.workers.contact import AttemptKey, Contact
from fencepost.worker.protocol import CannotTell, Claim, Held, RemoteTarget
from fencepost.worker.protocol.kinds import required_capability
from tests.explore.search.bounds import Bounds
from tests.explore.search.canonical import NOW_MS, PAST_MS, canonical_row, rules_of
from tests.explore.search.state import NONE, Incarnation, Interned
from tests.support import rows
from tests.support.in_memory import InMemory
from tests.support.scans import ready_deliveries, ready_runs

CLUSTER = "7a6e2f3c-0000-4000-8000-000000000001"
SCHEDULE = "0190a0a0-0000-7000-8000-00000000000a"
DAY_MS = 86_400_000
TABLES = {
    "head": "id",
    "schedules": "schedule_id",
    "endpoints": "namespace, name",
    "runs": "run_id",
    "attempts": "run_id, n",
    "skips": "first_ms",
    "retired": "worker, incarnation",
    "rollbacks": "generation",
    "time_jumps": "from_ms",
    "period_records": "last_day, ref",
}
TOO_LARGE = "beyond the bounds"
REPORTS = (ReportOp, LoseOp)
IGNORED_TABLES = ("events", "routine_events", "operations", "lost_successes", "open_failures")
Rows = tuple[tuple[tuple[object, ...], ...], ...]


@dataclass(frozen=True)
class Change:
    """An operation's result. `wrong` is set on a violation or when the state exceeds the bounds.

    `checkpoint` is `NONE` if the operation failed an assertion.
    """

    checkpoint: int
    result: OpResult
    wrong: str = ""


@dataclass(frozen=True)
class CheckpointView:
    """One state of the checkpoint, read with the product's own queries."""

    head: Head
    schedule: Schedule
    slot: str | None
    definition_revision: int
    watermark_ms: int
    runs: dict[str, Run]
    attempts: dict[str, list[Attempt]]
    skips: list[SkipRange]
    held: int
    claimable: list[str]
    open: list[Attempt]
    closing: list[str]
    retired: frozenset[tuple[str, str]]


@dataclass
class MemoizedCheckpoint:
    """The state machine of one search. Checkpoints are interned in `states` and operations in `numbered`."""

    bounds: Bounds
    states: Interned = field(default_factory=Interned)
    numbered: Interned = field(default_factory=Interned)

    def __post_init__(self) -> None:
        self._db = InMemory()
        self._machine = Checkpoint(CLUSTER)
        self._machine.create(self._db)
        self._loaded = 0
        self._changes: dict[tuple[int, int], Change] = {}
        self._late: dict[tuple[int, int], bool] = {}
        self._views: dict[int, CheckpointView] = {}
        self._listings: dict[tuple[int, str, str, str], Listing] = {}
        self._columns = {table: self._columns_of(table) for table in TABLES}
        self._rules = {table: rules_of(names, self.bounds) for table, names in self._columns.items()}
        self._send(ops.Acquire(owner="n1"), epoch=0)
        pool = schedule_spec.PoolSpec(name="default", limit=self.bounds.capacity)
        applied = self._send(Apply(OPERATOR, (pool,), (_spec(self.bounds),), (rows.endpoint(),)))
        assert applied.kind == "done", applied
        self._send(Note(()), now_ms=1)  # a jump from time 0 is not recorded
        self.start = self.states.number(self._canonical())
        for table in (*TABLES, *IGNORED_TABLES):
            self._db.execute(f"DELETE FROM {table}")

    def apply(self, checkpoint: int, op: int) -> Change:
        """Return the memoized result of applying an interned operation to an interned checkpoint in its current epoch."""
        found = self._changes.get((checkpoint, op))
        if found is None:
            found = self._changes[checkpoint, op] = self._apply(checkpoint, op, self.view(checkpoint).head.epoch)
        return found

    def stale_op_has_effect(self, checkpoint: int, op: int) -> bool:
        """Return whether a command of the epoch before the present one changes anything."""
        found = self._late.get((checkpoint, op))
        if found is None:
            late = self._apply(checkpoint, op, self.view(checkpoint).head.epoch - 1)
            found = self._late[checkpoint, op] = late.checkpoint != checkpoint
        return found

    def view(self, checkpoint: int) -> CheckpointView:
        found = self._views.get(checkpoint)
        if found is None:
            found = self._views[checkpoint] = self._read_view(checkpoint)
        return found

    def listing(self, checkpoint: int, who: Incarnation) -> Listing:
        """Return the listing that this incarnation's poll receives."""
        key = (checkpoint, who.worker, who.incarnation, who.ledger)
        found = self._listings.get(key)
        if found is None:
            self._load(checkpoint)
            found = self._listings[key] = read_listing(self._db, self._machine, *key[1:], {})
        return found

    def offer(self, checkpoint: int, contact: Contact, run_id: str) -> Claim:
        """Return the uncommitted claim that offers a Pending run to a worker."""
        self._load(checkpoint)
        (claim,) = _read_offers(self._db, self._machine, contact, [run_id], ()).claims
        return claim

    def resumed(self, checkpoint: int, who: Incarnation, held: Mapping[AttemptKey, Held]) -> tuple[AttemptKey, ...]:
        """Return the attempts that a poll reports as reattached."""
        self._load(checkpoint)
        return read_listing(self._db, self._machine, who.worker, who.incarnation, who.ledger, held).resumed

    def past_closing(self, checkpoint: int, run_id: str) -> int:
        """Return the state in which a run's current deadline has passed but has not been processed."""
        view = self.view(checkpoint)
        history = write_run.history_of(view.runs[run_id], view.attempts[run_id])
        passes = "closes_ms" if history.start_deadline_ms > NOW_MS else "deadline_ms"
        self._load(checkpoint)
        self._db.execute("SAVEPOINT before")
        self._db.execute(f"UPDATE runs SET {passes} = {PAST_MS} WHERE run_id = ?", (run_id,))
        moved = write_run.history_of(queries.run(self._db, run_id), view.attempts[run_id])
        if queries.run(self._db, run_id).state is RunState.PENDING:
            self._db.execute("UPDATE runs SET closing_ms = ? WHERE run_id = ?", (runs_of.expiry_ms(moved), run_id))
        return self._capture_and_roll_back()

    def at_time(self, checkpoint: int, now_ms: int) -> int:
        """Return the state after an idle owner has committed a later cluster time."""
        epoch = self.view(checkpoint).head.epoch
        self._load(checkpoint)
        self._db.execute("SAVEPOINT before")
        self._send(Note(()), epoch, now_ms)
        return self._capture_and_roll_back()

    def after_other_permit(self, checkpoint: int) -> int:
        """Return the state after a schedule and a worker outside the model have used a fencing token."""
        self._load(checkpoint)
        self._db.execute("SAVEPOINT before")
        self._db.execute("UPDATE head SET token_counter = token_counter + 1")
        return self._capture_and_roll_back()

    def expires_ms(self, checkpoint: int, run_id: str) -> int | None:
        """Return the time at which a run expires, if any."""
        view = self.view(checkpoint)
        return runs_of.expiry_ms(write_run.history_of(view.runs[run_id], view.attempts[run_id]))

    def _apply(self, checkpoint: int, number: int, epoch: int) -> Change:
        """Apply an interned operation in `epoch`, roll the database back, and return the checked change."""
        op: ops.Op = self.numbered[number]
        self._load(checkpoint)
        self._db.execute("SAVEPOINT before")
        try:
            result = self._send(op, epoch=epoch)
        except AssertionError as failed:
            self._machine.clear_caches()
            self._capture_and_roll_back()
            return Change(NONE, OpResult("refused"), f"the state machine failed an assertion: {failed}")
        after = self._capture_and_roll_back()
        return Change(after, result) if after == checkpoint else self._checked_change(checkpoint, after, result, op)

    def _checked_change(self, checkpoint: int, after: int, result: OpResult, op: ops.Op | None) -> Change:
        """Build a `Change`, flagging a result that exceeds the bounds or makes an illegal transition."""
        found = self.view(after)
        too_large = any(len(attempts) > self.bounds.attempts for attempts in found.attempts.values())
        return Change(after, result, TOO_LARGE if too_large else _illegal_change(self.view(checkpoint), found, op))

    def restore(self, checkpoint: int) -> Change:
        """Return the checked result of restoring a checkpoint as the next generation."""
        self._load(checkpoint)
        self._db.execute("SAVEPOINT before")
        restore(self._db, Restore(self.view(checkpoint).head.generation + 1, NOW_MS, "olga", "all voters are gone"))
        return self._checked_change(checkpoint, self._capture_and_roll_back(), OpResult("done"), None)

    def _capture_and_roll_back(self) -> int:
        """Intern the current rows, roll back to the savepoint `before`, and return the interned state."""
        rows = self._canonical()
        self._db.execute("ROLLBACK TO before")
        self._db.execute("RELEASE before")
        return self.states.number(rows)

    def _send(self, op: ops.Op, epoch: int = 1, now_ms: int = 0) -> OpResult:
        """Apply one operation to the loaded tables. A compare-and-set failure is returned as a refusal."""
        command = ops.Command(
            version=ops.VERSION,
            expect_epoch=epoch,
            expect_revision=queries.head(self._db).revision,
            now_ms=now_ms,
            actor="n1",
            ops=(op,),
        )
        answer = self._machine.apply(self._db, ops.encode(command))
        self._machine.flush(self._db)
        self._machine.clear_caches()  # the rows of another state come next
        return answer.results[0] if answer.verdict == "applied" else OpResult("refused", answer.verdict)

    def _columns_of(self, table: str) -> list[str]:
        return [row[1] for row in self._db.execute(f"PRAGMA table_info({table})")]

    def _canonical(self) -> Rows:
        """Return the loaded tables' rows in canonical form."""
        return tuple(
            tuple(
                canonical_row(row, self._rules[table])
                for row in self._db.execute(f"SELECT * FROM {table} ORDER BY {order}")
            )
            for table, order in TABLES.items()
        )

    def _load(self, checkpoint: int) -> None:
        """Load a state's rows, skipping unchanged tables."""
        if self._loaded == checkpoint:
            return
        have, want = self.states[self._loaded] or ((),) * len(TABLES), self.states[checkpoint]
        for table, old, new in zip(TABLES, have, want, strict=True):
            if old != new:
                self._db.execute(f"DELETE FROM {table}")
                if new:
                    self._db.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * len(new[0]))})", new)
        self._machine.clear_caches()  # a poll may have read rows of the state before
        self._loaded = checkpoint

    def _read_view(self, checkpoint: int) -> CheckpointView:
        self._load(checkpoint)
        db, head = self._db, queries.head(self._db)
        (schedule,) = queries.schedules(db)
        now_ms, needs = head.now_ms, (required_capability(schedule.spec.target) or "",)
        run_ids = [row[0] for row in db.execute("SELECT run_id FROM runs ORDER BY run_id")]
        skips = f"SELECT {', '.join(SkipRange.__struct_fields__)} FROM skips"
        return CheckpointView(
            head=head,
            schedule=schedule,
            slot=schedule.slot_run_id,
            definition_revision=schedule.definition_revision,
            watermark_ms=schedule.watermark_ms,
            runs={run_id: queries.run(db, run_id) for run_id in run_ids},
            attempts={run_id: queries.attempts(db, run_id) for run_id in run_ids},
            skips=list(starmap(SkipRange, db.execute(f"{skips} ORDER BY first_ms"))),
            held=queries.pool(db, "default").held,
            claimable=[each.run_id for each in ready_runs(db, {"default": None}, now_ms, capabilities=needs)[0]]
            + [each.run_id for each in ready_deliveries(db, {"default": None}, now_ms, None, {"default": 100})[0]],
            open=queries.open_attempts(db),
            closing=queries.expired_pending_run_ids(db, now_ms, 100),
            retired=frozenset(db.execute("SELECT worker, incarnation FROM retired")),
        )


OPERATOR = Operation(principal="olga", key="k", digest="d")
RECOVERY = Operation(principal="rita", key="k", digest="d")


def interval_ms(bounds: Bounds) -> int:
    """Return the time between occurrences. With a clock, it exceeds the catch-up window."""
    return DAY_MS if bounds.has_clock else 60_000


def _spec(bounds: Bounds) -> schedule_spec.ScheduleSpec:
    """Return the definition of the search's only schedule."""
    when = {"trigger": schedule_spec.Every(interval_s=interval_ms(bounds) // 1_000), "schedule_id": SCHEDULE}
    if bounds.once:
        when["once"] = Once("payout", "day")
    if bounds.webhook:
        return rows.webhook(**when)
    if bounds.elsewhere:
        when["target"] = RemoteTarget("ledger")
    if bounds.has_clock:
        when["retention_s"] = 3_600
    if bounds.idempotent:
        when["idempotent"] = True
    return rows.spec(
        **when,
        overlap=bounds.overlap,
        max_concurrent=bounds.concurrent,
        retry=schedule_spec.Retry(attempts=bounds.allowed),
        on_unknown=bounds.on_unknown,
    )


def _illegal_change(before: CheckpointView, after: CheckpointView, op: ops.Op | None) -> str:
    """Describe an illegal change, such as leaving a terminal state or deleting a record."""
    instants = [run.scheduled_for_ms for run in after.runs.values()]
    if len(instants) != len(set(instants)):
        return "invariant 5: an instant is on record twice"
    for run_id, run in before.runs.items():
        now = after.runs.get(run_id)
        if now is None and isinstance(op, Prune) and run.state in TERMINAL:
            continue
        if now is None:
            return f"a run disappeared: {run_id}"
        reopened = now.state is RunState.PENDING and isinstance(op, Backfill | Redeliver | Rerun)
        if run.state in TERMINAL and now.state is not run.state and not reopened:
            return f"promise 2: a terminal run moved from {run.state.value} to {now.state.value}"
        for attempt, moved in zip(before.attempts[run_id], after.attempts[run_id], strict=False):
            arrived = run.state is RunState.PENDING and now.state is RunState.SUCCEEDED and attempt.reason == NO_ANSWER
            if (
                _status(moved) != _status(attempt)
                and not arrived
                and (found := _illegal_transition(attempt, moved, op, before.head))
            ):
                return found
        if len(after.attempts[run_id]) < len(before.attempts[run_id]):
            return "an attempt disappeared"
    return ""


def _status(attempt: Attempt) -> tuple[AttemptState, bool]:
    """Return an attempt's state and whether it is unresolved."""
    return attempt.state, attempt.unresolved


def _illegal_transition(attempt: Attempt, moved: Attempt, op: ops.Op | None, head: Head) -> str:
    """Describe why an attempt's transition is illegal, or return an empty string."""
    way = f"from {attempt.state.value} to {moved.state.value}"
    if attempt.state in ATTEMPT_TERMINAL and moved.state is not attempt.state:
        return f"promise 2: a terminal attempt moved {way}"
    if attempt.generation < head.generation and isinstance(op, REPORTS):
        return f"rule: a report of an earlier generation moved an attempt {way}"
    if isinstance(op, ReportOp) and isinstance(op.report, CannotTell) and op.report.ledger != attempt.ledger:
        return f"rule: the word of another ledger moved an attempt {way}"
    return ""
