import asyncio

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import CloseOp
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Operation
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Backfill, Trigger
from fencepost.runner.owner.op_queue import MAX_OP_BYTES, MAX_WAITING, OpQueue, answer_all, await_results

DONE = OpResult("done")


def trigger(name: str) -> Trigger:
    return Trigger(Operation("op", name, "d"), "demo", name)


def opened() -> OpQueue:
    inbox = OpQueue()
    inbox.open()
    return inbox


def words(ops: list[Op]) -> list[str]:
    return [op.run_id if isinstance(op, CloseOp) else getattr(op, "name", "?") for op in ops]


async def test_a_closed_queue_rejects_operations() -> None:
    inbox = OpQueue()
    with pytest.raises(NotApplied) as refused:
        inbox.put([CloseOp("r1")])
    assert refused.value.why is NotAppliedReason.NOT_LEADER


async def test_lanes_alternate_and_urgent_operations_lead_each_batch() -> None:
    inbox = opened()
    for op in (trigger("t1"), CloseOp("r1"), trigger("t2"), CloseOp("r2")):
        inbox.put([op])
    assert words([entry.op for entry in inbox.drain(3, 1_000)]) == ["r1", "t1", "t2"]
    assert words([entry.op for entry in inbox.drain(3, 1_000)]) == ["r2"]
    assert inbox.drain(3, 1_000) == []


async def test_a_drain_is_bounded_in_bytes() -> None:
    inbox = opened()
    entries = inbox.put([CloseOp(f"r{n}") for n in range(4)])
    assert len(inbox.drain(99, 2 * entries[0].size)) == 2
    assert len(inbox.drain(99, 99 * entries[0].size)) == 2


async def test_a_list_is_queued_atomically() -> None:
    inbox = opened()
    inbox.put([CloseOp("r")] * (MAX_WAITING - 1))
    with pytest.raises(NotApplied) as refused:
        inbox.put([CloseOp("r")] * 2)
    assert refused.value.why is NotAppliedReason.QUEUE_FULL
    assert len(inbox) == MAX_WAITING - 1


@pytest.mark.parametrize("op", [CloseOp("r" * MAX_OP_BYTES), ForgetOperations(before_ms=1 << 70, limit=1)])
async def test_an_operation_larger_than_a_command_is_rejected(op: Op) -> None:
    with pytest.raises(NotApplied) as refused:
        opened().put([op])
    assert refused.value.why is NotAppliedReason.TOO_LARGE


async def test_requeued_entries_come_first() -> None:
    inbox = opened()
    inbox.put([CloseOp("r1"), CloseOp("r2"), CloseOp("r3")])
    first = inbox.drain(2, 1_000)
    inbox.put_back(first)
    assert words([entry.op for entry in inbox.drain(9, 1_000)]) == ["r1", "r2", "r3"]


async def test_an_entry_whose_caller_was_cancelled_is_never_proposed() -> None:
    inbox = opened()
    async with asyncio.TaskGroup() as group:
        gone = group.create_task(await_results(inbox.put([CloseOp("r1"), CloseOp("r2")])))
        stays = group.create_task(await_results(inbox.put([CloseOp("r3")])))
        await asyncio.sleep(0)
        gone.cancel()
        await asyncio.sleep(0)
        drained = inbox.drain(9, 1_000)
        assert words([entry.op for entry in drained]) == ["r3"]
        answer_all(drained, DONE)
    assert stays.result() == (DONE,)


async def test_closing_answers_every_caller_with_not_done() -> None:
    inbox = opened()
    entries = inbox.put([CloseOp("r1"), trigger("t1")])
    inbox.close(NotApplied(NotAppliedReason.NOT_LEADER))
    with pytest.raises(NotApplied):
        await await_results(entries)
    assert len(inbox) == 0


@pytest.mark.parametrize(
    ("answers", "raised"),
    [
        ((DONE, NotApplied(NotAppliedReason.NOT_LEADER)), NotApplied),
        ((NotApplied(NotAppliedReason.NOT_LEADER), OutcomeUnknown(), DONE), OutcomeUnknown),
    ],
)
async def test_one_unknown_outcome_makes_the_whole_list_unknown(
    answers: tuple[OpResult | NotApplied | OutcomeUnknown, ...], raised: type[Exception]
) -> None:
    entries = opened().put([CloseOp("r")] * len(answers))
    for entry, answer in zip(entries, answers, strict=True):
        entry.answer(answer)
        entry.answer(OutcomeUnknown("a second answer is no answer"))
    with pytest.raises(raised):
        await await_results(entries)


def backfill(namespace, name, occurrences):
    return Backfill(Operation("op", name, "d"), namespace, name, 1, tuple(range(occurrences)))


async def test_a_turn_takes_about_1000_rows_of_bulk_operations_and_all_small_ones():
    inbox = opened()
    for op in (
        backfill("a", "a1", 1_000),
        backfill("a", "a2", 1_000),
        backfill("b", "b1", 600),
        backfill("c", "c1", 400),
    ):
        inbox.put([op])
    inbox.put([trigger("t1"), trigger("t2"), trigger("t3")])
    turns = [words([entry.op for entry in inbox.drain(99, MAX_OP_BYTES)]) for _ in range(4)]
    assert turns == [["a1", "t1", "t2", "t3"], ["b1", "c1"], ["a2"], []]
    assert len(inbox) == 0


async def test_an_operation_larger_than_a_turn_goes_alone():
    inbox = opened()
    inbox.put([backfill("a", "a1", 2_000), backfill("a", "a2", 2)])
    assert [words([entry.op for entry in inbox.drain(99, MAX_OP_BYTES)]) for _ in range(2)] == [["a1"], ["a2"]]
