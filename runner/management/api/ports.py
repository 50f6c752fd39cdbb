"""Interfaces to the owner's loop, the Raft node and other voters."""

import sqlite3
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.ports import Clock
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, Head
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.bulk.batch_budget import BatchBudget
from fencepost.runner.management.api.deployment.refusal_reports import RefusalReports
from fencepost.runner.owner.epoch_history import RollbackReport
from fencepost.runner.owner.stranded import GroupKey, StrandedGroup, Survey
from fencepost.runner.ports import Node
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import OutputPiece, StreamName
from fencepost.worker.protocol.adoption import Sighting
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.slots import Places, Taken


@dataclass(frozen=True, slots=True)
class JoinConfig:
    """The configuration that joining hosts receive.

    Attributes:
        admission_urls: the URLs for workers and joining hosts.
        ca: the trusted CA certificates in PEM; None without TLS.
        issue: signs a worker's PEM certificate request, or raises ValueError; None without TLS.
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
        except ValueError as error:
            raise Problem(400, "Bad Request", f"No certificate was issued: {error}.", "not_done") from None
        return {"certificate": issued.decode()}


class Contact(Protocol):
    """A worker that polls the owner."""

    @property
    def name(self) -> str:
        """The worker's name, `CREDENTIAL[/INSTANCE]`."""
        ...

    @property
    def incarnation(self) -> str:
        """The incarnation that polled last."""
        ...

    @property
    def last_contact_s(self) -> float:
        """How long ago it polled, seconds."""
        ...

    @property
    def pools(self) -> frozenset[str] | None:
        """The pools that it serves; None for all."""
        ...

    @property
    def namespaces(self) -> frozenset[str] | None:
        """The namespaces that it serves; None for all."""
        ...

    @property
    def listed_pools(self) -> frozenset[str] | None:
        """The pools to which its configuration restricts it, if any."""
        ...

    @property
    def host(self) -> str | None:
        """The name or instance ID of its host, if it reports one."""
        ...

    @property
    def declared(self) -> Declarations:
        """The schedules that its code declares."""
        ...

    @property
    def denied_pools(self) -> frozenset[str]:
        """Pools that it lists but its credential does not allow."""
        ...

    @property
    def takes_nothing(self) -> bool:
        """Whether it is idle but offers no slots."""
        ...

    @property
    def slot_limits(self) -> Places | None:
        """Its slot limits, if reported."""
        ...

    @property
    def taken(self) -> Sequence[Taken]:
        """Its occupied slots."""
        ...

    @property
    def resources(self) -> Resources | None:
        """Its remaining resources, if reported."""
        ...


class Owner(Protocol):
    """The owner's loop."""

    @property
    def is_owner(self) -> bool:
        """Whether this voter is the active owner."""
        ...

    @property
    def epoch(self) -> int | None:
        """This voter's epoch as owner, or None."""
        ...

    def owner(self) -> str | None:
        """Return the owner's name, as far as this voter knows."""
        ...

    async def submit(self, op: Op) -> OpResult:
        """Enqueue one op and return its own result.

        Raises:
            NotApplied: definitely not done.
            OutcomeUnknown: it may be applied now, later, or never.
        """
        ...

    async def submit_all(self, batch: Sequence[Op]) -> tuple[OpResult, ...]:
        """Enqueue several ops and return their results in order; raises like `submit`."""
        ...

    async def wait_for_change(self, keys: Collection[str]) -> bool:
        """Wait until a command changes one of these rows. Return False as soon as this voter is not the owner."""
        ...

    async def read_output(
        self, worker: str, attempt_key: tuple[str, int], stream: StreamName, offset: int, *, back: bool = False
    ) -> OutputPiece:
        """Fetch a chunk of an attempt's output from its worker, starting at `offset` or, with `back`, ending there.

        Raises:
            OutputUnavailable: the worker is unreachable or did not respond.
        """
        ...

    def workers(self) -> Sequence[Contact]:
        """Return the workers that polled since the takeover."""
        ...

    def redirected_workers(self) -> Sequence[str]:
        """Return the credentials of workers that keep polling this voter instead of the owner."""
        ...

    def refused_workers(self) -> Mapping[str, str]:
        """Return why workers are being refused, by the names of their credentials."""
        ...

    def untracked_pods(self) -> Sequence[Sighting]:
        """Return the pods that workers have recently seen, and whose attempt is not on record."""
        ...

    def rollback_reports(self) -> Mapping[str, RollbackReport]:
        """Return, by worker, the evidence of a rollback for which it gets no work."""
        ...

    def is_still_running(self, head: Head, run_id: str, attempts: Sequence[Attempt]) -> bool | None:
        """Return whether a worker lists an attested or lost attempt of a run as running; None if only the owner knows."""
        ...

    def fleet(self, drained: Collection[str] = ()) -> Fleet:
        """Return the connected workers, to diagnose why they cannot run a target."""
        ...

    def stranded(self, db: sqlite3.Connection) -> Mapping[GroupKey, StrandedGroup]:
        """Return the work that cannot start, in order."""
        ...

    def last_survey(self) -> Survey | None:
        """Return the last complete survey of the waiting work."""
        ...

    def upcoming(self, until_ms: int, limit: int, namespaces: Collection[str] | None) -> Sequence[str]:
        """Return the ids of the schedules in `namespaces` (None for all) due by `until_ms`, soonest first."""
        ...

    def overloaded(self) -> Mapping[str, int]:
        """Return the overloaded namespaces, each with the Unix milliseconds when it fell behind."""
        ...

    def clock_state(self) -> str:
        """Return `ok`, `clock_stepped` or `clock_behind`."""
        ...


class Member(Node, Protocol):
    """The Raft node, including membership changes; implemented by `fencepost.cluster.node.Node`."""

    @property
    def is_retired(self) -> bool:
        """Whether this voter knows that its disk was replaced."""
        ...

    async def read_barrier(self) -> int:
        """Confirm leadership, so that the next read is linearizable, and return the applied index; raises as `barrier`."""
        ...

    async def replace(self, name: str, disk_id: str, within_s: float) -> int:
        """Admit a voter's replacement disk and return the index of its log entry. Idempotent.

        Raises:
            NotApplied: definitely not done.
            OutcomeUnknown: it may be done now, later, or never.
        """
        ...

    async def copy(self) -> OpenCopy:
        """Copy this voter's committed tables for one reader, who closes the file.

        Raises:
            NotApplied: no copy is available now.
        """
        ...


class Voter(Protocol):
    """The parts of this voter that a route may use."""

    @property
    def node(self) -> Member:
        """This voter's Raft node, which also reads its tables."""
        ...

    @property
    def owner(self) -> Owner:
        """This voter's interface to the scheduler, present even while another voter is the owner."""
        ...

    @property
    def clock(self) -> Clock:
        """This voter's clock."""
        ...

    @property
    def bearers(self) -> Authenticator:
        """The authenticator that maps bearer tokens to principals."""
        ...

    @property
    def batch_budget(self) -> BatchBudget:
        """The limit on the items that batches have in flight."""
        ...

    @property
    def refusal_reports(self) -> RefusalReports:
        """The refusals that `fencepost up` has reported to this voter."""
        ...

    @property
    def in_kubernetes(self) -> bool:
        """Whether this voter runs in a pod, which decides the advice in refusals."""
        ...

    def enforce_rate_limit(self, principal: Principal, *, jobs: int = 0) -> int:
        """Charge submitted jobs, or else one change, to a credential; return how many it allows, or raise a 429."""
        ...

    def with_cluster_settings(self, op: SubmitJob, fleet: Fleet) -> SubmitJob:
        """Return a submission with its task's pool, the default of `required` and its namespace's quota."""
        ...

    def new_id(self) -> str:
        """Return a new UUIDv7."""
        ...

    async def confirm_leadership(self) -> bool:
        """Return whether this voter still leads. If so, its tables contain every committed change."""
        ...

    async def scan[T](self, principal: Principal, search: Sliced[T]) -> T:
        """Run the slices of a search within a credential's share of the event loop."""
        ...
