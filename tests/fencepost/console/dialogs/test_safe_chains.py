"""A truthful answer about one schedule does not repeat or drop the work of another in its chain."""

import re
from functools import partial

import pytest

from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_rerun_preview import confirm, renew, serve, words
from tests.fencepost.console.dialogs.test_review import form_of, send
from tests.fencepost.console.dialogs.test_safe_answers import REGION, press, site_with, stop, waiting
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.fencepost.console.test_incident_overview import section
from tests.support.browser import browser, page
from tests.support.required import DAY_MS, schedule

ABOUT_PAYOUT = "none of demo/payout was done"
ROUTES = ["question", "rerun", "rerun-all"]


async def load_and_payout(*others, **payout):
    settings = {"required": False, "idempotent": False}
    return await site_with(schedule("load", **settings), schedule(after="load", **settings | payout), *others)


async def trigger_payout(work):
    return (await work.named("/v1/trigger"))["run_id"]


def true_boxes(blocks, *, is_paid):
    """Return the checkbox of each block, unless its text states something false about the payout."""
    true = (each for each in blocks if not (is_paid and ABOUT_PAYOUT in words(each).lower()))
    return dict(box for each in true for box in re.findall(r'checkbox"[^>]* name="([^"]+)" value="([^"]*)"', each))


def labels(text):
    return re.findall(r"<label.*?</label>", text, re.DOTALL)


async def submit(site, dialog, *, is_paid):
    """Submit a dialog as a browser does: only with every required box ticked."""
    boxes = true_boxes(labels(dialog), is_paid=is_paid)
    required = set(re.findall(r'checkbox" name="([^"]+)"[^>]* required', dialog))
    if '<button class="btn first">' in dialog and required <= boxes.keys():
        await confirm(site, dialog, **boxes)


async def preview_all(site, *, is_paid=False):
    dialog = await site.get("act/rerun-all?state=Quiesced")
    choices = dialog.partition('id="choices"')[2].split("<li>")[1:]
    return await renew(site, dialog, true_boxes(choices, is_paid=is_paid))


async def run_again(site, route, *run_ids, is_paid=False):
    """State that none of these runs' work was done, and confirm whatever else is true."""
    if route == "question":
        text = await site.get("review")
        answers = {f"answer.{each}": "not_done" for each in run_ids}
        await send(site, form_of(text) | true_boxes(labels(text), is_paid=is_paid) | answers)
    elif route == "rerun":
        for each in run_ids:
            await submit(site, await site.get(f"act/rerun?run_id={each}"), is_paid=is_paid)
    else:
        dialog = await preview_all(site, is_paid=is_paid)
        await confirm(site, dialog, typed_count=hidden_fields(dialog)["total"])


def launches(work):
    """Let every waiting run succeed, also those that this starts, and return their schedules."""
    names = []
    while pending := [queries.run(work.db, each) for each in sorted(waiting(work))]:
        run = next(each for each in pending if each.holds_slot)
        if work.request_permit(run.run_id) == "granted":
            work.finish(run.run_id, succeeded=True)
            names.append(run.schedule)
    return sorted(names)


@pytest.mark.parametrize("route", ROUTES)
async def test_a_rerun_does_not_start_a_dependant_that_was_paid_by_hand(route):
    work = await load_and_payout()
    load = stop(work, work.launch(work.due(1, "load")))
    work.succeed(await trigger_payout(work))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, route, load, is_paid=True)
        assert launches(work) == []
        text = await site.get("review" if route == "question" else f"act/rerun?run_id={load}")
        span = await press(site, text, "Resolve demo/payout")
        await confirm(site, span, because="paid by hand")
        await run_again(site, route, load, is_paid=True)
    assert launches(work) == ["load"]


@pytest.mark.parametrize("route", ROUTES)
async def test_a_rerun_starts_a_dependant_whose_manual_run_did_other_work(route):
    work = await load_and_payout()
    load = stop(work, work.launch(work.due(1, "load")))
    work.succeed(await trigger_payout(work))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, route, load)
    assert launches(work) == ["load", "payout"]


async def test_a_backfill_does_not_start_a_dependant_that_was_paid_by_hand():
    work = await load_and_payout()
    work.skip(1, 1, name="load")
    work.succeed(await trigger_payout(work))
    path = f"act/backfill?schedule=demo/load&from={work.at(1)}&to={work.at(1)}&include_skipped=true"
    async with serve(work) as site:
        await site.sign_in()
        assert "Run 1<" not in await site.get(path)
        await confirm(site, await press(site, await site.get(path), "Resolve demo/payout"), because="paid by hand")
        await submit(site, await site.get(path), is_paid=True)
    assert launches(work) == ["load"]


@pytest.mark.parametrize("route", ROUTES)
async def test_a_manual_run_is_not_rerun_while_its_upstream_is_about_to_start_the_same_work(route):
    # The refund needs an override, with which a bulk rerun lists its matches again.
    work = await load_and_payout(schedule("refund", idempotent=False))
    load = work.fail(work.due(1, "load"))
    manual = stop(work, work.launch(await trigger_payout(work)))
    refund = stop(work, work.launch(work.due(1, "refund")))
    await work.post("/v1/rerun", {"run_id": load})
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, route, manual, refund)
        assert waiting(work) == {load, refund}
        work.fail(load)
        await run_again(site, route, manual)
    assert launches(work) == ["payout", "refund"]


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("has_link_between", [False, True])
async def test_an_upstream_and_a_manual_run_of_its_dependant_are_not_both_rerun(route, has_link_between):
    between = [schedule("check", after="load", required=False)] if has_link_between else []
    payout = schedule(after="check" if between else "load", idempotent=False)
    work = await site_with(schedule("load", idempotent=False), *between, payout)
    load = stop(work, work.launch(work.due(1, "load")))
    manual = stop(work, work.launch(await trigger_payout(work)))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, route, load, manual)
    assert launches(work).count("payout") == 1


@pytest.mark.parametrize(
    ("regions", "has_occurrence", "count"),
    [(["eu"], True, 1), (["eu", "us"], False, 2), (["eu", "eu", "us"], False, 1)],
)
async def test_a_bulk_rerun_does_not_run_the_same_work_twice(regions, has_occurrence, count):
    work = await site_with(schedule(idempotent=False, **REGION))
    if has_occurrence:
        stop(work, work.launch(work.due(1)))
    for region in regions:
        stop(work, work.launch((await work.named("/v1/trigger", params={"region": region}))["run_id"]))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, "rerun-all")
    assert launches(work) == ["payout"] * count


async def test_an_old_failure_that_blocks_required_work_can_be_rerun_from_the_overview():
    work = await load_and_payout(schedule("receipt", after="payout"))
    work.fail(work.due(1, "load"))
    work.succeed(work.due(2, "load"))
    work.work()
    work.clock.now_ms += 2 * DAY_MS
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get()
        assert "demo/receipt" in section(text, "undecided")
        await submit(site, await press(site, text, "Run the upstream"), is_paid=False)
    assert work.work() == [("load", 1), ("payout", 1), ("receipt", 1)]


async def test_a_dependant_whose_period_is_held_needs_no_answer():
    payout = schedule(after="load", idempotent=False, once={"id": "payout", "per": "day"})
    work = await site_with(schedule("load", cron="1 0 * * *"), payout)
    work.succeed(await trigger_payout(work))
    load = stop(work, work.launch(work.due(1, "load")))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, "rerun", load, is_paid=True)
    assert launches(work) == ["load"]


@pytest.mark.parametrize("is_bulk", [False, True])
async def test_an_open_dialog_does_not_rerun_a_manual_run_after_its_upstream_was_rerun(is_bulk):
    work = await load_and_payout()
    load = work.fail(work.due(1, "load"))
    manual = stop(work, work.launch(await trigger_payout(work)))
    async with serve(work) as site:
        await site.sign_in()
        dialog = await (preview_all(site) if is_bulk else site.get(f"act/rerun?run_id={manual}"))
        await work.post("/v1/rerun", {"run_id": load})
        assert "the same work" in await confirm(site, dialog, typed_count="1")
    assert launches(work) == ["load", "payout"]


async def test_an_override_for_another_group_does_not_include_work_that_a_manual_run_is_doing():
    work = await site_with(schedule(idempotent=False), schedule("refund", idempotent=False))
    stop(work, work.launch(work.due(1)))
    refund = stop(work, work.launch(work.due(1, "refund")))
    work.launch(await trigger_payout(work))
    async with serve(work) as site:
        await site.sign_in()
        await run_again(site, "rerun-all")
    assert waiting(work) == {refund}


async def open_page(site, route, run_id):
    """Open a route's page for a run, and return the function that submits it with every box ticked."""
    if route == "question":
        text = await site.get("review")
        fields = form_of(text) | true_boxes(labels(text), is_paid=False) | {f"answer.{run_id}": "not_done"}
        return lambda: send(site, fields)
    if route == "rerun":
        dialog = await site.get(f"act/rerun?run_id={run_id}")
        return lambda: submit(site, dialog, is_paid=False)
    dialog = await preview_all(site)
    return lambda: confirm(site, dialog, typed_count=hidden_fields(dialog)["total"])


@pytest.mark.parametrize("route", ROUTES)
@pytest.mark.parametrize("has_upstream", [False, True])
async def test_an_open_page_does_not_rerun_a_manual_run_after_an_occurrence_has_paid(route, has_upstream):
    work = await (load_and_payout() if has_upstream else site_with(schedule(idempotent=False)))
    manual = stop(work, work.launch(await trigger_payout(work)))
    async with serve(work) as site:
        await site.sign_in()
        send_stale_page = await open_page(site, route, manual)
        work.due(1, "load" if has_upstream else "payout")
        assert launches(work).count("payout") == 1
        await send_stale_page()
        assert launches(work) == []
        await run_again(site, route, manual)  # with the caution, a person can decide that it is other work
    assert launches(work) == ["payout"]


@pytest.mark.parametrize("route", [*ROUTES, "backfill"])
async def test_an_open_page_does_not_start_a_dependant_that_was_paid_by_hand_meanwhile(route):
    work = await load_and_payout()
    async with serve(work) as site:
        await site.sign_in()
        if route == "backfill":
            work.skip(1, 1, name="load")
            span = f"from={work.at(1)}&to={work.at(1)}&include_skipped=true"
            send_stale_page = partial(confirm, site, await site.get(f"act/backfill?schedule=demo/load&{span}"))
        else:
            send_stale_page = await open_page(site, route, stop(work, work.launch(work.due(1, "load"))))
        work.succeed(await trigger_payout(work))
        await send_stale_page()
    assert launches(work) == []


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_enter_in_a_field_does_not_send_a_rerun_without_its_tick():
    work = await load_and_payout()
    load = stop(work, work.launch(work.due(1, "load")))
    work.succeed(await trigger_payout(work))
    async with serve(work) as site, browser() as chromium, page(chromium, site.url) as window:
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url.rstrip('/')}/runs/{load}")
        await window.click("[hx-get*='act/rerun?']")
        await window.fill("#question [name=because]", "the load did nothing")
        await window.press("#question [name=because]", "Enter")
        await window.wait_for_selector("#question [name='starts.demo/payout']:focus")
        assert waiting(work) == set()
        await window.check("#question [name='starts.demo/payout']")
        await window.press("#question [name=because]", "Enter")
        await window.wait_for_selector("#question .outcome")
    assert waiting(work) == {load}


async def test_no_dialog_offers_to_rerun_the_work_of_a_deleted_schedule():
    work = await site_with(schedule(idempotent=False))
    run_id = stop(work, work.launch(work.due(1)))
    await work.named("/v1/delete")
    async with serve(work) as site:
        await site.sign_in()
        for path in ("review", f"act/rerun?run_id={run_id}"):
            assert "Its schedule was deleted" in await site.get(path)
