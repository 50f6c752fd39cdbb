"""The console forwards only allowed routes, adds no privilege and never hides an unknown outcome."""

import re
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import test_utils, web
from yarl import URL

from fencepost.client.aio import async_client
from fencepost.cluster.http.waiters import WaiterQuota
from fencepost.console import api_proxy
from fencepost.console.access import links
from fencepost.failover.selector import VoterSelector
from fencepost.runner.authorization import MANAGEMENT
from tests.support.console import console
from tests.support.management import KEY, OPERATOR, TOKENS, VIEWER
from tests.support.scripted_voter import (
    ScriptedVoter,
    closed_url,
    hangs_up,
    problem,
    resets,
    responds_json,
    responds_raw,
    sends,
)

CALLER = {"Authorization": "Bearer token-of-the-caller", "Idempotency-Key": KEY}
LOCAL_ONLY = re.compile(
    r"/(?!v1/)|/v1/(apply/refusal|attest|backup|credentials|join|voters|clock|(un)?freeze|(un)?drain)"
)


@asynccontextmanager
async def proxy_to(*urls, max_waiters=2):
    """Yield a function that sends a request through a proxy and returns the complete response."""
    async with async_client(VoterSelector(urls, float)) as voters, aiohttp.ClientSession() as http:
        app = web.Application()
        app.router.add_route("*", "/{route:.*}", api_proxy.ApiProxy(voters, WaiterQuota(max_waiters)).handle)
        async with test_utils.TestServer(app) as server:

            async def send(method, target, headers=CALLER, **more):
                url = URL(f"http://127.0.0.1:{server.port}{target}", encoded=True)
                response = await http.request(method, url, headers=headers, **more)
                await response.read()
                return response

            yield send


async def test_only_schedule_run_and_status_routes_are_forwarded():
    async with proxy_to(closed_url()) as send:
        for method, path in MANAGEMENT:
            body = await (await send(method, re.sub("[{}]", "", path))).json()
            code = "local_only" if LOCAL_ONLY.match(path) else "service_unavailable"
            assert (body["code"], body["certainty"]) == (code, "not_done"), path


@pytest.mark.parametrize(("max_waiters", "forwarded"), [(2, "wait=5.000"), (0, None)])
async def test_the_preference_to_wait_is_forwarded_within_the_quota(max_waiters, forwarded):
    with ScriptedVoter(responds_json(200, {})) as voter:
        async with proxy_to(voter.url, max_waiters=max_waiters) as send:
            assert (await send("GET", "/v1/runs/r1", CALLER | {"Prefer": "wait=60"})).status == 200
    assert voter.requests[0].headers.get("prefer") == forwarded


async def test_rejected_requests_reach_no_voter():
    with ScriptedVoter(responds_json(200, {})) as voter:
        async with proxy_to(voter.url) as send:
            for method, target, status in (
                ("HEAD", "/v1/backup", 403),
                ("GET", "/v1/%62ackup", 403),
                ("GET", "/v1/schedules/../backup", 400),
                ("GET", "/v1/runs/%2e%2e%2Fbackup", 400),
                ("GET", "/v1//backup", 404),
                ("POST", "/v1/poll", 404),
                ("PUT", "/v1/apply", 405),
            ):
                assert (await send(method, target)).status == status, target
            assert (await send("GET", "/v1/status", {"Cookie": "fencepost-7501=session"})).status == 401
            assert (await send("GET", "/v1/status", CALLER | {"Origin": "https://example.org"})).status == 403
            assert (await send("GET", "/v1/status", {"Authorization": "Bearer é"})).status == 400
        assert voter.requests == []


async def test_a_stale_read_is_passed_on_only_if_no_voter_has_a_current_one():
    stale = responds_raw(200, b'["old"]', Fencepost_Stale="40")
    with (
        ScriptedVoter(stale, stale) as isolated,
        ScriptedVoter(responds_raw(200, b'["new"]'), problem(503, "not_done")) as other,
    ):
        async with proxy_to(isolated.url, other.url) as send:
            current = await send("GET", "/v1/runs")
            assert (await current.text(), current.headers.get("Fencepost-Stale")) == ('["new"]', None)
            fallback = await send("GET", "/v1/runs")
            assert (await fallback.text(), fallback.headers.get("Fencepost-Stale")) == ('["old"]', "40")


async def test_request_and_response_pass_unchanged():
    headers = {"Retry-After": "7", "Fencepost-Next": "a/b", "Fencepost-Stale": "40", "Fencepost-Relayed": "true"}
    with ScriptedVoter(responds_raw(429, b"slow down", **headers)) as voter:
        async with proxy_to(voter.url) as send:
            response = await send("POST", "/v1/apply?because=a%26b+c", CALLER | {"Cookie": "a=b"}, data=b'{"a":  1}')
    assert (response.status, await response.text()) == (429, "slow down")
    assert {name: response.headers[name] for name in headers} == headers
    (request,) = voter.requests
    assert (request.line.split()[1], request.body) == ("/v1/apply?because=a%26b+c", b'{"a":  1}')
    assert [request.headers.get(name.lower()) for name in (*CALLER, "Cookie")] == [*CALLER.values(), None]


@pytest.mark.parametrize(
    "act", [hangs_up, resets, sends(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{"), problem(503, "unknown")]
)
async def test_another_voters_refusal_does_not_hide_an_unknown_outcome(act):
    with ScriptedVoter(act) as first, ScriptedVoter(problem(503, "not_done")) as second:
        async with proxy_to(first.url, second.url) as send:
            response = await send("POST", "/v1/trigger", json={})
    assert (response.status, (await response.json(content_type=None))["certainty"]) == (503, "unknown")
    assert second.requests[0].headers["idempotency-key"] == KEY


@pytest.mark.parametrize(
    ("method", "path", "act"),
    [
        ("POST", "/v1/trigger", problem(503, "not_done")),
        ("POST", "/v1/trigger", problem(401, "not_done")),
        ("GET", "/v1/runs", hangs_up),
        ("GET", "/v1/runs", problem(502, None)),
        ("POST", "/v1/trigger", problem(404, None)),
    ],
)
async def test_a_request_without_effect_fails_over(method, path, act):
    with ScriptedVoter(act) as first, ScriptedVoter(responds_json(200, {})) as second:
        async with proxy_to(closed_url(), first.url, second.url) as send:
            assert (await send(method, path)).status == 200


async def test_the_api_is_off_by_default():
    async with console() as site, site.http.get(f"{site.url}v1/status", headers=CALLER) as response:
        assert (response.status, (await response.json())["code"]) == (403, "api_disabled")


async def test_other_callers_cannot_evict_a_sign_in_link(monkeypatch):
    monkeypatch.setattr(links, "MAX_LINKS", 1)
    async with console() as site:
        replies = []
        for token in (TOKENS[OPERATOR], b"no-such-token-000001", TOKENS[VIEWER], TOKENS[VIEWER]):
            async with site.http.post(
                f"{site.url}link", headers={"Authorization": f"Bearer {token.decode()}"}
            ) as reply:
                replies.append((reply.status, await reply.text()))
        assert [status for status, _ in replies] == [200, 401, 200, 200]
        assert "already used or has expired" in await site.get(replies[2][1])
        assert "Signed in as <b>olga</b>" in await site.get(replies[0][1])
