"""Runs a pair plan: it brings a schedule and a job into a state, acts on them, and then lets all work finish."""

import asyncio
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from tests.explore.simulate.jobs.deployment import TIMING, Deployment, endpoint
from tests.explore.simulate.loop import LIFETIME
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.pairs import pager
from tests.explore.simulate.pairs.actions import ACTIONS, JOB, POSTPONE_S, Operator
from tests.explore.simulate.pairs.interfaces import Interfaces
from tests.explore.simulate.pairs.oracle import DEPENDANT, SCHEDULE, TASK, UNFINISHED, WEBHOOK_SCHEDULE, Launch, Oracle
from tests.explore.simulate.pairs.periods import Periods
from tests.explore.simulate.pairs.precautions import Precaution
from tests.explore.simulate.pairs.project import Project
from tests.explore.simulate.pairs.quiet_commands import QuietCommands, due_s_of
from tests.explore.simulate.pairs.required_work import RequiredWork
from tests.explore.simulate.pairs.resolved_work import ResolvedWork
from tests.explore.simulate.pairs.timetable import PERIOD_S, Timetable
from tests.explore.simulate.pairs.world import Listing, PartitionedCluster, Shop, list_schedules, read_history

FIRST_DUE_S = 3
WRONG_BY_S = 2 * 86_400
SETTLE_S = 0.2
_EXCEEDS_LIMIT = ("backfill --force", "backfill --succeeded", "delete", "restore")


class LastStep(NamedTuple):
    """The result of a plan's last `operator` step.

    Attributes:
        tried: how many of its actions were taken.
        awaits_report: at the end of the plan, a worker had yet to finish, report or connect.
    """

    tried: int
    has_changed: bool
    awaits_report: bool


class PairScenario(Deployment):
    """The plan's `operator` actions come from the table in `actions.py`; its other ones are events.

    Attributes:
        last_step: what the plan's last step did; None if it crashed before.
    """

    # A poll is dated by the turn before it, so a pulse plus a held poll (10 s) must be shorter than `contact_s`.
    timing = replace(TIMING, pulse_s=18, poll_s=15, contact_s=30, sweep_s=160)
    cluster_type, last_step = PartitionedCluster, None
    precautions = frozenset(Precaution)

    async def _run(self):
        async with asyncio.TaskGroup() as tasks:
            self.cluster = self.cluster_type(self.plan, tasks, self.timing)
            self.cluster.clock.step_ms += (PERIOD_S - FIRST_DUE_S) * 1000
            self.oracle = self.cluster.oracle = Oracle(self.cluster.clock, self.report)
            self._backups, self._is_clock_wrong, self._tried, self._has_changed = {}, False, 0, False
            self.pager = pager.Pager(self.cluster.clock.mono_s)
            self.resolved = self.oracle.resolved = ResolvedWork(self.oracle)
            self.oracle.required = RequiredWork(self.oracle, self.resolved, self._true_s, self.cluster.clock.mono_s)
            self.oracle.periods = Periods(self.oracle, self.cluster.now_s)
            self.application = Shop(self.cluster.now_s, self)
            self.interfaces = Interfaces(self.cluster, self.lifetime.context, self.note)
            self._workers_due_s = 0
            await self.cluster.start()
            for action in self.plan.actions:
                self.note(f"action {action.kind} {action.args}")
                await getattr(self, f"do_{action.kind}")(*action.args)
            awaits_report = bool(self.cluster.cut_off or self._running() or not self.hosts or self._restore_wait_s())
            self.last_step = LastStep(self._tried, self._has_changed, awaits_report)
            await self._finish()
            self.cluster.stop()

    def launched(self, execution):
        if "dedup_key" in (execution.body or ()):
            self.note(f"page {execution.body}")
            self.pager.received(execution.body)
            return
        work = execution.token or f"{WEBHOOK_SCHEDULE} {timestamp(due_s_of(execution.run_id))}"
        self.note(f"launch {work}, attempt {execution.attempt}: {execution.behaviour}")
        self.resolved.launched(work)
        self.oracle.required.launched(work, execution)
        self.oracle.periods.launched(work, execution)
        if execution.body is not None:
            self._quiet_commands.delivered(execution.run_id, execution.key)
            return
        self.oracle.launched(Launch(execution, LIFETIME.get().name, *self.application.calls[execution.run_id]))

    def ended(self, execution):
        self.note(f"{execution.end} {execution.token}, attempt {execution.attempt}: effect {execution.completed}")
        self.oracle.ended(execution)

    def paid(self, execution):
        self.note(f"paid {execution.token}, attempt {execution.attempt}")
        self.oracle.paid(execution)

    def _running(self):
        return list(self.application._running)

    async def _inspect(self):
        listing = await Listing.read(self.cluster)
        self.oracle.inspect(listing)
        if self.cluster.is_monitored:
            self.oracle.required.inspect(await self.read_history())
        return listing

    async def read_history(self):
        return await read_history(self.cluster, is_clock_wrong=self._is_clock_wrong)

    async def subscribe(self):
        """Add the rule for conditions, before any work is required. If the owner refuses it, it refuses that too."""
        await self._post("apply", {"endpoints": [endpoint("pagerduty", pager.NAMESPACE)], "notify": [pager.RULE]})
        if not self.cluster.is_monitored:
            self.cluster.monitor()

    async def _operate(self, *actions, pastes=False):
        """No permit is granted until the oracle knows the result of an action."""
        async with self.cluster.acting:
            await asyncio.sleep(0.02)  # work that has its permit starts first
            self.operator.listing, before = await self._inspect(), self._last_change()
            for self._tried, action in enumerate(actions, start=1):
                self.operator.named, warnings = set(), self.interfaces.warnings
                self.interfaces.output.clear()
                await action(self.operator)
                self.operator.paster.keep(self.interfaces.output)
                self._has_changed = self._last_change() != before
                if self._has_changed:
                    listing, schedules = self.operator.listing, await list_schedules(self.cluster)
                    has_warned = self.interfaces.warnings > warnings
                    self._quiet_commands.acted(listing, schedules, self.operator.named, has_warned=has_warned)
                    is_paste = pastes or action is Operator.paste_as_printed
                    self.operator.paster.changed(() if is_paste else self.interfaces.output)
                    if not is_paste:
                        self.oracle.periods.changed()
                    break
        await self.do_wait(0)

    async def do_operator(self, *names):
        """Take an action. Given several, take each in turn until one changes something."""
        await self._operate(*map(ACTIONS.get, names))

    async def do_read_advice(self):
        await self._operate(Operator.read_advice)

    async def do_run_script(self):
        await self._operate(lambda operator: operator.paster.run_script(), pastes=True)

    async def do_paste_kept(self, times):
        """Paste every kept command so many times, in a random order. The work of each has time to finish."""
        lines = self.operator.paster.kept_commands() * times
        Random(f"{self.plan.seed} {len(lines)} pastes").shuffle(lines)
        for line in lines:
            await self._operate(lambda operator, line=line: operator.paster.paste_line(line), pastes=True)
            await self._wait_until(lambda: not self._running(), PERIOD_S // 4)

    def _last_change(self):
        query = "SELECT count(*), max(revision) FROM events WHERE actor IN ('operator', 'recovery')"
        return self.cluster.log, self.cluster.log.db.execute(query).fetchone()

    # Events.

    async def do_set_up(self, interface, settings):
        """Deploy, submit the job, and take the old backup.

        `script` is the behaviour of the launches of the job, and of the schedule's first `scripted` runs.
        """
        settings = {"script": [], "delay_s": FIRST_DUE_S} | settings
        script = settings.pop("script")
        self.application.scripts = {
            SCHEDULE: [script] * settings.pop("scripted", 1),
            DEPENDANT: [settings.pop("dependant_script", [])],
            f"job:{JOB}": [script],
        }
        self.began_s, delay_s = self.cluster.now_s(), settings.pop("delay_s")
        timetable = Timetable(settings.pop("period_s", PERIOD_S))
        if timetable.is_daily:
            timetable = timetable.moved_to(self.began_s + FIRST_DUE_S)
        if days := settings.pop("listed_days", 0):
            today = timetable.period_of(self.began_s + FIRST_DUE_S)
            timetable = timetable._replace(listed=range(today, today + days))
        has_predecessor = settings.pop("has_predecessor", False)
        has_tenant = settings.pop("has_tenant", False)
        project = Project(self.home, timetable, **settings)
        project.has_predecessor = has_predecessor
        self.oracle.required.within_s = settings.get("within_s") or self.oracle.required.within_s
        self.operator = Operator(self, project, uses_python=interface == "python")
        self.oracle.periods.max_runs = project.policies.get("max_runs")
        self.oracle.attempts = self.operator.project.attempts
        if has_tenant:
            await self.operator.deploy_tenant()
        await self.operator.set_up()
        self._quiet_commands = QuietCommands(
            self.oracle,
            self.cluster.now_s,
            keeps_history=not {"keep", "retention"} & project.policies.keys(),
            timeout_s=settings.get("timeout_s"),
        )
        await self.operator.submit(JOB, delay_s)
        await self.do_backup("old")

    async def do_replace_predecessor(self):
        await self._operate(Operator.replace_predecessor)

    async def do_add_dependant(self):
        await self._operate(Operator.add_dependant)

    async def do_add_once(self):
        await self._operate(Operator.add_once)

    async def do_declare(self, idempotent):
        await self._operate(partial(Operator.declare, idempotent=idempotent))

    async def do_submit_webhook(self):
        await self._operate(Operator.submit_webhook)

    async def do_upgrade(self):
        self.cluster.upgrade()
        await asyncio.sleep(SETTLE_S)

    async def do_outage(self, duration_s):
        self.oracle.clock_jumped()
        await self._restart_with_clock_moved(duration_s)

    async def do_start(self, worker):
        if worker not in self.hosts:
            pager.write_routing_key(self.home / worker / "secrets")
            self._add_worker(worker, 8)
        await asyncio.sleep(SETTLE_S)

    async def do_wait(self, duration_s):
        await asyncio.sleep(duration_s)
        self.cluster.pulse_in(0)
        await asyncio.sleep(SETTLE_S)

    async def do_kill(self, worker):
        if worker in self.hosts:
            self.hosts[worker].kill()

    async def do_shut_down(self, worker):
        if worker in self.hosts:
            self.hosts[worker].drain()

    async def do_cut_off(self, worker):
        self.cluster.cut_off.setdefault(worker, asyncio.Event())
        self.oracle.contact_lost(worker)

    async def do_report(self):
        """Deliver the late report: start or reconnect the worker or, if it is in contact, let its work finish.

        After a restore, it only waits until the owner accepts attestations and reruns.
        """
        if self.cluster.cut_off or "w1" not in self.hosts or self._restore_wait_s():
            await self._reconnect()
            await self.do_wait(self._restore_wait_s())
        else:
            await self._wait_until(lambda: not self._running(), PERIOD_S)
        await asyncio.sleep(SETTLE_S)

    async def _reconnect(self):
        while self.cluster.cut_off:
            self.cluster.cut_off.popitem()[1].set()
        await self.do_start("w1")
        await asyncio.sleep(1)

    async def _wait_until(self, condition, limit_s):
        for _ in range(limit_s // 2):
            if condition():
                return True
            await asyncio.sleep(2)
        return condition()

    async def do_backup(self, name):
        async with self.cluster.acting:
            rows = (await Listing.read(self.cluster)).in_state(*UNFINISHED)
            if self.cluster.is_monitored:
                self.oracle.required.inspect(await self.read_history())
            snapshots = self.oracle.snapshot(rows), self.resolved.snapshot(), self.oracle.required.snapshot()
            self._backups[name] = self.cluster.log.db.serialize(), *snapshots

    async def restore(self, name):
        """Replace the voters. Workers and their work carry on."""
        image, snapshot, resolved, required = self._backups.get(name) or self._backups["old"]
        self.pager.restored()
        self.cluster.restore(image)
        self.oracle.restored(snapshot)
        self.resolved.restored(resolved)
        self.oracle.required.restored(required, is_clock_wrong=self._is_clock_wrong)
        await self.cluster.start()
        self._workers_due_s = self.cluster.clock.mono_s() + self.timing.contact_s + 1
        await asyncio.sleep(1)

    def _restore_wait_s(self):
        """Return how much longer the owner of a restored cluster waits for workers to poll."""
        return max(self._workers_due_s - self.cluster.clock.mono_s(), 0)

    def is_waiting_for_workers(self):
        """Return whether the owner is so new that it may ask to try a command again."""
        return self.cluster.clock.mono_s() < self.cluster.started_s + self.timing.contact_s + 1

    # Clocks.

    def _true_s(self):
        return self.cluster.now_s() - WRONG_BY_S * self._is_clock_wrong

    async def do_wrong_clock(self):
        """Restart the voter with a clock that is two days ahead, which it takes for an outage."""
        if not self._is_clock_wrong:
            self.oracle.required.clock_went_wrong()
            self._is_clock_wrong = True
            self.oracle.clock_jumped()
            await self._restart_with_clock_moved(WRONG_BY_S)

    async def do_correct_clock(self):
        if self._is_clock_wrong:
            self._is_clock_wrong = False
            await self._restart_with_clock_moved(-WRONG_BY_S)
            await self._await_steady_clock()

    async def correct_clock(self):
        """During an action, make the clock wrong unless it is, and correct it. Work can launch meanwhile."""
        self.cluster.acting.release()
        await self.do_wrong_clock()
        await asyncio.sleep(2)
        await self.do_correct_clock()
        await self.cluster.acting.acquire()

    async def step_clock(self, by_s):
        self.oracle.clock_jumped()
        self.cluster.clock.step_ms += by_s * 1000
        await self._await_steady_clock()

    async def _restart_with_clock_moved(self, by_s):
        self.cluster.stop()
        self.cluster.clock.step_ms += by_s * 1000
        await self.cluster.start()

    async def _await_steady_clock(self):
        for duration_s in (0, self.timing.clock_steady_s):
            await self.do_wait(duration_s)

    async def is_clock_behind(self):
        status, owner = await self.cluster.get("/v1/workers")
        assert status == 200, owner
        if owner["clock"] == "clock_stepped" and not self._is_clock_wrong:
            await self._await_steady_clock()
            owner = (await self.cluster.get("/v1/workers"))[1]
        return owner["clock"] == "clock_behind"

    # The end.

    async def _finish(self):
        """Check that restraints hold until the next occurrence, and that without them all promised work launches."""
        oracle = self.oracle
        self.note("finish")
        if self.plan.bank:
            self.application.scripts.clear()  # the next occurrence must succeed
        if self._is_clock_wrong or await self.is_clock_behind():
            await self._operate(Operator.rewind_clock)
        await self._reconnect()
        for name, is_needed in (("unfreeze", oracle.intent.is_frozen), ("undrain", oracle.intent.drained is not None)):
            if is_needed:
                await self._operate(ACTIONS[name])
        if self.operator.project.first_task != TASK:
            await self._operate(Operator.cancel_stranded_reruns)
        if oracle.periods.max_runs:
            await self._finish_limited_schedule()
            return
        await self._run_next_occurrence()
        if oracle.owed:
            if (await self._inspect()).in_state("Active") and not self._running():
                await self.do_wait(self.timing.contact_s + 1)  # a killed worker's run is not yet Unknown
            await self._attest_all()
            if oracle.intent.call.task != TASK:
                await self._operate(Operator.edit)
            # A removed schedule cannot be resumed, and has no definition for a stranded run to follow.
            if not oracle.intent.is_defined and (oracle.intent.pause or self.operator.project.first_task != TASK):
                await self._operate(Operator.apply)
            if oracle.intent.pause:
                await self._operate(Operator.resume)
            await self._wait_until(lambda: not oracle.owed, POSTPONE_S + PERIOD_S)
        await self._wait_until(lambda: not self._running(), PERIOD_S)
        oracle.check_effects()
        oracle.periods.check()
        await self.do_wait(0)
        self._quiet_commands.check(await Listing.read(self.cluster))
        if self.cluster.is_monitored:
            await self._check_required_work()

    async def _finish_limited_schedule(self):
        """Let a schedule reach its `max_runs`, and count its effects. The other final checks assume that it has no end."""
        await self.do_wait((self.oracle.periods.max_runs + 1) * PERIOD_S)
        names = [each.args[0] for each in self.plan.actions if each.kind == "operator"]
        self.oracle.periods.may_exceed_limit = any(name.startswith(_EXCEEDS_LIMIT) for name in names)
        self.oracle.periods.check()

    async def _check_required_work(self):
        """Account for each due occurrence, wait for its page, and then close what is outstanding as it is printed."""
        required = self.oracle.required
        await self.do_wait(self._restore_wait_s())
        while self.is_waiting_for_workers():  # a new owner defers planning until they have reported
            await self.do_wait(5)
        await self.do_wait(1)  # and plans in the turn after that
        required.check_due(await self.read_history())
        await self.do_expect_pages()
        self.oracle.counts["pages"] += len(self.pager.pages)
        await self._operate(Operator.resolve_as_printed)
        required.check_due(await self.read_history())

    async def do_expect_pages(self):
        """Wait until everything that needs a page has had one, or no longer needs it."""
        required, status = self.oracle.required, (await self.cluster.get("/v1/status"))[1]
        required.inspect(history := await self.read_history())
        required.check_unknown(history, status["conditions"])
        unpaged, since_s = required.unpaged(history, self.pager), self.cluster.clock.mono_s()
        is_attested = any(history.row_of(each)["state"] == "Quiesced" for each in history.runs)
        limit_s = pager.PAGE_WITHIN_S + pager.REVIEW_S * is_attested
        while unpaged and self.cluster.clock.mono_s() < since_s + limit_s:
            await asyncio.sleep(10)
            required.inspect(history := await self.read_history())
            unpaged = sorted({*unpaged} & {*required.unpaged(history, self.pager)})
        self.oracle.require(not unpaged, f"invariant 29: required work has not paged: {unpaged[:3]}")

    async def _attest_all(self):
        """Attest, and retry once as a refusal advises: each new owner first waits for the workers to poll."""
        await self._operate(Operator.attest)
        if (await self.cluster.get("/v1/unknown"))[1]:
            await self.do_wait(self.timing.contact_s + 1)
            await self._operate(Operator.attest)

    async def _run_next_occurrence(self):
        oracle = self.oracle

        def has_run():
            names = (SCHEDULE, DEPENDANT) if oracle.expects_dependant() else (SCHEDULE,)
            return all(oracle.has_run(each, since_s) for each in names)

        await self._wait_until(lambda: not self._running(), PERIOD_S)
        await asyncio.sleep(SETTLE_S)
        await self._inspect()
        since_s = self.cluster.now_s()
        until_next_s = oracle.intent.until_next_s(since_s)
        if until_next_s > PERIOD_S:  # a daily schedule
            return
        if self.resolved.past_outcomes(f"{SCHEDULE} {timestamp(round(since_s + until_next_s))}"):
            return  # a wrong clock had made it look past, and a rewind plans no resolved occurrence
        await asyncio.sleep(until_next_s)
        is_deferred = self.is_waiting_for_workers()
        await asyncio.sleep(3)
        if oracle.expects_occurrences() and not await self._wait_until(has_run, PERIOD_S + 4):
            await self._inspect()
            oracle.require(
                has_run() or not oracle.expects_occurrences(),
                "rule 3: the schedule has stopped running as it is defined",
            )
        if not oracle.expects_occurrences() and (is_deferred or self.is_waiting_for_workers()):
            await self.do_wait(self.timing.contact_s + 1)  # until then, a new owner may defer even the skips
