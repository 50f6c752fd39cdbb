"""Runs a delay plan with a scripted worker. A manual schedule's run takes the slot that the work needs."""

import asyncio

from tests.explore.simulate.delays.oracle import WORK, Oracle
from tests.explore.simulate.delays.plans import JOB_MIN, PERIOD_MIN
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import TIMING, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import timestamp

PERIOD_S = PERIOD_MIN * 60
BLOCKER = "blocker"


class OneSlotWorker(Worker):
    reconnect_s = 20

    def __init__(self, *parts):
        super().__init__(*parts)
        self.is_limited = False
        hold, drop = self._client.hold, self._client.drop
        self._client.hold = lambda *args: (hold(*args), self._offer_slots())
        self._client.drop = lambda *args: (drop(*args), self._offer_slots())

    def _offer_slots(self):
        self._client.slots = 0 if self.is_limited and self._client.held else 4


class DelayScenario(Deployment):
    timing, watches_idle_slots = TIMING, False

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    async def _set_up(self):
        self._worker = OneSlotWorker(self.cluster, self.oracle, self.note)
        self._working = asyncio.create_task(self._worker.run())

    async def _finish(self):
        self._working.cancel()

    async def _act(self, kind, *args):
        self.note(f"action {kind} {args}")
        await getattr(self, f"do_{kind}")(*args)  # without the lock, because runs launch during a round

    async def _define(self, name, seconds, pool_limit, **settings):
        work = {
            "namespace": NAMESPACE,
            "name": name,
            "pool": "small",
            "command": {"argv": ["work", str(seconds), name]},
        }
        await self._require(
            "apply", {"pools": [{"name": "small", "limit": pool_limit}], "schedules": [work | settings]}
        )

    async def do_define(self, shape):
        self._shape = shape
        await self._define(WORK, JOB_MIN * 60, 1, cron=f"0 */{PERIOD_MIN // 60} * * *", **shape)

    async def _sleep_until(self, at_s):
        await asyncio.sleep(at_s - self.cluster.now_s())

    async def _pulse_until(self, at_s):
        while (left_s := at_s - self.cluster.now_s()) > 0.01:
            self.cluster.pulse_in(0)
            await asyncio.sleep(min(left_s, 61))

    async def do_delay(self, obstacles):
        due_s = (self.cluster.now_s() + 600) // PERIOD_S * PERIOD_S + PERIOD_S
        await self._sleep_until(due_s - 120)
        await self._start_blocker(obstacles[-1][0], 120 + 60 * sum(minutes for _, minutes in obstacles))
        end_s = due_s - 1
        await self._sleep_until(end_s)
        for kind, minutes in obstacles:
            end_s += minutes * 60
            await self._obstruct(kind, end_s)
        await self._sleep_until(due_s + PERIOD_S + 2 * 3_600)
        listed = await self.cluster.list_runs(outstanding="true")
        outstanding = {row["outstanding"]["at"] for row in listed if row["schedule"] == WORK}
        self.oracle.check_round(self._shape, obstacles, (timestamp(due_s), timestamp(due_s + PERIOD_S)), outstanding)

    async def _start_blocker(self, kind, seconds):
        self._worker.is_limited = kind == "full_worker"
        if kind in {"outage", "freeze"}:
            return
        if kind == "unknown":
            self._worker.outcomes[BLOCKER], seconds = "lost", 1
        await self._define(BLOCKER, seconds, 2 if kind == "full_worker" else 1, manual=True, required=False)
        await self._require("trigger", {"namespace": NAMESPACE, "name": BLOCKER})

    async def _obstruct(self, kind, end_s):
        if kind == "outage":
            self.cluster.stop()
            await self._sleep_until(end_s)
            await self.cluster.start()
        elif kind == "freeze":
            await self._require("freeze", {})
            await self._pulse_until(end_s)
            await self._require("unfreeze", {})
        else:
            await self._pulse_until(end_s)
            await self.do_attest()
