"""Remembers the order in which waiting groups take turns, and which of them need not be examined.

It only decides where a scan looks. Whether a group may start a run is always read from the stored rows.
"""

import sqlite3
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from heapq import heappop, heappush
from itertools import count, islice
from typing import Final

from fencepost.runner.checkpoint.tables.runs import grouped
from fencepost.runner.checkpoint.tables.runs.claimable import Scope
from fencepost.runner.checkpoint.tables.runs.grouped import GroupKey
from fencepost.runner.checkpoint.tables.runs.set_aside import KEPT_MS_PER_ENTRY, MAX_AUDIENCES, MIN_KEPT_MS, Causes
from fencepost.runner.planning.sorted_list import SortedList
from fencepost.runner.workers.assignment import Assignment

MAX_WOKEN: Final = 1_000
"""Per turn: changed rows, expired timers, and groups that a sweep lists."""
MAX_DRIFT_MS: Final = 1_000
"""If cluster time gains more on the rate clock, the timers that were derived from it are late."""
READY: Final = None
"""The key of the lot whose groups have no known obstacle."""

Member = tuple[int, GroupKey]
"""A group with its turn."""

_SWEEP_AFTER: Final = frozenset({"head", "pool"})


@dataclass(slots=True, eq=False)
class Lot:
    """The groups of one pool and namespace that wait for the same thing, in the order of their turns.

    Attributes:
        blocked_for: the audiences (`set_aside`) of `causes` for which none of them has a run.
    """

    key: Hashable
    causes: Causes
    blocked_for: frozenset[Hashable]
    members: SortedList[Member] = field(default_factory=SortedList)
    size: int = 0


class GroupQueues:
    """Every group with a Pending run has a turn. It is in a lot, or else waits for a timer or for its rows to change.

    Attributes:
        lots: by pool and namespace, those that were served longest ago first.
        ungrouped_turns: by namespace, the turn of the work without a group.
        is_behind: work is left for the next turn, which should follow at once.
    """

    def __init__(self) -> None:
        self.lots: dict[Scope, dict[Hashable, Lot]] = {}
        self.ungrouped_turns: dict[str, int] = {}
        self.is_behind = False
        self._turns: dict[GroupKey, int] = {}
        self._lot_of: dict[GroupKey, Lot] = {}
        self._next_turn = count(1)
        self._served_last: dict[str, GroupKey | None] = {}
        self._timers: list[tuple[int, GroupKey]] = []
        self._timer_of: dict[GroupKey, int] = {}
        self._changed: deque[str] = deque()
        self._held: set[str] = set()
        self._is_active = False
        self._swept_until: GroupKey | None = None
        self._sweep_ms = self._offset_ms = 0

    @property
    def next_timer_ms(self) -> int | None:
        """The next time of the rate clock at which a group's wait ends."""
        return self._timers[0][0] if self._timers else None

    def record_changes(self, keys: Iterable[str]) -> None:
        """Note an operation's `OpResult.changed`. While no group waits, the sweep that finds the first one suffices."""
        if self._is_active:
            self._changed.extend(key for key in keys if not key.startswith(("attempt:", "operation:")))

    def record_claims(self, claims: Sequence[Assignment]) -> None:
        """Move the claims' groups, in order, to the back."""
        for claim in claims:
            self._served_last[claim.namespace] = claim.group
            self._move_back(claim.namespace, claim.group)
            if claim.group is not None and (scope := claim.group[:2]) in self.lots:
                self.lots[scope] = self.lots.pop(scope)

    def refresh(self, db: sqlite3.Connection, now_ms: int, clock_ms: int) -> None:
        """Begin a turn: add new groups, and wake those whose rows have changed or whose wait has ended."""
        self.is_behind = False
        if not grouped.has_waiting(db):
            if self._is_active:
                self._clear()
            return
        if not self._is_active or now_ms - clock_ms > self._offset_ms + MAX_DRIFT_MS:
            self._is_active, self._sweep_ms, self._offset_ms = True, clock_ms, now_ms - clock_ms
        self._offset_ms = min(self._offset_ms, now_ms - clock_ms)
        woken = [*self._take_changed(db, clock_ms), *self._take_timers(clock_ms), *self._sweep(db, clock_ms)]
        joined = dict.fromkeys(group[1] for group in woken if group not in self._turns)
        for group in woken:
            if group not in self._turns:
                self._turns[group] = next(self._next_turn)
            self._put(group, READY)
        for namespace in joined:  # a newcomer need not wait for a second turn of the group that has just had one
            if namespace in self._served_last:
                self._move_back(namespace, self._served_last[namespace])
        has_timers = bool(self._timers) and self._timers[0][0] <= clock_ms
        self.is_behind = (
            bool(self._changed) or has_timers or self._sweep_ms <= clock_ms or self._swept_until is not None
        )

    def park(
        self, group: GroupKey, until_ms: int | None, causes: Causes, audience_of: Callable[[Causes], Hashable]
    ) -> None:
        """Pass over a group until its rows change, the rate clock reaches `until_ms`, or the audience is another."""
        self._held |= causes.held
        if until_ms is not None and until_ms < self._timer_of.get(group, until_ms + 1):
            self._timer_of[group] = until_ms
            heappush(self._timers, (until_ms, group))
        if not causes:
            self._take_out(group)
            return
        # Its causes only grow, or workers that it waits for in different ways would pass it back and forth.
        lot = self._lot_of[group]
        causes = causes.union(lot.causes)
        blocked_for = frozenset({audience_of(causes)})
        if lot.causes.key == causes.key and len(lot.blocked_for) < MAX_AUDIENCES:
            blocked_for |= lot.blocked_for
        self._put(group, (causes.key, blocked_for), causes, blocked_for)

    def _take_changed(self, db: sqlite3.Connection, clock_ms: int) -> list[GroupKey]:
        """Return the waiting groups that the next changes affect, and forget those that no longer wait."""
        ids: dict[str, list[str]] = {"run": [], "schedule": []}
        for _ in range(min(len(self._changed), MAX_WOKEN)):
            kind, _colon, key = self._changed.popleft().partition(":")
            ids.setdefault(kind, []).append(key)
        if not (_SWEEP_AFTER.isdisjoint(ids) and self._held.isdisjoint(ids["schedule"])):
            self._sweep_ms = clock_ms
            self._held.clear()
        changed = grouped.changed_groups(db, ids["run"], ids["schedule"]) if ids["run"] or ids["schedule"] else {}
        for group, is_waiting in changed.items():
            if not is_waiting and group in self._turns:
                self._take_out(group)
                del self._turns[group]
        return [group for group, is_waiting in changed.items() if is_waiting]

    def _take_timers(self, clock_ms: int) -> list[GroupKey]:
        due = []
        for _ in range(MAX_WOKEN):
            if not self._timers or self._timers[0][0] > clock_ms:
                break
            at_ms, group = heappop(self._timers)
            if self._timer_of.get(group) == at_ms:
                del self._timer_of[group]
                due.append(group)
        return [group for group in due if group in self._turns]

    def _sweep(self, db: sqlite3.Connection, clock_ms: int) -> list[GroupKey]:
        """Return the next slice of all waiting groups, oldest first, if a sweep is due or under way."""
        if self._swept_until is None:
            if clock_ms < self._sweep_ms:
                return []
            self._swept_until = grouped.BEFORE_ALL
            self._sweep_ms = clock_ms + MIN_KEPT_MS + len(self._turns) * KEPT_MS_PER_ENTRY
        found = list(islice(grouped.waiting_groups(db, self._swept_until), MAX_WOKEN))
        self._swept_until = found[-1][1] if len(found) == MAX_WOKEN else None
        return [group for _, group in sorted(found)]

    def _move_back(self, namespace: str, group: GroupKey | None) -> None:
        if group is None:
            self.ungrouped_turns[namespace] = next(self._next_turn)
        elif group in self._turns:
            lot = self._take_out(group)
            self._turns[group] = next(self._next_turn)
            if lot is not None:
                self._put(group, lot.key, lot.causes, lot.blocked_for)

    def _put(
        self,
        group: GroupKey,
        key: Hashable,
        causes: Causes | None = None,
        blocked_for: frozenset[Hashable] = frozenset(),
    ) -> None:
        if group in self._lot_of and self._lot_of[group].key == key:
            return
        self._take_out(group)
        lots = self.lots.setdefault(group[:2], {})
        if key not in lots:
            lots[key] = Lot(key, Causes() if causes is None else causes, blocked_for)
        lot = self._lot_of[group] = lots[key]
        lot.members.add((self._turns[group], group))
        lot.size += 1

    def _take_out(self, group: GroupKey) -> Lot | None:
        """Remove a group from its lot, if it is in one, and return that lot."""
        if (lot := self._lot_of.pop(group, None)) is None:
            return None
        lot.members.remove((self._turns[group], group))
        lot.size -= 1
        if not lot.size:
            del self.lots[group[:2]][lot.key]
            if not self.lots[group[:2]]:
                del self.lots[group[:2]]
        return lot

    def _clear(self) -> None:
        self._is_active, self._swept_until = False, None
        for each in (self.lots, self._turns, self._lot_of, self._timers, self._timer_of, self._changed, self._held):
            each.clear()
