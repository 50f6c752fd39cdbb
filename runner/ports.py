"""The interfaces that the runner needs, implemented by `fencepost.cluster.node.Node` and `Checkpoint`."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final, Protocol

from fencepost.cluster.errors import Applied
from fencepost.cluster.ports import Leadership, LongWork, PeerClock, Status
from fencepost.runner.checkpoint.records import Attempt, Pool, Run, Schedule
from fencepost.runner.checkpoint.tables.runs.open_attempts import AttemptsByWorker
from fencepost.runner.checkpoint.tables.runs.run_counts import RunCount

_APPLIED_POLL_S: Final = 0.01


class Node(Protocol):
    """The Raft node through which all decisions become durable."""

    async def propose(self, command: bytes, within_s: float, version: int) -> Applied:
        """Commit a command that needs cluster `version`, or raise `NotApplied` or `OutcomeUnknown` by `within_s`."""
        ...

    @property
    def cluster_version(self) -> int:
        """The highest command version that every voter can apply. It never decreases."""
        ...

    async def barrier(self) -> int:
        """Commit a no-op in the current term and return the applied index; raises as `propose`."""
        ...

    def long_work(self) -> AbstractAsyncContextManager[LongWork]:
        """As leader, open a busy window for the block, in which stalled voters cause no election."""
        ...

    @property
    def busy_until_mono_s(self) -> float:
        """When this voter's latest busy window closed, or closes at the latest."""
        ...

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a query on this voter's committed checkpoint; it must not write."""
        ...

    def leadership(self) -> AsyncIterator[Leadership]:
        """Yield the current leadership, then each change: a hint, never a fence."""
        ...

    def status(self) -> Status:
        """Return this voter's own view of the cluster."""
        ...

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return the latest wall clock received from each peer."""
        ...

    def resign(self, why: str) -> None:
        """Step down if leader; nothing otherwise."""
        ...

    def mark_corrupt(self, why: str) -> None:
        """Mark this voter's tables as corrupt, so that another voter takes over if there is one."""
        ...

    async def transfer(self, within_s: float) -> str | None:
        """Transfer leadership within `within_s`, or else step down; return the new leader, if known."""
        ...


async def wait_until_applied(node: Node, index: int) -> None:
    """Wait, without a time limit, until a voter has applied the entry at `index`."""
    while await node.read(lambda _: node.status().applied_index) < index:  # noqa: ASYNC110 - no event reports it
        await asyncio.sleep(_APPLIED_POLL_S)


class CredentialHook(Protocol):
    """The state machine's hook for possible credential changes."""

    on_credentials: Callable[[], None]


class CheckpointCache(Protocol):
    """The state machine's cache of committed rows."""

    def open_attempts(self, db: sqlite3.Connection) -> AttemptsByWorker:
        """Return open attempts by worker and key. `db` comes from `Node.read`."""
        ...

    def schedules(self, db: sqlite3.Connection, schedule_ids: Sequence[str]) -> list[Schedule]:
        """Return the rows of those of these schedules that exist, in the same order. `db` comes from `Node.read`."""
        ...

    def run(self, db: sqlite3.Connection, run_id: str) -> Run | None:
        """Return one run's row, or None. `db` comes from `Node.read`."""
        ...

    def attempts(self, db: sqlite3.Connection, run_id: str) -> Sequence[Attempt]:
        """Return an existing run's attempts, oldest first. `db` comes from `Node.read`."""
        ...

    def pools(self, db: sqlite3.Connection) -> dict[str, Pool]:
        """Return all pools by name, with their occupied slots. `db` comes from `Node.read`."""
        ...

    def run_counts(self) -> Mapping[RunCount, int]:
        """Return committed run counts by schedule and state, since this process started."""
        ...
