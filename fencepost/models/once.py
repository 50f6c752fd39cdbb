"""The key `once`, and the reason codes that it adds."""

from typing import Final, Literal, TypeAlias

from msgspec import Struct

from fencepost.models.common import Name

Per: TypeAlias = Literal["day", "week", "month", "quarter", "year"]

PERIOD_HELD: Final = "period_held"
"""The reason of a run that was skipped because its period is held, or possibly held."""
PERIOD_OMITTED: Final = "period_omitted"
"""The reason of a skipped run that stands for a period which an edit left without an occurrence."""
UPSTREAM_SETTLED: Final = "upstream_settled"
"""The reason of a dependant's skip, if another run did the work of its upstream occurrence and so did not start it."""

PERIOD_POSSIBLY_HELD: Final = "period_possibly_held"
PERIOD_WITHOUT_OCCURRENCE: Final = "period_without_occurrence"
EARLIER_PERIOD_OPEN: Final = "earlier_period_open"
LATER_PERIOD_RAN: Final = "later_period_ran"
PERIOD_OUT_OF_RANGE: Final = "period_out_of_range"
PERIOD_NEEDED: Final = "period_needed"
TRIGGER_REFUSALS: Final = frozenset(
    {
        PERIOD_HELD,
        PERIOD_POSSIBLY_HELD,
        PERIOD_WITHOUT_OCCURRENCE,
        EARLIER_PERIOD_OPEN,
        LATER_PERIOD_RAN,
        PERIOD_OUT_OF_RANGE,
        PERIOD_NEEDED,
    }
)
"""The codes with which `once` refuses a trigger. A backfill omits an occurrence with one of the first two."""


class Once(Struct, frozen=True, forbid_unknown_fields=True):
    """Declares that at most one run launches for each period.

    Attributes:
        id: names the work within its namespace, whatever the schedule is called.
        per: the calendar period, in the local time that the job receives. A week begins on Monday.
    """

    id: Name
    per: Per
