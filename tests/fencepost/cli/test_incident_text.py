"""On a terminal and in pages, an incident is one problem, with its cause and what to do."""

import asyncio
import json
import re

import pytest
from msgspec import convert
from msgspec.structs import replace

from fencepost.cli import stdio
from fencepost.cli.text import status_text
from fencepost.client import api
from fencepost.conditions import find_conditions
from fencepost.models.outstanding.resolutions import PARTLY
from fencepost.models.status.cluster import PlacesForm, StatusForm, WorkerForm
from fencepost.worker.protocol import Accept, Interruption, Quiet
from tests.support.idempotent import Payouts, payout, started
from tests.support.incident import cli_output, client
from tests.support.pages import page_text
from tests.support.screens import on_terminal, screen

MAX_WORDS = 150


def prose(site, *words):
    return " ".join(screen(site.voter, list(words)).split())


def problems(site):
    return [line for line in screen(site.voter, ["status"], 1_000).splitlines() if line.startswith("- ")]


def pages(site):
    status = client(site.voter).read(api.status()).value
    return {each.name: page_text(each) for each in find_conditions(status)}


def killed_payout():
    site = asyncio.run(started(idempotent=False, required_within_s=60))
    site.report(site.run_id, Accept, execution_id="process 4242", started_ms=site.clock.now_ms)
    site.exits()
    site.clock.now_ms += 180_000
    return site


def started_job(job_id="order-7", **settings):
    site = Payouts()
    body = {"namespace": "demo", "id": job_id, "call": {"task": "pay"}, **settings}
    site.run_id = asyncio.run(site.post("/v1/jobs", body))["run_id"]
    site.start()
    return site


@pytest.mark.parametrize("is_attested", [False, True])
def test_a_killed_payout_is_one_short_problem(is_attested):
    site = killed_payout()
    if is_attested:
        asyncio.run(site.attest())
        site.clock.now_ms += 180_000
    (problem,) = [each for each in problems(site) if "payout" in each]
    assert problem.startswith("- 3 min ago: ")
    shown = prose(site, "show", site.run_id)
    assert len(shown.split()) <= MAX_WORDS
    for text in (shown, prose(site, "status")):
        assert "`fencepost recover`" in text
        assert not [word for word in ("permit", "token", "INCARNATION", "is alive") if word in text]
    assert "`fencepost recover`" in pages(site)["outstanding" if is_attested else "unresolved"]


@pytest.mark.parametrize("required", [False, True])
@pytest.mark.parametrize("is_job", [False, True])
def test_status_shows_the_error_of_a_failure_once_and_a_page_never_does(is_job, required):
    site = started_job(required=required) if is_job else asyncio.run(started(idempotent=False, required=required))
    site.fails(tail="ValueError: account 4711 is closed")
    for text in (prose(site, "status"), cli_output(site.voter, ["status"])):
        assert text.count("ValueError: account 4711 is closed") == 1
    assert "4711" not in "".join(pages(site).values())


def test_an_attested_schedule_is_not_listed_as_unknown():
    site = killed_payout()
    asyncio.run(site.attest())
    assert "stopped without a result" in cli_output(site.voter, ["schedules"])


def test_a_pipe_keeps_every_detail():
    site = killed_payout()
    status = cli_output(site.voter, ["status"])
    assert len([line for line in status.splitlines() if line.startswith("- ") and "payout" in line]) == 1


@pytest.mark.parametrize("command", ["show RUN", "runs", "why demo/payout", "schedules", "unknown", "status"])
def test_a_pipe_gets_no_internal_counters(command):
    site = killed_payout()
    text = cli_output(site.voter, command.replace("RUN", site.run_id).split()).partition("Without a terminal")[0]
    internals = ("incarnation", "epoch", "permit", "revision", "token", "attest", "generation", "leader", "scope")
    assert [word for word in internals if word in text.lower()] == []


def test_the_newest_failure_comes_first():
    site = started_job(idempotent=False, required=False)
    site.is_cut_off()
    asyncio.run(site.define(payout(idempotent=True, required=False)))
    site.run_id = site.due(15)
    site.start()
    site.fails()
    retried, interrupted = [each for each in problems(site) if " ago: " in each]
    assert "demo/payout is being retried" in retried
    assert "order-7" in interrupted


def test_an_unknown_outcome_comes_before_a_newer_failure():
    site = started_job()
    site.lose()
    site.clock.now_ms += 1_000
    start_job(site, "mail")
    site.fails()
    unknown, failed = [each for each in problems(site) if " ago: " in each]
    assert ("order-7" in unknown, "mail-0" in failed) == (True, True)


def test_a_sample_of_errors_is_not_counted_and_the_commonest_comes_first(monkeypatch):
    monkeypatch.setattr("fencepost.commands.status.MAX_DECISIONS", 3)
    site = Payouts()
    for n, error in enumerate(["OSError: refused"] * 4 + ["KeyError: iban"]):
        site.clock.now_ms += 1_000
        start_job(site, "mail", n)
        site.fails(tail=error)
    errors = [line for line in cli_output(site.voter, ["status"]).splitlines() if "Error: " in line]
    assert [line.rpartition(": ")[2] for line in errors] == ["refused", "iban"]
    assert not re.search(r"\d more", errors[0])


@pytest.mark.parametrize("cause", ["timeout", "shutdown", "kill"])
@pytest.mark.parametrize("has_returned", [False, True])
def test_an_interruption_names_its_job_and_only_its_cause(cause, has_returned):
    site = started_job(idempotent=False)
    if has_returned:
        site.report(site.run_id, Quiet, interrupted=Interruption("succeeded", site.clock.now_ms), stop_cause=cause)
    else:
        site.fails(failure_kind="cut_off", stop_cause=cause)
    views = [prose(site, "status"), prose(site, "show", site.run_id), prose(site, "why", "demo/order-7")]
    for text in (*views, pages(site)["outstanding"]):
        assert "order-7" in text
        assert [each for each in ("timeout", "shutdown", "kill") if each in text] == [cause], text


def test_status_says_that_a_run_was_reported_as_partly_done():
    site = started_job(idempotent=False)
    site.is_cut_off()
    assert "partly done" not in prose(site, "status")
    asyncio.run(site.post("/v1/resolve", {"run_id": site.run_id, "outcome": PARTLY}))
    assert "partly done" in prose(site, "status")


def test_a_page_leaves_out_a_job_id_that_could_be_an_address():
    site = started_job("ann@example.org", idempotent=False)
    site.is_cut_off()
    assert "example" not in pages(site)["outstanding"]


def test_a_job_that_was_killed_and_then_failed_shows_its_failure():
    site = started_job(idempotent=True, retry={"attempts": 2})
    site.exits()
    site.start()
    site.fails(evidence="raised KeyError: 'iban'")
    assert site.states == ("Quiesced", "Quiesced", "Failed")
    for text in (prose(site, "status"), pages(site)["outstanding"]):
        assert "and then failed (raised KeyError)" in text


def start_job(site, task, n=0):
    body = {"namespace": "demo", "id": f"{task}-{n}", "call": {"task": task}}
    site.run_id = asyncio.run(site.post("/v1/jobs", body))["run_id"]
    site.start()


def start_payout(site, **settings):
    asyncio.run(site.define(payout(idempotent=False, **settings), pools=[{"name": "default", "limit": 4}]))
    site.run_id = site.due(1)
    site.start()


def terminal_status(site, silent_s=0.5):
    """Return the status of a single server, whose worker last polled that long ago."""
    status = client(site.voter).read(api.status()).value
    worker = WorkerForm("w1", "a", silent_s, None, False, None, [PlacesForm(None, None, 0, 8)])
    status = replace(status, voters=[replace(status.voters[0], suffrage="voter")], workers=[worker], unheard=[])
    status = replace(status, backup=status.now, timing={"contact_s": 30}, unpaged_namespaces=[])
    page = status_text.status(status, client(site.voter).read(api.decisions()).value)
    return " ".join(on_terminal(80, lambda: stdio.write_stdout(stdio.render_page(page, False))).split())


def a_deployment_and_a_crash(site):
    for task in ("refund", "export"):
        start_job(site, task)
        site.fails(failure_kind="cut_off", stop_cause="shutdown")
    start_payout(site)
    site.exits()
    for n in range(3):
        start_job(site, "mail", n)
        site.exits()
    text = terminal_status(site)
    assert [text.count(name) for name in ("demo/job:refund-0", "demo/job:export-0", "demo/mail")] == [1, 1, 1]
    assert re.search("blocks .*demo/payout.* pool default", text)
    return text


def a_dead_worker(site):
    start_payout(site)
    site.lose()
    assert "Restart" not in terminal_status(site)
    text = terminal_status(site, silent_s=120)
    assert "Restart worker w1" in text
    return text


def jobs_with_different_errors(site):
    for n in range(6):
        start_job(site, "mail", n)
        site.fails(tail=f"SMTPError: {550 + min(n, 4)} the mailbox is unavailable")
    text = terminal_status(site)
    listed = re.findall(r"demo/job:mail-(\d)( and 1 more)?: SMTPError: (\d+)", text)
    assert (len(listed), "further errors" in text) == (3, True)
    assert all(int(code) == 550 + min(int(n), 4) and bool(more) == (code == "554") for n, more, code in listed)
    return text


def an_outage_of_a_database(site):
    start_payout(site)
    site.fails(tail="OperationalError: connection refused")
    for task in ("mail", "refund", "export"):
        for n in range(2):
            start_job(site, task, n)
            site.fails(tail="OperationalError: connection refused")
    return terminal_status(site)


def skips_behind_a_lost_run_and_a_failed_job(site):
    start_payout(site, required=False, overlap="skip")
    site.lose()
    assert site.due(2) is None
    asyncio.run(site.attest())
    asyncio.run(site.post("/v1/resolve", {"run_id": site.run_id, "outcome": "done"}))
    start_job(site, "mail")
    site.fails(tail="SMTPError: 550 the mailbox is unavailable")
    for text in (cli_output(site.voter, ["status"]), terminal_status(site)):
        assert "Skipped work awaits a decision: demo/payout" in text
    return text


@pytest.mark.parametrize(
    "incident",
    [
        a_deployment_and_a_crash,
        a_dead_worker,
        jobs_with_different_errors,
        an_outage_of_a_database,
        skips_behind_a_lost_run_and_a_failed_job,
    ],
)
def test_an_incident_fits_in_100_words_and_names_one_command(incident):
    text = incident(Payouts())
    assert len(text.split()) < 100, text
    assert re.findall("`fencepost [^`]*`", text) == ["`fencepost recover`"]
    assert not re.findall("(?i)voter|owner|condition|attempt|occurrence|quiesced|idempotent|generation", text)


@pytest.mark.parametrize("settings", [{}, {"required": False}])
@pytest.mark.parametrize("end", [Payouts.fails, Payouts.is_cut_off, Payouts.lose])
def test_a_job_has_the_name_of_its_decision_in_status_and_its_conditions(settings, end):
    site = started_job(**settings)
    end(site)
    (decision,) = client(site.voter).read(api.decisions()).value
    conditions = find_conditions(client(site.voter).read(api.status()).value)
    texts = [page_text(each) for each in conditions if each.finding.awaits_decision]
    assert texts
    assert all(decision.name in text for text in (*texts, prose(site, "status")))


def test_each_error_is_printed_under_its_own_work():
    site = Payouts()
    for task in ("mail", "refund"):
        start_job(site, task)
        site.fails(tail=f"OSError: no {task}")
    found = re.findall(r"demo/job:(\w+)-0 .*\n  Error: OSError: no (\w+)", cli_output(site.voter, ["status"]))
    assert sorted(found) == [("mail", "mail"), ("refund", "refund")]


def test_the_status_of_the_previous_release_shows_the_same_problems():
    """It lacks the fields that this release has added, and has conditions under other names."""
    site = started_job(idempotent=False)
    site.fails()
    asyncio.run(site.define(payout(idempotent=False, required=False)))
    site.run_id = site.due(1)
    site.start()
    site.is_cut_off()
    current = asyncio.run(site.get("/v1/status"))
    added = {"run", "has_reminders", "since", "failures", "unlisted_jobs", "conditions"}
    previous = json.loads(json.dumps(current), object_hook=lambda each: {k: each[k] for k in each.keys() - added})
    keys = [each.form().key for each in find_conditions(convert(previous, StatusForm)) if each.type.is_failed_work]
    assert keys == ["outstanding/demo/pay", "failing/demo/pay"]
