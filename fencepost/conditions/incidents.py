"""Groups conditions for people: one incident for each cause, with what it holds up. Alerts do not depend on this."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import failing, late, outstanding, unconfirmed
from fencepost.conditions.definition import Condition
from fencepost.conditions.pages import PageContents
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.status.conditions import ConditionKey

_ABOUT_RUNS: Final = frozenset({unconfirmed.NAME, outstanding.NAME, late.NAME, failing.NAME, "past_timeout"})
_STOP_ALL_WORK: Final = frozenset({"no_workers", "frozen"})
"""These are only warnings, because a deployment causes them too."""


@dataclass(frozen=True, slots=True)
class Incident:
    """Conditions of one type that no other explains, and the other problems that they cause."""

    causes: list[Condition]
    symptoms: list[Condition]

    @property
    def name(self) -> str:
        return self.causes[0].name

    @property
    def is_critical(self) -> bool:
        return any(each.severity == "critical" for each in (*self.causes, *self.symptoms))

    @property
    def is_information(self) -> bool:
        return all(each.severity == "info" for each in (*self.causes, *self.symptoms))

    @property
    def awaits_decision(self) -> bool:
        return any(each.finding.awaits_decision for each in self.causes)

    @property
    def contents(self) -> PageContents:
        return _together(self.causes)

    @property
    def consequences(self) -> list[PageContents]:
        """The symptoms, by type."""
        by_name: dict[str, list[Condition]] = {}
        for each in self.symptoms:
            finding = each.finding
            if finding.waiting:
                finding = replace(finding, cause="Cannot start: {}.", label=finding.waiting)
            by_name.setdefault(each.name, []).append(replace(each, finding=finding))
        return list(map(_together, by_name.values()))

    @property
    def at(self) -> str | None:
        """When it last happened; None for a lasting state, such as a missing worker."""
        times = (each.finding.at for each in self.causes if each.finding.at)
        return max(times, key=datetime.fromisoformat, default=None)

    def runs_by_error(self, decisions: Sequence[DecisionForm]) -> dict[str, list[DecisionForm]]:
        """Return its failed runs among some decisions, which may be only a sample. The commonest error comes first."""
        names = {each.names for each in self.causes if each.finding.awaits_decision and each.type.is_failed_work}
        by_error: dict[str, list[DecisionForm]] = {}
        for each in reversed(decisions):
            work = f"{each.namespace}/{each.schedule or each.task or f'endpoint:{each.endpoint}'}"
            if each.errors and each.cause in {"outstanding", "interrupted", "failed"} and work in names:
                by_error.setdefault(each.errors[-1], []).append(each)
        return dict(sorted(by_error.items(), key=lambda pair: -len(pair[1])))


def _together(conditions: Iterable[Condition]) -> PageContents:
    first, *others = conditions
    contents = PageContents(first)
    for each in others:
        contents.add(each)
    return contents


def group_incidents(conditions: Sequence[Condition], max_per_type: int) -> list[Incident]:
    """List each run under one incident. The oldest causes of a kind beyond `max_per_type` share one."""
    conditions = _without_counted_failures(conditions)
    # Schedules of one task share a key. If any of them is unexplained, the key stands for that one.
    by_key = {each.key: each for each in sorted(conditions, key=lambda each: not each.is_symptom)}
    groups: dict[tuple[str | None, ...], Incident] = {}
    for each in conditions:
        if not _repeats_other_runs(each, by_key):
            root = _root_cause(each, by_key)
            group = groups.setdefault(_group_key(root), Incident([], []))
            (group.causes if root is each else group.symptoms).append(each)
    incidents: dict[tuple[str, bool, int], Incident] = {}
    counts = Counter[tuple[str, bool]]()
    for group in sorted(groups.values(), key=_urgency):
        kind = group.causes[0].problem, group.is_information
        incident = incidents.setdefault((*kind, min(counts[kind], max_per_type)), Incident([], []))
        counts[kind] += 1
        incident.causes.extend(group.causes)
        incident.symptoms.extend(group.symptoms)
    return list(incidents.values())


def _without_counted_failures(conditions: Sequence[Condition]) -> list[Condition]:
    """Drop a failing task whose jobs are all outstanding. It may page apart from them, but a person sees one problem."""
    counts = Counter[ConditionKey]()
    for each in conditions:
        counts[each.key] += each.finding.count
    return [
        each
        for each in conditions
        if each.problem != failing.JOBS
        or counts[outstanding.key_of(each.finding.namespace, each.finding.subject)] < each.finding.count
    ]


def _repeats_other_runs(condition: Condition, by_key: Mapping[ConditionKey, Condition]) -> bool:
    """Return whether it only restates the runs of its cause. The work that waits for an upstream is other work."""
    finding, cause = condition.finding, condition.caused_by and by_key.get(condition.caused_by)
    if not cause or _root_cause(condition, by_key) is condition:
        return False
    return condition.name in _ABOUT_RUNS and cause.name in _ABOUT_RUNS and finding.upstream is None


def _urgency(incident: Incident) -> tuple[int, float]:
    """Order critical lasting states first, then unknown outcomes, and then other events from the newest."""
    if incident.at is not None:
        return (1 if incident.name == unconfirmed.NAME else 2), -datetime.fromisoformat(incident.at).timestamp()
    if incident.is_critical or incident.name in _STOP_ALL_WORK:
        return 0, 0.0
    return (4 if incident.is_information else 3), 0.0


def _root_cause(condition: Condition, by_key: Mapping[ConditionKey, Condition]) -> Condition:
    """Follow the causes to the last one that is listed. A condition whose causes form a cycle is its own."""
    root = condition
    for _ in range(len(by_key) + 1):
        if root.caused_by is None or root.caused_by not in by_key:
            return root
        root = by_key[root.caused_by]
    return condition


def _group_key(cause: Condition) -> tuple[str | None, ...]:
    """Merge a pool's or task's waiting work across namespaces, and hosts or work that have the same fault."""
    finding = cause.finding
    if cause.name in {"stranded", "long_wait"}:
        return cause.name, finding.subject
    return (cause.name, finding.cause, finding.error) if finding.label else (*cause.key, finding.schedule_id)
