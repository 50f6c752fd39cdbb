"""Settles the idempotency key of a request that was refused before it reached the state machine."""

from http import HTTPStatus
from typing import Final

from msgspec import Struct

from fencepost.models.calls import Mutation
from fencepost.models.cluster import EmptyBody
from fencepost.models.common import LOST_RESULT_CODES

_LASTING_STATUSES: Final = frozenset(
    {
        HTTPStatus.BAD_REQUEST,
        HTTPStatus.NOT_FOUND,
        HTTPStatus.CONFLICT,
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        HTTPStatus.UNPROCESSABLE_ENTITY,
    }
)
"""Without 401 and 403: another credential may retry under the same key."""
_TEMPORARY_CODES: Final = frozenset({"disks_low", "upgrade_pending"})
KEY_REUSED: Final = "key_reused"


class KeyClosed(Struct, frozen=True):
    """The key has a stored result now, so no new request can take effect under it.

    Attributes:
        unused: no request has taken effect under it. If false, one has, or a bulk action has begun.
    """

    unused: bool


CLOSE_KEY: Final = Mutation("/v1/keys/close", EmptyBody, KeyClosed)


def is_lasting_refusal(status: int | None, code: str | None, retry_after_s: object = None) -> bool:
    """Return whether an error rejects the request itself, so that it should become the result of its key."""
    if code == KEY_REUSED or code in LOST_RESULT_CODES:  # the key has, or may have had, another result
        return False
    is_temporary = code in _TEMPORARY_CODES or retry_after_s is not None
    return status in _LASTING_STATUSES and not is_temporary
