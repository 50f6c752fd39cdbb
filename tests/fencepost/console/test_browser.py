"""The console in a real browser. `support/browser.py` fails any test whose page violates its content security policy."""

from dataclasses import replace
from typing import get_args

import pytest

from fencepost.console.times import Age, format_age
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import CONFIG, console
from tests.support.management import OPERATOR, TOKENS

pytestmark = pytest.mark.host


async def signed_in(window: object, url: str) -> None:
    await window.goto(url)
    await window.fill("input[name=token]", TOKENS[OPERATOR].decode())
    await window.click("text=Sign in >> nth=-1")
    await window.wait_for_selector("#verdict h1")


@pytest.mark.gate
async def test_sign_in_shows_what_needs_attention() -> None:
    async with console() as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        assert " problems need attention" in await window.inner_text("#verdict h1")
        assert "Europe/Berlin" in await window.text_content("#zone")
        assert await accessibility_violations(window) == []


async def test_an_open_page_reports_that_no_voter_responds() -> None:
    async with console() as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        site.voters.unreachable.update({"node1", "node2"})
        await window.wait_for_selector("#fresh:has-text('old')")
        await window.keyboard.press("?")
        assert await window.is_visible("#keys")


async def test_browser_and_server_format_ages_alike() -> None:
    lengths = (0, 9, 59, 60, 61, 119, 3_599, 3_600, 5_025, 86_399, 86_400, 300_000)
    cases = [[past_s, kind] for past_s in (*lengths, *(-each for each in lengths)) for kind in get_args(Age)]
    async with console() as site, browser() as chromium, page(chromium, site.url) as window:
        await window.goto(site.url)
        ages = await window.evaluate("(cases) => cases.map(([past, kind]) => fencepost.aged(past, kind))", cases)
    assert ages == [format_age(past_s, kind) for past_s, kind in cases]


async def test_a_page_behind_a_proxy_keeps_reconnecting(monkeypatch) -> None:
    monkeypatch.setattr("fencepost.console.site.PROXIED_UPDATES", 1)
    config, headers = replace(CONFIG, token_header="X-Token"), {"X-Token": TOKENS[OPERATOR].decode()}
    async with (
        console(config=config) as site,
        browser() as chromium,
        page(chromium, site.url, extra_http_headers=headers) as window,
    ):
        await window.goto(f"{site.url}changes")
        for _ in range(3):
            assert (await window.wait_for_event("response", lambda each: "live=1" in each.url)).status == 200
