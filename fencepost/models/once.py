"""The key `once`, and the reason codes that it adds."""

from typing import Final, Literal, TypeAlias

from msgspec import Struct

from fencepost.models.common import Name

Per: TypeAlias = Literal["day", "week", "month", "quarter", "year"]

PERIOD_HELD: Final = "period_held"
"""The reason of a run that was skipped because its period is held, or possibly held."""
PERIOD_OMITTED: Final = "period_omitted"
"""The reason of a skipped run that stands for a period which an edit left without an occurrence."""


class Once(Struct, frozen=True, forbid_unknown_fields=True):
    """Declares that at most one run launches for each period.

    Attributes:
        id: names the work within its namespace, whatever the schedule is called.
        per: the calendar period, in the local time that the job receives. A week begins on Monday.
    """

    id: Name
    per: Per
