"""Every condition that needs an operator, detected in a status response by pure functions.

`status`, `top`, `doctor`, the console, the metrics and notifications all show this one list.
"""

import dataclasses
from collections.abc import Container, Iterable
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import (
    consoles,
    failed_work,
    history,
    kubernetes,
    late,
    outstanding,
    pods,
    resolutions,
    restored,
    retrying,
    voters,
    work,
    workers,
)
from fencepost.conditions.definition import Condition, ConditionType, Finding
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.wording import MAX_NAMED, abbreviate

TYPES: Final[dict[str, ConditionType]] = {
    each.name: each
    for module in (
        history,
        voters,
        consoles,
        workers,
        pods,
        restored,
        work,
        resolutions,
        outstanding,
        late,
        failed_work,
        retrying,
    )
    for each in module.catalog.types
}
"""By name, in the order in which they are shown."""
_KUBERNETES_TYPES: Final = TYPES | {
    name: dataclasses.replace(TYPES[name], next_step=next_step) for name, next_step in kubernetes.NEXT_STEPS.items()
}


def find_conditions(status: StatusForm) -> list[Condition]:
    """Return the conditions that a status shows. Those of workers, clocks and load need the owner's fields."""
    found = [Condition(each, finding) for each in _types_for(status).values() for finding in each.detect(status)]
    present = {each.key for each in found}
    return [_with_cause(each, present) for each in found]


def find_of_type(name: str, status: StatusForm, present: Container[ConditionKey]) -> list[Condition]:
    """Return the conditions of one type, with their causes among `present`."""
    kind = _types_for(status)[name]
    return [_with_cause(Condition(kind, finding), present) for finding in kind.detect(status)]


def _types_for(status: StatusForm) -> dict[str, ConditionType]:
    return _KUBERNETES_TYPES if status.in_kubernetes else TYPES


def _with_cause(condition: Condition, present: Container[ConditionKey]) -> Condition:
    cause = condition.best_cause(present)
    return condition if cause is None else replace(condition, caused_by=ConditionKey(*cause))


def needing_action(status: StatusForm) -> list[Condition]:
    """Return the conditions that are more than information."""
    return [each for each in find_conditions(status) if each.type.severity != "info"]


def summarize(conditions: Iterable[Condition], limit: int = MAX_NAMED) -> list[tuple[ConditionType, str]]:
    """Return messages for people: those that differ only in a label are merged, and each type gets `limit`."""
    by_type: dict[ConditionType, dict[tuple[str, str | None], list[Finding]]] = {}
    for each in conditions:
        by_type.setdefault(each.type, {}).setdefault((each.finding.cause, each.finding.next_step), []).append(
            each.finding
        )
    lines = []
    for kind, groups in by_type.items():
        for first, *others in list(groups.values())[:limit]:
            label = first.label and abbreviate([each.label for each in (first, *others)])
            lines.append((kind, Condition(kind, replace(first, label=label)).message))
        if (more := len(groups) - limit) > 0:
            lines.append((kind, f"{more} more of the condition {kind.name}. See `fencepost status --json`."))
    return lines
