"""The ID of a removed job that launched is refused, alone and in a batch."""

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations
from fencepost.runner.checkpoint.tables.jobs import used_ids
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.api.status.measurements import forgotten_id_forms
from tests.support.required import DAY_MS
from tests.support.shop_site import NAME, Shop

JOB = NAME | {"call": {"task": "pay", "args": {"card": "4242"}}, "required": False}
REUSABLE = [{"idempotent": True}, {"retention_s": 7 * 86_400 - 1}]


@pytest.fixture(params=["single", "batch"])
def shop(request):
    return Shop(in_batch=request.param == "batch")


async def run_and_remove(shop, job=JOB):
    shop.succeed((await shop.reply(job))["run_id"])
    shop.wait(8 * DAY_MS)


def expire(shop, after_ms, limit=100, *, trusts_clock=True):
    shop.clock.now_ms += after_ms
    return shop.live.commit(ForgetOperations(0, limit, events=trusts_clock)).detail["forgotten"]


async def test_the_id_of_a_removed_job_is_refused_for_400_days(shop):
    finished_at = format_timestamp(shop.clock.now_ms)
    await run_and_remove(shop)
    refusal = await shop.reply(JOB)
    assert (refusal["status"], refusal["code"], refusal["certainty"]) == (409, "job_id_used", "not_done")
    assert finished_at in refusal["detail"]
    assert "idempotent, or has a retention under 7 days" in refusal["detail"]
    assert "4242" not in "".join(shop.db.iterdump())
    shop.wait(400 * DAY_MS)
    expire(shop, 0)
    assert shop.count("removed_jobs") == 0
    assert await shop.submit(JOB | {"call": {"task": "other"}}) == "job_id_used"
    assert shop.count("runs") == 0
    expire(shop, 1, trusts_clock=False)
    assert await shop.submit(JOB) == "job_id_used"
    expire(shop, 0)
    assert await shop.submit(JOB) == "created"


async def test_other_ids_and_namespaces_are_free(shop):
    await run_and_remove(shop)
    assert [await shop.submit(JOB | each) for each in ({"id": "J"}, {"namespace": "other"})] == ["created"] * 2


@pytest.mark.parametrize("settings", REUSABLE)
async def test_an_idempotent_or_briefly_retained_job_leaves_no_row(shop, settings):
    await run_and_remove(shop, JOB | settings)
    assert await shop.submit(JOB) == "created"


@pytest.mark.parametrize("settings", REUSABLE)
async def test_an_idempotent_or_briefly_retained_submission_ignores_the_row_and_keeps_it(shop, settings):
    await run_and_remove(shop)
    run_id = (await shop.reply(JOB | settings))["run_id"]
    assert await shop.submit(JOB) == "found"
    shop.succeed(run_id)
    shop.wait(8 * DAY_MS)
    assert await shop.submit(JOB) == "job_id_used"


async def test_a_task_that_is_not_idempotent_overrules_the_submission(shop):
    run_id = (await shop.reply(JOB | {"idempotent": True}))["run_id"]
    assert shop.request_permit(run_id, idempotent=False) == "granted"
    shop.finish(run_id, succeeded=True)
    shop.wait(8 * DAY_MS)
    assert await shop.submit(JOB) == "job_id_used"


async def test_a_job_that_launched_and_failed_is_remembered(shop):
    shop.fail((await shop.reply(JOB))["run_id"])
    shop.wait(8 * DAY_MS)
    assert await shop.submit(JOB) == "job_id_used"


@pytest.mark.parametrize("delay_ms", [0, DAY_MS])
async def test_a_job_that_never_launched_frees_its_id(shop, delay_ms):
    await shop.submit(JOB | {"delay_ms": delay_ms})
    await shop.cancel()
    shop.wait(8 * DAY_MS)
    assert await shop.submit(JOB) == "created"


async def test_work_that_was_done_by_hand_is_remembered(shop):
    run_id = (await shop.reply(JOB))["run_id"]
    await shop.cancel()
    await shop.post("/v1/resolve", {"run_id": run_id, "outcome": "done"})
    shop.wait(8 * DAY_MS)
    assert await shop.submit(JOB) == "job_id_used"


async def test_cluster_version_11_remembers_nothing(shop):
    shop.live.old_rules = 11
    await run_and_remove(shop)
    assert shop.db.execute("SELECT used_ids, forgotten_ids_ms FROM stored").fetchall() == [(None, None)]
    assert await shop.submit(JOB) == "created"


async def forgetful_namespaces(shop):
    status = await shop.get("/v1/status")
    return [each["namespace"] for each in status["conditions"] if each["name"] == "job_ids_forgotten"]


async def test_a_full_namespace_forgets_its_oldest_id_and_reports_that(shop, monkeypatch):
    monkeypatch.setattr(used_ids, "MAX_PER_NAMESPACE", 2)
    await run_and_remove(shop, JOB | {"namespace": "other"})
    for job_id in "ba":
        await run_and_remove(shop, JOB | {"id": job_id})
    assert await forgetful_namespaces(shop) == []
    await run_and_remove(shop, JOB | {"id": "c"})

    assert [await shop.submit(JOB | {"id": each}) for each in "abc"] == ["job_id_used", "created", "job_id_used"]
    assert await shop.submit(JOB | {"namespace": "other"}) == "job_id_used"
    assert await forgetful_namespaces(shop) == ["demo"]
    tenant = Principal("tenant", "viewer", namespaces=("other",))
    assert list(forgotten_id_forms(shop.db, tenant, shop.clock.now_ms)) == []
    assert "limit of 2 remembered job IDs" in " ".join((await shop.cli("status")).out.split())
    expire(shop, 400 * DAY_MS)
    assert await forgetful_namespaces(shop) == []


async def test_rows_expire_in_limited_steps_and_make_room(shop):
    for name in ({"id": "a"}, {"id": "b"}, {"namespace": "other"}):
        await run_and_remove(shop, JOB | name)
    left = []
    for _ in range(2):
        expire(shop, 401 * DAY_MS, limit=2)
        left.append((shop.count("used_ids"), shop.db.execute("SELECT SUM(used_ids) FROM stored").fetchone()[0]))
    assert left == [(1, 1), (0, 0)]
