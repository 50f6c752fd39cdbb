"""With a key, an unknown name exits with 1. The outcome stays unknown only while an earlier try may have an effect."""

import shlex
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

import fencepost.testing
from fencepost.cli.shell import Shell
from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.commands import parser
from fencepost.errors import Exit, Failure, Uncertain
from fencepost.models.uuid7 import uuid7_ms
from fencepost.runner.checkpoint.apply.deployment import pruning
from fencepost.runner.checkpoint.ops.attempt_ops import LoseOp
from fencepost.runner.checkpoint.ops.management_ops import Refuse, ReserveKey
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp, uuid7
from fencepost.runner.management.api.bulk import batches
from fencepost.runner.management.api.deployment import partial_apply
from fencepost.runner.management.api.idempotency_key import SKEW_MS
from fencepost.stdin.line_commands import Line, LineCommands
from tests.support import incident
from tests.support.live_management import NAME, TICK
from tests.support.management import OPERATOR, RECOVERY, decoded
from tests.support.occurrences import HARMLESS
from tests.support.shop import Shop

PAST, NOW, FUTURE = (format_timestamp(incident.NOW_MS + offset_ms) for offset_ms in (-600_000, 0, 600_000))
REFUSED_BY_THE_OWNER = {
    f"backfill demo/tock --from {PAST} --to {NOW}": "no such schedule",
    f"backfill demo/tick --from {PAST} --to {FUTURE}": "is not planned yet",
    f"resolve demo/tock --from {PAST} --to {PAST} --done --because paid": "schedule",
    "drain worker9": "no worker 'worker9'",
    "undrain worker9": "no worker 'worker9'",
    f"redeliver --endpoint demo/none --since {PAST}": "endpoint",
}
UNKNOWN_SELECTIONS = {
    "rerun --schedule demo/tock": "no schedule 'demo/tock'",
    "cancel --schedule demo/tock": "no schedule 'demo/tock'",
    "resolve --schedule demo/tock --done --because paid": "no schedule 'demo/tock'",
}
ATTEST = "attest --attester Rita --statement gone --evidence seen"
FAILED_LOOKUPS = {
    f"{ATTEST} demo/Order-9 1": "Order-9",
    f"{ATTEST} 01900000-0000-7000-8000-000000000000 1": "no run '0190",
    f"{ATTEST} --host web-9": "web-9 has no attempts",
    f"{ATTEST} --worker w9 --incarnation a4": '"w9" has no attempts',
    "notify test demo/tock": "demo/tock",
    "notify test demo/tick": "not a notification rule",
    "resolve demo/Order-9 --done --because paid": "Order-9",
    "rerun demo/Order-9": "Order-9",
    "cancel demo/Order-9": "Order-9",
    "redeliver demo/Order-9": "Order-9",
}
"""The state machine refuses these."""
REFUSED = REFUSED_BY_THE_OWNER | UNKNOWN_SELECTIONS | FAILED_LOOKUPS


@pytest.fixture
def shop():
    shop = Shop()
    assert shop.post("/v1/apply", {"schedules": [TICK | HARMLESS]}).status == 200
    shop.owner.clock.now_ms += 1
    shop.key = uuid7(shop.owner.clock.now_ms, shop.random)
    return shop


def run_with_key(shop, line):
    shell = Shell(
        connect=lambda: incident.client(shop.owner, RECOVERY if line.startswith("attest") else OPERATOR),
        write=lambda *_: None,
        write_error=lambda _: None,
        warn=lambda _: None,
        now_ms=lambda: incident.NOW_MS,
    )
    arguments = parser().parse_words([*shlex.split(line), "--key", shop.key])
    return arguments.do(arguments, shell)


def fail_a_run(shop):
    return shop.run(decoded(shop.post("/v1/trigger", NAME))["run_id"])


@pytest.mark.parametrize(("line", "message"), REFUSED.items(), ids=range(len(REFUSED)))
def test_a_lasting_refusal_is_not_done_on_every_try(shop, line, message):
    for _ in range(2):
        with pytest.raises(Failure, match=f"(?i){message}"):
            run_with_key(shop, line)


@pytest.mark.parametrize("line", REFUSED, ids=range(len(REFUSED)))
@pytest.mark.parametrize("obstacle", ["no quorum", "lost leadership"])
def test_a_refusal_that_cannot_be_stored_stays_unknown(shop, monkeypatch, line, obstacle):
    async def fail(_):
        raise NotApplied(NotAppliedReason.NOT_LEADER, "") if obstacle == "no quorum" else OutcomeUnknown("")

    monkeypatch.setattr(shop.live, "submit", fail)
    with pytest.raises(Uncertain):
        run_with_key(shop, line)


def test_a_stored_refusal_outlasts_its_cause(shop):
    body = {"namespace": "demo", "name": "tock", "from": PAST, "to": PAST}
    first = decoded(shop.post("/v1/backfill", body, shop.key))
    assert shop.post("/v1/apply", {"schedules": [TICK | {"name": "tock", "command": {"argv": ["tock"]}}]}).status == 200
    again = decoded(shop.post("/v1/backfill", body, shop.key))
    assert (first["status"], first["code"], first["again"]) == (404, "no_such_schedule", False)
    assert again == first | {"again": True, "detail": again["detail"]}
    assert shop.post("/v1/backfill", body).status == 200


def test_a_backfill_whose_range_has_ended_since_says_that_it_needs_a_new_key(shop):
    body = NAME | {"from": PAST, "to": FUTURE}
    assert shop.post("/v1/backfill", body, shop.key).status == 422
    shop.owner.clock.now_ms += 3_600_000
    assert "use a new key" in decoded(shop.post("/v1/backfill", body, shop.key))["detail"]


def test_a_corrected_definition_keeps_its_key(shop):
    assert (
        shop.post("/v1/apply", {"schedules": [TICK | {"every_s": None, "cron": "61 * * * *"}]}, shop.key).status == 422
    )
    assert shop.post("/v1/apply", {"schedules": [TICK]}, shop.key).status == 200


def test_an_invalid_request_is_advised_to_keep_its_key(shop):
    with pytest.raises(Uncertain, match="correct it and keep the key"):
        run_with_key(shop, f"backfill demo/tick --from {NOW} --to {PAST}")
    assert run_with_key(shop, f"backfill demo/tick --from {PAST} --to {PAST}") == Exit.DONE


def test_a_bulk_action_and_a_single_change_can_share_a_key(shop):
    fail_a_run(shop)
    assert run_with_key(shop, "rerun --schedule demo/tick") == Exit.DONE
    assert run_with_key(shop, "disable demo/tick") == Exit.DONE


@pytest.mark.parametrize("has_start", [False, True], ids=["begun by 0.6.0", "begun by this release"])
@pytest.mark.parametrize(("action", "state"), [("rerun", "Pending"), ("cancel", "Cancelled")])
def test_a_bulk_action_that_began_stays_unknown_after_its_schedule_is_renamed(
    shop, monkeypatch, has_start, action, state
):
    run_id = fail_a_run(shop) if action == "rerun" else decoded(shop.post("/v1/trigger", NAME))["run_id"]
    with monkeypatch.context() as patch:
        if not has_start:
            patch.setattr(batches, "record_start", AsyncMock())
        run_with_key(shop, f"{action} --schedule demo/tick")
    assert queries.run(shop.owner.db, run_id).state.value == state
    renamed = TICK | HARMLESS | {"name": "tock", "renamed_from": ["tick"]}
    assert shop.post("/v1/apply", {"schedules": [renamed]}).status == 200
    with pytest.raises(Uncertain, match="no schedule 'demo/tick'"):
        run_with_key(shop, f"{action} --schedule demo/tick")
    resumed = decoded(shop.post(f"/v1/{action}/batch", {"run_ids": [run_id]}, shop.key))
    assert [each["again"] for each in resumed["results"]] == [True]


def test_a_job_that_was_cancelled_before_the_upgrade_counts_as_a_start(shop, monkeypatch):
    shop.submit("demo/Order-9", delay_ms=60_000)
    monkeypatch.setattr(batches, "record_start", AsyncMock())  # as before 0.7.0
    assert shop.post("/v1/cancel/batch", {"jobs": [{"namespace": "demo", "id": "Order-9"}]}, shop.key).status == 200
    with pytest.raises(Uncertain):
        run_with_key(shop, "cancel --schedule demo/tock")


def test_another_action_of_the_same_millisecond_does_not_count_as_a_start(shop):
    other_key = uuid7(uuid7_ms(shop.key), shop.random)
    assert shop.post("/v1/rerun/batch", {"run_ids": [fail_a_run(shop)]}, other_key).status == 200
    with pytest.raises(Failure):
        run_with_key(shop, "rerun --schedule demo/tock")


@pytest.mark.parametrize(
    ("line", "path"), [("rerun --schedule demo/tock", "/v1/rerun/batch"), ("rerun demo/Order-9", "/v1/rerun")]
)
def test_a_delayed_try_has_no_effect_once_the_refusal_is_stored(shop, line, path):
    run_id = fail_a_run(shop)
    with pytest.raises(Failure, match="use a new key"):
        run_with_key(shop, line)
    body = {"run_ids": [run_id]} if path.endswith("batch") else {"run_id": run_id}
    assert decoded(shop.post(path, body, shop.key))["certainty"] == "not_done"
    assert queries.run(shop.owner.db, run_id).state.value == "Failed"


def test_a_try_that_commits_just_before_the_refusal_counts(shop, monkeypatch):
    submit = shop.live.submit

    async def overtaken(op):
        assert isinstance(op, Refuse)
        shop.live.commit(ReserveKey(op.operation))
        return await submit(op)

    monkeypatch.setattr(shop.live, "submit", overtaken)
    refusal = decoded(shop.post("/v1/rerun/batch", {"run_ids": [], "schedule": "demo/tock"}, shop.key))
    assert (refusal["status"], "again" in refusal) == (404, False)


def test_a_rerun_stays_unknown_after_its_job_is_gone(shop):
    assert shop.post("/v1/rerun", {"run_id": fail_a_run(shop)}, shop.key).status == 200
    with pytest.raises(Uncertain):
        run_with_key(shop, "rerun demo/Order-9")


def test_an_attestation_that_took_effect_stays_unknown_when_nothing_is_left_to_attest(shop):
    run_id = shop.submit("demo/Order-9")
    shop.start(run_id)
    shop.live.commit(LoseOp(run_id=run_id, attempt=1, why="worker_out_of_contact"))
    revision = queries.attempts(shop.owner.db, run_id)[0].revision
    shop.owner.clock.now_ms += 600_000  # the permit has expired
    assert run_with_key(shop, f"{ATTEST} --host web-1 --row {run_id}:1:{revision}") == Exit.DONE
    for selector in ("--host web-1", f"{run_id} 1"):
        with pytest.raises(Uncertain):
            run_with_key(shop, f"{ATTEST} {selector}")


def test_another_credential_cannot_refuse_an_action_that_began(shop):
    assert shop.post("/v1/rerun/batch", {"run_ids": [fail_a_run(shop)]}, shop.key).status == 200
    body = {"run_ids": [], "outcome": "done", "schedule": "demo/tock"}
    refusal = decoded(shop.post("/v1/resolve/batch", body, shop.key, because="paid", principal=RECOVERY))
    assert (refusal["status"], "again" in refusal) == (404, False)


@pytest.mark.parametrize("pruned_under", [6, None])
def test_an_apply_that_pruned_before_it_was_refused_is_never_not_done(shop, monkeypatch, pruned_under):
    shop.live.old_rules = pruned_under
    shop.key = uuid7(shop.owner.clock.now_ms + 60_000, shop.random)  # the client's clock is ahead
    monkeypatch.setattr(partial_apply, "MIN_STEP", 2)
    monkeypatch.setattr(pruning, "MAX_ROWS", 3)
    monkeypatch.setattr(pruning, "DELETIONS_PER_STEP", 2)
    old = {"schedules": [TICK | HARMLESS | {"name": name} for name in "abcde"]}
    assert shop.post("/v1/apply", old, source="file", set="old").status == 200
    prune = {"source": "file", "set": "old", "prune": "true", "namespaces": "demo"}
    submit = shop.live.submit

    async def lose_ownership(op):
        monkeypatch.setattr(shop.live, "submit", AsyncMock(side_effect=NotApplied(NotAppliedReason.NOT_LEADER)))
        return await submit(op)

    async def overtaken(op):  # as if another deployment had added definitions after the owner's check
        return await submit(replace(op, pruning=replace(op.pruning, limit=0)) if op.pruning else op)

    monkeypatch.setattr(shop.live, "submit", lose_ownership)
    assert shop.post("/v1/apply", {}, shop.key, **prune).status == 503
    shop.live.old_rules = None
    monkeypatch.setattr(shop.live, "submit", overtaken)
    unstored = decoded(shop.post("/v1/apply", {}, shop.key, **prune, max_deletions="1"))
    assert (unstored["status"], "again" in unstored) == (409, False)
    for again in (False, True):
        stored = decoded(shop.post("/v1/apply", {}, shop.key, **prune))
        assert (stored["status"], stored["certainty"], stored["again"]) == (409, "unknown", again)
    if pruned_under == 6:
        shop.owner.clock.now_ms += SKEW_MS + 1_000
    assert decoded(shop.post("/v1/apply", {}, **prune))["certainty"] == "not_done"


def test_a_key_from_before_a_restore_is_not_reported_as_unused(shop):
    shop.owner.db.execute("UPDATE head SET restored_ms = ?", (shop.owner.clock.now_ms + 1,))
    shop.owner.machine.clear_caches()
    with pytest.raises(Uncertain):
        run_with_key(shop, "rerun --schedule demo/tock")


def test_standard_input_reports_the_refusal_itself(shop):
    commands = LineCommands(parser(), lambda _: incident.client(shop.owner), lambda: incident.NOW_MS)
    reply = commands.execute(Line(1, f"rerun --schedule demo/tock --key {shop.key}".encode()))
    assert (reply.certainty, reply.problem["code"]) == ("not_done", "no_such_schedule")


def test_the_python_client_reports_a_lasting_refusal():
    client = fencepost.testing.Client()
    with pytest.raises(fencepost.NotFound):
        client.rerun_many(schedule="demo/tock", key=fencepost.new_key())
