"""Combines ownership, the loop and its timer behind the interface that listeners use."""

import asyncio
import sqlite3
from collections.abc import Callable, Collection, Mapping, Sequence

from fencepost.cluster.ports import Clock
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Attempt, Head
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.epoch_history import RollbackReport
from fencepost.runner.owner.loop import Loop
from fencepost.runner.owner.owned_epoch import OwnedEpoch
from fencepost.runner.owner.ownership import Ownership
from fencepost.runner.owner.stranded import GroupKey, StrandedGroup, Survey
from fencepost.runner.owner.ticker import Ticker
from fencepost.runner.owner.trusted_time import clock_state_of
from fencepost.runner.ports import CheckpointCache, Node
from fencepost.runner.settings import Timing
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.liveness import has_unconfirmed_stop, is_listed_as_running
from fencepost.runner.workers.output_requests import OutputUnavailable
from fencepost.runner.workers.redirects import Redirects
from fencepost.runner.workers.refused import RefusedWorkers
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import OutputPiece, Poll, StreamName
from fencepost.worker.protocol.adoption import Sighting


class Runner:
    """One per voter. Runs the scheduling loop while that voter is the owner."""

    def __init__(
        self,
        *,
        node: Node,
        memory: CheckpointCache,
        clock: Clock,
        name: str,
        voters: int,
        timing: Timing,
        cpu_s: Callable[[], float] | None = None,
        trusts_any_outage: bool = False,
        console_url: str | None = None,
        turn_gap_s: float = 0.0,
    ) -> None:
        """Build the ticker, loop and ownership tracker, which `run` starts.

        `clock` must be the node's clock, and `voters` is the cluster size. `trusts_any_outage` is for development.
        `cpu_s` returns the calling thread's CPU time; without it, all elapsed time counts as work. For `turn_gap_s`,
        see `Loop`.
        """
        self._node = node
        self._clock = clock
        self._name = name
        self._timing = timing
        self._redirects = Redirects()
        self._refused = RefusedWorkers()
        self._ticker = Ticker(pulse_s=timing.pulse_s)
        self._loop = Loop(
            node=node,
            memory=memory,
            clock=clock,
            name=name,
            voters=voters,
            timing=timing,
            wake_in=self._ticker.wake_in,
            cpu_s=cpu_s or clock.mono_s,
            trusts_any_outage=trusts_any_outage,
            console_url=console_url,
            turn_gap_s=turn_gap_s,
        )
        self._ownership = Ownership(node=node, loop=self._loop, clock=clock, name=name, timing=timing)

    async def run(self) -> None:
        """Run ownership and the ticker until cancelled. A failure cancels both and raises an `ExceptionGroup`."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._ownership.run())
            group.create_task(self._ticker.run(self._loop.request_turn))

    async def stand_down(self, why: str) -> None:
        """Give up ownership for shutdown: transfer it, or first wait for running attempts if no voter can take over.

        Afterwards, only `owner` is meaningful.
        """
        await self._ownership.stand_down(why)

    @property
    def name(self) -> str:
        return self._name

    @property
    def owned(self) -> OwnedEpoch | None:
        """The current epoch's state, or None if this voter is not the owner."""
        return self._loop.owned

    @property
    def is_owner(self) -> bool:
        """Whether this voter believes that it is the owner."""
        return self._loop.owned is not None

    @property
    def epoch(self) -> int | None:
        """The current epoch number, or None if this voter is not the owner."""
        owned = self._loop.owned
        return None if owned is None else owned.epoch

    def owner(self) -> str | None:
        """Return the likely owner: this voter, its leader, or None. It is only a hint for redirecting callers."""
        if self.is_owner:
            return self._name
        leader = self._node.status().leader
        return None if leader == self._name else leader

    async def submit(self, op: Op) -> OpResult:
        """Enqueue one operation and wait for its result; blocks and raises as `submit_all`."""
        return (await self._loop.submit((op,)))[0]

    async def submit_all(self, batch: Sequence[Op]) -> tuple[OpResult, ...]:
        """Queue one caller's operations and return their results in order, after one or two Raft round trips.

        Raises:
            NotApplied: for at least one, with none unknown; retrying the whole batch is safe.
            OutcomeUnknown: at least one may or may not be applied; only the checkpoint will show.
        """
        return await self._loop.submit(batch)

    def request_turn(self) -> None:
        """Wake the scheduling loop for another iteration, without waiting for it."""
        self._loop.request_turn()

    async def wait_for_change(self, keys: Collection[str]) -> bool:
        """Wait until a command changes one of these rows. Return False as soon as this voter is not the owner."""
        owned = self._loop.owned
        if owned is None:
            return False
        await owned.waiters.wait(keys)
        return not owned.ended

    async def read_output(
        self, worker: str, attempt_key: tuple[str, int], stream: StreamName, offset: int, *, back: bool = False
    ) -> OutputPiece:
        """Fetch a chunk of output of the attempt `attempt_key` from its worker, starting at `offset` or, with `back`, before it.

        Raises:
            OutputUnavailable: this voter is not the owner, or the worker is out of contact or did not respond within 5 s.
        """
        owned = self._loop.owned
        if owned is None:
            raise OutputUnavailable(f"{self._name} is no longer the owner")
        contact = owned.workers.get(worker)
        if contact is None or owned.served.served_s - contact.served_s >= self._timing.contact_s:
            raise OutputUnavailable(f"worker {worker} is out of contact")
        return await owned.outputs.read(
            worker, owned.epoch, attempt_key, stream, offset, owned.workers.polls.wake, back=back
        )

    def workers(self) -> list[WorkerContact]:
        """Return the workers that have polled in this epoch, sorted by name; empty on a non-owner."""
        owned = self._loop.owned
        mono_s = self._clock.mono_s()
        return [
            WorkerContact(
                name=contact.worker,
                incarnation=contact.incarnation,
                last_contact_s=round(mono_s - contact.mono_s, 3),
                takes_nothing=contact.takes_nothing,
                pools=contact.pools,
                denied_pools=contact.denied_pools,
                listed_pools=contact.listed_pools,
                slot_limits=contact.slot_limits,
                taken=contact.taken,
                resources=contact.resources,
                host=contact.host,
                namespaces=contact.namespaces,
                declared=contact.declared,
            )
            for contact in (owned.workers if owned is not None else ())
            if not (contact.leaves and contact.takes_nothing)  # it has shut down, and awaits eviction
        ]

    def record_redirect(self, credential: str, poll: Poll) -> None:
        """Record that a worker polled this voter, which is not the owner."""
        self._redirects.record(credential, poll, self.owner(), self._clock.mono_s())

    def redirected_workers(self) -> Sequence[str]:
        """Return the credentials of workers that keep polling this voter instead of the owner."""
        return self._redirects.persistent(self.owner(), self._clock.mono_s())

    def record_refusal(self, credential: str, reason: str) -> None:
        """Record that a worker's request was refused, for a limit or a name conflict. `reason` includes the fix."""
        self._refused.record(credential, reason, self._clock.mono_s())

    def refused_workers(self) -> Mapping[str, str]:
        """Return, by credential, why workers are being refused; empty on a non-owner."""
        owned = self._loop.owned
        return {} if owned is None else self._refused.persistent(self._clock.mono_s()) | owned.workers.lineage_errors

    def untracked_pods(self) -> Sequence[Sighting]:
        """Return the pods that workers have recently seen, and whose attempt is not on record."""
        owned = self.owned
        return () if owned is None else owned.untracked_pods.current(owned.served.served_s)

    def rollback_reports(self) -> Mapping[str, RollbackReport]:
        """Return, by worker, the evidence of a rollback for which it gets no work; empty on a non-owner."""
        owned = self._loop.owned
        return {} if owned is None else owned.rollback_reports()

    def is_still_running(self, head: Head, run_id: str, attempts: Sequence[Attempt]) -> bool | None:
        """Return whether a worker lists an attested or lost attempt of a run as running; None if only the owner knows."""
        owned = self._loop.owned
        if owned is None:
            return None if has_unconfirmed_stop(head, attempts) else False
        return is_listed_as_running(owned.workers, head, run_id, attempts, owned.served.served_s, self._timing)

    def fleet(self, drained: Collection[str] = ()) -> Fleet:
        """Return the connected workers. On a non-owner, which knows of none, it diagnoses no problem."""
        owned = self._loop.owned
        if owned is None:
            return Fleet((), complete=False)
        return Fleet(
            owned.connected_workers(self._timing.contact_s),
            drained,
            complete=owned.has_met_workers(self._timing),
            polls_due_in_s=max(0.0, self._timing.contact_s - owned.served.served_s),
            is_reported=owned.workers.reported_settings.at(owned.served.served_s),
            pool_of=owned.workers.reported_settings.pools_at(owned.served.served_s),
        )

    def stranded(self, db: sqlite3.Connection) -> Mapping[GroupKey, StrandedGroup]:
        """Return the work that cannot start; none on a non-owner."""
        owned = self._loop.owned
        if owned is None or owned.time_estimate is None:
            return {}
        return owned.stranded.groups(db, self.fleet(queries.drained_workers(db)), owned.time_estimate.now_ms)

    def last_survey(self) -> Survey | None:
        """Return this owner's last complete survey of the waiting work."""
        owned = self._loop.owned
        return None if owned is None else owned.stranded.latest

    def upcoming(self, until_ms: int, limit: int, namespaces: Collection[str] | None) -> list[str]:
        """Return the IDs of up to `limit` schedules in `namespaces` that fire by `until_ms`; empty on a non-owner."""
        owned = self._loop.owned
        return [] if owned is None else owned.fire_times.soonest(until_ms, limit, namespaces)

    def overloaded(self) -> Mapping[str, int]:
        """Return the overloaded namespaces, each with the Unix milliseconds when it fell behind; none on a non-owner."""
        owned = self._loop.owned
        return (
            {}
            if owned is None or owned.time_estimate is None
            else owned.backlogs.overloaded(owned.time_estimate.now_ms)
        )

    def clock_state(self) -> str:
        """Return `ok`, `clock_stepped` or `clock_behind`; always `ok` on a non-owner."""
        owned = self._loop.owned
        return clock_state_of(owned.time_estimate if owned is not None else None).value
