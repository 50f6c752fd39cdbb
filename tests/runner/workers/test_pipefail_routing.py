"""A pipeline goes only to a worker that can give it `pipefail`."""

import asyncio

import pytest

from fencepost.runner.owner.stranded import GroupKey, Survey
from fencepost.runner.schedule_spec import Every, OnEvents
from fencepost.worker.protocol import CommandTarget
from fencepost.worker.protocol.targets import PIPEFAIL_EXTENSION, supported_extensions
from tests.support.checkpoint import spec
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, running, trigger_run, voter

PIPELINE = CommandTarget(("sh", "-c", "dump | gzip"), pipefail=True)


@pytest.mark.parametrize("trigger", [Every(3_600), OnEvents(("failed",))], ids=["schedule", "notification"])
def test_it_waits_for_such_a_worker_and_status_reports_that(trigger):
    async def scenario():
        one = voter()
        async with running(one):
            other = FakeWorker(one, reserve=4, extensions=supported_extensions() - {PIPEFAIL_EXTENSION})
            await one.apply(spec("tick", trigger=trigger, target=PIPELINE))
            run_id = await trigger_run(one)
            for _ in range(12):
                assert not (await other.poll()).claims
                await asyncio.sleep(1)  # simulated time
            survey = Survey({})
            survey.advance(one.log.db, one.runner.fleet(), one.clock.wall_ms())
            assert "pipefail" in survey.groups[GroupKey("demo", "version", "command")].message

            claim = await FakeWorker(one, "w2", "i2", "l2").claim()
            assert (claim.binding.run_id, claim.target.pipefail) == (run_id, True)

    simulate(scenario)
