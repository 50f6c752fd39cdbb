import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Generator
from functools import partial
from pathlib import Path

import pytest

from fencepost.cluster.errors import FailStop, NotApplied, NotAppliedReason, OutcomeUnknown, Unfit
from fencepost.cluster.membership.voting_rights import retired_disk_prefix
from fencepost.cluster.node import Node
from fencepost.cluster.ports import Leadership
from fencepost.cluster.raft import applying
from fencepost.cluster.storage.disk_space import unlimited_space
from tests.support.node import create_data_dir, link_nodes, open_node, run_linked, wait_for_leader
from tests.support.state_machine import appended


async def appending(node: Node) -> None:
    ticked = asyncio.Event()
    step, before = node._replica.step, node.status().last_index

    def watched() -> Generator[Callable[[], None], None, bool]:
        again = yield from step()
        if node.status().last_index > before:
            ticked.set()
        return again

    node._replica.step = watched  # type: ignore[method-assign]  # only to see it happen
    await ticked.wait()


@pytest.fixture
async def alone(tmp_path: Path) -> AsyncIterator[Node]:
    node = open_node(create_data_dir(tmp_path))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        yield node
        await node.close()


async def test_a_lone_voter_serves(alone: Node) -> None:
    applied = await alone.propose(b"work")
    assert applied.result == [1, "work"]
    assert await alone.barrier() > applied.index
    assert await alone.read(appended) == ["work"]
    status = alone.status()
    assert (status.name, status.role, status.leader, status.commit_index) == (
        "node1",
        "leader",
        "node1",
        status.applied_index,
    )
    assert alone.clocks() == ()


async def test_status_reports_a_peers_rejection(alone: Node) -> None:
    assert alone.status().trouble is None
    alone.record_rejection("node2", "it is a copy")
    assert alone.status().trouble == "node2 rejects this voter: it is a copy"


@pytest.mark.parametrize(("why", "is_retired"), [(f"{retired_disk_prefix('node1')} 5f", True), ("it is a copy", False)])
async def test_only_a_retirement_survives_a_restart_without_peers(tmp_path, why, is_retired):
    data_dir = create_data_dir(tmp_path, voters=3)
    node = open_node(data_dir, voters=3)
    node.record_rejection("node2", why)
    await node.close()
    node = open_node(data_dir, voters=3)
    status = node.status()
    assert node.is_retired == is_retired
    await node.close()
    assert (status.is_retired, why in (status.trouble or "")) == (is_retired, is_retired)


async def test_concurrent_proposals_are_answered_in_order(alone: Node) -> None:
    results = await asyncio.gather(*(alone.propose(b"%d" % n) for n in range(300)))
    assert [applied.result for applied in results] == [[n + 1, str(n)] for n in range(300)]


async def test_a_proposal_can_have_a_deadline(alone: Node) -> None:
    with pytest.raises(NotApplied) as refused:
        await alone.propose(b"late", within_s=0.0)
    assert refused.value.why is NotAppliedReason.EXPIRED
    assert (await alone.propose(b"in time", within_s=60.0)).result == [1, "in time"]


async def test_cancelling_the_caller_does_not_withdraw_its_proposal(alone: Node) -> None:
    impatient = asyncio.ensure_future(alone.propose(b"given up"))
    await asyncio.sleep(0)
    impatient.cancel()
    await alone.propose(b"next")
    assert await alone.read(appended) == ["given up", "next"]


async def test_three_voters_replicate_and_outlive_their_leader(tmp_path: Path) -> None:
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        await leader.propose(b"first")
        assert {clock.name for clock in leader.clocks()} == {n.identity.name for n in nodes} - {leader.identity.name}
        await leader.close()
        rest = [node for node in nodes if node is not leader]
        second = await wait_for_leader(*rest)
        await second.barrier()
        assert await second.read(appended) == ["first"]
        await second.propose(b"second")
        with pytest.raises(NotApplied):
            await rest[1 - rest.index(second)].propose(b"refused")
        for node in rest:
            await node.close()


async def test_the_leadership_stream_yields_changes_until_close(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    seen: list[Leadership] = []

    async def watch() -> None:
        seen.extend([leadership async for leadership in node.leadership()])

    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(watch())
        tasks.create_task(node.run())
        await wait_for_leader(node)
        node.resign("a test")
        async for leadership in node.leadership():
            if leadership.term == 2 and leadership.role == "leader":
                break
        await node.close()
    assert seen[0] == Leadership(0, "follower")
    assert seen[-1] == Leadership(2, "leader")
    assert Leadership(1, "leader") in seen
    assert Leadership(1, "follower") in seen


async def test_closing_during_a_slow_flush_answers_all_proposals(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    began, may_end = asyncio.Event(), threading.Event()
    running = asyncio.ensure_future(node.run())
    await wait_for_leader(node)
    node._flusher.off_loop, node._flusher._mean_s = True, 1.0
    flush, loop = node._replica._log._wal_flush, asyncio.get_running_loop()

    def slow() -> None:
        loop.call_soon_threadsafe(began.set)
        may_end.wait()
        flush()

    slow.close, node._replica._log._wal_flush = flush.close, slow
    proposing = asyncio.ensure_future(node.propose(b"work"))
    await began.wait()
    running.cancel()
    closing = asyncio.ensure_future(node.close())
    may_end.set()
    with pytest.raises(OutcomeUnknown):
        await proposing
    await closing
    with pytest.raises(asyncio.CancelledError):
        await running


async def test_a_leader_lets_its_links_write_before_it_starts_its_sync(tmp_path, monkeypatch):
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader, order = await wait_for_leader(*nodes), []
        await leader.barrier()
        link, run = next(iter(leader._replica._peers.links.values())), leader._flusher.run
        send = link.send

        def write_from_a_task(frame):
            if b"work" in frame:
                asyncio.get_running_loop().call_soon(order.append, "written")
            send(frame)

        async def record_sync(*args):
            order.append("sync")
            await run(*args)

        monkeypatch.setattr(link, "send", write_from_a_task)
        monkeypatch.setattr(leader._flusher, "run", record_sync)
        await leader.propose(b"work")
        for node in nodes:
            await node.close()
    assert order[:2] == ["written", "sync"]


async def test_a_backup_waits_for_a_stalled_disk_while_commits_continue(tmp_path: Path) -> None:
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader, recovered = await wait_for_leader(*nodes), threading.Event()
        await leader.barrier()
        flush = leader._replica._log._wal_flush

        def stalled() -> None:
            recovered.wait()
            flush()

        stalled.close, leader._replica._log._wal_flush = flush.close, stalled
        try:
            await leader.propose(b"first")
            copying = asyncio.ensure_future(leader.copy())
            assert (await leader.propose(b"second")).result == [2, "second"]
            assert not copying.done()
        finally:
            recovered.set()
        (await copying).file.close()
        for node in nodes:
            await node.close()


async def test_a_transfer_ends_when_another_voter_leads(tmp_path: Path) -> None:
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        pending = asyncio.ensure_future(leader.propose(b"pending"))
        await appending(leader)
        heir = await leader.transfer(20.0)
        assert (await pending).result == [1, "pending"]
        assert heir in {node.identity.name for node in nodes} - {leader.identity.name}
        new = next(node for node in nodes if node.identity.name == heir)
        assert new.status().role == "leader"
        assert await leader.transfer(20.0) == heir, "who does not lead hands nothing over"
        assert new.status().role == "leader"
        for node in nodes:
            await node.close()


async def test_a_transfer_without_a_target_resigns_at_once(alone: Node) -> None:
    term = alone.status().term
    async with asyncio.timeout(20.0):
        assert await alone.transfer(60.0) is None
    with pytest.raises(NotApplied):
        await alone.propose(b"work")
    await wait_for_leader(alone)
    assert alone.status().term == term + 1


async def test_a_transfer_ends_at_once_where_every_other_disk_is_full(tmp_path: Path) -> None:
    names = [f"node{rank}" for rank in (1, 2, 3)]
    free = dict.fromkeys(names, unlimited_space())
    nodes = [
        open_node(create_data_dir(tmp_path, name, 3), name, 3, free_bytes=partial(free.__getitem__, name))
        for name in names
    ]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        free.update({name: 0 for name in names if name != leader.identity.name})
        async with asyncio.timeout(20.0):
            while sum(voter.full for voter in leader.status().voters) < 2:  # noqa: ASYNC110 - a status has no event
                await asyncio.sleep(0.001)
            assert await leader.transfer(600.0) is None
        for node in nodes:
            await node.close()


async def test_an_unanswered_transfer_times_out(tmp_path: Path) -> None:
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        runs = {node.identity.name: tasks.create_task(node.run()) for node in nodes}
        for rank, one in enumerate(nodes):
            for two in nodes[rank + 1 :]:
                link_nodes(one, two, f"{one.identity.name}-{two.identity.name}")
        leader = await wait_for_leader(*nodes)
        await leader.propose(b"all is well")
        for name, run in runs.items():
            if name != leader.identity.name:
                run.cancel()  # linked, and as silent as a suspended process
        assert await leader.transfer(0.05) is None
        with pytest.raises((NotApplied, OutcomeUnknown)):
            await leader.propose(b"late")
        for node in nodes:
            await node.close()


async def test_replacing_a_disk_with_itself_is_a_no_op_and_others_are_rejected(
    tmp_path: Path,
) -> None:
    node = open_node(create_data_dir(tmp_path))
    async with asyncio.TaskGroup() as tasks:
        tasks.create_task(node.run())
        await wait_for_leader(node)
        before = node.status().last_index
        assert await node.replace("node1", node.identity.disk_id) == 1
        for name in ("node1", "node9"):
            with pytest.raises(NotApplied) as refused:
                await node.replace(name, "e" * 32)
            assert refused.value.why is NotAppliedReason.NO_REPLACEMENT
        assert node.status().last_index == before
        await node.close()


async def test_closing_leaves_appended_proposals_unknown(tmp_path: Path) -> None:
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        for node in nodes:
            if node is not leader:
                await node.close()
        pending = asyncio.ensure_future(leader.propose(b"nobody answers"))
        await appending(leader)
        await leader.close()
        with pytest.raises(OutcomeUnknown):
            await pending
        with pytest.raises(NotApplied) as refused:
            await leader.propose(b"late")
        assert refused.value.why is NotAppliedReason.CLOSED


async def test_a_follower_read_sees_all_entries_known_to_be_committed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(applying, "MAX_DEFERRED_S", 1e9)  # by itself it never applies what comes from its leader
    nodes = [open_node(create_data_dir(tmp_path, f"node{rank}", 3), f"node{rank}", 3) for rank in (1, 2, 3)]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        leader = await wait_for_leader(*nodes)
        first = await leader.propose(b"first")
        await leader.propose(b"second")  # who acknowledges it has learnt that the first one is committed
        followers = [node for node in nodes if node is not leader]
        follower = max(followers, key=lambda node: node.status().commit_index)
        assert follower.status().applied_index < first.index <= follower.status().commit_index
        assert (await follower.read(appended))[:1] == ["first"]
        for node in nodes:
            await node.close()
        with pytest.raises(NotApplied):
            await follower.read(appended)


async def test_a_disk_failure_stops_the_node(tmp_path: Path) -> None:
    node = open_node(create_data_dir(tmp_path))
    running = asyncio.ensure_future(node.run())
    await wait_for_leader(node)
    node._replica._log._db.close()
    pending = asyncio.ensure_future(node.propose(b"work"))
    with pytest.raises(FailStop):
        await running
    assert not pending.done(), "something was answered after the end"
    await node.close()
    with pytest.raises(OutcomeUnknown):
        await pending


async def test_a_restarted_voter_has_everything(tmp_path: Path) -> None:
    home = create_data_dir(tmp_path)
    for number in range(3):
        node = open_node(home)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(node.run())
            await wait_for_leader(node)
            await node.propose(b"%d" % number)
            assert await node.read(appended) == [str(n) for n in range(number + 1)]
            await node.close()


# ---- what cannot be opened


def contents(folder: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in sorted(folder.rglob("*")) if file.is_file()}


def test_a_mismatched_configuration_changes_nothing(tmp_path: Path) -> None:
    home = create_data_dir(tmp_path)
    before = contents(home)
    with pytest.raises(Unfit, match="voter"):
        open_node(home, name="node2")
    with pytest.raises(Unfit, match="cluster"):
        open_node(home, cluster_id="other")
    with pytest.raises(Unfit, match="members"):
        open_node(home, voters=3)
    assert contents(home) == before


def test_an_empty_folder_stays_empty(tmp_path: Path) -> None:
    with pytest.raises(Unfit, match="fencepost init"):
        open_node(tmp_path)
    assert contents(tmp_path) == {}


async def test_a_second_process_is_refused_before_anything_is_opened(tmp_path: Path) -> None:
    home = create_data_dir(tmp_path)
    node = open_node(home)
    before = contents(home)
    with pytest.raises(Unfit, match="another process"):
        open_node(home)
    assert contents(home) == before
    await node.close()
    await open_node(home).close()


def test_a_failed_open_releases_the_folder_lock(tmp_path: Path) -> None:
    home = create_data_dir(tmp_path)
    (home / "checkpoint.db").write_bytes(b"noise" * 1000)
    for _ in range(2):
        with pytest.raises(Unfit, match=r"checkpoint\.db"):
            open_node(home)


async def test_voters_announce_their_tzdata_version(tmp_path):
    versions = {"node1": "2025.2", "node2": "2026.6", "node3": ""}
    nodes = [open_node(create_data_dir(tmp_path, name, 3), name, 3, tzdata=each) for name, each in versions.items()]
    async with asyncio.TaskGroup() as tasks:
        run_linked(tasks, nodes)
        status = (await wait_for_leader(*nodes)).status()
        for node in nodes:
            await node.close()
    assert {voter.name: voter.tzdata for voter in status.voters} == versions
