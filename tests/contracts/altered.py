"""Slightly invalid messages."""

from typing import Any


def altered(value: Any) -> list[Any]:
    """Return replacements for a JSON value: other types, extremes, and copies with one nested change."""
    others: list[Any] = [None, True, -1, 0, 1.5, 2**53, "", "x" * 2_000, [], {}, "accept", "reserved"]
    if isinstance(value, list):
        others += [value[:1] * 1_001, [None]]
        others += [[*value[:n], each, *value[n + 1 :]] for n in range(len(value)) for each in altered(value[n])]
    if isinstance(value, dict):
        others += [{name: each for name, each in value.items() if name != gone} for gone in value]
        others += [{**value, "more": 1}]
        others += [{**value, name: each} for name in value for each in altered(value[name])]
    return others
