"""Declares management routes. Permissions are kept in one table, in `runner.authorization`, for auditing."""

import sqlite3
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from msgspec import Struct

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.calls import Mutation, ReadRoute
from fencepost.models.queries import NoQuery
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.parameters import decode_query
from fencepost.runner.management.api.ports import Voter
from fencepost.runner.management.api.request_kinds import ParsedRequest

Parse = Callable[[Request], ParsedRequest]
Precondition = Callable[[sqlite3.Connection, Voter, Principal, Any], None]
KnownRefusal = Callable[[sqlite3.Connection, Any], OpResult | None]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A route that the owner answers.

    Attributes:
        parse: validates the request without reading any state, or raises a `Problem`.
        responses: the possible types of a 200.
        precondition: checks the built operation before it is submitted, or raises a `Problem`.
        known_refusal: returns the state machine's refusal if that is certain without a log entry.
        may_wait: its `Read` has `awaited_rows`, so a caller may ask to be held.
    """

    method: str
    path: str
    parse: Parse
    responses: tuple[type, ...]
    query: type = NoQuery
    body: type | None = None
    precondition: Precondition | None = None
    known_refusal: KnownRefusal | None = None
    may_wait: bool = False


class Router:
    """Collects one API resource's routes in `endpoints`, through the `get` and `post` decorators."""

    def __init__(self) -> None:
        self.endpoints: list[Endpoint] = []

    def get[Q: Struct](
        self, route: ReadRoute[..., Q, Any], *, may_wait: bool = False
    ) -> Callable[[Callable[[Request, Q], ParsedRequest]], Parse]:
        """Return a decorator that registers a request parser, which is also given the validated query."""

        def register(parse: Callable[[Request, Q], ParsedRequest]) -> Parse:
            def parse_with_query(request: Request) -> ParsedRequest:
                return parse(request, decode_query(request, route.query))

            return self._add(
                Endpoint("GET", route.path, parse_with_query, (route.model,), route.query, may_wait=may_wait)
            )

        return register

    def post(
        self,
        mutation: Mutation[Any, Any],
        *,
        query: type = NoQuery,
        preview: type | None = None,
        precondition: Precondition | None = None,
        known_refusal: KnownRefusal | None = None,
    ) -> Callable[[Parse], Parse]:
        """Return a decorator that registers a request parser for a mutation; `preview` is its dry-run response.

        Before submission, `precondition` may raise a `Problem`, and `known_refusal` may refuse without a log entry.
        """
        path, body = mutation.path, mutation.body
        responses = (mutation.model,) if preview is None else (mutation.model, preview)
        return lambda parse: self._add(
            Endpoint("POST", path, parse, responses, query, body, precondition, known_refusal)
        )

    def _add(self, endpoint: Endpoint) -> Parse:
        self.endpoints.append(endpoint)
        return endpoint.parse
