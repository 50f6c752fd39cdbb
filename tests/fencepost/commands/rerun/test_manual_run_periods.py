"""A person triggers a payout, and pastes what is printed. Each test judges by the local dates that the job receives."""

import html
import re
import shlex
from datetime import datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest

import fencepost
import fencepost.testing
from fencepost.cli.shell import Shell
from fencepost.commands import parser
from fencepost.errors import Exit
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.clients import client_of
from tests.support.console import console
from tests.support.required import schedule, site_with

TWICE = "may run twice for"
# The clocks go forward on 14 March in Los Angeles, and back on 4 April in Auckland. At 09:00, UTC has another date there.
PLACES = [
    ("Pacific/Auckland", "2021-04-03"),
    *(
        pytest.param(*each, marks=pytest.mark.exhaustive)
        for each in [("UTC", "2021-03-02"), ("America/Los_Angeles", "2021-03-13"), ("Asia/Kolkata", "2020-12-31")]
    ),
]


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


class Shop:
    """A payout at 09:00, by its own calendar or after a load. Day 0 is the first day, and it starts at midnight."""

    def __init__(self, zone="UTC", first="2021-03-01", cron="0 9 * * *", *, is_dependant=False, **payout):
        self._midnight = datetime.fromisoformat(first).replace(tzinfo=ZoneInfo(zone))
        self.paid, self.failing = [], set()
        fencepost.task("load")(lambda: self._fail_once("load"))
        fencepost.task("pay")(self._pay)
        self.client = fencepost.testing.Client(now=self._midnight)
        times = {"cron": cron, "timezone": zone}
        if is_dependant:
            retry = {"attempts": 2, "backoff": "20h", "max": "20h"}
            self.client.put_schedule("shop/load", task="load", idempotent=True, retry=retry, **times)
            times = {"after": "load"}
        self.client.put_schedule("shop/pay", task="pay", **{"idempotent": False, "required": True} | times | payout)

    def _fail_once(self, task):
        if task in self.failing:
            self.failing.remove(task)
            raise ConnectionError

    def _pay(self, run: fencepost.Run, account: str = "all"):  # noqa: ARG002 - a schedule may have this parameter
        self._fail_once("pay")
        self.paid.append((run.local_time.date() - self._midnight.date()).days)

    def date(self, day):
        return str(self._midnight.date() + timedelta(days=day))

    def go_to(self, day, hour):
        self.client.advance(self._midnight + timedelta(days=day, hours=hour) - self.client.now)

    def paid_until(self, day):
        self.go_to(day, 23)
        return sorted(self.paid)

    def cli(self, line, code=Exit.DONE):
        def send(method, target, body, headers):
            return self.client._send(SimpleNamespace(method=method, target=target, body=body, headers=headers))

        printed = []
        shell = Shell(
            connect=lambda: client_of({"http://voter": send}),
            write=lambda text, _: printed.append(text),
            write_error=printed.append,
            warn=printed.append,
            now_ms=lambda: round(self.client.now.timestamp() * 1000),
        )
        arguments = parser().parse_words(shlex.split(line.removeprefix("fencepost ")))
        assert arguments.do(arguments, shell) is code, printed
        return "\n".join(printed)

    def paste(self, printed, verbs="cancel|rerun|backfill|resolve|disable"):
        """No worker has started anything yet, so no cancel is refused."""
        for command in re.findall(f"`(fencepost (?:{verbs}) .*?)`", printed):
            self.cli(command.replace("TEXT", "checked"))

    def settle(self, printed):
        """Let the manual run finish, and then follow the verdict on each piece of work that its warnings lead to."""
        self.client.advance(timedelta(minutes=10))
        for show in re.findall("`(fencepost show .*?)`", printed):
            for rerun in re.findall("(?m)^  (fencepost rerun .*)", self.cli(show)):
                self.cli(rerun)
        verdicts = []
        for item in (each.outstanding for each in self.outstanding() if "fencepost recover" in printed):
            verdicts.append(item.verdict)
            self.cli(
                item.resolve_command.replace("TEXT", "paid") if item.verdict == "succeeded" else item.action.command
            )
        return verdicts

    def outstanding(self):
        return list(self.client.runs(outstanding=True))


@pytest.mark.parametrize(("zone", "first"), PLACES)
@pytest.mark.parametrize(("is_dependant", "required"), [(False, False), (True, True)])
def test_the_advice_on_yesterdays_failure_pays_each_date_once(zone, first, is_dependant, required):
    shop = Shop(zone, first, is_dependant=is_dependant, required=required)
    shop.failing.add("pay")
    shop.go_to(1, 0.5)
    printed = shop.cli("trigger shop/pay")
    assert f"has the local date {shop.date(1)}, so it does not replace the work of {shop.date(0)}" in printed
    shop.paste(printed)
    shop.settle(printed)
    assert shop.paid_until(2) == [0, 1, 2]


@pytest.mark.parametrize(("zone", "first"), PLACES)
@pytest.mark.parametrize("is_dependant", [False, True])
def test_a_failure_of_the_same_local_date_is_resolved(zone, first, is_dependant):
    shop = Shop(zone, first, is_dependant=is_dependant)
    shop.failing.add("pay")
    shop.go_to(0, 23.5)
    printed = shop.cli("trigger shop/pay")
    assert (TWICE in printed, shop.settle(printed)) == (False, ["succeeded"])
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize("idempotent", [False, True])
def test_yesterday_can_still_be_rerun_once_the_manual_run_has_finished(idempotent):
    shop = Shop(idempotent=idempotent, retry={"attempts": 1})
    shop.failing.add("pay")
    shop.go_to(1, 8)
    printed = shop.cli("trigger shop/pay")
    assert (TWICE in printed, shop.settle(printed)) == (not idempotent, ["may_have_run"])
    assert shop.paid_until(1) == [0, 1, 1]


@pytest.mark.parametrize(("zone", "first"), PLACES)
@pytest.mark.parametrize(("day", "hour"), [(0, 12), (1, 0.5)])
def test_a_late_dependant_is_resolved_only_before_midnight(zone, first, day, hour):
    shop = Shop(zone, first, is_dependant=True)
    shop.failing.add("load")
    shop.go_to(day, hour)
    printed = shop.cli("trigger shop/pay")
    assert ("waits for run" in printed, "fencepost resolve" in printed) == (True, day == 0)
    shop.paste(printed)
    assert shop.paid_until(2) == [0, 1, 2]


def test_a_missed_day_is_backfilled_instead_of_resolved():
    shop = Shop(catch_up={"policy": "none"})
    shop.cli("disable shop/pay")
    shop.go_to(1, 8)
    shop.cli("enable shop/pay --catch-up")
    shop.go_to(1, 8.5)
    shop.paste(printed := shop.cli("trigger shop/pay"))
    shop.settle(printed)
    assert (shop.paid_until(1), shop.outstanding()) == ([0, 1], [])


@pytest.mark.parametrize(
    ("cron", "day", "is_resolved", "paid"),
    [
        ("0 9 1 * *", 2, True, [2]),
        ("0 9 1 * *", 31, False, [0, 31]),
        ("0 9 * * mon", 6, True, [6]),
        ("0 9 * * mon,thu", 3, False, [0, 3]),
        ("0 9 1,15 * *", 15, False, [0, 14]),
    ],
)
def test_a_longer_period_is_resolved_only_if_no_other_date_has_an_occurrence(cron, day, is_resolved, paid):
    shop = Shop(cron=cron)
    shop.failing.add("pay")
    shop.go_to(day, 8)
    printed = shop.cli("trigger shop/pay")
    shop.paste(printed)
    assert (shop.settle(printed) == ["succeeded"], shop.paid_until(day)) == (is_resolved, paid)


@pytest.mark.parametrize(("edit", "is_named"), [({"args": {"account": "7"}}, True), ({"timeout": 60}, False)])
def test_a_manual_run_of_edited_work_is_no_proof_but_one_with_other_limits_is(edit, is_named):
    shop = Shop()
    shop.failing.add("pay")
    shop.go_to(0, 10)
    call = {"task": "pay", **edit}
    pay = {"namespace": "shop", "name": "pay", "cron": "0 9 * * *", "idempotent": False, "required": True}
    shop.client.apply({"schedules": [pay | {"call": call}]})
    shop.cli("trigger shop/pay")
    shop.go_to(0, 11)
    assert [each.outstanding.verdict for each in shop.outstanding()] == ["may_have_run" if is_named else "succeeded"]


def test_a_failure_keeps_its_date_after_a_change_of_zone():
    shop = Shop("America/Los_Angeles", cron="0 20 * * *")
    shop.failing.add("pay")
    shop.go_to(0, 21)
    shop.client.put_schedule("shop/pay", task="pay", cron="0 20 * * *", idempotent=False, required=True)
    assert f"date {shop.date(1)}, so it does not replace the work of {shop.date(0)}" in shop.cli("trigger shop/pay")


@pytest.mark.parametrize(("zone", "first"), PLACES)
@pytest.mark.parametrize("is_dependant", [False, True])
@pytest.mark.parametrize(("hour", "other"), [(0.5, "will also start"), (23.5, "has succeeded")])
@pytest.mark.parametrize("is_heeded", [pytest.param(False, marks=pytest.mark.exhaustive), True])
def test_a_trigger_names_the_days_other_run_and_both_run(zone, first, is_dependant, hour, other, is_heeded):
    shop = Shop(zone, first, is_dependant=is_dependant)
    shop.go_to(1, hour)
    printed = shop.cli("trigger shop/pay")
    assert (f"shop/pay {TWICE} {shop.date(1)}: " in printed, other in printed) == (True, True)
    if is_heeded:
        shop.paste(printed)
    assert shop.paid_until(2) == ([0, 1, 2] if is_heeded else [0, 1, 1, 2])


@pytest.mark.parametrize(("zone", "first"), PLACES)
def test_the_occurrence_can_still_be_skipped_once_the_manual_run_has_finished(zone, first):
    shop = Shop(zone, first)
    shop.go_to(1, 8)
    printed = shop.cli("trigger shop/pay")
    shop.go_to(1, 8.5)
    assert shop.paid == [0, 1]
    shop.paste(printed)
    assert shop.paid_until(3) == [0, 1, 2, 3]


def test_an_occurrence_of_another_date_is_not_skipped_for_a_manual_run():
    shop = Shop(cron="0 9 1,15 * *")
    shop.go_to(9, 8)
    printed = shop.cli("trigger shop/pay")
    shop.go_to(9, 9)
    assert (TWICE in printed, "fencepost disable" in printed) == (True, False)
    assert shop.paid_until(14) == [0, 9, 14]


def test_the_rerun_of_yesterday_names_the_manual_run_and_its_warnings_lose_nothing():
    shop = Shop()
    shop.failing.add("pay")
    shop.go_to(1, 8)
    (failed,) = shop.outstanding()
    manual = shop.client.trigger("shop/pay")
    shop.go_to(1, 8.5)
    printed = shop.cli(f"rerun {failed.run_id}")
    assert manual.run_id in printed
    shop.paste(printed)
    shop.go_to(1, 8.75)
    assert sorted(shop.paid) == [0, 1]


def fail_and_trigger(shop, options=""):
    """Return the ID of day 0's failure, once a manual run has succeeded after it."""
    shop.failing.add("pay")
    shop.go_to(0, 10)
    (failed,) = shop.outstanding()
    shop.cli(f"trigger shop/pay {options}")
    shop.go_to(0, 11)
    return failed.run_id


@pytest.mark.parametrize("is_dependant", [False, True])
@pytest.mark.parametrize("options", ["", "--force --because 'it failed'"])
def test_a_rerun_after_a_manual_run_of_the_same_date_is_refused(is_dependant, options):
    shop = Shop(is_dependant=is_dependant)
    run_id = fail_and_trigger(shop, options)
    with pytest.raises(fencepost.Refused, match="would probably repeat its work") as refusal:
        shop.client.rerun(run_id)
    assert refusal.value.code == "repeats_manual_run"
    shop.paste(str(refusal.value))
    assert (shop.paid_until(0), shop.outstanding()) == ([0], [])


def test_that_rerun_is_refused_while_the_manual_run_is_unfinished_and_accepted_once_it_has_failed():
    shop = Shop()
    shop.failing.add("pay")
    shop.go_to(0, 10)
    (failed,) = shop.outstanding()
    shop.cli("trigger shop/pay")
    with pytest.raises(fencepost.Refused, match="is Pending for the same period"):
        shop.client.rerun(failed.run_id)
    shop.failing.add("pay")
    shop.go_to(0, 11)
    shop.client.rerun(failed.run_id)
    assert shop.paid_until(0) == [0]


@pytest.mark.parametrize("way", ["override", "idempotent", "other parameters"])
def test_that_rerun_is_accepted_if_it_is_deliberate_or_repeats_no_payment(way):
    shop = Shop(idempotent=way == "idempotent", retry={"attempts": 1}, params={"account": {"default": "all"}})
    run_id = fail_and_trigger(shop, "--param account=7" if way == "other parameters" else "")
    shop.cli({"override": f"rerun {run_id} --succeeded --because unpaid"}.get(way, f"rerun {run_id}"))
    assert (shop.paid_until(0), shop.outstanding()) == ([0, 0], [])


def test_a_bulk_rerun_passes_over_a_run_that_never_started_if_a_manual_run_has_made_up_for_it():
    shop = Shop()
    shop.go_to(0, 1)
    shop.cli("trigger shop/pay")
    (waiting,) = shop.client.runs(state="Pending")
    shop.cli(f"cancel {waiting.run_id}")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 2)
    assert "--succeeded" in shop.cli("rerun --namespace shop --state Cancelled --may-have-run", Exit.REFUSED)
    shop.go_to(0, 3)
    assert shop.paid == [0]


@pytest.mark.parametrize(
    ("settings", "pause"),
    [
        ({"idempotent": True}, None),
        ({"cron": "0 9 * * tue-sun"}, None),
        ({"exclude": ["2021-03-01"]}, None),
        ({}, "--until 2021-03-01T10:00:00Z"),
    ],
    ids=["idempotent", "day off", "excluded", "paused past it"],
)
def test_a_trigger_that_repeats_no_payment_has_no_warning(settings, pause):
    shop = Shop(**settings)
    if pause:
        shop.cli(f"disable shop/pay {pause}")
    assert "warning" not in shop.cli("trigger shop/pay")


def test_a_second_manual_run_names_the_first_one_only_on_its_date():
    shop = Shop()
    shop.cli("disable shop/pay")
    shop.go_to(0, 12)
    first = shop.client.trigger("shop/pay")
    shop.go_to(0, 13)
    printed = shop.cli("trigger shop/pay")
    assert (first.warnings or None, f"manual run {first.run_id}" in printed) == (None, True)
    shop.paste(printed)
    shop.go_to(1, 12)
    assert "warning" not in shop.cli("trigger shop/pay")
    assert shop.paid_until(1) == [0, 1]


def test_a_run_with_other_parameters_is_not_withdrawn():
    shop = Shop(params={"account": {"default": "all"}})
    printed = shop.cli("trigger shop/pay --param account=7")
    assert (TWICE in printed, "other parameters" in printed, "fencepost cancel" in printed) == (True, True, False)


@pytest.mark.parametrize(("zone", "first"), PLACES)
@pytest.mark.parametrize("is_dependant", [False, True])
def test_a_catch_up_that_would_repeat_a_manual_run_is_refused(zone, first, is_dependant, caplog):
    shop, paused = Shop(zone, first, is_dependant=is_dependant), "shop/load" if is_dependant else "shop/pay"
    shop.go_to(1, 8.5)
    shop.client.pause(paused)
    shop.go_to(1, 9.3)
    manual = shop.client.trigger("shop/pay")
    assert f"will also start if {paused} is enabled with --catch-up" in caplog.text
    shop.go_to(1, 9.5)
    with pytest.raises(fencepost.Refused) as refusal:
        shop.client.resume(paused, catch_up=True)
    assert f"shop/pay {TWICE} {shop.date(1)}: manual run {manual.run_id} has succeeded" in str(refusal.value)
    shop.client.resume(paused)
    assert shop.paid_until(2) == [0, 1, 2]


@pytest.mark.parametrize(
    ("payout", "params", "is_failing", "paid"),
    [
        ({"idempotent": True}, None, False, [0, 0]),
        ({"params": {"account": {"default": "all"}}}, {"account": "7"}, False, [0, 0]),
        ({}, None, True, [0]),
    ],
    ids=["idempotent", "other parameters", "failed"],
)
def test_a_catch_up_runs_if_no_manual_run_has_done_the_same_harmful_work(payout, params, is_failing, paid):
    shop = Shop(**payout)
    shop.failing |= {"pay"} if is_failing else set()
    shop.client.pause("shop/pay")
    shop.client.trigger("shop/pay", params=params)
    shop.go_to(0, 9.5)
    shop.client.resume("shop/pay", catch_up=True)
    assert shop.paid_until(0) == paid


def test_yesterdays_manual_run_does_not_refuse_a_catch_up():
    shop = Shop()
    shop.client.pause("shop/pay")
    shop.client.trigger("shop/pay")
    shop.go_to(1, 9.5)
    shop.client.resume("shop/pay", catch_up=True)
    assert shop.paid_until(1) == [0, 1]


@pytest.mark.parametrize(
    ("hour", "options", "is_warned"),
    [(8, "", True), (8, "--catch-up", True), (9.5, "", False), (11, "--catch-up", False)],
    ids=["before the occurrence", "nothing to catch up", "no catch-up", "after the window"],
)
def test_enable_warns_only_if_the_occurrence_will_run_and_its_command_prevents_that(hour, options, is_warned):
    shop = Shop()
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, hour)
    printed = shop.cli(f"enable shop/pay {options}")
    assert (TWICE in printed, "warning" in shop.cli("enable shop/pay")) == (is_warned, False)
    shop.paste(printed)
    assert shop.paid_until(1) == [0, 1]


def test_enabling_a_dependant_that_waits_offers_its_resolution():
    shop = Shop(is_dependant=True)
    shop.failing.add("load")
    shop.cli("disable shop/pay")
    shop.cli("trigger shop/pay")
    shop.go_to(0, 12)
    shop.paste(shop.cli("enable shop/pay"), "resolve")
    assert shop.paid_until(1) == [0, 1]


@pytest.mark.parametrize("is_dependant", [False, True])
def test_the_list_passes_over_an_occurrence_whose_period_a_manual_run_holds(is_dependant):
    shop = Shop(is_dependant=is_dependant, once={"id": "pay", "per": "day"})
    shop.go_to(1, 8)
    shop.cli("trigger shop/pay")
    shop.go_to(1, 8.5)
    listed = {each.name: each.next.at for each in shop.client.schedules()}
    assert listed["pay"] == f"{shop.date(2)}T09:00:00Z"
    assert shop.paid_until(2) == [0, 1, 2]


def test_an_option_of_none_is_left_unset():
    assert Shop(once=None, params=None, shadow=None, retry=None, pool=None).paid_until(1) == [0, 1]


@pytest.mark.parametrize("action", ["enable", "enable-all"])
async def test_the_console_shows_the_warnings(action):
    site = await site_with(schedule(cron="0 9 * * *", idempotent=False))
    await site.named("/v1/disable")
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        for each in ("trigger", action):
            dialog = await browser.get(f"act/{each}?schedule=demo/payout&only=disabled")
            result = await browser.post(f"act/{each}", **hidden_fields(dialog))
            assert f"Warning: demo/payout {TWICE} 2026-01-01" in html.unescape(await result.text())
