"""The job quota follows the voter's configuration and disk, and never shortens deduplication."""

import pytest

from fencepost.runner.checkpoint.ops.job_ops import JobQuota
from fencepost.runner.job_quotas import JobQuotas
from fencepost.runner.management.api.service import CHANGES_PER_S
from fencepost.runner.settings import JobQuotaForm
from tests.support.live_management import change, live_cluster
from tests.support.management import TENANT, decoded

GIB, MIB = 1 << 30, 1 << 20


@pytest.mark.parametrize(
    ("configured", "disk_bytes", "expected"),
    [
        ({}, GIB, JobQuota(250_000, 256 * MIB)),
        ({}, 80 * GIB, JobQuota(10_485_760, 10 * GIB)),
        ({"other": JobQuotaForm(1, 1)}, GIB, JobQuota(250_000, 256 * MIB)),
        ({"*": JobQuotaForm(5, 1), "demo": JobQuotaForm(jobs=0)}, 80 * GIB, JobQuota(0, MIB)),
    ],
)
def test_the_most_specific_limit_applies(configured, disk_bytes, expected):
    assert JobQuotas(configured, lambda: disk_bytes).of("demo") == expected


def test_the_default_rate_limit_allows_a_million_jobs_a_day():
    assert CHANGES_PER_S * 86_400 > 1_000_000


def voter_with(quotas):
    owner, _, _ = live_cluster()
    object.__setattr__(owner.management, "job_quotas", quotas)

    async def submit(n, job_id):
        body = {"namespace": "demo", "id": job_id, "call": {"task": "charge"}}
        return decoded(await change(owner, "/v1/jobs", body, n, principal=TENANT))

    return owner, submit


async def test_a_full_quota_refuses_new_jobs_and_still_answers_duplicates():
    _, submit = voter_with(JobQuotas({"demo": JobQuotaForm(jobs=1)}))
    assert (await submit(1, "a"))["created"]
    refusal = await submit(2, "b")
    assert (refusal["status"], refusal["code"]) == (409, "too_many_jobs")
    assert "demo retains 1 of 1 jobs" in refusal["detail"]
    assert not (await submit(3, "a"))["created"]


async def test_a_week_of_a_million_jobs_a_day_fits_the_default():
    owner, submit = voter_with(JobQuotas(disk_bytes=lambda: 80 * GIB))
    await submit(1, "a")
    owner.db.execute("UPDATE stored SET jobs = 7000000, job_bytes = 7000000 * 1000")
    owner.machine.clear_caches()  # the usage is cached
    assert (await submit(2, "b")).get("code") is None
