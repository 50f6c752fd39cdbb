"""Webhooks and remote jobs against the behaviour of ordinary HTTP servers."""

import asyncio
import hmac
from base64 import b64encode

import pytest
from msgspec.structs import replace

from fencepost.errors import InputError
from fencepost.models.definitions import EndpointBody
from fencepost.runner.management.definitions.endpoint import endpoint_spec
from fencepost.runner.management.definitions.policies import InvalidDefinition
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.schedules.schedule_file import load_schedules
from fencepost.worker.capability import MINT, LaunchCapability
from fencepost.worker.engine.base import Refused, TemporarilyRefused
from fencepost.worker.engine.http.remote import RemoteEngine, RemoteJob
from fencepost.worker.engine.http.remote_response import EngineResponse, parse_status
from fencepost.worker.engine.http.webhook_request import build_request
from fencepost.worker.engine.secret_files import SecretFiles
from fencepost.worker.protocol.targets import IDEMPOTENT_EXTENSION, extensions_of
from tests.support.clock import VirtualClock, simulate
from tests.support.receiver import delivery_claim, receiver, run_delivery, webhook_engine, write_secret
from tests.support.remote_engines import remote_claim, remote_engine

METHODS = pytest.mark.parametrize("method", ["GET", "POST", "PUT", "PATCH", "DELETE"])


def response(status, headers="", body=""):
    return f"HTTP/1.1 {status} X\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode()


def with_method(claim, method):
    return replace(claim, target=replace(claim.target, method=method))


@METHODS
async def test_every_method_carries_the_idempotency_key_and_a_signature(tmp_path, method):
    key = bytes(range(32))
    write_secret(tmp_path, "signing", f"whsec_{b64encode(key).decode()}")
    async with receiver() as server, webhook_engine(tmp_path) as engine:
        claim = with_method(delivery_claim(f"{server.url}/cron?a=1", sign_with=("signing",)), method)
        assert (await run_delivery(engine, claim)).succeeded
    (request,) = server.received
    assert (request.line, request.body) == (f"{method} /cron?a=1 HTTP/1.1", b"" if method == "GET" else b"{}")
    assert ("content-type" in request.names()) == (method != "GET")
    assert request["X-Idempotency-Key"] == claim.idempotency_key
    signed = f"{claim.idempotency_key}.{request['webhook-timestamp']}.".encode() + request.body
    assert request["webhook-signature"] == f"v1,{b64encode(hmac.digest(key, signed, 'sha256')).decode()}"


@METHODS
async def test_a_dropped_connection_is_not_retried_within_an_attempt(tmp_path, method):
    async with receiver(b"") as server, webhook_engine(tmp_path) as engine:
        outcome = await run_delivery(engine, with_method(delivery_claim(server.url), method))
    assert (outcome.reason, len(server.received)) == ("no_answer", 1)


def webhook_spec(folder, keys):
    file = folder / "schedules.toml"
    file.write_text(f'[[schedule]]\nnamespace = "a"\nname = "b"\nevery = "1h"\nwebhook = {{ endpoint = "c", {keys} }}')
    return spec_of(load_schedules(file).schedules[0], Calendars.of([]), "")


@pytest.mark.parametrize(("method", "needs"), [("POST", set()), ("GET", {"webhook.method"})])
def test_only_a_method_other_than_post_needs_upgraded_workers(tmp_path, method, needs):
    spec = webhook_spec(tmp_path, f'method = "{method}"')
    assert extensions_of(spec.target) == {IDEMPOTENT_EXTENSION, *needs}


@pytest.mark.parametrize(("keys", "error"), [('method = "GET", body = "x"', "no body"), ('method = "get"', "GET")])
def test_an_invalid_method_or_a_get_with_a_body_is_rejected(tmp_path, keys, error):
    with pytest.raises(InputError, match=error):
        webhook_spec(tmp_path, keys)


async def test_large_response_headers_are_accepted(tmp_path):
    answer = response(200, f"Content-Security-Policy: {'a' * 60_000}\r\n")
    async with receiver(answer) as server, webhook_engine(tmp_path) as engine:
        assert (await run_delivery(engine, delivery_claim(server.url))).succeeded


def test_a_user_without_a_password_is_followed_by_a_colon(tmp_path):
    request = build_request(delivery_claim("http://apikey@127.0.0.1/"), SecretFiles(tmp_path), now_ms=0)
    assert request.headers["Authorization"] == "Basic YXBpa2V5Og=="


@pytest.mark.parametrize(
    ("url", "header"),
    [
        *(("http://localhost", name) for name in ("Host", "content-length", "Proxy-Authorization", "TE", "a b")),
        *(
            (f"http://{rest}", "Accept")
            for rest in ("localhost/café", "a..test", "127.1", "localhost:0", "[x]", "a\\b")
        ),
    ],
)
def test_apply_rejects_whatever_sending_rejects(tmp_path, url, header):
    with pytest.raises(Refused) as sending:
        build_request(delivery_claim(url, headers={header: "x"}), SecretFiles(tmp_path), now_ms=0)
    with pytest.raises(InvalidDefinition) as applying:
        endpoint_spec(EndpointBody(namespace="a", name="hook", sign_with=(), url=url, headers={header: "x"}))
    assert str(sending.value) == f"endpoint hook: {applying.value}"


async def remote_outcome(folder, submission, status=b""):
    async with receiver(submission) as server, remote_engine(folder) as engine, asyncio.timeout(20):
        work = await engine.submit(LaunchCapability("r1", 1, 7, mint=MINT), remote_claim(server.url))
        server.answer = status
        return await work.observe(), [each.line.split()[:2] for each in server.received]


@pytest.mark.parametrize("status", [302, 303])
async def test_a_redirect_to_a_result_does_not_prove_that_nothing_started(folder, status):
    done = response(200, body='{"state": "succeeded"}')
    outcome, requests = await remote_outcome(folder, response(status, "Location: /result\r\n"), done)
    assert outcome.succeeded
    assert requests == [["POST", "/"], ["GET", "/?submission=c/r1/1"]]


async def test_a_long_status_message_is_truncated_after_parsing(folder):
    failed = response(200, body=f'{{"message": "{"x" * 500_000}", "state": "failed"}}')
    outcome, _ = await remote_outcome(folder, response(202), failed)
    assert (outcome.reason, outcome.tail) == ("remote", "x" * 1024)


async def test_a_throttled_submission_reports_retry_after(folder):
    with pytest.raises(TemporarilyRefused) as throttled:
        await remote_outcome(folder, response(429, "Retry-After: 120\r\n"))
    assert throttled.value.retry_after_ms == 120_000


def test_a_throttled_status_poll_waits_for_retry_after(folder):
    answers = [
        EngineResponse("engine", 503, b"", (), 120_000),
        EngineResponse("engine", 200, b'{"state": "failed"}', (), None),
    ]
    polled_s = []

    class Throttling(RemoteEngine):
        async def fetch_status(self, *_):
            polled_s.append(self.clock.mono_s())
            return parse_status(answers.pop(0)), None

    async def observe():
        engine = Throttling(SecretFiles(folder), networks=(), clock=VirtualClock(0))
        await RemoteJob(engine, remote_claim("http://127.0.0.1"), None, 0).observe()

    simulate(observe)
    assert polled_s[1] - polled_s[0] == pytest.approx(120)
