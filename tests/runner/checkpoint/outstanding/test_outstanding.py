"""Required work stays outstanding until its own success or resolution, and its printed commands close it."""

import re
from pathlib import Path

import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, LoseOp
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.outstanding import Effect, Outcome, decide
from fencepost.worker.protocol import ConfirmStopped
from tests.support.item_commands import command_of
from tests.support.management import decoded
from tests.support.required import DAY_MS, JOB, MINUTE_MS, Site, attest, schedule, site_with

MANUAL = Path(__file__).parents[4] / "docs/reference/required-work.md"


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
    await site.follow(command_of(item))
    (item,) = await site.items()
    assert (item["state"], command_of(item), item["resolve_command"]) == ("Pending", None, None)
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
        assert command_of(item) is None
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
    assert [each["may_have_run"] for each in await site.items()] == [True, True]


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
        await site.follow(command_of(item))
    assert site.work() == [("payout", n) for n in range(1, 6)]
    assert await site.items() == []


async def test_a_range_that_is_too_long_for_one_backfill_gets_a_shorter_command():
    site = await site_with()
    site.skip(1, 1_500)
    assert len((await site.follow(command_of((await site.items())[0])))["runs"]) == 100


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
    assert (item["may_have_run"], command_of(item), item["resolve_command"]) == (True, None, None)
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


async def test_a_withdrawn_rerun_stays_outstanding_and_is_not_offered_again():
    site = await site_with()
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    attest(site, run_id)
    await site.follow(command_of((await site.items())[0]))
    site.finish(run_id, succeeded=True)
    (item,) = await site.items()
    assert (item["state"], item["may_have_run"], command_of(item)) == ("Quiesced", True, None)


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
        await site.follow(command_of(item))
    assert site.work() == [("payout", 1), ("payout", 2), ("payout", 3)]
    assert await site.items() == []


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
