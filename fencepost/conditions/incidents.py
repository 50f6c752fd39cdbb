"""Groups conditions for people: one incident for each cause, with its symptoms. Alerts do not depend on this."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime

from fencepost.conditions.definition import Condition
from fencepost.models.status.conditions import ConditionKey


@dataclass(frozen=True, slots=True)
class Incident:
    """Conditions of one type that no other explains, and all that they explain."""

    causes: list[Condition]
    symptoms: list[Condition]

    @property
    def name(self) -> str:
        return self.causes[0].name

    @property
    def is_critical(self) -> bool:
        return any(each.type.severity == "critical" for each in (*self.causes, *self.symptoms))

    @property
    def awaits_decision(self) -> bool:
        return any(each.finding.awaits_decision for each in (*self.causes, *self.symptoms))

    @property
    def at(self) -> str | None:
        """When it last happened; None for a lasting state, such as a missing worker."""
        if self.causes[0].type.is_failed_work:
            return _latest((*self.causes, *self.symptoms))
        return _latest(self.causes)


def group_incidents(conditions: Sequence[Condition], max_per_type: int) -> list[Incident]:
    """Put each condition in exactly one incident. The oldest causes of a type beyond `max_per_type` share one."""
    # Schedules of one task share a key. If any of them is unexplained, the key stands for that one.
    by_key = {each.key: each for each in sorted(conditions, key=lambda each: not each.is_symptom)}
    groups: dict[tuple[str, ...], Incident] = {}
    for each in conditions:
        root = _root_cause(each, by_key)
        group = groups.setdefault(_group_key(root), Incident([], []))
        (group.causes if root is each else group.symptoms).append(each)
    incidents: dict[tuple[str, int], Incident] = {}
    counts = Counter[str]()
    for group in sorted(groups.values(), key=_urgency):
        incident = incidents.setdefault((group.name, min(counts[group.name], max_per_type)), Incident([], []))
        counts[group.name] += 1
        incident.causes.extend(group.causes)
        incident.symptoms.extend(group.symptoms)
    return list(incidents.values())


def _urgency(incident: Incident) -> tuple[int, float]:
    """Order critical lasting states first, then events from the newest, so that an old failure hides no outage."""
    if incident.at is not None:
        return 1, -datetime.fromisoformat(incident.at).timestamp()
    return (0 if incident.is_critical else 2), 0.0


def _latest(conditions: Iterable[Condition]) -> str | None:
    times = (each.finding.at for each in conditions if each.finding.at)
    return max(times, key=datetime.fromisoformat, default=None)


def _root_cause(condition: Condition, by_key: Mapping[ConditionKey, Condition]) -> Condition:
    """Follow the causes to the last one that is listed. A condition whose causes form a cycle is its own."""
    root = condition
    for _ in range(len(by_key) + 1):
        if root.caused_by is None or root.caused_by not in by_key:
            return root
        root = by_key[root.caused_by]
    return condition


def _group_key(cause: Condition) -> tuple[str, ...]:
    """Merge a pool's or task's waiting work across namespaces, and hosts that have the same fault."""
    if cause.name in {"stranded", "long_wait"}:
        return cause.name, cause.finding.subject
    return (cause.name, cause.finding.cause) if cause.finding.label and not cause.type.is_failed_work else cause.key
