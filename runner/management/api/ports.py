"""What management needs of the loop and of the other voters."""

import sqlite3
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol, TypeVar

from fencepost.cluster.api.relay import RelayRequest
from fencepost.cluster.http.auth import Bearers
from fencepost.cluster.http.listener import Reply
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.ports import Node
from fencepost.runner.workers.task_fit import CallTrouble
from fencepost.worker.protocol import OutputPiece, StreamName, Target
from fencepost.worker.protocol.slots import Places, Taken

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Terms:
    """What hosts that join are told, as this voter's configuration has it.

    Attributes:
        admission_urls: where workers call, and hosts that join.
        ca: the certificates that hosts of this cluster trust, in PEM; None where they speak no TLS with each other.
        issue: returns the certificate of a worker for its request, both in PEM, or raises ValueError; None likewise.
    """

    admission_urls: Sequence[str]
    ca: str | None = None
    issue: Callable[[str, bytes], bytes] | None = None

    def for_invitation(self) -> Mapping[str, object]:
        """Return the response fields with which an invited host finds and trusts the cluster."""
        return {"admission_urls": self.admission_urls, "ca": self.ca}

    def for_join(self, name: str, certificate_request: str | None) -> Mapping[str, object]:
        """Return the `certificate` field if one was requested and TLS is on; 400 for an invalid request."""
        if certificate_request is None or self.issue is None:
            return {}
        try:
            issued = self.issue(name, certificate_request.encode())
        except ValueError as fault:
            raise Problem(400, "Bad Request", f"No certificate was issued: {fault}.", "not_done") from None
        return {"certificate": issued.decode()}


class Contact(Protocol):
    """A worker that polls the owner."""

    @property
    def name(self) -> str:
        """Name of the worker."""
        ...

    @property
    def incarnation(self) -> str:
        """The process life that polled last."""
        ...

    @property
    def last_contact_s(self) -> float:
        """How long ago it polled, seconds."""
        ...

    @property
    def pools(self) -> frozenset[str] | None:
        """Those that it serves; None for all."""
        ...

    @property
    def denied_pools(self) -> frozenset[str]:
        """Pools that it lists but its credential does not allow."""
        ...

    @property
    def takes_nothing(self) -> bool:
        """Whether it has no room although it runs nothing."""
        ...

    @property
    def places(self) -> Places | None:
        """How many attempts it takes at once; None if it did not say."""
        ...

    @property
    def taken(self) -> Sequence[Taken]:
        """What is at work there."""
        ...


class Owner(Protocol):
    """The one serialized loop, as an adapter sees it."""

    @property
    def drives(self) -> bool:
        """Whether this voter acquired the checkpoint and drives it now."""
        ...

    @property
    def epoch(self) -> int | None:
        """The epoch under which this voter drives, or None."""
        ...

    def owner(self) -> str | None:
        """Return the owning voter's name as far as this one knows; itself if it drives."""
        ...

    async def submit(self, op: Op) -> OpResult:
        """Enqueue one op and return its own result.

        Raises:
            NotApplied: definitely not done.
            OutcomeUnknown: it may be applied now, later, or never.
        """
        ...

    async def read_output(
        self, worker: str, of: tuple[str, int], stream: StreamName, offset: int, *, back: bool = False
    ) -> OutputPiece:
        """Return a piece of what an attempt of a worker wrote: from an offset on, or `back` from there.

        Raises:
            NotRead: the worker is away, or did not answer.
        """
        ...

    def workers(self) -> Sequence[Contact]:
        """Return the workers that polled since the takeover."""
        ...

    def refused(self) -> Mapping[str, str]:
        """Return why workers of another cluster or a later generation are refused, by the names of their credentials."""
        ...

    def call_trouble(
        self, target: Target | None, pool: str, namespace: str, *, drained: Collection[str]
    ) -> CallTrouble | None:
        """Return why workers cannot make a call, or not all of them; None if nothing is known against it.

        Args:
            target: the call; None to ask whether any worker serves the pool, whatever is to be done there.
            drained: names of workers that are given no more work.
        """
        ...

    def upcoming(self, until_ms: int, most: int) -> Sequence[str]:
        """Return the ids of the schedules that fire next, up to an instant, the first one first."""
        ...

    def clock_state(self) -> str:
        """Return `ok`, `clock_stepped` or `clock_behind`."""
        ...


class Tables(Protocol):
    """What a voter has committed, to read."""

    async def read(self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a query in one snapshot."""
        ...


class Member(Node, Protocol):
    """The voter below, with what changes the cluster itself; `fencepost.cluster.node.Node` fits."""

    async def replace(self, name: str, disk_id: str, within_s: float) -> int:
        """Have a voter's disk replaced and return the index of the entry that names the new one. Idempotent.

        Raises:
            NotApplied: definitely not done.
            OutcomeUnknown: it may be done now, later, or never.
        """
        ...

    async def copy(self) -> OpenCopy:
        """Copy this voter's committed tables for one reader, who closes the file.

        Raises:
            NotApplied: it has no copy to give now; the text says why.
        """
        ...


class Relay(Protocol):
    """The way to another voter's management, one hop over the cluster listener; `fencepost.cluster.api.relay.RelayClient` fits."""

    async def relay(self, voter: str, request: RelayRequest, /) -> Reply:
        """Ask another voter with the caller's own bearer.

        Raises:
            Unreachable: it was definitely not handled.
            ReplyLost: it may have been handled.
        """
        ...


class Voter(Protocol):
    """The parts of this voter that a route may use."""

    @property
    def node(self) -> Member: ...

    @property
    def owner(self) -> Owner: ...

    @property
    def bearers(self) -> Bearers: ...
