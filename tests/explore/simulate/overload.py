"""Overload scenarios: commands take virtual time by their size, and a quiet namespace must stay on time."""

import asyncio
import contextlib
import sys
from dataclasses import asdict, dataclass
from random import Random
from statistics import median
from unittest.mock import patch

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.ports import Timing
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.owner import pacing
from fencepost.runner.schedule_spec import PoolSpec
from fencepost.worker.protocol import Answers, PermitRequest, PollReply, Reports
from tests import promises
from tests.explore.simulate.plan import Action, Plan
from tests.explore.simulate.quiet import logs_silenced
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, operation, running, tick, voter

OP_S = 0.0013
"""The cost of one operation; a run takes four. It is inflated, so that a small load suffices, and is no stall."""
ROW_S, BYTE_S = 25e-6, 50e-9
"""The further cost of each row that a command writes, and of each of its bytes."""
RUNS_PER_S = 167
"""The resulting capacity, roughly."""
MAX_STALL_S = Timing().raft_min_s - Timing().heartbeat_s
"""The owner sends no heartbeat while it applies a command, so a longer one can cause an election."""
LARGE_APPLY = 1_000
LOAD_S = 9
RECOVERY_S = 10
SLOTS = 1_000


@dataclass(frozen=True)
class Load:
    """One-second schedules spread over busy namespaces, optionally with a failover at `failover_s`.

    Attributes:
        large_applies: how many requests of `LARGE_APPLY` schedules another namespace sends at once, at the start.
        paced: planning keeps pace with free slots at the rate that this slow cluster reaches.
    """

    schedules: int = 600
    namespaces: int = 1
    slots: int = SLOTS
    failover_s: float | None = None
    large_applies: int = 0
    paced: bool = False

    def as_plan(self, seed=0, version=None):
        return Plan(seed, "overload", version, actions=(Action(0, "load", (asdict(self),)),))


def draw_overload(seed):
    """Return the plan of a load of two to four times the cluster's capacity."""
    random = Random(f"{seed} overload")
    failover_s = random.choice([None, random.uniform(2, LOAD_S - 2)])
    shape = random.randint(350, 650), random.choice([1, 2, 3]), random.choice([50, SLOTS])
    large_applies, version = random.choice([0, 0, 5]), random.choice([ops.LOWEST_RUNNING_VERSION, None])
    return Load(*shape, failover_s, large_applies, random.random() < 0.5).as_plan(seed, version)


class OverloadScenario:
    """Runs a load beside a canary, a one-second schedule with its own namespace, pool and worker.

    Attributes:
        launched_ms: when each run got its permit.
        overloaded: the namespaces reported at the end of the load, and after recovery.
    """

    def __init__(self, plan):
        self.plan, self.transcript = plan, []
        self.load = Load(**{key: value for action in plan.actions for key, value in action.args[0].items()})
        self.launched_ms = {}
        self.overloaded = []
        self.longest_command_s = 0.0
        self.violations = []

    def run(self):
        """Run the scenario on virtual time, fill `violations` and return itself."""
        min_claims_per_s = RUNS_PER_S // 8 if self.load.paced else pacing.MIN_CLAIMS_PER_S
        with logs_silenced(), patch.object(pacing, "MIN_CLAIMS_PER_S", min_claims_per_s):
            simulate(self._run)
        return self

    @property
    def admission(self):
        """The current owner's admission service, for `FakeWorker`."""
        return self.owner.admission

    async def _run(self):
        """Start two voters and two workers, drive the load and check the results."""
        self.owner = voter()
        standby = voter(self.owner.log, name="node2")
        for each in (self.owner, standby):
            each.node.cluster_version = self.plan.version or ops.VERSION
            self._charge_for_commands(each.node)
        async with running(self.owner, standby), asyncio.TaskGroup() as group:
            pools = {"default": self.load.slots, "canary": 4}
            workers = [FakeWorker(self, name, slots=slots, pools=frozenset({name})) for name, slots in pools.items()]
            tasks = [group.create_task(self._poll(worker, group)) for worker in workers]
            await self._drive_load(standby)
            for task in tasks:
                task.cancel()

    async def _drive_load(self, standby):
        """Apply the schedules, fail over if planned, disable the load and check the state after `RECOVERY_S`."""
        load = self.load
        specs = [
            tick(f"s{n}", namespace=f"load{n % load.namespaces}", schedule_id=f"s{n}") for n in range(load.schedules)
        ]
        canary = tick("canary", namespace="vip", pool="canary", schedule_id="z-canary")
        await self.owner.apply(*specs, canary, pools=(PoolSpec("default", SLOTS), PoolSpec("canary", 4)))
        await asyncio.gather(*map(self._apply_many, range(load.large_applies)))
        if load.failover_s is not None:
            await asyncio.sleep(load.failover_s)
            self.owner.node.depose(standby.node.name)
            standby.node.elect()
            self.owner = standby
        await asyncio.sleep(LOAD_S - (load.failover_s or 0))
        stopped_ms = self.owner.clock.wall_ms()
        self.overloaded.append(set(self.owner.runner.overloaded()))
        await self.owner.runner.submit_all(
            [SetEnabled(operation(each.name), each.namespace, each.name, enabled=False) for each in specs]
        )
        await asyncio.sleep(RECOVERY_S)
        self.overloaded.append(set(self.owner.runner.overloaded()))
        self.violations = [*self._check_canary(stopped_ms), *self._check_shares(stopped_ms), *self._check_records()]
        if self.longest_command_s >= MAX_STALL_S:
            self.violations.append(f"stall: one command kept the owner busy for {self.longest_command_s:.2f} s")

    async def _apply_many(self, request):
        names = (f"r{request}-{n}" for n in range(LARGE_APPLY))
        specs = [tick(name, 86_400, namespace="bulk", schedule_id=name) for name in names]
        assert (await self.owner.apply(*specs, key=f"large {request}")).kind == "done"

    def _charge_for_commands(self, node):
        """Make a fake node's proposals take virtual time for their operations, bytes and written rows."""
        propose, db = node.propose, node.log.db

        async def propose_slowly(command, within_s, version):
            size_s, rows_before = OP_S * len(ops.decode(command).ops) + BYTE_S * len(command), db.total_changes
            await asyncio.sleep(size_s)
            applied = await propose(command, within_s, version)
            rows_s = ROW_S * (db.total_changes - rows_before)
            self.longest_command_s = max(self.longest_command_s, BYTE_S * len(command) + rows_s)
            await asyncio.sleep(rows_s)
            return applied

        node.propose = propose_slowly

    async def _poll(self, worker, group):
        """Poll until cancelled, and execute each response's claims in a task of `group`."""
        while True:
            reply = await self.admission.poll(worker.principal, worker.message(0.05 if worker.held else 1.0))
            if isinstance(reply, PollReply):
                worker.epoch = reply.epoch
                for claim in reply.claims:
                    worker.hold(claim)
                if reply.claims:
                    group.create_task(self._execute(worker, reply.claims))
            await asyncio.sleep(0.005)

    async def _execute(self, worker, claims):
        """Request the permits, record the launches, report success and free the slots."""
        requests = [PermitRequest(claim.binding, "x") for claim in claims]
        answers = await _until_answered(lambda: self.admission.permits(worker.principal, worker.permits(*requests)))
        granted = [claim for claim, answer in zip(claims, answers, strict=True) if answer.kind == "granted"]
        self.launched_ms.update((claim.binding.run_id, self.owner.clock.wall_ms()) for claim in granted)
        reports = Reports(1, worker.next_number(), list(map(worker.finish, granted)))
        await _until_answered(lambda: self.admission.reports(worker.principal, reports))
        for claim in claims:
            worker.drop(claim)

    def _rows(self, query, *values):
        return self.owner.log.db.execute(query, values).fetchall()

    def _check_canary(self, stopped_ms):
        """Yield a violation if the canary was ever skipped, or was late during the load."""
        if self._rows("SELECT 1 FROM skips WHERE namespace = 'vip'"):
            yield "fairness: the canary was skipped"
        runs = self._rows("SELECT run_id, scheduled_for_ms FROM runs WHERE namespace = 'vip'")
        late_ms = [self.launched_ms.get(run_id, sys.maxsize) - at_ms for run_id, at_ms in runs if at_ms <= stopped_ms]
        if len(late_ms) < LOAD_S - 1 or median(late_ms) >= 250 or max(late_ms) >= 1_000:
            yield f"fairness: the canary was late by {late_ms} ms"

    def _check_shares(self, stopped_ms):
        """Yield a violation if equally loaded namespaces got unequal shares, or throughput collapsed."""
        finished = "SELECT COUNT(*) FROM runs WHERE namespace = ? AND state = 'Succeeded' AND ended_ms <= ?"
        counts = [self._rows(finished, f"load{n}", stopped_ms)[0][0] for n in range(self.load.namespaces)]
        if min(counts) < 0.8 * max(counts):
            yield f"fairness: equally loaded namespaces finished {counts} runs"
        capacity = (LOAD_S - 1) * RUNS_PER_S
        if self.load.schedules and self.load.slots == SLOTS and sum(counts) < 0.6 * capacity:
            yield f"throughput: {sum(counts)} runs finished, of a capacity of {capacity:.0f}"

    def _check_records(self):
        """Yield a violation for a remaining backlog, and for each occurrence without exactly one run or skip."""
        if unfinished := self._rows("SELECT 1 FROM runs WHERE namespace != 'vip' AND ended_ms IS NULL"):
            yield f"recovery: {len(unfinished)} runs are unfinished after {RECOVERY_S} s"
        planned = "SELECT schedule_id, anchor_ms, watermark_ms FROM schedules WHERE namespace != 'bulk'"
        for key, anchor_ms, watermark_ms in self._rows(planned):
            runs = [at_ms for (at_ms,) in self._rows("SELECT scheduled_for_ms FROM runs WHERE schedule_id = ?", key)]
            skips = self._rows("SELECT first_ms, last_ms, count FROM skips WHERE schedule_id = ?", key)
            yield from promises.check_occurrences(list(range(anchor_ms + 1_000, watermark_ms + 1, 1_000)), runs, skips)


async def _until_answered(send):
    """Repeat a worker's request until an owner answers it; return the answers."""
    while True:
        with contextlib.suppress(NotApplied, OutcomeUnknown):
            if isinstance(reply := await send(), Answers):
                return reply.items
        await asyncio.sleep(0.02)
