import json
from base64 import b64encode
from http.client import HTTPConnection
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from fencepost.cli import remote
from fencepost.main import main
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import RunOrRange
from fencepost.models.runs import ShowForm
from fencepost.models.schedules import Triggered
from fencepost.worker.engine.output import MERGED_STDERR
from tests.support.scripted_voter import (
    ScriptedVoter,
    hangs_up,
    problem,
    responds,
    responds_json,
    write_operator_config,
)


def piece(data: bytes, offset: int = 0, *, may_grow: bool = False, attempt: int = 2, **more) -> object:
    form = {**more, "run_id": "r1", "attempt": attempt, "worker": "w1", "stream": "out", "offset": offset}
    return responds_json(
        200, form | {"next": offset + len(data), "data": b64encode(data).decode(), "may_grow": may_grow}
    )


def test_chunks_are_joined_and_dropped_output_is_noted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    euro = "\N{EURO SIGN}".encode()
    script = (piece(b"first " + euro[:1]), piece(euro[1:] + b"\n", 7), piece(b"last\n", 100), piece(b"", 105))
    with ScriptedVoter(*script) as voter:
        assert main(["logs", "r1", "--stdout", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr().out == "first \N{EURO SIGN}\n\n[fencepost: 90 bytes were not kept]\nlast\n"
    asked = [each.line.split()[1] for each in voter.requests]
    assert asked[0] == "/v1/runs/r1/output?stream=out&offset=0"
    assert asked[1:] == [f"/v1/runs/r1/output?stream=out&offset={at}&attempt=2" for at in (7, 10, 105)], (
        "the same attempt"
    )


def test_stdout_and_stderr_go_to_their_own_streams(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    script = (piece(b"starting\n"), piece(b"", 9), piece(b"ValueError: no ledger\n"), piece(b"", 22))
    with ScriptedVoter(*script) as voter:
        assert main(["logs", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr() == ("starting\n", "ValueError: no ledger\n")
    assert voter.requests[2].line.split()[1] == "/v1/runs/r1/output?stream=err&offset=0&attempt=2"


def test_a_single_selected_stream_goes_to_stdout(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(piece(b"trouble\n"), piece(b"", 8)) as voter:
        assert main(["logs", "r1", "--stderr", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr() == ("trouble\n", "")
    assert "stream=err" in voter.requests[0].line


def test_json_output_names_each_stream(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(piece(b"starting\n"), piece(b"", 9), piece(b"")) as voter:
        assert main(["logs", "r1", "--json", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    whole = {"run_id": "r1", "attempt": 2, "worker": "w1", "may_grow": False, "stdout": "starting\n", "stderr": ""}
    assert json.loads(capsys.readouterr().out) == whole | {"loss": None}


@pytest.mark.parametrize("stored", [b"", b"begun\n"])
def test_lost_output_is_reported_once_with_the_stored_tail(tmp_path, capsys, stored):
    loss = "output could not be stored on the worker: No space left on device"
    script = [piece(stored, loss=loss)] * bool(stored) + [piece(b"", len(stored), loss=loss), piece(b"", loss=loss)]
    with ScriptedVoter(*script, responds(ShowForm, {"attempts": [{"n": 2, "tail": "declined"}]})) as voter:
        assert main(["logs", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    tail = "fencepost: full output is unavailable; stored failure tail of attempt 2:\ndeclined\n"
    assert capsys.readouterr() == (stored.decode(), f"fencepost: attempt 2: {loss}\n{tail}")


def test_follow_prints_complete_lines_and_stops_with_the_command(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    shown: list[str] = []
    monkeypatch.setattr(remote.time, "sleep", lambda _: shown.append(capsys.readouterr().out))
    script = (
        piece(b"one\ntw", may_grow=True),
        piece(b"", may_grow=True),
        piece(b"", 6, may_grow=True),
        piece(b"", may_grow=True),
        piece(b"o\nrest", 6, may_grow=True),
        piece(b"trouble"),
        piece(b"", 12),
        piece(b"", 7),
    )
    with ScriptedVoter(*script) as voter:
        assert main(["logs", "r1", "-f", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert shown == ["one\n"]
    assert capsys.readouterr() == ("two\nrest", "trouble"), "a pipe gets no added newline"


@pytest.mark.parametrize(("size", "requests"), [(5, 1), (128 * 1024, 17)])
def test_logs_returns_although_the_job_keeps_writing(tmp_path, capsys, size, requests):
    with ScriptedVoter(*(piece(b"x" * size, n * size, may_grow=True) for n in range(requests))) as voter:
        assert main(["logs", "r1", "--stdout", "--json", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert (len(json.loads(capsys.readouterr().out)["stdout"]), len(voter.requests)) == (size * requests, requests)


@pytest.mark.parametrize(("options", "loss"), [([], None), (["--stderr"], MERGED_STDERR)])
def test_the_stderr_of_a_pod_is_missing_only_if_stdout_is_not_read(tmp_path, capsys, options, loss):
    with ScriptedVoter(*([] if options else [piece(b"")]), piece(b"", loss=MERGED_STDERR)) as voter:
        assert main(["logs", "r1", *options, "--json", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert json.loads(capsys.readouterr().out)["loss"] == loss


REFUSED: dict[str, Any] = {
    "n": 2,
    "permit": 7,
    "reason": "refused",
    "tail": "df -h: No such file or directory",
    "exit_code": None,
}


@pytest.mark.parametrize(
    ("attempt", "says"),
    [
        ({"n": 2, "reason": None, "tail": ""}, "wrote nothing"),
        (REFUSED, "was not started: df -h: No such file or directory"),
        ({"n": 2, "reason": "not_started", "tail": ""}, "was not started"),
    ],
)
def test_an_empty_output_says_why(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], attempt: dict[str, object], says: str
) -> None:
    with ScriptedVoter(piece(b""), piece(b""), responds(ShowForm, {"attempts": [attempt]})) as voter:
        assert main(["logs", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr() == ("", f"fencepost: attempt 2 {says}\n")


@pytest.mark.parametrize(
    ("state", "attempt", "written", "out", "err"),
    [
        ("Succeeded", {}, (b"", b""), "", ""),
        ("Succeeded", {}, (b"out\n", b"err\n"), "out\n", "err\n"),
        ("Failed", REFUSED, (b"", b""), "", "df -h: No such file or directory\n"),
    ],
)
def test_wait_prints_both_streams_or_why_there_is_no_output(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    state: str,
    attempt: dict[str, object],
    written: tuple[bytes, bytes],
    out: str,
    err: str,
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    run = responds(
        ShowForm, {"state": state, "attempts": [{"n": 2, "permit": 7, "tail": "", "exit_code": None, **attempt}]}
    )
    first = [piece(each) for each in written]
    ends = [piece(b"", len(each)) for each in written if each]
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), run, *first, *ends, run) as voter:
        done = main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)])
    captured = capsys.readouterr()
    assert done == (0 if state == "Succeeded" else 1)
    assert captured.out == out, "a pipe gets what the command wrote, and nothing else"
    assert captured.err == f"done\nrun_id: r1\n{err}fencepost: {state}; see `fencepost show r1`\n"


@pytest.mark.parametrize("unheld_reads", [0, 3])
def test_wait_sleeps_only_after_a_read_that_was_not_held(tmp_path, monkeypatch, unheld_reads):
    slept_s = []
    clock = SimpleNamespace(sleep=slept_s.append, monotonic=lambda: sum(slept_s), time_ns=lambda: 0)
    monkeypatch.setattr(remote, "time", clock)
    pending = responds(ShowForm, {"state": "Pending", "attempts": []})
    ended = responds(ShowForm, {"state": "Succeeded", "attempts": [{"n": 2, "permit": 7}]})
    script = (responds(Triggered, {"run_id": "r1"}), *[pending] * unheld_reads, ended, piece(b""), piece(b""))
    with ScriptedVoter(*script) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert (slept_s, voter.requests[1].headers["prefer"]) == ([0.5] * unheld_reads, "wait=0.500")


def test_waiting_for_a_rerun_shows_only_the_new_attempt_and_ignores_stale_voters(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    first = {"n": 1, "permit": 7, "tail": "", "exit_code": 1, "ended_at": "x"}
    before = {"state": "Failed", "attempts": [first]}
    after = {"state": "Succeeded", "attempts": [first, {**first, "n": 2, "exit_code": 0}]}
    script = (
        responds(ShowForm, before),
        responds(Triggered, {"run_id": "r1", "state": "Pending"}),
        responds(ShowForm, before, Fencepost_Stale="27"),
        responds(ShowForm, after),
        piece(b"well\n"),
        piece(b""),
        piece(b"", 5),
        responds(ShowForm, after),
    )
    with ScriptedVoter(*script) as voter:
        assert main(["rerun", "r1", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    captured = capsys.readouterr()
    assert captured.out == "well\n"
    assert captured.err == "done\nrun_id: r1\nstate: Pending\nfencepost: Succeeded; see `fencepost show r1`\n"
    assert voter.requests[4].line.split()[1].endswith("attempt=2")


def test_wait_tolerates_a_stale_voter_that_does_not_know_the_run(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    behind = problem(404, None, "There is no run 'r1'.", Fencepost_Stale="27")
    ended = responds(ShowForm, {"state": "Succeeded", "attempts": []})
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), behind, behind, ended) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert "no run" not in capsys.readouterr().err


def test_output_written_during_an_owner_outage_is_shown_afterwards(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    attempt = {"n": 1, "permit": 7, "tail": "two", "exit_code": 1}
    active, failed = (responds(ShowForm, {"state": state, "attempts": [attempt]}) for state in ("Active", "Failed"))
    script = (
        responds(Triggered, {"run_id": "r1"}),
        active,
        piece(b"one\n", may_grow=True),
        piece(b"", may_grow=True),
        problem(503, "not_done"),
        active,
        piece(b"two\n", 4),
        piece(b""),
        piece(b"", 8),
        failed,
    )
    with ScriptedVoter(*script) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert capsys.readouterr() == (
        "one\ntwo\n",
        "done\nrun_id: r1\nfencepost: Failed, exit code 1; see `fencepost show r1`\n",
    )


@pytest.mark.parametrize("state", ["Active", "Succeeded", "Unknown"])
def test_follow_resumes_after_a_worker_restart_unless_the_run_becomes_unknown(tmp_path, capsys, monkeypatch, state):
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    attempts = [{"n": 2, "tail": "", "ended_at": None}]
    active, later = (responds(ShowForm, {"state": each, "attempts": attempts}) for each in ("Active", state))
    down = problem(503, "not_done", "worker w1 did not respond")
    rest = [down] if state == "Unknown" else [piece(b"two\n", 4), piece(b"", 8)]
    with ScriptedVoter(piece(b"one\n", may_grow=True), down, active, down, later, *rest, later) as voter:
        code = main(["logs", "r1", "-f", "--stdout", "--config", write_operator_config(tmp_path, voter.url)])
    out, err = capsys.readouterr()
    assert (code, out) == ((1, "one\n") if state == "Unknown" else (0, "one\ntwo\n"))
    assert err.count("output from worker w1 is unavailable; still trying") == 1
    assert ("did not respond" in err) == (state == "Unknown")


def test_wait_reports_an_owner_outage_and_its_end_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    slept_s: list[float] = []
    clock = SimpleNamespace(sleep=slept_s.append, monotonic=lambda: 0.0, time_ns=lambda: int(sum(slept_s) * 1e9))
    monkeypatch.setattr(remote, "time", clock)
    alone = responds(ShowForm, {"state": "Pending", "attempts": []}, Fencepost_Stale="27")
    ended = responds(ShowForm, {"state": "Succeeded", "attempts": []})
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), *[alone] * 20, ended) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr().err.splitlines()[2:] == [
        "fencepost: no owner is reachable; still trying (see `fencepost status`)",
        "fencepost: reconnected to the owner",
        "fencepost: Succeeded; see `fencepost show r1`",
    ]


def test_wait_continues_while_no_voter_is_reachable(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    connect, tries = HTTPConnection.connect, count()

    def connects(connection: HTTPConnection) -> None:
        if next(tries) in {1, 2}:
            raise ConnectionRefusedError
        connect(connection)

    monkeypatch.setattr(HTTPConnection, "connect", connects)
    ended = responds(ShowForm, {"state": "Succeeded", "attempts": []})
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), hangs_up, ended) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr().err.endswith("fencepost: Succeeded; see `fencepost show r1`\n")


def test_an_interrupted_wait_explains_that_the_run_continues(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(_: float) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(remote.time, "sleep", interrupted)
    waits = responds(ShowForm, {"state": "Pending", "attempts": []})
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), waits) as voter:
        assert main(["trigger", "ops/disk", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 130
    assert "`fencepost cancel r1`" in capsys.readouterr().err


RULE = responds(ApplyBody, {"notify": [{"namespace": "ops", "name": "on-call", "command": {"argv": ["true"]}}]})


@pytest.mark.parametrize(
    ("asked", "ends"),
    [(("trigger", "ops/disk"), "Skipped"), (("notify", "test", "ops/on-call"), "Skipped without an attempt")],
)
def test_wait_reports_a_persistent_blocking_reason(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    asked: tuple[str, ...],
    ends: str,
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    words = ["its turn", "a worker", "a worker", "a worker", None]
    looks = [responds(ShowForm, {"state": "Pending", "attempts": [], "waits_for": each}) for each in words]
    ended = responds(ShowForm, {"state": "Skipped", "attempts": []})
    lookup = [RULE] if "notify" in asked else []
    with ScriptedVoter(*lookup, responds(Triggered, {"run_id": "r1", "state": "Pending"}), *looks, ended) as voter:
        assert main([*asked, "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    stderr = capsys.readouterr().err
    assert [line for line in stderr.splitlines() if line.startswith("fencepost: ")] == [
        "fencepost: waiting for a worker",
        f"fencepost: {ends}; see `fencepost show r1`",
    ]


def test_wait_summarizes_a_traceback_by_its_last_exception(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    frames = "Traceback (most recent call last):\n" + '  File "jobs.py", line 9, in pay\n    pay()\n' * 9
    tail = f"{frames}KeyError: 1\n\nDuring handling of the above exception...\n\n{frames}OSError: busy"
    failed = {"n": 1, "permit": 7, "ended_at": "x", "state": "Failed", "exit_code": None, "http_status": None}
    pending, ended = (
        responds(ShowForm, {"state": state, "attempts": [{**failed, "tail": tail}]})
        for state in ("Pending", "Cancelled")
    )
    script = (pending, problem(404, None), pending, pending, ended)
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), *script) as voter:
        main(["trigger", "ops/pay", "--wait", "--config", write_operator_config(tmp_path, voter.url)])
    assert "fencepost: attempt 1 Failed; OSError: busy" in capsys.readouterr().err.splitlines()


def test_wait_reports_each_failed_webhook_attempt_once(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    of_try = {"permit": 7, "ended_at": "x", "state": "Failed", "exit_code": None}
    refused = {**of_try, "n": 1, "http_status": None, "tail": "hooks.example: no network that is allowed\n"}
    broke = {**of_try, "n": 2, "http_status": 500, "tail": "<h1>\noops"}
    waits = [({"attempts": [refused]}, "03:00"), ({"attempts": [refused, broke]}, "03:05")]
    looks = [responds(ShowForm, {"state": "Pending", **run, "waits_for": f"the instant {at}"}) for run, at in waits]
    ended = responds(ShowForm, {"state": "Cancelled", "attempts": [refused, broke]})
    no_output = problem(404, None)
    script = (looks[0], no_output, looks[0], looks[0], looks[1], no_output, looks[1], looks[1], looks[0], looks[0])
    with ScriptedVoter(responds(Triggered, {"run_id": "r1"}), *script, ended) as voter:
        assert main(["trigger", "ops/hook", "--wait", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert capsys.readouterr().err.splitlines()[2:-3] == [
        "fencepost: attempt 1 Failed; hooks.example: no network that is allowed",
        "fencepost: waiting for the instant 03:00",
        "fencepost: attempt 2 Failed: HTTP 500; <h1> oops",
        "fencepost: waiting for the instant 03:05",
    ]


def test_a_schedule_name_resolves_to_its_latest_started_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    skipped, waits = {"run_id": None, "attempts": []}, {"run_id": "r3", "attempts": [{"permit": None}]}
    started = {"run_id": "r1", "attempts": [{"permit": 7}]}
    with ScriptedVoter(
        responds(ShowForm, {**waits, "namespace": "ops", "schedule": "backup"}),
        responds(list[RunOrRange], [skipped, waits], fencepost_next="1/0/r3"),
        responds(list[RunOrRange], [started]),
        piece(b"hello\n"),
        piece(b"", 6),
        piece(b""),
    ) as voter:
        assert main(["logs", "ops/backup", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert capsys.readouterr().out == "hello\n"
    assert "/v1/runs/r1/output" in voter.requests[3].line


@pytest.mark.parametrize(
    ("attempt", "says", "code"),
    [
        ({"state": "Succeeded", "http_status": 204}, "attempt 1 Succeeded: HTTP 204", 0),
        (
            {"state": "Failed", "http_status": 410, "tail": "gone\nfor good"},
            "attempt 1 Failed: HTTP 410; gone for good",
            1,
        ),
        ({"state": "Failed", "exit_code": 3}, "attempt 1 Failed: exit code 3", 1),
        ({"state": "Failed", "exit_code": -9, "reason": "timeout"}, "attempt 1 Failed: timeout", 1),
    ],
)
def test_a_notification_test_reports_the_first_response_despite_retries(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
    attempt: dict[str, object],
    says: str,
    code: int,
) -> None:
    monkeypatch.setattr(remote.time, "sleep", lambda _: None)
    under_way = {"n": 1, "ended_at": None, "http_status": None, "exit_code": None, "tail": ""}
    runs = [
        {"state": "Pending", "attempts": each}
        for each in ([], [under_way], [{**under_way, "ended_at": "x", **attempt}])
    ]
    with ScriptedVoter(
        RULE, responds(Triggered, {"run_id": "r1", "state": "Pending"}), *(responds(ShowForm, run) for run in runs)
    ) as voter:
        assert (
            main(["notify", "test", "ops/on-call", "--wait", "--config", write_operator_config(tmp_path, voter.url)])
            == code
        )
    assert capsys.readouterr().err == f"fencepost: {says}\n"


def test_a_notification_test_shows_the_warnings_of_a_successful_attempt(tmp_path, capsys):
    attempt = {"n": 1, "state": "Succeeded", "ended_at": "2026-01-01T00:00:00Z", "tail": "", "evidence": "killed 2"}
    run = {"run_id": "r1", "state": "Succeeded", "attempts": [attempt]}
    with ScriptedVoter(
        RULE, responds(Triggered, {"run_id": "r1", "state": "Pending"}), responds(ShowForm, run)
    ) as voter:
        assert (
            main(["notify", "test", "ops/on-call", "--wait", "--config", write_operator_config(tmp_path, voter.url)])
            == 0
        )
    assert capsys.readouterr().err == "fencepost: attempt 1 Succeeded\nfencepost: killed 2\n"
