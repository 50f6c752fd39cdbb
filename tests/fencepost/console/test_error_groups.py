"""One tick never covers two kinds of failure, and a person can choose single runs. A mail server counts the effects."""

import html
import re
from urllib.parse import urlencode

import pytest

from fencepost.console.dialogs import bulk_choices
from fencepost.error_digest import truncation_note
from fencepost.worker.engine.python_tasks.short_traceback import short_traceback
from fencepost.worker.protocol import Accept
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, ticked
from tests.fencepost.console.dialogs.test_rerun_preview import DIALOG, REFUSED, Mail, confirm, renew, serve, words
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.support.browser import SIZES, accessibility_violations, browser, page
from tests.support.console import console
from tests.support.required import site_with

URL = "https://mailer.example.org/v3/" + "transactional/" * 14
LONG = (
    f"ConnectionError: {URL}{{}} (Caused by NewConnectionError)",
    f"ConnectionError: {URL}{{}} (Caused by ReadTimeout)",
)
URLS = (
    "POST http://mailer:8025/send/{} failed: connection refused",
    "POST http://crm/mark-sent/{} failed: connection refused",
)
KINDS = [f"{name}Error: the mail server is confused" for name in ("Auth", "Data", "Helo", "Quota", "Relay")]


async def unsent_and_sent(errors):
    mail = Mail(await site_with())
    for n in range(1_000, 1_016):
        was_sent = n % 4 == 0
        await mail.add_failure(f"mail-{n}", errors[was_sent].format(n))
        mail.sent[f"mail-{n}"] += was_sent
    return mail


def rows(dialog):
    return dialog.partition('id="choices"')[2].split("<li>")[1:]


async def toggle(site, dialog, text):
    (row,) = [each for each in rows(dialog) if text in words(each)]
    return await renew(site, dialog, ticked(dialog) ^ {re.search(r'name="(error_\w+)"', row)[1]})


async def follow(site, dialog, label):
    url = html.unescape(re.search(rf'hx-get="[./]*([^"]*)"[^>]*>{label}', dialog)[1])
    return await site.get(f"{url}&{urlencode(dict.fromkeys(ticked(dialog), 'true'))}")


@pytest.mark.parametrize(("errors", "unsent"), [(LONG, "NewConnectionError)"), (URLS, "mailer:8025")])
async def test_both_dialogs_keep_unsent_mails_apart_from_sent_ones(errors, unsent):
    mail = await unsent_and_sent(errors)
    async with serve(mail.work) as site:
        await site.sign_in()
        rerun, resolve = await site.get(DIALOG), await site.get(DIALOG.replace("rerun", "resolve"))
        for dialog in (rerun, resolve):
            most, rest = map(words, rows(dialog))
            assert most.startswith(f"12 left out {errors[0].format(1_001)}")
            assert rest.startswith(f"4 left out {errors[1].format(1_000)}")
        await confirm(site, await toggle(site, rerun, unsent), typed_count="12")
    assert mail.deliver() == dict.fromkeys(mail.runs, 1)


async def half_sent_among(count):
    """Return mails with one error, and the run of the first, which a person has reported as partly done."""
    mail = Mail(await site_with())
    for n in range(count):
        await mail.add_failure(f"mail-{n}", REFUSED)
    run_id = mail.runs["mail-0"]
    await mail.work.post("/v1/resolve", {"run_id": run_id, "outcome": "partly"})
    return mail, run_id


async def test_a_run_that_is_partly_done_needs_its_own_tick():
    mail, _ = await half_sent_among(5)
    async with serve(mail.work) as site:
        await site.sign_in()
        rerun, resolve = await site.get(DIALOG), await site.get(DIALOG.replace("rerun", "resolve"))
        assert [words(each).split()[0] for each in rows(resolve)] == ["4", "1"]
        assert ["partly done" in each for each in rows(rerun)] == [False, True]
        await confirm(site, await toggle(site, rerun, "4 left out"), typed_count="4")
    assert +mail.deliver() == {f"mail-{n}": 1 for n in range(1, 5)}


async def test_no_rerun_is_offered_without_the_report_that_the_run_is_partly_done():
    mail, run_id = await half_sent_among(1)
    for command in ("decisions", "runs --outstanding", f"show {run_id}", "rerun --namespace demo --dry-run"):
        printed = await mail.work.cli(command)
        assert "reported as partly done" in printed.out + printed.err, command
    async with serve(mail.work) as site:
        await site.sign_in()
        for path in ("decisions", f"act/rerun?run_id={run_id}"):
            assert "reported as partly done" in words(await site.get(path)), path


async def test_a_bulk_rerun_passes_over_a_job_that_never_launched_and_was_partly_done_by_hand():
    work = await site_with()
    job = {"namespace": "demo", "id": "mail", "call": {"task": "mail"}, "idempotent": False}
    run_id = (await work.post("/v1/jobs", job))["run_id"]
    await work.cli(f"cancel {run_id}")
    preview = "rerun --namespace demo --state Cancelled --dry-run"
    assert "would rerun 1 run" in (await work.cli(preview)).out
    await work.post("/v1/resolve", {"run_id": run_id, "outcome": "partly"})
    assert "would rerun 0 runs" in (await work.cli(preview)).out


@pytest.mark.parametrize("outcome", ["partly", "done"])
async def test_an_answer_is_not_shown_as_the_cause_of_the_failure(outcome):
    mail = Mail(await site_with())
    await mail.add_failure("mail-0", REFUSED)
    run_id = mail.runs["mail-0"]
    await mail.work.post("/v1/resolve", {"run_id": run_id, "outcome": outcome})
    async with serve(mail.work) as site:
        await site.sign_in()
        lead = words((await site.get(f"runs/{run_id}")).partition('class="lead"')[2].partition("</p>")[0])
    assert (REFUSED in lead, "by operator" in lead) == (True, False)


@pytest.mark.parametrize("note", ["", "[truncated; digest 0123456789abcdef]\n"])
async def test_a_truncated_error_is_not_called_whole(note):
    mail = Mail(await site_with())
    await mail.add_failure("mail-0", note + REFUSED)
    async with serve(mail.work) as site:
        await site.sign_in()
        for path in ("decisions", DIALOG):
            text = await site.get(path)
            assert ("Whole error" in text, "part that was cut" in text) == (not note, bool(note))


@pytest.mark.parametrize("is_ticked", [False, True])
async def test_the_runs_of_an_opened_group_are_chosen_one_by_one_across_pages(is_ticked, monkeypatch):
    monkeypatch.setattr(bulk_choices, "GROUPS_PER_PAGE", 2)
    mail = Mail(await site_with())
    for n in range(5):
        await mail.add_failure(f"mail-{n}", f"the output of mail-{n}\n{REFUSED}")
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await site.get(DIALOG)
        if is_ticked:
            dialog = await toggle(site, dialog, REFUSED)
        dialog = await follow(site, dialog, "List these 5 one by one")
        dialog = await follow(site, await toggle(site, dialog, "the output of mail-1"), "Next")
        dialog = await follow(site, await toggle(site, dialog, "the output of mail-2"), "Next")
        assert "Page 3 of 3. 2 runs on other pages are ticked." in words(dialog)
        await confirm(site, dialog, typed_count=hidden_fields(dialog)["total"])
    assert mail.deliver() == dict.fromkeys(["mail-0", "mail-3", "mail-4"] if is_ticked else ["mail-1", "mail-2"], 1)


async def test_many_groups_are_paged_and_never_merged(monkeypatch):
    monkeypatch.setattr(bulk_choices, "GROUPS_PER_PAGE", 2)
    mail = Mail(await site_with())
    for n, error in enumerate(KINDS):
        await mail.add_failure(f"mail-{n}", error)
    async with serve(mail.work) as site:
        await site.sign_in()
        first = await toggle(site, await site.get(DIALOG), KINDS[0])
        second = await follow(site, first, "Next")
        third = await follow(site, second, "Next")
        assert [
            re.search(r"\w+Error.*?confused", each)[0] for page in (first, second, third) for each in rows(page)
        ] == KINDS
        assert ">Next<" not in third
        back = await follow(site, await toggle(site, third, KINDS[4]), "Previous")
        assert "Page 1 of 3" in await site.get(f"{DIALOG}&page=x")
        await confirm(site, back, typed_count="2")
    assert mail.deliver() == {"mail-0": 1, "mail-4": 1}


async def test_the_overview_shows_the_whole_error_of_required_jobs():
    mail = Mail(await site_with())
    await mail.add_failure("mail-1000", error := LONG[1].format(1_000))
    async with serve(mail.work) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        overview = await site.get()
        for part in ("needs", "undecided"):
            assert error in words(overview.partition(f'id="{part}"')[2].partition("</section>")[0])
        assert error in words(await site.get("runs?outstanding=true"))


async def test_a_failing_task_has_one_row_which_tells_when_it_began_and_leads_to_its_own_errors():
    work = await site_with()
    for task, count in (("mail", 21), ("refund", 12)):  # a status lists only the oldest 20
        for n in range(count):
            job = {"namespace": "demo", "id": f"{task}-{n}", "call": {"task": task}}
            run_id = (await work.post("/v1/jobs", job))["run_id"]
            work.report(work.launch(run_id), Accept, execution_id="x", started_ms=work.clock.now_ms)
            work.report(run_id, succeeded=False, reason="raised", tail=f"no {task} {n}.", ended_ms=work.clock.now_ms)
            work.clock.now_ms += 60_000
    async with console((work.voter, work.follower), now_ms=lambda: work.clock.now_ms) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in()
        needs = (await site.get()).partition('id="needs"')[2].partition("</section>")[0]
        cells = [each.partition("</details>")[2] for each in needs.split('<li class="problem">')[1:]]
        refunds, mails = (each for each in cells if "Cluster" not in each)
        assert words(mails) == "21 runs began 33 min ago Run or resolve"
        assert words(refunds) == "12 runs began 12 min ago Run or resolve"
        listed = await site.get(html.unescape(re.search(r'href="[./]*([^"]+)"', refunds)[1]))
    assert re.findall(r"<q>no (\w+ \d+)", listed) == [f"refund {n}" for n in range(12)]


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_some_runs_of_a_group_are_rerun_from_a_phone():
    mail = await unsent_and_sent(LONG)
    async with serve(mail.work) as site, browser() as chromium, page(chromium, site.url, width=390) as window:
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url}jobs?state=Failed")
        await window.click("text=Rerun all")
        await window.click("text=List these 12 one by one")
        await window.wait_for_selector("text=and group again")
        await window.screenshot()  # which leaves a `style` on each input, as some browser extensions do
        for count, name in enumerate(("mail-1002", "mail-1005"), 1):
            await window.locator("#choices li", has_text=name).locator("input").click()
            await window.fill(f"[name=typed_count][title='Type {count}']", str(count))
        await window.click("text=Whole error >> nth=0")
        assert await window.locator("#question").evaluate("(each) => each.scrollWidth <= each.clientWidth")
        assert await accessibility_violations(window) == []
        await window.fill("[name=because]", "the server is back")
        await window.keyboard.press("Enter")
        await window.wait_for_selector("text=Queued 2 of 2 for rerun.")
    already_sent = +mail.sent
    assert mail.deliver() - already_sent == {"mail-1002": 1, "mail-1005": 1}


@pytest.mark.host
@pytest.mark.timeout(240)
async def test_the_next_page_of_groups_opens_at_its_first_error(monkeypatch):
    monkeypatch.setattr(bulk_choices, "GROUPS_PER_PAGE", 8)
    mail = Mail(await site_with())
    for n in range(16):
        await mail.add_failure(f"mail-{n}", f"HTTPError: status {400 + n}")
    async with serve(mail.work) as site, browser() as chromium, page(chromium, site.url, width=390) as window:
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url}jobs?state=Failed")
        await window.click("text=Rerun all")
        await window.click("#choices button:text-is('Next')")
        await window.wait_for_selector("#choices:has-text('Page 2 of 2') h3:focus")
        first = await window.locator("#choices li").first.bounding_box()
        assert 0 < first["y"] < SIZES[390] / 2


def stored_error(message, cause=None):
    error = RuntimeError(message)
    error.__cause__ = cause and OSError(cause)
    return f"{short_traceback(error, None, 'shop', 900)}\n{truncation_note(f'{message}{cause}')}"


@pytest.mark.parametrize(
    ("error", "is_stored"),
    [
        (lambda reply: stored_error(f"{'relay ' * 125}{reply} {'advice ' * 19}"), True),
        (lambda reply: stored_error("the mail was not sent", reply), True),
        (lambda reply: stored_error(f"{'relay ' * 200}{reply} {'advice ' * 200}"), False),
    ],
    ids=["before the end", "cause", "cut"],
)
async def test_groups_that_read_alike_show_where_they_differ(error, is_stored):
    mail, replies = Mail(await site_with()), ("421 could not connect", "250 queued")
    for n, reply in enumerate(replies):
        await mail.add_failure(f"mail-{n}", error(reply))
    async with serve(mail.work) as site:
        await site.sign_in()
        shown = [words(each.partition("<details")[0]) for each in rows(await site.get(DIALOG))]
    for text, reply in zip(shown, replies, strict=True):
        assert reply in text.partition("Unlike")[2] if is_stored else "part that was cut" in text


async def test_a_confirmation_that_overtakes_its_preview_is_refused_within_the_form():
    mail = await unsent_and_sent(URLS)
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await toggle(site, await site.get(DIALOG), "mailer:8025")
        form = hidden_fields(dialog) | dict.fromkeys(re.findall(r'name="(error_\w+)"', dialog), "true")
        headers = {"Sec-Fetch-Site": "same-origin", "HX-Source": "form#confirmation"}
        async with site.http.post(f"{site.url}act/rerun-all", data=form | {"because": "x"}, headers=headers) as reply:
            assert reply.headers["HX-Retarget"] == "#refusal"
    assert mail.work.work() == []


@pytest.mark.host
async def test_an_open_error_stays_with_its_run_when_an_earlier_one_is_settled():
    mail = Mail(await site_with())
    for n, error in enumerate(KINDS[:3]):
        mail.work.clock.now_ms += 1_000
        await mail.add_failure(f"mail-{n}", error)
    async with serve(mail.work) as site, browser() as chromium, page(chromium, site.url) as window:
        await browser_sign_in(window, site.url)
        await window.goto(f"{site.url}decisions")
        await window.click("text=Whole error >> nth=1")
        for n, still_open in enumerate(([KINDS[1]], [])):
            await mail.work.post("/v1/resolve", {"run_id": mail.runs[f"mail-{n}"], "outcome": "done"})
            await window.wait_for_selector(f"text=demo/mail-{n}", state="detached")
            assert await window.locator("details[open] pre").all_inner_texts() == still_open
