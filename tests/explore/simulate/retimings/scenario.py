"""Runs a retiming plan with a scripted worker. Its operator never uses `strict`, and follows no warning."""

import asyncio

from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import SLOTS, TIMING, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.retimings.oracle import HOUR_S, PAYMENT, Oracle


def _schedule(name, **settings):
    return {"namespace": NAMESPACE, "name": name, "command": {"argv": ["work", "1", name]}, **settings}


class RetimingScenario(Deployment):
    """Only the first schedule of the chain is applied again, so no retiming declares a dependant."""

    timing = TIMING

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return SLOTS

    async def _set_up(self):
        self._first_hour = self._hour() + 1
        self._start_worker()

    def _start_worker(self):
        self._worker = Worker(self.cluster, self.oracle, self.note)
        self._working = asyncio.create_task(self._worker.run())

    def _hour(self):
        return int(self.cluster.now_s() // HOUR_S)

    async def _finish(self):
        await asyncio.sleep(2 * HOUR_S)
        self.oracle.check(range(self._first_hour, self._hour()), await self.cluster.list_runs())
        self._working.cancel()

    async def _apply(self, *dependants):
        reply = await self._require("apply", {"schedules": [self._root | self._times, *dependants]})
        for caution in reply.get("cautions", ()):
            if caution["kind"] == "skipped_period":
                self.oracle.left_out(caution["old_time"])

    async def do_define(self, minute, shape):
        payment = _schedule(PAYMENT, idempotent=False, required=shape["is_required"])
        self._times = self._previous_times = {"cron": f"{minute} * * * *"}
        self._root = _schedule("load") if shape["has_load"] else payment
        await self._apply(*[payment | {"after": "load"}] * shape["has_load"])

    async def do_retime(self, minute, zone):
        self._previous_times, self._times = self._times, {"cron": f"{minute} * * * *", "timezone": zone}
        await self._apply()

    async def do_roll_back(self):
        self._previous_times, self._times = self._times, self._previous_times
        await self._apply()

    async def do_rename(self):
        name = self._root["name"]
        self._root |= {"name": f"{name}-x", "renamed_from": name}
        await self._apply()

    def do_fail_next(self):
        self._worker.outcomes[self._root["name"]] = "failed"

    def do_backup(self):
        self._backup = self.cluster.log.db.serialize()

    async def do_restore(self):
        """Restore the backup, and deploy the current definition again."""
        self._working.cancel()
        self.cluster.restore(self._backup)
        self.oracle.restored()
        await self.cluster.start()
        self._start_worker()
        await self._apply()
