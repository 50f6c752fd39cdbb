"""The key `shift`, which moves occurrences to business days."""

from typing import Final, Literal, TypeAlias

from msgspec import Struct

Direction: TypeAlias = Literal["previous", "next"]

MAX_MOVE_DAYS: Final = 31
"""The furthest that an occurrence moves, in calendar days."""

NO_BUSINESS_DAY: Final = "no_business_day"
"""The reason of a skip, if the occurrence would have to move further than `MAX_MOVE_DAYS`."""
SHIFT_REMOVED: Final = "shift_removed"
"""The reason of a skip, if the occurrence was waiting for its moved time when an edit left it on an excluded date."""
PARTLY_PAUSED: Final = "partly_paused"
"""The reason of a skip, if the occurrence fell due in a pause that did not cover all of its times."""


class Shift(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Moves occurrences to business days, which are the days that `exclude` does not cover.

    Attributes:
        to: an excluded date moves to the nearest business day in this direction.
        days: every date then moves this many further business days.
    """

    to: Direction
    days: int = 0
