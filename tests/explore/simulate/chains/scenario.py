"""Runs a chain plan with a scripted worker. The list of outstanding work is checked between its actions."""

import asyncio
import json
import re
from dataclasses import replace

from tests.explore.simulate.chains.oracle import Oracle
from tests.explore.simulate.chains.plans import ROOT, STEP_S
from tests.explore.simulate.jobs.deployment import TIMING, Deployment
from tests.explore.simulate.operations.cluster import SLOTS, Worker
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import START_S, timestamp
from tests.support.item_commands import unmarked_command_of

DAY_S = 86_400
_WAITING = re.compile(r"due ([^\s,]+),? waits for run ")


class ChainScenario(Deployment):
    timing = replace(TIMING, poll_s=5, contact_s=15)  # a new owner has heard from its workers within one step

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return SLOTS

    async def _set_up(self):
        await self._define(ROOT, cron="0 0 * * *", required=False)  # no plan lasts until midnight
        self._worker = Worker(self.cluster, self.oracle, self.note)
        self._working = asyncio.create_task(self._worker.run())

    async def _define(self, name, **settings):
        settings |= {"command": {"argv": ["work", "1", name]}, "on_unknown": "release"}
        await self._require("apply", {"schedules": [{"namespace": NAMESPACE, "name": name, **settings}]})

    async def _act(self, kind, *args):
        await self._check()
        await super()._act(kind, *args)

    async def _check(self):
        rows = await self.cluster.list_runs(outstanding="true")
        self.oracle.check_outstanding({(row["schedule"], row["scheduled_for"]) for row in rows})

    async def _finish(self):
        await asyncio.sleep(STEP_S)
        await self._act("attest")
        await self._act("rerun", {})
        await asyncio.sleep(STEP_S)
        await self._act("backfill_below_resolved")
        await asyncio.sleep(STEP_S)
        await self._check()
        self.oracle.check_all_done()
        self._working.cancel()

    async def do_add(self, name, upstream, is_required):
        await self._define(name, after=upstream, required=is_required)
        self.oracle.added(name, upstream, is_required)

    async def do_backfill(self, days_ago, outcomes):
        """Backfill a day from before the chain. `outcomes` are those of the next runs that do not succeed, by schedule."""
        self._worker.outcomes = dict(outcomes)
        at = timestamp((START_S // DAY_S - days_ago) * DAY_S)
        await self._require("backfill", {"namespace": NAMESPACE, "name": ROOT, "from": at, "to": at})
        return at

    async def do_trigger_late(self, days_ago, name, outcome):
        """Do a dependant's work by hand while the root's run is unfinished, and resolve the day that the warning names.

        That day is in the past, so the warning offers no command. This operator's job does not work by date.
        """
        at = await self.do_backfill(days_ago, {ROOT: outcome})
        reply = await self._require("trigger", {"namespace": NAMESPACE, "name": name})
        named = _WAITING.findall(" ".join(reply.get("warnings", ())))
        assert "fencepost resolve" not in str(reply), reply
        # The warning names the latest day that waits, which may be that of a lost run.
        self.oracle.triggered(reply["run_id"], named[0] if named else at)
        for each in named:
            await self._resolve(name, each, "done")

    async def do_resolve_and_undo(self, days_ago, name, outcome):
        """Resolve a waiting occurrence by mistake. Its work is still owed."""
        at = await self.do_backfill(days_ago, {ROOT: outcome})
        await self._resolve(name, at, "done")
        await self._resolve(name, at, "undo")

    async def _resolve(self, name, at, outcome):
        body = json.dumps({"namespace": NAMESPACE, "name": name, "from": at, "to": at, "outcome": outcome}).encode()
        headers = {"idempotency-key": self.cluster.new_key()}
        status, reply = await self.cluster._request("POST", "/v1/resolve/range", {"because": "by hand"}, body, headers)
        self.note(f"  resolve: {status} {reply}")
        assert reply.get("changed"), reply

    async def do_backfill_below_resolved(self):
        """Run the work below a resolved occurrence, which nothing else starts."""
        for row in await self.cluster.list_runs(outstanding="true"):
            command = unmarked_command_of(row["outstanding"]) or ""
            if not self.oracle.is_made_up(row["scheduled_for"]):
                continue
            if found := re.match(r"fencepost backfill \w+/(\S+) --from (\S+) --to (\S+)", command):
                name, first, last = found.groups()
                body = {"namespace": NAMESPACE, "name": name, "from": first, "to": last, "include_skipped": True}
                await self._require("backfill", body)

    async def do_rerun(self, outcomes):
        """Rerun every unsuccessful run. The cluster refuses those that are still Unknown."""
        self._worker.outcomes = dict(outcomes)
        for run_id in list(self.oracle.unsuccessful):
            await self._post("rerun", {"run_id": run_id})

    async def do_attest(self):
        for run_id in await super().do_attest():
            self.oracle.finished(self.oracle.unsuccessful[run_id], "attested")
