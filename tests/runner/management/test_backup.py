"""GET /v1/backup returns the tables of the voter that is asked, whether or not it is the owner."""

import asyncio
import hashlib
import sqlite3
from base64 import b64encode
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO

import aiohttp
import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason
from fencepost.cluster.http.listener import Listener, bind_socket
from fencepost.cluster.ports import PeerStatus, Status
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.management.api.routes import management_routes
from tests.support.management import BEARERS, RECOVERY, TENANT, VIEWER, cluster, decoded, insert_schedule, spec


async def test_a_voter_serves_its_own_tables_without_relaying() -> None:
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
    assert owner.relay.sent == []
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


async def test_a_catching_up_voter_does_not_serve_old_tables_as_current(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    _, follower = cluster()
    status = follower.node.status()

    def further(by: int) -> Status:
        ahead = PeerStatus("node3", True, status.applied_index + by, "d3", "voter")
        return replace(status, voters=(*status.voters, ahead))

    monkeypatch.setattr(follower.node, "status", lambda: further(3))
    assert (await follower.ask("GET", "/v1/backup")).status == 200, "each follower is a moment behind"
    monkeypatch.setattr(follower.node, "status", lambda: further(90_000))
    reply = await follower.ask("GET", "/v1/backup")
    assert (reply.status, "catching up; wait" in decoded(reply)["detail"]) == (503, True)
    alone = replace(further(90_000), leader=None)
    monkeypatch.setattr(follower.node, "status", lambda: alone)
    assert (await follower.ask("GET", "/v1/backup")).headers["Fencepost-Stale"], "it may be all that is left"


async def test_a_caller_who_hangs_up_midway_leaves_no_file_open(tmp_path: Path) -> None:
    owner, _ = cluster()
    path, opened = tmp_path / "copy", list[BinaryIO]()
    path.write_bytes(bytes(20_000_000))

    async def copied() -> OpenCopy:
        opened.append(path.open("rb"))
        return OpenCopy(opened[-1], b"")

    owner.node.copy = copied  # type: ignore[method-assign]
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
            async with asyncio.timeout(30):
                while not all(each.closed for each in opened):  # noqa: ASYNC110 -- it tells nobody
                    await asyncio.sleep(0.01)
        await listener.close()
    assert len(opened) == 2
