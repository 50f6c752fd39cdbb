"""The receiver of a relayed request authorizes the caller again, and never relays it further."""

import pytest

from fencepost.cluster.api.relay import RelayRequest
from fencepost.cluster.http.auth import INVITED, Authenticator, Principal
from fencepost.cluster.http.problem import Problem
from fencepost.cluster.http.refusals import Refusal
from fencepost.runner.management.api.routes import relay_handler
from tests.support.management import BEARERS, KEY, RECOVERY, TOKENS, cluster, decoded

GOOD = b"Bearer operator-token-0001"


async def relayed(method: str, path: str, caller: bytes = GOOD, body: bytes = b"", owner: str = "node1") -> int:
    voter, _ = cluster(owner)
    request = RelayRequest(method, path, caller, body, KEY)
    try:
        return (await relay_handler(voter.management, BEARERS)(request)).status
    except Problem as problem:
        return problem.status


@pytest.mark.parametrize(
    "caller", [b"", b"Bearer", b"Bearer nobody-s-token-00", b"Bearer \xe9", b"operator-token-0001"]
)
async def test_an_invalid_caller_token_is_401_regardless_of_the_relaying_voter(caller: bytes) -> None:
    for path in ("/v1/runs", "/v1/nothing"):
        assert await relayed("GET", path, caller) == 401


@pytest.mark.parametrize(
    ("method", "path", "caller", "status"),
    [
        ("GET", "/v1/runs", GOOD, 200),
        ("GET", "/v1/runs?limit=3&state=Succeeded", GOOD, 200),
        ("GET", "/v1/runs?limit=3&limit=4", GOOD, 400),
        ("GET", "/v1/runs?limit", GOOD, 400),
        ("GET", "/v1/runs?" + "&".join(f"a{n}=1" for n in range(20)), GOOD, 400),
        ("GET", "/v1/runs/absent", GOOD, 404),
        ("GET", "/v1/status", GOOD, 404),
        ("GET", "//[", GOOD, 404),
        ("DELETE", "/v1/runs", GOOD, 405),
        ("POST", "/v1/attest", GOOD, 403),
        ("GET", "/v1/runs", b"Bearer worker-token-000004", 403),
        ("POST", "/v1/cancel", b"Bearer recovery-token-0003", 403),
    ],
)
async def test_path_method_and_role_are_checked_as_on_a_listener(
    method: str, path: str, caller: bytes, status: int
) -> None:
    assert await relayed(method, path, caller) == status


async def test_a_rejected_role_gets_the_list_of_allowed_roles() -> None:
    voter, _ = cluster()
    with pytest.raises(Problem, match="it needs: operator") as caught:
        await relay_handler(voter.management, BEARERS)(
            RelayRequest("POST", "/v1/cancel", b"Bearer recovery-token-0003")
        )
    assert "'recovery' may not use this path; it needs: operator." in caught.value.detail


async def test_a_non_owner_responds_503_not_done() -> None:
    voter, other = cluster("node2")
    with pytest.raises(Problem) as caught:
        await relay_handler(voter.management, BEARERS)(RelayRequest("GET", "/v1/runs", GOOD))
    assert (caught.value.status, caught.value.certainty) == (503, "not_done")
    assert voter.relay.sent == []
    reply = await relay_handler(other.management, BEARERS)(RelayRequest("GET", "/v1/runs", GOOD))
    assert decoded(reply) == []


async def test_relayed_requests_that_the_owner_rejects_are_audited() -> None:
    voter, _ = cluster()
    refused: list[Refusal] = []
    for caller in (b"Bearer of-another-day-0001", f"Bearer {TOKENS[RECOVERY].decode()}".encode()):
        with pytest.raises(Problem):
            await relay_handler(voter.management, BEARERS, refused.append)(RelayRequest("POST", "/v1/freeze", caller))
    assert refused == [Refusal(who, "another voter", "management") for who in (None, "rita")]


async def test_refused_invitation_is_not_audited_as_its_credential() -> None:
    voter, _ = cluster()
    refused: list[Refusal] = []
    bearers = Authenticator([(Principal("web3", INVITED), b"invitation-token-0001")])
    request = RelayRequest("POST", "/v1/freeze", b"Bearer invitation-token-0001")
    with pytest.raises(Problem):
        await relay_handler(voter.management, bearers, refused.append)(request)
    assert refused == [Refusal("the invitation of web3", "another voter", "management")]
