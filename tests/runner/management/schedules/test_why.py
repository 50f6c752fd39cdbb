"""`why` explains the outcome of each planned occurrence, on the real state machine."""

from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import schedule_text
from fencepost.client.results import decode
from fencepost.console.panels.timeline import timeline
from fencepost.models.runs import ShowForm
from fencepost.models.schedules import ScheduleForm, WhyForm
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, LoseOp, ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol import Accept
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK, describe_wait
from tests.support.live_management import (
    NAME,
    TICK,
    LiveOwner,
    change,
    claim_and_admit,
    live_cluster,
    trigger_and_admit,
)
from tests.support.management import NOW_MS, TENANT, Voter, decoded

HOUR_MS = 3_600_000
HOURLY: dict[str, Any] = {"namespace": "demo", "name": "tick", "cron": "0 * * * *", "command": {"argv": ["true"]}}


async def started(**policy: object) -> tuple[Voter, LiveOwner]:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY | policy]}, 1)
    return owner, live


def plan(owner: Voter, live: LiveOwner, hour: int, *, missed: tuple[Missed, ...] = (), due: bool = True) -> None:
    """Plan up to an hour after the new year; that hour falls due unless told otherwise."""
    owner.clock.now_ms = at_ms = NOW_MS + hour * HOUR_MS
    (row,) = queries.schedules(owner.db)
    made = (at_ms,) if due else ()
    op = Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, at_ms, missed, made)
    assert live.commit(op).kind == "done"


async def why(voter: Voter, first: str, last: str) -> list[dict[str, Any]]:
    reply = await voter.ask("GET", "/v1/why", **NAME, **{"from": f"2026-01-01T{first}Z", "to": f"2026-01-01T{last}Z"})
    assert reply.status == 200, reply.body
    return decoded(reply)


def words(rows: list[dict[str, Any]]) -> list[str]:
    return [row["what"] for row in rows]


async def test_each_occurrence_reports_its_outcome_and_blocker() -> None:
    owner, live = await started(exclude=["thu 04:00-05:00"])  # 2026-01-01 is a Thursday
    plan(owner, live, 1)
    (run,) = decoded(await owner.ask("GET", "/v1/runs"))
    run_id = run["run_id"]
    plan(owner, live, 2)
    plan(owner, live, 3)
    rows = await why(owner, "00:00:00", "05:00:00")
    assert words(rows) == ["before_definition", "Pending", "overlap", "overlap", "excluded", "planned"]
    before, ran, skipped, _, excluded, planned = rows
    assert (
        before["says"]
        == "the schedule was created at 2026-01-01T00:00:00Z; another scheduler may have run earlier occurrences"
    )
    waits = f"is waiting to start; see `fencepost show {run_id}`"
    assert (ran["run_id"], ran["says"]) == (run_id, f"its run {waits}")
    replay = "`fencepost backfill demo/tick --from 2026-01-01T02:00:00Z --to 2026-01-01T0{}:00:00Z --include-skipped --as-of g1r2` would run"
    assert (skipped["run_id"], skipped["says"]) == (
        run_id,
        f"blocked by a run that {waits}",
    )
    assert excluded["says"] == "excluded from 2026-01-01 04:00 until 2026-01-01 05:00"
    assert planned["says"] == f"skipped if blocked by a run that {waits}"
    text = plain(schedule_text.why(decode(rows, list[WhyForm]))).split("\n")
    assert text[0].split() == ["AT", "UNTIL", "TIMES", "OUTCOME", "WHY"]
    assert text[3].split()[:4] == ["2026-01-01T02:00:00Z", "2026-01-01T03:00:00Z", "2", "overlap"]
    await change(owner, "/v1/cancel", {"run_id": run_id}, 2)
    cancelled = f"was cancelled; see `fencepost show {run_id}`"
    assert [row["says"] for row in (await why(owner, "01:00:00", "02:00:00"))] == [
        f"its run {cancelled}",
        f"blocked by a run that {cancelled}; {replay.format(2)} it",
    ]
    assert (await why(owner, "05:00:00", "05:00:00"))[0]["says"] == "it will run"


async def test_a_run_that_missed_its_window_gives_the_reason() -> None:
    owner, live = await started()
    plan(owner, live, 1)
    (run,) = decoded(await owner.ask("GET", "/v1/runs"))
    owner.clock.now_ms = NOW_MS + 3 * HOUR_MS
    assert live.commit(CloseOp(run["run_id"])).kind == "done"
    (row,) = await why(owner, "01:00:00", "01:00:00")
    assert row["says"].startswith("its run was skipped, because it did not start within its catch-up window")


async def test_future_occurrences_report_what_blocks_the_schedule() -> None:
    owner, live = await started()
    owner.clock.now_ms = NOW_MS + HOUR_MS
    await change(owner, "/v1/freeze", {}, 2)
    assert words(await why(owner, "01:00:00", "02:00:00")) == ["frozen", "frozen"]
    await change(owner, "/v1/unfreeze", {}, 3)
    assert words(await why(owner, "01:00:00", "02:00:00")) == ["due", "planned"]
    await change(owner, "/v1/disable", NAME, 4)
    rows = await why(owner, "01:00:00", "02:00:00")
    assert {(row["what"], row["says"]) for row in rows} == {
        ("disabled", "disabled; resume it with `fencepost enable demo/tick`")
    }
    owner.clock.now_ms = NOW_MS + 2 * HOUR_MS
    await change(owner, "/v1/enable", NAME, 5)
    first, _ = rows = await why(owner, "01:00:00", "02:00:00")
    assert words(rows) == ["disabled", "disabled"]
    assert first["says"].startswith("the schedule was disabled then; `fencepost backfill demo/tick")
    run_id = await trigger_and_admit(owner, live, "tick", 6)
    live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    (row,) = await why(owner, "03:00:00", "03:00:00")
    assert (row["what"], row["run_id"]) == ("blocked", run_id)
    assert row["says"].endswith("`fencepost recover`")
    await change(owner, "/v1/delete", NAME, 7)
    (row,) = await why(owner, "03:00:00", "03:00:00")
    assert (row["what"], row["says"][:10]) == ("deleted", "deleted at")


async def disabled_for(hours: int, **policy: object) -> Voter:
    """Return the owner of a schedule that was disabled from its start on for so many hours, and is enabled again."""
    owner, _ = await started(**policy)
    await change(owner, "/v1/disable", NAME, 2)
    owner.clock.now_ms = NOW_MS + hours * HOUR_MS
    await change(owner, "/v1/enable", NAME, 3)
    return owner


async def test_the_backfill_that_why_suggests_works() -> None:
    owner = await disabled_for(3)
    rows = await why(owner, "01:00:00", "03:00:00")
    span = {"from": "2026-01-01T01:00:00Z", "to": "2026-01-01T03:00:00Z"}
    command = f"`fencepost backfill demo/tick --from {span['from']} --to {span['to']} --as-of g1r2` would run them"
    assert [row["says"] for row in rows] == [f"the schedule was disabled then; {command}"] * 3
    assert len(decoded(await change(owner, "/v1/backfill", NAME | span, 4))["runs"]) == 3
    assert words(await why(owner, "01:00:00", "03:00:00")) == ["Pending"] * 3


async def test_an_unrelated_edit_keeps_the_disabled_reason_and_backfill_advice() -> None:
    owner = await disabled_for(2)
    await change(owner, "/v1/apply", {"schedules": [HOURLY | {"retry": {"attempts": 2}}]}, 4)
    before, *rows = await why(owner, "00:00:00", "02:00:00")
    assert (before["what"], "`" in before["says"]) == ("before_definition", False), "another scheduler may have run it"
    span = {"from": "2026-01-01T01:00:00Z", "to": "2026-01-01T02:00:00Z"}
    command = f"`fencepost backfill demo/tick --from {span['from']} --to {span['to']} --as-of g1r5` would run them"
    why_not = "the schedule was disabled then"
    assert [row["says"] for row in rows] == [f"{why_not}; {command}"] * 2
    assert len(decoded(await change(owner, "/v1/backfill", NAME | span, 5))["runs"]) == 2


async def test_no_backfill_is_suggested_in_shadow_mode() -> None:
    owner = await disabled_for(1, shadow=True)
    assert [row["says"] for row in await why(owner, "01:00:00", "01:00:00")] == ["the schedule was disabled then"]


@pytest.mark.parametrize("trigger", [{"cron": "* * * * *"}, {"cron": "* * * * * *"}])
async def test_occurrences_before_the_definition_collapse_into_one_row(trigger: dict[str, Any]) -> None:
    owner, _, _ = live_cluster()
    frequent = {key: value for key, value in HOURLY.items() if key != "cron"} | trigger
    await change(owner, "/v1/apply", {"schedules": [frequent]}, 1)
    reply = await owner.ask("GET", "/v1/why", **NAME, to="2026-01-01T00:00:00Z")
    _, row = plain(schedule_text.why(decode(decoded(reply), list[WhyForm]))).strip().split("\n")
    _, until, times, what, _ = row.split(maxsplit=4)
    assert (until, times, what) == ("2026-01-01T00:00:00Z", "1000", "before_definition")
    assert "`" not in row, "another scheduler may have run it"


async def test_why_defaults_to_the_newest_occurrences_when_over_the_limit() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    rows = decoded(await owner.ask("GET", "/v1/why", **NAME, to="2026-01-02T00:00:00Z"))
    assert (len(rows), rows[0]["at"], rows[-1]["at"]) == (1_000, "2026-01-01T07:21:00Z", "2026-01-02T00:00:00Z")


async def test_missed_pruned_and_restored_occurrences_are_labelled() -> None:
    owner, live = await started()
    one, two = NOW_MS + HOUR_MS, NOW_MS + 2 * HOUR_MS
    plan(owner, live, 2, missed=(Missed(one, two, 2, "missed_window"),), due=False)
    missed, _ = rows = await why(owner, "01:00:00", "02:00:00")
    assert words(rows) == ["missed_window"] * 2
    left_out = "it could not start in time, and was not caught up; "
    assert missed["says"].startswith(left_out + "`fencepost backfill demo/tick"), "true after a freeze, too"
    owner.db.execute("DELETE FROM skips")
    for column, table, what in (("restored_ms", "head", "restored"), ("pruned_before_ms", "schedules", "pruned")):
        owner.db.execute(f"UPDATE {table} SET {column} = ?", (two,))
        rows = await why(owner, "01:00:00", "02:00:00")
        assert words(rows) == [what] * 2
        assert "backfill" not in rows[0]["says"], "it would leave it alone"


async def test_occurrences_before_the_definition_are_not_labelled_restored() -> None:
    owner, live = await started()
    plan(owner, live, 1, missed=(Missed(NOW_MS + HOUR_MS, NOW_MS + HOUR_MS, 1, "missed_window"),), due=False)
    owner.db.execute("DELETE FROM skips")
    owner.db.execute("UPDATE head SET restored_ms = ?", (NOW_MS + HOUR_MS,))
    assert words(await why(owner, "00:00:00", "01:00:00")) == ["before_definition", "restored"]


async def test_runs_from_an_earlier_definition_are_included() -> None:
    owner, live = await started()
    plan(owner, live, 1)
    plan(owner, live, 2)
    await change(owner, "/v1/apply", {"schedules": [HOURLY | {"cron": "30 * * * *"}]}, 2)
    rows = await why(owner, "01:00:00", "03:45:00")
    assert [(row["at"][11:16], row["what"]) for row in rows] == [
        ("01:00", "Pending"),
        ("02:00", "overlap"),
        ("02:30", "cutover"),
        ("03:30", "planned"),
    ]


async def test_a_schedule_at_max_runs_says_so() -> None:
    owner, live = await started(max_runs=1)
    plan(owner, live, 1)
    owner.clock.now_ms = NOW_MS + 2 * HOUR_MS
    await change(owner, "/v1/freeze", {}, 2)
    await change(owner, "/v1/unfreeze", {}, 3)
    assert words(await why(owner, "01:00:00", "03:00:00")) == ["Pending", "max_runs"]


async def test_a_span_is_bounded_and_scoped_to_its_namespace() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    span = {"from": "2026-01-01T00:01:00Z", "to": "2026-01-01T16:40:00Z"}
    assert len(decoded(await owner.ask("GET", "/v1/why", **NAME, **span))) == 1_000
    reply = await owner.ask("GET", "/v1/why", **NAME, **span | {"to": "2026-01-01T16:41:00Z"})
    assert reply.status == 422
    assert "at most 1000 occurrences; split the range: first to 2026-01-01T16:40" in decoded(reply)["detail"]
    for wrong, status in (({"from": "soon"}, 400), ({"to": "2025-01-01"}, 400), ({"name": "tock"}, 404)):
        assert (await owner.ask("GET", "/v1/why", **NAME | span | wrong)).status == status
    other = NAME | {"namespace": "other"} | span
    assert (await owner.ask("GET", "/v1/why", principal=TENANT, **other)).status == 404


async def test_a_span_without_occurrences_says_so() -> None:
    owner, _ = await started()
    assert await why(owner, "00:01:00", "00:59:00") == []


async def test_shadow_mode_is_reported_in_every_view() -> None:
    owner, live = await started(shadow=True)
    shadow = Missed(NOW_MS + HOUR_MS, NOW_MS + 2 * HOUR_MS, 2, "shadow")
    plan(owner, live, 2, missed=(shadow,), due=False)
    was, _, comes = rows = await why(owner, "01:00:00", "03:00:00")
    assert words(rows) == ["shadow"] * 3
    assert was["says"] == "the schedule was in shadow mode"
    assert comes["says"].startswith("in shadow mode")
    (listed,) = decoded(await owner.ask("GET", "/v1/schedules"))
    assert (listed["shadow"], listed["blocked"]["why"]) == (True, "shadow")
    assert plain(schedule_text.schedules(decode([listed], list[ScheduleForm]))).split()[-1] == "shadow"
    (following,) = decoded(await owner.ask("GET", "/v1/next", **NAME, n="1"))
    assert (following["at"], following["skipped"]) == ("2026-01-01T03:00:00Z", "shadow")
    (skip,) = decoded(await owner.ask("GET", "/v1/runs"))
    assert (skip["state"], skip["reason"], skip["count"]) == ("Skipped", "shadow", 2)
    span = {"from": "2026-01-01T01:00:00Z", "to": "2026-01-01T02:00:00Z"}
    for dry_run in (True, False):
        refused = await change(owner, "/v1/backfill", {**NAME, **span, "dry_run": dry_run}, 2)
        assert (refused.status, "in shadow" in decoded(refused)["detail"]) == (409, True)


async def test_a_run_that_waits_for_leftover_work_gives_the_result_and_no_advice_to_cancel() -> None:
    owner, _, live = live_cluster()
    schedule = {"namespace": "demo", "name": "tick", "cron": "0 * * * *", "call": {"task": "sync"}}
    await change(owner, "/v1/apply", {"schedules": [schedule]}, 1)
    plan(owner, live, 1)
    (run,) = decoded(await owner.ask("GET", "/v1/runs"))
    claim_and_admit(owner, live, run["run_id"])
    evidence = describe_wait("raised ConnectionError: busy", "thread metrics")
    identity = {"run_id": run["run_id"], "attempt": 1, "incarnation": "a4", "ledger": "l1", "started_ms": NOW_MS}
    live.commit(ReportOp("w1", Accept(**identity, execution_id="process 1")))
    live.commit(ReportOp("w1", Accept(**identity, execution_id=LEFTOVER_WORK, evidence=evidence)))
    plan(owner, live, 2)
    running, skipped, planned = await why(owner, "01:00:00", "03:00:00")
    assert running["says"] == f"its run is still running: {evidence}"
    assert skipped["says"].startswith(f"blocked by a run that is still running: {evidence}")
    assert "fencepost.lifespan" in planned["says"]
    assert queries.attempts(owner.db, run["run_id"])[0].execution_id == "process 1"
    steps = timeline(decode(decoded(await owner.ask("GET", f"/v1/runs/{run['run_id']}")), ShowForm))
    assert [(each.title, each.quote) for each in steps[-2:]] == [("Started", ""), ("Running", evidence)]
