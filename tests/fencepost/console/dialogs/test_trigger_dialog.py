"""Under `once`, the trigger dialog says which period a run takes, or why there will be none, before it is confirmed."""

import re
from html import unescape

from tests.fencepost.cli.test_periods import Payout
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.support.console import console
from tests.support.live_management import NAME
from tests.support.management import VIEWER
from tests.support.payroll import PREVIOUS, Payroll

DIALOG = "act/trigger?schedule=demo/payout"


def words(page):
    return " ".join(unescape(re.sub(r"<[^>]+>", "", page)).split())


async def confirm(pages, dialog, **fields):
    return await (await pages.post("act/trigger", **hidden_fields(dialog), because="early", **fields)).text()


async def test_the_dialog_names_the_period_and_later_the_run_that_paid_it():
    site = await Payout.declared()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        first, second = await pages.get(DIALOG), await pages.get(DIALOG)
        assert f"do the work of {site.date(0)} now, in place of its occurrence due 06:00" in words(first)
        assert not site.run_ids()
        assert "Done." in await confirm(pages, first)
        (paid,) = site.run_ids()
        assert f"run {paid} already waits" in await pages.get(DIALOG)
        site.succeed(paid)
        for page in (await pages.get(DIALOG), await confirm(pages, second)):
            assert f"{site.date(0)} is held by manual run {paid}, which has succeeded" in words(page)
            assert f'runs/{paid}"' in page
            assert not re.search("Run it now|Try again|`|fencepost ", page)
    assert site.run_ids() == {paid}


async def test_a_dialog_that_stayed_open_past_midnight_does_not_take_the_next_period():
    site = await Payout.declared(required=False)
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        dialog = await pages.get(DIALOG)
        await site.named("/v1/disable")
        site.go_to(1, hour=1)
        await site.named("/v1/enable")
        assert f"would do the work of {site.date(1)}" in await confirm(pages, dialog)
    assert not site.run_ids()


async def test_the_warning_about_other_parameters_precedes_the_run():
    site = await Payout.declared()
    async with console((site.voter, site.follower)) as pages:
        await pages.sign_in()
        assert f"defaults also take {site.date(1)}" in await pages.get(f"{DIALOG}&period={site.date(1)}")
        refusal = await confirm(pages, await pages.get(DIALOG), **{"param.dry_run": "true"})
        assert ("with other parameters would take" in refusal, "--period" in refusal) == (True, False)
    assert not site.run_ids()


async def test_the_dialog_and_its_result_give_the_shifted_date():
    payroll = await Payroll.declared(PREVIOUS, once={"id": "payroll", "per": "month"})
    payroll.live_until("01-20")
    async with console((payroll.owner, payroll.follower)) as pages:
        await pages.sign_in()
        dialog = await pages.get("act/trigger?schedule=demo/tick")
        for page in (dialog, await confirm(pages, dialog)):
            assert "due Sun 25 Jan 09:00, which is shifted to Fri 23 Jan 09:00." in words(page)


async def test_a_payday_that_failed_today_is_shown_with_both_days_and_its_error():
    payroll = await Payroll.declared(PREVIOUS, once={"id": "payroll", "per": "month"})
    payroll.live_until("01-23", work=False)
    payroll.finish(payroll.start(), succeeded=False, tail="the bank refused")
    async with console((payroll.owner, payroll.follower)) as pages:
        await pages.sign_in()
        for path in ("act/trigger?schedule=demo/tick", "schedules/demo/tick", f"runs/{payroll.record('01-25').run_id}"):
            text = words(await pages.get(path))
            assert ("It was shifted to today 09:00." in text, "the bank refused" in text) == (True, True), path


async def test_a_paid_month_does_not_wait_for_the_end_of_a_freeze():
    payroll = await Payroll.declared(PREVIOUS, once={"id": "payroll", "per": "month"})
    await payroll.change("trigger")
    payroll.work()
    await payroll.post("freeze", {})
    async with console((payroll.owner, payroll.follower)) as pages:
        await pages.sign_in()
        ahead = re.findall(r'(?s)<tr class="ahead">(.*?)</tr>', await pages.get("schedules/demo/tick"))
    assert ("Will be skipped" in ahead[-1], "2026-01 is held" in ahead[-1], "Waiting" in ahead[-2]) == (True,) * 3


async def test_a_dry_run_needs_the_role_of_a_trigger_and_no_key():
    payroll = await Payroll.declared(PREVIOUS)
    body = NAME | {"dry_run": True}
    assert (await payroll.owner.ask("POST", "/v1/trigger", body, key=None)).status == 200
    assert (await payroll.owner.ask("POST", "/v1/trigger", body, principal=VIEWER)).status == 403
    payroll.work()
    assert not payroll.payments
