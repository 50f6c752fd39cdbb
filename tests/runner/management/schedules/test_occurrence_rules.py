"""No operator action loses or repeats an occurrence. Times are hours after the schedule was created."""

from urllib.parse import parse_qsl

import pytest
from msgspec.structs import replace

from fencepost.cli.output import plain
from fencepost.cli.text import change_text
from fencepost.client.results import Result
from fencepost.models.common import Launch
from fencepost.models.schedules import Backfilled
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.states.occurrence import Evidence, classify
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import At
from tests.support import rows
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.console import console
from tests.support.live_management import NAME
from tests.support.management import RECOVERY, TENANT, TOKENS, decoded
from tests.support.occurrences import FIXED, HOURLY, JOB, REPORT, ScheduleDriver, at, omitted_hours


@pytest.fixture
def site():
    return ScheduleDriver()


async def test_skipped_occurrences_run_once_in_any_order_of_backfills(site):
    await site.apply(HOURLY | {"exclude": ["thu 07:00-08:00"]})
    site.finish(site.block(8))
    text = plain(change_text.format_outcome(Result(await site.backfill(1, 8), Backfilled))).splitlines()
    assert text[0] == "no run was created"
    assert "6 occurrences skipped; add --include-skipped to run them" in text
    await site.apply(HOURLY | FIXED)
    await site.backfill(4, 4, include_skipped=True)
    assert queries.counts_by_state(site.db)["Skipped"] == 6
    assert [row["launch"] for row in await site.why(6, 7)] == ["never_launched", "deliberately_skipped"]
    assert omitted_hours(await site.backfill(1, 8, include_skipped=True)) == {1: "has_run", 4: "has_run", 7: "excluded"}
    site.drain()
    await site.backfill(1, 8, include_skipped=True, force=True)
    assert site.drain() == [1, 4, 2, 3, 5, 6, 8]
    assert queries.counts_by_state(site.db)["Skipped"] == 1


async def test_moving_the_start_does_not_hide_skipped_occurrences(site):
    await site.apply(HOURLY)
    site.finish(site.block(6))
    await site.apply(HOURLY | {"start": at(5)})
    await site.backfill(1, 6, include_skipped=True)
    assert site.drain() == [1, 2, 3, 4, 5, 6]


async def test_a_range_may_grow_between_planning_and_commit(site, monkeypatch):
    await site.apply(HOURLY)
    attempt = site.block(4)

    async def submit_late(op):
        site.advance(5, 6)
        return site.live.commit(op)

    with monkeypatch.context() as patch:
        patch.setattr(site.live, "submit", submit_late)
        await site.backfill(3, 4, include_skipped=True)
    site.finish(attempt)
    await site.backfill(1, 6, include_skipped=True)
    assert sorted(site.drain()) == [1, 2, 3, 4, 5, 6]


async def test_expired_runs_are_replayed_with_the_current_command(site):
    await site.apply(HOURLY | {"catch_up": {"window_s": 60}}, REPORT)
    site.advance(1, 1.5)
    await site.apply(HOURLY | FIXED)
    await site.backfill(1, 1, include_skipped=True)
    assert (site.drain(), site.commands) == ([1], ["fixed", "report"])


async def test_rerun_launches_a_skipped_run_and_backfill_does_not_repeat_it(site):
    await site.apply(HOURLY | {"catch_up": {"window_s": 60}})
    site.advance(1, 1.5)
    await site.post("rerun", {"run_id": (await site.why(1, 1))[0]["run_id"]})
    assert site.drain() == [1]
    assert omitted_hours(await site.backfill(1, 1, include_skipped=True)) == {1: "has_run"}


async def test_cancel_previous_never_displaces_a_backfilled_run(site):
    await site.apply(HOURLY | {"overlap": "cancel_previous"})
    attempt = site.block(1)
    await site.backfill(-1, 0)
    site.advance(2)
    site.finish(attempt)
    assert site.drain() == [1, -1, 0, 2]


async def test_a_range_survives_a_change_of_trigger(site):
    await site.apply(JOB | {"cron": "0 1,2,3,6 * * *"})
    site.finish(site.block(6))
    await site.apply(JOB | {"cron": "0 1,2,5,6 * * *"})
    for _ in range(2):
        reply = await site.backfill(1, 6, include_skipped=True)
        assert "unresolved" not in reply
        assert site.drain() == [1, 2, 3, 6]


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "queue_all", "cancel_previous", "allow"])
async def test_a_long_backfill_loses_neither_its_runs_nor_live_ones(site, overlap):
    limit = {"allow": {"max_concurrent": 1}, "queue_all": {"queue_limit": 1}}.get(overlap, {})
    await site.apply(HOURLY | {"overlap": overlap, "catch_up": {"window_s": 60}} | limit)
    assert "another scheduler" in (await site.backfill(-4, 0))["warnings"][0]
    run_for(site, quarters=3, hours=20)
    assert site.drain() == list(range(-4, 21))


def run_for(site, *, quarters, hours):
    """Work for some hours, each run taking some quarters of an hour."""
    attempt, began = site.start(), 0
    for quarter in range(1, hours * 4 + 1):
        site.advance(quarter / 4)
        if attempt and quarter - began == quarters:
            site.finish(attempt)
            attempt = None
        if attempt is None:
            attempt, began = site.start(), quarter
    if attempt:
        site.finish(attempt)


async def test_a_job_longer_than_its_period_returns_to_skipping_after_a_backfill(site):
    await site.apply(HOURLY)
    await site.backfill(-1, 0)
    run_for(site, quarters=6, hours=40)
    assert site.launched["tick"][:5] == [-1, 0, 1, 2, 3]
    assert queries.counts_by_state(site.db)["Pending"] == 0


async def test_a_live_run_that_a_backfill_overtakes_does_not_expire(site):
    await site.apply(HOURLY | {"overlap": "queue_one"})
    attempt = site.block(2)
    await site.backfill(0, 0)
    site.finish(attempt)
    site.advance(3, 4)
    assert site.drain() == [1, 0, 2, 3, 4]


async def test_dependants_follow_a_backfill_and_replay_their_own_gaps(site):
    await site.apply(HOURLY, REPORT)
    await site.backfill(-2, 0)
    site.drain()
    assert site.launched["report"] == [-2, -1, 0]
    await site.post("disable", NAME | {"name": "report"})
    site.advance(1, work=True)
    await site.post("enable", NAME | {"name": "report"})
    site.advance(2)
    site.finish(site.start(), succeeded=False)
    await site.backfill(-2, 2, name="report", include_skipped=True)
    site.drain()
    assert site.launched["report"] == [-2, -1, 0, 1]


@pytest.mark.parametrize("version", [1, None])
async def test_periods_of_an_earlier_trigger_need_the_override(site, version):
    site.live.old_rules = version
    await site.apply(JOB | {"cron": "0 1 * * *"})
    site.advance(1, 4, work=True)
    await site.apply(JOB | {"cron": "30 * * * *"})
    site.live.old_rules = None
    assert {(row["launch"], "backfill" in row["says"]) for row in await site.why(0.1, 4)} == {("may_have_run", False)}
    await site.backfill(0.1, 4, include_skipped=True)
    assert site.drain() == [1]
    await site.backfill(3, 4, force=True)
    assert site.drain() == ([1, 3.5] if version else [1])  # a cutover keeps the former times


async def test_a_moved_trigger_backfills_only_periods_that_no_run_served(site):
    await site.apply(HOURLY)
    await site.backfill(-2, -2)
    site.advance(1, 1.1, work=True)
    await site.post("disable")
    site.advance(4)
    await site.apply(JOB | {"cron": "30 * * * *"})
    await site.backfill(-4, 4)
    assert site.drain() == [-2, 1, -3.5, -0.5, 2, 3, 4]


async def test_a_restored_skip_may_have_run(site):
    await site.apply(HOURLY | {"catch_up": {"window_s": 60}}, REPORT)
    site.finish(site.block(2))
    site.drain()
    site.advance(3, 3.5)
    site.restore(4.5)
    assert omitted_hours(await site.backfill(2, 4, include_skipped=True)) == dict.fromkeys((2, 3, 4), "restored")
    for row in [*await site.why(2, 4), *await site.why(2, 4, "report")]:
        assert (row["launch"], row["says"]) == ("may_have_run", "it may have run before the cluster was restored")
    site.live.contacts = []  # workers have had time to poll
    await site.backfill(2, 4, force=True)
    assert (site.drain(), site.launched["report"]) == ([1, 2, 3, 4], [1])
    await site.backfill(2, 4, name="report", force=True)
    site.drain()
    assert site.launched["report"] == [1, 2, 3, 4]


@pytest.mark.parametrize("disabled", [False, True])
async def test_possible_runs_count_toward_max_runs(site, disabled):
    await site.apply(HOURLY | {"max_runs": 4}, REPORT | {"max_runs": 3})
    await site.post("disable" if disabled else "enable")
    site.restore(2.5)
    await site.post("enable")
    site.advance(3, 4, 5, 6, work=True)
    assert site.launched == {"tick": [3, 4], "report": [3]}


async def test_a_restored_failure_is_rerun_only_with_the_override(site):
    await site.apply(HOURLY)
    site.finish(attempt := site.block(1), succeeded=False)
    site.restore(1.5)
    assert decoded(await site.owner.ask("GET", f"/v1/runs/{attempt[0]}"))["restored"]
    assert (await site.post("rerun", {"run_id": attempt[0]}))["reason"] == "may_have_run"
    await site.post("rerun", {"run_id": attempt[0], "force": True})
    site.finish(site.start(), succeeded=False)
    assert (await site.post("rerun", {"run_id": attempt[0]}))["state"] == "Pending"


async def test_pruned_history_needs_the_override_and_gets_fresh_attempt_numbers(site):
    await site.apply(HOURLY | {"retention_s": 1})
    site.advance(1, work=True)
    for hour in (1.2, 1.4):
        site.prune(hour)
        assert omitted_hours(await site.backfill(1, 1, include_skipped=True)) == {1: "pruned"}
        await site.backfill(1, 1, force=True)
        site.drain()
    assert site.drain() == [1, 1, 1]


@pytest.mark.parametrize("version", [1, None])
async def test_a_deleted_name_is_remembered_after_its_row_is_pruned(site, version):
    site.live.old_rules = version
    await site.apply(HOURLY)
    site.advance(1, work=True)
    await site.post("delete")
    site.prune(32 * 24)
    assert (await site.apply(HOURLY))["schedules"][0]["outcome"] == "created"
    site.live.old_rules = None
    assert omitted_hours(await site.backfill(1, 2)) == {1: "pruned"}


@pytest.mark.parametrize("pruned", [False, True])
async def test_renaming_a_finished_one_shot_needs_the_override(site, pruned):
    once = JOB | {"at": at(1), "retention_s": 1}
    assert "warnings" not in await site.apply(once)
    site.advance(1, 1.1, work=True)
    await site.post("delete")
    if pruned:
        site.prune(1.2)
    renamed = once | {"name": "renamed"}
    for query in ({}, {"dry_run": "true"}):
        reply = await site.post("apply", {"schedules": [renamed]}, **query)
        assert (reply["status"], "demo/tick" in reply["detail"]) == (409, True)
    assert "in the past" in (await site.apply(once | FIXED | {"name": "other"}))["warnings"][0]
    await site.apply(renamed, force="true")
    site.advance(1.3, work=True)
    assert site.launched == {"tick": [1], "other": [1], "renamed": [1]}


def test_the_state_machine_refuses_a_one_shot_whose_twin_became_due_after_the_request_was_checked():
    driver = owned_checkpoint(spec(trigger=At((1_000,))))
    driver.create_run(1_000)
    assert driver.apply(spec("renamed", trigger=At((1_000,)))).reason == "already_ran"


async def test_a_tenant_learns_nothing_about_one_shots_in_other_namespaces(site):
    await site.apply(JOB | {"namespace": "other", "at": at(1)})
    site.advance(1, work=True)
    assert "other/" not in str(await site.apply(JOB | {"at": at(1)}, principal=TENANT))


@pytest.mark.parametrize(
    "trigger",
    [
        {"cron": "0 * * * *"},
        {"every_s": 3600},
        {"at": [at(1), at(2), at(3)]},
        {"triggers": [{"every_s": 3600}, {"at": at(99)}]},
    ],
)
async def test_fixing_the_command_of_a_disabled_schedule_loses_and_shifts_nothing(site, trigger):
    schedule = JOB | trigger | {"catch_up": {"policy": "all", "window_s": 86_400}}
    await site.apply(schedule)
    await site.post("disable")
    site.advance(2.4)
    await site.apply(schedule | FIXED)
    await site.post("enable", NAME | {"catch_up": True})
    site.advance(2.5, 3, work=True)
    assert (site.drain(), site.commands) == ([1, 2, 3], ["fixed"] * 3)


async def test_a_pause_ends_at_its_time_unless_it_was_made_indefinite(site):
    await site.apply(HOURLY)
    assert (await site.post("disable", NAME | {"until": at(0)}))["status"] == 422
    await site.post("disable", NAME | {"until": at(3)})
    site.advance(1, 2, 3.2, work=True)
    await site.post("disable", NAME | {"until": at(5)})
    await site.post("disable")
    site.advance(4, 5, 6, work=True)
    assert site.drain() == [3]


async def test_the_console_offers_the_skipped_occurrences_after_an_attestation(site):
    await site.apply(HOURLY | {"overlap": "queue_one"})
    run_id, _ = site.block(6)
    site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    form = dict.fromkeys(("attester", "statement", "ground", "evidence"), "checked") | {
        "run_id": run_id,
        "attempt": "1",
        "row_revision": str(queries.attempts(site.db, run_id)[0].revision),
        "credential": TOKENS[RECOVERY].decode(),
    }
    async with console((site.owner, site.follower)) as web:
        await web.sign_in()
        page = await (await web.post("act/attest", key=site.key(), **form)).text()
        assert "4 occurrences of demo/tick" in page
        query = page.split("act/backfill?")[1].split('"')[0].replace("&amp;", "&")
        assert "Run 4 missed occurrences" in await web.get(f"act/backfill?{query}")
        marked = dict(parse_qsl(query))
        unmarked = {name: value for name, value in marked.items() if name != "mark"}
        for expected, fields in {
            "4 runs are queued": marked,
            "out of date": marked,
            "No run was created": unmarked,
        }.items():
            assert expected in await (await web.post("act/backfill", key=site.key(), **fields)).text()
    assert sorted(site.drain()) == [1, 2, 3, 4, 5, 6]


async def test_the_console_never_reports_a_pruned_run_as_not_run(site):
    await site.apply(JOB | {"at": at(1), "retention_s": 1})
    site.advance(1, work=True)
    site.prune(2)
    async with console((site.owner, site.follower)) as web:
        await web.sign_in()
        assert "History pruned" in await web.get("schedules")
        assert "it may have run" in await web.get("schedules/demo/tick")


@pytest.mark.parametrize(("restored_after_ms", "launch"), [(-1, Launch.NEVER), (1, Launch.POSSIBLE)])
def test_a_skipped_run_from_before_cluster_version_5_may_have_run_if_it_predates_a_restore(restored_after_ms, launch):
    head = replace(queries.head(owned_checkpoint().db), restored_ms=rows.NOON_MS + restored_after_ms)
    skipped = rows.run(state=RunState.SKIPPED, created_revision=None)
    assert classify(head, rows.schedule(), rows.NOON_MS, Evidence(skipped)).launch is launch
