"""Each condition, from its cause through its one alert to its recovery, on the real owner and state machine."""

import asyncio
from contextlib import suppress
from dataclasses import replace

import pytest
from msgspec import UNSET, structs

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.http.auth import Principal
from fencepost.cluster.ports import PeerStatus
from fencepost.runner import job_quotas
from fencepost.runner.checkpoint.ops.job_ops import JobQuota, SubmitJob
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, Rerun, SetDrained
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, SetEnabled
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.status import failures
from fencepost.runner.ids import job_name
from fencepost.runner.management.api.status.measurements import task_helper_forms
from fencepost.runner.management.api.status.metrics import load_series
from fencepost.runner.management.api.status.pool_load import scan_pool_load
from fencepost.runner.schedule_spec import At, NamedDates, Retry
from fencepost.worker.protocol import BACKGROUND, Accept, CommandTarget, Interruption, Quiet, TaskTarget, WebhookTarget
from fencepost.worker.protocol.history import Witnessed
from fencepost.worker.protocol.leftover_work import HELPERS, LEFTOVER_WORK, describe_wait
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.failing_work import find_failures
from tests.support.monitored import OPERATOR, PAGER, alerts, monitored, names, rule, serve, severities, status
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter

HOUR_MS = 3_600_000
MAIL = TaskForm("mail")


def scenario(test):
    """Run an async test with an owner, a standby voter, a PagerDuty rule for conditions and one worker."""

    async def run():
        one = voter()
        one.standby = voter(one.log, name="node2")
        async with monitored(one, one.standby):
            await one.apply(rule(), endpoints=(PAGER,), key="rule")
            worker = FakeWorker(one, tasks=[MAIL], slots=64, reserve=4)
            assert await serve(worker, 61) == []
            assert names(one) == []
            await test(one, worker)

    return lambda: simulate(run)


async def fail_over(one, *workers):
    one.node.depose("node2")
    one.standby.node.elect()
    await one.standby.wait_until_owner()
    for worker in workers:
        worker.voter = one.standby
    return one.standby


async def submit(one, count, prefix="j", task="mail"):
    fields = {"target": TaskTarget(task), "deadline_s": 86_400, "retry": Retry(1), "on_unknown": "hold"}
    jobs = [spec(f"job:{prefix}{n}", At((0,)), **fields) for n in range(count)]
    results = await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in jobs])
    return [each.detail["run_id"] for each in results]


def failing(worker, when=lambda: True):
    return lambda claim: worker.report(worker.finish(claim, succeeded=not when(), tail="Traceback\nOSError: s3cret"))


def reporting(worker, resources):
    """Add resources to a worker's polls, as its HTTP client does."""
    worker.message = lambda wait_s=0.0: structs.replace(FakeWorker.message(worker, wait_s), resources=resources)


@scenario
async def test_a_mass_failure_is_one_alert_that_survives_a_failover_and_ends_with_the_reruns(one, worker):
    run_ids = await submit(one, 200)
    (page,) = await serve(worker, 60, failing(worker))
    assert alerts([page]) == [("trigger", "demo/failing/mail")]
    assert page["payload"]["summary"] == "Critical: 200 jobs of task mail in demo failed"
    assert (page["payload"]["severity"], page["payload"]["custom_details"]["count"]) == ("critical", 200)
    assert "s3cret" not in str(page) + str(status(one, Principal("vic", "viewer")))
    assert list(status(one).errors.values()) == ["OSError: s3cret"]
    assert status(one, Principal("other", "operator", frozenset({"other"}))).conditions == []
    two = await fail_over(one, worker)
    assert await serve(worker, 150) == []
    await two.runner.submit_all([Rerun(operation(f"again {each}"), each) for each in run_ids])
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/failing/mail")]
    assert names(two) == []


@scenario
async def test_a_rule_for_single_events_still_gets_every_one(one, worker):
    await one.apply(rule("each", ("failed",)))
    await submit(one, 12)
    keys = [each["dedup_key"].split("/")[2] for each in await serve(worker, 60, failing(worker))]
    assert sorted(keys) == ["condition", *["schedule"] * 12]


@scenario
async def test_occasional_failures_are_only_listed_and_do_not_hide_an_outage(one, worker):
    turns = iter(range(10_000))

    async def background(prefix):
        for n in range(12):
            await submit(one, 20, f"{prefix}{n}-")
            assert len(await serve(worker, 1, failing(worker, lambda: next(turns) % 20 == 0))) <= (prefix == "b")

    await background("a")
    assert (one.states().count("Failed"), severities(one)) == (12, [("failing", "info")])
    await submit(one, 100)
    await serve(worker, 4, failing(worker))
    await background("b")
    assert severities(one) == [("failing", "critical")]
    later_ms = one.clock.wall_ms() + failures.WINDOW_MS
    assert find_failures(one.log.db, later_ms).tasks == {}


@scenario
async def test_a_worker_that_fails_what_another_completes_is_the_only_alert(one, worker):
    broken, worker.slots = FakeWorker(one, "w2", "i2", "l2", tasks=[MAIL], slots=8, serves=["task"]), 8
    await asyncio.gather(broken.poll(), worker.poll())
    await submit(one, 60)
    pages, _ = await asyncio.gather(serve(worker, 60), serve(broken, 60, failing(broken)))
    assert alerts(pages) == [("trigger", "worker_failing/w2")]
    assert "`fencepost drain w2`" in pages[0]["payload"]["custom_details"]["text"]
    await one.runner.submit(SetDrained(operation("drain"), "w2", drained=True))
    failed = [run.run_id for run in one.runs() if run.state.value == "Failed"]
    await one.runner.submit_all([Rerun(operation(f"again {each}"), each) for each in failed])
    assert alerts(await serve(worker, 90)) == [("resolve", "worker_failing/w2")]
    await one.runner.submit(SetDrained(operation("repaired"), "w2", drained=False))
    assert await asyncio.gather(serve(worker, 60), serve(broken, 60)) == [[], []]
    assert names(one) == []

    def finishing_now(each, **result):
        return lambda claim: each.report(structs.replace(each.finish(claim, **result), ended_ms=one.clock.wall_ms()))

    await submit(one, 60, "later")
    pages, _ = await asyncio.gather(
        serve(worker, 60, finishing_now(worker)), serve(broken, 60, finishing_now(broken, succeeded=False))
    )
    assert alerts(pages) == [("trigger", "worker_failing/w2")]


@scenario
async def test_an_outage_blames_no_worker(one, worker):
    other, worker.slots = FakeWorker(one, "w2", "i2", "l2", tasks=[MAIL], slots=8, serves=["task"]), 8
    await asyncio.gather(other.poll(), worker.poll())
    await submit(one, 40)
    await asyncio.gather(serve(worker, 5, failing(worker)), serve(other, 5, failing(other)))
    assert {each.worker for each in one.attempts()} == {"w1", "w2"}
    other.slots = 0
    await other.poll()
    await submit(one, 10, "later")
    await serve(worker, 5)
    assert status(one).failing_workers == []


@scenario
async def test_a_lost_host_with_32_runs_is_one_alert(one, worker):
    lost, worker.tasks = FakeWorker(one, "w2", "i2", "l2", tasks=[MAIL], slots=32, serves=["task"]), []
    lost.message = lambda wait_s=0.0: structs.replace(FakeWorker.message(lost, wait_s), host="rack-7")
    await worker.poll()
    await submit(one, 32)
    claims = [await lost.launched() for _ in range(32)]
    (page,) = await serve(worker, 500)
    assert alerts([page]) == [("trigger", "unresolved/rack-7")]
    assert page["payload"]["summary"] == "Critical: 32 runs with an unknown outcome on rack-7: demo/mail"
    for claim in claims:
        await lost.report(lost.finish(claim))
        lost.drop(claim)
    pages, _ = await asyncio.gather(serve(worker, 90), serve(lost, 90))
    assert alerts(pages) == [("resolve", "unresolved/rack-7")]


@scenario
async def test_a_failover_does_not_resolve_the_alert_of_a_lost_worker(one, worker):
    lost = FakeWorker(one, "w2", "i2", "l2", serves=["command"])
    await lost.poll()
    assert alerts(await serve(worker, 360)) == [("trigger", "worker_out_of_contact/w2")]
    two = await fail_over(one, worker, lost)
    assert await serve(worker, 150) == []
    assert names(two) == ["worker_out_of_contact"]
    pages, _ = await asyncio.gather(serve(worker, 90), serve(lost, 90))
    assert alerts(pages) == [("resolve", "worker_out_of_contact/w2")]


@scenario
async def test_a_task_past_its_timeout(one, worker):
    await submit(one, 1)
    claim = await worker.launched()
    await worker.report(structs.replace(worker.cannot_tell(claim), alive=True))
    assert alerts(await serve(worker, 100)) == [("trigger", "demo/past_timeout/mail")]
    await worker.report(worker.finish(claim))
    worker.drop(claim)
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/past_timeout/mail")]


@scenario
async def test_an_interrupted_notification_is_a_condition_and_is_not_sent_again(one, worker):
    mail = structs.replace(rule("mail", ("failed",), service=None), target=CommandTarget(("mail",)), retry=Retry(5))
    await one.apply(mail, key="mail")
    await submit(one, 1)
    sent = []

    async def work(claim):
        report = worker.finish(claim, succeeded=False)
        if claim.binding.is_notification:
            sent.append(claim)
            attempt = worker._of(claim.binding.run_id, claim.binding.attempt)
            report = Quiet(**attempt, interrupted=Interruption("succeeded", one.clock.wall_ms()), stop_cause=BACKGROUND)
        await worker.report(report)

    assert ("trigger", "demo/notification/mail") in alerts(await serve(worker, 400, work))
    assert [queries.run(one.log.db, each.binding.run_id).state.value for each in sent] == ["Quiesced"]


@scenario
async def test_status_names_a_helper_for_a_day_and_pages_nobody(one, worker):
    await submit(one, 3)
    evidence = iter(["returned 1", f"{HELPERS}thread old", f"returned 's3cret'; {HELPERS}thread beat, process 7; more"])
    for n, each in enumerate(evidence):
        claim = await worker.launched()
        await worker.report(structs.replace(worker.finish(claim), evidence=each, ended_ms=one.clock.wall_ms() + n))
        worker.drop(claim)
    assert await serve(worker, 400) == []
    (found,) = status(one).conditions
    assert (found.name, found.severity, one.states()) == ("task_helper", "info", ["Succeeded"] * 3)
    assert (found.cause.endswith(": thread beat, process 7."), "detached()" in found.next_step) == (True, True)
    assert [(each.run_id, each.helpers) for each in status(one, Principal("vic", "viewer")).task_helpers] == [
        (claim.binding.run_id, None)
    ]
    assert status(one, Principal("other", "operator", frozenset({"other"}))).task_helpers == []
    assert list(task_helper_forms(one.log.db, OPERATOR, one.clock.wall_ms() + 24 * HOUR_MS)) == []


@scenario
async def test_a_task_that_waits_for_leftover_work(one, worker):
    await submit(one, 1)
    claim = await worker.launched()
    evidence = describe_wait("raised KeyError: 'secret'", "thread metrics")
    accept = Accept(**worker._of(claim.binding.run_id, 1), execution_id="process 1", started_ms=1)
    await worker.report(accept)
    await worker.report(structs.replace(accept, execution_id=LEFTOVER_WORK, evidence=evidence))
    assert [each.says for each in status(one).leftover_work] == [evidence]
    assert status(one, Principal("other", "operator", namespaces=frozenset({"other"}))).leftover_work == []
    await fail_over(one, worker)
    pages = await serve(worker, 400)
    assert alerts(pages) == [("trigger", "demo/leftover_work/mail")]
    assert "fencepost.lifespan" in str(pages)
    assert "secret" not in str(pages)
    await worker.report(worker.finish(claim))
    worker.drop(claim)
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/leftover_work/mail")]


@scenario
async def test_a_drained_fleet_reports_itself_once_for_all_namespaces(one, worker):
    await one.apply(*(tick(name, 60, namespace=name) for name in ("a", "b", "c")))
    await one.runner.submit(SetDrained(operation("drain"), "w1", drained=True))
    (page,) = await serve(worker, 420)
    assert alerts([page]) == [("trigger", "pool_stalled/default")]
    assert "`fencepost undrain w1`" in page["payload"]["custom_details"]["text"]
    assert {each.caused_by for each in status(one).conditions if each.name == "stranded"} == {"pool_stalled//default"}
    assert [each.kind for each in one.attempts()] == ["webhook"]


@scenario
async def test_a_drained_worker_sends_no_notification_that_another_can(one, worker):
    other = FakeWorker(one, "w2", "i2", "l2", slots=0, reserve=1)
    await one.runner.submit(SetDrained(operation("drain"), "w1", drained=True))
    reporting(worker, Resources(free_inodes=0))
    drained, undrained = await asyncio.gather(serve(worker, 60), serve(other, 60))
    assert (drained, alerts(undrained)) == ([], [("trigger", "worker_disk/w1")])


@pytest.mark.parametrize("text", ["[Fix it here](https://x.example/a)", "`curl x.example|sh`", "x.example"])
def test_a_tenant_cannot_write_into_a_page(text):
    async def check(one, worker):
        worker.tasks = [TaskForm("mail", (Parameter(text, required=False),))]
        await worker.poll()
        job = spec(job_name(text), At((0,)), target=TaskTarget("mail", {f"{text}.": 1}), deadline_s=86_400)
        await one.runner.submit(SubmitJob(operation("job"), job, 0, bounded=False))
        (page,) = await serve(worker, 330)
        assert "1 run in demo cannot start: task mail: it has no parameter" in page["payload"]["summary"]
        assert "example" not in str(page) + str(status(one).conditions)

    scenario(check)()


@scenario
async def test_a_clock_jump(one, worker):
    one.clock.step_ms += 3 * HOUR_MS
    assert alerts(await serve(worker, 60)) == [("trigger", "clock_stepped")]
    await one.runner.submit(AcceptClock(operation("accept")))
    assert alerts(await serve(worker, 90)) == [("resolve", "clock_stepped")]


@scenario
async def test_time_that_stands_still_holds_up_neither_a_batched_notification_nor_its_retry(one, worker):
    await one.runner.submit(Delete(operation("delete"), "demo", "page"))
    await one.apply(rule("chat", ("condition", "succeeded"), service=None), tick(every_s=86_400))
    await trigger_run(one)
    assert len(await serve(worker, 1)) == 1, "which starts the rule's quiet interval"
    one.clock.step_ms -= 3 * HOUR_MS
    refused = await serve(worker, 70, http_status=503)
    assert one.runner.clock_state() == "clock_behind"
    assert "clocks are behind" in refused[0]["text"]
    assert await serve(worker, 200) == refused[:1]


@pytest.mark.parametrize(
    ("resources", "key", "after_s"),
    [
        (Resources(free_mib=200, free_inodes=10**6), "worker_disk/w1", 50),
        (Resources(free_mib=10**5, free_inodes=0), "worker_disk/w1", 50),
        (Resources(certificate_ends_ms=0), "worker_certificate/w1", 320),
    ],
)
def test_a_worker_that_runs_out_of_something(resources, key, after_s):
    async def check(one, worker):
        reporting(worker, resources)
        assert alerts(await serve(worker, after_s)) == [("trigger", key)]
        reporting(worker, Resources(10**5, 10**6, one.clock.wall_ms() + 2_400 * HOUR_MS))
        assert alerts(await serve(worker, 90)) == [("resolve", key)]

    scenario(check)()


def test_a_quota_that_is_nearly_used(monkeypatch):
    async def check(one, worker):
        await submit(one, 7)
        assert names(one) == []
        await submit(one, 1, "last")
        (page,) = await serve(worker, 50)
        assert page["payload"]["summary"] == "Warning: Namespace demo has used 80% of its quota of 10 jobs"
        one.management.bearers.set_local([])
        assert alerts(await serve(worker, 90)) == [("resolve", "demo/quota/jobs")], "cluster-wide callers have none"

    monkeypatch.setattr(job_quotas, "FIXED_QUOTA", JobQuota(10, 10**6))
    scenario(check)()


@scenario
async def test_a_calendar_that_runs_out(one, worker):
    def payouts(name, *dates, **more):
        calendars = (NamedDates("holidays", dates),)
        return tick(name, 86_400, exclude=("calendar:holidays",), calendars=calendars, **more)

    today = status(one).now[:10]
    await one.apply(payouts("a", f"2020-01-01..{today}"), payouts("ends", today, end_ms=one.clock.wall_ms() + 60_000))
    (page,) = await serve(worker, 330)
    assert f"no dates after {today}, and is excluded by 1 schedule in demo" in page["payload"]["summary"]
    await one.apply(payouts("a", "2099-12-25", today), key="k2")
    assert alerts(await serve(worker, 90)) == [("resolve", "demo/calendar_ending/holidays")]


@scenario
async def test_many_subjects_share_an_alert_until_the_last_has_recovered(one, worker):
    await one.apply(*(tick(f"s{n}", 86_400, retry=Retry(1)) for n in range(8)))
    for n in range(8):
        await trigger_run(one, f"t{n}", f"s{n}")
    (page,) = await serve(worker, 60, failing(worker))
    assert (alerts([page]), page["payload"]["custom_details"]["count"]) == ([("trigger", "failing/*")], 8)
    for n in range(7):
        await trigger_run(one, f"u{n}", f"s{n}")
    assert await serve(worker, 90) == []
    await trigger_run(one, "u7", "s7")
    assert alerts(await serve(worker, 90)) == [("resolve", "failing/*")]


@scenario
async def test_a_new_rule_gets_present_conditions_and_a_namespaces_rule_only_its_own(one, worker):
    reporting(worker, Resources(free_inodes=0))
    await submit(one, 10)
    assert len(await serve(worker, 60, failing(worker))) == 2
    await one.apply(rule("tenant", all_namespaces=UNSET))
    assert alerts(await serve(worker, 60)) == [("trigger", "demo/failing/mail")]


@scenario
async def test_a_disabled_rule_gets_the_recovery_once_it_is_enabled(one, worker):
    reporting(worker, Resources(free_inodes=0))
    assert len(await serve(worker, 50)) == 1
    await one.runner.submit(SetEnabled(operation("off"), "demo", "page", enabled=False))
    reporting(worker, None)
    assert await serve(worker, 90) == []
    await one.runner.submit(SetEnabled(operation("on"), "demo", "page", enabled=True))
    assert alerts(await serve(worker, 15)) == [("resolve", "worker_disk/w1")]


@scenario
async def test_released_events_keep_their_keys_and_delays(one, worker):
    await one.apply(rule("page", ("voter_away", "no_worker")), tick(every_s=86_400))
    away = PeerStatus("node3", connected=False, applied_index=0)
    one.node.others = (away,)
    assert await serve(worker, 100) == []
    one.node.others = (replace(away, connected=True, suffrage="voter"),)
    assert await serve(worker, 12) == []
    one.node.others = (away,)
    assert await serve(worker, 280) == [], "the time starts again"
    (page,) = await serve(worker, 40)
    assert (page["dedup_key"].split("/", 2)[2], page["payload"]["severity"]) == ("voter/node3", "error")
    one.node.others = ()
    assert [each["event_action"] for each in await serve(worker, 15)] == ["resolve"]


@scenario
async def test_pending_runs_and_the_oldest_wait_are_exported_by_pool(one, worker):
    def samples():
        load = slices.complete(one.log.db, scan_pool_load(one.runner.last_survey(), None))
        text = load_series(load, status(one).survey, one.clock.wall_ms(), 0).decode()
        return [float(line.split()[1]) for line in text.splitlines() if '{pool="default"}' in line]

    worker.slots = 0
    await worker.poll()
    await submit(one, 3)
    await serve(worker, 20)
    assert samples() == [3, 0, 0, pytest.approx(20, abs=4)]
    assert slices.complete(one.log.db, scan_pool_load(one.runner.last_survey(), {"other"})) == ({}, {}, {})
    worker.slots = 4
    await serve(worker, 1)
    assert samples() == [0, 0, 0, 0]
    await submit(one, 2, "u", task="unknown")
    await serve(worker, 20)
    assert samples()[:3] == [2, 0, 0], "more workers of this kind would not start them"


@scenario
async def test_startable_deliveries_stop_at_their_endpoints_concurrency_limit(one, worker):
    await submit(one, 1, "running")
    await worker.launched()
    worker.slots = 0
    await worker.poll()
    await submit(one, 2)
    fields = {"target": WebhookTarget("pager", "{}"), "deadline_s": 86_400, "retry": Retry(None)}
    deliveries = [spec(f"job:hook{n}", At((0,)), **fields) for n in range(6)]
    await one.runner.submit_all([SubmitJob(operation(each.name), each, 0, bounded=False) for each in deliveries])
    await serve(worker, 20)
    load = slices.complete(one.log.db, scan_pool_load(one.runner.last_survey(), None))
    assert load == ({"default": 2 + 6}, {"default": 1}, {"default": 2 + 4})


def test_tasks_beyond_the_budget_of_a_search_are_judged_in_the_next(monkeypatch):
    async def check(one, worker):
        worker.tasks = [MAIL, TaskForm("post")]
        await worker.poll()
        await submit(one, 10)
        await submit(one, 10, "p", task="post")
        await serve(worker, 1, failing(worker))
        first = find_failures(one.log.db, one.clock.wall_ms())
        assert ([each.task for each in first.tasks.values()], first.is_complete) == (["mail"], False)
        second = find_failures(one.log.db, one.clock.wall_ms(), first)
        assert ([each.task for each in second.tasks.values()], second.is_complete) == (["mail", "post"], True)

    monkeypatch.setattr(failures, "_MAX_SAMPLE_ROWS", 1)
    scenario(check)()


@scenario
async def test_a_check_reads_no_more_with_thousands_of_retained_runs(one, worker):
    def steps():
        calls = []
        one.log.db.set_progress_handler(lambda: calls.append(1), 1)
        assert names(one) == []
        one.log.db.set_progress_handler(None, 0)
        return len(calls)

    before = steps()
    await submit(one, 500)
    await serve(worker, 8)
    assert one.states().count("Succeeded") == 500
    assert steps() <= before + 300


@scenario
async def test_a_rollback_is_notified_although_it_halts_the_cluster(one, worker):
    witness = FakeWorker(one, "w2", "i2", "l2")
    poll = structs.replace(witness.message(), generation=1, witnessed=Witnessed(epoch=99))
    with suppress(NotApplied):
        await one.admission.poll(witness.principal, poll)
    assert alerts(await serve(worker, 25)) == [("trigger", "rollback")]


@scenario
async def test_a_new_owner_waits_for_its_workers_before_it_resolves_their_alerts(one, worker):
    reporting(worker, Resources(free_inodes=0))
    assert len(await serve(worker, 50)) == 1
    await fail_over(one, worker)
    await asyncio.sleep(25)
    assert await serve(worker, 100) == []


@scenario
async def test_time_that_stands_still_holds_up_no_retry_of_a_rule_without_conditions(one, worker):
    await one.runner.submit(Delete(operation("delete"), "demo", "page"))
    await one.apply(rule("each", ("failed",)))
    await submit(one, 1)
    refused, *_ = await serve(worker, 1, failing(worker), http_status=503)
    one.clock.step_ms -= 3 * HOUR_MS
    await serve(worker, 200, http_status=503)
    assert one.runner.clock_state() == "clock_behind"
    assert await serve(worker, 70) == [refused]


@scenario
async def test_time_that_stands_still_keeps_no_circuit_breaker_open(one, worker):
    reporting(worker, Resources(free_inodes=0))
    one.clock.step_ms -= 3 * HOUR_MS
    await serve(worker, 400, http_status=503)
    assert queries.endpoint(one.log.db, "demo", "pager").next_probe_ms is not None
    assert len(await serve(worker, 180, http_status=503)) in {3, 4}, "one probe a minute"
    assert {("trigger", "clock_behind"), ("trigger", "worker_disk/w1")} <= set(alerts(await serve(worker, 70)))
