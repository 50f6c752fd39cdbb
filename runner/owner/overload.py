"""Tracks the namespaces that have more work than the owner can start (runner/owner/DESIGN.md).

A namespace is *behind* while turns leave some of its due work, *busy* until shortly afterwards, and *overloaded* once
it has been behind for `OVERLOADED_AFTER_MS`. All others are *quiet*. Times are cluster time.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.records import Schedule

OVERLOADED_AFTER_MS: Final = 2_000
BUSY_FOR_MS: Final = 2_000
UNCLAIMED_FOR_MS: Final = 500
"""How long unclaimed runs keep a namespace behind. Turns without a free slot cannot see them."""
MAX_TURN_GAP_MS: Final = 10_000
"""A longer gap between two turns is an outage, even in the middle of a backlog."""
SKIP_BATCH_MS: Final = 5_000
"""How long a blocked schedule's skips are collected before they are recorded."""
MANY_SKIPS: Final = 100
"""A namespace's skips are batched above this many per second, and it is behind with this many schedules postponed."""
MIN_SHARE_OPS: Final = 8
"""The smallest budget for callers' operations, and for the owner's own."""
LAUNCH_MS: Final = 250
"""How long turns stay short for a quiet namespace's claim whose worker has not requested the permit."""
LOOKAHEAD_MS: Final = 200
"""Turns shrink for this long before a quiet occurrence: one full turn, and the followers' time to apply it."""
SHORTEST_TURNS_PER_S: Final = 15
"""Limit on turns under a third of the full size. Each pays for a commit, so a steady trickle of quiet runs would ruin throughput."""
DUE_PAUSE_MS: Final = 20
"""No turn starts this shortly before a quiet namespace's occurrence."""
PERMIT_PAUSE_MS: Final = 40
"""How long after a quiet namespace's claim the next turn waits for the permit request."""
PAUSE_EVERY_MS: Final = 400
"""The mean interval between pauses is at least this, which limits them to a tenth of the owner's time."""


@dataclass(slots=True, eq=False)
class Backlogs:
    """The load of each namespace in one epoch.

    Attributes:
        inherited_ms: the time of the previous owner's last command.
        behind_since_ms: for each namespace that is behind, since when.
        launching: the deadline of each run of a quiet namespace that is claimed but has no permit yet.
    """

    inherited_ms: int = 0
    behind_since_ms: dict[str, int] = field(default_factory=dict)
    launching: dict[str, int] = field(default_factory=dict)
    _busy_until_ms: dict[str, int] = field(default_factory=dict)
    _unclaimed_until_ms: dict[str, int] = field(default_factory=dict)
    _skips_drain_ms: dict[str, int] = field(default_factory=dict)  # leaky buckets, as the time when each is empty
    _shortest_drain_ms: int = 0
    _pauses_drain_ms: int = 0
    _has_new_claim: bool = False
    _last_turn_ms: int = 0
    _serving_since_ms: int = 0
    _edited_ms: dict[str, int] = field(default_factory=dict)

    @property
    def is_any_busy(self) -> bool:
        """Whether, as of the last turn, any namespace was behind on planning or claims within `BUSY_FOR_MS`."""
        return bool(self._busy_until_ms)

    def record_turn(self, now_ms: int, unplanned: Collection[str], unclaimed: Iterable[str]) -> None:
        """Update which namespaces are behind and busy, given those that a turn left with unplanned or unclaimed work.

        Expired skip counters and `launching` entries are dropped.
        """
        if now_ms - self._last_turn_ms > MAX_TURN_GAP_MS:
            self._serving_since_ms = now_ms
        self._last_turn_ms = now_ms
        self._unclaimed_until_ms = _unexpired(self._unclaimed_until_ms, now_ms)
        self._unclaimed_until_ms.update(dict.fromkeys(unclaimed, now_ms + UNCLAIMED_FOR_MS))
        behind = (*unplanned, *self._unclaimed_until_ms)
        self.behind_since_ms = {name: self.behind_since_ms.get(name, now_ms) for name in behind}
        if not behind:
            self._edited_ms.clear()
        self._busy_until_ms = _unexpired(self._busy_until_ms, now_ms) | dict.fromkeys(behind, now_ms + BUSY_FOR_MS)
        self._skips_drain_ms = _unexpired(self._skips_drain_ms, now_ms)
        self.launching = _unexpired(self.launching, now_ms)

    def record_claim(self, namespace: str, run_id: str, now_ms: int) -> None:
        """Add a run to `launching` for `LAUNCH_MS` and request a pause, if its namespace is quiet and another busy.

        Busy means behind on its work within `BUSY_FOR_MS`, and quiet means not busy.
        """
        if self._busy_until_ms and namespace not in self._busy_until_ms:
            self.launching[run_id] = now_ms + LAUNCH_MS
            self._has_new_claim = True

    def record_skips(self, namespace: str, count: int, now_ms: int) -> bool:
        """Add overlap skips to a leaky bucket; return whether to batch them, above `MANY_SKIPS` a second sustained."""
        drain_ms = max(self._skips_drain_ms.get(namespace, 0), now_ms) + count * 1000 // MANY_SKIPS
        self._skips_drain_ms[namespace] = min(drain_ms, now_ms + 2 * SKIP_BATCH_MS)
        return drain_ms > now_ms + OVERLOADED_AFTER_MS

    def overloaded(self, now_ms: int) -> dict[str, int]:
        """Map the namespaces behind for at least `OVERLOADED_AFTER_MS`, in order of name, to when they fell behind."""
        behind = sorted(self.behind_since_ms.items())
        return {name: since_ms for name, since_ms in behind if now_ms - since_ms >= OVERLOADED_AFTER_MS}

    def deferred_since_ms(self, namespace: str, due_ms: int) -> int | None:
        """Return since when load, rather than an outage, has delayed a schedule due at `due_ms`; None if it has not."""
        since_ms = self.behind_since_ms.get(namespace)
        return due_ms if since_ms is not None and due_ms < self.inherited_ms else since_ms

    def record_edits(self, schedule_ids: Iterable[str], now_ms: int) -> None:
        """Note that schedules were applied or enabled. No backlog excuses the lateness that they had until then."""
        if self.behind_since_ms:
            self._edited_ms.update(dict.fromkeys(schedule_ids, now_ms))

    def excused_since_ms(self, row: Schedule, now_ms: int) -> int | None:
        """Return since when only this owner's backlog has delayed a schedule, which makes no occurrence a misfire."""
        since_ms = self.behind_since_ms.get(row.spec.namespace)
        if since_ms is None or now_ms - self._last_turn_ms > MAX_TURN_GAP_MS:
            return None
        return max(since_ms, self._serving_since_ms, self._edited_ms.get(row.schedule_id, 0))

    def take_budget(self, limit: int, now_ms: int, due_ms: Mapping[str, int]) -> int:
        """Return this turn's operation limit, counting it against `SHORTEST_TURNS_PER_S` if it is that short.

        A launch waits for several turns, so they shrink from `limit` while a quiet namespace launches beside a busy one.

        Args:
            due_ms: the next fire time of each namespace that has one within `LOOKAHEAD_MS`.
        """
        waits_ms = self._quiet_waits_ms(now_ms, due_ms)
        if not self._busy_until_ms or not (waits_ms or self.launching):
            return limit
        budget = 0 if self.launching else limit * min(waits_ms) // LOOKAHEAD_MS
        if budget < limit // 3:
            drain_ms = max(self._shortest_drain_ms, now_ms) + 1000 // SHORTEST_TURNS_PER_S
            if drain_ms > now_ms + 1000:
                return limit // 3
            self._shortest_drain_ms = drain_ms
        return max(budget, MIN_SHARE_OPS)

    def take_pause_ms(self, now_ms: int, due_ms: Mapping[str, int]) -> int:
        """Return how long to delay the next turn, usually 0, and count a pause against `PAUSE_EVERY_MS`.

        A turn that starts just before a quiet namespace's occurrence or permit request would make it wait for a whole
        commit. Each turn's claims get one pause. `due_ms` is as for `take_budget`.
        """
        has_new_claim, self._has_new_claim = self._has_new_claim, False
        waits_ms = self._quiet_waits_ms(now_ms, due_ms)
        if has_new_claim:
            pause_ms = min([PERMIT_PAUSE_MS, *waits_ms])
        else:
            pause_ms = min((each for each in waits_ms if each <= DUE_PAUSE_MS), default=0)
        if pause_ms <= 0 or self._pauses_drain_ms > now_ms + 1000:
            return 0
        self._pauses_drain_ms = max(self._pauses_drain_ms, now_ms) + PAUSE_EVERY_MS
        return pause_ms

    def _quiet_waits_ms(self, now_ms: int, due_ms: Mapping[str, int]) -> list[int]:
        """Return the time until each namespace in `due_ms` without a recent backlog is due; negative if overdue."""
        return [at_ms - now_ms for name, at_ms in due_ms.items() if name not in self._busy_until_ms]


def _unexpired(deadlines_ms: Mapping[str, int], now_ms: int) -> dict[str, int]:
    """Return the items whose deadline is after `now_ms`."""
    return {key: until_ms for key, until_ms in deadlines_ms.items() if until_ms > now_ms}
