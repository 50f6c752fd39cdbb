"""GET /v1/decisions lists what awaits a decision, and nothing else."""

from unittest.mock import Mock

import msgspec
import pytest

from fencepost.client.grouping import group_by
from fencepost.cluster.http.auth import Principal
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.runner.checkpoint.tables.outstanding import job_shapes, unsuccessful
from fencepost.runner.management.api.outstanding import decision_routes
from fencepost.runner.management.api.parameters import bad_request
from tests.support.management import OPERATOR, TENANT
from tests.support.required import DAY_MS, chain, schedule, site_with
from tests.support.undecided import (
    Expected,
    attest,
    build_incident,
    lose,
    optional,
    resolve,
    resolve_minutes,
    skipped,
    submit,
)

VIEWER = Principal("vera", "viewer")
TRACEBACK = 'Traceback (most recent call last):\n  File "pay.py", line 7, in pay\n    send()\nOSError: {}'


async def listed(site, principal=OPERATOR, **query):
    items = []
    while True:
        reply = await site.voter.ask("GET", "/v1/decisions", principal=principal, **query)
        assert reply.status == 200, reply.body
        items += msgspec.json.decode(reply.body, type=list[DecisionForm])
        if (after := dict(reply.headers).get("Fencepost-Next")) is None:
            return items
        query["after"] = after


async def found(site, **query):
    return sorted(Expected(each.key, each.cause, each.count) for each in await listed(site, **query))


def fail_with(site, run_id, message):
    tail = TRACEBACK.format(message)
    site.report(site.launch(run_id), succeeded=False, reason="raised", tail=tail, ended_ms=site.clock.now_ms)
    return run_id


@pytest.mark.parametrize("query", [{}, {"brief": "true"}, {"limit": "1"}, {"namespace": "demo"}])
async def test_every_kind_of_item_is_listed_once(query):
    site, expected = await build_incident()
    assert await found(site, **query) == sorted(expected)


async def test_pages_that_end_at_a_bound_of_the_search_lose_nothing(monkeypatch):
    site, expected = await build_incident()
    monkeypatch.setattr(unsuccessful, "SLICE_ROWS", 2)
    for name in ("MAX_SLICES", "MAX_JUDGED"):
        monkeypatch.setattr(decision_routes, name, 1)
        assert await found(site) == sorted(expected)


async def test_states_divide_the_list():
    site, expected = await build_incident()
    parts = [await found(site, state=state) for state in ("Unknown,Cancelling", "Failed,Quiesced,Cancelled", "Skipped")]
    assert [len(each) for each in parts] == [1, 7, 7]
    assert sorted(item for part in parts for item in part) == sorted(expected)


async def test_the_commands_of_the_items_empty_the_list():
    site, _ = await build_incident()
    for item in await listed(site, state="Unknown"):
        attest(site, item.run_id)
    for item in await listed(site):
        await site.follow(item.advice.resolve_command)
    assert await found(site) == []


@pytest.mark.parametrize(("name", "minutes"), [("index", [1]), ("mail", [1, 2, 3]), ("sync", [2, 3])])
async def test_the_action_of_a_range_runs_exactly_its_occurrences(name, minutes):
    site, _ = await build_incident()
    (item,) = await listed(site, schedule=f"demo/{name}", state="Skipped")
    assert "first and last" not in item.advice.note
    runs = (await site.follow(item.advice.offered_command))["runs"]
    assert [(await site.get(f"/v1/runs/{each}"))["scheduled_for"] for each in runs] == list(map(site.at, minutes))
    assert await found(site, schedule=f"demo/{name}", state="Skipped") == []


async def test_a_schedule_includes_only_the_dependants_that_no_longer_wait_for_it():
    site = await site_with(*chain())
    load = site.fail(site.due(1, "load"))
    assert await found(site, schedule="demo/load") == [Expected(load, "failed")]
    await resolve(site, load)
    assert await found(site, schedule="demo/load") == [skipped(site, "check", 1, "upstream_done")]
    await resolve_minutes(site, "check", 1, 1)
    assert await found(site, schedule="demo/load") == [skipped(site, "payout", 1, "outstanding")]


async def test_a_dependant_needs_no_decision_while_its_upstream_is_rerun():
    site = await site_with(*chain())
    await site.post("/v1/rerun", {"run_id": site.fail(site.due(1, "load"))})
    assert await found(site) == []


async def test_only_the_undecided_occurrences_after_done_work_are_listed():
    site = await site_with(optional("load"), optional("index", after="load"))
    site.skip(1, 9, name="load")
    await resolve_minutes(site, "load", 2, 8)
    await resolve_minutes(site, "load", 1, 1, "not_needed")
    await resolve_minutes(site, "load", 9, 9, "not_needed")
    await resolve_minutes(site, "index", 4, 5, "not_needed")
    await site.named("/v1/backfill", "index", **{"from": site.at(7), "to": site.at(7)})
    assert await found(site) == [
        skipped(site, "index", 2, "upstream_done", 2),
        skipped(site, "index", 6, "upstream_done"),
        skipped(site, "index", 8, "upstream_done"),
    ]


async def test_a_recorded_range_is_cut_to_the_times_that_are_done_upstream():
    site = await site_with(*chain())
    site.skip(1, 6, name="load")
    site.succeed(site.due(7, "load"))
    site.work()
    assert skipped(site, "load", 1, "awaited", 6) in await found(site)
    await resolve_minutes(site, "load", 2, 4)
    (item,) = await listed(site, schedule="demo/check")
    assert (item.at, item.until, item.count, item.upstreams) == (site.at(2), site.at(4), 3, ("demo/load",))
    assert len((await site.follow(item.advice.offered_command))["runs"]) == 3


async def test_an_upstreams_skip_is_listed_only_where_a_dependant_waits():
    site = await site_with(optional("load"), schedule(after="load"))
    site.skip(1, 6, name="load")
    site.succeed(site.due(7, "load"))
    site.work()
    await resolve_minutes(site, "payout", 1, 4, "not_needed")
    assert await found(site) == [skipped(site, "load", 5, "awaited", 2), skipped(site, "payout", 5, "outstanding", 2)]


async def test_a_dependant_is_not_listed_for_the_time_before_it_existed():
    site = await site_with(optional("load"))
    site.skip(1, 2, name="load")
    site.clock.now_ms += 1_000
    await site.apply(optional("index", after="load"))
    site.skip(3, 4, name="load")
    await resolve_minutes(site, "load", 1, 4)
    assert await found(site) == [skipped(site, "index", 3, "upstream_done", 2)]


async def test_after_a_day_only_required_and_interrupted_jobs_remain():
    site = await site_with()
    site.fail(await submit(site, "optional", required=False))
    required = site.fail(await submit(site, "required"))
    interrupted = attest(site, lose(site, await submit(site, "lost", required=False)))
    site.clock.now_ms += DAY_MS + 1
    assert await found(site) == sorted([Expected(required, "outstanding"), Expected(interrupted, "interrupted")])


async def test_an_item_has_the_details_of_its_run():
    site, _ = await build_incident()
    for item in await listed(site, state="Failed,Quiesced,Unknown"):
        shown, embedded = await site.get(f"/v1/runs/{item.run_id}"), msgspec.json.decode(msgspec.json.encode(item.run))
        assert all(event in shown["events"] for event in embedded["events"])
        assert embedded | {"events": []} == shown | {"events": []}


async def test_the_revision_shows_a_rerun_that_failed_again():
    site = await site_with()
    run_id = site.fail(site.due(1))
    (before,) = await listed(site, brief="true")
    await site.post("/v1/rerun", {"run_id": run_id})
    site.fail(run_id)
    (after,) = await listed(site, brief="true")
    assert (after.key, after.run) == (before.key, None)
    assert after.revision > before.revision


async def test_errors_are_whole_and_only_for_those_who_may_read_output():
    site = await site_with()
    message = f"{'the relay refused it, ' * 20}so nothing was sent"
    fail_with(site, await submit(site, "mine", call={"task": "pay", "args": {"card": "secret"}}), message)
    site.fail(await submit(site, "theirs", namespace="other"))
    (item,) = await listed(site, TENANT)
    assert (item.job_id, item.errors, item.call.args) == ("mine", (f"OSError: {message}",), {"card": "secret"})
    seen_by_viewer = msgspec.json.encode(await listed(site, VIEWER)).decode()
    assert ["theirs" in seen_by_viewer, "relay" in seen_by_viewer, "secret" in seen_by_viewer] == [True, False, False]
    assert await listed(site, TENANT, namespace="other") == []
    assert (await site.voter.ask("GET", "/v1/decisions", principal=TENANT, schedule="other/job:theirs")).status == 404


@pytest.mark.parametrize("query", [{"state": "Succeeded"}, {"state": "Failed,"}, {"after": "x"}, {"limit": "0"}])
async def test_a_bad_parameter_is_named(query):
    reply = await (await site_with()).voter.ask("GET", "/v1/decisions", **query)
    assert reply.status == 400
    assert next(iter(query)).encode() in reply.body


async def test_a_group_has_one_kind_of_failure_and_one_kind_of_risk():
    site = await site_with()

    async def fail(job_id, *messages, **settings):
        run_id = await submit(site, job_id, call={"task": "mail", "args": {"to": f"{job_id}@example.com"}}, **settings)
        for n, message in enumerate(messages):
            if n:
                await site.post("/v1/rerun", {"run_id": run_id})
            fail_with(site, run_id, message.format(f"{job_id}@example.com"))

    await fail("ann", "451 for {}")
    await fail("bob", "451 for {}")
    await fail("cyd", "550 for {}")
    await fail("dee", "timed out", "451 for {}")
    await fail("eve", "451 for {}", idempotent=True, retry={"attempts": 1})
    groups = group_by(await listed(site), lambda item: item.group)
    assert sorted(sorted(item.job_id for item in each) for each in groups) == [
        ["ann", "bob"],
        ["cyd"],
        ["dee"],
        ["eve"],
    ]


async def test_the_schedules_of_a_task_share_a_group_unless_a_manual_run_may_have_done_the_work():
    names = ("a", "b", "c", "d")
    calls = {name: {"call": {"task": "pay", "args": {"payee": name}}, "required": True} for name in names}
    site = await site_with(*({"namespace": "demo", "name": n, "cron": "* * * * *", **calls[n]} for n in names))
    for name in names:
        fail_with(site, site.due(1, name), "refused")
    for name in ("c", "d"):
        site.succeed((await site.named("/v1/trigger", name))["run_id"])
    groups = group_by(await listed(site), lambda item: item.group)
    assert sorted(sorted(item.schedule for item in each) for each in groups) == [["a", "b"], ["c"], ["d"]]


async def test_a_failed_manual_run_is_listed_while_it_holds_the_period_of_a_listed_skip():
    payout = optional("payout", after="load", once={"id": "pay", "per": "day"})
    site = await site_with(optional("load", cron="0 6 * * *"), payout)
    load = site.fail(site.due(360, "load"))
    manual = site.fail((await site.named("/v1/trigger"))["run_id"])
    await resolve(site, load)
    site.due(360 + 1_440, "load")
    site.work()
    assert await found(site) == [Expected(manual, "awaited"), skipped(site, "payout", 360, "upstream_done")]
    await resolve_minutes(site, "payout", 360, 360, "not_needed")
    assert await found(site) == []


@pytest.mark.parametrize("required", [True, False])
async def test_a_released_run_is_listed_like_a_failure(required):
    site = await site_with(schedule(on_unknown="release", required=required))
    lost = lose(site, site.due(1))
    assert await found(site, state="Unknown") == [Expected(lost, "outstanding" if required else "failed")]
    site.succeed(site.due(2))
    assert await found(site) == ([Expected(lost, "outstanding")] if required else [])


async def test_what_a_lost_run_kept_out_of_the_queue_is_listed_after_its_rerun_has_succeeded():
    site = await site_with(optional("sync", overlap="queue_one"))
    lost = lose(site, site.due(1, "sync"))
    for minute in (2, 3, 4):
        site.due(minute, "sync")
    await site.post("/v1/rerun", {"run_id": attest(site, lost)})
    ran = {minute for _, minute in site.work()}
    items = await listed(site)
    assert {each.cause for each in items} == {"blocked"}
    assert sum(each.count for each in items) == len({2, 3, 4} - ran) == 2


@pytest.mark.parametrize("is_readable", [True, False])
async def test_status_gives_no_all_clear_before_the_end_of_the_list(monkeypatch, is_readable):
    site = await site_with(optional("sync", overlap="queue_one"))
    for minute in (1, 2):
        site.fail(site.due(minute, "sync"))
    lost = lose(site, site.due(3, "sync"))
    for minute in (4, 5):
        site.due(minute, "sync")
    await site.post("/v1/rerun", {"run_id": attest(site, lost)})
    site.work()
    monkeypatch.setattr(decision_routes, "MAX_SLICES", 1)
    monkeypatch.setattr(unsuccessful, "SLICE_ROWS", 1)
    assert await site.get("/v1/decisions") == await site.get("/v1/decisions", state="Skipped") == []
    if not is_readable:
        monkeypatch.setattr(unsuccessful, "next_candidates", Mock(side_effect=bad_request("No.")))
    out = (await site.cli("status")).out
    assert ("demo/sync" in out, "fencepost decisions" in out) == (is_readable, not is_readable), out
    assert "No action needed" not in out


async def test_a_failure_is_listed_although_a_later_failure_was_rerun_with_success():
    site = await site_with(optional("sync"))
    first, second = site.fail(site.due(1, "sync")), site.fail(site.due(2, "sync"))
    await site.post("/v1/rerun", {"run_id": second})
    site.succeed(second)
    assert await found(site) == [Expected(first, "failed")]


async def varied_jobs():
    """Return a site with three failed jobs of each kind, and the kinds that no item may stand for."""
    site = await site_with()

    async def rerun(run_id):
        await site.post("/v1/rerun", {"run_id": run_id})

    async def fail_twice(run_id, error):
        await rerun(fail_with(site, run_id, error))
        fail_with(site, run_id, error)

    async def cancel_rerun(run_id, error):
        await rerun(fail_with(site, run_id, error))
        await site.post("/v1/cancel", {"run_id": run_id})

    async def report_partly(run_id, error):
        await site.post("/v1/resolve", {"run_id": fail_with(site, run_id, error), "outcome": "partly"})

    async def succeed_late(run_id, error):
        site.finish(fail_with(site, run_id, error), succeeded=True)

    def failing(template="{}", **report):
        async def fail(run_id, error):
            fields = {"reason": "raised", "tail": template.format(error), "evidence": f"raised {error}"} | report
            site.report(site.launch(run_id), succeeded=False, ended_ms=site.clock.now_ms, **fields)

        return fail

    folded = {
        "plain": (failing(), {}),
        "other-error": (failing("declined: {}"), {}),
        "timeout": (failing(reason="timeout"), {}),
        "harmless": (failing(), {"idempotent": True, "retry": {"attempts": 1}}),
        "optional": (failing(), {"required": False}),
        "tenant": (failing(), {"namespace": "other"}),
        "twice": (fail_twice, {}),
    }
    alone = {"cut": failing("{}" + "x" * 990), "cancelled": cancel_rerun, "partly": report_partly, "late": succeed_late}
    for n in range(1000, 1003):
        for kind, (fail, settings) in (folded | {kind: (fail, {}) for kind, fail in alone.items()}).items():
            site.clock.now_ms += 1_000
            call = {"task": "pay", "args": {"order": n}}
            await fail(await submit(site, f"{kind}/{n}", call=call, **settings), f"no funds for order {n}")
    return site, set(alone)


def advice_of(item):
    run, advice = item.run, item.advice
    return item.cause, item.group, item.state, run.verdict, run.reasons, run.idempotent, advice.guidance, advice.reasons


async def test_a_folded_job_has_the_advice_and_mark_of_its_own_item():
    site, alone = await varied_jobs()
    whole, folded = {each.key: each for each in await listed(site)}, await listed(site, fold="true")
    assert sorted(each.run_id for item in folded for each in (item, *item.alike)) == sorted(whole)
    for item in folded:
        assert len(item.alike) == (0 if item.job_id.partition("/")[0] in alone else 2), item.job_id
        for like in item.alike:
            own = whole[like.run_id]
            assert advice_of(own) == advice_of(item)
            assert (like.job_id, like.at, like.mark) == (own.job_id, own.at, own.run.mark)
            assert (msgspec.json.decode(like.arguments), like.has_other_errors) == (own.call.args, True)
    seen_by_viewer = await listed(site, VIEWER, fold="true")
    assert {(like.arguments, like.has_other_errors) for item in seen_by_viewer for like in item.alike} == {
        (None, False)
    }


@pytest.mark.parametrize("query", [{}, {"brief": "true"}, {"limit": "1"}])
async def test_folding_loses_nothing_at_the_bounds_of_a_step(query, monkeypatch):
    monkeypatch.setattr(decision_routes, "FOLDED_PER_STEP", 3)
    monkeypatch.setattr(job_shapes, "MAX_STEP_BYTES", 1_000)
    site, expected = await build_incident()
    jobs = [fail_with(site, await submit(site, f"like{n}"), "down") for n in range(7)]
    keys = [
        key
        for item in await listed(site, fold="true", **query)
        for key in (item.key, *(each.run_id for each in item.alike))
    ]
    assert sorted(keys) == sorted([*jobs, *(each.key for each in expected)])


async def test_a_job_that_ran_twice_is_not_grouped_with_one_that_ran_once():
    site = await site_with()
    once, twice = [fail_with(site, await submit(site, name), "down") for name in ("once", "twice")]
    await site.post("/v1/rerun", {"run_id": twice})
    fail_with(site, twice, "down")
    groups = {each.run_id: each.group for each in await listed(site)}
    assert groups[once] != groups[twice]
