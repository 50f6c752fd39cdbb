"""Webhook requests, and the outcome of each response, over real sockets on loopback."""

import asyncio
import json
import resource
from base64 import b64encode
from collections.abc import Awaitable, Callable
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace
from standardwebhooks import Webhook

from fencepost.worker.capability import MINT, CapabilityMisuse, LaunchCapability
from fencepost.worker.engine.base import Refused
from fencepost.worker.engine.http.webhook_request import build_request
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol import MAX_TAIL_BYTES, SecretName
from tests.support.receiver import (
    OK,
    Receiver,
    delivery_claim,
    receiver,
    run_delivery,
    submit_delivery,
    webhook_engine,
    write_secret,
)

KEYS = [f"whsec_{b64encode(word.encode()).decode()}" for word in ("0123456789abcdef" * 2, "fedcba9876543210" * 2)]
BODY = '{"text":"ž😀\u2028e\u0301","n":1.0,"big":9007199254740993}'


async def test_c63_an_endpoint_gets_the_exact_body_and_can_verify_its_signature(tmp_path: Path) -> None:
    write_secret(tmp_path, "new", KEYS[0])
    write_secret(tmp_path, "old", KEYS[1])
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        for attempt in (1, 2):
            made = delivery_claim(at.url, BODY, attempt=attempt, sign_with=("new", "old"))
            assert (await run_delivery(engine, made)).succeeded
        first, second = at.received
    for each in (first, second):
        assert each.body == BODY.encode()
        assert (each["content-length"], each["content-type"]) == ("54", "application/json; charset=utf-8")
        for key in KEYS:
            assert Webhook(key).verify(each.body, dict(each.headers))["big"] == 9007199254740993
        assert each["x-signature"] == each["webhook-signature"]
    identity_headers = {name: first[name] for name in ("X-Idempotency-Key", "X-Schedule-Id", "X-Run-Id", "X-Attempt")}
    assert identity_headers == {"X-Idempotency-Key": "k" * 64, "X-Schedule-Id": "s", "X-Run-Id": "r1", "X-Attempt": "1"}
    assert first["x-scheduled-for"] == "2026-01-01T00:00:00Z"
    assert second["x-attempt"] == "2"
    assert first["webhook-id"] == first["x-idempotency-key"] == second["webhook-id"] == second["x-idempotency-key"]


@pytest.mark.parametrize(
    ("written", "sent_as"),
    [
        ("/a%2Fb/../c/./;x=%7E%7e?q=a+b%20c&&=&x", "/a%2Fb/../c/./;x=%7E%7e?q=a+b%20c&&=&x"),
        ("//twice//?", "//twice//?"),
        ("/?a?b=/c%zz%", "/?a?b=/c%zz%"),
        ("?only=query", "/?only=query"),
        ("", "/"),
        ("/with#a-fragment", "/with"),
    ],
)
async def test_a_url_is_sent_byte_for_byte(tmp_path: Path, written: str, sent_as: str) -> None:
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        assert (await run_delivery(engine, delivery_claim(at.url + written))).succeeded
    assert at.received[0].line == f"POST {sent_as} HTTP/1.1"


async def test_custom_headers_are_added_but_never_override_ours(tmp_path: Path) -> None:
    write_secret(tmp_path, "token", "Bearer t0ken")
    own = {
        "Authorization": SecretName("token"),
        "content-type": "text/plain",
        "x-idempotency-key": "mine",
        "WEBHOOK-ID": "mine",
        "X-Signature": "mine",
        "X-Mine": "ž",
    }
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        assert (await run_delivery(engine, delivery_claim(at.url, headers=own))).succeeded
    (got,) = at.received
    assert (got["authorization"], got["content-type"]) == ("Bearer t0ken", "text/plain")
    assert got["x-mine"].encode("latin-1").decode() == "ž"
    assert got["x-idempotency-key"] == got["webhook-id"] == "k" * 64
    assert {"x-signature", "webhook-signature"}.isdisjoint(got.names()), "it is not signed"
    assert got["accept-encoding"] == "identity"


async def test_user_and_password_of_a_url_are_sent_as_credentials(tmp_path: Path) -> None:
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        url = at.url.replace("//", "//ann:p%40ss%3Aw%C5%BE@")
        assert (await run_delivery(engine, delivery_claim(url))).succeeded
        assert (await run_delivery(engine, delivery_claim(url, headers={"authorization": "Mine"}))).succeeded
    assert at.received[0]["authorization"] == f"Basic {b64encode('ann:p@ss:wž'.encode()).decode()}"
    assert at.received[1]["authorization"] == "Mine"
    assert at.received[0]["host"] == f"127.0.0.1:{at.port}"


async def reset(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()


async def hang_up(writer: asyncio.StreamWriter) -> None:
    writer.close()


@pytest.mark.parametrize(
    ("answer", "reason", "status", "words"),
    [
        (b"HTTP/1.1 204 No Content\r\n\r\n", None, 204, ""),
        (b"HTTP/1.1 200 OK\r\n\r\nuntil it ends", None, 200, ""),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK, None, 200, ""),
        (b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 3\r\n\r\nno!", None, 200, ""),
        (b"HTTP/1.1 500 Oops\r\nContent-Length: 4\r\n\r\nwhy?", "http", 500, "why?"),
        (b"HTTP/1.1 410 Gone\r\nContent-Length: 0\r\n\r\n", "http", 410, ""),
        (b"HTTP/1.1 304 Not Modified\r\n\r\n", "http", 304, ""),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nhalf", "no_answer", 200, "truncated"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nha", "no_answer", 200, "truncated"),
        (b"HTTP/1.1 200 OK\r\nContent-Le", "no_answer", None, "without a response"),
        (b"SSH-2.0-OpenSSH_9.9\r\n", "no_answer", None, "invalid HTTP"),
        (b"HTTP/1.1 200 OK\r\nX: " + b"x" * 100_000 + b"\r\n\r\n", "no_answer", None, "invalid HTTP"),
        (hang_up, "no_answer", None, "without a response"),
        (reset, "no_answer", None, "without a response"),
    ],
)
async def test_only_a_complete_2xx_is_success(
    tmp_path: Path,
    answer: bytes | Callable[[asyncio.StreamWriter], Awaitable[None]],
    reason: str | None,
    status: int | None,
    words: str,
) -> None:
    async with receiver(answer) as at, webhook_engine(tmp_path) as engine:
        outcome = await run_delivery(engine, delivery_claim(at.url))
    assert (outcome.succeeded, outcome.reason, outcome.http_status) == (reason is None, reason, status)
    assert words in outcome.tail
    assert outcome.before_stop
    assert len(at.received) == 1, "it is sent once, whatever comes back"


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_c61_a_redirect_is_a_failure_that_shows_where_it_leads(tmp_path: Path, status: int) -> None:
    async with receiver() as other, webhook_engine(tmp_path) as engine:
        head = f"HTTP/1.1 {status} Elsewhere\r\nLocation: {other.url}/final\r\nContent-Length: 0\r\n\r\n"
        async with receiver(head.encode()) as at:
            outcome = await run_delivery(engine, delivery_claim(at.url))
    assert (outcome.succeeded, outcome.reason, outcome.http_status) == (False, "http", status)
    assert outcome.tail == f"Location: {other.url}/final\n"
    assert other.received == []


async def test_one_timeout_covers_the_whole_attempt(tmp_path: Path) -> None:
    async def drips(writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        while True:
            writer.write(b".")
            await writer.drain()
            await asyncio.sleep(0.01)

    async def is_silent(_: asyncio.StreamWriter) -> None:
        await asyncio.Event().wait()

    async def goes_on_and_on(writer: asyncio.StreamWriter) -> None:
        while True:
            writer.write(b"HTTP/1.1 103 Early Hints\r\n\r\n")
            await writer.drain()
            await asyncio.sleep(0.01)

    for answer, status in ((drips, 200), (is_silent, None), (goes_on_and_on, None)):
        async with receiver(answer) as at, webhook_engine(tmp_path) as engine:
            outcome = await run_delivery(engine, delivery_claim(at.url, timeout_ms=200))
            if answer is not is_silent and at.request_arrived.is_set():
                await at.hung_up.wait()
        assert (outcome.succeeded, outcome.reason) == (False, "timeout")
        assert outcome.http_status in {status, None}, "a busy machine may not have come so far"
        assert "0.2 s" in outcome.tail


async def test_a_huge_response_is_not_read_in_full(tmp_path: Path) -> None:
    written = 0

    async def gushes(writer: asyncio.StreamWriter) -> None:
        nonlocal written
        writer.write(b"HTTP/1.1 %d X\r\nContent-Length: 10000000000\r\n\r\n" % status)
        while True:
            writer.write(b"x" * 65_536)
            await writer.drain()
            written += 65_536

    for status in (200, 500):
        async with receiver(gushes) as at, webhook_engine(tmp_path) as engine:
            before = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
            outcome = await run_delivery(engine, delivery_claim(at.url))
            await at.hung_up.wait()
        assert outcome.succeeded is (status == 200)
        assert len(outcome.tail) == (0 if status == 200 else MAX_TAIL_BYTES)
        assert written < 64 << 20
        assert resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - before < 32 << 10  # KiB


async def test_every_response_yields_an_outcome(tmp_path: Path) -> None:
    draw = Random(15)
    whole = b"HTTP/1.1 503 Busy\r\nRetry-After: 7\r\nSet-Cookie: a=b\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n"
    pieces = [
        b"\r\n",
        b"\0",
        b"\xff",
        b": ",
        b"HTTP/1.1 200 OK",
        b"Content-Length: -1",
        b"Location: http://[",
        b"9" * 40,
    ]
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        for _ in range(300):
            answer = bytearray(whole)
            for _ in range(draw.randrange(1, 5)):
                place = draw.randrange(len(answer))
                answer[place : place + draw.randrange(9)] = draw.choice(pieces)
            at.answer = bytes(answer)
            outcome = await run_delivery(engine, delivery_claim(at.url))
            assert outcome.succeeded or outcome.reason in {"http", "no_answer"}, bytes(answer)


async def test_a_response_is_shown_with_secrets_masked(tmp_path: Path) -> None:
    response = b"HTTP/1.1 409 X\r\n\r\nledger T0B1x9 of abcdefgh is closed for production: /hooks/ledger/T0B1x9"
    async with receiver(response) as at, webhook_engine(tmp_path) as engine:
        made = delivery_claim(f"{at.url}/hooks/ledger/T0B1x9", headers={"X-Password": "abcdefgh"})
        outcome = await run_delivery(engine, made)
    assert outcome.tail == "ledger [hidden] of [hidden] is closed for production: [hidden]"


# ---- stopping, and what is not sent at all


async def test_a_stop_closes_the_connection_but_an_earlier_response_counts(tmp_path: Path) -> None:
    async def waits(_: asyncio.StreamWriter) -> None:
        await asyncio.Event().wait()

    async with receiver(waits) as at, webhook_engine(tmp_path) as engine:
        work = await submit_delivery(engine, delivery_claim(at.url))
        async with asyncio.TaskGroup() as group:
            observed = group.create_task(work.observe())
            await at.request_arrived.wait()
            work.stop()
        assert (observed.result().succeeded, observed.result().before_stop) == (False, False)
        assert observed.result().result == "unknown"
        at.answer = OK
        work = await submit_delivery(engine, delivery_claim(at.url))
        outcome = await work.observe()
        work.stop()
        assert (outcome.succeeded, outcome.before_stop) == (True, True)
        stopped_before = await submit_delivery(engine, delivery_claim(at.url))
        stopped_before.stop()
        assert (await stopped_before.observe()).reason == "not_started"
    assert len(at.received) == 2


async def test_a_capability_sends_one_delivery_of_its_own_attempt(tmp_path: Path) -> None:
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        capability = LaunchCapability("r1", 1, 7, mint=MINT)
        await (await engine.submit(capability, delivery_claim(at.url))).observe()
        with pytest.raises(CapabilityMisuse):
            await engine.submit(capability, delivery_claim(at.url))
        late = LaunchCapability("r1", 1, 7, mint=MINT, expires_at_s=0.0)
        assert (await (await engine.submit(late, delivery_claim(at.url))).observe()).reason == "not_started"
    assert len(at.received) == 1


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        ({"url": "file:///etc/passwd"}, "url"),
        ({"url": "ftp://127.0.0.1/"}, "url"),
        ({"url": "http://127.0.0.1/ HTTP/1.1\r\nX: y"}, "url"),
        ({"url": "http://127.0.0.1/\n"}, "url"),
        ({"url": "http://bücher.example/"}, "ASCII"),
        ({"url": "http:///path"}, "url"),
        ({"url": "http://127.0.0.1:99999/"}, "port"),
        ({"url": "http://::1/"}, "host"),
        ({"url": SecretName("absent")}, "absent"),
        ({"headers": {"X": "a\r\nY: b"}}, "'X'"),
        ({"headers": {"X Y": "a"}}, "'X Y'"),
        ({"headers": {"Content-Length": "1"}}, "Content-Length"),
        ({"headers": {"transfer-encoding": "chunked"}}, "transfer-encoding"),
        ({"headers": {"X": SecretName("absent")}}, "absent"),
        ({"sign_with": ("absent",)}, "absent"),
        ({"sign_with": ("weak",)}, "weak"),
        ({"sign_with": ("words",)}, "words"),
    ],
)
async def test_an_unsendable_webhook_is_refused_with_advice(tmp_path: Path, wrong: dict, words: str) -> None:
    write_secret(tmp_path, "weak", "whsec_c2hvcnQ=")
    write_secret(tmp_path, "words", "correct horse battery staple, and more")
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        with pytest.raises(Refused, match=words) as refused:
            await submit_delivery(engine, delivery_claim(**({"url": at.url} | wrong)))
    assert at.received == []
    for never in ("c2hvcnQ", "correct horse", "a\r\nY", "etc/passwd"):
        assert never not in str(refused.value)


# ---- C84: what is secret stays so, whatever happens


MARK = "m4rker"


def marked(at: Receiver) -> dict:
    return {
        "url": at.url.replace("//", f"//{MARK}-user:{MARK}-password@") + f"/{MARK}-path/x?{MARK}-query=1",
        "headers": {"Authorization": f"Bearer {MARK}-token", "X-Api-Key": SecretName("api")},
        "sign_with": ("key",),
    }


async def test_c84_no_secret_is_shown_however_an_endpoint_echoes_it(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    write_secret(tmp_path, "api", f"{MARK}/api+key")
    write_secret(tmp_path, "key", KEYS[0])
    outcomes = []

    async def speaks_no_tls(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"no TLS")
        writer.close()

    async def echoes(writer: asyncio.StreamWriter) -> None:
        got = at.received[-1]
        echoed = "\n".join(
            [got.line, *(f"{name}: {value}" for name, value in got.headers), got["x-api-key"].replace("/", r"\/")]
        )
        writer.write(b"HTTP/1.1 500 X\r\nLocation: %s\r\n\r\n%s" % (got.line.split(" ")[1].encode(), echoed.encode()))

    async def is_silent(_: asyncio.StreamWriter) -> None:
        await asyncio.Event().wait()

    asyncio.get_running_loop().set_debug(True)
    async with receiver() as at, webhook_engine(tmp_path) as engine:
        for answer in (echoes, reset, is_silent, b"nonsense\r\n\r\n"):
            at.answer = answer
            work = await submit_delivery(
                engine, delivery_claim(**marked(at), timeout_ms=100 if answer is is_silent else 60_000)
            )
            outcomes.append(await work.observe())
            assert MARK not in repr(vars(work) if hasattr(work, "__dict__") else work)
        elsewhere = marked(at)
        elsewhere["url"] = elsewhere["url"].replace("127.0.0.1", "no-such-name.invalid")
        outcomes.append(await run_delivery(engine, delivery_claim(**elsewhere)))
        elsewhere["url"] = elsewhere["url"].replace("no-such-name.invalid", "10.0.0.1")
        outcomes.append(await run_delivery(engine, delivery_claim(**elsewhere)))
        server = await asyncio.start_server(speaks_no_tls, "127.0.0.1", 0)
        at.port = server.sockets[0].getsockname()[1]
        elsewhere["url"] = marked(at)["url"].replace("http", "https")
        outcomes.append(await run_delivery(engine, delivery_claim(**elsewhere)))
        server.close()
    assert [each.reason for each in outcomes] == [
        "http",
        "no_answer",
        "timeout",
        "no_answer",
        "no_connection",
        "refused",
        "no_connection",
    ]
    outcome_text = "\n".join(repr(each) for each in outcomes)
    assert MARK not in outcome_text
    assert "500" in outcome_text
    assert "127.0.0.1" in outcome_text
    out, err = capfd.readouterr()
    assert MARK not in out + err


ECHOES = {
    "body": lambda body: body,
    "body_as_json_string": lambda body: json.dumps({"rejected": body}),
    "body_as_utf8_json_string": lambda body: json.dumps({"rejected": body}, ensure_ascii=False),
    "parsed_body": lambda body: json.dumps(json.loads(body)),
    "value": lambda body: json.loads(body)["key"],
}


@pytest.mark.parametrize("echo", ECHOES)
@pytest.mark.parametrize("special", ["\n", '"', "\\", "\t", "\x1b", "\x7f", 'é"', "\u2028", "😀"])
async def test_a_secret_field_is_masked_in_its_json_encoding(tmp_path, special, echo):
    async def reject(writer):
        writer.write(b"HTTP/1.1 400 X\r\n\r\n" + ECHOES[echo](at.received[-1].body.decode()).encode())

    write_secret(tmp_path, "key", f"QQ{special}ZZ")
    async with receiver(reject) as at, webhook_engine(tmp_path) as engine:
        made = delivery_claim(at.url)
        target = replace(made.target, secret_fields={"key": SecretName("key")})
        tail = (await run_delivery(engine, replace(made, target=target))).tail
    assert ("[hidden]" in tail, "QQ" in tail, "ZZ" in tail) == (True, False, False), tail


@pytest.mark.parametrize(
    ("host", "headers", "expected"),
    [
        ("discord.com", {}, "DiscordBot (Fencepost, 1)"),
        ("canary.discord.com", {}, "DiscordBot (Fencepost, 1)"),
        ("discord.com", {"user-agent": "mine"}, "mine"),
        ("notdiscord.com", {}, "Fencepost"),
    ],
)
def test_a_request_for_discord_has_the_user_agent_that_it_requires(tmp_path, host, headers, expected):
    request = build_request(delivery_claim(f"https://{host}/hook", headers=headers), SecretFiles(tmp_path), now_ms=0)
    assert request.headers.getall("User-Agent") == [expected]
