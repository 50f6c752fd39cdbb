"""A credential with target patterns cannot start, alter or read the secrets of any other work."""

from itertools import count
from typing import get_args

import pytest

from fencepost.cluster.http.access import NamespaceScope
from fencepost.cluster.http.auth import Principal
from fencepost.models.access.scope import matches, pattern_error
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.ops.credential_ops import JoinCredential
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.credentials import principals_by_digest
from fencepost.runner.schedule_spec import Missed
from fencepost.worker.protocol.targets import Target
from tests.support.live_management import change, claim_and_admit, key, live_cluster
from tests.support.management import NOW_MS, OPERATOR, TOKENS, cluster, decoded

APP = Principal("app", "operator", frozenset({"demo"}), targets=("task:billing.*", "webhook:orders"))
CHARGE = {"call": {"task": "billing.charge"}}
ORDERS = {"webhook": {"endpoint": "orders"}}
FORBIDDEN = {
    "command": {"command": {"argv": ["echo", "s3cret"]}},
    "task": {"call": {"task": "admin.wipe"}},
    "webhook": {"webhook": {"endpoint": "payouts"}},
    "remote": {"remote": {"endpoint": "orders"}},
    "pod": {"pod": {"image": "busybox"}},
}
WITH_SECRET = {"webhook": {"endpoint": "orders", "secret_fields": {"key": {"secret": "bank"}}}}
START = "2025-12-31T23:58:00Z"
ADD = {"name": "app", "role": "operator", "invitation": "a" * 64, "namespaces": ["demo"]}


def named(name, **more):
    return {"namespace": "demo", "name": name, **more}


def schedule(name, target, after=None):
    return {"schedules": [named(name, **target, **({"after": after} if after else {"every_s": 60}))]}


def endpoint(name):
    return named(name, url="https://example.org/s3cret", sign_with=[])


def changes_of(name, run_id):
    """Return a body for each route that changes an existing schedule or run."""
    return {
        "/v1/trigger": named(name),
        "/v1/backfill": named(name, **{"from": START, "to": "2026-01-01T00:00:00Z"}),
        "/v1/cancel": {"run_id": run_id},
        "/v1/resolve": {"run_id": run_id, "outcome": "not_needed"},
        "/v1/resolve/range": named(name, **{"from": START, "to": START}, outcome="done"),
        "/v1/rerun": {"run_id": run_id},
        "/v1/disable": named(name),
        "/v1/enable": named(name),
        "/v1/apply": schedule(name, CHARGE),
        "/v1/delete": named(name),
    }


class Api:
    """The management API on the real state machine, with a new key for each change."""

    def __init__(self):
        self.voter, _, self.owner = live_cluster()
        self.keys = count(1)

    async def done(self, path, body, principal=OPERATOR):
        reply = await change(self.voter, path, body, next(self.keys), principal=principal, because="test")
        assert reply.status == 200, (path, reply.body)
        return decoded(reply)

    async def start(self, name, target):
        """Define and trigger a schedule as the operator; return the run's ID."""
        await self.done("/v1/apply", schedule(name, target))
        return (await self.done("/v1/trigger", named(name)))["run_id"]

    async def violation(self, path, body, principal=APP, **query):
        """Assert that a change is refused without effect; return the rule that it broke."""
        before = self._rows()
        reply = await change(self.voter, path, body, next(self.keys), principal=principal, because="test", **query)
        assert (reply.status, decoded(reply).get("code")) == (403, "out_of_scope"), (path, reply.body)
        assert self._rows() == before
        return decoded(reply)["violation"]

    def _rows(self):
        return [
            self.voter.db.execute(f"SELECT * FROM {each}").fetchall() for each in ("schedules", "runs", "endpoints")
        ]


@pytest.fixture
async def api(monkeypatch):
    monkeypatch.setitem(TOKENS, APP, b"app-token-00000007")
    made = Api()
    await made.done("/v1/apply", {"endpoints": [endpoint("orders"), endpoint("payouts")]})
    return made


def test_every_target_kind_and_namespaced_change_is_covered_here():
    assert set(FORBIDDEN) == {each.__struct_config__.tag for each in get_args(Target)}
    routes = {
        path
        for (method, path), access in MANAGEMENT.items()
        if method == "POST" and "operator" in access.roles and access.scope is not NamespaceScope.CLUSTER_WIDE
    }
    others = {"/v1/redeliver", "/v1/endpoints/delete", "/v1/endpoints/enable"}
    others |= {
        "/v1/jobs",
        "/v1/jobs/batch",
        "/v1/jobs/cancel",
        "/v1/jobs/reschedule",
        "/v1/cancel/batch",
        "/v1/rerun/batch",
        "/v1/retry-now",
        "/v1/retry-now/batch",
        "/v1/resolve/batch",
        "/v1/resolve/period",
    }
    assert routes == changes_of("", "").keys() | others


async def test_a_period_of_a_forbidden_target_cannot_be_resolved(api):
    yearly = {"cron": "0 9 1 6 *", "once": {"id": "wipe", "per": "year"}}
    await api.done("/v1/apply", {"schedules": [named("wipe", **yearly, **FORBIDDEN["task"])]})
    body = named("wipe", period="2026", outcome="done")
    assert await api.violation("/v1/resolve/period", body)
    await api.done("/v1/resolve/period", body)


async def test_every_change_works_within_the_scope(api):
    for path, body in changes_of("mine", await api.start("mine", CHARGE)).items():
        await api.done(path, body, APP)
    await api.done("/v1/apply", schedule("mine", ORDERS), APP)
    await api.done("/v1/apply", schedule("next", CHARGE, after="mine"), APP)


@pytest.mark.parametrize("kind", FORBIDDEN)
async def test_other_targets_cannot_be_defined_or_changed(api, kind):
    run_id = await api.start("theirs", FORBIDDEN[kind])
    for path, body in changes_of("theirs", run_id).items():
        assert await api.violation(path, body) == "target"
    assert await api.violation("/v1/redeliver", {"run_id": run_id}) == "target"
    for dry_run in ("true", "false"):
        for body in (schedule("new", FORBIDDEN[kind]), schedule("theirs", CHARGE)):
            assert await api.violation("/v1/apply", body, dry_run=dry_run) == "target"


@pytest.mark.parametrize("kind", FORBIDDEN)
async def test_a_batch_changes_only_what_is_within_the_scope(api, kind):
    async def outcomes(path, body, principal=APP):
        results = (await api.done(path, body, principal))["results"]
        return [each["state"] or each["refusal"]["code"] for each in results]

    for task in ("other", CHARGE["call"]["task"]):
        await api.done(
            "/v1/jobs", {"namespace": named("")["namespace"], "id": task, "call": {"task": task}, "delay_ms": 9}
        )
    jobs = [{"namespace": named("")["namespace"], "id": task} for task in ("other", CHARGE["call"]["task"])]
    runs = {"run_ids": [await api.start("theirs", FORBIDDEN[kind]), await api.start("mine", CHARGE)]}
    assert await outcomes("/v1/cancel/batch", runs | {"jobs": jobs}) == ["out_of_scope", "Cancelled"] * 2
    assert await outcomes("/v1/cancel/batch", runs, OPERATOR) == ["Cancelled", "terminal"]
    for outcome in ("done", "undo"):
        assert await outcomes("/v1/resolve/batch", runs | {"outcome": outcome}) == ["out_of_scope", "Cancelled"]
    assert await outcomes("/v1/rerun/batch", runs) == ["out_of_scope", "Pending"]


@pytest.mark.parametrize("kind", FORBIDDEN)
async def test_only_a_run_within_the_scope_is_considered_for_a_retry_now(api, kind):
    theirs, mine = await api.start("theirs", FORBIDDEN[kind]), await api.start("mine", CHARGE)
    assert await api.violation("/v1/retry-now", {"run_id": theirs}) == "target"
    results = (await api.done("/v1/retry-now/batch", {"run_ids": [theirs, mine]}, APP))["results"]
    assert [each["refusal"]["code"] for each in results] == ["out_of_scope", "not_retrying"]


async def test_dependencies_do_not_lead_out_of_the_scope(api):
    run_id = await api.start("first", CHARGE)
    await api.done("/v1/apply", schedule("second", CHARGE, after="first"))
    await api.done("/v1/apply", schedule("third", FORBIDDEN["command"], after="second"))
    for path, body in changes_of("first", run_id).items():
        assert await api.violation(path, body) == "dependency"
    assert await api.violation("/v1/apply", schedule("fourth", CHARGE, after="third")) == "dependency"


async def test_runs_of_an_earlier_definition_stay_protected(api):
    run_id = await api.start("moved", FORBIDDEN["command"])
    await api.done("/v1/apply", schedule("moved", CHARGE | {"overlap": "cancel_previous"}))
    assert await api.violation("/v1/trigger", named("moved")) == "unfinished_run"
    await api.done("/v1/delete", named("moved"))
    assert await api.violation("/v1/apply", schedule("moved", CHARGE)) == "unfinished_run"
    await api.done("/v1/cancel", {"run_id": run_id})
    await api.done("/v1/apply", schedule("moved", CHARGE), APP)
    assert await api.violation("/v1/rerun", {"run_id": run_id}) == "target"


async def test_endpoints_rules_and_secrets_are_out_of_reach(api):
    rule = {"notify": [named("alert", on=["failed"], endpoint="orders")]}
    for body in (rule, {"endpoints": [endpoint("orders")]}):
        assert await api.violation("/v1/apply", body) == "operation"
    for path in ("/v1/endpoints/delete", "/v1/endpoints/enable"):
        assert await api.violation(path, named("orders")) == "operation"
    assert await api.violation("/v1/apply", schedule("leak", WITH_SECRET)) == "secret"
    await api.done("/v1/apply", rule)
    for path in ("/v1/trigger", "/v1/disable", "/v1/delete"):
        assert await api.violation(path, named("alert")) == "target"
    notification = await api.done("/v1/trigger", named("alert"))
    assert await api.violation("/v1/cancel", {"run_id": notification["run_id"]}) == "target"


async def test_another_pool_grants_no_other_target_or_secret(api):
    await api.done("/v1/apply", {"pools": [{"name": "admin", "limit": 1}]})
    pool = {"pool": "admin"}
    await api.done("/v1/apply", schedule("mine", CHARGE | pool), APP)
    for target in FORBIDDEN.values():
        assert await api.violation("/v1/apply", schedule("mine", target | pool)) == "target"
    assert await api.violation("/v1/apply", schedule("mine", WITH_SECRET | pool)) == "secret"


async def test_a_pod_scope_excludes_full_pod_specs(api, monkeypatch):
    pods = Principal("pods", "operator", frozenset({"demo"}), targets=("pod",))
    monkeypatch.setitem(TOKENS, pods, b"pods-token-0000008")
    await api.done("/v1/apply", schedule("plain", FORBIDDEN["pod"]), pods)
    container = {"name": "job", "image": "busybox", "envFrom": [{"secretRef": {"name": "bank"}}]}
    body = schedule("leak", {"pod": {"spec": {"containers": [container]}}})
    assert await api.violation("/v1/apply", body, pods) == "secret"


async def test_missed_webhooks_are_redelivered_only_within_the_scope(api):
    await api.done("/v1/apply", schedule("mine", ORDERS))
    await api.done("/v1/apply", schedule("theirs", FORBIDDEN["webhook"]))
    at_ms = api.voter.clock.now_ms = NOW_MS + 60_000
    for row in queries.schedules(api.voter.db):
        missed = (Missed(at_ms, at_ms, 1, "missed_window"),)
        api.owner.commit(Materialise(row.schedule_id, row.definition_revision, row.watermark_ms, at_ms, missed, ()))
    assert await api.violation("/v1/redeliver", {"endpoint": "demo/payouts", "since": START}) == "target"
    assert len((await api.done("/v1/redeliver", {"endpoint": "demo/orders", "since": START}, APP))["runs"]) == 1


async def test_one_off_jobs_obey_the_scope(api):
    mine, theirs = ({"namespace": "demo", "id": each} for each in ("mine", "theirs"))
    later = {"delay_ms": 60_000}
    for target in (FORBIDDEN["task"], FORBIDDEN["webhook"]):
        assert await api.violation("/v1/jobs", mine | target) == "target"
    assert await api.violation("/v1/jobs", mine | WITH_SECRET) == "secret"
    batch = await api.done("/v1/jobs/batch", {"jobs": [mine | FORBIDDEN["task"]]}, APP)
    assert batch["results"][0]["error"]["status"] == 403
    await api.done("/v1/jobs", theirs | later | FORBIDDEN["task"])
    assert await api.violation("/v1/jobs/cancel", theirs) == "target"
    await api.done("/v1/jobs", mine | later | CHARGE, APP)
    assert await api.violation("/v1/jobs/reschedule", theirs | {"delay_ms": 120_000}) == "target"
    await api.done("/v1/jobs/reschedule", mine | {"delay_ms": 120_000}, APP)
    await api.done("/v1/jobs/cancel", mine, APP)


async def test_definitions_and_output_are_readable_only_within_the_scope(api):
    mine, theirs = await api.start("mine", CHARGE), await api.start("theirs", FORBIDDEN["command"])
    await api.done("/v1/apply", schedule("hook", ORDERS))
    for run_id, tail in ((mine, "visible"), (theirs, "s3cret")):
        claim_and_admit(api.voter, api.owner, run_id)
        api.voter.db.execute("UPDATE attempts SET tail = ? WHERE run_id = ?", (tail, run_id))
    for path, status in (("theirs", 403), ("orders", 404), ("hook", 200), (f"/v1/runs/{theirs}", 200)):
        target = path if path.startswith("/") else f"/v1/schedules/demo/{path}"
        assert b"s3cret" in (await api.voter.ask("GET", target)).body
        reply = await api.voter.ask("GET", target, principal=APP)
        assert (reply.status, b"s3cret" in reply.body) == (status, False), path
    assert b"visible" in (await api.voter.ask("GET", f"/v1/runs/{mine}", principal=APP)).body
    for run_id, status in ((mine, 200), (theirs, 403)):
        assert (await api.voter.ask("GET", f"/v1/runs/{run_id}/output", principal=APP)).status == status


async def test_limits_are_stored_audited_and_survive_rotation(api):
    await api.done("/v1/credentials/add", ADD | {"targets": ["task"], "rate_limit": 900})
    await api.done("/v1/credentials/rotate", {"name": "app", "invitation": "b" * 64})
    api.owner.commit(JoinCredential(Operation("app", key(99), "d"), "b" * 64, "c" * 64, "host"))
    principal = principals_by_digest(credentials.list_all(api.voter.db), NOW_MS)[b"\xcc" * 32]
    assert (principal.targets, principal.rate_limit) == (("task",), 900)
    assert b"targets task, rate limit 900/s" in (await api.voter.ask("GET", "/v1/events")).body


@pytest.mark.parametrize(
    "wrong", [{"targets": []}, {"targets": ["tasks"]}, {"namespaces": None}, {"role": "worker"}, {"rate_limit": 0}]
)
async def test_invalid_limits_are_rejected(wrong):
    voter, _ = cluster()
    assert (await voter.ask("POST", "/v1/credentials/add", ADD | {"targets": ["task"]} | wrong)).status == 400


@pytest.mark.parametrize(("rate_limit", "burst", "refill"), [(None, 500, 20), (2, 500, 2), (600, 600, 600)])
async def test_the_rate_limit_is_per_credential(rate_limit, burst, refill, monkeypatch):
    voter, _ = cluster()
    who = Principal("busy", "operator", rate_limit=rate_limit)
    monkeypatch.setitem(TOKENS, who, b"busy-token-0000009")
    for allowed in (burst, refill):
        replies = [await voter.ask("POST", "/v1/trigger", named("a"), principal=who) for _ in range(allowed + 1)]
        assert [each.status for each in replies] == [200] * allowed + [429]
        voter.clock.mono_s = lambda: 1.0


def test_patterns_match_whole_names_or_explicit_prefixes():
    patterns = ("task", "task:*", "task:a.*", "task:a.b", "task:a", "task:b*", "webhook:a.b", "command")
    assert pattern_error(patterns) is None
    assert [matches([each], "task", "a.b") for each in patterns] == [True] * 4 + [False] * 4
    assert all(pattern_error([each]) for each in ("*", "t*", "task:", "task:*.b", "command:ls", "task:a\n", ""))
