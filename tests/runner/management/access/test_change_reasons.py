"""The caller's reason for a change is stored in the audit log."""

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.access import event_routes
from tests.support.live_management import NAME, TICK, change, live_cluster
from tests.support.management import TENANT, VIEWER, decoded


async def test_the_audit_log_records_the_actor_and_reason_of_a_change() -> None:
    owner, follower, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1, because="quarter-end")
    await change(follower, "/v1/disable", NAME, 2, because="wrong rates")
    disabled, applied, acquired = decoded(await owner.ask("GET", "/v1/events", changes="true"))
    assert (disabled["actor"], disabled["op"], disabled["evidence"]) == ("olga", "disable", "wrong rates")
    assert (applied["op"], applied["evidence"], acquired["evidence"]) == ("apply", "quarter-end", None)


async def test_a_repeat_returns_the_first_result_and_adds_no_event() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    for _ in range(2):
        assert (await change(owner, "/v1/disable", NAME, 2, because="wrong rates")).status == 200
    events = decoded(await owner.ask("GET", "/v1/events", changes="true"))
    assert [each["op"] for each in events] == ["disable", "apply", "acquire"]


@pytest.mark.parametrize("words", ["", "  ", "two\nlines", "x" * 501])
async def test_an_invalid_reason_changes_nothing(words: str) -> None:
    owner, _, _ = live_cluster()
    reply = await change(owner, "/v1/apply", {"schedules": [TICK]}, 1, because=words)
    assert (reply.status, decoded(reply)["certainty"]) == (400, "not_done")


async def test_the_changes_filter_returns_no_more_than_all_events() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    await change(owner, "/v1/trigger", NAME, 2)
    every = decoded(await owner.ask("GET", "/v1/events", principal=VIEWER))
    assert len(every) >= len(decoded(await owner.ask("GET", "/v1/events", principal=VIEWER, changes="true")))
    assert live.is_owner


@pytest.mark.parametrize("who", [VIEWER, TENANT])
async def test_the_events_of_one_change_stay_on_one_page(who: Principal) -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | {"name": f"s{n}"} for n in range(5)]}, 1)
    await change(owner, "/v1/disable", {"namespace": TICK["namespace"], "name": "s1"}, 2)
    pages, before = list[list[str]](), {}
    while True:
        reply = await owner.ask("GET", "/v1/events", principal=who, changes="true", limit="2", **before)
        pages.append([each["op"] for each in decoded(reply)])
        if "Fencepost-Next" not in reply.headers:
            break
        before = {"before": reply.headers["Fencepost-Next"]}
    assert pages[0] == ["disable", *["apply"] * 5]
    assert [op for page in pages[1:] for op in page] == (["acquire"] if who is VIEWER else [])


@pytest.mark.parametrize("who", [VIEWER, TENANT])
async def test_a_change_with_too_many_events_continues_on_the_next_page(who, monkeypatch) -> None:
    monkeypatch.setattr(queries, "MAX_EXTRA_EVENTS", 2)
    monkeypatch.setattr(event_routes, "SLICE_ROWS", 2)
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | {"name": f"s{n}"} for n in range(9)]}, 1)
    pages, before = [], {}
    while True:
        reply = await owner.ask("GET", "/v1/events", principal=who, changes="true", limit="2", **before)
        pages.append([each["fact"]["name"] for each in decoded(reply) if each["op"] == "apply"])
        if "Fencepost-Next" not in reply.headers:
            break
        before = {"before": reply.headers["Fencepost-Next"]}
    assert max(map(len, pages)) == 4
    assert sorted(name for page in pages for name in page) == [f"s{n}" for n in range(9)]


async def test_a_run_event_names_its_schedule() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    await change(owner, "/v1/trigger", NAME, 2)
    trigger, apply, _ = decoded(await owner.ask("GET", "/v1/events", changes="true"))
    assert (trigger["schedule"], apply["schedule"]) == ("/".join(NAME.values()), None)
