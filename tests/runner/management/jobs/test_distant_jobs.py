"""A job's `at` has the limit of its delay."""

from unittest.mock import patch

import pytest

from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.jobs import distant_jobs
from tests.support.management import decoded
from tests.support.required import DAY_MS
from tests.support.shop_site import NAME, Shop

LIMIT_MS = 3650 * DAY_MS
JOB = NAME | {"call": {"task": "pay"}}


@pytest.fixture(params=["single", "batch"])
def shop(request):
    return Shop(in_batch=request.param == "batch")


def due_in(shop, delay_ms):
    return {"at": format_timestamp(shop.clock.now_ms + delay_ms)}


async def test_a_submission_beyond_the_limit_creates_no_job(shop):
    refusal = await shop.reply(JOB | due_in(shop, LIMIT_MS + 1))
    assert (refusal["status"], refusal["certainty"]) == (422, "not_done")
    assert "the maximum is 3650 days from now" in refusal["detail"]
    assert await shop.submit(JOB | due_in(shop, LIMIT_MS)) == "created"


async def test_a_job_that_an_earlier_release_stored_finds_itself(shop):
    job = JOB | {"at": "4865-01-01T00:00:00Z"}
    with patch.object(distant_jobs, "MAX_RETENTION_S", 10**12):
        assert await shop.submit(job) == "created"
    assert await shop.submit(job) == "found"


async def test_a_job_cannot_be_postponed_beyond_the_limit():
    shop = Shop(in_batch=False)
    submitted = await shop.reply(JOB | {"delay_ms": DAY_MS})
    reply = await shop.send("/v1/jobs/reschedule", NAME | due_in(shop, LIMIT_MS + 1))
    assert "too far ahead" in decoded(reply)["detail"]
    assert (await shop.get("/v1/job", **NAME))["at"] == submitted["at"]
    await shop.post("/v1/jobs/reschedule", NAME | due_in(shop, LIMIT_MS))
