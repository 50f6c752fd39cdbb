"""Runs an edit plan on two real workers. It ends with a definition that they fit, and nothing may stay stranded."""

import asyncio
from dataclasses import replace
from datetime import datetime
from itertools import count

from tests.explore.simulate.edits.oracle import FIRST_TRIGGER, Oracle
from tests.explore.simulate.jobs.deployment import TIMING, Deployment
from tests.explore.simulate.operations.scenario import NAMESPACE

SCHEDULE = {"namespace": NAMESPACE, "name": "tick"}
TASKS = {"current": "async", "renamed": "renamed"}
SETTLE_S = 150


class EditScenario(Deployment):
    timing = replace(TIMING, poll_s=10)  # a new owner judges its workers only after two polls

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return 0  # waiting runs may fit no worker

    async def _set_up(self):
        self._definitions, self._triggers, self._overlap = count(1), count(FIRST_TRIGGER), "skip"
        await self._require("apply", {"pools": [{"name": "unserved", "limit": 8}]})
        for name in ("w1", "w2"):
            self._add_worker(name, 4, pools=("default",))

    async def _finish(self):
        release = self.hosts["w1"].release
        await self._act("deploy_all", release)
        await self._act("apply", release, "default", "quick")
        applied_s = self.cluster.now_s()
        await asyncio.sleep(SETTLE_S)
        _, rows = await self.cluster.get("/v1/runs", limit="1000")
        runs = [(await self.cluster.get(f"/v1/runs/{row['run_id']}"))[1] for row in rows if row["run_id"]]
        # A run that started keeps its call, and its place in the overlap policy.
        is_blocked = self._overlap != "allow" and any(
            run["state"] == "Unknown" or (run["state"] == "Pending" and self.oracle.has_launched(run["run_id"]))
            for run in runs
        )
        for run in runs:
            due_s = datetime.fromisoformat(run["scheduled_for"] or run["triggered_at"]).timestamp()
            if due_s <= applied_s:
                self.oracle.check_run(run, due_s, is_blocked=is_blocked)

    async def do_schedule(self, overlap):
        self._overlap = overlap
        await self.do_apply("current", "default", "quick")

    async def do_apply(self, release, pool, behaviour):
        token = next(self._definitions)
        settings = {"every_s": 10, "overlap": self._overlap, "pool": pool, "retry": {"attempts": 2}}
        call = {"task": TASKS[release], "args": {"script": [behaviour, "quick"]}}
        params = {"token": {"type": "integer", "default": token}}
        limit = {"max_concurrent": 100} if self._overlap == "allow" else {}
        await self._require("apply", {"schedules": [SCHEDULE | settings | limit | {"call": call, "params": params}]})
        self.oracle.applied(token)

    async def do_trigger(self):
        token = next(self._triggers)
        accepted, reply = await self._post("trigger", SCHEDULE | {"params": {"token": token}})
        if accepted:
            self.oracle.triggered(reply["run_id"], token)

    def do_deploy(self, worker, release):
        self.hosts[worker].release = release
        self.hosts[worker].drain()

    def do_deploy_at_permit(self, worker, release):
        self.hosts[worker].release = release
        self.hosts[worker].drain_at_next_permit()

    def do_deploy_all(self, release):
        for worker in self.hosts:
            self.do_deploy(worker, release)
