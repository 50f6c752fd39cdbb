"""Commands on a runner's standard input, with in-memory management: requests, principals and replies."""

import asyncio
import json
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from fencepost.client.messages import Response, ResponseLost
from fencepost.cluster.api.relay import ReplyLost
from fencepost.cluster.errors import NotApplied, NotAppliedReason, OutcomeUnknown
from fencepost.commands import parser
from fencepost.runner.authorization import MANAGEMENT
from fencepost.runner.checkpoint.ops.management_ops import (
    AttestedRow,
    AttestIncarnationOp,
    AttestOp,
    CancelOp,
    SetFrozen,
)
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Delete, SetEnabled, Trigger
from fencepost.runner.management.api.access.permissions import LOCAL
from fencepost.runner.management.api.routes import StdinHandler
from fencepost.stdin.line_commands import LineCommands, LineResponse
from fencepost.stdin.line_splitter import Line, LineDefect
from fencepost.stdin.local_transport import LocalTransport
from tests.support.clients import client_of
from tests.support.inserted_rows import insert_attempt, insert_event, insert_run, insert_schedule, spec
from tests.support.live_management import TICK, change, live_cluster
from tests.support.management import BEARERS, KEY, TOKENS, Voter, cluster, write_configurations

RECOVERY, OPERATOR, TENANT, WORKER = "rita.toml", "olga.toml", "tina.toml", "wanda.toml"
ATTEST = "attest r1 1 --row-revision 12 --attester Rita --statement 'host is off' --evidence 'ticket 7'"


@pytest.fixture(autouse=True)
def _configurations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write the file of each principal into the folder that the voter was started in."""
    monkeypatch.chdir(tmp_path)
    write_configurations(tmp_path)


async def execute_line(voter: Voter, line: str | Mapping[str, object], number: int = 1) -> LineResponse:
    text = line if isinstance(line, str) else json.dumps(line)
    desk = LineCommands(
        parser(), LocalTransport(voter.node.name, StdinHandler(voter.management, BEARERS)).client, voter.clock.wall_ms
    )
    return await asyncio.to_thread(desk.execute, Line(number, text.encode()))


def with_options(line: str, options: Mapping[str, Any] | None) -> str:
    assert options is not None
    words = [
        f"--{name.replace('_', '-')}={value}"
        for name, found in options.items()
        for value in (found if isinstance(found, list) else [found])
    ]
    return f"{line} {shlex.join(words)}"


def detail(answer: LineResponse) -> str:
    assert answer.problem is not None
    return str(answer.problem["detail"])


def with_run(voter: Voter, state: str = "Unknown") -> None:
    row = spec()
    insert_schedule(voter.db, row)
    insert_run(voter.db, "r1", row, 0, state)
    insert_attempt(voter.db, "r1", 1, state)


@pytest.mark.parametrize("line", ["trigger demo/tick --wait", "rerun r1 --wait", "apply -f -"])
async def test_shell_only_options_are_rejected_before_any_change(line: str) -> None:
    voter, _ = cluster()
    answer = await execute_line(voter, line)
    assert answer.certainty == "not_done"
    assert "a shell" in detail(answer)
    assert voter.owner.ops == []


async def test_each_change_becomes_an_op_attributed_to_stdin() -> None:
    voter, _ = cluster()
    schedule = '{"namespace": "demo", "name": "tick", "every_s": 60, "command": {"argv": ["true"]}}'
    for line in (
        "cancel r1",
        "trigger demo/tick",
        "enable demo/tick",
        "disable demo/tick",
        "delete demo/tick",
        "freeze",
        "unfreeze",
        f'{{"command": "apply", "schedules": [{schedule}]}}',
    ):
        answer = await execute_line(voter, line)
        assert (answer.certainty, answer.problem) == ("done", None), line
        assert answer.key
    cancel, trigger, enable, disable, delete, freeze, unfreeze, apply = voter.owner.ops
    assert isinstance(cancel, CancelOp)
    assert cancel.run_id == "r1"
    assert isinstance(trigger, Trigger)
    assert (trigger.namespace, trigger.name) == ("demo", "tick")
    assert isinstance(enable, SetEnabled)
    assert isinstance(disable, SetEnabled)
    assert (enable.enabled, disable.enabled) == (True, False)
    assert isinstance(delete, Delete)
    assert isinstance(freeze, SetFrozen)
    assert isinstance(unfreeze, SetFrozen)
    assert (freeze.frozen, unfreeze.frozen) == (True, False)
    assert isinstance(apply, Apply)
    assert [each.name for each in apply.schedules] == ["tick"]
    assert {op.operation.principal for op in voter.owner.ops} == {LOCAL.name}


async def test_the_same_key_is_the_same_operation_as_it_would_be_over_http() -> None:
    voter, _ = cluster()
    first = await execute_line(voter, f"cancel r1 --key {KEY} --config {OPERATOR}")
    assert first.key == KEY
    await voter.ask("POST", "/v1/cancel", {"run_id": "r1"})
    over_lines, over_http = voter.owner.ops
    assert over_lines == over_http


async def test_a_repeat_without_the_credential_is_still_deduplicated() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 2)
    first = await execute_line(owner, f"trigger demo/tick --key {KEY} --config {OPERATOR}")
    again = await execute_line(owner, f"trigger demo/tick --key {KEY}")
    assert (again.certainty, again.answer["run_id"], again.answer["again"]) == ("done", first.answer["run_id"], True)


async def test_a_change_without_a_key_gets_a_fresh_one_each_time() -> None:
    voter, _ = cluster()
    keys = {(await execute_line(voter, "cancel r1")).key for _ in range(3)}
    assert len(keys) == 3


async def test_attestation_takes_a_recovery_credential_and_the_row_that_was_read() -> None:
    voter, _ = cluster()
    with_run(voter)
    answer = await execute_line(voter, f"{ATTEST} --config {RECOVERY}")
    assert answer.certainty == "done"
    (op,) = voter.owner.ops
    assert isinstance(op, AttestOp)
    assert (op.run_id, op.attempt, op.row_revision, op.operation.principal) == ("r1", 1, 12, "rita")
    assert (op.attester, op.statement, op.evidence) == ("Rita", "host is off", "ticket 7")


async def test_bulk_attestation_binds_the_listed_rows_and_repeats_identically() -> None:
    voter, _ = cluster()
    with_run(voter)
    insert_run(voter.db, "r2", spec(), 60_000, "Unknown")
    insert_attempt(voter.db, "r2", 1, "Unknown", revision=13)
    voter.owner.answer = OutcomeUnknown()
    words = "attest --worker w1 --incarnation a4 --attester Rita --statement off --evidence 'ticket 7'"
    asked = await execute_line(voter, f"{words} --config {RECOVERY} --despite-evidence x")
    assert (asked.certainty, "add --row r1:1:12 --row r2:1:13" in detail(asked)) == ("not_done", True)
    unnamed, words = words, f"{words} --row r1:1:12 --row r2:1:13"
    answer = await execute_line(voter, f"{words} --config {RECOVERY}")
    assert answer.certainty == "unknown"
    (op,) = voter.owner.ops
    assert isinstance(op, AttestIncarnationOp)
    assert (op.worker, op.incarnation, op.operation.principal) == ("w1", "a4", "rita")
    assert sorted(op.attempts, key=lambda row: row.run_id) == [AttestedRow("r1", 1, 12), AttestedRow("r2", 1, 13)]

    voter.db.execute("UPDATE attempts SET revision = 99")
    voter.owner.answer = OpResult("done")
    assert (await execute_line(voter, with_options(f"{words} --config {RECOVERY}", answer.repeat))).certainty == "done"
    assert voter.owner.ops[1] == op
    nothing = await execute_line(voter, f"{unnamed.replace('a4', 'a5')} --config {RECOVERY}")
    assert (nothing.certainty, "has no attempts" in detail(nothing)) == ("not_done", True)


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ("", "--config FILE"),
        (f" --config {OPERATOR}", "needs: recovery"),
        (f" --config {WORKER}", "it needs: "),
        (" --config nowhere", "nowhere: cannot be read"),
        (" --config old.toml", "does not recognize the credential"),
    ],
)
async def test_attest_is_rejected_without_a_recovery_credential(more: str, why: str) -> None:
    voter, _ = cluster()
    with_run(voter)
    answer = await execute_line(voter, ATTEST + more)
    assert answer.certainty == "not_done"
    assert why in detail(answer)
    assert voter.owner.ops == []


@pytest.mark.parametrize(
    "left_out", ["--attester Rita ", "--statement 'host is off' ", " --evidence 'ticket 7'", " r1"]
)
async def test_an_attestation_that_is_not_complete_is_refused(left_out: str) -> None:
    voter, _ = cluster()
    with_run(voter)
    assert left_out in ATTEST
    answer = await execute_line(voter, f"{ATTEST.replace(left_out, '', 1)} --config {RECOVERY}")
    assert (answer.certainty, voter.owner.ops) == ("not_done", [])


async def test_no_token_is_in_an_answer() -> None:
    voter, _ = cluster()
    answers = [await execute_line(voter, f"cancel r1 --config {name}.toml") for name in ("old", "olga", "wanda")]
    assert [each.certainty for each in answers] == ["not_done", "done", "not_done"]
    assert not [token for token in (*TOKENS.values(), b"old-token") if token.decode() in str(answers)]


async def test_a_namespace_scoped_credential_cannot_access_other_namespaces() -> None:
    voter, _ = cluster()
    insert_schedule(voter.db, spec("other"))
    insert_run(voter.db, "r1", spec("other"), 0)
    for line in (f"show r1 --config {TENANT}", f"cancel r1 --config {TENANT}"):
        answer = await execute_line(voter, line)
        assert answer.problem is not None
        assert answer.problem["status"] == 404
    assert voter.owner.ops == []


async def test_reads_return_the_same_json_as_http() -> None:
    voter, _ = cluster()
    with_run(voter)
    status = await execute_line(voter, "status")
    assert isinstance(status.answer, dict)
    assert status.answer["node"] == "node1"
    runs = await execute_line(voter, "runs --state Unknown --schedule demo/tick --limit 1")
    assert [row["run_id"] for row in _rows(runs)] == ["r1"]
    assert [row["name"] for row in _rows(await execute_line(voter, "schedules"))] == ["tick"]
    assert _rows(await execute_line(voter, "events --run r1")) == []
    assert [row["why"] for row in _rows(await execute_line(voter, "unknown --worker w1"))] == ["no report was received"]
    show = await execute_line(voter, "show r1")
    assert isinstance(show.answer, dict)
    assert show.answer["attempts"][0]["row_revision"] == 12
    missing = await execute_line(voter, "show r2")
    assert missing.problem is not None
    assert (missing.problem["status"], missing.certainty) == (404, "not_done")
    assert all(each.key is None for each in (status, runs, show))
    assert (await execute_line(voter, "next '0 3 * * *' -n 2")).answer == [
        {"at": "2026-01-01T03:00:00Z", "local": "2026-01-01T03:00:00+00:00", "rule": None},
        {"at": "2026-01-02T03:00:00Z", "local": "2026-01-02T03:00:00+00:00", "rule": None},
    ]


async def test_a_run_can_be_named_by_its_short_id() -> None:
    owner, _, _ = live_cluster()
    await change(owner, "/v1/apply", {"schedules": [TICK]}, 1)
    run_id = (await execute_line(owner, "trigger demo/tick")).answer["run_id"]
    assert (await execute_line(owner, f"show {run_id[-8:]}")).answer["run_id"] == run_id
    latest = await execute_line(owner, "cancel demo/tick")
    assert (latest.certainty, run_id in detail(latest)) == ("not_done", True), "nobody can be asked which one it is"
    done = await execute_line(owner, {"command": "cancel", "run": run_id[-8:]})
    assert (done.certainty, done.answer) == ("done", {"run_id": run_id, "state": "Cancelled", "again": False})


async def test_a_truncated_list_includes_the_next_page_request() -> None:
    voter, _ = cluster()
    row = spec()
    insert_schedule(voter.db, row)
    for minute in range(3):
        insert_run(voter.db, f"r{minute}", row, minute * 60_000)
    found, line = [], {"command": "runs", "schedule": "demo/tick", "limit": 1}
    for _ in range(4):
        answer = await execute_line(voter, line)
        found += [each["run_id"] for each in _rows(answer)]
        if answer.more is None:
            break
        line |= answer.more
    assert found == ["r2", "r1", "r0"]
    assert (await execute_line(voter, '{"command": "runs", "limit": 50}')).more is None


async def test_the_audit_log_is_paged_and_other_lists_are_complete() -> None:
    voter, _ = cluster()
    for n, name in enumerate(("one", "two")):
        row = spec(name=name)
        insert_schedule(voter.db, row)
        insert_run(voter.db, f"r{n}", row, n * 60_000, "Unknown")
        insert_attempt(voter.db, f"r{n}", 1, "Unknown")
        insert_event(voter.db, 20 + n, f"r{n}", "lose")
    first = await execute_line(voter, "events --limit 1")
    second = await execute_line(voter, with_options("events --limit 1", first.more))
    assert [row["revision"] for row in (*_rows(first), *_rows(second))] == [21, 20]
    assert [len(_rows(await execute_line(voter, word))) for word in ("schedules", "unknown")] == [2, 2]


async def test_a_refusal_includes_the_problem_details() -> None:
    voter, _ = cluster()
    listed = [{"run_id": "r1", "attempt": 1, "row_revision": 13}]
    voter.owner.answer = OpResult("refused", "list_changed", detail={"attempts": listed})
    with_run(voter)
    words = "attest --worker w1 --incarnation a4 --row r1:1:12 --attester Rita --statement off --evidence none"
    answer = await execute_line(voter, f"{words} --config {RECOVERY}")
    assert answer.problem is not None
    assert (answer.problem["reason"], answer.problem["attempts"]) == ("list_changed", listed)


async def test_a_line_without_a_credential_is_not_relayed_to_the_owner() -> None:
    owner, follower = cluster()
    with_run(follower)
    change = await execute_line(follower, "cancel r1")
    assert change.certainty == "not_done"
    assert "node1 owns" in detail(change)
    assert "--config" in detail(change)
    here = await execute_line(follower, "runs")
    assert (here.certainty, here.stale_index) == ("done", 40)
    assert [row["run_id"] for row in _rows(here)] == ["r1"]
    assert follower.relay.sent == []
    assert owner.owner.ops == []


async def test_a_non_owner_never_prunes_from_its_own_list():
    _, follower = cluster()
    schedule = {"namespace": "demo", "name": "tick", "every_s": 60, "command": {"argv": ["true"]}}
    line = {"command": "apply", "schedules": [schedule], "dry_run": True}
    marked = await execute_line(follower, line)
    assert (marked.certainty, marked.stale_index) == ("done", 40)
    refused = await execute_line(follower, line | {"prune": True})
    assert (refused.certainty, "cannot reach an owner" in detail(refused)) == ("not_done", True)


async def test_a_line_with_a_credential_is_relayed_as_over_http() -> None:
    owner, follower = cluster()
    with_run(owner)
    answer = await execute_line(follower, f"cancel r1 --config {OPERATOR}")
    assert (answer.certainty, answer.problem) == ("done", None)
    attested = await execute_line(follower, f"{ATTEST} --config {RECOVERY}")
    assert attested.certainty == "done"
    cancel, attest = owner.owner.ops
    assert (cancel.operation.principal, attest.operation.principal) == ("olga", "rita")
    assert follower.owner.ops == []


async def test_done_not_done_and_unknown_are_distinct_and_include_repeat_advice() -> None:
    voter, follower = cluster()
    with_run(voter)
    voter.owner.answer = OpResult("refused", "terminal", detail={"state": "Succeeded"})
    refused = await execute_line(voter, "cancel r1")
    assert (refused.certainty, refused.repeat) == ("not_done", None)
    assert refused.problem is not None
    assert refused.problem["reason"] == "terminal"

    voter.owner.answer = NotApplied(NotAppliedReason.QUEUE_FULL)
    full = await execute_line(voter, "cancel r1")
    assert (full.certainty, full.repeat) == ("not_done", None)

    voter.owner.answer = OutcomeUnknown()
    unknown = await execute_line(voter, '{"command": "cancel", "run": "r1"}')
    assert unknown.certainty == "unknown"
    assert unknown.repeat == {"key": unknown.key}

    voter.owner.answer = OpResult("done")
    follower.relay.error_after = ReplyLost("cut off")
    lost = await execute_line(follower, f"cancel r1 --config {OPERATOR}")
    assert lost.certainty == "unknown"


async def test_a_repeated_attestation_keeps_its_row_revision() -> None:
    voter, _ = cluster()
    with_run(voter)
    voter.owner.answer = OutcomeUnknown()
    answer = await execute_line(voter, f"{ATTEST} --config {RECOVERY}")
    assert answer.certainty == "unknown"
    voter.db.execute("UPDATE attempts SET revision = 99")
    voter.owner.answer = OpResult("done")
    assert (await execute_line(voter, with_options(f"{ATTEST} --config {RECOVERY}", answer.repeat))).certainty == "done"
    first, again = voter.owner.ops
    assert first == again


async def test_a_defective_line_is_answered_as_not_done() -> None:
    voter, _ = cluster()
    for trouble in LineDefect:
        desk = LineCommands(
            parser(), LocalTransport("node1", StdinHandler(voter.management, BEARERS)).client, voter.clock.wall_ms
        )
        answer = await asyncio.to_thread(desk.execute, Line(7, b"cancel r1", trouble))
        assert (answer.line, answer.certainty) == (7, "not_done")
    assert voter.owner.ops == []


async def test_an_unsendable_body_is_rejected_with_a_message() -> None:
    voter, _ = cluster()
    for body in ("1e400", "[" * 900 + "]" * 900, str(10**30), '[{"namespace": 1}]'):
        answer = await execute_line(voter, f'{{"command": "apply", "schedules": [{body}]}}')
        assert answer.certainty == "not_done"
        assert detail(answer).isprintable()
    assert voter.owner.ops == []


@pytest.mark.parametrize(
    "line",
    [
        "init c",
        "runner --config olga.toml",
        "calendar write DE --years 2026",
        "voter prepare --config olga.toml",
        "restore b c --attester Olga --statement gone --evidence seen",
    ],
)
async def test_offline_commands_are_shell_only(line: str) -> None:
    assert "a shell" in detail(await execute_line(cluster()[0], line))


def test_local_stdin_permissions_match_the_design() -> None:
    not_open = {path for (_, path), access in MANAGEMENT.items() if not access.stdin}
    handing_out = {f"/v1/credentials/{what}" for what in ("add", "rotate", "revoke", "pools")}
    attesting = {"/v1/attest", "/v1/attest/incarnation", "/v1/attest/host", "/v1/attest/restored/batch"}
    assert not_open == {*attesting, "/v1/backup", "/v1/voters/replace", "/v1/join", *handing_out}


@pytest.mark.parametrize("line", ["worker add web3", "backup --into folder"])
async def test_commands_that_output_secrets_are_shell_only(line: str) -> None:
    voter, _ = cluster()
    assert "a shell" in detail(await execute_line(voter, line))
    assert voter.owner.ops == []


async def test_voter_replace_requires_a_credential() -> None:
    voter, _ = cluster()
    assert "--config FILE" in detail(await execute_line(voter, "voter replace node2"))
    assert voter.node.replaced == []
    assert (await execute_line(voter, f"voter replace node2 --config {OPERATOR}")).certainty == "done"
    assert len(voter.node.replaced) == 1


def _rows(answer: LineResponse) -> list[dict[str, Any]]:
    assert isinstance(answer.answer, list)
    return answer.answer


def test_one_voters_refusal_does_not_leak_into_another_voters_response() -> None:
    busy = Response(503, {}, b'{"detail": "no owner", "certainty": "not_done"}')

    def lost(*_: object) -> Response:
        raise ResponseLost("cut off")

    def asked(last) -> LineResponse:
        voters = {"node1": lambda *_: busy, "node2": last}
        return LineCommands(parser(), lambda _: client_of(voters), lambda: 0).execute(Line(1, b"cancel r1"))

    done, unknown = asked(lambda *_: Response(200, {}, b"{}")), asked(lost)
    assert (done.certainty, done.problem) == ("done", None)
    assert (unknown.certainty, unknown.problem) == ("unknown", {"detail": detail(unknown)})


async def test_a_line_resolves_a_run_in_the_name_of_its_credential():
    voter, _, _ = live_cluster()
    await change(voter, "/v1/apply", {"schedules": [TICK]}, 1)
    run_id = (await execute_line(voter, "trigger demo/tick")).answer["run_id"]
    await execute_line(voter, f"cancel {run_id}")
    line = {"command": "resolve", "run": run_id, "not_needed": True, "because": "stale"}
    assert (await execute_line(voter, line)).answer["resolution"]["by"] == LOCAL.name
    assert "only Quiesced runs" in detail(await execute_line(voter, line | {"config": RECOVERY}))


async def test_a_bad_calendar_is_refused_also_if_a_schedule_has_expect() -> None:
    voter, _, _ = live_cluster()
    calendars = [{"name": "holidays", "dates": ["junk"]}]
    line = {"command": "apply", "schedules": [TICK | {"expect_s": 60}], "calendars": calendars}
    answer = await execute_line(voter, json.dumps(line))
    assert answer.problem["status"] == 422
    assert "junk" in answer.text
