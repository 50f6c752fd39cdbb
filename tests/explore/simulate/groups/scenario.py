"""Runs a group plan on two real workers. All work is in one namespace, and names no pool."""

import asyncio
from itertools import count

from msgspec import UNSET

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.results import result_of
from fencepost.runner.settings import Timing
from tests.explore.simulate.groups.oracle import Oracle
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.jobs.worker_host import WorkerHost
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.scenario import NAMESPACE

SCHEDULE = {"namespace": NAMESPACE, "name": "sync"}
SETTLE_STEP_S = 30
MAX_SETTLE_STEPS = 40


class ObservedCluster(Cluster):
    """Passes the run ID of each new permit to `on_permit` when it commits, whether or not its worker learns of it."""

    def _create_admission(self, **parts):
        propose = parts["node"].propose

        async def observed(command, *args):
            applied = await propose(command, *args)
            for op, result in zip(ops.decode(command).ops, result_of(applied.result).results, strict=False):
                if result.kind == "granted" and not result.again:
                    self.on_permit(op.binding.run_id)
            return applied

        parts["node"].propose = observed
        return super()._create_admission(**parts)


class GroupScenario(Deployment):
    # A worker that is cut off is lost while its task still runs.
    timing = Timing(pulse_s=2, stalled_s=3_000, poll_s=600, repeat_s=20, contact_s=9, sweep_s=240, linger_s=1)
    cluster_type, watches_idle_slots = ObservedCluster, False

    def _create_oracle(self):
        return Oracle(self.cluster.clock.mono_s, self.report)

    async def _set_up(self):
        self._tokens, self._cut_off = count(1), set()
        self.cluster.on_permit = self.oracle.permitted

    async def _finish(self):
        """Once every run's stop is confirmed, no limit may keep work waiting for ever."""
        for _ in range(MAX_SETTLE_STEPS):
            await asyncio.sleep(SETTLE_STEP_S)
            await self.do_attest()
            if not (pending := await self.cluster.list_runs(state="Pending")):
                return
        self.report(f"invariant 27: {len(pending)} runs still wait beside free slots")

    async def do_cluster(self, slots, rate, group_limit, group_rate, task_pool=None):
        """With `task_pool`, that pool has the limits. Only the tasks of w1 declare it, as if w2 had older code."""
        self.oracle.rate, self.oracle.group_limit, self.oracle.group_rate = rate, group_limit, group_rate
        per_group = _without_none(limit=group_limit, rate=_rate_text(group_rate))
        pool = _without_none(name=task_pool or "default", rate=_rate_text(rate), per_group=per_group)
        call = {"task": "async", "args": {"token": 0, "script": ["quick"]}}
        schedule = SCHEDULE | {"manual": True, "overlap": "queue_all", "group": "a", "call": call}
        await self._require("apply", {"pools": [pool], "schedules": [schedule]})
        self.hosts["w1"] = WorkerHost(self, "w1", slots, task_pool=task_pool or UNSET)
        self._add_worker("w2", slots)

    def do_forfeit(self, worker):
        self.hosts[worker].drain_at_next_permit()

    def do_roll_back(self):
        """Leave only code whose tasks declare no pool."""
        self.hosts["w1"].task_pool = UNSET
        self.do_kill("w1")

    async def do_jobs(self, jobs, group, script, on_unknown):
        """Submit jobs that are pruned at once, long before their permits leave a window."""
        for token in (next(self._tokens) for _ in range(jobs)):
            job = {"namespace": NAMESPACE, "id": str(token), "on_unknown": on_unknown, "retry": {"attempts": 2}}
            job |= {"call": {"task": "async", "args": {"token": token, "script": script}}, "retention_s": 1}
            await self._request_run("jobs", _without_none(**job, group=group), group)

    async def do_trigger(self, runs):
        for _ in range(runs):
            await self._request_run("trigger", SCHEDULE, "a")

    async def _request_run(self, command, body, group):
        accepted, reply = await self._post(command, body)  # a clock that is behind makes its key look stale
        if accepted:
            self.oracle.groups[reply["run_id"]] = group

    async def do_cancel(self):
        for execution in [each for each in self.oracle.launches() if not each.end][:1]:
            await self._post("cancel", {"run_id": execution.run_id})

    async def do_attest(self):
        """Attest only what is true: a worker that is cut off may still be running its tasks."""
        if not self._cut_off:
            await super().do_attest()

    def do_cut_off(self, worker, for_s):
        if worker in self._cut_off:
            return
        admission = self.hosts[worker]._admission

        async def unreachable(*_):
            raise OutcomeUnknown("cut off")

        def reconnect():
            del admission._handle
            loop.call_later(2, self._cut_off.remove, worker)  # by then, it has reported what still runs

        self._cut_off.add(worker)
        admission._handle, loop = unreachable, asyncio.get_running_loop()
        loop.call_later(for_s, reconnect)

    async def do_delay_permits(self, for_s):
        await asyncio.sleep(for_s)  # no permit is granted during an action

    def do_step_clock(self, by_s):
        self.cluster.clock.step_ms += by_s * 1_000

    def do_backup(self):
        self.cluster.log.machine.flush(self.cluster.log.db)
        self._image = self.cluster.log.db.serialize()

    async def do_restore(self):
        """No work survives it. The limit cannot count a running job that the backup lacks."""
        for host in self.hosts.values():
            host.kill()
        self.cluster.restore(self._image)
        await self.cluster.start()


def _rate_text(rate):
    return rate and f"{rate[0]}/{rate[1]}s"


def _without_none(**fields):
    return {name: value for name, value in fields.items() if value is not None}
