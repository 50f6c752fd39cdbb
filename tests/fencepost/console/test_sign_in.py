"""Sign-in by invitation, and with a token that a proxy supplies."""

import asyncio
import hashlib
import html
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from fencepost.cluster.http.auth import Authenticator
from fencepost.config.invitation import Invitation
from fencepost.console.access.sessions import IDLE_S
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.credentials import principals_by_digest
from fencepost.runner.management.api.routes import StdinHandler
from tests.support.console import CONFIG, console
from tests.support.live_management import change, key, live_cluster
from tests.support.management import NOW_MS, OPERATOR, RECOVERY, TOKENS, VIEWER

SECRET = "s" * 64
BEN = {"name": "ben", "role": "inspector", "invitation": hashlib.sha256(SECRET.encode()).hexdigest()}
HEADER = "X-Fencepost-Token"
PROXIED = replace(CONFIG, management_urls=("node1",), token_header=HEADER)


def invitation(role="inspector", secret=SECRET):
    return Invitation(name="ben", role=role, secret=secret, admission_urls=[]).encode()


def fields(page):
    return {name: html.unescape(value) for name, value in re.findall(r'name="(\w+)" value="([^"]*)"', page)}


def token_of(principal):
    return {HEADER: TOKENS[principal].decode()}


async def submit(site, path, **form):
    return await (await site.post(path, **form)).text()


@pytest.fixture
async def invited():
    """A console, and its voter, which has invited ben and follows its stored credentials."""
    owner, follower, live = live_cluster()
    bearers, commit = Authenticator(TOKENS.items()), live.commit

    def commit_and_reload(op):
        result = commit(op)
        bearers.set_replicated(principals_by_digest(credentials.list_all(owner.db), NOW_MS))
        return result

    live.commit = commit_and_reload
    assert (await change(owner, "/v1/credentials/add", BEN, 1)).status == 200
    async with console((owner, follower), PROXIED) as site:
        site.voters.handlers["node1"] = StdinHandler(owner.management, bearers)
        yield site, owner


async def test_an_invitation_leads_to_the_linked_page_with_a_token_that_works_again(invited):
    site, _ = invited
    offer = fields(await submit(site, "sign-in", token=f" {invitation()}\n", back="runs?state=Failed"))
    assert site.voters.requests == []
    answer = await site.post("join", **offer)
    assert str(answer.url) == f"{site.url}runs?state=Failed"
    assert "Signed in as <b>ben</b>, inspector" in await answer.text()
    await site.post("sign-out")
    second = fields(await submit(site, "sign-in", token=invitation()))
    refusal = await submit(site, "join", **second)
    assert ("was already used" in refusal, second["token"] in refusal) == (True, False)
    assert "Signed in as" not in await submit(site, "sign-in", token=second["token"])
    assert "Signed in as <b>ben</b>" in await submit(site, "sign-in", token=offer["token"])
    changes = await site.get("changes")
    assert (changes.count("joined"), changes.count("was refused for reusing the invitation of")) == (1, 1)


async def test_an_invitation_that_expires_while_its_token_is_shown_leads_back_to_the_sign_in_page(invited):
    site, owner = invited
    offer = fields(await submit(site, "sign-in", token=invitation()))
    owner.clock.now_ms += 3_600_000
    refusal = await submit(site, "join", **offer)
    assert ("<h1>Sign in</h1>" in refusal, "has expired" in refusal, offer["token"] in refusal) == (True, True, False)
    assert "unknown, expired or revoked" in await submit(site, "sign-in", token=offer["token"])


async def test_an_expired_session_changes_nothing_and_signing_in_again_leads_to_the_same_page(invited):
    site, owner = invited
    await site.sign_in()
    form = fields(await site.get("act/freeze"))
    site.site.auth.sessions.mono_s = lambda: IDLE_S
    assert "Signed in as" in await site.get("cluster")
    site.site.auth.sessions.mono_s = lambda: 2 * IDLE_S + 1
    assert "Your session expired" in await submit(site, "act/freeze", **form, because="incident")
    assert not queries.head(owner.db).frozen
    answer = await site.sign_in(back=fields(await site.get("runs?state=Failed"))["back"])
    assert str(answer.url) == f"{site.url}runs?state=Failed"


async def test_a_revocation_signs_out_although_the_voter_is_slower_than_the_page(invited, monkeypatch):
    site, owner = invited
    await site.post("join", invitation=invitation(), token="a" * 64)
    await change(owner, "/v1/credentials/revoke", {"name": "ben"}, 3)
    monkeypatch.setattr("fencepost.console.account.PAGE_WAIT_S", 0)
    monkeypatch.setattr("fencepost.console.account.DEGRADED_WAIT_S", 0)
    handler, may_respond = site.voters.handlers["node1"], asyncio.Semaphore(0)

    async def answer(*request):
        await may_respond.acquire()
        return await handler.answer(*request)

    site.voters.handlers["node1"] = SimpleNamespace(answer=answer)
    assert "Signed in as <b>ben</b>" in await site.get("cluster")
    refreshes = [task for task in asyncio.all_tasks() if task.get_coro().__name__ == "_refresh"]
    for _ in refreshes:
        may_respond.release()
    await asyncio.gather(*refreshes, return_exceptions=True)
    assert "<h1>Sign in</h1>" in await site.get("cluster")


async def test_a_lost_response_does_not_lose_the_invitation(invited):
    site, owner = invited
    offer = fields(await submit(site, "sign-in", token=invitation()))
    site.voters.losing_responses.add("node1")
    page = await submit(site, "join", **offer)
    assert "No voter confirmed" in page
    site.voters.losing_responses.clear()
    assert "Signed in as <b>ben</b>" in await submit(site, "join", **fields(page))
    assert credentials.by_name(owner.db, "ben").invited.value == "used"


async def test_a_refused_request_leaves_the_invitation_unused(invited):
    site, owner = invited
    for text, token, error in [
        (invitation()[:-9], "a" * 64, "not whole"),
        (invitation(secret="é\n"), "a" * 64, "damaged"),
        (invitation(secret="t" * 64), "a" * 64, "replaced or revoked"),
        (invitation("recovery"), "a" * 64, "redeemed on a host"),
        (invitation("worker"), "a" * 64, "redeemed on a host"),
        (invitation(), "password", "altered"),
    ]:
        assert error in await submit(site, "join", invitation=text, token=token)
    form = {"invitation": invitation(), "token": "a" * 64}
    async with site.http.post(f"{site.url}join", data=form, headers={"Sec-Fetch-Site": "cross-site"}) as answer:
        assert answer.status == 403
    owner.clock.now_ms += 3_600_000
    assert "has expired" in await submit(site, "join", **form)
    assert credentials.by_name(owner.db, "ben").digest is None


async def test_the_header_is_ignored_by_default():
    async with console(live_cluster()[:2]) as site:
        assert "<h1>Sign in</h1>" in await site.get("cluster", **token_of(OPERATOR))


async def test_each_request_acts_as_the_user_whose_token_the_proxy_sent(invited):
    site, _ = invited
    for principal in (OPERATOR, VIEWER):
        assert f"Signed in as <b>{principal.name}</b>" in await site.get("cluster", **token_of(principal))
    assert "<h1>Sign in</h1>" in await site.get("cluster")
    await site.sign_in(OPERATOR)
    assert "Signed in as <b>vera</b>" in await site.get("cluster", **token_of(VIEWER))
    both = [*token_of(OPERATOR).items(), *token_of(VIEWER).items()]
    for headers in ({HEADER: "olga"}, {HEADER: SECRET}, token_of(RECOVERY), both):
        async with site.http.get(f"{site.url}cluster", headers=headers) as answer:
            assert (answer.status, "token was rejected" in await answer.text()) == (401, True)


async def test_a_proxy_token_neither_allows_cross_site_changes_nor_outlives_its_credential(invited):
    site, owner = invited
    for origin, is_frozen in (("cross-site", False), ("same-site", False), ("same-origin", True)):
        headers = token_of(OPERATOR) | {"Sec-Fetch-Site": origin}
        async with site.http.post(f"{site.url}act/freeze", data={"key": key(2), "because": "x"}, headers=headers):
            assert queries.head(owner.db).frozen == is_frozen
    await site.post("join", invitation=invitation(), token="a" * 64)
    assert "by single sign-on" in await site.get("cluster", **{HEADER: "a" * 64})
    await change(owner, "/v1/credentials/revoke", {"name": "ben"}, 3)
    assert "token was rejected" in await site.get("cluster", **{HEADER: "a" * 64})


async def test_a_proxied_stream_ends_so_that_the_proxy_checks_the_user_again(invited, monkeypatch):
    monkeypatch.setattr("fencepost.console.site.UPDATE_INTERVAL_S", 0)
    monkeypatch.setattr("fencepost.console.site.PROXIED_UPDATES", 2)
    assert (await invited[0].get("changes?live=1", **token_of(VIEWER))).count('"#fresh"') == 2
