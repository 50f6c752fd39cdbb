"""Claims and offers carry a UTC offset once the cluster can store it. `tests/fencepost/testing` checks the values."""

from tests.support.clock import simulate
from tests.support.offers import open_site

TOKYO_S = 9 * 3_600


def test_an_offer_has_the_offset_that_its_claim_stores_after_an_edit(tmp_path):
    offered = []

    async def record_offers(message, deliver):
        reply = await deliver(message)
        if offers := getattr(reply, "offers", None):
            offered.extend(offers.claims)
        return reply

    async def scenario():
        async with open_site(tmp_path) as site:
            await site.queue(12, timezone="Asia/Tokyo")
            host = site.add_worker(2)
            host.intercept = record_offers
            await host.hold_offers()
            await site.queue(0, timezone="Europe/Berlin")
            await site.finish()
            assert {claim.utc_offset_s for claim in offered} == {TOKYO_S}
            assert {run.utc_offset_s for run in site.owner.runs()} == {TOKYO_S}

    simulate(scenario)
