"""Ordinary actions that can repeat or lose a payment without `once`, judged by the local dates that the jobs receive."""

import json
import re
from datetime import UTC, datetime

import pytest

from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.owner.local_times import find_offset_s
from fencepost.runner.schedule_spec import After
from tests.support.deployments import Site, hourly
from tests.support.occurrences import hour_of
from tests.support.scans import ready_runs

BERLIN, NEW_YORK = "Europe/Berlin", "America/New_York"
PLAIN = "--set shop --prune --yes"
STRICT = f"{PLAIN} --strict"


def payment(cron=None, per="day", name="payout", **settings):
    trigger = {} if cron is None else {"cron": cron}
    declared = {"idempotent": False, "required": True, "once": {"id": "payout", "per": per}}
    return hourly(name, "pay", **declared | trigger | settings)


def daily_from(origin):
    return payment(every="24h", origin=f"2026-{origin}:00Z")


def days(first, last):
    return [f"01-{day:02}" for day in range(first, last + 1)]


class Bank(Site):
    """Times are UTC, in 2026, which begins on a Thursday.

    Attributes:
        payments: the arguments and the local date of each successful `pay`.
    """

    def __init__(self, folder):
        super().__init__(folder)
        self.payments, self.is_down = [], False

    def drain(self):
        while found := ready_runs(self.db, {"default": None}, self.clock.now_ms)[0]:
            self._run(found[0].run_id, found[0].attempt)

    def _run(self, run_id, number):
        offset_s = find_offset_s(self.db, self.live.machine, queries.run(self.db, run_id))
        self.live.commit(ClaimOp(run_id, number, "w1", "a", "l", ("default",), utc_offset_s=offset_s))
        run, attempt = queries.run(self.db, run_id), queries.attempts(self.db, run_id)[-1]
        if self.live.commit(AdmitOp("w1", binding_of(queries.head(self.db), run, attempt), "x")).kind != "granted":
            return
        program, *arguments = queries.target(self.db, run.digest).argv
        if program == "pay" and not self.is_down:
            local = datetime.fromtimestamp((run.scheduled_for_ms or run.triggered_ms) // 1000 + offset_s, UTC)
            self.payments.append(" ".join((*arguments, f"{local:%m-%d}")))
        self.finish((run_id, number), succeeded=not self.is_down)

    def run_until(self, time):
        """Run each occurrence at its time, and return all payments so far."""
        until = hour_of(f"2026-{time}Z")
        self.drain()
        while (due := min(self._next_hours(), default=until)) < until:
            self.advance(due, work=True)
        self.advance(until, work=True)
        return sorted(self.payments)

    def _next_hours(self):
        for row in queries.schedules(self.db):
            if row.enabled and not isinstance(row.spec.trigger, After):
                times = json.loads(self.cli(f"next {'/'.join(row.spec.full_name)} -n 1 --json"))
                yield from (hour_of(each["at"]) for each in times)

    def start_with(self, schedules, until):
        self.deploy(file=schedules, options=STRICT)
        self.run_until(until)

    def outstanding(self):
        return [row["outstanding"] for row in json.loads(self.cli("runs --outstanding --json"))]

    def run_outstanding(self):
        """Paste the command of the only outstanding item."""
        (item,) = self.outstanding()
        self.cli(item["action"]["command"].removeprefix("fencepost "))

    def paste(self, text):
        """Run every rerun and backfill that a text prints."""
        for command in re.findall(r"fencepost ((?:rerun|backfill) (?:demo/|[0-9a-f]{8})[^`\n]+)", text):
            self.cli(command)
            self.drain()


@pytest.fixture
def bank(tmp_path):
    return Bank(tmp_path)


@pytest.mark.parametrize(
    ("old", "time", "new", "until", "paid"),
    [
        (payment("0 9 1 * *", "month"), "01-26T12", payment("0 9 28 * *", "month"), "02-28T12", ["01-01", "02-28"]),
        (payment("0 2 * * *"), "01-03T12", payment("0 21 * * *", timezone=NEW_YORK), "01-06T03", days(1, 5)),
        (daily_from("01-01T09:00"), "01-03T12", daily_from("01-01T22:00"), "01-05T23", days(1, 5)),
    ],
    ids=["day of the month", "time zone", "origin"],
)
def test_an_edit_that_makes_a_paid_period_due_again_needs_nobody(bank, old, time, new, until, paid):
    bank.start_with([old], f"{time}:00")
    bank.deploy(file=[new], options=STRICT)
    assert (bank.run_until(f"{until}:00"), bank.outstanding()) == (paid, [])


@pytest.mark.parametrize(
    ("old", "time", "new", "until", "paid"),
    [
        (payment("0 9 28 * *", "month"), "01-27T12", payment("0 9 1 * *", "month"), "02-01T12", ["01-28", "02-01"]),
        (daily_from("01-01T17:00"), "01-03T12", daily_from("01-01T09:00"), "01-05T12", days(1, 5)),
    ],
    ids=["day of the month", "origin"],
)
def test_an_earlier_time_leaves_out_no_period(bank, old, time, new, until, paid):
    bank.start_with([old], f"{time}:00")
    bank.deploy(file=[new], options=STRICT)
    assert (bank.run_until(f"{until}:30"), bank.outstanding()) == (paid, [])


@pytest.mark.parametrize("zone", [BERLIN, NEW_YORK])
def test_the_advice_for_a_monthly_payment_in_a_new_zone_pays_each_month_once(bank, zone):
    bank.start_with([payment("@monthly", "month")], "02-15T12:00")
    warnings = bank.deploy(file=[payment("@monthly", "month", timezone=zone)], options=PLAIN)
    bank.run_until("03-01T12:00")
    bank.paste(warnings)
    assert (bank.run_until("03-01T13:00"), bank.outstanding()) == (["02-01", "03-01"], [])


def test_a_start_next_week_names_the_days_that_it_drops_and_keeps_each(bank):
    bank.start_with([payment("0 9 * * *")], "01-06T12:00")
    delayed = payment("0 10 * * *", start="2026-01-12")
    assert "2026-01-07" in bank.refused(file=[delayed], options=STRICT)
    bank.deploy(file=[delayed], options=PLAIN)
    assert bank.run_until("01-12T12:00") == [*days(1, 6), "01-12"]
    bank.paste(bank.cli("runs --outstanding"))
    assert (bank.run_until("01-12T13:00"), bank.outstanding()) == (days(1, 12), [])


@pytest.mark.parametrize("has_load", [False, True])
def test_a_trigger_on_the_morning_after_a_failure_is_refused_with_the_rerun(bank, has_load):
    chain = [hourly("load", cron="0 9 * * *"), payment(after="load")] if has_load else [payment("0 9 * * *")]
    bank.start_with(chain, "01-05T12:00")
    bank.is_down = True
    bank.run_until("01-07T07:00")
    bank.is_down = False
    bank.paste(bank.cli("trigger demo/payout", status=1))
    assert (bank.run_until("01-07T12:00"), bank.outstanding()) == (days(1, 7), [])


def test_a_trigger_during_a_pause_replaces_the_occurrence_that_is_caught_up(bank):
    bank.start_with([payment("0 9 * * *")], "01-02T08:30")
    bank.cli("disable demo/payout")
    bank.run_until("01-02T09:20")
    bank.cli("trigger demo/payout")
    bank.drain()
    bank.cli("enable demo/payout --catch-up")
    assert (bank.run_until("01-03T12:00"), bank.outstanding()) == (days(1, 3), [])


def test_an_early_trigger_replaces_the_occurrence(bank):
    bank.start_with([payment("0 9 * * *")], "01-02T08:30")
    assert "2026-01-02T09:00" in bank.cli("trigger demo/payout")
    assert (bank.run_until("01-03T12:00"), bank.outstanding()) == (days(1, 3), [])


def test_another_set_cannot_make_the_load_of_a_daily_payment_hourly(bank):
    bank.deploy(file=[hourly("load", cron="0 9 * * *")], options="--set data")
    bank.start_with([payment(after="load")], "01-01T12:00")
    assert "demo/payout" in bank.refused(file=[hourly("load")], options="--set data")
    assert bank.run_until("01-02T23:00") == days(1, 2)


def test_a_move_to_another_namespace_is_left_to_the_checks_without_once(bank):
    bank.start_with([payment("0 9 * * *", name="payouts/daily")], "01-01T12:00")
    assert "payouts/daily" in bank.refused(file=[payment("0 9 * * *", name="billing/payouts")], options=STRICT)
    assert bank.run_until("01-02T12:00") == days(1, 2)


def regional(region, hour, name, once_id):
    command = {"argv": ["pay", region]}
    return payment(f"0 {hour} * * *", name=name, command=command, once={"id": once_id, "per": "day"})


def test_a_split_that_copies_the_id_is_refused(bank):
    bank.start_with([regional("all", 9, "payout", "payout")], "01-01T12:00")
    split = [regional("eu", 9, "payout", "payout"), regional("us", 17, "payout-us", "payout")]
    assert "renamed_from" in bank.refused(file=split, options=PLAIN)
    assert bank.run_until("01-01T23:00") == ["all 01-01"]


def test_a_merge_between_the_times_of_its_parts_is_refused_or_leaves_the_day_to_a_person(bank):
    bank.start_with([regional("eu", 9, "payout", "payout"), regional("us", 17, "payout-us", "us")], "01-01T12:00")
    assert "demo/payout-us" in bank.refused(file=[regional("all", 17, "payout", "payout")], options=PLAIN)
    bank.deploy(file=[regional("all", 17, "payout", "payout")], options=f"{PLAIN} --immediately")
    assert bank.run_until("01-02T23:00") == ["all 01-02", "eu 01-01"]
    assert [item["at"] for item in bank.outstanding()] == ["2026-01-01T17:00:00Z"]


@pytest.mark.parametrize("limit", [{"timeout": "1h"}, {"memory_mib": 512}, {"nofile": 256}], ids="".join)
def test_a_rename_with_a_new_limit_and_a_later_time_pays_once(bank, limit):
    bank.start_with([payment("0 9 * * *")], "01-01T12:00")
    renamed = payment("0 17 * * *", name="pay", command={"argv": ["pay"]} | limit)
    assert "--prune" in bank.refused(file=[renamed], options="--set shop")
    bank.deploy(file=[renamed], options=PLAIN)
    assert (bank.run_until("01-02T23:00"), bank.outstanding()) == (days(1, 2), [])
