"""Runs a careless plan through the CLI. Its operator reads no warning, and forces only a payment that has failed."""

import asyncio
import re
import shlex
from dataclasses import replace
from datetime import datetime, timedelta
from itertools import count

from tests.explore.simulate import announcements
from tests.explore.simulate.careless.bank import Bank, Item, Terms
from tests.explore.simulate.careless.command_line import CommandLineScenario
from tests.explore.simulate.careless.named_periods import NamedPeriods
from tests.explore.simulate.careless.plans import HOUR_S, PERIOD_HOURS, STEP_S
from tests.explore.simulate.careless.project import Release, account_of
from tests.explore.simulate.careless.remedies import Remedy
from tests.explore.simulate.careless.timetable import Timetable
from tests.explore.simulate.careless.worker import SLOW_S
from tests.explore.simulate.operations.scenario import NAMESPACE

_TIMES = {"rhythm", "day", "hour", "zone"}
_CAUSED_BY_EDITS = {"retimed", "earlier_definition", "period_omitted"}
MAX_ATTESTATION_DAYS = 30
"""After a restore, an attestation waits until every worker could have polled, which takes days here."""


def _item_of(row):
    first = row["scheduled_for"] or row["triggered_at"]
    times = map(datetime.fromisoformat, (first, row.get("scheduled_until") or first))
    return Item(account_of(row["schedule"]), row["run_id"], *times, is_manual=not row["scheduled_for"])


class CarelessScenario(NamedPeriods, CommandLineScenario):
    def _create_oracle(self):
        return Bank(self._now, self.report)

    async def _set_up(self):
        await super()._set_up()
        self._is_paused = self._was_paused = self._has_deleted = False
        self._releases, self._numbers = [], count(2)

    async def _act(self, kind, *args):
        has_adopted = any(each.terms.per is not None for each in self._releases)
        is_ready = has_adopted or (self._releases and kind == "adopt")
        if is_ready or kind == "define":  # a shrunk plan may lack its first steps
            await super()._act(kind, *args)

    async def _finish(self):
        if self._releases:
            await self._calm_down()
            rows = await self.cluster.list_runs(outstanding="true")
            self.oracle.check(list(map(_item_of, rows)))
            edited = (row for row in rows if row["reason"] in _CAUSED_BY_EDITS and not self._predates_dependant(row))
            self.oracle.check_omitted(map(_item_of, edited))
        for task in self._tasks:
            task.cancel()

    def _predates_dependant(self, row):
        """A dependant that takes the place of a deleted one does not follow the runs for earlier times."""
        item = _item_of(row)
        is_dependant = item.account != next(iter(self._releases[-1].names))
        return is_dependant and row["reason"] == "earlier_definition" and self.oracle.is_before_return(item)

    async def _calm_down(self):
        """End every fault, and wait until each omitted time has passed and a period has been undisturbed."""
        await asyncio.sleep(60)
        if self._releases[-1].terms.max_runs is not None:
            await self._deploy(replace(self._releases[-1], terms=self._releases[-1].terms._replace(max_runs=None)))
        await self.do_resume(catches_up=False)
        self._worker.outcomes.clear()
        await self._worker.set_occupied(is_occupied=False)
        await asyncio.sleep(SLOW_S + 60)
        for _ in range(MAX_ATTESTATION_DAYS):
            await self.do_attest()
            if not (await self.cluster.get("/v1/unknown"))[1]:
                break
            await asyncio.sleep(24 * HOUR_S)
        disturbed_until = max([self._now(), *self._named_ahead])
        resumes = max(next(each.terms.timetable.after(disturbed_until)) for each in self._releases)
        period_s = PERIOD_HOURS[self._releases[-1].terms.unit] * HOUR_S
        await asyncio.sleep((resumes - self._now()).total_seconds() + 1.2 * period_s + 72 * HOUR_S + 600)

    async def _deploy(self, release, *, prunes=True, is_immediate=False):
        if release.is_plain:
            (release, _, is_immediate), outcome = await self._apply_as_advised(release, is_immediate=is_immediate)
        else:
            outcome = await self._apply(release.tables(), prunes=prunes, is_immediate=is_immediate)
        if outcome.succeeded:
            is_same_work = all(
                (each.names, each.version) == (release.names, release.version) for each in self._releases[-1:]
            )
            self._releases.append(release)
            self._has_deleted = False
            self.oracle.deployed(release.terms, release.names, is_same_work=is_same_work)
            announcement = announcements.read(outcome.value)
            self.oracle.announced(announcement.runs, announcement.skipped)
            if is_immediate:
                self.oracle.immediately(announcement.repeats, announcement.gaps)
            if self._was_paused and not self._is_paused:  # a schedule that was pruned in a pause returns paused
                await self.do_resume(catches_up=False)
        return outcome.succeeded

    async def _apply_as_advised(self, release, *, is_immediate):
        """Apply without `--prune`, and follow each refusal's advice. Return the last `Remedy`, and its outcome."""
        # Nothing links a new name to a deleted schedule, or to a paused one with other arguments, so no refusal would
        # ask whether it was renamed.
        if self._has_deleted or (self._is_paused and release.version != self._releases[-1].version):
            release = replace(release, former_names=self._former_names(release))
        remedy = first = Remedy(release, is_immediate=is_immediate)
        while not (outcome := await self._apply_remedy(remedy)).succeeded:
            advised = remedy.advised_by(str(outcome.error), self._former_names(release))
            if advised == remedy:
                self.report(f"a refusal names no fix that is left to try: {outcome.error}")
                return remedy, outcome
            remedy = advised
            self.oracle.counts["remedies"] += 1
        if remedy != first and not (again := await self._apply_remedy(Remedy(remedy.release))).succeeded:
            self.report(f"a deployment is refused again after its remedy: {again.error}")
        return remedy, outcome

    async def _apply_remedy(self, remedy):
        return await self._apply(remedy.release.tables(), prunes=remedy.prunes, is_immediate=remedy.is_immediate)

    def _former_names(self, release):
        """Return the deployed name of each account that a release renames."""
        deployed = self._releases[-1].names if self._releases else {}
        return {account: name for account, name in deployed.items() if name != release.names[account]}

    async def _command(self, *words):
        if words[0] in {"backfill", "rerun", "trigger", "enable"}:  # these ask for runs that no apply has printed
            self.oracle.next_runs.withdraw()
        return await super()._command(*words)

    def _name_of(self, account):
        names = self._releases[-1].names
        return f"{NAMESPACE}/{names.get(account, names['payment'])}"

    async def do_define(self, times, per, shape):
        self._first_per = per
        release = Release.first(shape, Terms(Timetable(**times), None if shape["adopts_later"] else per))
        if release.is_plain:
            self.source_options = ()
        self.oracle.guarded, self.oracle.required = release.guarded, release.required
        self.oracle.is_plain = release.is_plain
        assert await self._deploy(release)

    async def do_adopt(self, times):
        await self.do_edit(times | {"per": self._first_per})

    async def do_edit(self, edit):
        release = self._releases[-1]
        start = None
        if "start_in_hours" in edit:
            start = self._now().replace(microsecond=0) + timedelta(hours=edit["start_in_hours"])
        timetable = replace(release.terms.timetable, start=start, **{key: edit[key] for key in _TIMES & edit.keys()})
        settings = {key: edit[key] for key in {"version", "timeout"} & edit.keys()}
        pers = [each.terms.per for each in self._releases if each.terms.per is not None]
        per = None if "removes_once" in edit else edit.get("per") or pers[-1]
        max_runs = max(self.oracle.most_runs() + edit["further_runs"], 1) if "further_runs" in edit else None
        # Without `once`, only a declared rename links the runs of two names, and the guarantee needs that link.
        may_rename = per is not None and release.terms.per is not None
        terms = Terms(timetable, per, max_runs)
        release = replace(release, terms=terms, former_names={}, **settings)
        account, how = edit.get("rename", (None, None))
        if account in release.names and may_rename:
            release = release.renamed(account, f"{account}-{next(self._numbers)}", is_declared=how == "declared")
        await self._deploy(release, prunes=how != "forgotten", is_immediate=edit.get("is_immediate", False))

    async def do_roll_back(self):
        # The guarantee does not cover a file from before the adoption of `once`.
        earlier = [each for each in self._releases[:-1] if each.terms.per is not None]
        if self._releases[-1].terms.per is None:
            earlier = [each for each in earlier if each.names == self._releases[-1].names]
        await self._deploy((earlier or self._releases)[-1])

    async def do_prune(self):
        rows = await self.cluster.list_runs()
        if (await self._apply([])).succeeded:
            for account in self._releases[-1].names:
                self._deleted(account, rows)

    async def do_delete(self, account):
        """Delete a schedule, after those that follow it."""
        for each in reversed(self._releases[-1].names):
            rows = await self.cluster.list_runs()
            if (await self._command("delete", self._name_of(each))).succeeded:
                self._deleted(each, rows)
            if self._name_of(each) == self._name_of(account):
                return

    def _deleted(self, account, rows):
        """Tell the bank of a deletion, given the runs from before it."""
        self._has_deleted = True
        self.oracle.deleted(account, self._waiting(account, rows))

    def _waiting(self, account, rows):
        """Return the occurrences of an account that wait for a worker or an upstream run."""
        chain = list(self._releases[-1].names)
        upstream = chain[: chain.index(account)]
        waiting = []
        for row in rows:
            item = _item_of(row)
            is_own = item.account == account and row["state"] == "Pending"
            is_awaited = item.account in upstream and row["state"] in {"Pending", "Active", "Unknown"}
            if (is_own or is_awaited) and not item.is_manual:
                waiting.append(item._replace(account=account))
        return waiting

    async def do_pause(self, account):
        chain = list(self._releases[-1].names)
        account = account if account in chain else "payment"
        rows = await self.cluster.list_runs()
        if (await self._command("disable", self._name_of(account))).succeeded:
            self._is_paused = self._was_paused = True
            stopped = chain[chain.index(account) :]
            # Its own waiting runs continue, but it no longer follows an upstream run.
            awaited = self._waiting(account, [row for row in rows if account_of(row["schedule"]) != account])
            self.oracle.paused(stopped, [item._replace(account=each) for item in awaited for each in stopped])

    async def do_resume(self, catches_up):
        if self._was_paused:
            first, *dependants = self._releases[-1].names
            for account in reversed(dependants):
                await self._command("enable", self._name_of(account))
            outcome = await self._command("enable", self._name_of(first), *["--catch-up"] * catches_up)
            if catches_up and not outcome.succeeded:  # it would repeat a manual run
                await self._command("enable", self._name_of(first))
            self._is_paused = False
            self.oracle.resumed()

    async def do_lose_history(self, hours):
        """Restore a backup after some hours without a command. The guarantee does not cover a lost edit or trigger."""
        pending = map(_item_of, await self.cluster.list_runs(state="Pending"))
        barred = {each.run_id for each in pending if self.oracle.is_barred(each)}
        image = self.cluster.log.db.serialize()
        await asyncio.sleep(hours * HOUR_S - 1_200)
        await self._restore(image)
        self.oracle.counts["restored runs that waited behind a launch"] += len(barred)
        # An Unknown run holds its period, so its rerun would pass the permit.
        if unknown := barred.intersection(row["run_id"] for row in await self.cluster.list_runs(state="Unknown")):
            self.report(f"a restore made a run Unknown, although another had taken its period: {unknown}")

    async def do_trigger(self, account, is_test):
        triggered_s, options = self.cluster.now_s(), ["--param", "dry_run=true"] * is_test
        outcome = await self._command("trigger", self._name_of(account), *options)
        if named := re.search(r"add (--period \S+?)[.;]", str(outcome.error)):
            outcome = await self._command("trigger", self._name_of(account), *options, *named[1].split())
        if outcome.succeeded:
            self.oracle.triggers[outcome.value["run_id"]] = triggered_s
        if outcome.succeeded and is_test:
            self.oracle.tests.add(outcome.value["run_id"])

    async def do_make_up(self):
        """Force a payment if every launch of the current period has failed."""
        failed = {row["run_id"] for row in await self.cluster.list_runs(state="Failed")} - self.oracle.tests
        launched = {each.run_id for each in self.oracle.current_launches("payment")}
        if not launched or not launched <= failed:
            return
        triggered_s = self.cluster.now_s()
        await self._worker.set_occupied(is_occupied=True)  # until the bank knows that the run is forced
        outcome = await self._command("trigger", self._name_of("payment"), "--force", "--because", "it failed")
        if outcome.succeeded:
            self.oracle.triggers[outcome.value["run_id"]] = triggered_s
            self.oracle.forced.add(outcome.value["run_id"])
        await self._worker.set_occupied(is_occupied=False)
        await asyncio.sleep(STEP_S / 2)
        if any(each.has_succeeded for each in self.oracle.current_launches("payment")):
            self.oracle.made_up |= launched
            self.oracle.counts["failures made up for"] += 1

    async def do_correct(self, version):
        """Deploy other arguments, and rerun this period's failed payment with them. The period must then need nobody."""
        failed = {row["run_id"] for row in await self.cluster.list_runs(state="Failed")} - self.oracle.tests
        launched = {each.run_id for each in self.oracle.current_launches("payment")}
        if len(launched) != 1 or not launched <= failed or len(self._releases) > 1:
            return  # after an earlier edit, the occurrence may be other work
        await self.do_edit({"version": version})
        await self._command("rerun", *launched, "--current")
        await asyncio.sleep(STEP_S / 2)
        self.oracle.check_corrected(list(map(_item_of, await self.cluster.list_runs(outstanding="true"))))

    async def do_backfill(self, account, hours, includes_skipped):
        options = ["--include-skipped"] * includes_skipped
        await self._command("backfill", self._name_of(account), *self._last_hours(hours), *options)

    async def do_paste(self):
        if self._releases[-1].is_plain:  # without `once`, nothing keeps a manual run from repeating a period
            self._advice = {line: None for line in self._advice if not line.startswith("trigger")}
        await super().do_paste()

    async def do_read_advice(self):
        await self._command("runs", "--outstanding")
        hours = 2 * PERIOD_HOURS[self._releases[-1].terms.unit]
        await self._command("why", self._name_of("payment"), *self._last_hours(hours))

    async def do_resolve(self, number, is_done):
        rows = await self.cluster.list_runs(outstanding="true")
        if rows and (line := (row := rows[number % len(rows)])["outstanding"]["resolve_command"]):
            line = re.sub("--done|--not-needed", "--done" if is_done else "--not-needed", line)
            if (await self._command(*shlex.split(line.replace("TEXT", "checked"))[1:])).succeeded:
                self.oracle.closed(_item_of(row), is_done=is_done)

    async def do_cancel(self, number):
        """Cancel a run that has never launched."""
        pending = map(_item_of, await self.cluster.list_runs(state="Pending"))
        items = [each for each in pending if not self.oracle.has_launched(each.run_id)]
        if not items:
            return
        item = items[number % len(items)]
        if (await self._command("cancel", item.run_id)).succeeded and not item.is_manual:
            self.oracle.closed(item)

    def do_end_next(self, account, outcome):
        self._worker.outcomes[account] = outcome

    async def do_occupy_worker(self, hours):
        async def free_later():
            await asyncio.sleep(hours * HOUR_S - 600)  # before any burst of that hour
            await self._worker.set_occupied(is_occupied=False)

        await self._worker.set_occupied(is_occupied=True)
        self._tasks.append(self.cluster.spawn(free_later()))
