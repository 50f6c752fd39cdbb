from functools import partial
from typing import Any

import msgspec
import pytest

from fencepost.cluster.api.relay import ReplyLost, Unreachable
from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.models.common import MAX_POOLS
from fencepost.runner.checkpoint.ops.management_ops import AttestOp, CancelOp
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, SetEnabled, Trigger
from fencepost.runner.management.api.service import CHANGE_BURST
from fencepost.runner.schedule_spec import Cron, Every, PoolSpec
from tests.support.inserted_rows import insert_run, insert_schedule, schedule_id, spec
from tests.support.management import KEY, NOW_MS, RECOVERY, TENANT, TOKENS, Voter, cluster, decoded

TICK: dict[str, Any] = {
    "namespace": "demo",
    "name": "tick",
    "every_s": 60,
    "command": {"argv": ["echo", "s3cret"], "env": {"TOKEN": "s3cret"}},
}
NAME = {"namespace": "demo", "name": "tick"}
ATTEST = {
    "run_id": "r1",
    "attempt": 1,
    "attester": "Rita",
    "statement": "host is off",
    "evidence": "ticket 7",
    "row_revision": 12,
}


def key_of(minted_ms: int) -> str:
    high = f"{minted_ms:012x}"
    return f"{high[:8]}-{high[8:]}-7000-8000-000000000001"


async def test_each_change_becomes_its_op() -> None:
    voter, _ = cluster()
    for path, body, principal in (
        ("/v1/trigger", NAME, None),
        ("/v1/enable", NAME, None),
        ("/v1/disable", NAME, None),
        ("/v1/cancel", {"run_id": "r1"}, None),
        ("/v1/attest", ATTEST, RECOVERY),
    ):
        reply = await voter.ask("POST", path, body, **({"principal": principal} if principal else {}))
        assert reply.status == 200
    trigger, enable, disable, cancel, attest = voter.owner.ops
    assert isinstance(trigger, Trigger)
    assert (trigger.namespace, trigger.name, trigger.operation.key, trigger.operation.principal) == (
        "demo",
        "tick",
        KEY,
        "olga",
    )
    assert isinstance(enable, SetEnabled)
    assert isinstance(disable, SetEnabled)
    assert (enable.enabled, disable.enabled) == (True, False)
    assert isinstance(cancel, CancelOp)
    assert cancel.run_id == "r1"
    assert isinstance(attest, AttestOp)
    assert (attest.attester, attest.row_revision, attest.operation.principal) == ("Rita", 12, "rita")


async def test_apply_generates_an_id_per_schedule_and_keeps_the_definition() -> None:
    voter, _ = cluster()
    nightly = {
        "namespace": "demo",
        "name": "nightly",
        "cron": "30 2 * * *",
        "timezone": "Europe/Berlin",
        "pool": "big",
        "retry": {"attempts": 3},
        "command": {"argv": ["true"], "timeout_ms": 30_000},
    }
    reply = await voter.ask("POST", "/v1/apply", {"pools": [{"name": "big", "limit": 2}], "schedules": [TICK, nightly]})
    assert reply.status == 200
    (op,) = voter.owner.ops
    assert isinstance(op, Apply)
    assert op.pools == (PoolSpec("big", 2),)
    first, second = op.schedules
    assert (first.trigger, first.timezone, first.pool, first.retry.attempts) == (Every(60), "UTC", "default", 1)
    assert (second.trigger, second.timezone, second.target.timeout_ms, second.retry.attempts) == (
        Cron("30 2 * * *"),
        "Europe/Berlin",
        30_000,
        3,
    )
    assert first.schedule_id != second.schedule_id
    assert all(each.schedule_id.startswith("019b76da-a800-7") for each in op.schedules)
    msgspec.msgpack.encode(op)


async def test_the_request_digest_depends_only_on_path_and_body() -> None:
    voter, follower = cluster()
    await voter.ask("POST", "/v1/apply", {"schedules": [TICK]})
    await voter.ask("POST", "/v1/apply", {"schedules": [TICK]})
    await follower.ask("POST", "/v1/apply", {"schedules": [TICK]})
    await voter.ask("POST", "/v1/apply", {"schedules": [TICK | {"every_s": 61}]})
    await voter.ask("POST", "/v1/enable", NAME)
    await voter.ask("POST", "/v1/disable", NAME)
    once, again, relayed, *others = [op.operation.digest for op in voter.owner.ops]
    assert once == again == relayed
    assert len({once, *others}) == 4


@pytest.mark.parametrize(
    ("result", "status", "holds"),
    [
        (OpResult("done", detail={"run_id": "r7"}), 200, {"run_id": "r7", "again": False}),
        (OpResult("done", detail={"state": "Cancelling"}, again=True), 200, {"state": "Cancelling", "again": True}),
        (
            OpResult("refused", "terminal", detail={"state": "Succeeded"}),
            409,
            {"reason": "terminal", "state": "Succeeded", "certainty": "not_done"},
        ),
        (OpResult("refused", "row_changed"), 409, {"reason": "row_changed"}),
        (OpResult("refused", "key_reused"), 422, {"reason": "key_reused", "certainty": "not_done"}),
        (OpResult("refused", "unknown_pool"), 422, {"reason": "unknown_pool"}),
        (OpResult("refused", "no_such_schedule"), 404, {"reason": "no_such_schedule"}),
        (OpResult("no_such_run"), 404, {"reason": "no_such_run"}),
    ],
)
async def test_the_response_reflects_the_checkpoint_result(
    result: OpResult, status: int, holds: dict[str, Any]
) -> None:
    owner, follower = cluster()
    owner.owner.answer = result
    for voter in (owner, follower):
        reply = await voter.ask("POST", "/v1/cancel", {"run_id": "r7"})
        assert reply.status == status
        assert decoded(reply).items() >= holds.items()


@pytest.mark.parametrize(
    ("fault", "status", "certainty"),
    [
        (NotApplied(NotAppliedReason.NOT_LEADER), 503, "not_done"),
        (NotApplied(NotAppliedReason.QUEUE_FULL), 429, "not_done"),
        (NotApplied(NotAppliedReason.STORE_LOW), 409, "not_done"),
        (NotApplied(NotAppliedReason.NOT_YET, "the cluster is being upgraded"), 409, "not_done"),
        (NotApplied(NotAppliedReason.TOO_LARGE), 413, "not_done"),
        (NotApplied(NotAppliedReason.FAILED_TRIAL, "ValueError: no"), 500, "not_done"),
        (OutcomeUnknown("stepped down"), 503, "unknown"),
    ],
)
async def test_an_error_states_its_certainty(fault: Exception, status: int, certainty: str) -> None:
    owner, follower = cluster()
    owner.owner.answer = fault
    for voter in (owner, follower):
        reply = await voter.ask("POST", "/v1/trigger", NAME)
        assert (reply.status, decoded(reply)["certainty"]) == (status, certainty)
        assert ("Retry-After" in reply.headers) == (status in {429, 503})


async def test_a_change_at_a_follower_is_relayed_once_with_the_callers_token() -> None:
    owner, follower = cluster()
    reply = await follower.ask("POST", "/v1/trigger", NAME, principal=TENANT)
    assert reply.status == 200
    (op,) = owner.owner.ops
    assert isinstance(op, Trigger)
    assert op.operation.principal == "tina"
    assert follower.owner.ops == []
    assert [sent.caller for sent in follower.relay.sent] == [b"Bearer " + TOKENS[TENANT]]
    assert "tenant-token" not in repr(follower.relay.sent)


async def test_an_unreachable_owner_is_certainly_not_done_and_a_lost_reply_is_unknown() -> None:
    owner, follower = cluster()
    follower.relay.error_before = Unreachable("refused")
    reply = await follower.ask("POST", "/v1/trigger", NAME)
    assert (reply.status, decoded(reply)["certainty"]) == (503, "not_done")
    assert owner.owner.ops == []
    follower.relay.error_before, follower.relay.error_after = None, ReplyLost("cut off")
    reply = await follower.ask("POST", "/v1/trigger", NAME)
    assert (reply.status, decoded(reply)["certainty"]) == (503, "unknown")
    assert len(owner.owner.ops) == 1


async def test_without_an_owner_a_change_is_certainly_not_done() -> None:
    voter, _ = cluster(owner=None)
    reply = await voter.ask("POST", "/v1/trigger", NAME)
    assert (reply.status, decoded(reply)["certainty"]) == (503, "not_done")
    assert voter.relay.sent == []
    assert "the first election of a new cluster needs all its voters" in decoded(reply)["detail"]


async def test_a_change_relayed_to_a_former_owner_is_not_relayed_again() -> None:
    node1, node2 = cluster()
    node1.owner.owned_by = "node2"
    reply = await node2.ask("POST", "/v1/trigger", NAME)
    assert (reply.status, decoded(reply)["certainty"]) == (503, "not_done")
    assert len(node2.relay.sent) == 1
    assert node1.owner.ops == node2.owner.ops == []


@pytest.mark.parametrize(
    "key",
    [
        None,
        "",
        "not a key",
        "0198c0de-0000-4000-8000-000000000000",
        KEY.upper(),
        "{" + KEY + "}",
        KEY.replace("-", ""),
    ],
)
async def test_a_change_without_a_usable_key_is_refused_everywhere(key: str | None) -> None:
    for voter in cluster():
        reply = await voter.ask("POST", "/v1/trigger", NAME, key=key)
        assert (reply.status, decoded(reply)["certainty"]) == (400, "not_done")
        assert voter.owner.ops == voter.relay.sent == []


async def test_a_future_dated_key_is_rejected_unless_it_has_a_stored_result() -> None:
    voter, other = cluster()
    ahead = key_of(NOW_MS + 2 * 3_600_000)
    for asked in (voter, other):
        reply = await asked.ask("POST", "/v1/trigger", NAME, key=ahead)
        assert (reply.status, decoded(reply)["certainty"]) == (400, "not_done")
    assert voter.owner.ops == []
    result = msgspec.msgpack.encode(OpResult("done"))
    voter.db.execute("INSERT INTO operations VALUES (?, 'd', ?, ?)", (ahead, result, NOW_MS))
    assert (await voter.ask("POST", "/v1/trigger", NAME, key=ahead)).status == 200


@pytest.mark.parametrize("wrong_ms", [-86_400_000, 0, 35 * 86_400_000, 3_650 * 86_400_000])
@pytest.mark.parametrize("minted_ms", [NOW_MS - 6 * 86_400_000, NOW_MS, NOW_MS + 60_000])
async def test_a_wrong_voter_clock_does_not_block_changes(minted_ms: int, wrong_ms: int) -> None:
    voter, other = cluster()
    voter.clock.now_ms += wrong_ms
    other.clock.now_ms += wrong_ms
    for asked in (voter, other):
        assert (await asked.ask("POST", "/v1/trigger", NAME, key=key_of(minted_ms))).status == 200


@pytest.mark.parametrize(
    ("path", "raw"),
    [
        ("/v1/trigger", b""),
        ("/v1/trigger", b"{"),
        ("/v1/trigger", b"\xff"),
        ("/v1/trigger", b'{"namespace": "demo", "name": "tick\\n"}'),
        ("/v1/trigger", b'{"namespace": "demo"}'),
        ("/v1/trigger", b'{"namespace": "demo", "name": "tick", "force": true}'),
        ("/v1/cancel", b'{"run_id": ""}'),
        ("/v1/apply", b"[" * 100_000),
        (
            "/v1/apply",
            b'{"schedules": [{"namespace": "demo", "name": "a", "overlap": "queue", "command": {"argv": ["x"]}}]}',
        ),
        ("/v1/apply", b'{"schedules": [{"namespace": "demo", "name": "a", "every_s": 1, "command": {"argv": []}}]}'),
    ],
)
async def test_a_malformed_body_is_rejected_before_submission(path: str, raw: bytes) -> None:
    voter, _ = cluster()
    reply = await voter.ask("POST", path, raw=raw)
    assert (reply.status, decoded(reply)["certainty"]) == (400, "not_done")
    assert voter.owner.ops == []


@pytest.mark.parametrize("field", ["attester", "statement", "evidence"])
async def test_an_attestation_requires_text_in_every_field(field: str) -> None:
    voter, _ = cluster()
    for blank in ("", "  \n"):
        assert (await voter.ask("POST", "/v1/attest", ATTEST | {field: blank}, principal=RECOVERY)).status == 400
    assert voter.owner.ops == []


def changed(**parts: object) -> dict[str, object]:
    return {"schedules": [TICK | parts]}


@pytest.mark.parametrize(
    ("body", "words"),
    [
        ({}, "is empty"),
        (changed(every_s=None), "write exactly one of cron, every, at and after"),
        (changed(cron="* * * * *"), "write exactly one of cron, every, at and after"),
        (changed(every_s=0), "out of range"),
        (changed(every_s=None, cron="0 0 30 2 *"), "never matches"),
        (changed(at="2026-12-01T10:00:00Z"), "write exactly one of cron, every, at and after"),
        (changed(every_s=None, at="10:00"), "at '10:00' has no date"),
        (changed(timezone="Europe/Berln"), "did you mean Europe/Berlin?"),
        (changed(retry={"attempts": 2**31}), "retry.attempts"),
        (changed(command={"argv": [""]}), "command.argv"),
        (changed(command={"argv": ["a\0b"]}), "command.argv"),
        (changed(command={"argv": ["a"], "env": {"FENCEPOST_X": "1"}}), "command.env"),
        (changed(command={"argv": ["a"], "env": {"A=B": "1"}}), "command.env"),
        (changed(command={"argv": ["a"], "cwd": ""}), "command.cwd"),
        (changed(command={"argv": ["a"], "timeout_ms": 2**40}), "command.timeout_ms"),
        (changed(command={"argv": ["a" * 70_000]}), "longer than 65536 bytes"),
        ({"schedules": [TICK, TICK]}, "is defined twice"),
        ({"pools": [{"name": "p", "limit": 1}, {"name": "p", "limit": 2}]}, "is defined twice"),
        ({"pools": [{"name": "p", "limit": 2**63}]}, "too large"),
    ],
)
async def test_an_invalid_apply_is_rejected_whole(body: object, words: str) -> None:
    voter, _ = cluster()
    for query in ({}, {"dry_run": "true"}):
        reply = await voter.ask("POST", "/v1/apply", body, **query)
        assert reply.status == 422, reply.body
        assert words in decoded(reply)["detail"]
        assert "s3cret" not in decoded(reply)["detail"]
    assert voter.owner.ops == []


def stored(voter: Voter) -> None:
    insert_schedule(voter.db, spec("demo", "same", Every(60)))
    insert_schedule(voter.db, spec("demo", "tick", Every(61)))


async def test_a_dry_run_says_what_would_change_and_writes_nothing() -> None:
    owner, follower = cluster()
    stored(owner)
    tick = TICK | {"catch_up": {"window_s": 3_600}}
    body = {
        "pools": [{"name": "default", "limit": 64}, {"name": "big", "limit": 2}],
        "schedules": [tick, tick | {"name": "same"}, tick | {"name": "new", "pool": "big"}],
    }
    for voter in (owner, follower):
        reply = await voter.ask("POST", "/v1/apply", body, dry_run="true", key=None)
        preview = decoded(reply)
        assert len(preview.pop("definition_notes")) == 1, "the next runs of the retimed schedule"
        assert preview == {
            "dry_run": True, "creates": ["demo/new"], "changes": ["demo/tick"], "differences": {"demo/tick": ["trigger"]}, "revives": [], "unchanged": ["demo/same"],
            "pools": ["big"], "new_pools": ["big"], "endpoints": [], "new_endpoints": [], "warnings": [],
        }  # fmt: skip
    assert owner.owner.ops == []
    assert schedule_id("demo", "tick") not in reply.body.decode()


async def test_a_dry_run_refuses_an_unknown_pool_and_names_the_known_ones() -> None:
    voter, _ = cluster()
    reply = await voter.ask("POST", "/v1/apply", changed(pool="bgi"), dry_run="true")
    assert reply.status == 422
    assert "defined: default" in decoded(reply)["detail"]
    assert (await voter.ask("POST", "/v1/apply", changed(), dry_run="yes")).status == 400


async def test_a_namespace_scoped_credential_changes_nothing_outside_its_scope() -> None:
    voter, _ = cluster()
    for row in (spec("other", "tock"), spec()):
        insert_schedule(voter.db, row)
    insert_run(voter.db, "r1", spec("other", "tock"), NOW_MS, "Active")
    insert_run(voter.db, "r2", spec(), NOW_MS + 1, "Active")
    for path, body, status in (
        ("/v1/trigger", {"namespace": "other", "name": "tock"}, 403),
        ("/v1/disable", {"namespace": "other", "name": "tock"}, 403),
        ("/v1/delete", {"namespace": "other", "name": "tock"}, 403),
        ("/v1/apply", {"schedules": [TICK, TICK | {"namespace": "other"}]}, 403),
        ("/v1/apply", {"pools": [{"name": "p", "limit": 1}]}, 403),
        ("/v1/cancel", {"run_id": "r1"}, 404),
        ("/v1/cancel", {"run_id": "r3"}, 404),
    ):
        assert (await voter.ask("POST", path, body, principal=TENANT)).status == status
    assert voter.owner.ops == []
    assert (await voter.ask("POST", "/v1/cancel", {"run_id": "r2"}, principal=TENANT)).status == 200


async def test_bodies_are_json() -> None:
    _, follower = cluster()
    reply = await follower.ask("POST", "/v1/trigger", NAME)
    assert reply.content_type == "application/json"
    assert follower.relay.sent[0].content_type == "application/json"


async def test_more_pools_than_one_apply_takes_are_refused_before_they_are_proposed() -> None:
    voter, _ = cluster()
    body = {"pools": [{"name": f"p{n}", "limit": 1} for n in range(MAX_POOLS + 1)]}
    reply = await voter.ask("POST", "/v1/apply", body)
    assert reply.status == 400
    assert str(MAX_POOLS) in decoded(reply)["detail"]


async def test_a_stale_voter_does_not_reject_an_unknown_run() -> None:
    voter, _ = cluster()
    insert_schedule(voter.db, spec())
    ask = partial(voter.ask, "POST", "/v1/cancel", {"run_id": "r1"}, principal=TENANT)
    voter.node.barrier_raises = NotApplied(NotAppliedReason.NOT_LEADER)
    reply = await ask()
    assert (reply.status, decoded(reply)["certainty"]) == (503, "not_done")

    async def catches_up() -> int:
        insert_run(voter.db, "r1", spec(), NOW_MS, "Active")
        return 41

    voter.node.read_barrier = catches_up
    assert (await ask()).status == 200


async def test_tenant_changes_are_rate_limited_and_more_so_on_low_disk_space() -> None:
    """Each change takes some space for a week: the last 16 MiB have to last for those that make some."""
    voter, _ = cluster()
    path, body = "/v1/disable", {"namespace": "demo", "name": "tick"}

    async def refused(**more: Any) -> str | None:
        reply = await voter.ask("POST", path, body, **more)
        assert (reply.status, decoded(reply).get("certainty")) in {(200, None), (429, "not_done")}
        return reply.headers.get("Retry-After")

    assert {await refused(principal=TENANT) for _ in range(CHANGE_BURST)} == {None}
    assert await refused(principal=TENANT) == "1"
    assert await refused() is None, "another credential goes on"
    voter.node.disks_low = True
    assert await refused(principal=TENANT) == "10"
    assert len(voter.owner.ops) == CHANGE_BURST + 1
