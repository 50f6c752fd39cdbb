"""In-memory environment for a worker: a fake owner, a fake engine and crash injection.

The owner and the engine's work outlive the worker's process; the ledger is the real one, on disk.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from fencepost.worker.admission.client import ReplyLost, Unreachable
from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import Liveness, OutcomeUnknown, Refused, WorkRef
from fencepost.worker.engine.engines import Engines
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import (
    Answer,
    Claim,
    ConfirmStopped,
    Fences,
    Outputs,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from fencepost.worker.protocol.slots import Places
from fencepost.worker.timing import Timing
from fencepost.worker.worker import Worker
from tests.support.clock import VirtualClock, VirtualLoop
from tests.support.fake_owner import TERMINAL, Owner

START_MS = 1_800_000_000_000


class Killed(BaseException):
    """A simulated SIGKILL."""


class CrashInjector:
    """Counts crash points, and raises `Killed` at point `at` and at every later one."""

    def __init__(self, at: int | None = None) -> None:
        self.at = at
        self.passed: list[str] = []
        self.dead = False

    def crash_point(self, label: str) -> None:
        """Record a crash point, and raise `Killed` if the chosen point has been reached."""
        if self.dead:
            raise Killed(label)
        self.passed.append(label)
        if self.at is not None and len(self.passed) > self.at:
            self.dead = True
            raise Killed(label)


class CrashingLedger(Ledger):
    """The real ledger, with a crash point before and after each commit."""

    crashes: CrashInjector

    def _write(self, rows: Mapping[Key, LedgerRow]) -> None:
        changes = [row.state.value for row in rows.values()]
        if self.lineage != self._stored_lineage:
            changes.append("a lineage")
        what = ", ".join(changes)
        self.crashes.crash_point(f"before commit of {what}")
        super()._write(rows)
        self.crashes.crash_point(f"after commit of {what}")


@dataclass
class FakeWork:
    """A job on the fake engine, which follows the settings in `World`."""

    world: World
    key: Key
    receipt: Receipt | None
    stopped: asyncio.Event = field(default_factory=asyncio.Event)
    late: Receipt | None = None  # found by the first status check if the submit response was lost

    def stop(self) -> None:
        self.stopped.set()
        if self.world.addressable:
            self.world.stopping.add(self.key)  # the stop request survives a worker restart

    interrupt = stop

    def release(self) -> None:
        pass

    async def observe(self) -> Outcome | Receipt:
        """Return a late receipt, or else wait for the outcome. Raise `OutcomeUnknown` if `unknown_reason` is set."""
        world = self.world
        if self.receipt is None and self.late is not None:
            await asyncio.sleep(1)
            self.receipt = self.late
            return self.receipt
        left_s = world.ends_at_s[self.key] - world.loop.time() if world.addressable else world.ends_after_s[self.key]
        if self.key in world.stopping:
            self.stopped.set()
        with suppress(TimeoutError):
            if left_s > 0:
                async with asyncio.timeout(left_s):
                    await self.stopped.wait()
                    await asyncio.sleep(world.stop_takes_s)
        if world.unknown_reason is not None:
            raise OutcomeUnknown(world.unknown_reason, alive="alive" in world.unknown_reason)
        killed = self.stopped.is_set()
        world.alive.discard(self.key)
        return Outcome(
            succeeded=not killed, reason="exit" if killed else None, exit_code=-15 if killed else 0, ended_ms=5
        )


@dataclass
class FakeWebhookEngine:
    """The fake webhook engine. Deliveries do not survive the worker."""

    world: World

    async def submit(self, capability: LaunchCapability, claim: Claim) -> FakeWork:
        return await self.world.submit(capability, claim)

    def reattach(self, ref: WorkRef) -> None:
        pass

    def late_outcome(self, ref: WorkRef) -> None:
        pass

    def check_liveness(self, _: WorkRef) -> Liveness:
        return Liveness("whether the endpoint got it is not known", alive=False)


class World:
    """A worker's fake engine and admission client, which outlive each `run_incarnation`."""

    def __init__(self, loop: VirtualLoop, data_dir: Path, *, seed: int = 1) -> None:
        self.loop = loop
        self.clock = VirtualClock(START_MS, loop)
        self.data_dir = data_dir
        self.owner = Owner()
        self.random = Random(seed)
        self.submitted: Counter[Key] = Counter()
        self.alive: set[Key] = set()
        self.ends_after_s: dict[Key, float] = {}
        self.ends_at_s: dict[Key, float] = {}
        self.work_s = 1.0
        self.lasts_s: dict[str, float] = {}  # per-run overrides of `work_s`
        self.stop_takes_s = 0.5
        self.addressable = False
        self.reattached: Counter[Key] = Counter()
        self.stopping: set[Key] = set()
        self.refusal_reason: str | None = None
        self.unknown_reason: str | None = None
        self.ended_late: dict[Key, Outcome] = {}
        self.empty_cgroups: set[str] = set()
        self.ended_containers = set()
        self.submit_takes_s = 0.0
        self.disk_has_space = True
        self.written: dict[tuple[str, int, str], bytes] = {}
        self.crashes = CrashInjector()
        self.lose_reply: Callable[[object], bool] = lambda _: False
        self.down: Callable[[], bool] = lambda: False
        self.sent: list[object] = []

    # the engine

    async def submit(self, capability: LaunchCapability, claim: Claim) -> FakeWork:
        """Spend the permit and start a fake job, passing crash points. Fail if the attempt was launched before."""
        key = (claim.binding.run_id, claim.binding.attempt)
        self.crashes.crash_point("before submit")
        started_ms = self.clock.wall_ms()
        capability.spend(*key)
        await asyncio.sleep(self.submit_takes_s)
        self.crashes.crash_point("inside submit")
        if self.refusal_reason is not None:
            raise Refused(self.refusal_reason, retry_after_ms=1_000)
        self.submitted[key] += 1
        assert self.submitted[key] == 1, f"{key} was submitted twice"
        self.alive.add(key)
        self.ends_after_s[key] = self.lasts_s.get(key[0], self.work_s)
        self.ends_at_s[key] = self.loop.time() + self.ends_after_s[key]
        self.crashes.crash_point("after submit")
        return FakeWork(self, key, Receipt(execution_id=f"x/{key[0]}", started_ms=started_ms))

    def has_disk_space(self) -> bool:
        return self.disk_has_space

    def output_loss(self, _run_id, _attempt):
        return ""

    def read_output(
        self, run_id: str, attempt: int, stream: str, offset: int, most: int, *, back: bool = False
    ) -> tuple[int, bytes]:
        """Return the start offset and a chunk of `written` that starts at `offset`, or with `back` ends there."""
        written = self.written.get((run_id, attempt, stream), b"")
        begins = max(0, min(offset, len(written)) - most) if back else offset
        return begins, written[begins : offset if back else begins + most]

    def delete_files(self, run_id: str, attempt: int) -> None:
        pass

    def reattach(self, ref: WorkRef) -> FakeWork | None:
        """Count a reattachment and return the job, or None unless jobs are `addressable` and it has an execution ID."""
        if not self.addressable or ref.execution_id is None:
            return None
        key = (ref.run_id, ref.attempt)
        self.reattached[key] += 1
        self.crashes.crash_point("reattach")
        return FakeWork(self, key, Receipt(execution_id=ref.execution_id, started_ms=1))

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        return self.ended_late.get((ref.run_id, ref.attempt))

    def proof_of_container_end(self, earlier, _current):
        return "its container has ended" if earlier in self.ended_containers else None

    def is_cgroup_empty(self, cgroup: str) -> bool:
        return cgroup in self.empty_cgroups

    def check_liveness(self, ref: WorkRef) -> Liveness:
        alive = (ref.run_id, ref.attempt) in self.alive
        return Liveness("alive" if alive else "nothing alive", alive)

    # the admission port

    async def poll(self, message: Poll) -> PollReply:
        """Long-poll the fake owner until it has updates or `wait_s` passes."""
        await self._send(message)
        reply = self.owner.poll(message)
        end_s = self.loop.time() + message.wait_s
        while not self.owner.has_updates() and self.loop.time() < end_s:
            await asyncio.sleep(0.1)
            if self.owner.incarnation == message.incarnation and self.owner.number == message.number:
                self.owner.number -= 1
                reply = self.owner.poll(message)
        self._reply(message)
        return reply

    async def permits(self, message: Permits) -> Sequence[Answer]:
        await self._send(message)
        answers = [self.owner.permit(item.binding, item.reservation) for item in message.items]
        self._reply(message)
        return answers

    async def fences(self, message: Fences) -> Sequence[Answer]:
        await self._send(message)
        answers = [self.owner.fence(item.binding) for item in message.items]
        self._reply(message)
        return answers

    async def reports(self, message: Reports) -> Sequence[Answer]:
        """Deliver reports to the fake owner. Fail if one confirms the stop of a running job."""
        await self._send(message)
        answers = []
        for item in message.items:
            if isinstance(item, ConfirmStopped):
                assert (item.run_id, item.attempt) not in self.alive, "reported as stopped while still running"
            answers.append(self.owner.report(item))
        self._reply(message)
        return answers

    async def outputs(self, message: Outputs) -> Sequence[Answer]:
        """Acknowledge output chunks, which are kept only in `sent`."""
        await self._send(message)
        return [Answer("recorded")] * len(message.items)

    async def _send(self, message: object) -> None:
        """Simulate the request leg: pass a crash point, record the message, and raise `Unreachable` if `down`."""
        self.crashes.crash_point(f"before sending {type(message).__name__}")
        self.sent.append(message)
        if self.down():
            raise Unreachable("nobody owns")
        await asyncio.sleep(0.01)

    def _reply(self, message: object) -> None:
        """Simulate the response leg: pass a crash point, and raise `ReplyLost` if `lose_reply` selects the message."""
        self.crashes.crash_point(f"before hearing of {type(message).__name__}")
        if self.lose_reply(message):
            raise ReplyLost("lost on the way")

    # incarnations

    def open(self) -> Ledger:
        """Open the worker's ledger with crash injection. The caller closes it."""
        ledger = CrashingLedger.open(self.data_dir, worker="w1", clock=self.clock, randomness=self.random)
        ledger.crashes = self.crashes
        return ledger

    @contextmanager
    def worker(
        self,
        *,
        slots: int | Places = 4,
        timing: Timing | None = None,
        pools: set[str] | None = None,
        hands_over: bool = False,
        host: Host | None = None,
    ) -> Iterator[Worker]:
        """Yield a real worker, not yet running, and close its ledger on exit."""
        ledger = self.open()
        try:
            yield Worker(
                slots=Places(slots) if isinstance(slots, int) else slots,
                ledger=ledger,
                engine=Engines(self, {"webhook": FakeWebhookEngine(self)}),
                admission=self,
                clock=self.clock,
                randomness=self.random,
                timing=timing if timing is not None else Timing(),
                pools=pools,
                hands_over=hands_over,
                host=host,
            )
        finally:
            ledger.close()

    async def run_incarnation(
        self,
        until: Callable[[], bool] | None = None,
        *,
        slots: int | Places = 4,
        hands_over: bool = False,
        host: Host | None = None,
    ) -> bool:
        """Run one incarnation until the condition holds, then drain it. Return False if it was killed."""
        with self.worker(slots=slots, hands_over=hands_over, host=host) as worker:
            try:
                async with asyncio.TaskGroup() as group:
                    group.create_task(worker.run())
                    await self.wait_until(until if until is not None else lambda: self.owner.settled)
                    worker.drain()
            except BaseExceptionGroup as faults:
                _, rest = faults.split(Killed)
                if rest is not None:
                    raise rest from None
                return False
        return True

    async def wait_until(self, condition: Callable[[], bool], within_s: float = 600.0) -> None:
        """Wait, in virtual time, until a condition holds."""
        end_s = self.loop.time() + within_s
        while not condition():
            assert self.loop.time() < end_s, "timed out waiting for the condition"
            await asyncio.sleep(0.05)

    def count_unanswered_rows(self) -> int:
        """Reopen the ledger and count the rows whose final report is unacknowledged."""
        ledger = self.open()
        try:
            return len(ledger.unanswered())
        finally:
            ledger.close()


def check_invariants(world: World) -> None:
    """Assert the invariants that must hold after any crash."""
    for key, attempt in world.owner.attempts.items():
        assert world.submitted[key] <= 1
        if attempt.state == "NotLaunched" or attempt.reason == "not_consumed":
            assert world.submitted[key] == 0, f"{key} is {attempt.state} and was launched"
        if attempt.state == "Succeeded":
            assert world.submitted[key] == 1
        if attempt.state == "Cancelled":
            assert key not in world.alive
        assert attempt.state in TERMINAL or attempt.state == "Unknown" or attempt.unresolved, attempt.state
    assert world.count_unanswered_rows() == 0
