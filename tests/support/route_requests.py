"""Requests for every management route, on a `large_site`."""

import hashlib
import re
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

from fencepost.cluster.http.auth import INVITED, Principal
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.history import RUN_LIMITS
from fencepost.runner.management.api.status.run_totals import MAX_COUNTED
from tests.support.large_site import name_of, run_of, undoing_changes
from tests.support.management import OPERATOR, RECOVERY, TENANT, TOKENS
from tests.support.required import BANK, DAY_MS, JOB, schedule
from tests.support.step_meter import MAX_SQL_STEPS

CONTRACT = Path(__file__).parents[2] / "contracts/openapi/management.yaml"
NEWCOMER, NEWCOMER_TOKEN = Principal("w9", INVITED), b"invitation-000000009"
INVITATION = hashlib.sha256(NEWCOMER_TOKEN).hexdigest()
FEBRUARY = {"from": "2026-02-01T00:00:00Z", "to": "2026-02-01T00:00:00Z"}
STATEMENT = {"attester": "Rita", "statement": "the host is gone", "evidence": "ticket 7"}
DELIVERY = {"namespace": "demo", "id": "hook", "webhook": {"endpoint": "bank"}}


@dataclass
class Call:
    """A request, and the status that shows that it got as far as intended.

    Attributes:
        first: the paths and bodies of changes that must precede it.
        after_ms: how far the clock moves between those and the request.
        max_sql_steps: more than the default only if a constant bounds the work, which the larger site confirms.
    """

    body: object = None
    query: dict = field(default_factory=dict)
    path: str | None = None
    principal: object = OPERATOR
    status: int = 200
    first: tuple = ()
    after_ms: int = 0
    max_sql_steps: int = MAX_SQL_STEPS


def get(principal=OPERATOR, max_sql_steps=MAX_SQL_STEPS, **query):
    return Call(
        query={key: str(value) for key, value in query.items()}, principal=principal, max_sql_steps=max_sql_steps
    )


def named(kind, n=0):
    return {"namespace": "demo", "name": name_of(kind, n)}


def customer(kind, n, **changes):
    monthly = {"cron": "0 0 1 * *", "catch_up": {"window": "20d"}}
    return schedule(name_of(kind, n), **{"idempotent": False, **monthly, **changes})


async def add_other_work(site):
    """Give the routes that need one a credential, an endpoint, a rule, a job, a delivery and an Unknown run."""
    rule = {"namespace": "demo", "name": "page", "on": ["condition"], "endpoint": "bank"}
    await site.post("/v1/apply", {"endpoints": [BANK], "notify": [rule]})
    await site.post("/v1/credentials/add", {"name": "w9", "role": "worker", "invitation": INVITATION})
    await site.post("/v1/jobs", JOB | {"delay_ms": 20 * DAY_MS})
    await site.post("/v1/jobs", DELIVERY)
    site.live.commit(LoseOp(site.launch(run_of(site, "late", 1), host="host1"), 1, "worker_out_of_contact"))
    site.clock.now_ms += 600_000


def contract_routes():
    """Return the method and path of each operation in the management contract. Parsing its YAML takes seconds."""
    _, _, text = CONTRACT.read_text().partition("\npaths:\n")
    paths = re.findall(r"^  (/\S*):\n((?:   .*\n|\n)*)", text, re.MULTILINE)
    return sorted(
        (each.upper(), path) for path, body in paths for each in re.findall(r"^    (get|post):", body, re.MULTILINE)
    )


@asynccontextmanager
async def prepared(site, method, path, call):
    """Yield a function that sends a call and checks its status. The site is restored afterwards."""

    async def send():
        query = call.query if method == "GET" else call.query | {"because": "test"}
        key = site.key()
        reply = await site.voter.ask(method, call.path or path, call.body, principal=call.principal, key=key, **query)
        assert reply.status == call.status, (method, path, reply.body)
        return reply

    with undoing_changes(site), patch.dict(TOKENS, {NEWCOMER: NEWCOMER_TOKEN}):
        for earlier_path, body in call.first:
            await site.post(earlier_path, body)
        site.clock.now_ms += call.after_ms
        yield send


def requests(site, size=100):
    """Return the calls of each route, by method and path. The largest changes have `size` items."""
    return {
        **{("GET", path): calls for path, calls in _reads(site).items()},
        **{("POST", path): calls for path, calls in (_changes(site, size) | _recovery(site) | _applies(size)).items()},
    }


def _reads(site):
    failed = run_of(site, "failed")
    # One read of the status describes up to 120 outstanding items, and counts a tenant's runs up to `MAX_COUNTED`.
    # It also adds up the outstanding occurrences, to match those items, at 4 steps for each schedule that has some.
    (counted,) = site.db.execute("SELECT COUNT(*) FROM outstanding_totals").fetchone()
    status_steps = 130_000 + 4 * counted
    tenant_steps = status_steps + 9 * sum(min(MAX_COUNTED, each) for each in queries.counts_by_state(site.db).values())
    names = ",".join(f"demo/{name_of('failed', n)}" for n in range(50))
    return {
        **{path: [get()] for path in ("/healthz", "/readyz", "/v1/owner", "/v1/workers", "/v1/credentials")},
        **{path: [get()] for path in ("/v1/endpoints", "/v1/notify", "/v1/upcoming", "/v1/unknown", "/v1/backup")},
        "/v1/jobs": [get()],
        "/v1/tasks": [get()],
        "/v1/status": [get(OPERATOR, status_steps), get(TENANT, tenant_steps)],
        "/metrics": [get(OPERATOR, status_steps), get(TENANT, tenant_steps)],
        "/v1/schedules": [
            get(recent=10),
            get(TENANT, only="troubled"),
            get(only="troubled", match="nobody"),
            get(only="disabled", limit=11),
            get(match="nobody"),
            get(schedule=f"demo/{name_of('dependant')}"),
        ],
        "/v1/schedules/count": [get(), get(TENANT, match="0")],
        "/v1/schedules/{namespace}/{name}": [Call(path=f"/v1/schedules/demo/{name_of('failed')}")],
        "/v1/definitions": [get(names=names)],
        "/v1/runs": [
            get(),
            get(TENANT, 100_000, state="Failed", limit=300),
            get(outstanding="true", limit=100),
            get(state="Skipped", since="2026-01-01T00:00:00Z"),
            get(worker="nobody"),
            get(task="nobody"),
        ],
        "/v1/runs/{id}": [Call(path=f"/v1/runs/{run_of(site, kind, 1)}") for kind in ("failed", "late")],
        "/v1/runs/{id}/output": [Call(path=f"/v1/runs/{failed}/output")],
        # Each query of the second call passes over the failures of the same millisecond that it has already read.
        "/v1/history": [get(span_s=86_400), get(TENANT, 15 * RUN_LIMITS.total, span_s=86_400, by_failure="true")],
        "/v1/matches": [
            get(OPERATOR, 300_000, action="rerun", outstanding="true"),
            get(action="resolve"),
            get(action="cancel"),
        ],
        "/v1/events": [get(changes="true"), get(TENANT), get(OPERATOR, 150_000, schedule=f"demo/{name_of('failed')}")],
        "/v1/unfinished": [get(OPERATOR, 100_000)],
        "/v1/decisions": [
            get(),
            get(TENANT, brief="true", limit=1_000),
            get(fold="true"),
            get(state="Skipped"),
            get(schedule=f"demo/{name_of('failed')}"),
        ],
        "/v1/job": [get(namespace="demo", id="j")],
        "/v1/next": [get(**named("dependant"))],
        "/v1/why": [get(**named("missed"), **FEBRUARY)],
        "/v1/restored": [get(RECOVERY)],
        "/v1/deliveries": [get(endpoint="demo/bank")],
    }


def _run_ids(site, kind, numbers):
    return [run_of(site, kind, n) for n in numbers if site.row(name_of(kind, n))]


def _changes(site, size):
    failed, late = _run_ids(site, "failed", range(100)), _run_ids(site, "late", range(2, 102))
    job, bank = {"namespace": "demo", "id": "j"}, {"namespace": "demo", "name": "bank"}
    spare = (("/v1/apply", {"endpoints": [BANK | {"name": "spare"}]}),)
    return {
        "/v1/trigger": [Call(named(kind)) for kind in ("failed", "dependant")],
        "/v1/disable": [Call(named("late"))],
        "/v1/enable": [Call(named("paused"))],
        "/v1/delete": [Call(named("healthy"))],
        "/v1/backfill": [Call(named("missed") | FEBRUARY | {"include_skipped": True})],
        "/v1/rerun": [Call({"run_id": failed[0]})],
        "/v1/rerun/batch": [Call({"run_ids": failed})],
        "/v1/cancel": [Call({"run_id": late[0]})],
        "/v1/cancel/batch": [Call({"run_ids": late})],
        "/v1/retry-now": [Call({"run_id": late[0]}, status=409)],
        "/v1/retry-now/batch": [Call({"run_ids": late})],
        "/v1/resolve": [Call({"run_id": failed[0], "outcome": "done"})],
        "/v1/resolve/batch": [Call({"run_ids": failed, "outcome": "done"})],
        "/v1/resolve/period": [Call(named("missed") | {"period": "2026-02", "outcome": "done"}, status=422)],
        "/v1/resolve/range": [Call(named("missed") | FEBRUARY | {"outcome": "done"})],
        "/v1/jobs": [Call(JOB | {"id": "new"})],
        "/v1/jobs/batch": [Call({"jobs": [JOB | {"id": f"new-{n}"} for n in range(size)]})],
        "/v1/jobs/cancel": [Call(job)],
        "/v1/jobs/reschedule": [Call(job | {"delay_ms": 21 * DAY_MS})],
        "/v1/redeliver": [Call({"endpoint": "demo/bank", "since": "2026-01-01T00:00:00Z"}, status=409)],
        "/v1/endpoints/enable": [Call(bank)],
        "/v1/endpoints/delete": [Call(bank | {"name": "spare"}, first=spare)],
        "/v1/freeze": [Call({})],
        "/v1/unfreeze": [Call({}, first=(("/v1/freeze", {}),), after_ms=DAY_MS)],
        "/v1/drain": [Call({"worker": "w1"})],
        "/v1/undrain": [Call({"worker": "w1"})],
        "/v1/credentials/add": [Call({"name": "w8", "role": "worker", "invitation": "2" * 64})],
        "/v1/credentials/rotate": [Call({"name": "w9", "invitation": "2" * 64})],
        "/v1/credentials/revoke": [Call({"name": "w9"})],
        "/v1/credentials/pools": [Call({"name": "w9", "pools": ["default"]})],
        "/v1/join": [Call({"digest": "3" * 64, "host": "host9"}, principal=NEWCOMER)],
        "/v1/backup": [Call({"voter": "node1", "applied_index": 1})],
        "/v1/apply/refusal": [Call({"source": "schedules.toml"})],
        "/v1/voters/replace": [Call({"voter": "node2"})],
        "/v1/clock/accept": [Call({})],
        "/v1/clock/rewind": [Call({}, status=409, after_ms=-3 * DAY_MS)],
    }


def _recovery(site):
    unknown = run_of(site, "late", 1)
    attempt = {"run_id": unknown, "attempt": 1, "row_revision": queries.attempts(site.db, unknown)[0].revision}
    listed = STATEMENT | {"attempts": [attempt]}
    bodies = {
        "/v1/attest": STATEMENT | attempt,
        "/v1/attest/incarnation": listed | {"worker": "w1", "incarnation": "a"},
        "/v1/attest/host": listed | {"host": "host1"},
        "/v1/attest/restored/batch": listed | {"generation": 1},
    }
    return {path: [Call(body, principal=RECOVERY)] for path, body in bodies.items()}


def _applies(size):
    def applying(*schedules, **query):
        return Call({"schedules": schedules}, query)

    pruning = {"source": "file", "set": "shop", "prune": "true"}
    return {
        "/v1/apply": [
            applying(customer("new", 0, cron=None, after=name_of("dependant"))),
            Call({"schedules": [customer("late", 0, cron=None, after=name_of("dependant"))]}, status=422),
            applying(customer("failed", 0), **pruning),
            applying(customer("new", 0)),
            applying(
                *(
                    customer("new", n, cron=None, triggers=[{"cron": f"{n} {day} {day} * *"} for day in range(1, 17)])
                    for n in range(size // 20 or 1)
                )
            ),
            applying(*(customer("failed", n) for n in range(size // 5 or 1))),
            applying(*(customer("late", n, cron="0 0 2 * *") for n in range(size // 5 or 1))),
            applying(customer("failed", 0, cron="0 0 2 * *"), dry_run="true"),
        ]
    }
