"""`rerun --state Pending` ends the wait after a failed attempt, and does nothing else."""

import inspect
import json
import re
from random import Random

import pytest

from fencepost.errors import Exit, InputError
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, FenceOp
from fencepost.runner.checkpoint.ops.management_ops import RetryNow
from fencepost.runner.checkpoint.states.endpoint import FAILURE_THRESHOLD, PROBE_EVERY_MS
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7
from fencepost.runner.management.api.bulk import bulk_routes as routes
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.pages.test_schedule_pages import post_action
from tests.support.console import console
from tests.support.idempotent import Payouts, started
from tests.support.management import decoded
from tests.support.required import BANK
from tests.support.version_gate import HELD, pretend_new

HOUR_MS = 3_600_000
RETRY = {"attempts": 3, "backoff": "6h", "max": "24h"}
ALL = "rerun --namespace demo --state Pending"


def claim_now(site, run_id):
    """Return why the next attempt cannot be claimed at this time, or None if it was claimed."""
    n = len(queries.attempts(site.db, run_id)) + 1
    return site.live.commit(ClaimOp(run_id, n, "w1", "a", "l1", ("default",))).reason


def due_ms(site, run_id):
    return queries.run(site.db, run_id).not_before_ms


async def submit(site, job_id, **settings):
    site.clock.now_ms += 1
    target = {} if "webhook" in settings else {"call": {"task": "pay"}}
    body = {"namespace": "demo", "id": job_id, "retry": RETRY, **target, **settings}
    return (await site.post("/v1/jobs", body))["run_id"]


async def waiting():
    site = await started(None, retry=RETRY)
    site.fails()
    return site


async def attested(site):
    site.lose()
    await site.attest()


ENDINGS = {
    "failed": Payouts.fails,
    "RetryLater": lambda site: site.fails(retry_in_ms=24 * HOUR_MS),
    "cut off": Payouts.is_cut_off,
    "interrupted": Payouts.is_interrupted,
    "process exited": Payouts.exits,
    "attested": attested,
}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_the_command_that_a_plain_rerun_prints_ends_the_wait(ending):
    site = await started(True, retry=RETRY)
    if inspect.isawaitable(ended := ENDINGS[ending](site)):
        await ended
    assert claim_now(site, site.run_id) == "not_due"

    refused = await site.cli(f"rerun {site.run_id}")
    assert refused.code is Exit.REFUSED
    assert claim_now(site, site.run_id) == "not_due"
    (command,) = re.findall(r"`(.*?)`", refused.err)
    assert command == f"fencepost rerun {site.run_id} --state Pending"

    was_due = (await site.show())["not_before"]
    assert (await site.cli(f"{command} --because 'the bank is back'")).code is Exit.DONE
    assert claim_now(site, site.run_id) is None
    assert site.admit().kind == "granted"
    event = (await site.get("/v1/events", changes="true"))[0]
    assert (event["op"], event["run_id"], event["evidence"]) == ("retry_now", site.run_id, "the bank is back")
    assert event["why"] == f"it would have waited until {was_due}"


async def test_it_adds_no_attempt_and_the_backoff_keeps_growing():
    site = await waiting()
    for backoff_h in (6, 12):
        assert due_ms(site, site.run_id) == site.clock.now_ms + backoff_h * HOUR_MS
        await site.cli(ALL)
        site.fail(site.run_id)
    refused = await site.cli(f"rerun {site.run_id} --state Pending")
    assert (refused.code, site.states) == (Exit.REFUSED, ("Failed",) * 4)
    assert "the run is not Pending" in refused.err


async def test_only_a_retry_is_started_early():
    site = Payouts()
    queued, fenced, cancelled, rerun, due = [await submit(site, name) for name in "abcde"]
    await submit(site, "later", delay_ms=HOUR_MS)
    assert claim_now(site, fenced) is None
    site.live.commit(FenceOp(fenced, 1, "worker_out_of_contact"))
    for run_id in (cancelled, rerun):
        await site.post("/v1/cancel", {"run_id": site.fail(run_id)})
    await site.post("/v1/rerun", {"run_id": rerun})
    await site.post("/v1/retry-now", {"run_id": site.fail(due)})
    before = [site.db.execute(f"SELECT * FROM {table}").fetchall() for table in ("runs", "schedules")]

    expected = {queued: "not_retrying", fenced: "not_retrying", rerun: "not_retrying"}
    expected |= {cancelled: "not_pending", due: "retry_already_due", "none": "no_such_run"}
    for run_id, code in expected.items():
        assert decoded(await site.send("/v1/retry-now", {"run_id": run_id}))["code"] == code
    assert "--state Pending" not in (await site.cli(f"rerun {queued}")).err
    printed = await site.cli(ALL)
    assert (printed.code, printed.out.strip()) == (Exit.DONE, "nothing was retried: all 4 matches were left")
    assert f"left 3 runs, such as {queued}: the run is queued or due later" in printed.err
    assert f"left run {due}: the retry is already due" in printed.err
    assert [site.db.execute(f"SELECT * FROM {table}").fetchall() for table in ("runs", "schedules")] == before


async def test_filters_select_the_retries_and_a_dry_run_changes_none(monkeypatch):
    monkeypatch.setattr(routes, "MAX_BATCH", 2)
    site = Payouts()
    retries = [site.fail(await submit(site, name)) for name in "abc"]
    other = site.fail(await submit(site, "mail", call={"task": "mail"}))
    await submit(site, "queued")

    preview = await site.cli(f"{ALL} --task pay --dry-run")
    assert preview.out.strip().endswith("would end the wait of 3 runs")
    assert {claim_now(site, each) for each in retries} == {"not_due"}
    printed = await site.cli(f"{ALL} --task pay --json")
    assert [each["run_id"] for each in json.loads(printed.out)] == retries
    assert printed.err == preview.err
    assert [claim_now(site, each) for each in (*retries, other)] == [None, None, None, "not_due"]


async def test_what_happens_between_the_listing_and_the_commit_is_not_overridden(monkeypatch):
    site = Payouts()
    cancelled, retried = [site.fail(await submit(site, name)) for name in "ab"]
    queued, commit = await submit(site, "c"), site.live.submit

    async def move_on_first(op):
        monkeypatch.undo()
        await site.post("/v1/cancel", {"run_id": cancelled})
        return await commit(op)

    listed = await site.get("/v1/matches", action="retry_now")
    assert [each["run"]["run_id"] for each in listed["matches"]] == [cancelled, retried]
    site.fail(queued)
    resumed = await site.get("/v1/matches", action="retry_now", as_of=listed["as_of"])
    assert resumed["matches"] == listed["matches"]

    monkeypatch.setattr(site.live, "submit", move_on_first)
    printed = await site.cli(f"{ALL} --as-of {listed['as_of']}")
    assert (printed.code, printed.out.split("\n")[:2]) == (Exit.DONE, [f"{retried} Pending", "ended the wait of 1 run"])
    assert f"left run {cancelled}: the run is not Pending" in printed.err
    assert [claim_now(site, each) for each in (cancelled, retried, queued)] == ["run_not_pending", None, "not_due"]


@pytest.mark.parametrize("selector", ["RUN", "--namespace demo"])
async def test_a_repeated_request_does_not_end_a_later_wait(selector):
    site = await waiting()
    key = uuid7(site.clock.now_ms, Random(0))
    line = f"rerun {selector.replace('RUN', site.run_id)} --state Pending --key {key}"
    await site.cli(line)
    site.fail(site.run_id)
    assert "earlier" in (await site.cli(line)).out
    assert claim_now(site, site.run_id) == "not_due"


@pytest.mark.parametrize("selector", ["RUN", "--namespace demo"])
@pytest.mark.parametrize(
    ("stop", "resume", "reason"),
    [("freeze", "unfreeze", "frozen"), ("disable demo/payout --hold", "enable demo/payout", "schedule_held")],
)
async def test_a_freeze_or_hold_stays(selector, stop, resume, reason):
    site = await waiting()
    await site.cli(stop)
    printed = await site.cli(f"rerun {selector.replace('RUN', site.run_id)} --state Pending")
    assert re.search(f"it still waits for .*; resume with `fencepost {resume}`", printed.out + printed.err)
    assert claim_now(site, site.run_id) == reason
    await site.cli(resume)
    assert claim_now(site, site.run_id) is None


async def test_a_webhook_is_retried_as_its_circuit_breaker_allows():
    site = Payouts()
    await site.apply(endpoints=[BANK])

    async def undelivered(job_id):
        run_id = await submit(site, job_id, webhook={"endpoint": "bank"})
        site.report(site.launch(run_id), succeeded=False, reason="http", http_status=503, ended_ms=site.clock.now_ms)
        return run_id

    first, second, *_ = [await undelivered(f"j{n}") for n in range(FAILURE_THRESHOLD)]
    assert f"`fencepost rerun {first} --state Pending`" in (await site.cli(f"rerun {first}")).err
    assert "5 runs cannot start: it still waits for endpoint demo/bank" in (await site.cli(ALL)).err
    assert claim_now(site, first) == "endpoint_rests"
    site.clock.now_ms += PROBE_EVERY_MS
    assert [claim_now(site, first), claim_now(site, second)] == [None, "endpoint_rests"]


@pytest.mark.parametrize(
    "options",
    ["--state Failed", "--succeeded", "--force", "--current", "--run-timeout 1m", "--despite-evidence x", "--wait"],
)
async def test_the_options_of_a_real_rerun_are_refused(options):
    with pytest.raises(InputError, match=options.split()[0]):
        await Payouts().cli(f"{ALL} {options}")


async def test_a_filter_that_no_pending_run_can_match_is_refused():
    assert "ended_since matches no Pending run" in (await Payouts().cli(f"{ALL} --ended-since 24h")).err


async def test_a_bulk_action_that_needs_a_later_cluster_version_is_refused(monkeypatch):
    site = await waiting()
    pretend_new(monkeypatch, RetryNow)
    site.live.version = HELD
    assert decoded(await site.send("/v1/retry-now", {"run_id": site.run_id}))["code"] == "upgrade_pending"
    printed = await site.cli(ALL)
    assert (printed.code, claim_now(site, site.run_id)) == (Exit.REFUSED, "not_due")
    assert "not all voters support this request yet" in printed.err


async def test_the_console_retries_one_run_or_all_that_wait():
    site = Payouts()
    one, *others = [site.fail(await submit(site, name)) for name in "abc"]
    queued = await submit(site, "d")
    async with console((site.voter, site.follower), now_ms=lambda: site.clock.now_ms) as browser:
        await browser.sign_in()
        assert ["Retry now" in await browser.get(f"runs/{each}") for each in (one, queued)] == [True, False]
        dialog = await browser.get(f"act/retry-now?run_id={one}")
        assert "Done." in await post_action(browser, "retry-now", **hidden_fields(dialog), because="back")
        assert [claim_now(site, each) for each in (one, *others)] == [None, "not_due", "not_due"]

        for page in ("runs", "jobs"):
            assert "Retry all now" in await browser.get(f"{page}?state=Pending")
        dialog = await browser.get("act/retry-now-all?state=Pending&one_off=true")
        assert "Retry 2 waiting runs now?" in dialog
        assert "Leaves 1 run: the run is queued or due later" in dialog
        outcome = await post_action(browser, "retry-now-all", **hidden_fields(dialog), because="back")
        assert "Ended the wait of 2 of 2." in outcome
        assert [claim_now(site, each) for each in others] == [None, None]
        assert "Wait ended" in await browser.get(f"runs/{others[0]}")
        assert "ended the wait of" in await browser.get("changes")
