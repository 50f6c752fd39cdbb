"""A refused form stays open with its input, and its message names the field to correct."""

import pytest

from tests.fencepost.console.test_browser import signed_in
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import console
from tests.support.required import schedule, site_with

pytestmark = [pytest.mark.host, pytest.mark.gate]


async def test_a_refused_form_is_corrected_and_sent_again():
    work = await site_with(schedule(params={"days": {"type": "integer", "default": 1}}, overlap="allow"))
    failed = work.fail(work.due(1))
    cases = [
        ("schedules/demo/payout", "Trigger", "param.days", "1e3", "'days' must be an integer", "1000"),
        (f"runs/{failed}", "Rerun", "run_timeout", "ten minutes", "The timeout “ten minutes”", "10m"),
        ("schedules/demo/payout", "Disable", "until", "2020-01-01T00:00", "Until is in the past", "2030-01-01T00:00"),
    ]
    async with (
        console((work.voter, work.follower)) as site,
        browser() as chromium,
        page(chromium, site.url, width=390) as window,
    ):
        await signed_in(window, site.url)
        for path, button, field, wrong, message, right in cases:
            await window.goto(site.url + path)
            await window.click(f"#verdict button:text-is('{button}')")
            await window.fill(f"[name='{field}']", wrong)
            await window.fill("[name=because]", "ticket 7")
            await window.click("#question .first")
            assert message in await window.inner_text("#refusal p")
            assert await window.input_value(f"[name='{field}']") == wrong
            assert await accessibility_violations(window) == []
            await window.fill(f"[name='{field}']", right)
            await window.click("#question .first")
            assert await window.inner_text("#question .outcome") == "Done."
    changes = await work.get("/v1/events", changes="true", limit="3")
    assert [each["op"] for each in changes if "ticket 7" in each["evidence"]] == ["disable", "rerun", "trigger"]
