"""`submit_many` against the real API and state machine, across upgrades, deployments and rate limits."""

from urllib.parse import parse_qsl

import pytest

from fencepost import NewJob, Refused
from fencepost.client.application.operations import Operations
from fencepost.client.application.retries import Retrier
from fencepost.client.messages import Response
from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from tests.support.live_management import change, key, live_cluster
from tests.support.management import OPERATOR, TOKENS, decoded

JOB_ID = "Order 1/ü"
BATCH_KEY = key(1)
TIMEOUT_S = 30.0
MAX_BODY_BYTES = 1 << 20
NOT_DONE = b'{"certainty": "not_done"}'


class Harness:
    """Connects the client's `submit_many` to a voter in memory, on one fake clock."""

    def __init__(self, principal=OPERATOR):
        self.voter, _, self.live = live_cluster()
        self.principal = principal
        self.now_s = 0.0
        self.voter.clock.mono_s = lambda: self.now_s

    async def submit_many(self, jobs=None, **options):
        """Return each job's result or error by ID. Every call has the same key, so a second call is a repeat."""
        retrier = Retrier("a", TIMEOUT_S, lambda: self.now_s, max)
        steps = Operations(retrier).submit_many(
            jobs or {JOB_ID: NewJob("mail")},
            namespace="demo",
            delay=9,
            retention=60,
            key=BATCH_KEY,
            **options,
        )
        response = None
        try:
            while True:
                response = await self._perform(steps.send(response))
        except StopIteration as stop:
            return stop.value

    async def _perform(self, step):
        """Do the I/O that the client yields: a wait in seconds, or an HTTP request."""
        if isinstance(step, float):
            self.now_s += step
            return None
        path, _, query = step.target.partition("?")
        if len(step.body or b"") > MAX_BODY_BYTES:  # the HTTP listener, which is absent here, would refuse it
            return Response(413, {}, NOT_DONE)
        sent = {"key": step.headers.get("Idempotency-Key"), "raw": step.body, "principal": self.principal}
        reply = await self.voter.ask(step.method, path, **sent, **dict(parse_qsl(query)))
        return Response(reply.status, {name.lower(): value for name, value in reply.headers.items()}, reply.body)

    async def cancel_and_prune_job(self):
        """Remove the job, so that only the stored result of the key can identify a repeat."""
        await change(self.voter, "/v1/jobs/cancel", {"namespace": "demo", "id": JOB_ID}, 2)
        self.voter.clock.now_ms += 3_600_000
        assert self.live.commit(PruneJobs(self.voter.clock.now_ms, 9)).detail == {"jobs": 1}

    async def count_jobs(self):
        return len(decoded(await self.voter.ask("GET", "/v1/jobs", limit="1000")))


@pytest.mark.parametrize("is_pruned", [False, True], ids=["kept", "pruned"])
@pytest.mark.parametrize("new_retry", [None, {"attempts": 3}], ids=["same-settings", "new-settings"])
async def test_a_repeat_creates_nothing_whichever_settings_it_uses(new_retry, is_pruned):
    """Before a call is repeated, a deployment can change its task's settings."""
    harness = Harness()
    first = await harness.submit_many()
    assert first[JOB_ID].created
    if is_pruned:
        await harness.cancel_and_prune_job()

    repeat = (await harness.submit_many(retry=new_retry))[JOB_ID]

    assert await harness.count_jobs() == (0 if is_pruned else 1)
    assert repeat.again or not repeat.created  # the first call's stored result, or the existing job


async def test_a_low_rate_limit_slows_a_batch_beyond_the_timeout_without_failing_it(monkeypatch):
    slow = Principal("slow", "operator", rate_limit=1)
    monkeypatch.setitem(TOKENS, slow, b"slow-token-0000000009")
    harness = Harness(slow)
    # Leave 5 of the burst of 500, so that 40 of the 45 jobs wait a second each.
    harness.voter.management.changes.take(slow.account, per_s=1, mono_s=0.0, count=495)
    results = await harness.submit_many({f"j{n}": NewJob("mail") for n in range(45)})
    assert [(each.created, each.again) for each in results.values()] == [(True, False)] * 45
    assert 40 <= harness.now_s < 43


@pytest.mark.parametrize("size", [70_000, 1_000_000, MAX_BODY_BYTES])
async def test_an_oversized_job_is_only_its_own_error(size):
    """The sizes exceed the limits of a job's arguments, of a batch and of a request."""
    harness = Harness()
    results = await harness.submit_many(
        {"a": NewJob("mail"), "b": NewJob("mail", {"x": "x" * size}), "c": NewJob("mail")}
    )
    assert isinstance(results["b"], Refused)
    assert results["a"].created
    assert results["c"].created
    assert await harness.count_jobs() == 2
