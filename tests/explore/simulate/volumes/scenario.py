"""Runs a volume plan. Afterwards no further instance starts, and those that are running must answer for all."""

import asyncio
from dataclasses import replace
from itertools import count
from unittest.mock import patch

from fencepost.worker.adopted_ledgers import AdoptedLedgers
from fencepost.worker.engine.linux.container import Container
from tests.explore.simulate.jobs.deployment import TIMING, Deployment
from tests.explore.simulate.loop import LIFETIME
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.volumes.commands import proves_end
from tests.explore.simulate.volumes.instance import Instance, deterministic_ledgers
from tests.explore.simulate.volumes.oracle import Oracle
from tests.explore.simulate.volumes.plans import CONTAINERS

SETTLE_S = 170  # a shared proof takes up to 36 s, and under `deterministic_engines` the next recheck 120 s
BUSY_S = 1_000


class VolumeScenario(Deployment):
    """`history` has the states in which each run was seen, before each action and every 10 s after the last."""

    timing = replace(TIMING, pulse_s=2, poll_s=5, repeat_s=2, contact_s=30)

    def run(self):
        with deterministic_ledgers(self.hosts), patch.object(AdoptedLedgers, "_postpone", self._adoption_failed):
            return super().run()

    def _adoption_failed(self, folder, fault):
        if LIFETIME.get() is not None:  # otherwise this is the cleanup after the simulation
            self.report(f"the adoption of {folder.name} failed: {fault!r}")

    def _create_oracle(self):
        return Oracle(self.report)

    def _calm_slots(self):
        return 0  # adopted work takes slots

    async def _set_up(self):
        self._serials, self._policies, self.history, self.outage_until_s = count(1), {}, {}, 0
        self._containers = {name: Container(next(self._serials), 0, 0) for name in CONTAINERS}

    async def _act(self, kind, *args):
        await self._inspect()
        await super()._act(kind, *args)

    async def _inspect(self):
        """Check every run's state, and return whether any waits or is running."""
        _, runs = await self.cluster.get("/v1/runs", limit="1000")
        for run in runs:
            self.oracle.check_truthful(run["run_id"], run["state"])
            if run["state"] not in (states := self.history.setdefault(run["run_id"], []))[-1:]:
                states.append(run["state"])
        return any(run["state"] == "Pending" for run in runs) or not all(each.end for each in self.oracle.launches())

    def _serving(self):
        started = [each for each in self.hosts.values() if each.worker is not None]
        return [each for each in started if each.lifetime.alive and not each.worker.is_draining]

    def _pick(self, n):
        serving = self._serving()
        return [serving[n % len(serving)]] if serving else []

    async def _finish(self):
        await asyncio.sleep(1)
        for each in self.hosts.values():
            each.lifetime.step_countdown = None
        if not self._serving():
            await self._act("start", CONTAINERS[0])
        for _ in range(BUSY_S // 10):
            if not await self._inspect() and self.cluster.now_s() > self.outage_until_s:
                break
            await asyncio.sleep(10)
        else:
            self.report("runs are still waiting for a slot")
        await asyncio.sleep(SETTLE_S)
        await self._inspect()
        for run_id, command in self.oracle.commands.items():
            is_provable = any(proves_end(command.container, each.container) for each in self._serving())
            _, run = await self.cluster.get(f"/v1/runs/{run_id}")
            self.oracle.check_answered(run, self._policies[run_id], is_provable=is_provable)
        await self._check_idle()

    async def _check_idle(self):
        """Only the running instances remain, each with its own ledger. A visit to another takes under a second."""
        own = sorted(each.ledgers[0].worker for each in self._serving())
        for _ in range(5):
            locked = sorted(ledger.worker for each in self.hosts.values() for ledger in each.locked_ledgers)
            if locked == own:
                break
            await asyncio.sleep(1)
        else:
            self.report(f"the ledgers {locked} are locked, but only {own} are in use")
        if (await self.cluster.get("/v1/status"))[1]["frozen"]:
            self.report("the cluster was halted, although it has lost no history")

    def do_start(self, container):
        self._start_in(self._containers[container])

    def _start_in(self, container):
        name = f"process {len(self.hosts) + 1}"
        self.hosts[name] = Instance(self, name, container)

    def do_stop(self, n, hands_over):
        for each in self._pick(n):
            each.drain(hands_over=hands_over)

    def do_reload(self, n, hands_over):
        """Start the replacement first, as gunicorn does."""
        for each in self._pick(n):
            self._start_in(each.container)
            each.drain(hands_over=hands_over)

    def do_crash(self, n, steps):
        """Kill a process now, or after this many steps of its event loop."""
        for each in self._pick(n):
            if steps:
                each.lifetime.step_countdown = steps
            else:
                each.kill()

    def do_replace(self, name, reuses_number):
        """Kill a container with all its instances and commands, and start one instance in its successor."""
        old, serial = self._containers[name], next(self._serials)
        for each in self.hosts.values():
            if each.container == old:
                each.kill()
        for command in self.oracle.launches():
            if command.container == old:
                command.finish("killed")
        self._containers[name] = Container(old.namespace if reuses_number else serial, serial, 0)
        self.do_start(name)

    async def do_trigger(self, policy, duration_s, runs):
        name = {"namespace": NAMESPACE, "name": f"{policy}-{duration_s}"}
        settings = {"manual": True, "overlap": "allow", "max_concurrent": 100, "on_unknown": policy}
        command = {"command": {"argv": ["sleep", str(duration_s)]}}
        await self._require("apply", {"schedules": [name | settings | command]})
        for _ in range(runs):
            self._policies[(await self._require("trigger", name))["run_id"]] = policy

    async def do_cancel(self, n):
        """Cancel the nth newest run, if there is one."""
        for run_id in list(reversed(self._policies))[n : n + 1]:
            accepted, reply = await self._post("cancel", {"run_id": run_id})
            if accepted and reply["state"] in {"Cancelling", "Cancelled"}:
                self.oracle.cancelled.add(run_id)

    def do_outage(self, duration_s):
        self.outage_until_s = self.cluster.now_s() + duration_s
