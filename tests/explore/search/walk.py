"""Breadth-first search for shortest counterexamples, then a backward liveness check from the goal states."""

import gc
import time
from array import array
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.explore.search import adoption, clock, offers, operators, owner, polls, rollback, workers
from tests.explore.search.bounds import Bounds
from tests.explore.search.checkpoint import TOO_LARGE
from tests.explore.search.invariants import first_violation, is_goal
from tests.explore.search.state import BUDGETS, State
from tests.explore.search.world import FAULT, Step, World

STUCK = "invariant 11: without new faults no end can be reached from here"


@dataclass
class SearchResult:
    """Search statistics, and the shortest trace to each violation."""

    name: str
    states: int = 0
    steps: int = 0
    checkpoints: int = 0
    seconds: float = 0.0
    whole: bool = True
    traces: dict[str, list[str]] = field(default_factory=dict)


def successors(world: World, s: State) -> Iterator[Step]:
    """Yield every step out of a state that the walk follows."""
    for part in (owner, polls, workers, operators, adoption, rollback, clock, offers):
        for step in part.steps(world, s):
            if step.wrong != TOO_LARGE:
                yield step


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """Every visited state stays reachable, so collections would only traverse millions of them."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


@_without_garbage_collection()
def walk(bounds: Bounds, *, first: bool = False, limit: int = 3_000_000) -> SearchResult:
    """Visit every state within the bounds; with `first`, stop at the first violation."""
    began = time.process_time()
    world = World(bounds)
    tree = _Tree(world)
    found = SearchResult(bounds.name)
    at = 0
    while at < len(tree.states) and not (first and found.traces):
        for step in successors(world, tree.states[at]):
            found.steps += 1
            bad = step.wrong or (first_violation(world, step.state) if step.state not in tree.index else "")
            if bad:
                tree.ends.add(at)
                if bad not in found.traces:
                    found.traces[bad] = [*tree.trace(at), describe_step(step)]
            elif len(tree.states) < limit or step.state in tree.index:
                tree.grow(at, step)
            else:
                found.whole = False
        at += 1
    if found.whole and not found.traces:
        found.traces |= {f"the walk is vacuous: it has no {what}": [] for what in _never_reached(world, tree.states)}
        stuck = tree.stuck()
        if stuck is not None:
            found.traces[STUCK] = [*tree.trace(stuck), *_describe_state(world, tree.states[stuck])]
    found.states, found.checkpoints = len(tree.states), len(world.checkpoint.states)
    found.seconds = time.process_time() - began
    return found


def _never_reached(world: World, states: list[State]) -> Iterator[str]:
    """Yield what the bounds allow but no state shows. A walk that lost those steps would find nothing wrong."""
    if not any(task.submissions for state in states for task in state.tasks):
        yield "launch"
    permits = (permit for state in states for task in state.tasks if task.submissions for permit in task.permits)
    if "offer" in world.bounds.budget and not any(reservation.startswith("offer") for _, reservation in permits):
        yield "launch of an offer"
    if world.bounds.idempotent:
        retried = [state.tasks[0] for state in states if state.tasks[1].submissions]
        if not retried:
            yield "launch of a retry"
        if world.bounds.workers > 1 and not any(first.success_arrived for first in retried):
            yield "late success beside a retry"
    for at, allowed in enumerate(states[0].budget):
        if allowed and all(state.budget[at] == allowed for state in states):
            yield BUDGETS[at]


class _Tree:
    """Visited states, their parents and the fault-free edges between them."""

    def __init__(self, world: World) -> None:
        self.world = world
        start = world.start()
        self.states = [start]
        self.index = {start: 0}
        self.parents = array("i", [-1])
        self.sources, self.targets = array("i"), array("i")
        self.ends: set[int] = set()

    def grow(self, at: int, step: Step) -> None:
        """Add a step's state as a child of state `at` if it is new, and record the edge unless it is a fault."""
        to = self.index.get(step.state)
        if to is None:
            to = self.index[step.state] = len(self.states)
            self.states.append(step.state)
            self.parents.append(at)
        if step.kind != FAULT:
            self.sources.append(at)
            self.targets.append(to)

    def trace(self, at: int) -> list[str]:
        """Describe the steps from the initial state to a state."""
        lines: list[str] = []
        while at:
            before = self.parents[at]
            way = successors(self.world, self.states[before])
            lines.append(describe_step(next(step for step in way if step.state == self.states[at])))
            at = before
        return lines[::-1]

    def stuck(self) -> int | None:
        """Return the first state that cannot reach a goal state without faults, or None."""
        into: list[list[int]] = [[] for _ in self.states]
        for source, target in zip(self.sources, self.targets, strict=True):
            into[target].append(source)
        fine = bytearray(len(self.states))
        queue = [at for at, state in enumerate(self.states) if at in self.ends or is_goal(self.world, state)]
        for at in queue:
            fine[at] = 1
        while queue:
            for source in into[queue.pop()]:
                if not fine[source]:
                    fine[source] = 1
                    queue.append(source)
        return next((at for at, ok in enumerate(fine) if not ok), None)


def describe_step(step: Step) -> str:
    text, *about = step.description
    return str(text) % tuple(about)


def _describe_state(world: World, s: State) -> list[str]:
    """Return trace lines for a state's runs, attempts, ledger rows and jobs."""
    view = world.view(s)
    lines = [f"    run {n}: {run.state.value}" for n, run in enumerate(view.runs.values(), 1)]
    for at, attempt in world.attempts(s):
        task = s.tasks[at]
        row = world.ledgers.row(task)
        kept = "no row" if row is None else f"row {row.state.value}{'' if row.answer is None else ', answered'}"
        marks = " unresolved" if attempt.unresolved else ""
        phase = f", hand {task.phase}" if task.phase else ""
        lines.append(f"    {world.name(at)}: {attempt.state.value}{marks}; {kept}{phase}; engine {task.engine}")
    return lines
