"""`show`, `why`, `next`, `recover` and the console name a run's period, and offer nothing that `once` would skip."""

import asyncio
import re
from datetime import UTC, date, datetime

import pytest

from fencepost.models.periods import period_label
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.once import recent_periods
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.console import console
from tests.support.recovering import DONE, RUN, Person
from tests.support.required import MINUTE_MS, Site, schedule

DAY = 24 * 60
ONCE = {"id": "payout", "per": "day"}
PARAMS = {"dry_run": {"type": "boolean", "default": False}}


class Payout(Site):
    """Pays daily at 06:00. Minute 0 is the midnight that begins day 0, and the clock starts an hour later."""

    @classmethod
    async def declared(cls, **settings):
        site = cls()
        site.start_ms = (site.clock.now_ms // (DAY * MINUTE_MS) + 1) * DAY * MINUTE_MS
        site.go_to(0, hour=1)
        await site.apply(schedule(**{"cron": "0 6 * * *", "once": ONCE, "params": PARAMS, **settings}))
        return site

    def go_to(self, day, hour):
        self.clock.now_ms = self.at_ms(day * DAY + hour * 60)

    def date(self, day):
        return datetime.fromtimestamp(self.at_ms(day * DAY) / 1_000, UTC).date().isoformat()

    def occurrence(self, day):
        """Plan a day's occurrence, and return its run even if that is skipped."""
        self.due(day * DAY + 360)
        return queries.run_or_skip_at(self.db, self.row().schedule_id, self.at_ms(day * DAY + 360)).run_id

    def miss(self, first, last):
        self.skip(first * DAY + 360, last * DAY + 360, every=DAY)

    async def trigger(self, **params):
        today = datetime.fromtimestamp(self.clock.now_ms // 1_000, UTC).date().isoformat()
        return (await self.named("/v1/trigger", params=params, period=today if params else None))["run_id"]

    async def printed(self, line):
        return " ".join((await self.cli(line)).out.split())

    async def why(self, day):
        at = self.at(day * DAY + 360)
        return await self.printed(f"why demo/payout --from {at} --to {at}")

    async def periods(self):
        (row,) = await self.get("/v1/schedules", schedule="demo/payout")
        days = {self.date(day): day for day in range(40)}
        return {days[each["first"]]: each["state"] for each in row["periods"]}


@pytest.mark.parametrize(
    ("per", "label"),
    [
        ("day", "2024-07-01"),
        ("week", "the week of 2024-07-01"),
        ("month", "2024-07"),
        ("quarter", "2024-Q3"),
        ("year", "2024"),
    ],
)
def test_each_kind_of_period_has_a_label(per, label):
    assert period_label(per, date(2024, 7, 1)) == label


async def test_an_occurrence_that_a_trigger_replaced_is_explained_before_and_after_its_time():
    site = await Payout.declared()
    manual = site.succeed(await site.trigger())
    hold = f"{site.date(0)} is held by manual run {manual}"
    assert f"period {site.date(0)} (payout, once per day)" in await site.printed(f"show {manual}")
    assert (await site.printed("next demo/payout -n 2")).count(hold) == 1
    assert f"period_held {hold}" in await site.why(0)

    skip = site.occurrence(0)
    for text in (await site.printed(f"show {skip}"), await site.why(0)):
        assert f"{hold}; the same work is done, so this skip needs no decision" in text
        assert not re.search("fencepost (rerun|backfill)|run it again", text)
    assert f"period_held by run {manual}" in await site.printed("runs")
    assert "held" not in await site.printed("next demo/payout")


async def test_why_offers_a_backfill_only_while_the_period_is_free():
    site = await Payout.declared()
    site.miss(0, 0)
    assert "fencepost backfill" in await site.why(0)
    test = site.succeed(await site.trigger(dry_run=True))
    text = await site.why(0)
    assert f"is held by manual run {test}" in text
    assert "fencepost backfill" not in text


@pytest.mark.parametrize("holder", ["succeeded", "unfinished"])
def test_recover_does_not_ask_about_a_skip_that_a_matching_run_answers_for(holder):
    site = asyncio.run(Payout.declared())
    manual = site.launch(asyncio.run(site.trigger()))
    site.occurrence(0)
    if holder == "succeeded":
        site.finish(manual, succeeded=True)
    assert "Was it done?" not in Person(site.voter).screen


def test_recover_asks_only_about_the_holder_if_that_has_failed():
    site = asyncio.run(Payout.declared())
    manual = site.fail(asyncio.run(site.trigger()))
    skip = site.occurrence(0)
    screen = Person(site.voter, *RUN).screen
    assert f"{site.date(0)} (payout, once per day)" in screen
    assert skip not in screen
    site.succeed(manual)
    assert asyncio.run(site.items()) == []


def test_recover_shows_what_the_holder_ran_and_does_not_offer_to_run_the_skip():
    site = asyncio.run(Payout.declared(required=False))
    test = site.succeed(asyncio.run(site.trigger(dry_run=True)))
    site.occurrence(0)
    screen = Person(site.voter, *DONE).screen
    assert f"is held by manual run {test}" in screen
    assert re.search(r"its arguments: .*false.*\n +the holder's: .*true", screen)
    assert "Was it done? [d,p,u,l,q,?]" in screen
    assert asyncio.run(site.items()) == []


def test_recover_does_not_offer_to_run_a_missed_occurrence_whose_period_is_held():
    site = asyncio.run(Payout.declared())
    site.miss(0, 0)
    test = site.succeed(asyncio.run(site.trigger(dry_run=True)))
    screen = Person(site.voter, *DONE).screen
    assert test in screen
    assert re.search(r"the holder's: .*true", screen)
    assert "Was it done? [d,p,u,l,q,?]" in screen


def test_recover_runs_a_day_that_an_edit_left_out():
    site = asyncio.run(Payout.declared())
    later = schedule(cron="0 6 * * *", once=ONCE, params=PARAMS, start=site.at(DAY))
    asyncio.run(site.apply(later))
    site.succeed(site.occurrence(1))
    assert f"an edit left {site.date(0)} without an occurrence" in asyncio.run(site.why(0))
    assert asyncio.run(site.periods()) == {1: "done", 0: "outstanding"}
    assert "because an edit left its period without a run" in Person(site.voter, *RUN).screen
    assert site.work() == [("payout", 360)]
    assert asyncio.run(site.periods()) == {1: "done", 0: "done"}


async def test_the_page_of_an_outstanding_skip_links_its_holder_and_has_no_rerun():
    site = await Payout.declared(required=False)
    test = site.succeed(await site.trigger(dry_run=True))
    skip = site.occurrence(0)
    shown = await site.printed(f"show {skip}")
    assert "required" not in shown
    assert re.search(r"its arguments: .*false.* the holder's: .*true", shown)
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        text = await pages.get(f"runs/{skip}")
    assert f"{site.date(0)} (payout, once per day)" in text
    assert f'runs/{test}">Show that run' in text
    assert "It is outstanding until" in text
    assert re.search(r"(?s)Its arguments.*false.*holder.*true", text)
    assert ("act/resolve" in text, "act/rerun" in text) == (True, False)


async def corrected_failure():
    site = await Payout.declared()
    failed = site.fail(site.occurrence(0))
    await site.apply(schedule(cron="0 6 * * *", once=ONCE, params=PARAMS, command={"argv": ["payout", "corrected"]}))
    return site, failed


async def test_the_console_refuses_a_trigger_after_a_correction_and_links_to_the_failure():
    site, failed = await corrected_failure()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        dialog = await pages.get("act/trigger?schedule=demo/payout")
        assert ("has outstanding work" in dialog, "extra run" in dialog) == (True, False)
        refusal = await (await pages.post("act/trigger", **hidden_fields(dialog))).text()
    assert (f'runs/{failed}"' in refusal, "--force" in refusal) == (True, False)
    assert site.work() == []


def test_recover_reruns_a_corrected_failure_once():
    site, _ = asyncio.run(corrected_failure())
    Person(site.voter, "r", "current", "the bank has no file")
    assert (site.work(), asyncio.run(site.items())) == ([("payout", 360)], [])


def test_recover_asks_nothing_about_a_failure_that_a_forced_run_has_settled():
    site, _ = asyncio.run(corrected_failure())
    site.succeed(asyncio.run(site.named("/v1/trigger", force=True))["run_id"])
    assert (Person(site.voter).code, site.work()) == (0, [])


async def varied_periods():
    site = await Payout.declared()
    site.succeed(site.occurrence(0))
    site.go_to(1, hour=1)
    site.succeed(await site.trigger())
    site.occurrence(1)
    await site.post("/v1/cancel", {"run_id": site.occurrence(2)})
    await site.post("/v1/resolve", {"run_id": site.fail(site.occurrence(3)), "outcome": "done"})
    site.fail(site.occurrence(4))
    site.miss(5, 7)
    site.go_to(8, hour=1)
    return site


async def test_a_schedule_lists_what_became_of_each_period():
    site = await varied_periods()
    finished = {0: "done", 1: "done", 2: "held", 3: "done", **dict.fromkeys((4, 5, 6, 7), "outstanding")}
    assert await site.periods() == {**finished, 8: "open"}
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        table = re.search(
            r'<table class="rows by-period">.*?</table>', await pages.get("schedules/demo/payout"), re.DOTALL
        )[0]
    rows = re.findall(r"<td>([\d-]+)</td>.*?</svg>([^<]+)", table)
    assert rows[:3] == [(site.date(9), "Open"), (site.date(8), "Open"), (site.date(7), "Outstanding")]
    assert rows[-1] == (site.date(0), "Done")


async def test_only_the_named_period_of_a_skipped_range_is_closed():
    site = await varied_periods()
    await site.printed(f"resolve demo/payout --period {site.date(6)} --done --because transfer")
    assert [(await site.periods())[day] for day in (5, 6, 7)] == ["outstanding", "done", "outstanding"]
    await site.printed(f"resolve demo/payout --period {site.date(6)} --undo --because mistake")
    assert (await site.periods())[6] == "outstanding"


async def test_a_missed_occurrence_of_a_resolved_period_needs_nobody():
    site = await Payout.declared()
    await site.printed(f"resolve demo/payout --period {site.date(1)} --not-needed --because holiday")
    for day in range(3):
        site.miss(day, day)
    assert await site.periods() == {0: "outstanding", 1: "held", 2: "outstanding"}


async def test_an_undo_makes_a_period_outstanding_after_its_skip_was_pruned():
    site = await Payout.declared()
    await site.printed(f"resolve demo/payout --period {site.date(0)} --done --because transfer")
    site.occurrence(0)
    site.prune(after_ms=40 * DAY * MINUTE_MS)
    assert not site.run_ids()
    printed = await site.printed(f"resolve demo/payout --period {site.date(0)} --undo --because bounced")
    assert "now outstanding: the occurrence due" in printed
    (skip,) = site.run_ids()
    assert len(await site.items()) == 1
    await site.printed(f"rerun {skip}")
    assert site.request_permit(skip) == "granted"


async def test_a_pruned_run_still_blocks_its_named_period_under_a_new_id():
    monthly = {"cron": "0 6 28 * *", "retention_s": 60, "params": PARAMS}
    site = await Payout.declared(**monthly, once={"id": "old", "per": "month"})
    following = {"period": site.date(31)[:7]}
    site.succeed((await site.named("/v1/trigger", params={"dry_run": True}, **following))["run_id"])
    site.prune(after_ms=8 * DAY * MINUTE_MS)
    assert not site.run_ids()
    await site.apply(schedule(**monthly, once={"id": "new", "per": "month"}))
    refusal = await site.send("/v1/trigger", {"namespace": "demo", "name": "payout", **following})
    assert b"period_possibly_held" in refusal.body


async def confirm(pages, action, period, **choices):
    """Submit the dialog of an action on a period, and return the outcome."""
    dialog = await pages.get(f"act/{action}?schedule=demo/payout&period={period}")
    fields = dict(re.findall(r'<input type="hidden" name="(\w+)" value="([^"]*)"', dialog))
    return await (await pages.post(f"act/{action}", because="agreed", **fields, **choices)).text()


async def test_the_console_warns_that_a_resolved_period_was_paid():
    site = await varied_periods()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        assert "which has succeeded" in await confirm(pages, "resolve-period", site.date(0), outcome="not_needed")


async def test_the_console_triggers_and_resolves_a_listed_period():
    site = await varied_periods()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        page = await pages.get("schedules/demo/payout")
        offered = re.findall(r"act/([a-z-]+)\?schedule=demo%2Fpayout&amp;period=([\d-]+)", page)
        assert [day for action, day in offered if action == "trigger"] == [site.date(9), site.date(8)]
        assert [day for action, day in offered if action != "trigger"] == [site.date(n) for n in (9, 8, 7, 6, 5, 4, 2)]
        triggered = await confirm(pages, "trigger", site.date(9))
        assert "It replaces the occurrence due" in triggered
        resolved = await confirm(pages, "resolve-period", site.date(8), outcome="done")
        assert "will be skipped" in resolved
        assert f"period={site.date(8)}&amp;resolved=true" in await pages.get("schedules/demo/payout")
    (row,) = await site.get("/v1/schedules", schedule="demo/payout")
    assert (row["periods"][0]["state"], row["next_period"]["state"]) == ("done", "open")
    (pending,) = await site.get("/v1/runs", state="Pending")
    assert pending["period"]["first"] == site.date(9)


async def test_a_successful_test_run_does_not_make_its_period_done():
    site = await Payout.declared()
    site.succeed(await site.trigger(dry_run=True))
    assert await site.periods() == {0: "held"}
    site.occurrence(0)
    assert await site.periods() == {0: "outstanding"}


async def test_only_the_latest_periods_are_listed_and_none_from_an_incomplete_read(monkeypatch):
    site = await Payout.declared()
    for day in range(14):
        site.succeed(site.occurrence(day))
    assert await site.periods() == dict.fromkeys(range(2, 14), "done")
    monkeypatch.setattr(recent_periods, "MAX_ROWS", 3)
    assert await site.periods() == {13: "done", 12: "done"}
