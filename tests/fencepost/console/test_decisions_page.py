"""The console lists the work that the owner says awaits a decision, and searches for none itself."""

import html
import re
import sys

from tests.fencepost.console.dialogs.test_rerun_preview import serve, words
from tests.fencepost.console.dialogs.test_review import form_of, send
from tests.fencepost.console.dialogs.test_safe_answers import site_with, stop
from tests.fencepost.console.test_incident_overview import section
from tests.support import payouts
from tests.support.console import console
from tests.support.management import decoded
from tests.support.undecided import build_incident


async def test_the_overview_leads_to_every_item_across_pages(monkeypatch):
    monkeypatch.setattr(sys.modules["fencepost.console.pages.decisions"], "ROWS", 4)
    work, expected = await build_incident()
    async with serve(work) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        pages, link = [], re.search(r'href="[./]*([^"]+)">All work that awaits', await site.get())
        while link:
            pages.append(await site.get(html.unescape(link[1])))
            link = re.search(r'href="[./]*([^"]+)" rel="next"', pages[-1])
    listed = decoded(await work.voter.ask("GET", "/v1/decisions"))
    keys = [each["run_id"] or f"{each['namespace']}/{each['schedule']}@{each['at']}" for each in listed]
    assert (re.findall('data-item="([^"]+)"', "".join(pages)), len(keys)) == (keys, len(expected))
    assert len(pages) > 1
    for row in "".join(pages).split("<li data-item")[1:]:
        assert 'class="btn"' in row.partition("</li>")[0], words(row)


class WithoutRoute:
    """A voter that cannot list the decisions."""

    def __init__(self, handler):
        self.handler = handler

    async def answer(self, method, target, *rest):
        return await self.handler.answer(method, target.replace("/v1/decisions", "/v1/not-yet"), *rest)


async def test_with_an_owner_that_lacks_the_route_only_its_parts_say_so():
    driver = payouts.build_payouts(bad=False)
    async with console(payouts.voters(bad=False, driver=driver), now_ms=lambda: driver.now_ms) as site:
        site.voters.handlers = {name: WithoutRoute(each) for name, each in site.voters.handlers.items()}
        await site.sign_in()
        overview = await site.get()
        assert section(overview, "verdict").startswith("No known problem")
        assert "ops/" in section(overview, "next")
        for text in (section(overview, "undecided"), await site.get("decisions"), await site.get("review")):
            assert "no such path" in text
            assert not re.search("Nothing (awaits|is left)", text)
        assert "runs?state=Quiesced" in await site.get("review")


async def test_the_questions_are_grouped_by_how_their_runs_stopped():
    work = await site_with()
    for name in ("a", "b", "c"):
        job = {"namespace": "demo", "id": name, "call": {"task": "refund" if name == "b" else "pay"}}
        stop(work, work.launch((await work.post("/v1/jobs", job))["run_id"]))
    async with serve(work) as site:
        await site.sign_in()
        asked = await site.get("review")
        for text in (asked, await send(site, form_of(asked))):
            groups = [re.findall(r'_blank">demo/(\w)', each) for each in re.split(r"<h2>\d runs? that", text)[1:]]
            assert sorted(groups) == [["a", "c"], ["b"]]
