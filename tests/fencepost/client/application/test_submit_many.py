"""`submit_many` against the real API and state machine, across upgrades, deployments and rate limits."""

import re
from urllib.parse import parse_qsl

import pytest

from fencepost import NewJob, OutcomeUnknown, Refused
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.application.submissions import CallOptions, JobOptions
from fencepost.client.messages import Response
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from tests.support.live_management import change, key, live_cluster
from tests.support.management import OPERATOR, TOKENS, decoded

JOB_ID = "Order 1/ü"


class Site:
    """A client and its voter, on one fake clock."""

    def __init__(self, principal=OPERATOR):
        self.voter, _, self.live = live_cluster()
        self.principal, self.now_s, self.has_batches, self.is_down = principal, 0.0, True, False
        self.voter.clock.mono_s = lambda: self.now_s

    async def submit_many(self, jobs=None, **options):
        steps = Operations(Retrier("a", 30.0, lambda: self.now_s, max)).submit_many(
            jobs or {JOB_ID: NewJob("mail")},
            JobOptions(namespace="demo", id="", delay=9, retention=60, key=key(1), **options),
            CallOptions(None, None, None),
        )
        response = None
        try:
            while True:
                response = await self._answer(steps.send(response))
        except StopIteration as stop:
            return stop.value

    async def _answer(self, step):
        if isinstance(step, float):
            self.now_s += step
            return None
        path, _, query = step.target.partition("?")
        if path.endswith("/batch") and not self.has_batches:
            return Response(404, {}, b'{"certainty": "not_done"}')
        if self.is_down:
            return None
        if len(step.body or b"") > 1 << 20:  # as the listener does
            return Response(413, {}, b'{"certainty": "not_done"}')
        sent = {"key": step.headers.get("Idempotency-Key"), "raw": step.body, "principal": self.principal}
        reply = await self.voter.ask(step.method, path, **sent, **dict(parse_qsl(query)))
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)

    async def remove_job(self):
        await change(self.voter, "/v1/jobs/cancel", {"namespace": "demo", "id": JOB_ID}, 2)
        self.voter.clock.now_ms += 3_600_000
        assert self.live.commit(PruneJobs(self.voter.clock.now_ms, 9)).detail == {"jobs": 1}

    async def count_jobs(self):
        return len(decoded(await self.voter.ask("GET", "/v1/jobs", limit="1000")))


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("retry", [None, {"attempts": 3}])
@pytest.mark.parametrize("batches", [(False, True), (True, False), (True, True), (False, False)])
async def test_a_repeat_creates_nothing_whichever_route_and_settings_it_uses(batches, retry, is_removed):
    site = Site()
    site.has_batches = batches[0]
    assert (await site.submit_many())[JOB_ID].created
    if is_removed:
        await site.remove_job()
    site.has_batches = batches[1]
    result = (await site.submit_many(retry=retry))[JOB_ID]
    assert await site.count_jobs() == (0 if is_removed else 1)
    if is_removed and retry and not site.has_batches:
        assert "check the job's effects" in str(result)
    else:
        assert result.again or not result.created


async def test_an_interruption_names_only_the_key_of_the_whole_call():
    site = Site()
    site.has_batches, site.is_down = False, True
    with pytest.raises(OutcomeUnknown) as raised:
        await site.submit_many()
    assert re.findall("key='(.*?)'", str(raised.value)) == [key(1)]


async def test_a_low_rate_limit_slows_a_batch_beyond_the_timeout_without_failing_it(monkeypatch):
    slow = Principal("slow", "operator", rate_limit=1)
    monkeypatch.setitem(TOKENS, slow, b"slow-token-0000000009")
    site = Site(slow)
    site.voter.management.changes.take(slow.account, 1, 0.0, 495)
    results = await site.submit_many({f"j{n}": NewJob("mail") for n in range(45)})
    assert [(each.created, each.again) for each in results.values()] == [(True, False)] * 45
    assert 40 <= site.now_s < 43


@pytest.mark.parametrize("size", [70_000, 1_000_000, 1 << 20])
async def test_an_oversized_job_is_only_its_own_error(size):
    site = Site()
    results = await site.submit_many({"a": NewJob("mail"), "b": NewJob("mail", {"x": "x" * size}), "c": NewJob("mail")})
    assert isinstance(results["b"], Refused)
    assert (results["a"].created, results["c"].created, await site.count_jobs()) == (True, True, 2)
