"""The probe that asks a voter who owns. Both the management and the admission listener answer it."""

from http import HTTPStatus
from typing import Final

import msgspec

OWNER_PATH: Final = "/v1/owner"
MAX_WATCH_S: Final = 300
"""The longest that the admission listener holds a probe that has `wait_s`."""


class OwnerView(msgspec.Struct, frozen=True):
    """One voter's view of which voter is the owner.

    Attributes:
        voter: the voter that answered.
        owner: None during an election, or while that voter is cut off.
        term: a number that rises with each election, so a later owner has a higher one.
    """

    voter: str
    owner: str | None
    term: int

    @property
    def is_owner(self) -> bool:
        return self.voter == self.owner


NO_VIEW: Final = OwnerView(voter="", owner=None, term=0)
"""Stands for a refused probe. It shows only that the address is alive."""


def read_view(status: int, body: bytes) -> OwnerView | None:
    """Interpret the response to a probe; None if it does not show that a voter is alive."""
    if HTTPStatus.BAD_REQUEST <= status < HTTPStatus.INTERNAL_SERVER_ERROR:
        return NO_VIEW
    try:
        return msgspec.json.decode(body, type=OwnerView)
    except msgspec.MsgspecError:
        return None
