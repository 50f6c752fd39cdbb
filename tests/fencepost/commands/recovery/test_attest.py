"""`fencepost attest` for all attempts of a lost incarnation, and `fencepost unknown`."""

import io
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import unknown_text
from fencepost.main import main
from fencepost.models.common import UNCHECKED
from fencepost.models.recovery.attestations import IncarnationAttested
from fencepost.models.runs import ShowForm, UnknownForm
from fencepost.models.status.cluster import StatusForm
from tests.support.incident import render_page
from tests.support.responses import build, complete
from tests.support.scripted_voter import (
    ScriptedVoter,
    hangs_up,
    problem,
    responds,
    responds_json,
    write_operator_config,
)

WORDS = ["--attester", "Ada", "--statement", "the host burnt", "--evidence", "ticket 7"]
WHOLE = ["attest", "--worker", "w1", "--incarnation", "a4", *WORDS]


def row(run_id: str, revision: int, **changes: Any) -> dict[str, Any]:
    values = {
        "namespace": "demo",
        "schedule": "close",
        "run_id": run_id,
        "attempt": 1,
        "state": "Unknown",
        "released": False,
        "worker": "w1",
        "incarnation": "a4",
        "since": "2026-01-01T00:00:00Z",
        "why": "its worker was out of contact",
        "reason": "worker_out_of_contact",
        "row_revision": revision,
    }
    return complete(UnknownForm, values | changes)


LISTED = [row("r1", 12), row("r2", 13, state="Cancelling")]
DONE = {
    "worker": "w1",
    "incarnation": "a4",
    "attested": [{"run_id": "r1", "attempt": 1, "state": "Quiesced", "run_state": "Quiesced"}],
    "attesting_does_not": ["cancel a permit"],
}


@pytest.fixture
def at_a_terminal(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], None]:
    def answers_with(text: str) -> None:
        monkeypatch.setattr("fencepost.cli.remote.is_terminal", lambda: True)
        monkeypatch.setattr("sys.stdin", io.StringIO(text))

    return answers_with


SHOWN = {
    "attempts": [
        {
            "n": 1,
            "state": "Unknown",
            "unresolved": False,
            "worker": "w1",
            "row_revision": 12,
            "evidence": "lose cannot_tell: alive now: 17687",
        }
    ]
}
ONE = ["attest", "r1", "1", *WORDS]


def test_an_interactive_attest_shows_the_row_first(
    at_a_terminal: Callable[[str], None], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with ScriptedVoter(
        responds(ShowForm, SHOWN), responds(ShowForm, SHOWN), responds_json(200, {"state": "Quiesced"})
    ) as voter:
        config = write_operator_config(tmp_path, voter.url)
        at_a_terminal("\n")
        assert main([*ONE, "--config", config]) == 1
        read, wrong = capsys.readouterr()
        assert "attempt 1 of run r1 on worker w1 is Unknown: lose cannot_tell: alive now: 17687" in read
        assert "nothing was attested" in wrong
        at_a_terminal("y\n")
        assert main([*ONE, "--config", config, "--despite-evidence", "17687 is another program"]) == 0
    sent = json.loads(voter.requests[-1].body)
    assert (sent["row_revision"], sent["despite_evidence"]) == (12, "17687 is another program")


def test_a_script_needs_an_explicit_revision(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(responds(ShowForm, SHOWN), responds_json(200, LISTED)) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main([*ONE, "--config", config]) == 2
        assert "alive now: 17687" in (stderr := capsys.readouterr().err)
        assert "add --row-revision 12" in stderr
        assert main([*WHOLE, "--config", config]) == 2
        assert "add --row r1:1:12 --row r2:1:13" in capsys.readouterr().err
    assert all(request.line.startswith("GET") for request in voter.requests), "nothing was sent"


def test_attest_prints_the_listed_attempts_and_attests_exactly_those(
    at_a_terminal: Callable[[str], None], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    at_a_terminal("yes\n")
    with ScriptedVoter(responds_json(200, LISTED), responds(IncarnationAttested, DONE)) as voter:
        assert main([*WHOLE, "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert voter.requests[0].line == "GET /v1/unknown?worker=w1&incarnation=a4&limit=1000 HTTP/1.1"
    assert voter.requests[1].line == "POST /v1/attest/incarnation HTTP/1.1"
    assert json.loads(voter.requests[1].body) == {
        "worker": "w1",
        "incarnation": "a4",
        "attester": "Ada",
        "statement": "the host burnt",
        "evidence": "ticket 7",
        "attempts": [
            {"run_id": "r1", "attempt": 1, "row_revision": 12},
            {"run_id": "r2", "attempt": 1, "row_revision": 13},
        ],
    }
    assert capsys.readouterr().out.splitlines() == [
        "attempt 1 of run r1 (demo/close), Unknown since 2026-01-01T00:00:00Z",
        "attempt 1 of run r2 (demo/close), Cancelling since 2026-01-01T00:00:00Z",
        "Have you verified that this work has stopped? [y/N]",
        "attesting attempt 1 of run r1 (demo/close), Unknown since 2026-01-01T00:00:00Z",
        "attesting attempt 1 of run r2 (demo/close), Cancelling since 2026-01-01T00:00:00Z",
        "done",
        "worker: w1",
        "incarnation: a4",
        "attested: attempt 1 of run r1 is Quiesced, the run Quiesced",
        "attesting_does_not: cancel a permit",
        "next: find out whether each run's work was done; a rerun needs an operator credential",
        "if it was: fencepost resolve r1 --done --because TEXT",
        f"caution: {UNCHECKED}",
        "if it was not: fencepost rerun r1",
    ]


def test_a_lost_reply_is_repeated_as_the_same_request(
    at_a_terminal: Callable[[str], None], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    at_a_terminal("y\n")
    with ScriptedVoter(
        responds_json(200, LISTED), hangs_up, problem(401, "not_done"), responds(IncarnationAttested, DONE)
    ) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main([*WHOLE, "--config", config]) == 3
        options = capsys.readouterr().err.strip().rpartition("repeat with ")[2].split()
        assert options[2:] == ["--row", "r1:1:12", "--row", "r2:1:13"]
        assert main([*WHOLE, "--config", config, *options]) == 0
    _, first, _, second = voter.requests
    assert (first.body, first.headers["idempotency-key"]) == (second.body, second.headers["idempotency-key"])


def test_nothing_is_sent_when_nothing_can_be_attested(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(responds_json(200, []), responds_json(200, [{"x": 1}])) as voter:
        assert main([*WHOLE, "--config", write_operator_config(tmp_path, voter.url)]) == 1
        assert 'incarnation "a4" of worker "w1" has no attempts' in capsys.readouterr().err
        assert main([*WHOLE, "--config", write_operator_config(tmp_path, voter.url)]) == 1
        assert "unexpected response format" in capsys.readouterr().err
    assert len(voter.requests) == 2


@pytest.mark.parametrize(
    "words",
    [
        ["attest", *WORDS],
        ["attest", "r1", *WORDS],
        ["attest", "--worker", "w1", *WORDS],
        ["attest", "--incarnation", "a4", *WORDS],
        ["attest", "r1", "1", "--worker", "w1", "--incarnation", "a4", *WORDS],
        ["attest", "r1", "1", "--row", "r1:1:2", *WORDS],
        [*WHOLE, "--row-revision", "7"],
        [*WHOLE, "--row", "r1:1"],
        [*WHOLE, "--row", ":1:1"],
        [*WHOLE, "--row", "r1:0:1"],
        [*WHOLE, "--row", "r1:1:1:1"],
        [*WHOLE, "--worker", "\udcff"],
    ],
)
def test_attest_requires_either_an_attempt_or_an_incarnation(
    words: list[str], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*words, "--config", write_operator_config(tmp_path, "http://127.0.0.1:9")]) == 2
    err = capsys.readouterr().err
    assert "--help`)" in err
    assert err.count("\n") == 1


@pytest.mark.parametrize(
    ("changes", "is_proved"),
    [
        ({"reports": [{"code": "quiet"}]}, True),
        ({"reports": [{"code": "lost"}]}, False),
        ({"reports": [{"code": "quiet", "same_ledger": False}]}, False),
        ({"reports": [{"code": "quiet"}], "restored": True}, False),
    ],
)
def test_a_pipe_gets_the_attestation_and_the_check_that_it_needs(changes, is_proved):
    page = unknown_text.unknown(build(list[UnknownForm], [row("r1", 11, **changes)]))
    selector = "--restored" if "restored" in changes else "r1 1 --row-revision 11"
    assert f"fencepost attest {selector} " in plain(page)
    assert ("Before you attest" not in plain(page)) is is_proved
    assert "attest" not in render_page(page, 200), "a terminal has `recover`"


def test_unknown_lists_the_worker_time_and_reason(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(responds_json(200, LISTED), responds_json(200, LISTED)) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main(["unknown", "--worker", "w1", "--config", config]) == 0
        out = capsys.readouterr().out
        assert "demo/close  r1   1  Unknown     2026-01-01T00:00:00Z  w1" in out
        assert "its worker was out of contact" in out
        assert main(["unknown", "--json", "--config", config]) == 0
        assert json.loads(capsys.readouterr().out) == LISTED
    assert voter.requests[0].line == "GET /v1/unknown?worker=w1&limit=200 HTTP/1.1"


@pytest.mark.parametrize(
    ("status", "warns"),
    [
        (responds(StatusForm, {"generation": 1}), False),
        (responds(StatusForm, {"generation": 2}), True),
        (hangs_up, False),
    ],
)
def test_empty_unknown_list_warns_after_a_restore(tmp_path, capsys, status, warns):
    with ScriptedVoter(responds_json(200, []), status) as voter:
        assert main(["unknown", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    printed = capsys.readouterr()
    assert "No unconfirmed attempts." in printed.out
    assert ("restored from a backup" in printed.err) == warns


def test_the_advice_after_a_403_names_the_recovery_credential(tmp_path, capsys):
    with ScriptedVoter(responds_json(403, {"detail": "Wrong role.", "certainty": "not_done"})) as voter:
        assert main([*WHOLE, "--row", "r1:1:12", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    error = capsys.readouterr().err
    assert "Wrong role." in error
    assert error.endswith("/recovery.toml\n")
