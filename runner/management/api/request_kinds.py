"""What a parsed request asks for: something to read, or an op to submit."""

import sqlite3
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, TypeVar

from fencepost.cluster.http.listener import Reply
from fencepost.runner.checkpoint.ops import Op, Operation
from fencepost.runner.management.api.ports import Terms, Voter
from fencepost.runner.workers.task_fit import CallTrouble
from fencepost.worker.protocol import Target

MOST_ROWS: Final = 1_000
PLAIN_ROWS: Final = 200
"""Runs or lines of the trail that are put into form at once: each costs some microseconds."""

T = TypeVar("T")
DrawId = Callable[[], str]
Steps: TypeAlias = Generator[None, None, T]
"""Work in short steps that need no checkpoint any more; the event loop runs everything else in between."""


@dataclass(frozen=True, slots=True)
class Page:
    """A part of a list.

    Attributes:
        rows: the forms, perhaps worked out only as they are taken.
        next: what to ask for to get the next page; None if this is the last one.
        at_once: how many rows are worked out before everything else has a turn.
    """

    rows: Iterable[object]
    next: str | None
    at_once: int = 20  # a row may cost some milliseconds (a rare date)


Calls: TypeAlias = Callable[[Target | None, str, str], CallTrouble | None]
"""What the owner hears of a call from its workers, or of a pool alone; the call comes with its pool and its namespace."""


@dataclass(frozen=True, slots=True)
class Read:
    """Ask what is so; the query returns the form to answer with, or raises a Problem.

    The rows of a `Page`, and a form that takes steps, may be worked out after the query.

    Attributes:
        of_calls: the query is also given `Calls`, as `calls`.
        of_clock: it is also given this voter's time, as `now_ms`; the checkpoint's time stands still while it is idle.
    """

    query: Callable[..., object]
    of_calls: bool = False
    of_clock: bool = False


@dataclass(frozen=True, slots=True)
class Change:
    """Ask for an op; built only where it is submitted, from the operation and a source of fresh ids.

    Attributes:
        says: what the answer to a change that was done says, whatever was done.
        from_terms: derives further fields of the response from the owner's configuration, before the commit.
        explain: derives further fields of the answer from the committed result.
    """

    build: Callable[[Operation, DrawId], Op]
    says: Mapping[str, object] = field(default_factory=dict)
    from_terms: Callable[[Terms], Mapping[str, object]] = lambda _: {}
    explain: Callable[[Mapping[str, Any]], Mapping[str, object]] = lambda _: {}


@dataclass(frozen=True, slots=True)
class DeferredChange:
    """Ask for an op that the owner works out from what the checkpoint holds.

    Attributes:
        query: returns the change, or the steps to it or to a further query; all of them may raise a Problem.
        again: asked for under a key whose result is on record, which is what will be answered.
    """

    query: Callable[[sqlite3.Connection], Change | Steps[Change] | Steps[Read]]
    again: Change


@dataclass(frozen=True, slots=True)
class OwnerRequest:
    """A request that needs the owner's memory or leadership, so that no other voter can answer it.

    Attributes:
        is_change: it requires an Idempotency-Key and counts toward the rate limit.
    """

    answer: Callable[[Voter], Awaitable[Reply | Read]]
    is_change: bool = False


ParsedRequest = Read | Change | DeferredChange | OwnerRequest
