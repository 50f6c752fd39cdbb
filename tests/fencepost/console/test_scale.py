"""The cost of each page is independent of the number of schedules and runs."""

import cProfile

import pytest
from aiohttp.test_utils import make_mocked_request

from fencepost.console.pages import PAGES
from tests.support import payouts
from tests.support.bulk_rows import insert_bulk_rows
from tests.support.console import console

MAX_CALLS = 70_000  # about 50 ms, counted in function calls so that machine load does not matter


@pytest.mark.host
async def test_with_ten_thousand_schedules_rendering_a_page_takes_bounded_work() -> None:
    voters = payouts.voters(bad=True)
    insert_bulk_rows(voters[0])
    async with console(voters) as site:
        await site.sign_in()
        (session,) = site.site.auth.sessions._by_digest.values()
        for page in PAGES:
            if "{" in page.path:
                continue
            facts = await site.site._page_data(page, make_mocked_request("GET", f"/{page.path}"), session)
            site.site.renderer.render(page.template, facts)  # compiles the templates
            with cProfile.Profile() as profile:
                text = site.site.renderer.render(page.template, facts)
            assert sum(each.callcount for each in profile.getstats()) < MAX_CALLS, page.path
            assert len(text) < 500_000, f"{page.path} shows more than anybody reads"
