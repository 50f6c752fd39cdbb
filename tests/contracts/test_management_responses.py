"""Management responses match `contracts/openapi/management.yaml` for every path, status and field."""

import asyncio
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import msgspec
import pytest

from contracts.generator.management_examples import BODIES, CDN, INVITATION, PING, STATEMENT
from contracts.generator.management_operations import OPERATIONS
from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http import listener as request_parts
from fencepost.cluster.http.listener import Reply, Request
from fencepost.cluster.http.load_limits import Limits
from fencepost.models.common import MAX_BODY_BYTES
from fencepost.models.deliveries import Redelivered
from fencepost.runner.authorization import JOIN, MANAGEMENT
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Operation, Redeliver, RewindClock, SetDrained
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.replies import result_reply
from fencepost.runner.management.api.routes import management_routes
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import CannotTell
from tests.contracts.management_rig import (
    DOCUMENT,
    DriverOwner,
    Rig,
    bearer,
    minted,
    served,
    serving,
)
from tests.support import occurrences
from tests.support.deployments import hourly
from tests.support.incident import NOW_MS, IncidentDriver, build_incident
from tests.support.inserted_rows import insert_run
from tests.support.live_management import change, live_cluster
from tests.support.management import Voter
from tests.support.occurrences import FIXED, HOURLY, ScheduleDriver
from tests.support.raw_http import RawResponse, request_bytes, send_raw
from tests.support.required import JOB, schedule, site_with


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


async def endings(at: Rig, incident: IncidentDriver) -> None:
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


async def batches(at, runs):
    job = {"namespace": "demo", "id": "batched", "call": {"task": "charge"}, "delay_ms": 3_600_000}
    await at.ask(200, "POST /v1/jobs/batch", {"jobs": [job, {"id": ""}]})
    with patch.object(at.voter.owner, "submit", side_effect=NotApplied(NotAppliedReason.STORE_LOW)):
        await at.ask(409, "POST /v1/jobs/batch", {"jobs": [job]})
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


async def oddities(at: Rig, incident: IncidentDriver) -> None:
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


async def refused_alike(at: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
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
            if path != "/v1/voters/replace" and not path.endswith("/batch"):  # these store no result under their key
                await at.ask(422, f"POST {path}?because=checked", BODIES[path], key=used)


async def without_room(voter: Voter) -> set[tuple[str, str, int]]:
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


async def replays(attestation):
    """Attest a run that caused skips and holds up a backfill, change the trigger, backfill and pause; return the rig."""
    site, name = occurrences.ScheduleDriver(), {"namespace": "demo", "name": "tick"}
    await site.apply(occurrences.HOURLY)
    run_id, _ = site.block(5)
    await site.backfill(-3, -3)
    site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    await site.apply(occurrences.HOURLY | {"cron": "30 * * * *"})
    await site.post("apply", {"pools": [{"name": "default", "limit": 1}]})
    row = {"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision}
    statement = dict.fromkeys(("attester", "statement", "evidence"), "checked")
    covered = {
        "attest": row,
        "attest/incarnation": {"worker": "w1", "incarnation": "a", "attempts": [row]},
        "attest/host": {"host": "web-1", "attempts": [row]},
    }
    span = {"from": occurrences.at(-2), "to": occurrences.at(5), "include_skipped": True}
    async with serving(site.owner) as at:
        for path, body in (
            (attestation, statement | covered[attestation]),
            ("backfill", name | span),
            ("backfill", name | span | {"force": True}),
            ("disable", name | {"until": occurrences.at(9), "hold": True}),
        ):
            await at.ask(200, f"POST /v1/{path}", body, key=site.key())
        await at.ask(200, "GET /v1/schedules")
    return at


async def refused_reruns():
    """Attest two runs of a deleted schedule, which cannot be rerun; return the rig."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"overlap": "allow", "max_concurrent": 2})
    rows = []
    for hour in (1, 2):
        site.advance(hour)
        run_id, _ = site.start()
        site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
        rows.append({"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision})
    site.advance(2.5)
    await site.post("delete", {"namespace": "demo", "name": "tick"})
    async with serving(site.owner) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | rows[0], key=site.key())
        await at.ask(200, "POST /v1/attest/host", STATEMENT | {"host": "web-1", "attempts": rows[1:]}, key=site.key())
    return at


async def wait_after_restore():
    """Rerun a restored run while workers may still report; return the rig."""
    site = occurrences.ScheduleDriver()
    await site.apply(occurrences.HOURLY)
    run_id, _ = site.block(1)
    site.restore(2)
    site.owner.management.owner.fleet = lambda _drained=(): Fleet((), complete=False, polls_due_in_s=12.5)
    async with serving(site.owner) as at:
        assert (await at.ask(409, "POST /v1/rerun", {"run_id": run_id}, key=site.key()))["retry_after_s"] == 13
    return at


async def cautions():
    """Apply definitions that provoke every field of a caution; return the rig."""
    site = occurrences.ScheduleDriver()
    before = [hourly("later"), hourly("earlier", cron="59 * * * *"), hourly("old", "pay")]
    after = [hourly("later", cron="45 * * * *", idempotent=False), hourly("earlier"), hourly("new", "pay")]
    await site.apply(*before, source="file")
    await site.apply(hourly("theirs"), source="file", set="other")
    site.advance(1.5)
    deploy = "POST /v1/apply?source=file&prune=true"
    async with serving(site.owner) as at:
        for status, query in ((409, "&strict=true"), (200, "&dry_run=true"), (200, "")):
            await at.ask(status, deploy + query, {"schedules": after}, key=site.key())
        for query in ("&dry_run=true", ""):
            edit = {"schedules": [hourly("theirs", "ours")]}
            await at.ask(200, f"POST /v1/apply?source=client{query}", edit, key=site.key())
    return at


async def outdated_rerun() -> Rig:
    """Rerun runs whose schedule has since been edited and has a dependant, and end a pause of that dependant."""
    site, report = ScheduleDriver(), {"namespace": "demo", "name": "report"}
    await site.apply(HOURLY)
    run_ids = []
    for hour in (1, 2):
        site.advance(hour)
        attempt = site.start()
        site.finish(attempt, succeeded=False)
        run_ids.append(attempt[0])
    await site.apply(HOURLY | FIXED, occurrences.REPORT)
    await site.post("disable", report)
    site.advance(3, work=True)
    async with serving(site.owner) as at:
        await at.ask(200, "POST /v1/enable", report, key=site.key())
        await at.ask(200, "POST /v1/rerun/batch", {"run_ids": run_ids[:1]}, key=site.key())
        await at.ask(200, "POST /v1/rerun", {"run_id": run_ids[1]}, key=site.key())
    return at


async def waiting_retry() -> Rig:
    """Fail a run that has attempts left, and end its wait."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"retry": {"attempts": 2, "backoff": "1m"}})
    site.advance(1)
    attempt = site.start()
    site.finish(attempt, succeeded=False)
    run, runs = {"run_id": attempt[0]}, {"run_ids": [attempt[0]]}
    async with serving(site.owner) as at:
        with patch.object(at.voter.owner, "submit", side_effect=NotApplied(NotAppliedReason.STORE_LOW)):
            await at.ask(409, "POST /v1/retry-now/batch", runs, key=site.key())
        for status, path, body in (
            (409, "rerun", run),
            (200, "retry-now", run),
            (409, "retry-now", run),
            (404, "retry-now", {"run_id": "none"}),
            (200, "retry-now/batch", runs),
            (404, "retry-now/batch", {"run_ids": [], "schedule": "no/such"}),
        ):
            await at.ask(status, f"POST /v1/{path}", body, key=site.key())
    return at


async def required_work() -> Rig:
    """Fail a required run, list it, and ask to make an existing job required."""
    site = ScheduleDriver()
    await site.apply(HOURLY | {"required": True, "required_within_s": 600, "idempotent": False})
    interval = {"every_s": 3_600, "origin": "2047-01-01T00:00:00Z"}
    await site.apply(
        hourly("one", cron=None, **interval), hourly("two", cron=None, triggers=[interval, {"cron": "@daily"}])
    )
    site.finish(site.block(2), succeeded=False)
    job = {"namespace": "demo", "id": "j", "call": {"task": "pay"}}
    async with serving(site.owner) as at:
        for path in ("schedules", "status", "runs?outstanding=true"):
            await at.ask(200, f"GET /v1/{path}")
        for body in (job, job | {"required": True, "idempotent": False}):
            await at.ask(200, "POST /v1/jobs", body, key=site.key())
        await at.ask(200, "POST /v1/trigger", {name: HOURLY[name] for name in ("namespace", "name")}, key=site.key())
    return at


async def stopped_payouts() -> Rig:
    """Stop required work by a pause, a deletion, a prune and a rewind."""
    site = await site_with(schedule(), schedule("fees"))
    true_ms, fees = site.clock.now_ms, {"namespace": "demo", "name": "fees"}
    site.due(30)
    site.work()
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/disable", fees, key=site.key())
        await at.ask(200, "POST /v1/delete", fees, key=site.key())
        for names in (("rent", "tax"), ("rent",)):
            body = {"schedules": [schedule(each) for each in names]}
            await at.ask(200, "POST /v1/apply?source=file&set=rent&prune=true", body, key=site.key())

        async def rewind(op):
            return site.live.commit(msgspec.structs.replace(op, to_ms=true_ms))

        with patch.object(site.live, "submit", rewind):
            await at.ask(200, "POST /v1/clock/rewind", {}, key=site.key())
    return at


async def reasons_for_caution() -> Rig:
    """Fail a payout, and then give it and its dependant reasons with every kind of fact."""
    site = await site_with(schedule(idempotent=False), schedule("mail", after="payout"))
    failed = site.launch(site.due(1))
    async with serving(site.voter) as at:
        await at.ask(200, "GET /v1/schedules?schedule=demo/mail")
        site.finish(failed, succeeded=False)
        for _ in range(6):
            manual = site.fail((await site.named("/v1/trigger", "mail"))["run_id"])
            await site.post("/v1/resolve", {"run_id": manual, "outcome": "done"})
        site.clock.now_ms = site.at_ms(60)
        await site.apply(schedule(idempotent=False, cron="0 9 * * *", command={"argv": ["payout", "2"]}))
        site.clock.now_ms = site.at_ms(2)
        site.live.commit(RewindClock(Operation("rita", site.key(), "d"), site.clock.now_ms))
        await at.ask(200, "GET /v1/runs?outstanding=true")
        await at.ask(200, "GET /v1/matches?action=rerun&schedule=demo/payout")
    return at


async def attested_charges() -> Rig:
    """Attest two jobs that are not idempotent, which a bulk rerun would pass over."""
    site, rows = await site_with(), []
    for job_id in ("a", "b"):
        run_id = (await site.post("/v1/jobs", JOB | {"id": job_id, "idempotent": False}))["run_id"]
        site.live.commit(LoseOp(site.launch(run_id, host="web-1"), 1, "worker_out_of_contact"))
        rows.append({"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision})
    site.clock.now_ms += 120_000
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | rows[0], key=site.key())
        await at.ask(200, "POST /v1/attest/host", STATEMENT | {"host": "web-1", "attempts": rows[1:]}, key=site.key())
    return at


async def recovering_schedule() -> Rig:
    """List a schedule whose lost run awaits its retry."""
    site = await site_with(schedule(idempotent=True, retry={"attempts": 2}))
    run_id = site.launch(site.due(1))
    site.live.commit(LoseOp(run_id, 1, "worker_out_of_contact"))
    site.clock.now_ms += 120_000
    row = {"run_id": run_id, "attempt": 1, "row_revision": queries.attempts(site.db, run_id)[0].revision}
    async with serving(site.voter) as at:
        await at.ask(200, "POST /v1/attest", STATEMENT | row, key=site.key())
        await at.ask(200, "GET /v1/schedules")
    return at


async def resolved_instalment() -> Rig:
    """Resolve a skip that `max_runs` does not count, which outdates the backfill that was offered for it."""
    site = await site_with(schedule(max_runs=3))
    site.skip(1, 1)
    span = {"namespace": "demo", "name": schedule()["name"], "from": site.at(1), "to": site.at(1)}
    backfill = span | {"include_skipped": True}
    async with serving(site.voter) as at:
        offer = await at.ask(200, "POST /v1/backfill", backfill | {"dry_run": True}, key=site.key())
        await at.ask(200, "POST /v1/resolve/range?because=paid", span | {"outcome": "done"}, key=site.key())
        await at.ask(409, "POST /v1/backfill", backfill | {"mark": offer["mark"]}, key=site.key())
    return at


async def resolved_webhooks(site: ScheduleDriver) -> None:
    """Miss the webhooks of hours 4 and 5, and resolve the first."""
    name = {"namespace": "demo", "name": "hook"}
    hook = name | {"cron": "0 * * * *", "webhook": {"endpoint": "hook"}, "deadline_s": 60}
    endpoint = name | {"url": "https://example.org/hook", "sign_with": []}
    await site.post("apply", {"endpoints": [endpoint], "schedules": [hook]})
    site.advance(5.5)
    first = {"from": occurrences.at(4), "to": occurrences.at(4), "outcome": "done"}
    await site.post("resolve/range", name | first, because="checked")


async def resolutions() -> Rig:
    """Resolve a failed run that has a dependant, and a range of skipped occurrences."""
    site = ScheduleDriver()
    await site.apply(HOURLY, occurrences.REPORT)
    attempt = site.block(3)
    site.finish(attempt, succeeded=False)
    run, runs = {"run_id": attempt[0], "outcome": "done"}, {"run_ids": [attempt[0]], "outcome": "done"}
    span = {"namespace": "demo", "name": "tick", "from": occurrences.at(1), "to": occurrences.at(3), "outcome": "done"}
    async with serving(site.owner) as at:
        for status, path, body in (
            (409, "resolve", run | {"outcome": "undo"}),
            (404, "resolve", run | {"run_id": "none"}),
            (200, "resolve/range", span | {"dry_run": True}),
            (200, "resolve/range", span),
            (404, "resolve/range", span | {"name": "none"}),
            (422, "resolve/range", span | {"to": occurrences.at(9)}),
            (200, "resolve/batch", runs),
            (200, "resolve", run),
        ):
            await at.ask(status, f"POST /v1/{path}?because=checked", body, key=site.key())
        await resolved_webhooks(site)
        for dry_run in (True, False):
            since = {"endpoint": "demo/hook", "since": occurrences.at(3), "dry_run": dry_run}
            await at.ask(200, "POST /v1/redeliver", since, key=site.key())
        site.live.version = 6
        for path, body in (("batch", runs | {"outcome": "undo"}), ("range", span)):
            await at.ask(409, f"POST /v1/resolve/{path}?because=checked", body, key=site.key())
    return at


async def test_every_status_of_every_path_matches_the_document(monkeypatch: pytest.MonkeyPatch) -> None:
    incident = build_incident()
    owner, _ = served(incident)
    async with serving(owner) as at:
        await reads(at, incident)
        await changes(at, incident)
        await endings(at, incident)
        await attestations(at, incident)
        await invitations(at)
        await oddities(at, incident)
        await refused_alike(at, monkeypatch)
    seen = at.seen | await without_room(owner)
    at.members |= (await cautions()).members | (await outdated_rerun()).members
    at.members |= (await wait_after_restore()).members | (await attested_charges()).members
    at.members |= (await stopped_payouts()).members | (await reasons_for_caution()).members
    at.members |= (await recovering_schedule()).members | (await resolved_instalment()).members
    at.members |= (await required_work()).members | (await refused_reruns()).members
    for rig in (await resolutions(), await waiting_retry()):
        at.members, seen = at.members | rig.members, seen | rig.seen
    for attestation in ("attest", "attest/incarnation", "attest/host"):
        replayed = await replays(attestation)
        at.members, seen = at.members | replayed.members, seen | replayed.seen
    stated = {
        (method.upper(), path, int(status))
        for path, methods in DOCUMENT["paths"].items()
        for method, operation in methods.items()
        for status in operation["responses"]
    }
    assert (sorted(stated - seen), sorted(seen - stated)) == ([], [])
    _, forms = msgspec.json.schema_components([each.answer[0] for each in OPERATIONS.values() if each.body])
    documented_fields = {
        f"{name}.{member}"
        for name, form in DOCUMENT["components"]["schemas"].items()
        if name in forms or name in {"Problem", "ScheduleForm", "BlockedForm", "Healthy", "Ready", "NotReady"}
        for member in form.get("properties", ())
    }
    documented_fields -= {
        "Problem.holds",
        "Problem.quota",
        "Redelivered.more_from",
        "Redelivered.cursor",
    }  # they take thousands of rows
    assert not (missing := sorted(documented_fields - at.members)), " ".join(missing)


async def test_headers_of_relayed_responses_are_documented() -> None:
    _, follower, _ = live_cluster()
    for method, path, reply in (
        ("POST", "/v1/freeze", await change(follower, "/v1/freeze", {}, 1)),
        ("POST", "/v1/cancel", await change(follower, "/v1/cancel", {"run_id": "none"}, 2)),
        ("GET", "/v1/workers", await follower.ask("GET", "/v1/workers")),
    ):
        headers = {"content-type": reply.content_type, "fencepost-relayed": reply.headers["Fencepost-Relayed"]}
        Rig(follower, 0).hold(method, path, RawResponse(reply.status, headers, reply.body))
