"""A truthful answer in the console neither repeats nor drops work. Each test is judged by the runs that then launch."""

import html
import re

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Operation
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.workers.registry import WorkerContact
from fencepost.worker.protocol import Accept
from fencepost.worker.protocol.slots import Places
from tests.fencepost.console.dialogs.test_bulk_actions import hidden_fields
from tests.fencepost.console.dialogs.test_rerun_preview import REFUSED, Mail, confirm, renew, serve, tick, words
from tests.fencepost.console.dialogs.test_review import confirmations, form_of, send
from tests.fencepost.console.test_incident_overview import section
from tests.support import payouts, required
from tests.support.console import console
from tests.support.idempotent import declared
from tests.support.required import DAY_MS, schedule

REGION = {"params": {"region": {"type": "string", "default": "eu"}}, "command": {"argv": ["pay"]}}


async def site_with(*schedules):
    """Return a cluster with a worker in contact, so that only its work can need action."""
    work = await required.site_with(*schedules)
    work.voter.owner.workers = lambda: [WorkerContact("w1", "a", 0.5, slot_limits=Places(8))]
    return work


def lose(work, run_id):
    work.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    work.clock.now_ms += 120_000  # an attestation must wait for a report of its worker
    return run_id


def attest(work, run_id):
    revision = queries.attempts(work.db, run_id)[0].revision
    statement = {"attester": "Rita", "statement": "gone", "evidence": "seen", "row_revision": revision}
    result = work.live.commit(AttestOp(operation=Operation("rita", run_id, "d"), run_id=run_id, attempt=1, **statement))
    assert result.kind == "done"


def stop(work, run_id):
    """Lose a launched run, and attest it."""
    attest(work, lose(work, run_id))
    return run_id


def waiting(work):
    return {each for (each,) in work.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'")}


async def press(site, text, label):
    """Open the dialog of a button."""
    path = re.search(rf'hx-get="[./]*([^"]+)"[^>]*>{label}', text)[1]
    return await site.get(html.unescape(path))


async def answer(site, run_id, value, *, is_confirmed=True):
    text = await site.get("review")
    return await send(
        site, form_of(text) | (confirmations(text) if is_confirmed else {}), **{f"answer.{run_id}": value}
    )


async def headline(site):
    return section(await site.get(), "verdict")


@pytest.mark.parametrize("uses_overview", [False, True])
async def test_the_dependant_of_work_that_was_done_stays_listed_until_it_runs(uses_overview):
    work = await site_with(schedule("load", required=False), schedule("pay", after="load", required=False))
    load = stop(work, work.launch(work.due(1, "load")))
    async with serve(work) as site:
        await site.sign_in()
        result = await answer(site, load, "done")
        assert "awaits a decision" in await headline(site)
        await confirm(site, await press(site, await site.get() if uses_overview else result, "Backfill"))
        assert work.work() == [("pay", 1)]
        assert "awaits a decision" not in await headline(site)


@pytest.mark.parametrize("is_required", [True, False])  # otherwise the dependant has no record of the skipped times
async def test_the_overview_lists_just_the_dependants_of_the_skips_that_were_done(is_required):
    work = await site_with(schedule("load", required=is_required), schedule("pay", after="load", required=False))
    work.skip(1, 4, name="load")
    for first, last, outcome in ((1, 1, "not_needed"), (2, 3, "done")):
        await work.named("/v1/resolve/range", "load", outcome=outcome, **{"from": work.at(first), "to": work.at(last)})
    async with serve(work) as site:
        await site.sign_in()
        await confirm(site, await press(site, (await site.get()).partition('id="undecided"')[2], "Backfill"))
        assert work.work() == [("pay", 2), ("pay", 3)]
        assert "demo/pay due" not in section(await site.get(), "undecided")


async def test_a_dependant_without_a_record_needs_action_until_it_is_resolved():
    work = await site_with(schedule("load", required=False), schedule("pay", after="load", required=False))
    work.skip(1, 1, name="load")
    work.succeed(work.due(2, "load"))
    work.work()
    work.skip(3, 3, name="load")
    work.succeed(work.due(4, "load"))
    span = {"from": work.at(1), "to": work.at(3)}
    await work.named("/v1/resolve/range", "load", outcome="done", **span)
    work.work()
    async with serve(work) as site:
        await site.sign_in()
        assert "awaits a decision" in await headline(site)
        assert re.findall(r"demo/pay due (\S+)", section(await site.get(), "undecided")) == ["00:01", "00:03"]
    await work.named("/v1/resolve/range", "pay", outcome="not_needed", **span)
    async with serve(work) as site:
        await site.sign_in()
        assert "awaits a decision" not in await headline(site)


async def test_skips_behind_a_lost_run_need_action_after_the_schedule_has_recovered():
    work = await site_with(schedule(required=False))
    lost = lose(work, work.launch(work.due(1)))
    assert [work.due(minute) for minute in (2, 3, 4)] == [None] * 3
    async with serve(work) as site:
        await site.sign_in()
        assert "act/backfill" not in await site.get(), "the run may still be running"
        attest(work, lost)
        await answer(site, lost, "not_done")
        work.work()
        work.succeed(work.due(5))
        assert "awaits a decision" in await headline(site)
        assert "3 occurrences" in section(await site.get(), "undecided")
        await confirm(site, await press(site, await site.get(), "Backfill"))
        assert work.work() == [("payout", 2), ("payout", 3), ("payout", 4)]
        assert "awaits a decision" not in await headline(site)


async def test_skips_behind_a_slow_run_need_no_action():
    driver = payouts.build_payouts(bad=False)
    slow = driver.plan("ops/heartbeat", "17T03:20:00")
    driver.launch(slow)
    driver.plan("ops/heartbeat", "17T03:30:00")
    driver.finish(slow)
    async with console(payouts.voters(bad=False, driver=driver), now_ms=lambda: driver.now_ms) as site:
        await site.sign_in()
        assert (await headline(site)).startswith("No action needed")


async def test_a_stopped_run_of_any_age_needs_action_after_a_later_success():
    work = await site_with(schedule(required=False, cron="0 0 1 1 *"))
    stop(work, work.launch((await work.named("/v1/trigger"))["run_id"]))
    work.clock.now_ms += 3 * DAY_MS
    work.succeed((await work.named("/v1/trigger"))["run_id"])
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get()
    assert "awaits a decision" in section(text, "verdict")
    assert re.search("demo/payout.* Was the work done", section(text, "undecided"))


async def test_cancelled_work_shows_why_and_a_slip_does_not_run_it():
    work = await site_with(schedule(idempotent=False))
    refund = work.launch(work.due(1))
    await work.voter.ask("POST", "/v1/cancel", {"run_id": refund}, key=work.key(), because="<i>fraud")
    stop(work, refund)
    async with serve(work) as site:
        await site.sign_in()
        for text in (await site.get(f"review?run={refund}"), await site.get(f"act/rerun?run_id={refund}")):
            assert re.search('Cancelled by olga at .*"<i>fraud".*still wanted', words(text))
            assert "<i>fraud" not in text
        assert "Tick its confirmation" in await answer(site, refund, "not_done", is_confirmed=False)
        assert waiting(work) == set()
        await answer(site, refund, "not_done")
    assert waiting(work) == {refund}


async def test_a_cancelled_run_is_not_rerun_with_the_others_that_stopped():
    work = await site_with(schedule(), schedule("refund"))
    payout, refund = work.launch(work.due(1)), work.launch(work.due(1, "refund"))
    await work.voter.ask("POST", "/v1/cancel", {"run_id": refund}, key=work.key(), because="fraud")
    for each in (payout, refund):
        stop(work, each)
    async with serve(work) as site:
        await site.sign_in()
        dialog = await site.get("act/rerun-all?state=Quiesced")
        (wanted,) = [each for each in dialog.partition('id="choices"')[2].split("<li>")[1:] if "fraud" not in each]
        await confirm(site, await renew(site, dialog, re.findall(r'name="(error_\w+)"', wanted)), typed_count="1")
    assert waiting(work) == {payout}
    assert "check that it is still wanted" in (await work.cli("rerun --namespace demo --state Quiesced --dry-run")).err


async def test_partly_done_work_is_not_run_and_stays_listed_and_done_can_be_undone():
    work = await site_with()
    batch = stop(work, work.launch(work.due(1)))
    async with serve(work) as site:
        await site.sign_in()
        text = await answer(site, batch, "partly")
        assert ("0 of 1 run settled" in text, "Do the rest by hand" in text) == (True, True)
        assert ("Recorded as partly done." in text, "your attention" in text) == (True, False)
        assert "reported as partly done" in (await work.cli("decisions")).out
        undo = await press(site, await answer(site, batch, "done"), "Undo")
        await confirm(site, undo, outcome="undo", because="a slip")
        assert f"seen.{batch}" in await site.get("review")
    assert (waiting(work), queries.run(work.db, batch).resolution) == (set(), None)


@pytest.mark.parametrize(("region", "is_offered"), [("eu", False), ("us", True)])
async def test_no_rerun_is_offered_while_a_manual_run_with_the_same_parameters_is_unfinished(region, is_offered):
    work = await site_with(schedule(idempotent=False, **REGION))
    lost = stop(work, work.launch(work.due(1)))
    work.launch((await work.named("/v1/trigger", params={"region": region}))["run_id"])
    async with serve(work) as site:
        await site.sign_in()
        paths = ("review", f"act/rerun?run_id={lost}", "act/rerun-all?state=Quiesced")
        question, single, bulk = [await site.get(each) for each in paths]
        assert all(f'region="{region}"' in words(each) for each in (question, single, bulk))
        assert ("Run again" in single, 'type="checkbox"' in bulk) == (is_offered, is_offered)
        assert bool(re.search('value="not_done"[^>]*disabled', question)) != is_offered
        await send(site, form_of(question), **{f"answer.{lost}": "not_done", f"confirm.{lost}": "yes"})
    assert waiting(work) == ({lost} if is_offered else set())


async def test_no_backfill_is_offered_while_a_manual_run_is_unfinished():
    work = await site_with(schedule(idempotent=False))
    work.skip(1, 1)
    manual = work.launch((await work.named("/v1/trigger"))["run_id"])
    async with serve(work) as site:
        await site.sign_in()
        assert "act/backfill" not in await site.get()
        dialog = await site.get(
            f"act/backfill?schedule=demo/payout&from={work.at(1)}&to={work.at(1)}&include_skipped=true"
        )
    assert (f"runs/{manual}" in dialog, "Run 1<" in dialog) == (True, False)


async def test_one_form_does_not_run_the_same_work_twice():
    work = await site_with(schedule(idempotent=False))
    runs = [stop(work, work.launch(work.due(1)))]
    runs.append(stop(work, work.launch((await work.named("/v1/trigger"))["run_id"])))
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get("review")
        await send(site, form_of(text) | confirmations(text) | {f"answer.{each}": "not_done" for each in runs})
    assert len(waiting(work)) == 1


async def test_mails_that_timed_out_before_they_were_refused_are_their_own_choice():
    mail = Mail(await site_with())
    work = mail.work
    for n in range(6):
        job = {"namespace": "demo", "id": f"mail-{n}", "call": {"task": "mail"}, "retry": {"attempts": 2}}
        mail.runs[job["id"]] = (await work.post("/v1/jobs", job))["run_id"]
        mail.sent[job["id"]] += n % 3 == 0
        for error in ("TimeoutError: no reply" if n % 3 == 0 else REFUSED, REFUSED):
            work.clock.now_ms += 600_000
            mail.fail(job["id"], error)
    async with serve(work) as site:
        await site.sign_in()
        dialog = await site.get("act/rerun-all?state=Failed")
        assert f"2 left out TimeoutError: no reply; then: {REFUSED}" in words(dialog)
        await confirm(site, await tick(site, dialog, REFUSED), typed_count="4")
    assert mail.deliver() == dict.fromkeys(mail.runs, 1)


async def test_a_link_cannot_include_runs_that_need_an_override():
    mail = Mail(await site_with())
    await mail.add_failure("mail")
    async with serve(mail.work) as site:
        await site.sign_in()
        dialog = await site.get("act/rerun-all?state=Failed&may_have_run=true")
        assert "may_have_run" not in hidden_fields(dialog)
        await confirm(site, dialog)
    assert mail.deliver() == {}


async def test_an_upstream_is_listed_before_its_dependant_and_its_resolution_names_it():
    work = await site_with(schedule("a-ledger", after="payout"), schedule())
    failed = work.fail(work.due(1))
    async with serve(work) as site:
        await site.sign_in()
        listed = section(await site.get(), "undecided")
        dialog = await site.get(f"act/resolve?run_id={failed}")
        assert "does not start its dependants: demo/a-ledger" in dialog
        result = await (await site.post("act/resolve", **hidden_fields(dialog), outcome="done", because="paid")).text()
        await confirm(site, await press(site, result, "Backfill demo/a-ledger"))
    assert re.findall(r"(demo/\S+) due", listed) == ["demo/payout", "demo/a-ledger"]
    assert work.work() == [("a-ledger", 1)]


@pytest.mark.parametrize("idempotent", [None, False, True])
async def test_enable_and_trigger_show_the_manual_run_of_a_payment_before_they_act(idempotent):
    work = await site_with(schedule(cron="0 9 * * *", **declared(idempotent)))
    await work.named("/v1/disable")
    manual = work.succeed((await work.named("/v1/trigger"))["run_id"])
    async with serve(work) as site:
        await site.sign_in()
        for action in ("enable", "trigger"):
            dialog = await site.get(f"act/{action}?schedule=demo/payout")
            assert (f"runs/{manual}" in dialog, "Next occurrence" in dialog) == (not idempotent, not idempotent)


async def stuck_cancellation():
    """Return a cluster whose worker cannot stop one task, and runs two others."""
    work = await site_with()
    runs = []
    for name in ("stuck", "refund-1", "refund-2"):
        runs.append((await work.post("/v1/jobs", {"namespace": "demo", "id": name, "call": {"task": "pay"}}))["run_id"])
        work.report(work.launch(runs[-1]), Accept, execution_id="process 7", started_ms=work.clock.now_ms)
    await work.post("/v1/cancel", {"run_id": runs[0]})
    lose(work, runs[0])
    return work


async def test_a_stuck_cancellation_lists_the_healthy_jobs_of_its_worker_and_offers_to_drain_it():
    work = await stuck_cancellation()
    async with serve(work) as site:
        await site.sign_in()
        text = await site.get("unknown")
        steps = section(text, "todo")
        assert steps.index("2 healthy jobs") < steps.index("has exited")
        assert ("refund-1" in steps, "refund-2" in steps) == (True, True)
        assert "Drain w1?" in await press(site, text, "Drain")


@pytest.mark.parametrize("action", ["backfill", "resolve-range"])
async def test_a_range_dialog_keeps_a_date_without_a_time(action):
    work = await site_with(schedule())
    async with console((work.voter, work.follower)) as browser:
        await browser.sign_in()
        form = await browser.get(f"act/{action}?schedule=demo/payout&from=2026-01-01&to=2026-01-02&in=UTC&edit=1")
    assert re.findall(r'<input type="date" name="(?:from|to)" value="(.*?)"', form) == ["2026-01-01", "2026-01-02"]
