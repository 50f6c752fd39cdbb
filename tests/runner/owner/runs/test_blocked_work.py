"""Work that cannot start neither delays other work nor makes it dearer, and starts as soon as it can."""

import asyncio
from dataclasses import dataclass, field
from functools import cache
from itertools import count

import pytest
from msgspec.structs import replace

from fencepost.models.definitions import RetryBody
from fencepost.models.jobs import JobBody
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import SetDrained, SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled, Trigger
from fencepost.runner.management.definitions.job import job_spec
from fencepost.runner.owner import turn_view
from fencepost.runner.owner.stranded import StrandedWatch
from fencepost.runner.planning import next_fire_times
from fencepost.runner.schedule_spec import At, PoolSpec
from fencepost.runner.settings import Timing
from fencepost.worker.protocol import Held, PermitRequest, Reports, TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.costs import counting
from tests.support.rows import endpoint, spec
from tests.support.runner import VERSION, FakeWorker, elapsed_s, operation, running, tick, voter

MAIL, VIDEO = TaskForm("mail"), TaskForm("video")
NEW_MAIL = TaskForm("mail", (Parameter("to", required=False),))
DAY_S = 86_400


class RestingWatch(StrandedWatch):
    """The survey has a budget per second, which is no part of a job's cost."""

    next_s = float("inf")


class DeltaWorker(FakeWorker):
    """Lists only what has changed since its last poll, as real workers do."""

    listed, since = None, 0

    def message(self, wait_s=0.0):
        poll, before = super().message(wait_s), self.listed or {}
        gone = [replace(row, phase="gone") for key, row in before.items() if key not in self.held]
        changes = [row for key, row in self.held.items() if before.get(key) != row] + gone
        since, self.since, self.listed = self.since, poll.number, dict(self.held)
        return replace(poll, held=changes, since=since)


@dataclass
class Site:
    """An owner, an idle worker for `mail`, and a busy one for `video` and a newer `mail`."""

    one: object
    serials: count = field(default_factory=count)

    def __post_init__(self):
        self.idle = DeltaWorker(self.one, "idle", "i1", "l1", slots=8, tasks=[MAIL])
        self.busy = DeltaWorker(self.one, "busy", "i2", "l2", slots=0, tasks=[NEW_MAIL, VIDEO])
        self.busy.held["other", 1] = Held("other", 1, "ended", observable=True)

    async def do(self, kind, *fields, **options):
        assert (await self.one.runner.submit(kind(self.operation(), *fields, **options))).kind == "done"

    def operation(self):
        return operation(f"key{next(self.serials)}")

    async def submit(self, jobs, task="mail", args=None, namespace="demo", delay_ms=0, **fields):
        target = fields if "webhook" in fields else {"call": TaskTarget(task, args or {}), **fields}
        names = [f"j{next(self.serials)}" for _ in range(jobs)]
        specs = (replace(job_spec(JobBody(namespace, name, **target), 0), schedule_id=name) for name in names)
        await self.one.runner.submit_all([SubmitJob(self.operation(), each, delay_ms, bounded=False) for each in specs])

    async def schedules(self, number, task, runs=1, **fields):
        names = [f"s{next(self.serials)}" for _ in range(number)]
        specs = [tick(name, DAY_S, schedule_id=name, target=TaskTarget(task), **fields) for name in names]
        await self.one.apply(*specs, key=names[0])
        await self.one.runner.submit_all([Trigger(self.operation(), "demo", name) for name in names * runs])
        return names

    async def launch(self, worker, number):
        """Give a worker this many further slots, and launch runs in all of them."""
        spare, worker.slots, claims = worker.slots, number, []
        async with asyncio.timeout(5):
            while len(claims) < number:
                offered = (await worker.poll(1.0)).claims
                for claim in offered:
                    worker.hold(claim, "accepted")
                await self.one.admission.permits(
                    worker.principal, worker.permits(*(PermitRequest(each.binding, "x") for each in offered))
                )
                claims += offered
        worker.slots = spare
        return claims

    async def finish(self, worker, claims, **outcome):
        reports = [worker.finish(claim, **outcome) for claim in claims]
        await self.one.admission.reports(worker.principal, Reports(VERSION, worker.next_number(), reports))
        for claim in claims:
            del worker.held[claim.binding.run_id, claim.binding.attempt]

    async def settle(self, for_s=2):
        """Let time pass, in which the idle worker gets nothing."""
        for _ in range(for_s):
            await self.busy.poll()
            assert not (await self.idle.poll(1.0)).claims

    async def run_job(self):
        """Run a job that is due in a moment, so that only a scan can find it, and return how late it started."""
        await self.submit(1, delay_ms=10, args=None)
        due_s = elapsed_s() + 0.01
        claim = await self.idle.launched()
        late_s = elapsed_s() - due_s
        await self.idle.report(self.idle.finish(claim))
        self.idle.drop(claim)
        return late_s


def on_site(scenario):
    results = []

    async def run():
        site = Site(voter())
        async with running(site.one):
            await site.one.apply(pools=(PoolSpec("default", 10_000),), endpoints=(endpoint(),))
            await site.settle(12)
            results.append(await scenario(site))

    simulate(run)
    return results[0]


async def nothing(_site):
    pass


async def backlogs_in_11_namespaces(site):
    for n in range(11):
        await site.submit(30, "video", namespace=f"team{n}")


async def idle_namespaces(site):
    specs = (
        tick(every_s=DAY_S, schedule_id=f"n{n}", namespace=f"team{n}", target=TaskTarget("mail")) for n in range(250)
    )
    await site.one.apply(*specs, key="idle")


async def running_attempts(site):
    site.idle.slots = 0
    await site.idle.poll()
    await site.submit(400)
    await site.launch(site.idle, 400)
    await site.one.apply(tick("other", DAY_S, namespace="other", target=TaskTarget("mail")), key="other")
    site.idle.slots = 8


async def backlog_of_another_task(site):
    await site.submit(1_100, "video")


async def rejected_arguments(site):
    await site.submit(450, args={"to": "ann"})


async def waiting_retries(site):
    await site.submit(400, retry=RetryBody(attempts=2, backoff_ms=500))
    await site.finish(site.idle, await site.launch(site.idle, 400), succeeded=False)


async def schedules_of_another_task(site):
    await site.schedules(250, "video")


async def schedules_behind_their_own_runs(site, number=250):
    await site.do(SetDrained, "idle", drained=True)
    await site.schedules(number, "mail", runs=2, overlap="queue_all")
    claims = await site.launch(site.busy, number)
    await site.do(SetDrained, "idle", drained=False)
    return claims


async def held_runs(site):
    await site.do(SetDrained, "idle", drained=True)
    (name,) = await site.schedules(1, "mail", runs=250, overlap="allow", max_concurrent=250)
    await site.do(SetEnabled, "demo", name, enabled=False, hold=True)
    await site.do(SetDrained, "idle", drained=False)
    return name


async def endpoints_in_backoff(site):
    await site.one.apply(endpoints=tuple(endpoint(f"e{n}") for n in range(250)), key="endpoints")
    site.idle.slots = 0
    await site.idle.poll()
    for n in range(250):
        await site.submit(1, webhook=WebhookTarget(f"e{n}"), retry=RetryBody(attempts=2, backoff_ms=60_000))
    claims = await site.launch(site.busy, 250)
    failures = Reports(VERSION, site.busy.next_number(), [site.busy.http_result(claim, 503) for claim in claims])
    await site.one.admission.reports(site.busy.principal, failures)
    site.busy.held = {("other", 1): site.busy.held["other", 1]}
    site.idle.slots = 8


@cache
def cost_and_delay_beside(set_up):
    async def scenario(site):
        await set_up(site)
        await site.settle()
        await site.run_job()
        site.one.runner.owned.stranded = RestingWatch()
        site.one.runner.owned.deadline_check_mono_s = 0.0  # the cost includes a check of the deadlines
        with counting(site.one.log.db) as cost:
            late_s = max([await site.run_job() for _ in range(3)])
        return cost, late_s

    return on_site(scenario)


@pytest.mark.parametrize(
    "set_up",
    [
        backlogs_in_11_namespaces,
        backlog_of_another_task,
        rejected_arguments,
        waiting_retries,
        schedules_of_another_task,
        schedules_behind_their_own_runs,
        held_runs,
        endpoints_in_backoff,
        idle_namespaces,
        running_attempts,
    ],
)
def test_a_job_costs_and_waits_the_same_beside(set_up):
    (cost, late_s), (alone, usual_s) = cost_and_delay_beside(set_up), cost_and_delay_beside(nothing)
    assert cost.ratio_to(alone) <= 1.5, (cost, alone)
    assert late_s <= 2 * usual_s


def test_rejected_jobs_start_oldest_first_on_a_worker_that_accepts_them():
    async def scenario(site):
        for _ in range(3):
            await site.submit(1, args={"to": "ann"})
            await site.settle(1)
        assert [(await site.launch(site.busy, 1))[0].schedule for _ in range(3)] == ["job:j0", "job:j2", "job:j4"]

    on_site(scenario)


def test_a_job_that_is_older_than_those_set_aside_starts_at_once():
    async def scenario(site):
        await site.submit(20, args={"to": "ann"})
        await site.settle()
        job = replace(
            job_spec(JobBody("demo", "old", call=TaskTarget("mail")), site.one.clock.wall_ms() - 9_000),
            schedule_id="old",
        )
        await site.do(SetDrained, "idle", drained=True)
        await site.do(SubmitJob, job, None, bounded=False)
        await site.settle()
        await site.do(SetDrained, "idle", drained=False)
        assert [claim.schedule for claim in (await site.idle.poll(0.1)).claims] == ["job:old"]

    on_site(scenario)


@pytest.mark.parametrize("event", ["other is free", "other is drained", "other is lost", "wait ends"])
def test_a_retry_that_was_set_aside_starts_when_it_can(event):
    async def scenario(site):
        await site.submit(3, retry=RetryBody(attempts=2, backoff_ms=500))
        await site.finish(site.idle, await site.launch(site.idle, 3), succeeded=False)
        await site.settle(5)
        if event == "other is drained":
            await site.do(SetDrained, "busy", drained=True)
        elif event == "other is lost":
            await asyncio.sleep(Timing().contact_s)
        elif event == "wait ends":
            await site.settle(54)
        assert len(await site.launch(site.busy if event == "other is free" else site.idle, 3)) == 3

    on_site(scenario)


def test_held_runs_start_when_the_hold_ends():
    async def scenario(site):
        name = await held_runs(site)
        await site.settle()
        await site.do(SetEnabled, "demo", name, enabled=True)
        assert len((await site.idle.poll(0.1)).claims) == 8

    on_site(scenario)


def test_a_queued_run_starts_when_its_predecessor_finishes():
    async def scenario(site):
        claims = await schedules_behind_their_own_runs(site, 12)
        await site.settle()
        await site.finish(site.busy, claims[5:6])
        assert [claim.schedule for claim in (await site.idle.poll(0.1)).claims] == [claims[5].schedule]

    on_site(scenario)


def test_a_backlog_for_a_reserved_slot_hides_nothing_from_an_idle_worker():
    async def scenario(site):
        await site.one.apply(tick("other", DAY_S, namespace="other", target=TaskTarget("video")), key="other")
        await site.submit(30, "video")
        await site.launch(site.busy, 1)
        site.busy.slots = 1
        assert not (await site.busy.poll(1.0)).claims, "the slot is reserved"
        await site.do(SetDrained, "idle", drained=True)
        await site.submit(1)
        await site.do(SetDrained, "idle", drained=False)
        assert len((await site.idle.poll(0.1)).claims) == 1

    on_site(scenario)


@pytest.mark.parametrize("is_job", [True, False])
@pytest.mark.parametrize(
    ("task", "pool", "passes"), [("video", "default", True), ("mail", "narrow", True), ("mail", "default", False)]
)
def test_work_passes_a_burst_only_for_a_slot_that_the_burst_cannot_use(monkeypatch, is_job, task, pool, passes):
    monkeypatch.setattr(turn_view, "MAX_STARTED", 2)
    monkeypatch.setattr(next_fire_times, "MAX_DUE", 2)

    async def scenario(site):
        await site.one.apply(pools=(PoolSpec("narrow", 1),), key="pools")
        await site.do(SetFrozen, frozen=True)
        for n, (name, in_pool) in enumerate([(task, pool)] * 20 + [("mail", "default")]):
            at_ms, target = site.one.clock.wall_ms() + 1_000 + n, TaskTarget(name)
            if is_job:
                job = job_spec(JobBody("demo", f"n{n}", call=target, pool=in_pool), at_ms)
                await site.do(SubmitJob, replace(job, schedule_id=f"n{n}"), None, bounded=False)
            else:
                await site.one.apply(
                    spec(f"n{n}", At((at_ms,)), schedule_id=f"n{n}", target=target, pool=in_pool), key=f"n{n}"
                )
        await site.settle(3)
        await site.do(SetFrozen, frozen=False)
        await site.idle.poll(1.0)
        await asyncio.sleep(1)
        return dict(site.one.log.db.execute("SELECT schedule_id, created_revision FROM runs"))

    revisions = on_site(scenario)
    assert len(revisions) == 21
    assert revisions["n20"] == (min if passes else max)(revisions.values())
