"""The first owner after a restore: its responses, its planning and its replies to workers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from msgspec import structs

from fencepost.runner import schedule_spec
from fencepost.runner.admission.lineage import LineageRefused
from fencepost.runner.admission.routes import problem_of
from fencepost.runner.checkpoint.ops.management_ops import AttestedRow, AttestIncarnationOp, CancelOp
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.records import Head, SkipRange
from fencepost.runner.planning.due_schedules import Cutoff, plan_catch_up, plan_due, restore_cutoffs
from fencepost.worker.protocol import Fences, Permits, Reports
from tests.support.clock import simulate
from tests.support.fake_node import CLUSTER_ID
from tests.support.rows import NOON_MS, schedule
from tests.support.runner import FakeWorker, Voter, operation, running, tick, trigger_run, voter


@asynccontextmanager
async def restored(image: Voter, *, after_s: float = 0.0) -> AsyncIterator[Voter]:
    """Let a new voter own what another one has left, some time later."""
    one = voter(image.log)
    one.clock.step_ms += round(after_s * 1_000)
    image.log.restore(one.clock.wall_ms())
    async with running(one):
        yield one


def skips(one: Voter) -> list[tuple[str, int]]:
    return [(row.reason, row.count) for row in one.runs() if isinstance(row, SkipRange)]


async def ask(one: Voter, worker: FakeWorker, kind: str, **lineage: Any) -> object:
    number = worker.next_number()
    match kind:
        case "poll":
            return await one.admission.poll(worker.principal, structs.replace(worker.message(), **lineage))
        case "permits":
            return await one.admission.permits(worker.principal, Permits(1, number, [], **lineage))
        case "fences":
            return await one.admission.fences(worker.principal, Fences(1, number, [], **lineage))
        case _:
            return await one.admission.reports(worker.principal, Reports(1, number, [], **lineage))


@pytest.mark.parametrize("kind", ["poll", "permits", "fences", "reports"])
def test_an_owner_rejects_a_ledger_of_another_cluster_or_later_generation(kind: str) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            for fitting in ({}, {"cluster_id": CLUSTER_ID, "generation": 1}):
                await ask(one, worker, kind, **fitting)
            with pytest.raises(LineageRefused, match="belongs to cluster another, and this is cluster"):
                await ask(one, worker, kind, cluster_id="another", generation=1)
            with pytest.raises(LineageRefused, match="generation 2 of the cluster, but this owner is at generation 1"):
                await ask(one, worker, kind, cluster_id=CLUSTER_ID, generation=2)
        async with restored(one) as later:
            for known in (1, 2):
                await ask(later, worker, kind, cluster_id=CLUSTER_ID, generation=known)
            with pytest.raises(LineageRefused):
                await ask(later, worker, kind, cluster_id=CLUSTER_ID, generation=3)

    simulate(scenario)


def test_a_rejected_lineage_is_explained_and_does_not_count_as_contact() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            with pytest.raises(LineageRefused) as refused:
                await ask(one, FakeWorker(one), "poll", cluster_id="another")
            assert one.runner.workers() == []
            problem = problem_of(refused.value)
            assert (problem.status, problem.certainty) == (409, "not_done")
            assert "its own cluster" in problem.detail
            worker = FakeWorker(one)
            with pytest.raises(LineageRefused):
                await ask(one, worker, "poll", cluster_id=CLUSTER_ID, generation=5)
            (error,) = one.runner.refused_workers().values()
            assert "has seen generation 5" in error
            assert "restore the newest backup with --generation 6" in error
            await ask(one, worker, "poll")
            assert not one.runner.refused_workers(), "it is answered now"

    simulate(scenario)


def test_occurrences_before_the_restore_are_skipped_and_later_ones_run() -> None:
    async def scenario() -> None:
        image = voter()
        async with running(image):
            await image.apply(tick(every_s=10))
        async with restored(image, after_s=35) as one:
            await asyncio.sleep(2)
            assert skips(one) == [("restored", 3)]
            assert one.states() == []
            await asyncio.sleep(10)
            assert one.states() == ["Pending"]

    simulate(scenario)


def test_an_edit_right_after_a_restore_loses_no_occurrence() -> None:
    async def scenario() -> None:
        image = voter()
        async with running(image):
            await image.apply(tick(every_s=10))
        async with restored(image, after_s=35) as one:
            assert (await one.apply(tick(every_s=20), key="k2")).kind == "done"
            assert skips(one) == [("restored", 3)]

    simulate(scenario)


def test_the_owner_continues_while_a_restored_run_waits_for_attestation() -> None:
    async def scenario() -> None:
        image = voter()
        async with running(image):
            worker = FakeWorker(image)
            await image.apply(tick(every_s=3_600))
            await image.runner.submit(Trigger(operation("t1"), "demo", "tick"))
            claim = await worker.launched()
        async with restored(image, after_s=90) as one:
            worker.voter = one
            assert (await worker.poll()).generation == 2
            assert one.states() == ["Unknown"]
            answer = await worker.report(worker.finish(claim))
            assert (answer.kind, answer.reason) == ("evidence", "generation_differs")
            (attempt,) = one.attempts()
            rows = AttestedRow(attempt.run_id, 1, attempt.revision)
            words = ("w1", "i1", "Rita", "looked", "log")
            done = await one.runner.submit(
                AttestIncarnationOp(operation("a1"), *words, (rows,), despite="its host is cut off")
            )
            assert done.kind == "done"
            assert (await worker.poll()).retired

    simulate(scenario)


def test_a_worker_is_told_to_stop_a_run_cancelled_before_the_restore() -> None:
    async def scenario() -> None:
        image = voter()
        async with running(image):
            worker = FakeWorker(image)
            await image.apply(tick(every_s=3_600))
            run_id = await trigger_run(image)
            claim = await worker.launched()
            await image.runner.submit(CancelOp(operation("c1"), run_id))
        async with restored(image, after_s=5) as one:
            worker.voter = one
            assert [(stop.run_id, stop.attempt) for stop in (await worker.poll()).stops] == [(run_id, 1)]
            assert (await worker.report(worker.stopped(claim))).kind == "evidence"
            assert one.states() == ["Cancelling"]

    simulate(scenario)


def test_catch_up_planning_skips_occurrences_before_the_restore_first() -> None:
    row = schedule(trigger=schedule_spec.Every(10))
    restored = (Cutoff(NOON_MS + 35_000, "restored"),)
    first, reached = plan_catch_up(row, NOON_MS + 60_000, restored)
    assert reached
    assert [(op.after_ms - NOON_MS, op.until_ms - NOON_MS) for op in first] == [(0, 35_000), (35_000, 60_000)]
    assert [(m.count, m.reason) for m in first[0].missed] == [(3, "restored")]
    assert [(at - NOON_MS) for at in first[1].due] == [40_000, 50_000, 60_000]
    assert plan_due([row], {}, NOON_MS + 60_000, 10, restored) == []
    later = schedule(trigger=schedule_spec.Every(10), watermark_ms=NOON_MS + 40_000)
    assert plan_catch_up(later, NOON_MS + 60_000, restored)[0][0].missed == ()
    assert restore_cutoffs(head(None)) == ()
    assert restore_cutoffs(head(5)) == (Cutoff(5, "restored"),)


def head(restored_ms: int | None) -> Head:
    return Head("c", 1, 1, "node1", 1, 0, 0, frozen=False, restored_ms=restored_ms)
