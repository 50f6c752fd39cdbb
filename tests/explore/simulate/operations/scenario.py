"""Runs an operations plan: performs each action through the management API and tells the oracle what was accepted."""

import asyncio
import inspect
import math
import traceback
from dataclasses import replace
from itertools import count
from unittest.mock import patch

from fencepost.runner.calendar import zones
from fencepost.runner.management.api.recovery import restore_wait
from fencepost.runner.workers import liveness
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.liveness import why_lost_attempt_may_be_running
from tests.explore.simulate.idle_slots import watch_idle_slots
from tests.explore.simulate.loop import Loop, Task
from tests.explore.simulate.operations.cluster import SLOTS, TIMING, Cluster, Worker
from tests.explore.simulate.operations.oracle import Oracle
from tests.explore.simulate.operations.timetable import OFFSETS_S, START_S, TRIGGER_KEYS, ZONE, seconds, timestamp
from tests.support.occurrences import HARMLESS
from tests.support.zones import zone_with

NAMESPACE = "demo"
STATEMENT = {"attester": "recovery", "statement": "the work has stopped", "evidence": "checked the host"}
FINAL_SPAN_S = 7_200
DRAIN_STEPS = 500
WORKER_WAIT_S = 0.1


def _wait_briefly_for_workers(*arguments):
    """Shorten a new owner's wait for every worker's poll, during which it refuses to attest or rerun a restored run.

    The only worker polls at once, and `TIMING.contact_s` would refuse most of a plan. Pair plans cover the wait.
    """
    return why_lost_attempt_may_be_running(*arguments[:-1], replace(TIMING, contact_s=WORKER_WAIT_S))


class Scenario:
    """Each plan action is the `do_` method of the same name."""

    def __init__(self, plan):
        self.plan, self.violations, self.transcript = plan, [], []
        self._release, self._backup = "behind", None

    def run(self):
        Task.serials, installed = count(), zones.zone

        def zone(name):
            return zone_with(OFFSETS_S[self._release]) if name == ZONE else installed(name)

        with (
            patch.object(zones, "zone", zone),
            patch.object(liveness, "why_lost_attempt_may_be_running", _wait_briefly_for_workers),
            patch.object(restore_wait, "first_deferred_run", return_value=None),
            asyncio.Runner(loop_factory=Loop) as runner,
        ):
            runner.get_loop().now_s = 0.0
            try:
                runner.run(self._run())
            except Exception:  # noqa: BLE001 - a crash is a finding, and its plan must be saved
                self.violations.append(f"crashed: {traceback.format_exc()}")
        return self

    async def _run(self):
        async with asyncio.TaskGroup() as self._tasks:
            self.cluster = Cluster(self.plan, self._tasks)
            self.oracle = Oracle(self.cluster.now_s, self._report)
            await self._start()
            watch = watch_idle_slots(self.cluster, lambda: SLOTS, self.oracle.counts, self._report)
            watching = self._tasks.create_task(watch)
            for action in self.plan.actions:
                await asyncio.sleep(action.at_s - self.cluster.clock.mono_s())
                await self._act(action.kind, *action.args)
                if self.violations:
                    break
            else:
                await self._finish()
            watching.cancel()
            self._working.cancel()
            self.cluster.stop()

    async def _start(self):
        await self.cluster.start()
        self._worker = Worker(self.cluster, self.oracle, self._note)
        self._working = self._tasks.create_task(self._worker.run())

    async def _act(self, kind, *args):
        await self._check()
        if not self.violations:
            self._note(f"action {kind} {args}")
            async with self.cluster.acting:
                if inspect.isawaitable(result := getattr(self, "do_" + kind.replace(" ", "_"))(*args)):
                    await result
            for intent in self.oracle.intents.values():
                if kind in {"disable", "outage", "restore"} and math.isfinite(intent.resumes_s):
                    self.cluster.pulse_in(intent.resumes_s + 0.01 - self.cluster.now_s())

    async def _check(self):
        """Wait for the middle of a second. Occurrences fall on whole seconds, so their order against actions is clear."""
        await asyncio.sleep(1.4 - self.cluster.now_s() % 1)
        self.oracle.advance()
        self.oracle.check_idle_schedules()
        for name in [name for name, intent in self.oracle.intents.items() if intent.deleted]:
            status, rows = await self.cluster.get("/v1/runs", schedule=f"{NAMESPACE}/{name}", limit="1")
            assert status in {200, 404}, rows
            self.oracle.check_deleted_schedule(name, rows if status == 200 else ())

    async def _finish(self):
        """Let the schedules run on, pause them, then backfill everything that was skipped."""
        await self._act("attest")
        await asyncio.sleep(700)
        self._worker.outcomes.clear()
        living = {name: each for name, each in self.oracle.intents.items() if not each.deleted}
        names = [name for name, each in living.items() if "after" not in each.definition]
        end_s = int(self.cluster.now_s()) - START_S
        for name in names:
            for step in (("disable", name), ("enable", name, False), ("disable", name)):  # plans up to now
                await self._act(*step)
        await self._drain()
        for name in names:
            await self._act("backfill", name, end_s - FINAL_SPAN_S, end_s, {"include_skipped": True})
        await self._drain()
        for name in living:
            await self._act("why", name, 0, FINAL_SPAN_S)

    async def _drain(self):
        await self._act("attest")
        for _ in range(DRAIN_STEPS):
            await asyncio.sleep(120)
            await self._check()
            if self.violations or all(map(self.oracle.is_idle, self.oracle.intents)):
                return
        self._report("the queue does not drain")

    def _note(self, text):
        self.transcript.append(f"{timestamp(self.cluster.now_s())} {text}")

    def _report(self, violation):
        if violation not in self.violations:
            self._note(f"VIOLATION {violation}")
            self.violations.append(violation)

    async def _post(self, command, body, *, may_refuse=False, **query):
        status, reply = await self.cluster.post(f"/v1/{command}", body, **query)
        if reply.get("reason") == "stale_plan":  # it raced with pruning, and the refusal says to try again
            status, reply = await self.cluster.post(f"/v1/{command}", body, **query)
        self._note(f"  {command}: {status} {reply}")
        if status < 300:
            self.oracle.counts[f"accepted {command}"] += not body.get("dry_run")
            return reply
        if not may_refuse or status not in {404, 409, 422}:
            self._report(f"{command} was refused: {status} {reply}")
        return None

    async def _change(self, command, name, body=None, *, may_refuse=False):
        body = {"namespace": NAMESPACE, "name": name, **(body or {})}
        return await self._post(command, body, may_refuse=may_refuse or not self._exists(name))

    def _exists(self, name):
        return name in self.oracle.intents and not self.oracle.intents[name].deleted

    # ---- schedules

    async def do_apply(self, name, definition):
        # The oracle expects new times to begin at once. Other kinds check cutovers.
        body = {"schedules": [{"namespace": NAMESPACE, "name": name, "required": False, **HARMLESS, **definition}]}
        may_refuse = bool({"at", "triggers", "after"} & definition.keys())
        if reply := await self._post("apply", body, may_refuse=may_refuse, immediately="true"):
            self.oracle.applied(name, definition, reply["schedules"][0]["schedule_id"])

    async def do_edit(self, name, changes):
        if self._exists(name):
            dropped = TRIGGER_KEYS if changes.keys() & TRIGGER_KEYS else ()
            kept = {key: value for key, value in self.oracle.intents[name].definition.items() if key not in dropped}
            await self.do_apply(name, kept | changes)

    async def do_delete(self, name):
        if await self._change("delete", name, may_refuse=True):
            self.oracle.deleted(name)

    async def do_reapply(self, name):
        if name in self.oracle.intents:
            await self.do_apply(name, self.oracle.intents[name].definition)

    async def do_rename(self, name, new_name):
        if self._exists(name) and not self._exists(new_name):
            await self.do_delete(name)
            if not self._exists(name):
                await self.do_apply(new_name, self.oracle.intents[name].definition)

    async def do_disable(self, name, duration_s=None, hold=False):
        until_s = duration_s and int(self.cluster.now_s()) + duration_s
        body = ({"until": timestamp(until_s)} if until_s else {}) | ({"hold": True} if hold else {})
        if await self._change("disable", name, body):
            self.oracle.disabled(name, until_s, hold=hold)

    async def do_enable(self, name, catch_up):
        if await self._change("enable", name, {"catch_up": catch_up}):
            self.oracle.enabled(name, catch_up=catch_up)

    # ---- runs

    async def _backfill(self, name, body, *, may_refuse=False):
        # The long polls of these plans would stretch a new owner's wait for workers to 20 minutes. Pair plans have it.
        with patch.object(Fleet, "has_listed_all", return_value=True):
            return await self._change("backfill", name, body, may_refuse=may_refuse)

    async def do_backfill(self, name, from_s, to_s, options):
        """Preview a backfill, perform it, then repeat it. Times count from the start of the plan."""
        if not self._exists(name):
            return
        intent = self.oracle.intents[name]
        span_s = START_S + from_s, int(min(START_S + to_s, self._planned_until_s(intent)))
        if span_s[0] > span_s[1]:
            return
        # Expire overdue queued runs now. Otherwise the backfill's own turn skips them, and the repeat runs them.
        self.cluster.pulse_in(0)
        await asyncio.sleep(0.01)
        await self.do_why(name, from_s, to_s)
        body = {"from": timestamp(span_s[0]), "to": timestamp(span_s[1]), **options}
        may_refuse = intent.definition.get("shadow") or "max_runs" in intent.definition or intent.held_s < math.inf
        preview = await self._backfill(name, body | {"dry_run": True}, may_refuse=may_refuse)
        if preview is None:
            return
        beyond_limit = [seconds(each["scheduled_for"]) for each in preview["left"] if each["why"] == "max_runs"]
        self.oracle.backfilled(name, span_s, options, map(seconds, preview["creates"]), beyond_limit)
        repeat = () if options.get("force") else (0,)  # a second --force may rerun history pruned in between
        for expected in (len(preview["creates"]), *repeat):
            reply = await self._backfill(name, body, may_refuse=bool(beyond_limit) and not expected)
            if reply and len(reply["runs"]) != expected:
                self._report(f"rule 1: backfill created {len(reply['runs'])} runs instead of {expected}")

    def _planned_until_s(self, intent):
        """Return the latest time that a backfill must accept. Later times need the schedule to be enabled first."""
        if intent.disabled_s is None:
            return self.cluster.now_s()
        added_while_disabled = intent.timetable.one_shots if intent.calendar_since_s > intent.disabled_s else ()
        return min([intent.disabled_s, *(each - 1 for each in added_while_disabled)])

    async def do_why(self, name, from_s, to_s):
        span = {"from": timestamp(START_S + from_s), "to": timestamp(START_S + to_s)}
        status, rows = await self.cluster.get("/v1/why", namespace=NAMESPACE, name=name, **span)
        assert status == 200, rows
        self.oracle.explained(name, rows)

    async def do_rerun(self, name, force):
        """Rerun the schedule's latest failure, whatever has become of that run since."""
        failed = [each for each in self.oracle.histories[name].launches if each.outcome in {"failed", "lost"}]
        options = {"force": True} if force else {}
        if failed and await self._post("rerun", {"run_id": failed[-1].run_id, **options}, may_refuse=True):
            self.oracle.reran(failed[-1], force=force)

    async def do_stop_backfill(self, name):
        query = {"action": "cancel", "schedule": f"{NAMESPACE}/{name}", "state": "Pending", "backfilled": "true"}
        status, page = await self.cluster.get("/v1/matches", **query)
        for run in [each["run"] for each in page["matches"]] if status == 200 else ():
            if await self._post("cancel", {"run_id": run["run_id"], "only_pending": True}, may_refuse=True):
                self.oracle.stopped_backfill(name, [seconds(run["scheduled_for"])])

    async def do_attest(self):
        for row in (await self.cluster.get("/v1/unknown"))[1]:
            if "queued" in row and row["since"] is not None:
                live_s = [seconds(each["due"]) for each in row["queued"]["runs"] if each["origin"] == "scheduled"]
                self.oracle.previewed(row["schedule"], seconds(row["since"]), live_s)
            replaces_owner = self.cluster.loses_reply
            await self._post("attest", {key: row[key] for key in ("run_id", "attempt", "row_revision")} | STATEMENT)
            if replaces_owner:
                await asyncio.sleep(3 * WORKER_WAIT_S)  # the new owner counts that wait only in its next turn
        self.oracle.attested()

    def do_fail(self, name):
        self._worker.outcomes[name] = "failed"

    def do_lose(self, name):
        self._worker.outcomes[name] = "lost"

    # ---- the cluster

    def do_lose_reply(self):
        self.cluster.loses_reply = True

    def do_upgrade(self):
        self.cluster.upgrade()

    async def do_failover(self):
        await self.cluster.start()

    async def do_tzdata(self, release):
        """Fail over to an owner with this tzdata release."""
        is_zoned = any(each.timetable.zoned for each in self.oracle.intents.values())
        self.oracle.counts["tzdata changes under a zoned schedule"] += is_zoned and release != self._release
        self._release = release
        await self.cluster.start()

    async def do_outage(self, duration_s):
        self.cluster.stop()
        self.cluster.clock.step_ms += duration_s * 1000
        self.oracle.advance(down=True)
        await self.cluster.start()
        for delay_s in (1, 2):  # the first retention sweep
            self.cluster.pulse_in(TIMING.sweep_s / 2 + delay_s)

    def do_backup(self):
        self._backup = self.cluster.log.db.serialize(), self.oracle.snapshot()

    async def do_restore(self):
        if self._backup is not None:
            self._working.cancel()
            self.cluster.restore(self._backup[0])
            self.oracle.restored(self._backup[1])
            self.oracle.counts["restores"] += 1
            await self._start()
