"""Rerun all and Cancel all, over several batches."""

import asyncio
import html
import re

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.runner.checkpoint.ops.management_ops import ReserveKey
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import selection
from fencepost.runner.management.api.bulk import bulk_routes as routes
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.fencepost.console.pages.test_schedule_pages import post_action as submit
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import console
from tests.support.rows import contact
from tests.support.shop import Shop


@pytest.fixture
def shop(monkeypatch):
    """Five failed charges and a permanent one, with a failure of another task and one in another namespace."""
    monkeypatch.setattr(routes, "MAX_BATCH", 2)
    shop = Shop()
    shop.failed = [shop.run(shop.submit(f"shop/{n}")) for n in range(5)]
    shop.run(shop.submit("shop/declined"), permanent=True)
    shop.others = [shop.run(shop.submit("shop/mail", "mail")), shop.run(shop.submit("crm/0"))]
    for n in range(3):
        shop.submit(f"shop/import-{n}", delay_ms=60_000)
    return shop


def serve(shop):
    return console((shop.owner, shop.follower), now_ms=lambda: shop.owner.clock.now_ms)


def states(shop, run_ids):
    return [queries.run(shop.owner.db, run_id).state.value for run_id in run_ids]


def ticked(text):
    return set(re.findall(r'name="(\w+)" value="true" checked', text))


def hidden_fields(text):
    """Return what an untouched form sends: its hidden fields and its ticked checkboxes."""
    hidden = {name: html.unescape(value) for name, value in re.findall(r'hidden" name="(\w+)" value="([^"]*)"', text)}
    return hidden | dict.fromkeys(ticked(text), "true")


async def choose_charges(site):
    """Open the rerun of the failed charges, and tick those that did not fail permanently."""
    text = await site.get("act/rerun-all?state=Failed&namespace=shop&task=charge")
    url = html.unescape(re.search('id="choices" hx-get="[./]*([^"]*)"', text)[1])
    commonest = re.search(r'name="(error_\w+)"', text)[1]
    return await site.get(f"{url}&{commonest}=true")


async def test_each_match_is_rerun_once_although_it_fails_again_and_a_response_is_lost(shop):
    commit, losses = shop.live.submit, [shop.failed[2]] * 2  # once for each voter

    async def fail_again_at_once(op):
        result = await commit(op)
        if isinstance(op, ReserveKey):
            return result
        if not result.again:
            shop.run(op.run_id)
        if op.run_id in losses:
            losses.pop()
            raise OutcomeUnknown
        return result

    shop.live.submit = fail_again_at_once
    async with serve(shop) as site:
        await site.sign_in()
        text = await choose_charges(site)
        assert "Rerun 5 matching runs?" in text
        assert "A retry was ruled out" in text
        titles = []
        while not titles or "…" in titles[-1] or "unconfirmed" in titles[-1]:
            text = await submit(site, "rerun-all", **hidden_fields(text) | {"because": "fixed"})
            titles += re.findall(r"(Queued.*)</h2>", text)
    assert titles[:3] == [
        "Queued 2 of 5 for rerun …",
        "Queued 2 of 5 for rerun; the next batch is unconfirmed.",
        "Queued 4 of 5 for rerun …",
    ]
    assert titles[-1] == "Queued 5 of 5 for rerun."
    assert [len(queries.attempts(shop.owner.db, each)) for each in shop.failed + shop.others] == [2] * 5 + [1] * 2


async def test_reruns_that_fit_no_worker_are_counted_across_batches(shop):
    shop.live.contacts = (contact(),)  # it has no tasks
    async with serve(shop) as site:
        await site.sign_in()
        text = await choose_charges(site)
        text = await submit(site, "rerun-all", **hidden_fields(text))
        while "for rerun …" in text:
            text = await submit(site, "rerun-all", **hidden_fields(text))
    assert re.search(r"Warning: 5 cannot start: .*charge.*until a compatible worker connects", text)


@pytest.fixture
def outage(shop):
    for n in range(5, 10):
        shop.run(shop.submit(f"shop/{n}"))


@pytest.mark.usefixtures("outage")
async def test_the_overview_links_a_mass_failure_to_the_page_that_reruns_it(shop):
    async with serve(shop) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        (path,) = re.findall(r'href="./([^"]*)">Run or resolve<', await site.get())
        text = await site.get(html.unescape(path))
    assert "Rerun all" in text
    assert all(each in text for each in shop.failed)


async def test_the_jobs_page_searches_past_pages_without_a_match(shop, monkeypatch):
    monkeypatch.setattr(selection, "MAX_EXAMINED", 2)
    async with serve(shop) as site:
        await site.sign_in()
        scheduled, none = await site.get("jobs?state=Scheduled"), await site.get("jobs?state=Active")
    assert sorted(set(re.findall(r"id=(import-\d)", scheduled))) == ["import-0", "import-1", "import-2"]
    assert "No matches." in none
    assert 'rel="next"' not in scheduled + none


async def confirm(window, url, button):
    await window.goto(url)
    await window.click(f"text={button}")
    await window.fill("#question input[name=because]", "the bank is back")
    await window.keyboard.press("Enter")


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_the_dialog_continues_by_itself_and_stops_when_it_is_closed(shop):
    commit, gate = shop.live.submit, asyncio.Semaphore(routes.MAX_BATCH)

    async def wait_for_gate(op):
        if not isinstance(op, ReserveKey):
            await gate.acquire()
        return await commit(op)

    shop.live.submit = wait_for_gate
    async with serve(shop) as site, browser() as chromium, page(chromium, site.url) as window:
        await browser_sign_in(window, site.url)
        failed = f"{site.url}jobs?state=Failed&namespace=shop&task=charge"
        await confirm(window, failed, "Rerun all")
        await window.wait_for_selector("#question >> text=Queued 2 of 5 for rerun …")
        assert await accessibility_violations(window) == []
        await window.click("#question >> text=Stop")
        async with window.expect_event("requestfinished", lambda request: "act/rerun-all" in request.url):
            for _ in range(9):
                gate.release()
        await window.click("nav >> text=Pending")
        assert states(shop, shop.failed) == ["Pending"] * 4 + ["Failed"]
        await confirm(window, failed, "Rerun all")
        await window.wait_for_selector("#question >> text=Queued 1 of 1 for rerun.")
        await confirm(window, f"{site.url}jobs?state=Scheduled", "Cancel all")
        await window.wait_for_selector("#question >> text=Cancelled 3 of 3.")
    assert states(shop, shop.failed + shop.others) == ["Pending"] * 5 + ["Failed"] * 2


async def test_a_form_that_is_edited_after_it_was_sent_offers_no_new_key(shop):
    async with serve(shop) as site:
        await site.sign_in()
        form = {"run_id": shop.failed[0], "key": site.site.keys.issue()}
        assert "Done." in await (await site.post("act/rerun", **form)).text()
        edited = await (await site.post("act/rerun", **form, because="fixed")).text()
    assert "already sent with other values" in edited
    assert "Try again" not in edited
