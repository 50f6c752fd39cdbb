"""Replacing a voter's disk over HTTP: the owner executes it, and the response states the outcome."""

import pytest

from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.runner.checkpoint.ops.management_ops import Line, LineFields, Note
from tests.support.management import TENANT, cluster, decoded

PATH = "/v1/voters/replace"
LINKED, NAMED = "e" * 32, "f" * 32


@pytest.mark.parametrize(("body", "disk_id"), [({}, LINKED), ({"disk_id": NAMED}, NAMED)])
async def test_the_owner_accepts_the_named_or_connected_disk_and_reports_which(
    body: dict[str, str], disk_id: str
) -> None:
    owner, _ = cluster()
    reply = await owner.ask("POST", PATH, {"voter": "node2", **body})
    assert decoded(reply) == {"voter": "node2", "disk_id": disk_id, "entry": 17}
    assert owner.node.replaced == [("node2", disk_id)]
    (note,) = owner.owner.ops
    assert note == Note((Line("olga", "replace_voter", f"node2, by disk {disk_id}", LineFields("node2", disk_id)),)), (
        "the checkpoint has it on the trail"
    )


async def test_a_non_owner_relays_the_replacement_once() -> None:
    owner, follower = cluster()
    assert (await follower.ask("POST", PATH, {"voter": "node2"})).status == 200
    assert (len(follower.relay.sent), owner.node.replaced) == (1, [("node2", LINKED)])
    assert follower.node.replaced == []


async def test_replacement_without_a_connected_disk_is_retryable() -> None:
    owner, _ = cluster()
    owner.node.linked_disk = ""
    reply = await owner.ask("POST", PATH, {"voter": "node2"})
    assert (reply.status, decoded(reply)["certainty"]) == (503, "not_done")
    assert "start its runner" in decoded(reply)["detail"]
    assert "restored" not in decoded(reply)["detail"]
    owner.db.execute("UPDATE head SET generation = 3")
    again = await owner.ask("POST", PATH, {"voter": "node2"})
    assert "voter prepare --generation 3" in decoded(again)["detail"], "its runner may run, and be refused"
    assert owner.node.replaced == []


@pytest.mark.parametrize(
    ("fault", "status", "certainty", "words"),
    [
        (NotApplied(NotAppliedReason.NO_REPLACEMENT, "because of this"), 409, "not_done", "Refused: because of this."),
        (NotApplied(NotAppliedReason.NOT_LEADER, "node2 leads"), 503, "not_done", "not_leader"),
        (OutcomeUnknown("lost"), 503, "unknown", "repeat it"),
    ],
)
async def test_replacement_outcomes_state_their_certainty(
    fault: BaseException, status: int, certainty: str, words: str
) -> None:
    owner, _ = cluster()
    owner.node.replace_result = fault
    reply = await owner.ask("POST", PATH, {"voter": "node2"})
    assert (reply.status, decoded(reply)["certainty"]) == (status, certainty)
    assert words in decoded(reply)["detail"]


async def test_an_unknown_voter_name_is_left_for_the_leader_to_reject() -> None:
    owner, _ = cluster()
    await owner.ask("POST", PATH, {"voter": "node9"})
    assert owner.node.replaced == [("node9", "")], "the voter below knows who the members are, and says so"


async def test_a_scoped_credential_may_not_replace_a_voter() -> None:
    owner, _ = cluster()
    assert (await owner.ask("POST", PATH, {"voter": "node2"}, principal=TENANT)).status == 403
    assert owner.node.replaced == []


@pytest.mark.parametrize(
    "body", [{}, {"voter": ""}, {"voter": "node2", "disk_id": "short"}, {"voter": "node2", "disk": LINKED}]
)
async def test_an_invalid_body_changes_nothing(body: dict[str, str]) -> None:
    owner, _ = cluster()
    assert (await owner.ask("POST", PATH, body)).status == 400
    assert owner.node.replaced == []
