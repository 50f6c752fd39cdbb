"""Groups failed work by error, for the previews of a bulk rerun and for `fencepost recover`."""

import re
from collections.abc import Callable, Hashable, Iterable, Sequence
from typing import Final, TypeVar

T = TypeVar("T")

MAX_ERRORS: Final = 6
"""The number of groups, before they are split by status code."""
_VALUE: Final = re.compile(r"\S*[\d@/]\S*")
"""A word that probably differs from job to job, such as an address, ID or path."""
_STATUS_CODE: Final = re.compile(r"(?<![\w@/.#-])[45]\d\d(?![\w@/-]|\.\w)")
"""Of HTTP or SMTP. It can be all that tells a refused request (429) from one that may have been processed (504)."""


def group_by(values: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for value in values:
        groups.setdefault(key(value), []).append(value)
    return list(groups.values())


def group_by_error(values: Sequence[T], error_of: Callable[[T], str]) -> list[list[T]]:
    """Return the commonest error first. With many, similar ones share a group, and so do the rarest."""
    groups = group_by(values, error_of)
    if len(groups) > MAX_ERRORS:
        groups = group_by(values, lambda value: _VALUE.sub("", error_of(value)))
    groups.sort(key=len, reverse=True)
    if len(groups) > MAX_ERRORS:
        frequent, rare = groups[: MAX_ERRORS - 1], groups[MAX_ERRORS - 1 :]
        groups = [*frequent, [value for group in rare for value in group]]
    return [part for group in groups for part in _split_by_status(group, error_of)]


def _split_by_status(values: list[T], error_of: Callable[[T], str]) -> list[list[T]]:
    groups = group_by(values, lambda value: tuple(_STATUS_CODE.findall(error_of(value))))
    return groups if len(groups) <= MAX_ERRORS else [values]  # so many numbers are probably IDs
