"""Lines in the form of release 0.0.1 on a runner's standard input."""

import shlex
from pathlib import Path

import pytest

from fencepost.cluster.errors import OutcomeUnknown
from fencepost.config.client_file import load_client
from fencepost.deprecated import StdinAliases
from fencepost.runner.checkpoint.ops.management_ops import AttestedRow
from fencepost.runner.checkpoint.ops.results import OpResult
from tests.fencepost.stdin.test_line_commands import detail, execute_line, with_run
from tests.support.inserted_rows import insert_attempt, insert_run, insert_schedule, spec
from tests.support.management import KEY, cluster, write_configurations

STATEMENT = {"attester": "on-call", "statement": "stopped", "evidence": "checked", "credential": "recovery"}
ONE = {"command": "attest", "run": "r1", "attempt": 1, **STATEMENT}
ALL = {"command": "attest-incarnation", "worker": "w1", "incarnation": "a4", **STATEMENT}


@pytest.fixture
def voter(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_configurations(tmp_path)
    for file, name in (("recovery", "rita"), ("operator", "olga")):
        Path(file).write_bytes(load_client(Path(f"{name}.toml")).token)
        Path(file).chmod(0o600)
    voter, _ = cluster()
    with_run(voter)
    return voter


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("list --limit 2", "runs --limit 2"),
        ("events --limit 2 r1", "events --limit 2 --run=r1"),
        ("events --run r1", "events --run r1"),
        ("attest-incarnation w --attester x i", "attest --worker=w --attester x --incarnation=i"),
        ("attest r1 1 --row_revision=3 --credential=f", "attest r1 1 --row-revision=3"),
        ("cancel -- --credential x", "cancel -- --credential x"),
    ],
)
def test_plain_lines_are_translated(old, new):
    aliases = StdinAliases()
    assert aliases.translate_words(shlex.split(old)) == shlex.split(new)
    assert bool(aliases.warnings) == (old != new)


@pytest.mark.parametrize("command", ["list", "schedules", "unknown"])
async def test_sending_more_back_returns_each_row_once(voter, command):
    insert_schedule(voter.db, spec(name="other"))
    insert_run(voter.db, "r2", spec(), 60_000, "Unknown")
    insert_attempt(voter.db, "r2", 1, "Unknown")
    first = await execute_line(voter, {"command": command, "limit": 1})
    second = await execute_line(voter, first.more)
    assert (len(first.answer), len(second.answer), len(first.deprecated)) == (1, 1, 1)
    assert first.answer + second.answer == (await execute_line(voter, {"command": command})).answer


@pytest.mark.parametrize("line", [ONE, ALL])
async def test_sending_repeat_back_attests_the_revision_that_was_bound_first(voter, line):
    voter.owner.answer = OutcomeUnknown()
    lost = await execute_line(voter, line)
    assert (lost.command, lost.certainty) == (line["command"], "unknown")
    assert "without a row revision is deprecated" in lost.deprecated[-1]
    voter.db.execute("UPDATE attempts SET revision = 99")
    voter.owner.answer = OpResult("done")
    assert (await execute_line(voter, lost.repeat)).certainty == "done"
    first, second = voter.owner.ops
    assert (first, first.operation.principal) == (second, "rita")


async def test_listed_attempts_keep_their_revisions(voter):
    await execute_line(voter, ALL | {"attempts": [{"run_id": "r1", "attempt": 1, "row_revision": 3}]})
    assert voter.owner.ops[0].attempts == (AttestedRow("r1", 1, 3),)


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        *((ALL | {"attempts": bad}, "attempts") for bad in ([], [1], "r1")),
        (ALL | {"attempts": [{}]}, "--row"),
        (ONE | {"despite_evidence": "x"}, "revision is required"),
        (ONE | {"run": "demo/tick"}, "r1"),
        (ONE | {"credential": "operator"}, "recovery"),
        *((ONE | {"credential": bad}, "credential") for bad in (None, "missing", "a\0", ["recovery"])),
        (ONE | {"config": "rita.toml"}, "cannot be combined"),
        ({"command": "clock", "action": "reset"}, "reset"),
        ({"command": "schedules", "limit": "many"}, "limit"),
    ],
)
async def test_invalid_lines_change_nothing(voter, line, cause):
    answer = await execute_line(voter, line)
    assert (answer.certainty, voter.owner.ops) == ("not_done", [])
    assert cause in detail(answer)


async def test_current_forms_get_no_warning(voter):
    answer = await execute_line(voter, {"command": "cancel", "run": "r1", "key": KEY})
    assert (answer.certainty, answer.deprecated) == ("done", None)
