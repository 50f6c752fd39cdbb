"""The kinds of parsed request: reads, changes and owner-only requests."""

import sqlite3
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, TypeVar

from fencepost.cluster.http.listener import Reply
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.ports import JoinConfig, Voter
from fencepost.runner.management.deployment.footprint import Footprint
from fencepost.runner.workers.fleet import Fleet

CHEAP_ROWS_PER_STEP: Final = 200
"""Runs or events converted between yields to the event loop; each takes microseconds."""

T = TypeVar("T")
NewId = Callable[[], str]
Steps: TypeAlias = Generator[None, None, T]
"""A computation without database access that yields to the event loop between steps."""


@dataclass(frozen=True, slots=True)
class Page:
    """One page of a list.

    Attributes:
        rows: possibly lazy.
        next: the next page's cursor; None on the last page.
        rows_per_step: rows evaluated between yields to the event loop.
    """

    rows: Iterable[object]
    next: str | None
    rows_per_step: int = 20  # a row may cost some milliseconds (a rare date)


@dataclass(frozen=True, slots=True)
class Read:
    """A query that returns the response or raises a `Problem`.

    It may also return a lazy `Page`, `Steps` or another `Read`.

    Attributes:
        needs_diagnosis: the query is also given `DiagnoseTarget`, as `diagnose`.
        needs_fleet: it is also given the connected workers, as `fleet`.
        needs_liveness: it is also given `IsStillRunning`, as `is_running`.
        needs_clock: it is also given this voter's time, as `now_ms`; the checkpoint's time does not advance while it is idle.
        needs_commit: it is also given a read-only `Commit` with that time and the cluster version, as `commit`.
        is_long: it can stall the event loop, so an owner announces it to the other voters.
    """

    query: Callable[..., object]
    needs_diagnosis: bool = False
    needs_clock: bool = False
    needs_commit: bool = False
    needs_fleet: bool = False
    needs_liveness: bool = False
    is_long: bool = False


@dataclass(frozen=True, slots=True)
class Change:
    """An operation that the owner builds from the caller's key and an id generator.

    Attributes:
        extra_fields: further fields of a successful response.
        join_fields: derives further fields of the response from the owner's configuration, before the commit.
        result_fields: derives further fields of the answer from the committed result.
        warnings: derives warnings about the workers from the committed result.
        review_refusal: returns the result to answer with if the state machine refuses the change.
        advise: like `result_fields`, for fields that also depend on the state after a successful commit.
    """

    build: Callable[[Operation, NewId], Op]
    extra_fields: Mapping[str, object] = field(default_factory=dict)
    join_fields: Callable[[JoinConfig], Mapping[str, object]] = lambda _: {}
    result_fields: Callable[[Mapping[str, Any]], Mapping[str, object]] = lambda _: {}
    warnings: Callable[[Mapping[str, Any], Fleet], list[str]] | None = None
    review_refusal: Callable[[sqlite3.Connection, OpResult, Fleet], OpResult] | None = None
    advise: Callable[[Commit, Mapping[str, Any]], Mapping[str, object]] | None = None


@dataclass(frozen=True, slots=True)
class DeferredChange:
    """A change that the owner computes from stored state.

    Attributes:
        query: returns the change, or the steps to it or to a further query; all of them may raise a Problem.
        retry: given a key's stored result, returns a placeholder change or the steps to one. It raises a Problem
            only for a hidden namespace, because a retry must get that result.
        locked_namespaces: held from the query until the commit; see `namespace_locks`.
        footprint: narrows that to a part of them.
    """

    query: Callable[[sqlite3.Connection], Change | Read | Steps[Change | Read]]
    retry: Callable[[OpResult], Change | Steps[Change | Read]]
    locked_namespaces: frozenset[str] = frozenset()
    footprint: Callable[[sqlite3.Connection], Footprint | None] = lambda _: None


@dataclass(frozen=True, slots=True)
class OwnerRequest:
    """A request that needs the owner's memory or leadership, so that no other voter can answer it.

    Attributes:
        is_change: it requires an Idempotency-Key and counts toward the rate limit.
    """

    answer: Callable[[Voter], Awaitable[Reply | Read]]
    is_change: bool = False


ParsedRequest = Read | Change | DeferredChange | OwnerRequest


def after_yield(read: Read) -> Steps[Read]:
    """Continue with another read after yielding to the event loop."""
    yield
    return read
