"""Freeze and unfreeze requests, on the real state machine."""

from typing import Any

import pytest

from tests.support.live_management import NAME, TICK, change, live_cluster
from tests.support.management import NOW_MS, TENANT, decoded


async def test_a_freeze_shows_its_actor_its_time_and_the_waiting_runs() -> None:
    owner, follower, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    run_id = decoded(await change(owner, "/v1/trigger", NAME, 2))["run_id"]
    assert decoded(await owner.ask("GET", "/v1/status"))["frozen"] is None
    owner.clock.now_ms = NOW_MS + 5_000
    frozen = decoded(await change(follower, "/v1/freeze", {}, 3))
    assert (frozen["frozen"], frozen["unchanged"], frozen["open_attempts"]) == (True, False, 0)
    expected = {"since": "2026-01-01T00:00:05Z", "by": "olga", "because": None}
    assert decoded(await owner.ask("GET", "/v1/status"))["frozen"] == expected
    shown = decoded(await owner.ask("GET", f"/v1/runs/{run_id}"))
    assert shown["waits_for"].startswith("the unfreeze: frozen since 2026-01-01T00:00:05Z by olga")
    refused = await change(owner, "/v1/trigger", NAME, 4)
    assert (refused.status, decoded(refused)["reason"]) == (409, "frozen")
    assert decoded(refused)["command"] == "fencepost unfreeze"
    assert decoded(await change(owner, "/v1/unfreeze", {}, 5))["frozen"] is False
    assert decoded(await owner.ask("GET", "/v1/status"))["frozen"] is None
    assert (await change(owner, "/v1/trigger", NAME, 6)).status == 200


async def test_a_freeze_takes_a_credential_for_all_namespaces_and_an_empty_object() -> None:
    owner, _, _ = live_cluster()
    for path in ("/v1/freeze", "/v1/unfreeze"):
        refused = await change(owner, path, {}, 1, principal=TENANT)
        assert (refused.status, decoded(refused)["certainty"]) == (403, "not_done")
        assert (await change(owner, path, {"until": "noon"}, 2)).status == 400
        assert (await change(owner, path, None, 3)).status == 400
    assert decoded(await owner.ask("GET", "/v1/status"))["frozen"] is None


@pytest.mark.parametrize(
    ("more", "starts", "then"),
    [
        ({}, ["00:30"], "the latest one runs, up to 1 h late"),
        (
            {"catch_up": {"policy": "all", "window_s": 1_200, "limit": 9}},
            ["00:20", "00:30"],
            "the latest 9 run, up to 20 min late",
        ),
        ({"catch_up": {"policy": "none"}}, [], "only those of the last 60 s run"),
        ({"every_s": 30}, ["00:31:00", "00:31:30"], "only those of the last 60 s run"),
    ],
)
async def test_occurrences_due_in_a_freeze_are_forecast_by_the_catch_up_policy(
    more: dict[str, Any], starts: list[str], then: str
) -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | {"every_s": 600} | more]}, 1)
    await change(owner, "/v1/freeze", {}, 2)
    live.soonest = [(NOW_MS, str(owner.db.execute("SELECT schedule_id FROM schedules").fetchone()[0]))]
    owner.clock.now_ms = NOW_MS + 31 * 60_000 + 40_000
    (soon,) = decoded(await owner.ask("GET", "/v1/upcoming"))
    waits = f"waits for the unfreeze; then {then}; `fencepost unfreeze` ends the freeze"
    assert (soon["skipped"], soon["because"], soon.get("starts", 0)) == ("frozen", waits, len(starts))
    await change(owner, "/v1/apply", {"schedules": [TICK | {"name": "other"}]}, 3)  # the checkpoint's clock goes on
    listed = decoded(await owner.ask("GET", "/v1/next", **NAME))
    due = [row["at"] for row in listed if row["at"] < "2026-01-01T00:31:40Z"]
    assert [at[11:].startswith(each) for at, each in zip(due, starts, strict=True)] == [True] * len(starts)
    assert due[-1:] == ([soon["at"]] if starts else [])
    assert {(row["skipped"], row["because"]) for row in listed} == {("frozen", waits)}
    span = {"from": "2026-01-01T00:10:00Z", "to": "2026-01-01T00:50:00Z"}
    explanations = decoded(await owner.ask("GET", "/v1/why", **NAME, **span))
    assert {(row["what"], row["says"]) for row in explanations} == {("frozen", waits)}


async def test_a_pending_notification_does_not_wait_for_the_unfreeze():
    owner, _, _ = live_cluster()
    endpoint = {"namespace": "demo", "name": "pager", "url": "https://pager.example/", "sign_with": []}
    rule = NAME | {"on": ["failed"], "endpoint": "pager"}
    await change(owner, "/v1/apply", {"endpoints": [endpoint], "notify": [rule]}, 1)
    run_id = decoded(await change(owner, "/v1/trigger", NAME, 2))["run_id"]
    before = decoded(await owner.ask("GET", f"/v1/runs/{run_id}"))["waits_for"]
    await change(owner, "/v1/freeze", {}, 3)
    assert decoded(await owner.ask("GET", f"/v1/runs/{run_id}"))["waits_for"] == before
