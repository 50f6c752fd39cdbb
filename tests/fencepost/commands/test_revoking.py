"""Revoking a credential lists the credentials that its holder created, and can revoke them too."""

import io
import json
from collections.abc import Callable
from pathlib import Path

import pytest

from fencepost.main import main
from fencepost.models.access.credentials import Revoked
from tests.support.scripted_voter import ScriptedVoter, responds, responds_json, write_operator_config

NOTHING_OPEN = responds_json(200, [])


@pytest.fixture
def at_a_terminal(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    def answers_with(text: str) -> None:
        monkeypatch.setattr("fencepost.cli.remote.is_terminal", lambda: True)
        monkeypatch.setattr("sys.stdin", io.StringIO(text))

    return answers_with


def revoked(name: str, *let_in: str) -> dict[str, object]:
    return {"credential": name, "open_attempts": None, "uninvited": [], "let_in": list(let_in), "again": False}


def test_interactive_revoke_asks_about_each_invitee_recursively(
    at_a_terminal: Callable[[str], None], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    ends = (revoked("boss", "back2", "web3"), revoked("back2", "back3"))
    with ScriptedVoter(NOTHING_OPEN, responds(Revoked, ends[0]), NOTHING_OPEN, responds(Revoked, ends[1])) as voter:
        at_a_terminal("y\nn\nn\n")
        assert main(["credential", "revoke", "boss", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    sent = [json.loads(each.body)["name"] for each in voter.requests if each.line.startswith("POST")]
    assert sent == ["boss", "back2"]
    stderr = capsys.readouterr().err
    assert "back3 was invited by back2 and remains valid" in stderr
    assert "`fencepost credential revoke web3`" in stderr


def test_scripted_revoke_lists_invitees_without_revoking_them(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(responds(Revoked, revoked("boss", "back2"))) as voter:
        assert (
            main(["credential", "revoke", "boss", "--yes", "--config", write_operator_config(tmp_path, voter.url)]) == 0
        )
    assert len(voter.requests) == 1
    assert "`fencepost credential revoke back2`" in capsys.readouterr().err
