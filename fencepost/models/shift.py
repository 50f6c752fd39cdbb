"""The key `shift`, which moves occurrences to business days."""

from typing import Literal, TypeAlias

from msgspec import Struct

Direction: TypeAlias = Literal["previous", "next"]


class Shift(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Moves occurrences to business days, which are the days that `exclude` does not cover.

    Attributes:
        to: an excluded date moves to the nearest business day in this direction.
        days: every date then moves this many further business days.
    """

    to: Direction
    days: int = 0
