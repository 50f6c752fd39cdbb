"""The groups in the preview of a bulk rerun or resolution."""

import pytest

from fencepost.client.grouping import group_by
from fencepost.worker.protocol import Accept
from tests.support.management import VIEWER
from tests.support.required import site_with


async def fail_job(site, number, *errors, task="mail", **result):
    call = {"task": task, "args": {"order": number}}
    job = {"namespace": "demo", "id": f"mail-{number}", "call": call, "retry": {"attempts": len(errors)}}
    run_id = (await site.post("/v1/jobs", job | {"idempotent": True}))["run_id"]
    for error in errors:
        site.clock.now_ms += 3_600_000
        site.report(site.launch(run_id), Accept, execution_id="x", started_ms=site.clock.now_ms)
        site.report(run_id, succeeded=False, reason="raised", tail=error, ended_ms=site.clock.now_ms, **result)


async def list_groups(site, action="rerun", **request):
    matches = (await site.get("/v1/matches", action=action, state="Failed", **request))["matches"]
    groups = group_by(matches, lambda match: match["group"])
    return sorted([int(match["run"]["schedule"].rpartition("-")[2]) for match in group] for group in groups)


@pytest.mark.parametrize("action", ["rerun", "resolve"])
async def test_jobs_share_a_group_only_if_every_attempt_failed_in_the_same_way(action):
    site = await site_with()
    unsent = "POST http://mailer:8025/send/{} failed: connection refused"
    await fail_job(site, 1000, unsent.format(1000))
    await fail_job(site, 1001, unsent.format(1001), unsent.format(1001))
    await fail_job(site, 1002, "timed out", unsent.format(1002))
    await fail_job(site, 1003, unsent.format(1003), task="other")
    await fail_job(site, 1004, unsent.format(1004), exit_code=3)
    for number in (2000, 2001):
        await fail_job(site, number, f"POST http://crm/mark-sent/{number} failed: connection refused")
    assert await list_groups(site, action) == [[1000, 1001], [1002], [1003], [1004], [2000, 2001]]


async def test_a_long_error_is_shown_whole_and_a_truncated_one_stands_alone():
    site = await site_with()
    errors = ["x" * 900 + " sent", "x" * 900 + " sent", "x" * 900 + " unsent", "x" * 1024, "x" * 1024]
    for number, error in enumerate(errors):
        await fail_job(site, number, error)
    assert await list_groups(site) == [[0, 1], [2], [3], [4]]
    matches = (await site.get("/v1/matches", action="rerun", state="Failed"))["matches"]
    assert [each["error"] for each in matches] == errors


async def test_a_viewers_groups_reveal_nothing_about_the_output():
    site = await site_with()
    await fail_job(site, 1, "wrong PIN 1234")
    await fail_job(site, 2, "wrong PIN 4321")
    assert await list_groups(site, principal=VIEWER) == [[1, 2]]
