"""Every view of a blocked schedule gives the cause and the command that resolves it."""

from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import schedule_text
from fencepost.client.results import decode
from fencepost.models.schedules import ExplainedForm, ScheduleForm
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from tests.support.live_management import NAME, TICK, LiveOwner, change, live_cluster, trigger_and_admit
from tests.support.management import NOW_MS, Voter, decoded


async def started(**policy: object) -> tuple[Voter, LiveOwner, str]:
    """Return a cluster, and the run that holds the slot of its one schedule."""
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | policy]}, 1)
    return owner, live, await trigger_and_admit(owner, live, "tick", 2)


async def listed(owner: Voter) -> dict[str, Any]:
    (row,) = decoded(await owner.ask("GET", "/v1/schedules"))
    return row


async def upcoming(owner: Voter, **query: str) -> list[dict[str, Any]]:
    return decoded(await owner.ask("GET", "/v1/next", **NAME, n="2", **query))


async def test_an_active_run_is_mentioned_but_does_not_block() -> None:
    owner, _, run_id = await started()
    row = await listed(owner)
    assert (row["blocked"], row["next"]["at"]) == (None, "2026-01-01T00:01:00Z")
    assert "because" not in (await upcoming(owner))[0]
    first, second = await upcoming(owner, explain="true")
    says = f"skipped if blocked by a run that is still running; see `fencepost show {run_id}`"
    assert (first["skipped"], first["because"], second["because"]) == (None, says, None)
    assert (await upcoming(owner, explain="true", after="2027-01-01T00:00:00Z"))[0]["because"] is None
    await change(owner, "/v1/cancel", {"run_id": run_id}, 3)
    assert "is being stopped" in (await upcoming(owner, explain="true"))[0]["because"]


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "cancel_previous"])
async def test_an_unknown_run_blocks_its_schedule_and_next_promises_nothing(overlap: str) -> None:
    owner, live, run_id = await started(overlap=overlap)
    live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    says = "blocked by a run that may still be running; run `fencepost recover`"
    row = await listed(owner)
    assert (row["blocked"], row["next"]) == (
        {
            "why": "blocked",
            "run_id": run_id,
            "says": says,
            "summary": "blocked by a run that may still be running",
            "command": "fencepost recover",
        },
        None,
    )
    assert plain(schedule_text.schedules(decode([row], list[ScheduleForm]))).endswith(f"\n\ndemo/tick: {says}")
    for query in ({}, {"explain": "true"}):
        assert [(each["skipped"], each["because"]) for each in await upcoming(owner, **query)] == [
            ("blocked", says)
        ] * 2
    assert "yes" not in plain(schedule_text.planned(decode(await upcoming(owner), list[ExplainedForm])))


async def test_an_unconfirmed_stop_blocks_too() -> None:
    owner, live, run_id = await started()
    await change(owner, "/v1/cancel", {"run_id": run_id}, 3)
    live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    assert "`fencepost recover`" in (await listed(owner))["blocked"]["says"]


async def test_under_allow_a_schedule_is_blocked_only_at_max_concurrent_uncertain_runs() -> None:
    owner, live, run_id = await started(overlap="allow", max_concurrent=2)
    live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    assert (await listed(owner))["blocked"] is None
    other = await trigger_and_admit(owner, live, "tick", 3)
    assert (await listed(owner))["blocked"] is None
    live.commit(LoseOp(other, 1, "worker_out_of_contact"))
    assert (await listed(owner))["blocked"]["run_id"] == min(run_id, other)


async def test_next_promises_no_run_when_disabled_or_frozen() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK, TICK | {"name": "tock"}]}, 1)
    await change(owner, "/v1/freeze", {}, 2)
    waits = "waits for the unfreeze; then the latest one runs, up to 1 h late; `fencepost unfreeze` ends the freeze"
    assert [(each["skipped"], each["because"]) for each in await upcoming(owner)] == [("frozen", waits)] * 2
    says = "the cluster was frozen at 2026-01-01T00:00:00Z by olga; resume with `fencepost unfreeze`"
    rows = decoded(await owner.ask("GET", "/v1/schedules"))
    assert plain(schedule_text.schedules(decode(rows, list[ScheduleForm]))).endswith(
        f"\n\nNo new runs start: {says}"
    ), "said once for all"
    await change(owner, "/v1/disable", NAME, 3)
    says = "disabled; resume it with `fencepost enable demo/tick`"
    assert [(each["skipped"], each["because"]) for each in await upcoming(owner)] == [("disabled", says)] * 2
    await change(owner, "/v1/unfreeze", {}, 4)
    await change(owner, "/v1/enable", NAME, 5)
    assert "skipped" not in (await upcoming(owner))[0]


async def test_past_occurrences_are_not_forecast_as_skipped() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    owner.clock.now_ms = NOW_MS + 90_000
    await change(owner, "/v1/disable", NAME, 2)
    before, after = await upcoming(owner, after="2026-01-01T00:00:30Z")
    assert (before["at"], before["skipped"], after["skipped"]) == ("2026-01-01T00:01:00Z", None, "disabled")
