"""With several versions of a task, a run goes to a worker that accepts its arguments, or waits for one."""

import asyncio

from fencepost.runner.schedule_spec import CatchUp
from fencepost.worker.protocol import TaskTarget
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

QUARTER, MONTH = (TaskForm("close", (Parameter(name),)) for name in ("quarter", "month"))
CALL = TaskTarget("close", {"month": "last"})


def test_a_run_waits_for_the_new_instance_while_the_old_one_is_idle() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            old = FakeWorker(one, "web/old", tasks=[QUARTER])
            await old.poll()
            await one.apply(tick(every_s=3_600, target=CALL))
            run_id = await trigger_run(one)
            assert (await old.poll(wait_s=4.0)).claims == []
            new = FakeWorker(one, "web/new", "i2", "l2", tasks=[MONTH], slots=1)
            claim = await new.launched()
            assert claim.binding.run_id == run_id
            await new.report(new.finish(claim))
            assert one.states() == ["Succeeded"]
            assert len(one.attempts()) == 1, "nobody was asked in vain"

    simulate(scenario)


def test_the_catch_up_window_limits_the_wait_for_a_compatible_worker() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            old = FakeWorker(one, "web/old", tasks=[QUARTER])
            await one.apply(tick(every_s=3_600, target=CALL, catch_up=CatchUp(window_s=120)))
            await trigger_run(one)
            for states in (["Pending"], ["Skipped"]):
                for _ in range(20):
                    assert (await old.poll(wait_s=4.0)).claims == []
                    await asyncio.sleep(0)
                assert one.states() == states
            assert one.attempts() == []

    simulate(scenario)
