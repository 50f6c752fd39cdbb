"""The real worker, ledger, task engine and webhook engine on virtual time, calling the owner's handlers directly."""

import asyncio
import logging
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partialmethod
from random import Random
from threading import get_ident
from types import SimpleNamespace
from unittest.mock import Mock, patch

from msgspec import UNSET, structs

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.worker import lost_work, task_policy
from fencepost.worker.admission.client import ReplyLost, Unreachable
from fencepost.worker.engine.engines import Engines
from fencepost.worker.engine.http.webhook import WebhookEngine
from fencepost.worker.engine.python_tasks import tasks
from fencepost.worker.engine.python_tasks.signature import signatures
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.ledger.recovery import interrupt_tasks, stuck_tasks
from fencepost.worker.protocol import NotOwner
from fencepost.worker.protocol.slots import Places
from fencepost.worker.timing import Timing
from fencepost.worker.worker import Worker
from tests.explore.simulate.bank.charges import FORBIDS_REPEAT
from tests.explore.simulate.jobs.execution import STOP_WAIT_S
from tests.explore.simulate.jobs.work import POLICY, SteppedThread
from tests.explore.simulate.loop import Lifetime

# Idle timers dominate the cost of a plan, so they are rare.
TIMING = Timing(poll_wait_s=600, backoff_most_s=0.5, drain_s=3, flush_s=STOP_WAIT_S, prune_every_s=3_600)
RESTART_S = 2
STANDALONE = 0.5  # share of processes that can end their own threads; the others are embedded


class _Policies(dict):
    """What the tasks declare. The workers share this process, so each one's own `idempotent` is in its context."""

    def get(self, task, default):
        policy = super().get(task, default)
        is_forbidden = FORBIDS_REPEAT.get() and task.startswith("charge")
        return replace(policy, idempotent=False) if is_forbidden else policy


@contextmanager
def deterministic_engines():
    """Step task threads, and leave out the parts of the task engine that act on the real process."""
    with ExitStack() as stack:
        replaced = {
            "threading": SimpleNamespace(Thread=SteppedThread, get_ident=get_ident),
            "LoopWatchdog": Mock(),
            "instrumentation": Mock(),
        }
        stack.enter_context(patch.multiple(tasks, **replaced))
        stack.enter_context(patch.object(tasks.TaskEngine, "has_disk_space", lambda _: True))
        stack.enter_context(patch.object(lost_work, "CHECK_INTERVAL_S", 120))
        stack.enter_context(patch.object(logging.getLogger("fencepost.tasks"), "disabled", new=True))
        stack.enter_context(patch.object(task_policy, "_policies", _Policies({"blocking": POLICY, "async": POLICY})))
        yield


def permit_requests(method, message):
    """Return the permit requests in a message to any of the owner's handlers."""
    if method == "reports":
        return message.permits or ()
    return message.items if method == "permits" else ()


class DirectAdmission:
    """Implements `client.Admission`. Handlers run outside the worker's process, so that they survive its death."""

    def __init__(self, cluster, context, name, pools=None):
        self._cluster, self._context, self._principal = cluster, context, Principal(name, "worker", pools=pools)
        self._polling = None
        self.on_permit_request = lambda: None

    def disconnect(self):
        if self._polling is not None:
            self._polling.cancel()

    async def poll(self, message):
        self._polling = self._spawn("poll", message)
        return await self._reply(self._polling)

    async def _send_batch(self, method, message):
        return (await self._reply(asyncio.shield(self._spawn(method, message)))).items

    permits = partialmethod(_send_batch, "permits")
    fences = partialmethod(_send_batch, "fences")
    reports = partialmethod(_send_batch, "reports")
    outputs = partialmethod(_send_batch, "outputs")

    async def exchange(self, message):
        return await self._reply(asyncio.shield(self._spawn("reports", message)))

    def _spawn(self, method, message):
        return asyncio.get_running_loop().create_task(self._handle(method, message), context=self._context.copy())

    async def _handle(self, method, message):
        if not permit_requests(method, message):
            return await getattr(self._cluster.admission, method)(self._principal, message)
        self.on_permit_request()
        async with self._cluster.acting:  # the oracle must know of every action that precedes a launch
            return await getattr(self._cluster.admission, method)(self._principal, message)

    async def _reply(self, handling):
        try:
            reply = await handling
        except (NotApplied, OutcomeUnknown) as fault:
            raise ReplyLost(str(fault)) from None
        if isinstance(reply, NotOwner):
            raise Unreachable("not the owner")
        return reply


class WorkerHost:
    """Keeps a worker process running on one ledger, as a service manager does.

    Attributes:
        lifetimes: its processes, oldest first.
        release: the application's version in the next process (`Application.tasks`).
        forbids_repeat: its tasks that move money then declare `idempotent=False`.
        task_pool: the pool that its tasks then declare.
        boots: a process that starts with a higher number can prove that all earlier work has stopped.
    """

    def __init__(self, scenario, name, slots, pools=None, task_pool=UNSET):
        self._pools, self.task_pool = pools and frozenset(pools), task_pool
        self._scenario, self._name, self.slots = scenario, name, slots
        self._loop, self._random = asyncio.get_running_loop(), Random(f"{scenario.plan.seed} {name}")
        self.lifetimes, self.release = [], "current"
        self.forbids_repeat, self.boots = False, 1
        self._start()

    def is_serving_for(self, duration_s):
        """Return whether its process has been running for this long, and is not stopping."""
        return self.lifetimes[-1].alive and not self._is_draining and self._loop.time() >= self._started_s + duration_s

    def drain(self):
        """Send SIGTERM."""
        if self.lifetimes[-1].alive and not self._is_draining:
            self._is_draining = True
            self._scenario.application.interrupt_at(self.lifetimes[-1], self._scenario.cluster.now_s() + TIMING.drain_s)
            self._loop.after(0, self.lifetimes[-1], self._worker.drain)

    def drain_at_next_permit(self):
        """Send SIGTERM while the process waits for its next permit, which it then forfeits."""
        self._admission.on_permit_request = self.drain

    def crash_after(self, delay_s):
        """Kill the current process later, unless it has exited by then."""
        lifetime = self.lifetimes[-1]
        self._loop.after(delay_s, self._scenario.lifetime, lambda: lifetime.alive and self.kill())

    def kill(self, task_end="killed"):
        """Send SIGKILL."""
        lifetime = self.lifetimes[-1]
        if lifetime.alive:
            lifetime.alive = False
            self._admission.disconnect()
            self._scenario.application.kill(lifetime, task_end)
            self._process_lock.release()
            self.ledger.close()
            self._loop.after(RESTART_S, self._scenario.lifetime, self._start)

    def _start(self):
        scenario, lifetime = self._scenario, Lifetime(self._name)
        clock, folder = scenario.cluster.clock, scenario.home / self._name
        lifetime.context.run(FORBIDS_REPEAT.set, self.forbids_repeat)
        self.lifetimes.append(lifetime)
        self._is_draining, self._started_s = False, self._loop.time()
        self.ledger = Ledger.open(folder, worker=self._name, clock=clock, randomness=self._random)
        self._admission = DirectAdmission(scenario.cluster, scenario.lifetime.context, self._name, self._pools)
        advertised, loadable = map(signatures, scenario.application.tasks(self.release))
        task_engine = tasks.TaskEngine(loadable, clock, folder)
        self._process_lock = task_engine.process_lock
        if scenario.plan.bank:
            self._process_lock.acquire()
        webhooks = WebhookEngine(SecretFiles(folder / "secrets"), networks=(), clock=clock)
        webhooks._client = scenario.application
        self._worker = Worker(
            slots=Places(self.slots),
            ledger=self.ledger,
            engine=Engines(task_engine, {"task": task_engine, "webhook": webhooks}),
            admission=self._admission,
            clock=clock,
            randomness=self._random,
            timing=TIMING,
            serves=("task", "webhook"),
            tasks=[structs.replace(each.form, pool=self.task_pool) for each in advertised.values()],
            host=Host(self._name, f"boot {self.boots}"),
            host_id=self._name,
            code_version=self.release,
        )
        self._loop.spawn(lifetime, self._run(lifetime, self._worker))

    async def _run(self, lifetime, worker):
        try:
            await worker.run()
        except Exception as fault:  # noqa: BLE001 - any error kills the process
            if lifetime.alive:  # otherwise this is the cleanup after the simulation
                self._scenario.report(f"{self._name} failed: {fault!r}")
        if (
            lifetime.alive
            and Random(f"{self._scenario.plan.seed} {self._name} {len(self.lifetimes)}").random() < STANDALONE
        ):
            stuck = stuck_tasks((*self.ledger.unanswered(), *self.ledger.lost()), worker.incarnation)
            await self.ledger.steps(interrupt_tasks(stuck, self._scenario.cluster.clock.wall_ms()))
            if lifetime.alive:
                self.kill("ended by its worker")
        if lifetime.alive:
            self.kill()
