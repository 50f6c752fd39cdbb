"""The requests that read commands send, and what they print."""

import json
import re
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import unquote

import pytest

from fencepost.main import main
from fencepost.models.runs import EventForm, ShowForm
from fencepost.models.schedules import Triggered
from tests.support.responses import complete
from tests.support.scripted_voter import (
    ScriptedVoter,
    problem,
    responds,
    responds_json,
    write_operator_config,
)


@pytest.fixture(autouse=True)
def no_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FENCEPOST_CONFIG", raising=False)


def test_reads_as_json_and_as_tables(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    event = complete(EventForm, {"why": "é", "added_later": [1]})
    with ScriptedVoter(responds_json(200, [event]), responds_json(200, [event])) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main(["events", "--json", "--run", "r1", "--config", config]) == 0
        assert json.loads(capsys.readouterr().out) == [event]
        assert main(["events", "--limit", "7", "--config", config]) == 0
        assert capsys.readouterr().out.startswith("AT  RUN ")
    assert [request.line for request in voter.requests] == [
        "GET /v1/events?run_id=r1&limit=50 HTTP/1.1",
        "GET /v1/events?limit=7 HTTP/1.1",
    ]


def test_runs_of_one_schedule_in_one_state(tmp_path: Path) -> None:
    with ScriptedVoter(responds_json(200, [])) as voter:
        words = ["runs", "--schedule", "demo/close", "--state", "unknown", "--limit", "3", "--json"]
        assert main([*words, "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert voter.requests[0].line == "GET /v1/runs?schedule=demo%2Fclose&state=Unknown&limit=3 HTTP/1.1"


def test_runs_accepts_time_and_exclusion_filters(tmp_path: Path) -> None:
    with ScriptedVoter(responds_json(200, []), responds_json(200, [])) as voter:
        config = ["--config", write_operator_config(tmp_path, voter.url)]
        assert main(["runs", "--since", "2026-03-28T18:00:00", "--not", "ops/ping", "--not", "ops/sync", *config]) == 0
        assert main(["runs", "--since", "18h", *config]) == 0
    assert "not=ops%2Fping%2Cops%2Fsync&since=2026-03-28T18%3A00%3A00Z" in voter.requests[0].line
    since_match = re.search(r"since=([^ &]*)", voter.requests[1].line)
    assert since_match is not None
    ago = datetime.now(UTC) - datetime.fromisoformat(unquote(since_match[1]))
    assert timedelta(hours=18) <= ago < timedelta(hours=19)


def test_a_truncated_list_shows_how_to_get_more(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(
        responds_json(200, [1], Fencepost_Next="7.1.r1"), responds_json(200, []), responds_json(200, [])
    ) as voter:
        config = ["--json", "--config", write_operator_config(tmp_path, voter.url)]
        assert main(["runs", "--limit", "1", *config]) == 0
        captured = capsys.readouterr()
        assert (json.loads(captured.out), captured.err.count("\n")) == ([1], 1)
        assert "--before 7.1.r1" in captured.err
        assert main(["runs", "--before", "7.1.r1", *config]) == 0
        assert main(["events", "--before", "7.0", *config]) == 0
        assert capsys.readouterr().err == ""
    assert [request.line.split()[1] for request in voter.requests[1:]] == [
        "/v1/runs?limit=50&before=7.1.r1",
        "/v1/events?limit=50&before=7.0",
    ]


def test_all_schedules_are_read_page_by_page(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    pages = [
        responds_json(200, [1], Fencepost_Next="demo/a"),
        responds_json(200, [2], Fencepost_Stale="9"),
        responds_json(200, {}),
    ]
    with ScriptedVoter(*pages) as voter:
        assert (
            main(["schedules", "--json", "--allow-stale", "--config", write_operator_config(tmp_path, voter.url)]) == 0
        )
    captured = capsys.readouterr()
    assert json.loads(captured.out) == [1, 2]
    assert "applied index 9" in captured.err, "one stale page makes the whole a stale answer"
    assert [request.line.split()[1] for request in voter.requests] == ["/v1/schedules", "/v1/schedules?after=demo%2Fa"]


@pytest.mark.parametrize("content", [{}, [1], "x", None, [{"namespace": "demo"}]])
def test_an_unexpected_response_format_gives_a_one_line_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], content: object
) -> None:
    with ScriptedVoter(*[responds_json(200, content)] * 2) as voter:
        assert main(["status", "--config", write_operator_config(tmp_path, voter.url)]) == 1
        assert main(["show", "r1", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert capsys.readouterr().err.count("unexpected response format") == 2


def test_a_run_id_is_escaped_in_the_request_path(tmp_path: Path) -> None:
    with ScriptedVoter(problem(404, "not_done")) as voter:
        assert main(["show", "../status?x=1\r\n", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert voter.requests[0].line == "GET /v1/runs/..%2Fstatus%3Fx%3D1%0D%0A HTTP/1.1"


def test_a_forbidden_show_suggests_other_commands(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    with ScriptedVoter(problem(404, "not_done"), problem(403, "not_done", "it needs: operator.")) as voter:
        assert main(["show", "ops/beat", "--config", write_operator_config(tmp_path, voter.url)]) == 1
    assert "`fencepost schedules`, `next`, `why` and `runs` show a schedule" in capsys.readouterr().err


def test_show_schedule_mentions_the_latest_run_except_in_json(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    whole = responds_json(200, {"schedules": [{"namespace": "ops", "name": "beat", "every_s": 60, "required": True}]})
    latest = responds(ShowForm, {"run_id": "r1", "namespace": "ops", "schedule": "beat", "state": "Failed"})
    words = ["show", "ops/beat", "--config"]
    defaults = responds_json(200, [])
    with ScriptedVoter(latest, whole, defaults, problem(404, "not_done"), whole, defaults, latest, whole) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert main([*words, config]) == 0
        assert capsys.readouterr().err == "fencepost: latest run: Failed; see `fencepost show r1`\n"
        assert main([*words, config]) == 0
        assert capsys.readouterr().err == "", "it never ran"
        assert main([*words, config, "--json"]) == 0
    assert capsys.readouterr().err == ""
    assert [each.line.split()[1] for each in voter.requests][:2] == ["/v1/runs/ops%2Fbeat", "/v1/schedules/ops/beat"]


def test_why_of_a_run_points_to_show(tmp_path, capsys):
    with ScriptedVoter() as voter:
        assert main(["why", "7fff4b20", "--config", write_operator_config(tmp_path, voter.url)]) == 2
    assert "`fencepost show 7fff4b20`" in capsys.readouterr().err


@pytest.mark.parametrize("more", [{}, {"stranded": True}])
def test_trigger_warns_of_a_stranded_run_but_not_of_one_that_is_about_to_be_claimed(tmp_path, capsys, more):
    run = {"waits_for": "a worker", "waiting": {"code": "no_worker", **more}}
    triggered = responds(Triggered, {"run_id": "r1", "state": "Pending"})
    with ScriptedVoter(triggered, responds(ShowForm, run)) as voter:
        assert main(["trigger", "a/one", "--config", write_operator_config(tmp_path, voter.url)]) == 0
    assert ("the run waits for a worker" in capsys.readouterr().err) is bool(more)
