"""The kinds of parsed request: reads, changes and owner-only requests."""

import sqlite3
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Self

from fencepost.cluster.http.listener import Reply
from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.api.ports import JoinConfig, Member, Owner, Voter
from fencepost.runner.management.deployment.footprint import Footprint
from fencepost.runner.workers.fleet import Fleet

NewId = Callable[[], str]


@dataclass(frozen=True, slots=True)
class Page[F = object]:
    """One page of a list.

    Attributes:
        rows: possibly lazy.
        next: the next page's cursor; None on the last page.
        rows_per_step: rows evaluated between yields to the event loop.
    """

    rows: Iterable[F]
    next: str | None
    rows_per_step: int = 20  # a row may cost some milliseconds (a rare date)


@dataclass(frozen=True, slots=True)
class ReadContext:
    """What a query may need beside the tables. Each method returns the present value, so a later slice asks again."""

    node: Member
    clock: Clock
    owner: Owner

    def now_ms(self) -> int:
        """Return this voter's time. The checkpoint's time does not advance while it is idle."""
        return self.clock.wall_ms()

    def commit(self, db: sqlite3.Connection) -> Commit:
        """Return a read-only `Commit` with that time and the cluster version."""
        return Commit.read_only(db, self.now_ms(), self.node.cluster_version)

    def fleet(self) -> Fleet:
        return self.owner.fleet()

    def diagnoser(self, db: sqlite3.Connection) -> DiagnoseTarget:
        """Return the function that explains why no worker starts a target. It counts drained workers out."""
        return self.owner.fleet(queries.drained_workers(db)).diagnose


AwaitedRows = Callable[[sqlite3.Connection, ReadContext], tuple[str, ...] | Sliced[tuple[str, ...]]]


@dataclass(frozen=True, slots=True)
class Read:
    """A query that returns the response or raises a `Problem`. It may also return a lazy `Page`, or be `Sliced`.

    Attributes:
        awaited_rows: returns the keys, as in `OpResult.changed`, for which a held read still waits.
    """

    query: Callable[[sqlite3.Connection, ReadContext], object]
    awaited_rows: AwaitedRows = lambda *_: ()

    @classmethod
    def of_tables(cls, query: Callable[[sqlite3.Connection], object]) -> Self:
        """Return the read of a query that needs no context."""
        return cls(lambda db, _: query(db))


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
        query: returns the change, or raises a Problem.
        retry: given a key's stored result, returns a placeholder change. It raises a Problem only for a hidden
            namespace, because a retry must get that result.
        locked_namespaces: held from the query until the commit; see `namespace_locks`.
        footprint: narrows that to a part of them.
    """

    query: Callable[[sqlite3.Connection, ReadContext], Change | Sliced[Change]]
    retry: Callable[[sqlite3.Connection, ReadContext, OpResult], Change | Sliced[Change]]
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
