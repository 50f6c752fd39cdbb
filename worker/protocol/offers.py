"""Offers: the claims that a worker is likely to get next, sent early so that it can reserve them in advance.

An offer is not committed and binds nobody. Its run stays Pending, and any worker may get it (worker/DESIGN.md, Offers).
"""

from typing import Annotated, Final

from msgspec import Meta, Struct

from fencepost.worker.protocol.claims import Claim, Id
from fencepost.worker.protocol.slots import MAX_SLOTS

MAX_OFFERS: Final = 32
"""Per worker. With more slots than this, a worker overlaps its requests instead, and asks for none."""

SUPERSEDED: Final = "superseded"
"""Reason of a denied permit request that a later message overtook. The worker may repeat the request."""


class OfferRequest(Struct, frozen=True):
    """Asks for the claims that are likely to follow those which this message's slot update allows.

    Attributes:
        count: how many offers the worker wants to hold.
        reserved: the runs of the offers that it still holds. Their claims are not sent again.
    """

    count: Annotated[int, Meta(ge=1, le=MAX_SLOTS)]
    reserved: Annotated[list[Id], Meta(max_length=MAX_OFFERS)] = []


class Offers(Struct, frozen=True):
    """Replaces all of a worker's earlier offers.

    Attributes:
        run_ids: in the order in which they are likely to be claimed.
        claims: the uncommitted claims of those that the worker has not reserved yet.
    """

    run_ids: list[str] = []
    claims: list[Claim] = []
