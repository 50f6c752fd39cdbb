import asyncio

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.runner import schedule_spec
from fencepost.runner.calendar.planning import MAX_COUNTED
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, CancelOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Delete, Materialise, SetEnabled, Trigger
from fencepost.runner.checkpoint.records import Run, SkipRange
from fencepost.runner.planning.due_schedules import MAX_CHAINED
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.rows import MINUTE_MS, NOON_MS, spec
from tests.support.runner import Voter, operation, running, tick, voter


def trigger(key: str, name: str = "tick") -> Trigger:
    return Trigger(operation(key), "demo", name)


def kinds(command: ops.Command) -> list[str]:
    return [type(op).__name__ for op in command.ops]


def test_queued_operations_share_one_command_and_each_caller_gets_its_result() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=3_600))
            before = len(one.log.commands)
            async with asyncio.TaskGroup() as group:
                asked = [group.create_task(one.runner.submit(trigger(f"t{n}"))) for n in range(50)]
                asked.append(group.create_task(one.runner.submit(trigger("x", "nobody"))))
            assert len(one.log.commands) == before + 1
            results = [task.result() for task in asked]
            assert [result.kind for result in results] == ["done"] * 50 + ["refused"]
            assert len({result.detail["run_id"] for result in results[:50]}) == 50
            await asyncio.sleep(0.5)
            assert len(one.log.commands) == before + 1, "nothing to do, nothing proposed"

    simulate(scenario)


def test_each_due_occurrence_is_materialised_once_and_on_time() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick(every_s=2))
            await asyncio.sleep(9)
            found = one.runs()
            instants = [at for row in found for at in _instants(row)]
            assert instants == [instants[0] + 2_000 * n for n in range(len(instants))]
            assert len(instants) >= 4
            late = [
                row.created_ms - row.scheduled_for_ms for row in found if isinstance(row, Run) and row.scheduled_for_ms
            ]
            assert all(0 <= ms <= 20 for ms in late)

    simulate(scenario)


def planned(one: Voter) -> int:
    return sum(row.count if isinstance(row, SkipRange) else row.trigger_id is None for row in one.runs())


def _instants(row: Run | SkipRange) -> list[int]:
    if isinstance(row, SkipRange):
        return [row.first_ms + 2_000 * n for n in range(row.count)]
    assert row.scheduled_for_ms is not None
    return [row.scheduled_for_ms]


def test_urgent_operations_go_first_and_the_owners_own_go_last() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick())
            run_id = (await one.runner.submit(trigger("t1"))).detail["run_id"]
            await asyncio.sleep(1.6)
            one.node.unblocked.clear()
            async with asyncio.TaskGroup() as group:
                group.create_task(one.runner.submit(trigger("t2")))
                await asyncio.sleep(0.6)  # in flight, and held there while the schedule falls due
                group.create_task(one.runner.submit(trigger("t3")))
                group.create_task(one.runner.submit(CancelOp(operation("c1"), run_id)))
                await asyncio.sleep(0.01)
                mark = len(one.log.commands)
                one.node.unblocked.set()
            commands = [kinds(command) for command in one.log.commands[mark:]]
            assert commands[:2] == [["Trigger"], ["CancelOp", "Trigger", "Materialise"]]

    simulate(scenario)


EDITS = (
    SetEnabled(operation("d1"), "demo", "tick", enabled=False),
    Delete(operation("d1"), "demo", "tick"),
)


@pytest.mark.parametrize("edit", EDITS, ids=lambda edit: type(edit).__name__)
def test_an_edit_first_records_the_occurrences_due_before_it(edit: ops.Op) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick())
            one.node.unblocked.clear()
            async with asyncio.TaskGroup() as group:
                group.create_task(one.runner.submit(trigger("t1")))
                await asyncio.sleep(0.9)
                mark = len(one.log.commands)
                group.create_task(one.runner.submit(edit))
                await asyncio.sleep(0.09)
                one.clock.step_ms += 3_000  # less than a step that would be doubted
                one.node.unblocked.set()
            await asyncio.sleep(0.1)
            commands = one.log.commands[mark:]
            assert [kinds(command) for command in commands] == [["Trigger"], ["Materialise", type(edit).__name__]]
            made = commands[1].ops[0]
            assert isinstance(made, Materialise)
            assert made.until_ms == commands[1].now_ms
            assert len(made.due) >= 3

    simulate(scenario)


def test_an_edit_after_a_long_gap_waits_until_catch_up_is_recorded() -> None:
    async def scenario() -> None:
        log = FakeLog()
        one = voter(log)
        async with running(one):
            minutely = schedule_spec.AnyOf(
                (schedule_spec.Cron("* * * * *"), schedule_spec.Cron("*/2 * * * *"))
            )  # a union is walked over
            await one.apply(spec("tick", minutely))
        two = voter(log, name="node2")
        minutes = 2 * MAX_CHAINED * MAX_COUNTED
        two.clock.step_ms += minutes * MINUTE_MS
        async with running(two):
            assert (await two.runner.submit(AcceptClock(operation("c1")))).kind == "done"
            disable = SetEnabled(operation("d1"), "demo", "tick", enabled=False)
            assert (await two.runner.submit(disable)).kind == "done"
        assert abs(planned(two) - minutes) <= 1
        edited = [kinds(command) for command in log.commands if "SetEnabled" in kinds(command)]
        assert len(edited) == 1
        assert [kinds(command) for command in log.commands].index(edited[0]) > 3, "several commands came before it"

    simulate(scenario)


@pytest.mark.parametrize("why", [NotAppliedReason.QUEUE_FULL, NotAppliedReason.STORE_FULL, NotAppliedReason.TOO_LARGE])
def test_a_command_that_the_node_rejects_is_not_done_and_the_owner_continues(why: NotAppliedReason) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            epoch = one.runner.epoch
            one.node.fail = lambda _: NotApplied(why)
            with pytest.raises(NotApplied) as refused:
                await one.apply(tick())
            assert refused.value.why is why
            assert (await one.apply(tick())).kind == "done"
            assert one.runner.epoch == epoch

    simulate(scenario)


def test_a_superseded_owner_applies_nothing_and_reacquires() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            head = one.log.commands[-1]
            one.node.unblocked.clear()
            async with asyncio.TaskGroup() as group:
                refused = group.create_task(_outcome(one, tick()))
                await asyncio.sleep(0.01)
                acquire = ops.Command(1, one.runner.epoch or 0, 1, head.now_ms, "node2", (ops.Acquire("node2"),))
                one.log.append(ops.encode(acquire))
                one.node.unblocked.set()
            assert isinstance(refused.result(), NotApplied)
            await asyncio.sleep(0.2)
            assert one.runner.epoch == 3
            assert [kinds(command)[0] for command in one.log.commands] == ["Acquire", "Acquire", "Apply", "Acquire"]
            assert one.runs() == []
            assert (await one.apply(tick())).kind == "done"

    simulate(scenario)


async def _outcome(one: Voter, spec: schedule_spec.ScheduleSpec) -> OpResult | NotApplied | OutcomeUnknown:
    try:
        result: OpResult = await one.apply(spec)
    except (NotApplied, OutcomeUnknown) as fault:
        return fault
    return result


def test_a_lost_reply_is_unknown_and_the_same_key_returns_the_result_later() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            one.node.fail = one.node.lose_reply
            assert isinstance(await _outcome(one, tick()), OutcomeUnknown)
            with pytest.raises(NotApplied):
                await one.apply(tick())
            await one.wait_until_owner()
            again = await one.apply(tick())
            assert (again.kind, again.again) == ("done", True)
            assert one.runner.epoch == 2

    simulate(scenario)


def test_lost_leadership_answers_the_proposed_as_unknown_and_the_waiting_as_not_done() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            one.node.unblocked.clear()
            async with asyncio.TaskGroup() as group:
                proposed = group.create_task(_outcome(one, tick()))
                await asyncio.sleep(0.01)
                waiting = group.create_task(_outcome(one, tick("other")))
                await asyncio.sleep(0.01)
                one.node.depose("node2")
            assert isinstance(proposed.result(), OutcomeUnknown)
            assert isinstance(waiting.result(), NotApplied)
            assert not one.runner.is_owner
            assert one.runner.owner() == "node2"
            assert isinstance(await _outcome(one, tick()), NotApplied)

    simulate(scenario)


def test_stopping_the_process_answers_every_caller() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            one.node.unblocked.clear()
            loop = asyncio.get_running_loop()
            asked = [loop.create_task(_outcome(one, tick()))]
            await asyncio.sleep(0.01)
            asked.append(loop.create_task(_outcome(one, tick("other"))))
            await asyncio.sleep(0.01)
        proposed, waiting = [await task for task in asked]
        assert isinstance(proposed, OutcomeUnknown)
        assert isinstance(waiting, NotApplied)

    simulate(scenario)


def test_a_clock_step_pauses_planning_but_not_requests_until_it_is_steady() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick())
            await asyncio.sleep(3.5)
            made = planned(one)
            assert made >= 2
            one.clock.step_ms += 60 * MINUTE_MS
            await asyncio.sleep(5)
            assert one.runner.clock_state() == "clock_stepped"
            assert planned(one) == made
            assert (await one.runner.submit(trigger("t1"))).kind == "done"
            assert one.log.commands[-1].now_ms < NOON_MS + MINUTE_MS, "now runs on without the step"
            await asyncio.sleep(8)
            assert one.runner.clock_state() == "ok"
            assert one.log.commands[-1].now_ms > NOON_MS + 60 * MINUTE_MS
            assert planned(one) > 3_500

    simulate(scenario)
