"""What the status, the metrics and refusals say about a hold on the cluster version."""

from dataclasses import replace

import pytest
from msgspec import UNSET

from fencepost.cluster.ports import PeerStatus
from fencepost.runner.checkpoint.ops.versions import downgrade
from tests.support.idempotent import EXCLUDED, Payouts, payout

JOB = {"namespace": "demo", "id": "j", "call": {"task": "pay"}, "idempotent": False}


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
    held = (await site_at(7, (8, None), (8, 7), (0, 7)).send(path, body)).body.decode()
    assert "held by FENCEPOST_HOLD_CLUSTER_VERSION=7 on node2, node3." in held
    assert "upgrade_pending" in held
    assert "being upgraded" not in held
    assert b"being upgraded" in (await site_at(7, (8, 8), (7, None), (7, None)).send(path, body)).body


@pytest.mark.parametrize("in_kubernetes", [False, True])
async def test_the_advice_names_the_setting_of_the_voters_platform(in_kubernetes):
    site = site_at(7, (8, 7), (8, 7), (8, 7))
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
        (7, [(8, 7), (8, None), (8, None)], "held at 7", False),
        (7, [(8, None), (8, None), (0, 7)], "=7 on node3", False),
        (7, [(8, 7), (7, None), (7, None)], "held at 7", True),
        (7, [(8, 8), (7, None), (7, None)], "still lets it rise to 8", True),
        (8, [(8, 7), (8, 8), (8, None)], "already 8", False),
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


@pytest.mark.parametrize(
    ("at_permit", "at_report", "idempotent", "refusal"),
    [(7, 7, False, "permanent"), (7, 8, False, "permanent"), (8, 8, False, "not_selected"), (7, 7, UNSET, None)],
)
async def test_a_bulk_rerun_obeys_a_workers_declaration_whenever_the_hold_ends(
    at_permit, at_report, idempotent, refusal
):
    site = Payouts()
    commit = site.live.commit
    site.live.commit = lambda op: commit(downgrade(op, site.live.version))
    site.live.version = at_permit
    await site.define(payout(None))
    site.run_id = site.due(1)
    site.start(idempotent)
    site.live.version = at_report
    site.fails(**EXCLUDED, forbids_repeat=idempotent is False or UNSET)
    assert site.states == ("Failed", "Failed")
    (match,) = (await site.get("/v1/matches", action="rerun", namespace="demo", state="Failed"))["matches"]
    assert (match["refusal"] or {}).get("code") == refusal
