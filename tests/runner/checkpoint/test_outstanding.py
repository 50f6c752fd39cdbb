"""Required work stays outstanding until its own success or resolution, and its printed commands close it."""

import re
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec import convert
from msgspec.structs import replace

from bench.scenarios import outstanding as benchmark
from fencepost.cli import change_text
from fencepost.cluster.http.auth import Principal
from fencepost.models.recovery import Attested
from fencepost.runner.checkpoint.apply import expired
from fencepost.runner.checkpoint.apply.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, LoseOp
from fencepost.runner.checkpoint.ops.job_ops import StartJobs
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, Operation, RewindClock
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.outstanding import Effect, Outcome, decide
from fencepost.runner.checkpoint.tables import attestable, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.api.measurements import unresolved_forms
from fencepost.runner.management.api.resources.recovery import list_attestable
from fencepost.worker.protocol import ConfirmStopped
from tests.support.management import decoded
from tests.support.required import DAY_MS, MINUTE_MS, Site, schedule

MANUAL = Path(__file__).parents[3] / "docs/reference/required-work.md"
READ_ONLY = Commit.read_only
JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "required": True, "retention_s": 3_600}


async def site_with(*schedules, **more):
    site = Site()
    await site.apply(*(schedules or [schedule()]), **more)
    return site


def attest(site, run_id):
    revision = queries.attempts(site.db, run_id)[0].revision
    statement = {"attester": "Rita", "statement": "gone", "evidence": "seen", "row_revision": revision}
    return site.live.commit(AttestOp(operation=Operation("rita", "k", "d"), run_id=run_id, attempt=1, **statement))


async def operation_for(site, path, body):
    """Return the operation that a request proposes, without committing it."""
    with patch.object(site.live, "submit", return_value=OpResult("refused", "clock_not_behind")) as submit:
        await site.send(path, body)
    return submit.call_args.args[0]


def rewind(site, to_ms):
    steps = (RewindClock(Operation("rita", f"step {n}", "d"), to_ms) for n in range(10))
    assert any(site.live.commit(each).detail["finished"] for each in steps)
    site.clock.now_ms = to_ms


def outcomes_in(state, circumstance):
    """Return the outcomes that a row of the manual's table describes."""
    if state == "Any but Succeeded":
        ended = (RunState.FAILED, RunState.QUIESCED, RunState.CANCELLED, RunState.SKIPPED)
        return [Outcome(each, is_earlier_result=True, is_superseded=True) for each in ended]
    if "paused" in circumstance:
        return [Outcome(RunState.SKIPPED, each, is_paused=True) for each in ("disabled", "restored", "redefined")]
    if state == "Skipped":
        return [Outcome(RunState.SKIPPED, reason) for reason in re.findall(r"`(\w+)`", circumstance)]
    facts = {"is_released": "Released" in circumstance, "is_superseded": "cancel_previous" in circumstance}
    return [Outcome(RunState(state), **facts)]


def test_the_manual_gives_the_answer_for_every_state_and_skip_reason():
    table = MANUAL.read_text().partition("| State | Circumstance | Result |\n|---|---|---|\n")[2].partition("\n\n")[0]
    covered = []
    for line in table.splitlines():
        state, circumstance, result = (cell.strip() for cell in line.strip("|").split("|"))
        outcomes = outcomes_in(state, circumstance)
        assert {decide(each) for each in outcomes} == {Effect(result.lower())}, line
        covered += outcomes
    assert {each.state for each in covered} == {*RunState}
    planned = {"missed_window", "restored", "frozen", "dst_gap", "excluded", "shadow"}
    assert {each.reason for each in covered} >= planned | {"overlap", "queue_full", "superseded", "not_succeeded"}


async def test_a_failure_outlasts_other_successes_and_ends_with_its_own():
    site = await site_with()
    failed = site.fail(site.due(1))
    site.succeed(site.due(2))
    (item,) = await site.items()
    assert (item["run_id"], item["may_have_run"]) == (failed, False)
    await site.follow(item["run_command"])
    (item,) = await site.items()
    assert (item["state"], item["run_command"], item["resolve_command"]) == ("Pending", None, None)
    assert site.work() == [("payout", 1)]
    assert await site.items() == []


async def test_work_without_the_setting_has_no_marks_and_adding_it_revives_nothing():
    site = await site_with(schedule(required=False))
    failed = site.fail(site.due(1))
    site.skip(2, 3)
    for table in ("runs", "skips"):
        assert site.db.execute(f"SELECT outstanding_revision, retained_from_ms FROM {table}").fetchall() == [
            (None,) * 2
        ]
    await site.apply(schedule())
    site.skip(4, 5)
    await site.post("/v1/rerun", {"run_id": failed})
    await site.post("/v1/cancel", {"run_id": failed})
    assert await site.summary() == [("payout", 4, 2, "missed_window")]


async def test_it_survives_a_cancelled_rerun_and_every_change_of_its_schedule():
    site = await site_with()
    failed = site.fail(site.due(1))
    site.skip(2, 2)
    await site.post("/v1/rerun", {"run_id": failed})
    await site.post("/v1/cancel", {"run_id": failed})
    await site.named("/v1/disable")
    await site.apply(schedule("pay", renamed_from="payout", required=False))
    await site.named("/v1/delete", "pay")
    site.prune(400 * DAY_MS)
    assert await site.summary() == [("pay", 1, 1, "exit"), ("pay", 2, 1, "missed_window")]
    for item in await site.items():
        assert item["run_command"] is None
        await site.follow(item["resolve_command"])
    assert await site.items() == []


async def test_only_a_persons_cancellation_excuses_a_run():
    site = await site_with(schedule(overlap="cancel_previous"))
    await site.post("/v1/cancel", {"run_id": site.due(1)})
    running = site.launch(site.due(2))
    site.due(3)
    site.due(4)
    site.report(running, ConfirmStopped, consumed=True, ended_ms=site.clock.now_ms)
    assert await site.summary() == [("payout", 2, 1, "Cancelled"), ("payout", 3, 1, "superseded")]
    assert [each["may_have_run"] for each in await site.items()] == [True, False]


async def test_deliberate_skips_are_excused_and_a_growing_range_is_counted():
    site = await site_with()
    site.skip(1, 2, "excluded")
    site.launch(site.due(3))
    assert [site.due(4), site.due(5), site.due(6)] == [None] * 3
    assert await site.summary() == [("payout", 4, 3, "overlap")]


async def test_a_backfilled_skip_stays_outstanding_until_it_succeeds():
    site = await site_with()
    site.skip(1, 5)
    span = {"from": site.at(3), "to": site.at(3), "include_skipped": True}
    (run_id,) = (await site.named("/v1/backfill", **span))["runs"]
    await site.post("/v1/cancel", {"run_id": run_id})
    expected = [("payout", 1, 2, "missed_window"), ("payout", 3, 1, "Cancelled"), ("payout", 4, 2, "missed_window")]
    assert await site.summary() == expected
    for item in await site.items():
        await site.follow(item["run_command"])
    assert site.work() == [("payout", n) for n in range(1, 6)]
    assert await site.items() == []


async def test_a_range_that_is_too_long_for_one_backfill_gets_a_shorter_command():
    site = await site_with()
    site.skip(1, 1_500)
    assert len((await site.follow((await site.items())[0]["run_command"]))["runs"]) == 100


async def test_a_resolution_closes_only_its_own_occurrences_and_can_be_undone():
    site = await site_with()
    failed = site.fail(site.due(1))
    site.skip(2, 4)
    middle = {"from": site.at(3), "to": site.at(3)}
    await site.named("/v1/resolve/range", outcome="not_needed", **middle)
    await site.post("/v1/resolve", {"run_id": failed, "outcome": "done"})
    assert await site.summary() == [("payout", 2, 1, "missed_window"), ("payout", 4, 1, "missed_window")]
    await site.named("/v1/resolve/range", outcome="undo", **middle)
    await site.post("/v1/resolve", {"run_id": failed, "outcome": "undo"})
    site.prune(400 * DAY_MS)
    assert [minute for _, minute, *_ in await site.summary()] == [1, 2, 3, 4]


async def test_a_released_run_needs_an_attestation_first():
    site = await site_with(schedule(on_unknown="release"))
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    site.prune(400 * DAY_MS)
    (item,) = await site.items()
    assert (item["may_have_run"], item["run_command"], item["resolve_command"]) == (True, None, None)
    attest(site, run_id)
    (item,) = await site.items()
    assert (item["state"], item["may_have_run"]) == ("Quiesced", True)
    await site.follow(item["resolve_command"])
    assert await site.items() == []


async def test_a_late_success_clears_a_released_run():
    site = await site_with(schedule(on_unknown="release"))
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    assert len(await site.items()) == 1
    site.finish(run_id, succeeded=True)
    assert await site.items() == []


async def test_after_a_restore_it_may_have_run_and_no_command_runs_it():
    site = await site_with()
    site.fail(site.due(1))
    site.skip(2, 2)
    site.clock.now_ms = site.at_ms(4)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    site.skip(3, 4, "restored")
    items = await site.items()
    assert [(each["may_have_run"], each["run_command"]) for each in items] == [(True, None)] * 3
    for item in items:
        assert "may have run" in item["note"]
        await site.follow(item["resolve_command"])
    assert await site.items() == []


@pytest.mark.parametrize("is_restored", [False, True])
async def test_an_attestation_offers_only_a_rerun_that_is_accepted(is_restored):
    site = await site_with()
    run_id = site.launch(site.due(1))
    if is_restored:
        restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
        site.live.machine.clear_caches()
    else:
        site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    attested = convert(
        attest(site, run_id).detail | {"attesting_does_not": [], "revision": 1, "again": False}, Attested
    )
    advice = list(change_text._follow_up_commands(attested))[-1]
    is_accepted = (await site.send("/v1/rerun", {"run_id": run_id})).status == 200
    assert is_accepted == ("fencepost rerun" in advice) == (not is_restored)
    assert ("may have run" in advice, "--" in advice) == (is_restored, False)


async def test_a_restore_leaves_a_waiting_job_outstanding_and_excuses_a_paused_schedule():
    site = await site_with(schedule(max_runs=10))
    await site.named("/v1/disable")
    await site.post("/v1/jobs", JOB)
    site.clock.now_ms = site.at_ms(2)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    site.skip(1, 2, "restored")
    (item,) = await site.items()
    assert (item["job_id"], item["state"], item["may_have_run"]) == ("j", "Unknown", True)


async def test_a_restricted_credential_sees_its_runs_that_a_restore_found_waiting():
    site = await site_with()
    held = site.due(1)
    released = (await site.post("/v1/jobs", JOB))["run_id"]
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    for namespace, listed, reported in (("demo", {held, released}, [held]), ("other", set(), [])):
        on_call = Principal("on-call", "recovery", frozenset({namespace}))
        page = list_attestable(site.db, on_call, None, None, attestable.FIRST_CURSOR, 10)
        assert {each.run_id for each in page.rows} == listed
        assert [each.run_id for each in unresolved_forms(site.db, on_call)] == reported
    assert "needs no action" not in (await site.get(f"/v1/runs/{released}"))["unknown_because"]


async def test_pruning_a_schedule_warns_that_its_outstanding_work_cannot_run():
    site = Site()
    schedules = [schedule("kept"), schedule(), schedule("healthy")]
    origin = {"set": "shop", "source": "file"}
    await site.post("/v1/apply", {"schedules": schedules}, **origin)
    site.fail(site.due(1))
    site.skip(2, 3)
    (warning,) = (await site.post("/v1/apply", {"schedules": schedules[:1]}, prune="true", **origin))["warnings"]
    assert warning.startswith("demo/payout: its outstanding work (3 in all) cannot run once it is deleted")


async def test_a_withdrawn_rerun_stays_outstanding_and_is_not_offered_again():
    site = await site_with()
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    attest(site, run_id)
    await site.follow((await site.items())[0]["run_command"])
    site.finish(run_id, succeeded=True)
    (item,) = await site.items()
    assert (item["state"], item["may_have_run"], item["run_command"]) == ("Quiesced", True, None)


async def test_earlier_history_is_outstanding_only_if_its_rerun_fails():
    site = await site_with(schedule(required=False))
    failed = site.fail(site.due(1))
    await site.apply(schedule())
    site.clock.now_ms += 1
    await site.post("/v1/rerun", {"run_id": failed})
    await site.post("/v1/cancel", {"run_id": failed})
    assert await site.items() == []
    await site.post("/v1/rerun", {"run_id": failed})
    site.fail(failed)
    assert len(await site.items()) == 1


async def test_a_rewind_reopens_a_job_that_only_the_wrong_time_expired():
    site = Site()
    await site.post("/v1/jobs", JOB | {"at": site.at(10), "deadline_s": 60})
    site.clock.now_ms = site.at_ms(1_000)
    site.live.commit(StartJobs((site.row("job:j").schedule_id,)))
    site.live.commit(CloseOp(*site.run_ids()))
    assert len(await site.items()) == 1
    rewind(site, site.at_ms(1))
    assert await site.items() == []


async def test_a_rewind_takes_back_what_only_the_wrong_time_skipped():
    site = await site_with(schedule("load"), schedule(after="load"))
    site.skip(1, 100, name="load")
    assert len(await site.items()) == 2
    rewind(site, site.at_ms(0) + 1)
    assert await site.items() == []
    site.due(1, "load")
    assert site.work() == [("load", 1), ("payout", 1)]


@pytest.mark.parametrize("stop", ["disable", "delete"])
async def test_a_rewind_keeps_what_a_stopped_schedule_really_missed(stop):
    site = await site_with(schedule("load"), schedule(after="load"))
    site.skip(1, 100, name="load")
    await site.named("/v1/disable", "load")
    for name in ("payout", "load") if stop == "delete" else ():
        await site.named("/v1/delete", name)
    site.clock.now_ms = site.at_ms(3) + 1
    change = await operation_for(site, "/v1/clock/rewind", {})
    assert site.live.commit(replace(change, to_ms=site.clock.now_ms)).detail["finished"]
    assert sorted(await site.summary()) == [("load", 1, 3, "missed_window"), ("payout", 1, 3, "not_succeeded")]


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("is_upstream_required", [False, True])
async def test_a_rewind_keeps_the_period_that_a_retimed_schedule_missed(is_upstream_required, is_paused):
    site = await site_with(schedule("load", required=is_upstream_required), schedule(after="load"))
    site.skip(1, 100, name="load")
    await site.apply(schedule("load", cron="*/2 * * * *", required=is_upstream_required))
    if is_paused:
        await site.named("/v1/disable", "load")
    rewind(site, site.at_ms(5) + 30_000)
    items = await site.items()
    for name in ("payout", "load") if is_upstream_required else ("payout",):
        first, rest = (each for each in items if each["schedule"] == name)
        assert (first["at"], first["count"]) == (site.at(1), 1)
        assert (rest["reason"], rest["count"], rest["run_command"]) == ("unknown_times", 4, None)
        assert rest["at"] < site.at(2) < site.at(5) < rest["until"] < site.at(6)
        assert "estimate" in rest["note"]
        # Its bounds are no occurrences, so nothing may run them.
        span = {"from": rest["at"], "to": rest["until"], "include_skipped": True, "force": True}
        assert not decoded(await site.send("/v1/backfill", {"namespace": "demo", "name": name, **span})).get("runs")
    for item in items:
        await site.follow(item["resolve_command"])
    assert (await site.items(), site.work()) == ([], [])


async def test_an_edit_of_after_in_a_freeze_warns_of_the_occurrences_that_it_leaves_out():
    site = await site_with(schedule("load"), schedule("other"), schedule(after="load", required=False))
    moved = {"schedules": [schedule(after="other", required=False)]}
    await site.post("/v1/freeze", {})
    await site.post("/v1/apply", moved, strict="true", dry_run="true")
    site.clock.now_ms = site.at_ms(2)
    assert "fencepost unfreeze" in decoded(await site.send("/v1/apply", moved, strict="true"))["detail"]
    (warning,) = (await site.post("/v1/apply", moved))["warnings"]
    assert warning.startswith(f"demo/payout: it leaves out the occurrences of demo/load from {site.at(1)} on")


@pytest.mark.slow
@pytest.mark.parametrize("required", [False, True])
async def test_no_waiting_occurrence_beyond_the_limit_of_an_apply_is_dropped_silently(required):
    def dependants(upstream):
        return [schedule(f"d{n:02}", after=upstream, required=required) for n in range(25)]

    site = await site_with(schedule("load", overlap="allow", max_concurrent=50), schedule("other"), *dependants("load"))
    assert all(site.due(minute, "load") for minute in range(1, 51))
    reply = await site.send("/v1/apply", {"schedules": dependants("other")})
    if required:
        assert (reply.status, decoded(reply)["detail"][:8]) == (409, "demo/d24")
        await site.apply(*dependants("other")[:24])
        await site.apply(*dependants("other"))
    else:
        assert [each[:8] for each in decoded(reply)["warnings"] if "have no record" in each] == ["demo/d24"]
    assert site.db.execute("SELECT COUNT(*) FROM skips").fetchone() == (1_250 if required else 1_200,)


async def test_a_revival_names_the_missed_occurrences_beyond_the_limit_of_an_apply():
    site, origin = Site(), {"set": "shop", "source": "file"}
    schedules = [schedule("load"), schedule(after="load")]
    await site.post("/v1/apply", {"schedules": schedules}, **origin)
    await site.post("/v1/apply", {"schedules": schedules[:1]}, prune="true", **origin)
    for minute in range(1, 5):
        site.succeed(site.due(minute, "load"))
    with patch.object(Commit, "read_only", lambda *args: with_budget(READ_ONLY(*args), 2)):
        unrecorded, missed = (await site.post("/v1/apply", {"schedules": schedules}, **origin))["warnings"]
    assert f"have no record, such as {site.at(4)}" in unrecorded
    assert f"from {site.at(1)} to {site.at(4)}" in missed


def with_budget(commit, budget):
    commit.displace_budget = budget
    return commit


async def test_a_freeze_refuses_to_move_required_work_away_from_unplanned_occurrences():
    moved = {"schedules": [schedule("check", after="load"), schedule(after="check")]}
    site = await site_with(schedule("load"), schedule(after="load"))
    await site.post("/v1/freeze", {})
    assert (await site.send("/v1/apply", moved, dry_run="true")).status == 200
    site.clock.now_ms = site.at_ms(1)
    reply = await site.send("/v1/apply", moved)
    assert (reply.status, "fencepost unfreeze" in decoded(reply)["detail"]) == (409, True)
    await site.post("/v1/unfreeze", {})
    assert (await operation_for(site, "/v1/apply", moved)).affected == (("demo", "load"),)


async def test_a_skipped_trigger_and_an_expired_job_are_outstanding():
    site = await site_with()
    site.launch(site.due(1))
    await site.named("/v1/trigger")
    run_id = (await site.post("/v1/jobs", JOB | {"deadline_s": 60}))["run_id"]
    site.clock.now_ms += 2 * MINUTE_MS
    site.live.commit(CloseOp(run_id))
    assert {(name, why) for name, _, _, why in await site.summary()} == {("payout", "overlap"), ("j", "missed_window")}


async def test_a_missed_webhook_is_delivered_by_its_command():
    endpoint = {"namespace": "demo", "name": "bank", "url": "https://bank.example/", "sign_with": ["bank"]}
    site = await site_with(schedule(webhook={"endpoint": "bank"}, retry={"attempts": 1}), endpoints=[endpoint])
    site.report(site.launch(site.due(1)), succeeded=False, reason="http", http_status=500, ended_ms=site.clock.now_ms)
    site.skip(2, 3)
    site.prune(400 * DAY_MS)
    for item in await site.items():
        await site.follow(item["run_command"])
    assert site.work() == [("payout", 1), ("payout", 2), ("payout", 3)]
    assert await site.items() == []


async def test_a_retiming_records_the_day_that_it_leaves_out():
    site = await site_with(schedule(cron="0 18 * * *"))
    site.succeed(site.due(18 * 60))
    site.clock.now_ms = site.at_ms(36 * 60)
    await site.apply(schedule(cron="0 6 * * *"))
    assert await site.summary() == [("payout", 30 * 60, 1, "retimed")]
    await site.named("/v1/backfill", **{"from": site.at(30 * 60), "to": site.at(30 * 60)})
    assert site.work() == [("payout", 30 * 60)]
    assert await site.items() == []


async def test_a_retiming_records_every_time_that_it_leaves_out_for_a_required_dependant():
    site = await site_with(schedule("load", cron="0 18,20 * * *", required=False), schedule(after="load"))
    for hour in (18, 20):
        site.due(hour * 60, "load")
        site.work()
    site.clock.now_ms = site.at_ms(36 * 60)
    await site.apply(schedule("load", cron="0 6,8 * * *", required=False))
    assert await site.summary() == [("payout", hour * 60, 1, "not_succeeded") for hour in (30, 32)]
    for item in await site.items():
        await site.follow(item["run_command"])
    assert sorted(site.work()) == [(name, hour * 60) for name in ("load", "payout") for hour in (30, 32)]


async def test_a_left_out_day_may_have_run_once_the_retiming_is_rolled_back():
    site = await site_with(schedule(cron="0 18 * * *"))
    site.succeed(site.due(18 * 60))
    site.clock.now_ms = site.at_ms(36 * 60)
    await site.apply(schedule(cron="0 6 * * *"))
    await site.post("/v1/apply", {"schedules": [schedule(cron="0 18 * * *")]}, force="true")
    assert [(each["may_have_run"], each["run_command"]) for each in await site.items()] == [(True, None)]


# Dependants


def chain(**load):
    return (
        schedule("load", **{"required": False} | load),
        schedule("check", after="load", required=False),
        schedule(after="check"),
    )


async def test_a_failure_is_recorded_down_the_whole_chain():
    site = await site_with(*chain())
    failed = site.fail(site.due(1, "load"))
    (item,) = await site.items()
    assert (item["schedule"], item["reason"], item["run_command"]) == (
        "payout",
        "not_succeeded",
        f"fencepost rerun {failed}",
    )
    await site.follow(item["run_command"])
    site.succeed(failed)
    assert len(await site.items()) == 1
    assert site.work() == [("check", 1), ("payout", 1)]
    assert await site.items() == []


@pytest.mark.parametrize("by_restore", [False, True])
async def test_a_released_upstream_leaves_its_required_dependant_outstanding(by_restore):
    site = await site_with(*chain(on_unknown="release"))
    run_id = site.launch(site.due(1, "load"))
    if by_restore:
        restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
        site.live.machine.clear_caches()
    else:
        site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    assert await site.summary() == [("payout", 1, 1, "not_succeeded")]
    if not by_restore:
        site.finish(run_id, succeeded=True)
        assert site.work() == [("check", 1), ("payout", 1)]
        assert await site.items() == []


async def test_a_skipped_range_is_copied_and_follows_a_partial_backfill():
    site = await site_with(*chain())
    site.skip(1, 2, "excluded", "load")
    site.skip(3, 7, name="load")
    site.skip(8, 8, name="load")
    assert await site.summary() == [("payout", 3, 5, "not_succeeded"), ("payout", 8, 1, "not_succeeded")]
    await site.named("/v1/backfill", "load", **{"from": site.at(5), "to": site.at(5), "include_skipped": True})
    assert site.work() == [("load", 5), ("check", 5), ("payout", 5)]
    assert [(minute, count) for _, minute, count, _ in await site.summary()] == [(3, 2), (6, 2), (8, 1)]
    first, second, third = await site.items()
    await site.follow(first["run_command"])
    await site.follow(second["resolve_command"])
    await site.follow(third["run_command"])
    assert [minute for name, minute in site.work() if name == "payout"] == [3, 4, 8]
    assert await site.items() == []


async def test_a_paused_dependant_is_excused_only_for_what_the_pause_stops():
    site = await site_with(schedule("load", required=False), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    await site.named("/v1/disable")
    site.skip(2, 2, name="load")
    site.succeed(site.due(3, "load"))
    await site.post("/v1/rerun", {"run_id": failed})
    site.work()
    await site.named("/v1/enable")
    assert await site.summary() == [("payout", 1, 1, "not_succeeded")]
    await site.follow((await site.items())[0]["run_command"])
    assert site.work() == [("payout", 1)]


@pytest.mark.parametrize("change", ["pause", "other upstream", "other upstream and back"])
async def test_an_upstream_rerun_is_offered_for_a_dependant_only_if_it_starts_it(change):
    site = await site_with(schedule("load", required=False), schedule("other"), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    if change == "pause":
        await site.named("/v1/disable")
    else:
        await site.apply(schedule(after="other"))
    if change == "other upstream and back":
        await site.apply(schedule(after="load"))
    (item,) = await site.items()
    assert (item["run_command"], "It then needs a backfill" in item["note"]) == (None, True)
    await site.post("/v1/rerun", {"run_id": failed})
    assert site.work() == [("load", 1)]
    await site.named("/v1/enable")
    await site.follow((await site.items())[0]["run_command"])
    assert site.work() == [("payout", 1)]


async def test_the_condition_of_a_dependant_blames_no_upstream_that_is_done():
    site = await site_with(schedule("load"), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    assert "its upstream has no recorded success" in str((await site.get("/v1/status"))["conditions"])
    await site.post("/v1/resolve", {"run_id": failed, "outcome": "done"})
    conditions = str((await site.get("/v1/status"))["conditions"])
    assert ("demo/payout (1 occurrence)" in conditions, "its upstream" in conditions) == (True, False)


async def test_a_chain_without_required_work_gets_no_copies():
    site = await site_with(schedule("load", required=False), schedule(after="load", required=False))
    site.skip(1, 2, name="load")
    assert site.db.execute("SELECT schedule FROM skips").fetchall() == [("load",)]


@pytest.mark.parametrize("has_run", [False, True])
async def test_a_dependant_cannot_be_resolved_while_its_upstream_runs_again(has_run):
    site = await site_with(*chain())
    if has_run:
        site.fail(site.due(1, "load"))
    else:
        site.skip(1, 1, name="load")
    (item,) = await site.items()
    await site.follow(item["run_command"])
    assert (await site.items())[0]["resolve_command"] is None
    span = {"namespace": "demo", "name": "payout", "from": site.at(1), "to": site.at(1), "outcome": "done"}
    assert decoded(await site.send("/v1/resolve/range", span))["code"] == "awaits_upstream"
    site.fail(*site.run_ids())
    await site.follow((await site.items())[0]["resolve_command"])
    assert await site.items() == []


# Retention


@pytest.mark.parametrize("closes_with", ["run_command", "resolve_command"])
async def test_upstream_records_are_kept_while_required_work_waits_for_them(closes_with):
    site = await site_with(*chain(keep=1))
    failed = site.fail(site.due(1, "load"))
    site.skip(2, 3, name="load")
    for minute in (4, 5):
        newest = site.due(minute, "load")
        site.work()
    site.prune(1_000)
    assert {each for each in site.run_ids() if queries.run(site.db, each).schedule == "load"} == {failed, newest}
    site.prune(400 * DAY_MS)
    assert site.run_ids() == {failed}
    for item in await site.items():
        await site.follow(item[closes_with])
    paid = [minute for name, minute in site.work() if name == "payout"]
    assert (sorted(paid), await site.items()) == ([1, 2, 3] if closes_with == "run_command" else [], [])
    site.prune(400 * DAY_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (set(), (0,))


async def test_retention_counts_from_the_resolution():
    site = await site_with(schedule(retention_s=3_600))
    failed = site.fail(site.due(1))
    site.skip(2, 2)
    site.succeed(site.due(3))
    site.prune(DAY_MS)
    assert site.run_ids() == {failed}
    for item in await site.items():
        await site.follow(item["resolve_command"])
    site.prune(59 * MINUTE_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == ({failed}, (1,))
    site.prune(2 * MINUTE_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (set(), (0,))


async def test_keep_ignores_outstanding_runs_and_counts_from_the_success():
    site = await site_with(schedule(keep=2))
    failed = site.fail(site.due(1))
    later = [site.succeed(site.due(n)) for n in (2, 3, 4)]
    site.prune(1_000)
    assert site.run_ids() == {failed, *later[1:]}
    await site.post("/v1/rerun", {"run_id": failed})
    site.work()
    site.prune(1_000)
    assert site.run_ids() == {failed, later[2]}


async def test_kept_work_does_not_stall_the_pruning_of_later_work(monkeypatch):
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 3)
    site = await site_with()
    failed = {site.fail(site.due(n)) for n in range(1, 6)}
    await site.apply(schedule(required=False))
    site.fail(site.due(6))
    site.succeed(site.due(7))
    site.skip(8, 8)
    site.succeed((await site.named("/v1/trigger"))["run_id"])
    site.prune(400 * DAY_MS)
    assert (site.run_ids(), site.db.execute("SELECT COUNT(*) FROM skips").fetchone()) == (failed, (0,))


async def test_old_outstanding_work_and_its_dependants_run_without_an_override():
    site = await site_with(schedule("load"), *chain()[1:2], schedule(after="check", required=False))
    site.fail(site.due(1, "load"))
    site.skip(2, 3, name="load")
    site.prune(400 * DAY_MS)
    for item in await site.items():
        await site.follow(item["run_command"])
    assert sorted(site.work()) == [(name, n) for name in ("check", "load", "payout") for n in (1, 2, 3)]


async def test_a_resolution_releases_the_skips_of_dependants():
    site = await site_with(schedule("load"), *chain()[1:2], schedule(after="check", required=False))
    site.fail(site.due(1, "load"))
    await site.follow((await site.items())[0]["resolve_command"])
    site.prune(400 * DAY_MS)
    assert site.db.execute("SELECT COUNT(*) FROM skips").fetchone() == (0,)


async def test_a_range_that_spans_a_pruned_run_no_longer_proves_that_it_never_launched():
    site = await site_with()
    site.skip(1, 4)
    await site.apply(schedule(cron="0 0 1 1 *"))
    first = {"from": site.at(1), "to": site.at(1), "include_skipped": True}
    await site.named("/v1/backfill", **first)
    assert site.work() == [("payout", 1)]
    site.prune(40 * DAY_MS)
    assert (await site.named("/v1/backfill", **first))["runs"] == []


async def test_a_job_is_deduplicated_until_its_retention_after_the_resolution():
    site = await site_with()
    run_id = site.fail((await site.post("/v1/jobs", JOB))["run_id"])
    site.prune(400 * DAY_MS)
    assert [each["id"] for each in await site.get("/v1/jobs", outstanding="true")] == ["j"]
    await site.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    site.prune(59 * MINUTE_MS)
    assert not (await site.post("/v1/jobs", JOB))["created"]
    site.prune(2 * MINUTE_MS)
    assert (await site.post("/v1/jobs", JOB))["created"]


@pytest.mark.slow
def test_no_read_takes_more_steps_as_outstanding_work_grows(monkeypatch):
    monkeypatch.setattr(expired, "MAX_PASSED_OVER", 10)
    steps = []
    for runs in (440, 880):
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            benchmark.fill(db, runs)
            steps.append({title: count_steps(db, read) for title, read in benchmark.READS.items()})
    assert steps[0] == steps[1]


def count_steps(db, read):
    steps = []
    db.set_progress_handler(lambda: steps.append(1), 1)
    read(db)
    return len(steps)


# The setting and the list


async def test_an_older_cluster_refuses_the_setting():
    site = Site()
    site.live.version = 6
    for path, body in (("/v1/apply", {"schedules": [schedule()]}), ("/v1/jobs", JOB)):
        reply = await site.send(path, body)
        assert reply.status == 409
        assert "not all voters support" in decoded(reply)["detail"]
    await site.apply(schedule(required=False))


async def test_a_repeated_submission_warns_that_it_does_not_make_the_job_required():
    site = Site()
    await site.post("/v1/jobs", JOB | {"required": False})
    assert "is not required" in (await site.post("/v1/jobs", JOB))["warnings"][0]


@pytest.mark.parametrize(
    ("query", "minutes"),
    [({}, [1, 2, 3]), ({"state": "Failed"}, [1, 3]), ({"schedule": "demo/other"}, [2]), ({"namespace": "else"}, [])],
)
async def test_the_list_is_paged_oldest_first_and_takes_other_filters(query, minutes):
    site = await site_with(schedule(), schedule("other"))
    site.fail(site.due(1))
    site.skip(2, 2, name="other")
    site.fail(site.due(3))
    site.succeed(site.due(4))
    found, page = [], {"outstanding": "true", "limit": "1", **query}
    while True:
        reply = await site.voter.ask("GET", "/v1/runs", **page)
        found += [row["outstanding"]["at"] for row in decoded(reply)]
        if (cursor := reply.headers.get("Fencepost-Next")) is None:
            break
        page["before"] = cursor
    assert found == [site.at(n) for n in minutes]
