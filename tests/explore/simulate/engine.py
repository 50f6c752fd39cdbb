"""A simulated engine whose jobs can outlive the worker process.

Each job's behaviour is drawn from the seed, schedule, occurrence and attempt, so shrinking a plan does not change it.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from random import Random
from typing import TYPE_CHECKING

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.engine.base import (
    Liveness,
    OutcomeUnknown,
    Refused,
    SubmissionUnknown,
    TemporarilyRefused,
    WorkRef,
)
from fencepost.worker.engine.linux.container import Container
from fencepost.worker.engine.outcome_table import Ending, StopCause, apply_verdict
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import BACKGROUND, Claim, FailureReason, WebhookTarget
from tests import promises
from tests.explore.simulate.loop import Lifetime
from tests.explore.simulate.receivers import Reception
from tests.explore.simulate.slots import SlotDemand, slot_usage

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Key = tuple[str, int]
FOR_EVER_S = 1e6
OK = 200
NEVER_ENDS = 0.06  # share of misbehaving jobs
PODS = 0.5  # share of misbehaving jobs that a restarted worker can reattach to
LEAVES_PROCESS = 0.2  # share of the misbehaving commands that exit with 0
CONTAINERS = 0.2  # share of hosts whose jobs all die with the worker
CONFINED = 0.6  # share of hosts whose jobs cannot leave their cgroup
ESCAPES = 0.5  # share of the other hosts' jobs
ISOLATED = 0.5  # share of jobs whose exit another container can confirm
STOP_DEADLINE_S = 1.5  # a job still running this long after a stop has an unknown outcome


@dataclass(frozen=True)
class Behaviour:
    """How a job responds to submission, stop requests and the death of its worker."""

    accepts: str = "yes"  # or "refuses", "loses the answer", "loses the request"
    submit_s: float = 0.01
    lasts_s: float = 0.4
    exit_code: int = 0
    stop_delay_s: float | None = 0.05  # None: the job ignores stop requests
    stop_exit_code: int = -15
    dies_with_worker: bool = False
    addressable: bool = False  # a restarted worker can reattach to it
    reception: Reception | None = None  # of a delivery
    is_pod: bool = False  # its outcome follows the table's rows for pods
    loses_result: bool = False  # its stop is confirmed, but its exit code is not reported
    is_evicted: bool = False  # after `lasts_s` it gives up with `stop_exit_code`, instead of finishing
    leaves_process: bool = False  # it exits with 0 before a background process has finished its work


def draw_behaviour(random: Random, *, wild: float, leftovers: bool = False) -> Behaviour:
    """Draw a job's behaviour. With probability `wild`, it may be refused, fail, hang or ignore stops."""
    if random.random() >= wild:
        plain = Behaviour(lasts_s=0.1 + 0.6 * random.random(), submit_s=0.02 * random.random())
        return replace(plain, addressable=random.random() < 0.3)
    drawn = Behaviour(
        accepts=random.choices(("yes", "refuses", "loses the answer", "loses the request"), (80, 8, 8, 4))[0],
        submit_s=random.choice((0.0, 0.01, 0.1, 0.5)) * random.random(),
        lasts_s=random.choice((0.0, 0.3, 1.0, 3.0, 8.0)) * random.random(),
        exit_code=random.choices((0, 1, 3), (60, 25, 15))[0],
        stop_delay_s=random.choice((0.0, 0.05, 0.5, 2.5, None)),
        stop_exit_code=random.choice((-15, -9, 0, 1)),
        **random.choices(({}, {"dies_with_worker": True}, {"addressable": True}), (30, 40, 30))[0],
    )
    if random.random() < NEVER_ENDS:
        return Behaviour(lasts_s=FOR_EVER_S, stop_delay_s=None, addressable=drawn.addressable)
    if drawn.addressable and random.random() < PODS:
        return replace(drawn, is_pod=True, loses_result=random.random() < 0.6, is_evicted=random.random() < 0.4)
    return replace(drawn, leaves_process=leftovers and drawn.exit_code == 0 and random.random() < LEAVES_PROCESS)


@dataclass
class Work:
    """The actual state of one job on a host."""

    key: Key
    task: SlotDemand
    schedule: str
    behaviour: Behaviour
    host: str
    lifetime: Lifetime
    began_s: float
    started_ms: int
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    alive: bool = True
    exit_code: int | None = None  # None while running, or if killed with its host or worker
    ended_ms: int = 0
    stopped: bool = False
    cause: StopCause | None = None  # of a stop request that reached it while it ran
    completed: bool = False  # it did all its work, whereas a stopped job may exit with 0 early
    reported: bool = False  # its worker has seen its exit
    watched: bool = True
    escaped: bool = False  # it left its cgroup, and a scan for its processes misses it
    given_up: bool = False  # its worker has stopped observing it and freed its slot

    @property
    def execution_id(self) -> str:
        return f"{self.host}/{self.key[0]}.{self.key[1]}"


class Machine:
    """A worker host, with every job that ever started on it."""

    def __init__(self, world: World, name: str) -> None:
        self._world, self.name = world, name
        self.works: dict[Key, Work] = {}
        self.boots = 1
        self.on_exit: Callable[[Work], None] = lambda _: None
        self.cgroups: dict[str, Lifetime] = {}
        self.is_container = Random(f"{world.plan.seed} {name} is a container").random() < CONTAINERS
        self.confines_jobs = Random(f"{world.plan.seed} {name} confines its jobs").random() < CONFINED

    def create_cgroup(self, lifetime: Lifetime) -> str:
        """Register a new cgroup for a worker incarnation and return its name."""
        name = f"{self.name}/{len(self.cgroups)}"
        self.cgroups[name] = lifetime
        return name

    def is_empty(self, cgroup: str) -> bool:
        """Return whether a cgroup's worker incarnation and the jobs that stayed in it are dead."""
        lifetime = self.cgroups[cgroup]
        return not lifetime.alive and not any(
            work.alive and work.lifetime is lifetime and not work.escaped for work in self.works.values()
        )

    def start(self, claim: Claim, behaviour: Behaviour, lifetime: Lifetime) -> Work:
        """Start a job, check the slot and overlap limits, and schedule its exit."""
        world, key = self._world, (claim.binding.run_id, claim.binding.attempt)
        now_ms = world.clocks[self.name].wall_ms()
        task = SlotDemand(
            isinstance(claim.target, WebhookTarget), claim.binding.authority, claim.binding.is_notification
        )
        work = Work(key, task, claim.binding.schedule_id, behaviour, self.name, lifetime, world.loop.now_s, now_ms)
        self.works[key] = work
        work.escaped = not self.confines_jobs and Random(f"{world.plan.seed} {key} escapes").random() < ESCAPES
        mine = (
            each.task for each in self.works.values() if each.alive and each.lifetime is lifetime and not each.given_up
        )
        world.checker.report_all(self.name, promises.check_slots(slot_usage(world.plan, mine)))
        world.note("work starts", host=self.name, run=key)
        world.checker.started(key)
        world.bank.started(work)
        world.loop.after(behaviour.lasts_s, None, self._finish, work)
        return work

    def _finish(self, work: Work) -> None:
        if work.behaviour.is_evicted and work.alive:
            work.cause = work.cause or StopCause.SHUTDOWN
            self.end(work, work.behaviour.stop_exit_code)
        work.completed = work.alive and work.behaviour.exit_code == 0 and not work.behaviour.leaves_process
        self.end(work, work.behaviour.exit_code)

    def end(self, work: Work, exit_code: int | None) -> None:
        """Record a job's exit and wake its observers, unless it has already exited."""
        if work.alive:
            work.alive, work.exit_code = False, exit_code
            work.ended_ms = self._world.clocks[self.name].wall_ms()
            work.ended.set()
            self._world.bank.stopped(work)
            self.on_exit(work)
            self._world.note("work ends", host=self.name, run=work.key, exit=exit_code)

    def stop(self, work: Work, cause: StopCause = StopCause.CANCEL) -> None:
        """On the first stop request, check its cause and schedule the job's exit, unless the job ignores stops."""
        if not work.stopped:
            work.stopped = True
            if work.alive:  # otherwise an eviction stays the cause
                work.cause = cause
            if cause is StopCause.SHUTDOWN:
                is_delivery = work.behaviour.reception is not None
                self._world.checker.causes.interrupted(work.key, self.name, is_delivery=is_delivery)
            else:
                self._world.checker.causes.stopped(work.key)
            if work.behaviour.stop_delay_s is not None:
                self._world.loop.after(work.behaviour.stop_delay_s, None, self.end, work, work.behaviour.stop_exit_code)
        elif (cause, work.cause) == (StopCause.CANCEL, StopCause.SHUTDOWN) and work.alive:
            work.cause = cause
            self._world.checker.causes.stopped(work.key)

    def confirms_exit(self, work: Work) -> bool:
        """Return whether a job's process is known to be gone without a result. It matters only with a bank."""
        if not self._world.plan.bank or work.alive or work.behaviour.reception is not None:
            return False
        if work.behaviour.addressable and work.exit_code is not None:
            return False  # its keeper has the result
        holds_lock = Random(f"{self._world.plan.seed} {work.key} is isolated").random() < ISOLATED
        return holds_lock or not self.is_container

    def worker_died(self, lifetime: Lifetime, *, power: bool) -> None:
        """Mark a dead worker's jobs unwatched and kill those that die with it. With `power`, kill all and reboot."""
        self.boots += power
        for work in self.works.values():
            if work.lifetime is lifetime:
                work.watched = False
            if work.alive and (
                power or self.is_container or (work.lifetime is lifetime and work.behaviour.dies_with_worker)
            ):
                self.end(work, None)


class SimulatedWork:
    """The worker's handle for a job."""

    def __init__(self, machine: Machine, work: Work) -> None:
        self._machine, self._work = machine, work
        self.receipt = Receipt(work.execution_id, work.started_ms)
        self._lost = asyncio.Event()

    def stop(self, cause: StopCause = StopCause.CANCEL) -> None:
        self._machine.stop(self._work, cause)
        asyncio.get_running_loop().call_later(STOP_DEADLINE_S, self._lost.set)

    def interrupt(self) -> None:
        self.stop(StopCause.SHUTDOWN)

    def kill(self) -> None:
        if self._work.behaviour.reception is None and self._work.behaviour.lasts_s < FOR_EVER_S:
            self._machine.end(self._work, -9)

    def release(self) -> None:
        pass

    async def observe(self) -> Outcome:
        """Wait for the outcome. Raise `OutcomeUnknown` if the job vanished or outlasts the stop deadline."""
        work = self._work
        waits = [asyncio.ensure_future(each.wait()) for each in (work.ended, self._lost)]
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
        for each in waits:
            each.cancel()
        work.given_up = True
        if work.alive:
            raise OutcomeUnknown(f"{work.execution_id} does not end", alive=True)
        if work.exit_code is None:
            raise OutcomeUnknown(f"{work.execution_id} is not there", process_exited=self._machine.confirms_exit(work))
        return _outcome(work, work.exit_code)


def _outcome(work: Work, code: int) -> Outcome:
    """Classify an exit as the real engines do, and let the product's table decide."""
    if work.behaviour.loses_result:
        return apply_verdict(Outcome(False, "no_answer", None, work.ended_ms), "pod", Ending.NO_RESULT, work.cause)
    work.reported = True
    if work.behaviour.reception is not None:
        status = work.behaviour.reception.status
        reason: FailureReason | None = None if code == 0 else "no_answer" if status is None else "http"
        ending = {None: Ending.COMPLETED, "http": Ending.FAILED}.get(reason, Ending.NO_RESULT)
        observed = Outcome(code == 0, reason, None, work.ended_ms, http_status=status)
        return apply_verdict(observed, "webhook", ending, work.cause)
    ending = Ending.FAILED if code else Ending.SUCCESS_AFTER_STOP if work.cause else Ending.COMPLETED
    if ending is Ending.COMPLETED and work.behaviour.leaves_process:
        ending = Ending.UNFINISHED
    observed = Outcome(
        succeeded=code == 0,
        reason=None if code == 0 else "exit",
        exit_code=code,
        ended_ms=work.ended_ms,
        tail="" if code == 0 else "it failed",
        stop_cause=BACKGROUND if ending is Ending.UNFINISHED else None,
    )
    return apply_verdict(observed, "pod" if work.behaviour.is_pod else "command", ending, work.cause)


class SimulatedEngine:
    """One worker incarnation's engine, backed by its `Machine`."""

    def __init__(self, world: World, machine: Machine, lifetime: Lifetime) -> None:
        self._world, self._machine, self._lifetime = world, machine, lifetime
        self._lost_results: set[Key] = set()  # the worker stops asking about a pod once its stop is proved

    async def submit(self, capability: LaunchCapability, claim: Claim) -> SimulatedWork:
        """Spend the permit, notify the checker, and start, refuse or lose the job according to its behaviour."""
        key = (claim.binding.run_id, claim.binding.attempt)
        token = capability.spend(*key)
        self._world.checker.submitted(self._machine.name, claim, token)
        if isinstance(claim.target, WebhookTarget):
            return self._send(claim)
        behaviour = self._behaviour_of(claim)
        if behaviour.accepts == "loses the request":
            await asyncio.sleep(behaviour.submit_s)
            raise SubmissionUnknown("the connection broke")
        if behaviour.accepts == "refuses":
            await asyncio.sleep(behaviour.submit_s)
            raise (TemporarilyRefused if claim.binding.attempt % 2 else Refused)(
                "no process is left, or no such program"
            )
        await asyncio.sleep(behaviour.submit_s / 2)
        if self._world.clocks[self._lifetime.name].mono_s() > capability.expires_at_s:
            raise TemporarilyRefused("its permit is void")
        work = self._machine.start(claim, behaviour, self._lifetime)
        await asyncio.sleep(behaviour.submit_s / 2)
        if behaviour.accepts == "loses the answer":
            work.given_up = True
            raise SubmissionUnknown("the connection broke")
        return SimulatedWork(self._machine, work)

    def _behaviour_of(self, claim: Claim) -> Behaviour:
        return self._world.behaviour_of(claim)

    def _send(self, claim: Claim) -> SimulatedWork:
        """Start a webhook delivery that dies with this worker. Unless lost, the request arrives halfway through."""
        world, reception = self._world, self._world.receivers.reception(claim)
        exit_code = 0 if reception.status == OK else 1
        behaviour = Behaviour(
            lasts_s=reception.lasts_s, exit_code=exit_code, dies_with_worker=True, reception=reception
        )
        work = self._machine.start(claim, behaviour, self._lifetime)
        if reception.arrives:
            world.loop.after(reception.lasts_s / 2, self._lifetime, world.receivers.receive, claim)
        return SimulatedWork(self._machine, work)

    def has_disk_space(self) -> bool:
        return True

    def read_output(self, *_: object) -> tuple[int, bytes]:
        return 0, b""

    def delete_files(self, run_id: str, attempt: int) -> None:
        pass

    def reattach(self, ref: WorkRef) -> SimulatedWork | None:
        work = self._machine.works.get((ref.run_id, ref.attempt))
        if work is None or not work.behaviour.addressable:
            return None
        return SimulatedWork(self._machine, work)

    def late_outcome(self, ref: WorkRef) -> Outcome | None:
        work = self._machine.works.get((ref.run_id, ref.attempt))
        if work is None or work.alive or work.exit_code is None or not work.behaviour.addressable:
            return None
        if work.key in self._lost_results:
            return None
        if work.behaviour.loses_result:
            self._lost_results.add(work.key)
        return _outcome(work, work.exit_code)

    def proof_of_container_end(self, earlier: Container, current: Container) -> str | None:
        """Confirm only some restarts, as the kernel does."""
        return "its container has ended" if earlier.namespace == current.namespace else None

    def is_cgroup_empty(self, cgroup: str) -> bool:
        return self._machine.is_empty(cgroup)

    def has_main_process_exited(self, ref: WorkRef) -> bool:
        work = self._machine.works.get((ref.run_id, ref.attempt))
        return work is not None and self._machine.confirms_exit(work)

    def check_liveness(self, ref: WorkRef) -> Liveness:
        work = self._machine.works.get((ref.run_id, ref.attempt))
        alive = work is not None and work.alive and not work.escaped
        return Liveness("it is alive" if alive else "nothing of it is alive", alive)
