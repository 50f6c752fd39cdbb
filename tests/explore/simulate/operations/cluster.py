"""The real owner, state machine, admission and management API over an in-memory log, with a scripted worker."""

import asyncio
import json
from dataclasses import replace
from random import Random

from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.routing import RouteTable
from fencepost.runner.admission.service import Admission
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.tables.deadlines import next_deadline_ms
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api.ports import JoinConfig
from fencepost.runner.management.api.replies import NEXT
from fencepost.runner.management.api.routes import management_routes
from fencepost.runner.management.api.service import Management
from fencepost.runner.runner import Runner
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import Accept, PollReply
from tests.explore.simulate.operations.timetable import START_S
from tests.support.clock import VirtualClock
from tests.support.fake_node import FakeLog, FakeNode
from tests.support.runner import URLS, FakeWorker

# Idle ticks dominate the cost of an hour of virtual time, so they are rare; see `pulse_in`.
TIMING = Timing(pulse_s=300, stalled_s=3000, poll_s=600, contact_s=3000, sweep_s=240, claim_s=5)
SLOTS = 50


class Node(FakeNode):
    def status(self):
        return replace(super().status(), cluster_version=self.cluster_version)


class Cluster:
    """One owner at a time. A failover replaces everything but the replicated tables."""

    latest_version = ops.VERSION

    def __init__(self, plan, tasks, timing=TIMING, *, trusts_any_outage=True):
        self.clock, self.log = VirtualClock(START_S * 1000, asyncio.get_running_loop()), FakeLog()
        self._timing, self._trusts_any_outage = timing, trusts_any_outage
        self.version = plan.version or ops.VERSION
        self.loses_reply = False
        self.acting = asyncio.Lock()  # held until the oracle knows the result of an action
        self._tasks, self._random, self._generation = tasks, Random(f"{plan.seed} keys"), 1
        self._running = None

    def now_s(self):
        return self.clock.wall_ms() / 1000

    def stop(self):
        if self._running is not None:
            self._node.depose()
            self._running.cancel()

    async def start(self):
        """Replace the owner."""
        self.stop()
        self.started_s = self.clock.mono_s()
        self.log.machine.clear_caches()
        self._node = Node(self.log, self.clock)
        self._node.cluster_version = self.version
        shared = {"node": self._node, "memory": self.log.machine, "clock": self.clock}
        runner = self._runner = Runner(
            **shared, name="node1", voters=1, timing=self._timing, trusts_any_outage=self._trusts_any_outage
        )
        self.admission = self._create_admission(**shared, runner=runner, timing=self._timing)
        unused = {"relay": None, "timing": {}, "bearers": Authenticator([]), "join_config": JoinConfig(URLS)}
        self.management = management = Management(
            **shared, **unused, name="node1", owner=runner, randomness=self._random
        )
        self._routes = RouteTable((each.method, each.path, each) for each in management_routes(management))
        running = self._running = self._tasks.create_task(runner.run())
        self._node.elect()
        await asyncio.sleep(0.05)
        assert runner.is_owner or running.cancelling()  # an outage may begin at the same time
        for delay_s in (0.2, 0.4):  # a new owner briefly defers schedules whose worker has not polled yet
            self.pulse_in(delay_s)

    def _create_admission(self, **parts):
        return Admission(**parts, urls=URLS, keys=lambda: [b"cluster token"])

    def pulse_in(self, delay_s):
        """Add an idle tick where the product relies on having one every second."""
        asyncio.get_running_loop().call_later(delay_s, lambda: self._runner._loop._wake.set())  # noqa: PLW0108 - the owner may change

    def pulse_at_next_deadline(self):
        now_ms = self.clock.wall_ms()
        if (deadline_ms := next_deadline_ms(self.log.db, now_ms)) is not None:
            self.pulse_in((deadline_ms - now_ms + 1) / 1000)

    def upgrade(self):
        self.version = self._node.cluster_version = ops.VERSION
        self.pulse_in(0)

    def restore(self, image, *, freeze=False, backup_ms=None):
        self.stop()
        self._generation += 1
        self.log = FakeLog()
        self.log.db.deserialize(image)
        now_ms = self.clock.wall_ms()
        restore(self.log.db, Restore(self._generation, now_ms, "recovery", "all gone", self.version, freeze, backup_ms))

    async def get(self, path, **query):
        return await self._request("GET", path, query, b"", {})

    async def list_runs(self, **query):
        """Return the rows of every page of `GET /v1/runs`."""
        reply = await self._handle("GET", "/v1/runs", query, b"", {})
        rows, cursor = json.loads(reply.body), reply.headers.get(NEXT)
        return rows if cursor is None else [*rows, *await self.list_runs(**query | {"before": cursor})]

    def new_key(self):
        """Return an idempotency key with the current time."""
        return uuid7(self.clock.wall_ms(), self._random)

    async def post(self, path, body, key=None, **query):
        """Return the status and body. After a lost reply, retry under the same key with the next owner."""
        headers = {"idempotency-key": key or self.new_key()}
        request = ("POST", path, query, json.dumps(body).encode(), headers)
        if self.loses_reply and not body.get("dry_run"):
            self.loses_reply, self._node.fail = False, self._node.lose_reply
            await self._request(*request)
            await self.start()
        return await self._request(*request)

    async def _handle(self, method, path, query, body, headers):
        role = "recovery" if path == "/v1/attest" else "operator"
        route, params = self._routes.find(method, path)
        request = Request(method, path, params, query, headers, body, "application/json", Principal(role, role), path)
        return await route.handler(request)

    async def _request(self, *request):
        try:
            reply = await self._handle(*request)
        except Problem as problem:
            return problem.status, json.loads(problem.body())
        return reply.status, json.loads(reply.body)


class Worker:
    """Launches every permitted attempt and reports it to the oracle. It has no ledger that could hide a duplicate.

    Attributes:
        outcomes: by schedule, how its next run ends if not in success: "failed", or "lost" for Unknown.
    """

    poll_s, reconnect_s = TIMING.poll_s, 0.02

    def __init__(self, cluster, oracle, note):
        self._cluster, self._oracle, self._note = cluster, oracle, note
        self._client = FakeWorker(cluster, slots=SLOTS)
        self.outcomes = {}

    async def run(self):
        client = self._client
        async with asyncio.TaskGroup() as jobs:
            while True:
                reply = await self._cluster.admission.poll(client.principal, client.message(self.poll_s))
                if not isinstance(reply, PollReply):
                    await asyncio.sleep(self.reconnect_s)
                    continue
                client.epoch = reply.epoch
                for claim in reply.claims:
                    if (claim.binding.run_id, claim.binding.attempt) not in client.held:
                        client.hold(claim, "accepted")
                        jobs.create_task(self._execute(claim))

    async def _execute(self, claim):
        client, name, argv = self._client, claim.schedule, claim.target.argv
        if (await self._retried(client.permit, claim)).kind == "granted":
            async with self._cluster.acting:
                self._note(f"launch {name} {claim.scheduled_for} attempt {claim.binding.attempt}")
                launch = self._launched(claim)
            attempt = client._of(claim.binding.run_id, claim.binding.attempt)
            await self._retried(
                client.report, Accept(**attempt, execution_id="job", started_ms=round(launch.started_s * 1000))
            )
            await asyncio.sleep(int(argv[1]))
            outcome = self.outcomes.pop(name, "succeeded")
            self._note(f"{outcome} {name} {claim.scheduled_for}")
            self._oracle.finished(launch, outcome)
            report = client.finish(claim, succeeded=outcome == "succeeded")
            await self._retried(client.report, client.cannot_tell(claim) if outcome == "lost" else report)
        client.drop(claim)
        await self._cluster.admission.poll(client.principal, client.message())  # replaces the poll that lists it

    def _launched(self, claim):
        key, run_id = claim.idempotency_key, claim.binding.run_id
        return self._oracle.launched(claim.schedule, claim.scheduled_for, key, run_id, claim.target.argv)

    async def _retried(self, send, message):
        for _ in range(20):
            try:
                return await send(message)
            except AssertionError, Problem:  # the scripted client asserts that it reached the owner
                await asyncio.sleep(0.02)
        return await send(message)
