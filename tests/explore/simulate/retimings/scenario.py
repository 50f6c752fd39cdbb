"""Runs a retiming plan with a scripted worker. Its operator uses neither `strict` nor `force`, and reads no warning."""

import asyncio

from tests.explore.simulate import announcements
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
        self._frozen_s = self._stored = None
        self._kept_backfills, self._has_restored = [], False
        self._start_worker()

    def _start_worker(self):
        self._worker = Worker(self.cluster, self.oracle, self.note)
        self._working = asyncio.create_task(self._worker.run())

    def _hour(self):
        return int(self.cluster.now_s() // HOUR_S)

    async def _finish(self):
        await self.do_unfreeze()  # a shrunk plan may lack that step
        await asyncio.sleep(2 * HOUR_S)
        outstanding = await self.cluster.list_runs(outstanding="true")
        self.oracle.check(range(self._first_hour, self._hour()), outstanding, is_required=self._shape["is_required"])
        self._working.cancel()

    async def _apply(self, *dependants, is_immediate=False):
        body = {"schedules": [self._root | self._trigger(), *dependants]}
        accepted, reply = await self._post("apply", body, **announcements.query(is_immediate=is_immediate))
        if not accepted:
            assert announcements.DROPS_A_RUN in reply["detail"], reply
            assert self._hour() < self._first_hour, reply
            await self._apply(*dependants, is_immediate=True)
            return
        announcement = announcements.read(reply)
        if is_immediate:
            self.oracle.counts["immediate edits"] += 1
            self.oracle.forced(announcement.repeats, announcement.gaps)
        elif self._frozen_s is None:
            for warning in reply.get("warnings", ()):
                if not (self._has_restored and "before the cluster was restored" in warning):
                    self.report(f"an edit of the times alone got a warning: {warning}")
        if self._stored not in {None, self._times} and len(announcement.runs) != 2:
            self.report(f"an apply did not print two runs: {reply}")
        if announcement.runs or is_immediate:
            self.oracle.next_runs.announced(announcement.runs)
        self._stored = self._times

    def _trigger(self):
        minute, zone = self._times
        if self._shape["has_origin"]:
            return {"every": "1h", "origin": timestamp((self._first_hour - 1) * HOUR_S + minute * 60), "timezone": zone}
        return {"cron": f"{minute} * * * *", "timezone": zone}

    async def do_define(self, minute, shape):
        self._shape = shape
        retention = "1m" if shape["is_pruned"] else "7d"
        payment = _schedule(PAYMENT, idempotent=False, required=shape["is_required"], retention=retention)
        self._times = self._previous_times = (minute, "UTC")
        self._root = (_schedule("load") if shape["has_load"] else payment) | {"catch_up": {"policy": "none"}}
        self.oracle.root = self._root["name"]
        await self._apply(*[payment | {"after": "load"}] * shape["has_load"])

    async def do_retime(self, minute, zone, is_immediate=False):
        self._previous_times, self._times = self._times, (minute, zone)
        await self._apply(is_immediate=is_immediate)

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
        self._backup = self.cluster.log.db.serialize(), self.cluster.now_s(), self._stored

    async def do_restore(self):
        """Restore the backup frozen, as docs/incidents/disaster-recovery.md does."""
        self._working.cancel()
        self.oracle.next_runs.expire()
        image, self._frozen_s, self._stored = self._backup
        self.cluster.restore(image, freeze=True, backup_ms=int(self._frozen_s * 1000))
        self._has_restored = True
        await self.cluster.start()
        self._start_worker()

    async def do_redeploy(self):
        """Take that page's later steps."""
        await self._apply()
        await self.do_unfreeze()

    async def do_freeze(self):
        await self._require("freeze", {})
        self.oracle.next_runs.expire()
        self._frozen_s = self.cluster.now_s()

    async def do_unfreeze(self):
        if self._frozen_s is None:
            return
        await self._require("unfreeze", {})
        self.oracle.interrupted(self._frozen_s)
        self._frozen_s = None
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
