"""The careless operator's use of `trigger --period` and `resolve --period`."""

import asyncio
from datetime import date, timedelta
from zoneinfo import ZoneInfo

from tests.explore.simulate.careless.plans import STEP_S
from tests.explore.simulate.careless.timetable import period_of


def _argument(per, day):
    return (
        day.strftime("%Y-%m") if per == "month" else (day - timedelta(days=day.weekday() * (per == "week"))).isoformat()
    )


class NamedPeriods:
    """A part of `CarelessScenario`. Each action names the period of the next occurrence, or one of an earlier day."""

    _named_ahead = ()  # the coming occurrences that were named

    def _named_day(self, days_ago):
        """Return the `per` and a date of the period to name; None without `once`."""
        terms = self._releases[-1].terms
        if terms.per is None:
            return None
        if days_ago is None:
            coming = next(terms.timetable.after(self._now()))
            self._named_ahead += (coming,)
            self.oracle.printed.add(coming)
            return terms.per, coming.date()
        return terms.per, self._now().astimezone(ZoneInfo(terms.timetable.zone)).date() - timedelta(days=days_ago)

    async def do_trigger_period(self, account, days_ago):
        """Return the run's ID, unless it is refused."""
        if (named := self._named_day(days_ago)) is None:
            return None
        triggered_s = self.cluster.now_s()
        outcome = await self._command("trigger", self._name_of(account), "--period", _argument(*named))
        if outcome.value and outcome.value.get("run_id"):  # a skipped run has its period too, and can be resolved
            self.oracle.named(outcome.value["run_id"], *named)
        if not outcome.succeeded:
            return None
        self.oracle.triggers[outcome.value["run_id"]] = triggered_s
        return outcome.value["run_id"]

    async def do_resolve_period(self, account, days_ago, is_done):
        if (named := self._named_day(days_ago)) is not None:
            await self._resolve_period(account, *named, is_done=is_done)

    async def _resolve_period(self, account, per, day, *, is_done):
        names = self._releases[-1].names
        options = ("--period", _argument(per, day), "--done" if is_done else "--not-needed", "--because", "transfer")
        outcome = await self._command("resolve", self._name_of(account), *options)
        if outcome.succeeded:
            days = (date.fromordinal(day.toordinal() + offset) for offset in range(-31, 32))
            within = {each for each in days if period_of(per, each) == period_of(per, day)}
            self.oracle.resolved_period(account if account in names else "payment", per, within, is_done=is_done)
        return outcome.succeeded

    async def do_lose_early_payment(self):
        """Pay the next period after a backup, restore that backup, and record the payment as the runbook says."""
        if (named := self._named_day(None)) is None or any(await self._unfinished_runs()):
            return
        image = self.cluster.log.db.serialize()
        self._worker.outcomes.clear()
        run_id = await self.do_trigger_period("payment", None)
        await asyncio.sleep(STEP_S / 2)
        if run_id is None or any(await self._unfinished_runs()):
            return
        await self._restore(image, freeze=True)
        if self.oracle.has_launched(run_id):
            if not await self._resolve_period("payment", *named, is_done=True):
                self.report("a payment that a restore lost cannot be recorded")
            self.oracle.counts["lost payments recorded"] += 1
        await self._command("unfreeze")

    async def _unfinished_runs(self):
        return [await self.cluster.list_runs(state=state) for state in ("Pending", "Active", "Unknown", "Cancelling")]
