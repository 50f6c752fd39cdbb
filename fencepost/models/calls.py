"""Typed API calls, independent of the transport."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Self, cast
from urllib.parse import quote, urlencode

import msgspec


@dataclass(frozen=True)
class Call[T]:
    """A request and the type of its response. Query parameters that are None or False are omitted.

    Attributes:
        wait_s: how long the owner may hold the read of a job or run that is in progress.
    """

    path: str
    model: type[T]
    query: Mapping[str, str | int | None] = field(default_factory=dict)
    body: bytes = field(default=b"", repr=False)
    wait_s: float = 0.0

    @property
    def target(self) -> str:
        """The path with its URL-encoded query, omitting parameters that are None or False."""
        query = {
            name: "true" if value is True else value
            for name, value in self.query.items()
            if value is not None and value is not False
        }
        return f"{self.path}?{urlencode(query)}" if query else self.path

    def with_query(self, **parameters: str | int | None) -> Self:
        """Return a copy with added or replaced query parameters."""
        return replace(self, query={**self.query, **parameters})


class Read[T](Call[T]):
    """A query or dry run. It changes nothing, so any voter may receive it any number of times."""


class Change[T](Call[T]):
    """A mutating request. After an unknown outcome, it may be resent only with the same idempotency key."""


@dataclass(frozen=True)
class ReadRoute[**P, Q: msgspec.Struct, T]:
    """The path, query type and response type of a GET route, shared by the server's router and the clients."""

    path: str
    constructor: Callable[P, Q]
    model: type[T]

    @property
    def query(self) -> type[Q]:
        """The query's struct. It is stored as a callable so that `call` has its signature."""
        return cast("type[Q]", self.constructor)

    def call(self, *args: P.args, **kwargs: P.kwargs) -> Read[T]:
        """Build, without sending, a request with only the given parameters; the server supplies the defaults."""
        query = self.constructor(*args, **kwargs)
        names = dict(zip(query.__struct_fields__, self.query.__struct_encode_fields__, strict=True))
        return Read(self.path, self.model, {names[name]: getattr(query, name) for name in kwargs})

    def call_on(self, reference: str, /, *args: P.args, **kwargs: P.kwargs) -> Read[T]:
        """Like `call`, with `reference` as the path's `{id}`."""
        return replace(self.call(*args, **kwargs), path=self.path.format(id=quote(reference, safe="")))


class Subject(Enum):
    """The kind of object that a request names. The comments give the request fields that identify it."""

    SCHEDULE = auto()  # namespace, name
    ENDPOINT = auto()  # namespace, name
    JOB = auto()  # namespace, id
    RUN = auto()  # run_id
    WORKER = auto()  # worker
    VOTER = auto()  # voter


@dataclass(frozen=True)
class Mutation[B, T]:
    """The path, request type and response type of a POST route, shared by the server's router and the clients.

    Attributes:
        subject: selects the positional argument of a declared command and the access checks of a declared route.
    """

    path: str
    body: type[B]
    model: type[T]
    subject: Subject | None = None

    def call(self, body: B) -> Change[T]:
        """Build, without sending, the request to this route with `body` encoded as JSON."""
        return Change(self.path, self.model, body=msgspec.json.encode(body))
