"""Renders the stored old and new values of an edit for one reader."""

from typing import Final

from fencepost.duration import format_duration
from fencepost.models.facts import Fact, ValueChange
from fencepost.models.file_keys import DURATION_KEYS, FILE_KEYS
from fencepost.worker.protocol.kinds import TARGET_KINDS

_TARGETS: Final = frozenset(kind.file_key for kind in TARGET_KINDS.values())
_LISTED: Final = frozenset({"task", "endpoint"})
"""The fields of a target that lists show to every reader."""
_SECTIONS: Final = _TARGETS | {"", "retry", "catch_up"}
"""Tables whose keys are settings, and not names that a user chose."""


def describe_changes(fact: Fact, *, with_targets: bool) -> tuple[ValueChange, ...] | None:
    """Spell a fact's changes as in a schedule file, and redact them unless `with_targets`."""
    if fact.changes is None:
        return None
    return tuple(
        dict.fromkeys(_in_file_spelling(each if with_targets else redact_change(each)) for each in fact.changes)
    )


def redact_change(change: ValueChange) -> ValueChange:
    """Hide the values that only an exported definition has, and no list."""
    section, field, *_ = *change.key.split("."), ""
    is_private = section in {"headers", "calendar"} or (section in _TARGETS and field not in _LISTED)
    return ValueChange(f"{section}.{field}", hidden=True) if is_private else change


def _in_file_spelling(change: ValueChange) -> ValueChange:
    section, dot, field = change.key.rpartition(".")
    if section not in _SECTIONS:
        return change
    old, new = change.old, change.new
    if field in DURATION_KEYS:
        unit_ms = 1 if field.endswith("_ms") else 1_000
        old, new = (text and f'"{format_duration(int(text) * unit_ms)}"' for text in (old, new))
    return ValueChange(section + dot + FILE_KEYS.get(field, field), old, new, change.hidden)
