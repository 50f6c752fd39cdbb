"""A caller who lost the first response of a change still gets its warnings."""

import pytest

from fencepost.runner.management.deployment.review import SLICE
from fencepost.worker.protocol.task_form import Parameter, TaskForm
from tests.support import required
from tests.support.management import decoded
from tests.support.occurrences import JOB, NAME, ScheduleDriver, at
from tests.support.rows import contact

CALL = NAME | {"every_s": 60, "call": {"task": "close", "args": {"month": "last"}}}


@pytest.fixture
def site():
    return ScheduleDriver()


async def apply(site, key, *schedules):
    return decoded(await site.owner.ask("POST", "/v1/apply", {"schedules": schedules}, key=key))


async def test_a_retried_apply_repeats_the_warnings_of_every_slice(site):
    site.live.contacts = ()
    quiet = [JOB | {"name": f"quiet{n}", "every_s": 60} for n in range(SLICE)]
    piped = NAME | {"name": "piped", "every_s": 60, "command": {"argv": ["ls", "|", "wc"]}}
    key = site.key()
    first = await apply(site, key, CALL, *quiet, piped)
    assert "no connected worker has the task close" in first["warnings"][0]
    assert first["warnings"][-1].startswith('demo/piped: command.argv passes "|"')
    assert await apply(site, key, CALL, *quiet, piped) == first | {"again": True}


async def test_a_retried_apply_describes_the_current_workers_and_is_not_refused(site):
    key = site.key()
    first = await apply(site, key, CALL)
    site.live.contacts = [contact("w1", tasks={"close": TaskForm("close", (Parameter("month"),))})]
    assert "warnings" not in await apply(site, key, CALL)
    await site.post("delete")
    site.live.contacts = [contact("w1", tasks={"close": TaskForm("close", (Parameter("quarter"),))})]
    retry = await apply(site, key, CALL)
    assert retry["schedules"] == first["schedules"]
    assert "it has no parameter 'month'" in retry["warnings"][0]


@pytest.mark.parametrize("exists", [False, True])
async def test_a_retried_apply_warns_about_a_past_time_before_and_after_its_run(site, exists):
    if exists:
        await site.apply(JOB | {"at": at(5)})
    site.advance(0.2)
    key, once = site.key(), JOB | {"at": at(0.1)}
    expected = [f"demo/tick: at {at(0.1)} is in the past, so it is due immediately"]
    assert [(await apply(site, key, once))["warnings"] for _ in range(2)] == [expected, expected]
    site.advance(0.3, work=True)
    assert site.launched == {"tick": [0.1]}
    assert (await apply(site, key, once))["warnings"] == expected


async def test_a_retry_invents_no_warning_about_a_time_that_was_known(site):
    site.advance(0.2)
    once = JOB | {"at": at(0.1)}
    await site.apply(once)
    site.advance(0.3, work=True)
    for edit in ({}, {"retention_s": 86_400}):
        key = site.key()
        assert [(await apply(site, key, once | edit)).keys() & {"warnings", "status"} for _ in range(2)] == [set()] * 2


async def test_a_key_reused_for_an_invalid_apply_is_reported_as_reused(site):
    key = site.key()
    await apply(site, key, CALL)
    assert (await apply(site, key, JOB | {"cron": "never"}))["code"] == "key_reused"


async def test_a_retried_job_submission_repeats_its_warning(site):
    site.live.contacts = ()
    key, job = site.key(), {"namespace": "demo", "id": "one", "call": CALL["call"]}
    first, retry = [decoded(await site.owner.ask("POST", "/v1/jobs", job, key=key)) for _ in range(2)]
    assert retry["warnings"] == first["warnings"] != []


async def test_an_apply_and_its_retry_warn_once_about_a_calendar_without_future_dates(site):
    daily = JOB | {"cron": "0 3 * * *", "exclude": ["calendar:de", "calendar:long"]}
    calendars = [{"name": "de", "dates": ["1970-01-01"]}, {"name": "long", "dates": ["2200-01-01"]}]
    body, key = {"schedules": [daily | {"name": f"s{n}"} for n in range(SLICE + 1)], "calendars": calendars}, site.key()
    for _ in range(2):
        (warning,) = decoded(await site.owner.ask("POST", "/v1/apply", body, key=key))["warnings"]
        assert warning.startswith("calendar de has no dates after 1970-01-01")


async def test_a_retried_range_resolution_offers_the_backfills_that_remain():
    work = await required.site_with(required.schedule("load"), required.schedule(after="load"))
    work.skip(1, 3, name="load")
    body = {"namespace": "demo", "name": "load", "from": work.at(1), "to": work.at(2), "outcome": "done"}
    key = work.key()

    async def resolve():
        return decoded(await work.voter.ask("POST", "/v1/resolve/range", body, key=key, because="loaded by hand"))

    first, retried = await resolve(), await resolve()
    assert (retried["commands"], retried["actions"]) == (first["commands"], first["actions"])
    await work.follow(*retried["commands"])
    assert work.work() == [("payout", 1), ("payout", 2)]
    assert (await resolve())["actions"] == []
