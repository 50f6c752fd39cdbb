import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.authorization import MANAGEMENT, ROLES
from fencepost.runner.checkpoint.apply.access import quota
from fencepost.runner.management.api.access.permissions import may_access
from tests.support.inserted_rows import insert_attempt, insert_event, insert_run, insert_schedule, spec
from tests.support.live_management import TICK, change, live_cluster
from tests.support.management import NOW_MS, OPERATOR, TENANT, VIEWER, cluster, decoded


def test_the_authorization_table_matches_the_purpose_of_each_role() -> None:
    """`tests/fencepost/process/test_authorization.py` holds the listeners to the table, and this the table to the roles."""
    may = {role: {path for path, who in MANAGEMENT.items() if role in who.roles} for role in ROLES}
    changes = {(method, path) for method, path in MANAGEMENT if method == "POST"}
    attesting = {
        ("POST", "/v1/attest"),
        ("POST", "/v1/attest/incarnation"),
        ("POST", "/v1/attest/host"),
        ("POST", "/v1/attest/restored/batch"),
    }
    handing_out = {("POST", f"/v1/credentials/{what}") for what in ("add", "rotate", "revoke", "pools")}
    resolving = {("POST", "/v1/resolve"), ("POST", "/v1/resolve/batch")}
    assert may["recovery"] & changes == attesting | handing_out | resolving
    assert may["operator"] & changes == changes - attesting - {("POST", "/v1/join")}
    assert may["invited"] == {("POST", "/v1/join"), ("GET", "/v1/owner")}
    assert may["viewer"] < may["recovery"] - changes
    assert not may["worker"] | may["cluster"]


async def test_job_output_and_messages_are_redacted_for_a_viewer() -> None:
    voter, _ = cluster()
    insert_schedule(voter.db, spec())
    insert_run(voter.db, "r1", spec(), NOW_MS, "Unknown")
    insert_attempt(voter.db, "r1", 1, "Unknown", tail="s3cret", evidence="raised ValueError(s3cret)")
    insert_event(voter.db, 12, "r1", "lose", evidence="raised ValueError(s3cret)")
    for path in ("/v1/runs/r1", "/v1/unknown", "/v1/events"):
        seen, withheld = [await voter.ask("GET", path, principal=each) for each in (OPERATOR, VIEWER)]
        assert (seen.status, withheld.status) == (200, 200)
        assert (b"s3cret" in seen.body, b"s3cret" in withheld.body) == (True, False), path
    assert (await voter.ask("GET", "/v1/runs/r1/output", principal=VIEWER)).status == 403


async def test_a_tenant_over_quota_is_told_its_usage(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quota, "MAX_DEFINITIONS", 1)
    owner, follower, _ = live_cluster()
    first, second = ({"schedules": [TICK | {"name": name, "idempotent": True}]} for name in ("first", "second"))
    assert (await change(follower, "/v1/apply", first, 1, principal=TENANT)).status == 200
    refused = await change(follower, "/v1/apply", second, 2, principal=TENANT)
    assert refused.status == 409
    assert (decoded(refused)["code"], decoded(refused)["holds"]) == (
        "namespace_full",
        "demo has 1 of 1 definitions, and this adds 1",
    )
    rehearsed = await owner.ask("POST", "/v1/apply", second, principal=TENANT, dry_run="true")
    assert (rehearsed.status, decoded(rehearsed)["detail"]) == (409, decoded(refused)["detail"])
    assert (await change(owner, "/v1/apply", second, 3)).status == 200, "whoever runs the cluster is not bounded"
    assert (
        await change(owner, "/v1/delete", {"namespace": "demo", "name": "first"}, 4, principal=TENANT)
    ).status == 200


async def test_a_tenant_sees_only_changes_to_its_own_schedules() -> None:
    owner, _, _ = live_cluster()
    of_pools = {"pools": [{"name": "gpu", "limit": 2}]}
    named = [{"schedules": [TICK | {"namespace": each}]} for each in ("demo", "other", "pools")]
    for n, body in enumerate((of_pools, *named)):
        assert (await change(owner, "/v1/apply", body, n)).status == 200
    for n, namespace in enumerate(("demo", "other"), 10):
        assert (await change(owner, "/v1/disable", {"namespace": namespace, "name": "tick"}, n)).status == 200
    lines = decoded(await owner.ask("GET", "/v1/events", principal=TENANT))
    assert [(each["actor"], each["op"], each["why"]) for each in lines] == [
        ("olga", "disable", "demo/tick"),
        ("olga", "apply", "demo/tick"),
    ]


def test_namespaces_restrict_a_credential_and_none_means_all() -> None:
    assert may_access(Principal("olga", "operator"), "demo")
    assert may_access(Principal("tina", "operator", frozenset({"demo"})), "demo")
    assert not may_access(Principal("tina", "operator", frozenset({"demo"})), "other")
    assert not may_access(Principal("nobody", "operator", frozenset()), "demo")
