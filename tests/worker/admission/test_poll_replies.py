"""An unreadable item from a newer owner does not affect the rest of its reply."""

import msgspec
import pytest

from fencepost.worker.admission.poll_replies import read_answers, read_poll_reply
from fencepost.worker.protocol import OutputWanted, PollReply, Stop
from fencepost.worker.protocol.frozen_target import UNREADABLE, target_digest
from tests.support.clock import VirtualLoop
from tests.support.fake_owner import claim
from tests.support.worker import World

KNOWN, STRANGE = (claim((name, 1), incarnation="i", ledger="l") for name in ("known", "strange"))
REPLY = PollReply(
    1, "node1", 4, "c", 1, [KNOWN, STRANGE], [Stop("r3", 1)], wanted=[OutputWanted("q", "r4", 1, "out", 0)]
)
LATER_TARGETS = (
    {"kind": "container", "image": "billing:7"},
    {"kind": "command", "argv": ["true"], "nice": 5},
    {"kind": "command", "argv": []},
)


def encode_reply(**changes: object) -> bytes:
    return msgspec.json.encode({**msgspec.to_builtins(REPLY), **changes})


@pytest.mark.parametrize("target", LATER_TARGETS)
def test_an_unreadable_target_becomes_a_placeholder_that_matches_no_digest(target: object) -> None:
    known, strange = msgspec.to_builtins([KNOWN, STRANGE])
    reply = read_poll_reply(encode_reply(claims=[{**strange, "target": target}, known], mood="fine"))
    assert reply.claims == [msgspec.structs.replace(STRANGE, target=UNREADABLE), KNOWN]
    assert reply.stops == REPLY.stops
    assert target_digest(UNREADABLE) != STRANGE.binding.digest


def test_an_endpoint_with_unknown_fields_makes_the_target_unreadable() -> None:
    known, strange = msgspec.to_builtins([KNOWN, STRANGE])
    endpoint = {"url": "https://tenant.example/hook", "timeout_ms": 1, "method": "PUT"}
    reply = read_poll_reply(encode_reply(claims=[known, {**strange, "endpoint": endpoint}]))
    assert reply.claims == [KNOWN, msgspec.structs.replace(STRANGE, target=UNREADABLE)]


def test_other_unreadable_items_are_dropped() -> None:
    known, strange = msgspec.to_builtins([KNOWN, STRANGE])
    bound = {**strange, "binding": {**strange["binding"], "seal": "x"}}
    stop, asked = msgspec.to_builtins([REPLY.stops[0], REPLY.wanted[0]])
    reply = read_poll_reply(
        encode_reply(claims=[bound, 7, known], stops=[{"batch": "b1"}, stop], wanted=[{**asked, "stream": "log"}])
    )
    assert reply == msgspec.structs.replace(REPLY, claims=[KNOWN], wanted=[])


@pytest.mark.parametrize(
    "raw", [b"", b"[]", b"{}", encode_reply(epoch="IV"), encode_reply(claims=[7], cluster_id=None)]
)
def test_a_malformed_reply_raises(raw: bytes) -> None:
    with pytest.raises(msgspec.MsgspecError):
        read_poll_reply(raw)


def test_a_worker_returns_unreadable_claims_with_a_reason_and_launches_the_rest(
    loop: VirtualLoop, world: World
) -> None:
    def later(reply: PollReply) -> PollReply:
        raw = msgspec.to_builtins(reply)
        for each in raw["claims"]:
            if each["binding"]["run_id"] == "strange":
                each["target"] = {"kind": "container", "image": "billing:7"}
        return read_poll_reply(msgspec.json.encode(raw))

    world.owner.alter = later
    world.owner.ready = [("strange", 1), ("known", 1)]
    assert loop.run_until_complete(world.run_incarnation())
    strange, known = (world.owner.attempts[name, 1] for name in ("strange", "known"))
    assert (known.state, strange.state, strange.reason) == ("Succeeded", "Failed", "not_started")
    assert "too old" in strange.reports[-1].tail
    assert world.submitted["strange", 1] == 0


def test_unreadable_offers_do_not_affect_the_answers():
    raw = b'{"items": [{"kind": "recorded"}], "permits": [{"kind": "granted"}], "offers": {"claims": [{"new": 1}]}}'
    reply = read_answers(raw)
    assert [each.kind for each in (*reply.items, *reply.permits)] == ["recorded", "granted"]
    assert not reply.offers
