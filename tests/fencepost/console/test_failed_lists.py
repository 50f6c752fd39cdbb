"""The way from a list of failed jobs to the result of their rerun or resolution."""

import html
import re
import sys

import pytest

from tests.fencepost.console.dialogs.test_rerun_preview import (
    AFTER_SENDING,
    DIALOG,
    REFUSED,
    confirm,
    outage,
    serve,
    tick,
    two_errors,
)
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.support.browser import browser, page
from tests.support.required import BANK, schedule, site_with
from tests.support.undecided import submit


async def open_dialog(site, text, action):
    (url,) = re.findall(rf'act/{action}\?[^"]+', text)
    return await site.get(html.unescape(url))


@pytest.mark.parametrize("path", ["runs?by_failure=true&until=2100-01-01T00:00:00Z", "jobs?task=mail"])
async def test_a_list_of_all_states_settles_its_failures(path):
    mail = await two_errors()
    async with serve(mail.work) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        assert "rerun-all" not in await site.get(f"{path}&namespace=other")
        text = await site.get(path)
        rerun = await tick(site, await open_dialog(site, text, "rerun-all"), REFUSED)
        resolve = await tick(site, await open_dialog(site, text, "resolve-all"), AFTER_SENDING)
        await confirm(site, rerun, typed_count="12")
        assert "Resolved 4 of 4" in await confirm(site, resolve, outcome="done", because="they arrived")
    assert mail.deliver() == dict.fromkeys(mail.runs, 1)


async def test_the_runs_that_were_left_add_up_to_the_confirmed_number():
    mail = await two_errors()
    async with serve(mail.work) as site:
        await site.sign_in()
        await mail.work.post("/v1/resolve", {"run_id": mail.runs["mail-0"], "outcome": "done"})
        dialog = await tick(site, await site.get(DIALOG), REFUSED)
        await mail.work.post("/v1/resolve", {"run_id": mail.runs["mail-1"], "outcome": "done"})
        await mail.work.post("/v1/rerun", {"run_id": mail.runs["mail-2"]})
        outcome = await confirm(site, dialog, typed_count="12")
    assert "Queued 10 of 12" in outcome
    assert sum(map(int, re.findall(r"(\d+) left:", outcome))) == 2
    assert "The preview left out 4 other runs." in outcome


@pytest.mark.parametrize("path", ["runs", "jobs"])
async def test_a_list_explains_the_reason_permanent(path):
    async with serve((await outage()).work) as site:
        site.voters.unreachable.add("node2")
        await site.sign_in()
        text = await site.get(f"{path}?state=Failed&until=2100-01-01T00:00:00Z")
    assert "no automatic retry" in text
    assert not re.search(r"\bpermanent\b", text)


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_changing_the_time_zone_does_not_reopen_a_closed_preview():
    mail = await outage(required=False)  # the overview lists required jobs as outstanding instead
    async with serve(mail.work) as site, browser() as chromium, page(chromium, site.url) as window:
        site.voters.unreachable.add("node2")
        await browser_sign_in(window, site.url)
        await window.click(".problem .btn:has-text('Rerun')")
        await window.wait_for_selector("text=Choose which runs to rerun")
        await window.keyboard.press("Escape")
        list_url = window.url
        await window.click("button.zone")
        async with window.expect_navigation():
            await window.click("#zone [value=mine]")
        assert await window.locator("dialog[open], [hx-trigger=load]").count() == 0
        assert window.url == list_url


async def test_a_count_of_failures_leads_past_the_newer_ones_that_are_resolved(monkeypatch):
    monkeypatch.setattr(sys.modules["fencepost.console.pages.jobs"], "ROWS", 2)
    work = await site_with()
    for n in range(4):
        work.clock.now_ms += 1_000
        run_id = work.fail(await submit(work, f"pay-{n}"))
        if n > 0:
            await work.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    async with serve(work) as site:
        await site.sign_in()
        listed = await site.get("jobs?namespace=demo&task=pay&state=Failed&unresolved=true")
    assert re.findall(r"</span>(pay-\d)", listed.partition('id="jobs"')[2]) == ["pay-0"]


async def test_a_failed_delivery_is_in_the_headline_although_its_endpoint_has_recovered():
    work = await site_with(schedule(webhook={"endpoint": "bank"}), endpoints=[BANK])
    failed = work.launch(work.due(1))
    work.report(failed, succeeded=False, reason="http", http_status=400, permanent=True, ended_ms=work.clock.now_ms)
    work.succeed(work.due(2))
    async with serve(work) as site:
        await site.sign_in()
        assert "1 delivery failed" in await site.get("deliveries?state=Succeeded")
        await work.post("/v1/resolve", {"run_id": failed, "outcome": "not_needed"})
        assert "is healthy" in await site.get("deliveries")
