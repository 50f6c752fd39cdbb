"""One process of a worker with `copies = true`: real ledgers, file locks, adoption and pruning, on virtual time."""

import asyncio
from contextlib import ExitStack, closing, contextmanager, nullcontext
from random import Random
from unittest.mock import patch

from fencepost.worker.admission.client import Unreachable
from fencepost.worker.adopted_ledgers import AdoptedLedgers
from fencepost.worker.ledger import copies, loans
from fencepost.worker.ledger.disk_thread import InlineRunner
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.protocol.slots import Places
from fencepost.worker.timing import Timing
from fencepost.worker.unused_instances import UnusedInstances
from fencepost.worker.worker import Worker
from tests.explore.simulate.jobs.worker_host import DirectAdmission
from tests.explore.simulate.loop import LIFETIME, Lifetime, Loop
from tests.explore.simulate.volumes.commands import Commands

CREDENTIAL = "web"
SLOTS = 3
TIMING = Timing(backoff_most_s=2, drain_s=3, prune_every_s=20, retention_s=240)  # prunes every 30 s


@contextmanager
def deterministic_ledgers(instances):
    """Replace threads with steps of the loop, and record each process's ledgers, so that its death unlocks them."""
    open_ledger = copies._open_ledger

    def open_and_record(*arguments):
        ledger = open_ledger(*arguments)
        instances[LIFETIME.get().name].ledgers.append(ledger)
        return ledger

    async def call_slowly(function, arguments):
        await asyncio.sleep(0.01)
        return function(*arguments)

    def run_in_executor(loop, _, function, *arguments):
        return loop.create_task(call_slowly(function, arguments))

    with ExitStack() as stack:
        stack.enter_context(patch.multiple(copies, _open_ledger=open_and_record, DiskThread=InlineRunner))
        stack.enter_context(patch.object(Loop, "run_in_executor", run_in_executor))
        yield


class Link(DirectAdmission):
    def __init__(self, scenario, instance):
        super().__init__(scenario.cluster, scenario.lifetime.context, f"{CREDENTIAL}/{instance}")
        self._scenario = scenario

    def _spawn(self, method, message):
        if self._cluster.now_s() < self._scenario.outage_until_s:
            raise Unreachable("the network is down")
        return super()._spawn(method, message)


class Instance:
    """Implements `WorkerFactory`."""

    sees_pods = False

    def __init__(self, scenario, name, container):
        self._scenario, self.container, self._host = scenario, container, Host(None, "boot 1", container=container)
        self._loop, self._random = asyncio.get_running_loop(), Random(f"{scenario.plan.seed} {name}")
        self.lifetime, self.ledgers, self.worker = Lifetime(name), [], None
        self.lifetimes, self.lifetime.died, self._starting = [self.lifetime], self.kill, ExitStack()
        self._loop.spawn(self.lifetime, self._run())

    @property
    def locked_ledgers(self):
        return [each for each in self.ledgers if each._locks]

    def drain(self, *, hands_over):
        self._loop.after(0, self.lifetime, lambda: self.worker.drain(hands_over=hands_over))

    def kill(self):
        self.lifetime.alive = False
        self._starting.close()
        for ledger in self.locked_ledgers:
            ledger.close()

    def host_engine(self, _folder):
        return Commands(self._scenario, self.container, is_adopted=True)

    def proof_of_container_end(self, earlier, current):
        return self.host_engine(None).proof_of_container_end(earlier, current)

    def open_worker(self, ledger, folder):
        self._scenario.note(f"{self.lifetime.name} adopts {ledger.worker}")
        self._scenario.oracle.counts["adopted ledgers"] += 1
        return nullcontext(self._create_worker(ledger, folder, self.host_engine(folder)))

    def _create_worker(self, ledger, folder, engine, **parts):
        return Worker(
            slots=Places(SLOTS),
            ledger=ledger,
            engine=engine,
            admission=Link(self._scenario, folder.name),
            clock=self._scenario.cluster.clock,
            randomness=self._random,
            timing=TIMING,
            host=self._host,
            **parts,
        )

    async def _open_instance(self, ports):
        with self._starting:
            tries = copies.try_instances(self._scenario.home, credential=CREDENTIAL, **ports)
            self._starting.enter_context(closing(tries))
            while (opened := next(tries)) is None:
                self._scenario.oracle.counts["waits for a borrower"] += 1
                await asyncio.sleep(loans.RECALL_CHECK_S)
        if opened[0].start_count == 1 and any(map(loans.is_borrowed, copies.instance_folders(self._scenario.home))):
            self._scenario.report(f"{self.lifetime.name} took a new name, although a ledger was only borrowed")
        return opened

    async def _run(self):
        scenario = self._scenario
        ports = {"clock": scenario.cluster.clock, "randomness": self._random}
        try:
            ledger, folder = await self._open_instance(ports)
            scenario.note(f"{self.lifetime.name} starts as {ledger.worker}")
            self.worker = self._create_worker(
                ledger,
                folder,
                Commands(scenario, self.container, is_adopted=False),
                unused=UnusedInstances(folder, ledger, lambda name: Link(scenario, name), timing=TIMING, **ports),
                siblings=AdoptedLedgers(folder, ledger, self, self._host, **ports),
            )
            await self.worker.run()
            if self.locked_ledgers != [ledger]:
                scenario.report(f"{self.lifetime.name} has drained, but still has an adopted ledger")
        except Exception as fault:  # noqa: BLE001 - any error kills the process
            if self.lifetime.alive:  # otherwise this is the cleanup after the simulation
                scenario.report(f"{self.lifetime.name} failed: {fault!r}")
        self.kill()
