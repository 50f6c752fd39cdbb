"""Groups values that need not be sorted or adjacent."""

from collections.abc import Callable, Hashable, Iterable


def group_by[T](values: Iterable[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    groups: dict[Hashable, list[T]] = {}
    for value in values:
        groups.setdefault(key(value), []).append(value)
    return list(groups.values())
