"""A rerun or backfill that is known to repeat work needs `--succeeded`. Each test judges by the runs that launch."""

import pytest

from fencepost.errors import Exit
from tests.support.console import console
from tests.support.item_commands import command_of
from tests.support.occurrences import HARMLESS
from tests.support.required import schedule, site_with

DAY = 24 * 60
"""Minutes. The site starts at midnight UTC on 1 January 2026."""
BACKFILL = "backfill demo/{} --from 2026-01-0{} --to 2026-01-0{} --include-skipped"


def daily(name="payout", **settings):
    return schedule(name, cron="0 6 * * *", **settings)


def six(day):
    return (day - 1) * DAY + 6 * 60


async def pay_by_hand(site, day, **params):
    site.clock.now_ms = site.at_ms(six(day) + 120)
    return site.succeed((await site.named("/v1/trigger", **params))["run_id"])


@pytest.mark.parametrize("cause", ["outage", "pause"])
async def test_a_backfill_of_a_day_that_was_paid_by_hand_is_refused(cause):
    site = await site_with(daily())
    site.skip(six(1), six(1)) if cause == "outage" else await site.named("/v1/disable")
    manual = await pay_by_hand(site, 1)
    await site.named("/v1/enable")
    line = BACKFILL.format("payout", 1, 1)
    for option in ("", " --force"):
        refused = await site.cli(line + option)
        assert (refused.code, manual in refused.err, site.work()) == (Exit.REFUSED, True, [])
    assert not any(map(command_of, await site.items()))
    await site.cli(f"{line} --succeeded")
    assert site.work() == [("payout", six(1))]


async def test_a_range_passes_over_that_day_and_says_so_in_its_preview_its_reply_and_its_retry():
    site = await site_with(daily())
    site.skip(six(1), six(2), every=DAY)
    await pay_by_hand(site, 2)
    site.skip(six(3), six(3))
    body = {"namespace": "demo", "name": "payout", "from": "2026-01-01", "to": "2026-01-03", "include_skipped": True}
    left = [{"scheduled_for": site.at(six(2)), "why": "repeats_manual_run"}]
    preview = await site.post("/v1/backfill", body | {"dry_run": True})
    assert preview["left"] == left
    key = site.key()
    for _ in range(2):
        printed = await site.cli(f"{BACKFILL.format('payout', 1, 3)} --as-of {preview['mark']} --key {key}")
        assert f"omitted: {site.at(six(2))} (a manual run" in printed.out
    assert site.work() == [("payout", six(1)), ("payout", six(3))]
    assert [each["at"] for each in await site.items()] == [site.at(six(2))]


@pytest.mark.parametrize("why", ["idempotent", "other parameters", "another day", "failed"])
async def test_other_manual_runs_refuse_nothing(why):
    site = await site_with(daily(params={"account": {"default": "all"}}, **(HARMLESS if why == "idempotent" else {})))
    site.skip(six(1), six(1))
    if why == "failed":
        site.fail((await site.named("/v1/trigger"))["run_id"])
    else:
        params = {"params": {"account": "7"}} if why == "other parameters" else {}
        await pay_by_hand(site, 2 if why == "another day" else 1, **params)
    await site.cli(BACKFILL.format("payout", 1, 1))
    assert site.work() == [("payout", six(1))]


@pytest.mark.parametrize("verb", ["rerun", "backfill"])
async def test_an_upstream_runs_only_once_the_dependant_that_was_paid_by_hand_is_resolved(verb):
    site = await site_with(daily("load"), schedule("check", after="load"), schedule(after="check"))
    if verb == "rerun":
        line = f"rerun {site.fail(site.due(six(1), 'load'))}"
    else:
        site.skip(six(1), six(1), name="load")
        line = BACKFILL.format("load", 1, 1)
    await pay_by_hand(site, 1)
    refused = await site.cli(line)
    assert (refused.code, site.work()) == (Exit.REFUSED, [])
    assert not any(map(command_of, await site.items()))
    await site.cli(refused.err.split("`")[1].replace("TEXT", "paid"))
    await site.cli(line)
    assert site.work() == [("load", six(1)), ("check", six(1))]


@pytest.mark.parametrize("settings", [{}, HARMLESS])
async def test_partly_done_work_is_offered_only_for_resolution_and_its_rerun_needs_an_override(settings):
    site = await site_with(daily(**settings))
    run_id = site.fail(site.due(six(1)))
    await site.post("/v1/resolve", {"run_id": run_id, "outcome": "partly"})
    for line in ("runs --outstanding", f"show {run_id}"):
        printed = (await site.cli(line)).out
        assert ("fencepost rerun" in printed, f"fencepost resolve {run_id}" in printed) == (False, True)
    mark = (await site.get(f"/v1/runs/{run_id}"))["mark"]
    for words in (run_id, f"{run_id} --as-of {mark}", "--namespace demo --may-have-run"):
        assert ((await site.cli(f"rerun {words}")).code, site.work()) == (Exit.REFUSED, [])
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        assert 'name="succeeded"' in await browser.get(f"act/rerun?run_id={run_id}")
    await site.cli(f"rerun {run_id} --succeeded")
    assert site.work() == [("payout", six(1))]


@pytest.mark.parametrize("failed", ["payout", "load"])
async def test_a_bulk_rerun_passes_over_work_that_was_paid_by_hand(failed):
    site = await site_with(*([daily()] if failed == "payout" else [daily("load"), schedule(after="load")]))
    site.fail(site.due(six(1), failed))
    await pay_by_hand(site, 1)
    line = f"rerun --schedule demo/{failed}"
    for options in ("", "--may-have-run"):
        printed = await site.cli(f"{line} {options}")
        assert (printed.code, "--may-have-run" in printed.out + printed.err, site.work()) == (Exit.REFUSED, False, [])
    await site.cli(f"{line} --may-have-run --succeeded")
    assert site.work().count(("payout", six(1))) == 1


def pay_all(site):
    """Let each waiting run succeed, and return their number."""
    paid = 0
    while waiting := site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id").fetchone():
        site.succeed(waiting[0])
        paid += 1
    return paid


async def fail_by_hand(site):
    site.clock.now_ms = site.at_ms(six(1) + 120)
    return site.fail((await site.named("/v1/trigger"))["run_id"])


async def test_a_failed_manual_run_is_not_rerun_once_a_backfill_pays_its_day():
    site = await site_with(daily())
    site.skip(six(1), six(1))
    manual = await fail_by_hand(site)
    await site.cli(BACKFILL.format("payout", 1, 1))
    for payments in (1, 0):  # while the backfill waits, and after it
        for words in (manual, "--namespace demo --may-have-run"):
            assert (await site.cli(f"rerun {words}")).code is Exit.REFUSED
        assert pay_all(site) == payments
    assert not any(map(command_of, await site.items()))
    await site.cli(f"rerun {manual} --succeeded")
    assert pay_all(site) == 1


async def test_an_extra_manual_run_can_be_rerun():
    site = await site_with(daily())
    site.succeed(site.due(six(1)))
    manual = await fail_by_hand(site)
    site.succeed(site.due(six(2)))
    await site.cli(f"rerun {manual}")
    assert pay_all(site) == 1


async def test_a_bulk_rerun_of_a_failure_and_its_failed_manual_run_pays_once():
    site = await site_with(daily())
    site.fail(site.due(six(1)))
    await fail_by_hand(site)
    await site.cli("rerun --namespace demo --may-have-run")
    assert pay_all(site) == 1
