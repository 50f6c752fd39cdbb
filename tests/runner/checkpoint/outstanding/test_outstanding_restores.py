"""Outstanding work across a restore from backup and a rewind of the clock."""

import pytest
from msgspec import convert
from msgspec.structs import replace

from fencepost.cli.text import change_text
from fencepost.cluster.http.auth import Principal
from fencepost.models.queries import UnknownQuery
from fencepost.models.recovery.attestations import Attested
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp, LoseOp
from fencepost.runner.checkpoint.ops.job_ops import StartJobs
from fencepost.runner.checkpoint.ops.management_ops import Operation, RewindClock
from fencepost.runner.checkpoint.tables.recovery import attestable, restored
from fencepost.runner.checkpoint.tables.runs import waiting
from fencepost.runner.checkpoint.tables.slices import complete
from fencepost.runner.management.api.recovery.recovery_routes import list_attestable
from fencepost.runner.management.api.recovery.unresolved import UnresolvedSearch
from tests.support.item_commands import command_of
from tests.support.management import decoded
from tests.support.required import DAY_MS, JOB, Site, attest, operation_for, schedule, site_with


def rewind(site, to_ms):
    steps = (RewindClock(Operation("rita", f"step {n}", "d"), to_ms) for n in range(10))
    assert any(site.live.commit(each).detail["finished"] for each in steps)
    site.clock.now_ms = to_ms


async def test_after_a_restore_it_may_have_run_and_no_command_runs_it():
    site = await site_with()
    site.fail(site.due(1))
    site.skip(2, 2)
    site.clock.now_ms = site.at_ms(4)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    site.skip(3, 4, "restored")
    items = await site.items()
    assert [(each["may_have_run"], command_of(each)) for each in items] == [(True, None)] * 3
    for item in items:
        assert "may have run" in item["note"]
        await site.follow(item["resolve_command"])
    assert await site.items() == []


@pytest.mark.parametrize("is_restored", [False, True])
async def test_an_attestation_offers_only_a_rerun_that_is_accepted(is_restored):
    site = await site_with()
    run_id = site.launch(site.due(1))
    if is_restored:
        restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
        site.live.machine.clear_caches()
    else:
        site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    site.clock.now_ms += DAY_MS
    attested = convert(
        attest(site, run_id).detail | {"attesting_does_not": [], "revision": 1, "again": False}, Attested
    )
    advice = list(change_text._follow_up_commands(attested))[-1]
    is_accepted = (await site.send("/v1/rerun", {"run_id": run_id})).status == 200
    assert is_accepted == ("fencepost rerun" in advice) == (not is_restored)
    assert ("may have run" in advice, "--" in advice) == (is_restored, False)


async def test_a_restore_leaves_a_waiting_job_outstanding_and_excuses_a_paused_schedule():
    site = await site_with(schedule(max_runs=10))
    await site.named("/v1/disable")
    await site.post("/v1/jobs", JOB)
    site.clock.now_ms = site.at_ms(2)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    site.skip(1, 2, "restored")
    (item,) = await site.items()
    assert (item["job_id"], item["state"], item["may_have_run"]) == ("j", "Unknown", True)


async def test_a_restricted_credential_sees_its_runs_that_a_restore_found_waiting():
    site = await site_with()
    held = site.due(1)
    released = (await site.post("/v1/jobs", JOB))["run_id"]
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    for namespace, listed, reported in (("demo", {held, released}, [held]), ("other", set(), [])):
        on_call = Principal("on-call", "recovery", frozenset({namespace}))
        page = complete(site.db, list_attestable(on_call, UnknownQuery(), attestable.FIRST_CURSOR))
        assert {each.run_id for each in page.rows} == listed
        search = UnresolvedSearch(on_call)
        assert search.advance(site.db)
        assert [each.run_id for each in search.host_forms(site.db)] == reported
        assert search.count == len(reported)
    assert "needs no action" not in (await site.get(f"/v1/runs/{released}"))["unknown_because"]


async def test_a_rewind_reopens_a_job_that_only_the_wrong_time_expired():
    site = Site()
    await site.post("/v1/jobs", JOB | {"at": site.at(10), "deadline_s": 60})
    site.clock.now_ms = site.at_ms(1_000)
    site.live.commit(StartJobs((site.row("job:j").schedule_id,)))
    site.live.commit(CloseOp(*site.run_ids()))
    assert len(await site.items()) == 1
    rewind(site, site.at_ms(1))
    assert await site.items() == []


async def test_a_rewind_takes_back_what_only_the_wrong_time_skipped():
    site = await site_with(schedule("load"), schedule(after="load"))
    site.skip(1, 100, name="load")
    assert len(await site.items()) == 2
    rewind(site, site.at_ms(0) + 1)
    assert await site.items() == []
    site.due(1, "load")
    assert site.work() == [("load", 1), ("payout", 1)]


@pytest.mark.parametrize("stop", ["disable", "delete"])
async def test_a_rewind_keeps_what_a_stopped_schedule_really_missed(stop):
    site = await site_with(schedule("load"), schedule(after="load"))
    site.skip(1, 100, name="load")
    await site.named("/v1/disable", "load")
    for name in ("payout", "load") if stop == "delete" else ():
        await site.named("/v1/delete", name)
    site.clock.now_ms = site.at_ms(3) + 1
    change = await operation_for(site, "/v1/clock/rewind", {})
    assert site.live.commit(replace(change, to_ms=site.clock.now_ms)).detail["finished"]
    assert sorted(await site.summary()) == [("load", 1, 3, "missed_window"), ("payout", 1, 3, "not_succeeded")]


@pytest.mark.parametrize("is_paused", [False, True])
@pytest.mark.parametrize("is_upstream_required", [False, True])
async def test_a_rewind_keeps_the_period_that_a_retimed_schedule_missed(is_upstream_required, is_paused):
    site = await site_with(schedule("load", required=is_upstream_required), schedule(after="load"))
    site.skip(1, 100, name="load")
    await site.apply(schedule("load", cron="*/2 * * * *", required=is_upstream_required))
    if is_paused:
        await site.named("/v1/disable", "load")
    rewind(site, site.at_ms(5) + 30_000)
    items = await site.items()
    for name in ("payout", "load") if is_upstream_required else ("payout",):
        first, rest = (each for each in items if each["schedule"] == name)
        assert (first["at"], first["count"]) == (site.at(1), 1)
        assert (rest["reason"], rest["count"], command_of(rest)) == ("unknown_times", 4, None)
        assert rest["at"] < site.at(2) < site.at(5) < rest["until"] < site.at(6)
        assert "estimate" in rest["note"]
        # Its bounds are no occurrences, so nothing may run them.
        span = {"from": rest["at"], "to": rest["until"], "include_skipped": True, "force": True}
        assert not decoded(await site.send("/v1/backfill", {"namespace": "demo", "name": name, **span})).get("runs")
    for item in items:
        await site.follow(item["resolve_command"])
    assert (await site.items(), site.work()) == ([], [])


async def test_the_status_gives_an_unfinished_run_the_current_name_of_its_schedule():
    site = await site_with()
    run_id = site.due(1)
    await site.apply(schedule("pay", renamed_from="payout"))
    listed, _ = waiting.read_waiting(site.db, waiting.START, 10, site.clock.now_ms)
    assert [each.name for each in listed if each.run_id == run_id] == ["pay"]
    site.launch(run_id)
    restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
    site.live.machine.clear_caches()
    (host,) = (await site.get("/v1/status"))["unresolved_hosts"]
    assert host["work"] == ["demo/pay"]
    site.clock.now_ms += DAY_MS
    attest(site, run_id)
    assert [each.schedule for each in restored.attested_among(site.db, [run_id])] == ["pay"]
