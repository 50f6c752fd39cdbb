"""The schedules that a worker's code declares, so that the owner can report those that nobody has applied."""

from collections.abc import Iterable
from typing import Annotated, Final, Self

from msgspec import UNSET, Meta, Struct, UnsetType

MAX_DECLARED: Final = 1_000
MAX_CHECKED: Final = 5 * MAX_DECLARED
_MAX_MODULES: Final = 20
_MAX_CHARS: Final = 200
_Name = Annotated[str, Meta(max_length=_MAX_CHARS)]


class Declarations(Struct, frozen=True, cache_hash=True):
    """What a worker found when it imported its tasks. For messages only.

    Attributes:
        schedules: the NAMESPACE/NAME of each `fencepost.schedule(...)`, not validated.
        modules: the modules that `apply --tasks` would need.
        is_truncated: the code declares more schedules than these.
    """

    schedules: Annotated[tuple[_Name, ...], Meta(max_length=MAX_DECLARED)] = ()
    modules: Annotated[tuple[_Name, ...], Meta(max_length=_MAX_MODULES)] = ()
    is_truncated: bool | UnsetType = UNSET

    @classmethod
    def within_limits(cls, schedules: Iterable[str], modules: Iterable[str]) -> Self:
        """Return as much as a poll may hold, because the owner rejects an invalid poll as a whole."""
        names = sorted(set(schedules))
        is_truncated = len(names) > MAX_DECLARED or UNSET
        return cls(_first(names, MAX_DECLARED), _first(dict.fromkeys(modules), _MAX_MODULES), is_truncated)


NO_DECLARATIONS: Final = Declarations()


def _first(names: Iterable[str], limit: int) -> tuple[str, ...]:
    return tuple(name for name in names if len(name) <= _MAX_CHARS and name.isprintable())[:limit]
