"""No command keeps a voter busy for long enough to cause an election."""

import asyncio

import pytest

from fencepost.cluster.errors import Applied, OutcomeUnknown
from fencepost.cluster.ports import Timing
from fencepost.runner.checkpoint import ops
from fencepost.runner.owner.op_queue import rows_of
from fencepost.runner.owner.owned_epoch import MIN_BATCH_OPS, TARGET_COMMAND_S, next_batch_size
from fencepost.runner.owner.proposer import MAX_COMMAND_ROWS
from fencepost.runner.owner.turn import MAX_DRAINED
from fencepost.worker.protocol import MAX_ITEMS, Answers, Reports
from tests.support.admission import cannot_tell_reports
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, tick, voter


@pytest.mark.parametrize("each_s", [0.000_01, 0.000_1, 0.000_5, 0.001, 0.01])
def test_batch_size_grows_up_to_the_target_duration(each_s: float) -> None:
    most, held = MIN_BATCH_OPS, []
    for _ in range(10):
        held.append(min(most, MAX_DRAINED))
        most = next_batch_size(most, held[-1], 0.005 + held[-1] * each_s, held[-1] * each_s)
    assert held[0] == MIN_BATCH_OPS
    assert held[-1] * each_s <= TARGET_COMMAND_S or held[-1] == MIN_BATCH_OPS
    assert held[-1] * each_s >= TARGET_COMMAND_S / 2 or held[-1] in {MAX_DRAINED, MIN_BATCH_OPS}


def test_a_slow_command_shrinks_the_batch_size_at_once() -> None:
    assert next_batch_size(1_000, 1_000, 0.4, 0.4) == 250


def test_a_command_that_waits_long_still_shrinks_the_batch_size():
    assert next_batch_size(1_000, 1_000, 0.4, cpu_s=0.01) == 500


def test_a_slow_link_does_not_shrink_batches():
    async def scenario():
        work_s = []
        async with running(one := voter(cpu_s=lambda: sum(work_s))):
            propose = one.node.propose

            async def distant(command, within_s, version):
                work_s.append(0.000_5 * len(ops.decode(command).ops))
                await asyncio.sleep(0.09 + work_s[-1])
                return await propose(command, within_s, version)

            one.node.propose = distant
            await one.admission.reports(FakeWorker(one).principal, Reports(1, 1, list(cannot_tell_reports(MAX_ITEMS))))
            assert 180 <= max(len(command.ops) for command in one.log.commands) <= 210  # 200 take 0.1 s to apply

    simulate(scenario)


def test_a_single_operation_does_not_change_the_batch_size() -> None:
    assert next_batch_size(800, 1, 0.02, 0.02) == 800


def test_a_thousand_reports_do_not_cost_a_slow_owner_its_leadership() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            propose = one.node.propose

            async def slowly(command: bytes, within_s: float, version: int) -> Applied:
                busy_s = 0.002 * len(ops.decode(command).ops)
                if busy_s > Timing().raft_min_s:
                    one.node.depose("node2")
                    raise OutcomeUnknown("others elected another leader meanwhile")
                await asyncio.sleep(busy_s)
                return await propose(command, within_s, version)

            one.node.propose = slowly
            worker = FakeWorker(one)
            reply = await one.admission.reports(worker.principal, Reports(1, 1, list(cannot_tell_reports(MAX_ITEMS))))
            assert isinstance(reply, Answers)
            assert len(reply.items) == MAX_ITEMS

    simulate(scenario)


def test_an_edit_of_many_due_schedules_is_one_command_after_those_of_its_plans() -> None:
    count = MAX_COMMAND_ROWS + 50

    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(*(tick(f"s{n}", 60) for n in range(count)))
            await asyncio.sleep(59.5)
            one.clock.step_ms += 2_000  # all are due, and no turn has planned them
            before = len(one.log.commands)
            assert (await one.apply(*(tick(f"s{n}", 120) for n in range(count)), key="k2")).kind == "done"
            sizes = [[rows_of(op) for op in command.ops] for command in one.log.commands[before:]]
            assert sizes[:3] == [[1] * MAX_COMMAND_ROWS, [1] * 50, [count]]
            assert len(one.states()) == count

    simulate(scenario)
