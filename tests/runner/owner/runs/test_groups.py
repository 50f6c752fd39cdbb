"""Groups take turns, and stay within their pool's `per_group` and `rate`."""

import asyncio

import pytest
from msgspec import UNSET

from fencepost.cluster.errors import NotApplied
from fencepost.models.definitions import PerGroupBody, PoolBody, RetryBody
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs import set_aside
from fencepost.runner.management.api.runs.run_routes import read_waiting_reason
from fencepost.runner.management.definitions.pool import pool_spec
from fencepost.runner.owner import group_queues, group_scan
from fencepost.worker.protocol import Forfeit, TaskTarget, WebhookTarget
from tests.runner.owner.runs.test_blocked_work import DAY_S, RestingWatch, on_site
from tests.support.costs import counting
from tests.support.rows import endpoint
from tests.support.runner import cancel, elapsed_s, tick


def pool(rate=UNSET, **per_group):
    return pool_spec(PoolBody("default", rate=rate, per_group=PerGroupBody(**per_group)))


def group_pool(rate):
    return pool_spec(PoolBody("default", per_group=PerGroupBody(rate=rate)))


async def limit(site, definition):
    await site.do(Apply, (definition,), ())


def run_of(site, claim):
    return queries.run(site.one.log.db, claim.binding.run_id)


def groups_of(site, claims):
    return [run_of(site, claim).group_name for claim in claims]


async def serve(site, number):
    """Run jobs in a single slot, and return their claims."""
    site.idle.slots, claims = 0, []
    for _ in range(number):
        claims += await site.launch(site.idle, 1)
        await site.idle.poll()
        await site.finish(site.idle, claims[-1:])
    return claims


async def let_retries_start(site):
    """A retry would wait for the busy worker, on which it has not failed."""
    site.busy.tasks = []
    await site.busy.poll()


async def pause(site):
    site.idle.slots = 0
    await site.idle.poll()


async def launch_all(site):
    """Launch whatever can start within a second."""
    site.idle.slots, claims = 50, []
    while offered := (await site.idle.poll(0.5)).claims:
        for claim in offered:
            site.idle.hold(claim, "accepted")
            assert (await site.idle.permit(claim)).kind == "granted"
        claims += offered
    return claims


def waits_for(site):
    db = site.one.log.db
    pending = [run for run in site.one.runs() if run.state.value == "Pending"]
    return {read_waiting_reason(db, run, lambda *_: None).code for run in pending}


def permit_times_s(site):
    times_ms = sorted(each.admitted_ms for each in site.one.attempts() if each.admitted_ms)
    return [round((each - times_ms[0]) / 1000) for each in times_ms]


def test_groups_and_the_work_without_one_take_turns():
    async def scenario(site):
        await pause(site)
        for group, jobs in ((UNSET, 4), ("a", 4), ("b", 2)):
            await site.submit(jobs, group=group)
        return groups_of(site, await serve(site, 10))

    assert on_site(scenario) == [None, "a", "b", None, "a", "b", None, "a", None, "a"]


@pytest.mark.parametrize(("busy", "quiet"), [("busy", "quiet"), (UNSET, "quiet"), ("busy", UNSET)])
def test_a_quiet_group_gets_the_next_free_slot(busy, quiet):
    async def scenario(site):
        await pause(site)
        await site.submit(40, group=busy)
        await serve(site, 2)
        await site.submit(1, group=quiet)
        return groups_of(site, await serve(site, 2))

    assert on_site(scenario) == [quiet or None, busy or None]


def test_a_stream_of_new_groups_starves_no_other():
    async def scenario(site):
        await pause(site)
        await site.submit(5, group="old")
        served = []
        for n in range(8):
            await site.submit(1, group=f"new{n}a")
            await site.submit(1, group=f"new{n}b")
            served += groups_of(site, await serve(site, 1))
        return served

    assert on_site(scenario).count("old") >= 2


def test_the_jobs_of_a_group_start_in_order_of_submission_even_within_a_millisecond():
    async def scenario(site):
        await pause(site)
        for _ in range(6):
            await site.submit(1, group="a")
        return [int(claim.schedule.removeprefix("job:j")) for claim in await serve(site, 6)]

    started = on_site(scenario)
    assert started == sorted(started)


def test_the_limit_applies_to_each_group_of_each_namespace_and_not_to_other_work():
    async def scenario(site):
        await limit(site, pool(limit=2))
        await pause(site)
        for group in ("a", "b/'\" %", UNSET):
            await site.submit(3, group=group)
        await site.submit(3, namespace="other", group="a")
        claims = await launch_all(site)
        assert sorted(groups_of(site, claims), key=str) == [None] * 3 + ["a"] * 4 + ["b/'\" %"] * 2
        assert waits_for(site) == {"group_full"}
        await site.finish(site.idle, [each for each in claims if run_of(site, each).group_name == "b/'\" %"][:1])
        assert groups_of(site, await launch_all(site)) == ["b/'\" %"]

    on_site(scenario)


def test_schedules_tasks_and_webhooks_of_a_group_share_its_slot():
    async def scenario(site):
        await limit(site, pool(limit=1))
        site.idle.serves = ["task", "webhook"]
        await site.schedules(2, "mail", runs=2, overlap="queue_all", group="a")
        await site.submit(1, group="a")
        await site.submit(2, webhook=WebhookTarget(endpoint().name), group="a")
        for _ in range(7):
            (claim,) = await launch_all(site)
            await site.finish(site.idle, [claim])
        assert site.one.states() == ["Succeeded"] * 7

    on_site(scenario)


@pytest.mark.parametrize("doubt", ["unknown", "cancelling"])
def test_an_unconfirmed_run_keeps_its_groups_slot_even_if_it_is_released(doubt):
    async def scenario(site):
        await limit(site, pool(limit=1))
        await site.submit(2, group="a", on_unknown="release")
        (claim,) = await launch_all(site)
        if doubt == "unknown":
            await site.idle.report(site.idle.cannot_tell(claim))
            assert site.one.attempts()[0].released
        else:
            await cancel(site.one, claim.binding.run_id)
        assert not await launch_all(site)
        await site.finish(site.idle, [claim])
        assert len(await launch_all(site)) == 1

    on_site(scenario)


def test_a_job_that_awaits_a_retry_frees_the_slot_and_returns_when_it_is_due():
    async def scenario(site):
        await limit(site, pool(limit=1))
        await let_retries_start(site)
        await site.submit(2, group="a", retry=RetryBody(attempts=2, backoff_ms=3_000))
        (first,) = await launch_all(site)
        await site.finish(site.idle, [first], succeeded=False)
        due_s = elapsed_s() + 3
        (second,) = await launch_all(site)
        await site.finish(site.idle, [second])
        assert (await site.idle.claim()).binding.run_id == first.binding.run_id != second.binding.run_id
        assert elapsed_s() == pytest.approx(due_s, abs=0.01)

    on_site(scenario)


@pytest.mark.parametrize(("forfeits", "order"), [(1, [0, 1]), (3, [0, 1]), (4, [1, 0])])
def test_a_job_that_never_launched_keeps_its_turn_but_does_not_block_its_group(forfeits, order):
    async def scenario(site):
        await limit(site, pool(limit=1))
        await site.submit(2, group="a")
        for _ in range(forfeits):
            claim = await site.idle.launched(phase="reserved")
            run_id, attempt = claim.binding.run_id, claim.binding.attempt
            await site.idle.report(Forfeit(run_id=run_id, attempt=attempt, incarnation="i1", ledger="l1"))
            site.idle.drop(claim)
        started = []
        for _ in range(2):
            claim = await site.idle.launched()
            started.append(int(claim.schedule.removeprefix("job:j")))
            await site.finish(site.idle, [claim])
        return [each - min(started) for each in started]

    assert on_site(scenario) == order


def test_raising_a_limit_frees_the_groups_that_it_blocked():
    async def scenario(site):
        await limit(site, pool(limit=1))
        await site.submit(3, group="a")
        assert len(await launch_all(site)) == 1
        await limit(site, pool(limit=3))
        assert len(await launch_all(site)) == 2

    on_site(scenario)


def test_a_limit_applies_to_the_claims_in_the_command_that_sets_it():
    async def scenario(site):
        await site.submit(3, group="a", delay_ms=5)
        await pause(site)
        await asyncio.sleep(0.1)
        site.idle.slots = 8
        await asyncio.gather(site.idle.poll(), limit(site, pool(limit=1)))
        assert len(await launch_all(site)) == 1

    on_site(scenario)


def test_a_rerun_keeps_its_group_unless_it_takes_the_current_definition():
    async def scenario(site):
        await limit(site, pool(limit=1))
        (name,) = await site.schedules(1, "mail", group="old")
        (claim,) = await launch_all(site)
        await site.finish(site.idle, [claim], succeeded=False)
        await site.do(Apply, (), (tick(name, DAY_S, schedule_id=name, target=TaskTarget("mail"), group="new"),))
        await site.submit(1, group="new")
        assert groups_of(site, await launch_all(site)) == ["new"]
        await site.do(Rerun, claim.binding.run_id, False, None)
        (claim,) = await launch_all(site)
        await site.finish(site.idle, [claim], succeeded=False)
        await site.do(Rerun, claim.binding.run_id, False, None, current=True)
        assert (await launch_all(site), waits_for(site)) == ([], {"group_full"})

    on_site(scenario)


@pytest.mark.parametrize("blocked", [3, 130], ids=["few", "set aside"])
def test_runs_that_cannot_start_hide_no_other_of_their_group_and_start_once_they_can(blocked, monkeypatch):
    monkeypatch.setattr(set_aside, "MAX_PASSED_OVER", 20)

    async def scenario(site):
        await site.submit(blocked, "video", group="a")
        await site.submit(1, group="a")
        assert [each.target.task for each in await launch_all(site)] == ["mail"]
        await site.submit(1, group="a")
        assert len(await launch_all(site)) == 1
        assert [each.target.task for each in await site.launch(site.busy, 3)] == ["video"] * 3

    on_site(scenario)


def test_a_held_schedule_of_a_group_starts_when_it_is_enabled():
    async def scenario(site):
        await pause(site)
        (name,) = await site.schedules(1, "mail", runs=2, overlap="allow", max_concurrent=5, group="a")
        await site.do(SetEnabled, "demo", name, enabled=False, hold=True)
        assert not await launch_all(site)
        await site.do(SetEnabled, "demo", name, enabled=True)
        assert len(await launch_all(site)) == 2

    on_site(scenario)


def test_groups_that_wait_for_a_full_endpoint_hide_no_other():
    async def scenario(site):
        await site.do(Apply, (), (), (endpoint("narrow", places=1),))
        site.idle.serves = ["task", "webhook"]
        await pause(site)
        for n in range(60):
            await site.submit(1, webhook=WebhookTarget("narrow"), group=f"g{n}")
        await site.submit(1, webhook=WebhookTarget(endpoint().name), group="last")
        claims = await launch_all(site)
        assert sorted(groups_of(site, claims)) == ["g0", "last"]
        await site.finish(site.idle, claims)
        assert groups_of(site, await launch_all(site)) == ["g1"]

    on_site(scenario)


@pytest.mark.parametrize(
    ("definition", "group", "code"),
    [(pool("2/10s"), UNSET, "pool_rate"), (pool("2/10s"), "a", "pool_rate"), (group_pool("2/10s"), "a", "group_rate")],
)
def test_a_rate_is_used_fully_and_counts_retries(definition, group, code):
    async def scenario(site):
        await limit(site, definition)
        await let_retries_start(site)
        await site.submit(3, group=group, retry=RetryBody(attempts=2, backoff_ms=0))
        await site.finish(site.idle, await launch_all(site), succeeded=False)
        assert waits_for(site) == {code}
        for _ in range(3):
            await site.finish(site.idle, [await site.idle.launched()])
        return permit_times_s(site), site.one.states()

    assert on_site(scenario) == ([0, 0, 10, 10, 20], ["Succeeded"] * 3)


def test_claims_that_are_delayed_do_not_bunch_their_permits():
    async def scenario(site):
        await limit(site, pool("2/3s"))
        await site.submit(4)
        delayed = (await site.idle.poll(1.0)).claims
        for claim in delayed:
            site.idle.hold(claim)
        await site.settle(7)
        for claim in delayed:
            await site.idle.permit(claim)
        for _ in range(2):
            await site.idle.launched()
        return permit_times_s(site)

    assert on_site(scenario) == [0, 0, 3, 3]


def test_a_permit_counts_after_its_job_is_pruned_and_is_deleted_when_its_window_ends():
    async def scenario(site):
        await limit(site, pool("1/30s"))
        await site.submit(1, retention_s=1)
        await site.finish(site.idle, await launch_all(site))
        await site.settle(2)
        assert (await site.one.runner.submit(PruneJobs(site.one.clock.wall_ms(), 10))).detail == {"jobs": 1}
        await site.submit(1)
        await site.settle(25)
        await site.idle.launched()
        await site.settle(32)
        return site.one.log.db.execute("SELECT COUNT(*) FROM permits").fetchone()

    assert on_site(scenario) == (0,)


def test_waiting_for_a_rate_or_a_group_is_no_long_wait_and_needs_no_workers():
    async def scenario(site):
        await limit(site, pool_spec(PoolBody("default", per_group=PerGroupBody(limit=1, rate="1/h"))))
        await site.submit(3, group="running")
        await site.submit(3, group="finished")
        await site.finish(site.idle, (await launch_all(site))[:1])
        await site.settle(70)
        owned = site.one.runner.owned
        return owned.stranded.latest.groups, owned.stranded.latest.ready_runs, owned.backlogs.behind_since_ms

    assert not any(on_site(scenario))


def test_a_cluster_below_version_13_refuses_groups_and_rates():
    async def scenario(site):
        site.one.node.cluster_version = 12
        for request in (site.submit(1, group="a"), limit(site, pool("1/s")), site.schedules(1, "mail", group="a")):
            with pytest.raises(NotApplied, match="upgrade"):
                await request
        await limit(site, pool())

    on_site(scenario)


def cost_of_jobs(groups, obstacle):
    """Count the work for the jobs of one group, beside this many groups that cannot start."""

    async def scenario(site):
        site.one.runner.owned.stranded = RestingWatch()
        await limit(site, pool(limit=1))
        for n in range(groups):
            await site.submit(2, "video" if obstacle == "task" else "mail", group=f"g{n}")
            if obstacle == "limit":
                await site.idle.report(site.idle.cannot_tell(claim := await site.idle.launched()))
                site.idle.drop(claim)
        await site.submit(8, group="free")
        await serve(site, 3)
        with counting(site.one.log.db) as cost:
            await serve(site, 2)
        return cost

    return on_site(scenario)


@pytest.mark.parametrize("obstacle", ["limit", "task"])
def test_groups_that_cannot_start_make_no_job_dearer(obstacle):
    assert cost_of_jobs(30, obstacle).ratio_to(cost_of_jobs(3, obstacle)) <= 1.1


def test_a_new_owner_finds_a_ready_group_behind_more_than_a_turn_can_examine(monkeypatch):
    monkeypatch.setattr(group_queues, "MAX_WOKEN", 7)
    monkeypatch.setattr(group_scan, "MAX_PASSED_OVER", 3)

    async def scenario(site):
        await pause(site)
        for n in range(40):
            await site.submit(1, "video", group=f"blocked{n}")
        await site.submit(1, group="ready")
        site.one.runner.owned.groups = group_queues.GroupQueues()
        began_s = elapsed_s()
        (claim,) = await site.launch(site.idle, 1)
        return groups_of(site, [claim]), elapsed_s() - began_s

    assert on_site(scenario) == (["ready"], pytest.approx(0, abs=0.01))
