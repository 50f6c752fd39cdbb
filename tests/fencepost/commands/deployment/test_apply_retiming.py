"""Moving a daily, idempotent job to another hour, with the advice that `apply` and `why` print. Hour 24 is the second midnight."""

from contextlib import nullcontext

import pytest

from tests.support.deployments import Site, advised_keys, hourly
from tests.support.occurrences import at


def daily(hour, name="tick", **settings):
    return hourly(name, "pay", cron=f"0 {hour} * * *", idempotent=True, **settings)


LISTED = hourly("tick", "pay", at=[at(31), at(55)], idempotent=False)
"""A payment whose repeat nothing would skip."""


@pytest.fixture
def site(tmp_path):
    """A job that is due at 06:00, and has run on the first day."""
    site = Site(tmp_path)
    site.deploy(file=[daily(6, retention="1m")])
    site.advance(6, work=True)
    return site


def run_until(site, first, last):
    """Run each hour of a range, and return the scheduled hours of all launches so far."""
    site.advance(*range(first, last + 1), work=True)
    return sorted(hour for hours in site.launched.values() for hour in hours)


@pytest.mark.parametrize("moved", [daily(7), daily(6, timezone="Atlantic/Cape_Verde"), daily(7, "renamed")])
def test_a_later_hour_names_the_start_that_prevents_a_second_run(site, moved):
    output = site.deploy(file=[moved], options="--prune --yes --strict")
    assert f"note: demo/{moved['name']}: ran at {at(6)}, and will run again in the same period at {at(7)}" in output
    site.deploy(file=[moved | advised_keys(output)], options="--prune --yes --strict")
    assert run_until(site, 7, 31) == [6, 31]


def test_the_advised_start_can_be_removed_once_the_second_run_has_passed(site):
    site.deploy(file=[daily(7, start=at(31))], options="--strict")
    assert "will run again" in site.deploy(file=[daily(7)], options="--dry-run", status=10)
    site.advance(8, work=True)
    site.deploy(file=[daily(7)], options="--strict")
    assert run_until(site, 9, 31) == [6, 31]


@pytest.mark.parametrize("history", ["pruned", "paused", "moved before", "not planned yet", "restored"])
def test_a_second_run_is_noticed_whatever_became_of_the_first(site, history):
    if history == "pruned":
        site.prune(6.5)
    elif history == "paused":
        site.cli("disable demo/tick")
    elif history == "moved before":
        site.deploy(file=[daily(5)], options="--strict")
    elif history == "restored":
        site.restore(30.5)
    else:
        site.clock.now_ms += 24 * 3_600_000
    assert "will run again" in site.deploy(file=[daily(7)])


def test_a_job_that_begins_to_follow_a_later_one_can_be_paused_for_the_day(site):
    warning = site.deploy(file=[hourly("load", cron="0 7 * * *"), hourly("tick", "pay-more", after="load")])
    site.follow(warning, "disable")
    run_until(site, 7, 31)
    assert site.launched["tick"] == [6, 31]


@pytest.mark.parametrize("adviser", ["apply", "why"])
@pytest.mark.parametrize("settings", [{}, {"required": False}], ids=["default", "not required"])
def test_the_day_that_an_earlier_hour_leaves_out_is_backfilled_without_force(site, adviser, settings):
    site.advance(29.5)
    advice = site.deploy(file=[daily(5, **settings)])
    assert f"no longer runs at {at(30)}, and next runs at {at(53)}" in advice
    if adviser == "why":
        site.deploy(file=[daily(5, expect="2d", **settings)])  # which outdates the command that the apply printed
        advice = site.cli(f"why demo/tick --from {at(0)}")
        # Only required work has a record of the day.
        assert (f"was changed at {at(29.5)}" if settings else "earlier_definition") in advice
    assert "--force" not in advice
    site.follow(advice, "backfill")
    assert run_until(site, 30, 53) == [6, 29, 53]


def test_strict_accepts_an_earlier_hour_once_the_old_one_has_passed(site):
    site.advance(29.5)
    assert f"apply after {at(30)}" in site.refused(file=[daily(5)], options="--strict")
    site.advance(30, work=True)
    site.deploy(file=[daily(5)], options="--strict")
    assert run_until(site, 31, 53) == [6, 30, 53]


async def test_a_backfill_runs_only_the_day_that_was_left_out(site):
    site.advance(29.5)
    await site.apply(daily(5))
    await site.backfill(0, 29.5)
    assert site.drain() == [6, 29]


async def test_a_day_that_a_later_change_serves_is_no_longer_left_out(site):
    for hour, due in ((29.5, 5), (29.6, 6), (30.5, 5)):
        site.advance(hour, work=True)
        reply = await site.apply(daily(due))
        assert ("warnings" in reply) is (hour == 29.5)
    await site.backfill(0, 30.5)
    assert site.drain() == [6, 30]


def test_a_day_that_is_not_proved_unserved_needs_force(site, monkeypatch):
    monkeypatch.setattr("fencepost.runner.workers.fleet.Fleet.has_listed_all", lambda _: True)
    site.restore(29.2)
    site.advance(29.5)
    warning = site.deploy(file=[daily(5)])
    assert "--force" in warning
    site.follow(warning, "backfill")
    assert site.drain() == [6, 29]


def test_a_new_interval_that_leaves_a_day_out_offers_a_manual_run_unless_it_is_required(site):
    site.advance(29.5)
    warning = site.deploy(file=[hourly("tick", "pay", every="24h", required=False)])
    assert "Pending" in site.follow(warning, "trigger")


@pytest.mark.parametrize(
    ("moved", "strict", "code"),
    [(LISTED, "true", "strict"), (LISTED, "false", "stale_plan"), (daily(5), "false", None)],
)
async def test_a_run_between_the_check_and_the_commit_is_not_repeated(site, monkeypatch, moved, strict, code):
    site.advance(29.999)
    submit = site.live.submit
    monkeypatch.setattr(site.live, "submit", lambda op: site.advance(30, work=True) or submit(op))
    reply = await site.post("apply", {"schedules": [moved]}, strict=strict)
    await site.backfill(0, 30)
    assert (reply.get("code"), run_until(site, 31, 32)) == (code, [6, 30])
    assert "warnings" not in reply


def test_a_warning_covers_the_time_between_the_check_and_the_commit(site, monkeypatch):
    site.advance(28.999)
    submit = site.live.submit
    with monkeypatch.context() as patch:
        patch.setattr(site.live, "submit", lambda op: site.advance(29, work=True) or submit(op))
        (warning,) = site.send(daily(5))["warnings"]
    site.follow(warning, "backfill")
    assert run_until(site, 31, 32) == [6, 29]


@pytest.mark.parametrize(
    ("other", "strict", "code", "kinds"),
    [(5, "false", None, ["concurrent_retiming"]), (5, "true", "stale_plan", []), (6, "false", None, [])],
)
async def test_times_that_another_owner_changes_after_the_check(site, monkeypatch, other, strict, code, kinds):
    site.advance(28.999)

    async def submit_second(op):
        monkeypatch.undo()
        await site.apply(daily(other))
        site.advance(29, work=True)
        return await site.live.submit(op)

    monkeypatch.setattr(site.owner.management.namespace_locks, "hold", lambda *_: nullcontext())  # owners share no lock
    monkeypatch.setattr(site.live, "submit", submit_second)
    reply = await site.post("apply", {"schedules": [daily(6)]}, strict=strict)
    assert reply.get("code") == code
    assert [each["kind"] for each in reply.get("cautions", ())] == kinds
    assert ("another apply" in str(reply.get("warnings"))) is bool(kinds)


def paydays(*hours):
    return hourly("tick", "pay", at=[at(hour) for hour in hours])


@pytest.fixture
def listed(tmp_path):
    """A job with a list of times two weeks apart, at 10:00 on the day of its first run."""
    site = Site(tmp_path)
    site.deploy(file=[paydays(9, 345, 681)])
    site.advance(9, work=True)
    site.clock.now_ms += 3_600_000
    return site


@pytest.mark.parametrize("first", [14, 9.99, 33], ids=["later today", "just past", "tomorrow"])
def test_a_list_of_times_is_not_moved_into_a_period_that_has_run(listed, first):
    moved = paydays(first, 350, 686)
    message = listed.refused(file=[moved], options="--strict")
    assert f"ran at {at(9)}, and will run again in the same period at {at(first)}" in message
    listed.deploy(file=[paydays(9, 350, 686)], options="--strict")
    listed.advance(10, 14, 33, 350, work=True)
    assert listed.launched["tick"] == [9, 350]


@pytest.mark.parametrize(
    ("past", "future", "was_dropped"),
    [((9,), (345, 681), False), ((7, 9), (345,), False), ((7, 9), (), False), ((9,), (345, 681), True)],
    ids=["one past time", "two past times", "no later time", "dropped by an earlier apply"],
)
@pytest.mark.parametrize("is_wanted", [True, False])
def test_the_advice_for_a_refused_list_passes(tmp_path, past, future, was_dropped, is_wanted):
    site = Site(tmp_path)
    site.deploy(file=[paydays(*past, *future)])
    site.advance(*past, 9.25, work=True)
    if was_dropped:
        site.deploy(file=[paydays(*future)], options="--strict")
    message = site.refused(file=[paydays(9.5, *future)], options="--strict")
    assert f"to add that run, keep {at(9)} and any other past times in `at`" in message
    assert f"to leave it out, keep them and remove {at(9.5)}" in message
    due = [*past, 9.5] if is_wanted else [*past]
    site.deploy(file=[paydays(*due, *future)], options="--strict")
    site.advance(9.5, work=True)
    assert site.launched["tick"] == due


@pytest.mark.parametrize("hours", [(9, 14, 345, 681), (345, 681), (345, 681, 1_017), (9, 350, 686), (9, 681)])
def test_times_can_be_added_to_a_list_and_removed_and_future_ones_moved(listed, hours):
    listed.deploy(file=[paydays(*hours)], options="--strict")


def test_a_single_time_can_be_set_again(tmp_path):
    site = Site(tmp_path)
    site.deploy(file=[paydays(9)])
    site.advance(9, work=True)
    site.deploy(file=[paydays(14)], options="--strict")
