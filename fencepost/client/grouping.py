"""Groups failed work by error, for the previews of a bulk rerun and for `fencepost recover`."""

import re
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, TypeVar

T = TypeVar("T")

MAX_ERRORS: Final = 6
"""The number of groups."""
_VALUE: Final = re.compile(r"\S*[\d@/]\S*")
"""A word that probably differs from job to job, such as an address, ID or path."""


def group_by(values: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for value in values:
        groups.setdefault(key(value), []).append(value)
    return list(groups.values())


def group_by_error(values: Sequence[T], error_of: Callable[[T], str]) -> list[list[T]]:
    """Return the largest group first. With many errors, similar ones share a group, and the rarest share the last."""
    groups = group_by(values, error_of)
    if len(groups) > MAX_ERRORS:
        groups = group_by(values, lambda value: _VALUE.sub("", error_of(value)))
    groups.sort(key=len, reverse=True)
    if len(groups) <= MAX_ERRORS:
        return groups
    frequent, rare = groups[: MAX_ERRORS - 1], groups[MAX_ERRORS - 1 :]
    return [*frequent, [value for group in rare for value in group]]
