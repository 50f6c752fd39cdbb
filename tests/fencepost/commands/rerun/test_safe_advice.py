"""A command that is printed without a caution is safe to paste.

Each test reads what the product prints, pastes commands into the CLI, and counts payments in a `Bank` of its own.
"""

import html
import re
from collections import Counter
from dataclasses import dataclass
from itertools import pairwise

import pytest

import fencepost.testing
from fencepost.cli.output import plain
from fencepost.cli.text.change_text import format_outcome
from fencepost.client.results import Result
from fencepost.errors import Exit
from fencepost.models.recovery.attestations import HostAttested
from fencepost.models.rerun.verdicts import SAFE_TO_REPEAT
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept
from tests.support.console import console
from tests.support.item_commands import command_of
from tests.support.management import RECOVERY
from tests.support.occurrences import HARMLESS
from tests.support.required import BANK, DAY_MS, JOB, schedule, site_with

DAY = 24 * 60
"""Minutes. The site starts at midnight UTC, on day 0."""
COMMAND = r"fencepost (?:rerun|backfill|redeliver) [^`\n]+"


def daily(name="payout", hour=6, **settings):
    return schedule(name, cron=f"0 {hour} * * *", **settings)


def six(day):
    return day * DAY + 6 * 60


class Bank:
    """Counts the payouts for each day. A manual run pays for the day on which it runs."""

    def __init__(self, site):
        self.site, self.paid = site, Counter()

    def pay(self, run_id):
        run = queries.run(self.site.db, run_id)
        if run.schedule == "payout":
            self.paid[((run.scheduled_for_ms or run.triggered_ms) - self.site.start_ms) // DAY_MS] += 1
        return run_id

    def work(self):
        while row := self.site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending' ORDER BY run_id").fetchone():
            self.site.succeed(self.pay(*row))

    async def paste(self, command):
        printed = await self.site.cli(command)
        assert printed.code is Exit.DONE, printed
        self.work()
        return dict(self.paid)

    async def trigger(self, name="payout"):
        self.site.clock.now_ms += 3_600_000
        printed = await self.site.cli(f"trigger demo/{name}")
        self.work()
        return printed


@dataclass
class Advice:
    """The advice for the only outstanding item."""

    command: str | None
    caution: str | None
    may_have_run: bool
    verdict: str


async def advice(site):
    """Return the advice, after checking that every interface prints the same caution before the same command."""
    (item,) = await site.items()
    command, caution = (item["action"]["command"], item["action"]["caution"]) if command_of(item) else (None, None)
    texts = [item["note"] + " " + (command or "")]  # as 0.7.0 prints it
    lines = ["runs --outstanding", *([f"show {item['run_id']}"] if item["run_id"] else ())]
    texts += [(await site.cli(line)).out for line in lines]
    for text in texts:
        assert re.findall(COMMAND, text) == ([command] if command else []), text
        before = text.partition(command)[0] if command else ""
        before = before.replace("\n- ", " ").replace(SAFE_TO_REPEAT, "")
        assert caution in before if caution else " may " not in before.rpartition(", due ")[2], text
    return Advice(command, caution, item["may_have_run"], item["verdict"])


async def bank_with(*schedules, **more):
    site = await site_with(*(schedules or [daily()]), **more)
    return site, Bank(site)


def cut_off(site, run_id, **result):
    site.report(site.launch(run_id), Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.clock.now_ms += 40_000
    site.report(run_id, succeeded=False, ended_ms=site.clock.now_ms, **result)


async def test_a_skipped_day_with_nothing_since_has_no_caution_and_pays_once():
    site, bank = await bank_with()
    await bank.trigger()  # the test of a new schedule belongs to an earlier period
    site.succeed(site.due(six(0)))
    site.skip(six(1), six(1))
    site.succeed(bank.pay(site.due(six(2))))
    found = await advice(site)
    assert (found.verdict, found.caution, found.may_have_run) == ("never_launched", None, False)
    assert (await site.get("/v1/why", namespace="demo", name="payout", to=site.at(six(1))))[-1]["says"].endswith(
        f"`{found.command}` would run it"
    )
    assert await bank.paste(found.command) == {0: 1, 1: 1, 2: 1}


@pytest.mark.parametrize(("reason", "exit_code"), [("timeout", -15), ("exit", -9), ("exit", 137), ("exit", 1)])
async def test_a_payout_that_pays_and_then_fails(reason, exit_code):
    site, bank = await bank_with()
    cut_off(site, bank.pay(site.due(six(0))), reason=reason, exit_code=exit_code)
    found = await advice(site)
    assert (found.verdict, bool(found.caution), found.may_have_run) == ("may_have_run", True, exit_code != 1)
    assert await bank.paste(found.command) == {0: 2}


@pytest.mark.parametrize("exit_code", [1, -9])
async def test_the_caution_names_a_rerun_that_followed_the_checked_attempt(exit_code):
    site, _ = await bank_with()
    run_id = site.due(six(0))
    cut_off(site, run_id, reason="exit", exit_code=-9)
    checked = await advice(site)
    await site.cli(checked.command)
    cut_off(site, run_id, reason="exit", exit_code=exit_code)
    assert (await advice(site)).caution != checked.caution
    assert max(each["attempt"] for each in (await site.items())[0]["reasons"]) == 2


async def test_a_batch_that_was_stopped_halfway_may_have_run_in_part_and_starts_from_the_top():
    site, _ = await bank_with(daily(idempotent=False))
    cut_off(site, site.due(six(0)), reason="timeout", exit_code=-15, failure_kind="cut_off")
    caution = (await advice(site)).caution
    assert ("in part" in caution, "from the top" in caution) == (True, True)


async def test_a_trigger_that_was_skipped_during_the_days_run():
    site, bank = await bank_with()
    running = site.launch(bank.pay(site.due(six(0))))
    site.clock.now_ms += 1_000
    assert (await site.cli("trigger demo/payout")).code is Exit.REFUSED
    site.finish(running, succeeded=True)
    ((skipped,),) = site.db.execute("SELECT run_id FROM runs WHERE trigger_id IS NOT NULL")
    assert (await site.get(f"/v1/runs/{skipped}"))["repeats"] == "manual_run"
    assert ((await site.cli(f"rerun {skipped}")).code, site.work()) == (Exit.REFUSED, [])


@pytest.mark.parametrize("is_daily", [True, False])
async def test_of_two_declined_runs_for_one_day_only_one_has_no_caution(is_daily):
    settings = {"idempotent": False, "retry": {"attempts": 1, "on_exit_codes": [75]}}
    site, bank = await bank_with(
        daily(**settings) if is_daily else schedule("payout", cron=None, manual=True, **settings)
    )

    async def trigger():
        site.clock.now_ms += 60_000
        return (await site.post("/v1/trigger", {"namespace": "demo", "name": "payout"}))["run_id"]

    for is_scheduled in (is_daily, False):
        run_id = site.due(six(0)) if is_scheduled else await trigger()
        site.report(site.launch(run_id), succeeded=False, reason="exit", exit_code=75, ended_ms=site.clock.now_ms)
    items = await site.items()
    (safe,) = (command_of(each) for each in items if each["action"]["caution"] is None)
    assert [each["may_have_run"] for each in items] == [False, False]
    assert await bank.paste(safe) == {0: 1}


async def test_a_day_that_was_skipped_for_an_overlapping_run():
    site, _ = await bank_with()
    running = site.launch(site.due(six(0)))
    assert site.due(six(1)) is None
    site.finish(running, succeeded=True)
    assert (await advice(site)).verdict == "may_have_run"
    assert (await site.items())[0]["reasons"][0]["kind"] == "overlapping"


async def test_idempotent_work_that_ran_beside_another_run():
    site, _ = await bank_with(daily(idempotent=True, retry={"attempts": 1}, overlap="allow", max_concurrent=2))
    first = site.launch(site.due(six(0)))
    second = site.launch(site.due(six(1)))
    site.clock.now_ms += 1_000
    site.finish(second, succeeded=True)
    site.finish(first, succeeded=False)
    assert (await advice(site)).verdict == "may_have_run"
    assert (await site.items())[0]["reasons"][0]["kind"] == "overlapping"


@pytest.mark.parametrize("is_missed", [False, True])
async def test_a_trigger_that_makes_up_for_the_day_of_idempotent_work(is_missed):
    site, bank = await bank_with(daily(**HARMLESS))
    site.skip(six(0), six(0)) if is_missed else site.fail(site.due(six(0)))
    assert "outstanding work (1 in all), which a manual run does not settle" in (await bank.trigger()).out
    found = await advice(site)
    ((manual,),) = site.db.execute("SELECT run_id FROM runs WHERE trigger_id IS NOT NULL")
    assert f"{manual} succeeded at 2026-01-01T07:00:00Z" in found.caution
    assert found.may_have_run
    if is_missed:
        assert manual in (await site.cli("why demo/payout")).out
        assert manual in (await site.cli(f"{found.command} --dry-run")).out
    assert await bank.paste(found.command) == {0: 2}


@pytest.mark.parametrize("is_missed", [False, True])
async def test_the_days_work_has_succeeded_once_a_trigger_has_done_it(is_missed):
    site, bank = await bank_with()
    site.skip(six(0), six(0)) if is_missed else site.fail(site.due(six(0)))
    assert "`fencepost recover demo/payout`" in (await bank.trigger()).out
    (item,) = await site.items()
    assert (item["verdict"], command_of(item)) == ("succeeded", None)
    assert await bank.paste(item["resolve_command"].replace("TEXT", "triggered")) == {0: 1}
    assert await site.items() == []


async def test_one_trigger_does_not_make_several_missed_days_succeed():
    site, bank = await bank_with()
    site.skip(six(0), six(2), every=DAY)
    await bank.trigger()
    found = await advice(site)
    assert (found.verdict, await bank.paste(found.command)) == ("may_have_run", {0: 1, 1: 1, 2: 1})


@pytest.mark.parametrize("is_triggered", [False, True])
@pytest.mark.parametrize("is_missed", [False, True])
async def test_the_command_of_a_page_warns_of_a_manual_run_since_the_page(is_missed, is_triggered):
    site, bank = await bank_with(daily(**HARMLESS))
    site.skip(six(0), six(0)) if is_missed else site.fail(site.due(six(0)))
    (item,) = await site.items()
    if is_triggered:
        await bank.trigger()
    key = site.key()
    unmarked = command_of(item).partition(" --as-of ")[0]  # with its mark, it would be refused
    for _ in range(2):  # the retry of a lost response warns too
        printed = await site.cli(f"{unmarked} --key {key}")
        assert (printed.code, "warnings" in printed.out) == (Exit.DONE, is_triggered)
        assert ("succeeded at 2026-01-01T07:00:00Z" in printed.out) is is_triggered


async def trigger_dialog(site):
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        return await browser.get("act/trigger?schedule=demo/payout")


@pytest.mark.parametrize("overlap", [{}, {"overlap": "allow", "max_concurrent": 2}])
async def test_the_commands_in_a_triggers_warning_leave_only_the_waiting_retry(overlap):
    site, bank = await bank_with(daily(retry={"attempts": 2, "backoff_ms": 60_000}, required=False, **overlap))
    waiting = site.fail(site.due(six(0)))
    assert f"runs/{waiting}" in await trigger_dialog(site)
    printed = await site.cli("trigger demo/payout")
    assert printed.code is (Exit.DONE if overlap else Exit.REFUSED)
    *withdrawal, retry_now = re.findall("`(fencepost (?:cancel|rerun) .*?)`", printed.out)
    assert (len(withdrawal), retry_now) == (bool(overlap), f"fencepost rerun {waiting} --state Pending")
    for command in withdrawal:
        await site.cli(command)
    assert await bank.paste(retry_now) == {0: 1}


async def test_a_harmless_trigger_beside_a_waiting_retry_has_no_warning():
    retry = {"attempts": 2, "backoff_ms": 60_000}
    site, _ = await bank_with(daily(retry=retry, required=False, idempotent=True, overlap="allow"))
    waiting = site.fail(site.due(six(0)))
    printed = await site.cli("trigger demo/payout")
    assert (printed.code, waiting in printed.out) == (Exit.DONE, False)


@pytest.mark.parametrize("on_unknown", ["hold", "release"])
async def test_a_trigger_warns_of_an_unknown_run_unless_it_is_released(on_unknown):
    site, _ = await bank_with(
        daily(overlap="allow", max_concurrent=2, required=False, on_unknown=on_unknown, idempotent=True)
    )
    lost = site.launch(site.due(six(0)))
    site.live.commit(LoseOp(run_id=lost, attempt=1, why="worker_out_of_contact"))
    assert (f"runs/{lost}" in await trigger_dialog(site)) is (on_unknown == "hold")
    printed = await site.cli("trigger demo/payout")
    assert (printed.code, "`fencepost recover`" in printed.out) == (Exit.DONE, on_unknown == "hold")


async def test_a_triggers_warning_leads_to_a_failure_that_is_not_required():
    site, bank = await bank_with(daily(required=False, **HARMLESS))
    failed = site.fail(site.due(six(0)))
    assert f"runs/{failed}" in await trigger_dialog(site)
    assert f"`fencepost show {failed}`" in (await bank.trigger()).out
    assert await bank.paste(f"resolve {failed} --done --because triggered") == {0: 1}
    assert (await site.cli(f"rerun {failed}")).code is Exit.REFUSED
    assert f"runs/{failed}" not in await trigger_dialog(site)
    assert "warnings" not in (await bank.trigger()).out


async def test_a_manual_run_before_the_days_run_was_due():
    site, bank = await bank_with()
    await bank.trigger()
    site.skip(six(0), six(0))
    assert await advice(site) == Advice(None, None, may_have_run=True, verdict="succeeded")


async def test_the_caution_outlasts_the_manual_runs_record():
    site, bank = await bank_with()
    site.skip(six(0), six(0))
    await bank.trigger()
    site.skip(six(1), six(60), "excluded", every=DAY)
    site.prune()
    assert site.run_ids() == set()
    found = await advice(site)
    assert "pruned" in found.caution
    assert await bank.paste(found.command) == {0: 2}


async def test_a_manual_run_of_a_dependant_is_a_reason_not_to_run_its_upstream():
    site, bank = await bank_with(daily("load"), schedule(after="load", required=False))
    site.skip(six(0), six(0), name="load")
    await bank.trigger()
    assert await advice(site) == Advice(None, None, may_have_run=True, verdict="may_have_run")
    (item,) = await site.items()
    await bank.paste(re.findall("`(fencepost resolve .*?)`", item["note"])[0].replace("TEXT", "paid"))
    assert await bank.paste((await advice(site)).command) == {0: 1}


async def test_the_backfill_of_a_dependant_that_a_resolution_prints_has_its_caution():
    site, bank = await bank_with(daily("load"), schedule(after="load", **HARMLESS))
    failed = site.fail(site.due(six(0), "load"))
    await bank.trigger()
    *_, caution, command = (await site.cli(f"resolve {failed} --done --because 'by hand'")).out.splitlines()
    assert "succeeded at" in caution
    assert await bank.paste(command.strip()) == {0: 2}


@pytest.mark.parametrize(("last_day", "is_in_doubt"), [(0, True), (2, False), (2, True)])
async def test_a_range_that_may_be_partly_done_says_to_check_each_day_before_it_is_resolved(last_day, is_in_doubt):
    site, bank = await bank_with()
    site.skip(six(0), six(last_day), every=DAY)
    if is_in_doubt:
        await bank.trigger()
    before = (await site.cli("runs --outstanding")).out.partition("fencepost resolve")[0]
    assert ("Check each occurrence" in before) == (is_in_doubt and last_day > 0)


async def test_the_backfill_of_a_day_that_never_launched_is_not_called_a_repeat():
    site, _ = await bank_with()
    site.skip(six(0), six(0))
    assert (await site.cli((await advice(site)).command)).code is Exit.DONE
    for command in ("runs --outstanding", "status"):
        printed = (await site.cli(command)).out
        assert "rerun or backfill has not finished" in printed
        assert "again" not in printed


async def test_show_promises_no_retry_of_an_idempotent_run_from_a_backup():
    site, _ = await bank_with(daily(idempotent=True))
    run_id = site.launch(site.due(six(0)))
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    printed = (await site.cli(f"show {run_id}")).out
    assert "a repeat is harmless" in printed
    assert "is retried" not in printed


async def test_a_missed_day_whose_schedule_is_moved_later():
    site, bank = await bank_with()
    site.skip(six(0), six(0))
    site.clock.now_ms += 60_000
    await site.post("/v1/apply", {"schedules": [daily(hour=9)]}, immediately="true")
    site.succeed(bank.pay(site.due(9 * 60)))
    found = await advice(site)
    assert found.may_have_run
    assert "times changed" in found.caution
    assert await bank.paste(found.command) == {0: 2}


async def test_a_rejected_webhook_has_a_caution_only_after_a_restore():
    site, bank = await bank_with(daily(webhook={"endpoint": "bank"}, retry={"attempts": 1}), endpoints=[BANK])
    site.report(
        site.launch(site.due(six(0))), succeeded=False, reason="http", http_status=400, ended_ms=site.clock.now_ms
    )
    assert (await advice(site)).caution is None
    bank.paid[0] += 1  # by hand, after the backup
    site.clock.now_ms += 60_000
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    found = await advice(site)
    assert ("was restored" in found.caution, found.may_have_run) == (True, True)
    assert await bank.paste(found.command) == {0: 2}


@pytest.mark.parametrize(
    ("settings", "result", "may_have_run"),
    [
        ({"idempotent": True, "retry": {"attempts": 1}}, {"reason": "timeout"}, True),
        (
            {"idempotent": False, "retry": {"attempts": 1, "on_exit_codes": [75]}},
            {"reason": "exit", "exit_code": 75},
            False,
        ),
        ({}, {"reason": "refused"}, False),
    ],
)
async def test_an_attempt_whose_repeat_is_harmless_has_no_caution(settings, result, may_have_run):
    site, bank = await bank_with(daily(**settings))
    site.report(site.launch(site.due(six(0))), succeeded=False, ended_ms=site.clock.now_ms, **result)
    found = await advice(site)
    assert (found.caution, found.may_have_run) == (None, may_have_run)
    assert await bank.paste(found.command) == {0: 1}


@pytest.mark.parametrize("excluded", [[0], [1], [0, 2], [0, 1, 2]])
async def test_no_backfill_is_printed_for_days_that_are_excluded_since(excluded):
    site, bank = await bank_with()
    site.skip(six(0), six(2), every=DAY)
    await site.apply(daily(exclude=[f"2026-01-0{day + 1}" for day in excluded]))
    while commands := [command_of(each) for each in await site.items() if command_of(each)]:
        before = bank.paid.total()
        await bank.paste(commands[0])
        assert bank.paid.total() > before, "the command did nothing"
    assert sorted(bank.paid.elements()) == sorted({0, 1, 2} - {*excluded})
    assert "now excludes it" in (await site.cli("runs --outstanding")).out
    assert not re.search(COMMAND, (await site.cli("why demo/payout --from 3d")).out)


async def test_missed_days_keep_their_backfill_after_a_change_of_time():
    site, bank = await bank_with()
    site.skip(six(0), six(3), every=DAY)
    site.clock.now_ms += 60_000
    await site.post("/v1/apply", {"schedules": [daily(hour=9)]}, strict="true")
    assert await bank.paste((await advice(site)).command) == dict.fromkeys(range(4), 1)


@pytest.mark.parametrize("option", ["", " --dry-run"])
async def test_a_rerun_of_outstanding_work_says_what_it_left(option):
    site, _ = await bank_with()
    site.fail(site.due(six(0)))
    site.skip(six(1), six(4), every=DAY)
    printed = await site.cli(f"rerun --outstanding{option}")
    assert printed.code is Exit.DONE
    assert "left 4 outstanding occurrences (4 skipped without a run)" in printed.err
    assert "outstanding" not in (await site.cli(f"rerun --outstanding --namespace other{option}")).err


async def failed_jobs(**settings):
    """Return a site with a failed job for each of these values of `idempotent`, and the runs by job ID."""
    site, runs = await site_with(), {}
    for job_id, idempotent in settings.items():
        declared = {} if idempotent is None else {"idempotent": idempotent}
        reply = await site.post("/v1/jobs", JOB | {"id": job_id, "retry": {"attempts": 1}} | declared)
        site.clock.now_ms += 1_000
        runs[job_id] = site.fail(reply["run_id"])
    return site, runs


def pending(site, runs):
    return [job_id for job_id, run_id in runs.items() if queries.run(site.db, run_id).state.value == "Pending"]


async def test_a_bulk_rerun_passes_over_work_that_is_not_idempotent_and_counts_the_doubt():
    site, runs = await failed_jobs(charge=False, mail=None, report=True)
    for option in (" --dry-run", ""):
        printed = await site.cli(f"rerun --namespace demo{option}")
        assert printed.code is Exit.DONE
        assert f"left 2 runs, such as {runs['charge']}: the work is not idempotent" in printed.err
    (result,) = (await site.post("/v1/rerun/batch", {"run_ids": [runs["charge"]]}))["results"]
    assert (result["refusal"]["code"], pending(site, runs)) == ("not_selected", ["report"])
    for option, step in ((" --dry-run", "for a reason, see"), ("", "check the effects, starting with")):
        printed = await site.cli(f"rerun --namespace demo --may-have-run{option}")
        doubt = f"2 reruns may repeat an effect of an earlier attempt or of another run; {step} `fencepost show "
        assert doubt in printed.err
    assert pending(site, runs) == ["charge", "mail", "report"]


async def test_may_have_run_lifts_no_other_check():
    site, runs = await failed_jobs(resolved=False)
    await site.post("/v1/resolve", {"run_id": runs["resolved"], "outcome": "done"})
    runs["declined"] = (await site.post("/v1/jobs", JOB | {"idempotent": False}))["run_id"]
    site.report(
        site.launch(runs["declined"]), succeeded=False, reason="raised", permanent=True, ended_ms=site.clock.now_ms
    )
    await site.cli("rerun --namespace demo --may-have-run")
    assert pending(site, runs) == []


@pytest.mark.parametrize("earlier", [None, False, True])
@pytest.mark.parametrize("latest", [None, False, True])
async def test_a_bulk_rerun_leads_to_each_job_that_it_passes_over(earlier, latest):
    settings = {f"job{n}": earlier for n in range(10)} | {"last": latest}
    site, runs = await failed_jobs(**settings)
    printed = await site.cli(f"rerun --namespace demo --task pay{'' if latest else ' --dry-run'}")
    assert pending(site, runs) == [job for job in runs if settings[job] and latest]
    caution = "it may have run, wholly or in part"
    if not latest:  # a preview words it once, and each command cites it
        caution = "see " + re.search(rf"(caution \d+), for .*: {caution}", printed.err, re.IGNORECASE)[1]
    offers = re.findall(f"job:(.+): {caution}.*`({COMMAND})`", printed.err)
    commands = {job: offer.rpartition(" --as-of ")[0] for job, offer in offers}
    assert commands == {job: f"fencepost rerun {runs[job]}" for job in runs if not settings[job]}


@pytest.mark.parametrize("states", ["", " --state Quiesced"])
async def test_a_bulk_rerun_prints_the_rerun_of_interrupted_work_that_no_state_would_select(states):
    site, bank = await bank_with(daily(idempotent=False))
    cut_off(site, site.due(six(0)), reason="timeout", failure_kind="cut_off")
    printed = await site.cli(f"rerun --outstanding{states}")
    (command,) = re.findall(f"it may have run, .*`({COMMAND})`", printed.err)
    assert await bank.paste(command) == {0: 1}


async def test_a_bulk_rerun_leaves_most_single_reruns_to_its_preview():
    site, _ = await failed_jobs(**{f"job{n}": False for n in range(12)})
    printed = await site.cli("rerun --namespace demo")
    assert len(re.findall(COMMAND, printed.err)) == 10
    assert printed.err.endswith("--dry-run also prints the command for 2 more such runs")


@pytest.mark.parametrize("count", [2, 21])
@pytest.mark.parametrize("idempotent", [None, False])
async def test_an_attestation_prints_reruns_that_run_every_job_and_each_has_a_caution(count, idempotent):
    site, runs = await site_with(), {}
    for n in range(count):
        declared = {} if idempotent is None else {"idempotent": idempotent}
        runs[n] = site.launch((await site.post("/v1/jobs", JOB | {"id": f"j{n}"} | declared))["run_id"], host="web-1")
        site.live.commit(LoseOp(run_id=runs[n], attempt=1, why="worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    rows = [
        {name: row[name] for name in ("run_id", "attempt", "row_revision")} for row in await site.get("/v1/unknown")
    ]
    body = {"host": "web-1", "attempts": rows} | dict.fromkeys(("attester", "statement", "evidence"), "checked")
    lines = plain(
        format_outcome(Result(await site.post("/v1/attest/host", body, principal=RECOVERY), HostAttested))
    ).splitlines()
    offers = [(previous, *re.findall(COMMAND, line)) for previous, line in pairwise(lines) if re.search(COMMAND, line)]
    assert all(" --as-of " in command for _, command in offers)
    offers = [(previous, command) for previous, command in offers if " RUN " not in command]
    assert all(previous.startswith("caution: ") for previous, _ in offers)
    assert [command for _, command in offers if "--host" in command] == []
    for _, command in offers:
        await site.cli(command)
    assert pending(site, runs) == list(runs)


def test_the_python_client_logs_the_resubmission_of_a_failed_job(caplog):
    with fencepost.testing.Client() as client:
        run_id = client.submit("charge", namespace="shop", id="order-1").cancel().run_id
        client.resolve(run_id, "not_needed", because="the order was withdrawn")
        again = client.submit(
            "charge", namespace="shop", id="order-1", delay=3_600
        )  # pytest turns a Python warning into an error
    assert (again.created, len(again.warnings)) == (False, 1)
    assert "'order-1' already exists and is Cancelled" in caplog.text


async def test_submitting_a_failed_jobs_id_again_warns_and_runs_nothing():
    site, runs = await failed_jobs(j=None)
    body = JOB | {"retry": {"attempts": 1}}
    (warning,) = (await site.post("/v1/jobs", body))["warnings"]
    assert warning.startswith("job 'j' already exists and is Failed, so this submission runs nothing")
    assert (await site.post("/v1/jobs/batch", {"jobs": [body]}))["results"][0]["job"]["warnings"] == [warning]
    assert pending(site, runs) == []
    await site.cli(f"rerun {runs['j']}")
    site.succeed(runs["j"])
    assert "warnings" not in await site.post("/v1/jobs", body)


async def test_the_console_warns_before_it_acts():
    site, bank = await bank_with(daily(**HARMLESS))
    failed = site.fail(site.due(six(0)))
    async with console((site.voter, site.follower)) as browser:
        await browser.sign_in()
        dialog = html.unescape(await browser.get("act/trigger?schedule=demo/payout"))
        assert ("does not settle" in dialog, "fencepost resolve" in dialog) == (True, False)
        await bank.trigger()
        await site.apply(daily(command={"argv": ["payout"], "timeout_ms": 60_000}, **HARMLESS))
        (button,) = re.findall(r'hx-get="[./]*(act/rerun\?[^"]+)"', await browser.get("runs?outstanding=true"))
        for path in ("", "runs?outstanding=true", "schedules/demo/payout", f"runs/{failed}", html.unescape(button)):
            assert "succeeded at" in await browser.get(path), path
        assert 'name="current" value="true" checked' in await browser.get(html.unescape(button))


@pytest.mark.parametrize(("worker_minute", "shown"), [(7 * 60 + 1, "07:01"), (0, "07:00"), (DAY, "07:30")])
async def test_a_success_is_dated_by_its_worker_within_its_permit_and_its_report(worker_minute, shown):
    site, _ = await bank_with(daily(**HARMLESS))
    site.skip(six(0), six(0))
    site.clock.now_ms = site.at_ms(7 * 60)
    await site.cli("trigger demo/payout")
    ((manual,),) = site.db.execute("SELECT run_id FROM runs WHERE trigger_id IS NOT NULL")
    site.launch(manual)
    site.clock.now_ms = site.at_ms(7 * 60 + 30)
    site.report(manual, succeeded=True, exit_code=0, ended_ms=site.at_ms(worker_minute))
    assert f"2026-01-01T{shown}:00Z" in (await advice(site)).caution
