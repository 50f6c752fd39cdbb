"""Runs a backlog plan on real workers. One namespace has the jobs, a schedule, an endpoint and a notification rule."""

import asyncio
import json
import math
from datetime import datetime
from itertools import count

from tests.explore.simulate.backlog.oracle import NOTIFIED_WITHIN_S, Oracle
from tests.explore.simulate.jobs.deployment import Deployment, endpoint
from tests.explore.simulate.jobs.worker_host import RESTART_S
from tests.explore.simulate.operations.scenario import NAMESPACE

SCHEDULE = {"namespace": NAMESPACE, "name": "tick"}
BAD_DELIVERY_DEADLINE_S = 120
RECONNECTED_WITHIN_S = 1


class BacklogScenario(Deployment):
    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return 0  # the oracle checks for idle slots, and knows the pool's limit and the reserve

    async def _set_up(self):
        self._tokens, self._has_crashed = count(1), False
        rule = {"namespace": NAMESPACE, "name": "on-call", "on": ["unknown", "missed"], "body": "events"}
        endpoints = [endpoint("shop"), endpoint("pager")]
        await self._require("apply", {"endpoints": endpoints, "notify": [rule | {"endpoint": "pager"}]})

    async def _act(self, kind, *args):
        self.oracle.check_waiting()
        await super()._act(kind, *args)

    async def _finish(self):
        await asyncio.sleep(NOTIFIED_WITHIN_S + 1)
        self.oracle.check_waiting()
        status, rows = await self.cluster.get("/v1/runs", schedule=f"{NAMESPACE}/tick", limit="1000")
        runs = [row for row in rows if row["run_id"]] if status == 200 else []
        self.oracle.check_turns({row["run_id"]: _seconds(row["scheduled_for"]) for row in runs})

    async def _submit(self, **fields):
        return await self._require("jobs", {"namespace": NAMESPACE, "id": str(next(self._tokens)), **fields})

    async def do_cluster(self, workers, slots, limit):
        await self._require("apply", {"pools": [{"name": "default", "limit": limit}]})
        self.oracle.slots, self._capacity = workers * slots, min(limit, workers * slots)
        self.oracle.usable_slots = self._capacity
        for n in range(workers):
            self._add_worker(f"w{n + 1}", slots)

    async def do_tasks(self, jobs, behaviour, deadline_s):
        tokens = [next(self._tokens) for _ in range(jobs)]
        for token in tokens:
            call = {"task": "async", "args": {"token": token, "script": [behaviour]}}
            reply = await self._submit(call=call, deadline_s=deadline_s)
            hanging = sum(each.behaviour == "hangs" and not each.end for each in self.oracle.launches())
            if deadline_s and self.hosts and hanging >= self._capacity:
                self.oracle.event_happened(reply["run_id"], self.cluster.now_s() + deadline_s)
        if deadline_s is None:
            self.oracle.tasks_submitted(tokens)  # only now, because no permit is granted during an action

    async def do_blocked(self, jobs, cause):
        """Submit jobs for a task that no worker has, or with arguments that no worker accepts."""
        for n in range(jobs):
            await self._submit(call={"task": "gone" if cause == "task" else "async", "args": {"removed": n}})
            # An action holds back permits, and this one lasts for seconds, so let those that wait pass.
            self.cluster.acting.release()
            await self.cluster.acting.acquire()

    async def do_schedule(self, enabled):
        call = {"task": "async", "args": {"token": 0, "script": ["quick"]}}
        if enabled:
            await self._require("apply", {"schedules": [SCHEDULE | {"every_s": 5, "call": call}]})
        else:
            await self._post("disable", SCHEDULE)

    async def do_other_namespace(self):
        """Add a namespace without due work, for which the owner reserves the last slot."""
        call = {"task": "async", "args": {"token": 0, "script": ["quick"]}}
        await self._require("apply", {"schedules": [SCHEDULE | {"namespace": "other", "every_s": 10**7, "call": call}]})
        self.oracle.usable_slots = max(self._capacity - 1, 1)

    async def do_deliver(self, behaviour):
        """Submit a webhook job. An unsendable one names a secret that no worker has."""
        token = next(self._tokens)
        webhook = {"endpoint": "shop", "body": json.dumps({"token": token, "script": [behaviour]})}
        if behaviour == "unsendable":
            webhook["secret_fields"] = {"key": {"secret": "missing"}}
        await self._submit(webhook=webhook, deadline_s=BAD_DELIVERY_DEADLINE_S)
        if behaviour == "quick" and self.hosts:
            self.oracle.delivery_submitted(token)

    async def do_failover(self):
        if not self._has_crashed:
            self.oracle.excuse_idle_slots(RECONNECTED_WITHIN_S)
        await super().do_failover()

    def do_crash(self):
        self._has_crashed = True
        self.oracle.excuse_idle_slots(math.inf)  # Unknown attempts hold their pool's slots until they are attested
        for host in self.hosts.values():
            host.kill()

    async def do_recover(self):
        """Free all capacity: cancel waiting jobs, restart the workers and attest what they lost."""
        self.oracle.tasks_cancelled()
        _, page = await self.cluster.get("/v1/runs", state="Pending", limit="1000")
        for row in page:
            if row["schedule"].startswith("job:"):
                await self._post("cancel", {"run_id": row["run_id"]})
        if any(not each.end for each in self.oracle.launches()):
            self.do_crash()
            await asyncio.sleep(RESTART_S + 1)
        await self.do_attest()
        self._has_crashed = False
        self.oracle.excuse_idle_slots(0)


def _seconds(text):
    return datetime.fromisoformat(text).timestamp()
