"""One simulated voter process: its clocks, crash points, and ticks that wait for a slow disk."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from fencepost.cluster.errors import FailStop
from fencepost.cluster.messages import Append, decode_frame, encode_frame
from fencepost.cluster.raft.replica import Replica
from fencepost.cluster.storage.disk_identity import read_identity
from fencepost.cluster.storage.disk_space import RESERVE_BYTES
from tests.explore.raft_faults.network import End
from tests.explore.raft_faults.recording import Event, FileSynced, LogWritten, StateWritten
from tests.support.executor import ManualExecutor
from tests.support.state_machine import AppendMachine

if TYPE_CHECKING:
    from tests.explore.raft_faults.world import World

IO_ERROR = "disk I/O error"
BLOCKING = (FileSynced, LogWritten, StateWritten)  # a commit may sync the header of its WAL


class Killed(BaseException):
    """A simulated crash. `power` selects a power failure or SIGKILL; None picks at random."""

    power: bool | None = None


class VirtualClock:
    """One host's clocks: an offset of its own on the world's time; its wall clock may step."""

    def __init__(self, world: World, name: str) -> None:
        self._world, self._name, self._offset_s = world, name, world.offsets[name]

    def mono_s(self) -> float:
        return self._world.now_s + self._offset_s

    def wall_ms(self) -> int:
        return 1_700_000_000_000 + int(1000 * (self._world.now_s + self._world.steps_s[self._name]))


class Process:
    """One incarnation of a voter."""

    def __init__(self, world: World, name: str) -> None:
        self.name, self._world = name, world
        self.crash_countdown: int | None = None  # crash points left before it is killed
        self.disk_error_countdown: int | None = None  # disk operations left before an I/O error
        self.stalled_until_s = 0.0
        self.flush_s = 0.0  # flush latency; messages still arrive meanwhile
        self.disk_stalled_until_s = 0.0  # no flush or background job finishes before this
        self.coming_stall: tuple[int, float] | None = None  # at which of the next flushes one begins, and its length
        self._step: Iterator[Callable[[], None]] | None = None
        self._flush: Callable[[], None] | None = None  # started and not finished
        self._flushed_s = self._waits_until_s = 0.0
        self.checked = 1
        self.executor = ManualExecutor()
        self._uses_reserve = True  # it may finish an installation
        self.loop_header_syncs = 0
        disk = world.disks[name]
        self.machine = machine = AppendMachine()
        machine.version = world.versions[name]
        identity = read_identity(disk.folder)
        self.disk_id = identity.disk_id
        log, checkpoint = disk.open(identity, machine, self._at_disk, self._has_space)
        self.log, self.checkpoint = log, checkpoint
        self.clock, self.dice = VirtualClock(world, name), Random(world.random.getrandbits(32))
        self.replica = Replica(
            identity,
            log,
            checkpoint,
            clock=self.clock,
            randomness=self.dice,
            timing=world.timing,
            executor=self.executor,
            bounds=world.bounds,
            free_bytes=lambda: world.free[name],
        )
        self._uses_reserve = False
        self.worked = False  # its executor has done something that no tick has seen yet

    def point(self) -> None:
        """Count a crash point, and raise `Killed` once the countdown has expired."""
        if self.crash_countdown is not None:
            self.crash_countdown -= 1
            if self.crash_countdown <= 0:
                raise Killed

    @contextmanager
    def faults_suspended(self) -> Iterator[None]:
        """Suspend fault injection while a checker runs."""
        saved, self.crash_countdown, self.disk_error_countdown = (
            (self.crash_countdown, self.disk_error_countdown),
            None,
            None,
        )
        try:
            yield
        finally:
            self.crash_countdown, self.disk_error_countdown = saved

    def _at_disk(self) -> None:
        """Inject a crash or I/O error if due. Called before and after each disk operation."""
        self.point()
        if self.disk_error_countdown is not None:
            self.disk_error_countdown -= 1
            if self.disk_error_countdown <= 0:
                error = sqlite3.OperationalError(IO_ERROR)
                error.sqlite_errorcode = sqlite3.SQLITE_IOERR
                raise error

    def _has_space(self) -> bool:
        """Return whether a write succeeds. Only startup may use the reserved space."""
        return self._uses_reserve or self._world.free[self.name] >= RESERVE_BYTES

    @property
    def flushing(self) -> bool:
        """Whether a tick waits for its disk."""
        return self._step is not None

    @property
    def due(self) -> bool:
        """Whether the voter has asked to be ticked by now, or is in the middle of a tick."""
        return self.flushing or self.replica.due_mono_s <= self.clock.mono_s()

    def tick(self) -> None:
        """Start a tick, or resume one that is waiting for a flush, as long as the replica asks."""
        now_s = self._world.now_s
        try:
            if self._step is None:
                self._step = self.replica.step()
                self._advance_step()
            while True:
                self.finish_flush_if_due()
                if self._flush is not None and now_s < self._waits_until_s:
                    return
                self._advance_step()
        except StopIteration:
            self._step = None

    def _advance_step(self) -> None:
        """Run the tick up to its next flush, and check that a leader's loop does not wait for the disk."""
        world, events, disk = self._world, list[Event](), self._world.disks[self.name]
        could_detach, header_syncs = self.replica.log_sync.may_detach, disk.header_syncs
        world.history.listeners.append(events.append)
        try:
            flush = next(self._step)
        finally:
            world.history.listeners.remove(events.append)
            if self._flush is not None and (blocking := [each for each in events if isinstance(each, BLOCKING)]):
                world.violations.append(f"{self.name} blocks its loop on a stalled disk: {blocking[0]}")
            if could_detach and (synced := [each for each in events if isinstance(each, FileSynced)]):
                world.violations.append(f"{self.name} syncs on its loop while it leads: {synced[0]}")
            self.loop_header_syncs += disk.header_syncs - header_syncs
        if flush is not self._flush:
            if self._flush is not None:
                world.violations.append(f"{self.name} starts a second flush")
            self._flush, self._flushed_s = flush, world.now_s + self.flush_s
            self._begin_stall_if_due()
        self._waits_until_s = world.now_s + self.replica.log_sync.patience_s

    def _begin_stall_if_due(self) -> None:
        if self.coming_stall is not None:
            flushes, duration_s = self.coming_stall
            self.coming_stall = (flushes - 1, duration_s) if flushes > 1 else None
            if self.coming_stall is None:
                self.disk_stalled_until_s = max(self.disk_stalled_until_s, self._world.now_s + duration_s)

    def finish_flush_if_due(self) -> None:
        """Run the started flush once its latency has passed. The failure of a detached one reaches only the replica."""
        if self._flush is not None and self._world.now_s >= max(self._flushed_s, self.disk_stalled_until_s):
            flush, self._flush = self._flush, None
            with nullcontext() if self.flushing else suppress(FailStop):
                flush()

    def work(self) -> None:
        """Run one executor job; the voter sees the result in its next tick."""
        self.executor.run_next()
        self.worked = True

    def connected(self, link: End) -> None:
        self.replica.connected(link)

    def received(self, link: End, frame: bytes) -> None:
        if self.name in self._world.without_busy_window:
            frame = _without(frame, "busy_ms")
        self.replica.received(link, frame)

    def disconnected(self, link: End) -> None:
        self.replica.disconnected(link)


def _without(frame: bytes, field: str) -> bytes:
    """Return a frame as it is read by a release whose `Append` lacks a field."""
    decoded = decode_frame(frame)
    if not isinstance(decoded.message, Append):
        return frame
    return encode_frame(replace(decoded, message=replace(decoded.message, **{field: 0})))
