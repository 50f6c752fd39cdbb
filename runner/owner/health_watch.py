"""Decides when the start and the end of a condition are notified.

The checkpoint records each open alert, so that a new owner neither repeats it nor forgets its recovery.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from math import inf
from typing import Final, cast

from fencepost.conditions import health
from fencepost.conditions.definition import LASTING_S, Condition
from fencepost.models.common import ClusterEventType
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.runner.checkpoint.ops.schedule_ops import (
    AlertMember,
    AlertUpdate,
    ClusterTrouble,
    ConditionChanged,
    Ending,
    WorkStranded,
)
from fencepost.runner.checkpoint.tables.alerts.open_alerts import LOG, OpenAlerts
from fencepost.runner.checkpoint.tables.recovery.time_jumps import MIN_JUMP_MS
from fencepost.runner.owner.problems import (
    CHECK_EVERY_S,
    CLEAR_AFTER_S,
    Problem,
    advance,
    kind_of,
    late_problem_id,
    parse_ms,
)
from fencepost.runner.owner.rule_alerts import Check, PageDraft, RuleAlerts
from fencepost.runner.schedule_spec import STRANDED

MAX_CHANGES: Final = 100
"""Per check and rule; the rest follow in the next check."""
HealthOp = ClusterTrouble | WorkStranded | ConditionChanged


@dataclass(slots=True)
class _EventTimer:
    """Times a problem that has an event type of its own."""

    count: int
    present_s: float = 0.0
    absent_s: float = 0.0


@dataclass(slots=True, eq=False)
class HealthWatch:
    """Turns one owner's successive checks into the operations that open and end alerts.

    Attributes:
        next_due_s: the time from the last check until a problem pages or is over, if nothing changes.
    """

    console_url: str | None = None
    next_due_s: float = 0.0
    _problems: dict[str, Problem] = field(default_factory=dict)
    _events: dict[tuple[str, str], _EventTimer] = field(default_factory=dict)
    _paged_s: dict[str, dict[str, float]] = field(default_factory=dict)
    _undecided: Collection[str] = ()
    _checks: int = 0
    _watched_s: float = 0.0
    _retried_s: float = 0.0

    def observe(
        self,
        status: StatusForm,
        conditions: Sequence[Condition],
        of_work: Iterable[Condition],
        elapsed_s: float,
        undecided: Collection[str] = (),
    ) -> Iterator[None]:
        """Record a check, `elapsed_s` after the previous one, in the steps of `advance`.

        Args:
            conditions: those of the status.
            of_work: those of single schedules and tasks, which can be many.
            undecided: the kinds of problem whose absence proves nothing.
        """
        self._checks += 1
        self._watched_s, self._undecided = self._watched_s + elapsed_s, undecided
        now_ms = parse_ms(status.checked_at or status.now) if status.clock == "ok" else None
        found = chain(conditions, of_work)
        yield from advance(self._problems, found, elapsed_s, now_ms)
        events = dict(_single_events(status, conditions))
        for key in self._events.keys() - events.keys():
            self._events[key].absent_s += elapsed_s if self._events[key].absent_s else CHECK_EVERY_S
            if self._events[key].absent_s >= (CLEAR_AFTER_S if "/not_started/" in key[1] else 0.0):
                del self._events[key]
        for key, count in events.items():
            self._events[key] = _EventTimer(
                count, self._events[key].present_s + elapsed_s if key in self._events else 0
            )

    def absent_members(self, recorded: OpenAlerts) -> Iterator[AlertMember | None]:
        """Yield the members of open alerts whose problem is over, and whose ending `changes` needs.

        None only lets the caller pause.
        """
        formerly_late: dict[str, tuple[Problem, ...]] = {}
        for problem in self._problems.values():
            if problem.conditions[0].finding.was_late:
                name = late_problem_id(problem.conditions[0])
                formerly_late[name] = (*formerly_late.get(name, ()), problem)
            yield None
        for alerts in recorded.conditions.values():
            for alert in alerts.values():
                for member in alert.members:
                    if not self._is_decided(kind_of(member.problem)):
                        yield None
                        continue
                    is_over = member.problem not in self._problems or self._problems[member.problem].is_over
                    continuing = formerly_late.get(member.problem, ())
                    is_absent = is_over and not any(each.continues(member) for each in continuing)
                    yield member if is_absent and member.ending is None else None

    def changes(
        self, status: StatusForm, recorded: OpenAlerts, endings: Mapping[AlertMember, Ending]
    ) -> Iterator[Sequence[HealthOp | PageDraft]]:
        """Yield the operations that are due after the last check, one change at a time.

        An empty sequence only lets the caller pause.
        """
        yield from self._find_next_due(status, recorded)
        yield list(islice(self._event_changes(recorded), MAX_CHANGES))
        check = Check(
            problems=self._problems,
            endings=endings,
            is_decided=self._is_decided,
            seen_ms=parse_ms(status.now),
            now_ms=min(parse_ms(status.checked_at or status.now), parse_ms(status.now) + MIN_JUMP_MS),
            watched_s=self._watched_s,
            is_clock_ok=status.clock == "ok",
            console_url=self.console_url,
            cluster_version=status.cluster_version,
        )
        self._paged_s = {rule: self._paged_s.get(rule, {}) for rule in (*recorded.subscribers, LOG)}
        for rule, paged_s in self._paged_s.items():
            # An alert that opened after the backup may still hold its key, and a restored cluster has no record of it.
            needs_new_keys = status.generation > 1 and rule in recorded.pagerduty
            suffix = f"#g{status.generation}" if needs_new_keys else ""
            open_alerts = recorded.conditions.get(rule, {})
            namespace, daily_pages_ms = recorded.subscribers.get(rule), dict(recorded.daily_pages_ms.get(rule, {}))
            alerts = RuleAlerts(check, rule, namespace, open_alerts, paged_s, suffix, daily_pages_ms)
            changed = 0
            for change in alerts.changes():
                yield change
                if (changed := changed + bool(change)) == MAX_CHANGES:
                    break
            self.next_due_s = min(self.next_due_s, alerts.next_page_s)
        for rule, keys in recorded.conditions.items():
            if rule not in self._paged_s and rule not in recorded.disabled:
                update = AlertUpdate(ending="removed")
                yield [ConditionChanged(rule, *key, is_over=True, update=update) for key in islice(keys, MAX_CHANGES)]
        yield list(self._retries(status, recorded))

    def forget(self) -> Iterator[None]:
        """Free the problems in steps. Dropping the watch would free them all in one."""
        while self._problems:
            self._problems.popitem()
            yield

    def _find_next_due(self, status: StatusForm, recorded: OpenAlerts) -> Iterator[tuple[()]]:
        """Set `next_due_s` from all timers except those of pages, which depend on the rule."""
        self.next_due_s = inf if self._is_settled() and status.clock == "ok" else 0.0
        for key, timer in self._events.items():
            if timer.absent_s:
                self.next_due_s = 0.0
            elif key not in recorded.events:
                self.next_due_s = min(self.next_due_s, LASTING_S - timer.present_s)
        for problem in self._problems.values():
            if problem.is_clearing:
                self.next_due_s = min(self.next_due_s, problem.clear_after_s - problem.absent_s)
            yield ()

    def _is_settled(self) -> bool:
        # A new owner knows too little to resolve anything: workers have yet to poll it, and to fail again.
        # Checks are counted, because they could not do that while this process was suspended.
        return self._checks * CHECK_EVERY_S >= CLEAR_AFTER_S

    def _is_decided(self, name: str) -> bool:
        return self._is_settled() and name not in self._undecided

    def _event_changes(self, recorded: OpenAlerts) -> Iterator[HealthOp]:
        for key, timer in sorted(self._events.items()):
            if timer.present_s >= LASTING_S and not timer.absent_s and key not in recorded.events:
                yield _event_op(key, timer.count, is_over=False)
        for key in sorted(recorded.events):
            if self._is_decided(key[0]) and key not in self._events:
                yield _event_op(key, 0, is_over=True)

    def _retries(self, status: StatusForm, recorded: OpenAlerts) -> Iterator[ConditionChanged]:
        """While cluster time stands still, repeat the log's `clock_behind` alert once a minute.

        That operation makes waiting notifications due. Their delays are in cluster time, and would not expire.
        """
        key = ConditionKey("clock_behind")
        is_logged = key in recorded.conditions.get(LOG, ())
        if status.clock == key.name and is_logged and self._watched_s >= self._retried_s + CLEAR_AFTER_S:
            self._retried_s = self._watched_s
            yield ConditionChanged(LOG, *key, is_over=False, is_immediate=True)


def _single_events(status: StatusForm, conditions: Iterable[Condition]) -> Iterator[tuple[tuple[str, str], int]]:
    """Yield the kind, subject and count of the conditions that also have an event type of their own."""
    yield from ((("no_worker", pool), 1) for pool in health.stalled_pools(status))
    for each in conditions:
        finding = each.finding
        if each.name == "voter_unreachable":
            yield ("voter_away", finding.subject), 1
        elif each.name == STRANDED:
            yield (STRANDED, f"{finding.namespace}/{finding.subject}"), finding.count


def _event_op(problem: tuple[str, str], count: int, *, is_over: bool) -> ClusterTrouble | WorkStranded:
    """Build the op that records the start or the end of such an event."""
    kind, subject = problem
    if kind == STRANDED:
        namespace, _, group = subject.partition("/")
        return WorkStranded(namespace, group, count, is_over)
    return ClusterTrouble(cast("ClusterEventType", kind), subject, is_over)
