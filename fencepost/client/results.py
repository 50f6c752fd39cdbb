"""Typed results of API calls, independent of the transport."""

from dataclasses import dataclass
from functools import cached_property
from typing import Any, Generic, TypeVar

import msgspec

from fencepost.client.decoding import decode
from fencepost.errors import Failure

T_co = TypeVar("T_co", covariant=True)


class UnexpectedResponse(Failure):
    """A successful response does not match its type."""

    def __init__(self, detail: object) -> None:
        """Build a message with `detail` and the advice to use the server's version or --json."""
        super().__init__(f"unexpected response format ({detail}); use the server's version of fencepost, or --json")


@dataclass(frozen=True)
class Result(Generic[T_co]):
    """A successful response.

    Attributes:
        json: the body as the server sent it, including fields that this version does not know.
        stale_index: if no owner was reachable, the log index of the responding voter's local state.
        next_page: cursor of the next page, if there may be one.
    """

    json: Any
    model: type[T_co]
    stale_index: int | None = None
    next_page: str | None = None

    @cached_property
    def value(self) -> T_co:
        """The decoded body; raises UnexpectedResponse. Decoded on first use, so `json` works with any server."""
        try:
            return decode(self.json, self.model)
        except msgspec.ValidationError as error:
            raise UnexpectedResponse(error) from error

    @property
    def value_or_none(self) -> T_co | None:
        """The decoded body, or None if it is unreadable. Use it after a change, which is committed either way."""
        try:
            return self.value
        except UnexpectedResponse:
            return None
