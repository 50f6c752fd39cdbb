import pytest

from fencepost.client.aio import async_client
from fencepost.failover.selector import VoterSelector
from tests.support.console import serve_console
from tests.support.scripted_voter import ScriptedVoter, closed_url, hangs_up, responds_json


@pytest.mark.parametrize(
    ("voter_response", "status"),
    [
        (responds_json(200, {"ready": True}), 200),
        (responds_json(503, {"ready": False}), 503),
        (hangs_up, 503),
    ],
)
async def test_a_console_is_ready_while_one_of_its_voters_knows_a_leader(monkeypatch, voter_response, status):
    monkeypatch.setattr("fencepost.console.health.TIMEOUT_S", 30)
    with ScriptedVoter(voter_response) as voter:
        async with (
            async_client(VoterSelector([closed_url(), voter.url], float)) as client,
            serve_console(client, int) as site,
            site.http.get(f"{site.url}readyz", headers={"Host": "balancer.internal"}) as ready,
            site.http.head(f"{site.url}healthz") as healthy,
        ):
            assert (ready.status, healthy.status) == (status, 200)
