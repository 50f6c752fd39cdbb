"""Worker ledger rows and reports, computed by the real row, report and recovery functions.

Rows and messages are interned, and transitions are memoized.
"""

from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.runner.admission.operations import fence_op, permit_op, to_answers
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.worker.admission.reports import PendingReport, command_for_answer, pending_reports, poll_entry
from fencepost.worker.engine.base import Liveness, WorkRef
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.ledger import compact, recovery
from fencepost.worker.ledger.commit_plan import plan_commit
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import Command, Decision, Denied, LedgerRow, RowState, step
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Answer, CannotTell, FenceRequest, HandOver, Held, PermitRequest
from tests.explore.search.bounds import Bounds
from tests.explore.search.state import NONE, Incarnation, Interned, Task

SUCCEEDED = Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=0)
FAILED = Outcome(succeeded=False, reason="exit", exit_code=1, ended_ms=0)
STOPPED = Outcome(succeeded=False, reason="exit", exit_code=-15, ended_ms=0)
REFUSED = Outcome(succeeded=False, reason="refused", exit_code=None, ended_ms=0)
ENDS = {"S": SUCCEEDED, "F": FAILED, "X": STOPPED, "R": REFUSED}
"""The outcome that the ledger stores for each final value of `Task.engine`."""

_KEY = ("run", 1)

Message = PendingReport | PermitRequest


class Envelope(NamedTuple):
    """An in-flight message: its name, sender and interned operation."""

    name: str
    worker: str
    ledger: str
    op: int


class LedgerModel:
    """Ledger rows and the messages sent for them."""

    def __init__(self, ops: Interned, bounds: Bounds) -> None:
        self._engines = {state: _Engine(state, bounds) for state in "-iLaSFRX"}
        self._bounds, self._keeps = bounds, bounds.keeps
        self._inspects_lost_work = bounds.keeps or bounds.confirms_exits
        self._loses_power = "power_loss" in bounds.budget
        self.rows = Interned()
        self.messages = Interned()
        self._steps: dict[tuple[int, Command], tuple[int, Decision, bool]] = {}
        self._pending: dict[int, tuple[int, ...]] = {}
        self._recovered: dict[tuple[int, Incarnation, str], tuple[int, str]] = {}
        self._sets = Interned()
        self._ops = ops
        self._envelopes: dict[int, Envelope] = {}

    def row(self, task: Task) -> LedgerRow | None:
        return self.rows[task.row]

    def step(self, task: Task, command: Command) -> tuple[Task, Decision]:
        """Commit a ledger command; return the new task and the decision.

        If `plan_commit` withholds the change from everyone until its sync, the write and the sync are one step: a crash
        between them equals one just before or after. Any other change is visible while a power loss can still undo it.
        """
        found = self._steps.get((task.row, command))
        if found is None:
            plan = plan_commit([[(_KEY, command)]], lambda _: self.rows[task.row], {}, now_ms=0)
            (((decision,), awaits_sync),) = plan.results
            number = self.rows.number(_canonical(plan.rows[_KEY])) if plan.rows else task.row
            if plan.rows and plan.rows[_KEY].state is RowState.DISCARDED:
                number = NONE
            found = self._steps[task.row, command] = (number, decision, awaits_sync and _KEY in plan.withheld)
        number, decision, is_synced = found
        if number == NONE and any(reservation == self.row(task).reservation for _, reservation in task.permits):
            task = task._replace(forgot_permit=True)
        if self._loses_power and number != task.row:
            task = task._replace(unsynced_from=() if is_synced else (*task.unsynced_from, task.row))
        return self.with_row(task, number), decision

    def compacted(self, task: Task) -> Task | None:
        """Return the task with its row in the compact form, or None if the row is not settled or already compact."""
        row = self.row(task)
        if row is None or row.answer is None or row.state is RowState.LOST or row.is_compact:
            return None
        (stored,) = compact.decode_valid_rows([compact.encode(row)])
        return task._replace(row=self.rows.number(_canonical(stored)))

    def with_row(self, task: Task, row: int) -> Task:
        """Replace a task's row and add the row's pending messages to the sent set."""
        if row == task.row:
            return task
        return task._replace(row=row, sent=self.add(task.sent, self.pending_messages(row)))

    def is_waiting_offer(self, task: Task) -> bool:
        """Return whether a task is an offer without a slot, which no poll lists."""
        row = self.row(task)
        return row is not None and row.offered and row.state is RowState.RESERVED and not task.phase

    def awaited_messages(self, task: Task) -> tuple[int, ...]:
        """Return the messages whose answers the task's worker would act on."""
        row = self.row(task)
        if task.asks_for_holder and row.offered:
            return (self.messages.number(PermitRequest(row.binding, row.reservation)),)
        return self.pending_messages(task.row)

    def send_pending(self, task: Task) -> Task:
        return task._replace(sent=self.add(task.sent, self.awaited_messages(task)))

    def pending_messages(self, row: int) -> tuple[int, ...]:
        """Return a row's pending permit request or reports."""
        found = self._pending.get(row)
        if found is None:
            value: LedgerRow | None = self.rows[row]
            pending: tuple[Message, ...] = () if value is None else pending_reports(value)
            if value is not None and value.state is RowState.RESERVED:
                pending = (PermitRequest(value.binding, value.reservation),)
            found = self._pending[row] = tuple(self.messages.number(message_id) for message_id in pending)
        return found

    def recovered(self, task: Task, who: Incarnation) -> Task:
        """Return the task after startup recovery by a new incarnation. Opening a ledger syncs it."""
        key = (task.row, who, task.engine if self._inspects_lost_work else "")
        if key not in self._recovered:
            row: LedgerRow = self.rows[task.row]
            open_rows = [row] if row.answer is None else []
            observed, lost = recovery.recover_rows(
                open_rows, self._engines[task.engine], who.incarnation, self.host(who)
            )
            for _, loss in lost:
                row, _ = step(row, loss, now_ms=0)
            self._recovered[key] = (self.rows.number(_canonical(row)), "watching" if observed else "")
        number, phase = self._recovered[key]
        return self.with_row(task, number)._replace(phase=phase, unsynced_from=(), asks_for_holder=False)

    def host(self, who: Incarnation) -> Host | None:
        """Return where an incarnation runs, in as much detail as the search's host proofs need."""
        if "adopt_ledger" in self._bounds.budget:
            return Host(None, "0", container=Container(who.container, 0, 0))
        if self._keeps:
            return Host(who.worker, "0", who.incarnation, is_confined=True)
        return Host(who.worker, str(who.boot)) if self._loses_power else None

    def recheck_lost(self, task: Task, who: Incarnation) -> Task | None:
        """Recheck a lost attempt and return the updated task, or None if unchanged."""
        row: LedgerRow | None = self.rows[task.row]
        if not self._inspects_lost_work or row is None or row.state is not RowState.LOST or row.answer is None:
            return None
        found = recovery.recheck_lost(row, self._engines[task.engine], self.host(who), scan_processes=True)
        return None if found is None else self.step(task, found)[0]

    def hands_over(self, task: Task, by: str) -> Task:
        """Return the task after incarnation `by` has sent a handover report."""
        of = self.rows[task.row].binding
        message_id = HandOver(run_id=of.run_id, attempt=of.attempt, incarnation=of.incarnation, ledger=of.ledger, by=by)
        return task._replace(sent=self.add(task.sent, (self.messages.number(message_id),)))

    def add(self, set_id: int, more: tuple[int, ...]) -> int:
        """Add messages to an interned set."""
        have: tuple[int, ...] = self._sets[set_id] or ()
        both = tuple(sorted({*have, *more}))
        return NONE if not both else self._sets.number(both)

    def sent_messages(self, task: Task) -> Iterator[int]:
        """Yield every message ever sent for a task."""
        yield from self._sets[task.sent] or ()

    def envelope(self, message_id: int) -> Envelope:
        """Convert a message to its sender and checkpoint operation."""
        found = self._envelopes.get(message_id)
        if found is None:
            message: Message = self.messages[message_id]
            if isinstance(message, PermitRequest | FenceRequest):
                worker, ledger = message.binding.worker, message.binding.ledger
                op: Op = (
                    permit_op(Principal(worker, "worker"), message)
                    if isinstance(message, PermitRequest)
                    else fence_op(worker, message)
                )
            else:
                worker, ledger = message.incarnation[:-1], message.ledger
                op = ReportOp(worker, message)
            name = "ask" if isinstance(message, PermitRequest) else type(message).__name__
            found = self._envelopes[message_id] = Envelope(name, worker, ledger, self._ops.number(op))
        return found

    def answer(self, message_id: int, result: OpResult) -> Answer:
        """Convert an operation's result to the answer that the worker receives for this message."""
        is_report = not isinstance(self.messages[message_id], PermitRequest | FenceRequest)
        return to_answers([result], refused="evidence" if is_report else "denied").items[0]

    def receive_answer(self, task: Task, message_id: int, answer: Answer) -> Task:
        """Return the task after the worker receives the response to a pending report."""
        message: Message = self.messages[message_id]
        assert not isinstance(message, PermitRequest)
        command = command_for_answer(message, answer)
        return task if command is None else self.step(task, command)[0]

    def held(self, task: Task, incarnation: str) -> Held | None:
        """Return how a poll lists a task, or None if it does not."""
        row: LedgerRow | None = self.rows[task.row]
        if row is None or row.answer is not None or self.is_waiting_offer(task):
            return None
        return poll_entry(row, incarnation, resumed=bool(task.phase) and row.binding.incarnation != incarnation)

    def missing_row_report(self, run_id: str, n: int, incarnation: str, ledger: str) -> int:
        """Return the report for an attempt that is missing from the ledger."""
        return self.messages.number(CannotTell(run_id=run_id, attempt=n, incarnation=incarnation, ledger=ledger))


def refused(decision: Decision) -> bool:
    """Return whether the ledger denied the transition."""
    return isinstance(decision, Denied)


def _canonical(row: LedgerRow) -> LedgerRow:
    """Canonicalize a row by dropping its evidence and the kind of its final response."""
    return replace(row, evidence="", answer=None if row.answer is None else "final")


class _Reattached(NamedTuple):
    """A reattached job."""

    receipt: Receipt | None


class _Engine:
    """A stub engine holding one attempt's state, for recovery by a later incarnation.

    With `remote`, accepted jobs can be reattached. With `keeps`, it also knows outcomes missing from the ledger
    and can prove that a job has stopped.
    """

    def __init__(self, state: str, bounds: Bounds) -> None:
        self._state = state
        self._addressable = bounds.remote or bounds.keeps
        self._keeps = bounds.keeps
        self._confirms_exits = bounds.confirms_exits

    def has_main_process_exited(self, trace: WorkRef) -> bool:
        return self._confirms_exits and trace.execution_id is not None and self._state in "SFX"

    def reattach(self, trace: WorkRef) -> _Reattached | None:
        if self._keeps and self._state in "aSFRX":
            return _Reattached(None if self._state == "R" else Receipt("e1", 0))
        return _Reattached(None) if self._addressable and trace.execution_id is not None else None

    def late_outcome(self, trace: WorkRef) -> Outcome | None:
        del trace
        return ENDS.get(self._state) if self._keeps else None

    def is_cgroup_empty(self, cgroup: str) -> bool:
        del cgroup
        return self._keeps and self._state not in "ia"

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        del earlier, current
        return None if self._state in "ia" else "its container has exited"

    def check_liveness(self, trace: object) -> Liveness:
        del trace
        return Liveness("", alive=False)
