"""Runs a retiming plan with a scripted worker. Its operator never uses `strict`, and follows no warning."""

import asyncio
import re

from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.operations.cluster import SLOTS, TIMING, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import timestamp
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
        self._frozen_hour = None
        self._kept_backfills = []
        self._start_worker()

    def _start_worker(self):
        self._worker = Worker(self.cluster, self.oracle, self.note)
        self._working = asyncio.create_task(self._worker.run())

    def _hour(self):
        return int(self.cluster.now_s() // HOUR_S)

    async def _finish(self):
        await self.do_unfreeze()  # a shrunk plan may lack that step
        # The last steps may explain two hours, so a gap between an interval's payments needs two more to show.
        await asyncio.sleep((4 if self.oracle.has_origin else 2) * HOUR_S)
        self.oracle.check(range(self._first_hour, self._hour()), await self.cluster.list_runs())
        self._working.cancel()

    async def _apply(self, *dependants):
        # Only the skips may prevent a repeat here. Date plans check the refusals.
        body = {"schedules": [self._root | self._trigger(), *dependants]}
        reply = await self._require("apply", body, force="true")
        self.oracle.edited(self._times[1])
        for caution in reply.get("cautions", ()):
            if caution["kind"] == "skipped_period":
                self.oracle.left_out(caution["old_time"])
        for at in re.findall(r"it will skip (\S+Z)", " ".join(reply.get("definition_notes", ()))):
            self.oracle.announced_repeat(at)

    def _trigger(self):
        minute, zone = self._times
        if self.oracle.has_origin:
            return {"every": "1h", "origin": timestamp((self._first_hour - 1) * HOUR_S + minute * 60), "timezone": zone}
        return {"cron": f"{minute} * * * *", "timezone": zone}

    async def do_define(self, minute, shape):
        self._shape = shape
        self.oracle.has_origin = shape["has_origin"]
        self.oracle.is_pruned = shape["is_pruned"]
        retention = "1m" if shape["is_pruned"] else "7d"
        payment = _schedule(PAYMENT, idempotent=False, required=shape["is_required"], retention=retention)
        self._times = self._previous_times = (minute, "UTC")
        self._root = (_schedule("load") if shape["has_load"] else payment) | {"catch_up": {"policy": "none"}}
        await self._apply(*[payment | {"after": "load"}] * shape["has_load"])

    async def do_retime(self, minute, zone):
        self._previous_times, self._times = self._times, (minute, zone)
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
        """Restore the backup frozen, as docs/incidents/disaster-recovery.md does."""
        self._working.cancel()
        self.cluster.restore(self._backup, freeze=True)
        self._frozen_hour = self._hour()
        self.oracle.restored()
        await self.cluster.start()
        self._start_worker()

    async def do_redeploy(self):
        """Take that page's later steps."""
        await self._apply()
        await self.do_unfreeze()

    async def do_freeze(self):
        await self._require("freeze", {})
        self._frozen_hour = self._hour()

    async def do_unfreeze(self):
        if self._frozen_hour is None:
            return
        await self._require("unfreeze", {})
        if not self._shape["is_required"]:
            for hour in range(self._frozen_hour, self._hour() + 1):
                self.oracle.left_out(timestamp(hour * HOUR_S))
        self._frozen_hour = None
        self._missed = timestamp(self._hour() * HOUR_S + self._times[0] * 60)

    async def do_make_up(self):
        """Trigger the payment that the freeze missed, unless the bank has it."""
        if not self.oracle.is_paid(self._missed):
            name = PAYMENT if self._shape["has_load"] else self._root["name"]
            reply = await self._require("trigger", {"namespace": NAMESPACE, "name": name})
            self.oracle.made_up[reply["run_id"]] = self._missed
            self.oracle.counts["manual payments"] += 1

    async def do_read_advice(self):
        """Keep the backfill that is offered for that payment, unless the bank has it."""
        rows = [] if self.oracle.is_paid(self._missed) else await self.cluster.list_runs(outstanding="true")
        actions = filter(None, (row["outstanding"].get("action") for row in rows))
        self._kept_backfills = [each for each in actions if each["from"] == each["to"] == self._missed]

    async def do_paste(self):
        for action in self._kept_backfills:
            body = {key: action[key] for key in ("from", "to", "include_skipped", "force", "mark")}
            name = action["schedule"].partition("/")[2]
            accepted, reply = await self._post("backfill", body | {"namespace": NAMESPACE, "name": name})
            assert accepted or reply["code"] == "outdated", reply
            self.oracle.counts["kept backfills"] += 1
