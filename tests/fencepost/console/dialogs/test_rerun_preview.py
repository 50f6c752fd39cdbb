"""The previews of a bulk rerun, and the console's overrides. A mail server counts what each rerun sends."""

import asyncio
import html
import re
import shlex
from collections import Counter
from urllib.parse import urlencode

import pytest

from fencepost.console.dialogs import bulk_preview
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.bulk import bulk_routes as routes
from fencepost.worker.protocol import Accept
from tests.fencepost.commands.rerun.test_marks import trigger
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields, ticked
from tests.fencepost.console.pages.test_job_pages import browser_sign_in
from tests.support import incident
from tests.support.browser import accessibility_violations, browser, page
from tests.support.console import console
from tests.support.management import OPERATOR, TENANT, VIEWER
from tests.support.required import schedule, site_with

BUSY = "SMTPDataError: 451 try again later"
BOUNCE = "PermanentError: 550 no mailbox <b>@example.org"
REFUSED = "ConnectionRefusedError: could not connect"
AFTER_SENDING = "OperationalError: could not record the sent mail"
DIALOG = "act/rerun-all?namespace=demo&state=Failed"
TEMPORARY = [f"mail-{n}" for n in range(15)]


class Mail:
    def __init__(self, work, **settings):
        self.work, self.runs, self.sent = work, {}, Counter()
        self._settings = {"idempotent": False, **settings}

    async def add_failure(self, job_id, error=BUSY, **result):
        job = {"namespace": "demo", "id": job_id, "call": {"task": "mail"}, "retry": {"attempts": 1}}
        self.runs[job_id] = (await self.work.post("/v1/jobs", job | self._settings))["run_id"]
        self.fail(job_id, error, **result)

    def fail(self, job_id, error=BUSY, **result):
        work, run_id = self.work, self.runs[job_id]
        work.report(work.launch(run_id), Accept, execution_id="x", started_ms=work.clock.now_ms)
        work.clock.now_ms += 1_000 * len(self.runs)  # so that no two cautions have the same text
        work.report(run_id, succeeded=False, reason="raised", tail=error, ended_ms=work.clock.now_ms, **result)

    def deliver(self):
        for job_id, run_id in self.runs.items():
            if queries.run(self.work.db, run_id).state.value == "Pending":
                self.work.succeed(run_id)
                self.sent[job_id] += 1
        return self.sent


async def outage(**settings):
    mail = Mail(await site_with(), **settings)
    for job_id in TEMPORARY:
        await mail.add_failure(job_id)
    await mail.add_failure("bounce", BOUNCE, permanent=True)
    return mail


async def two_errors():
    """Twelve mails that were not sent, and four that were."""
    mail = Mail(await site_with())
    for n in range(16):
        was_sent = n % 4 == 0
        await mail.add_failure(f"mail-{n}", AFTER_SENDING if was_sent else REFUSED)
        mail.sent[f"mail-{n}"] += was_sent
    return mail


def serve(work):
    return console((work.voter, work.follower))


def words(text):
    return " ".join(html.unescape(re.sub(r"<[^>]+>", " ", text)).split())


async def on_terminal(work, line):
    return await asyncio.to_thread(incident.cli_output, work.voter, shlex.split(line), 120, streams=True)


async def tick(site, dialog, *choices):
    """Reverse each checkbox, which is given by its error."""
    for choice in choices:
        names = {words(error): name for name, error in re.findall(r'<label for="(\w+)">(.*?)</label>', dialog)}
        dialog = await renew(site, dialog, ticked(dialog) ^ {names[choice]})
    return dialog


async def renew(site, dialog, boxes):
    url = html.unescape(re.search('id="choices" hx-get="[./]*([^"]*)"', dialog)[1])
    return await site.get(f"{url}&{urlencode(dict.fromkeys(boxes, 'true'))}")


async def confirm(site, dialog, **typed):
    path = re.search('hx-post="[./]*([^"]*)"', dialog)[1]
    text = await (await site.post(path, **hidden_fields(dialog) | typed)).text()
    while "data-step" in text:
        text = await (await site.post(path, **hidden_fields(text))).text()
    return words(text)


async def test_a_terminal_counts_the_errors_and_gives_the_caution_once():
    mail = await outage()
    text = await on_terminal(mail.work, "rerun --namespace demo --dry-run")
    assert f"15 left out (needs --may-have-run): {BUSY}" in text
    assert f"1 left out (needs --may-have-run and --permanent): {BOUNCE}" in text
    assert text.count("may have run, wholly or in part") == 1
    (command,) = re.findall(r"fencepost rerun RUN --as-of \S+", text)
    await mail.work.cli(command.replace("RUN", re.search(r"job:mail-3 +1 +(\S+)", text)[1]))
    assert mail.deliver() == {"mail-3": 1}


@pytest.mark.parametrize("command", ["rerun --may-have-run", "resolve --done"])
async def test_a_preview_gives_each_jobs_group_and_its_id_as_it_was_written(command):
    mail = Mail(await site_with())
    errors = {"to ann@example.org": REFUSED, "to zoë/2": AFTER_SENDING, "to bob@example.org": REFUSED}
    for job_id, error in errors.items():
        await mail.add_failure(job_id, error)
    line = f"{command} --namespace demo --dry-run"
    text = await on_terminal(mail.work, line)
    groups = dict(re.findall(r"(?ms)^demo/job:(to \S+) .*?  (\d) *$", text))
    assert groups == {"to ann@example.org": "1", "to bob@example.org": "1", "to zoë/2": "2"}
    assert f"group 2, 1 to {command.split()[0]}: {AFTER_SENDING}" in text
    assert "group 2 has demo/job:to zoë/2" in (await mail.work.cli(line)).err


async def test_a_pipe_keeps_its_output_and_a_command_for_each_run():
    mail = await outage()
    await mail.add_failure("odd", "Error: run `fencepost freeze`", permanent=True)
    printed = await mail.work.cli("rerun --namespace demo --dry-run")
    assert printed.out.strip() == "would rerun 0 runs"
    assert f"15 left out (needs --may-have-run): {BUSY}" in printed.err
    assert printed.err.count("may have run, wholly or in part") == 1
    assert printed.err.count("see caution 1 and caution 2; if its work was not done") == 15
    commands = re.findall(r"`(fencepost [^`]*)`", printed.err)
    assert [each.split()[2:3] for each in commands] == [[mail.runs[each]] for each in TEMPORARY]


@pytest.mark.parametrize("option", ["", "--current"])
@pytest.mark.parametrize("edit", [{"argv": ["pay-repaired"]}, {"timeout_ms": 5_000}])
@pytest.mark.parametrize("is_piped", [False, True])
async def test_the_offered_rerun_of_an_edited_schedule_mentions_its_current_definition(is_piped, edit, option):
    work = await site_with(schedule(idempotent=False, command={"argv": ["pay"]}))
    work.fail(work.due(1))
    await work.apply(schedule(idempotent=False, command={"argv": ["pay"]} | edit))
    line = f"rerun --namespace demo {option} --dry-run"
    if is_piped:
        assert "--current" in (await work.cli(line)).err
    else:
        assert "add --current" in await on_terminal(work, line)


async def test_both_previews_begin_their_cautions_with_a_run_that_succeeded():
    work = (await outage()).work
    work.fail(work.due(5))
    paid = work.succeed(await trigger(work))
    async with serve(work) as site:
        await site.sign_in()
        dialog = words(await site.get(DIALOG))
    for text in (dialog, words(await on_terminal(work, "rerun --namespace demo --dry-run"))):
        assert text.index("Manual run") < text.index("Attempt 1")
        assert paid[-8:] in text


async def test_a_rare_permanent_error_is_not_lost_among_many_messages():
    mail = await outage()
    for n in range(9):
        await mail.add_failure(f"slow-{n}", f"TimeoutError: user{n}@example.org")
    text = await on_terminal(mail.work, "rerun --namespace demo --may-have-run --permanent --dry-run")
    assert "9 to rerun: TimeoutError: user0@example.org (and 8 other messages)" in text
    assert f"1 to rerun: {BOUNCE}" in text


@pytest.mark.parametrize(
    ("choices", "sent"),
    [
        ((), []),
        ((BOUNCE,), ["bounce"]),
        ((BUSY,), TEMPORARY),
        ((BUSY, BOUNCE), [*TEMPORARY, "bounce"]),
        ((BUSY, BOUNCE, BOUNCE), TEMPORARY),
    ],
)
async def test_only_the_ticked_choices_are_rerun(choices, sent, monkeypatch):
    monkeypatch.setattr(routes, "MAX_BATCH", 6)
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await site.get(DIALOG)
        assert f"15 left out {BUSY}" in words(dialog)
        assert f"1 left out {BOUNCE}" in words(dialog)
        assert (dialog.count('type="checkbox"'), " checked" in dialog, "--" in dialog) == (2, False, False)
        busy, bounce = map(words, dialog.partition('id="choices"')[2].split("<li>")[1:])
        assert ("may have run, wholly or in part" in busy, "A retry was ruled out" in busy) == (True, False)
        assert "A retry was ruled out" in bounce
        await confirm(site, await tick(site, dialog, *choices), typed_count=str(len(sent)))
    assert mail.deliver() == dict.fromkeys(sent, 1)


async def test_each_mail_is_sent_once_if_one_error_is_rerun_and_the_other_resolved(monkeypatch):
    monkeypatch.setattr(routes, "MAX_BATCH", 6)
    mail = await two_errors()
    async with serve(mail.work) as site:
        await site.sign_in()
        rerun = await site.get(DIALOG)
        resolve = await site.get(DIALOG.replace("rerun", "resolve"))
        assert "Choose which runs to rerun" in rerun
        assert "Choose which runs to resolve" in resolve
        rerun, resolve = await tick(site, rerun, REFUSED), await tick(site, resolve, AFTER_SENDING)
        assert f"12 to rerun {REFUSED}" in words(rerun)
        assert f"4 left out {AFTER_SENDING}" in words(rerun)
        assert "Queued 12 of 12" in await confirm(site, rerun, typed_count="12")
        assert "Resolved 4 of 4" in await confirm(site, resolve, outcome="done", because="they arrived")
    assert mail.deliver() == dict.fromkeys(mail.runs, 1)


async def test_messages_that_differ_in_their_status_code_are_separate_choices():
    mail = Mail(await site_with())
    for n in range(12):
        was_sent = n % 4 == 3
        await mail.add_failure(f"mail-{400 + n}", f"ApiError: status {504 if was_sent else 429} for /mails/{400 + n}")
        mail.sent[f"mail-{400 + n}"] += was_sent
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await site.get(DIALOG)
        refused = re.search(r"ApiError: status 429 .*?\)", dialog)[0]
        dialog = await tick(site, dialog, refused)
        await confirm(site, dialog, typed_count=hidden_fields(dialog)["total"])
    assert mail.deliver() == dict.fromkeys(mail.runs, 1)


async def test_resolving_one_error_leaves_the_runs_of_the_other():
    mail = await two_errors()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get("act/resolve-all?state=Failed"), AFTER_SENDING)
        await confirm(site, dialog, outcome="done", because="they arrived")
    resolved = {job_id for job_id, run_id in mail.runs.items() if queries.run(mail.work.db, run_id).resolution}
    assert resolved == set(+mail.sent)


async def test_an_error_that_was_unticked_just_before_the_submission_is_not_rerun():
    mail = await two_errors()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get(DIALOG), REFUSED, AFTER_SENDING)
        assert "Not done." in await confirm(site, dialog.replace(" checked", "", 1), typed_count="16")
    assert mail.deliver().total() == 4


async def test_a_tick_does_not_pass_to_the_error_that_remains():
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get(DIALOG), BOUNCE)
        await mail.work.post("/v1/rerun", {"run_id": mail.runs["bounce"]})
        assert "Choose which runs to rerun" in await renew(site, dialog, ticked(dialog))


async def test_a_resolution_does_not_pass_to_the_error_that_remains():
    mail = await two_errors()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get("act/resolve-all?state=Failed"), AFTER_SENDING)
        await confirm(site, dialog, outcome="done", because="they arrived")
        assert "Choose which runs to resolve" in await renew(site, dialog, ticked(dialog))


async def test_expired_jobs_are_rerun_without_an_override():
    mail = await outage()
    work = mail.work
    for job_id in ("late-1", "late-2"):
        job = {"namespace": "demo", "id": job_id, "call": {"task": "mail"}, "idempotent": False, "deadline_s": 60}
        mail.runs[job_id] = (await work.post("/v1/jobs", job))["run_id"]
        work.clock.now_ms += 61_000
        work.live.commit(CloseOp(mail.runs[job_id]))
    async with serve(work) as site:
        await site.sign_in()
        button = re.search(r'act/rerun-all[^"]+', await site.get("jobs?state=Skipped"))[0]
        dialog = await site.get(html.unescape(button))
        assert "2 to rerun Skipped (missed window)" in words(dialog)
        assert "Queued 2 of 2" in await confirm(site, dialog)
    assert mail.deliver() == {"late-1": 1, "late-2": 1}


@pytest.mark.parametrize("typed", [{}, {"typed_count": ""}, {"typed_count": "16"}])
async def test_an_override_needs_the_previewed_count(typed):
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        outcome = await confirm(site, await tick(site, await site.get(DIALOG), BUSY), **typed)
    assert ("Not done." in outcome, mail.deliver()) == (True, {})


async def test_only_previewed_runs_in_their_previewed_state_are_rerun():
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get(DIALOG), BUSY)
        await mail.add_failure("later")
        await mail.work.post("/v1/rerun", {"run_id": mail.runs["mail-0"]})
        mail.fail("mail-0")
        await mail.work.post("/v1/resolve", {"run_id": mail.runs["mail-1"], "outcome": "done"})
        # An override that no ticked error needs reaches no further run.
        outcome = await confirm(site, dialog, typed_count="15", permanent="true")
    assert "Queued 13 of 15" in outcome
    assert "the run changed after the preview" in outcome
    assert mail.deliver() == dict.fromkeys(TEMPORARY[2:], 1)


async def test_a_form_that_is_sent_twice_reruns_nothing_twice_and_does_not_deny_the_first():
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get(DIALOG), BUSY)
        await confirm(site, dialog, typed_count="15")
        mail.fail("mail-0")
        assert "Queued 15 of 15" in await confirm(site, dialog, typed_count="15")
    async with serve(mail.work) as restarted:
        await restarted.sign_in()
        assert "may already have been rerun" in await confirm(restarted, dialog, typed_count="15")
    assert mail.deliver() == dict.fromkeys(TEMPORARY[1:], 1)


async def test_an_override_covers_no_more_runs_than_its_form_can_name(monkeypatch):
    monkeypatch.setattr(bulk_preview, "MAX_PREVIEWED", 4)
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await tick(site, await site.get(DIALOG), BUSY)
        assert "only the first 4" in dialog
        await confirm(site, dialog, typed_count="4")
    assert mail.deliver() == dict.fromkeys(TEMPORARY[:4], 1)


async def test_a_viewer_gets_the_caution_of_each_job_but_not_its_error():
    mail = await outage()
    async with serve(mail.work) as site:
        await site.sign_in(VIEWER)
        assert "may have run, wholly or in part" in await site.get(f"runs/{mail.runs['mail-0']}")
        assert "SMTP" not in await site.get(DIALOG)


@pytest.mark.parametrize(("reader", "namespaces"), [(OPERATOR, ["other", "demo"]), (TENANT, ["demo"])])
async def test_the_changes_include_a_job_that_was_postponed_or_cancelled_before_it_was_due(reader, namespaces):
    work = await site_with()
    for namespace in ("demo", "other"):
        job = {"namespace": namespace, "id": "mail/7"}
        await work.post("/v1/jobs", job | {"call": {"task": "mail"}, "delay_ms": 60_000})
        await work.post("/v1/jobs/reschedule", job | {"delay_ms": 120_000})
        await work.post("/v1/jobs/cancel", job)
    async with serve(work) as site:
        site.voters.unreachable.add("node2")  # its tables are empty
        await site.sign_in(reader)
        for verb in ("postponed", "cancelled"):
            assert re.findall(rf"{verb} (\w+)/job:mail/7", await site.get("changes")) == namespaces


@pytest.mark.host
@pytest.mark.timeout(240)
@pytest.mark.parametrize(("width", "dark"), [(1280, False), (390, True)])
async def test_the_overview_leads_to_a_confirmed_rerun_in_a_browser(width, dark):
    mail = await outage(required=False)  # the overview lists required jobs as outstanding instead
    async with (
        serve(mail.work) as site,
        browser() as chromium,
        page(chromium, site.url, width=width, dark=dark) as window,
    ):
        site.voters.unreachable.add("node2")
        await browser_sign_in(window, site.url)
        await window.click(".problem .btn:has-text('Rerun')")
        await window.wait_for_selector("text=Choose which runs to rerun")
        for error in (BOUNCE, BUSY, BOUNCE):  # without waiting for their previews
            await window.locator("#choices label", has_text=error).click()
        await window.wait_for_selector("text=Type 15 to confirm")
        await window.fill("[name=because]", "the server is back")
        await window.fill("[name=run_timeout]", "10m")
        await window.fill("[name=typed_count]", "15")
        for error, count in ((BUSY, 0), (BUSY, 15), (BOUNCE, 16), (BOUNCE, 15)):
            await window.locator("#choices li", has_text=error).locator("input").click()
            await window.wait_for_selector(f"text=Type {count} to confirm" if count else "text=Choose which runs")
        kept = [await window.input_value(f"[name={name}]") for name in ("because", "run_timeout", "typed_count")]
        assert kept == ["the server is back", "10m", ""]
        assert BOUNCE in await window.evaluate("document.activeElement.closest('li').textContent")
        assert await window.locator("#question").evaluate("(each) => each.scrollWidth <= each.clientWidth")
        assert await accessibility_violations(window) == []
        for typed in ("16", "15"):
            await window.fill("[name=typed_count]", typed)
            await window.keyboard.press("Enter")
        await window.wait_for_selector("text=Queued 15 of 15 for rerun.")
        await window.goto(f"{site.url}changes")
        await window.go_back()
        await window.wait_for_selector("#list")
        assert await window.locator("dialog[open], [hx-trigger=load]").count() == 0
    assert mail.deliver() == dict.fromkeys(TEMPORARY, 1)


async def test_decisions_has_one_entry_for_a_group_on_a_terminal_and_every_item_in_a_pipe():
    work = await site_with(schedule())
    run_ids = [work.fail(work.due(minute)) for minute in (1, 2, 3)]
    shown, piped = await on_terminal(work, "decisions"), (await work.cli("decisions")).out
    assert ("3 runs of demo/payout" in shown, shown.count("may have run"), "--as-of" in shown) == (True, 1, False)
    assert re.findall(r"fencepost rerun (\S+)", piped) == run_ids
