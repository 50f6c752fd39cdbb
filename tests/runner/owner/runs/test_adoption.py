"""The owner gives a lost worker's pods and remote jobs to another worker that can see them. Default timing."""

import asyncio
from contextlib import asynccontextmanager

import msgspec
import pytest

from fencepost.runner.checkpoint.ops.attempt_ops import AdoptOp
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, SetDrained
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.worker.protocol import Accept, CannotTell, Held, PodTarget, Sighting, Stop
from tests.support.clock import simulate
from tests.support.runner import FakeWorker, cancel, elapsed_s, operation, running, tick, trigger_run, voter

POD = "jobs/tick-1/uid-1"


class Scenario:
    """Worker `first` has launched one attempt. It polls only when a test says so."""

    def __init__(self, one):
        self.voter, self.first = one, FakeWorker(one, serves=["pod", "command"])

    def worker(self, name="w2", **fields):
        identity = {"name": name, "incarnation": f"{name}-a", "ledger": f"{name}-disk"}
        return FakeWorker(self.voter, **identity | {"serves": ["pod", "command"], "sightings": []} | fields)

    @property
    def attempt(self):
        (attempt,) = self.voter.attempts()
        return attempt

    def accept(self, worker, **fields):
        return Accept(**worker._of(self.run_id, 1), execution_id=POD, started_ms=1, **fields)

    async def offers(self, worker, within_s=29.0):
        """Poll until there is an offer or the time is up, and return the last reply."""
        until_s = elapsed_s() + within_s
        while True:
            reply = await worker.poll(min(5.0, until_s - elapsed_s()))
            if reply.orphans or elapsed_s() >= until_s - 0.01:
                return reply

    async def ask(self, worker, execution_id=POD):
        worker.sightings = [Sighting(self.run_id, 1, execution_id, adopts=True)]
        return await worker.poll(5.0)

    async def adopt(self, worker):
        assert (await self.offers(worker, 60)).orphans
        (adopted,) = (await self.ask(worker)).adopted
        worker.sightings, worker.held[self.run_id, 1] = [], Held(self.run_id, 1, "accepted", observable=True)
        await worker.poll()
        return adopted

    async def attest(self):
        statement = {"attester": "a", "statement": "b", "evidence": "c", "row_revision": self.attempt.revision}
        return await self.voter.runner.submit(AttestOp(operation(f"a{elapsed_s()}"), self.run_id, 1, **statement))


@asynccontextmanager
async def launched(*, is_accepted=True, is_pod=True):
    one = voter()
    async with running(one):
        await one.apply(tick(every_s=3_600, **({"target": PodTarget(image="x")} if is_pod else {})))
        scenario = Scenario(one)
        scenario.run_id = await trigger_run(one)
        scenario.claim = await scenario.first.launched()
        if is_accepted:
            await scenario.first.report(scenario.accept(scenario.first))
        await scenario.first.poll()
        yield scenario


def test_an_orphan_is_adopted_before_it_becomes_unknown_and_can_be_cancelled():
    async def scenario():
        async with launched() as s:
            second = s.worker()
            assert not (await s.offers(second, 14)).orphans
            adopted = await s.adopt(second)
            assert (adopted.execution_id, adopted.binding.ledger, s.attempt.worker) == (POD, "w2-disk", "w2")
            await s.offers(second, 60)
            assert (s.voter.states(), s.attempt.evidence) == (["Active"], "")
            await cancel(s.voter, s.run_id)
            assert (await second.poll()).stops == [Stop(s.run_id, 1)]
            assert (await s.first.poll()).stops == []
            await second.report(second.stopped_of(s.run_id, 1))
            assert s.voter.states() == ["Cancelled"]

    simulate(scenario)


@pytest.mark.parametrize("takes_back", [False, True])
@pytest.mark.parametrize(("succeeded", "state"), [(False, "Cancelled"), (True, "Succeeded")])
def test_a_holder_that_missed_the_cancellation_does_not_make_it_a_failure(succeeded, state, takes_back):
    async def scenario():
        async with launched() as s:
            second = s.worker()
            await s.adopt(second)
            await cancel(s.voter, s.run_id)
            if takes_back:
                await asyncio.sleep(16)
                await s.offers(s.first, 5)
            assert (s.attempt.worker == s.first.name) == takes_back
            await s.first.report(s.first.finish(s.claim, succeeded=succeeded))
            await second.report(second.stopped_of(s.run_id, 1))
            assert (s.voter.states(), s.attempt.result) == ([state], "succeeded" if succeeded else "failed")

    simulate(scenario)


def test_adopted_work_that_fails_without_a_cancellation_is_failed():
    async def scenario():
        async with launched() as s:
            await s.adopt(s.worker())
            await s.first.report(s.first.finish(s.claim, succeeded=False))
            assert s.voter.states() == ["Failed"]

    simulate(scenario)


def test_an_offer_does_not_reveal_the_ledger_id():
    async def scenario():
        async with launched() as s:
            reply = await s.offers(s.worker())
            assert reply.orphans
            assert s.first.ledger.encode() not in msgspec.json.encode(reply)

    simulate(scenario)


@pytest.mark.parametrize("is_accepted", [True, False])
def test_a_replacement_with_the_same_name_revives_an_unknown_attempt(is_accepted):
    async def scenario():
        async with launched(is_accepted=is_accepted) as s:
            await asyncio.sleep(40)
            assert s.voter.states() == ["Unknown"]
            replacement = s.worker(s.first.name, ledger="new disk")
            await s.adopt(replacement)
            assert (s.voter.states(), s.attempt.execution_id) == (["Active"], POD)

    simulate(scenario)


def test_a_replacement_gets_time_to_adopt_what_was_handed_over():
    async def scenario():
        async with launched() as s:
            await s.first.report(s.first.handed_over(s.run_id))
            await asyncio.sleep(40)
            await s.adopt(s.worker(s.first.name, ledger="new disk"))
            assert s.voter.states() == ["Active"]
            assert "lost" not in s.attempt.evidence

    simulate(scenario)


@pytest.mark.parametrize(
    "fields",
    [
        {"pools": frozenset({"other"})},
        {"namespaces": frozenset({"other"})},
        {"serves": ["command"]},
        {"name": "drained"},
    ],
    ids=str,
)
def test_a_worker_that_could_not_be_assigned_the_run_cannot_adopt_it(fields):
    async def scenario():
        async with launched() as s:
            await s.voter.runner.submit(SetDrained(operation("d"), "drained", drained=True))
            outsider = s.worker(**fields)
            assert not (await s.offers(outsider, 40)).orphans
            assert not (await s.ask(outsider)).adopted
            assert s.attempt.worker == s.first.name

    simulate(scenario)


def test_only_the_recorded_pod_of_a_lost_worker_is_adopted():
    async def scenario():
        async with launched() as s:
            second = s.worker()
            assert not (await s.ask(second)).adopted, "its worker is in contact"
            await asyncio.sleep(20)
            assert not (await s.ask(second, "jobs/tick-1/uid-2")).adopted
            stale = AdoptOp(s.run_id, 1, "w2", "w2-a", "w2-disk", s.attempt.revision - 1, POD)
            assert (await s.voter.runner.submit(stale)).reason == "row_changed"
            assert s.attempt.worker == s.first.name

    simulate(scenario)


def test_a_command_is_never_adopted():
    async def scenario():
        async with launched(is_pod=False) as s:
            assert not (await s.offers(s.worker(), 40)).orphans
            op = AdoptOp(s.run_id, 1, "w2", "w2-a", "w2-disk", s.attempt.revision, POD)
            assert (await s.voter.runner.submit(op)).reason == "bound_to_host"

    simulate(scenario)


def test_a_lost_reply_neither_loses_the_attempt_nor_the_adoption():
    async def scenario():
        async with launched() as s:
            second = s.worker()
            await s.offers(second)
            for _ in range(3):
                assert len((await s.ask(second)).adopted) == 1
                await asyncio.sleep(3)
            assert s.voter.states() == ["Active"]
            restarted = s.worker(incarnation="w2-b", life=second.life + 1)
            assert len((await restarted.poll(5.0)).adopted) == 1

    simulate(scenario)


def test_a_former_holder_can_report_the_result_but_not_lose_the_attempt():
    async def scenario():
        async with launched() as s:
            await s.adopt(s.worker())
            assert (await s.first.permit(s.claim)).reason == "already_permitted", "anything else means a rollback"
            await s.first.report(s.first.cannot_tell(s.claim))
            assert (s.voter.states(), s.attempt.reported_status) == (["Active"], None)
            for impostor in (s.worker(s.first.name, ledger="new disk"), s.worker("w3", ledger=s.first.ledger)):
                await impostor.report(impostor.finish(s.claim))
            assert s.voter.states() == ["Active"]
            assert (await s.first.report(s.first.finish(s.claim))).kind == "recorded"
            assert s.voter.states() == ["Succeeded"]

    simulate(scenario)


def test_a_former_holder_of_any_release_takes_back_what_it_still_follows():
    async def scenario():
        async with launched() as s:
            await s.adopt(s.worker())
            await s.offers(s.first, 60)
            assert (s.voter.states(), s.attempt.worker) == (["Active"], s.first.name)

    simulate(scenario)


def test_a_former_holder_that_sees_the_pod_blocks_an_attestation():
    async def scenario():
        async with launched() as s:
            second = s.worker()
            await s.adopt(second)
            await second.report(CannotTell(**second._of(s.run_id, 1)))
            second.held.clear()
            await second.poll()
            assert (await s.attest()).reason == "permit_unused", "the first worker may still lift the gate"
            await s.offers(second, 60)
            await s.first.poll()
            assert (await s.attest()).reason == "still_alive"

    simulate(scenario)


def test_a_leftover_pod_is_resolved_only_once_its_attempt_is_finished():
    async def scenario():
        async with launched() as s:
            asked = [Sighting(s.run_id, 1, POD), Sighting("of another cluster", 1, POD)]
            second, outsider = s.worker(sightings=asked), s.worker("w3", sightings=asked, pools=frozenset({"other"}))
            await asyncio.sleep(20)
            assert ((await second.poll()).resolved, s.attempt.worker) == ([], s.first.name)
            await s.first.report(s.first.finish(s.claim))
            assert ((await second.poll()).resolved, (await outsider.poll()).resolved) == (asked[:1], [])

    simulate(scenario)


def test_the_host_of_a_pod_is_the_first_node_that_its_worker_reports():
    async def scenario():
        async with launched() as s:
            impostor = s.worker(s.first.name, ledger="new disk")
            for worker, node in ((impostor, "node-a"), (s.first, "node-b"), (s.first, "node-c")):
                await worker.report(s.accept(worker, host=node, evidence=node))
            assert s.attempt.host == "node-b"

    simulate(scenario)


def test_unknown_attempts_that_nobody_adopts_do_not_hide_the_rest(monkeypatch):
    monkeypatch.setattr("fencepost.runner.admission.adoption._MAX_UNKNOWN", 1)

    async def scenario():
        async with launched() as s:
            await s.voter.apply(tick("other", 3_600, schedule_id="other", target=PodTarget(image="x")), key="other")
            await s.voter.runner.submit(Trigger(operation("second"), "demo", "other"))
            await s.worker("w3").launched()
            await asyncio.sleep(40)
            assert s.voter.states() == ["Unknown", "Unknown"]
            worker = s.worker()
            offered = {each.binding.run_id for _ in range(6) for each in (await s.offers(worker)).orphans}
            assert len(offered) == 2

    simulate(scenario)
