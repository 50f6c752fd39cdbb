"""The schedule and run pages in a real browser, at every screen size."""

from typing import Any

import pytest

from tests.support import incident
from tests.support.browser import SIZES, accessibility_violations, browser, page
from tests.support.console import console
from tests.support.management import OPERATOR, TOKENS

pytestmark = [pytest.mark.host, pytest.mark.timeout(240)]


async def signed_in(window: Any, url: str) -> None:
    window.set_default_timeout(20_000)
    await window.goto(url)
    await window.fill("input[name=token]", TOKENS[OPERATOR].decode())
    await window.keyboard.press("Enter")
    await window.wait_for_selector("#main header")


async def test_a_user_can_find_why_a_run_was_skipped() -> None:
    async with console() as site, browser() as chromium, page(chromium, site.url, width=390) as window:
        await signed_in(window, site.url)
        await window.click("nav >> text=Schedules")
        await window.fill("input[name=match]", "ping")
        await window.keyboard.press("Enter")
        await window.click("#schedules >> text=ping")
        await window.wait_for_selector("#ledger")
        row = window.locator("#ledger tr", has_text="had not finished").first
        assert "2 occurrences since 03:12: the run of 03:11:30 had not finished overlap" in " ".join(
            (await row.inner_text()).split()
        )
        await row.locator("a").first.click()
        await window.wait_for_selector("#verdict >> text=running for")


async def test_every_page_is_responsive_and_accessible() -> None:
    scenario = incident.build_incident()
    paths = [
        "schedules",
        f"schedules/{incident.LONG_NAME}",
        "schedules/ops/nightly-backup",
        "runs",
        "runs?state=Quiesced",
    ]
    paths += [f"runs/{run_id}" for run_id in scenario.runs.values()]
    paths += ["deliveries", "deliveries?state=Skipped", "cluster", "changes", f"changes?schedule={incident.LONG_NAME}"]
    async with console(incident.voters(scenario.db)) as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        for path in paths:
            await window.goto(site.url + path)
            await window.wait_for_selector("#main h1")
            for width, height in SIZES.items():
                await window.set_viewport_size({"width": width, "height": height})
                assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth"), (path, width)
            assert await accessibility_violations(window) == [], path


async def test_freezing_asks_for_confirmation() -> None:
    async with console() as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        await window.click("nav >> text=Cluster")
        assert not await window.locator("#freeze button").evaluate(
            "(each) => each.getBoundingClientRect().top < innerHeight"
        )
        await window.click("#freeze button")
        await window.fill("#question input[name=because]", "wrong rates")
        assert await accessibility_violations(window) == []
        await window.click("#question >> text=Freeze everything")
        await window.wait_for_selector("#question >> text=Done.")
