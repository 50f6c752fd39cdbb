"""Formats what a run executes, so that a person can compare two runs of one period."""

from typing import Final

from msgspec import json

from fencepost.runner.target_fields import FIELD_ROLES, Role, work_fields
from fencepost.worker.protocol import Target
from fencepost.worker.protocol.kinds import kind_of

MAX_FIELD_CHARS: Final = 300


def describe_arguments(target: Target, other: Target | None) -> str:
    """Return a target's action on one line, with the settings in which it differs from the other."""
    fields, other_fields = work_fields(target), {} if other is None else work_fields(other)
    parts = []
    for name, role in FIELD_ROLES[kind_of(target)].items():
        value = fields.get(name)
        if role is Role.SETTING and other is not None:
            value = _difference(value, other_fields.get(name))
        elif role is not Role.ACTION:
            continue
        if value:
            parts.append(f"{name} = {_format(value)}")
    return ", ".join(parts)


def _difference(value: object, other: object) -> object:
    """Of a table such as `env`, keep only the entries that differ."""
    if isinstance(value, dict) and isinstance(other, dict):
        return {key: each for key, each in value.items() if other.get(key) != each}
    return None if value == other else value


def _format(value: object) -> str:
    text = json.format(json.encode(value, order="sorted").decode(), indent=0)
    return text if len(text) <= MAX_FIELD_CHARS else f"{text[:MAX_FIELD_CHARS]}..."
