"""A change concerns the run that the person meant, or none, whatever happens between reading and changing."""

import io
import json
from pathlib import Path

import pytest

from fencepost.commands import remote
from fencepost.main import main
from fencepost.models.runs import ShowForm
from tests.rigs.scripted_voter import KEY, ScriptedVoter, problem, responds, responds_json, write_operator_config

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
def test_the_last_digits_become_the_whole_id_before_anything_changes(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], path: str
) -> None:
    with ScriptedVoter(responds(ShowForm, RUN), responds_json(200, {"run_id": RUN_ID})) as voter:
        assert main([*words, "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert [each.line.split()[1] for each in voter.requests] == ["/v1/runs/44518eb0", path]
    assert json.loads(voter.requests[1].body)["run_id"] == RUN_ID
    assert f"run {RUN_ID} of ops/long, Active" in capsys.readouterr().err


@pytest.mark.parametrize(("words", "path"), CHANGES)
def test_nothing_changes_if_several_are_meant(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], path: str
) -> None:
    with ScriptedVoter(problem(409, "not_done", "2 runs end in 44518eb0: a; b.")) as voter:
        assert main([*words, "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert path not in voter.requests[-1].line
    assert "2 runs end in 44518eb0: a; b." in capsys.readouterr().err


def test_the_latest_run_is_only_changed_once_a_person_has_seen_which_one_it_is(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    with ScriptedVoter(*[responds(ShowForm, RUN)] * 4) as voter:
        words = ["cancel", "ops/long", "--config", write_operator_config(tmp_path, voter.url)]
        assert main(words) == 2
        assert f"the latest is run {RUN_ID} of ops/long, Active; use its ID" in capsys.readouterr().err
        at_a_terminal(monkeypatch, "\n")
        assert main(words) == 1
        at_a_terminal(monkeypatch, "y\n")
        assert main(words) == 0
    assert [each.line.split()[0] for each in voter.requests] == ["GET", "GET", "GET", "POST"]
    assert json.loads(voter.requests[-1].body)["run_id"] == RUN_ID, "not whatever is the latest by then"


def test_one_voters_own_checkpoint_does_not_say_which_run_is_changed(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(responds(ShowForm, RUN, Fencepost_Stale="40")) as voter:
        assert main(["cancel", "44518eb0", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert "full run ID" in capsys.readouterr().err


def test_a_repeated_change_is_about_the_run_that_it_was_about(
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
    assert voter.requests[1].line == f"GET /v1/events?limit=50&run_id={RUN_ID} HTTP/1.1"
