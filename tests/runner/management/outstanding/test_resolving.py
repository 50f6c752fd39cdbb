"""Resolutions through the API. Times are hours after the schedule's creation."""

import shlex
from datetime import datetime

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import run_id as run_id_of
from fencepost.worker.protocol import Finish
from tests.support.live_management import NAME
from tests.support.management import CLUSTER, NOW_MS, RECOVERY, TOKENS, VIEWER, decoded
from tests.support.occurrences import HOUR_MS, HOURLY, REPORT, ScheduleDriver, at, hour_of, omitted_hours

REPLAY = {"include_skipped": True}
EVERY_OVERRIDE = {"include_skipped": True, "force": True, "succeeded": True}


@pytest.fixture
def site():
    return ScheduleDriver()


async def resolve(site, run_id, outcome="done", **more):
    return await site.post("resolve", {"run_id": run_id, "outcome": outcome}, because="by hand", **more)


async def resolve_range(site, first, last, outcome="done", name="tick", **more):
    """Resolve a range, assert that a dry run predicted the result, and return the response."""
    body = NAME | {"name": name, "from": at(first), "to": at(last), "outcome": outcome}
    preview = await site.post("resolve/range", body | {"dry_run": True}, **more)
    reply = await site.post("resolve/range", body, because="by hand", **more)
    assert all(reply.get(key) == preview.get(key) for key in ("changed", "left", "code"))
    return reply


def spans(rows):
    return [(hour_of(each["from"]), hour_of(each["to"]), each["count"], each["why"]) for each in rows]


async def skips(site, name="tick"):
    """Return each skip range's hours, count and outcome, oldest first."""
    rows = decoded(await site.owner.ask("GET", "/v1/runs", schedule=f"demo/{name}", until=at(1_000)))
    return [
        (hour_of(each["scheduled_for"]), hour_of(each["scheduled_until"]), each["count"], outcome(each))
        for each in reversed(rows)
        if each["run_id"] is None
    ]


def outcome(form):
    return form.get("resolution", {}).get("outcome")


async def run_printed(site, command):
    """Send the backfill that a printed command stands for."""
    _, verb, name, _, first, _, last, *flags = shlex.split(command)
    assert (verb, flags) == ("backfill", ["--include-skipped"])
    return await site.post("backfill", NAME | {"name": name.partition("/")[2], "from": first, "to": last} | REPLAY)


async def skipped_until(site, hour, *schedules):
    """Let the run of hour 1 block the occurrences up to `hour`, and then succeed."""
    await site.apply(HOURLY, *schedules)
    site.finish(site.block(hour))
    site.drain()


async def failed_run(site, *schedules):
    await site.apply(HOURLY, *schedules)
    attempt = site.block(1)
    site.finish(attempt, succeeded=False)
    return attempt[0]


async def test_part_of_a_skip_range_is_split_off_and_no_backfill_runs_it(site):
    await skipped_until(site, 7)
    assert spans((await resolve_range(site, 3, 4))["changed"]) == [(3, 4, 2, "overlap")]
    await resolve_range(site, 5.5, 6.5, "not_needed")
    assert await skips(site) == [
        (2, 2, 1, None),
        (3, 4, 2, "done"),
        (5, 5, 1, None),
        (6, 6, 1, "not_needed"),
        (7, 7, 1, None),
    ]
    assert site.drain() == [1]
    reply = await site.backfill(2, 7, **EVERY_OVERRIDE)
    assert omitted_hours(reply) == {3: "resolved_done", 4: "resolved_done", 6: "resolved_not_needed"}
    assert site.drain() == [1, 2, 5, 7]


async def test_a_range_is_corrected_or_undone_and_can_then_be_backfilled(site):
    await skipped_until(site, 4)
    await resolve_range(site, 2, 4)
    assert spans((await resolve_range(site, 2, 4))["left"]) == [(2, 4, 3, "resolved")]
    assert (await resolve_range(site, 4, 4, "not_needed"))["changed"][0]["replaces"] == "done"
    await resolve_range(site, 3, 3, "undo")
    await site.backfill(2, 4, **REPLAY)
    assert (site.drain(), await skips(site)) == ([1, 3], [(2, 2, 1, "done"), (4, 4, 1, "not_needed")])


async def test_later_skips_do_not_join_a_resolved_range(site):
    await site.apply(HOURLY)
    attempt = site.block(3)
    assert spans((await resolve_range(site, 1, 3))["left"]) == [(1, 1, 1, "has_run")]
    site.advance(4)
    assert await skips(site) == [(2, 3, 2, "done"), (4, 4, 1, None)]
    assert queries.run(site.db, attempt[0]).resolution is None


async def test_a_skip_range_of_any_size_is_resolved_at_once(site):
    await site.apply(NAME | {"every_s": 1, "command": {"argv": ["pay"]}, "catch_up": {"policy": "none"}})
    site.advance(3)
    assert spans((await resolve_range(site, 1, 2, "not_needed"))["changed"]) == [(1, 2, 3_601, "missed_window")]


async def test_a_range_that_the_calendar_no_longer_yields_is_resolved_only_whole(site):
    await skipped_until(site, 4)
    await site.post("delete")
    assert spans((await resolve_range(site, 3, 3))["left"]) == [(2, 4, 3, "indivisible")]
    assert spans((await resolve_range(site, 2, 4))["changed"]) == [(2, 4, 3, "overlap")]


async def test_an_occurrence_that_a_pause_left_out_is_recorded_only_while_it_is_resolved(site):
    await site.apply(HOURLY)
    await site.post("disable")
    site.advance(3.5)
    await site.post("enable")
    assert spans((await resolve_range(site, 1, 2))["changed"]) == [(1, 1, 1, "unrecorded"), (2, 2, 1, "unrecorded")]
    await resolve_range(site, 2, 3, "undo")
    assert await skips(site) == [(1, 1, 1, "done")]
    assert omitted_hours(await site.backfill(1, 3)) == {1: "resolved_done"}
    assert site.drain() == [2, 3]


async def test_a_catch_up_passes_over_the_resolved_start_of_a_pause_and_loses_nothing_else(site):
    await site.apply(HOURLY | {"catch_up": {"policy": "all", "window_s": 86_400}})
    await site.post("disable")
    site.advance(4.5)
    assert (await resolve_range(site, 2, 2))["code"] == "not_planned"
    await resolve_range(site, 1, 2)
    await site.post("enable", NAME | {"catch_up": True})
    site.advance(4.6)
    assert site.drain() == [3, 4]


async def test_a_range_refuses_future_times(site):
    await skipped_until(site, 3)
    assert (await resolve_range(site, 2, 3.5))["code"] == "in_future"
    assert await skips(site) == [(2, 3, 2, None)]


async def test_cluster_version_9_refuses_times_that_await_an_upstream(site, monkeypatch):
    monkeypatch.setattr(Feature.WAITING_RESOLUTIONS, "since", 99)
    await site.apply(HOURLY, REPORT, REPORT | {"name": "mail", "after": "report"})
    attempt = site.block(1)
    for name in ("report", "mail"):
        assert (await resolve_range(site, 1, 1, name=name))["code"] == "awaits_upstream"
    site.finish(attempt)
    site.drain()
    assert (site.launched["report"], site.launched["mail"]) == ([1], [1])


async def test_no_upstream_rerun_starts_a_resolved_dependant(site):
    run_id = await failed_run(site, REPORT)
    assert spans((await resolve_range(site, 1, 1, name="report"))["changed"]) == [(1, 1, 1, "not_succeeded")]
    await site.post("rerun", {"run_id": run_id})
    assert (site.drain(), site.launched.get("report")) == ([1, 1], None)


async def test_no_upstream_backfill_starts_a_resolved_dependant(site):
    await skipped_until(site, 3, REPORT)
    await resolve_range(site, 2, 2, "not_needed", name="report")
    await site.backfill(2, 3, **REPLAY)
    assert (site.drain(), site.launched["report"]) == ([1, 2, 3], [1, 3])


async def test_the_dependant_of_a_done_run_starts_only_by_the_printed_backfill(site):
    run_id = await failed_run(site, REPORT)
    assert (await resolve(site, run_id, "not_needed"))["commands"] == []
    command = f"fencepost backfill demo/report --from {at(1)} --to {at(1)} --include-skipped"
    assert (await run_printed(site, command))["runs"] == []
    assert (await resolve(site, run_id))["commands"] == [command]
    assert (site.drain(), site.launched.get("report")) == ([1], None)
    await run_printed(site, command)
    assert (site.drain(), site.launched["report"]) == ([1], [1])
    assert (await resolve(site, run_id))["commands"] == []


async def test_the_dependant_of_a_done_range_starts_only_by_the_printed_backfill(site):
    await skipped_until(site, 6, REPORT)
    (command,) = (await resolve_range(site, 3, 5))["commands"]
    site.drain()
    assert site.launched["report"] == [1]
    await run_printed(site, command)
    assert (site.drain(), site.launched["report"]) == ([1], [1, 3, 4, 5])


async def test_no_backfill_is_printed_for_a_dependant_that_may_have_run(site):
    run_id = await failed_run(site, REPORT)
    site.restore(1.5)
    assert (await resolve(site, run_id))["commands"] == []


@pytest.mark.parametrize(("is_resolved", "launched"), [(False, [1, 2, 3]), (True, [1])])
async def test_a_rewind_does_not_plan_resolved_occurrences_again(site, is_resolved, launched):
    await site.apply(HOURLY | {"catch_up": {"policy": "none"}})
    site.advance(1, work=True)
    site.advance(3.5)
    if is_resolved:
        await resolve_range(site, 2, 3)
    site.clock.now_ms = NOW_MS + HOUR_MS + 1
    while not site.live.commit(RewindClock(Operation("olga", site.key(), "d"), site.clock.now_ms)).detail["finished"]:
        pass
    site.advance(2, 3, work=True)
    assert site.drain() == launched


async def test_a_success_that_a_restore_lost_contradicts_an_occurrence_without_a_run(site):
    await site.apply(HOURLY)
    site.restore(2.5)
    await resolve_range(site, 1, 1, "not_needed")
    schedule_id = queries.schedule_named(site.db, "demo", "tick").schedule_id
    lost = run_id_of(CLUSTER, schedule_id, at(1), NOW_MS + HOUR_MS)
    report = Finish(run_id=lost, attempt=1, incarnation="a", ledger="l", succeeded=True, ended_ms=NOW_MS + HOUR_MS)

    async def contradictions():
        site.live.commit(ReportOp("w1", report))
        conditions = decoded(await site.owner.ask("GET", "/v1/status"))["conditions"]
        return [each["key"] for each in conditions if each["name"] == "outstanding"]

    assert await contradictions() == [f"outstanding/demo/tick@{at(1)}"]
    await resolve_range(site, 1, 1, "not_needed")
    assert await contradictions() == []


async def test_a_resolution_survives_a_rename_and_pruned_work_still_needs_force(site):
    await skipped_until(site, 2)
    await resolve_range(site, 2, 2)
    await site.apply(HOURLY | {"name": "tock", "renamed_from": "tick"}, source="file")
    assert await skips(site, "tock") == [(2, 2, 1, "done")]
    await site.apply(HOURLY | {"renamed_from": "tock"}, source="file")
    site.prune(24 * 40)
    assert omitted_hours(await site.backfill(2, 2, **REPLAY)) == {2: "pruned"}


@pytest.mark.parametrize("has_run", [False, True])
async def test_retention_counts_from_the_resolution_so_a_forced_backfill_passes_over_old_work(site, has_run):
    run_id = await failed_run(site)
    if not has_run:
        site.prune(24 * 31)
    site.clock.now_ms = NOW_MS + 24 * 32 * HOUR_MS
    await (resolve(site, run_id) if has_run else resolve_range(site, 1, 1))
    site.prune(24 * 61)
    assert omitted_hours(await site.backfill(1, 1, force=True)) == {1: "resolved_done"}
    site.prune(24 * 63)
    assert omitted_hours(await site.backfill(1, 1)) == {1: "pruned"}


async def test_why_and_show_name_who_decided_and_hide_the_reason_from_viewers(site):
    await site.apply(HOURLY)
    attempt = site.block(2)
    site.finish(attempt, succeeded=False)
    await resolve(site, attempt[0])
    await resolve_range(site, 2, 2, "not_needed")
    run, skip = await site.why(1, 2)
    assert (run["what"], run["says"].partition(";")[0]) == ("Failed", "resolved as done by olga")
    assert (skip["what"], skip["says"].partition(";")[0]) == ("overlap", "resolved as not needed by olga")
    assert ("backfill" in skip["says"], skip["resolution"]["because"]) == (False, "by hand")
    shown = decoded(await site.owner.ask("GET", f"/v1/runs/{attempt[0]}"))
    assert (shown["resolution"]["because"], shown["may_be_complete"]) == ("by hand", True)
    assert datetime.fromisoformat(shown["resolution"]["at"]) == datetime.fromisoformat(at(2))
    assert decoded(await site.owner.ask("GET", "/v1/schedules"))[0]["last"]["resolved"] is True
    span = NAME | {"from": at(1), "to": at(2)}
    for path, query in ((f"runs/{attempt[0]}", {}), ("runs", {}), ("why", span), ("events", {"changes": "true"})):
        body = (await site.owner.ask("GET", f"/v1/{path}", principal=VIEWER, **query)).body
        assert (b"done" in body, b"by hand" in body) == (True, False)


async def test_the_audit_log_of_a_namespace_lists_each_resolution_once(site, monkeypatch):
    tenant = Principal("tom", "operator", namespaces=frozenset({"demo"}))
    monkeypatch.setitem(TOKENS, tenant, b"tenant-token-000009")
    await skipped_until(site, 5)
    await resolve_range(site, 3, 4)
    await resolve_range(site, 4, 4, "undo")
    events = decoded(await site.owner.ask("GET", "/v1/events", changes="true", principal=tenant))
    assert [(each["op"], each["actor"], each["why"], each["evidence"]) for each in events[:-1]] == [
        ("resolve", "olga", f"resolution removed: demo/tick {at(4)} to {at(4)}, 1 in all", "by hand"),
        ("resolve", "olga", f"done: demo/tick {at(3)} to {at(4)}, 2 in all", "by hand"),
    ]


async def test_a_reason_and_the_right_credential_are_required(site, monkeypatch):
    outsider = Principal("otto", "operator", namespaces=frozenset({"other"}))
    monkeypatch.setitem(TOKENS, outsider, b"outsider-token-0008")
    run_id = await failed_run(site)
    assert (await site.post("resolve", {"run_id": run_id, "outcome": "done"}))["status"] == 400
    assert (await resolve(site, run_id, principal=outsider))["code"] == "no_such_run"
    assert (await resolve_range(site, 1, 1, principal=outsider))["status"] == 403
    assert (await resolve(site, run_id, principal=RECOVERY))["code"] == "not_quiesced"
    batch = {"run_ids": [run_id], "outcome": "done"}
    for principal, code in ((outsider, "no_such_run"), (RECOVERY, "not_quiesced")):
        (result,) = (await site.post("resolve/batch", batch, because="by hand", principal=principal))["results"]
        assert result["refusal"]["code"] == code
    assert queries.run(site.db, run_id).resolution is None


async def test_redelivering_an_endpoint_passes_over_resolved_webhooks_and_counts_them(site):
    hook = NAME | {"cron": "0 * * * *", "webhook": {"endpoint": "hook"}, "deadline_s": 60}
    endpoint = NAME | {"name": "hook", "url": "https://example.org/hook", "sign_with": []}
    await site.post("apply", {"endpoints": [endpoint], "schedules": [hook]})
    site.advance(1, 4.5)
    (expired,) = decoded(await site.owner.ask("GET", "/v1/deliveries"))[-1:]
    await resolve(site, expired["run_id"])
    await resolve_range(site, 2, 3)
    reply = await site.post("redeliver", {"endpoint": "demo/hook", "since": at(0), "delivered": True})
    assert ([queries.run(site.db, each).occurrence for each in reply["runs"]], reply["resolved"]) == ([at(4)], 3)
