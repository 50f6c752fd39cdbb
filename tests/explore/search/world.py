"""Shared context for generating steps. All decisions are made by the product's transition functions.

There is no message queue: a sent message may arrive at any later time, repeatedly or never. Steps other than faults
and operator choices are `ONWARD`; the liveness check requires a goal state to be reachable without faults.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from fencepost.runner import ids
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.records import Attempt
from tests.explore.search.bounds import Bounds
from tests.explore.search.checkpoint import CLUSTER, SCHEDULE, Change, CheckpointView, MemoizedCheckpoint, interval_ms
from tests.explore.search.ledgers import LedgerModel
from tests.explore.search.state import BUDGETS, Incarnation, State, Task

ONWARD, FAULT, PERSON = "onward", "fault", "person"
NOBODY = -1


class Step(NamedTuple):
    """A transition: description (format and arguments), kind, next state and any violation."""

    description: tuple[object, ...]
    kind: str
    state: State
    wrong: str = ""


@dataclass
class World:
    """Context shared by all states of one search."""

    bounds: Bounds
    remembered: dict[object, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.checkpoint = MemoizedCheckpoint(self.bounds)
        self.ledgers = LedgerModel(self.checkpoint.numbered, self.bounds)
        self.instants = [interval_ms(self.bounds) * (r + 1) for r in range(self.bounds.runs)]
        self.run_ids = [ids.run_id(CLUSTER, SCHEDULE, ids.format_timestamp(ms), ms) for ms in self.instants]
        self.task_indexes = {
            (run_id, n + 1): r * self.bounds.attempts + n
            for r, run_id in enumerate(self.run_ids)
            for n in range(self.bounds.attempts)
        }

    def memoized[T](self, key: object, make: Callable[[], T]) -> T:
        """Memoize `make()` under `key`."""
        found = self.remembered.get(key)
        if found is None:
            found = self.remembered[key] = make()
        return found

    def start(self) -> State:
        """Return the first state: a schedule is applied, its workers run, nothing is due yet."""
        incarnations = tuple(new_incarnation(f"w{w + 1}", f"w{w + 1}-disk", 1, ()) for w in range(self.bounds.workers))
        return State(
            checkpoint=self.checkpoint.start,
            in_contact=(NOBODY,) * self.bounds.workers,
            incarnations=incarnations,
            tasks=(Task(),) * len(self.task_indexes) * (2 if "adopt" in self.bounds.budget else 1),
            budget=tuple(self.bounds.budget.get(what, 0) for what in BUDGETS),
        )

    def view(self, s: State) -> CheckpointView:
        return self.checkpoint.view(s.checkpoint)

    def attempts(self, s: State) -> Iterator[tuple[int, Attempt]]:
        """Yield (task index, attempt) for every attempt in the checkpoint."""
        for run_id, attempts in self.view(s).attempts.items():
            for attempt in attempts:
                yield self.task_indexes[run_id, attempt.n], attempt

    def attempt(self, s: State, at: int) -> Attempt | None:
        """Return the attempt of a task, or None."""
        run_id, n = self.key(at)
        attempts = self.view(s).attempts.get(run_id, [])
        return attempts[n - 1] if n <= len(attempts) else None

    def key(self, at: int) -> tuple[str, int]:
        """Return the run ID and attempt number for a task index."""
        run, n = divmod(self.original(at), self.bounds.attempts)
        return self.run_ids[run], n + 1

    def name(self, at: int) -> str:
        """Return the trace label for a task index."""
        run, n = divmod(self.original(at), self.bounds.attempts)
        return f"{run + 1}.{n + 1}{'' if at == self.original(at) else ' at its adopter'}"

    def original(self, at: int) -> int:
        """Return the index of the task that launched the work of task `at`, which may be an adopter's."""
        return at % len(self.task_indexes)

    def holders(self, s: State, at: int) -> range:
        """Return the indexes of all tasks of the same attempt: the original, then any adopter's."""
        return range(self.original(at), len(s.tasks), len(self.task_indexes))

    def commit(self, s: State, op: int) -> tuple[State, Change, str]:
        """Commit an operation; return the new state, the change and any violation."""
        change = self.checkpoint.apply(s.checkpoint, op)
        after = s if change.checkpoint == s.checkpoint else s._replace(checkpoint=change.checkpoint)
        kind, wrong = change.result.kind, change.wrong
        if kind == "claimed":
            wrong = wrong or _grant_violation(s, self.checkpoint.numbered[op].incarnation, "a claim")
        if (
            kind == "done"
            and s.frozen
            and change.checkpoint != s.checkpoint
            and isinstance(self.checkpoint.numbered[op], Materialise)
        ):
            wrong = wrong or "an instant materialised while frozen"
        if kind == "granted":
            after, fault = self._permitted(s, after, self.checkpoint.numbered[op], change)
            wrong = wrong or fault
        return after, change, wrong

    def _permitted(self, s: State, after: State, op: AdmitOp, change: Change) -> tuple[State, str]:
        """Add a granted permit to the state `after`; return the new state and any violation."""
        at = self.task_indexes[op.binding.run_id, op.binding.attempt]
        task, who = after.tasks[at], (op.binding.incarnation, op.reservation)
        if who in task.permits:
            return after, ""
        wrong = _grant_violation(s, who[0], "a permit") or ("invariant 1: a second permit" if task.permits else "")
        if change.result.again:
            wrong = wrong or "invariant 1: a permit is said to be repeated that was never given"
        return after.with_task(at, task._replace(permits=(*task.permits, who))), wrong


def _grant_violation(s: State, incarnation: str, what: str) -> str:
    """Return a violation if a claim or permit is issued during a freeze or to an attested incarnation, else ""."""
    if s.frozen:
        return f"{what} while frozen"
    if any(each.incarnation == incarnation and each.attested for each in s.incarnations):
        return f"{what} for an incarnation that was attested quiescent"
    return ""


def new_incarnation(worker: str, ledger: str, number: int, incarnations: tuple[Incarnation, ...]) -> Incarnation:
    """Return a new incarnation of a worker."""
    nth = sum(each.worker == worker for each in incarnations)
    new = Incarnation(worker, ledger, f"{worker}{'abcdef'[nth]}", number)
    last = next((each for each in reversed(incarnations) if each.ledger == ledger), new)
    return new._replace(generation=last.generation, witnessed=last.witnessed, boot=last.boot)


def host_of(s: State, worker: str, ledger: str) -> int:
    """Return the index of the live incarnation that has this ledger open, or `NOBODY`."""
    for i, each in enumerate(s.incarnations):
        if each.alive and (each.worker, each.ledger) == (worker, ledger):
            return i
    return NOBODY


def is_handled_by(task: Task, who: Incarnation) -> bool:
    """Return whether this incarnation is handling a task. Only one process uses a ledger at a time."""
    return bool(task.phase) and who.alive and task.ledger == who.ledger


def incarnation_index(s: State, incarnation: str) -> int:
    """Return an incarnation's index, or `NOBODY`."""
    return next((i for i, each in enumerate(s.incarnations) if each.incarnation == incarnation), NOBODY)
