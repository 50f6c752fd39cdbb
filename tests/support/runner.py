"""A runner on virtual time and a fake node, and a fake worker that uses the real protocol."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.runner import schedule_spec
from fencepost.runner.admission.service import Admission
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Operation
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Trigger
from fencepost.runner.checkpoint.records import Attempt, Run, SkipRange
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import (
    Answer,
    Answers,
    CannotTell,
    Claim,
    ConfirmStopped,
    Finish,
    HandOver,
    Held,
    NotOwner,
    PermitRequest,
    Permits,
    Poll,
    PollReply,
    Reports,
    Sighting,
)
from fencepost.worker.protocol.kinds import Kind
from fencepost.worker.protocol.targets import supported_extensions
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.protocol.worker_pod import WorkerPod
from tests.support.clock import VirtualClock
from tests.support.fake_node import FakeLog, FakeNode
from tests.support.history import read_history
from tests.support.rows import NOON_MS, spec

URLS = ("http://127.0.0.1:7201", "http://127.0.0.1:7202")
VERSION = 1


@dataclass
class Voter:
    """One node with its runner and its admission handlers."""

    node: FakeNode
    clock: VirtualClock
    runner: Runner
    admission: Admission

    @property
    def log(self) -> FakeLog:
        return self.node.log

    def runs(self) -> list[Run | SkipRange]:
        """Return runs and ranges, oldest first."""
        return read_history(self.log.db, limit=10_000)[::-1]

    def states(self) -> list[str]:
        """Return the state of each run, oldest first, omitting skipped ranges."""
        return [row.state.value for row in self.runs() if isinstance(row, Run)]

    def attempts(self) -> list[Attempt]:
        """Return the attempts of all runs, oldest run first."""
        found = [row for row in self.runs() if isinstance(row, Run)]
        return [one for row in found for one in queries.attempts(self.log.db, row.run_id)]

    async def apply(
        self,
        *specs: schedule_spec.ScheduleSpec,
        key: str = "k1",
        pools: tuple[schedule_spec.PoolSpec, ...] = (),
        endpoints: tuple[schedule_spec.EndpointSpec, ...] = (),
    ) -> Any:
        """Submit definitions to the runner under the idempotency key `key`, and return the result."""
        return await self.runner.submit(Apply(operation(key), pools, specs, endpoints))

    async def wait_until_owner(self) -> None:
        async with asyncio.timeout(30):
            while not self.runner.is_owner:  # noqa: ASYNC110 -- virtual time: the runner has no hook only for tests
                await asyncio.sleep(0.001)


def operation(key: str) -> Operation:
    """Return the identity of an operator's request with this idempotency key."""
    return Operation("operator", key, f"digest of {key}")


def voter(
    log: FakeLog | None = None,
    *,
    name: str = "node1",
    voters: int = 1,
    timing: Timing | None = None,
    cpu_s=None,
    console_url=None,
    **timing_overrides: float,
) -> Voter:
    """Build a voter, not yet running, whose clock starts at `NOON_MS`. Voters of one cluster share `log`."""
    timing = replace(timing or Timing(), **timing_overrides)
    clock = VirtualClock(NOON_MS)
    node = FakeNode(log or FakeLog(), clock, name)
    runner = Runner(
        node=node,
        memory=node.log.machine,
        clock=clock,
        name=name,
        voters=voters,
        timing=timing,
        cpu_s=cpu_s,
        console_url=console_url,
    )
    admission = Admission(runner=runner, node=node, memory=node.log.machine, clock=clock, urls=URLS, timing=timing)
    return Voter(node, clock, runner, admission)


@contextlib.asynccontextmanager
async def running(*voters: Voter) -> AsyncIterator[None]:
    """Run the runners; elect the first and wait until it owns."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(one.runner.run()) for one in voters]
        voters[0].node.elect()
        await voters[0].wait_until_owner()
        yield
        for task in tasks:
            task.cancel()


class HasAdmission(Protocol):
    """The part of a voter that workers use."""

    @property
    def admission(self) -> Admission: ...


@dataclass
class FakeWorker:
    """One worker incarnation, whose held attempts the test controls."""

    voter: HasAdmission
    name: str = "w1"
    incarnation: str = "i1"
    ledger: str = "l1"
    life: int = 1
    slots: int = 4
    reserve: int = 0
    number: int = 0
    epoch: int = 0
    held: dict[tuple[str, int], Held] = field(default_factory=dict)
    pools: frozenset[str] | None = None
    namespaces: frozenset[str] | None = None
    serves: list[Kind] | None = None
    tasks: list[TaskForm] = field(default_factory=list)
    extensions: frozenset[str] = field(default_factory=supported_extensions)
    users: list[str] | None = None
    code_version: str = ""
    host: str | None = None
    pod: WorkerPod | None = None
    sightings: list[Sighting] | None = None

    @property
    def principal(self) -> Principal:
        return Principal(self.name, "worker", pools=self.pools, namespaces=self.namespaces)

    def next_number(self) -> int:
        """Increment and return the message sequence number."""
        self.number += 1
        return self.number

    def message(self, wait_s: float = 0.0) -> Poll:
        """Build a poll that lists the held attempts, using up a sequence number."""
        rows = list(self.held.values())
        return Poll(
            version=VERSION,
            incarnation=self.incarnation,
            ledger=self.ledger,
            life=self.life,
            number=self.next_number(),
            epoch=self.epoch,
            slots=self.slots,
            reserve=self.reserve,
            held=rows,
            wait_s=wait_s,
            serves=self.serves,
            tasks=self.tasks,
            extensions=sorted(self.extensions),
            users=self.users,
            code_version=self.code_version,
            host=self.host,
            pod=self.pod or UNSET,
            sightings=self.sightings,
        )

    async def poll(self, wait_s: float = 0.0) -> PollReply:
        """Poll once, assert that the voter is the owner, and adopt its epoch."""
        reply = await self.voter.admission.poll(self.principal, self.message(wait_s))
        assert isinstance(reply, PollReply), reply
        self.epoch = reply.epoch
        return reply

    async def poll_non_owner(self) -> NotOwner:
        """Poll once and return the reply, asserting that it is `NotOwner`."""
        reply = await self.voter.admission.poll(self.principal, self.message())
        assert isinstance(reply, NotOwner), reply
        return reply

    def hold(self, claim: Claim, phase: Any = "reserved", *, observable: bool = True) -> None:
        """Take a slot and list the attempt in later polls."""
        row = Held(claim.binding.run_id, claim.binding.attempt, phase, observable)
        self.held[row.run_id, row.attempt] = row
        self.slots -= 1

    async def claim(self) -> Claim:
        """Poll until there is a claim that is not held yet."""
        async with asyncio.timeout(30):
            while True:
                for claim in (await self.poll(5.0)).claims:
                    if (claim.binding.run_id, claim.binding.attempt) not in self.held:
                        return claim

    async def permit(self, claim: Claim, reservation: str = "x1") -> Answer:
        """Request a claim's permit and return the answer."""
        request = PermitRequest(claim.binding, reservation)
        return only_answer(await self.voter.admission.permits(self.principal, self.permits(request)))

    def permits(self, *requests: PermitRequest) -> Permits:
        """Build a batch of permit requests, using up a sequence number."""
        return Permits(VERSION, self.next_number(), list(requests))

    async def launched(self, *, phase: Any = "accepted", observable: bool = True) -> Claim:
        """Claim, reserve and get the permit of one attempt."""
        claim = await self.claim()
        self.hold(claim, phase, observable=observable)
        answer = await self.permit(claim)
        assert answer.kind == "granted"
        return claim

    async def report(self, report: Any) -> Answer:
        """Send one report and return the answer."""
        message = Reports(VERSION, self.next_number(), [report])
        return only_answer(await self.voter.admission.reports(self.principal, message))

    def finish(self, claim: Claim, *, succeeded: bool = True, tail: str = "") -> Finish:
        """Build, without sending it, the report of an exit with code 0, or 1 unless `succeeded`."""
        return self.finish_of(claim.binding.run_id, claim.binding.attempt, succeeded=succeeded, tail=tail)

    def finish_of(self, run_id: str, attempt: int = 1, *, succeeded: bool = True, tail: str = "") -> Finish:
        """Build an exit report like `finish`, by run ID."""
        return Finish(
            **self._of(run_id, attempt),
            succeeded=succeeded,
            reason=None if succeeded else "exit",
            exit_code=0 if succeeded else 1,
            ended_ms=NOON_MS,
            tail=tail,
        )

    def http_result(self, claim: Claim, status: int = 200, **fields: Any) -> Finish:
        """Build the report of a delivery's HTTP response."""
        of, ok = self._of(claim.binding.run_id, claim.binding.attempt), 200 <= status < 300
        how = {"succeeded": ok, "reason": None if ok else "http", "http_status": status, "ended_ms": NOON_MS}
        return Finish(**{**of, **how, **fields})

    def stopped(self, claim: Claim) -> ConfirmStopped:
        """Build the report that confirms the stop of a launched attempt."""
        return self.stopped_of(claim.binding.run_id, claim.binding.attempt)

    def stopped_of(self, run_id: str, attempt: int) -> ConfirmStopped:
        """Build a stop confirmation like `stopped`, by run ID."""
        return ConfirmStopped(**self._of(run_id, attempt), consumed=True, exit_code=None, ended_ms=NOON_MS)

    def stopped_before_launch(self, claim: Claim) -> ConfirmStopped:
        """Build the report of a stop recorded before the permit was consumed."""
        of = self._of(claim.binding.run_id, claim.binding.attempt)
        return ConfirmStopped(**of, consumed=False, exit_code=None, ended_ms=NOON_MS)

    def cannot_tell(self, claim: Claim) -> CannotTell:
        """Build the report that the outcome is unknown because the ledger has no row."""
        return self.cannot_tell_of(claim.binding.run_id, claim.binding.attempt)

    def cannot_tell_of(self, run_id: str, attempt: int) -> CannotTell:
        """Build an unknown-outcome report like `cannot_tell`, by run ID."""
        return CannotTell(**self._of(run_id, attempt), evidence="no row")

    def handed_over(self, run_id: str) -> HandOver:
        """Build the report of a worker that exits and leaves an attempt running."""
        return HandOver(**self._of(run_id, 1), by=self.incarnation)

    def drop(self, claim: Claim) -> None:
        """Stop listing the attempt in polls and free its slot."""
        del self.held[claim.binding.run_id, claim.binding.attempt]
        self.slots += 1

    def _of(self, run_id: str, attempt: int) -> dict[str, Any]:
        """Return the fields that identify an attempt and this worker in a report."""
        return {"run_id": run_id, "attempt": attempt, "incarnation": self.incarnation, "ledger": self.ledger}


def only_answer(reply: Answers | NotOwner) -> Answer:
    """Return a reply's answer, asserting that there is exactly one."""
    assert isinstance(reply, Answers), reply
    (answer,) = reply.items
    return answer


def tick(name: str = "tick", every_s: int = 1, **changes: Any) -> schedule_spec.ScheduleSpec:
    """Return the definition of an interval schedule that runs `true`."""
    return spec(name, schedule_spec.Every(every_s), **changes)


async def trigger_run(one: Voter, key: str = "t1", name: str = "tick") -> str:
    """Trigger `demo/NAME` with an idempotency key and return the run ID."""
    result = await one.runner.submit(Trigger(operation(key), "demo", name))
    run_id = result.detail["run_id"]
    assert isinstance(run_id, str)
    return run_id


async def cancel(one: Voter, run_id: str, key: str = "c1") -> None:
    """Request a run's cancellation and assert that it is accepted."""
    assert (await one.runner.submit(CancelOp(operation(key), run_id))).kind == "done"


def elapsed_s() -> float:
    """Return the virtual time since the loop started."""
    return asyncio.get_running_loop().time()
