"""Deliveries on virtual time, with the real runner and the real worker protocol."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from fencepost.runner import schedule_spec
from fencepost.runner.checkpoint.ops.schedule_ops import SetEnabled
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.protocol import Claim, CommandTarget, WebhookTarget
from tests.support.clock import simulate
from tests.support.fake_node import FakeLog
from tests.support.rows import endpoint, webhook
from tests.support.runner import FakeWorker, Voter, elapsed_s, operation, running, tick, trigger_run, voter

LOST_S = 61.0  # a minute for the permit, and the endpoint's second


def story_of(scenario: Callable[[Voter], Any]) -> None:
    async def whole() -> None:
        one = voter()
        async with running(one):
            await one.apply(webhook(body='{"a":1}'), endpoints=(endpoint(sign_with=("s",)),))
            await one.runner.submit(SetEnabled(operation("off"), "demo", "tick", enabled=False))
            await scenario(one)

    simulate(whole)


def states(one: Voter, run_id: str) -> list[str]:
    run = queries.run(one.log.db, run_id)
    assert run is not None
    return [run.state.value, *(each.state.value for each in queries.attempts(one.log.db, run_id))]


def test_deliveries_and_commands_go_only_to_workers_that_serve_them() -> None:
    async def scenario(one: Voter) -> None:
        await one.apply(tick("command", every_s=3_600), key="k2")
        delivery, command = await trigger_run(one), await trigger_run(one, "t2", "command")
        for serves, run_id, kind in ((["command"], command, CommandTarget), (["webhook"], delivery, WebhookTarget)):
            worker = FakeWorker(one, name=f"w-{serves[0]}", incarnation=serves[0], ledger=serves[0], serves=serves)
            claim = await worker.claim()
            assert (claim.binding.run_id, type(claim.target)) == (run_id, kind)
            assert len((await worker.poll()).claims) == 1

    story_of(scenario)


def test_a_claim_carries_the_frozen_body_and_the_current_endpoint() -> None:
    async def scenario(one: Voter) -> None:
        await trigger_run(one)
        await one.apply(webhook(body="later"), endpoints=(endpoint(url="https://mended.example"),), key="k2")
        claim = await FakeWorker(one).claim()
        assert isinstance(claim.target, WebhookTarget)
        assert claim.endpoint is not None
        assert (claim.target.body, claim.endpoint.url) == ('{"a":1}', "https://mended.example")

    story_of(scenario)


def test_c55_a_lost_workers_delivery_is_retried_elsewhere_with_the_same_key() -> None:
    async def scenario(one: Voter) -> None:
        run_id = await trigger_run(one)
        first = await FakeWorker(one).launched()
        began_s = elapsed_s()
        other = FakeWorker(one, name="w2", incarnation="i2", ledger="l2")
        while elapsed_s() < began_s + LOST_S - 2:
            assert (await other.poll(1.0)).claims == []
            assert states(one, run_id) == ["Active", "Admitted"], "never Unknown, and no second try beside the first"
        second = await other.launched()
        assert (second.binding.run_id, second.binding.attempt) == (run_id, 2)
        assert second.idempotency_key == first.idempotency_key
        assert (await other.report(other.http_result(second))).kind == "recorded"
        assert states(one, run_id) == ["Succeeded", "Failed", "Succeeded"]

    story_of(scenario)


def test_cannot_tell_leads_to_a_retry_without_attestation() -> None:
    async def scenario(one: Voter) -> None:
        run_id = await trigger_run(one)
        worker = FakeWorker(one)
        claim = await worker.launched()
        assert (await worker.report(worker.cannot_tell(claim))).kind == "evidence"
        worker.drop(claim)
        again = await _claimed_within(worker, LOST_S + 5)
        assert again == (run_id, 2)

    story_of(scenario)


def test_a_new_owner_retries_a_lost_attempt_after_a_full_permit_lifetime() -> None:
    """It cannot tell whether the clocks were stepped before it took over."""

    async def whole() -> None:
        log = FakeLog()
        one, two = voter(log), voter(log, name="node2")
        async with running(one, two):
            await one.apply(webhook(), endpoints=(endpoint(),))
            await one.runner.submit(SetEnabled(operation("off"), "demo", "tick", enabled=False))
            run_id = await trigger_run(one)
            await FakeWorker(one).launched()
            await asyncio.sleep(40)
            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            other = FakeWorker(two, name="w2", incarnation="i2", ledger="l2")
            began_s = elapsed_s()
            assert await _claimed_within(other, LOST_S + 3) == (run_id, 2)
            assert elapsed_s() - began_s > LOST_S - 2

    simulate(whole)


def test_an_attempt_survives_a_forward_clock_step_during_failover() -> None:
    async def whole() -> None:
        log = FakeLog()
        one, two = voter(log), voter(log, name="node2")
        async with running(one, two):
            await one.apply(webhook(), endpoints=(endpoint(timeout_ms=60_000),))
            await one.runner.submit(SetEnabled(operation("off"), "demo", "tick", enabled=False))
            run_id = await trigger_run(one)
            worker = FakeWorker(one)
            claim = await worker.launched()
            two.clock.step_ms += 200_000
            one.node.depose("node2")
            two.node.elect()
            await two.wait_until_owner()
            worker.voter = two
            for _ in range(26):  # longer than the attempt's 120 s, so that only the worker's listing keeps it open
                assert (await worker.poll(5.0)).claims == []
            assert states(two, run_id) == ["Active", "Admitted"]
            await worker.report(worker.http_result(claim))
            assert states(two, run_id) == ["Succeeded", "Succeeded"]

    simulate(whole)


def test_a_burst_of_deliveries_respects_the_endpoint_concurrency_limit() -> None:
    async def scenario(one: Voter) -> None:
        await one.apply(endpoints=(endpoint(places=3),), key="k2")
        for n in range(8):
            await trigger_run(one, f"t{n}")
        worker, seen = FakeWorker(one, slots=50), []
        while len(seen) < 8:
            claims = [await worker.launched()]
            claims += [await worker.launched() for _ in (await worker.poll()).claims]
            assert len(claims) <= 3
            for claim in claims:
                seen.append(claim.binding.run_id)
                await worker.report(worker.http_result(claim))
                worker.drop(claim)
        assert len(set(seen)) == 8

    story_of(scenario)


def test_an_unresponsive_endpoint_does_not_delay_others() -> None:
    healthy = [f"e{n}" for n in range(10)]

    async def scenario(one: Voter) -> None:
        names = ["dead", *healthy]
        schedules = [webhook(name, to=name, trigger=schedule_spec.Every(3_600)) for name in names]
        await one.apply(*schedules, endpoints=tuple(endpoint(name, timeout_ms=30_000) for name in names), key="k2")
        for n in range(20):
            await trigger_run(one, f"dead{n}", "dead")
        worker = FakeWorker(one, slots=8)
        stuck = [await worker.launched() for _ in range(4)]
        assert {_goes_to(claim) for claim in stuck} == {"dead"}
        for name in healthy:
            for n in range(5):
                await trigger_run(one, f"{name}{n}", name)
        began_s = elapsed_s()
        for _ in range(50):
            claim = await worker.launched()
            assert _goes_to(claim) in healthy
            await worker.report(worker.http_result(claim))
            worker.drop(claim)
        assert elapsed_s() - began_s < 10, "a try of the dead one lasts 30 s"

    story_of(scenario)


def _goes_to(claim: Claim) -> str:
    assert isinstance(claim.target, WebhookTarget)
    return claim.target.endpoint


async def _claimed_within(worker: FakeWorker, longest_s: float) -> tuple[str, int]:
    async with asyncio.timeout(longest_s):
        while True:
            for claim in (await worker.poll(5.0)).claims:
                return claim.binding.run_id, claim.binding.attempt


def test_c65_every_retry_has_the_same_id_and_body() -> None:
    async def scenario(one: Voter) -> None:
        run_id, seen = await trigger_run(one), []
        worker = FakeWorker(one)
        for status in (500, 500, 200, 200):
            claim = await asyncio.wait_for(_next_claim(worker), LOST_S + 10)
            assert isinstance(claim.target, WebhookTarget)
            seen.append((claim.idempotency_key, claim.target.body, claim.binding.attempt))
            if len(seen) == 3:  # it was taken, and the worker dies before anybody hears of that
                worker = FakeWorker(one, incarnation="i2", life=2)
                continue
            await worker.report(worker.http_result(claim, status))
            worker.drop(claim)
        assert len({(key, body) for key, body, _ in seen}) == 1
        assert [n for *_, n in seen] == [1, 2, 3, 4]
        assert states(one, run_id)[0] == "Succeeded"
        other = await trigger_run(one, "t2")
        claim = await worker.claim()
        assert (claim.binding.run_id, claim.idempotency_key == seen[0][0]) == (other, False)

    story_of(scenario)


async def _next_claim(worker: FakeWorker) -> Claim:
    while True:
        with contextlib.suppress(TimeoutError):
            return await worker.launched()
