"""Runs a payday plan through the CLI. Its operator reads no warning, and never uses `--force`."""

import asyncio
import json
import re
import shlex
from datetime import datetime, timedelta
from itertools import count

from tests.explore.simulate import announcements
from tests.explore.simulate.careless.command_line import MAX_PASTED, CommandLineScenario
from tests.explore.simulate.careless.plans import HOUR_S
from tests.explore.simulate.careless.project import account_of
from tests.explore.simulate.careless.worker import Worker
from tests.explore.simulate.dates.scenario import local_time_of
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.operations.timetable import timestamp
from tests.explore.simulate.paydays.bank import PAYROLL, PAYSLIPS, Bank, Item, Launch
from tests.explore.simulate.paydays.terms import Terms
from tests.support.item_commands import unmarked_command_of

LAST_HOLIDAY = "2030-12-25"
"""Keeps the calendar from being empty, or from running out."""
LISTED = 45
"""More paydays than can have moved into the past."""
_PRINTED_BACKFILL = re.compile(r"fencepost backfill demo/payroll\S* --from (\S+)")
_CAUTION = re.compile(r"may have run, wholly")


class PayrollWorker(Worker):
    duration_s = 70
    """Longer than the shortest catch-up window, which a run that queues must outlive."""

    def _launch(self, claim):
        shifted_to = datetime.fromisoformat(claim.shifted_to or claim.scheduled_for)
        launch = Launch(claim.target.argv[1], claim.binding.run_id, local_time_of(claim), shifted_to)
        self._bank.launched(launch)
        return launch


def _item_of(row):
    first, last = map(
        datetime.fromisoformat, (row["scheduled_for"], row.get("scheduled_until") or row["scheduled_for"])
    )
    # The run of an omitted period is a second away from its former time, if the calendar still has that.
    margin = timedelta(seconds=1 if first.second else 0)
    return Item(account_of(row["schedule"]), first - margin, last + margin)


class PaydayScenario(CommandLineScenario):
    worker_type = PayrollWorker

    def _create_oracle(self):
        return Bank(self._now, self.report)

    async def _set_up(self):
        await super()._set_up()
        self._terms, self._timeout, self._numbers = None, "5d", count(2)
        self._is_paused = False
        self._stored = None  # what the cluster's definition has of the file

    async def _act(self, kind, *args):
        if self._terms is not None or kind == "define":  # a shrunk plan may lack its first step
            await super()._act(kind, *args)

    async def _finish(self):
        if self._terms is not None:
            await asyncio.sleep(60)
            await self.do_resume(catches_up=False)
            self._worker.outcomes.clear()
            await self._pass_two_paydays()
            await self._command("runs", "--outstanding")
            rows = await self.cluster.list_runs(outstanding="true")
            self.oracle.check(list(map(_item_of, rows)))
            await self._pay_the_rest()
        for task in self._tasks:
            task.cancel()

    async def _pass_two_paydays(self):
        last = self.oracle.coming()[1]
        await asyncio.sleep((max(last.due, last.nominal) - self._now()).total_seconds() + 2.5 * HOUR_S)

    async def _pay_the_rest(self):
        """Paste the command of each outstanding payday that the cluster is sure of."""
        rows = await self.cluster.list_runs(outstanding="true")
        rows = [row for row in rows if not row["outstanding"]["may_have_run"] and _item_of(row).account == PAYROLL]
        rows = [row for row in rows if unmarked_command_of(row["outstanding"])][:MAX_PASTED]
        for row in rows:
            await self._command(*shlex.split(unmarked_command_of(row["outstanding"]))[1:])
        await asyncio.sleep(1)
        await self._let_jobs_finish()
        for row in rows:
            self.oracle.check_made_up(_item_of(row))
        self.oracle.check_settled(list(map(_item_of, await self.cluster.list_runs(outstanding="true"))))

    def _tables(self, terms, names, former_names):
        policy, minutes = self._shape["catch_up"]
        trigger = terms.keys() | {"catch_up": {"policy": policy, "window": f"{minutes}m"}}
        for account, name in names.items():
            table = {"namespace": NAMESPACE, "name": name} | trigger
            table["command"] = {"argv": ["work", account], "timeout": self._timeout}
            table |= {"required": True, "idempotent": False, "retry": {"attempts": 1}}
            table["retention"] = "1h" if self._shape["is_pruned"] else "900d"
            if self._shape["per"] is not None:
                table["once"] = {"id": account, "per": self._shape["per"]}
            if account in former_names:
                table["renamed_from"] = former_names[account]
            yield table
            trigger = {"after": name}

    async def _deploy(self, terms, names, *, former_names=()):
        calendar = f'[[calendar]]\nname = "bank"\ndates = {json.dumps([*sorted(terms.holidays), LAST_HOLIDAY])}\n'
        stored, is_retried = (terms, names[PAYROLL], self._timeout), self.cluster.loses_reply
        self.oracle.deploying()
        outcome = await self._apply(self._tables(terms, names, former_names), preamble=calendar)
        if outcome.succeeded and stored != self._stored:
            listed = await announcements.listed_times(self.cluster, NAMESPACE, names[PAYROLL], LISTED)
            overdue = self.oracle.deployed(terms, listed)
            if not is_retried:  # a retry no longer sees what the first try replaced
                self.oracle.check_warned(overdue, outcome.warnings)
            if not is_retried and self._stored and not terms.has_times_of(self._stored[0]):
                self.oracle.check_announced(announcements.read(outcome.value).runs)
        if outcome.succeeded:
            self._terms, self._names, self._stored = terms, names, stored
        self.oracle.answered()
        return outcome.succeeded

    def _name_of(self, account):
        return f"{NAMESPACE}/{self._names[account]}"

    async def _command(self, *words):
        """Tell the bank beforehand which dates a backfill or rerun asks for, and afterwards what was printed."""
        backfill = None
        if words[0] == "backfill":
            first, last = (datetime.fromisoformat(words[words.index(flag) + 1]) for flag in ("--from", "--to"))
            backfill = Item(account_of(words[1].partition("/")[2]), first, last)
            self.oracle.requested(*backfill)
        elif words[0] == "rerun":
            status, row = await self.cluster.get(f"/v1/runs/{words[1]}")
            if status == 200:
                self.oracle.requested(*_item_of(row))
        outcome = await super()._command(*words)
        if backfill is not None and any("predate" in each for each in outcome.warnings):
            self.oracle.warned_of_creation(backfill)
        text = "\n".join((*outcome.output, str(outcome.error)))
        for printed in _PRINTED_BACKFILL.finditer(text):
            # A caution precedes its command: on the same line or the one before, or before the rows of its evidence.
            preceding = "\n".join(re.split(r"\n(?!- )", text[: printed.start()])[-2:])
            self.oracle.check_offered(datetime.fromisoformat(printed[1]), has_caution=bool(_CAUTION.search(preceding)))
        return outcome

    async def do_define(self, times, shape):
        self._shape = shape
        policy, minutes = shape["catch_up"]
        self.oracle.per, self.oracle.has_payslips = shape["per"], shape["has_payslips"]
        self.oracle.is_pruned = shape["is_pruned"]
        self.oracle.catch_up = {"policy": policy, "window": timedelta(minutes=minutes)}
        names = {each: each for each in (PAYROLL, *[PAYSLIPS] * shape["has_payslips"])}
        assert await self._deploy(Terms(**times), names)

    async def do_edit(self, edit):
        self._timeout = edit.get("timeout", self._timeout)
        await self._deploy(self._terms.edited(edit), self._names)

    async def do_rename(self, account, is_declared):
        """Rename with `renamed_from`, or by pruning the old name."""
        account = account if account in self._names else PAYROLL
        names = self._names | {account: f"{account}-{next(self._numbers)}"}
        await self._deploy(self._terms, names, former_names={account: self._names[account]} if is_declared else {})

    async def do_prune_by_mistake(self):
        """Apply a file without the payroll, and then the right one."""
        if (await self._apply([])).succeeded:
            self.oracle.removed()
            self._stored = None
            await asyncio.sleep(10)
            assert await self._deploy(self._terms, self._names)

    async def do_pause(self, hours=None):
        """Pause until `resume`, or for some hours. A timed pause ends between two bursts, and at no payday's time."""
        until = None if hours is None else timestamp((self.cluster.now_s() // HOUR_S + hours) * HOUR_S - 900)
        self.oracle.paused(until and datetime.fromisoformat(until))
        self._is_paused = True
        if until is not None:
            self.cluster.pulse_in((datetime.fromisoformat(until) - self._now()).total_seconds() + 1)
        flags = [] if until is None else ["--until", until]
        assert (await self._command("disable", self._name_of(PAYROLL), *flags)).succeeded

    async def do_resume(self, catches_up):
        if self._is_paused:
            self.oracle.resuming(catches_up=catches_up)
            self._is_paused = False
            assert (await self._command("enable", self._name_of(PAYROLL), *["--catch-up"] * catches_up)).succeeded

    async def _let_jobs_finish(self):
        while await self.cluster.list_runs(state="Active"):  # noqa: ASYNC110 - polls the cluster from outside
            await asyncio.sleep(self._worker.duration_s + 5)

    async def _sleep_to_hour(self, hours, since_s):
        """Sleep until shortly before the burst that is so many hours after the one at `since_s`."""
        await asyncio.sleep((since_s // HOUR_S + hours) * HOUR_S - 600 - self.cluster.now_s())

    async def do_outage(self, hours):
        since_s = self.cluster.now_s()
        await self._let_jobs_finish()
        self.oracle.going_down()
        self.cluster.stop()
        await self._sleep_to_hour(hours, since_s)
        self.oracle.coming_up()
        await self.cluster.start()

    async def do_lose_history(self, hours, edit):
        """Restore a backup as the manual does: frozen, until the current file is applied. The backup lacks `edit`."""
        since_s = self.cluster.now_s()
        await self._let_jobs_finish()
        image, backup = self.cluster.log.db.serialize(), self.oracle.back_up()
        stored = self._stored
        if edit is not None:
            await self.do_edit(edit)
        await self._sleep_to_hour(hours, since_s)
        await self._let_jobs_finish()
        self.oracle.restored(backup)
        self._stored = stored
        await self._restore(image, freeze=True)
        await self._deploy(self._terms, self._names)
        assert (await self._command("unfreeze")).succeeded

    async def do_backfill(self, hours_back, hours_ahead):
        first, last = (timestamp(self.cluster.now_s() + hours * HOUR_S) for hours in (-hours_back, hours_ahead))
        await self._command("backfill", self._name_of(PAYROLL), "--from", first, "--to", last, "--include-skipped")

    async def do_read_advice(self):
        await self._command("runs", "--outstanding")
        await self._command("why", self._name_of(PAYROLL), *self._last_hours(10 * 24))

    async def do_resolve(self, number):
        rows = await self.cluster.list_runs(outstanding="true")
        if not rows:
            return
        row = rows[number % len(rows)]
        line = row["outstanding"]["resolve_command"]
        if line and (await self._command(*shlex.split(line.replace("TEXT", "checked"))[1:])).succeeded:
            self.oracle.resolved(_item_of(row))

    def do_fail_next(self, account):
        self._worker.outcomes[account] = "failed"
