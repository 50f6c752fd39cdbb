"""Limits on concurrent admission requests, per worker and in total. A refused request leaves no state."""

import asyncio
from typing import Any

import msgspec
import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.problem import Problem
from fencepost.runner.admission import listing, service
from fencepost.runner.admission.listing import Listing
from fencepost.runner.admission.routes import admission_routes
from fencepost.runner.admission.service import MAX_QUEUED_PER_CREDENTIAL
from fencepost.runner.settings import Timing
from fencepost.runner.workers.registry import HELD_CHECK_THRESHOLD, IncarnationRefused
from fencepost.worker.protocol import (
    MAX_ITEMS,
    Answers,
    Binding,
    Fences,
    Held,
    PermitRequest,
    Permits,
    Reports,
)
from tests.support.admission import JSON, POLL, cannot_tell_reports, post
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.runner import FakeWorker, elapsed_s, running, tick, trigger_run, voter


def binding(n: int, worker: str = "w1") -> Binding:
    parts = dict.fromkeys(Binding.__struct_fields__, "x") | {"run_id": f"r{n}", "worker": worker}
    return Binding(**(parts | {"attempt": 1, "epoch": 1, "generation": 1}))


def test_polls_are_paced_but_permits_and_reports_never_wait_behind_them() -> None:
    routes = admission_routes(voter().admission)
    assert [each.path for each in routes if each.is_paced] == ["/v1/poll"]


@pytest.mark.parametrize(
    ("path", "message", "expected"),
    [
        (
            "/v1/reports",
            Reports(1, 1, list(cannot_tell_reports(MAX_ITEMS + 1))),
            "Invalid Reports message: Expected `array` of length <= 1000 - at `$.items`.",
        ),
        (
            "/v1/permits",
            Permits(1, 1, [PermitRequest(binding(n), "x") for n in range(MAX_ITEMS + 1)]),
            "Invalid Permits message: Expected `array` of length <= 1000 - at `$.items`.",
        ),
        (
            "/v1/poll",
            msgspec.structs.replace(POLL, held=[Held(f"r{n}", 1, "reserved", True) for n in range(MAX_ITEMS + 1)]),
            "Invalid Poll message: Expected `array` of length <= 1000 - at `$.held`.",
        ),
        (
            "/v1/poll",
            msgspec.structs.replace(POLL, wait_s=5.1),
            "Invalid Poll message: Expected `float` <= 5.0 - at `$.wait_s`.",
        ),
        (
            "/v1/poll",
            msgspec.structs.replace(POLL, slots=10_001),
            "Invalid Poll message: Expected `int` <= 10000 - at `$.slots`.",
        ),
    ],
)
def test_an_oversized_list_is_rejected_with_an_exact_message(path: str, message: Any, expected: str) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            with pytest.raises(Problem) as refused:
                await post(one, path, msgspec.json.encode(message), JSON)
            assert (refused.value.status, refused.value.detail, refused.value.certainty) == (400, expected, "not_done")

    simulate(scenario)


def test_a_full_list_is_answered_item_by_item() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            reply = await post(
                one, "/v1/reports", msgspec.json.encode(Reports(1, 1, list(cannot_tell_reports(MAX_ITEMS))))
            )
            assert reply.body.count(b"no_such_run") == MAX_ITEMS

    simulate(scenario)


def test_one_credential_cannot_fill_the_shared_queue_with_many_instances() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            one.node.unblocked.clear()
            greedy, modest = [FakeWorker(one, f"w1/{n:08x}") for n in range(3)], FakeWorker(one, "w2")
            async with asyncio.TaskGroup() as group:
                asked = [
                    group.create_task(
                        one.admission.reports(greedy[n].principal, Reports(1, n, list(cannot_tell_reports(MAX_ITEMS))))
                    )
                    for n in range(MAX_QUEUED_PER_CREDENTIAL // MAX_ITEMS)
                ]
                await asyncio.sleep(0.1)
                one_more = Reports(1, 9, list(cannot_tell_reports(1)))
                with pytest.raises(Problem) as refused:
                    await post(one, "/v1/reports", msgspec.json.encode(one_more))
                assert (refused.value.status, refused.value.headers["Retry-After"]) == (429, "1")
                asked.append(group.create_task(one.admission.reports(modest.principal, one_more)))
                one.node.unblocked.set()
            assert [len(task.result().items) for task in asked] == [MAX_ITEMS, MAX_ITEMS, MAX_ITEMS, 1]
            assert (await one.admission.fences(greedy[0].principal, Fences(1, 10, []))) is not None
            assert one.admission._queued_by_credential == {}

    simulate(scenario)


def test_long_polls_of_one_credential_yield_to_other_work(monkeypatch: pytest.MonkeyPatch) -> None:
    log, looks, passes = FakeLog(), list[int](), 0

    def read_listing(*of: Any) -> Listing:
        looks.append(passes)
        return listing.read_listing(*of)

    async def read_at_once(query: Any) -> Any:
        return query(log.db)  # as a real leader does while no command is under way

    async def own_work() -> None:
        nonlocal passes
        while True:
            await asyncio.sleep(0)
            passes += 1

    async def scenario() -> None:
        one = voter(log)
        async with running(one):
            monkeypatch.setattr(service, "read_listing", read_listing)
            monkeypatch.setattr(one.node, "read", read_at_once)
            rows = {
                (f"r{n}", 1): Held(f"r{n}", 1, "accepted", observable=True) for n in range(HELD_CHECK_THRESHOLD + 1)
            }
            copies = [FakeWorker(one, f"w1/{n:08x}", held=rows) for n in range(20)]
            working = asyncio.create_task(own_work())
            await asyncio.gather(*(copy.poll() for copy in copies))
            working.cancel()
            assert len(looks) == len(set(looks)) == len(copies)

    simulate(scenario)


def test_polls_leave_a_quarter_of_the_connections_free_and_are_then_answered_at_once() -> None:
    async def scenario() -> None:
        one = voter()
        parts = {"runner": one.runner, "node": one.node, "memory": one.log.machine, "clock": one.clock}
        one.admission = service.Admission(**parts, urls=(), timing=Timing(), connections=4)
        async with running(one):
            workers = [FakeWorker(one, f"w{n}", ledger=f"l{n}") for n in range(4)]
            async with asyncio.TaskGroup() as group:
                held = [group.create_task(worker.poll(5.0)) for worker in workers[:3]]
                await asyncio.sleep(1)
                begun_s = elapsed_s()
                assert (await workers[3].poll(5.0)).pause_s == 5.0
                assert elapsed_s() - begun_s < 0.1
                assert not any(poll.done() for poll in held)
                await asyncio.sleep(3.5)
                await workers[3].poll(5.0)
                assert "4 connections are too few" in one.runner.refused_workers()["w3"]
            begun_s = elapsed_s()
            assert (await workers[3].poll(2.0)).pause_s == 0
            assert elapsed_s() - begun_s == pytest.approx(2.0, abs=0.1)

    simulate(scenario)


def test_a_worker_name_has_at_most_one_held_poll() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            async with asyncio.TaskGroup() as group:
                polls = [group.create_task(worker.poll(5.0)) for _ in range(20)]
                await asyncio.sleep(0.5)
                assert [poll.done() for poll in polls] == [True] * 19 + [False]
                assert (one.admission._held_polls, len(one.runner.workers())) == (1, 1)
            assert one.admission._held_polls == 0

    simulate(scenario)


def test_endless_new_incarnations_of_one_credential_use_bounded_memory() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            refused = 0
            for n in range(300):
                ledger, life = ("l1", n + 1) if n % 2 else (f"other{n}", 1)
                worker = FakeWorker(one, incarnation=f"i{n}", ledger=ledger, life=life)
                try:
                    await worker.poll()
                except IncarnationRefused:
                    refused += 1
            owned = one.runner.owned
            assert owned is not None
            kept = owned.workers
            assert [len(kept._contacts), len(kept.polls._polls), len(kept._last_sent)] == [1, 0, 1]
            assert refused >= 149, "and only the life that stands is heard"

    simulate(scenario)


def test_permit_requests_for_unknown_attempts_are_bounded_and_expire(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "MAX_PERMIT_REQUESTS", 50)

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            await trigger_run(one)
            worker = FakeWorker(one)
            claim = await worker.launched()
            owned = one.runner.owned
            assert owned is not None
            made_up = [PermitRequest(binding(n), "x") for n in range(40)]
            await one.admission.permits(worker.principal, worker.permits(*made_up))
            await asyncio.sleep(1.5)
            assert set(owned.workers.permit_requests) == {(claim.binding.run_id, 1)}
            several = [one.admission.permits(worker.principal, worker.permits(*made_up)) for _ in range(2)]
            taken, refused = await asyncio.gather(*several, return_exceptions=True)
            assert isinstance(taken, Answers)
            assert isinstance(refused, NotApplied)
            assert refused.why is NotAppliedReason.QUEUE_FULL

    simulate(scenario)
