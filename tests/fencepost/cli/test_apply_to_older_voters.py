"""`apply --prune` with voters up to 0.4, which reject its parameters: the requests that it sends instead."""

import json
from io import BytesIO, TextIOWrapper
from pathlib import Path
from typing import Any

import pytest

from fencepost.cli import remote
from fencepost.main import main
from fencepost.models.definitions import PreviewForm
from fencepost.models.schedules import ScheduleForm
from tests.support.scripted_voter import (
    Responder,
    ScriptedVoter,
    hangs_up,
    problem,
    responds,
    responds_json,
    write_operator_config,
)

ONE = '[[schedule]]\nnamespace = "{}"\nname = "{}"\nevery = "1m"\ncommand.argv = ["true"]\n'
REJECTED = [problem(400, "not_done", "The query parameter 'source' is unknown")] * 2  # with and without `strict`
APPLIED = responds_json(200, {"schedules": []})


def there(*names: str) -> tuple[Responder, ...]:
    pairs = (name.split("/") for name in names)
    return (
        *REJECTED,
        responds(list[ScheduleForm], [{"namespace": namespace, "name": name} for namespace, name in pairs]),
        responds_json(200, []),
    )


@pytest.fixture
def words(tmp_path: Path) -> list[str]:
    (tmp_path / "a.toml").write_text(ONE.format("ops", "a"))
    (tmp_path / "b.toml").write_text(ONE.format("media", "b"))
    return ["apply", "--prune", "-f", str(tmp_path / "a.toml"), "-f", str(tmp_path / "b.toml")]


def posted(voter: ScriptedVoter) -> list[tuple[str, Any]]:
    accepted = (each for each in voter.requests if each.line.startswith("POST") and "source=" not in each.line)
    return [(each.line.split()[1], json.loads(each.body)) for each in accepted]


def test_prune_deletes_only_omitted_schedules_in_the_applied_namespaces(
    tmp_path: Path, words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    has = there("ops/a", "ops/old", "media/b", "media/older", "billing/close")
    with ScriptedVoter(*has, APPLIED, responds_json(200, {}), responds_json(200, {})) as voter:
        assert main([*words, "--yes", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    (first, body), *ended = posted(voter)
    assert first == "/v1/apply"
    assert [each["name"] for each in body["schedules"]] == ["a", "b"]
    assert ended == [
        ("/v1/delete", {"namespace": "media", "name": "older"}),
        ("/v1/delete", {"namespace": "ops", "name": "old"}),
    ]
    assert capsys.readouterr().out.endswith("deleted: media/older\ndeleted: ops/old\n")


def test_prune_ignores_a_namespace_used_only_for_a_rules_endpoint(tmp_path: Path, words: list[str]) -> None:
    rule = '[[notify]]\nname = "trouble"\non = ["no_worker"]\nendpoint = "billing/pager"\n'
    (tmp_path / "b.toml").write_text(rule)
    with ScriptedVoter(*there("ops/old", "billing/close"), APPLIED, responds_json(200, {})) as voter:
        assert main([*words, "--yes", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert posted(voter)[1:] == [("/v1/delete", {"namespace": "ops", "name": "old"})]


def test_nothing_changes_before_confirmation(
    tmp_path: Path, words: list[str], capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[str] = []
    with ScriptedVoter(*there("ops/old"), *there("ops/old"), *there("ops/a"), APPLIED) as voter:
        words += ["--config", write_operator_config(tmp_path, voter.url)]
        assert main(words) == 2
        assert "this would delete ops/old; add --yes" in capsys.readouterr().err
        monkeypatch.setattr(remote, "is_terminal", lambda: True)
        monkeypatch.setattr(remote, "ask_yes_no", lambda question: asked.append(question) or False)
        assert main(words) == 1
        assert posted(voter) == []
        assert main(words) == 0, "where nothing would delete nobody is asked"
    assert [question.split("\n")[0] for question in asked] == ["would delete ops/old"]


def test_a_dry_run_lists_what_would_be_deleted(
    tmp_path: Path, words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    nothing = {"creates": [], "changes": [], "unchanged": ["ops/a", "media/b"], "pools": []}
    with ScriptedVoter(*there("ops/old"), responds(PreviewForm, nothing)) as voter:
        assert main([*words, "--dry-run", "--config", write_operator_config(tmp_path, voter.url)]) == 10
    assert "would delete ops/old\n" in capsys.readouterr().out


def test_dependants_are_deleted_first_and_failed_deletions_are_reported(
    tmp_path: Path, words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    needed, ended = problem(409, "not_done", "it is needed"), responds_json(200, {})
    has = there("ops/x", "ops/y", "ops/z")
    with ScriptedVoter(*has, APPLIED, needed, ended, needed, ended, needed, needed) as voter:
        assert main([*words, "--yes", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    captured = capsys.readouterr()
    assert captured.out.endswith("deleted: ops/y\ndeleted: ops/x\n")
    assert "applied, but ops/z was not deleted: it is needed" in captured.err


def test_a_lost_response_is_reported_as_unconfirmed_with_the_key_to_repeat(
    tmp_path: Path, words: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(*there("ops/old"), APPLIED, hangs_up) as voter:
        assert main([*words, "--yes", "--config", write_operator_config(tmp_path, voter.url)]) == 3
    stderr = capsys.readouterr().err
    assert "applied, but the deletion of ops/old is unconfirmed" in stderr
    assert f"repeat with --key {voter.requests[4].headers['idempotency-key']}" in stderr, "the key of the apply"


def test_definitions_can_be_read_from_standard_input(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "b.toml").write_text(ONE.format("media", "b"))
    words = ["apply", "-f", "-", "-f", str(tmp_path / "b.toml")]
    with ScriptedVoter(*REJECTED, APPLIED) as voter:
        config = write_operator_config(tmp_path, voter.url)
        monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(ONE.format("ops", "a").encode())))
        assert main([*words, "--config", config]) == 0
    ((_, body),) = posted(voter)
    assert [each["name"] for each in body["schedules"]] == ["a", "b"]
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(b"[[schedule]]\nname = 1\n")))
    assert main([*words, "--config", config]) == 2
    assert "fencepost: -:" in capsys.readouterr().err


def test_pruning_records_the_stated_reason(tmp_path, words):
    with ScriptedVoter(*there("ops/old"), APPLIED, responds_json(200, {})) as voter:
        assert main([*words, "--yes", "--because=retired", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert "/v1/delete?because=retired" in voter.requests[-1].line
