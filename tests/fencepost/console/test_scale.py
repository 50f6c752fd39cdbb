"""Each page costs the same, however many schedules and runs there are."""

import time

import pytest
from aiohttp.test_utils import make_mocked_request

from fencepost.console.pages import PAGES
from tests.rigs import payouts
from tests.rigs.bulk_rows import insert_bulk_rows
from tests.rigs.console import console

MOST_S = 0.05


@pytest.mark.host
async def test_with_ten_thousand_schedules_a_page_is_drawn_within_50_ms_of_cpu() -> None:
    voters = payouts.voters(bad=True)
    insert_bulk_rows(voters[0])
    async with console(voters) as site:
        await site.sign_in()
        (session,) = site.site.auth.sessions._by_digest.values()
        for page in PAGES:
            if "{" in page.path:
                continue
            facts = await site.site._page_data(page, make_mocked_request("GET", f"/{page.path}"), session)
            took = []
            for _ in range(5):
                began_s = time.process_time()
                text = site.site.renderer.render(page.template, facts)
                took.append(time.process_time() - began_s)
            assert min(took) < MOST_S, page.path
            assert len(text) < 500_000, f"{page.path} shows more than anybody reads"
