"""An operation that makes the state machine raise fails alone, without affecting its batch."""

import asyncio
from typing import Any

import pytest
from structlog.testing import capture_logs

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, ReportOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Run
from fencepost.runner.owner.proposer import MAX_REFUSED
from fencepost.runner.owner.quarantine import QUARANTINE_S, Quarantine
from fencepost.worker.protocol import Answers, Reports
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, Voter, operation, running, tick, trigger_run, voter


def materialises(op: ops.Op) -> bool:
    return isinstance(op, Materialise)


async def outcome(one: Voter, op: ops.Op) -> OpResult | NotApplied:
    try:
        return await one.runner.submit(op)
    except NotApplied as why:
        return why


def set_aside(logs: list[Any]) -> list[tuple[str, str]]:
    return [(line["op"], line["of"]) for line in logs if line["event"] == "operation quarantined"]


def test_only_the_caller_of_a_failing_operation_gets_an_error() -> None:
    async def scenario() -> None:
        one = voter()
        one.node.fails_trial = lambda op: isinstance(op, Trigger) and op.operation.key == "t13"
        async with running(one):
            await one.apply(tick(every_s=3_600))
            async with asyncio.TaskGroup() as group:
                asked = [
                    group.create_task(outcome(one, Trigger(operation(f"t{n}"), "demo", "tick"))) for n in range(40)
                ]
            epoch = one.runner.epoch
            results = [task.result() for task in asked]
            culprit = results.pop(13)
            assert isinstance(culprit, NotApplied)
            assert culprit.why is NotAppliedReason.FAILED_TRIAL
            assert {result.kind for result in results if isinstance(result, OpResult)} == {"done"}
            assert len(results) == len(one.runs()) == 39
            order = [op.operation.key for command in one.log.commands for op in command.ops if isinstance(op, Trigger)]
            assert order == [f"t{n}" for n in range(40) if n != 13], "halving keeps the order"
            assert epoch == 1, "no epoch ended"

    simulate(scenario)


def test_a_failing_owner_operation_is_logged_once_and_quarantined() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("bad"), tick("good"))
            bad = next(row for row in one.log.commands[1].ops[0].schedules if row.name == "bad").schedule_id
            one.node.fails_trial = lambda op: isinstance(op, Materialise) and op.schedule_id == bad
            with capture_logs() as logs:
                await asyncio.sleep(30)
            assert set_aside(logs) == [("Materialise", bad)]
            assert one.node.refused <= 3, "not in every turn"
            assert {row.schedule for row in one.runs()} == {"good"}
            one.node.fails_trial = lambda _: False
            await asyncio.sleep(QUARANTINE_S)
            assert {row.schedule for row in one.runs()} == {"good", "bad"}, "and then it is tried again"

    simulate(scenario)


def test_an_edit_is_not_done_if_its_due_occurrences_cannot_be_recorded() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick())
            one.node.fails_trial = materialises
            await asyncio.sleep(5)
            disable = SetEnabled(operation("d1"), "demo", "tick", enabled=False)
            refused = await outcome(one, disable)
            assert isinstance(refused, NotApplied)
            assert "could not be recorded" in str(refused)
            one.node.fails_trial = lambda _: False
            assert (await one.runner.submit(disable)).kind == "done"
            instants = [row.scheduled_for_ms for row in one.runs() if isinstance(row, Run)]
            assert instants, "what fell due before the edit is there"

    simulate(scenario)


def test_a_claim_that_cannot_be_applied_takes_no_slot_from_the_next_run() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("a", 3_600), tick("b", 3_600))
            first = await trigger_run(one, "ta", "a")
            one.node.fails_trial = lambda op: isinstance(op, ClaimOp) and op.run_id == first
            second = await trigger_run(one, "tb", "b")
            claim = await FakeWorker(one, slots=1).claim()
            assert claim.binding.run_id == second

    simulate(scenario)


def test_a_failing_report_does_not_affect_the_rest_of_its_batch() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("a", 3_600), tick("b", 3_600))
            worker = FakeWorker(one)
            claims = []
            for name in "ab":
                await trigger_run(one, f"t{name}", name)
                claims.append(await worker.launched())
            bad = claims[0].binding.run_id
            one.node.fails_trial = lambda op: isinstance(op, ReportOp) and op.report.run_id == bad
            message = Reports(1, worker.next_number(), [worker.finish(claim) for claim in claims])
            answers = await one.admission.reports(worker.principal, message)
            assert isinstance(answers, Answers)
            assert [(one.kind, one.reason) for one in answers.items] == [
                ("denied", "cannot_be_applied"),
                ("recorded", None),
            ]

    simulate(scenario)


def test_when_nothing_can_be_applied_the_turn_ends_and_every_caller_is_answered() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            one.node.fails_trial = lambda op: isinstance(op, Trigger)
            batch = [Trigger(operation(f"t{n}"), "demo", "tick") for n in range(400)]
            assert one.runner.owned is not None
            one.runner.owned.batch_limit = len(batch)  # all in one turn
            async with asyncio.TaskGroup() as group:
                asked = [group.create_task(outcome(one, op)) for op in batch]
            whys = [task.result() for task in asked]
            assert all(isinstance(why, NotApplied) for why in whys)
            assert {why.why for why in whys if isinstance(why, NotApplied)} == {
                NotAppliedReason.FAILED_TRIAL,
                NotAppliedReason.QUEUE_FULL,
            }
            assert one.node.refused == MAX_REFUSED
            assert one.node.resigned == [], "many small commands are no sign of being stuck"
            one.node.fails_trial = lambda _: False
            assert (await one.apply(tick())).kind == "done"

    simulate(scenario)


def test_an_expired_proposal_is_not_done_and_ownership_continues() -> None:
    async def scenario() -> None:
        one = voter(stalled_s=60.0)
        async with running(one):
            one.node.unblocked.clear()
            with pytest.raises(NotApplied) as late:
                await one.apply(tick())
            assert late.value.why is NotAppliedReason.EXPIRED
            one.node.unblocked.set()
            assert (await one.apply(tick())).kind == "done"
            assert one.runner.epoch == 1

    simulate(scenario)


def test_quarantine_expires() -> None:
    aside = Quarantine()
    assert aside.put(("CloseOp", "r1"), 10.0)
    assert not aside.put(("CloseOp", "r1"), 20.0), "named once"
    assert aside.contains(("CloseOp", "r1"), 10.0 + QUARANTINE_S - 0.1)
    assert not aside.contains(("CloseOp", "r1"), 10.0 + QUARANTINE_S)
    assert not aside.contains(("CloseOp", "r2"), 10.0)
    aside.put(("CloseOp", "r2"), 10.0 + QUARANTINE_S)
    assert set(aside._until_s) == {("CloseOp", "r2")}
