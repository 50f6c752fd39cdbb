"""A refusal never makes a run Unknown, and the owner reports refusals that persist."""

import asyncio

import pytest

from fencepost.cluster.errors import NotApplied
from fencepost.runner.admission import service
from fencepost.runner.workers import registry
from fencepost.runner.workers.registry import IncarnationRefused
from fencepost.worker.protocol import Held
from fencepost.worker.protocol.task_form import TaskForm
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

LONGER_THAN_CONTACT_S = 40


async def keep_polling(seconds, *workers):
    """Poll every 2 s with each worker in turn, and return the names of those that were refused."""
    refused = set()
    for _ in range(seconds // 2):
        for worker in workers:
            try:
                await worker.poll()
            except NotApplied, IncarnationRefused:
                refused.add(worker.name)
        await asyncio.sleep(2)
    return refused


async def launch(one, name="web/busy"):
    await one.apply(tick(every_s=3_600))
    await trigger_run(one)
    worker = FakeWorker(one, name)
    return worker, await worker.launched()


def exceed_held_attempts(monkeypatch, worker):
    monkeypatch.setattr(registry, "MAX_HELD", 100)
    worker.held |= {(f"r{n}", 1): Held(f"r{n}", 1, "ended", observable=True) for n in range(100)}


def exceed_task_signatures(monkeypatch, worker):
    monkeypatch.setattr(registry, "MAX_TASK_BYTES", 10)
    worker.tasks = [TaskForm("new", ())]


@pytest.mark.parametrize(
    ("exceed", "reason"),
    [(exceed_held_attempts, "more than 100 attempts"), (exceed_task_signatures, "exceed 10 bytes")],
)
def test_a_worker_beyond_a_quota_keeps_its_run_and_is_reported(monkeypatch, exceed, reason):
    async def scenario():
        one = voter()
        async with running(one):
            worker, claim = await launch(one)
            other = FakeWorker(one, "web/other", ledger="l2", tasks=[TaskForm("old", ())])
            exceed(monkeypatch, worker)
            assert await keep_polling(LONGER_THAN_CONTACT_S, other, worker) == {"web/busy"}
            assert one.states() == ["Active"]
            assert reason in one.runner.refused_workers()["web"]
            await worker.report(worker.finish(claim))
            assert one.states() == ["Succeeded"]

    simulate(scenario)


def test_a_busy_instance_keeps_its_run_if_idle_ones_fill_the_limit_after_a_failover(monkeypatch):
    monkeypatch.setattr(registry, "MAX_INSTANCES", 2)

    async def scenario():
        first = voter()
        second = voter(first.log, name="node2")
        async with running(first, second):
            busy, _ = await launch(first)
            first.node.depose()
            second.node.elect()
            await second.wait_until_owner()
            busy.voter = second
            idle = [FakeWorker(second, f"web/idle{n}", ledger=f"idle{n}") for n in range(3)]
            assert await keep_polling(LONGER_THAN_CONTACT_S, *idle, busy) == {"web/idle2"}
            assert second.states() == ["Active"]
            assert "2 workers share the credential web" in second.runner.refused_workers()["web"]
            await keep_polling(20, busy)
            assert second.runner.refused_workers() == {}

    simulate(scenario)


def test_instances_that_list_attempts_are_bounded_too(monkeypatch):
    monkeypatch.setattr(registry, "MAX_INSTANCES", 2)

    async def scenario():
        one, held = voter(), {("r1", 1): Held("r1", 1, "accepted", observable=True)}
        async with running(one):
            assert await keep_polling(2, *(FakeWorker(one, f"web/{n}", held=held) for n in range(5))) == {"web/4"}

    simulate(scenario)


def test_a_run_whose_permit_requests_are_refused_is_not_launched(monkeypatch):
    monkeypatch.setattr(service, "MAX_QUEUED_PER_CREDENTIAL", 0)

    async def scenario():
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one, slots=1)
            worker.hold(claim := await worker.claim())
            for _ in range(LONGER_THAN_CONTACT_S // 2):
                with pytest.raises(NotApplied):
                    await worker.permit(claim)
                await keep_polling(2, worker)
            assert (one.states(), [each.state.value for each in one.attempts()]) == (["Pending"], ["NotLaunched"])
            assert "too many queued requests" in one.runner.refused_workers()["w1"]

    simulate(scenario)


def test_running_attempts_do_not_count_toward_the_outstanding_permit_requests(monkeypatch):
    monkeypatch.setattr(service, "MAX_PERMIT_REQUESTS", 1)

    async def scenario():
        one = voter()
        async with running(one):
            worker, _ = await launch(one)
            await keep_polling(4, worker)
            await one.apply(tick("second", every_s=3_600), key="k2")
            await trigger_run(one, "t2", "second")
            await worker.launched()
            assert [each.state.value for each in one.attempts()] == ["Admitted"] * 2

    simulate(scenario)


def test_a_second_process_under_one_name_is_reported_only_if_it_keeps_polling():
    async def scenario():
        one = voter()
        async with running(one):
            workers = FakeWorker(one), FakeWorker(one, incarnation="i2", ledger="l2")
            assert await keep_polling(2, *workers) == {"w1"}
            assert one.runner.refused_workers() == {}
            await keep_polling(4, *workers)
            reason = one.runner.refused_workers()["w1"]
            assert "another process is connected as w1" in reason
            assert "If that process has exited, the name is free within 30 s; otherwise give each process" in reason

    simulate(scenario)


async def turn_connections_away(one, seconds, *workers):
    for _ in range(seconds // 2):
        one.admission.record_turned_away()
        await keep_polling(2, *workers)


def test_silence_makes_no_run_unknown_while_the_owner_turns_connections_away():
    async def scenario():
        one = voter()
        async with running(one):
            await launch(one)
            other = FakeWorker(one, "other")
            await turn_connections_away(one, 20, other)
            assert one.runner.refused_workers() == {}, "a failover causes a short storm"
            await turn_connections_away(one, 60, other)
            assert "cannot detect lost workers" in one.runner.refused_workers()["other"]
            await keep_polling(26, other)
            assert one.states() == ["Active"]
            await keep_polling(20, other)
            assert (one.states(), one.runner.refused_workers()) == (["Unknown"], {})

    simulate(scenario)


def test_requests_that_the_listener_refuses_excuse_only_that_credentials_silence():
    async def scenario():
        one = voter()
        async with running(one):
            await launch(one)
            await one.apply(tick("second", every_s=3_600), key="k2")
            await asyncio.sleep(11)  # so that the first worker is given no more work
            await trigger_run(one, "t2", "second")
            await FakeWorker(one, "crashed", ledger="l2").launched()
            for _ in range(LONGER_THAN_CONTACT_S // 2):
                one.admission.record_overload("web", "it has 1200 requests in progress")
                await asyncio.sleep(2)
            assert one.states() == ["Active", "Unknown"]
            assert "1200 requests" in one.runner.refused_workers()["web"]
            await asyncio.sleep(LONGER_THAN_CONTACT_S)
            assert one.states() == ["Unknown", "Unknown"]

    simulate(scenario)
