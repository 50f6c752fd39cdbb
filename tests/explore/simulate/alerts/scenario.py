"""Runs an alert plan on the real owner, condition monitor and API, with a scripted worker and notification rules."""

import asyncio
import json
from dataclasses import replace
from datetime import datetime
from itertools import count, cycle

from msgspec import structs

from fencepost.cluster.http.auth import Principal
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.alerts.condition_monitor import monitor_conditions
from fencepost.worker.protocol import Accept, Interruption, PollReply, Quiet, WebhookTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.explore.simulate.alerts import bodies
from tests.explore.simulate.alerts.inbox import Inbox
from tests.explore.simulate.alerts.oracle import CANNOT_START_S, CLOSE_WITHIN_S, HOST, Oracle
from tests.explore.simulate.alerts.plans import DAILY_S
from tests.explore.simulate.jobs.deployment import TIMING, Deployment, endpoint
from tests.explore.simulate.operations.cluster import Cluster, Worker
from tests.explore.simulate.operations.scenario import STATEMENT
from tests.support.runner import FakeWorker

RULES = {"all": "*", "tenant": "shop"}
SLOW_S, OUTAGE_S, DEADLINE_S = 100, 30, 60
BACKFILLED_S = DAILY_S // 2
"""Only a backfilled run is this late."""


class MonitoredCluster(Cluster):
    _monitor = None

    async def start(self):
        await super().start()
        self.management.bearers.set_local([(Principal("w1", "worker"), b"0123456789abcdef" * 4)])
        self._monitor = self._tasks.create_task(monitor_conditions(self.management))

    def stop(self):
        super().stop()
        if self._monitor is not None:
            self._monitor.cancel()


class ScriptedWorker(Worker):
    """Gives each launch the next behavior of its schedule or task, and tells the oracle what became of it.

    Attributes:
        works: the name in the plan, by NAMESPACE/NAME of a schedule or job.
        inboxes: by the name of their rule.
        failed: the IDs of failed runs by name in the plan, oldest first.
        reruns: the IDs of the schedules' runs that were rerun.
    """

    def __init__(self, cluster, oracle, note, tasks):
        super().__init__(cluster, oracle, note)
        forms = [TaskForm(name, (Parameter("serial", ("integer",), required=False),)) for name in tasks]
        self._client = FakeWorker(cluster, slots=200, reserve=4, host=HOST, tasks=forms)
        self.works, self.behaviours, self.hanging, self.latest, self.down_until_s = {}, {}, {}, {}, 0
        self.inboxes, self.failed, self.reruns = {}, {}, set()

    async def run(self):
        async with asyncio.TaskGroup() as self._jobs:
            while True:
                await self._poll(20)
                await asyncio.sleep(0.02)

    async def _poll(self, wait_s):
        client = self._client
        reply = await self._cluster.admission.poll(client.principal, client.message(wait_s))
        if isinstance(reply, PollReply):
            client.epoch = reply.epoch
            for claim in reply.claims:
                if (claim.binding.run_id, claim.binding.attempt) not in client.held:
                    client.hold(claim, "accepted")
                    self._jobs.create_task(self._execute(claim))
            for stop in reply.stops:
                self.release(stop.run_id, "cancelled")

    def release(self, run_id, outcome):
        if run_id in self.hanging:
            self.hanging.pop(run_id).set_result(outcome)

    async def _execute(self, claim):
        client = self._client
        if (await self._retried(client.permit, claim)).kind == "granted":
            report = self._deliver(claim) if claim.binding.is_notification else await self._work(claim)
            await self._retried(client.report, report)
        client.drop(claim)
        await self._poll(0)  # replaces the poll that lists it

    def _deliver(self, claim):
        is_webhook, now_s = isinstance(claim.target, WebhookTarget), self._cluster.now_s()
        if is_webhook and now_s < self.down_until_s:
            return self._client.http_result(claim, 503)
        self._note(f"page to {claim.schedule}: {claim.target.body if is_webhook else claim.target.env}")
        if inbox := self.inboxes.get(claim.schedule):
            inbox.received(bodies.read_lines(inbox.body, claim.target), now_s, bodies.address_of(claim.target))
        else:
            self._oracle.received(RULES[claim.schedule], json.loads(claim.target.body), now_s)
        return self._client.http_result(claim, 202) if is_webhook else self._client.finish(claim)

    async def _work(self, claim):
        client, now_ms, run_id = self._client, self._cluster.clock.wall_ms, claim.binding.run_id
        work, attempt = (
            self.works[f"{claim.binding.namespace}/{claim.schedule}"],
            client._of(run_id, claim.binding.attempt),
        )
        due_s = datetime.fromisoformat(claim.scheduled_for).timestamp() if claim.scheduled_for else now_ms() / 1000
        outcome, self.latest[work] = next(self.behaviours.get(work, cycle(["succeeds"]))), run_id
        self._oracle.launched(work, outcome, now_ms() / 1000 - due_s)
        if outcome == "hangs":
            self.hanging[run_id] = released = asyncio.get_running_loop().create_future()
            await self._retried(client.report, Accept(**attempt, execution_id="job", started_ms=now_ms()))
            outcome = await released
        elif outcome == "is slow":
            outcome = await asyncio.sleep(SLOW_S, "succeeds")
        self._note(f"{work} {outcome}")
        if outcome == "fails":
            self.failed.setdefault(work, []).append(run_id)
        is_live = run_id not in self.reruns and now_ms() / 1000 - due_s < BACKFILLED_S
        self._oracle.finished(work, run_id, outcome, now_ms() / 1000 - due_s, is_live=is_live)
        return {
            "interrupted": Quiet(**attempt, interrupted=Interruption("unknown", now_ms())),
            "proved": Quiet(**attempt),
            "is lost": client.cannot_tell(claim),
            "cancelled": client.stopped(claim),
        }.get(outcome) or structs.replace(client.finish(claim, succeeded=outcome == "succeeds"), ended_ms=now_ms())


class AlertScenario(Deployment):
    timing, cluster_type = replace(TIMING, poll_s=20, pulse_s=10), MonitoredCluster

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return 0

    async def _set_up(self):
        self._definitions, self._ids, self._jobs = {}, count(), {}
        tasks = {"settle", *(each.args[0].partition("/")[2] for each in self.plan.actions if each.args)} - {""}
        self._worker = ScriptedWorker(self.cluster, self.oracle, self.note, sorted(tasks))
        self._working = self.cluster._tasks.create_task(self._worker.run())
        pager = {"on": ["condition"], "body": "pagerduty", "routing_key": {"secret": "key"}}
        rules = [
            pager | {"name": name, "namespace": scope, "endpoint": "shop/pager" if scope == "*" else "pager"}
            for name, scope in RULES.items()
        ]
        pools = [{"name": "full", "limit": 0}]
        await self._require("apply", {"endpoints": [endpoint("pager", "shop")], "notify": rules, "pools": pools})

    async def _finish(self):
        await asyncio.sleep(CLOSE_WITHIN_S + 30)
        self._working.cancel()
        for namespace in RULES.values():
            self.oracle.check(namespace)
        for inbox in self._worker.inboxes.values():
            inbox.check(self.oracle, self._worker.works, self.report)

    async def do_subscribe(self, scope, body, *kinds):
        name = f"{body}{len(self._worker.inboxes)}"
        self._worker.inboxes[name] = Inbox(scope, body, kinds)
        rule = bodies.rule(name, scope, body, kinds)
        await self._require("apply", {"endpoints": [endpoint(name, "shop")], "notify": [rule]})

    async def do_move_rules(self):
        """Give each rule with an inbox another endpoint or mailbox, whose reader has seen no earlier page."""
        for name, inbox in self._worker.inboxes.items():
            address = f"{name}to{next(self._ids)}"
            rule = bodies.rule(name, inbox.scope, inbox.body, inbox.kinds, address)
            inbox.moved(address, self.cluster.now_s())
            await self._require("apply", {"endpoints": [endpoint(address, "shop")], "notify": [rule]})

    def _name(self, work):
        return {key: self._definitions[work][key] for key in ("namespace", "name")}

    async def _apply(self, work, *, prunes=False):
        """Deploy a schedule as a set of its own, or deploy that set without it."""
        namespace, name = work.split("/")
        query = {"source": "file", "set": name, "prune": "true", "namespaces": namespace}
        body = json.dumps({"schedules": [] if prunes else [self._definitions[work]]}).encode()
        self._worker.works["/".join(self._name(work).values())] = work
        headers = {"idempotency-key": self.cluster.new_key()}
        status, reply = await self.cluster._request("POST", "/v1/apply", query, body, headers)
        assert status == 200, reply

    async def do_schedule(self, work, every_s, options=()):
        (namespace, name), options = work.split("/"), dict(options)
        is_missing, task = options.pop("is_missing", False), options.pop("task", name)
        call = {"task": f"old.{task}" if is_missing else task, "timeout_ms": 10**7}
        call["args"] = {"serial": next(self._ids)}  # so that no schedule is a copy of another
        trigger = {} if "cron" in options else {"every_s": every_s}
        settings = trigger | {"call": call, "on_unknown": "prove", "retry": {"attempts": 1}, "required": False}
        self._definitions[work] = {"namespace": namespace, "name": name} | settings | options
        await self._apply(work)
        self.oracle.defined(work, every_s, options.get("expect_s", 0), can_start=not is_missing)

    async def do_rename(self, work):
        old = self._definitions[work]["name"]
        self._definitions[work] |= {"name": f"{old}new", "renamed_from": old}
        self._definitions[work]["call"]["task"] = "settle"
        self.oracle.schedules[work].names.add(f"{old}new")
        await self._apply(work)

    async def do_prune_and_return(self, work):
        await self._apply(work, prunes=True)
        await self._apply(work)

    def do_behave(self, work, *behaviours):
        self._worker.behaviours[work] = cycle(behaviours)
        self._worker.release(self._worker.latest.get(work), "succeeds")

    async def do_run(self, work, behaviour):
        self.do_behave(work, behaviour)
        await self._require("trigger", self._name(work))

    async def do_backfill(self, work, *behaviours):
        """Backfill one past day for each behavior."""
        self.do_behave(work, *behaviours)
        last_ms = self.cluster.clock.wall_ms() - BACKFILLED_S * 1000
        span = {"from": format_timestamp(last_ms - len(behaviours) * DAILY_S * 1000), "to": format_timestamp(last_ms)}
        reply = await self._require("backfill", self._name(work) | span)
        assert len(reply["runs"]) == len(behaviours), reply

    async def do_rerun_oldest(self, work):
        if self._worker.failed.get(work):
            self.do_behave(work, "succeeds")
            self._worker.reruns.add(run_id := self._worker.failed[work].pop(0))
            # Each manual run of a plan is work of its own, which a plain rerun would not assume.
            await self._require("rerun", {"run_id": run_id, "succeeded": True})

    async def do_resolve_oldest(self, work):
        if self._worker.failed.get(work):
            run_id = self._worker.failed[work].pop(0)
            body = json.dumps({"run_id": run_id, "outcome": "done"}).encode()
            headers = {"idempotency-key": self.cluster.new_key()}
            status, reply = await self.cluster._request("POST", "/v1/resolve", {"because": "paid"}, body, headers)
            assert status == 200, reply
            self.oracle.settled(work, run_id)

    async def do_pause(self, work):
        await self._require("disable", self._name(work))
        self.oracle.ended(work, "Paused")

    async def do_delete(self, work):
        await self._require("delete", self._name(work))
        self.oracle.ended(work, "Removed")

    async def do_cancel(self, work):
        await self._require("cancel", {"run_id": self._worker.latest[work]})

    async def do_attest(self, work):
        for row in (await self.cluster.get("/v1/unknown"))[1]:
            if row["run_id"] == self._worker.latest[work]:
                await self._require(
                    "attest", {key: row[key] for key in ("run_id", "attempt", "row_revision")} | STATEMENT
                )
                self.oracle.attested(work)

    async def do_jobs(self, work, number, behaviour):
        self.do_behave(work, behaviour)
        namespace, task = work.split("/")
        job = {"namespace": namespace, "call": {"task": task}, "retry": {"attempts": 1}, "on_unknown": "prove"}
        job["required"] = False
        job |= {"pool": "full", "deadline_s": DEADLINE_S} if behaviour == "expires" else {}
        job |= {"retry": {"attempts": 100, "backoff_ms": 100_000, "factor": 1}} if behaviour == "is rejected" else {}
        for job_id in [f"j{next(self._ids)}" for _ in range(number)]:
            self._worker.works[f"{namespace}/job:{job_id}"] = work
            run_id = (await self._require("jobs", job | {"id": job_id}))["run_id"]
            self._jobs.setdefault((work, behaviour), []).append(run_id)
            if behaviour == "expires":
                asyncio.get_running_loop().call_later(DEADLINE_S, self.oracle.finished, work, run_id, behaviour, 0)

    async def do_rerun(self, work):
        self.do_behave(work, "succeeds")
        for run_id in self._jobs.pop((work, "fails"), ()):
            await self._require("rerun", {"run_id": run_id})

    async def do_failover(self):
        """A new owner starts each condition's delay again, so a page may be two minutes later, or more if stranded."""
        self.oracle.delayed(lambda problem: 120 + CANNOT_START_S * (problem.group == "cannot start"))
        await self.cluster.start()

    def do_receiver_outage(self):
        self.oracle.delayed(lambda _: 3 * OUTAGE_S)
        self._worker.down_until_s = self.cluster.now_s() + OUTAGE_S
