"""`idempotent` decides which attempts are retried, and `false` wins from wherever it comes."""

import inspect

import pytest

from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.apply.rerun import recheck
from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Accept, CannotTell, ConfirmStopped, Finish, Forfeit, Quiet
from tests.support.idempotent import EXCLUDED, TARGETS, Payouts, declared, payout, started

RETRIED, FAILED = ("Pending", "Failed"), ("Failed", "Failed")
STOPPED, RETRIED_STOP = ("Quiesced", "Quiesced"), ("Pending", "Quiesced")
UNKNOWN = ("Unknown", "Unknown")
SETTINGS = (False, None, True)


async def attested(site):
    site.lose()
    await site.attest()


ENDINGS = {
    # how the attempt ends: its states under false, without the setting, and under true
    "asks": (lambda site: site.fails(failure_kind="retry_requested"), RETRIED, RETRIED, RETRIED),
    "gives only a delay": (lambda site: site.fails(retry_in_ms=5), FAILED, RETRIED, RETRIED),
    "fails": (Payouts.fails, FAILED, RETRIED, RETRIED),
    "not in retry_on": (lambda site: site.fails(**EXCLUDED), FAILED, FAILED, FAILED),
    "PermanentError": (lambda site: site.fails(permanent=True), FAILED, FAILED, FAILED),
    "cut off": (Payouts.is_cut_off, STOPPED, STOPPED, RETRIED),
    "cut off, not in retry_on": (lambda site: site.is_cut_off(**EXCLUDED), STOPPED, STOPPED, RETRIED),
    "cut off, and permanent": (lambda site: site.is_cut_off(permanent=True), STOPPED, STOPPED, FAILED),
    "timeout on an old worker": (lambda site: site.fails("timeout"), FAILED, RETRIED, RETRIED),
    "interrupted": (Payouts.is_interrupted, STOPPED, STOPPED, RETRIED_STOP),
    "proved stopped": (lambda site: site.report(site.run_id, Quiet), STOPPED, STOPPED, RETRIED_STOP),
    "attested": (attested, STOPPED, STOPPED, RETRIED_STOP),
    "lost": (Payouts.lose, UNKNOWN, UNKNOWN, UNKNOWN),
    "out of sight": (lambda site: site.report(site.run_id, CannotTell), UNKNOWN, UNKNOWN, UNKNOWN),
    "refused": (lambda site: site.fails("refused"), RETRIED, RETRIED, RETRIED),
    "not started": (lambda site: site.fails("not_started"), RETRIED, RETRIED, RETRIED),
    "unused permit": (lambda site: site.report(site.run_id, Forfeit), RETRIED, RETRIED, RETRIED),
}


async def end(site, ending):
    if inspect.isawaitable(result := ENDINGS[ending][0](site)):
        await result


async def create(site, origin, idempotent, kind):
    """Create a run in one of the ways that there are, and return its ID."""
    settings = {"on_unknown": "prove"}
    if origin == "job":
        job = {"namespace": "demo", "id": "j", "required": True, "retry": {"attempts": 3}, **TARGETS[kind]}
        return (await site.post("/v1/jobs", job | settings | declared(idempotent)))["run_id"]
    if origin == "dependant":
        await site.define(payout(None, "command", name="load"), payout(idempotent, kind, after="load", **settings))
        site.succeed(site.due(1, "load"))
    else:
        await site.define(payout(idempotent, kind, **settings))
    if origin == "schedule":
        site.due(1)
    elif origin == "trigger":
        await site.named("/v1/trigger")
    elif origin == "backfill":
        site.skip(1, 1)
        await site.named("/v1/backfill", **{"from": site.at(1), "to": site.at(1), "include_skipped": True})
    site.events.clear()
    return site.db.execute("SELECT run_id FROM runs WHERE state = 'Pending'").fetchone()[0]


@pytest.mark.parametrize(
    ("origin", "kind"),
    [
        *(("schedule", kind) for kind in TARGETS),
        *((origin, "task") for origin in ("trigger", "backfill", "dependant", "job")),
    ],
)
@pytest.mark.parametrize("ending", ENDINGS)
async def test_the_table(ending, origin, kind):
    for idempotent, expected in zip(SETTINGS, ENDINGS[ending][1:], strict=True):
        site = Payouts()
        site.run_id = await create(site, origin, idempotent, kind)
        site.start()
        await end(site, ending)
        assert site.states == expected, idempotent
        if expected[0] == "Pending":
            assert site.events == (["unknown"] if ending == "attested" else [])
            site.start()
        else:
            assert site.events
            assert site.claim().reason == "run_not_pending"
            assert expected == UNKNOWN or "outstanding" in await site.show()


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        ({"reason": "exit", "exit_code": 75}, (RETRIED, RETRIED, RETRIED)),
        ({"reason": "exit", "exit_code": 1}, (FAILED, FAILED, FAILED)),
        ({"reason": "timeout", "exit_code": 75, "failure_kind": "cut_off"}, (RETRIED, FAILED, RETRIED)),
        ({"reason": "timeout", "exit_code": 1, "failure_kind": "cut_off"}, (STOPPED, STOPPED, RETRIED)),
        ({"reason": "exit", "exit_code": -9, "failure_kind": "cut_off"}, (STOPPED, STOPPED, RETRIED)),
        ({"reason": "exit", "exit_code": -11, "failure_kind": "cut_off"}, (STOPPED, STOPPED, RETRIED)),
        ({"reason": "exit", "exit_code": -9}, (FAILED, RETRIED, RETRIED)),
        ({"reason": "refused"}, (FAILED, FAILED, FAILED)),
    ],
)
@pytest.mark.parametrize("kind", ["command", "pod"])
async def test_only_a_listed_positive_exit_code_asks_for_a_retry(kind, report, expected):
    for idempotent, states in zip(SETTINGS, expected, strict=True):
        site = await started(idempotent, kind, retry={"attempts": 3, "on_exit_codes": [75, -9]})
        site.fails(**report)
        assert site.states == states, idempotent


async def test_work_that_is_cut_off_under_false_has_no_result_and_its_report_can_be_repeated():
    site = await started(False)
    site.is_cut_off()
    shown = await site.show()
    assert (shown["reason"], shown["reported_result"], shown["idempotent"]) == ("interrupted", None, False)
    assert (site.is_cut_off().kind, site.is_cut_off().again) == ("recorded", True)


async def test_work_that_was_cut_off_before_its_cancellation_is_interrupted_under_false():
    site = await started(False)
    await site.post("/v1/cancel", {"run_id": site.run_id})
    site.is_cut_off()
    assert site.states == STOPPED


@pytest.mark.parametrize("ending", [Payouts.exits, Payouts.is_interrupted, Payouts.is_cut_off])
async def test_stops_count_toward_the_attempts_and_the_backoff_and_only_the_last_one_pages(ending):
    site = await started(True)
    for delay_ms in (1_000, 2_000):
        ending(site)
        run = queries.run(site.db, site.run_id)
        assert (run.not_before_ms - site.clock.now_ms, run.holds_slot) == (delay_ms, True)
        assert queries.pool(site.db, "default").held == 0
        status = await site.get("/v1/status")
        assert (site.events, status["troubled"], await site.items()) == ([], [], [])
        site.start()
    ending(site)
    assert site.states[0] in {"Quiesced", "Failed"}
    assert (site.events, len(await site.items())) == (["failed"], 1)
    await site.post("/v1/rerun", {"run_id": site.run_id, "succeeded": True})
    site.start()
    ending(site)
    assert site.states[0] == "Pending"


async def test_a_failure_that_follows_a_retried_stop_pages_even_if_it_was_unknown_in_between():
    site = await started(True, retry={"attempts": 2})
    site.exits()
    site.start()
    site.lose()
    site.fails()
    assert (site.states, site.events) == (("Quiesced", "Quiesced", "Failed"), ["unknown", "failed"])


async def test_a_waiting_retry_outlasts_its_deadline_and_retention_and_obeys_holds_and_freezes():
    site = await started(True, retention_s=1)
    site.exits()
    assert site.due(2) is None  # it keeps the overlap slot
    site.prune(after_ms=86_400_000)
    await site.named("/v1/disable", hold=True)
    assert site.claim().reason == "schedule_held"
    await site.named("/v1/enable")
    await site.post("/v1/freeze", {})
    assert site.claim().reason == "frozen"
    await site.post("/v1/unfreeze", {})
    assert (await site.send("/v1/resolve", {"run_id": site.run_id, "outcome": "done"})).status == 409
    for _ in range(15):
        site.start()
        site.fails("not_started")
    assert site.states == ("Pending", "Quiesced", *["Failed"] * 10)


@pytest.mark.parametrize(
    ("idempotent", "kind", "on_unknown"),
    [(None, "task", "prove"), (False, "task", "prove"), (True, "task", "hold"), (True, "pod", "prove")],
)
async def test_the_exit_of_a_process_counts_for_no_other_work(idempotent, kind, on_unknown):
    site = await started(idempotent, kind, on_unknown=on_unknown)
    site.report_on(1, Accept, execution_id="e1", started_ms=site.clock.now_ms)
    site.exits()
    assert site.states == UNKNOWN


@pytest.mark.parametrize("fields", [{"ledger": "other"}, {"alive": True}])
async def test_an_exit_needs_the_attempts_ledger_and_no_sign_of_life(fields):
    site = await started(True)
    site.lose()
    site.report_on(1, CannotTell, process_exited=True, **fields)
    assert site.states == UNKNOWN


@pytest.mark.parametrize("was_unknown", [False, True])
async def test_an_exit_is_recorded_as_weaker_evidence_and_can_be_reported_again(was_unknown):
    site = await started(True)
    if was_unknown:
        site.lose()
    assert site.exits().kind == "recorded"
    assert site.exits().again
    assert site.states == RETRIED_STOP
    (attempt,) = (await site.show())["attempts"]
    assert attempt["reason"] == "process_exited"
    for text in (attempt["evidence"], attempt["reports"][-1]["text"]):
        assert "subprocesses and remote work" in text
        assert "may overlap a retry" in text


async def test_an_exit_never_confirms_a_cancellation():
    site = await started(True)
    await site.post("/v1/cancel", {"run_id": site.run_id})
    site.exits()
    assert site.states == STOPPED

    site = await started(True)
    await site.post("/v1/cancel", {"run_id": site.run_id})
    site.lose()
    assert "will_retry" not in await site.show()
    await site.attest()
    assert site.states == STOPPED

    site = await started(True)
    site.exits()
    await site.post("/v1/cancel", {"run_id": site.run_id})
    assert site.states == STOPPED


@pytest.mark.parametrize("ending", ["attested", "cut off, not in retry_on", "interrupted"])
async def test_a_released_run_is_not_revived(ending):
    site = await started(True, on_unknown="release")
    site.lose()
    await end(site, ending)
    assert site.states in {STOPPED, FAILED}


@pytest.mark.parametrize("was_waiting", [False, True])
async def test_a_restored_run_is_not_revived(was_waiting):
    site = await started(True)
    if was_waiting:
        site.exits()
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "all gone"))
    site.live.machine.clear_caches()
    site.report_on(1, CannotTell, process_exited=True)
    site.clock.now_ms += 120_000
    assert site.states[0] == "Unknown"
    assert "will_retry" not in await site.show()
    assert (await site.attest())["run_state"] == "Quiesced"


async def test_a_lost_attempt_that_reported_success_is_not_retried():
    site = await started(True)
    site.lose()
    site.report(site.run_id, ConfirmStopped, consumed=True, exit_code=0, ended_ms=1, result="succeeded")
    assert "will_retry" not in await site.show()
    assert (await site.attest())["run_state"] == "Quiesced"


@pytest.mark.parametrize("is_claimed", [False, True])
@pytest.mark.parametrize("is_rerun", [False, True])
@pytest.mark.parametrize("evidence", ["success", "alive", "listed", "failure", "gone"])
async def test_late_evidence_withdraws_the_retry_of_a_lost_attempt(evidence, is_rerun, is_claimed):
    site = await started(True)
    if is_rerun:  # its overrides are about the first attempt
        site.fails(permanent=True)
        await site.post("/v1/rerun", {"run_id": site.run_id, "succeeded": True, "despite_evidence": "checked"})
        site.start()
    await attested(site)
    n = site.attempts[-1].n
    site.events.clear()
    if is_claimed or evidence == "listed":
        site.claim()
    if evidence == "listed":
        assert site.admit(earlier="running").kind == "denied"
    elif evidence in {"success", "failure"}:
        site.report_on(n, Finish, succeeded=evidence == "success", ended_ms=1)
    else:
        site.report_on(n, CannotTell, alive=evidence == "alive")
    if evidence in {"failure", "gone"}:
        site.claim()
        assert site.states[0] == "Active"
        assert site.admit().kind == "granted"
        return
    site.report_on(n, CannotTell)  # once withdrawn, it stays so
    assert (site.states[0], site.events, len(await site.items())) == ("Quiesced", ["failed"], 1)
    assert site.claim().kind == "denied"


@pytest.mark.parametrize("is_claimed", [False, True])
@pytest.mark.parametrize(
    ("before", "ending", "result"),
    [
        (None, "fails", "Failed"),
        (True, "cut off", "Failed"),
        (True, "interrupted", "Quiesced"),
        (True, "proved stopped", "Quiesced"),
        (None, "asks", "Failed"),
        (True, "not started", None),
    ],
)
async def test_an_edit_to_false_withdraws_the_retries_that_it_does_not_allow(before, ending, result, is_claimed):
    site = await started(before)
    await end(site, ending)
    if is_claimed:
        site.claim()
    await site.define(payout(False, name="renamed", renamed_from="payout"))
    if result is None:
        if not is_claimed:
            site.claim()
        assert site.admit().kind == "granted"
        return
    assert (site.states[0], site.events, len(await site.items())) == (result, ["failed"], 1)
    assert not is_claimed or site.admit().reason == "fenced"
    assert (await site.show())["events"][0]["why"].startswith("the work is not idempotent")
    await site.post("/v1/rerun", {"run_id": site.run_id, "succeeded": True})
    site.start()


async def test_the_retries_that_one_edit_cannot_reach_are_withdrawn_at_their_permit(monkeypatch):
    monkeypatch.setattr(recheck, "MAX_WITHDRAWN", 2)
    site = Payouts()
    await site.define(payout(None, overlap="allow"))
    for minute in (1, 2, 3):
        site.run_id = site.fail(site.due(minute))
    await site.define(payout(False, overlap="allow"))
    assert (len(await site.items()), site.states) == (2, RETRIED)
    site.claim()
    assert site.admit().kind == "denied"
    assert len(await site.items()) == 3


@pytest.mark.parametrize("ending", ["cut off", "attested", "fails"])
async def test_an_edit_to_false_covers_the_attempt_that_is_running(ending):
    site = await started(True)
    await site.define(payout(False))
    await end(site, ending)
    assert site.states == ENDINGS[ending][1]
    assert "withdraw" not in [each["op"] for each in (await site.show())["events"]]


@pytest.mark.parametrize("ending", ["asks", "not started"])
async def test_false_allows_no_retry_once_any_attempt_may_have_had_an_effect(ending):
    site = await started(None)
    site.fails()
    site.start()
    await site.define(payout(False))
    await end(site, ending)
    assert site.states == ("Failed", "Failed", "Failed")
    assert ending != "asks" or (await site.show())["events"][0]["op"] == "finish"


async def test_an_edit_to_true_affects_only_later_runs_and_a_rerun_with_current():
    site = await started(False)
    await site.define(payout(True))
    for current, expected in ((False, "Quiesced"), (True, "Quiesced")):
        site.is_interrupted()
        assert site.states[0] == expected
        await site.post("/v1/rerun", {"run_id": site.run_id, "succeeded": True, "current": current})
        site.start()
    site.is_interrupted()
    assert site.states[0] == "Pending"


@pytest.mark.parametrize("before", [False, None])
async def test_a_stranded_run_does_not_follow_an_edit_to_true(before):
    site = Payouts()
    await site.define(payout(before))
    site.run_id = site.due(1)
    await site.define(payout(True, "command"))
    assert site.live.commit(FollowEdit(site.run_id, site.row().definition_revision)).kind == "done"
    site.start()
    site.is_interrupted()
    assert site.states == STOPPED


@pytest.mark.parametrize(("edited", "expected"), [(False, STOPPED), (None, STOPPED), (True, RETRIED_STOP)])
async def test_a_stranded_run_stays_idempotent_only_if_its_new_target_is(edited, expected):
    site = Payouts()
    await site.define(payout(True))
    site.run_id = site.due(1)
    await site.define(payout(edited, "command"))
    assert site.live.commit(FollowEdit(site.run_id, site.row().definition_revision)).kind == "done"
    site.start()
    site.is_interrupted()
    assert site.states == expected


@pytest.mark.parametrize("stored", [None, True])
@pytest.mark.parametrize("ending", ["cut off", "attested", "fails"])
async def test_the_permit_records_the_workers_own_false(stored, ending):
    site = Payouts()
    await site.define(payout(stored))
    site.run_id = site.due(1)
    site.start(idempotent=False)
    await end(site, ending)
    assert site.states == ENDINGS[ending][1]


async def test_a_workers_own_true_changes_nothing():
    site = Payouts()
    await site.define(payout(None, on_unknown="prove"))
    site.run_id = site.due(1)
    site.start(idempotent=True)
    site.exits()
    assert site.states == UNKNOWN


async def test_the_deployment_that_declares_false_does_not_repeat_the_attempt_that_it_cut_off():
    site = await started(True)
    site.is_cut_off()
    site.claim()
    assert site.admit(idempotent=False).kind == "denied"
    assert (site.states, site.events) == (("Failed", "Failed", "NotLaunched"), ["failed"])


async def test_a_webhook_keeps_its_rules_when_its_schedule_gets_a_target_under_false():
    site = Payouts()
    await site.define(payout(None, call=None, webhook={"endpoint": "bank"}))
    site.run_id = site.due(1)
    site.start()
    await site.define(payout(False))
    site.fails("http", http_status=500)
    assert site.states == RETRIED


@pytest.mark.parametrize("stored", SETTINGS)
@pytest.mark.parametrize("edited", SETTINGS)
async def test_the_short_path_writes_the_same_rows(stored, edited):
    written = []
    for has_short_path in (True, False):
        site = Payouts()
        if not has_short_path:
            site.live.machine._short_handlers = {}
        await site.define(payout(stored))
        site.run_id = site.due(1)
        site.start()
        await site.define(payout(edited))
        site.report(site.run_id, Accept, execution_id="x", started_ms=1)
        site.finish(site.run_id, succeeded=True)
        run = queries.run(site.db, site.run_id)
        written.append((run.state, run.idempotent, [each.idempotent for each in site.attempts]))
    assert written[0] == written[1]
