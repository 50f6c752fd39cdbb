"""Work that cannot start is counted by cause, before it is due, and raises one notification and its recovery."""

import asyncio
import json

import pytest
from msgspec import structs

from fencepost.conditions import find_conditions
from fencepost.runner.checkpoint.ops.job_ops import CancelJob, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import SetFrozen
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.tables import slices
from fencepost.runner.checkpoint.tables.runs import waiting
from fencepost.runner.management.api.status.probes import scan_overview
from fencepost.runner.management.api.status.voter_status import workers_form
from fencepost.runner.owner import stranded
from fencepost.runner.schedule_spec import At, EndpointSpec, OnEvents, PoolSpec, Retry
from fencepost.worker.protocol import CommandTarget, Endpoint, TaskTarget, WebhookTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.management import OPERATOR
from tests.support.monitored import monitored, status
from tests.support.required import schedule, site_with
from tests.support.rows import NOON_MS, spec
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter

DAY_MS = 86_400_000
MAIL = TaskForm("mail", (Parameter("to", ("string",)), Parameter("tone", ("string",), ("warm",), required=False)))
GOOD = TaskTarget("mail", {"to": "a"})
CHAT = EndpointSpec("demo", "chat", Endpoint("https://chat.example/hook", 10_000), 4)


def counts(one):
    groups = workers_form(one.log.db, one.runner, OPERATOR, {}).stranded
    return {(each.cause, each.subject): (each.schedules, each.jobs, each.runs) for each in groups}


async def submit(one, targets, delay_ms=DAY_MS, prefix="j"):
    jobs = [spec(f"job:{prefix}{n}", At((0,)), target=each, deadline_s=86_400) for n, each in enumerate(targets)]
    ops = [SubmitJob(operation(each.name), each, delay_ms, bounded=False) for each in jobs]
    assert {each.kind for each in await one.runner.submit_all(ops)} == {"done"}


async def serve(worker, for_s, reason=None):
    """Poll for a while, failing tasks with `reason`; return the bodies of the webhooks that were delivered."""
    bodies, until_s = [], asyncio.get_running_loop().time() + for_s
    while asyncio.get_running_loop().time() < until_s:
        for claim in (await worker.poll(4.0)).claims:
            assert (await worker.permit(claim)).kind == "granted"
            if isinstance(claim.target, WebhookTarget):
                bodies.append(json.loads(claim.target.body))
                await worker.report(worker.http_result(claim))
            else:
                await worker.report(structs.replace(worker.finish(claim, succeeded=reason is None), reason=reason))
    return bodies


def scenario(test):
    """Run an async test on virtual time, with an owner and a worker that has the task `mail`."""

    async def run(**params):
        one = voter()
        async with monitored(one):
            worker = FakeWorker(one, tasks=[MAIL], users=["www"], pools=frozenset({"default"}))
            await serve(worker, 11)  # the owner waits this long for all workers to poll
            await test(one, worker, **params)

    return lambda **params: simulate(lambda: run(**params))


@scenario
async def test_each_cause_is_counted_before_the_work_is_due(one, worker):
    worker.serves = ["task", "command"]
    await one.apply(
        tick("gpu", 86_400, pool="gpu"),
        tick("as-backup", 86_400, target=CommandTarget(("true",), user="backup")),
        tick("as-www", 86_400, target=CommandTarget(("true",), user="www")),
        tick("hook", 86_400, target=WebhookTarget("chat")),
        tick("renamed", 86_400, target=TaskTarget("post")),
        pools=(PoolSpec("gpu", 1),),
        endpoints=(CHAT,),
    )
    wrong = [{"to": 1}, {}, {"to": "a", "cc": "b"}, {"to": "a", "tone": "cold"}]
    fitting = [GOOD, TaskTarget("mail", {"to": "a", "tone": "warm"})]
    await submit(one, [*fitting, *(TaskTarget("mail", each) for each in wrong), *[TaskTarget("post")] * 150])
    await submit(one, [TaskTarget("post")] * 2, delay_ms=0, prefix="due")
    await serve(worker, 1)
    assert counts(one) == {
        ("arguments", "mail"): (0, 4, 0),
        ("kind", "webhook"): (1, 0, 0),
        ("pool", "gpu"): (1, 0, 0),
        ("task", "post"): (1, 150, 2),
        ("user", "backup"): (1, 0, 0),
    }
    await FakeWorker(one, "w2", "i2", "l2", tasks=[TaskForm("post")]).poll()  # too old to list its users
    assert counts(one) == {("arguments", "mail"): (0, 4, 0)}


@scenario
async def test_a_schedule_that_will_not_run_again_is_not_counted(one, worker):
    await one.apply(spec("once", At((NOON_MS + 20_000,)), target=GOOD), tick("limited", 5, target=GOOD, max_runs=1))
    await serve(worker, 20)
    worker.tasks = []
    await worker.poll()
    assert (one.states(), counts(one)) == (["Succeeded"] * 2, {})


def test_a_large_cluster_is_counted_exactly_and_no_read_exceeds_a_slice(monkeypatch):
    sizes = []

    def measured(*arguments):
        found = waiting.read_waiting(*arguments)
        sizes.append(len(found[0]))
        return found

    monkeypatch.setattr(stranded, "SLICE_ROWS", 7)
    monkeypatch.setattr(stranded, "read_waiting", measured)

    async def check(one, worker):
        await one.apply(*(tick(f"s{n}", 86_400, target=TaskTarget("post")) for n in range(10)))
        await submit(one, [GOOD, TaskTarget("post")] * 30)
        await submit(one, [TaskTarget("post")] * 20, delay_ms=0, prefix="due")
        await serve(worker, 20)
        reads = len(sizes)
        assert counts(one) == {("task", "post"): (10, 30, 20)}
        assert (max(sizes), len(sizes)) == (7, reads)
        await FakeWorker(one, "w2", "i2", "l2", tasks=[TaskForm("post")]).poll()
        assert counts(one) == {}, "a fix shows before the next survey"

    scenario(check)()


async def test_a_slice_has_few_schedules_with_many_parameters(monkeypatch):
    monkeypatch.setattr(waiting, "MAX_SLICE_BYTES", waiting.MAX_SLICE_BYTES // 50)
    params = {f"p{n}": {"default": "2026-01"} for n in range(24)}
    site = await site_with(*(schedule(f"s{n}", params=params) for n in range(10)))
    found, _ = waiting.read_waiting(site.db, waiting.START, stranded.SLICE_ROWS, site.clock.now_ms)
    assert 0 < 50 * len(found) <= 250  # with the real limit, about 40 ms


def test_a_status_reads_no_slice_while_a_long_survey_follows_a_short_one(monkeypatch):
    monkeypatch.setattr(stranded, "SLICE_ROWS", 2)

    async def check(one, worker):
        await one.apply(*(tick(f"s{n}", 86_400, target=TaskTarget("post")) for n in range(100)))
        await serve(worker, 8)
        with monkeypatch.context() as patch:
            patch.delattr(stranded, "read_waiting")
            assert 2 < counts(one)["task", "post"][0] < 100

    scenario(check)()


def copy_job(db, copies):
    """Insert copies of the only job, which are due one after another."""
    changed = {"schedule_id": "'c' || n", "name": "'job:c' || n", "job_due_ms": "job_due_ms + n"}
    columns = ", ".join(changed.get(row[1], row[1]) for row in db.execute("PRAGMA table_info(schedules)"))
    numbers = "WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers LIMIT ?)"
    db.execute(f"{numbers} INSERT INTO schedules SELECT {columns} FROM schedules, numbers", (copies,))
    db.execute(f"{numbers} INSERT INTO job_payloads SELECT 'c' || n, target FROM job_payloads, numbers", (copies,))


@pytest.mark.parametrize(
    ("jobs", "slice_rows"), [(3_000, 4), pytest.param(10**6, stranded.SLICE_ROWS, marks=pytest.mark.exhaustive)]
)
def test_conditions_stay_current_beside_future_jobs(monkeypatch, jobs, slice_rows):
    """One pass over these jobs takes minutes."""
    monkeypatch.setattr(stranded, "SLICE_ROWS", slice_rows)

    async def check(one, worker):
        async def subjects_soon():
            await serve(worker, 8)
            return {each.subject for each in status(one).conditions if each.name == "stranded"}

        await submit(one, [GOOD])
        copy_job(one.log.db, jobs)
        await submit(one, [TaskTarget("first")], delay_ms=DAY_MS // 2, prefix="first")
        await serve(worker, 8)
        assert await subjects_soon() == {"task/first"}
        await submit(one, [TaskTarget("due")] * 2, delay_ms=0, prefix="due")
        await submit(one, [TaskTarget("last")], delay_ms=2 * DAY_MS, prefix="last")
        await one.runner.submit(CancelJob(operation("cancel"), "demo", "job:first0"))
        assert await subjects_soon() == {"task/due", "task/last"}
        assert counts(one) == {("task", "due"): (0, 0, 2), ("task", "last"): (0, 1, 0)}

    scenario(check)()


@pytest.mark.parametrize("slice_keys", [3, 100])
def test_jobs_without_their_task_are_counted_before_the_slow_survey_reaches_them(monkeypatch, slice_keys):
    monkeypatch.setattr(stranded, "SLICE_ROWS", 4)
    monkeypatch.setattr(stranded, "SLICE_KEYS", slice_keys)

    async def check(one, worker):
        await submit(one, [GOOD])
        copy_job(one.log.db, 1_000)
        await submit(one, [TaskTarget("first")] * 10, delay_ms=DAY_MS // 2, prefix="first")
        await submit(one, [TaskTarget("last")] * 7, delay_ms=2 * DAY_MS, prefix="last")
        await serve(worker, 16)
        assert counts(one) == {("task", "first"): (0, 10, 0), ("task", "last"): (0, 7, 0)}
        await one.runner.submit(CancelJob(operation("cancel"), "demo", "job:first0"))
        await serve(worker, 8)
        assert counts(one)["task", "first"] == (0, 9, 0)
        assert not any(each.is_estimate for each in status(one).stranded)

    scenario(check)()


def test_a_count_from_the_slow_survey_is_marked_and_becomes_complete(monkeypatch):
    monkeypatch.setattr(stranded, "SLICE_ROWS", 4)
    monkeypatch.setattr(stranded, "SLICE_KEYS", 2)

    async def check(one, worker):
        await submit(one, [TaskTarget("many")] * 40)
        await submit(one, [TaskTarget("rare")] * 3, delay_ms=2 * DAY_MS, prefix="rare")
        await serve(worker, 20)
        form = status(one)
        assert [(each.jobs, each.is_estimate) for each in form.stranded] == [(40, True), (3, False)]
        assert "An estimated 40 scheduled jobs" in str(form.conditions)

    scenario(check)()


@scenario
async def test_a_full_list_is_reported_and_hides_no_long_wait(one, worker):
    await one.apply(pools=(PoolSpec("default", 1),))
    await submit(one, [GOOD], delay_ms=0, prefix="running")
    await worker.launched()
    await submit(one, [GOOD, TaskTarget("a"), TaskTarget("b")], delay_ms=0)
    await serve(worker, 70)
    for limit in (1, 2):
        status = slices.complete(one.log.db, scan_overview(one.management, OPERATOR, limit))
        names = [each.name for each in find_conditions(status)]
        assert [names.count(each) for each in ("stranded", "long_wait", "more_problems")] == [limit, 1, 2 - limit]


@scenario
async def test_the_groups_of_a_namespace_are_bounded(one, worker):
    await submit(one, [TaskTarget(f"task{n}") for n in range(50)])
    await worker.poll()
    found = counts(one)
    assert (len(found), found["task", "*"]) == (21, (0, 30, 0))


@scenario
async def test_lasting_failures_to_start_are_counted_until_one_attempt_starts(one, worker):
    await submit(one, [GOOD], delay_ms=0)
    await worker.report(
        structs.replace(worker.finish(claim := await worker.launched(), succeeded=False), reason="not_started")
    )
    worker.drop(claim)
    assert counts(one) == {}
    await serve(worker, 30, "not_started")
    assert counts(one) == {("not_started", "mail"): (0, 0, 1)}
    while not (await worker.poll(4.0)).claims:
        pass
    await worker.launched()
    assert counts(one) == {("not_started", "mail"): (0, 0, 1)}, "it may still be loading"
    await serve(worker, 12)
    assert (one.states(), counts(one)) == (["Active"], {})


@scenario
async def test_runs_that_wait_a_minute_for_a_slot_are_reported(one, worker):
    await one.apply(tick(every_s=86_400, overlap="queue_all"), pools=(PoolSpec("default", 1),))
    await submit(one, [GOOD] * 3, delay_ms=0)
    await worker.launched()
    for key in "ab":
        await trigger_run(one, key)
    await serve(worker, 50)
    assert counts(one) == {}
    await serve(worker, 20)
    assert counts(one) == {("slots", "default"): (0, 0, 3)}, "two jobs, and the first of the schedule's queue"
    await one.runner.submit(SetEnabled(operation("h"), "demo", "tick", enabled=False, hold=True))
    assert counts(one) == {("slots", "default"): (0, 0, 2)}
    await one.runner.submit(SetFrozen(operation("f"), frozen=True))
    assert counts(one) == {}


@scenario
async def test_waiting_for_the_previous_run_of_a_schedule_is_not_a_wait_for_a_slot(one, worker):
    await one.apply(tick(every_s=86_400, overlap="queue_all"))
    for key in "ab":
        await trigger_run(one, key)
    first = await worker.launched()
    worker.slots = 0
    await serve(worker, 90)
    await worker.report(worker.finish(first))
    await serve(worker, 10)
    assert (sorted(one.states()), counts(one)) == (["Pending", "Succeeded"], {})


def rule(kinds, **options):
    return spec("ops", OnEvents(kinds, **options), target=WebhookTarget("chat", ""), overlap="allow", retry=Retry(None))


BEGUN = (
    "Work in namespace demo has been unable to start for 5 minutes: no worker is able to run the task post."
    " Schedules, jobs and runs affected: 2. `fencepost status` has an example and the fix."
)
OVER = "Work in namespace demo recovered, or was removed, from this problem: no worker is able to run the task post."


@pytest.mark.parametrize(
    ("watching", "expected"),
    [
        (rule(("stranded",)), [BEGUN, OVER]),
        (rule(("failed", "recovered")), [BEGUN, OVER]),
        (rule(("failed",)), [BEGUN]),
        (rule(("failed",), schedules="other"), []),
        (rule(("failed",), body="events"), []),
    ],
)
def test_stranded_work_is_notified_once_after_five_minutes(watching, expected):
    async def check(one, worker):
        await one.apply(watching, endpoints=(CHAT,))
        await submit(one, [TaskTarget("post")] * 2)
        assert await serve(worker, 290) == []
        bodies = await serve(worker, 100)
        worker.tasks = [TaskForm("post")]
        assert [each["text"] for each in bodies + await serve(worker, 20)] == expected

    scenario(check)()


def test_a_new_owner_neither_repeats_nor_resolves_a_notification():
    async def check():
        first = voter()
        second = voter(first.log, name="node2")
        async with monitored(first, second):
            worker = FakeWorker(first)
            await first.apply(rule(("stranded",), body="events"), endpoints=(CHAT,))
            await submit(first, [TaskTarget("post")] * 2)
            (body,) = await serve(worker, 330)
            (event,) = body["events"]
            assert (event["type"], event["group"], event["reason"], event["count"]) == (
                "work.stranded",
                "task/post",
                "task",
                2,
            )
            first.node.depose("node2")
            second.node.elect()
            await second.wait_until_owner()
            worker.voter = second
            assert await serve(worker, 330) == []

    simulate(check)
