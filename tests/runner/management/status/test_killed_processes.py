"""A required command that exits with 0 before its background processes is Succeeded, and listed in the status."""

import pytest
from msgspec import UNSET, structs

from fencepost.cli.output import plain
from fencepost.cli.text.status_text import headline
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from tests.support.clock import simulate
from tests.support.monitored import PAGER, monitored, names, rule, serve, status
from tests.support.runner import FakeWorker, operation, tick, trigger_run, voter


def after_a_kill(scenario, *, required=True):
    async def main():
        one = voter()
        async with monitored(one):
            await one.apply(rule(), tick(every_s=86_400, required=required), endpoints=(PAGER,))
            worker = FakeWorker(one, reserve=4)
            run_id = await trigger_run(one)
            await worker.report(structs.replace(worker.finish(await worker.launched()), killed_processes=2))
            assert one.states() == ["Succeeded"]
            await scenario(one, worker, run_id)

    simulate(main)


def test_it_is_information_with_the_fix_and_pages_nobody():
    async def scenario(one, worker, run_id):
        assert await serve(worker, 400) == []
        assert [(each.name, each.severity) for each in status(one).conditions] == [("killed_processes", "info")]
        _, verdict, note = plain(headline(status(one))).splitlines()
        assert verdict == "Some required work succeeded, but may be incomplete."
        assert all(part in note for part in ("demo/tick", "2 background processes", '"wait"', run_id))
        assert status(one, Principal("other", "operator", frozenset({"dem"}))).killed_processes == []
        assert len(status(one, Principal("own", "viewer", frozenset({"demo"}))).killed_processes) == 1

    after_a_kill(scenario)


@pytest.mark.parametrize("succeeded", [True, False])
def test_it_is_listed_until_a_later_run_finishes(succeeded):
    async def scenario(one, worker, _):
        await serve(worker, 1)
        await trigger_run(one, "later")
        claim = await worker.launched()
        assert "killed_processes" in names(one)
        await worker.report(worker.finish(claim, succeeded=succeeded))
        assert "killed_processes" not in names(one)

    after_a_kill(scenario)


def test_a_rerun_that_leaves_no_process_clears_it():
    async def scenario(one, worker, run_id):
        await one.runner.submit(Rerun(operation("again"), run_id, succeeded=True))
        await worker.report(worker.finish(await worker.launched()))
        assert (one.states(), names(one)) == (["Succeeded"], [])

    after_a_kill(scenario)


def test_other_successes_are_not_listed():
    async def scenario(one, *_):
        assert "killed_processes" not in names(one)

    after_a_kill(scenario, required=UNSET)
