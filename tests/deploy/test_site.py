"""The site works from file://, without a network, at desktop and phone widths."""

import subprocess

import pytest

from tests.support.browser import browser, page
from tests.support.manual import SEARCHES
from tests.support.processes import ROOT

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.timeout(1200)]
SITE = ROOT / "build" / "site"


async def test_the_site_is_searchable_offline_and_fits_a_phone():
    subprocess.run(["make", "docs"], cwd=ROOT, check=True, capture_output=True)  # noqa: ASYNC221 - nothing else runs yet
    start = (SITE / "index.html").as_uri()
    async with browser() as chromium:
        async with page(chromium, start) as window:
            for words, expected in SEARCHES.items():
                await window.goto(start)
                await window.get_by_placeholder("Search").fill(words)
                await window.keyboard.press("Enter")
                first = await window.locator("#search-results li a").first.get_attribute("href")
                assert first.partition("#")[0].removeprefix("./") == expected.replace(".md", ".html"), words
        async with page(chromium, start, width=390) as window:
            too_wide = []
            for path in SITE.rglob("*.html"):
                await window.goto(path.as_uri())
                if await window.evaluate("document.documentElement.scrollWidth > innerWidth"):
                    too_wide.append(path.name)
            assert too_wide == []
