"""Hosts join through a voter, on the real state machine."""

import hashlib

import pytest

from fencepost.cluster.http.auth import INVITED, Principal
from fencepost.cluster.http.listener import Reply
from fencepost.runner.management.api.service import CHANGE_BURST
from tests.support.live_management import change, live_cluster
from tests.support.management import TOKENS, Voter, decoded

SHOWN = Principal("web3", INVITED)
HOLDER = Principal("web3", "operator")
FIRST, SECOND = "a" * 64, "b" * 64


@pytest.fixture(autouse=True)
def invitation(monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setitem(TOKENS, SHOWN, b"invitation-000000006")
    monkeypatch.setitem(TOKENS, HOLDER, b"operator-token-0007")
    return hashlib.sha256(TOKENS[SHOWN]).hexdigest()


async def add(voter: Voter, invitation: str) -> None:
    body = {"name": "web3", "role": "operator", "invitation": invitation}
    assert (await change(voter, "/v1/credentials/add", body, 1)).status == 200


async def join(voter: Voter, n: int, digest: str = FIRST) -> Reply:
    return await change(voter, "/v1/join", {"digest": digest, "host": "h1"}, n, principal=SHOWN)


def written(voter: Voter) -> tuple[int, int]:
    """Return the revision, and how many results are kept."""
    (revision,) = voter.db.execute("SELECT revision FROM head").fetchone()
    (kept,) = voter.db.execute("SELECT COUNT(*) FROM operations").fetchone()
    return revision, kept


async def test_reusing_an_invitation_writes_nothing(invitation: str) -> None:
    owner, _, _ = live_cluster()
    await add(owner, invitation)
    assert (await join(owner, 2)).status == 200
    assert (await join(owner, 3, SECOND)).status == 409
    before = written(owner)
    for n in range(4, 24):
        reply = await join(owner, n, SECOND)
        assert (reply.status, decoded(reply)["certainty"]) == (409, "not_done")
        assert "invitation" in decoded(reply)["detail"]
    assert written(owner) == before
    assert decoded(await join(owner, 30))["again"], "its own host may have lost the answer"
    assert (await join(owner, 3, SECOND)).status == 409, "the same request has the same answer"


async def test_a_used_invitation_does_not_consume_the_holders_rate_limit(invitation: str) -> None:
    owner, _, _ = live_cluster()
    await add(owner, invitation)
    assert (await join(owner, 2)).status == 200
    statuses = [(await join(owner, n, SECOND)).status for n in range(3, CHANGE_BURST + 4)]
    assert (statuses[0], statuses[-1]) == (409, 429)
    assert (await change(owner, "/v1/freeze", {}, 3_000, principal=HOLDER)).status == 200


async def test_an_expired_invitation_is_rejected_without_a_write(invitation: str) -> None:
    owner, _, _ = live_cluster()
    await add(owner, invitation)
    owner.clock.now_ms += 3_600_000
    assert (await change(owner, "/v1/freeze", {}, 2)).status == 200
    before = written(owner)
    assert [(await join(owner, n)).status for n in range(3, 6)] == [409] * 3
    assert written(owner) == before
