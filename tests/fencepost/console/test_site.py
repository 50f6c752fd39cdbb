"""The console's sessions, access control and responses, with in-memory voters."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from html import unescape
from itertools import count
from urllib.parse import urljoin

import aiohttp
import pytest
from aiohttp import web
from yarl import URL

from fencepost.cluster.http.auth import Authenticator
from fencepost.console.access.sessions import Session
from fencepost.console.context import PageContext
from fencepost.runner.management.api.routes import StdinHandler
from tests.support import incident
from tests.support.console import Console, console
from tests.support.management import OPERATOR, TOKENS, VIEWER

ROLES = ("operator", "recovery", "viewer")
NOW = datetime(2026, 12, 17, 3, 12, 40, tzinfo=UTC)


async def test_every_page_requires_sign_in() -> None:
    async with console() as site:
        text = await site.get()
        assert "Sign in" in text
        assert "ops/nightly-backup" not in text
        assert "nobody" not in site.voters.requests


async def test_a_user_signs_in_with_their_own_credential() -> None:
    async with console() as site:
        answer = await site.sign_in(VIEWER)
        assert answer.status == 200
        assert "Signed in as <b>vera</b>, viewer" in await site.get()
        assert site.http.cookie_jar.filter_cookies(URL(site.url))["fencepost-test"].value != TOKENS[VIEWER].decode()


@pytest.mark.parametrize(
    ("token", "says"),
    [
        ("no-such-token-000001", "unknown, expired or revoked"),
        ("worker-token-000004", "worker or voter credential"),
        ("", "Invalid token"),
        ("Grüße, dies ist keiner", "Invalid token"),
    ],
)
async def test_a_failed_sign_in_shows_the_reason(token: str, says: str) -> None:
    async with (
        console() as site,
        site.http.post(
            f"{site.url}sign-in", data={"token": token}, headers={"Sec-Fetch-Site": "same-origin"}
        ) as answer,
    ):
        assert says in await answer.text()
        assert "Set-Cookie" not in answer.headers


async def test_a_sign_in_link_works_once() -> None:
    async with console() as site:
        bearer = {"Authorization": f"Bearer {TOKENS[VIEWER].decode()}"}
        async with site.http.post(f"{site.url}link", headers=bearer) as answer:
            address = await answer.text()
        assert "Signed in as <b>vera</b>" in await site.get(address)
        site.http.cookie_jar.clear()
        assert "already used" in await site.get(address)
        async with site.http.post(f"{site.url}link", headers={"Host": "evil.example", **bearer}) as answer:
            assert answer.status == 403


async def test_signing_out_forgets_the_credential() -> None:
    async with console() as site:
        await site.sign_in()
        await site.post("sign-out")
        text = await site.get()
        assert "Sign in" in text
        assert "session expired" not in text
        assert not site.site.auth.sessions._by_digest


async def test_a_session_lost_to_a_restart_is_explained() -> None:
    async with console() as site:
        assert "session expired" not in await site.get()
        await site.sign_in()
        site.site.auth.sessions._by_digest.clear()  # as a new process has none
        assert "session expired" in await site.get("runs")


async def test_a_session_ends_with_its_credential() -> None:
    owner, follower = incident.voters(incident.build_incident().db)
    async with console((owner, follower)) as site:
        await site.sign_in()
        others = Authenticator([(who, token) for who, token in TOKENS.items() if who != OPERATOR])
        site.voters.handlers.update(
            {each.node.name: StdinHandler(each.management, others) for each in (owner, follower)}
        )
        async with site.http.get(f"{site.url}?live=1") as stream:
            assert stream.status == 401, "an open page asks its reader to sign in"
        assert not site.site.auth.sessions._by_digest
        assert "ops/nightly-backup" not in await site.get()


async def test_a_cross_origin_request_is_rejected() -> None:
    async with console() as site:
        await site.sign_in()
        for headers in (
            {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-site"},
            {"Origin": "http://evil.example"},
            {"Origin": "null"},
            {},
        ):
            async with site.http.post(f"{site.url}zone", data={"zone": "own"}, headers=headers) as answer:
                assert answer.status == 403, headers
        async with site.http.get(site.url, headers={"Host": "evil.example"}) as answer:
            assert answer.status == 403
        async with site.http.get(site.url, headers={"Host": "jobs.example.org"}) as answer:
            assert answer.status == 200


async def test_the_now_page_shows_what_needs_attention_and_what_did_not_run() -> None:
    async with console() as site:
        await site.sign_in()
        text = await site.get()
        assert " problems need attention" in text
        assert "ops/nightly-backup" in text
        assert "billing/invoices" in text
        assert "exit 75, after 3 attempts" in text


async def test_untrusted_content_is_escaped() -> None:
    async with console() as site:
        await site.sign_in(zone='"><script>alert(1)</script>')
        text = await site.get('?x="><script>alert(2)</script>')
        assert "<script>alert" not in text
        assert not re.search(r"<[^>]+ (style|on[a-z]+)=", text)
        assert "<q>fatal\ufffd: gave up" in text, "what a command wrote turns nothing around"


async def test_unavailable_data_is_never_shown_as_empty() -> None:
    async with console() as site:
        await site.sign_in()
        site.voters.unreachable.update({"node1", "node2"})
        site.site.auth.sessions.get(_cookie(site)).account._cache.clear()
        text = await site.get()
        assert "Unavailable." in text
        assert "No action needed" not in text


async def test_a_stale_response_is_marked_stale() -> None:
    now = [1_781_665_960_000]
    async with console(now_ms=lambda: now[0]) as site:
        await site.sign_in()
        assert "Live, " in await site.get()
        site.voters.unreachable.update({"node1", "node2"})
        now[0] += 48_000
        text = await site.get()
        assert "48 s old" in text
        assert "<b>Not live.</b>" in text
        assert "ops/nightly-backup" in text, "what was known stays"


async def test_an_open_page_receives_live_updates() -> None:
    async with console() as site:
        await site.sign_in()
        async with site.http.get(f"{site.url}?live=1") as stream:
            assert stream.headers["Content-Type"] == "text/event-stream"
            first = await stream.content.readuntil(b"\n\n")
            assert b'<hx-partial hx-target="#verdict" hx-swap="innerMorph">' in first
            assert all(line.startswith(b"data: ") for line in first.splitlines() if line)
            second = await stream.content.readuntil(b"\n\n")
            assert b"#fresh" in second
            assert b"#verdict" not in second, "nothing is new there"


def test_actions_that_voters_would_reject_are_hidden() -> None:
    seen = {
        role: PageContext(Session(None, "x", role, False), {}, NOW).may_call("POST", "/v1/cancel") for role in ROLES
    }
    assert seen == {"operator": True, "recovery": False, "viewer": False}
    tenant = PageContext(Session(None, "x", "operator", True), {}, NOW)
    assert (tenant.may_call("POST", "/v1/cancel"), tenant.may_call("POST", "/v1/freeze")) == (True, False)


async def test_a_change_is_shown_as_done_not_done_or_unknown() -> None:
    async with console() as site:
        await site.sign_in()
        question = await site.get("act/cancel?run_id=019b76da-a800-8000-8000-000000000001&schedule=ops/ping")
        key = re.search(r'name="key" value="([^"]+)"', question)
        assert key is not None
        fields = {"run_id": "019b76da-a800-8000-8000-000000000001", "key": key[1], "because": "blocks the shop"}
        assert "Done." in await _text(site, fields)
        assert site.voters.requests[-1].target == "/v1/cancel?because=blocks+the+shop"
        # The browser never got that page, and submits the same form during an outage.
        site.voters.unreachable.update({"node1", "node2"})
        repeated = await _text(site, fields)
        assert "Outcome unknown." in repeated
        assert f'value="{key[1]}"' in repeated
        assert "Not done." in await _text(site, fields | {"key": site.site.keys.issue()})


async def test_a_retry_stays_unknown_at_the_console_that_issued_a_key_which_another_sent() -> None:
    async with console() as issuer, console() as other:
        await issuer.sign_in()
        await other.sign_in()
        other.voters.losing_responses.update({"node1", "node2"})
        issuer.voters.unreachable.update({"node1", "node2"})
        page = await _text(other, {"run_id": "019b76da-a800-8000-8000-000000000001", "key": issuer.site.keys.issue()})
        form = dict(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', page))
        assert "Outcome unknown." in await _text(issuer, form)


async def test_a_lost_change_is_repeated_at_another_voter() -> None:
    async with console() as site:
        await site.sign_in()
        first, second = site.site.auth.voters.selector.candidates()
        site.voters.losing_responses.add(first)
        fields = {"run_id": "019b76da-a800-8000-8000-000000000001", "key": site.site.keys.issue()}
        assert "Done." in await _text(site, fields)
        assert [each.voter for each in site.voters.requests if each.method == "POST"] == [first, second]


async def _text(site: Console, fields: dict[str, str]) -> str:
    async with site.http.post(
        f"{site.url}act/cancel", data=fields, headers={"Sec-Fetch-Site": "same-origin"}
    ) as answer:
        return await answer.text()


def _cookie(site: Console) -> str:
    return site.http.cookie_jar.filter_cookies(URL(site.url))["fencepost-test"].value


async def test_links_work_under_a_proxy_path_prefix() -> None:
    async with console() as site, proxied(site, "/ops/fencepost/") as outside:
        headers = {"Host": "jobs.example.org", "Sec-Fetch-Site": "same-origin"}
        fields = {"token": TOKENS[VIEWER].decode(), "back": "?x=1"}
        async with site.http.post(f"{outside}sign-in", data=fields, headers=headers) as answer:
            assert answer.url.path_qs == "/ops/fencepost/?x=1"
            text = await answer.text()
        assert "Signed in as" in text
        found = {urljoin(str(answer.url), unescape(each)) for each in re.findall(r'(?:href|src)="([^"#]+)"', text)}
        assert len(found) >= 5
        for each in found:
            assert each.startswith(outside)
            async with site.http.get(each) as answer:
                assert answer.status == 200, each


@asynccontextmanager
async def proxied(site: Console, path: str) -> AsyncIterator[str]:
    """Serve a console below a path, as a proxy does that takes the path off."""

    async def passed_on(request: web.Request) -> web.Response:
        url = site.url + request.path_qs.removeprefix(path)
        headers = {name: value for name, value in request.headers.items() if name != "Content-Length"}
        body = await request.read()
        async with aiohttp.request(request.method, url, data=body, headers=headers, allow_redirects=False) as answer:
            kept = {name: value for name, value in answer.headers.items() if name in {"Location", "Set-Cookie"}}
            return web.Response(
                status=answer.status, body=await answer.read(), headers=kept, content_type=answer.content_type
            )

    app = web.Application()
    app.router.add_route("*", path + "{rest:.*}", passed_on)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        yield f"http://127.0.0.1:{runner.addresses[0][1]}{path}"
    finally:
        await runner.cleanup()


@pytest.mark.parametrize("cause", ["sign-out", "expiry"])
async def test_live_updates_stop_with_the_session(cause, monkeypatch):
    monkeypatch.setattr("fencepost.console.site.UPDATE_INTERVAL_S", 0.001)
    async with console() as site:
        await site.sign_in()
        async with site.http.get(f"{site.url}?live=1") as stream:
            assert b"#verdict" in await stream.content.readuntil(b"\n\n")
            if cause == "sign-out":
                await site.post("sign-out")
            else:  # five hours pass per update, so the session expires only if updates do not count as activity
                site.site.auth.sessions.mono_s = count(0, 5 * 3_600).__next__
            messages = [await stream.content.readuntil(b"\n\n") for _ in range(20)]
            assert messages[-1] == b""
        async with site.http.get(f"{site.url}?live=1") as reconnected:
            assert reconnected.status == 401
