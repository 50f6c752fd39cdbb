"""A form that is submitted twice, or whose reply is lost, reports what really happened and keeps its answers."""

import asyncio
import math
import re

import pytest

from fencepost.runner.checkpoint.ops.management_ops import ReserveKey
from fencepost.runner.checkpoint.tables import queries
from tests.fencepost.console.dialogs import test_bulk_actions, test_review
from tests.fencepost.console.dialogs.test_bulk_actions import choose_charges, hidden_fields, serve, states
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.fencepost.console.pages.test_schedule_pages import post_action as submit
from tests.support.browser import accessibility_violations, browser, page

failures, stopped = test_bulk_actions.shop, test_review.shop
FAILED_CHARGES = "jobs?state=Failed&namespace=shop&task=charge"
NETWORK_ERRORS = ("Failed to fetch", "status of 502")


@pytest.mark.parametrize("is_restarted", [False, True])
async def test_a_bulk_step_that_is_sent_again_counts_what_it_did_the_first_time(failures, is_restarted):
    async with serve(failures) as site, serve(failures) as restarted:
        await site.sign_in()
        await restarted.sign_in()
        text = await choose_charges(site)
        await submit(site, "rerun-all", **hidden_fields(text))
        text = await submit(restarted if is_restarted else site, "rerun-all", **hidden_fields(text), lost_reply="true")
        while "for rerun …" in text:
            text = await submit(site, "rerun-all", **hidden_fields(text))
    assert states(failures, failures.failed) == ["Pending"] * 5
    assert re.search(r"Queued (\d) of 5 for rerun\.", text)[1] == ("3" if is_restarted else "5")
    assert ("more may have been rerun than this count shows" in text) is is_restarted


async def lose_next_reply(window, path, *, status=None):
    """Let the console handle the next POST to a path. The browser then gets no reply, or a proxy's error page."""

    async def lose(route):
        await route.fetch()
        await (route.abort() if status is None else route.fulfill(status=status, body="<h1>Bad Gateway</h1>"))

    await window.route(f"**/{path}", lose, times=1)


async def preview_charges(window, url):
    await browser_sign_in(window, url)
    await window.goto(url + FAILED_CHARGES)
    await window.click("text=Rerun all")
    await window.fill("#question input[name=because]", "the bank is back")


@pytest.mark.host
@pytest.mark.gate
async def test_a_double_click_sends_the_form_once(failures):
    commit, gate = failures.live.submit, asyncio.Event()

    async def wait_for_gate(op):
        if not isinstance(op, ReserveKey):
            await gate.wait()
        return await commit(op)

    failures.live.submit, posts = wait_for_gate, []
    async with serve(failures) as site, browser() as chromium, page(chromium, site.url) as window:
        await preview_charges(window, site.url)
        window.on("request", lambda each: posts.append(each.post_data) if each.method == "POST" else None)
        await window.dblclick("#question button.first")
        assert await window.is_disabled("#question button.first")
        await window.evaluate("document.querySelector('#question form').requestSubmit()")
        gate.set()
        await window.wait_for_selector("#question >> text=Queued 5 of 5 for rerun.")
    assert sum("states=" not in each for each in posts) == 1


@pytest.mark.host
@pytest.mark.gate
async def test_a_bulk_action_goes_on_after_the_replies_to_two_steps_are_lost(failures, monkeypatch):
    # Each live update advances the test's clock by minutes, which would expire a step's remembered page.
    monkeypatch.setattr("fencepost.console.account.EVICT_AFTER_S", math.inf)
    async with (
        serve(failures) as site,
        browser() as chromium,
        page(chromium, site.url, expected_errors=NETWORK_ERRORS) as window,
    ):
        await preview_charges(window, site.url)
        await lose_next_reply(window, "act/rerun-all")
        await window.click("#question button.first")
        await window.wait_for_selector("#question >> text=Outcome unknown.")
        assert await window.input_value("#question input[name=because]") == "the bank is back"
        assert await accessibility_violations(window) == []
        await lose_next_reply(window, "act/rerun-all", status=502)
        await window.route("**/act/rerun-all", lambda route: route.continue_(), times=1)  # the newest route is first
        await window.click("#question button.first")
        await window.click("#question >> text=Retry safely")
        await window.wait_for_selector("#question >> text=Queued 5 of 5 for rerun.")
    assert states(failures, failures.failed) == ["Pending"] * 5


@pytest.mark.host
@pytest.mark.gate
async def test_the_questions_keep_their_answers_after_a_proxy_error_and_show_an_undo(stopped):
    paid, unpaid = stopped.runs["paid"], stopped.runs["unpaid"]
    async with (
        serve(stopped) as site,
        browser() as chromium,
        page(chromium, site.url, expected_errors=NETWORK_ERRORS) as window,
    ):
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url}review")
        await window.check(f"[name='answer.{unpaid}'][value=not_known]")
        await window.check(f"[name='answer.{paid}'][value=done]")
        await window.fill("input[name=because]", "bank statement")
        await window.route("**/review", lambda route: route.fulfill(status=502, body="<h1>Bad Gateway</h1>"), times=1)
        await window.click("text=Submit answers")
        await window.wait_for_selector("#review >> text=Outcome unknown.")
        assert await window.is_checked(f"[name='answer.{unpaid}'][value=not_known]")
        await window.click("text=Submit answers")
        await window.wait_for_selector("#review >> text=Resolved as done.")
        await window.click("#review >> text=Undo …")
        await window.check("#question [value=undo]")
        await window.fill("#question input[name=because]", "wrong account")
        await window.click("#question button.first")
        await window.wait_for_selector("#review >> text=The resolution is removed.")
        assert not re.search("Resolved as done|settled", await window.inner_text("#review"))
    assert queries.run(stopped.owner.db, paid).resolution is None


@pytest.mark.host
async def test_the_answers_outlast_the_session(stopped):
    paid = stopped.runs["paid"]
    async with (
        serve(stopped) as site,
        browser() as chromium,
        page(chromium, site.url, expected_errors=("status of 401",)) as window,
    ):
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url}review")
        await window.check(f"[name='answer.{paid}'][value=done]")
        await window.fill("input[name=because]", "bank statement")
        (cookie,) = await window.context.cookies()
        site.site.auth.sessions.delete(cookie["value"])  # as a restart does
        await window.wait_for_selector("#review [data-notice=session]")
        async with window.expect_response("**/review"):
            await window.click("text=Submit answers")
        async with window.expect_popup() as popup:
            await window.click("#review [data-notice=session] a")
        await browser_sign_in(await popup.value, site.url)
        await window.click("text=Submit answers")
        await window.wait_for_selector("#review >> text=Resolved as done.")
