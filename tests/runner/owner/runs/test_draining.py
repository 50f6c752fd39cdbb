"""A drained worker gets no new work, across failovers and restarts. Its running jobs continue."""

import pytest

from fencepost.runner.checkpoint.ops.management_ops import SetDrained
from tests.support.checkpoint import owned_checkpoint
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, Voter, operation, running, tick, trigger_run, voter


async def drain(one: Voter, key: str, *, drained: bool = True, worker: str = "w1") -> dict[str, object]:
    answer = await one.runner.submit(SetDrained(operation(key), worker, drained))
    assert answer.kind == "done"
    return answer.detail


def test_a_drained_worker_keeps_its_jobs_and_gets_no_new_ones() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("a", 3_600), tick("b", 3_600))
            first = await trigger_run(one, "ta", "a")
            worker = FakeWorker(one)
            claim = await worker.launched()
            assert await drain(one, "d1") == {
                "worker": "w1",
                "drained": True,
                "unchanged": False,
                "open_attempts": 1,
                "unknown": 0,
            }
            assert (await drain(one, "d2"))["unchanged"]
            second = await trigger_run(one, "tb", "b")
            for life in (worker, FakeWorker(one, incarnation="i2", life=2)):  # a restart is no way around it
                assert (await life.poll(1.0)).claims == []
            other = FakeWorker(one, name="w2", ledger="l2")
            assert (await other.claim()).binding.run_id == second
            await worker.report(worker.finish(claim))
            assert first in {run.run_id for run in one.runs() if run.state.value == "Succeeded"}
            assert (await drain(one, "d3", drained=False))["open_attempts"] == 0
            third = await trigger_run(one, "tc", "a")
            assert {each.binding.run_id for each in [await FakeWorker(one, incarnation="i3", life=3).claim()]} <= {
                third
            }

    simulate(scenario)


def test_a_credential_name_drains_all_instances_and_an_instance_name_drains_one() -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            await one.apply(tick("a", 3_600))
            first, second = (FakeWorker(one, f"web/0000000{n}", f"i{n}", f"l{n}") for n in (1, 2))
            for name, idle, taker in (("web/00000001", [first], second), ("web", [first, second], None)):
                await drain(one, f"drain {name}", worker=name)
                run_id = await trigger_run(one, f"t {name}", "a")
                for each in idle:
                    assert (await each.poll(1.0)).claims == []
                if taker is not None:
                    claim = await taker.launched()
                    assert claim.binding.run_id == run_id
                    assert (await drain(one, "again", worker="web", drained=True))["open_attempts"] == 1
                    await taker.report(taker.finish(claim))
                    taker.drop(claim)
            part = SetDrained(operation("part"), "web/00000002", drained=False)
            assert (await one.runner.submit(part)).reason == "drained_together"
            await drain(one, "all", worker="web", drained=False)
            assert (await first.claim()).binding.run_id == run_id, "its own drain has ended, too"

    simulate(scenario)


@pytest.mark.parametrize(
    "name", ["", "no name", "w" * 65, "web/", "web/copy", "web/00000001/x", f"{'w' * 60}/00000001"]
)
def test_an_invalid_worker_name_is_rejected(name: str) -> None:
    async def scenario() -> None:
        one = voter()
        async with running(one):
            answer = await one.runner.submit(SetDrained(operation("d1"), name, drained=True))
            assert (answer.kind, answer.reason) == ("refused", "bad_name")

    simulate(scenario)


def test_drain_counts_unknown_attempts_as_open() -> None:
    driver = owned_checkpoint()
    driver.lose(driver.admitted())
    answer = driver.do(SetDrained(driver.operation(), "w1", drained=True))
    assert (answer.detail["open_attempts"], answer.detail["unknown"]) == (1, 1)
