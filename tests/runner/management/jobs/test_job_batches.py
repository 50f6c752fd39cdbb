"""POST /v1/jobs/batch, on the real state machine."""

import msgspec
import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.job_ops import PruneJobs
from fencepost.runner.management.api import service
from fencepost.worker.protocol.targets import TaskTarget
from tests.support.live_management import NAME, change, live_cluster
from tests.support.management import TOKENS, decoded
from tests.support.version_gate import HELD, pretend_new

PATH = "/v1/jobs/batch"


def batch(numbers, **fields):
    return {"jobs": [{"namespace": "demo", "id": f"j{n}", "call": {"task": "mail"}, **fields} for n in numbers]}


def outcomes(reply):
    results = decoded(reply)["results"]
    return [
        each["error"]["code"] if each["error"] else (each["job"]["created"], each["job"]["again"]) for each in results
    ]


@pytest.fixture
def credential(monkeypatch):
    def add(name, **limits):
        principal = Principal(name, "operator", **limits)
        monkeypatch.setitem(TOKENS, principal, f"{name}-token-0000000009".encode())
        return principal

    return add


async def test_a_repeat_creates_no_job_again_even_after_it_was_pruned():
    owner, follower, live = live_cluster()
    assert outcomes(await change(follower, PATH, batch([0], delay_ms=9, retention_s=60), 1)) == [(True, False)]
    await change(owner, "/v1/jobs/cancel", {"namespace": "demo", "id": "j0"}, 2)
    owner.clock.now_ms += 3_600_000
    assert live.commit(PruneJobs(owner.clock.now_ms, 9)).detail == {"jobs": 1}
    repeat = await change(owner, PATH, batch([1, 0], delay_ms=9, retention_s=60), 1)
    assert outcomes(repeat) == [(True, False), (True, True)]
    assert [each["id"] for each in decoded(await owner.ask("GET", "/v1/jobs"))] == ["j1"]
    assert outcomes(await change(owner, PATH, batch([0, 1], retry={"attempts": 3}), 1)) == [(True, True)] * 2
    assert outcomes(await change(owner, PATH, batch([1], call={"task": "other"}), 1)) == ["job_conflict"]
    assert [each["id"] for each in decoded(await owner.ask("GET", "/v1/jobs"))] == ["j1"]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({}, (True, True)), ({"delay_ms": 9}, (True, True)), ({"call": {"task": "other"}}, "job_conflict")],
)
async def test_an_id_that_a_batch_lists_twice_has_the_same_result_as_in_a_repeat(fields, expected):
    owner, _, _ = live_cluster()
    twice = {"jobs": batch([0])["jobs"] + batch([0], **fields)["jobs"]}
    assert outcomes(await change(owner, PATH, twice, 1)) == [(True, False), expected]
    assert outcomes(await change(owner, PATH, twice, 1)) == [(True, True), expected]
    assert [each["id"] for each in decoded(await owner.ask("GET", "/v1/jobs"))] == ["j0"]


async def test_another_namespace_refuses_the_whole_batch(credential):
    tenant = credential("shop", namespaces=frozenset({"demo"}))
    owner, _, _ = live_cluster()
    mixed = {"jobs": batch([0])["jobs"] + batch([1], namespace="other")["jobs"]}
    assert (await change(owner, PATH, mixed, 1, principal=tenant)).status == 403
    assert decoded(await owner.ask("GET", "/v1/jobs")) == []


async def test_a_limit_that_an_operator_set_counts_each_new_job(credential, monkeypatch):
    monkeypatch.setattr(service.RateLimiter, "__init__", lambda self, _: vars(self).update(_burst=5, _buckets={}))
    slow = credential("slow", rate_limit=2)
    owner, _, _ = live_cluster()
    statuses = [(await change(owner, PATH, batch(each), 1, principal=slow)).status for each in (range(4), range(6))]
    assert statuses == [200, 429]
    assert outcomes(await change(owner, PATH, batch(range(5)), 1, principal=slow))[3:] == [(True, True), (True, False)]
    assert (await change(owner, "/v1/jobs", batch([9])["jobs"][0], 2, principal=slow)).status == 429


async def test_a_flood_of_jobs_uses_up_neither_other_changes_nor_other_credentials(credential, monkeypatch):
    monkeypatch.setattr(service, "SUBMISSIONS_PER_S", 3)
    monkeypatch.setattr(service.RateLimiter, "__init__", lambda self, _: vars(self).update(_burst=3, _buckets={}))
    flood, other = credential("flood"), credential("other")
    owner, _, _ = live_cluster()
    assert (await change(owner, PATH, batch(range(3)), 1, principal=flood)).status == 200
    assert (await change(owner, "/v1/jobs", batch([3])["jobs"][0], 2, principal=flood)).status == 429
    assert (await change(owner, "/v1/trigger", NAME, 3, principal=flood)).status == 404
    assert (await change(owner, PATH, batch([3]), 4, principal=other)).status == 200


async def test_a_job_that_needs_a_later_cluster_version_is_refused_alone(monkeypatch):
    owner, _, live = live_cluster()
    pretend_new(monkeypatch, (TaskTarget, "unset"))
    live.version = HELD
    (newer,) = batch([1], call={"task": "mail", "args": {"p": {}}, "unset": {"p": {"a": "1"}}})["jobs"]
    reply = await change(owner, PATH, {"jobs": [*batch([0])["jobs"], newer]}, 1)
    assert outcomes(reply) == [(True, False), "upgrade_pending"]
    assert decoded(await change(owner, "/v1/jobs", newer, 2))["code"] == "upgrade_pending"


@pytest.mark.parametrize("is_ordered", [False, True], ids=["begun by 0.6.0", "begun by this release"])
async def test_a_batch_is_stored_by_name_and_resumes_after_an_upgrade(monkeypatch, is_ordered):
    owner, _, live = live_cluster()
    commit = live.commit
    if not is_ordered:
        monkeypatch.setattr(live, "commit", lambda op: commit(msgspec.structs.replace(op, in_batch=msgspec.UNSET)))
    assert outcomes(await change(owner, PATH, batch([0]), 1)) == [(True, False)]
    assert any(" demo/job:j0 " in key for (key,) in owner.db.execute("SELECT key FROM operations")) == is_ordered
    monkeypatch.undo()
    assert outcomes(await change(owner, PATH, batch([1, 0]), 1)) == [(True, False), (True, True)]
