"""A worker reserves its likely next claims, so that a freed slot waits for one commit. Nothing else may change."""

import asyncio
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from fencepost.runner.admission import service
from fencepost.runner.checkpoint.ops.management_ops import SetDrained, SetFrozen
from fencepost.runner.schedule_spec import PoolSpec
from fencepost.worker.admission.client import ReplyLost, Unreachable
from fencepost.worker.protocol import CannotTell, Permits, Poll, Reports
from tests.support.clock import simulate
from tests.support.offers import as_older_owner, open_site, until
from tests.support.runner import cancel, operation

RUNS = 14


@pytest.fixture
def play(tmp_path):
    """Run a scenario with a backlog and a worker."""

    def run(scenario, runs=RUNS, slots=2):
        async def main():
            async with open_site(tmp_path) as site:
                await site.queue(runs)
                await scenario(site, site.add_worker(slots))
                assert site.most_permits <= slots

        simulate(main)

    return run


def states(site):
    return {run.run_id: run.state.value for run in site.owner.runs()}


def as_failures(message, deliver):
    if isinstance(message, Reports):
        items = [replace(each, succeeded=False, reason="exit", exit_code=1) for each in message.items]
        message = replace(message, items=items)
    return deliver(message)


@pytest.mark.parametrize("state", ["Succeeded", "Failed"])
def test_each_round_of_slots_takes_one_request_and_one_commit(play, state):
    async def scenario(site, host):
        if state == "Failed":
            host.intercept = as_failures
        before = len(site.owner.log.commands)
        await site.finish()
        # The first two of six rounds have no offers yet, and the last results need a commit too.
        assert len(site.owner.log.commands) - before == 6 + 2 + 1
        assert sum(isinstance(each, Permits) for each in host.sent) == 2
        assert sum(isinstance(each, Reports) for each in host.sent) == 6
        assert list(host.submitted) == sorted(host.submitted)
        assert set(states(site).values()) == {state}

    play(scenario, runs=24, slots=4)


def test_a_granted_offer_does_not_wake_the_held_poll(play):
    async def scenario(site, host):
        await until(lambda: len(host.submitted) >= 8)  # the first rounds get their claims by poll
        with patch.object(service, "read_listing", wraps=service.read_listing) as read_listing:
            await until(lambda: len(host.submitted) == RUNS)
        assert read_listing.call_count == 0
        await site.finish()

    play(scenario)


def test_an_offered_run_is_pending_and_a_free_worker_starts_it(play):
    async def scenario(site, host):
        offered = await host.hold_offers()
        assert {states(site)[run_id] for run_id in offered} == {"Pending"}
        contact = site.owner.runner.owned.workers.get("w1")
        assert (contact.slots, [each.count for each in contact.taken]) == (0, [2])
        other = site.add_worker()
        await site.finish()
        assert [run_id for run_id, _ in other.submitted][:2] == offered
        assert not host.ledger.rows_of_runs(offered)

    play(scenario)


def test_workers_that_take_turns_stop_taking_each_others_offers(play):
    async def scenario(site, host):
        host.work_s = 0.06
        await asyncio.sleep(0.03)
        site.add_worker().work_s = 0.06
        await site.finish()
        for each in site.hosts:
            assert sum(isinstance(message, Permits) for message in each.sent) <= 3

    play(scenario, runs=24)


def test_an_offered_run_is_cancelled_at_once(play):
    async def scenario(site, host):
        run_id, _ = await host.hold_offers()
        await cancel(site.owner, run_id)
        assert states(site)[run_id] == "Cancelled"
        await site.finish()
        assert (run_id, 1) not in host.submitted

    play(scenario)


@pytest.mark.parametrize(
    "stop", [SetDrained(operation("d"), "w1", drained=True), SetFrozen(operation("f"), frozen=True)]
)
def test_no_offer_starts_after_a_drain_or_freeze(play, stop):
    async def scenario(site, host):
        offered = await host.hold_offers()
        await site.owner.runner.submit(stop)
        await asyncio.sleep(0.5)
        assert {states(site)[run_id] for run_id in offered} == {"Pending"}
        assert not host.ledger.unanswered()

    play(scenario)


def test_a_shutdown_leaves_no_offer_behind(play):
    async def scenario(site, host):
        await host.hold_offers()
        host.process.drain()
        await until(lambda: not host.waiting_offers(), within_s=0.005)
        await host.task
        host.start()
        await site.finish()

    play(scenario)


def test_long_runs_hold_no_offers_and_are_listed(play):
    async def scenario(site, host):
        await host.hold_offers(work_s=3)
        await asyncio.sleep(0.3)
        assert not host.waiting_offers()
        assert host.alive <= site.owner.runner.owned.workers.get("w1").held.keys()

    play(scenario)


def test_a_slot_is_refilled_beside_an_offer_that_no_poll_lists(play):
    async def scenario(site, host):
        run_id, _ = await host.hold_offers()
        host.lasts_s[run_id] = 0.095
        await until(lambda: (run_id, 1) in host.alive)
        before = len(host.submitted)
        await until(lambda: (run_id, 1) not in host.alive)
        assert len(host.submitted) > before
        await site.finish()

    play(scenario)


def test_offers_do_not_pass_another_namespace_or_take_its_last_slot(play):
    async def scenario(site, host):
        offered = await host.hold_offers()
        await site.queue(0, "other")
        host.work_s = 60
        await asyncio.sleep(0.5)
        assert host.alive == {(offered[0], 1)}
        await site.queue(1, "other")
        await until(lambda: len(host.alive) == 2, within_s=0.1)
        assert states(site)[offered[1]] == "Pending"

    play(scenario)


def test_offers_keep_to_a_lowered_pool_limit(play):
    async def scenario(site, host):
        await host.hold_offers()
        await site.queue(0, pools=(PoolSpec("default", 1),))
        await until(lambda: not host.alive)
        site.most_permits = 0
        await site.finish()
        assert site.most_permits == 1

    play(scenario)


@pytest.mark.parametrize("is_delivered", [False, True])
def test_a_lost_exchange_costs_no_attempt(play, is_delivered):
    async def lose(message, deliver):
        if is_delivered:
            await deliver(message)
        raise ReplyLost("lost")

    async def scenario(site, host):
        host.intercept_next_exchange(lose)
        await site.finish()
        assert site.owner.states() == ["Succeeded"] * RUNS

    play(scenario)


def test_an_older_owner_that_ignores_the_requests_costs_no_attempt(play):
    async def scenario(site, host):
        await host.hold_offers()
        host.intercept = as_older_owner
        await site.finish()
        assert site.owner.states() == ["Succeeded"] * RUNS

    play(scenario)


def test_a_late_request_for_a_discarded_offer_gets_no_permit(play):
    async def scenario(site, host):
        late = []

        async def delay(message, deliver):
            late.append(lambda: deliver(message))
            await site.owner.runner.submit(SetFrozen(operation("f"), frozen=True))
            raise ReplyLost("timed out")

        async def deliver_late_before_claims(message, deliver):
            reply = await deliver(message)
            if isinstance(message, Poll) and reply.claims and late:
                assert {each.reason for each in (await late.pop()()).permits} == {"superseded"}
            return reply

        host.intercept = deliver_late_before_claims
        host.intercept_next_exchange(delay)
        await until(lambda: late and not host.ledger.unanswered())
        await site.owner.runner.submit(SetFrozen(operation("u"), frozen=False))
        await site.finish()
        assert not late

    play(scenario)


def test_a_request_for_an_outdated_offer_does_not_make_the_real_attempt_lost(play):
    async def scenario(site, host):
        async def hold_reply(message, deliver):
            reply = await deliver(message)
            stale = [
                replace(each, binding=replace(each.binding, worker="w2", incarnation="i2")) for each in message.permits
            ]
            await site.add_worker().permits(Permits(1, 1, stale))
            await asyncio.sleep(2)
            assert "Unknown" not in site.owner.states()
            return reply

        host.intercept_next_exchange(hold_reply)
        await asyncio.sleep(2)
        await site.finish()

    play(scenario)


def test_a_poll_lists_an_offer_whose_permit_is_on_its_way(play):
    async def scenario(site, host):
        async def hold_reply(message, deliver):
            reply = await deliver(message)
            await asyncio.sleep(7)
            assert "Unknown" not in site.owner.states()
            return reply

        host.intercept_next_exchange(hold_reply)
        await asyncio.sleep(7)
        await site.finish()

    play(scenario)


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_crash_leaves_only_the_permitted_offers_unknown(play, is_replaced):
    async def scenario(site, host):
        permitted = []

        async def never_answer(message, deliver):
            await deliver(message)
            permitted.extend(each.binding.run_id for each in message.permits)
            await asyncio.Event().wait()

        async def delay_fences(message, deliver):
            await asyncio.sleep(0 if isinstance(message, Poll) else 0.03)
            return await deliver(message)

        long_run, _ = await host.hold_offers()
        host.lasts_s[long_run] = 60
        await until(lambda: (long_run, 1) in host.alive)
        host.intercept_next_exchange(never_answer)
        await until(lambda: permitted)
        assert host.waiting_offers()
        await host.kill()
        if is_replaced:
            site.add_worker()
            await asyncio.sleep(0.5)
        host.intercept = delay_fences
        host.start()
        await site.finish()
        reports = [item for each in host.sent if isinstance(each, Reports) for item in each.items]
        lost = {each.run_id: each.evidence.partition(":")[0] for each in reports if isinstance(each, CannotTell)}
        assert lost == {long_run: "observer_lost", permitted[0]: "reserved_only"}
        unlaunched = {each.run_id for each in reports if isinstance(each, CannotTell) and each.never_launched}
        assert unlaunched == {permitted[0]}
        assert {run_id for run_id, state in states(site).items() if state != "Succeeded"} == lost.keys()

    play(scenario)


def test_no_permit_overtakes_the_result_that_freed_its_slot(play):
    async def scenario(site, host):
        async def block_reports(message, deliver):
            if isinstance(message, Reports):
                raise Unreachable("down")
            return await deliver(message)

        host.intercept, usual = block_reports, host.intercept
        await asyncio.sleep(1)
        assert len(host.submitted) == 2
        assert len(site.owner.attempts()) == 2, "a claim for such a slot would keep its run from other workers"
        host.intercept = usual
        await asyncio.sleep(6)
        await site.finish()

    play(scenario)
