"""Changes of time through the commands. The job is due daily at 06:00, and hour 24 is its second midnight."""

import json
from contextlib import nullcontext

import pytest

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.ops.schedule_ops import Finding, Omitted
from fencepost.runner.schedule_spec import Omission
from tests.support.deployments import Site, hourly
from tests.support.item_commands import unmarked_command_of
from tests.support.management import NOW_MS
from tests.support.occurrences import HOUR_MS, at

ONCE = {"once": {"id": "pay", "per": "day"}}


def daily(hour, name="tick", **settings):
    return hourly(name, "pay", cron=f"0 {hour} * * *", **settings)


def begin(folder, **settings):
    site = Site(folder)
    site.deploy(file=[daily(6, **settings)])
    site.advance(6, work=True)
    return site


@pytest.fixture
def site(tmp_path):
    return begin(tmp_path)


def finish(site, last=71):
    """Return the hours of all launches up to the end of the third day, and the reasons of the outstanding items."""
    site.advance(*range((site.clock.now_ms - NOW_MS) // HOUR_MS + 1, last + 1), work=True)
    reasons = [row["reason"] for row in json.loads(site.cli("runs --outstanding --json"))]
    return sorted(hour for name, hours in site.launched.items() if name != "load" for hour in hours), reasons


def test_every_view_shows_a_pending_cutover_until_it_has_passed(site):
    site.advance(29)
    preview, printed = site.deploy(file=[daily(4)], options="--dry-run", status=10), site.deploy(file=[daily(4)])
    assert all(word in output for word in (at(30), at(52), "--immediately") for output in (preview, printed))
    assert "warnings" not in printed
    before = site.row("tick")
    site.deploy(file=[daily(4)], options="--strict")
    assert site.row("tick").former_times == before.former_times
    (row,) = json.loads(site.cli("schedules --json"))
    assert (row["next"]["at"], row["cutover"]["at"], row["cutover"]["former"][0]["cron"]) == (
        at(30),
        at(30),
        "0 6 * * *",
    )
    assert all("0 6 * * *" in site.cli(line) for line in ("schedules", "show demo/tick"))
    coming = json.loads(site.cli("next demo/tick -n 3 --json"))
    assert [(each["at"], each["rule"]) for each in coming] == [
        (at(30), "former_time"),
        (at(52), "cutover"),
        (at(76), None),
    ]
    assert [each["what"] for each in json.loads(site.cli("why demo/tick --json"))] == ["Succeeded", "cutover"]
    assert finish(site) == ([6, 30, 52], [])
    assert "cutover" not in site.cli("schedules --json") + site.cli("why demo/tick --json")


def test_why_explains_the_new_time_that_did_not_run_and_no_backfill_runs_it(site):
    site.deploy(file=[daily(7)])
    site.advance(8)
    explained = json.loads(site.cli(f"why demo/tick --from {at(0)} --to {at(8)} --json"))
    assert [(each["at"], each["what"]) for each in explained] == [(at(6), "Succeeded"), (at(7), "cutover")]
    assert site.send(daily(7))["schedules"][0]["outcome"] == "unchanged"
    site.cli(f"backfill demo/tick --from {at(0)} --to {at(8)} --force")
    assert finish(site) == ([6, 31, 55], [])


@pytest.mark.parametrize("is_pending", [False, True])
@pytest.mark.parametrize(
    ("settings", "now", "hour", "launched"),
    [({}, 29, 4, [6, 52]), ({}, 30.5, 7, [6, 30, 31, 55]), (ONCE, 30.5, 7, [6, 30, 55])],
    ids=["leaves a day out", "repeats a day", "once still holds"],
)
def test_immediately_names_the_period_and_waits_for_nothing(tmp_path, settings, now, hour, launched, is_pending):
    site = begin(tmp_path, **settings)
    site.advance(min(now, 30), now, work=True)
    if is_pending:
        site.deploy(file=[daily(hour, **settings)])
    (warning,) = site.send(daily(hour, **settings), immediately="true")["warnings"]
    assert "2026-01-02 " in warning
    assert site.send(daily(hour, **settings), immediately="true")["schedules"][0]["outcome"] == "unchanged"
    assert finish(site) == (launched, [])


@pytest.mark.parametrize("name", ["tick", "tock"], ids=["edit", "replacement"])
@pytest.mark.parametrize(("now", "hour", "named"), [(29, 4, 1), (30.5, 7, 1), (29, 7, 0)])
def test_the_retry_of_an_immediate_apply_names_the_same_period(site, name, now, hour, named):
    site.advance(min(now, 30), now, work=True)
    options = f"--prune --yes --immediately --key {site.key()}"
    first = site.deploy(file=[daily(hour, name)], options=options)
    site.advance(now + 0.1)
    retry = site.deploy(file=[daily(hour, name)], options=options)
    assert [each.count("2026-01-02 ") for each in (first, retry)] == [named, named]


def test_a_former_time_runs_the_current_target_in_its_own_zone(site):
    site.advance(29)
    site.deploy(file=[daily(6, timezone="Asia/Tokyo") | {"command": {"argv": ["fixed"]}}])
    coming = json.loads(site.cli("next demo/tick -n 2 --json"))
    assert [each["local"] for each in coming] == ["2026-01-02T06:00:00+00:00", "2026-01-03T06:00:00+09:00"]
    assert (finish(site, 46), site.commands) == (([6, 30, 45], []), ["pay", "fixed", "fixed"])


@pytest.mark.parametrize("command", ["disable demo/tick", "delete demo/tick"])
def test_a_former_time_obeys_a_pause_and_a_deletion(site, command):
    site.advance(29)
    site.deploy(file=[daily(4)])
    site.cli(command)
    assert finish(site) == ([6], [])


def test_a_pause_that_has_left_the_period_without_a_run_gets_a_warning(site):
    site.cli("disable demo/tick")
    site.advance(31)
    site.cli("enable demo/tick")
    (warning,) = site.send(daily(9))["warnings"]
    assert all(word in warning for word in (at(30), at(33), "--immediately"))
    assert "warnings" not in site.send(daily(9), immediately="true")
    assert finish(site) == ([6, 33, 57], [])


def test_a_pause_that_will_stop_a_former_time_gets_a_warning(site):
    site.advance(29)
    site.cli(f"disable demo/tick --until {at(32)}")
    (warning,) = site.send(daily(4))["warnings"]
    assert at(30) in warning
    site.cli("enable demo/tick")
    assert finish(site) == ([6, 30, 52], [])


@pytest.mark.parametrize("cause", ["exclusion", "creation"])
@pytest.mark.parametrize("choice", ["wait", "immediately", "cache"])
def test_a_change_that_drops_a_run_is_refused_unless_its_work_tolerates_that(tmp_path, cause, choice):
    site, work = Site(tmp_path), {"idempotent": True, "required": False} if choice == "cache" else {}
    moved = daily(4, **work, **{"exclude": ["mon-sun 05:30-06:30"]} if cause == "exclusion" else {})
    site.advance(4.5 if cause == "creation" else 0)
    site.deploy(file=[daily(6, **work)])
    site.advance(5)
    if choice != "cache":
        assert f"after {at(6)}" in site.refused(file=[moved], options="--force")
    if choice == "wait":
        site.advance(6, work=True)
    reply = site.send(moved, **{"immediately": "true"} if choice == "immediately" else {})
    assert [at(6) in each for each in reply.get("warnings", ())] == [True] * (choice == "immediately")
    assert finish(site, 28) == ([6, 28] if choice == "wait" else [28], [])


def test_a_day_that_is_excluded_at_both_times_is_omitted_on_purpose(site):
    site.advance(29)
    assert "warnings" not in site.send(daily(4, exclude=[at(30)[:10]]))
    assert finish(site) == ([6, 52], [])


@pytest.mark.parametrize(
    ("hours", "dropped"),
    [
        (["6", "7"], None),
        (["3", "4"], None),
        (["3", "6", "4"], 6),
        (["3", "6", "5"], 6),
        (["6,18", "4,17"], 18),
        (["6", "18", "5"], None),
    ],
)
def test_only_a_first_run_that_is_really_dropped_is_refused(tmp_path, hours, dropped):
    site = Site(tmp_path)
    site.advance(4.5)
    for hour in hours:
        site.advance((site.clock.now_ms - NOW_MS) / HOUR_MS + 0.25)
        reply = site.send(daily(hour))
    assert "warnings" not in reply
    assert f"after {at(dropped)}" in reply["detail"] if dropped else "schedules" in reply


@pytest.mark.parametrize("is_restored", [False, True])
def test_a_first_run_is_not_refused_as_dropped_if_it_stays_in_its_former_zone(tmp_path, is_restored):
    site = Site(tmp_path)
    site.advance(4.5)
    site.deploy(file=[daily("3,22", required=True)])
    (site.restore if is_restored else site.advance)(13)
    site.deploy(file=[daily("10,20", timezone="Asia/Tokyo", required=True)])
    assert finish(site, 25) == (([25], ["restored"]) if is_restored else ([22, 25], []))


def test_a_later_time_may_not_repeat_a_backfilled_first_period(tmp_path):
    site = Site(tmp_path)
    site.advance(7)
    site.deploy(file=[daily(6)])
    site.cli(f"backfill demo/tick --from {at(6)} --to {at(6)} --force")
    site.advance(8, work=True)
    assert f"after {at(9)}" in site.refused(file=[daily(9)], options="--force")
    assert at(9) in site.send(daily(9), immediately="true")["warnings"][0]
    assert not site.send(daily(6)).get("warnings")
    site.advance(9.01)
    site.deploy(file=[daily(9)])
    assert finish(site, 34) == ([6, 33], [])


@pytest.mark.parametrize("paused", ["tick", "mail"])
def test_next_and_why_predict_the_runs_after_a_pause_that_ends(tmp_path, paused):
    site = Site(tmp_path)
    site.deploy(file=[daily(6, max_runs=2 if paused == "tick" else 3), hourly("mail", after="tick")])
    site.cli(f"disable demo/{paused} --until {at(30)}")
    for name in {paused, "mail"}:
        coming = json.loads(site.cli(f"next demo/{name} -n 3 --json"))
        assert [each["at"] for each in coming if not each["skipped"]] == [at(30), at(54)]
        explained = json.loads(site.cli(f"why demo/{name} --from {at(0)} --to {at(80)} --json"))
        assert [each["what"] == "planned" for each in explained] == [False, True, True]
    site.advance(6, 30, 31, 54, 55, 78, 79, work=True)
    assert site.launched["mail"] == [30, 54]


@pytest.mark.parametrize("has_repeated", [False, True])
def test_a_paused_former_time_is_backfilled_without_a_caution_unless_its_day_has_another_edit(tmp_path, has_repeated):
    site = Site(tmp_path)
    site.deploy(file=[daily(2 if has_repeated else "3,6")])
    site.advance(2, 3, 6, 26, work=True)
    site.deploy(file=[daily("3,6")], options="--immediately")
    site.advance(27, 29, work=True)
    site.deploy(file=[daily("1,3,4")])
    site.cli("disable demo/tick")
    site.advance(31)
    site.cli("enable demo/tick")
    assert ("may have run" in site.cli(f"backfill demo/tick --from {at(30)} --to {at(30)}")) == has_repeated


def test_missed_days_keep_their_former_times_for_a_backfill(site):
    site.advance(85)
    site.deploy(file=[daily(16)])
    site.cli(f"backfill demo/tick --from {at(24)} --to {at(85)} --include-skipped")
    assert finish(site, 112) == ([6, 30, 54, 78, 112], [])


@pytest.mark.parametrize("history", ["pruned", "restored", "revived", "renamed", "moved before"])
def test_a_later_time_does_not_pay_again_whatever_became_of_the_first_run(tmp_path, history):
    site, new = begin(tmp_path, retention="1m"), daily(7)
    if history == "pruned":
        site.prune(6.5)
    elif history == "restored":
        site.restore(6.5)
    elif history == "revived":
        site.cli("delete demo/tick")
    elif history == "renamed":
        site.deploy(file=[new])
        new = daily(8, "tock", renamed_from="tick")
    else:
        site.deploy(file=[daily(5)])
    site.deploy(file=[new])
    assert [hour // 24 for hour in finish(site)[0]] == [0, 1, 2]


def test_a_former_time_is_skipped_if_the_new_one_may_have_run_in_lost_history(site):
    site.restore(28.5)
    (warning,) = site.send(daily(4))["warnings"]
    assert at(30) in warning
    assert finish(site) == ([6, 52], ["restored"])


def test_a_first_payday_that_is_skipped_for_a_restore_is_not_refused_as_dropped(tmp_path):
    site = Site(tmp_path)
    site.advance(19)
    site.deploy(file=[hourly("tick", cron="0 18 1,3 * *")])
    site.restore(43)
    site.deploy(file=[hourly("tick", cron="0 9 1,3 * *", shift={"to": "previous"}, exclude=["2026-01-03"])])
    assert finish(site) == ([], ["restored"])


@pytest.mark.parametrize("cause", ["exclusion", "creation"])
@pytest.mark.parametrize("is_restored", [False, True])
def test_the_refusal_of_a_dropped_run_says_that_a_restore_may_hide_it(tmp_path, cause, is_restored):
    site, moved = Site(tmp_path), daily(5, **{"exclude": ["mon-sun 05:30-06:30"]} if cause == "exclusion" else {})
    site.advance(4.5)
    for hour in (3, 6) if cause == "creation" else (6,):
        site.deploy(file=[daily(hour)])
    (site.restore if is_restored else site.advance)(5.5)
    refusal = site.refused(file=[moved], options="--force")
    assert (f"after {at(6)}" in refusal, "restored" in refusal) == (True, is_restored)
    site.deploy(file=[moved], options="--immediately")
    assert finish(site, 29)[0] == [29]


@pytest.mark.parametrize("further", [1, 9])
def test_a_further_restore_does_not_hide_the_history_that_the_first_has_lost(site, further):
    site.restore(28.5)
    for number in range(further):
        site.restore(29 + number / 10)
    site.deploy(file=[daily(4)])
    assert finish(site) == ([6, 52], ["restored"])


@pytest.mark.parametrize("is_recorded", [False, True])
@pytest.mark.parametrize("name", ["tick", "tock"], ids=["edit", "replacement"])
@pytest.mark.parametrize("options", ["", "--immediately"])
def test_a_further_edit_neither_runs_nor_promises_a_time_before_the_skipped_one(site, options, name, is_recorded):
    site.restore(28.5)
    site.deploy(file=[daily(4)])
    if is_recorded:
        site.advance(28.6)
    assert at(29) not in site.deploy(file=[daily(5, name)], options=f"--prune --yes {options}")
    launched, reasons = finish(site, 53)
    assert (launched, set(reasons)) == ([6, 53], {"restored"})


def test_a_new_time_between_two_lost_histories_has_not_run(site):
    site.restore(27)
    site.advance(28.5)
    site.cli("disable demo/tick")  # the backup is as old as its last change
    site.cli("enable demo/tick")
    site.restore(29)
    site.deploy(file=[daily(4)])
    assert finish(site) == ([6, 30, 52], [])


@pytest.mark.parametrize(("edited", "result"), [(49, ([6, 30, 73], ["restored"])), (25, ([6, 33, 57, 73], []))])
def test_a_former_time_is_skipped_if_a_lost_edit_may_have_brought_back_an_earlier_one(site, edited, result):
    for hour in (25, 30, 33, 49):
        site.advance(hour, work=True)
        site.deploy(file=[daily(9 if hour >= edited else 6)])
    site.restore(55)
    site.deploy(file=[daily(1)])
    assert finish(site, 73) == result


@pytest.mark.parametrize(("checked", "hour", "launched"), [(29.999, 7, [6, 30, 55]), (28.999, 5, [6, 30, 53])])
def test_an_occurrence_between_the_check_and_the_commit_moves_the_cutover(site, monkeypatch, checked, hour, launched):
    site.advance(checked)
    submit = site.live.submit
    monkeypatch.setattr(site.live, "submit", lambda op: site.advance(round(checked), work=True) or submit(op))
    (note,) = site.send(daily(hour))["definition_notes"]
    assert at(launched[-1]) in note
    assert finish(site) == (launched, [])


async def test_times_that_another_owner_changes_after_the_check_refuse_the_apply(site, monkeypatch):
    async def submit_second(op):
        monkeypatch.undo()
        await site.apply(daily(5))
        return await site.live.submit(op)

    monkeypatch.setattr(site.owner.management.namespace_locks, "hold", lambda *_: nullcontext())  # owners share no lock
    monkeypatch.setattr(site.live, "submit", submit_second)
    assert (await site.post("apply", {"schedules": [daily(7)]}))["code"] == "stale_plan"


@pytest.mark.parametrize(("now", "hour", "after"), [(29, 4, 30), (30.5, 7, 31)])
def test_below_version_13_a_change_that_must_wait_is_refused_until_the_named_time(site, now, hour, after):
    site.live.version = 12
    site.advance(min(now, 30), now, work=True)
    assert f"after {at(after)}" in site.refused(file=[daily(hour)], options="--force")
    site.advance(after, work=True)
    site.deploy(file=[daily(hour)])
    assert (site.row("tick").splice, finish(site)) == (None, ([6, 30, 48 + hour], []))


def test_below_version_13_a_listed_time_must_also_be_too_late_to_catch_up(tmp_path):
    site, moved = Site(tmp_path), hourly("tick", at=[at(8), at(32), at(56)])
    site.live.version = 12
    site.deploy(file=[hourly("tick", at=[at(6), at(30), at(54)])])
    for hour in (6, 8.5):
        site.advance(hour, work=True)
        assert f"after {at(9)}" in site.refused(file=[moved], options="")
    site.advance(9.01)
    site.deploy(file=[moved])
    assert finish(site) == ([6, 32, 56], [])


@pytest.mark.parametrize("was_dependant", [False, True], ids=["below version 13", "without its upstream"])
def test_a_listed_time_that_has_just_passed_catches_up_if_no_wait_is_needed(tmp_path, was_dependant):
    site, times = Site(tmp_path), [at(6), at(30), at(54)]
    site.live.version = 13 if was_dependant else 12
    site.deploy(
        file=[hourly("load", at=times), hourly("tick", **{"after": "load"} if was_dependant else {"at": times})]
    )
    site.advance(6, 7, 28.5, work=True)
    site.deploy(file=[hourly("load", at=times), hourly("tick", at=[at(28), at(52), at(76)])])
    assert finish(site) == ([6, 28, 52], [])


def test_a_new_upstream_whose_listed_time_has_just_passed_must_wait(tmp_path):
    site, chain = Site(tmp_path), [hourly("load", at=[at(28), at(52), at(76)]), hourly("tick", after="load")]
    site.deploy(file=[hourly("tick", at=[at(6), at(30), at(54)])])
    site.advance(6, 28.5, work=True)
    assert f"after {at(30)}" in site.refused(file=chain, options="--force")
    site.advance(30, work=True)
    site.deploy(file=chain)
    assert finish(site) == ([6, 30, 52], [])


def test_a_later_start_records_the_first_date_of_an_eastern_zone(site):
    site.advance(10)
    site.deploy(file=[daily(6, timezone="Asia/Tokyo", start=at(40))])
    assert finish(site, 46) == ([6, 45], ["period_omitted"])


def test_a_later_start_records_the_run_of_an_interval_that_moves_to_the_week_before(tmp_path):
    site, monday = Site(tmp_path), 4 * 24 + 6
    site.deploy(file=[hourly("tick", every="7d", origin=at(monday - 7 * 24))])
    site.deploy(file=[hourly("tick", every="7d", origin=at(monday - 8 * 24), start=at(monday))])
    site.advance(monday - 24, monday, work=True)
    (row,) = json.loads(site.cli("runs --outstanding --json"))
    assert (row["scheduled_for"], row["reason"]) == (at(monday - 24), "period_omitted")


def test_a_change_of_after_is_refused_while_it_would_leave_a_day_out(site):
    chain = [hourly("load", cron="0 4 * * *"), hourly("tick", "pay", after="load")]
    site.advance(29)
    assert f"after {at(30)}" in site.refused(file=chain, options="--force")
    site.advance(30, work=True)
    site.deploy(file=chain)
    assert finish(site) == ([6, 30, 52], [])


def test_a_change_of_after_is_refused_while_the_start_of_the_new_upstream_would_leave_days_out(site):
    chain = [hourly("load", cron="0 6 * * *", start=at(70)), hourly("tick", "pay", after="load")]
    assert f"after {at(54)}" in site.refused(file=chain, options="--force")
    assert at(30) in site.deploy(file=chain, options="--immediately --dry-run", status=10)
    site.advance(30, 54, work=True)
    site.deploy(file=chain)
    assert finish(site, 78) == ([6, 30, 54, 78], [])


@pytest.mark.parametrize(("edited", "launched"), [(29, [6, 30, 52]), (29.5, [6, 52])], ids=["before", "wrong clock"])
def test_a_rewind_keeps_only_a_cutover_from_before_the_wrong_clock(site, edited, launched):
    site.advance(edited)
    site.deploy(file=[daily(4)])
    site.advance(29.6)
    site.cli("disable demo/tick")
    site.cli("enable demo/tick")
    to_ms = NOW_MS + round(29.2 * HOUR_MS)
    assert site.live.commit(RewindClock(Operation(site.key(), "olga", "digest"), to_ms=to_ms)).detail["finished"]
    site.clock.now_ms = to_ms
    assert site.row("tick").retimed_ms == (NOW_MS + 30 * HOUR_MS if 30 in launched else to_ms)
    assert finish(site) == (launched, [])


def test_a_repeat_that_release_0_12_has_marked_is_still_skipped_after_a_further_edit(site):
    site.move_as_0_12(daily(7))
    printed = site.deploy(file=[daily(9)])
    assert [hour for hour in (7, 9, 33, 57) if f"at {at(hour)}" in printed] == [33, 57]
    assert finish(site) == ([6, 33, 57], [])


def test_a_day_that_release_0_12_has_marked_stays_served_after_an_immediate_edit(site):
    site.move_as_0_12(daily(7))
    site.deploy(file=[daily(5)], options="--immediately")
    site.deploy(file=[daily(9)])
    assert finish(site) == ([6, 33, 57], [])


@pytest.mark.parametrize("is_pending", [False, True])
def test_immediately_repeats_a_day_that_release_0_12_has_marked_as_it_says(site, is_pending):
    site.move_as_0_12(daily(7))
    if is_pending:
        site.deploy(file=[daily(9)])
    (warning,) = site.send(daily(9), immediately="true")["warnings"]
    assert at(9) in warning
    assert finish(site) == ([6, 9, 33, 57], [])


def omit_as_0_12(site, *hours):
    """Move the job to 04:00 at 05:00 on its second day as 0.12.0 did, with an omission for each of these former times."""
    site.advance(29)
    omitted = tuple(Omitted("demo/tick", Omission(NOW_MS + hour * HOUR_MS, 0, "day"), is_kept=True) for hour in hours)
    site.send_as_0_12(daily(4, **{"start": at(hours[-1])} if len(hours) > 1 else {}), omitted=omitted)


@pytest.mark.parametrize(
    ("omitted", "immediate", "further", "launched"),
    [([30], [9], 10, [6, 34, 58]), ([30, 54], [9], 3, [6, 33, 51]), ([30], [2, 9], 3, [6, 33, 51])],
)
def test_a_day_that_release_0_12_omitted_keeps_the_run_that_an_immediate_edit_gives_it(
    site, omitted, immediate, further, launched
):
    omit_as_0_12(site, *omitted)
    for hour in immediate:
        assert "warnings" not in site.send(daily(hour), immediately="true")
    assert "warnings" not in site.send(daily(further))
    assert finish(site) == (launched, [])


def test_a_day_that_release_0_12_omitted_gets_no_run_beside_its_outstanding_item(site):
    omit_as_0_12(site, 30)
    site.deploy(file=[daily(3)], options="--immediately")
    site.advance(31)
    site.deploy(file=[daily(9)])
    assert finish(site) == ([6, 57], ["period_omitted"])


@pytest.mark.parametrize("is_immediate", [False, True])
def test_a_change_of_after_drops_an_omission_of_release_0_12_only_immediately_and_names_it(site, is_immediate):
    chain = [hourly("load", cron="0 4 * * *"), hourly("tick", "pay", after="load")]
    omit_as_0_12(site, 30)
    assert f"after {at(30)}" in site.refused(file=chain, options="--force")
    if not is_immediate:
        site.advance(30.1)
    warnings = site.send(*chain, **{"immediately": "true"} if is_immediate else {}).get("warnings", ())
    assert ["2026-01-02 " in each and at(30) in each for each in warnings] == [True] * is_immediate
    assert finish(site) == ([6, 52], [] if is_immediate else ["period_omitted"])


@pytest.mark.parametrize(("settings", "now"), [({}, 8), (ONCE, 8), (ONCE, 9.5)])
def test_a_first_day_that_release_0_12_left_out_runs_only_by_its_backfill(tmp_path, settings, now):
    site, (skipped_ms, former_ms) = Site(tmp_path), (NOW_MS + hour * HOUR_MS for hour in (6, 9))
    site.advance(7)
    site.deploy(file=[daily(9, **settings)])
    site.advance(7.5)
    gap = Finding(Caution("skipped_period", "demo/tick"), 0, former_ms, skipped_ms, (skipped_ms,))
    omitted = [Omitted("demo/tick", Omission(former_ms, 0, "day"), is_kept=True)] if settings else []
    site.send_as_0_12(daily(6, **settings), findings=(gap,), omitted=tuple(omitted))
    site.advance(now)
    for hour in (10, 11):
        reply = site.send(daily(hour, **settings))
        assert ("warnings" in reply, at(24 + hour) in reply["definition_notes"][0]) == (False, True)
    site.advance(11, 12, work=True)
    (row,) = json.loads(site.cli("runs --outstanding --json"))
    assert (row["scheduled_for"], row["reason"], site.commands) == (at(6), "retimed", [])
    site.cli(unmarked_command_of(row["outstanding"]).removeprefix("fencepost "))
    assert finish(site) == ([6, 35, 59], [])


@pytest.mark.parametrize("settings", [{}, ONCE, {"shift": {"to": "next"}, "exclude": ["2026-12-25"]}])
def test_days_that_a_wrong_clock_missed_behind_a_lost_former_time_run_after_the_rewind(tmp_path, settings):
    site, mail = Site(tmp_path), hourly("mail", after="tick")
    site.deploy(file=[daily(6, **settings), mail])
    site.advance(6, 7, work=True)
    site.restore(28.5)
    site.deploy(file=[daily(4, **settings), mail])
    site.advance(90)
    to_ms = NOW_MS + 29 * HOUR_MS
    assert site.live.commit(RewindClock(Operation(site.key(), "olga", "digest"), to_ms=to_ms)).detail["finished"]
    site.clock.now_ms = to_ms
    site.advance(30, 31, 52, 53, 76, 77, work=True)
    assert site.launched == {"tick": [6, 52, 76], "mail": [6, 52, 76]}
    assert {row["scheduled_for"] for row in json.loads(site.cli("runs --outstanding --json"))} == {at(30)}


@pytest.mark.parametrize("settings", [{}, ONCE])
def test_days_that_a_wrong_clock_missed_behind_an_omission_run_after_the_rewind(tmp_path, settings):
    site = Site(tmp_path)
    file = [daily(6, **settings), hourly("mail", after="tick")]
    site.deploy(file=file)
    site.advance(6, 7, work=True)
    site.deploy(file=[daily(6, start=at(40), **settings), file[1]])
    site.advance(90)
    to_ms = NOW_MS + 8 * HOUR_MS
    assert site.live.commit(RewindClock(Operation(site.key(), "olga", "digest"), to_ms=to_ms)).detail["finished"]
    site.clock.now_ms = to_ms
    site.deploy(file=file)
    site.advance(30, 31, 54, 55, 78, 79, work=True)
    assert site.launched == {"tick": [6, 54, 78], "mail": [6, 54, 78]}
    assert {row["scheduled_for"] for row in json.loads(site.cli("runs --outstanding --json"))} == {at(30)}
