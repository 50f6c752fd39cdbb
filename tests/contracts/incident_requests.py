"""Requests to a voter that serves the shared incident. `Rig.ask` checks each response against the contract.

The steps change the incident's state, so their order matters.
"""

import asyncio
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from contracts.generator.management_examples import BODIES, CDN, INVITATION, PING, STATEMENT
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http import listener as request_parts
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.load_limits import Limits
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.deliveries import Redelivered
from fencepost.runner.authorization import JOIN, MANAGEMENT
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver, RewindClock, SetDrained
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.replies import result_reply
from fencepost.runner.management.api.routes import management_routes
from fencepost.worker.protocol import CannotTell
from tests.contracts.management_rig import (
    DriverOwner,
    Rig,
    bearer,
    minted,
    serving,
)
from tests.support.incident import NOW_MS, IncidentDriver
from tests.support.inserted_rows import insert_run
from tests.support.management import Voter
from tests.support.raw_http import RawResponse, request_bytes, send_raw


async def reads(at: Rig, incident: IncidentDriver) -> None:
    for path in (
        "/healthz",
        "/readyz",
        "/metrics",
        "/metrics?schedules=0",
        "/v1/owner",
        "/v1/status",
        "/v1/workers",
        "/v1/backup",
    ):
        await at.ask(200, f"GET {path}")
    for path in ("schedules", "endpoints", "notify", "runs", "deliveries", "events", "unknown"):
        for limit in ("", "?limit=1"):
            await at.ask(200, f"GET /v1/{path}{limit}")
    for name in ("ops/ping", "ops/on-call", "media/cdn", "media/thumbnails"):
        await at.ask(200, f"GET /v1/schedules/{name}")
    for run in (*incident.runs.values(), "ops%2Fping"):
        await at.ask(200, f"GET /v1/runs/{run}")
    failed, waiting = incident.runs["failed"], incident.runs["waiting"]
    await at.ask(200, f"GET /v1/runs/{failed}/output")
    await at.ask(409, f"GET /v1/runs/{waiting}/output")
    of_ping = "namespace=ops&name=ping"
    await at.ask(200, f"GET /v1/next?{of_ping}")
    await at.ask(200, f"GET /v1/next?{of_ping}&explain=true")
    await at.ask(200, "GET /v1/upcoming?until=2026-12-17T04:00:00Z")
    assert any(span["states"].get("Unknown") for span in await at.ask(200, "GET /v1/history"))
    await at.ask(200, f"GET /v1/why?{of_ping}&to=2026-12-17T03:00:00Z")
    await at.ask(422, f"GET /v1/why?{of_ping}&from=2026-12-15T00:00:00Z&to=2026-12-17T03:00:00Z")
    for path in (
        *(
            "schedules/no/such",
            "schedules?schedule=no/such",
            "runs?schedule=no/such",
            "runs/nobody",
            "runs/nobody/output",
            "events?run_id=nobody",
        ),
        *(
            "deliveries?endpoint=no/such",
            "next?namespace=no&name=such",
            "why?namespace=no&name=such&to=2026-12-17T03:00:00Z",
        ),
    ):
        await at.ask(404, f"GET /v1/{path}")


async def changes(at: Rig, incident: IncidentDriver) -> None:
    runs = incident.runs
    await at.ask(200, "POST /v1/apply?dry_run=true", BODIES["/v1/apply"])
    await at.ask(200, "POST /v1/apply", BODIES["/v1/apply"])
    manual = {"name": "export", "manual": True, "params": {"days": {"default": 7}}, "command": {"argv": ["true"]}}
    await at.ask(200, "POST /v1/apply", {"schedules": [PING | manual]})
    deploy, kept = (
        "POST /v1/apply?source=code&set=ops&prune=true",
        PING | manual | {"namespace": "app", "name": "deployed"},
    )
    await at.ask(200, deploy, {"schedules": [kept, kept | {"name": "dropped"}]})
    for query in ("&dry_run=true", ""):
        await at.ask(200, deploy + query, {"schedules": [kept | {"name": "renamed", "renamed_from": "deployed"}]})
    await at.ask(200, "GET /v1/schedules?recent=5")
    await at.ask(200, "GET /v1/schedules/count")
    await at.ask(200, "GET /v1/definitions?names=ops/ping,ops/newest&limit=1")
    await at.ask(422, "POST /v1/apply", {"schedules": [BODIES["/v1/apply"]["schedules"][0] | {"pool": "none"}]})
    for _ in range(3):  # the first one is stopped for the second, which makes way for the third
        run_id = (await at.ask(200, "POST /v1/trigger", PING | {"name": "newest"}))["run_id"]
        if incident.run(run_id).holds_slot:
            incident.launch(run_id)
    rule = {"namespace": "ops", "name": "ping", "on": ["failed"], "endpoint": "pager"}
    await at.ask(409, "POST /v1/apply", {"notify": [rule]})
    await at.ask(404, "POST /v1/trigger", PING | {"name": "none"})
    await at.ask(200, "POST /v1/trigger", PING)
    await at.ask(200, "POST /v1/trigger", {"namespace": "ops", "name": "on-call"})
    for path in ("enable", "disable", "enable"):
        await at.ask(200, f"POST /v1/{path}", PING)
    span = {"from": "2026-12-16T10:00:00Z", "to": "2026-12-16T10:01:00Z"}
    for dry_run in (True, False, False):
        await at.ask(200, "POST /v1/backfill", {**PING, **span, "dry_run": dry_run})
    await at.ask(200, "POST /v1/endpoints/enable", CDN)
    await at.ask(409, "POST /v1/endpoints/delete", CDN)
    await at.ask(200, "POST /v1/cancel", {"run_id": runs["waiting"]})
    await at.ask(409, "POST /v1/cancel", {"run_id": runs["failed"]})
    await at.ask(200, "POST /v1/rerun", {"run_id": runs["failed"]})
    await at.ask(409, "POST /v1/rerun", {"run_id": runs["unknown"]})
    await batches(at, runs)
    await enabled_copy(at)
    for path in ("freeze", "unfreeze", "clock/accept"):
        await at.ask(200, f"POST /v1/{path}", {})
    await at.ask(409, "POST /v1/clock/rewind", {})
    submit = at.voter.owner.submit
    with patch.object(at.voter.owner, "submit", lambda op: submit(RewindClock(op.operation, NOW_MS - 1))):
        await at.ask(200, "POST /v1/clock/rewind", {})
    await at.ask(200, "POST /v1/backup", BODIES["/v1/backup"])
    await at.ask(200, "GET /v1/status")
    for path in ("drain", "undrain"):
        await at.ask(200, f"POST /v1/{path}", {"worker": "worker1"})
        await at.ask(404, f"POST /v1/{path}", {"worker": "worker9"})


async def deletions(at: Rig, incident: IncidentDriver) -> None:
    runs, reindex, thumbnails = (
        incident.runs,
        {"namespace": "media", "name": "reindex"},
        {"namespace": "media", "name": "thumbnails"},
    )
    follows = reindex | {"name": "after", "after": "reindex", "command": {"argv": ["true"]}}
    await at.ask(200, "POST /v1/apply", {"schedules": [follows]})
    await at.ask(409, "POST /v1/delete", reindex)
    for name in ("after", "reindex"):
        await at.ask(200, "POST /v1/delete", reindex | {"name": name})
    span = {"from": "2026-12-16T10:00:00Z", "to": "2026-12-16T10:01:00Z"}
    for path, more in (("delete", {}), ("enable", {}), ("disable", {}), ("trigger", {}), ("backfill", span)):
        await at.ask(404, f"POST /v1/{path}", PING | {"name": "none"} | more)
        if path != "delete":
            await at.ask(409, f"POST /v1/{path}", reindex | more)
    await at.ask(409, "GET /v1/schedules/media/reindex")
    await at.ask(409, "GET /v1/schedules?schedule=media/reindex")
    await at.ask(409, "GET /v1/next?namespace=media&name=reindex")
    for dry_run in (True, False):
        of_cdn = {"endpoint": "media/cdn", "since": "2026-12-15T00:00:00Z", "dry_run": dry_run}
        await at.ask(200 if dry_run else 409, "POST /v1/redeliver", of_cdn)
    await at.ask(200, "POST /v1/cancel", {"run_id": runs["sent"]})
    changed_meanwhile = MissedInstants(incident.ids["media/thumbnails"], 0, 0, (1,), ())
    for run_ids in ((runs["sent"], runs["failed"]), ()):
        result = incident.do(Redeliver(incident.operation(), run_ids, (changed_meanwhile,)))
        reply = result_reply(result, Redelivered)
        at.hold("POST", "/v1/redeliver", RawResponse(reply.status, {"content-type": reply.content_type}, reply.body))
    await at.ask(200, "POST /v1/cancel", {"run_id": runs["sent"]})
    await at.ask(200, "POST /v1/redeliver", {"run_id": runs["sent"]})
    await at.ask(200, "POST /v1/cancel", {"run_id": runs["sent"]})
    await at.ask(200, "POST /v1/delete", thumbnails)
    await at.ask(200, "POST /v1/endpoints/delete", CDN)
    for path in ("delete", "enable"):
        await at.ask(404, f"POST /v1/endpoints/{path}", CDN)
    for path in ("cancel", "rerun", "redeliver"):
        await at.ask(404, f"POST /v1/{path}", {"run_id": "nobody"})
    await at.ask(200, "POST /v1/apply/refusal", {"source": "schedules.toml"})
    await at.ask(200, "POST /v1/drain", {"worker": "worker1"})
    incident.do(SetDrained(incident.operation(), "worker1/0123abcd", drained=True))
    await at.ask(409, "POST /v1/undrain", {"worker": "worker1/0123abcd"})
    await one_off_jobs(at, incident)


async def one_off_jobs(at: Rig, incident: IncidentDriver) -> None:
    name = {"namespace": "ops", "id": "Order-43"}
    await at.ask(404, "GET /v1/job?namespace=ops&id=Order-43")
    await at.ask(404, "POST /v1/jobs/cancel", name)
    await at.ask(422, "POST /v1/jobs", name)
    run_id = (await at.ask(200, "POST /v1/jobs", name | {"call": {"task": "charge"}}))["run_id"]
    await at.ask(409, "POST /v1/jobs", name | {"call": {"task": "refund"}})
    await at.ask(200, "GET /v1/tasks")
    await at.ask(200, "GET /v1/unfinished")
    await at.ask(404, "GET /v1/unfinished?schedule=ops/none")
    await at.ask(200, "GET /v1/decisions")
    await at.ask(404, "GET /v1/decisions?schedule=ops/none")
    await at.ask(200, "POST /v1/jobs/cancel", name)
    for path, body in (("rerun", {"run_id": run_id}), ("rerun/batch", {"run_ids": [run_id]})):
        await at.ask(200, f"POST /v1/{path}", body)  # it warns that no worker has the task
        await at.ask(200, "POST /v1/jobs/cancel", name)
    await at.ask(200, "GET /v1/job?namespace=ops&id=Order-43")
    await at.ask(200, "GET /v1/jobs?limit=1")
    name["id"] = "Order-45"
    await at.ask(404, "POST /v1/jobs/reschedule", name | {"delay_ms": 120_000})
    await at.ask(200, "POST /v1/jobs", name | {"call": {"task": "charge"}, "delay_ms": 60_000})
    await at.ask(200, "POST /v1/jobs/reschedule", name | {"delay_ms": 120_000})
    await at.ask(409, "POST /v1/jobs/reschedule", name | {"delay_ms": 1})
    for times in ({}, {"at": "2030-01-01T00:00:00Z", "delay_ms": 1}, {"delay_ms": 10**18}):
        await at.ask(422, "POST /v1/jobs/reschedule", name | times)
    await at.ask(400, "POST /v1/jobs/reschedule", name | {"at": "soon"})
    name["id"] = "Order-44"
    run_id = (await at.ask(200, "POST /v1/jobs", name | {"call": {"task": "charge"}}))["run_id"]
    incident.claim(run_id)
    incident.admit(run_id)
    incident.finish(run_id)
    await at.ask(409, "POST /v1/jobs/cancel", name)


async def attestations(at: Rig, incident: IncidentDriver) -> None:
    """Attest what the night left open, once what was listed is read."""
    run_id, stuck = incident.runs["unknown"], incident.runs["stuck"]
    incident.report(CannotTell, run_id, alive=True)
    revision = incident.attempt(run_id).revision
    statement = {"run_id": run_id, "attempt": 1, "row_revision": revision, **STATEMENT}
    await at.ask(404, "POST /v1/attest", statement | {"attempt": 7})
    await at.ask(409, "POST /v1/attest", statement | {"row_revision": 1})
    await at.ask(409, "POST /v1/attest", statement)
    await at.ask(200, "POST /v1/attest", statement | {"despite_evidence": "it was a pid of another boot"})
    fresh = incident.runs["failed"]
    n = len(queries.attempts(incident.db, fresh)) + 1
    incident.claim(fresh, n, "worker1/a4c1e7")
    incident.admit(fresh, n, worker="worker1")
    incident.lose(fresh, n)
    of_fresh = {"run_id": fresh, "attempt": n, "row_revision": incident.attempt(fresh, n).revision}
    await at.ask(409, "POST /v1/attest", statement | of_fresh)
    incident.finish(fresh, n)
    (left,) = await at.ask(200, "GET /v1/unknown")
    rows = [{"run_id": stuck, "attempt": 1, "row_revision": left["row_revision"]}]
    life = {"worker": left["worker"], "incarnation": left["incarnation"], "attempts": rows, **STATEMENT}
    await at.ask(409, "POST /v1/attest/incarnation", life | {"attempts": []})
    for state in ("Active", "Cancelling"):
        for run in await at.ask(200, f"GET /v1/runs?state={state}"):
            if run["run_id"] != stuck:
                incident.finish(run["run_id"])
    await at.ask(409, "POST /v1/attest/incarnation", life | {"attempts": []})
    await at.ask(200, "GET /v1/restored")
    for status, generation in ((200, 1), (409, 2)):
        await at.ask(
            status, "POST /v1/attest/restored/batch", {"generation": generation, "attempts": rows, **STATEMENT}
        )
    await at.ask(409, "POST /v1/attest/host", {"host": "web-9", "attempts": rows, **STATEMENT})
    await at.ask(404, "POST /v1/attest/incarnation", life, role="restricted recovery")
    await at.ask(
        404, "POST /v1/attest/host", {"host": "web-9", "attempts": rows, **STATEMENT}, role="restricted recovery"
    )
    await at.ask(200, "POST /v1/attest/incarnation", life)


async def enabled_copy(at):
    payment = {"namespace": "copies", "cron": "0 0 29 2 *", "idempotent": False, "command": {"argv": ["pay"]}}
    blue = {"namespace": "copies", "name": "blue"}
    await at.ask(200, "POST /v1/apply", {"schedules": [payment | blue]})
    await at.ask(200, "POST /v1/disable", blue)
    await at.ask(200, "POST /v1/apply?force=true", {"schedules": [payment | {"name": "green"}]})
    assert (await at.ask(200, "POST /v1/enable", blue))["warnings"]


async def batches(at, runs):
    job = {"namespace": "demo", "id": "batched", "call": {"task": "charge"}, "delay_ms": 3_600_000}
    await at.ask(200, "POST /v1/jobs/batch", {"jobs": [job, {"id": ""}]})
    with patch.object(at.voter.owner, "submit", side_effect=NotApplied(NotAppliedReason.STORE_LOW)):
        await at.ask(409, "POST /v1/jobs/batch", {"jobs": [{**job, "id": "new"}]})
    await at.ask(200, "GET /v1/matches?action=rerun&state=Cancelled,Succeeded")
    await at.ask(404, "GET /v1/matches?action=cancel&schedule=no/such")
    missing = {"run_ids": [], "schedule": "no/such"}
    await at.ask(404, "POST /v1/rerun/batch", missing)
    await at.ask(404, "POST /v1/cancel/batch", missing)
    await at.ask(404, "POST /v1/resolve/batch?because=paid", missing | {"outcome": "done"})
    for action, run_id in (("rerun", runs["waiting"]), ("cancel", runs["failed"])):
        await at.ask(200, f"POST /v1/{action}/batch", {"run_ids": ["none"]})
        with patch.object(at.voter.owner, "submit", side_effect=NotApplied(NotAppliedReason.STORE_LOW)):
            await at.ask(409, f"POST /v1/{action}/batch", {"run_ids": [run_id]})


async def invitations(at: Rig) -> None:
    name = {"name": "worker7"}
    add, join = BODIES["/v1/credentials/add"], BODIES["/v1/join"]
    await at.ask(404, f"POST {JOIN}", join)
    await at.ask(200, "POST /v1/credentials/add", add)
    await at.ask(409, "POST /v1/credentials/add", add)
    for _ in range(2):
        await at.ask(200, f"POST {JOIN}", join)
        await at.ask(200, "GET /v1/credentials")
    await at.ask(409, f"POST {JOIN}", join | {"digest": "b" * 64})
    await at.ask(200, "POST /v1/credentials/rotate", name | {"invitation": INVITATION})
    await at.ask(200, "POST /v1/credentials/pools", name | {"pools": ["gpu"]})
    await at.ask(422, "POST /v1/credentials/pools", name | {"pools": ["not a name"]})
    for older in (True, False):
        await at.ask(200, "POST /v1/credentials/revoke", name | {"older": older})
    for path, more in (("rotate", {"invitation": INVITATION}), ("revoke", {}), ("pools", {"pools": ["gpu"]})):
        await at.ask(404, f"POST /v1/credentials/{path}", name | more)
    await at.ask(200, "POST /v1/credentials/add", add | {"role": "recovery", "pools": None}, role="recovery")
    for path, more in (("rotate", {"invitation": INVITATION}), ("revoke", {}), ("pools", {"pools": ["gpu"]})):
        await at.ask(409, f"POST /v1/credentials/{path}", name | more)


async def rare_states(at: Rig, incident: IncidentDriver) -> None:
    voter = at.voter
    row = queries.schedule_named(incident.db, "ops", "ping")
    assert row is not None
    for n in (1, 2):
        insert_run(incident.db, f"019b000{n}-0000-8000-8000-0123456789ab", row.spec, NOW_MS + n, "Failed")
    await at.ask(409, "GET /v1/runs/0123456789ab")
    owner = voter.owner
    assert isinstance(owner, DriverOwner)
    owner.piece = msgspec.structs.replace(owner.piece, is_known=False)
    await at.ask(410, f"GET /v1/runs/{incident.runs['failed']}/output")
    voter.node.replace_result = NotApplied(NotAppliedReason.NO_REPLACEMENT, "node2 is well")
    await at.ask(409, "POST /v1/voters/replace", {"voter": "node2"})
    voter.node.replace_result = 17
    await at.ask(200, "POST /v1/voters/replace", {"voter": "node2"})
    read = voter.node.read

    async def edited_meanwhile(query: Any) -> Any:
        answer = await read(query)
        incident.execute_sql("UPDATE schedules SET definition_revision = definition_revision + 1")
        return answer

    voter.node.read = edited_meanwhile
    await at.ask(409, "GET /v1/why?namespace=ops&name=ping&to=2026-12-17T03:00:00Z")
    voter.node.read = read
    voter.node.barrier_raises = NotApplied(NotAppliedReason.NOT_LEADER)
    for path in ("schedules/ops/ping", "schedules/no/such", "runs", "next?namespace=ops&name=ping"):
        await at.ask(404 if "such" in path else 200, f"GET /v1/{path}")
    voter.node.barrier_raises, voter.node.trouble = None, "its disk is full"
    assert (await at.ask(503, "GET /readyz"))["why"] == "its disk is full"
    voter.node.trouble = None


async def common_refusals(at: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    used = minted(10**6)
    await at.ask(200, "POST /v1/trigger", PING, key=used)
    for method, path in MANAGEMENT:
        right = bearer(method, path)
        wrong: dict[int, tuple[bytes, ...]] = {
            401: (),
            403: (b"Authorization: Bearer worker-token-000004",),
            413: (right, b"Content-Length: %d" % (MAX_BODY_BYTES + 1)),
            431: (right, b"X: " + b"x" * 9_000),
        }
        for status, headers in wrong.items():
            assert (await at.raw(method, path, request_bytes(method, path, *headers))).status == status
        assert (await at.raw(method, path, request_bytes(method, f"{path}?a=1&a=2", right))).status == 400
        foreign = request_bytes(method, path, right).replace(b"fencepost", b"evil.example", 1)
        assert (await at.raw(method, path, foreign)).status == 421
        with monkeypatch.context() as patch:
            patch.setattr(request_parts, "BODY_TIMEOUT_S", 0.01)
            assert (await at.raw(method, path, request_bytes(method, path, right, b"Content-Length: 9"))).status == 408
        if method == "POST":
            text = request_bytes(method, path, right, b"Content-Type: text/plain", body=b"{}")
            assert (await at.raw(method, path, text)).status == 415
            if not path.endswith(("/voters/replace", "/refusal", "/batch")):  # these store no result under their key
                await at.ask(422, f"POST {path}?because=checked", BODIES[path], key=used)


async def errors_and_load_limits(voter: Voter) -> set[tuple[str, str, int]]:
    seen = set()

    async def fails(_: Request) -> Reply:
        raise KeyError("a fault of ours")

    async def hangs(_: Request) -> Reply:
        begun.release()
        return await asyncio.Future[Reply]()

    routes = management_routes(voter.management)
    async with serving(voter, [replace(each, handler=fails) for each in routes]) as at:
        for method, path in MANAGEMENT:
            assert (await at.ask(500, f"{method} {path}"))["certainty"] == "unknown"
        seen |= at.seen
    for status, limits in ((429, Limits(requests_per_caller=1)), (503, Limits(requests=3))):
        async with serving(voter, [replace(each, handler=hangs) for each in routes], limits) as at:
            begun = asyncio.Semaphore(0)
            of_each_role = (("GET", "/healthz"), ("POST", "/v1/attest"), ("POST", JOIN))
            busy = [
                asyncio.ensure_future(send_raw(at.port, request_bytes(*each, bearer(*each)))) for each in of_each_role
            ]
            for _ in busy:
                await begun.acquire()
            for method, path in MANAGEMENT:
                assert (await at.ask(status, f"{method} {path}"))["certainty"] == "not_done"
            for each in busy:
                each.cancel()
            seen |= at.seen
    return seen
