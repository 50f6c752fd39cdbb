"""The listener over real sockets: authentication, the order of its checks, and what stays out of the log."""

import asyncio
import json
import logging
import socket as sockets
from collections.abc import AsyncIterator, Iterator

import aiohttp
import pytest
import structlog
from aiohttp import web

from fencepost.cluster.errors import FailStop, NotApplied, NotAppliedReason, Unfit
from fencepost.cluster.http import aiohttp_server
from fencepost.cluster.http.access import Access, NamespaceScope
from fencepost.cluster.http.auth import Authenticator, Principal
from fencepost.cluster.http.listener import Listener, Reply, Request, Route, SocketRoute, bind_socket
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.routing import ANY_METHOD
from tests.support.raw_http import RawResponse, request_bytes, send_raw

TOKEN = b"tok-SECRETSECRETSECRET"
OTHER = b"tok-OTHEROTHEROTHERXX"
GOOD = b"Authorization: Bearer " + TOKEN
OPERATORS = Access(frozenset({"operator"}), NamespaceScope.UNRESTRICTED)
PATHS = ["/echo", "/things/1", "/socket", "/nowhere"]


class Server:
    """The handlers of one listener under test."""

    def __init__(self) -> None:
        self.requests: list[Request] = []
        self.entered = asyncio.Event()
        self.released = asyncio.Event()

    async def echo(self, request: Request) -> Reply:
        self.requests.append(request)
        return Reply(body=request.body, content_type="application/msgpack", headers={"X-Name": request.principal.name})

    async def refuse(self, _request: Request) -> Reply:
        raise Problem(503, "Service Unavailable", "No owner is known; try again.", "not_done", retry_after_s=1)

    async def break_down(self, request: Request) -> Reply:
        raise KeyError(request.headers["authorization"], request.body)

    async def fail_stop(self, _request: Request) -> Reply:
        raise FailStop("disk")

    async def end(self, _request: Request) -> Reply:
        raise NotApplied(NotAppliedReason.CLOSED, "the voter is closed")

    async def hang(self, _request: Request) -> Reply:
        self.entered.set()
        await self.released.wait()
        return Reply()

    async def socket(self, ws: web.WebSocketResponse, principal: Principal) -> None:
        await ws.send_str(principal.name)
        async for message in ws:
            if message.data == b"break":
                raise KeyError(TOKEN)
            await ws.send_bytes(message.data)


@pytest.fixture
async def server() -> Server:
    return Server()


@pytest.fixture
def socket() -> Iterator[sockets.socket]:
    with bind_socket("test", "127.0.0.1", 0) as made:
        yield made


@pytest.fixture
async def listener(server: Server, socket: sockets.socket) -> AsyncIterator[Listener]:
    routes = [
        Route("POST", "/echo", server.echo),
        Route("GET", "/echo", server.echo),
        Route("GET", "/things/{id}", server.echo),
        Route(ANY_METHOD, "/refuse", server.refuse),
        Route("POST", "/broken", server.break_down),
        Route("GET", "/stop", server.fail_stop),
        Route("GET", "/ending", server.end),
        Route("GET", "/hang", server.hang),
        SocketRoute("/socket", server.socket, max_message_bytes=1000),
    ]
    made = Listener(
        name="test",
        socket=socket,
        bearers=Authenticator([(Principal("ann", "operator"), TOKEN), (Principal("w1", "worker"), OTHER)]),
        routes=routes,
        access=dict.fromkeys(((each.method, each.path) for each in routes), OPERATORS),
        max_body_bytes=1000,
    )
    yield made
    await made.close()


@pytest.fixture
async def port(listener: Listener) -> int:
    return await listener.start()


def _assert_unauthorized(answer: RawResponse) -> None:
    assert answer.status == 401
    assert answer.headers["www-authenticate"] == "Bearer"
    assert answer.headers["content-type"] == "application/problem+json"
    assert answer.body == UNAUTHORIZED


UNAUTHORIZED = (
    b'{"type":"about:blank","title":"Unauthorized","status":401,"detail":"The Authorization header must contain '
    b'exactly one valid bearer token.","certainty":"not_done","code":"unauthorized"}'
)

WRONG = {
    "missing": [],
    "empty": [b"Authorization:"],
    "scheme only": [b"Authorization: Bearer"],
    "wrong": [b"Authorization: Bearer tok-WRONGWRONGWRONG"],
    "other scheme": [b"Authorization: Basic " + TOKEN],
    "doubled": [GOOD, GOOD],
    "doubled, one wrong": [GOOD, b"authorization: Bearer nonsense"],
    "non-ASCII": [b"Authorization: Bearer " + TOKEN + b"\xe9"],
    "NUL": [b"Authorization: Bearer " + TOKEN + b"\x00"],
    "NUL in another header": [b"X-Odd: \x00"],
    "header without a colon": [b"nonsense"],
    "no HTTP, doubled": [GOOD, GOOD, b"nonsense"],
}


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("headers", WRONG.values(), ids=WRONG.keys())
async def test_every_invalid_token_gets_the_same_401_on_every_path(port: int, path: str, headers: list[bytes]) -> None:
    _assert_unauthorized(await send_raw(port, request_bytes("GET", path, *headers)))


@pytest.mark.parametrize("odd", [b"X-Odd: \x00", b"nonsense", b"Content-Length: -1"])
async def test_malformed_http_with_a_valid_token_gets_400(port: int, odd: bytes, server: Server) -> None:
    for headers in ([GOOD, odd], [odd, GOOD.lower().replace(TOKEN.lower(), TOKEN)]):
        answer = await send_raw(port, request_bytes("GET", "/echo", *headers))
        assert (answer.status, json.loads(answer.body)["certainty"]) == (400, "not_done")
    assert not server.requests


async def test_an_invalid_token_with_a_large_body_gets_a_readable_401(port: int) -> None:
    _assert_unauthorized(await send_raw(port, request_bytes("POST", "/echo", body=b"x" * 500_000)))


async def test_non_http_bytes_get_the_same_401_as_an_invalid_token(port: int) -> None:
    _assert_unauthorized(await send_raw(port, b"\x16\x03\x01\x02\x00nonsense\r\n\r\n"))


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("size", [9_000, 1 << 20])
async def test_an_oversized_token_gets_431_while_the_client_is_still_sending(port: int, path: str, size: int) -> None:
    header = b"Authorization: Bearer " + TOKEN * (size // len(TOKEN))
    answer = await send_raw(port, request_bytes("GET", path, header))
    assert (answer.status, json.loads(answer.body)["certainty"]) == (431, "not_done")


async def test_a_431_reaches_a_client_that_overflows_all_buffers(port: int) -> None:
    answer = await send_raw(port, request_bytes("GET", "/echo", b"Authorization: Bearer " + b"x" * (12 << 20)))
    assert answer.status == 431


async def test_an_endless_sender_is_disconnected(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(aiohttp_server, "LINGER_S", 60)
    monkeypatch.setattr(aiohttp_server, "LINGER_MAX_BYTES", 1 << 20)
    _reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(b"GET / HTTP/1.1\r\nX: ")
    with pytest.raises(ConnectionError):
        await _send_without_end(writer)
    writer.close()


async def _send_without_end(writer: asyncio.StreamWriter) -> None:
    async with asyncio.timeout(20):
        while True:
            writer.write(b"x" * (1 << 16))
            await writer.drain()


async def test_too_many_headers_get_431(port: int) -> None:
    answer = await send_raw(port, request_bytes("GET", "/echo", GOOD, *[b"X-%d: y" % i for i in range(500)]))
    assert answer.status == 431


async def test_a_request_reaches_its_handler_unchanged(port: int, server: Server) -> None:
    wanted = request_bytes(
        "POST",
        "/echo?limit=5&q=a%20b",
        GOOD,
        b"Content-Type: Application/JSON; charset=utf-8",
        b"X-A: 1",
        b"X-a: 2",
        body=b"{}",
    )
    answer = await send_raw(port, wanted)
    assert (answer.status, answer.body, answer.headers["content-type"]) == (200, b"{}", "application/msgpack")
    assert answer.headers["x-name"] == "ann"
    [request] = server.requests
    assert (request.method, request.path, request.body) == ("POST", "/echo", b"{}")
    assert request.query == {"limit": "5", "q": "a b"}
    assert (request.content_type, request.headers["x-a"]) == ("application/json", "1, 2")
    assert request.headers["authorization"].encode() == b"Bearer " + TOKEN
    assert TOKEN.decode() not in repr(request)


async def test_path_parameters_are_decoded(port: int, server: Server) -> None:
    assert (await send_raw(port, request_bytes("GET", "/things/a%2Fb", GOOD))).status == 200
    assert server.requests[0].params == {"id": "a/b"}


@pytest.mark.parametrize(
    ("method", "path", "status"),
    [
        ("GET", "/nowhere", 404),
        ("PUT", "/echo", 405),
        ("PUT", "/refuse", 503),
        ("GET", "/socket", 426),
        ("GET", "/ending", 503),
    ],
)
async def test_rejections_after_authentication_are_marked_not_done(
    port: int, method: str, path: str, status: int
) -> None:
    answer = await send_raw(port, request_bytes(method, path, GOOD))
    assert (answer.status, json.loads(answer.body)["certainty"]) == (status, "not_done")


async def test_checks_run_in_the_order_path_role_body_size(port: int, server: Server) -> None:
    worker = b"Authorization: Bearer " + OTHER
    too_large = b"x" * 2000
    assert (await send_raw(port, request_bytes("POST", "/nowhere", worker, body=too_large))).status == 404
    assert (await send_raw(port, request_bytes("POST", "/echo", worker, body=too_large))).status == 403
    assert (await send_raw(port, request_bytes("GET", "/socket", worker))).status == 403
    assert (await send_raw(port, request_bytes("POST", "/echo", GOOD, body=too_large))).status == 413
    assert not server.requests
    refused = json.loads((await send_raw(port, request_bytes("POST", "/echo", worker))).body)
    assert refused["detail"] == "The role 'worker' may not use this path; it needs: operator."


async def test_a_body_without_content_length_is_limited(port: int, server: Server) -> None:
    chunks = b"".join(b"64\r\n" + b"x" * 100 + b"\r\n" for _ in range(11)) + b"0\r\n\r\n"
    head = request_bytes("POST", "/echo", GOOD, b"Transfer-Encoding: chunked")
    assert (await send_raw(port, head + chunks)).status == 413
    assert not server.requests


async def test_a_compressed_body_is_not_unpacked(port: int, server: Server) -> None:
    await send_raw(port, request_bytes("POST", "/echo", GOOD, b"Content-Encoding: gzip", body=b"\x1f\x8b"))
    assert server.requests[0].body == b"\x1f\x8b"


async def test_a_wrongly_framed_body_never_reaches_the_handler(port: int, server: Server) -> None:
    head = request_bytes("POST", "/echo", GOOD, b"Transfer-Encoding: chunked")
    answer = await send_raw(port, head + b"zz\r\nnonsense")
    assert answer.status in {400, 401}
    assert not server.requests


async def test_a_duplicate_query_parameter_is_rejected(port: int) -> None:
    answer = await send_raw(port, request_bytes("GET", "/echo?limit=1&limit=2", GOOD))
    assert (answer.status, json.loads(answer.body)["detail"]) == (400, "The query parameter 'limit' is given twice.")


async def test_a_problem_response_includes_retry_after(port: int) -> None:
    answer = await send_raw(port, request_bytes("GET", "/refuse", GOOD))
    assert (answer.status, answer.headers["retry-after"]) == (503, "1")


async def test_a_handler_exception_is_500_unknown_without_a_traceback(port: int) -> None:
    answer = await send_raw(port, request_bytes("POST", "/broken", GOOD, body=b"body-SECRET"))
    assert (answer.status, json.loads(answer.body)["certainty"]) == (500, "unknown")
    assert b"KeyError" not in answer.body
    assert b"SECRET" not in answer.body


async def test_fail_stop_propagates_without_a_response(listener: Listener, port: int) -> None:
    with pytest.raises(asyncio.IncompleteReadError):
        await send_raw(port, request_bytes("GET", "/stop", GOOD))
    with pytest.raises(FailStop, match="disk"):
        await listener.watch()


async def test_tokens_are_never_logged(
    port: int, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    with structlog.testing.capture_logs() as lines:
        for headers in WRONG.values():
            await send_raw(port, request_bytes("GET", "/echo", *headers))
        await send_raw(port, request_bytes("GET", "/echo", b"Authorization: Bearer " + TOKEN * 1000))
        await send_raw(port, request_bytes("POST", "/broken", GOOD, body=b"body-SECRET"))
        await send_raw(
            port, request_bytes("GET", "/echo", GOOD, b"Sec-WebSocket-Protocol: " + TOKEN, b"Upgrade: websocket")
        )
    output = capfd.readouterr()
    everything = repr((lines, caplog.records, [record.getMessage() for record in caplog.records], output))
    assert {line["event"] for line in lines} >= {"handler failed", "client protocol error"}
    assert "SECRET" not in everything
    assert "test_listener.py" in everything


async def test_repeated_malformed_requests_are_logged_once(port: int) -> None:
    with structlog.testing.capture_logs() as lines:
        for _ in range(5):
            assert (await send_raw(port, b"\0SECRET\r\n\r\n")).status == 401
            assert (await send_raw(port, request_bytes("GET", "/echo", b"X: " + b"SECRET" * 10_000))).status == 431
    assert [line["caller"] for line in lines] == ["127.0.0.1"] * 2
    assert [line["why"].partition(":")[0] for line in lines] == [
        "malformed HTTP request",
        "request headers too large",
    ]


async def test_aiohttp_loggers_do_not_leak_request_content(port: int, caplog: pytest.LogCaptureFixture) -> None:
    assert port
    with structlog.testing.capture_logs() as lines:
        for name in ["server", "web", "access", "websocket", "client", "internal"]:
            logging.getLogger(f"aiohttp.{name}").error("Error: %s", TOKEN, exc_info=(KeyError, KeyError(TOKEN), None))
    assert not caplog.records
    assert [line["error"] for line in lines] == ["KeyError"] * 6
    assert "SECRET" not in repr(lines)


async def test_a_websocket_echoes_messages_up_to_the_size_limit(port: int) -> None:
    headers = {"Authorization": f"Bearer {TOKEN.decode()}"}
    async with (
        aiohttp.ClientSession() as session,
        session.ws_connect(f"http://127.0.0.1:{port}/socket", headers=headers) as ws,
    ):
        assert (await ws.receive()).data == "ann"
        await ws.send_bytes(b"x" * 999)
        assert (await ws.receive()).data == b"x" * 999
        await ws.send_bytes(b"x" * 1000)
        assert (await ws.receive()).type is aiohttp.WSMsgType.CLOSE
        assert ws.close_code == aiohttp.WSCloseCode.MESSAGE_TOO_BIG


async def test_an_abandoned_websocket_handshake_is_not_logged_as_an_error(port):
    upgrade = (b"Upgrade: websocket", b"Connection: upgrade", b"Sec-WebSocket-Version: 13")
    head = (b"GET /socket HTTP/1.1", b"Host: voter", GOOD, *upgrade, b"Sec-WebSocket-Key: " + b"A" * 22 + b"==")
    with structlog.testing.capture_logs() as lines:
        with sockets.create_connection(("127.0.0.1", port)) as peer:  # closed before the listener accepts it
            peer.sendall(b"\r\n".join(head) + b"\r\n\r\n")
        assert (await send_raw(port, request_bytes("GET", "/socket", GOOD))).status == 426
    assert lines == []


async def test_a_websocket_handler_exception_only_closes_the_socket(port: int) -> None:
    headers = {"Authorization": f"Bearer {TOKEN.decode()}"}
    with structlog.testing.capture_logs() as lines:
        async with aiohttp.ClientSession() as session:
            ws = await session.ws_connect(f"http://127.0.0.1:{port}/socket", headers=headers)
            assert (await ws.receive()).data == "ann"
            await ws.send_bytes(b"break")
            assert (await ws.receive()).type in {aiohttp.WSMsgType.CLOSED, aiohttp.WSMsgType.CLOSE}
            await ws.close()
    assert [line["event"] for line in lines] == ["handler failed"]
    assert "SECRET" not in repr(lines)


def test_a_port_in_use_gives_a_one_line_error_before_serving(socket: sockets.socket) -> None:
    port = socket.getsockname()[1]
    refusal = rf"^cluster listener: 127\.0\.0\.1:{port} is in use; .*\[listen\]$"
    with pytest.raises(Unfit, match=refusal), bind_socket("cluster", "127.0.0.1", port):
        raise AssertionError("bound twice")


@pytest.mark.parametrize("host", ["192.0.2.1", "nowhere.invalid"])
def test_binding_a_non_local_address_gives_a_one_line_error(host: str) -> None:
    refusal = rf"^cluster listener: cannot listen on {host}:0 \(.+\); correct the address under \[listen\]$"
    with pytest.raises(Unfit, match=refusal), bind_socket("cluster", host, 0):
        raise AssertionError("bound elsewhere")


def test_a_released_address_can_be_bound_again() -> None:
    with bind_socket("cluster", "127.0.0.1", 0) as first:
        port = first.getsockname()[1]
    with bind_socket("cluster", "127.0.0.1", port) as second:
        assert second.getsockname()[1] == port


async def test_close_terminates_idle_connections_and_open_requests(
    listener: Listener, port: int, server: Server
) -> None:
    _reader, idle = await asyncio.open_connection("127.0.0.1", port)
    async with asyncio.TaskGroup() as group:
        hanging = group.create_task(_expect_the_end(port))
        await server.entered.wait()
        async with asyncio.timeout(10):
            await listener.close()
        assert await hanging == b""
    assert await _reader.read() == b""
    idle.close()
    with pytest.raises(OSError, match="Connect call failed"):
        await asyncio.open_connection("127.0.0.1", port)
    await listener.close()


async def test_close_lets_a_request_that_is_nearly_done_finish(listener: Listener, port: int, server: Server) -> None:
    async with asyncio.TaskGroup() as group:
        answer = group.create_task(send_raw(port, request_bytes("GET", "/hang", GOOD)))
        await server.entered.wait()
        server.released.set()
        await listener.close()
    assert answer.result().status == 200


async def _expect_the_end(port: int) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(request_bytes("GET", "/hang", GOOD))
    received = await reader.read()
    writer.close()
    return received
