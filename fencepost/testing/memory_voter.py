"""A single voter without Raft, disks or listeners."""

import asyncio
import math
import secrets
import sqlite3
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import asdict, dataclass
from functools import cached_property, partial
from itertools import count
from typing import Any, Final, NoReturn, override

from fencepost.client.messages import Request, Response
from fencepost.cluster.errors import Applied
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.ports import Leadership, LongWork, PeerClock, PeerStatus, Status
from fencepost.models.uuid7 import uuid7
from fencepost.runner.admission.service import Admission
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.alerts import open_alerts
from fencepost.runner.checkpoint.tables.deadlines import next_deadline_ms
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.definitions.job import NO_DEADLINE_S
from fencepost.runner.owner import excused_waits
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.testing.virtual_loop import VirtualLoop, close_after, outside_event_loop

NAME: Final = "testing"
TOKEN: Final = "in-memory-test-token"  # noqa: S105 - it opens nothing outside this process
TIMING: Final = Timing()
WORKER: Final = Principal(NAME, "worker")
_OPERATOR: Final = Principal(NAME, "operator", rate_limit=10**9)
_HORIZON_MS: Final = NO_DEADLINE_S * 1000 // 2
"""Later events are ignored, because a job without a deadline is stored with a distant one."""
_SETTLE_S: Final = 0.05
"""Longer than the owner ever pauses between two turns."""
_TURN_GAP_S: Final = 1e-6
"""A request returns before the turn that follows it. That turn then serves the next request too, instead of being idle."""


@dataclass(slots=True)
class ManualClock:
    """The cluster's clock. It is separate from the event loop's, so that requests and turns take no time."""

    now_ms: int

    def wall_ms(self) -> int:
        return self.now_ms

    def mono_s(self) -> float:
        return self.now_ms / 1000


class MemoryNode:
    """Implements `management.api.ports.Member` as a permanent leader that commits each command at once."""

    cluster_version = VERSION
    is_retired = False
    busy_until_mono_s = -math.inf

    def __init__(self, machine: Checkpoint) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self.db.execute("PRAGMA temp_store = MEMORY")
        self.index = 1
        self._machine = machine
        machine.create(self.db)
        self.db.execute("BEGIN")  # nothing has to last, and otherwise each statement would commit

    async def propose(self, command: bytes, within_s: float, version: int) -> Applied:  # noqa: ARG002 - as in the port
        result = self._machine.apply(self.db, command)
        self._machine.flush(self.db)
        self._machine.committed()
        self.index += 1
        return Applied(index=self.index, term=1, result=result)

    async def barrier(self) -> int:
        return self.index

    read_barrier = barrier

    def long_work(self) -> AbstractAsyncContextManager[LongWork]:
        return nullcontext(LongWork())

    async def read[T](self, query: Callable[[sqlite3.Connection], T]) -> T:
        return query(self.db)

    async def leadership(self) -> AsyncIterator[Leadership]:
        yield Leadership(1, "leader")
        await asyncio.Event().wait()

    def status(self) -> Status:
        voters = (PeerStatus(NAME, connected=True, applied_index=self.index),)
        return Status(NAME, "leader", 1, NAME, self.index, self.index, self.index, "", voters, cluster_version=VERSION)

    def clocks(self) -> tuple[PeerClock, ...]:
        return ()

    def _needs_peers(self, *args: object, **_: object) -> NoReturn:
        raise AssertionError(f"the in-memory voter has no peers and no disk: {args}")

    resign = mark_corrupt = transfer = replace = copy = relay = fetch = _needs_peers


class _OrderedManagement(Management):
    """Gives ascending IDs, as a running clock would, so that a group's jobs of one virtual instant keep their order."""

    @cached_property
    def _numbers(self) -> Iterator[int]:
        return count()

    @override
    def new_id(self) -> str:
        """Return a UUIDv7 whose first random bits are replaced with a counter (RFC 9562, 6.2)."""
        uuid, digits = super().new_id(), f"{next(self._numbers):06x}"
        return f"{uuid[:15]}{digits[:3]}-8{digits[3:6]}{uuid[23:]}"


class MemoryVoter:
    """The real runner, management API and admission API. They make progress only during `run`.

    Attributes:
        lock: held during `run`. Hold it across calls that another thread must not come between.
    """

    def __init__(self, clock: ManualClock) -> None:
        """Create an empty cluster and become its owner."""
        self.clock, self.lock = clock, threading.RLock()
        self._randomness = secrets.SystemRandom()
        self._keys: dict[str, str] = {}
        self._machine = machine = Checkpoint(uuid7(clock.now_ms, self._randomness))
        self._node = node = MemoryNode(machine)
        self._runner = runner = Runner(
            node=node,
            memory=machine,
            clock=clock,
            name=NAME,
            voters=1,
            timing=TIMING,
            trusts_any_outage=True,
            turn_gap_s=_TURN_GAP_S,
        )
        self.admission = Admission(runner=runner, node=node, memory=machine, clock=clock, urls=(), timing=TIMING)
        bearers = Authenticator([(_OPERATOR, TOKEN.encode()), (WORKER, secrets.token_hex().encode())])
        self.management = _OrderedManagement(
            name=NAME,
            node=node,
            memory=machine,
            owner=runner,
            relay=node,
            clock=clock,
            randomness=self._randomness,
            timing=asdict(TIMING),
            bearers=bearers,
            join_config=JoinConfig(()),
        )
        self._handler = StdinHandler(self.management, bearers)
        self._loop = VirtualLoop()
        self._running = self._loop.create_task(runner.run())
        close_after(self, partial(_shut_down, self._loop, self._running, node.db))
        self.run(self.settle())

    def run[T](self, request: Coroutine[Any, Any, T]) -> T:
        """Run the voter until a request is answered. Any thread may call this, also from a coroutine."""
        with self.lock:
            try:
                return outside_event_loop(lambda: self._loop.run_until_complete(request))
            finally:
                if self._running.done():
                    self._running.result()  # its failure explains the request's

    async def settle(self) -> None:
        """Let the owner take a turn, and all that should follow. Its own timer does not follow the manual clock."""
        self._runner.request_turn()
        await asyncio.sleep(_SETTLE_S)

    async def take_turn(self) -> None:
        """Let the owner take one turn, and leave any that should follow until after the next request."""
        self._runner.request_turn()
        await asyncio.sleep(_TURN_GAP_S)

    @property
    def last_index(self) -> int:
        """Grows with each committed command."""
        return self._node.index

    def send(self, request: Request) -> Response:
        """Answer a client's request as the management listener would."""
        headers = {name.lower(): value for name, value in request.headers.items()}
        headers["authorization"] = f"Bearer {TOKEN}"
        if (key := headers.get("idempotency-key")) is not None:
            # A key carries the real time, which the voter would reject as too old or as in the future.
            headers["idempotency-key"] = self._keys.setdefault(key, uuid7(self.clock.now_ms, self._randomness))
        with self.lock:
            index = self.last_index
            reply = self.run(self._handler.answer(request.method, request.target, request.body, headers))
            if self.last_index != index:
                self.run(self.take_turn())
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)

    def update_cluster_time(self) -> None:
        """Have the owner commit its hourly pruning of keys, which is all that moves an idle cluster's time."""
        with self.lock:
            assert self._runner.owned is not None, "the only voter stays the owner"
            self._runner.owned.prune_keys_at_s = 0.0
            self.run(self.settle())

    def notifies_conditions(self) -> bool:
        with self.lock:
            return open_alerts.has_subscriber(self._node.db)

    def is_cancelling(self, run_id: str) -> bool:
        """Return whether a run's worker must stop it."""
        with self.lock:
            run = queries.run(self._node.db, run_id)
        return run is not None and run.state is RunState.CANCELLING

    def is_idle(self) -> bool:
        """Return True if no turn could find work at this time. False does not mean that one would."""
        with self.lock:
            owned, db = self._runner.owned, self._node.db
            assert owned is not None, "the only voter stays the owner"
            if not owned.fire_times.complete or owned.fire_times.postponed or self._machine.open_attempts(db):
                return False
            events_ms = (owned.fire_times.earliest_ms, next_deadline_ms(db, -1))
            return all(each is None or each > self.clock.now_ms for each in events_ms)

    def next_event_ms(self) -> int | None:
        """Return the next time at which a turn can find work, or None. A real owner takes a turn every second instead."""
        with self.lock:
            owned, now_ms = self._runner.owned, self.clock.now_ms
            assert owned is not None, "the only voter stays the owner"
            # A frozen owner plans nothing, and would postpone a due schedule again in every turn.
            fire_ms = None if queries.head(self._node.db).frozen else owned.fire_times.earliest_ms
            if fire_ms is not None and fire_ms <= now_ms:  # the owner has postponed it
                fire_ms = now_ms + round(TIMING.pulse_s * 1000)
            deadline_ms = next_deadline_ms(self._node.db, now_ms)
            throttled_ms = owned.throttled_for_ms
            if deadline_ms is not None and (throttled_ms is not None or self._machine.open_attempts(self._node.db)):
                deadline_ms = min(deadline_ms, now_ms + excused_waits.INTERVAL_MS)  # a run may wait behind them
            opens_ms = None if throttled_ms is None else now_ms + max(throttled_ms, 1)
        events_ms = (
            each for each in (fire_ms, deadline_ms, opens_ms) if each is not None and each < now_ms + _HORIZON_MS
        )
        return min(events_ms, default=None)


def _shut_down(loop: VirtualLoop, running: asyncio.Task[None], db: sqlite3.Connection) -> None:
    running.cancel()
    loop.run_until_complete(asyncio.wait([running]))
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.close()
    db.close()
