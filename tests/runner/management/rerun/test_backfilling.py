"""Backfill, `clock accept`, concurrent triggers and enabling with catch-up, on the real state machine."""

from typing import Any

import pytest

from fencepost.cluster.http.problem import Problem
from fencepost.models.schedules import BackfillBody
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.management.api.request_kinds import Read
from fencepost.runner.management.api.rerun import backfill
from fencepost.runner.schedule_spec import Missed
from tests.support.live_management import NAME, TICK, LiveOwner, change, live_cluster
from tests.support.management import NOW_MS, OPERATOR, RECOVERY, TENANT, Voter, decoded

HOUR_MS = 3_600_000
HOURLY: dict[str, Any] = {"namespace": "demo", "name": "tick", "cron": "0 * * * *", "command": {"argv": ["true"]}}
SPAN = NAME | {"from": "2025-12-31T20:00:00Z", "to": "2025-12-31T23:30:00Z"}


async def past() -> tuple[Voter, Voter, LiveOwner]:
    """Return a cluster whose hourly schedule was created at the new year, ran at 01:00, and missed 02:00 and 03:00."""
    owner, follower, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 1)
    (row,) = queries.schedules(owner.db)
    owner.clock.now_ms = NOW_MS + 4 * HOUR_MS
    one, two, three = (NOW_MS + n * HOUR_MS for n in (1, 2, 3))
    ran = Materialise(row.schedule_id, row.definition_revision, NOW_MS, one, (), (one,), caught_up=1)
    missed = Missed(two, three, 2, "missed_window")
    gone = Materialise(row.schedule_id, row.definition_revision, one, NOW_MS + 4 * HOUR_MS, (missed,), ())
    assert [live.commit(op).kind for op in (ran, gone)] == ["done", "done"]
    return owner, follower, live


async def test_a_dry_run_predicts_the_backfill_for_each_occurrence() -> None:
    owner, follower, _ = await past()
    body = NAME | {"from": "2025-12-31T23:00:00Z", "to": "2026-01-01T03:59:59Z"}
    preview = decoded(await follower.ask("POST", "/v1/backfill", body | {"dry_run": True}))
    assert preview["creates"] == ["2025-12-31T23:00:00Z", "2026-01-01T00:00:00Z"]
    left = [
        {"scheduled_for": "2026-01-01T01:00:00Z", "why": "has_run"},
        {"scheduled_for": "2026-01-01T02:00:00Z", "why": "missed_window"},
        {"scheduled_for": "2026-01-01T03:00:00Z", "why": "missed_window"},
    ]
    assert preview["left"] == left
    done = decoded(await change(follower, "/v1/backfill", body, 2))
    assert (len(done["runs"]), done["left"], done["again"]) == (2, left, False)
    listed = {row["run_id"]: row for row in decoded(await owner.ask("GET", "/v1/runs")) if row["run_id"]}
    assert [listed[run_id]["scheduled_for"] for run_id in done["runs"]] == preview["creates"]
    assert listed[done["runs"][0]]["late_s"] == 5 * 3_600
    again = decoded(await change(owner, "/v1/backfill", body, 2))
    assert again == done | {"again": True}
    twice = decoded(await change(owner, "/v1/backfill", body, 3))
    assert (twice["runs"], {each["why"] for each in twice["left"]}) == ([], {"has_run", "missed_window"})


async def test_a_past_at_added_to_a_disabled_schedule_warns_and_is_not_planned():
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 1)
    owner.clock.now_ms = NOW_MS + 20_000
    await change(owner, "/v1/disable", NAME, 2)
    at = "2026-01-01T00:00:10Z"
    edited = NAME | {"at": at, "command": HOURLY["command"]}
    (warning,) = decoded(await change(owner, "/v1/apply", {"schedules": [edited]}, 3))["warnings"]
    assert "enable --catch-up" in warning
    span = NAME | {"from": at, "to": at}
    assert (await change(owner, "/v1/backfill", span, 4)).status == 422
    await change(owner, "/v1/enable", NAME, 5)
    # The hourly trigger served that period, so a backfill needs the override.
    assert decoded(await change(owner, "/v1/backfill", span, 6))["runs"] == []
    assert len(decoded(await change(owner, "/v1/backfill", span | {"force": True}, 7))["runs"]) == 1


async def test_excluded_occurrences_are_listed_and_get_no_run() -> None:
    owner, _, _ = live_cluster()
    excluding = HOURLY | {"exclude": ["wed 21:00-22:00"]}  # 2025-12-31 is a Wednesday
    await change(owner, "/v1/apply", {"schedules": [excluding]}, 1)
    preview = decoded(await owner.ask("POST", "/v1/backfill", SPAN | {"dry_run": True}))
    assert preview["creates"] == [f"2025-12-31T{hour}:00:00Z" for hour in (20, 22, 23)]
    assert preview["left"] == [{"scheduled_for": "2025-12-31T21:00:00Z", "why": "excluded"}]
    done = decoded(await change(owner, "/v1/backfill", SPAN, 2))
    assert (len(done["runs"]), done["left"]) == (3, preview["left"])
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 3)
    await change(owner, "/v1/delete", NAME, 4)
    assert decoded(await change(owner, "/v1/backfill", SPAN, 2)) == done | {"again": True}


@pytest.mark.parametrize(
    ("span", "status", "words"),
    [
        ({"from": "2025-12-31T20:00:00Z", "to": "2026-01-01T02:00:00Z"}, 422, "2026-01-01T01:00:00Z is not planned yet: end at or before 2026-01-01T00:00:00Z"),
        ({"from": "2025-01-01T00:00:00Z", "to": "2025-12-31T00:00:00Z"}, 422, "at most 1000 occurrences; split the range: first to 2025-02-11T15:59:59.999000Z, then from 2025-02-11T16:00:00Z"),
        ({"from": "2025-12-31T23:00:00Z", "to": "2025-12-31T22:00:00Z"}, 400, "to '2025-12-31T22:00:00Z' is before from"),
        ({"from": "yesterday", "to": "2025-12-31T22:00:00Z"}, 400, "from 'yesterday' is not a valid timestamp"),
        ({"name": "tock"}, 404, "there is no such schedule"),
    ],
)  # fmt: skip
async def test_an_invalid_backfill_is_rejected_with_or_without_dry_run(
    span: dict[str, str], status: int, words: str
) -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 1)
    for n, more in enumerate(({}, {"dry_run": True}), 2):
        reply = await change(owner, "/v1/backfill", SPAN | span | more, n)
        assert (reply.status, decoded(reply)["certainty"]) == (status, "not_done")
        assert words in decoded(reply)["detail"]


def _finish(search, db) -> None:
    while not isinstance(slices.advance(search, db), tuple):
        pass


async def test_a_dry_run_fails_if_the_definition_changes_midway() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 1)
    span = {"first": SPAN["from"], "last": SPAN["to"]}
    rehearsal = backfill.parse(BackfillBody(**NAME, **span, dry_run=True), OPERATOR)
    assert isinstance(rehearsal, Read)
    context = owner.management.reader(OPERATOR).context
    assert slices.complete(owner.db, rehearsal.query(owner.db, context))
    midway = rehearsal.query(owner.db, context)
    assert slices.advance(midway, None) is None
    await change(owner, "/v1/apply", {"schedules": [HOURLY | {"cron": "30 * * * *"}]}, 2)
    with pytest.raises(Problem, match="schedule changed while"):
        _finish(midway, owner.db)


async def test_backfill_rejects_a_deleted_schedule_and_stops_where_one_was_disabled() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY]}, 1)
    await change(owner, "/v1/disable", NAME, 2)
    owner.clock.now_ms = NOW_MS + 2 * HOUR_MS
    await change(owner, "/v1/freeze", {}, 3)
    later = await change(
        owner, "/v1/backfill", NAME | {"from": "2026-01-01T01:00:00Z", "to": "2026-01-01T02:00:00Z"}, 4
    )
    assert "or enable the schedule first" in decoded(later)["detail"]
    assert decoded(await change(owner, "/v1/backfill", SPAN, 5))["reason"] == "frozen"
    await change(owner, "/v1/delete", NAME, 6)
    for n, more in enumerate(({}, {"dry_run": True}), 7):
        assert "apply it again" in decoded(await change(owner, "/v1/backfill", SPAN | more, n))["detail"]


async def test_other_namespaces_and_roles_are_kept_out() -> None:
    owner, _, _ = live_cluster()
    other = SPAN | {"namespace": "other"}
    for path, body in (("/v1/backfill", other), ("/v1/clock/accept", {})):
        assert (await change(owner, path, body, 1, principal=TENANT)).status == 403
        assert (await change(owner, path, body, 2, principal=RECOVERY)).status == 403


async def test_accepting_the_clock_is_audited() -> None:
    owner, follower, _ = live_cluster()
    assert (await change(follower, "/v1/clock/accept", {}, 1)).status == 200
    assert decoded(await owner.ask("GET", "/v1/events"))[0]["actor"] == "olga"
    assert (await change(owner, "/v1/clock/accept", {"now": "noon"}, 2)).status == 400


async def test_trigger_can_allow_overlap_and_enable_can_catch_up() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    await change(owner, "/v1/trigger", NAME, 2)
    beside = decoded(await change(owner, "/v1/trigger", NAME | {"overlap": "allow"}, 3))
    assert beside["state"] == "Pending"
    shown = decoded(await owner.ask("GET", f"/v1/runs/{beside['run_id']}"))
    assert (shown["beside"], shown["caught_up"], shown["late_s"]) == (True, None, None)
    assert shown["waits_for"].startswith("a worker of pool default")
    assert (await change(owner, "/v1/trigger", NAME | {"overlap": "skip"}, 4)).status == 400
    await change(owner, "/v1/disable", NAME, 5)
    owner.clock.now_ms = NOW_MS + HOUR_MS
    await change(owner, "/v1/enable", NAME | {"catch_up": True}, 6)
    assert queries.schedules(live.voter.db)[0].watermark_ms == NOW_MS


async def test_a_run_blocked_by_concurrent_runs_after_an_edit_says_so() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [HOURLY | {"overlap": "allow"}]}, 1)
    (row,) = queries.schedules(owner.db)
    one = NOW_MS + HOUR_MS
    owner.clock.now_ms = one
    live.commit(Materialise(row.schedule_id, row.definition_revision, NOW_MS, one, (), (one,)))
    await change(owner, "/v1/apply", {"schedules": [HOURLY | {"overlap": "queue_one"}]}, 2)
    waiting = decoded(await change(owner, "/v1/trigger", NAME, 3))
    (beside,) = [run for run in decoded(await owner.ask("GET", "/v1/runs")) if run["beside"]]
    shown = decoded(await owner.ask("GET", f"/v1/runs/{waiting['run_id']}"))
    assert shown["waits_for"] == f"its turn: run {beside['run_id']} of the same schedule is not finished"
    free = decoded(await owner.ask("GET", f"/v1/runs/{beside['run_id']}"))
    assert free["waits_for"].startswith("a worker of pool default")
