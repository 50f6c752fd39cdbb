"""Folds conditions into the overview's rows: one for each cause, with its symptoms."""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlencode

from fencepost.conditions import summarize, voters, workers
from fencepost.conditions.definition import Condition, Link, join, parts_of
from fencepost.models.conditions import ConditionKey

MAX_ROWS_PER_TYPE: Final = 10
"""Further causes share a row, so that they cannot push another type off the screen."""
MAX_SYMPTOMS_PER_TYPE: Final = 3
_JOB_STATES: Final = {"task_failing": "Failed", "retries_failing": "Pending", "jobs_interrupted": "Quiesced"}
_PAGES: Final = {
    **{each.name: ("cluster", "Cluster") for module in (voters, workers) for each in module.catalog.types},
    **dict.fromkeys(("stranded", "long_wait"), ("runs?state=Pending", "Waiting runs")),
    **dict.fromkeys(("endpoint", "notification"), ("deliveries", "Deliveries")),
    "outstanding": ("runs?outstanding=true", "Outstanding work"),
    "unresolved": ("unknown", "Unknown runs"),
    "unhealthy_schedules": ("schedules?only=troubled", "Unhealthy schedules"),
}


@dataclass(frozen=True, slots=True)
class Problem:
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
    def message(self) -> Sequence[str | Link]:
        first, *others = self.causes
        if self.name == "unhealthy_schedules" and first.finding.run_id and not others:
            return parts_of(first.finding.detail)
        return parts_of(join(message for _, message in summarize(self.causes)))

    @property
    def symptom_messages(self) -> list[Sequence[str | Link]]:
        return [parts_of(message) for _, message in summarize(self.symptoms, MAX_SYMPTOMS_PER_TYPE)]

    @property
    def stalled_pools(self) -> set[str]:
        return {each.finding.subject for each in (*self.causes, *self.symptoms) if each.name == "pool_stalled"}

    @property
    def links(self) -> list[tuple[str, str]]:
        """The path and label of each page that shows the cause, unless the message links to it."""
        first = self.causes[0].finding
        links = [(f"runs/{first.run_id}", "Show the run")] if first.run_id and len(self.causes) == 1 else []
        if self.name == "jobs_interrupted":
            links.insert(0, ("review", "Say whether the work was done"))
        if state := _JOB_STATES.get(self.name):
            task = {"namespace": first.namespace, "task": first.subject} if len(self.causes) == 1 else {}
            links.append(("jobs?" + urlencode({**task, "state": state}), "Show these jobs"))
        if self.name in _PAGES:
            links.append(_PAGES[self.name])
        linked = {part.path for part in self.message if isinstance(part, Link)}
        return [(path, label) for path, label in links if path not in linked]


def fold_conditions(conditions: Sequence[Condition]) -> list[Problem]:
    """Put each condition in exactly one row. Critical rows come first."""
    # Schedules of one task share a key. If any of them is unexplained, the key stands for that one.
    by_key = {each.key: each for each in sorted(conditions, key=lambda each: not each.is_symptom)}
    rows, ranks, counts = dict[tuple[str, int], Problem](), dict[tuple[str, ...], int](), Counter[str]()
    for each in conditions:
        root = _root_cause(each, by_key)
        if (group := _group_key(root)) not in ranks:
            ranks[group] = min(counts[root.name], MAX_ROWS_PER_TYPE)
            counts[root.name] += 1
        row = rows.setdefault((root.name, ranks[group]), Problem([], []))
        (row.causes if root is each else row.symptoms).append(each)
    return sorted(rows.values(), key=lambda row: not row.is_critical)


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
