"""The base of scenarios that run application code on real workers."""

import asyncio
import tempfile
import traceback
from itertools import count
from pathlib import Path

from fencepost.runner.settings import Timing
from tests.explore.simulate.idle_slots import CALM_AFTER_S, watch_idle_slots
from tests.explore.simulate.jobs.work import Application
from tests.explore.simulate.jobs.worker_host import WorkerHost, deterministic_engines
from tests.explore.simulate.loop import Lifetime, Loop, Task, close_tasks
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.scenario import NAMESPACE, STATEMENT
from tests.explore.simulate.operations.timetable import timestamp
from tests.support.memory_disk import MEMORY_DISK

# The owner notices deadlines, lost webhooks and due retries only in a turn, so each is up to one pulse late.
TIMING = Timing(pulse_s=5, stalled_s=3000, poll_s=600, repeat_s=20, contact_s=3000, sweep_s=240, claim_s=5)


def endpoint(name, namespace=NAMESPACE):
    """Return the definition of an endpoint. Its requests go to `work.Application`, never to a socket."""
    return {"namespace": namespace, "name": name, "url": f"https://{name}.test/", "sign_with": [], "timeout_ms": 15_000}


class Deployment:
    """Runs a plan, whose actions are the `do_` methods. Subclasses add `_create_oracle`, `_set_up` and `_finish`."""

    timing, cluster_type = TIMING, Cluster
    watches_idle_slots = True

    def __init__(self, plan):
        self.plan, self.violations, self.transcript, self.hosts = plan, [], [], {}
        self.lifetime = Lifetime("cluster")

    def run(self):
        Task.serials, loop = count(), Loop()
        loop.now_s = 0.0
        with deterministic_engines(), tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home:
            self.home = Path(home)
            try:
                loop.run_until_complete(loop.spawn(self.lifetime, self._run()))
            except Exception:  # noqa: BLE001 - a crash is a finding, and its plan must be saved
                self.violations.append(f"crashed: {traceback.format_exc()}")
            for host in self.hosts.values():
                host.kill()
            for lifetime in (self.lifetime, *(lifetime for host in self.hosts.values() for lifetime in host.lifetimes)):
                close_tasks(lifetime)
            loop.close()
        return self

    async def _run(self):
        async with asyncio.TaskGroup() as tasks:
            self.cluster = self.cluster_type(self.plan, tasks, self.timing)
            self.oracle = self._create_oracle()
            self.application = Application(self.cluster.now_s, self)
            await self.cluster.start()
            await self._set_up()
            watching = tasks.create_task(self._watch_idle_slots())
            for action in self.plan.actions:
                await asyncio.sleep(action.at_s - self.cluster.clock.mono_s())
                await self._act(action.kind, *action.args)
            await self._finish()
            watching.cancel()
            self.cluster.stop()

    async def _watch_idle_slots(self):
        if self.watches_idle_slots:
            await watch_idle_slots(self.cluster, self._calm_slots, self.oracle.counts, self.report)

    def _calm_slots(self):
        """Return the slots that any task can use, or 0 if a worker is stopping or has just started."""
        hosts = self.hosts.values()
        is_calm = all(each.is_serving_for(CALM_AFTER_S) for each in hosts)
        return sum(each.slots for each in hosts if each.release == "current") if is_calm else 0

    async def _act(self, kind, *args):
        async with self.cluster.acting:
            await asyncio.sleep(0.001)  # work that has its permit starts first
            self.note(f"action {kind} {args}")
            if (pending := getattr(self, f"do_{kind}")(*args)) is not None:
                await pending

    def _add_worker(self, name, slots, pools=None):
        self.hosts[name] = WorkerHost(self, name, slots, pools)

    async def _post(self, command, body, key=None, **query):
        """Return whether a request was accepted, and the reply."""
        status, reply = await self.cluster.post(f"/v1/{command}", body, key, **query)
        self.note(f"  {command}: {status} {reply}")
        return status < 300, reply

    async def _require(self, command, body, **query):
        accepted, reply = await self._post(command, body, **query)
        assert accepted, reply
        return reply

    def note(self, text):
        self.transcript.append(f"{timestamp(self.cluster.now_s())} {text}")

    def report(self, violation):
        if violation not in self.violations:
            self.note(f"VIOLATION {violation}")
            self.violations.append(violation)

    def launched(self, execution):
        self.note(f"launch {execution.token}.{execution.attempt}: {execution.behaviour}")
        self.oracle.launched(execution)

    def ended(self, execution):
        self.note(f"{execution.end} {execution.token}.{execution.attempt}: completed {execution.completed}")
        self.oracle.ended(execution)

    def do_drain(self, worker):
        self.hosts[worker].drain()

    def do_kill(self, worker):
        self.hosts[worker].kill()

    async def do_failover(self):
        await self.cluster.start()

    async def do_attest(self):
        """Attest every Unknown attempt. The cluster refuses those that a worker reports as running.

        Returns the IDs of the attested runs.
        """
        attested = []
        for row in (await self.cluster.get("/v1/unknown"))[1]:
            body = {key: row[key] for key in ("run_id", "attempt", "row_revision")} | STATEMENT
            if (await self._post("attest", body))[0]:
                attested.append(row["run_id"])
        return attested
