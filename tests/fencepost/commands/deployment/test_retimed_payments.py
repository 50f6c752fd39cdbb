"""Counts the payments of a schedule under `idempotent = false` whose time is changed. Hour 24 is the second midnight."""

import asyncio
import json
from contextlib import nullcontext
from functools import partial
from unittest.mock import AsyncMock

import pytest

from tests.support.deployments import Site, hourly
from tests.support.management import NOW_MS
from tests.support.occurrences import FIXED, HOUR_MS, at, hour_of


def payment(hours, name="tick", **settings):
    return hourly(name, "pay", **{"cron": f"0 {hours} * * *", "idempotent": False} | settings)


def payout(after="load", **settings):
    return hourly("tick", "pay", after=after, idempotent=False, **settings)


def load(hours):
    return hourly("load", cron=f"0 {hours} * * *", idempotent=True)


def paid_until(site, last):
    """Run each whole hour up to `last`, and return the scheduled hours of all payments so far."""
    now = (site.clock.now_ms - NOW_MS) // HOUR_MS
    site.advance(*range(now + 1, last + 1), work=True)
    return sorted(hour for name, hours in site.launched.items() if name.startswith("tick") for hour in hours)


def outstanding(site):
    rows, _ = json.JSONDecoder().raw_decode(site.cli("runs --outstanding --json"))  # a note on late work may follow
    return sorted((row["schedule"], hour_of(row["scheduled_for"]), row["reason"]) for row in rows)


def skipped_repeats(site):
    """Return the occurrences that were skipped as repeats, whether or not they are outstanding."""
    rows = site.db.execute("SELECT schedule, first_ms FROM skips WHERE reason = 'earlier_definition'")
    return sorted((name, (at_ms - NOW_MS) / HOUR_MS, "earlier_definition") for name, at_ms in rows)


def surplus(*hours, name="tick"):
    return [(name, hour, "earlier_definition") for hour in hours]


def occurrence(hour, name="tick"):
    return f"demo/{name} --from {at(hour)} --to {at(hour)}"


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


@pytest.fixture
def paid(site):
    """A daily payment that was made at 06:00."""
    site.deploy(file=[payment(6, retention="1m")])
    site.advance(6, 6.1, work=True)
    return site


@pytest.mark.parametrize("moved", [payment(7), payment(6, timezone="Atlantic/Cape_Verde")], ids=["cron", "zone"])
@pytest.mark.parametrize("route", ["file", "code", "request"])
def test_a_later_time_does_not_pay_again(paid, moved, route):
    note = paid.send(moved)["definition_notes"][0] if route == "request" else paid.deploy(**{route: [moved]})
    assert at(31) in note
    assert paid_until(paid, 31) == [6, 31]
    assert (skipped_repeats(paid), outstanding(paid)) == ([], [])


@pytest.mark.parametrize(("hours", "backfilled"), [("5", [-19]), ("5,18", [-19, -6, 5])])
def test_a_backfill_from_before_the_creation_needs_force_to_repeat_the_first_day(site, hours, backfilled):
    site.advance(12)
    site.deploy(file=[payment(18)])
    site.advance(18, 19, work=True)
    site.deploy(file=[payment(hours)])
    site.cli(f"backfill demo/tick --from {at(-24)} --to {at(12)}")
    assert sorted(site.drain()) == [*backfilled, 18]
    site.cli(f"backfill {occurrence(5)} --force")
    assert site.drain().count(5) == 1


def test_a_time_that_is_added_during_a_pause_adds_nothing_to_a_day_that_has_pruned_history(paid):
    paid.cli("disable demo/tick")
    prune_payments(paid, 7)
    paid.advance(34)
    paid.deploy(file=[payment(9)])
    paid.cli(f"backfill demo/tick --from {at(9)} --to {at(33)}")
    assert paid.drain() == [6, 30]


@pytest.mark.parametrize("cause", ["surplus", "outage", "pause"])
def test_only_a_forced_backfill_runs_it(paid, cause):
    paid.move_as_0_12(payment(7))
    if cause == "pause":
        paid.cli(f"disable demo/tick --until {at(9)}")
    paid.advance(7 if cause == "surplus" else 9, work=True)
    paid.cli(f"backfill {occurrence(7)} --include-skipped")
    assert paid.drain() == [6]
    paid.cli(f"backfill {occurrence(7)} --force")
    assert (paid.drain(), outstanding(paid)) == ([6, 7], [])


@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize(
    "edits",
    [
        [payment(7), payment(8)],
        [payment(5), payment(8)],
        [payment(8), payment(8, expect="2d")],
        [payment(8), payment(6), payment(8), payment(6), payment(8)],
        [payment(8, start=at(32)), payment(8)],
        [payment(8, exclude=[at(8)[:10]]), payment(8)],
        [payment(8, idempotent=True), payment(8)],
        [payment(8, cron="0 8 29 2 *"), payment(8)],
        [payment(8), None, payment(8)],
        [payment(8), payment(8, "tick-2")],
        [payment(8, "tick-2", renamed_from="tick")],
        [payment(8, "tick-2")],
        [payment(7, "tick-2"), payment(8, "tick-3")],
        [payment(8 - n % 2, f"tick-{n}") for n in range(9)],
    ],
)
def test_further_edits_and_renames_add_no_payment(paid, edits, is_pruned):
    if is_pruned:
        paid.prune(6.5)
    for edit in edits:
        paid.deploy(file=[edit or hourly("other")])
    assert paid_until(paid, 32) == [6, 32]


def test_next_and_why_predict_the_skip_and_the_list_explains_it(paid):
    paid.move_as_0_12(payment(7, **FIXED))
    rows = json.loads(paid.cli("next demo/tick -n 2 --json"))
    assert [row["skipped"] for row in rows] == ["earlier_definition", None]
    assert "the work is not idempotent" in paid.cli(f"why {occurrence(7)}")
    paid.advance(7)
    assert "times changed" in paid.cli("runs --outstanding")
    paid.cli(f"resolve {occurrence(7)} --not-needed --because paid")
    assert (paid_until(paid, 31), outstanding(paid)) == ([6, 31], [])


@pytest.mark.parametrize("other", [{"at": [at(8)]}, {"cron": "0 8 * * *"}])
def test_only_the_moved_one_of_several_triggers_waits(site, other):
    site.send(payment(6, cron=None, triggers=[{"cron": "0 6 * * *"}, other]))
    site.advance(6, work=True)
    site.send(payment(7, cron=None, triggers=[{"cron": "0 7 * * *"}, other]))
    assert (paid_until(site, 9), skipped_repeats(site)) == ([6, 8], [])


def test_a_monthly_payment_that_moves_to_the_28th(site):
    site.deploy(file=[payment(6, cron="0 6 1 * *", retention="1d")])
    site.advance(6, work=True)
    site.prune(100)
    site.deploy(file=[payment(6, cron="0 6 28 * *", retention="1d")])
    january, february = 27 * 24 + 6, 58 * 24 + 6
    site.advance(january, february, work=True)
    site.prune(february + 100)
    assert (site.launched["tick"], outstanding(site)) == ([6, february], [])


async def test_an_old_replica_that_applies_between_the_check_and_the_commit(site, monkeypatch):
    await site.apply(payment(6))
    site.advance(6, work=True)
    await site.apply(payment(7))

    async def submit_second(op):
        monkeypatch.undo()
        await site.apply(payment(6))
        return await site.live.submit(op)

    monkeypatch.setattr(site.owner.management.namespace_locks, "hold", lambda *_: nullcontext())  # as at another owner
    monkeypatch.setattr(site.live, "submit", submit_second)
    assert (await site.post("apply", {"schedules": [payment(7)]}))["code"] == "stale_plan"
    await site.apply(payment(7))
    assert paid_until(site, 31) == [6, 31]


def delay_commits(site, monkeypatch, after_each=lambda: None):
    """Give other requests time to be checked while an operation is being replicated."""
    submit = site.live.submit

    async def replicate(op):
        for _ in range(200):
            await asyncio.sleep(0)
        result = await submit(op)
        after_each()
        return result

    monkeypatch.setattr(site.live, "submit", replicate)


async def test_a_payment_between_two_simultaneous_applies(site, monkeypatch):
    await site.apply(payment(7))
    site.advance(5.999)
    delay_commits(site, monkeypatch, lambda: site.advance(6, work=True))
    await asyncio.gather(site.apply(payment(6)), site.apply(payment(7)))
    assert paid_until(site, 31) == [6, 31]


async def test_two_simultaneous_applies_do_not_each_create_a_copy(site, monkeypatch):
    delay_commits(site, monkeypatch)
    bodies = [{"schedules": [payment(6, name)]} for name in ("tick", "tick-2")]
    replies = await asyncio.gather(*(site.post("apply", body, source="file", set="billing") for body in bodies))
    assert [reply.get("code") for reply in replies] == [None, "possible_duplicate"]
    assert paid_until(site, 6) == [6]


def count_submissions(site, monkeypatch):
    """Delay commits, and return a list that gets the number of operations submitted by the time of each."""
    counts = []
    delay_commits(site, monkeypatch, lambda: counts.append(submit.call_count))
    submit = AsyncMock(wraps=site.live.submit)
    monkeypatch.setattr(site.live, "submit", submit)
    return counts


async def test_an_apply_that_links_two_schedules_makes_their_waiting_applies_take_turns(site, monkeypatch):
    await site.apply(load(6), payment(6))
    submitted_at_commits = count_submissions(site, monkeypatch)
    await asyncio.gather(site.apply(payout()), site.apply(load(7)), site.apply(payment(8)))
    assert submitted_at_commits == [1, 2, 3]


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(
    ("other", "query", "is_independent"),
    [
        pytest.param(hourly("new"), {}, True, id="other work"),
        pytest.param(hourly("tick", "refund"), {}, False, id="same name"),
        pytest.param(payment(8, "new"), {}, True, id="same target at other times"),
        pytest.param(payment(7, "new"), {}, False, id="copy"),
        pytest.param(hourly("new", renamed_from="tick"), {}, False, id="rename"),
        pytest.param(hourly("old"), {}, False, id="former name"),
        pytest.param(hourly("new", after="tick"), {}, False, id="dependant"),
        pytest.param(hourly("report"), {}, False, id="former dependant"),
        pytest.param(hourly("new"), {"source": "file", "set": "new", "prune": "true"}, False, id="pruning"),
        pytest.param(hourly("new"), {"source": "file", "set": "new"}, False, id="set"),
    ],
)
async def test_only_independent_applies_are_replicated_together(site, monkeypatch, other, query, is_independent, order):
    await site.apply(payment(6, "old"))
    await site.apply(payment(6, renamed_from="old"), hourly("report", after="tick"))
    submitted_at_commits = count_submissions(site, monkeypatch)
    post = partial(site.post, "apply", force="true")
    applies = [post({"schedules": [payment(7)]}), post({"schedules": [other]}, **query)]
    await asyncio.gather(*applies[::order])
    assert submitted_at_commits == ([2, 2] if is_independent else [1, 2])


@pytest.mark.parametrize(
    ("idempotent", "is_stored", "expected"),
    [
        pytest.param((True, True), False, [2, 2], id="harmless copies"),
        pytest.param((False, False), True, [2, 2], id="stored payments"),
        pytest.param((False, True), False, [1, 2], id="a new payment first"),
        pytest.param((True, False), False, [1, 2], id="a new payment second"),
    ],
)
async def test_copies_take_turns_only_if_one_may_get_a_warning(site, monkeypatch, idempotent, is_stored, expected):
    copies = [payment(6, name, idempotent=each) for name, each in zip("ab", idempotent, strict=True)]
    if is_stored:
        await site.apply(*copies)
    submitted_at_commits = count_submissions(site, monkeypatch)
    replies = await asyncio.gather(*(site.post("apply", {"schedules": [each]}, force="true") for each in copies))
    assert submitted_at_commits == expected
    assert ["same work" in str(reply.get("warnings")) for reply in replies] == [False, expected == [1, 2]]


async def test_an_apply_waits_only_for_its_own_namespaces(site):
    async with site.owner.management.namespace_locks.hold(frozenset({"a", "b"}), AsyncMock(return_value=None)):
        orders = (["a/x", "b/x"], ["b/y", "a/y"])
        waiting = asyncio.gather(*(site.apply(*map(hourly, names)) for names in orders))
        await site.apply(payment(6))
        assert site.names() == {"tick"}
    await waiting
    assert site.names() == {"tick", "a/x", "b/x", "a/y", "b/y"}


@pytest.mark.parametrize("moved", [payment(7), payment(6, timezone="Atlantic/Cape_Verde")], ids=["cron", "zone"])
def test_old_and_new_replicas_that_take_turns_all_day(paid, moved):
    for turn in range(1, 34):
        paid.send(payment(6))
        paid.send(moved)
        paid.advance(6 + turn / 4, work=True)
    assert (paid_until(paid, 31), outstanding(paid)) == ([6, 31], [])


def test_a_restore_keeps_the_cutover(paid):
    paid.deploy(file=[payment(7)])
    paid.restore(6.5)
    assert paid_until(paid, 31) == [6, 31]


def test_a_payment_that_a_restore_may_have_lost_counts(paid):
    paid.restore(30.5)
    paid.deploy(file=[payment(7)])
    assert (paid_until(paid, 55), outstanding(paid)) == ([6, 55], [("tick", 30, "restored")])


@pytest.mark.parametrize("overlap", ["queue_all", "cancel_previous"])
def test_an_unfinished_payment_counts_and_is_left_alone(site, overlap):
    site.deploy(file=[payment(6, overlap=overlap, catch_up={"window": "1d"})])
    site.advance(6)
    site.deploy(file=[payment(7, overlap=overlap)])
    assert paid_until(site, 8) == [6]


@pytest.mark.parametrize(
    ("command", "payments"),
    [
        ("runs", []),
        (f"resolve {occurrence(6)} --done --because paid", []),
        (f"backfill {occurrence(6)} --include-skipped", [6]),
    ],
)
def test_a_missed_payment_is_not_made_at_the_new_time(site, command, payments):
    site.deploy(file=[payment(6)])
    site.advance(8)
    site.deploy(file=[payment(9)])
    site.cli(command)
    assert paid_until(site, 10) == payments


@pytest.mark.parametrize(
    ("old", "hour", "edits", "payments"),
    [
        ("6,18", 6, ["7,19"], [6, 19]),
        ("6,18", 6, ["7,19", "6,18"], [6, 18]),
        ("6,18", 18, ["19,20", "21,22"], [6, 18]),
        ("6", 6, ["7", "6,7"], [6, 7]),
        ("6", 5, ["7"], [7]),
    ],
)
def test_a_day_keeps_its_number_of_payments(site, old, hour, edits, payments):
    site.deploy(file=[payment(old)])
    paid_until(site, hour)
    for hours in edits:
        site.deploy(file=[payment(hours)])
    assert (paid_until(site, 23), skipped_repeats(site)) == (payments, [])


def test_any_earlier_payment_of_the_period_counts(site):
    site.deploy(file=[payment("6,12")])
    site.advance(6, 14, work=True)
    site.deploy(file=[payment("7,15")])
    assert (paid_until(site, 16), skipped_repeats(site)) == ([6], [])


def test_a_close_run_on_the_next_day_is_paid(site):
    site.deploy(file=[payment(23)])
    site.advance(23, work=True)
    site.deploy(file=[payment(0)])
    assert paid_until(site, 24) == [23, 24]


@pytest.mark.parametrize("is_declared", [True, False])
def test_a_retimed_load_runs_again_without_its_payout(site, is_declared):
    dependants = [hourly("check", after="load", idempotent=True), payout("check")]
    site.deploy(file=[load(6), *dependants])
    site.advance(6, work=True)
    site.move_as_0_12(load(7), *dependants * is_declared)
    assert (paid_until(site, 31), site.launched["check"], skipped_repeats(site)) == ([6, 31], [6, 7, 31], surplus(7))
    site.cli(f"backfill {occurrence(7)} --force")
    assert (site.drain(), skipped_repeats(site)) == ([6, 31, 7], [])


def test_a_payout_that_still_waits_counts(site):
    concurrent = {"overlap": "allow", "max_concurrent": 2}
    site.deploy(file=[load(6) | concurrent, payout()])
    site.advance(6)
    slow = site.start()
    site.move_as_0_12(load(7) | concurrent, payout())
    site.advance(7, work=True)
    site.finish(slow)
    assert (site.drain(), skipped_repeats(site)) == ([6], surplus(7))


def test_one_forced_backfill_runs_the_whole_chain(site):
    site.deploy(file=[load(6) | {"idempotent": False}, payout()])
    site.advance(6, work=True)
    site.move_as_0_12(load(7) | {"idempotent": False}, payout())
    assert (paid_until(site, 7), outstanding(site)) == ([6], [])
    site.cli(f"backfill {occurrence(7, 'load')} --force")
    assert (site.drain(), outstanding(site)) == ([6, 7], [])


def interval(origin, name="tick", **settings):
    return hourly(name, "pay", **{"every": "10h", "origin": at(origin), "idempotent": False} | settings)


def test_nothing_runs_before_the_origin(site):
    site.deploy(file=[interval(25)])
    assert paid_until(site, 35) == [25, 35]


@pytest.mark.parametrize("event", ["edit", "rename", "prune", "delete", "restore"])
def test_an_origin_keeps_its_times(site, event):
    site.deploy(code=[interval(-7)])
    assert paid_until(site, 4) == [3]
    if event == "restore":
        site.restore(4.5)
    elif event == "delete":
        site.cli("delete demo/tick")
    elif event == "prune":
        site.deploy(code=[hourly("other")])
    site.deploy(code=[interval(-7, "tick-2" if event == "rename" else "tick", expect="1d")])
    assert (paid_until(site, 23), outstanding(site)) == ([3, 13, 23], [])


@pytest.mark.parametrize(
    "moved", [payment(9), payment(9, "tick-2"), interval(9, every="24h")], ids=["cron", "replaced", "origin"]
)
@pytest.mark.parametrize("cause", ["outage", "pause"])
@pytest.mark.parametrize("is_triggered_first", [True, False])
def test_a_missed_payment_that_was_triggered_is_not_made_again(site, moved, cause, is_triggered_first):
    site.deploy(file=[payment(6, required=False)])
    if cause == "pause":
        site.cli(f"disable demo/tick --until {at(8)}")
    site.advance(8)
    if is_triggered_first:
        site.cli("trigger demo/tick")
        site.drain()
    site.deploy(file=[moved | {"required": False}])
    if not is_triggered_first:
        site.advance(8.5)
        site.cli(f"trigger demo/{moved['name']}")
        site.drain()
    assert (len(paid_until(site, 10)), skipped_repeats(site)) == (1, [])


def test_a_payout_that_was_triggered_after_its_load_failed(site):
    site.deploy(file=[load(6) | {"retry": {"attempts": 1}}, payout()])
    site.advance(6)
    site.finish(site.start(), succeeded=False)
    site.cli("trigger demo/tick")
    site.drain()
    site.move_as_0_12(load(7), payout())
    assert (paid_until(site, 8), outstanding(site)) == (
        [6],
        [("load", 6, "exit"), ("tick", 6, "not_succeeded")],
    )
    assert skipped_repeats(site) == surplus(7)


def prune_payments(site, hour):
    site.advance(hour, work=True)
    site.prune(hour)
    assert not site.db.execute("SELECT 1 FROM runs").fetchall()
