"""With a key, a lasting refusal exits with 1. The outcome stays unknown only while an earlier try may have an effect."""

import shlex

import pytest
from msgspec import structs

import fencepost.testing
from fencepost.cli.shell import Shell
from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.commands import parser
from fencepost.errors import Failure, Uncertain
from fencepost.runner.checkpoint.ops.management_ops import Refuse
from fencepost.runner.checkpoint.ops.schedule_ops import Trigger
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import format_timestamp, uuid7
from fencepost.stdin.line_commands import Line, LineCommands
from tests.support import incident
from tests.support.live_management import NAME, TICK
from tests.support.management import RECOVERY, decoded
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
REFUSED_EARLIER = {
    f"backfill demo/tick --from {NOW} --to {PAST}": "swap them",
    "rerun --schedule demo/tock": "no schedule 'demo/tock'",
    "cancel --schedule demo/tock": "no schedule 'demo/tock'",
    "resolve --schedule demo/tock --done --because paid": "no schedule 'demo/tock'",
    "resolve demo/Order-9 --done --because paid": "Order-9",
    "rerun demo/Order-9": "Order-9",
    "cancel demo/Order-9": "Order-9",
    "redeliver demo/Order-9": "Order-9",
    "notify test demo/tick": "not a notification rule",
}
"""While the request is parsed, or in a lookup that precedes it."""
REFUSED = REFUSED_BY_THE_OWNER | REFUSED_EARLIER


@pytest.fixture
def shop():
    shop = Shop()
    assert shop.post("/v1/apply", {"schedules": [TICK]}).status == 200
    shop.owner.clock.now_ms += 1
    shop.key = uuid7(shop.owner.clock.now_ms, shop.random)
    return shop


def run_with_key(shop, line):
    shell = Shell(
        connect=lambda: incident.client(shop.owner),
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
@pytest.mark.parametrize("obstacle", ["version 6", "no quorum", "lost leadership"])
def test_a_refusal_that_cannot_be_stored_stays_unknown(shop, monkeypatch, line, obstacle):
    async def fail(_):
        raise NotApplied(NotAppliedReason.NOT_LEADER, "") if obstacle == "no quorum" else OutcomeUnknown("")

    if obstacle == "version 6":
        shop.live.version = 6
    else:
        monkeypatch.setattr(shop.live, "submit", fail)
    with pytest.raises(Uncertain):
        run_with_key(shop, line)


def test_a_stored_refusal_outlasts_its_cause(shop):
    body = {"namespace": "demo", "name": "tock", "from": PAST, "to": PAST}
    first = decoded(shop.post("/v1/backfill", body, shop.key))
    assert shop.post("/v1/apply", {"schedules": [TICK | {"name": "tock"}]}).status == 200
    again = decoded(shop.post("/v1/backfill", body, shop.key))
    assert (first["status"], first["code"], first["again"]) == (404, "no_such_schedule", False)
    assert again == first | {"again": True}
    assert shop.post("/v1/backfill", body).status == 200


def test_an_invalid_definition_is_stored(shop):
    body = {"schedules": [TICK | {"every_s": None, "cron": "61 * * * *"}]}
    replies = [decoded(shop.post("/v1/apply", body, shop.key)) for _ in range(2)]
    assert [(each["status"], each["again"]) for each in replies] == [(422, False), (422, True)]


def test_an_unknown_field_leaves_the_key_for_a_request_without_it(shop):
    assert shop.post("/v1/trigger", NAME | {"newer": True}, shop.key).status == 400
    assert shop.post("/v1/trigger", NAME, shop.key).status == 200


def test_a_bulk_action_that_began_stays_unknown_after_its_schedule_is_renamed(shop):
    run_id = fail_a_run(shop)
    run_with_key(shop, "rerun --schedule demo/tick")
    assert queries.run(shop.owner.db, run_id).state.value == "Pending"
    renamed = TICK | {"name": "tock", "renamed_from": ["tick"]}
    assert shop.post("/v1/apply", {"schedules": [renamed]}).status == 200
    with pytest.raises(Uncertain, match="no schedule 'demo/tick'"):
        run_with_key(shop, "rerun --schedule demo/tick")


def test_a_delayed_request_has_no_effect_once_its_key_is_closed(shop):
    run_id = fail_a_run(shop)
    assert decoded(shop.post("/v1/keys/close", {}, shop.key)) == {"unused": True}
    for path, body in (("/v1/rerun", {"run_id": run_id}), ("/v1/rerun/batch", {"run_ids": [run_id]})):
        assert decoded(shop.post(path, body, shop.key))["code"] == "key_reused"
    assert queries.run(shop.owner.db, run_id).state.value == "Failed"


def test_closing_a_used_key_keeps_its_result(shop):
    first = decoded(shop.post("/v1/trigger", NAME, shop.key))
    assert decoded(shop.post("/v1/keys/close", {}, shop.key, principal=RECOVERY)) == {"unused": False}
    assert decoded(shop.post("/v1/trigger", NAME, shop.key))["run_id"] == first["run_id"]


def test_a_try_that_commits_just_before_the_closing_counts(shop, monkeypatch):
    submit = shop.live.submit

    async def overtaken(op):
        assert isinstance(op, Refuse)
        shop.live.commit(Trigger(structs.replace(op.operation, digest="earlier"), **NAME))
        return await submit(op)

    monkeypatch.setattr(shop.live, "submit", overtaken)
    assert decoded(shop.post("/v1/keys/close", {}, shop.key)) == {"unused": False}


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
