"""After a notification rule is repaired, its open alerts and its later events reach the new destination."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from fencepost.runner.schedule_spec import EndpointSpec, PoolSpec, Retry
from fencepost.worker.protocol import Endpoint, WebhookTarget
from tests.runner.management.test_pages import start
from tests.support.clock import simulate
from tests.support.monitored import PAGER, monitored, rule
from tests.support.rows import spec
from tests.support.runner import FakeWorker, voter

NEW = EndpointSpec("demo", "new", Endpoint("https://new.example/", 10_000), 4)
SERVICES = [None, "pagerduty"]


def moved(definition):
    return replace(definition, target=replace(definition.target, endpoint="new"))


class Site:
    """A worker whose jobs all fail, and receivers of which the first answers with `old_status`."""

    def __init__(self, one, old_status):
        self.one, self.old_status, self.worker = (
            one,
            old_status,
            FakeWorker(one, slots=64, reserve=4, pools=frozenset({"default"})),
        )

    async def serve(self, for_s):
        """Return the texts that reached a working destination."""
        received, until_s = [], asyncio.get_running_loop().time() + for_s
        while asyncio.get_running_loop().time() < until_s:
            for claim in (await self.worker.poll(4.0)).claims:
                assert (await self.worker.permit(claim)).kind == "granted"
                await self.worker.report(self._result(claim, received))
        return received

    def _result(self, claim, received):
        if not claim.binding.is_notification:
            return self.worker.finish(claim, succeeded=False)
        if not isinstance(claim.target, WebhookTarget):
            received.append(claim.target.env["FENCEPOST_NOTICE"])
            return self.worker.finish(claim)
        status = self.old_status if claim.endpoint.url == PAGER.spec.url else 200
        if status == 200:
            body = json.loads(claim.target.body)
            received.append(body.get("text") or body.get("content") or body["payload"]["custom_details"]["text"])
        return self.worker.http_result(claim, status)


def run(test, definition, old_status):
    async def scenario():
        one = voter(pulse_s=5, stalled_s=60)
        async with monitored(one):
            await one.apply(definition, endpoints=(PAGER, NEW), key="rule")
            site = Site(one, old_status)
            await site.worker.poll()
            await test(site)

    simulate(scenario)


def names(texts, name):
    return sum(f"demo/{name} failed" in each for each in texts)


@pytest.mark.parametrize("old_status", [200, 503, 410])
@pytest.mark.parametrize("before", SERVICES)
@pytest.mark.parametrize("after", SERVICES)
def test_open_alerts_and_later_ones_reach_the_new_endpoint(before, after, old_status):
    async def test(site):
        await start(site.one, "early")
        await site.serve(200)
        await start(site.one, "waiting", key="b")
        await site.serve(100)
        await site.one.apply(moved(rule(service=after)), key="repair")
        site.old_status = 503
        received = await site.serve(90)
        assert (names(received, "early") > 0, names(received, "waiting") > 0) == (True, True), received
        await start(site.one, "later", key="c")
        assert names(await site.serve(130), "later") == 1
        assert not any("demo/early failed" in each for each in await site.serve(120))

    run(test, rule(service=before), old_status)


@pytest.mark.parametrize("service", SERVICES)
def test_what_waits_for_an_empty_pool_is_sent_once_from_the_new_pool(service):
    working = rule(kinds=("failed",), service=service)

    async def test(site):
        await site.one.apply(replace(working, pool="empty"), pools=(PoolSpec("empty", 5),), key="break")
        await start(site.one, "payout")
        assert await site.serve(20) == []
        await site.one.apply(working, key="repair")
        assert names(await site.serve(50), "payout") == 1

    run(test, working, 200)


def test_a_page_that_never_left_is_not_also_sent_as_a_reminder():
    working = rule(service=None)

    async def test(site):
        await site.one.apply(replace(working, pool="empty"), pools=(PoolSpec("empty", 5),), key="break")
        await start(site.one, "payout")
        assert await site.serve(70) == []
        await site.one.apply(spec("page", working.trigger, overlap="allow", retry=Retry(1)), key="repair")
        assert names(await site.serve(60), "payout") == 1

    run(test, working, 200)


@pytest.mark.parametrize(("edit", "pages"), [({"url": "https://moved.example/"}, 1), ({"timeout_ms": 5_000}, 0)])
def test_open_alerts_follow_an_endpoint_to_a_new_url(edit, pages):
    async def test(site):
        await start(site.one, "payout")
        assert names(await site.serve(70), "payout") == 1
        await site.one.apply(endpoints=(replace(PAGER, spec=replace(PAGER.spec, **edit)),), key="edit")
        assert names(await site.serve(50), "payout") == pages

    run(test, rule(service=None), 200)


def test_an_edit_of_the_subscription_sends_nothing_again():
    async def test(site):
        await start(site.one, "payout")
        await site.serve(70)
        await site.one.apply(rule(kinds=("condition", "missed")), key="edit")
        assert await site.serve(50) == []

    run(test, rule(), 200)


def test_an_alert_in_flight_during_the_repair_is_retried_at_the_new_endpoint():
    definition = rule(kinds=("failed",))

    async def test(site):
        await start(site.one, "payout")
        job = await site.worker.launched()
        await site.worker.report(site.worker.finish(job, succeeded=False))
        alert = await site.worker.launched()
        await site.one.apply(moved(definition), key="repair")
        await site.worker.report(site.worker.http_result(alert, 503))
        assert names(await site.serve(10), "payout") == 1

    run(test, definition, 503)
