"""Turns Raft leadership into ownership: barrier, read, acquire, then run the loop (runner/DESIGN.md)."""

import asyncio
import math
from typing import Final, NoReturn

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.ports import MAX_BUSY_S, Clock
from fencepost.log import get_logger
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.results import result_of
from fencepost.runner.checkpoint.tables import queries, task_settings
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.owner.loop import Loop
from fencepost.runner.owner.overload import Backlogs
from fencepost.runner.owner.owned_epoch import Overtaken, OwnedEpoch
from fencepost.runner.owner.retention import RetentionScan
from fencepost.runner.owner.successor import has_successor
from fencepost.runner.owner.trusted_time import MAX_TRUSTED_OUTAGE_MS
from fencepost.runner.ports import Node
from fencepost.runner.settings import Timing
from fencepost.runner.workers.registry import ServedTime

RETRY_S: Final = 0.05
DRAIN_POLL_S: Final = 0.1
TRANSFER_S: Final = 2.0  # leadership transfer timeout; a transfer normally takes milliseconds
# The watchdog counts its own wake-ups, so it ignores a stall of the whole process, which Raft detects.
WATCHDOG_CHECKS: Final = 4

_log = get_logger("runner.ownership")


class Ownership:
    """Acquires the checkpoint whenever this voter leads, and runs the loop while it is the owner."""

    def __init__(self, *, node: Node, loop: Loop, clock: Clock, name: str, timing: Timing) -> None:
        """Start idle, not leading, and eligible for ownership. Nothing happens until `run`."""
        self._node = node
        self._loop = loop
        self._clock = clock
        self._name = name
        self._timing = timing
        self._term: int | None = None  # the term in which this voter leads
        self._why_ended = ""  # the cause of the latest `end_epoch`, for the log
        self._elected = asyncio.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._eligible = True

    async def run(self) -> None:
        """Follow leadership, own the checkpoint while leading, and resign if the loop stalls; until cancelled.

        Raises `NotApplied`, in an exception group, if the node is closed first.
        """
        self._loop.record_start_time()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_leadership())
            group.create_task(self._own_while_leading())
            group.create_task(self._watchdog())

    async def stand_down(self, why: str) -> None:
        """Give up ownership permanently: finish the current turn, then transfer leadership. Idempotent.

        If no other voter can take over, first drain: start no new work, but process reports, permits and cancellations
        until running attempts finish.

        Blocks: for at most `drain_s`, one turn and `TRANSFER_S`.
        """
        was_eligible, self._eligible = self._eligible, False
        self._elected.clear()
        if was_eligible:
            await self._drain()
        self._why_ended = why
        self._loop.end_epoch()
        await self._idle.wait()
        if self._term is not None:
            leader = await self._node.transfer(TRANSFER_S)
            _log.info("stood down", why=why, leader=leader)

    async def _drain(self) -> None:
        """Unless another voter can take over, stop new work and edits, and wait up to `drain_s` for open attempts."""
        owned = self._loop.owned
        if owned is None or has_successor(self._node.status()):
            return
        self._loop.wind_down()
        is_logged = False
        until_mono_s = self._clock.mono_s() + self._timing.drain_s
        while not (owned.ended or owned.draining_attempts == 0 or has_successor(self._node.status())):
            if owned.draining_attempts is not None and not is_logged:
                is_logged = True
                _log.info("draining", why="no other voter can take over", open=owned.draining_attempts)
            if self._clock.mono_s() >= until_mono_s:
                _log.warning("not drained", open=owned.draining_attempts, after_s=self._timing.drain_s)
                return
            await asyncio.sleep(DRAIN_POLL_S)  # poll, because there is no event for a voter connecting

    async def _watch_leadership(self) -> NoReturn:
        """On each Raft leadership change, end the current epoch and start or stop acquiring ownership.

        Raises `NotApplied` when the node closes.
        """
        async for leadership in self._node.leadership():
            term = leadership.term if leadership.role == "leader" else None
            if term == self._term:
                continue
            self._term, self._why_ended = term, leadership.step_down_reason
            self._loop.end_epoch()
            if term is None or not self._eligible:
                self._elected.clear()
            else:
                self._elected.set()
        raise NotApplied(NotAppliedReason.CLOSED, "the node was closed while the runner was working")

    async def _own_while_leading(self) -> NoReturn:
        """Loop forever: wait to be elected, acquire the checkpoint, and run the scheduling loop until it is lost."""
        while True:
            await self._elected.wait()
            term = self._term
            owned = await self._acquire(term)
            # No await between this check and `run_epoch`, or a leadership change could be missed.
            if owned is None or self._term != term or not self._eligible:
                continue
            self._idle.clear()
            try:
                await self._run_epoch(owned)
            finally:
                self._idle.set()

    async def _acquire(self, term: int | None) -> OwnedEpoch | None:
        """Retry acquisition while eligible and leading in `term`, else return None. On timeout, also resign."""
        try:
            async with asyncio.timeout(self._timing.acquire_s):
                while self._term == term and self._eligible:
                    try:
                        return await self._try_acquire()
                    except (NotApplied, OutcomeUnknown, Overtaken) as error:
                        _log.info("not acquired", term=term, fault=str(error))
                    await asyncio.sleep(RETRY_S)
        except TimeoutError:
            self._resign(f"the checkpoint was not acquired within {self._timing.acquire_s:g} s")
        return None

    async def _try_acquire(self) -> OwnedEpoch:
        """Try once to acquire: barrier, read the head, then compare-and-set against it.

        Raises:
            Overtaken: the checkpoint changed between the read and the commit.
            NotApplied: the node rejected the proposal, or the cluster version is too low.
            OutcomeUnknown: the epoch may have advanced, so a retry must start from the barrier.
        """
        await self._node.barrier()
        head, landed_ms, settings, pools = await self._node.read(
            lambda db: (
                queries.head(db),
                time_jumps.latest_landing_ms(db, MAX_TRUSTED_OUTAGE_MS),
                task_settings.oldest_first(db),
                queries.pool_limits(db),
            )
        )
        version = self._node.cluster_version
        # The barrier raises the version this far. Below it, the owner's plans would not match the state machine's rules.
        if version < ops.LOWEST_RUNNING_VERSION:
            raise NotApplied(NotAppliedReason.NOT_YET, f"the cluster version is only {version}")
        command = ops.Command(
            version=version,
            expect_epoch=head.epoch,
            expect_revision=head.revision,
            now_ms=self._loop.takeover_now_ms(head.now_ms),
            actor=self._name,
            ops=(ops.Acquire(self._name),),
        )
        applied = await self._node.propose(ops.encode(command), self._timing.acquire_s, version)
        result = result_of(applied.result)
        if result.verdict != "applied":
            raise Overtaken(f"{result.verdict}: epoch {result.epoch}, revision {result.revision}")
        # A turn comes at least once per pulse; twice that is the longest gap that still counts as served.
        served = ServedTime(max_gap_s=2 * self._timing.pulse_s)
        retention, backlogs = RetentionScan(self._timing.sweep_s), Backlogs(inherited_ms=head.now_ms)
        owned = OwnedEpoch(result.epoch, result.revision, result.now_ms, served, retention, backlogs, head)
        owned.prune_keys_at_s = self._timing.sweep_s
        owned.workers.reported_settings.inherit(settings, pools)
        self._loop.resume_pruning_hold(owned, landed_ms)
        return owned

    async def _run_epoch(self, owned: OwnedEpoch) -> None:
        """Run the loop for one epoch.

        Errors that end the epoch are logged and followed by a delay of `RETRY_S`, not raised.
        """
        _log.info("owner", epoch=owned.epoch, revision=owned.revision)
        error: NotApplied | OutcomeUnknown | Overtaken | None = None
        try:
            await self._loop.run_epoch(owned)
        except (NotApplied, OutcomeUnknown, Overtaken) as ended:
            error = ended
        why = str(error) if error else self._why_ended or "leadership moved"
        _log.info("no longer owner", epoch=owned.epoch, why=why)
        if error is not None:
            await asyncio.sleep(RETRY_S)

    def _resign(self, why: str) -> None:
        """Give up Raft leadership, if this voter holds it."""
        if self._term is not None:
            self._node.resign(why)

    async def _watchdog(self) -> NoReturn:
        """Watch the loop forever, and resign leadership if a turn hangs or the periodic one fails to start."""
        seen, checks, excused_s = 0, 0, 0.0
        every_s = self._timing.stalled_s / WATCHDOG_CHECKS
        idle_checks = WATCHDOG_CHECKS + math.ceil(self._timing.pulse_s / every_s)
        while True:
            if self._loop.owned is None:
                await self._elected.wait()
            await asyncio.sleep(every_s)
            stuck = self._loop.owned is not None and self._loop.steps == seen
            is_busy = self._clock.mono_s() < self._node.busy_until_mono_s
            if not stuck:
                checks, excused_s = 0, 0.0
            elif is_busy and excused_s < MAX_BUSY_S:
                # The loop waits for voters that are doing announced work. Further requests must not hide a real hang.
                excused_s += every_s
            else:
                checks += 1
            seen = self._loop.steps
            if checks >= (WATCHDOG_CHECKS if self._loop.in_turn else idle_checks):
                checks = 0
                self._resign(f"the owner's loop has stalled for {self._timing.stalled_s:g} s")
