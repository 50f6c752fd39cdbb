"""GET /v1/backup returns the tables of the voter that is asked, whether or not it is the owner."""

import asyncio
import hashlib
import io
import sqlite3
from base64 import b64encode
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

import aiohttp
import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.cluster.http.listener import Listener, Request, bind_socket
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.management.api.recovery import backup
from fencepost.runner.management.api.routes import management_routes
from tests.support.inserted_rows import insert_schedule, spec
from tests.support.management import BEARERS, OPERATOR, RECOVERY, TENANT, VIEWER, cluster, decoded


async def test_a_follower_serves_its_own_tables_after_a_barrier_of_the_owner() -> None:
    owner, follower = cluster()
    insert_schedule(follower.db, spec())
    follower.node.barrier_raises = NotApplied(NotAppliedReason.NOT_LEADER)
    reply = await follower.ask("GET", "/v1/backup")
    assert reply.status == 200
    assert reply.file is not None
    db, content = sqlite3.connect(":memory:"), reply.file.read()
    db.deserialize(content)
    assert db.execute("SELECT name FROM schedules").fetchall() == [("tick",)]
    db.close()
    assert reply.headers == {
        "Fencepost-Voter": "node2",
        "Repr-Digest": f"sha-256=:{b64encode(hashlib.sha256(content).digest()).decode()}:",
    }
    assert owner.node.barriers == 1
    follower.node.leader = None
    assert (await follower.ask("GET", "/v1/backup")).headers["Fencepost-Stale"] == "40"


async def test_only_an_unscoped_operator_gets_a_backup() -> None:
    owner, _ = cluster()
    for who in (TENANT, VIEWER, RECOVERY):
        assert (await owner.ask("GET", "/v1/backup", principal=who)).status == 403


async def test_a_voter_that_cannot_make_a_backup_reports_why() -> None:
    owner, _ = cluster()
    owner.node.copy_raises = NotApplied(
        NotAppliedReason.NO_COPY, "the disk of its data folder has no room for a copy of 9 MiB"
    )
    reply = await owner.ask("GET", "/v1/backup")
    assert (reply.status, "node1 cannot provide a backup: the disk" in decoded(reply)["detail"]) == (503, True)


@pytest.mark.parametrize("asked", [0, 1])
async def test_a_backup_is_stale_if_the_leader_cannot_confirm_that_it_leads(asked):
    voters = cluster()
    voters[0].node.barrier_raises = OutcomeUnknown()
    assert (await voters[asked].ask("GET", "/v1/backup")).headers["Fencepost-Stale"] == "40"


@pytest.mark.parametrize("change", [{"term": 5}, {"role": "follower"}])
async def test_a_backup_is_stale_if_the_leader_changes_after_its_barrier(monkeypatch, change):
    owner, follower = cluster()
    status = owner.node.status()
    monkeypatch.setattr(owner.node, "status", lambda: replace(status, **change))
    assert (await follower.ask("GET", "/v1/backup")).headers["Fencepost-Stale"] == "40"


async def test_a_follower_copies_only_after_it_has_applied_the_barrier(monkeypatch):
    owner, follower = cluster()
    owner.node.applied_index, read = 43, follower.node.read

    async def apply_one_and_read(query):
        follower.node.applied_index += 1
        return await read(query)

    monkeypatch.setattr(follower.node, "read", apply_one_and_read)
    reply = await follower.ask("GET", "/v1/backup")
    assert (reply.status, "Fencepost-Stale" in reply.headers, follower.node.applied_index) == (200, False, 43)


async def test_a_follower_that_does_not_catch_up_refuses(monkeypatch):
    monkeypatch.setattr(backup, "CATCH_UP_TIMEOUT_S", 0.05)
    owner, follower = cluster()
    owner.node.applied_index = 41
    reply = await follower.ask("GET", "/v1/backup")
    assert (reply.status, "catching up; wait" in decoded(reply)["detail"]) == (503, True)


async def test_a_retired_voter_serves_only_status_health_checks_and_metrics():
    _, follower = cluster()
    follower.node.is_retired = True
    served = set()
    for route in management_routes(follower.management):
        try:
            await route.handler(Request(route.method, route.path, {}, {}, {}, b"", "", OPERATOR, route.path))
        except Problem as problem:
            assert (problem.status, problem.code) == (503, "voter_retired")  # noqa: PT017 - only some routes raise
        else:
            served.add(route.path)
    assert served == {"/v1/status", "/healthz", "/readyz", "/metrics"}


class Unseekable(io.FileIO):
    """Like a backup that is streamed from the live file."""

    def tell(self):
        raise io.UnsupportedOperation


@pytest.mark.parametrize("file_type", [io.FileIO, Unseekable])
async def test_no_download_leaves_a_file_open(tmp_path: Path, file_type) -> None:
    owner, _ = cluster()
    path, opened = tmp_path / "copy", list[BinaryIO]()
    path.write_bytes(bytes(20_000_000))

    async def copied() -> OpenCopy:
        opened.append(file_type(path))
        return OpenCopy(opened[-1], b"")

    owner.node.copy = copied
    with bind_socket("management", "127.0.0.1", 0) as socket:
        listener = Listener(
            name="management",
            socket=socket,
            bearers=BEARERS,
            routes=management_routes(owner.management),
            access=MANAGEMENT,
            max_body_bytes=0,
        )
        port = await listener.start()
        async with aiohttp.ClientSession(headers={"Authorization": "Bearer operator-token-0001"}) as session:
            whole = await session.get(f"http://127.0.0.1:{port}/v1/backup")
            assert await whole.read() == path.read_bytes()
            cut = await session.get(f"http://127.0.0.1:{port}/v1/backup")
            await cut.content.readexactly(100)
            cut.close()
            assert (await session.head(f"http://127.0.0.1:{port}/v1/backup")).status == 200
            async with asyncio.timeout(30):
                while not all(each.closed for each in opened):  # noqa: ASYNC110 - closing a file sets no event
                    await asyncio.sleep(0.01)
        await listener.close()
    assert len(opened) == 3
