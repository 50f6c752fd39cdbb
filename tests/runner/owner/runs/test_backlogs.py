"""Notifications and schedules do not wait behind one-off jobs, on the real owner and virtual time."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import Rerun, SetFrozen
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schema import Lane
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.owner.turn_view import TurnQuery, read_view
from fencepost.runner.schedule_spec import OnEvents, PoolSpec
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.rows import contact, endpoint, spec, webhook
from tests.support.runner import FakeWorker, elapsed_s, operation, running, tick, trigger_run, voter

CALL = {"call": TaskTarget("charge")}
HOOK = {"webhook": WebhookTarget("ledger")}
RULES = {"command": spec, "webhook": webhook}
HOURLY = tick(every_s=3_600).trigger


@asynccontextmanager
async def cluster(*specs, limit=64, places=10):
    one = voter()
    async with running(one):
        result = await one.apply(*specs, pools=(PoolSpec("default", limit),), endpoints=(endpoint(places=places),))
        assert result.kind == "done"
        yield one


def rule(kind):
    return RULES[kind]("on-call", trigger=OnEvents(("failed", "unknown")))


def worker_of(one, *tasks, **fields):
    return FakeWorker(one, tasks=[TaskForm(name) for name in tasks or ("charge",)], **fields)


async def submit_jobs(one, count, target=CALL, prefix="j"):
    names = [f"{prefix}{n}" for n in range(count)]
    specs = (replace(job_spec(JobBody("demo", name, **target), 0), schedule_id=name) for name in names)
    await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in specs])
    await asyncio.sleep(1)  # whatever follows is younger


async def finish(worker, claim, **outcome):
    await worker.report(worker.finish(claim, **outcome))
    worker.drop(claim)


async def work_off(worker, count):
    """Launch and finish runs one at a time, and return their schedules, with `job` for any job."""
    names = []
    for _ in range(count):
        claim = await worker.launched()
        await finish(worker, claim)
        names.append(claim.schedule.partition(":")[0])
    return names


async def is_idle(worker):
    return not any([(await worker.poll(5.0)).claims for _ in range(2)])


@pytest.mark.parametrize("kind", RULES)
@pytest.mark.parametrize("frozen", [False, True])
def test_unknown_jobs_fill_their_pool_but_do_not_block_their_notification(kind, frozen):
    async def scenario():
        async with cluster(rule(kind), limit=1) as one:
            await submit_jobs(one, 2)
            worker = worker_of(one)
            lost = await worker.launched()
            if frozen:
                await one.runner.submit(SetFrozen(operation("freeze"), frozen=True))
            await worker.report(worker.cannot_tell(lost))
            worker.drop(lost)
            notification = await worker.launched()
            assert notification.schedule == "on-call"
            assert queries.pool(one.log.db, "default").held == 1
            await finish(worker, notification)
            assert await is_idle(worker), "the Unknown job still holds the only slot"

    simulate(scenario)


def test_a_running_notification_takes_no_slot_of_its_pool():
    async def scenario():
        async with cluster(rule("command"), limit=1) as one:
            await submit_jobs(one, 1)
            worker = worker_of(one)
            await finish(worker, await worker.launched(), succeeded=False)
            assert (await worker.launched()).schedule == "on-call"
            await submit_jobs(one, 1, prefix="later")
            assert await work_off(worker, 1) == ["job"]

    simulate(scenario)


@pytest.mark.parametrize("kind", RULES)
@pytest.mark.parametrize("target", [CALL, HOOK], ids=["tasks", "webhooks"])
def test_a_notification_takes_the_next_slot_of_a_worker_without_a_reserve(kind, target):
    async def scenario():
        async with cluster(rule(kind), places=1) as one:
            await submit_jobs(one, 1, prefix="fails")
            await submit_jobs(one, 20, target)
            worker = worker_of(one, slots=1)
            await finish(worker, await worker.launched(), succeeded=False)
            assert await work_off(worker, 2) == ["on-call", "job"]

    simulate(scenario)


@pytest.mark.parametrize("kind", RULES)
def test_only_notifications_use_the_reserve_of_a_full_worker(kind):
    async def scenario():
        rules = [replace(rule(kind), name=f"rule{n}", schedule_id=f"rule{n}") for n in range(3)]
        async with cluster(*rules) as one:
            await submit_jobs(one, 5)
            other = worker_of(one, name="w2", incarnation="i2", ledger="l2", slots=1)
            await other.report(other.finish(await other.launched(), succeeded=False))
            await other.poll()
            full = worker_of(one, slots=0, reserve=1)
            (first,) = (await full.poll(5.0)).claims
            assert first.binding.is_notification
            assert (await full.poll(5.0)).claims == [first], "a claim that is not listed yet counts too"

    simulate(scenario)


SCHEDULES = {
    "exclusive": (lambda name: spec(name, HOURLY), CALL),
    "concurrent": (lambda name: spec(name, HOURLY, overlap="allow", max_concurrent=50), CALL),
    "webhook beside tasks": (lambda name: webhook(name, trigger=HOURLY), CALL),
    "webhook to the jobs' endpoint": (lambda name: webhook(name, trigger=HOURLY), HOOK),
}


@pytest.mark.parametrize(("schedule", "target"), SCHEDULES.values(), ids=SCHEDULES)
@pytest.mark.parametrize("scarce", [{"slots": 1}, {"limit": 1}], ids=["worker", "pool"])
def test_a_schedule_gets_the_next_free_slot_every_time(schedule, target, scarce):
    async def scenario():
        async with cluster(schedule("tick"), limit=scarce.get("limit", 64)) as one:
            await submit_jobs(one, 20, target)
            worker = worker_of(one, slots=scarce.get("slots", 8))
            for n in range(3):
                job = await worker.launched()
                assert job.schedule.startswith("job:")
                await worker.poll()
                await trigger_run(one, f"t{n}")
                await finish(worker, job)
                assert await work_off(worker, 1) == ["tick"]

    simulate(scenario)


def test_lanes_share_the_limit_of_their_endpoint():
    async def scenario():
        async with cluster(webhook(trigger=HOURLY)) as one:
            await submit_jobs(one, 3, HOOK)
            for n in range(3):
                await trigger_run(one, f"t{n}")
            worker = worker_of(one, slots=4)
            await worker.claim()
            await asyncio.sleep(1)
            claims = (await worker.poll()).claims
            assert sorted(each.schedule[:4] for each in claims) == ["job:", "tick"], "half of the worker's slots"

    simulate(scenario)


def test_a_notification_that_keeps_failing_does_not_keep_a_circuit_breaker_open():
    async def scenario():
        async with cluster(rule("webhook")) as one:
            await submit_jobs(one, 1, prefix="fails")
            await submit_jobs(one, 3, HOOK)
            worker, sent = worker_of(one, slots=1), []
            await finish(worker, await worker.launched(), succeeded=False)
            while one.states().count("Succeeded") < 3:
                for claim in (await worker.poll(5.0)).claims:
                    await worker.permit(claim)
                    is_open = queries.endpoint(one.log.db, "demo", "ledger").next_probe_ms is not None
                    sent.append(is_open)
                    is_accepted = any(sent) and not claim.binding.is_notification
                    await worker.report(worker.http_result(claim, 200 if is_accepted else 503))
                assert elapsed_s() < 600

    simulate(scenario)


def test_the_cost_of_a_turn_does_not_depend_on_the_backlog():
    async def steps_with(jobs):
        async with cluster(rule("command"), replace(rule("webhook"), name="chat", schedule_id="chat"), limit=1) as one:
            await submit_jobs(one, jobs)
            await submit_jobs(one, jobs, HOOK, "h")
            for name in ("on-call", "chat"):
                await trigger_run(one, name, name)
            workers = (contact(slots=1, reserve=4, tasks={"charge": TaskForm("charge")}),)
            query = TurnQuery(one.clock.wall_ms(), frozenset(), False, (), [workers], 0.0, 5.0, {})
            steps = []
            one.log.db.set_progress_handler(lambda: steps.append(1), 1)
            view = read_view(one.log.db, query, one.log.machine)
            one.log.db.set_progress_handler(None, 1)
            assert sorted(run.lane for run in view.claimable) == [Lane.JOB] * 2 + [Lane.NOTIFICATION] * 2
            return len(steps)

    async def scenario():
        assert await steps_with(200) == pytest.approx(await steps_with(5), rel=0.1)

    simulate(scenario)


@pytest.mark.parametrize("jobs_first", [True, False])
def test_jobs_get_their_turn_beside_a_schedule_with_a_backlog(jobs_first):
    async def scenario():
        async with cluster(SCHEDULES["concurrent"][0]("tick")) as one:
            await submit_jobs(one, 10 * jobs_first)
            for n in range(10):
                await trigger_run(one, f"t{n}")
            await submit_jobs(one, 10 * (not jobs_first))
            assert await work_off(worker_of(one, slots=1), 6) == ["tick", "job"] * 3

    simulate(scenario)


def test_jobs_for_other_workers_do_not_use_up_the_turn():
    async def scenario():
        async with cluster(SCHEDULES["concurrent"][0]("tick")) as one:
            await submit_jobs(one, 3)
            await submit_jobs(one, 3, {"call": TaskTarget("mail")}, "m")
            for n in range(3):
                await trigger_run(one, f"t{n}")
            shared = worker_of(one, slots=1)
            mailer = worker_of(one, "mail", name="w2", incarnation="i2", ledger="l2", slots=1, serves=["task"])
            first = await shared.launched()
            await shared.poll()
            assert (first.schedule, await work_off(mailer, 2)) == ("tick", ["job", "job"])
            await finish(shared, first)
            assert await work_off(shared, 1) == ["job"]

    simulate(scenario)


def test_rerun_jobs_wait_with_the_other_jobs():
    async def scenario():
        async with cluster(spec("tick", HOURLY, schedule_id="z")) as one:
            await submit_jobs(one, 5)
            worker = worker_of(one, slots=1)
            for _ in range(5):
                await finish(worker, await worker.launched(), succeeded=False)
            await asyncio.sleep(60)
            for run in one.runs():
                assert (await one.runner.submit(Rerun(operation(run.run_id), run.run_id))).kind == "done"
            await trigger_run(one)
            assert await work_off(worker, 2) == ["tick", "job"]

    simulate(scenario)


def test_a_pools_slot_is_claimed_in_the_commit_that_frees_it():
    async def scenario():
        async with cluster(limit=1) as one:
            await submit_jobs(one, 2)
            worker = worker_of(one)
            first = await worker.launched()
            assert await is_idle(worker)
            await finish(worker, first)
            (second,) = (await worker.poll(5.0)).claims
            (finished,), (claimed,) = (queries.attempts(one.log.db, each.binding.run_id) for each in (first, second))
            assert claimed.revision == finished.revision
            assert queries.pool(one.log.db, "default").held == 1

    simulate(scenario)
