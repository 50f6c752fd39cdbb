"""A change applies to the run that the user selected or to none, even if runs change after the lookup."""

import io
import json
from pathlib import Path

import pytest

from fencepost.cli import remote
from fencepost.main import main
from fencepost.models.runs import ShowForm
from tests.support.scripted_voter import KEY, ScriptedVoter, problem, responds, responds_json, write_operator_config

RUN_ID = "01a281d5-c440-8111-92d6-d7e144518eb0"
RUN = {"run_id": RUN_ID, "namespace": "ops", "schedule": "long", "state": "Active"}
CHANGES = [
    (["cancel"], "/v1/cancel"),
    (["rerun"], "/v1/rerun"),
    (["redeliver"], "/v1/redeliver"),
]


class Person(io.StringIO):
    """Somebody at a terminal, with what they type."""

    def isatty(self) -> bool:
        return True


def at_a_terminal(monkeypatch: pytest.MonkeyPatch, typed: str) -> None:
    monkeypatch.setattr(remote, "is_terminal", lambda: True)
    monkeypatch.setattr("sys.stdin", Person(typed))


@pytest.mark.parametrize(("words", "path"), CHANGES)
def test_a_short_id_is_resolved_before_the_change(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], path: str
) -> None:
    with ScriptedVoter(responds(ShowForm, RUN), responds_json(200, {"run_id": RUN_ID})) as voter:
        assert main([*words, "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert [each.line.split()[1] for each in voter.requests] == ["/v1/runs/44518eb0", path]
    assert json.loads(voter.requests[1].body)["run_id"] == RUN_ID
    assert f"run {RUN_ID} of ops/long, Active" in capsys.readouterr().err


@pytest.mark.parametrize(("words", "path"), CHANGES)
def test_an_ambiguous_short_id_changes_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], path: str
) -> None:
    with ScriptedVoter(problem(409, "not_done", "2 runs end in 44518eb0: a; b.")) as voter:
        assert main([*words, "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert path not in voter.requests[-1].line
    assert "2 runs end in 44518eb0: a; b." in capsys.readouterr().err


def test_changing_the_latest_run_requires_confirmation(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with ScriptedVoter(*[responds(ShowForm, RUN)] * 4) as voter:
        words = ["cancel", "ops/long", "--config", write_operator_config(tmp_path, voter.url)]
        assert main(words) == 2
        error = capsys.readouterr().err
        assert f"the latest is run {RUN_ID} of ops/long, Active; use its ID" in error
        assert "`fencepost runs --schedule ops/long` lists the others" in error
        at_a_terminal(monkeypatch, "\n")
        assert main(words) == 1
        at_a_terminal(monkeypatch, "y\n")
        assert main(words) == 0
    assert [each.line.split()[0] for each in voter.requests] == ["GET", "GET", "GET", "POST"]
    assert json.loads(voter.requests[-1].body)["run_id"] == RUN_ID, "not whatever is the latest by then"


def test_a_change_repeated_with_a_key_requires_the_full_run_id(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter() as voter:
        config = ["--config", write_operator_config(tmp_path, voter.url)]
        assert main(["cancel", "44518eb0", "--key", KEY, *config]) == 2
    assert voter.requests == []
    assert "full run ID" in capsys.readouterr().err


def test_reads_take_short_ids_too(tmp_path: Path) -> None:
    with ScriptedVoter(responds(ShowForm, RUN), responds_json(200, [])) as voter:
        assert main(["events", "--run", "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert voter.requests[1].line == f"GET /v1/events?run_id={RUN_ID}&limit=50 HTTP/1.1"
