"""`trigger --period` and `resolve --period`. Each test judges by the local dates that were paid."""

import re
from datetime import UTC, datetime

import pytest

import fencepost
from fencepost.models.periods import parse_period, period_argument, period_label
from fencepost.runner.local_dates import period_dates
from tests.support.management import decoded
from tests.support.once_shop import OnceShop
from tests.support.required import DAY_MS, operation_for, schedule, site_with

MONTHLY = {"cron": "0 9 10 * *", "once": {"id": "pay", "per": "month"}}
MARCH, APRIL, MAY = 9, 40, 70
"""The paydays of `MONTHLY`."""
DAILY = {"cron": "0 9 * * *", "once": {"id": "pay", "per": "day"}}


@pytest.fixture(autouse=True)
def no_other_tasks(monkeypatch):
    monkeypatch.setattr("fencepost.worker.task._tasks", {})
    monkeypatch.setattr("fencepost.worker.task_policy._policies", {})


def trigger(shop, period, options=""):
    printed = shop.cli(f"trigger shop/pay --period {period} {options}")
    shop.client.advance("1m")
    return printed


@pytest.mark.parametrize("per", ["day", "week", "month", "quarter", "year"])
def test_a_period_is_read_as_it_is_printed(per):
    first = period_dates(per, datetime(2027, 5, 5, tzinfo=UTC).date()).first
    assert parse_period(per, period_label(per, first)) == parse_period(per, period_argument(per, first)) == first


@pytest.mark.parametrize("text", ["2021", "2021-Q2", "2021-04-01", "2021-13", "2021-4", "9999-12", "0000-01", "april"])
def test_another_kind_of_period_is_refused_with_an_example(text):
    shop = OnceShop(**MONTHLY)
    assert "name a month, such as 2021-03" in shop.refused(f"trigger shop/pay --period {text}")
    assert shop.paid_until(0) == []


def test_a_week_is_named_by_its_monday():
    shop = OnceShop(cron="0 9 * * wed", once={"id": "pay", "per": "week"})
    assert "by its Monday, such as 2021-03-01" in shop.refused("trigger shop/pay --period 2021-03-10")
    trigger(shop, "'the week of 2021-03-08'")
    assert shop.done["pay"] == [9]


def test_a_schedule_without_once_has_no_periods():
    shop = OnceShop(once=None)
    assert "does not declare `once`" in shop.refused("trigger shop/pay --period 2021-03-01")
    assert shop.done["pay"] == []


def test_the_job_receives_the_scheduled_time_with_the_offset_of_that_date():
    shop = OnceShop(**MONTHLY)
    received = []
    fencepost.task("note")(lambda run: received.append(run.local_time.isoformat()))
    shop.client.put_schedule(
        "shop/note", task="note", timezone="Pacific/Auckland", **MONTHLY | {"once": {"id": "note", "per": "month"}}
    )
    shop.client.trigger("shop/note", period="2021-04")
    shop.client.advance("1m")
    assert received == ["2021-04-10T09:00:00+12:00"]  # the zone is at +13:00 in March


@pytest.mark.parametrize("then", [None, "trigger shop/pay", "trigger shop/pay --period 2021-03"])
def test_paying_the_next_period_early_keeps_the_current_one(then):
    shop = OnceShop(**MONTHLY)
    printed = trigger(shop, "2021-04")
    assert f"replaces the occurrence due: {shop.at(APRIL)}" in printed
    assert "warning" not in printed
    assert "2021-04 is held by manual run" in shop.refused("trigger shop/pay --period 2021-04")
    if then:
        shop.cli(then)
    first = 0 if then == "trigger shop/pay" else MARCH
    assert (shop.paid_until(MAY), shop.outstanding()) == ([first, APRIL, MAY], [])


def test_two_triggers_that_race_pay_once():
    shop = OnceShop(**MONTHLY, overlap="allow")
    for _ in range(2):
        shop.cli("trigger shop/pay --period 2021-04")
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


def test_only_the_next_period_with_an_occurrence_can_be_paid_ahead():
    shop = OnceShop(cron="0 9 * * mon-fri")
    shop.go_to(4, 12)
    assert "no occurrence in 2021-03-06" in shop.refused("trigger shop/pay --period 2021-03-06 --force --because x")
    assert "you can name now is 2021-03-08" in shop.refused("trigger shop/pay --period 2021-03-09 --force --because x")
    trigger(shop, "2021-03-08")
    assert shop.done["pay"][-1] == 7
    assert (shop.paid_until(8), shop.outstanding()) == ([0, 1, 2, 3, 4, 7, 8], [])


@pytest.mark.parametrize(("max_runs", "paid"), [(1, [MARCH]), (2, [MARCH, APRIL])])
def test_paying_ahead_keeps_to_max_runs(max_runs, paid):
    shop = OnceShop(**MONTHLY, max_runs=max_runs)
    shop.cli("trigger shop/pay --period 2021-04", is_refused=max_runs == 1)
    assert (shop.paid_until(MAY), shop.outstanding()) == (paid, [])


def test_an_earlier_period_that_shift_has_delayed_can_be_paid():
    shop = OnceShop(exclude=["sat,sun"], shift={"to": "next"}, cron="0 9 * * sat")
    shop.go_to(6, 12)
    trigger(shop, "2021-03-06")
    assert shop.done["pay"] == [5]
    assert (shop.paid_until(8), shop.outstanding()) == ([5], [])


def test_a_past_period_is_refused_with_its_rerun_or_backfill():
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(0, 12)
    shop.cli("disable shop/pay")
    shop.go_to(2, 1)
    shop.cli("enable shop/pay")
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-01")) == ["rerun"]
    shop.go_to(2, 2)
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-02")) == ["backfill"]
    assert (shop.paid_until(2), shop.outstanding()) == ([0, 1, 2], [])
    assert shop.paste(shop.refused("trigger shop/pay --period 2021-03-02")) == ["show", "docs"]


def test_outstanding_work_of_another_period_does_not_refuse_it():
    shop = OnceShop()
    shop.failing.add("pay")
    shop.go_to(1, 1)
    trigger(shop, "2021-03-02")
    assert (shop.done["pay"], len(shop.outstanding())) == ([1], 1)


def test_a_failed_payment_of_the_next_period_is_reported_under_that_period():
    shop = OnceShop(**MONTHLY)
    shop.failing.add("pay")
    trigger(shop, "2021-04")
    assert "It was triggered for 2021-04." in shop.cli("runs --outstanding")
    refusal = shop.refused("trigger shop/pay --period 2021-04")
    assert "the work of 2021-04 is outstanding" in refusal
    assert shop.paste(refusal) == ["rerun"]
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


def test_a_failed_early_payment_keeps_its_period_once_that_has_begun():
    shop = OnceShop(**MONTHLY)
    shop.go_to(MARCH, 12)
    shop.failing.add("pay")
    trigger(shop, "2021-04")
    shop.go_to(APRIL - 5, 12)
    assert "the work of 2021-04 is outstanding" in shop.refused()


@pytest.mark.parametrize("fails_again", [False, True])
def test_the_corrected_rerun_of_an_early_payment_settles_the_occurrence_that_passed_meanwhile(fails_again):
    shop = OnceShop(**MONTHLY)
    shop.add_dependant()
    shop.failing.add("pay")
    trigger(shop, "2021-04")
    shop.go_to(APRIL, 12)
    shop.edit(args={"account": "corrected"})
    for fails in [True] * fails_again + [False]:
        shop.failing = {"pay"} if fails else set()
        shop.cli(re.search(r"rerun \S+ (--current )?--as-of \w+", shop.cli("runs --outstanding"))[0])
        shop.client.advance("1m")
    assert shop.outstanding() == [("report", "upstream_settled")]
    shop.paste(shop.cli("runs --outstanding"))
    assert shop.paid_until(MAY) == shop.paid_until(MAY, "report") == [MARCH, APRIL, MAY]


def test_the_advised_force_names_the_same_period():
    shop = OnceShop(**MONTHLY)
    trigger(shop, "2021-04", "--param dry_run=true")
    assert "trigger" in shop.paste(shop.refused("trigger shop/pay --period 2021-04"))
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


@pytest.mark.parametrize("once", [None, {"id": "other", "per": "month"}])
def test_both_periods_stay_paid_after_an_edit_of_once(once):
    shop = OnceShop(**MONTHLY)
    trigger(shop, "2021-03")
    trigger(shop, "2021-04")
    shop.edit(once=once)
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, APRIL, MAY], [])


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("cron", ["0 9 10 * *", "0 9 20 * *"])
def test_the_dependant_of_a_period_that_was_paid_ahead_is_offered_once(cron, is_paused):
    shop = OnceShop(**MONTHLY)
    shop.add_dependant()
    shop.go_to(25, 0)
    trigger(shop, "2021-04")
    shop.edit(cron=cron)
    if is_paused:
        shop.cli("disable shop/pay")
    assert (shop.paid_until(65), shop.outstanding()) == ([MARCH, APRIL], [("report", "upstream_settled")])


def tomorrow(site):
    day = datetime.fromtimestamp((site.clock.now_ms + DAY_MS) // 1_000, UTC).date()
    return {"namespace": "demo", "name": "payout", "period": day.isoformat()}


async def test_a_trigger_that_is_committed_after_once_was_removed_is_refused():
    site = await site_with(schedule(**DAILY))
    op = await operation_for(site, "/v1/trigger", tomorrow(site))
    await site.apply(schedule(cron="0 9 * * *"))
    assert site.live.commit(op).reason == "stale_plan"


async def test_a_forced_trigger_that_is_committed_after_a_freeze_never_runs_the_current_period():
    site = await site_with(schedule(**DAILY))
    await site.send("/v1/freeze", {})
    op = await operation_for(site, "/v1/trigger", tomorrow(site) | {"force": True})
    await site.send("/v1/unfreeze", {})
    assert site.live.commit(op).reason == "stale_plan"


def resolve(shop, period, outcome="done", name="pay", *, is_refused=False):
    shop.client.advance("1s")
    return shop.cli(f"resolve shop/{name} --period {period} --{outcome} --because transfer", is_refused=is_refused)


EDITS = {
    "none": {},
    "time": {"cron": "0 9 20 * *"},
    "work": {"params": {"dry_run": {"default": False}}},
    "id": {"once": {"id": "other", "per": "month"}},
    "no once": {"once": None},
}


@pytest.mark.parametrize("outcome", ["done", "not-needed"])
@pytest.mark.parametrize("edit", EDITS)
def test_the_coming_occurrence_of_a_resolved_period_is_skipped_and_needs_nobody(outcome, edit):
    shop = OnceShop(**MONTHLY)
    if edit != "none":
        shop.edit(params={"dry_run": {"default": True}})
    assert f"will be skipped: the occurrence due {shop.at(APRIL)}" in resolve(shop, "2021-04", outcome)
    assert "2021-04 is held by a resolution made at" in shop.refused("trigger shop/pay --period 2021-04")
    shop.edit(**EDITS["work"])
    shop.edit(**EDITS[edit])
    delay = 10 if edit == "time" else 0
    assert (shop.paid_until(MAY + delay), shop.outstanding()) == ([MARCH + delay, MAY + delay], [])
    assert "done: shop/pay, period 2021-04".replace("done", outcome.replace("-", " ")) in shop.cli("events --limit 500")


@pytest.mark.parametrize("outcome", ["done", "not-needed"])
@pytest.mark.parametrize("is_paid_early", [False, True])
def test_a_paid_period_is_resolved_only_as_done_and_with_a_warning(outcome, is_paid_early):
    shop = OnceShop(**MONTHLY)
    if is_paid_early:
        trigger(shop, "2021-03")
    else:
        shop.go_to(MARCH, 12)
    (paid,) = shop.client.runs(state="Succeeded")
    assert paid.run_id in shop.refused("resolve shop/pay --period 2021-03 --not-needed --because x")
    printed = resolve(shop, "2021-03")
    assert re.search(f"warning: 2021-03 is already held by .*{paid.run_id}, which has succeeded", printed)
    assert "warning" not in resolve(shop, "2021-03", "undo") + resolve(shop, "2021-04", outcome)
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, MAY], [])


@pytest.mark.parametrize("outcome", ["done", "not_needed"])
@pytest.mark.parametrize("period", ["2021-02", "2020-03", "1970-01"])
def test_a_period_before_the_first_of_the_id_is_refused(period, outcome):
    shop = OnceShop(**MONTHLY)
    with pytest.raises(fencepost.Refused, match="2021-03") as refusal:
        shop.client.resolve_period("shop/pay", outcome, period=period, because="paid by hand")
    assert refusal.value.code == "period_out_of_range"


def test_the_first_period_of_an_id_outlasts_its_schedule():
    shop = OnceShop(**MONTHLY)
    shop.go_to(MARCH, 12)
    shop.cli("disable shop/pay")
    shop.go_to(MAY - 2, 0)
    shop.cli("delete shop/pay")
    shop.client.put_schedule("shop/other", task="pay", **MONTHLY)
    shop.cli("resolve shop/other --period 2021-04 --done --because x")
    assert "2021-05" in shop.refused("resolve shop/other --period 2021-02 --done --because x")


@pytest.mark.parametrize(
    ("cron", "period", "expected"),
    [
        ("0 9 14 * *", "2021-03", "2021-03-12T09:00:00+01:00"),
        ("0 9 28 * *", "2021-03", "2021-03-26T09:00:00+01:00"),  # the clocks change on the 28th
        ("0 9 15 * *", "2021-03", "2021-03-15T09:00:00+01:00"),
    ],
)
def test_an_early_run_receives_the_business_day_of_its_period(cron, period, expected):
    shop = OnceShop(**MONTHLY)
    received = []
    fencepost.task("note")(lambda run: received.append(run.shifted_to.isoformat()))
    settings = {"cron": cron, "timezone": "Europe/Berlin", "exclude": ["sat,sun"], "shift": {"to": "previous"}}
    shop.client.put_schedule("shop/note", task="note", once={"id": "note", "per": "month"}, **settings)
    shop.client.trigger("shop/note", period=period)
    shop.client.advance("1m")
    assert received == [expected]


def test_a_corrected_resolution_holds_through_two_edits_of_once():
    shop = OnceShop(**MONTHLY)
    resolve(shop, "2021-04", "not-needed")
    shop.edit(**EDITS["id"])
    resolve(shop, "2021-04")
    shop.edit(once=None)
    assert (shop.paid_until(MAY), shop.outstanding()) == ([MARCH, MAY], [])


def test_a_new_id_adopts_the_resolution_of_a_past_period():
    shop = OnceShop()
    shop.cli("disable shop/pay")
    shop.go_to(4, 0)
    resolve(shop, "2021-03-01")
    shop.edit(once={"id": "other", "per": "day"})
    shop.cli("enable shop/pay")
    shop.cli(f"backfill shop/pay --from {shop.at(0)} --to {shop.at(1)} --force --because x")
    assert shop.paid_until(4) == [1, 4]


def test_a_resolved_day_does_not_settle_its_month():
    shop = OnceShop()
    resolve(shop, "2021-03-01", "not-needed")
    shop.go_to(0, 12)
    shop.edit(**MONTHLY)
    assert (shop.paid_until(MARCH), shop.outstanding()) == ([], [("pay", "period_held")])


def test_a_period_that_is_too_far_ahead_or_unresolved_is_refused():
    shop = OnceShop(**MONTHLY)
    assert "you can name now is 2021-04" in resolve(shop, "2021-05", is_refused=True)
    assert "2021-04 is not resolved" in resolve(shop, "2021-04", "undo", is_refused=True)
    assert "--dry-run is not allowed" in shop.refused("resolve shop/pay --period 2021-04 --done --dry-run")
    assert shop.paid_until(MAY) == [MARCH, APRIL, MAY]


def test_a_period_with_an_unfinished_run_cannot_be_resolved():
    shop = OnceShop(**MONTHLY)
    run_id = shop.client.trigger("shop/pay", period="2021-04").run_id
    with pytest.raises(fencepost.Conflict, match=run_id):
        shop.client.resolve_period("shop/pay", "done", period="2021-04", because="transfer")
    assert shop.client.resolve_period("shop/pay", "done", period="2021-03", because="transfer").skips == shop.at(MARCH)
    assert (shop.paid_until(MAY), shop.outstanding()) == ([APRIL, MAY], [])


@pytest.mark.parametrize("is_manual", [False, True])
def test_a_failure_is_closed_with_its_period_and_returns_after_an_undo(is_manual):
    shop = OnceShop()
    shop.add_dependant(required=False)
    shop.failing.add("pay")
    if is_manual:
        trigger(shop, "2021-03-01")
    shop.go_to(0, 12)
    before = shop.outstanding()
    (failed,) = shop.client.runs(state="Failed")
    assert failed.run_id in resolve(shop, "2021-03-01")
    assert "--succeeded" in shop.refused(f"rerun {failed.run_id}")
    assert shop.outstanding() == [("report", "upstream_settled")] * is_manual
    resolve(shop, "2021-03-01", "undo")
    assert shop.outstanding()[0] == before[0]
    shop.cli(f"rerun {failed.run_id}")
    assert shop.paid_until(1) == [0, 1]


def test_the_dependants_of_a_resolved_failure_are_offered_their_backfill():
    shop = OnceShop()
    shop.add_dependant()
    shop.failing.add("pay")
    shop.go_to(0, 12)
    assert shop.paste(resolve(shop, "2021-03-01")) == ["backfill"]
    assert (shop.paid_until(1, "report"), shop.done["pay"], shop.outstanding()) == ([0, 1], [1], [])


@pytest.mark.parametrize(
    ("outcome", "is_paused", "items"),
    [
        ("done", False, [("report", "upstream_settled")]),
        ("done", True, [("report", "upstream_settled")]),
        ("not-needed", False, []),
    ],
)
def test_the_dependants_of_a_coming_occurrence_are_outstanding_if_it_is_done(outcome, is_paused, items):
    shop = OnceShop()
    shop.add_dependant(required=False)
    resolve(shop, "2021-03-01", outcome)
    if is_paused:
        shop.cli("disable shop/pay")
    assert (shop.paid_until(0), shop.outstanding()) == ([], items)


def test_a_dependant_can_be_resolved_ahead():
    shop = OnceShop()
    shop.add_dependant(once={"id": "report", "per": "day"})
    resolve(shop, "2021-03-01", name="report")
    resolve(shop, "2021-03-02", name="report")
    shop.failing.add("pay")
    assert (shop.paid_until(2, "report"), [name for name, _ in shop.outstanding()]) == ([2], ["pay"])


@pytest.mark.parametrize("day", [1, MARCH + 1])
def test_an_undo_leaves_the_period_due_or_outstanding(day):
    shop = OnceShop(**MONTHLY)
    resolve(shop, "2021-03")
    shop.go_to(day, 0)
    resolve(shop, "2021-03", "undo")
    assert len(shop.outstanding()) == (day > MARCH)
    shop.paste(shop.cli("runs --outstanding"))
    assert (shop.paid_until(APRIL), shop.outstanding()) == ([MARCH, APRIL], [])


def test_an_undo_keeps_the_other_holds_of_its_period():
    shop = OnceShop()
    trigger(shop, "2021-03-01")
    shop.failing.add("pay")
    shop.go_to(1, 12)
    (failed,) = shop.client.runs(state="Failed")
    shop.cli(f"resolve {failed.run_id} --done --because cheque")
    for period in ("2021-03-01", "2021-03-02"):
        resolve(shop, period)
        resolve(shop, period, "undo")
    assert "is resolved as done" in shop.refused("trigger shop/pay --period 2021-03-02")
    assert (shop.paid_until(2), shop.outstanding()) == ([0, 2], [])


async def test_a_repeated_resolution_gets_its_stored_result():
    site = await site_with(schedule(**DAILY))
    body, key = tomorrow(site) | {"outcome": "done"}, site.key()
    first, second = [
        decoded(await site.voter.ask("POST", "/v1/resolve/period", body, key=key, because="x")) for _ in range(2)
    ]
    assert first["skips"]
    assert second == first | {"again": True}


async def test_a_resolution_that_is_committed_after_an_edit_is_refused():
    site = await site_with(schedule(**DAILY))
    op = await operation_for(site, "/v1/resolve/period", tomorrow(site) | {"outcome": "done"})
    await site.apply(schedule(**MONTHLY))
    assert site.live.commit(op).reason == "stale_plan"
