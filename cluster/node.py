"""Runs a replica (`cluster/raft/replica.py`) on an asyncio loop."""

import asyncio
import contextlib
import math
import sqlite3
from collections.abc import AsyncIterator, Callable, Collection
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, Self

import structlog

from fencepost.cluster.errors import Applied, NotApplied, NotAppliedReason, OutcomeUnknown, advising_restore
from fencepost.cluster.membership.voting_rights import retired_disk_prefix
from fencepost.cluster.messages import Hello
from fencepost.cluster.ports import (
    Clock,
    Identity,
    Leadership,
    Link,
    LongWork,
    PeerClock,
    Randomness,
    StateMachine,
    Status,
    Timing,
)
from fencepost.cluster.raft.proposals import Outcome, OutcomeCallback
from fencepost.cluster.raft.pysyncobj_audit import check_library
from fencepost.cluster.raft.replica import Replica
from fencepost.cluster.snapshot.compaction import DEFAULT_BOUNDS, Bounds
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.cluster.storage import checkpoint_db_schema, raft_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_identity import FolderLock, check_identity, read_identity, require_disk
from fencepost.cluster.storage.disk_space import FreeBytes, free_space_probe
from fencepost.cluster.storage.flusher import Flusher
from fencepost.cluster.storage.raft_db import LogStore
from fencepost.cluster.storage.retirement import Retirement
from fencepost.cluster.storage.sqlite import CorruptDatabase

SLOW_ANNOUNCEMENT_S: Final = 0.5


_log = structlog.get_logger("cluster.node")


class Node:
    """A voter's asyncio interface: runs its `Replica` and serves proposals and reads. Use it from the loop's thread."""

    def __init__(
        self,
        replica: Replica,
        lock: FolderLock,
        executor: Executor,
        clock: Clock,
        data_dir: Path | None = None,
        flusher: Flusher | None = None,
    ) -> None:
        """Take ownership of an open replica, its executor and its directory lock. Most callers want `open()`."""
        self.identity: Final[Identity] = replica.identity
        self._replica, self._lock, self._now_s = replica, lock, clock.mono_s
        self._wake = asyncio.Event()
        self._executor, self._flusher, self._tick_lock = executor, flusher or Flusher(clock), asyncio.Lock()
        self._flusher.on_finished = self._wake.set
        self._flusher.on_measured = replica.slow_syncs.record
        self._changed, self._seen_leadership = asyncio.Event(), replica.leadership
        self._seen_leader: str | None = None
        self._leader_callbacks: list[Callable[[], None]] = []
        self._not_ready_reason: str | None = None
        self._logged_refused_frames, self._closing = 0, False
        self._awaited_read_index: int | None = None
        self._is_catching_up = False
        self._handshake_rejections: dict[str, str] = {}
        self._retirement = Retirement(data_dir)

    @classmethod
    def open(
        cls,
        data_dir: Path,
        *,
        name: str,
        cluster_id: str,
        members: Collection[str],
        machine: StateMachine,
        clock: Clock,
        randomness: Randomness,
        timing: Timing,
        bounds: Bounds = DEFAULT_BOUNDS,
        free_bytes: FreeBytes | None = None,
        tzdata: str = "",
        held_version: int | None = None,
    ) -> Self:
        """Lock, validate and open a voter's data directory.

        Args:
            data_dir: created by `storage.disk_identity.create_disk`.
            members: all configured voter names, including this one.
            bounds: compaction and snapshot limits.
            free_bytes: reports free space; by default, that of the directory's file system.
            tzdata: time zone data version to announce to peers.
            held_version: keep the cluster version from rising above this one, which `machine` must support.

        Raises:
            Unfit: the directory, configuration or installed PySyncObj is unusable. Nothing on disk was changed.
        """
        check_library()
        require_disk(data_dir)
        with contextlib.ExitStack() as undo:
            lock = FolderLock.take(data_dir)
            undo.callback(lock.release)
            identity = read_identity(data_dir)
            check_identity(identity, data_dir, name=name, cluster_id=cluster_id, members=members)
            with advising_restore(alone=len(identity.members) == 1):
                checkpoint_db_schema.check_file(data_dir / checkpoint_db_schema.FILE_NAME, identity)
                log = LogStore(data_dir / raft_db_schema.FILE_NAME)
                undo.callback(log.close)
                checkpoint = CheckpointStore(
                    data_dir / checkpoint_db_schema.FILE_NAME, identity, machine, log.first_index
                )
                undo.callback(checkpoint.close)
                executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="upkeep")
                replica = Replica(
                    identity,
                    log,
                    checkpoint,
                    clock=clock,
                    randomness=randomness,
                    timing=timing,
                    executor=executor,
                    bounds=bounds,
                    free_bytes=free_bytes or free_space_probe(data_dir),
                    tzdata=tzdata,
                    held_version=held_version,
                )
            undo.pop_all()
        return cls(replica, lock, executor, clock, data_dir)

    async def run(self) -> None:
        """Tick on every event and whenever the replica is due, until `close()` or cancellation.

        Raises:
            FailStop: the process must end without answering anything more; no tick follows.
        """
        while not self._closing:
            async with self._tick_lock:
                for flush in self._replica.step():
                    await self._run_flush(flush)
            self._publish_changes()
            await self._wait_for_tick()

    async def _run_flush(self, flush: Callable[[], None]) -> None:
        """Run a flush of the current tick, after doing what need not wait for the disk."""
        if self._seen_leadership.role == "leader" != self._replica.leadership.role:
            self._publish_changes()  # send callers to the successor
        if self._replica.log_sync.may_detach:
            await asyncio.sleep(0)  # let the links write the appends
        await self._flusher.run(flush, self._replica.log_sync.patience_s)

    async def _wait_for_tick(self) -> None:
        """Sleep until woken or the next tick is due, then clear the wakeup flag. Always yields to the loop."""
        delay_s = self._replica.due_mono_s - self._now_s()
        if delay_s <= 0 or self._wake.is_set():
            await asyncio.sleep(0)
        else:
            timer = asyncio.get_running_loop().call_later(delay_s, self._wake.set)
            try:
                await self._wake.wait()
            finally:
                timer.cancel()
        self._wake.clear()

    def _publish_changes(self) -> None:
        """After a tick, log changes in role, health and rejected frames, and wake waiting tasks."""
        if self._replica.refused_frames != self._logged_refused_frames:
            self._logged_refused_frames = self._replica.refused_frames
            _log.warning("frames rejected", since_start=self._logged_refused_frames)
        previous_reason, self._not_ready_reason = self._not_ready_reason, self._replica.not_ready_reason
        if (previous_reason is None) != (self._not_ready_reason is None):
            _log.error("not ready", why=self._not_ready_reason) if self._not_ready_reason else _log.info(
                "healthy again"
            )
        now, leader = self._replica.leadership, self._replica.leader
        if now != self._seen_leadership:
            why = {"why": now.step_down_reason} if self._seen_leadership.role == "leader" else {}
            _log.info("role", role=now.role, term=now.term, leader=leader, **why)
        if (now, leader) != (self._seen_leadership, self._seen_leader):
            for callback in self._leader_callbacks:
                callback()
        can_read = self._awaited_read_index is not None and not self._replica.read_must_wait(self._awaited_read_index)
        was_catching_up, self._is_catching_up = self._is_catching_up, self._replica.log_sync.is_catching_up
        has_changed = (now, leader) != (self._seen_leadership, self._seen_leader)
        if has_changed or was_catching_up != self._is_catching_up or can_read:
            self._seen_leadership, self._seen_leader, self._awaited_read_index = now, leader, None
            self._notify_waiters()

    def _notify_waiters(self) -> None:
        """Wake all tasks waiting in `read`, `copy`, `leadership` or `transfer`, so that they recheck their conditions."""
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def close(self) -> None:
        """Stop `run()`, fail pending proposals, close the stores and unlock the directory. Idempotent.

        Appended proposals get `OutcomeUnknown`; queued ones get `NotApplied(CLOSED)`.
        """
        self._closing = True
        self._wake.set()
        self._notify_waiters()
        async with self._tick_lock:
            await self._flusher.close()  # a cancelled tick's flush may still be running
            self._replica.close()
        await asyncio.to_thread(self._executor.shutdown, cancel_futures=True)  # a copy may still be reading files
        self._lock.release()

    # ---- links, for the transport

    def hello(self, nonce: bytes, life: str) -> bytes:
        """Encode the handshake for a new link. `nonce` is 16 fresh random bytes; `life` identifies this process."""
        return self._replica.hello(nonce, life)

    def hello_rejection(self, hello: Hello) -> str | None:
        """Return why the sender of a hello is rejected, for both voters' logs, or None."""
        return self._replica.hello_rejection(hello)

    def connected(self, link: Link) -> None:
        """Register a link after its handshake, replacing any older link to the same peer.

        This also clears the handshake rejections that `status()` reports.
        """
        self._handshake_rejections.clear()
        self._replica.connected(link)
        self._wake.set()

    def received(self, link: Link, frame: bytes) -> None:
        """Queue an incoming frame, waking the tick loop if it is urgent. An invalid frame is counted and dropped."""
        self._replica.received(link, frame)
        if self._replica.urgent:
            self._wake.set()

    def disconnected(self, link: Link) -> None:
        """Queue the removal of a closed link and wake the tick loop."""
        self._replica.disconnected(link)
        self._wake.set()

    def on_connection_refused(self, peer: str) -> None:
        """Report that a disconnected peer refused a new TCP connection, which suggests that its process is dead.

        If the peer is the leader, the next tick starts a fast failover.
        """
        self._replica.on_connection_refused(peer)
        self._wake.set()

    def record_rejection(self, peer: str, why: str) -> None:
        """Record why a peer rejected this voter's handshake, for `status()`. A retirement is permanent."""
        self._handshake_rejections[peer] = why
        if why.startswith(retired_disk_prefix(self.identity.name)):
            self._retirement.record(f"{peer} rejects this voter: {why}")

    # ---- caller interface

    async def propose(self, command: bytes, within_s: float = math.inf, version: int = 1) -> Applied:
        """Replicate a command and return its result once this voter has applied it.

        Cancelling the call does not withdraw the proposal, and leaves its outcome unknown.

        Args:
            within_s: timeout. A command still queued by then is never appended (`NotApplied(EXPIRED)`); an appended one
                has an unknown outcome.
            version: the required cluster version. If it is not reached yet, the result is `NotApplied(NOT_YET)`.

        Raises:
            NotApplied: the command is in no log and never will be; retrying is safe.
            OutcomeUnknown: timeout, loss of leadership or shutdown; the command may or may not be applied.
        """
        return await self._submit_and_wait(
            lambda on_outcome: self._replica.propose(command, on_outcome, within_s, version)
        )

    async def barrier(self) -> int:
        """Commit a no-op in the current term and return the index applied with it.

        A pending cluster version raise is proposed first.
        A read that follows sees every command that was acknowledged, anywhere, before this call.

        Blocks: as `propose`.

        Raises:
            NotApplied: this voter does not lead, or its queue is full.
            OutcomeUnknown: leadership ended.
        """
        return (await self._submit_and_wait(self._replica.barrier)).index

    async def read_barrier(self) -> int:
        """Confirm leadership without a write, and return the applied index. Concurrent calls share one round trip.

        A read that follows sees every command that was acknowledged anywhere, or appended here, before this call.
        It blocks and raises as `barrier` does.
        """
        return (await self._submit_and_wait(self._replica.read_barrier)).index

    @contextlib.asynccontextmanager
    async def long_work(self) -> AsyncIterator[LongWork]:
        """Announce that the block may stall the voters, so that they start no election for at most `MAX_BUSY_S`.

        The block runs once a majority has the announcement, or without one if this voter does not lead.

        Blocks: as `read_barrier`.
        """
        work = LongWork()
        announce = partial(self._replica.announce, work)
        try:
            with contextlib.suppress(NotApplied, OutcomeUnknown):
                began_s = self._now_s()
                await self._submit_and_wait(announce)
                # Followers that were still applying earlier work have used up part of this window.
                if self._now_s() - began_s > SLOW_ANNOUNCEMENT_S:
                    await self._submit_and_wait(announce)
            yield work
        finally:
            work.is_finished = True

    @property
    def busy_until_mono_s(self) -> float:
        """When this voter's latest busy window closed, or closes at the latest."""
        return self._replica.busy_until_mono_s

    async def replace(self, name: str, disk_id: str, within_s: float = math.inf) -> int:
        """Replace a voter's disk and return the index of the configuration entry.

        The old disk stops counting at that entry; the new one counts once it has applied it. Idempotent: if the disk is
        already assigned, any voter returns the index immediately.

        Args:
            disk_id: the new disk, which must be connected to this voter, the leader.
            within_s: as in `propose`.

        Raises:
            NotApplied: a precondition fails; the message has the cause and fix.
            OutcomeUnknown: the entry may or may not be committed; retry.
        """
        disk = self._replica.configuration.disk(name)
        if disk is not None and disk.disk_id == disk_id:
            return disk.since
        _log.warning("replacing a disk", voter=name, disk=disk_id)
        return (
            await self._submit_and_wait(lambda on_outcome: self._replica.replace(name, disk_id, on_outcome, within_s))
        ).index

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        """Run a read-only query on a consistent view of this voter's committed state.

        A follower first applies the entries known to be committed, for at most about 0.4 s. A leader waits until the
        command in flight commits or leadership is lost.

        Raises:
            NotApplied: the voter is closed.
        """
        index = self._replica.catch_up()
        if self._replica.read_must_wait(index):
            self._wake.set()
        while self._replica.read_must_wait(index) and not self._closing:
            self._awaited_read_index = (
                index if self._awaited_read_index is None else min(index, self._awaited_read_index)
            )
            await self._changed.wait()
        return self._replica.read(query)

    async def copy(self) -> OpenCopy:
        """Copy the committed state in the background, for a backup. The caller closes the returned file.

        If the copy reveals corruption, this voter's tables are marked as corrupt.

        Raises:
            NotApplied: the voter is closed or cannot make a copy now.
        """
        await self.read(lambda _: None)  # no trial is open from here until the copy starts
        while self._replica.log_sync.is_catching_up:
            if self._closing:
                raise NotApplied(NotAppliedReason.CLOSED, "the voter is closed")
            self._is_catching_up = True  # a state that begins and ends within one tick would otherwise wake nobody
            await self._changed.wait()
            await self.read(lambda _: None)
        job = self._replica.copy()
        try:
            return await asyncio.wrap_future(job)
        except asyncio.CancelledError:
            job.add_done_callback(_close_copy)
            raise
        except (sqlite3.Error, OSError) as error:
            if isinstance(error, CorruptDatabase):
                self._replica.mark_corrupt(str(error))
            raise NotApplied(NotAppliedReason.NO_COPY, str(error)) from error

    async def leadership(self) -> AsyncIterator[Leadership]:
        """Yield the current term and role, then each change, until `close()`; a slow reader may miss a change in between."""
        yielded: Leadership | None = None
        while not self._closing:
            if self._seen_leadership == yielded:
                await self._changed.wait()
            else:
                yielded = self._seen_leadership
                yield yielded

    def on_leader_change(self, callback: Callable[[], None]) -> None:
        """Call `callback`, which must not block, whenever the term, this voter's role or the known leader changes."""
        self._leader_callbacks.append(callback)

    def status(self) -> Status:
        """Return this voter's local, non-linearizable view. If it has no links, include any peer's rejection."""
        status = self._replica.status()
        if self._retirement.reason is not None:
            return replace(status, trouble=self._retirement.reason, is_retired=True)
        if (
            status.trouble
            or not self._handshake_rejections
            or any(voter.connected for voter in status.voters if voter.name != status.name)
        ):
            return status
        peer, why = min(self._handshake_rejections.items())
        return replace(status, trouble=f"{peer} rejects this voter: {why}")

    @property
    def is_retired(self) -> bool:
        """`Status.is_retired`, without the cost of a whole status."""
        own = self.identity
        return self._retirement.reason is not None or self._replica.configuration.is_retired(own.name, own.disk_id)

    @property
    def cluster_version(self) -> int:
        """The locally applied cluster version. It never decreases."""
        return self._replica.cluster_version

    def clocks(self) -> tuple[PeerClock, ...]:
        """Return each peer's wall clock from its latest frame."""
        return self._replica.clocks()

    def resign(self, why: str) -> None:
        """Step down as leader or candidate, and let another voter win the next election; `why` is for the log."""
        _log.warning("resign", why=why, role=self._seen_leadership.role, term=self._seen_leadership.term)
        self._replica.resign()
        self._wake.set()

    def mark_corrupt(self, why: str) -> None:
        """Mark this voter's tables as corrupt, with the evidence in `why`. Idempotent.

        The voter stops leading and applying until it has installed a snapshot. A single voter continues.
        """
        _log.error("corruption detected", why=why)
        self._replica.mark_corrupt(why)
        self._wake.set()

    async def transfer(self, within_s: float) -> str | None:
        """Transfer leadership, if this voter has it, to the most caught-up voter, and only then step down.

        The leader appends nothing more, finishes what is pending, and then asks the target to start an election. If no
        voter takes over in time, or too few are linked, this voter steps down all the same.

        Blocks: for at most `within_s` seconds. If cancelled, the transfer may still happen.
        Idempotent.

        Returns:
            The other voter that leads now, as far as this one knows, or None.
        """
        _log.info("transfer", role=self._seen_leadership.role, term=self._seen_leadership.term)
        self._replica.transfer_leadership()
        self._wake.set()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not self._closing and self._awaits_successor():
                    await self._changed.wait()
        self._replica.resign()
        self._wake.set()
        leader = self._replica.leader
        return None if leader == self.identity.name else leader

    def _awaits_successor(self) -> bool:
        """Whether this voter still leads, or none does but a connected majority with disk space can elect one."""
        status = self._replica.status()
        available = sum(voter.connected and not voter.full for voter in status.voters)  # this one included
        electable = 1 < available > len(status.voters) // 2
        return status.role == "leader" or (status.leader is None and electable)

    async def _submit_and_wait(self, submit: Callable[[OutcomeCallback], None]) -> Applied:
        """Call `submit` with an outcome callback, wake the node, and return the applied result or raise its failure."""
        future: asyncio.Future[Applied] = asyncio.get_running_loop().create_future()

        def on_outcome(outcome: Outcome) -> None:
            """Resolve the caller's future with the result or the error, unless it is already done or cancelled."""
            if future.done():
                return  # the caller was cancelled
            if isinstance(outcome, Applied):
                future.set_result(outcome)
            else:
                future.set_exception(outcome)

        submit(on_outcome)
        self._wake.set()
        return await future


def _close_copy(job: Future[OpenCopy]) -> None:
    """Close the file of a finished backup copy whose caller was cancelled; ignore a failed copy."""
    if not job.cancelled() and job.exception() is None:
        job.result().file.close()
