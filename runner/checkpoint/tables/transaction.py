"""The context that the operations of one command share."""

import sqlite3
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Self, cast

from msgspec import Struct
from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import NotificationEvent, OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Attempt, Event, Head, Run, SkipRange
from fencepost.runner.checkpoint.tables.access import routine_events
from fencepost.runner.checkpoint.tables.access.events import encode_fact
from fencepost.runner.checkpoint.tables.cache import Cache
from fencepost.runner.checkpoint.tables.runs.open_attempts import OpenAttempts
from fencepost.runner.checkpoint.tables.runs.run_counts import RunCounts
from fencepost.runner.local_dates import Dates

MAX_DISPLACED: Final = 1_200
"""How many occurrences one command may supersede, including those of dependent schedules.

This drains a backlog even with two levels of 32 dependents each.
"""
MAX_EVIDENCE_CHARS: Final = 5_000
"""Per event; longer than any attestation or report."""
_COMPACT_SINCE: Final = Feature.COMPACT_EVENTS.since


class Cause(Struct, frozen=True, gc=False):
    """The actor, operation and details of an audit event.

    Attributes:
        actor: name of the voter, worker or principal that asked.
        why: a reason code or a name, never a sentence.
        evidence: text supplied by the caller or worker, stored as given.
    """

    actor: str
    op: str
    why: str | None = None
    evidence: str | None = None
    fact: Fact | None = None


class ChangedPeriod(NamedTuple):
    """The local dates on which a schedule's runs or skips have changed, under one `id` of `once`."""

    schedule_id: str
    once_id: str
    dates: Dates


@dataclass(slots=True)
class Commit:
    """The command being applied.

    Attributes:
        head: already has this command's revision and time.
        voter: name of the voter that proposed.
        version: the command's cluster version, whose behavior every later release must reproduce.
        finished_runs: planned runs that ended in the running op, for the schedules that run after theirs.
        skips_to_copy: ranges that the running op recorded, and that dependants with required work inherit.
        failure_skips: new or existing skips that wait for a run which ended without success in the running op.
        changed_periods: those whose skips must be judged again at the end of the running op, in order.
        settled_skips: skipped or failed runs that the running op settled or unsettled, for their dependants.
        period_successes: the IDs of the runs under `once` that became Succeeded in the running op.
        changed_holders: the schedule ID and time of each record that may change what a surplus skip needs, and whether
            a person has resolved it as anything but done.
        operation: the caller and key of the current operation, if it has them.
        displace_budget: the remaining budget of `MAX_DISPLACED`.
        revision: the revision that this command makes; every row it changes carries it.
    """

    cache: Cache
    head: Head
    voter: str
    version: int
    finished_runs: list[Run] = field(default_factory=list)
    skips_to_copy: list[SkipRange] = field(default_factory=list)
    failure_skips: list[SkipRange] = field(default_factory=list)
    changed_periods: dict[ChangedPeriod, None] = field(default_factory=dict)
    changed_holders: dict[tuple[str, int], bool] = field(default_factory=dict)
    settled_skips: list[Run] = field(default_factory=list)
    period_successes: list[str] = field(default_factory=list)
    operation: Operation | None = None
    displace_budget: int = MAX_DISPLACED
    now_ms: int = field(init=False)
    revision: int = field(init=False)
    _changed: dict[str, None] = field(default_factory=dict)
    _events: list[NotificationEvent] = field(default_factory=list)
    _ordinal: int = 0
    _computed: tuple[Apply, object] | None = None

    def __post_init__(self) -> None:
        """Copy the commit's time and revision from its head."""
        self.now_ms, self.revision = self.head.now_ms, self.head.revision

    @classmethod
    def read_only(cls, db: sqlite3.Connection, now_ms: int, version: int) -> Self:
        """Return the context of a command proposed at `now_ms`, for checks that write nothing."""
        cache = Cache(db, OpenAttempts(), RunCounts())
        return cls(cache, replace(cache.head(), now_ms=max(cache.head().now_ms, now_ms)), "", version)

    @property
    def db(self) -> sqlite3.Connection:
        """The connection for arbitrary writes. Each access flushes and clears the cache, so do not keep the value."""
        return self.cache.flush_and_clear()

    @property
    def tables(self) -> sqlite3.Connection:
        """The connection for reads and for writes to uncached rows. Each access flushes, so do not keep the value."""
        return self.cache.tables()

    def has(self, feature: Feature) -> bool:
        """Return whether this command's cluster version has a behavior."""
        return feature.is_in(self.version)

    def compute_once[T](self, op: Apply, compute: Callable[[Commit, Apply], T]) -> T:
        """Return `compute(self, op)`, which an apply's scope check and its handler share. Only the last is kept."""
        if self._computed is None or self._computed[0] is not op:
            self._computed = op, compute(self, op)
        return cast("T", self._computed[1])

    def mark_changed(self, key: str) -> None:
        """Add a row's key to the current operation's `changed`."""
        self._changed[key] = None

    def take_changed(self) -> tuple[str, ...]:
        """Return and clear the keys of the rows changed since the last call, in order."""
        changed = tuple(self._changed)
        self._changed.clear()
        return changed

    def emit(self, event: NotificationEvent) -> None:
        """Add an event to the current operation's result, for the owner to log. This queues no notification."""
        self._events.append(event)

    def take_events(self) -> tuple[NotificationEvent, ...]:
        """Return and clear the events emitted since the last call, in order."""
        events = tuple(self._events)
        self._events.clear()
        return events

    def audit(
        self,
        cause: Cause,
        *,
        run_id: str | None = None,
        attempt: int | None = None,
        from_state: str | None = None,
        to_state: str | None = None,
        run_state: str | None = None,
    ) -> int:
        """Append an audit event and return its ordinal within this revision.

        The caller's `because` comment is prepended to the evidence, which is then truncated.
        """
        comment = (
            self.operation.because if self.operation is not None and self.operation.principal == cause.actor else None
        )
        why, observed, fact = cause.why, cause.evidence, None
        if cause.fact is not None and self.has(Feature.STORED_FACTS):
            message = cause.fact.message
            fact = encode_fact(replace(cause.fact, message=message[:MAX_EVIDENCE_CHARS]) if message else cause.fact)
        elif cause.fact is not None:
            why = legacy_text.event_text(legacy_text.EVENT_WHY, cause.fact) or why
            observed = legacy_text.event_text(legacy_text.EVENT_EVIDENCE, cause.fact) or observed
        evidence = f"{comment}; {observed}" if comment and observed else comment or observed
        evidence = evidence[:MAX_EVIDENCE_CHARS] if evidence else None
        at = (self.revision, self._ordinal, self.now_ms, cause.actor)
        event = Event(*at, run_id, attempt, cause.op, from_state, to_state, run_state, why, evidence, fact)
        self.cache.add_event(event, self.version)
        self._ordinal += 1
        return self._ordinal - 1

    def audit_routine(self, kind: routine_events.Kind, actor: str, run_id: str, attempt: int | None = None) -> None:
        """Append the same event as `audit`, but write a compact one without building it first."""
        key = routine_events.run_key(run_id)
        if key is None or self.operation is not None or self.version < _COMPACT_SINCE:
            op, from_state, to_state, run_state = kind
            states = {"from_state": from_state, "to_state": to_state, "run_state": run_state}
            self.audit(Cause(actor, op), run_id=run_id, attempt=attempt, **states)
            return
        (high, low), number = key, routine_events.KINDS[kind]
        after_ms = self.now_ms - (high >> 16)
        self.cache.add_routine_row((self.revision, self._ordinal, after_ms, actor, high, low, attempt or 0, number))
        self._ordinal += 1

    def put_attempt(self, attempt: Attempt) -> None:
        """Store an attempt and mark it as changed."""
        self.cache.put_attempt(attempt)
        self.mark_changed(f"attempt:{attempt.run_id}.{attempt.n}")

    def set_slot_holder(self, schedule_id: str, run_id: str | None) -> None:
        """Give the schedule's overlap slot to a run, or free it; update its row revision and mark it as changed."""
        self.cache.update_schedule(schedule_id, slot_run_id=run_id, revision=self.revision)
        self.mark_changed(f"schedule:{schedule_id}")

    def has_free_slot(self, pool: str) -> bool:
        """Return whether the pool exists and has a free slot."""
        found = self.cache.pool(pool)
        return found is not None and found.held < found.limit


Handlers = Mapping[type, Callable[[Commit, Any], OpResult]]
"""The function that applies each type of operation."""
