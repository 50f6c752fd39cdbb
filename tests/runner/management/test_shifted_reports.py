"""What commands, the console and an apply report about a payroll with `shift`, compared with what it then pays.

25 January 2026 is a Sunday, so it moves to Friday the 23rd or Monday the 26th.
"""

import asyncio
import json
import re
from datetime import datetime
from html import unescape
from random import Random

import pytest

from fencepost.console.pages.runs import MAX_NEWER
from fencepost.process.dev.schedule_follower import ScheduleFollower
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.outstanding.stopped_work import notes_on_removal
from fencepost.runner.planning.due_schedules import next_fire_time_of
from tests.support import incident
from tests.support.console import console
from tests.support.deployments import toml_file
from tests.support.live_management import NAME
from tests.support.management import decoded
from tests.support.occurrences import JOB
from tests.support.payroll import NEXT, PAYROLL, PAYSLIPS, PREVIOUS, Payroll, closed, ms, text_of
from tests.support.recovering import Person
from tests.support.required import Site

MONTHLY = {"once": {"id": "payroll", "per": "month"}}
FRIDAY, SUNDAY, MONDAY = (format_timestamp(ms(each)) for each in ("01-23", "01-25", "01-26"))
FEBRUARY = format_timestamp(ms("02-25"))
BOTH_WAYS = pytest.mark.parametrize(("shift", "due"), [(PREVIOUS, FRIDAY), (NEXT, MONDAY)])


class Desk(Payroll):
    cli = Site.cli

    def __init__(self):
        super().__init__()
        self.live.contacts = None  # so that nothing warns of a missing worker

    @property
    def voter(self):
        return self.owner

    async def get(self, path, **query):
        return decoded(await self.owner.ask("GET", path, **query))

    async def printed(self, line):
        result = await self.cli(line)
        assert not result.code, result.err
        return result.out

    async def upcoming(self, name="tick"):
        """Return the scheduled and shifted time of the next occurrence, on which both lists must agree."""
        (first,) = json.loads(await self.printed(f"next demo/{name} -n 1 --json"))
        (listed,) = await self.get("/v1/schedules", schedule=f"demo/{name}")
        times = [(each["at"], each.get("shifted_to")) for each in (first, listed["next"])]
        assert times[0] == times[1]
        return times[0]

    async def warnings(self, **changes):
        return "\n".join((await self.edit(**changes)).get("warnings", ()))

    async def late_at(self, at_ms):
        self.clock.now_ms = at_ms
        return sorted(each["name"] for each in (await self.get("/v1/status"))["late"])


@BOTH_WAYS
@pytest.mark.parametrize("name", ["tick", "payslips"])
async def test_an_occurrence_is_next_until_its_shifted_time(shift, due, name):
    desk = await Desk.declared(shift, PAYSLIPS)
    for day in range(22, 28):
        desk.live_until(f"01-{day} 12:00")
        assert await desk.upcoming(name) == ((FEBRUARY, None) if desk.payments else (SUNDAY, due))
    assert [format_timestamp(ms(paid)) for _, paid in desk.payments] == [due]


async def test_next_shows_both_times_and_counts_jitter_from_the_shifted_one():
    desk = await Desk.declared(NEXT, timezone="Europe/Berlin", jitter="10m", max_runs=2)
    assert re.search(
        r"2026-01-25T09:00:00\+01:00 +shift +2026-01-26T09:00:00\+01:00", await desk.printed("next demo/tick")
    )
    first, _ = json.loads(await desk.printed("next demo/tick --explain --json"))
    desk.live_until("01-26 08:00", work=False)
    assert format_timestamp(desk.record("01-25 08:00").not_before_ms) == first["starts"] > first["shifted_to"]


async def test_next_lists_an_occurrence_without_a_business_day_only_when_explained():
    desk = await Desk.declared(NEXT, **closed("01-24..2026-02-27"))
    assert await desk.upcoming() == (FEBRUARY, format_timestamp(ms("03-02")))
    assert "no business day within 31 days" in await desk.printed("next demo/tick -n 1 --explain")


@pytest.mark.parametrize(("shift", "days"), [(NEXT, "03-25..2026-04-{}"), (PREVIOUS, "02-{}..2026-03-25")])
async def test_an_apply_warns_of_a_coming_occurrence_without_a_business_day(shift, days):
    desk = await Desk.declared(shift)
    within_reach, out_of_reach = (23, 24) if shift == NEXT else (24, 23)
    assert "no business day" not in await desk.warnings(**closed(days.format(within_reach)))
    warnings = await desk.warnings(**closed(days.format(out_of_reach)))
    assert re.findall(r"occurrence of (\S+) finds no business day", warnings) == [format_timestamp(ms("03-25"))]
    desk.live_until("04-30")
    assert desk.outstanding() == {"03-25": "no_business_day"}


@BOTH_WAYS
async def test_a_run_and_its_dependant_show_both_times(shift, due):
    desk = await Desk.declared(shift, PAYSLIPS)
    desk.live_until("01-27")
    for name in ("tick", "payslips"):
        run_id = desk.record("01-25", name).run_id
        assert re.search(f"planned for +{SUNDAY}\nshifted to +{due}", await desk.printed(f"show {run_id}"))
        assert re.search(f"{SUNDAY} .* shifted to {due}", await desk.printed(f"runs --schedule demo/{name}"))
        assert (await desk.get(f"/v1/runs/{run_id}"))["late_s"] == 0


async def test_why_finds_the_run_of_today_although_it_is_scheduled_for_later():
    desk = await Desk.declared(PREVIOUS)
    desk.live_until("01-23 12:00")
    assert re.search(f"{SUNDAY} .* Succeeded +shifted to {FRIDAY}", await desk.printed("why demo/tick"))


async def test_why_calls_a_waiting_occurrence_planned():
    desk = await Desk.declared(NEXT | {"days": 3}, PAYSLIPS)
    desk.live_until("01-28")
    for name in ("tick", "payslips"):
        (row,) = json.loads(await desk.printed(f"why demo/{name} --json"))
        assert (row["at"], row["what"], row["shifted_to"]) == (SUNDAY, "planned", format_timestamp(ms("01-29")))


async def test_a_shown_definition_applies_unchanged():
    desk = await Desk.declared(NEXT | {"days": 3})
    assert re.search(r'shift.*to = "next".*days = 3', await desk.printed("show demo/tick"), re.DOTALL)
    definition = await desk.get("/v1/schedules/demo/tick")
    assert (await desk.post("apply", definition, dry_run="true"))["unchanged"] == ["demo/tick"]
    definition["schedules"][0]["shift"]["days"] = 2
    assert (await desk.post("apply", definition, dry_run="true"))["differences"] == {"demo/tick": ["shift"]}


async def test_the_console_shows_both_times():
    desk = await Desk.declared(PREVIOUS)
    desk.live_until("01-23 12:00")
    async with console((desk.owner, desk.follower)) as site:
        await site.sign_in()
        schedule_page = await site.get("schedules/demo/tick?next=all")
        run_page = await site.get(f"runs/{desk.record('01-25').run_id}")

    def pairs(page):
        return re.findall(
            r'datetime="(\S{10})[^"]*"(?:(?!datetime=).)*shifted to (?:today )?<time[^>]* datetime="(\S{10})',
            page,
            re.DOTALL,
        )

    assert pairs(run_page) == [("2026-01-25", "2026-01-23")]
    assert {("2026-01-25", "2026-01-23"), ("2026-04-25", "2026-04-24")} <= set(pairs(schedule_page))
    assert "to the previous business day" in schedule_page


@pytest.mark.parametrize("path", ["runs", "runs?schedule=demo/tick", "runs?top=2026-01-23T11:00:00Z"])
async def test_the_console_lists_a_run_that_started_before_its_scheduled_time(path):
    desk = await Desk.declared(PREVIOUS)
    desk.live_until("01-23 12:00")
    async with console((desk.owner, desk.follower)) as site:
        await site.sign_in()
        page = await site.get(path)
    assert desk.record("01-25").run_id in page
    assert "1 newer" not in page


async def test_the_console_lists_each_of_many_early_runs_once():
    names = [f"branch{n}" for n in range(MAX_NEWER)]
    payrolls = [PAYROLL | {"name": name, "shift": PREVIOUS} for name in names]
    report = JOB | {"name": "report", "cron": "50 11 23 * *"}
    desk = await Desk.declared(PREVIOUS, *payrolls, report)
    desk.live_until("01-23 12:00")
    incident.set_peers(desk.owner.node, incident.PEERS)
    async with console((desk.owner, desk.follower)) as site:
        await site.sign_in()
        page = await site.get("runs")
        assert "No matches" in await site.get(f"runs?since={MONDAY}")
        overview = await site.get()
        assert re.search(r"The latest success was <time[^>]*>10 min ago", overview)
        bar = await site.get(unescape(re.search(r'href="./(runs[^"]*since=2026-01-23T09%3A00[^"]*)"', overview)[1]))
        assert desk.record("01-25", "branch7").run_id in bar
    listed = re.findall(r'href="./schedules/demo/(\w+)"', page)
    assert (sorted(listed[:-1]), listed[-1]) == (sorted([*names, "tick"]), "report")


@BOTH_WAYS
async def test_the_overview_dates_a_failed_payday_by_its_shifted_time(shift, due):
    desk = await Desk.declared(shift)
    desk.live_until(f"{due[5:10]} 09:00", work=False)
    desk.finish(desk.start(), succeeded=False)
    desk.live_until(f"{due[5:10]} 12:00")
    async with console((desk.owner, desk.follower)) as site:
        await site.sign_in()
        assert re.findall(r"began <time[^>]*>([^<]+)", await site.get()) == ["3 h ago"]


async def test_the_overview_lists_a_payday_in_the_hour_before_its_shifted_time():
    desk = await Desk.declared(PREVIOUS)
    desk.live_until("01-23 08:30")
    desk.live.soonest = [(next_fire_time_of(desk.row()).next_ms, desk.row().schedule_id)]
    async with console((desk.owner, desk.follower)) as site:
        await site.sign_in()
        assert f'datetime="{FRIDAY}"' in (await site.get()).partition("Next hour")[2]


@pytest.mark.parametrize(("shift", "due"), [(PREVIOUS, "01-23"), (NEXT, "01-26")])
@pytest.mark.parametrize("is_frozen", [False, True])
async def test_work_is_late_from_its_shifted_time(shift, due, is_frozen):
    limit = {"required_within": "1h"}
    desk = await Desk.declared(shift, PAYSLIPS | limit, **limit)
    if is_frozen:
        await desk.post("freeze", {}, because="maintenance")
    else:
        desk.live_until(due, work=False)
        desk.start()
    assert await desk.late_at(ms(f"{due} 10:00") - 1) == []
    assert await desk.late_at(ms(f"{due} 10:00")) == ["payslips", "tick"]


async def test_a_note_finds_the_wait_that_shift_makes_longer_than_expect():
    desk = await Desk.declared(NEXT)
    assert not (await desk.edit(expect="32d", shift=None, exclude=None)).get("definition_notes")
    (note,) = (await desk.edit(shift=PREVIOUS, **closed()))["definition_notes"]
    assert f"nothing is due from {FRIDAY} until {FEBRUARY}" in note


async def test_a_note_says_that_weekends_are_not_built_in():
    (note,) = (await (await Desk.declared(NEXT)).edit(exclude=None))["definition_notes"]
    assert "it can run on a weekend" in note


@pytest.mark.parametrize(
    ("now", "warning", "payments", "outstanding"),
    [
        ("01-22 08:00", "", [("01-25", "01-22")], {}),
        ("01-22 09:30", "is due immediately", [("01-25", "01-22 09:30")], {}),
        ("01-22 12:00", "is recorded as missed", [], {"01-25": "missed_window"}),
        ("01-23 12:00", "", [("01-25", "01-23")], {}),
    ],
)
async def test_an_apply_predicts_what_a_new_holiday_does(now, warning, payments, outstanding):
    desk = await Desk.declared(PREVIOUS)
    desk.live_until(now)
    printed = await desk.warnings(**closed("01-23"))
    assert warning in printed
    assert (f"{SUNDAY} is now due at 2026-01-22T09:00:00Z" in printed) == bool(printed) == bool(warning)
    desk.live_until("01-31")
    assert (desk.payments, desk.outstanding()) == (payments, outstanding)


@pytest.mark.parametrize("now", ["01-22 09:30", "01-22 12:00"])
async def test_an_apply_in_a_pause_says_that_an_overdue_payday_waits_for_the_resumption(now):
    desk = await Desk.declared(PREVIOUS)
    desk.live_until(now)
    await desk.change("disable")
    assert "and the schedule is paused" in await desk.warnings(**closed("01-23"))
    desk.live_until("01-24")
    assert (desk.payments, desk.outstanding()) == ([], {})
    await desk.change("enable")
    desk.live_until("01-24")
    assert desk.outstanding() == {"01-25": "partly_paused"}


@pytest.mark.parametrize(("until", "is_owed"), [("01-24", True), ("01-26", False)])
async def test_a_timed_pause_names_the_payday_that_it_does_not_excuse(until, is_owed):
    desk = await Desk.declared(PREVIOUS)
    printed = await desk.printed(f"disable demo/tick --until {format_timestamp(ms(until))}")
    assert (f"{SUNDAY} will be skipped and outstanding" in printed) == is_owed
    desk.live_until("01-27")
    why = await desk.printed(f"why demo/tick --from {SUNDAY} --to {SUNDAY}")
    assert ("the pause did not cover both" in why, "was disabled then" in why) == (is_owed, not is_owed)


async def test_enable_names_the_payday_that_it_leaves_outstanding_and_its_command_pays_it():
    desk = await Desk.declared(PREVIOUS, **MONTHLY)
    assert "still owed unless the pause covers both" in await desk.printed("disable demo/tick")
    desk.live_until("01-24")
    assert f"{SUNDAY} is outstanding" in await desk.printed("enable demo/tick")
    await desk.printed(re.search("fencepost (backfill [^`\n]+)", await desk.printed("runs --outstanding"))[1])
    desk.work()
    assert (desk.payments, desk.outstanding()) == ([("01-25", "01-24")], {})


@pytest.mark.parametrize(
    ("before", "after", "now", "due"),
    [(closed(), closed("02-25"), "02-20", "02-24"), (closed("02-25"), closed(), "02-24 12:00", "02-25")],
)
async def test_an_apply_names_the_payday_that_it_moves_into_a_pause_or_out_of_it(before, after, now, due):
    desk = await Desk.declared(PREVIOUS, since="02-01", **before)
    await desk.change("disable", until=format_timestamp(ms("02-24 18:00")))
    desk.live_until(now)
    assert f"{FEBRUARY} is now due at {format_timestamp(ms(due))}, and the" in await desk.warnings(**after)
    assert not await desk.warnings(retention_s=86_400 * 99)


@pytest.mark.parametrize(("shift", "outstanding"), [(PREVIOUS, {}), (NEXT, {"01-25": "shift_removed"})])
async def test_the_return_of_shift_does_not_advise_paying_a_paid_or_outstanding_date_by_hand(shift, outstanding):
    desk = await Desk.declared(shift)
    desk.live_until("01-25 12:00")
    await desk.edit(shift=None)
    desk.live_until("01-25 13:00")
    assert not await desk.warnings(shift=NEXT)
    desk.live_until("01-31")
    assert (len(desk.payments), desk.outstanding()) == (1 - len(outstanding), outstanding)


async def test_an_apply_warns_that_removing_shift_strands_a_waiting_payday():
    desk = await Desk.declared(NEXT)
    desk.live_until("01-25 12:00")
    assert f"{SUNDAY} is waiting for a business day" in await desk.warnings(shift=None)
    desk.live_until("01-31")
    assert desk.outstanding() == {"01-25": "shift_removed"}
    assert "shift_removed" in await desk.printed("why demo/tick --from 2026-01-25")


@pytest.mark.parametrize("edit", [{"shift": None}, closed("01-24..2026-02-27")])
@pytest.mark.parametrize("listing", ["runs --outstanding", "why demo/tick --from 2026-01-25"])
@pytest.mark.parametrize("required", [True, None])
async def test_the_printed_backfill_pays_an_outstanding_payday_on_an_excluded_date(edit, listing, required):
    desk = await Desk.declared(NEXT, required=required)
    desk.live_until("01-25 12:00")
    assert "becomes outstanding" in await desk.warnings(**edit)
    desk.live_until("01-28")
    await desk.printed(re.search(r"fencepost backfill [^`\n]+", await desk.printed(listing))[0])
    desk.work()
    assert (desk.payments, desk.outstanding()) == ([("01-25", "01-28")], {})


@pytest.mark.parametrize(
    ("shift", "cron", "now", "warning", "payments"),
    [
        (PREVIOUS, "0 9 25 * *", "01-23 08:00", "", [("01-25", "01-23")]),
        (PREVIOUS, "0 9 25 * *", "01-23 12:00", "its date is excluded, so it will not run", []),
        (PREVIOUS | {"days": 2}, "0 9 23 * *", "01-22", "it runs at its scheduled time", [("01-23", "01-23")]),
        (NEXT, "0 9 25 * *", "01-25 12:00", "its scheduled time has passed; it will not run", []),
        (NEXT, "0 9 25 * *", "01-26 12:00", "", []),
    ],
)
@pytest.mark.parametrize("is_new", [True, False])
async def test_an_apply_warns_of_a_coming_occurrence_that_it_does_not_shift(
    shift, cron, now, warning, payments, is_new
):
    desk = Desk() if is_new else await Desk.declared(None, cron=cron)
    desk.live_until(now)
    printed = await desk.warnings(shift=shift, cron=cron)
    assert warning in printed
    assert bool(printed) == bool(warning)
    desk.live_until("01-31")
    assert desk.payments == payments


@pytest.mark.parametrize("shift", [PREVIOUS, NEXT])
async def test_a_later_day_does_not_repeat_a_month_that_is_paid_early_or_waits(shift):
    desk = await Desk.declared(shift)
    desk.live_until("01-23 12:00" if shift is PREVIOUS else "01-25 12:00")
    await desk.edit(cron="0 9 28 * *", command={"argv": ["bonus"]})
    desk.live_until("01-31")
    assert [nominal for nominal, _ in desk.payments] == ["01-25"]


@pytest.mark.parametrize("shift", [PREVIOUS, NEXT])
async def test_a_later_hour_of_a_date_that_is_paid_early_or_waits_is_no_repeat(shift):
    desk = await Desk.declared(shift, PAYSLIPS | {"idempotent": False})
    desk.live_until("01-23 12:00" if shift is PREVIOUS else "01-25 12:00")
    assert await desk.warnings(cron="0 15 25 * *") == ""
    desk.live_until("01-27")
    assert desk.outstanding() == {}
    assert await desk.warnings(cron="0 15 28 * *", command={"argv": ["bonus"]}) == ""
    desk.live_until("01-31")
    assert [nominal for nominal, _ in desk.payments] == ["01-25"]


@pytest.mark.parametrize("shift", [PREVIOUS, NEXT])
async def test_under_once_a_later_day_in_that_month_neither_pages_nor_is_said_to(shift):
    desk = await Desk.declared(shift, PAYSLIPS, **MONTHLY)
    desk.live_until("01-23 12:00" if shift is PREVIOUS else "01-25 12:00")
    assert "outstanding" not in await desk.warnings(cron="0 9 28 * *")
    desk.live_until("01-31")
    assert [nominal for nominal, _ in desk.payments] == ["01-25"]
    assert (desk.outstanding(), desk.outstanding("payslips")) == ({}, {})


@pytest.mark.parametrize(("now", "stranded"), [("01-25 12:00", ["01-25"]), ("01-24", []), ("01-27", [])])
async def test_deleting_a_schedule_names_its_waiting_payday(now, stranded):
    desk = await Desk.declared(NEXT)
    desk.live_until(now)
    predicted = notes_on_removal(desk.db, [("demo", "tick")], ms(now))
    notes = (await desk.change("delete"))["notes"]
    assert notes == predicted
    assert any(f"{SUNDAY} is waiting" in each for each in notes) == bool(stranded)
    assert list(desk.outstanding()) == stranded


@pytest.mark.parametrize("has_run", [True, False])
async def test_outstanding_work_that_was_due_early_has_both_times(has_run):
    desk = await Desk.declared(PREVIOUS)
    if has_run:
        desk.live_until("01-23", work=False)
        desk.live_until("01-24", work=False)
    else:
        desk.jump_to("01-24")
    assert isinstance(desk.record("01-25"), Run) == has_run
    assert re.search(f"(?s)due {SUNDAY}: .* to {FRIDAY}", await desk.printed("runs --outstanding"))


async def test_recover_gives_the_shifted_time_of_a_run():
    desk = await Desk.declared(PREVIOUS)
    desk.live_until("01-23", work=False)
    desk.live_until("01-24", work=False)
    person = await asyncio.to_thread(Person, desk.owner, "l")
    assert f"shifted to {FRIDAY}" in person.screen


async def test_the_pause_that_resolve_advises_skips_only_the_waiting_payday():
    desk = await Desk.declared(NEXT)
    desk.live_until("01-25 12:00")
    refusal = await desk.cli(f"resolve demo/tick --from {SUNDAY} --to {SUNDAY} --done --because paid")
    assert f"is shifted to {MONDAY}" in refusal.err
    await desk.printed(re.search("`fencepost (disable [^`]+)`", refusal.err)[1])
    desk.live_until("02-26")
    await desk.printed(f"resolve demo/tick --from {SUNDAY} --to {SUNDAY} --done --because paid")
    assert (desk.payments, desk.outstanding()) == ([("02-25", "02-25")], {})


async def test_a_trigger_does_not_blame_the_clock_for_an_early_payment():
    desk = await Desk.declared(PREVIOUS, cron="0 9 1 * *", since="01-10", **MONTHLY)
    desk.live_until("01-30 12:00")
    refusal = await desk.cli("trigger demo/tick")
    assert refusal.code
    assert "`shift` ran it ahead of that date" in refusal.err


async def test_once_knows_that_the_next_month_is_paid_already():
    desk = await Desk.declared(PREVIOUS, cron="0 9 1 * *", since="01-10", **MONTHLY)
    desk.live_until("01-30 12:00")
    assert "cautions" not in await desk.edit(cron="0 9 10 * *")
    desk.live_until("03-11")
    assert desk.payments == [("02-01", "01-30"), ("03-10", "03-10")]


async def test_a_single_payment_has_not_ended_while_it_waits():
    desk = await Desk.declared(NEXT, cron=None, at=SUNDAY)
    desk.live_until("01-25 12:00")
    assert await desk.warnings(**closed("01-26")) == ""
    desk.live_until("01-31")
    assert desk.payments == [("01-25", "01-27")]


async def test_a_revival_names_the_payday_whose_shifted_time_passed_meanwhile():
    desk = Desk()
    payroll = desk.settings | {"shift": PREVIOUS}
    other = NAME | {"name": "other", "manual": True, "command": {"argv": ["other"]}}
    for now, schedules in (("01-02", [payroll, other]), ("01-20", [other]), ("01-24", [payroll, other])):
        desk.live_until(now)
        reply = await desk.apply(*schedules, prune="true", source="file", set="hr")
    assert f"it missed the occurrence of {SUNDAY}" in "\n".join(reply["warnings"])


async def test_a_trigger_names_the_earlier_month_that_waits():
    desk = await Desk.declared(NEXT, cron="0 9 L * *", **MONTHLY)
    desk.live_until("02-01 12:00")
    refusal = await desk.post("trigger")
    assert refusal["code"] == "earlier_period_open"
    assert "shifted to 2026-02-02T09:00:00Z" in refusal["detail"]


@pytest.mark.parametrize(("shift", "now"), [(PREVIOUS, "01-22 12:00"), (NEXT, "01-25 12:00")])
async def test_the_pause_that_a_trigger_advises_skips_only_the_shifted_occurrence(shift, now):
    desk = await Desk.declared(shift)
    desk.live_until(now)
    (warning,) = (await desk.post("trigger"))["warnings"]
    desk.work()
    await desk.printed(re.search(r"`(fencepost disable [^`]+)`", warning)[1])
    assert text_of(desk.row().resume_ms) == ("01-23" if shift is PREVIOUS else "01-26")
    desk.live_until("02-28")
    assert [nominal for nominal, _ in desk.payments] == ["manual", "02-25"]


@pytest.mark.parametrize("name", ["tick", "payslips"])
@pytest.mark.parametrize("verb", ["backfill", "resolve"])
async def test_a_payday_that_was_missed_ahead_of_its_date_has_commands_that_work_at_once(name, verb):
    desk = await Desk.declared(PREVIOUS, PAYSLIPS)
    desk.jump_to("01-23 12:00")
    listed = await desk.printed(f"runs --outstanding --schedule demo/{name}")
    await desk.printed(re.search(f"fencepost {verb} [^`\n]+", listed)[0].replace("TEXT", "checked"))
    desk.work()
    assert desk.outstanding(name) == {}
    assert desk.paid.get(name) == ([("01-25", "01-23 12:00")] if verb == "backfill" else None)


async def test_a_backfill_is_cautioned_about_what_happened_between_the_two_times():
    desk = await Desk.declared(PREVIOUS, cron="0 9 24,25 * *", since="01-20")
    desk.jump_to("01-23 12:00")
    await desk.post("trigger")
    desk.work()
    await desk.edit(command={"argv": ["pay", "--all"]})
    desk.live_until("01-26")
    preview = await desk.in_range("backfill", "01-25", include_skipped=True, dry_run=True)
    (caution,) = preview["warnings"]
    assert "Manual run" in caution
    assert "command.argv" in caution


async def test_a_trigger_knows_of_the_failure_that_came_ahead_of_its_date():
    desk = await Desk.declared(PREVIOUS, required=False)
    desk.live_until("01-23", work=False)
    desk.finish(desk.start(), succeeded=False)
    desk.live_until("01-23 12:00")
    assert f"the latest occurrence, due {SUNDAY}, is Failed" in (await desk.post("trigger"))["warnings"][0]


def random_change(random):
    if random.random() < 0.5:
        return closed(*(f"01-{day:02}" for day in random.sample(range(5, 31), random.randint(0, 8))))
    return {"shift": random.choice([None, *(to | {"days": days} for to in (NEXT, PREVIOUS) for days in (0, 2))])}


def short(timestamp):
    return text_of(int(datetime.fromisoformat(timestamp).timestamp()) * 1_000)


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(1, 30))])
async def test_warnings_and_next_predict_every_payment_among_random_edits(seed):
    random = Random(seed)
    desk = await Desk.declared(PREVIOUS, cron=random.choice(["0 9 10,11,24 * *", "0 9 * * sun,tue"]))
    while desk.clock.now_ms < ms("02-01"):
        paid, outstanding = len(desk.payments), set(desk.outstanding())
        printed = await desk.warnings(**random_change(random))
        desk.live_until(text_of(desk.clock.now_ms))
        at_once = re.findall(r"occurrence of (\S+) .*due immediately", printed)
        lost = re.findall(r"occurrence of (\S+) .*(?:as missed|becomes outstanding)", printed)
        assert [nominal for nominal, _ in desk.payments[paid:]] == list(map(short, at_once))
        assert set(desk.outstanding()) - outstanding == set(map(short, lost))

        listed = [(row["at"], row.get("shifted_to", row["at"])) for row in await desk.get("/v1/next", **NAME)]
        paid, until_ms = len(desk.payments), desk.clock.now_ms + random.choice([1, 20, 40, 70]) * 3_660_000
        desk.live_until(text_of(until_ms))
        assert desk.payments[paid:] == [(short(at), short(due)) for at, due in listed if ms(short(due)) <= until_ms]
    assert desk.payments or desk.outstanding()


async def test_up_names_the_payday_that_it_skipped_while_the_schedule_was_missing_from_its_file(tmp_path):
    desk, path, lines = Desk(), tmp_path / "schedules.toml", []
    other = NAME | {"name": "other", "cron": "0 0 1 1 *", "command": {"argv": ["other"]}}
    both = [desk.settings | {"shift": PREVIOUS}, other]
    client = incident.client(desk.owner)
    follower = ScheduleFollower(path, tmp_path / "followed", client, lines.append, desk.clock.wall_ms)
    desk.clock.now_ms = ms("01-21")
    for definitions, until in ((both, "01-22"), ([other], "01-24"), (both, "01-31")):
        path.write_text(toml_file(definitions))
        await asyncio.to_thread(follower.apply_if_changed)
        desk.live_until(until)
    assert f"{SUNDAY} is outstanding" in "\n".join(lines)
    assert (desk.payments, desk.outstanding()) == ([], {"01-25": "partly_paused"})
