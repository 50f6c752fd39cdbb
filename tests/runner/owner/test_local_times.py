"""Claims and offers carry a UTC offset once the cluster can store it. `tests/fencepost/testing` checks the values."""

import pytest
from msgspec import UNSET

from tests.support.clock import simulate
from tests.support.offers import open_site
from tests.support.runner import FakeWorker, running, tick, trigger_run, voter

TOKYO_S = 9 * 3_600


def test_a_run_that_waits_through_an_upgrade_gets_its_offset():
    async def scenario():
        one = voter()
        one.node.cluster_version = 9
        async with running(one):
            await one.apply(tick(every_s=3_600, timezone="Asia/Tokyo", overlap="queue_all"))
            await trigger_run(one, "first")
            await trigger_run(one, "second")
            worker = FakeWorker(one)
            first = await worker.launched()
            one.node.cluster_version = 10
            await worker.report(worker.finish(first))
            second = await worker.launched()
            assert (first.utc_offset_s, second.utc_offset_s) == (UNSET, TOKYO_S)

    simulate(scenario)


@pytest.mark.parametrize(("version", "offered_s", "stored_s"), [(9, UNSET, None), (10, TOKYO_S, TOKYO_S)])
def test_an_offer_has_the_offset_that_its_claim_stores_after_an_edit(tmp_path, version, offered_s, stored_s):
    offered = []

    async def record_offers(message, deliver):
        reply = await deliver(message)
        if offers := getattr(reply, "offers", None):
            offered.extend(offers.claims)
        return reply

    async def scenario():
        async with open_site(tmp_path) as site:
            site.owner.node.cluster_version = version
            await site.queue(12, timezone="Asia/Tokyo")
            host = site.add_worker(2)
            host.intercept = record_offers
            await host.hold_offers()
            await site.queue(0, timezone="Europe/Berlin")
            await site.finish()
            assert {claim.utc_offset_s for claim in offered} == {offered_s}
            assert {run.utc_offset_s for run in site.owner.runs()} == {stored_s}

    simulate(scenario)
