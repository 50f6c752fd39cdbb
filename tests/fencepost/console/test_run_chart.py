"""The stacked chart of runs on the overview and on a task's page."""

import html
import re

import pytest

from fencepost.console.panels.run_chart import HEIGHT, count_outcomes, round_scale, stack_segments
from fencepost.models.common import RUN_STATES
from fencepost.models.runs import SpanForm
from fencepost.runner.checkpoint.tables.runs import history
from tests.fencepost.console.dialogs.test_rerun_preview import serve, two_errors
from tests.fencepost.console.test_pages_in_browser import signed_in
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import console
from tests.support.job_history import MINUTE_MS, JobHistory

PAGES = ["?", "jobs?namespace=demo&task=payout&"]


def outage():
    jobs = JobHistory()
    jobs.add("succeeded", minutes_ago=20 * 60)
    jobs.add("succeeded", minutes_ago=5 * 60)
    jobs.add_many("succeeded", 30, minutes_ago=40)
    jobs.add("failed", minutes_ago=40)
    jobs.add_many("failed", 22, minutes_ago=39)
    jobs.add_many("retrying", 41)
    return jobs


def bars(text):
    """Return each bar's counts, link and heights by pattern, oldest first."""
    found = re.findall(
        r'<a id="bar-\S+ href="[./]*([^"]+)"[^>]*aria-label="[^"]*: ([^"]+)">(.*?)</svg>', text, re.DOTALL
    )
    segment = re.compile(r'<rect class="(\w+)"[^>]*height="(\d+)"')
    return [
        (counts, html.unescape(link), {kind: int(height) for kind, height in segment.findall(drawing)})
        for link, counts, drawing in found
    ]


async def load(jobs, path):
    async with console(jobs.voters()) as site:
        await site.sign_in()
        return await site.get(path)


@pytest.mark.parametrize("path", PAGES)
async def test_failures_and_retries_are_drawn_to_scale_and_other_periods_have_no_records(path):
    text = await load(outage(), f"{path}range=1h")
    assert "<span>50</span><span>25</span><span>0</span>" in text
    assert [(counts, heights) for counts, _, heights in bars(text)] == [
        ("1 failed, 30 succeeded", {"failed": 5, "succeeded": 55}),
        ("22 failed", {"failed": 42}),
        ("41 being retried", {"retried": 79}),
    ]
    assert text.count('<div class="unrecorded') == 57


@pytest.mark.parametrize(("name", "succeeded"), [("1h", 30), ("12h", 31), ("24h", 32), ("", 30), ("<week>", 30)])
async def test_the_range_selects_the_runs_and_defaults_to_that_of_the_problems(name, succeeded):
    totals = (await load(outage(), f"?range={name}")).partition('class="totals"')[2].partition("</p>")[0]
    assert f">{succeeded} succeeded<" in totals


@pytest.mark.parametrize("path", PAGES)
@pytest.mark.parametrize(
    ("failed_minutes_ago", "label"), [(None, "12 hours"), (58, "1 hour"), (61, "12 hours"), (13 * 60, "24 hours")]
)
async def test_the_chart_opens_on_the_shortest_range_with_the_problem(path, failed_minutes_ago, label):
    jobs = JobHistory()
    if failed_minutes_ago:
        jobs.add("failed", minutes_ago=failed_minutes_ago)
    jobs.add("succeeded", minutes_ago=5)
    text = await load(jobs, path)
    assert f'aria-current="true">{label}<' in text
    assert any("1 failed" in counts for counts, _, _ in bars(text)) == bool(failed_minutes_ago)


@pytest.mark.parametrize("path", PAGES)
async def test_a_bar_links_to_the_runs_that_it_counts(path):
    async with console(outage().voters()) as site:
        await site.sign_in()
        lists = [await site.get(link) for _, link, _ in bars(await site.get(f"{path}range=1h"))]
    assert [len(set(re.findall(r"(?:succeeded|failed|retrying)-[\d-]+", each))) for each in lists] == [31, 22, 41]


@pytest.mark.parametrize("path", PAGES)
async def test_the_last_hour_shows_and_links_to_an_older_job_that_fails_now(path):
    jobs = JobHistory()
    jobs.conclude(jobs.add("waiting", minutes_ago=180), "failed", "failed", "failed", minutes_ago=1)
    ((counts, link, _),) = bars(await load(jobs, f"{path}range=1h"))
    assert counts == "1 failed"
    assert "waiting-" in (await load(jobs, link)).partition('id="states"')[2]


async def test_a_resolved_failure_is_not_drawn_as_failed():
    mail = await two_errors()
    await mail.work.cli("resolve --prefix mail-1 --done --because arrived")
    async with serve(mail.work) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        text = await site.get("?range=24h")
    assert (">9 failed<" in text, ">7 resolved<" in text) == (True, True)
    assert sum(map(int, re.findall(r'<text class="count"[^>]*>(\w+)', text))) == 9


async def test_a_bar_past_retention_says_that_it_may_be_incomplete():
    jobs = JobHistory()
    jobs.add("failed", minutes_ago=40)
    jobs.add("succeeded", retention_s=600)
    counts = [each[0] for each in bars(await load(jobs, "?range=1h"))]
    assert counts == ["1 failed (some may have been deleted)", "1 succeeded"]


async def test_one_failure_is_visible_among_10_000_successes():
    jobs = JobHistory()
    jobs.add("failed")
    jobs.add_many("succeeded", 10_000)
    for path in PAGES:
        text = await load(jobs, path)
        ((counts, _, heights),) = bars(text)
        assert (counts, heights) == ("1 failed, 10,000 succeeded", {"failed": 5, "succeeded": 75})
        assert re.findall(r'<text class="count"[^>]*>(\w+)', text) == ["1"]


async def test_periods_beyond_the_row_limit_are_marked_as_not_fully_counted(monkeypatch):
    monkeypatch.setattr(history, "SUCCESS_LIMITS", history.Limits(per_query=10, total=10, per_bucket=5))
    text = await load(outage(), "?range=1h")
    assert bars(text)[0][0] == "1 failed, at least 15 succeeded (not fully counted)"
    assert "too many to count in full" in text


async def test_a_task_without_records_has_no_bars_and_its_name_stays_text():
    text = await load(outage(), "jobs?task=<i>'x")
    assert "No records in this range" in text
    assert "<i>'x" not in text


async def test_an_outage_keeps_the_last_counts_and_adds_no_periods():
    voters = outage().voters()
    async with console(voters) as site:
        await site.sign_in()
        before = await site.get("?range=1h")
        site.voters.unreachable.update(site.voters.handlers)
        voters[0].clock.now_ms += 30 * MINUTE_MS
        after = await site.get("?range=1h")
    assert bars(after) == bars(before) != []
    assert "These counts may be outdated" in after


@pytest.mark.parametrize("retried", [{}, {"Succeeded": 1, "Pending": 2, "Active": 3}])
def test_every_run_counts_once(retried):
    figures = list(count_outcomes([SpanForm("", dict.fromkeys(RUN_STATES, 3), [], retried)]))
    assert sum(each.runs for each in figures) == 3 * len(RUN_STATES)
    assert sum(each.height for each in stack_segments(figures, 3 * len(RUN_STATES))) == HEIGHT


def test_the_scale_is_round_and_has_a_whole_half():
    assert [round_scale(each) for each in (0, 1, 3, 9, 10, 41, 10_001)] == [2, 2, 4, 10, 10, 50, 12_000]


@pytest.mark.host
@pytest.mark.timeout(240)
@pytest.mark.parametrize(("path", "width", "dark"), [(PAGES[0], 1280, False), (PAGES[1], 390, True)])
async def test_counts_appear_on_hover_and_on_focus_which_survives_an_update(path, width, dark):
    jobs = outage()
    voters = jobs.voters()
    async with (
        console(voters) as site,
        browser() as chromium,
        page(chromium, site.url, width=width, dark=dark) as window,
    ):
        await signed_in(window, site.url)
        await window.goto(site.url + path)
        await window.click(".ranges >> text=1 hour")
        await window.wait_for_url("**/*range=1h")
        tip = window.locator(".tip:visible")
        await window.locator(".periods a").first.hover()
        assert "1 failed\n30 succeeded" in await tip.inner_text()
        assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth")
        assert await accessibility_violations(window) == []
        await window.mouse.move(0, 0)
        await window.focus(".ranges >> text=24 hours")
        await window.keyboard.press("Tab")
        assert "41 being retried" in await tip.inner_text()
        await window.keyboard.press("ArrowLeft")
        voters[0].clock.now_ms += MINUTE_MS  # moves every bar
        jobs.add("failed")
        await window.wait_for_selector(".totals >> text=24 failed")
        assert "22 failed" in await tip.inner_text()
        await window.keyboard.press("Enter")
        await window.wait_for_url("**/*since=*")
