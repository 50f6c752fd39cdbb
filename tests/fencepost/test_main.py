import json
import os
import uuid
from pathlib import Path

import pytest

from fencepost.main import main
from fencepost.models.definitions import PreviewForm
from fencepost.models.runs import ShowForm, UnknownForm
from fencepost.models.schedules import Triggered
from tests.support.scripted_voter import (
    KEY,
    ScriptedVoter,
    closed_url,
    hangs_up,
    problem,
    responds,
    responds_json,
    write_operator_config,
)

SCHEDULES = '[[schedule]]\nnamespace = "demo"\nname = "close"\nevery = "2s"\ncommand.argv = ["true"]\n'
ATTEST = ["attest", "r1", "2", "--attester", "Ada", "--statement", "the host is gone", "--evidence", "ticket 7"]
PREVIEW = {"dry_run": True, "creates": [], "changes": [], "unchanged": ["demo/close"], "pools": []}


@pytest.fixture(autouse=True)
def no_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FENCEPOST_CONFIG", raising=False)


def schedules(folder: Path, text: str = SCHEDULES) -> str:
    path = folder / "schedules.toml"
    path.write_text(text)
    return str(path)


@pytest.mark.parametrize(
    ("command", "line", "body"),
    [
        (["trigger", "demo/close"], "/v1/trigger", {"namespace": "demo", "name": "close"}),
        (["enable", "demo/close"], "/v1/enable", {"namespace": "demo", "name": "close"}),
        (["disable", "demo/close"], "/v1/disable", {"namespace": "demo", "name": "close"}),
        (["delete", "demo/close"], "/v1/delete", {"namespace": "demo", "name": "close"}),
        (["cancel", "r1"], "/v1/cancel", {"run_id": "r1"}),
        (
            ["job", "reschedule", "shop/a", "--at", "2030-01-01T00:00:00Z"],
            "/v1/jobs/reschedule",
            {"namespace": "shop", "id": "a", "at": "2030-01-01T00:00:00Z"},
        ),
        (["job", "cancel", "shop/Order/42"], "/v1/jobs/cancel", {"namespace": "shop", "id": "Order/42"}),
        (["rerun", "r1"], "/v1/rerun", {"run_id": "r1"}),
        (["rerun", "r1", "--succeeded"], "/v1/rerun", {"run_id": "r1", "succeeded": True}),
        (["freeze"], "/v1/freeze", {}),
        (["drain", "worker1"], "/v1/drain", {"worker": "worker1"}),
        (["undrain", "worker1"], "/v1/undrain", {"worker": "worker1"}),
        (["unfreeze"], "/v1/unfreeze", {}),
    ],
)
def test_a_change_uses_the_given_key(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], command: list[str], line: str, body: dict[str, str]
) -> None:
    with ScriptedVoter(responds_json(200, {"state": "Cancelling", "again": False})) as voter:
        assert main([*command, "--key", KEY, "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert voter.requests[0].line == f"POST {line} HTTP/1.1"
    assert voter.requests[0].headers["idempotency-key"] == KEY
    assert json.loads(voter.requests[0].body) == body
    assert capsys.readouterr().out.startswith("done\nstate: Cancelling\n")


def test_each_change_without_a_key_gets_a_fresh_one(tmp_path: Path) -> None:
    with ScriptedVoter(responds_json(200, {}), responds_json(200, {})) as voter:
        for _ in range(2):
            assert main(["cancel", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    keys = [uuid.UUID(request.headers["idempotency-key"]) for request in voter.requests]
    assert [key.version for key in keys] == [7, 7]
    assert keys[0] != keys[1]


def test_a_lost_response_exits_3_with_the_key_to_repeat(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(hangs_up) as voter:
        assert main(["cancel", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 3
    key = voter.requests[0].headers["idempotency-key"]
    captured = capsys.readouterr()
    assert captured.err.endswith(f"\noutcome unknown; repeat with --key {key}\n")
    assert captured.out == ""


def test_a_lost_change_is_repeated_at_another_voter(tmp_path: Path) -> None:
    with ScriptedVoter(hangs_up, hangs_up) as hangs, ScriptedVoter(responds_json(200, {})) as well:
        config = ["--config", write_operator_config(tmp_path, hangs.url, well.url)]
        assert main(["freeze", *config]) == 0
    assert hangs.requests[0].headers["idempotency-key"] == well.requests[0].headers["idempotency-key"]


def test_voter_replace_sends_the_optional_disk_and_prints_the_result(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    done = {"voter": "node3", "disk_id": "e" * 32, "entry": 17}
    with ScriptedVoter(responds_json(200, done), responds_json(200, done)) as voter:
        for words in (["--disk", "e" * 32], []):
            assert (
                main(["voter", "replace", "node3", *words, "--config", write_operator_config(tmp_path, voter.url)]) == 0
            )
    assert [request.line for request in voter.requests] == ["POST /v1/voters/replace HTTP/1.1"] * 2
    assert [json.loads(request.body) for request in voter.requests] == [
        {"voter": "node3", "disk_id": "e" * 32},
        {"voter": "node3", "disk_id": None},
    ]
    assert f"disk_id: {'e' * 32}\nentry: 17" in capsys.readouterr().out


def test_an_attestation_names_the_row_revision_that_was_read(tmp_path: Path) -> None:
    with ScriptedVoter(responds_json(200, {})) as voter:
        assert main([*ATTEST, "--row-revision", "9", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert json.loads(voter.requests[0].body) == {
        "run_id": "r1",
        "attempt": 2,
        "attester": "Ada",
        "statement": "the host is gone",
        "evidence": "ticket 7",
        "row_revision": 9,
    }


def test_a_lost_attestation_is_repeated_as_the_same_request(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(hangs_up, problem(401, "not_done"), responds_json(200, {})) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main([*ATTEST, "--row-revision", "9", "--config", config]) == 3
        options = capsys.readouterr().err.strip().rpartition("repeat with ")[2].split()
        assert main([*ATTEST, "--row-revision", "9", "--config", config, *options]) == 0
    first, _, second = voter.requests
    assert (first.body, first.headers["idempotency-key"]) == (second.body, second.headers["idempotency-key"])


def test_a_missing_attempt_is_not_attested(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(responds(ShowForm, {"attempts": []}), responds_json(200, ["x"])) as voter:
        assert main([*ATTEST, "--config", write_operator_config(tmp_path, voter.url)]) == 1
        assert "has no attempt 2" in capsys.readouterr().err
        assert main([*ATTEST, "--config", write_operator_config(tmp_path, voter.url)]) == 1
        assert "unexpected response format" in capsys.readouterr().err
    assert len(voter.requests) == 2


@pytest.mark.parametrize(
    ("found", "code"), [({}, 0), ({"creates": ["a/b"]}, 10), ({"changes": ["a/b"]}, 10), ({"pools": ["p"]}, 10)]
)
def test_a_dry_run_exit_code_shows_whether_anything_would_change(
    tmp_path: Path, found: dict[str, list[str]], code: int
) -> None:
    with ScriptedVoter(responds(PreviewForm, PREVIEW | found)) as voter:
        assert (
            main(
                [
                    "apply",
                    "-f",
                    schedules(tmp_path),
                    "--dry-run",
                    "--config",
                    write_operator_config(tmp_path, voter.url),
                ]
            )
            == code
        )
    assert voter.requests[0].line == "POST /v1/apply?dry_run=true&source=file HTTP/1.1"


def test_a_bad_schedule_file_is_never_sent(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = schedules(tmp_path, SCHEDULES + SCHEDULES.replace("every", "evry").replace("close", "open"))
    with ScriptedVoter() as voter:
        assert main(["apply", "-f", path, "--config", write_operator_config(tmp_path, voter.url)]) == 2
    assert (
        capsys.readouterr().err
        == f'fencepost: {path}:9: schedule demo/open: unknown key "evry"; did you mean "every"?\n'
    )


def test_the_configuration_comes_from_the_environment_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with ScriptedVoter(responds_json(200, [])) as voter:
        monkeypatch.setenv("FENCEPOST_CONFIG", write_operator_config(tmp_path, voter.url))
        assert main(["schedules"]) == 0


def test_the_current_folders_cluster_is_the_default_if_trusted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / ".fencepost"
    folder.mkdir()
    monkeypatch.chdir(tmp_path)
    with ScriptedVoter(responds_json(200, []), responds_json(200, [])) as voter:
        config = Path(write_operator_config(folder, voter.url))
        assert main(["schedules", "--json"]) == 0
        with monkeypatch.context() as other:
            other.setattr(os, "geteuid", lambda: config.stat().st_uid + 1)
            assert main(["schedules"]) == 2
        config.write_text(config.read_text().replace("127.0.0.1", "192.0.2.1"))
        assert main(["schedules"]) == 2
    assert len(voter.requests) == 1
    assert capsys.readouterr().err.count("if you trust it, pass --config .fencepost/operator.toml") == 2


def test_a_missing_config_error_suggests_an_existing_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "anna"))
    monkeypatch.setattr("fencepost.cli.remote.ETC", (tmp_path / "etc",))
    assert main(["status"]) == 2
    assert "pass --config DIR/operator.toml, or set" in capsys.readouterr().err
    (tmp_path / "anna" / "fencepost").mkdir(parents=True)
    hers = tmp_path / "anna" / "fencepost" / "viewer.toml"
    hers.touch()
    assert main(["status"]) == 2
    assert f"pass --config {hers}, or set" in capsys.readouterr().err


def test_the_packaged_configuration_is_the_default_on_its_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with ScriptedVoter(responds_json(200, [])) as voter:
        monkeypatch.setattr("fencepost.cli.remote.ETC", (Path(write_operator_config(tmp_path, voter.url)).parent,))
        assert main(["schedules"]) == 0


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (["status"], 2, "no configuration: pass --config"),
        (["status", "--config", "none.toml"], 2, "none.toml: cannot be read"),
        (["trigger", "demo", "--config", "operator.toml"], 2, 'invalid schedule name "demo"'),
        (["trigger", "demo/a/b", "--config", "operator.toml"], 2, 'invalid schedule name "demo/a/b"'),
        (["runs", "--schedule", "Demo/a", "--config", "operator.toml"], 2, 'invalid schedule name "Demo/a"'),
        (["cancel", "r1", "--key", "again", "--config", "operator.toml"], 2, '--key "again" is invalid'),
        (["cancel", "r1", "--config", "operator.toml"], 1, "cannot connect to any voter"),
        (["runner", "--config", "none.toml"], 2, "none.toml: cannot be read"),
        (["worker", "--config", "operator.toml"], 2, 'operator.toml:1: unknown key "management_urls"'),
        (["apply", "-f", "none.toml", "--config", "operator.toml"], 2, "none.toml: cannot be read"),
        (["next", "* * *"], 2, "3 fields"),
        (["next", "* * * * *", "--after", "soon"], 2, '--after "soon" is not a valid timestamp'),
        (
            ["init", "c", "--host", "node4=10.0.0.1"],
            2,
            "--host node4: unknown or repeated voter; expected one of node1, node2, node3",
        ),
        (["init", "operator.toml"], 1, "overwrites nothing"),
        (
            ["status", "--config", "no\n\udcffne.toml"],
            2,
            "no\N{REPLACEMENT CHARACTER}\N{REPLACEMENT CHARACTER}ne.toml: cannot",
        ),
        (["trigger", "demo/\udcff", "--config", "operator.toml"], 2, "invalid schedule name"),
        (["next", "* * * * *", "--tz", "\udcff"], 2, "timezone"),
        (["next", "\udcff * * * *"], 2, "cron"),
    ],
)
def test_errors_give_one_line_and_an_exit_code(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    words: list[str],
    code: int,
    message: str,
) -> None:
    write_operator_config(tmp_path, closed_url())
    monkeypatch.chdir(tmp_path)
    before = sorted(path.name for path in tmp_path.iterdir())
    assert main(words) == code
    err = capsys.readouterr().err
    assert err.startswith("fencepost: ")
    assert message in err
    assert err.count("\n") == 1
    assert sorted(path.name for path in tmp_path.iterdir()) == before


@pytest.mark.parametrize(
    "words",
    [
        [],
        ["fly"],
        ["init"],
        ["init", "c", "--voters", "2"],
        ["init", "c", "--base-port", "65500"],
        ["init", "c", "--host", "node1"],
        ["init", "c", "--host", "node1=not a host"],
        ["runs", "--limit", "0"],
        ["runs", "--state", "Done"],
        ["attest", "r1", "x", "--attester", "a", "--statement", "b", "--evidence", "c"],
        ["attest", "r1", "1"],
        ["apply"],
        ["next", "* * * * *", "-n", "1e3"],
        ["runner"],
        ["voter"],
        ["voter", "prepare"],
        ["voter", "replace"],
        ["voter", "replace", "node3", "--disk", "\udcff"],
        ["trigger", "demo/close", "and\nmore\x1b[2J"],
        ["show", "\udcff"],
        ["cancel", "\udcff"],
        ["events", "--run", "\udcff"],
        [*ATTEST[:-1], "\udcff"],
        [*ATTEST[:-1], "ticket 7\n2026-01-01T00:00:00Z finish Succeeded"],
        [*ATTEST[:-1], "\x1b[2Jticket 7"],
        [*ATTEST[:-1], "ticket\u20287"],
        [*ATTEST[:-1], "\u202e7 tekcit"],
        [*ATTEST[:-1], "  "],
        [*ATTEST[:-1], "x" * 1_025],
        [*ATTEST, "--attester", "Ada\n"],
        [*ATTEST, "--statement", "\x00"],
    ],
)
def test_a_usage_error_exits_2_with_one_line(words: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(words) == 2
    err = capsys.readouterr().err
    assert err.startswith("fencepost: ")
    assert "--help`)" in err
    assert (err.count("\n"), err[:-1].isprintable()) == (1, True)


def test_next_as_json_and_as_a_table(capsys: pytest.CaptureFixture[str]) -> None:
    words = ["next", "0 0 29 2 *", "--after", "2096-03-01T00:00:00Z", "-n", "1"]
    assert main([*words, "--json"]) == 0
    assert json.loads(capsys.readouterr().out) == [
        {"at": "2104-02-29T00:00:00Z", "local": "2104-02-29T00:00:00+00:00", "rule": None}
    ]
    assert main(words) == 0
    assert capsys.readouterr().out.startswith("AT ")


def test_init_names_the_generated_node_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    base = str(int(closed_url().rpartition(":")[2]) % 30_000 + 10_000)
    assert main(["init", str(tmp_path / "c"), "--voters", "1", "--base-port", base]) == 0
    assert "node1.toml" in capsys.readouterr().out


def test_a_trigger_that_overlap_skipped_is_not_called_done(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    skipped = {"run_id": "r7", "state": "Skipped", "reason": "overlap", "again": False}
    with ScriptedVoter(responds(Triggered, skipped)) as voter:
        assert main(["trigger", "demo/close", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    captured = capsys.readouterr()
    assert captured.out == "recorded, not launched\nrun_id: r7\nstate: Skipped\nreason: overlap\n"
    assert captured.err.startswith("fencepost: not launched: run r7 was recorded as Skipped (overlap: ")
    assert captured.err.count("\n") == 1


@pytest.mark.parametrize("words", [[], ["--dry-run"]])
def test_a_voters_validation_error_names_the_schedule_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str]
) -> None:
    path = schedules(tmp_path)
    unknown_pool = problem(422, "not_done", "Refused: no such pool (schedule demo/close, pool bgi).")
    with ScriptedVoter(unknown_pool) as voter:
        assert main(["apply", "-f", path, *words, "--config", write_operator_config(tmp_path, voter.url)]) == 1
    err = capsys.readouterr().err
    assert err.startswith(f"fencepost: {path}: Refused: no such pool (schedule demo/close, pool bgi).")


@pytest.mark.parametrize("command", [["up", "s.toml"], ["runner", "--config", "n"], ["worker", "--config", "w"]])
def test_linux_only_commands_fail_elsewhere_with_one_line(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], command: list[str]
) -> None:
    monkeypatch.setattr("platform.system", lambda: "Darwin")
    assert main(command) == 1
    assert capsys.readouterr().err == (
        f"fencepost: `fencepost {command[0]}` requires Linux; on Darwin, use `fencepost dev` for development\n"
    )


def test_the_suggested_attest_command_has_a_usable_config_path(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "of the night"
    home.mkdir()
    row = {"namespace": "a", "schedule": "b", "run_id": "r1", "attempt": 1, "state": "Unknown", "released": False}
    row |= {"since": None, "worker": "w1", "incarnation": "i1", "row_revision": 7, "why": "gone"}
    monkeypatch.chdir(home)
    with ScriptedVoter(responds(list[UnknownForm], [row]), responds(list[UnknownForm], [row])) as voter:
        config = Path(write_operator_config(home, voter.url)).name
        assert main(["unknown", "--config", config]) == 0
        assert "--config DIR/recovery.toml" in capsys.readouterr().out
        (home / "recovery.toml").touch()
        assert main(["unknown", "--config", config]) == 0
    assert f"--row-revision 7 --config '{home}/recovery.toml' --attester" in capsys.readouterr().out
