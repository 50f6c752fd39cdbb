"""Linearizability checker for client histories.

The search visits responses in time order. Before each, it linearizes pending calls until the answered one is included,
never revisiting a state. A read-only call is linearized as soon as its result matches. A call with an unknown outcome
may take effect at any time after it was sent, or never.

Sources: Wing and Gong, "Testing and verifying concurrent objects", JPDC 1993; Lowe, "Testing for linearizability", CCPE
2017 (just-in-time linearization, memoisation); Porcupine (partitioning by key).
"""

import heapq
from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Final

from tests.explore.linearizability.history import Done, NotDone, Operation, Unknown
from tests.explore.linearizability.model import Model

MAX_STATES: Final = 2_000_000


class Undecided(Exception):
    """The search limit was reached. Use shorter runs or fewer clients per key."""


@dataclass(frozen=True, slots=True)
class Violation:
    """A response that no linearization explains.

    Attributes:
        operation: the first one, in the order of answers, that cannot be explained.
        states: what the object can have held when the answer before this one came.
        around: operations on the same key that ended shortly before it or were still open, in the order of calls.
    """

    operation: Operation
    states: tuple[object, ...]
    around: tuple[Operation, ...]

    def __str__(self) -> str:
        around = "".join(f"\n    {operation}" for operation in self.around)
        return f"no order explains {self.operation}; the object can have held one of {self.states}; around it:{around}"


def check(history: Iterable[Operation], model: Model, max_states: int = MAX_STATES) -> list[Violation]:
    """Return at most one violation per key; an empty list means that the history is linearizable.

    Args:
        history: in any order.
        model: the sequential specification of each key.
        max_states: the search limit per key.

    Raises:
        Undecided: a key's search exceeded the limit.
    """
    by_key: dict[Hashable, list[Operation]] = defaultdict(list)
    for operation in history:
        if not isinstance(operation.outcome, NotDone):  # dropped, so any read of its effect is a violation
            by_key[operation.key].append(operation)
    found = (_Search(operations, model, max_states).violation() for operations in by_key.values())
    return [violation for violation in found if violation is not None]


@dataclass(frozen=True, slots=True)
class _Moment:
    """A response and the calls pending at that time. Each pending call is assigned one bit.

    Attributes:
        observes: whether the answered call only observes.
        changing: the open calls that may change the state, by number of bit.
        observing: the open calls that only observe, by bit.
        fresh: the bits of those that were not open yet at the answer before.
        unknown: how many calls of unknown outcome had been made.
    """

    operation: Operation
    bit: int
    observes: bool
    changing: dict[int, Operation]
    observing: dict[int, Operation]
    fresh: int
    unknown: int


@dataclass(frozen=True, slots=True)
class _SearchState:
    """A search state: the next response and the calls assumed to have taken effect.

    Attributes:
        ahead: the bits of open calls that may change the state and have happened.
        owed: the bits of open calls that only observe and have not happened yet.
        used: a bit for each call of unknown outcome that has happened.
    """

    moment: int
    state: Hashable
    ahead: int
    owed: int
    used: int


class _Visited:
    """Visited search states, with pruning of dominated states.

    Of two that are equal otherwise, the one that owes less and has used less is enough: what only observes may happen
    once more without harm, and what has an unknown outcome may happen later or never.
    """

    def __init__(self, max_states: int) -> None:
        self._seen: dict[tuple[int, Hashable, int], list[tuple[int, int]]] = defaultdict(list)
        self._left = max_states

    def enter(self, node: _SearchState) -> bool:
        """Record a state; return False if a visited state dominates it."""
        others = self._seen[node.moment, node.state, node.ahead]
        if any(owed & node.owed == owed and used & node.used == used for owed, used in others):
            return False
        if not self._left:
            raise Undecided
        self._left -= 1
        others.append((node.owed, node.used))
        return True


class _Search:
    """The search for a linearization of one key's operations."""

    def __init__(self, operations: Sequence[Operation], model: Model, max_states: int) -> None:
        self._operations, self._model = operations, model
        self._moments = _moments(operations, model)
        self._unknown: dict[Hashable, list[int]] = defaultdict(list)
        for number, operation in enumerate(_unknown(operations)):
            self._unknown[operation.call].append(number)
        self._visited = _Visited(max_states)
        self._todo: list[tuple[int, int, int, _SearchState]] = []
        self._pushed = 0

    def violation(self) -> Violation | None:
        """Run the search; return the first response that no order explains, or None. May raise `Undecided`."""
        if not self._moments:
            return None
        furthest, states = 0, {self._model.initial}
        self._push(self._place(0, self._model.initial, ahead=0, owed=self._moments[0].fresh, used=0))
        while self._todo:
            *_, node = heapq.heappop(self._todo)
            if not self._visited.enter(node):
                continue
            if node.moment > furthest:
                furthest, states = node.moment, set()
            if node.moment == furthest:
                states.add(node.state)
            moment = self._moments[node.moment]
            if not (node.owed if moment.observes else ~node.ahead) & moment.bit:
                if node.moment + 1 == len(self._moments):
                    return None
                self._push(self._next(node, moment))
            else:
                for after in self._after(node, moment):
                    self._push(after)
        culprit = self._moments[furthest].operation
        return Violation(culprit, tuple(states), _around(self._operations, culprit))

    def _push(self, node: _SearchState) -> None:
        """Queue a state, ordered by furthest progress, then fewest unknown calls used, then most recent."""
        self._pushed += 1
        heapq.heappush(self._todo, (-node.moment, node.used.bit_count(), -self._pushed, node))

    def _next(self, node: _SearchState, moment: _Moment) -> _SearchState:
        """Advance to the next response, dropping the completed call."""
        owed = node.owed | self._moments[node.moment + 1].fresh
        return self._place(node.moment + 1, node.state, node.ahead & ~moment.bit, owed, node.used)

    def _after(self, node: _SearchState, moment: _Moment) -> Iterator[_SearchState]:
        """Yield the states reached by linearizing one more call, most likely last."""
        for call, numbers in self._unknown.items():
            after, _ = self._model.step(node.state, call)
            if after == node.state:
                continue
            # Of equal calls the earliest one may do whatever a later one may.
            unused = (number for number in numbers if number < moment.unknown and not node.used >> number & 1)
            if (number := next(unused, None)) is not None:
                yield self._place(node.moment, after, node.ahead, node.owed, node.used | 1 << number)
        for bit, operation in sorted(moment.changing.items(), key=lambda item: item[0] == moment.bit):
            if not node.ahead & bit:
                after, result = self._model.step(node.state, operation.call)
                if result == _done(operation).result:
                    yield self._place(node.moment, after, node.ahead | bit, node.owed, node.used)

    def _place(self, number: int, state: Hashable, ahead: int, owed: int, used: int) -> _SearchState:
        """Build a search state, linearizing every pending read whose result matches."""
        for bit, operation in self._moments[number].observing.items():
            if owed & bit and self._model.step(state, operation.call)[1] == _done(operation).result:
                owed &= ~bit
        return _SearchState(number, state, ahead, owed, used)


def _moments(operations: Sequence[Operation], model: Model) -> list[_Moment]:
    """Return the answers in order; at one instant all calls come first, since they may overlap."""
    events: list[tuple[float, bool, int]] = []
    for number, operation in enumerate(operations):
        events.append((operation.called, False, number))
        if isinstance(operation.outcome, Done):
            assert operation.outcome.answered >= operation.called, f"answered before it was asked: {operation}"
            events.append((operation.outcome.answered, True, number))
    moments: list[_Moment] = []
    changing: dict[int, Operation] = {}
    observing: dict[int, Operation] = {}
    bits: dict[int, int] = {}
    fresh = unknown = 0
    for _, is_answer, number in sorted(events):
        operation = operations[number]
        if isinstance(operation.outcome, Unknown):
            unknown += 1
            continue
        observes = model.observes(operation.call, _done(operation).result)
        if not is_answer:
            bit = bits[number] = next(1 << n for n in count() if 1 << n not in changing and 1 << n not in observing)
            (observing if observes else changing)[bit] = operation
            fresh |= bit if observes else 0
            continue
        bit = bits.pop(number)
        moments.append(_Moment(operation, bit, observes, dict(changing), dict(observing), fresh, unknown))
        fresh = 0
        del (observing if observes else changing)[bit]
    return moments


def _unknown(operations: Iterable[Operation]) -> list[Operation]:
    """Return the calls of unknown outcome, in their order."""
    return sorted((o for o in operations if isinstance(o.outcome, Unknown)), key=lambda o: o.called)


def _done(operation: Operation) -> Done:
    """Return an operation's outcome, asserting that it is `Done`."""
    assert isinstance(operation.outcome, Done)
    return operation.outcome


def _around(operations: Sequence[Operation], culprit: Operation, margin: int = 8) -> tuple[Operation, ...]:
    """Return context for a violation: the latest completed and pending operations."""
    end = _done(culprit).answered
    begun = [operation for operation in operations if operation.called <= end]
    answered = [o for o in begun if isinstance(o.outcome, Done) and o.outcome.answered <= end]
    still_open = [o for o in begun if o not in answered]
    latest = sorted(answered, key=lambda o: _done(o).answered)
    return tuple(sorted((*latest[-margin:], *still_open[-margin:]), key=lambda o: o.called))
