"""Typed API calls, independent of the transport."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Generic, Self, TypeVar
from urllib.parse import urlencode

import msgspec

B = TypeVar("B")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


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
class Mutation(Generic[B, T]):
    """The path, request type and response type of a POST route, shared by the server's router and the clients."""

    path: str
    body: type[B]
    model: type[T]

    def call(self, body: B) -> Change[T]:
        """Return the call that sends `body`."""
        return Change(self.path, self.model, body=msgspec.json.encode(body))
