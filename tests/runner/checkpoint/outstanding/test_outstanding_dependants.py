"""Required dependants stay outstanding with the upstream occurrences that they wait for."""

import pytest

from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from tests.support.item_commands import command_of
from tests.support.management import decoded
from tests.support.required import chain, schedule, site_with


async def test_a_failure_is_recorded_down_the_whole_chain():
    site = await site_with(*chain())
    failed = site.fail(site.due(1, "load"))
    (item,) = await site.items()
    assert (item["schedule"], item["reason"]) == ("payout", "not_succeeded")
    assert command_of(item).startswith(f"fencepost rerun {failed} --as-of ")
    await site.follow(command_of(item))
    site.succeed(failed)
    assert len(await site.items()) == 1
    assert site.work() == [("check", 1), ("payout", 1)]
    assert await site.items() == []


@pytest.mark.parametrize("by_restore", [False, True])
async def test_a_released_upstream_leaves_its_required_dependant_outstanding(by_restore):
    site = await site_with(*chain(on_unknown="release"))
    run_id = site.launch(site.due(1, "load"))
    if by_restore:
        restore(site.db, Restore(2, site.clock.now_ms, "olga", "gone"))
        site.live.machine.clear_caches()
    else:
        site.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    assert await site.summary() == [("payout", 1, 1, "not_succeeded")]
    if not by_restore:
        site.finish(run_id, succeeded=True)
        assert site.work() == [("check", 1), ("payout", 1)]
        assert await site.items() == []


async def test_a_skipped_range_is_copied_and_follows_a_partial_backfill():
    site = await site_with(*chain())
    site.skip(1, 2, "excluded", "load")
    site.skip(3, 7, name="load")
    site.skip(8, 8, name="load")
    assert await site.summary() == [("payout", 3, 5, "not_succeeded"), ("payout", 8, 1, "not_succeeded")]
    await site.named("/v1/backfill", "load", **{"from": site.at(5), "to": site.at(5), "include_skipped": True})
    assert site.work() == [("load", 5), ("check", 5), ("payout", 5)]
    assert [(minute, count) for _, minute, count, _ in await site.summary()] == [(3, 2), (6, 2), (8, 1)]
    first, second, third = await site.items()
    await site.follow(command_of(first))
    await site.follow(second["resolve_command"])
    await site.follow(command_of(third))
    assert [minute for name, minute in site.work() if name == "payout"] == [3, 4, 8]
    assert await site.items() == []


async def test_a_paused_dependant_is_excused_only_for_what_the_pause_stops():
    site = await site_with(schedule("load", required=False), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    await site.named("/v1/disable")
    site.skip(2, 2, name="load")
    site.succeed(site.due(3, "load"))
    await site.post("/v1/rerun", {"run_id": failed})
    site.work()
    await site.named("/v1/enable")
    assert await site.summary() == [("payout", 1, 1, "not_succeeded")]
    await site.follow(command_of((await site.items())[0]))
    assert site.work() == [("payout", 1)]


@pytest.mark.parametrize("change", ["pause", "other upstream", "other upstream and back"])
async def test_an_upstream_rerun_is_offered_for_a_dependant_only_if_it_starts_it(change):
    site = await site_with(schedule("load", required=False), schedule("other"), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    if change == "pause":
        await site.named("/v1/disable")
    else:
        await site.apply(schedule(after="other"))
    if change == "other upstream and back":
        await site.apply(schedule(after="load"))
    (item,) = await site.items()
    assert (command_of(item), "It then needs a backfill" in item["note"]) == (None, True)
    await site.post("/v1/rerun", {"run_id": failed})
    assert site.work() == [("load", 1)]
    await site.named("/v1/enable")
    await site.follow(command_of((await site.items())[0]))
    assert site.work() == [("payout", 1)]


async def test_the_condition_of_a_dependant_blames_no_upstream_that_is_done():
    site = await site_with(schedule("load"), schedule(after="load"))
    failed = site.fail(site.due(1, "load"))
    assert "waits for demo/load" in str((await site.get("/v1/status"))["conditions"])
    await site.post("/v1/resolve", {"run_id": failed, "outcome": "done"})
    conditions = str((await site.get("/v1/status"))["conditions"])
    assert ("demo/payout (1 run)" in conditions, "demo/load" in conditions) == (True, False)


async def test_a_chain_without_required_work_gets_no_copies():
    site = await site_with(schedule("load", required=False), schedule(after="load", required=False))
    site.skip(1, 2, name="load")
    assert site.db.execute("SELECT schedule FROM skips").fetchall() == [("load",)]


@pytest.mark.parametrize("has_run", [False, True])
async def test_cluster_version_9_resolves_no_dependant_while_its_upstream_runs_again(has_run):
    site = await site_with(*chain())
    site.live.old_rules = 9
    if has_run:
        site.fail(site.due(1, "load"))
    else:
        site.skip(1, 1, name="load")
    (item,) = await site.items()
    await site.follow(command_of(item))
    assert (await site.items())[0]["resolve_command"] is None
    span = {"namespace": "demo", "name": "payout", "from": site.at(1), "to": site.at(1), "outcome": "done"}
    assert decoded(await site.send("/v1/resolve/range", span))["code"] == "awaits_upstream"
    site.fail(*site.run_ids())
    await site.follow((await site.items())[0]["resolve_command"])
    assert await site.items() == []


async def backfill_before_creation(site):
    """Backfill the last three minutes before `load` was created, and return the IDs of the runs."""
    return (await site.named("/v1/backfill", "load", **{"from": site.at(-3), "to": site.at(-1)}))["runs"]


async def test_a_failed_backfill_from_before_the_chain_leaves_its_required_end_outstanding():
    site = await site_with(*chain())
    first, second, _ = await backfill_before_creation(site)
    site.succeed(first)
    site.fail(second)
    assert [minute for name, minute in site.work() if name == "payout"] == [-3, -1]
    (item,) = await site.items()
    assert (item["schedule"], item["at"]) == ("payout", site.at(-2))
    await site.follow(command_of(item))
    assert site.work() == [("load", -2), ("check", -2), ("payout", -2)]
    assert await site.items() == []


@pytest.mark.parametrize("obstacle", [None, "resolved", "paused", "predecessor", "earlier trigger"])
async def test_a_failed_rerun_reaches_a_new_dependant_exactly_if_a_success_does(obstacle):
    load, check, payout = chain()
    site = await site_with(load, check)
    failed = site.fail(site.due(1, "load"))
    site.clock.now_ms += 1_000
    match obstacle:
        case "resolved":
            await site.named("/v1/resolve/range", "check", outcome="done", **{"from": site.at(1), "to": site.at(1)})
        case "paused":
            await site.named("/v1/disable", "check")
        case "predecessor":
            await site.apply(schedule("timed", command=payout["command"]))
        case "earlier trigger":
            await site.apply(schedule())
    site.clock.now_ms += 1_000
    await site.apply(payout)
    await site.post("/v1/rerun", {"run_id": failed})
    site.fail(failed)
    assert await site.summary() == ([] if obstacle else [("payout", 1, 1, "not_succeeded")])
    await site.post("/v1/rerun", {"run_id": failed})
    assert (("payout", 1) in site.work()) is (obstacle is None)
