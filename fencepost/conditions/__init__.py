"""Every condition that needs an operator, detected in a status response by pure functions.

`status`, `top`, `doctor`, the console, the metrics and notifications all show this one list.
"""

import dataclasses
from collections.abc import Container, Iterable
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import (
    consoles,
    failing,
    history,
    kubernetes,
    late,
    outstanding,
    pauses,
    pods,
    unconfirmed,
    voters,
    work,
    workers,
)
from fencepost.conditions.definition import Condition, ConditionType
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey
from fencepost.models.wording import abbreviate

TYPES: Final[dict[str, ConditionType]] = {
    each.name: each
    for module in (history, voters, consoles, workers, pods, work, unconfirmed, outstanding, late, failing, pauses)
    for each in module.catalog.types
}
"""By name, in the order in which they are shown."""
_KUBERNETES_TYPES: Final = TYPES | {
    name: dataclasses.replace(TYPES[name], next_step=next_step) for name, next_step in kubernetes.NEXT_STEPS.items()
}


def find_conditions(status: StatusForm) -> list[Condition]:
    """Return the conditions that a status shows. Those of workers, clocks and load need the owner's fields."""
    types = _KUBERNETES_TYPES if status.in_kubernetes else TYPES
    found = [Condition(each, finding) for each in types.values() for finding in each.detect(status)]
    present = {each.key for each in found}
    return [_with_cause(each, present) for each in found]


def find_of_type(name: str, status: StatusForm) -> list[Condition]:
    """Return the conditions of one type, without their causes."""
    return [Condition(TYPES[name], finding) for finding in TYPES[name].detect(status)]


def _with_cause(condition: Condition, present: Container[ConditionKey]) -> Condition:
    cause = condition.best_cause(present)
    return condition if cause is None else replace(condition, caused_by=ConditionKey(*cause))


def needing_action(status: StatusForm) -> list[Condition]:
    """Return the conditions that are more than information."""
    return [each for each in find_conditions(status) if each.severity != "info"]


def summarize(conditions: Iterable[Condition]) -> list[Condition]:
    """Merge the conditions that differ only in their labels."""
    groups: dict[tuple[str, str, str], list[Condition]] = {}
    for each in conditions:
        groups.setdefault((each.name, each.finding.cause, each.next_step), []).append(each)
    merged = []
    for first, *others in groups.values():
        label = first.finding.label and abbreviate([each.finding.label for each in (first, *others)])
        merged.append(replace(first, finding=replace(first.finding, label=label)))
    return merged
