"""Decides when the start and the end of a condition are notified.

The checkpoint records each open alert, so that a new owner neither repeats it nor forgets its recovery.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from typing import Final, NamedTuple, cast

from fencepost.conditions import TYPES, health, summarize
from fencepost.conditions.definition import LASTING_S, Condition
from fencepost.models.cluster import StatusForm
from fencepost.models.common import ClusterEventType
from fencepost.runner.checkpoint.ops.schedule_ops import ClusterTrouble, ConditionChanged, WorkStranded
from fencepost.runner.checkpoint.tables.alerts import LOG, AlertKey, OpenAlerts
from fencepost.runner.schedule_spec import STRANDED

CLEAR_AFTER_S: Final = 60.0
"""A condition is over only after this long, so that one that comes and goes stays one alert."""
MAX_ALERTS: Final = 5
"""Open alerts per rule and type of condition. Further subjects share the alert of `OTHERS`."""
OTHERS: Final = "*"
MAX_CHANGES: Final = 100
"""Per check; the rest follow in the next."""
MAX_LOGGED: Final = 10_000
MAX_TEXT_CHARS: Final = 900
HealthOp = ClusterTrouble | WorkStranded | ConditionChanged


class Sighting(NamedTuple):
    """A problem that one check saw.

    Attributes:
        counts: this check adds to its duration. A symptom only keeps its alert open.
    """

    notify_after_s: float
    clear_after_s: float
    counts: bool = True


@dataclass(slots=True)
class _Timer:
    sighting: Sighting
    present_s: float = 0.0
    absent_s: float = 0.0


@dataclass(slots=True, eq=False)
class Timers:
    """Measures how long problems have been present or absent. Each epoch starts with new ones."""

    _timers: dict[tuple[str, ...], _Timer] = field(default_factory=dict)

    def advance(self, seen: Mapping[tuple[str, ...], Sighting], elapsed_s: float) -> None:
        for key, timer in list(self._timers.items()):
            if (sighting := seen.get(key)) is None:
                timer.absent_s += elapsed_s
                if timer.absent_s >= timer.sighting.clear_after_s:
                    del self._timers[key]
            else:
                timer.present_s = timer.present_s + elapsed_s if sighting.counts else 0.0
                timer.sighting, timer.absent_s = sighting, 0.0
        self._timers |= {key: _Timer(sighting) for key, sighting in seen.items() if key not in self._timers}

    def __iter__(self) -> Iterator[tuple[str, ...]]:
        return iter(self._timers)

    def is_due(self, key: tuple[str, ...]) -> bool:
        timer = self._timers[key]
        return timer.sighting.counts and timer.present_s >= timer.sighting.notify_after_s

    def is_over(self, key: tuple[str, ...]) -> bool:
        return key not in self._timers


@dataclass(slots=True, eq=False)
class HealthWatch:
    """Turns one owner's successive checks into the operations that open and resolve alerts."""

    _timers: Timers = field(default_factory=Timers)
    _watched_s: float = 0.0
    _retried_s: float = 0.0

    def update(
        self,
        status: StatusForm,
        conditions: Sequence[Condition],
        recorded: OpenAlerts,
        elapsed_s: float,
        undecided: Collection[str] = (),
    ) -> list[HealthOp]:
        """Record a check, `elapsed_s` after the previous one, and return the operations that are due.

        Args:
            undecided: names of conditions whose absence from `conditions` proves nothing.
        """
        self._watched_s += elapsed_s
        by_key: dict[AlertKey, list[Condition]] = {}
        for each in conditions:
            if each.type.notify_after_s is not None:
                by_key.setdefault(AlertKey(each.name, each.finding.namespace, each.finding.subject), []).append(each)
        events = dict(_single_events(status, conditions))
        seen: dict[tuple[str, ...], Sighting] = {key: _sighting(found) for key, found in by_key.items()}
        for key in events:
            seen[key] = Sighting(LASTING_S, CLEAR_AFTER_S if "/not_started/" in key[1] else 0.0)
        self._timers.advance(seen, elapsed_s)
        # A new owner knows too little to resolve anything: workers have yet to poll it, and to fail again.
        is_settled = self._watched_s >= CLEAR_AFTER_S

        def is_over(key: tuple[str, ...]) -> bool:
            return is_settled and key[0] not in undecided and self._timers.is_over(key)

        begun = (key for key in sorted(events) if self._timers.is_due(key) and key not in recorded.events)
        ops: Iterable[HealthOp] = chain(
            (_event_op(key, events[key], is_over=False) for key in begun),
            (_event_op(key, 0, is_over=True) for key in sorted(recorded.events) if is_over(key)),
        )
        if recorded.is_supported:
            due = {key: found for key, found in by_key.items() if self._timers.is_due(key)}
            present = {key[:2] for key in self._timers if isinstance(key, AlertKey)}
            changes = _Changes(due, present, is_over, is_immediate=status.clock != "ok")
            ops = chain(ops, changes.for_rules(recorded), self._retries(status, recorded))
        return list(islice(ops, MAX_CHANGES))

    def _retries(self, status: StatusForm, recorded: OpenAlerts) -> Iterator[ConditionChanged]:
        """While cluster time stands still, repeat its log entry once a minute, which ends every notification's wait."""
        key = AlertKey("clock_behind", "", "")
        is_logged = key in recorded.conditions.get(LOG, ())
        if status.clock == key.name and is_logged and self._watched_s >= self._retried_s + CLEAR_AFTER_S:
            self._retried_s = self._watched_s
            yield ConditionChanged(LOG, *key, is_over=False, is_immediate=True)


@dataclass(frozen=True, slots=True)
class _Changes:
    """Compares one check with each rule's open alerts.

    Attributes:
        present: the name and namespace of each condition that is not over.
    """

    due: Mapping[AlertKey, Sequence[Condition]]
    present: Collection[tuple[str, ...]]
    is_over: Callable[[tuple[str, ...]], bool]
    is_immediate: bool

    def for_rules(self, recorded: OpenAlerts) -> Iterator[ConditionChanged]:
        for rule, namespace in recorded.subscribers.items():
            yield from self._for_rule(rule, namespace, recorded.conditions.get(rule, set()), MAX_ALERTS)
        yield from self._for_rule(LOG, None, recorded.conditions.get(LOG, set()), MAX_LOGGED)
        for rule, keys in recorded.conditions.items():
            if rule != LOG and rule not in recorded.subscribers and rule not in recorded.disabled:
                yield from (self._resolve(rule, key) for key in sorted(keys))

    def _for_rule(
        self, rule: str, namespace: str | None, alerts: Collection[AlertKey], limit: int
    ) -> Iterator[ConditionChanged]:
        """Yield the changes for a rule that watches one namespace, or everything for None."""
        present = {name for name, within in self.present if namespace in {None, within}}
        for key in sorted(alerts):
            if self.is_over(key) and (key.subject != OTHERS or key.name not in present):
                yield self._resolve(rule, key)
        new: dict[str, list[AlertKey]] = {}
        for key in self.due:
            if namespace in {None, key.namespace} and key not in alerts:
                new.setdefault(key.name, []).append(key)
        open_alerts = Counter(key.name for key in alerts)
        for name, keys in new.items():
            others = AlertKey(name, namespace or "", OTHERS)
            if others in alerts:
                continue
            if open_alerts[name] + len(keys) <= limit:
                yield from (self._open(rule, key, self.due[key]) for key in keys)
            else:
                yield self._open(rule, others, [each for key in keys for each in self.due[key]])

    def _open(self, rule: str, key: AlertKey, found: Sequence[Condition]) -> ConditionChanged:
        text = " ".join(message for _, message in summarize(found, limit=1))[:MAX_TEXT_CHARS]
        count, severity = sum(each.finding.count for each in found), TYPES[key.name].severity
        return ConditionChanged(
            rule, *key, is_over=False, severity=severity, count=count, text=text, is_immediate=self.is_immediate
        )

    def _resolve(self, rule: str, key: AlertKey) -> ConditionChanged:
        return ConditionChanged(rule, *key, is_over=True, is_immediate=self.is_immediate)


def _sighting(found: Sequence[Condition]) -> Sighting:
    notify_after_s = found[0].type.notify_after_s
    assert notify_after_s is not None
    return Sighting(notify_after_s, CLEAR_AFTER_S, any(not each.is_symptom for each in found))


def _single_events(status: StatusForm, conditions: Iterable[Condition]) -> Iterator[tuple[tuple[str, str], int]]:
    """Yield the kind, subject and count of the conditions that also have an event type of their own."""
    yield from ((("no_worker", pool), 1) for pool in health.stalled_pools(status))
    for kind, finding, _ in conditions:
        if kind.name == "voter_unreachable":
            yield ("voter_away", finding.subject), 1
        elif kind.name == STRANDED:
            yield (STRANDED, f"{finding.namespace}/{finding.subject}"), finding.count


def _event_op(problem: tuple[str, str], count: int, *, is_over: bool) -> ClusterTrouble | WorkStranded:
    """Build the op that records the start or the end of such an event."""
    kind, subject = problem
    if kind == STRANDED:
        namespace, _, group = subject.partition("/")
        return WorkStranded(namespace, group, count, is_over)
    return ClusterTrouble(cast("ClusterEventType", kind), subject, is_over)
