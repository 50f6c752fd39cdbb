"""Attempts that never began their work: they use no retry, go to another worker, and leave a bounded record."""

import asyncio

import pytest
from msgspec import structs

from fencepost.runner.checkpoint.apply.runs.reports import MAX_NOT_STARTED
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.schedule_spec import At
from fencepost.worker.protocol import CommandTarget, TaskTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.rows import spec
from tests.support.runner import FakeWorker, operation, running, tick, trigger_run, voter

CALL = TaskTarget("charge", {"order": {"cents": 5}})
TASKS = [TaskForm("charge", (Parameter("order", ("object",)),))]
AS_BACKUP = CommandTarget(("true",), user="backup")


def worker(one, name, version="", slots=4, **more):
    return FakeWorker(one, name, f"i-{name}", f"l-{name}", slots=slots, tasks=TASKS, code_version=version, **more)


async def start_schedule(one, target=CALL):
    await one.apply(tick(every_s=86_400, target=target))
    await trigger_run(one)


async def start_job(one):
    job = spec("job:1", At((0,)), target=CALL, deadline_s=86_400)
    assert (await one.runner.submit(SubmitJob(operation("j"), job, 0, bounded=False))).kind == "done"


async def serve(one, reasons, for_s=30):
    """Let each worker fail every attempt with its reason, or succeed for None."""

    async def work(each, reason):
        while True:
            for claim in (await each.poll(2.0)).claims:
                assert (await each.permit(claim)).kind == "granted"
                await each.report(structs.replace(each.finish(claim, succeeded=reason is None), reason=reason))

    tasks = [asyncio.create_task(work(*each)) for each in reasons]
    done, _ = await asyncio.wait(tasks, timeout=for_s)
    for task in tasks:
        task.cancel()
    assert not done
    return [(each.worker, each.reason) for each in one.attempts()]


def run_with(reasons, start=start_schedule, for_s=30):
    """Return the run's state and attempts. `reasons` maps a voter to its workers; the first has the most free slots."""

    async def scenario():
        one = voter()
        async with running(one):
            workers = reasons(one)
            for each, _ in workers:
                await each.poll()
            await start(one)
            attempts = await serve(one, workers, for_s)
            result.extend((*one.states(), attempts))

    result = []
    simulate(scenario)
    return tuple(result)


@pytest.mark.parametrize("start", [start_schedule, start_job])
@pytest.mark.parametrize("versions", [("v2", "v1"), ("", "")], ids=["announced", "old workers"])
def test_rejected_arguments_go_to_another_version_without_a_retry(start, versions):
    found = run_with(
        lambda one: [(worker(one, "a", versions[0], 9), "refused"), (worker(one, "b", versions[1]), None)], start
    )
    assert found == ("Succeeded", [("a", "not_started"), ("b", None)])


def test_arguments_that_every_version_rejects_fail_after_one_attempt_per_version():
    names = {"a": ("v1", 9), "b": ("v1", 8), "c": ("v2", 7), "d": ("v2", 6)}
    found = run_with(lambda one: [(worker(one, name, *rest), "refused") for name, rest in names.items()])
    assert found == ("Failed", [("a", "not_started"), ("c", "refused")])


def test_a_refusal_is_final_at_once_if_all_workers_have_one_version():
    found = run_with(lambda one: [(worker(one, "a", "v1", 9), "refused"), (worker(one, "b", "v1"), "refused")])
    assert found == ("Failed", [("a", "refused")])


def test_a_rejected_run_waits_for_a_busy_version_and_fails_once_that_is_gone():
    async def scenario():
        one = voter()
        async with running(one):
            new, busy = worker(one, "a", "v2"), worker(one, "b", "v1", slots=0)
            await busy.poll()
            await start_schedule(one)
            assert await serve(one, [(new, "refused"), (busy, None)], 120) == [("a", "not_started")]
            assert await serve(one, [(new, "refused")], 60) == [("a", "not_started"), ("a", "refused")]
            assert one.states() == ["Failed"]

    simulate(scenario)


def test_a_new_owner_waits_for_other_versions_to_poll():
    async def scenario():
        first = voter()
        second = voter(first.log, name="node2")
        async with running(first, second):
            await start_schedule(first)
            first.node.depose("node2")
            second.node.elect()
            await second.wait_until_owner()
            assert await serve(second, [(worker(second, "a", "v2"), "refused")], 5) == [("a", "not_started")]
            assert await serve(second, [(worker(second, "b", "v1"), None)]) == [("a", "not_started"), ("b", None)]

    simulate(scenario)


def test_a_repeated_report_of_a_rejection_changes_nothing():
    async def scenario():
        one = voter()
        async with running(one):
            new = worker(one, "a", "v2")
            await worker(one, "b", "v1", slots=0).poll()
            await start_schedule(one)
            refusal = structs.replace(new.finish(await new.launched(), succeeded=False), reason="refused")
            assert (await new.report(refusal)).kind == "recorded"
            await asyncio.sleep(40)  # of simulated time, after which the other version counts as gone
            assert (await new.report(refusal)).kind == "evidence"
            assert [(each.reason, each.rejected_by) for each in one.attempts()] == [("not_started", "v2")]

    simulate(scenario)


@pytest.mark.parametrize("reason", ["raised", "timeout"])
def test_a_task_that_was_called_is_not_offered_to_another_version(reason):
    found = run_with(lambda one: [(worker(one, "a", "v2", 9), reason), (worker(one, "b", "v1"), None)])
    assert found == ("Failed", [("a", reason)])


def test_a_run_that_did_not_start_tries_each_worker_in_turn():
    reasons = {"a": "not_started", "b": "not_started", "c": None}
    found = run_with(lambda one: [(worker(one, n, "v1", 9 - i), r) for i, (n, r) in enumerate(reasons.items())])
    assert found == ("Succeeded", list(reasons.items()))


def test_a_lasting_cause_leaves_bounded_rows_and_the_run_starts_once_it_is_fixed():
    async def scenario():
        one = voter()
        async with running(one):
            only = worker(one, "a", "v1")
            await start_job(one)
            await serve(one, [(only, "not_started")], 700)
            # Attempts start at 0, 1, 3, 7, 15, 31 and 63 s, then each minute, all up to a pulse late.
            assert [each.n for each in one.attempts()] == [1, *range(9, 18)]
            events = queries.events(one.log.db, run_id=one.runs()[0].run_id, limit=1_000)
            assert {each.attempt for each in events} == {None, 1, *range(9, 18)}
            attempts = await serve(one, [(only, None)], 61)
            assert (one.states(), len(attempts), one.attempts()[-1].n) == (["Succeeded"], MAX_NOT_STARTED + 1, 18)

    simulate(scenario)


@pytest.mark.parametrize("every_s", [1, 86_400], ids=["claimed when planned", "claimed later"])
def test_a_command_goes_only_to_a_worker_that_allows_its_user(every_s):
    async def scenario():
        one = voter()
        async with running(one):
            plain, root = worker(one, "a", slots=9, users=["www"]), worker(one, "b", users=["backup"])
            await one.apply(tick(every_s=every_s, target=AS_BACKUP))
            await (trigger_run(one) if every_s > 1 else plain.poll())
            assert await serve(one, [(plain, "refused")], 10) == []
            assert set(await serve(one, [(plain, "refused"), (root, None)], 10)) == {("b", None)}

    simulate(scenario)


@pytest.mark.parametrize(
    ("users", "target", "expected"),
    [
        (None, AS_BACKUP, ("Succeeded", [("a", "not_started"), ("b", None)])),
        (["backup"], AS_BACKUP, ("Failed", [("a", "refused")])),
        (None, CommandTarget(("missing",)), ("Failed", [("a", "refused")])),
    ],
)
def test_a_refused_command_moves_on_only_from_a_worker_that_did_not_list_its_users(users, target, expected):
    def workers(one):
        return [(worker(one, "a", slots=9, users=users), "refused"), (worker(one, "b", users=["backup"]), None)]

    assert run_with(workers, lambda one: start_schedule(one, target)) == expected
