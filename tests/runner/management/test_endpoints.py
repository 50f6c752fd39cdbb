"""Viewing and changing endpoints and deliveries, on the real checkpoint."""

from typing import Any

import pytest

from fencepost.runner.checkpoint.apply.runs.admission import binding_of
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol import Finish
from tests.support.live_management import LiveOwner, change, live_cluster
from tests.support.management import TENANT, Voter, decoded

LEDGER = {"namespace": "demo", "name": "ledger", "url": "https://ledger.example/hook", "sign_with": ["s"]}
HOOK = {"namespace": "demo", "name": "close", "every_s": 3_600, "webhook": {"endpoint": "ledger", "body": "hidden"}}
NAME = {"namespace": "demo", "name": "ledger"}


async def test_an_endpoint_is_applied_listed_shown_and_deleted_once_nothing_uses_it() -> None:
    owner, follower, _ = live_cluster()
    body = {"endpoints": [LEDGER | {"headers": {"X-Token": {"secret": "t"}, "X-Plain": "seen"}}], "schedules": [HOOK]}
    preview = decoded(await owner.ask("POST", "/v1/apply", body, dry_run="true"))
    assert (preview["endpoints"], preview["new_endpoints"]) == (["demo/ledger"], ["demo/ledger"])
    assert decoded(await change(follower, "/v1/apply", body, 1))["endpoints"] == ["demo/ledger"]
    preview = decoded(await owner.ask("POST", "/v1/apply", body, dry_run="true"))
    assert (preview["endpoints"], preview["unchanged"]) == ([], ["demo/close"])
    reply = await owner.ask("GET", "/v1/endpoints")
    (row,) = decoded(reply)
    assert (row["state"], row["headers"], row["places"], row["waiting"]) == ("well", ["X-Plain", "X-Token"], 10, 0)
    assert row["url"] == "https://ledger.example/…", "what follows the host is often the secret itself"
    assert b"seen" not in reply.body, "what a header holds may be secret, however it was written"
    shown = decoded(await owner.ask("GET", "/v1/schedules/demo/close"))
    assert [each["name"] for each in shown["endpoints"]] == ["ledger"]
    assert decoded(await owner.ask("POST", "/v1/apply", shown, dry_run="true"))["unchanged"] == ["demo/close"]
    assert decoded(await owner.ask("GET", "/v1/schedules/demo/ledger"))["schedules"] == []
    refused = await change(owner, "/v1/endpoints/delete", NAME, 2)
    assert (refused.status, decoded(refused)["schedule"]) == (409, "demo/close")
    await change(owner, "/v1/delete", {"namespace": "demo", "name": "close"}, 3)
    assert (await change(owner, "/v1/endpoints/delete", NAME, 4)).status == 200
    assert decoded(await owner.ask("GET", "/v1/endpoints")) == []


async def test_a_remote_job_needs_an_endpoint_in_its_namespace_and_blocks_its_deletion() -> None:
    owner, _, _ = live_cluster()
    job = {"namespace": "demo", "name": "render", "every_s": 3_600, "remote": {"endpoint": "ledger", "body": "hidden"}}
    refused = await change(owner, "/v1/apply", {"schedules": [job]}, 1)
    assert (refused.status, "endpoint" in decoded(refused)["detail"]) == (422, True)
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [job]}, 2)
    reply = await owner.ask("GET", "/v1/schedules")
    (row,) = decoded(reply)
    assert (row["endpoint"], row["overlap"], row["on_unknown"]) == ("ledger", "skip", "hold")
    assert b"hidden" not in reply.body
    shown = decoded(await owner.ask("GET", "/v1/schedules/demo/render"))
    assert [each["name"] for each in shown["endpoints"]] == ["ledger"]
    assert decoded(await owner.ask("POST", "/v1/apply", shown, dry_run="true"))["unchanged"] == ["demo/render"]
    assert decoded(await change(owner, "/v1/endpoints/delete", NAME, 3))["schedule"] == "demo/render"
    await change(owner, "/v1/trigger", {"namespace": "demo", "name": "render"}, 4)
    assert decoded(await owner.ask("GET", "/v1/deliveries")) == [], "it is no webhook"


async def test_webhook_content_is_not_listed() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK]}, 1)
    reply = await owner.ask("GET", "/v1/schedules")
    (row,) = decoded(reply)
    assert (row["endpoint"], row["overlap"], row["on_unknown"], row["deadline_s"]) == ("ledger", None, None, 86_400)
    assert b"hidden" not in reply.body


async def test_a_delivery_can_be_redelivered() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK]}, 1)
    run_id = decoded(await change(owner, "/v1/trigger", {"namespace": "demo", "name": "close"}, 2))["run_id"]
    refused = await change(owner, "/v1/redeliver", {"run_id": run_id}, 3)
    assert (refused.status, decoded(refused)["reason"]) == (409, "not_ended")
    await change(owner, "/v1/cancel", {"run_id": run_id}, 4)
    assert decoded(await change(owner, "/v1/redeliver", {"run_id": run_id}, 5))["runs"] == [run_id]
    assert decoded(await owner.ask("GET", "/v1/endpoints"))[0]["waiting"] == 1


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"url": "ftp://a.example"}, "url: invalid url"),
        ({"url": "https://user:pw@a.example"}, "url: it contains a password"),
        ({"headers": {"a b": "c"}}, "invalid header name"),
        ({"headers": {"a": "c\r\nd: e"}}, "contains a line break"),
        ({"sign_with": ["a", "a"]}, "a secret is named twice"),
        ({"timeout_ms": 600_001}, "timeout_ms: it is out of range"),
        ({"places": 0}, "places: 0 is out of range"),
    ],
)
async def test_an_invalid_endpoint_is_rejected(changes: dict[str, Any], words: str) -> None:
    owner, _, _ = live_cluster()
    reply = await change(owner, "/v1/apply", {"endpoints": [LEDGER | changes]}, 1)
    assert reply.status == 422
    assert words in decoded(reply)["detail"]
    assert "pw" not in decoded(reply)["detail"].replace("password", "")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"webhook": {"endpoint": "absent"}}, "endpoint does not exist"),
        ({"overlap": "skip"}, "overlap: does not apply to webhooks"),
        ({"catch_up": {}}, "catch_up: does not apply to webhooks"),
        ({"on_unknown": "hold"}, "on_unknown: does not apply to webhooks"),
        ({"retry": {"on_exit_codes": [1]}}, "only a command has an exit code"),
        ({"deadline_s": 59}, "deadline_s: 59 s is out of range"),
        ({"command": {"argv": ["true"]}}, "exactly one of command, webhook, call, remote and pod"),
        ({"webhook": None}, "exactly one of command, webhook, call, remote and pod"),
        ({"webhook": None, "command": {"argv": ["true"]}, "deadline_s": 60}, "deadline_s: applies only to webhooks"),
    ],
)
async def test_settings_incompatible_with_a_webhook_are_rejected(changes: dict[str, Any], words: str) -> None:
    owner, _, _ = live_cluster()
    reply = await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK | changes]}, 1)
    assert reply.status == 422
    assert words in decoded(reply)["detail"]


async def test_show_reports_what_a_delivery_waits_for() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK]}, 1)
    runs = [
        decoded(await change(owner, "/v1/trigger", {"namespace": "demo", "name": "close"}, key))["run_id"]
        for key in (2, 3, 4)
    ]

    async def waits() -> str:
        reason = decoded(await owner.ask("GET", f"/v1/runs/{runs[-1]}"))["waits_for"]
        assert isinstance(reason, str)
        return reason

    assert await waits() == "a worker of pool default that sends webhooks and has a free slot; see `fencepost status`"
    for run_id in runs[:2]:
        await _fail(live, owner, run_id, 410)
    assert await waits() == (
        "endpoint demo/ledger, which is disabled; resume with `fencepost endpoint enable demo/ledger`"
    )


async def test_next_try_is_omitted_when_no_retry_will_happen() -> None:
    owner, _, live = live_cluster()
    short = HOOK | {"name": "short", "deadline_s": 60}
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK, short]}, 1)
    names = ["short"] * 5 + ["close"] * 2
    runs = [
        decoded(await change(owner, "/v1/trigger", {"namespace": "demo", "name": name}, key))["run_id"]
        for key, name in enumerate(names, 2)
    ]
    owner.clock.now_ms += 1_000
    for run_id in runs[:5]:
        await _fail(live, owner, run_id)
    listed = decoded(await owner.ask("GET", "/v1/deliveries"))
    assert {(row["schedule"], row["next_try"]) for row in listed} == {
        ("short", None),
        ("close", "2026-01-01T00:01:01Z"),
    }, "the endpoint rests until after the deadline of the short ones"
    for run_id in runs[5:]:
        owner.clock.now_ms += 61_000
        await _fail(live, owner, run_id, 410)
    (endpoint,) = decoded(await owner.ask("GET", "/v1/endpoints"))
    assert (endpoint["state"], endpoint["next_try"]) == ("off", None)


ALL: dict[str, Any] = {"endpoint": "demo/ledger", "since": "2026-01-01T00:00:00Z"}


async def test_dead_letters_are_listed_and_redelivered_from_a_given_time() -> None:
    owner, _, live = live_cluster()
    every_minute = HOOK | {"every_s": 60, "retry": {"attempts": 1}}
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [every_minute]}, 1)
    (row,) = queries.schedules(owner.db)
    first_ms = row.anchor_ms + 60_000
    owner.clock.now_ms = first_ms + 9 * 60_000
    gap = Missed(first_ms, first_ms + 4 * 60_000, 5, "missed_window")
    plan = (row.schedule_id, row.definition_revision, row.watermark_ms, owner.clock.now_ms)
    (run_id,) = live.commit(Materialise(*plan, (gap,), (first_ms + 5 * 60_000,))).detail["runs"]
    await _fail(live, owner, run_id)
    listed = decoded(await owner.ask("GET", "/v1/deliveries"))
    assert [(each["state"], each["count"], each["last_answer"]) for each in listed] == [
        ("Failed", 1, "HTTP 503"),
        ("Skipped", 5, None),
    ]
    assert decoded(await owner.ask("GET", "/v1/deliveries", state="Succeeded", endpoint="demo/ledger")) == []
    since = format_timestamp(first_ms + 2 * 60_000)
    span = {"namespace": "demo", "name": "close", "from": since, "to": since}
    (explanation,) = decoded(await owner.ask("GET", "/v1/why", **span))
    assert f"run `fencepost redeliver --endpoint demo/ledger --since {since}`" in explanation["says"]
    would = decoded(await owner.ask("POST", "/v1/redeliver", ALL | {"since": since, "dry_run": True}, key=None))
    assert (would["count"], would["runs"], would["missed"][0]["count"], would["more_from"]) == (4, [run_id], 3, None)
    done = decoded(await change(owner, "/v1/redeliver", ALL | {"since": since}, 2))
    assert (len(done["runs"]), done["left"]) == (4, [])
    listed = decoded(await owner.ask("GET", "/v1/deliveries"))
    assert [(each["state"], each["count"]) for each in listed] == [("Pending", 1)] * 4 + [("Skipped", 2)]
    again = await change(owner, "/v1/redeliver", ALL | {"since": since}, 2)
    assert decoded(again)["again"], "the same key, the same answer"
    nothing = await change(owner, "/v1/redeliver", ALL | {"since": since}, 3)
    assert (nothing.status, "no delivery to demo/ledger failed or was missed" in decoded(nothing)["detail"]) == (
        409,
        True,
    )


async def test_redelivery_to_a_disabled_endpoint_is_rejected_with_advice() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK | {"retry": {"attempts": 1}}]}, 1)
    close = {"namespace": "demo", "name": "close"}
    runs = [decoded(await change(owner, "/v1/trigger", close, key))["run_id"] for key in (2, 3)]
    for run_id in runs:
        await _fail(live, owner, run_id, 410)
    single = await change(owner, "/v1/redeliver", {"run_id": runs[0]}, 4)
    assert (single.status, decoded(single)["reason"]) == (409, "endpoint_disabled")
    answers = [
        await change(owner, "/v1/redeliver", ALL, 5),
        await owner.ask("POST", "/v1/redeliver", ALL | {"dry_run": True}, key=None),
    ]
    for reply in answers:
        assert (reply.status, "`fencepost endpoint enable demo/ledger` first" in decoded(reply)["detail"]) == (
            409,
            True,
        )
    assert [row["state"] for row in decoded(await owner.ask("GET", "/v1/deliveries"))] == ["Failed", "Failed"]
    await change(owner, "/v1/endpoints/enable", NAME, 6)
    delayed_duplicate = await change(owner, "/v1/redeliver", {"run_id": runs[0]}, 4)
    assert decoded(delayed_duplicate)["reason"] == "endpoint_disabled"
    done = decoded(await change(owner, "/v1/redeliver", ALL, 7))
    assert sorted(done["runs"]) == sorted(runs)
    repeated = await change(owner, "/v1/redeliver", ALL, 7)
    assert decoded(repeated)["again"]


async def test_bulk_redelivery_is_bounded_and_returns_a_cursor() -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK | {"every_s": 1}]}, 1)
    (row,) = queries.schedules(owner.db)
    first_ms = row.anchor_ms + 1_000
    last_ms = owner.clock.now_ms = first_ms + 2_499_000
    plan = (row.schedule_id, row.definition_revision, row.watermark_ms, last_ms)
    live.commit(Materialise(*plan, (Missed(first_ms, last_ms, 2_500, "missed_window"),), ()))
    since, counts = format_timestamp(first_ms), []
    for n in (2, 3, 4):
        would = decoded(await owner.ask("POST", "/v1/redeliver", ALL | {"since": since, "dry_run": True}, key=None))
        done = decoded(await change(owner, "/v1/redeliver", ALL | {"since": since}, n))
        counts.append(len(done["runs"]))
        assert done.get("more_from") == would["more_from"]
        since = would["more_from"]
    assert (counts, since) == ([1_000, 1_000, 500], None)


@pytest.mark.parametrize(("count", "expected"), [(2, (2, [])), (3, (0, [3]))])
async def test_a_skip_range_is_redelivered_only_if_its_trigger_reproduces_it(count, expected) -> None:
    owner, _, live = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": [HOOK | {"every_s": 60}]}, 1)
    (row,) = queries.schedules(owner.db)
    first_ms = row.anchor_ms + 60_000
    owner.clock.now_ms = first_ms + 60_000
    plan = (row.schedule_id, row.definition_revision, row.watermark_ms, owner.clock.now_ms)
    live.commit(Materialise(*plan, (Missed(first_ms, first_ms + 60_000, count, "missed_window"),), ()))
    await change(owner, "/v1/apply", {"schedules": [HOOK | {"every_s": 7}]}, 2)
    would = decoded(await owner.ask("POST", "/v1/redeliver", ALL | {"dry_run": True}, key=None))
    assert (would["count"], [each["count"] for each in would["unclear"]]) == expected


@pytest.mark.parametrize(
    "body", [{}, {"endpoint": "demo/ledger"}, ALL | {"run_id": "r"}, {"run_id": "r", "dry_run": True}]
)
async def test_a_redelivery_names_one_run_or_all_of_an_endpoint(body: dict[str, Any]) -> None:
    owner, _, _ = live_cluster()
    assert (await change(owner, "/v1/redeliver", body, 1)).status == 400


async def test_another_tenants_endpoint_is_not_found() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"endpoints": [LEDGER | {"namespace": "other"}]}, 1)
    for path in ("/v1/endpoints", "/v1/deliveries"):
        assert decoded(await owner.ask("GET", path, principal=TENANT)) == []
    reply = await owner.ask("GET", "/v1/deliveries", endpoint="other/ledger", principal=TENANT)
    assert reply.status == 404
    body = ALL | {"endpoint": "other/ledger"}
    assert (await change(owner, "/v1/redeliver", body, 2, principal=TENANT)).status == 404


async def _fail(live: LiveOwner, owner: Voter, run_id: str, status: int = 503) -> None:
    assert live.commit(ClaimOp(run_id, 1, "w1", "a4", "l1", ("default",))).kind == "claimed"
    run, (attempt,) = queries.run(owner.db, run_id), queries.attempts(owner.db, run_id)
    assert run is not None
    assert live.commit(AdmitOp("w1", binding_of(queries.head(owner.db), run, attempt), "x1")).kind == "granted"
    of = {"run_id": run_id, "attempt": 1, "incarnation": "a4", "ledger": "l1"}
    report = Finish(**of, succeeded=False, reason="http", http_status=status, ended_ms=owner.clock.now_ms)
    assert live.commit(ReportOp("w1", report)).kind == "recorded"


@pytest.mark.parametrize("failed", [0, 2, 4])
@pytest.mark.parametrize("by_cursor", [False, True])
async def test_redelivery_splits_deliveries_that_share_a_time(failed, by_cursor, monkeypatch):
    monkeypatch.setattr("fencepost.runner.management.api.webhooks.deliveries.MAX_WAITING", 3)
    owner, _, live = live_cluster()
    hooks = [HOOK | {"name": f"hook-{n}", "every_s": 60, "retry": {"attempts": 1}} for n in range(4)]
    await change(owner, "/v1/apply", {"endpoints": [LEDGER], "schedules": hooks}, 1)
    rows = list(queries.schedules(owner.db))
    at_ms = owner.clock.now_ms = rows[0].anchor_ms + 60_000
    for n, row in enumerate(rows):
        plan = (row.schedule_id, row.definition_revision, row.watermark_ms, at_ms)
        if n < failed:
            (run_id,) = live.commit(Materialise(*plan, (), (at_ms,))).detail["runs"]
            await _fail(live, owner, run_id)
        else:
            live.commit(Materialise(*plan, (Missed(at_ms, at_ms, 1, "missed_window"),), ()))
    first = decoded(await change(owner, "/v1/redeliver", ALL | {"since": format_timestamp(at_ms)}, 2))
    resume = {"since": first["more_from"]}
    if by_cursor:  # the first batch fails again before the second is requested
        owner.db.execute("UPDATE runs SET state = 'Failed', ended_ms = ?", (at_ms,))
        resume["after"] = first["cursor"]
    second = decoded(await change(owner, "/v1/redeliver", ALL | resume, 3))
    assert (len(first["runs"]), len(second["runs"]), second.get("more_from")) == (3, 1, None)
    assert len({*first["runs"], *second["runs"]}) == 4
