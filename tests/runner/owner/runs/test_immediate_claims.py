"""A run that can start at once is created and claimed in one command, which saves a round trip."""

import asyncio

import pytest

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.owner.owned_epoch import MIN_BATCH_OPS
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.rows import NOON_MS, spec
from tests.support.runner import FakeWorker, Voter, operation, running, voter


def births(one: Voter) -> list[tuple[list[str], list[str]]]:
    """Return, for each command that made a run: the runs that it made, and those that it claimed."""
    found = []
    for command, results in zip(one.log.commands, one.log.results, strict=True):
        pairs: list[tuple[ops.Op, OpResult]] = list(zip(command.ops, results, strict=True))
        made = [run for op, result in pairs if isinstance(op, Materialise) for run in result.detail.get("runs", ())]
        claims = [op.run_id for op, result in pairs if isinstance(op, ClaimOp) and result.kind == "claimed"]
        if made:
            found.append((made, claims))
    return found


@pytest.mark.parametrize("overlap", ["skip", "queue_one", "queue_all", "cancel_previous", "allow"])
def test_a_run_with_a_free_slot_is_claimed_in_the_command_that_creates_it(overlap: schedule_spec.Overlap) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await worker.poll()
            await one.apply(spec("tick", schedule_spec.Every(2), overlap=overlap))
            reply = await worker.poll(wait_s=4.0)
            assert births(one) == [([claim.binding.run_id], [claim.binding.run_id]) for claim in reply.claims]
            assert len(reply.claims) == 1

    simulate(scenario)


def test_a_run_that_must_wait_is_created_without_a_claim() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await worker.poll()
            late = spec("late", schedule_spec.At((NOON_MS + 3_000,)), jitter_ms=86_400_000)
            await one.apply(spec("line", schedule_spec.Every(1), overlap="queue_all"), late)
            await worker.poll(wait_s=4.0)
            await asyncio.sleep(4)
            (first, claimed), *others = births(one)
            assert claimed == first
            assert len(others) >= 3
            assert all(claims == [] for _, claims in others), "the slot is taken, or its own start has not come"

    simulate(scenario)


def test_nothing_is_claimed_without_worker_capacity() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await FakeWorker(one, slots=0).poll()
            await one.apply(spec("tick", schedule_spec.Every(2)))
            await asyncio.sleep(3)
            assert [claims for _, claims in births(one)] == [[]]

    simulate(scenario)


def test_each_command_of_a_large_batch_claims_the_runs_it_creates() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await FakeWorker(one, slots=1_000).poll()
            at_once = schedule_spec.At((NOON_MS + 3_000,))
            many = [spec(f"one{n}", at_once) for n in range(MIN_BATCH_OPS + 10)]
            await one.apply(*many, pools=(schedule_spec.PoolSpec("default", len(many)),))
            await asyncio.sleep(4)
            assert len(births(one)) > 1, "they do not fit into one command"
            assert all(set(claims) == set(made) for made, claims in births(one)), "the worker waits for no later one"

    simulate(scenario)


def test_a_run_costs_three_commands() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            worker = FakeWorker(one)
            await worker.poll()
            await one.apply(spec("once", schedule_spec.At((NOON_MS + 3_000,))))
            before = len(one.log.commands)
            await worker.report(worker.finish(await worker.launched()))
            assert one.states() == ["Succeeded"]
            assert [[type(op) for op in command.ops] for command in one.log.commands[before:]] == [
                [Materialise, ClaimOp],
                [AdmitOp],
                [ReportOp],
            ]

    simulate(scenario)


def submission(name, key, *, namespace="demo", args=None, delay_ms=0):
    target = TaskTarget("charge", args or {})
    job = spec(f"job:{name}", schedule_spec.At((0,)), schedule_id=key, namespace=namespace, target=target)
    return SubmitJob(operation(key), job, delay_ms, bounded=False)


def offer_slot_silently(one, worker):
    """Record a poll without starting a turn, as if it had arrived together with the next request."""
    worker.slots = 1
    one.runner.owned.workers.record_poll("w1", None, None, worker.message(), served_s=0, mono_s=0, contact_s=30)


def task_worker(one, slots):
    return FakeWorker(one, slots=slots, tasks=[TaskForm("charge", (Parameter("ids", required=False),))])


@pytest.mark.parametrize(
    ("options", "claims"),
    [({}, [ClaimOp]), ({"args": {"ids": [1, 2]}}, [ClaimOp]), ({"args": {"id": 1}}, []), ({"delay_ms": 5_000}, [])],
)
def test_an_immediate_job_is_claimed_in_the_command_that_submits_it(options, claims):
    async def scenario():
        async with running(one := voter()):
            await one.apply()
            await task_worker(one, 1).poll()
            await one.runner.submit(submission("a", "k2", **options))
            assert [type(op) for op in one.log.commands[-1].ops] == [SubmitJob, *claims]
            assert len(one.attempts()) == len(claims)

    simulate(scenario)


def test_a_new_job_does_not_overtake_a_waiting_one():
    async def scenario():
        async with running(one := voter()):
            await one.apply()
            await one.runner.submit(submission("old", "k2"))
            await asyncio.sleep(0.1)
            offer_slot_silently(one, task_worker(one, 1))
            await one.runner.submit(submission("new", "k3"))
            assert one.states() == ["Active", "Pending"]

    simulate(scenario)


def test_a_duplicate_submission_does_not_keep_a_slot_from_another_job():
    async def scenario():
        async with running(one := voter()):
            await one.apply()
            await one.runner.submit(submission("later", "k2", namespace="idle", delay_ms=60_000))
            worker = task_worker(one, 1)
            await one.runner.submit_all([submission("first", "k3"), submission("second", "k4")])
            claim = await worker.launched()
            await worker.poll()
            await worker.report(worker.finish(claim))
            await asyncio.sleep(0.1)
            offer_slot_silently(one, worker)
            await one.runner.submit(submission("later", "k5", namespace="idle"))
            await asyncio.sleep(0.1)
            assert [result.kind for result in one.log.results[-2]] == ["done", "denied"]
            assert sorted(one.states()) == ["Active", "Succeeded"]

    simulate(scenario)
