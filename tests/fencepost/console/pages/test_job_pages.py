"""One-off jobs in the console: search, their pages, and links and actions on other pages."""

import html
import re
from urllib.parse import urlencode, urljoin

import pytest

from fencepost.runner.checkpoint.ops.job_ops import CancelJob
from fencepost.runner.ids import job_name
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from tests.fencepost.console.test_browser import signed_in
from tests.support import incident
from tests.support.browser import SIZES, accessibility_violations, browser
from tests.support.browser import page as browser_page
from tests.support.console import console
from tests.support.jobs import submit
from tests.support.live_management import change, live_cluster
from tests.support.management import OPERATOR, TOKENS, VIEWER

MARKUP = "<img src=x onerror=alert(1)>"
ODD_ID = '../a b&c#"<i>é%2F'
TRACEBACK = (
    'Traceback (most recent call last):\n  File "/app/billing.py", line 17, in charge\n    gateway.charge(order)\n'
    f"ValueError: card declined {MARKUP}\n"
)


def job_scenario():
    """Return the incident with a job in each state, and their run IDs by job ID."""
    driver = incident.build_incident()
    hook = {"call": None, "webhook": WebhookTarget("pager", "{}")}
    call = TaskTarget("charge", {"note": MARKUP, "order": 42})
    submit(driver, "Order-43", 1_800_000, namespace="ops", call=call)
    submit(driver, ODD_ID, 1_800_000, namespace="ops")
    submit(driver, "withdrawn", 1_800_000, namespace="ops")
    driver.do(CancelJob(driver.operation(), "ops", job_name("withdrawn")))
    runs = {
        name: submit(driver, name, namespace="ops", **(hook if name == "hook" else {"call": call})).detail["run_id"]
        for name in ("Order-42", "running", "lost", "cancelled", "done", "hook", "pending")
    }
    for name in ("Order-42", "running", "lost", "done", "hook"):
        driver.launch(runs[name])
    driver.finish(runs["Order-42"], succeeded=False, reason="exception", exit_code=None, tail=TRACEBACK)
    driver.finish(runs["hook"], succeeded=False, reason="http", exit_code=None, http_status=503, tail="try later")
    driver.finish(runs["done"], exit_code=None, evidence="returned 17")
    driver.lose(runs["lost"])
    driver.cancel(runs["cancelled"])
    return driver, runs


def job_path(job_id):
    return f"jobs/show?{urlencode({'namespace': 'ops', 'id': job_id})}"


def links(page):
    """Return the targets of the links in a page's main part."""
    return [html.unescape(each) for each in re.findall(r'<a [^>]*href="([^"]*)"', page.partition("<main")[2])]


@pytest.fixture
async def site():
    """A signed-in console for the job scenario."""
    async with console(incident.voters(job_scenario()[0].db)) as served:
        await served.sign_in()
        yield served


async def run_path(site, job_id):
    return next(each for each in links(await site.get(job_path(job_id))) if "runs/" in each).removeprefix("../")


async def test_a_job_is_found_by_its_id_also_before_it_is_due(site):
    for path, field, typed, expected in [
        ("runs", "schedule", "Order-42", ["Order-42"]),
        ("runs", "schedule", "Order-4", ["Order-42", "Order-43"]),
        ("runs", "schedule", "ops/Order-43", ["Order-43"]),
        ("runs", "schedule", "ops/job:Order-43", ["Order-43"]),
        ("runs", "schedule", "media/Order-43", []),
        ("runs", "schedule", ODD_ID, [ODD_ID]),
        ("jobs", "prefix", "Order-43", ["Order-43"]),
        ("jobs", "state", "Scheduled", [ODD_ID, "Order-43"]),
    ]:
        page = await site.get(f"{path}?{urlencode({field: typed})}")
        found = [each.removeprefix("./") for each in links(page) if "jobs/show" in each]
        assert found == list(map(job_path, expected)), typed
        assert not expected or ("No schedule has" not in page and "Unavailable." not in page), typed


async def test_the_list_opens_on_recent_and_running_jobs(site):
    opened = [each.removeprefix("./") for each in links(await site.get("jobs"))]
    assert {job_path("running"), job_path("done")} <= {*opened}
    assert job_path("Order-43") not in opened  # it is due in half an hour


async def test_evidence_is_shown_as_text_and_hidden_from_viewers(site):
    paths = [job_path("Order-42"), await run_path(site, "Order-42")]
    for path in paths:
        page = await site.get(path)
        assert TRACEBACK in html.unescape(page)
        assert f'"note": "{MARKUP}"' in html.unescape(page)
        assert MARKUP not in page
    assert "returned 17" in await site.get(job_path("done"))
    await site.sign_in(VIEWER)
    for path in [*paths, job_path("Order-43"), job_path("done")]:
        page = await site.get(path)
        assert "Permission denied" in page
        assert not re.search("onerror|billing.py|returned 17|act/", page), path


async def test_no_link_on_a_page_with_jobs_is_dead(site):
    seen = set()
    for path in ("", "jobs", "runs", "unknown", "deliveries", "changes", job_path(ODD_ID), job_path("lost")):
        seen |= {urljoin(site.url + path, each).removeprefix(site.url) for each in links(await site.get(path))}
    assert job_path("running") in seen
    assert "is a notification rule" in await site.get("schedules/ops/on-call")
    for path in seen - {"schedules/ops/on-call"}:
        assert not re.search("cannot be shown|Internal error", await site.get(path)), path
    assert f"../../{job_path('Order-43')}" in links(await site.get("schedules/ops/job:Order-43"))
    for path in (job_path("missing"), "jobs/show"):
        assert "This job cannot be shown" in await site.get(path)


async def test_pages_state_only_what_holds_for_a_job(site):
    assert "Cancelled: never started" in await site.get(job_path("withdrawn"))
    failed = await run_path(site, "Order-42")
    assert "<b>Submitted</b> by alice" in await site.get(failed)
    dialog = await site.get(f"act/rerun?run_id={failed.removeprefix('runs/')}")
    assert "the same job" in dialog
    assert "schedule" not in dialog
    deliveries = {re.search("<b>(.*)</b>", row)[1]: row for row in (await site.get("deliveries")).split("<tr>")[-3:]}
    assert "expires" not in deliveries["ops/job:hook"]
    assert "expires" in deliveries["media/thumbnails"]
    lost = await run_path(site, "lost")
    assert "container has exited" in await site.get(f"unknown?run={lost.removeprefix('runs/')}")


async def test_a_restored_job_that_was_never_claimed_frees_no_slot():
    driver, runs = job_scenario()
    driver.restore()
    async with console(incident.voters(driver.db)) as served:
        await served.sign_in()
        assert "It holds no slot" in await served.get(f"unknown?run={runs['pending']}")
        assert "This frees its slot" in await served.get(f"unknown?run={runs['running']}")


async def browser_sign_in(window, url):
    window.set_default_timeout(20_000)
    await window.goto(url)
    await window.fill("input[name=token]", TOKENS[OPERATOR].decode())
    await window.keyboard.press("Enter")
    await window.wait_for_selector("#main header")


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_job_pages_are_responsive_and_accessible(site):
    async with browser() as chromium, browser_page(chromium, site.url) as window:
        await browser_sign_in(window, site.url)
        for path in ("jobs", "runs?schedule=Order", *map(job_path, ("Order-42", ODD_ID, "lost", "hook", "done"))):
            await window.goto(site.url + path)
            for width, height in SIZES.items():
                await window.set_viewport_size({"width": width, "height": height})
                assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth"), (path, width)
            assert await accessibility_violations(window) == [], path


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_a_user_finds_and_cancels_a_scheduled_job_that_cannot_start():
    owner, follower, live = live_cluster()
    live.contacts = ()
    await change(owner, "/v1/jobs", {"namespace": "ops", "id": ODD_ID, "call": {"task": "gone"}, "delay_ms": 60_000}, 1)
    async with (
        console((owner, follower)) as served,
        browser() as chromium,
        browser_page(chromium, served.url) as window,
    ):
        await browser_sign_in(window, served.url)
        await window.click("nav >> text=Runs")
        await window.fill("input[name=schedule]", ODD_ID)
        await window.keyboard.press("Enter")
        await window.click("#jobs a")
        await window.wait_for_selector("#verdict >> text=It cannot start: no connected worker has the task gone")
        await window.click("text=Cancel job")
        await window.fill("#question input[name=because]", "refunded")
        await window.keyboard.press("Enter")
        await window.wait_for_selector("#question >> text=no further one will start")
        await window.wait_for_selector("#verdict >> text=Cancelled: never started")


async def test_the_list_of_changes_shows_a_job_id_as_it_was_submitted():
    driver = incident.build_incident()
    submit(driver, ODD_ID, namespace="ops")
    driver.do(CancelJob(driver.operation(), "ops", job_name(ODD_ID)))
    async with console(incident.voters(driver.db)) as served:
        await served.sign_in()
        page = await served.get("changes")
    assert f"cancelled ops/job:{ODD_ID}" in html.unescape(page)
    assert "<i>é" not in page


async def test_the_unknown_page_names_the_task_of_a_job(site):
    assert re.search(r">ops/lost</a> <span[^>]*>task charge<", await site.get("unknown"))


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("prefix=ops/Order-42", ["Order-42"]),
        ("prefix=ops/job:Order-4", ["Order-43", "Order-42"]),
        ("prefix=../a", [ODD_ID]),
        ("prefix=ops/Order-42&namespace=shop", []),
    ],
)
async def test_the_list_finds_a_job_by_the_name_that_it_prints(site, query, expected):
    found = [each for each in links(await site.get(f"jobs?{query}")) if "jobs/show" in each]
    assert found == [f"./{job_path(each)}" for each in expected]


@pytest.mark.host
async def test_a_long_task_name_fits_on_a_phone():
    driver = incident.build_incident()
    task = "billing.invoices.tasks.send_the_monthly_statement_to_customer"
    run_id = submit(driver, "long", namespace="ops", call=TaskTarget(task, {})).detail["run_id"]
    async with console(incident.voters(driver.db)) as site, browser() as chromium:  # noqa: SIM117
        async with browser_page(chromium, site.url, width=390) as window:
            await signed_in(window, site.url)
            for path in (job_path("long"), f"runs/{run_id}", "jobs", f"jobs?task={task}", "runs", ""):
                await window.goto(site.url + path)
                assert await window.evaluate("document.documentElement.scrollWidth <= innerWidth"), path
