"""Voters find each other at new addresses, over real sockets."""

from contextlib import AsyncExitStack, asynccontextmanager

import pytest
from msgspec.structs import replace

from fencepost.cluster.membership.addresses import AddressBook
from tests.support.peer_links import RETIRED, FakeVoter, quick_timing, serving, until
from tests.support.processes import free_base_port

OLD = {"node1": "http://127.0.0.1:1", "node2": "http://127.0.0.1:2", "node3": "http://127.0.0.1:3"}
"""Closed ports."""


@pytest.fixture(scope="module")
def new():
    base = free_base_port(3)
    return {name: f"http://127.0.0.1:{base + n}" for n, name in enumerate(OLD, 1)}


@asynccontextmanager
async def running(voter, urls, *, announce=False, **settings):
    """Serve a voter at its own entry in `urls`, and yield its address book."""
    name = voter.identity.name
    book = AddressBook(urls, announce_as=name if announce else None)
    async with serving(voter, addresses=book, port=int(urls[name].rpartition(":")[2]), **settings):
        yield book


@pytest.mark.parametrize(("moved", "stayed"), [("node1", "node2"), ("node2", "node1")])
async def test_a_voter_that_was_down_during_a_move_is_told_when_it_returns(new, moved, stayed):
    mover, other = FakeVoter(moved), FakeVoter(stayed)
    async with (
        running(mover, new, announce=True),
        running(other, OLD | {stayed: new[stayed]}) as book,
    ):
        assert await other.expect_event("connected") == await mover.expect_event("connected")
        assert book.cluster_urls[moved] == new[moved]
        assert mover.rejections == []


@pytest.mark.parametrize("stayed", OLD)
async def test_two_voters_that_both_moved_find_each_other_through_the_third(new, stayed):
    voters = {name: FakeVoter(name) for name in OLD}
    async with AsyncExitStack() as stack:
        books = [
            await stack.enter_async_context(
                running(voter, OLD | {stayed: new[stayed], name: new[name]}, announce=name != stayed)
            )
            for name, voter in voters.items()
        ]
        await until(lambda: all(len({link.peer for link in voter.links}) == 2 for voter in voters.values()))
        assert [book.cluster_urls for book in books] == [new] * 3


@pytest.mark.parametrize(("old", "stayed"), [("node1", "node2"), ("node2", "node1")])
async def test_a_retired_disk_is_told_so_and_moves_nothing(new, old, stayed):
    retired, urls = FakeVoter(old), OLD | {stayed: new[stayed]}
    retired.hello_as = replace(retired.hello_as, disk_id=RETIRED)
    async with running(FakeVoter(stayed), urls) as book, running(retired, new, announce=True):
        await until(lambda: retired.rejections)
        assert retired.rejections[0] == (stayed, "this disk was replaced")
        assert book.cluster_urls == urls


async def test_a_voter_at_its_configured_address_takes_its_link_back_from_another_disk(new):
    original, newcomer, dialer = FakeVoter("node1"), FakeVoter("node1"), FakeVoter("node2")
    newcomer.hello_as = replace(newcomer.hello_as, disk_id="5" * 32)
    urls = {name: new[name] for name in ("node1", "node2")}
    async with running(dialer, urls) as book, running(newcomer, urls | {"node1": new["node3"]}, announce=True):
        await dialer.expect_event("connected")
        dialer.hello_rejection = lambda hello: None if hello.disk_id == "1" * 32 else "the assigned disk is back"
        async with running(original, urls, timing=quick_timing(handshake_s=0.2), seed="another process"):
            await dialer.expect_event("disconnected")
            assert await dialer.expect_event("connected") == await original.expect_event("connected")
            assert book.cluster_urls == urls
