"""After a restore, one attestation covers every run, and one rerun repeats only the harmless ones."""

import re
from functools import partial
from unittest.mock import Mock, patch

import pytest

from fencepost.cli.shell import Shell
from fencepost.cli.text.unknown_text import MAX_COMMANDS
from fencepost.cluster.http.auth import Principal
from fencepost.commands import attest_restored
from fencepost.errors import Exit, InputError, Uncertain
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.recovery import attestable
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import Accept
from tests.support import incident
from tests.support.billing import guide_command
from tests.support.item_commands import command_of
from tests.support.management import RECOVERY, TOKENS, decoded
from tests.support.required import DAY_MS, Site, schedule, site_with

STATEMENT = {"attester": "Rita", "statement": "stopped", "evidence": "OPS-7"}
ATTEST = "attest --restored --attester Rita --statement stopped --evidence OPS-7"
ROUTE = "/v1/attest/restored/batch"
HOUR_MS = 3_600_000


async def submit(site, job_id, **settings):
    job = {"namespace": "demo", "id": job_id, "call": {"task": "pay"}, "idempotent": True, "required": False}
    job |= settings
    return (await site.post("/v1/jobs", {key: value for key, value in job.items() if value is not None}))["run_id"]


def lose_and_restore(site, generation=2):
    backup_ms = site.clock.now_ms
    site.clock.now_ms += 2 * HOUR_MS
    restore(site.db, Restore(generation, site.clock.now_ms, "Rita", "all gone", backup_ms=backup_ms))
    site.live.machine.clear_caches()
    site.clock.now_ms += HOUR_MS


async def restored_jobs(count):
    site = await site_with()
    run_ids = [await submit(site, f"j{n}") for n in range(count)]
    lose_and_restore(site)
    return site, run_ids


async def as_recovery(site, line):
    with patch.object(incident, "OPERATOR", RECOVERY):
        return await site.cli(line)


async def previewed(site):
    """Return the command with the token of a new preview."""
    with pytest.raises(InputError, match="nothing was attested") as asked:
        await as_recovery(site, ATTEST)
    return f"{ATTEST} {str(asked.value).partition(', add ')[2]}"


async def attest_all(site):
    result = await as_recovery(site, await previewed(site))
    assert result.code is Exit.DONE, result
    return result.out


def rerun_in(text):
    (command,) = re.findall(r"fencepost rerun --restored --as-of g\d+r\d+", text)
    return command


def runs_in(site, state):
    return {each for (each,) in site.db.execute("SELECT run_id FROM runs WHERE state = ?", (state,))}


async def counted(site):
    summary = (await site.get("/v1/restored"))["summary"]
    return {name: summary[name] for name in ("unattested", "rerunnable", "undecided") if summary[name]}


def lose(site, run_id):
    site.report(site.launch(run_id), Accept, execution_id="x", started_ms=site.clock.now_ms)
    site.live.commit(LoseOp(run_id, queries.attempts(site.db, run_id)[-1].n, "cannot_tell"))
    return run_id


async def post_batch(site, generation=2, principal=RECOVERY):
    rows = [{key: row[key] for key in ("run_id", "attempt", "row_revision")} for row in await site.get("/v1/unknown")]
    return decoded(
        await site.send(ROUTE, STATEMENT | {"generation": generation, "attempts": rows}, principal=principal)
    )


async def test_the_printed_commands_repeat_only_idempotent_work_that_is_still_wanted(monkeypatch):
    monkeypatch.setattr(slices, "SLICE_ROWS", 2)
    monkeypatch.setattr(attestable, "SLICE_ATTEMPTS", 2)
    site = await site_with(*(schedule(name, idempotent=True) for name in ("report", "edited", "finished")))
    harmless = {site.launch(site.due(1, "report")), await submit(site, "mail")}
    finished, edited = site.launch(site.due(1, "finished")), site.due(1, "edited")
    cancelled, resolved = await submit(site, "cancelled"), await submit(site, "resolved")
    payments = {await submit(site, "pay/1", idempotent=False), await submit(site, "unset", idempotent=None)}
    lose_and_restore(site)
    site.finish(finished, succeeded=True)
    await site.post("/v1/cancel", {"run_id": cancelled})
    assert await counted(site) == {"unattested": 8}
    assert "fencepost attest --restored --config" in (await site.cli("unknown")).out

    printed = await attest_all(site)
    assert (len(runs_in(site, "Quiesced")), runs_in(site, "Pending")) == (8, set())
    assert not site.db.execute("SELECT * FROM retired").fetchall()
    assert printed.count("is 3 h 0 m old") == 1, printed
    assert "If a run submitted jobs after the backup, its rerun repeats them" in printed
    assert all(each in printed for each in (*payments, cancelled, finished, "demo/job:pay/1"))
    assert {command_of(each) for each in await site.items()} == {None}

    await site.post("/v1/resolve", {"run_id": resolved, "outcome": "done"})
    await site.apply(schedule("edited", idempotent=False))
    assert await counted(site) == {"rerunnable": 2, "undecided": 5}
    assert edited in (await site.cli("rerun --restored --dry-run")).out.partition("NEEDS A DECISION")[2]
    assert (await site.cli(rerun_in(printed))).code is Exit.DONE
    assert runs_in(site, "Pending") == harmless

    for run_id in harmless:
        site.fail(run_id)
    for run_id in (*payments, cancelled, finished, edited):
        await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    assert "queued 0 reruns" in (await site.cli(rerun_in(printed))).out
    assert await counted(site) == {}


@pytest.mark.parametrize("was_running", [False, True])
@pytest.mark.parametrize("declared_by", ["task", "schedule"])
async def test_restored_work_that_turns_out_not_to_be_idempotent_waits_for_a_person(declared_by, was_running):
    site = await site_with(schedule(idempotent=True, required=False))
    run_id = await submit(site, "charge") if declared_by == "task" else site.due(1)
    declared = {"idempotent": False} if declared_by == "task" else {}
    if was_running:
        site.launch(run_id)
    lose_and_restore(site)
    await site.cli(rerun_in(await attest_all(site)))
    if declared_by == "schedule":
        await site.apply(schedule(idempotent=False, required=False))

    assert site.request_permit(run_id, **declared) == "denied"
    assert await counted(site) == {"undecided": 1}
    shown = (await site.cli(f"show {run_id}")).out
    assert "Its rerun was withdrawn: the work is not idempotent" in shown
    if declared_by == "task":
        assert re.search(r"idempotent +no:", (await site.cli("job show demo/charge")).out)
    assert run_id in (await site.cli("rerun --restored --dry-run")).out.partition("NEEDS A DECISION")[2]
    await site.cli("rerun --restored")
    assert runs_in(site, "Quiesced") == {run_id}

    await site.cli(f"rerun {run_id} --force")
    assert site.request_permit(run_id, **declared) == "granted"
    assert await counted(site) == {}


@pytest.mark.parametrize(
    ("idempotent", "words"),
    [
        (True, "{} --force"),
        (True, "--namespace demo --state Quiesced --succeeded"),
        (False, "--namespace demo --state Quiesced --force --may-have-run"),
    ],
)
async def test_a_rerun_that_does_not_rely_on_idempotence_is_permitted_under_false(idempotent, words):
    site = await site_with(schedule(idempotent=True))
    run_id = site.due(1)
    lose_and_restore(site)
    await attest_all(site)
    await site.apply(schedule(idempotent=idempotent))
    await site.cli(f"rerun {words.format(run_id)}")
    assert site.request_permit(run_id, idempotent=False) == "granted"


async def test_the_caution_says_that_a_later_false_stops_the_rerun():
    site = Site()
    run_id = await submit(site, "charge")
    lose_and_restore(site)
    printed = await attest_all(site)
    await site.cli("rerun --restored")
    assert site.request_permit(run_id, idempotent=False) == "denied"
    assert "on every worker, its reruns are withdrawn" in " ".join(printed.split())


@pytest.mark.parametrize("ended_by", ["late success", "cancel"])
async def test_a_run_whose_rerun_never_launches_needs_a_decision_again(ended_by):
    site = await site_with()
    run_id = site.launch(await submit(site, "mail"))
    lose_and_restore(site)
    await site.cli(rerun_in(await attest_all(site)))
    if ended_by == "cancel":
        await site.post("/v1/cancel", {"run_id": run_id})
    else:
        site.finish(run_id, succeeded=True)
    assert await counted(site) == {"undecided": 1}
    await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    assert await counted(site) == {}


async def test_the_rerun_starts_no_dependant_that_may_have_run_after_the_backup():
    site = await site_with(schedule("load", idempotent=True), schedule(after="load", idempotent=False))
    site.due(1, "load")
    lose_and_restore(site)
    await site.cli(rerun_in(await attest_all(site)))
    assert site.work() == [("load", 1)]


async def test_the_preview_names_absent_workers_and_a_no_attests_nothing():
    site = await site_with()
    run_id = site.launch(site.due(1))
    lose_and_restore(site)
    site.voter.management.owner.workers = list
    confirm = Mock(return_value=False)
    with patch("tests.support.required.Shell", partial(Shell, confirm=confirm)):
        result = await as_recovery(site, ATTEST)
    assert re.search(r"have not reconnected.*\bw1\b", confirm.call_args.args[0])
    assert (result.code, runs_in(site, "Unknown")) == (Exit.REFUSED, {run_id})


async def test_the_resolution_of_a_restored_range_says_how_much_it_covers():
    site = await site_with()
    lose_and_restore(site)
    site.skip(1, 3, "restored")
    listing = (await site.cli("runs --outstanding")).out
    assert ("covers all 3," in listing, listing.count("narrow")) == (True, 1)


async def test_the_advised_backfill_outlasts_the_other_steps_and_works_only_once():
    site = await site_with(schedule(idempotent=True, retry={"attempts": 1}))
    site.due(1)
    lose_and_restore(site)
    site.skip(2, 121, "restored")
    assert site.due(122) is None  # the restored run blocks it
    site.voter.management.owner.fleet = Mock(return_value=Fleet((), complete=True))
    printed = await attest_all(site)
    await site.cli(rerun_in(printed))
    site.work()
    await site.cli(f"resolve demo/payout --from {site.at(2)} --to {site.at(120)} --done --because paid")
    (backfill,) = re.findall(r"`(fencepost backfill [^`]*)`", printed)
    command = f"{backfill} demo/payout --from {site.at(121)} --to {site.at(122)}"
    await site.cli(command)
    missed, blocked = sorted(runs_in(site, "Pending"))
    site.fail(missed)
    site.fail(blocked)
    assert ((await site.cli(command)).code, runs_in(site, "Pending")) == (Exit.REFUSED, set())


async def printed_problems(site):
    lines = (await site.cli("status")).out.splitlines()
    return [line for line in lines if line.startswith("- ") and "Replacement disk" not in line]


async def test_status_prints_restored_runs_once_and_keeps_the_conditions_that_page():
    site = await site_with(schedule(), schedule("report", required=False))
    site.launch(site.due(1))
    site.due(1, "report")
    await submit(site, "mail")
    lose_and_restore(site)
    assert re.findall("`fencepost [^`]*`", (await site.cli("status")).out).count("`fencepost recover`") == 1
    unknown = " ".join(line for line in await printed_problems(site) if "unknown outcome" in line)
    assert set(re.findall(r"demo/(?:job:\S+ \()?(\w+)", unknown)) == {"payout", "report", "pay"}
    conditions = (await site.get("/v1/status"))["conditions"]
    assert {"unresolved//", "outstanding/demo/pay"} <= {each["key"] for each in conditions if not each["is_pending"]}

    await attest_all(site)
    problems = await printed_problems(site)
    assert len([each for each in problems if "by a restore" in each]) == 3, problems
    conditions += (await site.get("/v1/status"))["conditions"]
    assert not [each for each in conditions if "interrupted" in each["cause"]]


async def test_status_still_prints_work_that_was_lost_after_the_restore():
    site = await site_with(schedule(), schedule("report"))
    site.launch(site.due(1, "report"))
    await submit(site, "restored")
    lose_and_restore(site)
    lose(site, (await site.named("/v1/trigger"))["run_id"])
    lose(site, await submit(site, "later", idempotent=None, on_unknown="release"))
    problems = " ".join(await printed_problems(site))
    assert "2 runs with an unknown outcome on w1" in problems
    assert "This blocks later runs of demo/payout" in problems
    assert re.search(r"needs a decision: demo/\w+ \(2 jobs\)", problems)


@pytest.mark.parametrize(("value", "placeholder"), [("Rita", "NAME"), ("stopped", "TEXT"), ("OPS-7", "TEXT")])
async def test_an_attestation_with_a_placeholder_is_rejected(value, placeholder):
    site, run_ids = await restored_jobs(1)
    command = (await previewed(site)).replace(value, placeholder)
    with pytest.raises(InputError, match="placeholders remain"):
        await as_recovery(site, command)
    assert runs_in(site, "Unknown") == set(run_ids)


async def test_the_printed_attestation_is_rejected_with_its_placeholders():
    site, (run_id,) = await restored_jobs(1)
    (command,) = re.findall(r"(?m)^  (fencepost attest .*)", (await site.cli("unknown")).out)
    with pytest.raises(InputError, match="placeholders remain"):
        await as_recovery(site, command)
    assert runs_in(site, "Unknown") == {run_id}


async def test_a_success_that_is_reported_for_a_placeholder_needs_a_decision():
    site, (reported, _) = await restored_jobs(2)
    site.finish(reported, succeeded=True)
    await attest_all(site)
    assert await counted(site) == {"rerunnable": 1, "undecided": 1}


async def test_a_cancelled_rerun_is_not_selected_again():
    site, (run_id,) = await restored_jobs(1)
    await site.cli(rerun_in(await attest_all(site)))
    await site.post("/v1/cancel", {"run_id": run_id})
    await site.cli("rerun --restored")
    assert not runs_in(site, "Pending")


@pytest.mark.parametrize("source", ["attestation", "dry run"])
async def test_the_advised_rerun_of_a_payment_works_only_once(source):
    site = await site_with()
    first, second = [await submit(site, job_id, idempotent=False) for job_id in ("first", "second")]
    lose_and_restore(site)
    printed = await attest_all(site)
    if source == "dry run":
        printed = (await site.cli("rerun --restored --dry-run")).out
    (command,) = re.findall(r"`(fencepost rerun --force[^`]*)`", printed)
    await site.cli(f"{command} {first}")
    site.fail(first)  # it may have paid, and lost the reply
    for run_id in (first, second):
        await site.cli(f"{command} {run_id}")
    assert runs_in(site, "Pending") == {second}


async def test_a_cancellation_after_the_attestation_says_how_to_withdraw_the_run():
    site, (unwanted, other) = await restored_jobs(2)
    printed = await attest_all(site)
    refused = await site.cli(f"cancel {unwanted}")
    (resolve,) = re.findall(r"`(fencepost resolve [^`]*)`", refused.err)
    await site.cli(resolve.replace("TEXT", "cancelled"))
    await site.cli(rerun_in(printed))
    assert (refused.code, runs_in(site, "Pending")) == (Exit.REFUSED, {other})


async def test_the_billing_guide_reruns_no_cancelled_card_payment():
    site = await site_with()
    card = {"namespace": "billing", "call": {"task": "billing.pay-by-card"}}
    wanted, cancelled = [await submit(site, job_id, **card) for job_id in ("wanted", "cancelled")]
    lose_and_restore(site)
    await site.post("/v1/cancel", {"run_id": cancelled})
    await attest_all(site)
    await site.cli(guide_command("--namespace billing"))
    assert runs_in(site, "Pending") == {wanted}


async def test_the_rerun_is_offered_until_the_runs_are_pruned():
    site, _ = await restored_jobs(2)
    await attest_all(site)
    site.prune(2 * DAY_MS)
    command = (await site.get("/v1/restored"))["summary"]["command"]
    assert "would rerun 2 runs" in (await site.cli(f"{command} --dry-run")).out
    site.prune(400 * DAY_MS)
    assert await counted(site) == {}


async def test_another_restore_outdates_the_token_and_the_rerun():
    site, run_ids = await restored_jobs(1)
    command = await previewed(site)
    lose_and_restore(site, 3)
    assert "not from this restore" in (await as_recovery(site, command)).err
    assert (await post_batch(site, generation=2))["code"] == "outdated"
    assert runs_in(site, "Unknown") == set(run_ids)
    rerun = rerun_in(await attest_all(site))
    lose_and_restore(site, 4)
    assert ((await site.cli(rerun)).code, runs_in(site, "Pending")) == (Exit.REFUSED, set())


async def test_the_caution_has_the_age_of_the_oldest_backup_that_the_rerun_covers(monkeypatch):
    monkeypatch.setattr(slices, "SLICE_ROWS", 1)
    site, (first,) = await restored_jobs(1)
    site.clock.now_ms += 10 * HOUR_MS
    await submit(site, "second")
    lose_and_restore(site, 3)
    assert "is 16 h 0 m old" in await attest_all(site)
    await site.post("/v1/resolve", {"run_id": first, "outcome": "done"})
    assert "is 3 h 0 m old" in (await site.get("/v1/restored"))["summary"]["caution"]


async def test_a_token_leaves_an_attempt_that_changed_after_its_preview():
    site, (reported, other) = await restored_jobs(2)
    command = await previewed(site)
    site.finish(reported, succeeded=False)
    assert ((await as_recovery(site, command)).code, runs_in(site, "Quiesced")) == (Exit.REFUSED, {other})


async def test_a_token_never_covers_work_that_was_running_at_its_preview():
    site, (running, other) = await restored_jobs(2)
    with patch.object(Fleet, "running_run_ids", return_value={running}):
        command = await previewed(site)
        result = await as_recovery(site, command)
    assert (result.code, f"still running: {running}" in result.err) == (Exit.REFUSED, True)
    assert "out of date" in (await as_recovery(site, command)).err  # its worker has fallen silent
    assert runs_in(site, "Quiesced") == {other}


async def test_the_same_token_resumes_an_interrupted_attestation(monkeypatch):
    site, run_ids = await restored_jobs(5)
    command, change = await previewed(site), incident.Client.change

    def interrupt_second_batch(*args):
        if runs_in(site, "Quiesced"):
            raise KeyboardInterrupt
        return change(*args)

    monkeypatch.setattr(attest_restored, "MAX_BATCH", 2)
    monkeypatch.setattr(attest_restored, "PROGRESS_INTERVAL_MS", 0)
    with patch.object(incident.Client, "change", interrupt_second_batch), pytest.raises(Uncertain) as stopped:
        await as_recovery(site, command)
    resumed = await as_recovery(site, f"{ATTEST} {stopped.value.retry_flags()}")
    assert (resumed.code, runs_in(site, "Quiesced")) == (Exit.DONE, set(run_ids))
    assert "2 of 3 runs done" in resumed.err


async def test_a_batch_whose_reply_is_lost_is_sent_again():
    site, _ = await restored_jobs(2)
    change = incident.Client.change

    def lose_first_reply(*args):
        result = change(*args)
        if not result.value.results[0].again:
            raise Uncertain(site.key(), "the owner changed")
        return result

    with patch.object(incident.Client, "change", lose_first_reply):
        assert "attested 2 restored runs" in await attest_all(site)


async def test_an_attempt_that_was_lost_after_the_restore_is_not_covered():
    site, _ = await restored_jobs(1)
    later = lose(site, (await site.named("/v1/trigger"))["run_id"])
    await attest_all(site)
    (result,) = (await post_batch(site))["results"]
    assert (result["refusal"]["code"], runs_in(site, "Unknown")) == ("not_restored", {later})


async def test_a_batch_needs_the_recovery_role_of_its_namespace_and_waits_for_workers(monkeypatch):
    site, run_ids = await restored_jobs(1)
    assert "recovery credential" in (await site.cli(await previewed(site))).err
    tenant = Principal("tenant", "recovery", namespaces=frozenset({"other"}))
    monkeypatch.setitem(TOKENS, tenant, b"tenant")
    assert (await post_batch(site, principal=tenant))["results"][0]["refusal"]["code"] == "no_such_run"
    assert (await site.get("/v1/restored", principal=tenant))["summary"]["unattested"] == 0
    site.voter.management.owner.fleet = Mock(return_value=Fleet((), complete=False, polls_due_in_s=12.5))
    assert (await post_batch(site))["retry_after_s"] == 13
    assert runs_in(site, "Unknown") == set(run_ids)


@pytest.mark.parametrize("options", ["r1 1", "--host web-1", "--despite-evidence sure", "--as-of yesterday"])
async def test_other_selections_and_malformed_tokens_are_rejected(options):
    site, _ = await restored_jobs(1)
    with pytest.raises(InputError, match=r"takes no other selection|is not a token"):
        await as_recovery(site, f"{ATTEST} {options}")


async def test_no_restored_job_needs_no_action():
    site, (run_id,) = await restored_jobs(1)
    shown = (await site.cli(f"show {run_id}")).out
    assert ("may never have run" in shown, "needs no action" in shown) == (True, False)


async def test_unknown_lists_blocking_runs_first_and_counts_omitted_commands():
    site = await site_with(schedule(), schedule("poll", on_unknown="release", required=False))
    for minute in range(1, MAX_COMMANDS + 3):
        lose(site, site.due(minute, "poll"))
    blocking = lose(site, (await site.named("/v1/trigger"))["run_id"])
    listing = (await site.cli("unknown")).out
    assert blocking in listing.splitlines()[1]
    assert f"fencepost attest {blocking}" in listing
    assert "3 more commands omitted" in listing
