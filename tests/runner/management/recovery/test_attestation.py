"""Listing and attesting Unknown attempts, on the real state machine."""

from typing import Any
from unittest.mock import patch

import pytest

from fencepost.cluster.http.auth import Principal
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp, ReportOp
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.management.api.recovery.recovery_routes import ATTESTING_DOES_NOT
from fencepost.worker.protocol import CannotTell
from tests.support.live_management import TICK, LiveOwner, change, live_cluster, trigger_and_admit
from tests.support.management import RECOVERY, TOKENS, Voter, decoded

STATEMENT = {"attester": "Rita", "statement": "the host burnt", "evidence": "ticket 7"}
LOST = {"worker": "w1", "incarnation": "a4", **STATEMENT}
WHOLE = "/v1/attest/incarnation"


async def lost(names: tuple[str, ...] = ("tick", "tock")) -> tuple[Voter, Voter, LiveOwner]:
    """Return a cluster in which worker w1/a4 was lost with one permitted attempt of each schedule."""
    owner, follower, live = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK | {"name": name} for name in names]}, 1)
    for n, name in enumerate(names, 2):
        run_id = await trigger_and_admit(owner, live, name, n)
        assert live.commit(LoseOp(run_id, 1, "worker_out_of_contact")).kind == "recorded"
        of_it = {"run_id": run_id, "attempt": 1, "incarnation": "a4", "ledger": "l1"}
        assert live.commit(ReportOp("w1", CannotTell(**of_it, evidence="its host was restarted"))).kind == "evidence"
    return owner, follower, live


async def unknown(voter: Voter, principal: Principal = RECOVERY, **query: str) -> list[dict[str, Any]]:
    reply = await voter.ask("GET", "/v1/unknown", principal=principal, **query)
    assert reply.status == 200
    return decoded(reply)


def rows_of(listed: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{key: row[key] for key in ("run_id", "attempt", "row_revision")} for row in listed]


async def test_attestable_attempts_are_listed_with_worker_time_and_reason() -> None:
    owner, follower, _ = await lost()
    listed = await unknown(follower)
    assert {row["schedule"] for row in listed} == {"tick", "tock"}
    first = listed[0]
    assert (first["worker"], first["incarnation"], first["state"], first["run_state"]) == (
        "w1",
        "a4",
        "Unknown",
        "Unknown",
    )
    assert (first["since"], first["why"]) == ("2026-01-01T00:00:00Z", "its worker was out of contact")
    assert first["row_revision"] == queries.attempts(owner.db, first["run_id"])[0].revision
    assert await unknown(owner, worker="w1", incarnation="a4") == listed
    assert await unknown(owner, worker="w2") == []
    assert await unknown(owner, incarnation="a5") == []


async def test_the_list_shows_evidence_against_attesting() -> None:
    owner, _, live = await lost()
    row = (await unknown(owner))[0]
    of = {"run_id": row["run_id"], "attempt": 1, "incarnation": "a4", "ledger": "l1"}
    live.commit(ReportOp("w1", CannotTell(**of, alive=True, evidence="alive now: process(es) 17687")))
    whys = {each["run_id"]: each["why"] for each in await unknown(owner)}
    assert whys.pop(row["run_id"]) == "its worker was out of contact, and the job was last reported alive"
    assert set(whys.values()) == {"its worker was out of contact"}


async def test_a_long_list_comes_in_pages() -> None:
    owner, _, _ = await lost(("s1", "s2", "s3"))
    listed, after = [], {}
    for _ in range(4):
        reply = await owner.ask("GET", "/v1/unknown", principal=RECOVERY, limit="1", **after)
        listed += decoded(reply)
        after = {"after": reply.headers["Fencepost-Next"]} if "Fencepost-Next" in reply.headers else {}
    assert listed[:3] == await unknown(owner)
    assert (len(listed), after) == (3, {})
    for bad in ("", "x", "w/i/r", "w/i/r/x", "w/i//1", "w/i/r/" + "1" * 30, "w/i/r/\u0661"):
        assert (await owner.ask("GET", "/v1/unknown", principal=RECOVERY, after=bad)).status == 400


@pytest.fixture
def restricted():
    """Yield recovery staff who are limited to the namespace `demo`, which has the runs of `lost`."""
    principal = Principal("rolf", "recovery", frozenset({"demo"}))
    with patch.dict(TOKENS, {principal: b"recovery-token-0004"}):
        yield principal


async def test_a_restricted_credential_attests_its_attempts_of_an_incarnation(restricted) -> None:
    owner, _, _ = await lost()
    rows = rows_of(await unknown(owner, restricted))
    done = await change(owner, WHOLE, LOST | {"attempts": rows}, 9, principal=restricted)
    assert (done.status, len(decoded(done)["attested"]), await unknown(owner)) == (200, 2, [])
    assert not queries.is_retired(owner.db, "w1", "a4")


@pytest.mark.parametrize(("path", "body"), [(WHOLE, LOST), ("/v1/attest/host", {"host": "web-1", **STATEMENT})])
async def test_a_restricted_credential_neither_sees_nor_attests_other_namespaces(path, body) -> None:
    owner, _, _ = await lost()
    other = Principal("rolf", "recovery", frozenset({"other"}))
    rows = rows_of(await unknown(owner))
    with patch.dict(TOKENS, {other: b"recovery-token-0004"}):
        assert await unknown(owner, other) == []
        assert (await change(owner, path, body | {"attempts": rows}, 9, principal=other)).status == 404
        refused = decoded(await change(owner, path, body | {"attempts": []}, 10, principal=other))
    assert (refused["reason"], "attempts" in refused) == ("nothing_to_attest", False)
    assert len(await unknown(owner)) == 2


async def test_one_attestation_resolves_a_lost_incarnation_and_states_its_limits() -> None:
    owner, follower, _ = await lost()
    read = await unknown(follower)
    done = await change(follower, WHOLE, LOST | {"attempts": rows_of(read)}, 9, principal=RECOVERY)
    body = decoded(done)
    assert (done.status, body["again"]) == (200, False)
    assert [(each["run_id"], each["run_state"]) for each in body["attested"]] == [
        (row["run_id"], "Quiesced") for row in read
    ]
    assert tuple(body["attesting_does_not"]) == ATTESTING_DOES_NOT
    assert await unknown(owner) == []
    shown = decoded(await owner.ask("GET", f"/v1/runs/{read[0]['run_id']}"))
    (event,) = [e for e in shown["events"] if e["op"] == "attest" and e["attempt"]]
    assert (event["actor"], event["why"]) == ("rita", "attested by Rita, with all of incarnation a4")


async def test_a_single_attempt_attestation_states_its_limits() -> None:
    owner, _, _ = await lost()
    row = rows_of(await unknown(owner))[0]
    body = decoded(await change(owner, "/v1/attest", STATEMENT | row, 9, principal=RECOVERY))
    assert tuple(body["attesting_does_not"]) == ATTESTING_DOES_NOT


async def test_a_mismatched_attempt_list_is_rejected_with_the_current_one() -> None:
    owner, _, _ = await lost()
    read = rows_of(await unknown(owner))
    refused = await change(owner, WHOLE, LOST | {"attempts": read[1:]}, 9, principal=RECOVERY)
    body = decoded(refused)
    assert (refused.status, body["reason"], body["attempts"]) == (409, "list_changed", read)
    assert body["code"] == "list_changed"
    stale = [row | {"row_revision": row["row_revision"] - 1} for row in read]
    refused = await change(owner, WHOLE, LOST | {"attempts": stale}, 10, principal=RECOVERY)
    assert (refused.status, decoded(refused)["reason"]) == (409, "row_changed")
    assert len(await unknown(owner)) == 2


async def test_an_incarnation_that_is_not_lost_is_rejected_with_a_message() -> None:
    owner, _, live = await lost(("tick",))
    await change(owner, "/v1/apply", {"schedules": [TICK | {"name": "tock", "command": {"argv": ["tock"]}}]}, 5)
    await trigger_and_admit(owner, live, "tock", 6)
    rows = rows_of(await unknown(owner))
    refused = await change(owner, WHOLE, LOST | {"attempts": rows}, 9, principal=RECOVERY)
    assert (refused.status, decoded(refused)["reason"]) == (409, "still_open")
    assert decoded(refused)["code"] == "still_open"


@pytest.mark.parametrize("path", ["/v1/attest", WHOLE])
@pytest.mark.parametrize("part", ["attester", "statement", "evidence"])
@pytest.mark.parametrize(
    "text", ["ticket 7\n2026-01-01T00:00:00Z finish Succeeded", "\x1b[2J", "a\x00", "a\u2028b", "\u202e7 tekcit", " "]
)
async def test_attestation_text_must_be_a_plain_line(path: str, part: str, text: str) -> None:
    owner, _, _ = live_cluster()
    about = LOST | {"attempts": []} if path == WHOLE else STATEMENT | {"run_id": "r", "attempt": 1, "row_revision": 1}
    refused = await change(owner, path, about | {part: text}, 9, principal=RECOVERY)
    assert (refused.status, decoded(refused)["certainty"]) == (400, "not_done")
    assert decoded(refused)["detail"].startswith(f"{part} is ")
