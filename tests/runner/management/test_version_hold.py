"""What the status, the metrics and refusals say about a hold on the cluster version."""

from dataclasses import replace

import pytest

from fencepost.cluster.ports import PeerStatus
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.schedule_spec import ScheduleSpec
from tests.support.idempotent import Payouts, payout
from tests.support.version_gate import HELD, pretend_new

JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "idempotent": False}


@pytest.fixture(autouse=True)
def _idempotent_is_new(monkeypatch):
    pretend_new(monkeypatch, (ScheduleSpec, "idempotent"))


def site_at(version, *voters):
    """Return a cluster whose voters each have a supported version, which is 0 if it is down, and a hold."""
    site = Payouts()
    site.live.version = version
    peers = tuple(
        PeerStatus(f"node{n}", supported > 0, 40, "d" * 32, "voter", version=supported, held_version=held)
        for n, (supported, held) in enumerate(voters, 1)
    )
    node = site.live.voter.node
    status = replace(node.status(), voters=peers)
    node.status = lambda: status
    return site


@pytest.mark.parametrize(
    ("path", "body"),
    [("/v1/apply", {"schedules": [payout(False)]}), ("/v1/jobs", JOB), ("/v1/jobs/batch", {"jobs": [JOB]})],
)
async def test_a_refusal_names_a_hold_only_if_that_is_the_obstacle(path, body):
    held = (await site_at(HELD, (VERSION, None), (VERSION, HELD), (0, HELD)).send(path, body)).body.decode()
    assert f"pinned by FENCEPOST_HOLD_CLUSTER_VERSION={HELD} on node2, node3." in held
    assert "upgrade_pending" in held
    assert "being upgraded" not in held
    assert (
        b"being upgraded" in (await site_at(HELD, (VERSION, VERSION), (HELD, None), (HELD, None)).send(path, body)).body
    )


@pytest.mark.parametrize("in_kubernetes", [False, True])
async def test_the_advice_names_the_setting_of_the_voters_platform(in_kubernetes):
    site = site_at(HELD, (VERSION, HELD), (VERSION, HELD), (VERSION, HELD))
    object.__setattr__(site.live.voter.management, "in_kubernetes", in_kubernetes)
    for reply in (
        await site.send("/v1/jobs", JOB),
        await site.send("/v1/jobs/batch", {"jobs": [JOB]}),
        await site.live.voter.ask("GET", "/v1/status"),
    ):
        assert (b"holdClusterVersion" in reply.body) == in_kubernetes
        assert (b"unset the variable" in reply.body) != in_kubernetes


@pytest.mark.parametrize(
    ("version", "voters", "text", "is_upgrading"),
    [
        (HELD, [(VERSION, HELD), (VERSION, None), (VERSION, None)], f"pinned at {HELD}", False),
        (HELD, [(VERSION, None), (VERSION, None), (0, HELD)], f"={HELD} on node3", False),
        (HELD, [(VERSION, HELD), (HELD, None), (HELD, None)], f"pinned at {HELD}", True),
        (HELD, [(VERSION, VERSION), (HELD, None), (HELD, None)], f"still lets it rise to {VERSION}", True),
        (VERSION, [(VERSION, HELD), (VERSION, VERSION), (VERSION, None)], f"already {VERSION}", False),
    ],
)
async def test_a_hold_is_information(version, voters, text, is_upgrading):
    site = site_at(version, *voters)
    conditions = {each["name"]: each for each in (await site.get("/v1/status"))["conditions"]}
    assert text in conditions["version_held"]["cause"]
    assert ("upgrading" in conditions) == is_upgrading
    metrics = (await site.live.voter.ask("GET", "/metrics")).body.decode()
    (series,) = (line for line in metrics.splitlines() if 'condition="version_held"' in line)
    assert 'severity="info"' in series
