"""The Cluster page: quorum, fault tolerance, workers and the freeze control."""

import asyncio
import re
from dataclasses import replace
from typing import Any

import pytest

from fencepost.cluster.ports import PeerClock, PeerStatus
from fencepost.console.panels.members import voter_rows, worker_rows
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.checkpoint.ops.management_ops import AcceptClock, NoteBackup, SetFrozen
from fencepost.runner.workers.registry import WorkerContact
from tests.support import payouts
from tests.support.console import console
from tests.support.incident import NOW_MS, cli_output, set_peers
from tests.support.management import RECOVERY, TENANT, VIEWER, Voter, cluster
from tests.support.responses import build


@pytest.fixture
def voters() -> tuple[Voter, Voter]:
    return payouts.voters(bad=True)


def voter(name: str, **more: object) -> dict[str, Any]:
    about = {"connected": True, "applied_index": 9_000, "suffrage": "voter", "disk_low": False, "clock_ahead_s": 0.1}
    return {"name": name, **about, **more}


def status(*voters: dict[str, Any]) -> dict[str, Any]:
    return {"node": "node2", "owner": "node1", "voters": voters}


def shown(text: str, part: str) -> str:
    inner = re.search(rf'<(\w+) id="{part}">(.*?)</\1>\n', text, re.DOTALL)
    assert inner, part
    return " ".join(re.sub(r"<[^>]+>", " ", inner[2]).split())


@pytest.mark.parametrize(("states", "tolerated"), [("vvv-c", 0), ("vvv-f", 0), ("vvf", 0), ("vvvv-", 1)])
async def test_console_and_cli_agree_on_failures_tolerated(states, tolerated):
    faults = {"v": {}, "-": {"connected": False}, "c": {"suffrage": "catching_up"}, "f": {"low": True, "full": True}}
    peers = tuple(
        replace(PeerStatus(f"node{n}", True, 40, "d", "voter"), **faults[state]) for n, state in enumerate(states, 1)
    )
    voters = cluster()
    for each in voters:
        set_peers(each.node, peers)
    async with console(voters) as site:
        await site.sign_in()
        assert f"tolerated: {tolerated}." in shown(await site.get("cluster"), "verdict")
    assert f"tolerated: {tolerated}." in await asyncio.to_thread(cli_output, voters[0], ["status"])


def test_a_voter_row_shows_only_notable_remarks() -> None:
    of = status(
        voter("node1"),
        voter("node2", clock_ahead_s=None),
        voter("node3", applied_index=2_000, suffrage="catching_up", disk_low=True, clock_ahead_s=-72.4),
        voter("node4", connected=False, suffrage=None),
        voter("node5", applied_index=8_700, clock_ahead_s=None),
    )
    first, asked, late, away, unseen = voter_rows(build(StatusForm, of))
    assert (first.label, first.log, first.clock, first.remarks) == ("Owner", "up to date", "in sync", ())
    assert (asked.label, asked.clock) == ("Follower", "")
    assert (late.log, late.clock) == ("7,000 entries behind", "1 min 12 s behind")
    assert late.remarks == ("catching up, not voting yet", "disk nearly full")
    assert (away.label, away.log, away.clock) == ("Unreachable", "unknown", "unknown")
    assert (unseen.log, unseen.clock) == ("up to date", "unknown")


def test_unavailable_workers_are_listed_first() -> None:
    places = [{"kind": None, "pool": None, "taken": 3, "most": 8}]
    like = {"last_contact_s": 4.0, "drained": None, "takes_nothing": False, "pools": None, "places": places}
    found = worker_rows(
        build(
            StatusForm,
            {
                "workers": [
                    {"name": "a", **like},
                    {"name": "b", **like, "last_contact_s": 11.0},
                    {"name": "c", **like, "takes_nothing": True},
                    {"name": "d", **like, "drained": "2026-12-17T03:00:00Z", "last_contact_s": 11.0, "pools": ["gpu"]},
                ],
                "unheard": ["e"],
                "timing": {"contact_s": 11.0},
            },
        )
    )
    summaries = [(each.name, each.label, each.silent_s, each.slots, each.pools) for each in found]
    assert summaries == [
        ("b", "Out of contact", 11.0, "3 of 8", ""),
        ("c", "No capacity", None, "3 of 8", ""),
        ("d", "Drained", 11.0, "3 of 8", "gpu"),
        ("e", "Not seen", None, "", ""),
        ("a", "Ready", None, "3 of 8", ""),
    ]


async def test_the_page_shows_voter_and_owner_state(voters: tuple[Voter, Voter]) -> None:
    for each in voters:
        each.node.clocks = lambda: (PeerClock("node2", NOW_MS + 90_000, 0.0), PeerClock("node3", NOW_MS, 0.0))
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get("cluster")
        assert shown(text, "verdict") == "The cluster has a quorum Owner: node1. Voter failures tolerated: 1."
        assert "node1 Owner up to date node2 Follower up to date 1 min 30 s ahead node3 Follower" in shown(
            text, "voters"
        )
        assert "4 of 5 ready" in shown(text, "workers")
        assert "w3 Not seen since node1 took over" in shown(text, "workers")
        assert "Last backup 01:" in shown(text, "state")
        voters[0].owner.clock = "clock_stepped"
        voters[0].node.leader = voters[1].node.leader = "node1"
        text = await site.get("cluster")
        assert shown(text, "verdict").startswith("Scheduling is paused: the clocks jumped")
        assert "Accept the clocks …" in shown(text, "troubles")
        (key,) = re.findall(r'name="key" value="([^"]+)"', await site.get("act/accept-clock"))
        assert "Done." in await (await site.post("act/accept-clock", key=key, because="suspended")).text()
        assert isinstance(voters[0].owner.ops[0], AcceptClock)
        site.voters.unreachable.update({"node1", "node2"})
        assert "node1 Owner" in shown(await site.get("cluster"), "voters"), "the last answer stays"


async def test_without_an_owner_workers_and_clocks_are_unavailable(voters: tuple[Voter, Voter]) -> None:
    for each in voters:
        each.owner.owned_by = each.node.leader = None
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get("cluster")
        assert shown(text, "verdict").split()[1:4] == ["sees", "no", "owner"]
        assert "Unavailable." in shown(text, "workers")
        assert "Clocks unavailable" in shown(text, "state")


async def test_an_unconnected_replacement_reports_no_outage():
    voters = cluster()
    for each in voters:
        each.owner.owned_by = each.node.leader = None
        own = each.node.status().name
        peers = [PeerStatus(name, name == own, 0, "d", "not_accepted") for name in ("node1", "node2", "node3")]
        set_peers(each.node, tuple(peers))
    async with console(voters) as site:
        await site.sign_in()
        for page in ("", "cluster", "runs"):
            text = (await site.get(page)).lower()
            assert "is a replacement and has not found the owner yet" in text
            claims = ("has no owner", "is no owner", "owner: none", "no new runs start", "unreachable")
            assert [claim for claim in claims if claim in text] == []


@pytest.mark.parametrize(
    ("age_ms", "age", "old"), [(42 * 60_000, "42 min ago", False), (49 * 3_600_000, "2 d 1 h ago", True)]
)
async def test_a_backup_is_old_after_two_days(age_ms, age, old) -> None:
    incident = payouts.build_payouts(bad=False)
    incident.do(NoteBackup(incident.operation(), "node2", 40))
    now_ms = incident.now_ms + age_ms
    voters = payouts.voters(bad=False, driver=incident)
    for voter in voters:
        voter.clock.now_ms = now_ms
    async with console(voters, now_ms=lambda: now_ms) as site:
        await site.sign_in()
        state_text = shown(await site.get("cluster"), "state")
    assert age in state_text
    assert ("operate/backup" in state_text) is old


async def test_freeze_and_unfreeze_each_ask_for_confirmation(voters: tuple[Voter, Voter]) -> None:
    async with console(voters) as site:
        await site.sign_in()
        assert "Freeze payouts …" in shown(await site.get("cluster"), "freezing")
        question = await site.get("act/freeze")
        assert "Freeze all of payouts, production?" in question
        assert "(1 now)" in question
        (key,) = re.findall(r'name="key" value="([^"]+)"', question)
        answer = await site.post("act/freeze", key=key, because="wrong rates")
        assert "Done." in await answer.text()
        (op,) = voters[0].owner.ops
        assert isinstance(op, SetFrozen)
        assert (op.frozen, op.operation.because) == (True, "wrong rates")
        assert "Unfreeze payouts, production?" in await site.get("act/unfreeze")


@pytest.mark.parametrize("who", [VIEWER, RECOVERY, TENANT])
async def test_the_freeze_button_is_hidden_without_permission(voters: tuple[Voter, Voter], who: Any) -> None:
    async with console(voters) as site:
        await site.sign_in(who)
        text = await site.get("cluster")
        assert "act/freeze" not in text
        assert "act/drain" not in text
        assert "The cluster has a quorum" in text


async def test_a_long_worker_list_is_shown_in_full_on_request(voters: tuple[Voter, Voter]) -> None:
    voters[0].owner.workers = lambda: [WorkerContact(f"w1/{n:03}", "a4", 0.1) for n in range(250)]
    async with console(voters) as site:
        await site.sign_in()
        text = await site.get("cluster")
        assert "254 ready" in shown(text, "workers")
        assert text.count("act/drain?") == 100
        assert (await site.get("cluster?all=1")).count("act/drain?") == 254
