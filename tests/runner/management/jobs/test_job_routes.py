"""The routes of one-off jobs, on the real state machine."""

from dataclasses import replace

import pytest

from fencepost.models.jobs import JobChanged
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.management.api.access.permissions import may_read_arguments
from fencepost.runner.management.api.replies import NEXT, result_reply
from fencepost.worker.protocol import TaskTarget
from tests.support.live_management import change, live_cluster
from tests.support.management import VIEWER, decoded
from tests.support.rows import spec

JOB = {"namespace": "demo", "id": "Order-42", "call": {"task": "charge", "args": {"coupon": None}}}
IDS = ["a", "a b", "a%20b", "a/../b", "a~", "A", "'; --", "<b>&x=1#", "注" * 200]


async def listed(voter, **query):
    """Return the IDs on all pages of a job list."""
    reply = await voter.ask("GET", "/v1/jobs", limit="2", **query)
    rest = await listed(voter, **query | {"after": reply.headers[NEXT]}) if NEXT in reply.headers else []
    return [each["id"] for each in decoded(reply)] + rest


async def test_any_printable_id_can_be_found_and_listed():
    owner, _, _ = live_cluster()
    for n, job_id in enumerate(IDS):
        name = {"namespace": ("demo", "shop")[n % 2], "id": job_id}
        assert decoded(await change(owner, "/v1/jobs", JOB | name | {"delay_ms": n}, n))["created"]
        assert decoded(await owner.ask("GET", "/v1/job", **name))["id"] == job_id
    assert sorted(await listed(owner)) == sorted(IDS)
    assert sorted(await listed(owner, prefix="a")) == IDS[:5]
    assert sorted(await listed(owner, namespace="shop")) == sorted(IDS[1::2])
    assert await listed(owner, state="Pending") == ["a"]
    assert decoded(await owner.ask("GET", "/v1/schedules")) == []


async def test_arguments_are_hidden_from_viewers_and_lists():
    owner, _, _ = live_cluster()
    await change(owner, "/v1/jobs", JOB | {"delay_ms": 60_000}, 1)
    name = {"namespace": "demo", "id": "Order-42"}
    assert decoded(await owner.ask("GET", "/v1/job", **name))["call"]["args"] == {"coupon": None}
    assert decoded(await owner.ask("GET", "/v1/job", **name, principal=VIEWER))["call"] is None
    assert [each["call"] for each in decoded(await owner.ask("GET", "/v1/jobs"))] == [None]


@pytest.mark.parametrize(("pattern", "visible"), [("task:charge", True), ("task:mail", False)])
def test_a_scoped_credential_reads_only_the_arguments_of_its_targets(pattern, visible):
    principal = replace(VIEWER, role="operator", targets=(pattern,))
    assert may_read_arguments(principal, spec("job:1", target=TaskTarget("charge"))) is visible


async def test_at_accepts_python_isoformat():
    owner, _, _ = live_cluster()
    reply = await change(owner, "/v1/jobs", JOB | {"at": "2030-01-01T12:00:00.123456+02:00"}, 1)
    assert decoded(reply)["at"] == "2030-01-01T10:00:00.123000Z"


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"id": "a\nb"}, "unprintable"),
        ({"id": "a" * 201}, "200"),
        ({"call": None}, "exactly one of call and webhook"),
        ({"command": {"argv": ["id"]}}, "command"),
        ({"at": "2030-01-01", "delay_ms": 1}, "set only one"),
        ({"namespace": "cus_Ab1"}, "Expected a name (1 to 64 of a-z"),
        ({"at": "soon"}, "not a valid timestamp"),
        ({"delay_ms": 10**30}, "3650 days"),
        ({"retention_s": 0}, "retention_s"),
        ({"on_unknown": "retry"}, "on_unknown"),
        ({"call": None, "webhook": {"endpoint": "e"}, "on_unknown": "release"}, "does not apply to webhooks"),
        ({"retry": {"backoff": "soon"}}, "retry.backoff"),
    ],
)
async def test_invalid_job_is_explained(fields, message):
    refused = await change(live_cluster()[0], "/v1/jobs", JOB | fields, 1)
    assert message in decoded(refused)["detail"]


def test_submission_lost_to_a_restore_is_unknown_and_final():
    reply = result_reply(OpResult("refused", "job_outcome_unknown"), JobChanged)
    assert (reply.status, decoded(reply)["certainty"]) == (409, "unknown")


async def test_job_accepts_the_durations_of_a_schedule_file():
    owner, _, _ = live_cluster()
    call = {"task": "charge", "args": {"timeout": "1m", "price": 1.5, "coupon": None}}
    spelled = {"call": call | {"timeout": "1m"}, "retry": {"attempts": 3, "backoff": "5s"}, "deadline": "1h"}
    assert decoded(await change(owner, "/v1/jobs", JOB | spelled, 1))["created"]
    assert decoded(await owner.ask("GET", "/v1/job", namespace="demo", id="Order-42"))["deadline_s"] == 3_600
    assert not decoded(await change(owner, "/v1/jobs", JOB | {"call": call | {"timeout_ms": 60_000}}, 2))["created"]
