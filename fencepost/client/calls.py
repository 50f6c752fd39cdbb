"""Typed API calls and their results, independent of the transport."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Generic, Self, TypeVar
from urllib.parse import urlencode

import msgspec

from fencepost.client.decoding import decode
from fencepost.errors import Failure

T_co = TypeVar("T_co", covariant=True)


class UnexpectedResponse(Failure):
    """A successful response does not match its type."""

    def __init__(self, detail: object) -> None:
        super().__init__(f"unexpected response format ({detail}); use the server's version of fencepost, or --json")


@dataclass(frozen=True)
class Call(Generic[T_co]):
    """A request and the type of its response. Query parameters that are None or False are omitted."""

    path: str
    model: type[T_co]
    query: Mapping[str, str | int | None] = field(default_factory=dict)
    body: bytes = field(default=b"", repr=False)

    @property
    def target(self) -> str:
        """The path with its query string."""
        query = {
            name: "true" if value is True else value
            for name, value in self.query.items()
            if value is not None and value is not False
        }
        return f"{self.path}?{urlencode(query)}" if query else self.path

    def with_query(self, **parameters: str | int | None) -> Self:
        """Return a copy with added or replaced query parameters."""
        return replace(self, query={**self.query, **parameters})


class Read(Call[T_co]):
    """A query or dry run. It changes nothing, so any voter may receive it any number of times."""


class Change(Call[T_co]):
    """A mutating request. It needs an idempotency key and is never resent after an unknown outcome."""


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
    stale_index: str | None = None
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
