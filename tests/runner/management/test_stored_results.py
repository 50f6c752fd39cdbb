"""Another credential's operation key grants no access, and a credential's own retry gets its first result."""

import hashlib
from itertools import count

import pytest

from fencepost.cluster.http.access import NamespaceScope
from fencepost.cluster.http.auth import INVITED, Principal
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.apply.recovery.restore import Restore, restore
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import ReportOp
from fencepost.runner.checkpoint.ops.credential_ops import JoinCredential
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.credentials import principals_by_digest
from fencepost.worker.protocol import Finish
from tests.support.live_management import NAME, TICK, change, claim_and_admit, key, live_cluster
from tests.support.management import NOW_MS, OPERATOR, RECOVERY, TENANT, TOKENS, decoded

FIRST_KEY = 1
START = "2025-12-31T23:58:00Z"
STATEMENT = {"attester": "Rita", "statement": "The host is off", "evidence": "ticket 7"}
JOB = {"namespace": "demo", "id": "j1"}
NEW_JOB = {"namespace": "demo", "id": "j2", "call": {"task": "admin.wipe"}}
ENDPOINT = {"namespace": "demo", "name": "orders"}
RENT = {"namespace": "demo", "name": "rent"}
GROUP_ATTESTATIONS = {"/v1/attest/host", "/v1/attest/incarnation"}


def bodies(run_id):
    """Return a request for each route that a restricted credential can use to change something."""
    run, runs = {"run_id": run_id}, {"run_ids": [run_id]}
    attempt = run | {"attempt": 1, "row_revision": 1}
    attempts = STATEMENT | {"attempts": [attempt]}
    span = NAME | {"from": START, "to": START}
    return {
        "/v1/apply": {"schedules": [TICK]},
        "/v1/delete": NAME,
        "/v1/enable": NAME,
        "/v1/disable": NAME,
        "/v1/trigger": NAME,
        "/v1/backfill": span,
        "/v1/jobs": NEW_JOB,
        "/v1/jobs/batch": {"jobs": [NEW_JOB]},
        "/v1/jobs/reschedule": JOB | {"delay_ms": 1_000},
        "/v1/jobs/cancel": JOB,
        "/v1/endpoints/delete": ENDPOINT,
        "/v1/endpoints/enable": ENDPOINT,
        "/v1/cancel": run,
        "/v1/rerun": run,
        "/v1/retry-now": run,
        "/v1/redeliver": run,
        "/v1/resolve": run | {"outcome": "done"},
        "/v1/resolve/range": span | {"outcome": "done"},
        "/v1/resolve/period": RENT | {"period": START[:4], "outcome": "done"},
        "/v1/cancel/batch": runs | {"jobs": [JOB]},
        "/v1/rerun/batch": runs | {"force": True},
        "/v1/retry-now/batch": runs,
        "/v1/resolve/batch": runs | {"outcome": "done"},
        "/v1/attest": attempt | STATEMENT,
        "/v1/attest/host": attempts | {"host": "h1"},
        "/v1/attest/incarnation": attempts | {"worker": "w1", "incarnation": "a4"},
        "/v1/attest/restored/batch": attempts | {"generation": 2},
    }


PATHS = list(bodies(""))
OPERATOR_PATHS = [path for path in PATHS if "attest" not in path]


class Site:
    """The namespace `demo`, with a run in a state in which the request to `path` stores a result."""

    def __init__(self, monkeypatch):
        self.voter, _, self.owner = live_cluster()
        self._monkeypatch = monkeypatch
        self._keys = count(FIRST_KEY + 1)

    async def prepare(self, path):
        endpoint = ENDPOINT | {"url": "https://example.org/", "sign_with": []}
        await self.do("/v1/apply", {"schedules": [TICK | {"retry": {"attempts": 3}}], "endpoints": [endpoint]})
        await self.do("/v1/jobs", NEW_JOB | JOB | {"delay_ms": 60_000})
        run_id = (await self.do("/v1/trigger", NAME))["run_id"]
        if path in {"/v1/rerun/batch", "/v1/resolve/batch"}:
            await self.do("/v1/cancel", {"run_id": run_id})
        elif path == "/v1/resolve/period":
            yearly = {"cron": "0 9 1 6 *", "once": {"id": "rent", "per": "year"}, "command": {"argv": ["pay"]}}
            await self.do("/v1/apply", {"schedules": [RENT | yearly]})
        elif path == "/v1/retry-now/batch":
            self._fail_first_attempt(run_id)
        elif path == "/v1/attest/restored/batch":
            claim_and_admit(self.voter, self.owner, run_id)
            restore(self.voter.db, Restore(2, NOW_MS, "olga", "the voters are gone"))
            self.owner.machine.clear_caches()
        self.path, self.body = path, bodies(run_id)[path]

    def _fail_first_attempt(self, run_id):
        claim_and_admit(self.voter, self.owner, run_id)
        failure = {"succeeded": False, "reason": "exit", "exit_code": 1, "ended_ms": NOW_MS}
        self.owner.commit(ReportOp("w1", Finish(run_id=run_id, attempt=1, incarnation="a4", ledger="l1", **failure)))

    async def do(self, path, body):
        reply = await change(self.voter, path, body, next(self._keys))
        assert reply.status == 200, reply.body
        return decoded(reply)

    def credential(self, name, namespace="demo", targets=None):
        role = "operator" if self.path in OPERATOR_PATHS else "recovery"
        return Principal(name, role, frozenset({namespace}), targets=targets)

    async def send(self, principal, n=FIRST_KEY):
        self._monkeypatch.setitem(TOKENS, principal, f"token-of-{principal.name}".encode())
        return decoded(await change(self.voter, self.path, self.body, n, principal=principal, because="test"))

    async def store_result(self, principal):
        """Send the request, and return what its retry gets."""
        await self.send(principal)
        retry = await self.send(principal)
        assert all(each.get("again") or each.get("job", {}).get("again") for each in retry.get("results", [retry])), (
            retry
        )
        return retry

    async def assert_key_is_useless_to(self, principal):
        with_key, without_key = await self.send(principal), await self.send(principal, next(self._keys))
        for each in (with_key, without_key):  # only a refusal that is stored has these
            each.pop("again", None)
            each.pop("reason", None)
        assert with_key == without_key


@pytest.fixture
def site(monkeypatch):
    return Site(monkeypatch)


def test_every_route_of_a_restricted_credential_is_covered_here():
    scopes = {NamespaceScope.NAMED, NamespaceScope.OWN}
    assert set(PATHS) == {path for (verb, path), each in MANAGEMENT.items() if verb == "POST" and each.scope in scopes}


@pytest.mark.parametrize("version", [9, VERSION])
@pytest.mark.parametrize("path", PATHS)
async def test_a_key_reveals_nothing_of_another_namespace(site, path, version):
    site.owner.old_rules = version
    await site.prepare(path)
    first = await site.store_result(site.credential("app"))
    await site.assert_key_is_useless_to(site.credential("other", "shop"))
    assert await site.send(site.credential("app")) == first


@pytest.mark.parametrize("path", OPERATOR_PATHS)
async def test_a_key_does_not_widen_the_target_scope(site, path):
    await site.prepare(path)
    await site.store_result(OPERATOR)
    await site.assert_key_is_useless_to(site.credential("other", targets=("task:billing.*",)))


@pytest.mark.parametrize("path", PATHS)
async def test_a_credential_with_access_can_repeat_the_request_of_another(site, path):
    await site.prepare(path)
    first = await site.store_result(site.credential("app"))
    assert await site.send(OPERATOR if path in OPERATOR_PATHS else RECOVERY) == first
    repeat = await site.send(site.credential("colleague"))
    if path in GROUP_ATTESTATIONS:  # their results can name runs that the request does not
        assert repeat["code"] == "key_reused"
    else:
        assert repeat == first


@pytest.mark.parametrize("path", ["/v1/cancel", "/v1/cancel/batch"])
async def test_the_result_for_a_pruned_run_stays_with_its_credential(site, path):
    await site.prepare(path)
    first = await site.store_result(TENANT)
    site.voter.db.execute("DELETE FROM runs")
    await site.assert_key_is_useless_to(site.credential("other", "shop"))
    assert await site.send(TENANT) == first


@pytest.mark.parametrize("version", [9, VERSION])
async def test_a_key_does_not_reveal_the_redeliveries_of_a_hidden_endpoint(site, version):
    site.owner.old_rules = version
    await site.prepare("/v1/redeliver")
    hook = {"namespace": "demo", "name": "hook"}
    await site.do("/v1/apply", {"schedules": [hook | {"every_s": 60, "webhook": {"endpoint": "orders"}}]})
    run_id = (await site.do("/v1/trigger", hook))["run_id"]
    site.voter.db.execute("UPDATE runs SET state = 'Failed', ended_ms = ? WHERE run_id = ?", (NOW_MS, run_id))
    site.body = {"endpoint": "demo/orders", "since": START}
    await site.store_result(TENANT)
    await site.assert_key_is_useless_to(site.credential("other", "shop"))


@pytest.mark.parametrize("selection", [{}, {"schedule": "demo/missing"}])
async def test_a_key_does_not_reveal_the_schedule_of_a_refused_bulk_action(site, selection):
    await site.prepare("/v1/cancel/batch")
    refused = await change(site.voter, site.path, {"schedule": "shop/merger"}, FIRST_KEY)
    assert b"merger" in refused.body
    site.body |= selection
    response = await site.send(TENANT)
    assert response["certainty"] == "not_done"
    assert "merger" not in str(response)


async def test_an_invitation_does_not_get_the_result_of_another_hosts_join(site):
    for name in ("web1", "web2"):
        invitation = hashlib.sha256(f"token-of-{name}".encode()).hexdigest()
        await site.do("/v1/credentials/add", {"name": name, "role": "operator", "invitation": invitation})
    site.path, site.body = "/v1/join", {"digest": "a" * 64, "host": "h1"}
    await site.store_result(Principal("web1", INVITED))
    assert (await site.send(Principal("web2", INVITED))).get("code") == "key_reused"


async def test_a_retry_with_a_rotated_token_gets_its_result_although_the_schedule_has_left_its_scope(site):
    def join(invitation, digest, n):
        site.owner.commit(JoinCredential(Operation("app", key(n), "d"), invitation, digest, "h1"))
        return principals_by_digest(credentials.list_all(site.voter.db), NOW_MS)[bytes.fromhex(digest)]

    scope = {"role": "operator", "namespaces": ["demo"], "targets": ["task:charge"]}
    await site.do("/v1/credentials/add", {"name": "app", "invitation": "a" * 64} | scope)
    await site.do("/v1/apply", {"schedules": [NAME | {"every_s": 60, "call": {"task": "charge"}}]})
    site.path, site.body = "/v1/trigger", NAME
    first = await site.store_result(join("a" * 64, "b" * 64, 100))
    await site.do("/v1/credentials/rotate", {"name": "app", "invitation": "c" * 64})
    await site.do("/v1/apply", {"schedules": [TICK]})
    assert await site.send(join("c" * 64, "d" * 64, 101)) == first
    assert site.voter.db.execute("SELECT run_id FROM runs").fetchall() == [(first["run_id"],)]
