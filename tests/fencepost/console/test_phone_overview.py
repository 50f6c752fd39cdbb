"""The overview and a run's output during an incident with six problems."""

import re

import pytest

from fencepost.worker.protocol import Interruption, Quiet, TaskTarget
from tests.fencepost.console.test_headline import words
from tests.fencepost.console.test_incident_overview import section
from tests.fencepost.console.test_pages_in_browser import signed_in
from tests.support import incident, undecided
from tests.support.browser import SIZES, accessibility_violations, browser, page
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.required import site_with


def six_problems():
    driver = incident.build_incident()
    for n in range(14):
        task = "shop.send-receipt" if n < 12 else "shop.export"
        run_id = submit(driver, f"order-{n}", call=TaskTarget(task)).detail["run_id"]
        driver.launch(run_id)
        driver.runs[task] = run_id
        if n < 12:
            error = "smtplib.SMTPServerDisconnected: Connection unexpectedly closed"
            driver.finish(run_id, succeeded=False, reason="raised", exit_code=None, tail=error)
        else:
            driver.report(Quiet, run_id, interrupted=Interruption("unknown", driver.now_ms))
    return driver


async def test_problems_have_working_links_instead_of_commands_and_run_ids():
    async with console(incident.voters(six_problems().db)) as site:
        overview = await (await site.sign_in()).text()
        assert not re.search(r"fencepost |[0-9a-f]{8}-", section(overview, "verdict") + section(overview, "needs"))
        path = re.search(r'href="[./]*([^"]+)">Rerun …<', overview)[1].replace("&amp;", "&")
        jobs = await site.get(path)
        assert ("order-11" in jobs, "order-13" in jobs) == (True, False)


async def test_each_problem_is_a_row_with_a_count_an_age_and_one_button():
    driver = six_problems()
    async with console(incident.voters(driver.db)) as site:
        needs = (await (await site.sign_in()).text()).partition('id="needs"')[2].partition("</section>")[0]
        cells = [each.partition("</details>")[2] for each in needs.split('<li class="problem">')[1:]]
        assert [words(each) for each in cells] == [
            "1 run began 20 min 40 s ago What to do",
            "1 run began 31 min 33 s ago What to do",
            "2 jobs began 0 s ago Was it done?",
            "12 jobs began 0 s ago Rerun …",
            "1 schedule began 1 h 12 min ago Show the run",
            "1 ongoing Cluster",
        ]
        for row, work in zip(cells[:2], ("media/transcode", "ops/nightly-backup"), strict=True):
            assert work in section(await site.get(re.search('href="./([^"]+)"', row)[1]), "known")


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_the_advice_of_a_problem_stays_open_through_a_live_update():
    driver = six_problems()
    async with console(incident.voters(driver.db)) as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        await window.click("text=jobs of task shop.send-receipt")
        run_id = submit(driver, "order-14", call=TaskTarget("shop.send-receipt")).detail["run_id"]
        driver.finish(run_id, driver.launch(run_id), succeeded=False, reason="raised", exit_code=None)
        await window.wait_for_selector(".figures:has-text('13 jobs')")
        assert await window.locator("details[open] >> text=the list of decisions").is_visible()


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_a_phone_shows_every_tab_and_six_problems_in_two_screens():
    voters = incident.voters(six_problems().db)
    async with console(voters) as site, browser() as chromium, page(chromium, site.url, width=390) as window:
        await signed_in(window, site.url)
        assert await window.locator(".problem:visible").count() == 6
        assert await window.locator("#run-chart .plot").is_visible()
        assert await window.evaluate("document.documentElement.scrollHeight") <= 2 * SIZES[390]
        assert await accessibility_violations(window) == []
        await window.click("text=Show everything")
        assert await window.locator("#causes").is_visible()
        for width in (320, 390, 700, 844, 1024):
            await window.set_viewport_size({"width": width, "height": 600})
            assert await window.locator("nav").evaluate("(nav) => nav.scrollWidth <= nav.clientWidth"), width


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_a_task_without_output_has_one_note_and_no_panels():
    driver = six_problems()
    async with console(incident.voters(driver.db)) as site, browser() as chromium, page(chromium, site.url) as window:
        await signed_in(window, site.url)
        await window.goto(f"{site.url}runs/{driver.runs['shop.send-receipt']}")
        await window.locator(".out .note").nth(1).wait_for(state="attached")
        text = await window.inner_text("#main")
    assert "Standard" not in text
    assert text.count("is in that worker's log") == 1


@pytest.mark.host
async def test_a_long_job_id_fits_a_phone():
    work = await site_with()
    long_id = "x" * 149
    work.fail(await undecided.submit(work, f"{long_id}a"))
    undecided.lose(work, await undecided.submit(work, f"{long_id}b"))
    await work.post("/v1/cancel", {"run_id": await undecided.submit(work, f"{long_id}c")})
    work.launch(await undecided.submit(work, f"{long_id}d"))
    voters = work.voter, work.follower
    async with console(voters) as site, browser() as chromium, page(chromium, site.url, width=390) as window:
        site.voters.unreachable.add("node2")  # its tables are empty
        await signed_in(window, site.url)
        for path in ("", "decisions", "unknown", "runs", "jobs", "changes"):
            await window.goto(site.url + path)
            assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth"), path
