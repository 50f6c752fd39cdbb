"""Snapshots are copied, verified and installed off the event loop, on real nodes and threads."""

import asyncio
import hashlib
import sqlite3
import threading
from pathlib import Path
from random import Random

import pytest

from fencepost.cluster.errors import NotApplied
from fencepost.cluster.node import Node
from fencepost.cluster.ports import Timing
from fencepost.cluster.snapshot.compaction import Bounds
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.cluster.storage.disk_space import LOW_BYTES
from tests.support.node import HostClock, create_data_dir, link_nodes, open_node, wait_for_leader
from tests.support.raft import CLUSTER
from tests.support.state_machine import AppendMachine, appended

NAMES = ("node1", "node2", "node3")


def open_small(home: Path, name: str) -> Node:
    return Node.open(
        home / name,
        name=name,
        cluster_id=CLUSTER,
        members=NAMES,
        machine=AppendMachine(),
        clock=HostClock(),
        randomness=Random(name),
        timing=Timing(),
        bounds=Bounds(every_entries=50, keep_entries=10, piece_bytes=1024),
    )


async def test_a_lagging_voter_gets_a_snapshot_while_the_others_keep_working(tmp_path: Path) -> None:
    for name in NAMES:
        create_data_dir(tmp_path, name, 3)
    nodes = {name: open_small(tmp_path, name) for name in NAMES}
    async with asyncio.TaskGroup() as tasks:
        for node in nodes.values():
            tasks.create_task(node.run())
        for one, two in (("node1", "node2"), ("node1", "node3"), ("node2", "node3")):
            link_nodes(nodes[one], nodes[two], one + two)
        leader = await wait_for_leader(*nodes.values())
        late = next(name for name in NAMES if name != leader.identity.name)
        await leader.propose(b"first")
        await nodes[late].close()
        number = 0
        while leader._replica._log.first_index < 100:
            number += 1
            await leader.propose(b"%d" % number)
        back = nodes[late] = open_small(tmp_path, late)
        behind = back.status().last_index
        assert behind < leader._replica._log.first_index
        tasks.create_task(back.run())
        for name in NAMES:
            if name != late:
                link_nodes(back, nodes[name], f"again-{name}")
        seen: set[int] = set()

        def count(db: sqlite3.Connection) -> int:
            (count,) = db.execute("SELECT count(*) FROM appended").fetchone()
            return int(count)

        while back._replica._maintenance.snapshots_installed == 0:
            number += 1
            await leader.propose(b"%d" % number)
            seen.add(await back.read(count))
        await leader.barrier()
        while back.status().applied_index < leader.status().applied_index:  # noqa: ASYNC110 - a follower's progress makes no event
            await asyncio.sleep(0)
        assert await back.read(appended) == await leader.read(appended)
        assert seen, "nobody read while the snapshot was on its way"
        assert (back.status().digest, back._replica._maintenance.snapshots_installed) == (leader.status().digest, 1)
        for node in nodes.values():
            await node.close()
    left = {file.name for name in NAMES for file in (tmp_path / name).iterdir()}
    assert left == {"raft.db", "raft.mark", "checkpoint.db", "checkpoint.sums", "checkpoint.mark", "lock"}


async def test_closing_in_the_middle_of_a_copy_waits_for_its_thread(tmp_path: Path) -> None:
    create_data_dir(tmp_path, "node1", 3)
    node = open_small(tmp_path, "node1")
    started, ended = asyncio.Event(), asyncio.Event()
    loop = asyncio.get_running_loop()

    def job() -> None:
        loop.call_soon_threadsafe(started.set)
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()
        loop.call_soon_threadsafe(ended.set)

    node._executor.submit(job)
    await started.wait()
    await node.close()
    assert ended.is_set()


def rows_of(copy: OpenCopy) -> tuple[list[str], int]:
    """Return what a copy holds, and up to which entry."""
    content = copy.file.read()
    copy.file.close()
    assert hashlib.sha256(content).digest() == copy.digest
    db = sqlite3.connect(":memory:")
    db.deserialize(content)
    (index,) = db.execute("SELECT applied_index FROM cluster_applied").fetchone()
    rows = appended(db)
    db.close()
    return rows, index


async def test_a_copy_holds_all_acknowledged_entries_and_leaves_no_file_behind(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        for n in range(5):
            index = (await node.propose(b"%d" % n)).index
            copy = await node.copy()
            assert sorted(each.name for each in (tmp_path / "node1").iterdir() if each.suffix == ".copy") == []
            await node.propose(b"later%d" % n)
            rows, reached = rows_of(copy)
            assert (rows[-1], reached) == (str(n), index)
        await node.close()


async def test_a_partitioned_voter_can_still_make_a_copy(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path, voters=3), voters=3)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        assert rows_of(await node.copy())[0] == []
        await node.close()
        with pytest.raises(NotApplied):
            await node.copy()


async def test_a_copy_needs_no_disk_space_but_sound_tables(tmp_path: Path) -> None:
    free = [LOW_BYTES]
    node = open_node(create_data_dir(tmp_path), free_bytes=lambda: free[0])
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        await node.propose(b"before")
        streamed = await node.copy()
        await node.propose(b"after")
        assert streamed.total is not None, "no copy fits"
        assert rows_of(streamed)[0] == ["before"]
        node.mark_corrupt("a target does not fit its digest")
        await node.barrier()
        with pytest.raises(NotApplied, match="does not fit its digest"):
            await node.copy()
        await node.close()


@pytest.mark.parametrize("free_bytes", [LOW_BYTES, 2 * LOW_BYTES])
async def test_corruption_at_runtime_fails_the_copy_and_marks_the_voter_corrupt(tmp_path: Path, free_bytes) -> None:
    home = create_data_dir(tmp_path)
    node = open_node(home)
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        await node.propose(b"pay once")
        await node.close()
    node = open_node(home, free_bytes=lambda: free_bytes)
    file = tmp_path / "node1" / "checkpoint.db"
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        rows_of(await node.copy())
        at = file.read_bytes().index(b"pay once")
        with file.open("r+b") as opened:
            opened.seek(at)
            opened.write(b"pay 9nce")
        with pytest.raises(NotApplied, match="failed checksum verification"):
            await node.copy()
        await node.barrier()
        assert "checkpoint.db is corrupt" in str(node.status().trouble)
        await node.close()


async def test_at_most_two_copies_are_open_at_once(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        slow = [await node.copy() for _ in range(2)]
        with pytest.raises(NotApplied, match="other backups are still downloading"):
            await node.copy()
        slow.pop().file.close()
        rows_of(await node.copy())
        rows_of(await node.copy())
        slow.pop().file.close()
        await node.close()


async def test_a_cancelled_copy_releases_its_space(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        busy, free = threading.Event(), threading.Event()
        node._executor.submit(lambda: (busy.set(), free.wait()))
        await asyncio.to_thread(busy.wait)
        waiting = asyncio.create_task(node.copy())
        while node._replica._maintenance._copying is None:  # noqa: ASYNC110 - it tells nobody
            await asyncio.sleep(0)
        with pytest.raises(NotApplied, match="another copy"):
            await node.copy()
        waiting.cancel()
        free.set()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        await asyncio.wrap_future(node._executor.submit(lambda: None))  # the thread may have begun the copy before that
        rows_of(await node.copy())
        await node.close()
