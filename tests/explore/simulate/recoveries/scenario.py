"""Runs a recovery plan on real workers. Sessions run in the background, so later actions strike between questions."""

import asyncio
from contextvars import copy_context
from dataclasses import replace
from datetime import date, timedelta
from itertools import count
from random import Random

from fencepost.errors import Exit
from tests.explore.simulate.jobs.deployment import TIMING, Deployment
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import START_S, timestamp
from tests.explore.simulate.recoveries.bank import Bank, Work
from tests.explore.simulate.recoveries.payer import EVERYONE, TASK, Host, Payer
from tests.explore.simulate.recoveries.person import Person
from tests.explore.simulate.recoveries.plans import DAY_S, DUE_S, WORKERS
from tests.explore.simulate.recoveries.terminal import Network, Terminal
from tests.support.deployments import toml_file

SLOTS = 8
SETTLE_S = 80
"""Longer than any launch, and than the silence after which a worker's runs are Unknown."""
SUMMARY_S = 1
MAX_FINAL_SESSIONS = 10
THOROUGH = {"think_s": 0, "postpones": 0, "quits": 0, "trusts_errors": False}
_UNFINISHED = {"Pending", "Active", "Unknown", "Cancelling"}


def _days(first, last):
    start, end = date.fromisoformat(first[:10]), date.fromisoformat(last[:10])
    return [(start + timedelta(days)).isoformat() for days in range((end - start).days + 1)]


class RecoveryScenario(Deployment):
    timing, cluster_type = replace(TIMING, pulse_s=10, poll_s=15, contact_s=30), Network
    watches_idle_slots = False

    def _create_oracle(self):
        return Bank(self.report)

    async def _set_up(self):
        self.application = Payer(self.oracle, self.cluster.now_s, self.note)
        self._terminal = Terminal(self.cluster, copy_context(), self.note)
        self._sessions, self._numbers, self._chain = [], count(1), None
        for _ in range(WORKERS):
            self._add_host()

    def _add_host(self):
        name = f"w{len(self.hosts) + 1}"
        self.hosts[name] = Host(self, name, SLOTS)

    async def _act(self, kind, *args):
        if kind == "night":  # a session may wait for a launch, which an action holds up
            await asyncio.gather(*self._sessions)
        if self._chain or kind == "define":  # a shrunk plan may lack its first step
            await super()._act(kind, *args)

    async def _finish(self):
        """End every fault, and answer until nothing remains."""
        if not self._chain:
            return
        await asyncio.gather(*self._sessions)
        await self._act("reconnect")
        self.cluster.loses_reply = False
        self.application.scripts.clear()
        for _ in range(MAX_FINAL_SESSIONS):
            await asyncio.sleep(SETTLE_S)
            await self._act("finish_by_hand")
            ending = await self._recover(None, THOROUGH)
            if self.violations:
                return
            if ending.code is Exit.DONE and not await self._list_recent():
                self.oracle.check_all_done()
                return
        self.report("work remains, although every question was answered")

    def _due_days(self):
        elapsed_s = self.cluster.now_s() - START_S - DUE_S
        return [timestamp(START_S + day * DAY_S)[:10] for day in range(int(elapsed_s // DAY_S) + 1)]

    def _count_days(self):
        for day in self._due_days():
            self.oracle.fell_due(day)

    def _works_of(self, name, run_id, first, last):
        """Return the work of a run or a skipped range, from the names and times that the product shows."""
        name = name.rpartition("/")[2].rpartition(":")[2]
        if name not in self.oracle.chain:
            return [Work(name)]
        if first is None:  # the reply to its trigger may still be on its way
            return [self.oracle.manual.get(run_id, self._last_triggered)]
        return [Work(name, day) for day in _days(first, last)]

    def _work_of_run(self, row):
        (work,) = self._works_of(row["schedule"], row["run_id"], row["scheduled_for"], row["scheduled_for"])
        return work

    async def _list_runs(self):
        return [row for row in await self.cluster.list_runs() if row["run_id"]]

    async def _list_unfinished(self):
        """Return the work that has an unfinished run. A job that has only just been submitted has none yet."""
        await self.cluster.is_up.wait()
        runs = {self._work_of_run(row) for row in await self._list_runs() if row["state"] in _UNFINISHED}
        _, jobs = await self.cluster.get("/v1/jobs")
        return runs | {Work(job["id"]) for job in jobs if job["run_id"] is None and job["state"] != "Cancelled"}

    async def _recover(self, scope, habits):
        def works_of(subject):
            return self._works_of(subject.schedule, subject.run_id, subject.first, subject.last)

        def is_in_scope(work):
            if not scope:
                return True
            if work.schedule == scope:
                return bank.is_evident(work)
            return not bank.has_launched(work) and not person.declared_done.isdisjoint(bank.upstreams_of(work)[-1:])

        bank, random = self.oracle, Random(f"{self.plan.seed} {self.cluster.now_s():.0f}")
        person = Person(bank, self.hosts, works_of, habits, random, self._terminal.sleep, self.note)
        ending = await self._terminal.recover(None if scope is None else f"{NAMESPACE}/{scope}".rstrip("/"), person)
        bank.counts[f"sessions that exit with {ending.code.name if ending else 'an error'}"] += 1
        bank.check_order(person.asked)
        self._count_days()
        if ending is not None:
            bank.check_listed(await self._list_remaining(ending), is_in_scope)
        return ending

    async def _list_recent(self):
        """The summary reads several lists, and a run may finish between two of them, or just after the last."""
        return await self._list_unfinished() | self.oracle.ran_since(self.cluster.now_s() - SUMMARY_S)

    async def _list_remaining(self, ending):
        listed = await self._list_recent()
        listed.update(self._work_of_run(row) for row in await self._list_runs() if row["run_id"] in ending.run_ids)
        for skip in ending.ranges:
            listed.update(self._works_of(skip.schedule, None, skip.scheduled_for, skip.scheduled_until))
        return listed

    async def do_define(self, chain, settings):
        self._chain = chain
        hour, minute = timestamp(START_S + DUE_S)[11:16].split(":")
        trigger, tables = {"cron": f"{minute} {hour} * * *"}, []
        for name, options in chain.items():
            table = {"namespace": NAMESPACE, "name": name, **trigger}
            if options["once"] or not options["required"]:  # the others rely on the default
                table["required"] = options["required"]
            table |= {"call": {"task": TASK, "args": {"name": name}}, "params": {"customer": {"default": EVERYONE}}}
            table |= {"retry": {"attempts": settings["attempts"]}}
            table |= {
                key: settings[key] for key in ("idempotent", "on_unknown", "overlap") if settings[key] is not None
            }
            if options["once"]:
                table["once"] = {"id": name, "per": "day"}
            tables.append(table)
            trigger = {"after": name}
            self.oracle.defined(name, is_required=options["required"])
        path = self.home / "schedules.toml"
        path.write_text(toml_file(tables))
        outcome = await self._terminal.command("apply -f", path)
        assert outcome.succeeded, outcome

    def do_script(self, name, script):
        self.application.scripts.setdefault(name, []).append(script)

    async def do_submit(self, job_id, script, is_required):
        self.do_script(job_id, script)
        body = {"namespace": NAMESPACE, "id": job_id, "call": {"task": TASK, "args": {"name": job_id}}}
        opt_out = {} if is_required else {"required": False}
        await self._require("jobs", body | {"retry": {"attempts": 2}} | opt_out)
        self.oracle.submitted(Work(job_id), is_required=is_required)

    async def do_cancel(self, number, is_wanted, kills_worker):
        """Cancel a running launch. If its worker dies at once, the cancellation is not confirmed."""
        running = [each for each in self.oracle.launches() if each.end is None]
        running = [each for each in running if each.work not in self.oracle.manual.values()]
        if not running:
            return
        launch = running[number % len(running)]
        if kills_worker:
            self.hosts[launch.host].kill()
        reason = "a mistake" if is_wanted else "fraud"
        if (await self._terminal.command("cancel", launch.run_id, "--because", reason)).succeeded:
            self.oracle.cancelled(launch.work, is_wanted=is_wanted)

    def _pick_host(self, number):
        """Prefer one with running work."""
        busy = sorted({each.host for each in self.oracle.launches() if each.end is None})
        names = busy or [name for name, host in self.hosts.items() if not host.is_gone]
        return names[number % len(names)]

    def do_kill(self, number):
        self.hosts[self._pick_host(number)].kill()

    def do_lose_host(self, number):
        self.hosts[self._pick_host(number)].lose()
        self._add_host()

    def do_cut_off(self, number):
        self.cluster.cut_off.setdefault(self._pick_host(number), asyncio.Event())

    def do_reconnect(self):
        while self.cluster.cut_off:
            self.cluster.cut_off.popitem()[1].set()

    def do_lose_reply(self):
        self.cluster.loses_reply = True

    async def do_night(self, until_s):
        """Stop the cluster, because its idle turns would dominate the cost of a plan."""
        self._count_days()
        passed = len(self._due_days())
        self.cluster.stop()
        await asyncio.sleep(until_s - self.cluster.clock.mono_s())
        self.oracle.night_fell(missed_days=self._due_days()[passed:])
        await self.cluster.start()

    def do_recover(self, scope, habits):
        """Start a session for a schedule, for the namespace if `scope` is empty, or for all work if it is None."""
        self._sessions.append(self.cluster.spawn(self._recover(scope, habits)))

    async def do_trigger(self, name, script, is_for_another_customer):
        """A colleague makes up for today's work, if none of it is done or under way, or pays another customer."""
        if is_for_another_customer and not self._chain[name]["once"]:  # it would take the day, until a forced run
            customer = f"customer{next(self._numbers)}"
            work, options = Work(f"{name} for {customer}"), ("--param", f"customer={customer}")
        else:
            work, options = Work(name, self._due_days()[-1]), ()
            is_under_way = not (await self._list_unfinished()).isdisjoint((work, *self.oracle.upstreams_of(work)))
            if is_under_way or not self.oracle.is_untouched(work) or not self.oracle.is_wanted(work):
                return
        self._last_triggered = work
        await self._terminal.command("trigger", f"{NAMESPACE}/{name}", *options)
        for row in await self._list_runs():  # a trigger that fails may still leave a Skipped run
            if row["schedule"] == name and not row["scheduled_for"] and row["run_id"] not in self.oracle.manual:
                self.oracle.counts["manual runs"] += 1
                self.oracle.manual[row["run_id"]] = work
                self.application.script_of[row["run_id"]] = list(script)

    async def do_catch_up(self):
        """A colleague types the backfill and rerun of today's chain, and overlooks the manual runs that succeeded.

        The colleague does check the bank for other payments, of which the cluster cannot know.
        """
        bank, day, runs = self.oracle, self._due_days()[-1], await self._list_runs()
        works = [Work(name, day) for name in bank.chain]
        paid_manually = {bank.manual.get(row["run_id"]) for row in runs if row["state"] == "Succeeded"}
        is_checked = all(bank.is_wanted(work) and (bank.is_untouched(work) or work in paid_manually) for work in works)
        if not is_checked or not (await self._list_unfinished()).isdisjoint(works):
            return
        bank.counts["typed commands after a manual run"] += not paid_manually.isdisjoint(works)
        for row in runs:
            if row["scheduled_for"] and row["state"] == "Failed" and self._work_of_run(row) == works[0]:
                await self._terminal.command("rerun", row["run_id"])
        await self._terminal.command(f"backfill {NAMESPACE}/{bank.chain[0]} --from {day} --to {day} --include-skipped")

    async def do_finish_by_hand(self):
        """Pay the rest of each partly done batch, or withdraw it, and resolve its runs as `recover` advises."""
        unfinished, bank = await self._list_unfinished(), self.oracle
        runs = [(self._work_of_run(row), row) for row in await self._list_runs()]
        runs = [(work, row) for work, row in runs if not (bank.is_done(work) or bank.is_untouched(work))]
        for work, row in runs:
            if work in unfinished or row.get("resolution"):
                continue
            if bank.is_wanted(work):
                bank.counts["batches finished by hand"] += 1
                for part in bank.unpaid_parts(work):
                    bank.pay(work, part)
            outcome = "--done" if bank.is_done(work) else "--not-needed"
            await self._terminal.command("resolve", row["run_id"], outcome, "--because", "by hand")
            if bank.is_done(work):
                bank.answered_done(work)
