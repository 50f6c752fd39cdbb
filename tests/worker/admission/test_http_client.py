"""The HTTP adapter against real sockets on loopback."""

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import msgspec
import pytest
from aiohttp import web
from structlog.testing import capture_logs

from fencepost.worker.admission.addresses import UrlOrder
from fencepost.worker.admission.client import Rejected, ReplyLost, RequestFailed, Unreachable
from fencepost.worker.admission.http_client import HttpAdmission
from fencepost.worker.protocol import (
    MAX_BODY_BYTES,
    MAX_ITEMS,
    Answer,
    Answers,
    Finish,
    NotOwner,
    PermitRequest,
    Permits,
    Poll,
    PollReply,
    Reports,
)
from tests.support.clock import simulate
from tests.support.fake_owner import claim

TOKEN = b"marker-of-a-secret-token"
BINDING = claim(("r1", 1), incarnation="i", ledger="l").binding
PERMITS = Permits(1, 3, [PermitRequest(BINDING, "x")])
GRANTED = Answers([Answer("granted", token=7)])
Handler = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def voter(handler: Handler) -> AsyncIterator[str]:
    server = web.Server(handler)
    runner = web.ServerRunner(server)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    host, port = runner.addresses[0][:2]
    try:
        yield f"http://{host}:{port}"
    finally:
        await runner.cleanup()


def answering(body: Any, status: int = 200, **headers: str) -> Handler:
    async def handle(_: web.BaseRequest) -> web.StreamResponse:
        return web.Response(body=msgspec.json.encode(body), status=status, headers=headers)

    return handle


async def closed_port() -> str:
    async with voter(answering(GRANTED)) as url:
        return url


async def test_a_message_arrives_intact_with_its_token() -> None:
    seen: list[tuple[str, str, Permits]] = []

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        message = msgspec.json.decode(await request.read(), type=Permits)
        seen.append((request.path, request.headers["Authorization"], message))
        return web.Response(body=msgspec.json.encode(GRANTED))

    async with voter(handle) as url, HttpAdmission([url + "/"], TOKEN) as admission:
        assert await admission.permits(PERMITS) == GRANTED.items
    assert seen == [("/v1/permits", f"Bearer {TOKEN.decode()}", PERMITS)]


async def test_an_oversized_list_is_split_across_requests() -> None:
    sizes: list[int] = []

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        body = await request.read()
        sizes.append(len(body))
        assert b"permits" not in body
        items = msgspec.json.decode(body, type=Reports).items
        return web.Response(
            body=msgspec.json.encode(Answers([Answer("recorded", reason=each.run_id) for each in items]))
        )

    result = {"incarnation": "i", "ledger": "l", "succeeded": False, "ended_ms": 1}
    words = [Finish(run_id=str(n), attempt=1, **result, tail="\x01" * 1024) for n in range(MAX_ITEMS)]
    async with voter(handle) as url, HttpAdmission([url], TOKEN) as admission:
        short = await admission.reports(Reports(1, 1, words[:100]))
        assert (len(short), len(sizes)) == (100, 1)
        answers = await admission.reports(Reports(1, 2, words))
        exchanged = await admission.exchange(Reports(1, 3, words, permits=PERMITS.items))
    assert [answer.reason for answer in answers] == [word.run_id for word in words]
    assert exchanged == Answers(answers), "the permit requests are left for a later message"
    assert max(sizes) <= MAX_BODY_BYTES
    assert len(sizes) < 20


async def test_a_poll_carries_claims() -> None:
    reply = PollReply(1, "node1", 4, "c", 1, [claim(("r1", 1), incarnation="i", ledger="l")], [])
    async with voter(answering(reply)) as url, HttpAdmission([url], TOKEN) as admission:
        poll = Poll(version=1, incarnation="i", ledger="l", life=1, number=1, epoch=0, slots=1, held=[])
        assert await admission.poll(poll) == reply


async def test_the_client_finds_the_owner_and_stays_with_it() -> None:
    asked: list[str] = []

    def counting(name: str, handler: Handler) -> Handler:
        async def handle(request: web.BaseRequest) -> web.StreamResponse:
            asked.append(name)
            return await handler(request)

        return handle

    async with (
        voter(counting("other", answering(NotOwner("node2", []), 421))) as other,
        voter(counting("owner", answering(GRANTED))) as owner,
        HttpAdmission([await closed_port(), other, owner], TOKEN) as admission,
    ):
        await admission.permits(PERMITS)
        await admission.permits(PERMITS)
    assert asked == ["other", "owner", "owner"]


async def test_a_hint_that_arrives_through_a_proxy_adds_no_url() -> None:
    async with (
        voter(answering(GRANTED)) as stranger,
        voter(answering(NotOwner("x", [stranger]), 421)) as other,
        HttpAdmission([other], TOKEN) as admission,
    ):
        with pytest.raises(Unreachable, match="no owner found; http"):
            await admission.permits(PERMITS)


async def test_a_moved_owner_is_found_through_a_hint_and_its_old_address_is_left_alone() -> None:
    listed, asked_old, is_owner = [], [], [True]

    async def follower(request):
        return await answering(NotOwner("node3", listed), 421)(request)

    async def moved(request):
        reply = PollReply(1, "node3", 1, "c", 1, [], [], urls=listed)
        return await (answering(reply) if is_owner[0] else follower)(request)

    async def retired(request):
        asked_old.append(request.path)
        return await follower(request)

    poll = Poll(1, "i", "l", 1, 1, 0, 1, [])
    async with voter(follower) as one, voter(moved) as new, voter(retired) as old:
        listed += [one, new]
        async with HttpAdmission([one, old], TOKEN) as admission:
            assert (await admission.poll(poll)).owner == "node3"
            is_owner[0] = False
            with pytest.raises(Unreachable):
                await admission.poll(poll)
    assert asked_old == []


async def test_redirects_are_not_followed() -> None:
    async with voter(answering(GRANTED)) as stranger:
        handler = answering({}, 307, Location=stranger + "/v1/permits")
        async with voter(handler) as url, HttpAdmission([url], TOKEN) as admission:
            with pytest.raises(Rejected, match="status 307"):
                await admission.permits(PERMITS)


async def test_refused_connections_are_known_not_to_have_arrived() -> None:
    async with HttpAdmission([await closed_port()], TOKEN) as admission:
        with pytest.raises(Unreachable):
            await admission.permits(PERMITS)


async def cut(request: web.BaseRequest) -> web.StreamResponse:
    assert request.transport is not None
    request.transport.abort()
    return web.Response()


@pytest.mark.parametrize(
    ("handler", "kind", "message"),
    [
        (cut, ReplyLost, "the reply was lost"),
        (answering({"title": "outcome unknown", "certainty": "unknown"}, 503), ReplyLost, "outcome unknown"),
        (answering({"title": "busy", "certainty": "not_done"}, 503), Rejected, "busy"),
        (answering({"title": "too many"}, 429), Rejected, "too many"),
        (answering({"title": "who are you"}, 401), Rejected, "who are you"),
        (
            answering({"title": "no", "detail": "another\ncluster" + "x" * 999}, 409),
            Rejected,
            "no: another clusterx{385}$",
        ),
        (answering(["not a problem"], 500), ReplyLost, "status 500"),
        (answering({"nonsense": 1}), ReplyLost, "cannot be read"),
        (answering(Answers([])), ReplyLost, "0 answers for 1 items"),
        (answering("nonsense", 421), ReplyLost, "cannot be read"),
    ],
)
async def test_kinds_of_failure(handler: Handler, kind: type[RequestFailed], message: str) -> None:
    async with voter(handler) as url, HttpAdmission([url], TOKEN) as admission:
        with capture_logs() as logs, pytest.raises(kind, match=message) as caught:
            await admission.permits(PERMITS)
    assert TOKEN.decode() not in str(caught.value) + repr(admission) + str(logs)


@pytest.mark.parametrize(
    ("header", "pause_s"), [("7", 7.0), ("0.5", 0.5), ("9999", 30.0), ("soon", None), ("-1", None)]
)
async def test_retry_after_is_honored_within_bounds(header: str, pause_s: float | None) -> None:
    handler = answering({"certainty": "not_done"}, 503, **{"Retry-After": header})
    async with voter(handler) as url, HttpAdmission([url], TOKEN) as admission:
        with pytest.raises(Rejected) as caught:
            await admission.permits(PERMITS)
    assert caught.value.retry_after_s == pause_s


async def test_the_next_message_after_a_lost_response_goes_to_another_voter() -> None:
    async with (
        voter(cut) as bad,
        voter(answering(GRANTED)) as good,
        HttpAdmission([bad, good], TOKEN) as admission,
    ):
        with pytest.raises(ReplyLost):
            await admission.permits(PERMITS)
        assert await admission.permits(PERMITS) == GRANTED.items


async def test_a_poll_can_be_cut_short() -> None:
    arrived, over = asyncio.Event(), asyncio.Event()

    async def hang(_: web.BaseRequest) -> web.StreamResponse:
        arrived.set()
        await over.wait()
        return web.Response()

    async with voter(hang) as url, HttpAdmission([url], TOKEN) as admission, asyncio.TaskGroup() as group:
        poll = Poll(version=1, incarnation="i", ledger="l", life=1, number=1, epoch=0, slots=0, held=[], wait_s=5.0)
        task = group.create_task(admission.poll(poll))
        await arrived.wait()
        task.cancel()
        over.set()


def test_a_url_is_required() -> None:
    with pytest.raises(ValueError, match="at least one"):
        UrlOrder([])


async def test_a_rotated_token_is_reloaded_when_the_old_one_is_rejected() -> None:
    bearers = [b"the-one-it-began-with", TOKEN]
    seen: list[str] = []

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        seen.append(request.headers["Authorization"])
        is_known = seen[-1] == f"Bearer {TOKEN.decode()}"
        return web.Response(body=msgspec.json.encode(GRANTED), status=200 if is_known else 401)

    async with voter(handle) as url, HttpAdmission([url], bearers[0], reload_token=lambda: bearers[-1]) as admission:
        assert await admission.permits(PERMITS) == GRANTED.items
        assert await admission.permits(PERMITS) == GRANTED.items
        assert seen == [f"Bearer {bearer.decode()}" for bearer in (*bearers, TOKEN)]


async def test_an_unknown_token_is_rejected_with_401() -> None:
    async with voter(answering({}, status=401)) as url, HttpAdmission([url], TOKEN) as admission:
        with pytest.raises(Rejected, match="401"):
            await admission.permits(PERMITS)


@contextmanager
def hung_voter():
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"https://127.0.0.1:{listening.getsockname()[1]}"


async def virtual_seconds_to_fail(admission, *, is_starting=False):
    admission._finder.is_starting = is_starting
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    with pytest.raises(Unreachable):
        await admission.permits(PERMITS)
    return loop.time() - started_s


@pytest.mark.parametrize(("handshake_s", "failures"), [(1, 0), (3, 2), (7, 3)])
def test_a_worker_with_slow_handshakes_reaches_the_owner(monkeypatch, handshake_s, failures):
    async def scenario():
        async def connect_slowly(*args, **kwargs):
            await asyncio.sleep(handshake_s)
            return await connect(*args, **kwargs)

        loop = asyncio.get_running_loop()
        connect = loop.sock_connect
        monkeypatch.setattr(loop, "sock_connect", connect_slowly)
        async with voter(answering(GRANTED, Connection="close")) as url, HttpAdmission([url], TOKEN) as admission:
            for _ in range(failures):
                await virtual_seconds_to_fail(admission)
            for _ in range(3):
                assert await admission.permits(PERMITS) == GRANTED.items

    simulate(scenario)


@pytest.mark.parametrize(("owner", "expected_s"), [(None, [2, 2, 2, 2, 2]), ("node1", [2, 2, 4, 8, 8])])
def test_the_connect_timeout_does_not_grow_during_an_election(owner, expected_s):
    async def scenario():
        async with (
            voter(answering(NotOwner(owner, []), 421)) as follower,
            HttpAdmission([hung, follower], TOKEN) as admission,
        ):
            assert [await virtual_seconds_to_fail(admission) for _ in expected_s] == expected_s

    with hung_voter() as hung:
        simulate(scenario)


def test_a_starting_worker_skips_a_hung_voter_sooner_but_only_once():
    async def scenario():
        async with (
            voter(answering(NotOwner(None, []), 421)) as follower,
            HttpAdmission([hung, follower], TOKEN) as admission,
        ):
            assert [await virtual_seconds_to_fail(admission, is_starting=True) for _ in range(2)] == [1, 2]
        async with HttpAdmission([hung], TOKEN) as without_alternative:
            assert await virtual_seconds_to_fail(without_alternative, is_starting=True) == 2

    with hung_voter() as hung:
        simulate(scenario)


def test_only_recent_connect_timeouts_count():
    async def scenario():
        async with HttpAdmission([await closed_port(), hung], TOKEN) as admission:
            for _ in range(2):
                assert [await virtual_seconds_to_fail(admission) for _ in range(3)] == [2, 2, 4]
                await asyncio.sleep(300)

    with hung_voter() as hung:
        simulate(scenario)


def test_a_longer_connect_timeout_does_not_delay_giving_up_on_a_hung_owner():
    async def scenario():
        loop, route = asyncio.get_running_loop(), UrlOrder([hung])
        async with HttpAdmission(route, TOKEN) as admission:
            assert [await virtual_seconds_to_fail(admission) for _ in range(4)] == [2, 2, 4, 8]
            connected = hung.replace("https", "http")  # without a handshake, the kernel completes the connection
            route.apply_owner_list(connected, [connected])
            admission._finder.selector.set_urls([connected])
            started_s = loop.time()
            with pytest.raises(ReplyLost):
                await admission.permits(PERMITS)
            assert loop.time() - started_s == 5

    with hung_voter() as hung:
        simulate(scenario)
