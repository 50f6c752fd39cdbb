"""`next` of a schedule, `backfill`, `clock accept`, `trigger --overlap` and `enable --catch-up` on the command line."""

import json
from pathlib import Path
from typing import Any

import pytest

from fencepost.cli.output import plain
from fencepost.cli.text import change_text, schedule_text
from fencepost.commands.next import is_schedule
from fencepost.main import main
from fencepost.models.definitions import PreviewForm
from fencepost.models.schedules import Backfilled, BackfillForm, ScheduleForm
from tests.support.responses import build
from tests.support.scripted_voter import KEY, ScriptedVoter, hangs_up, responds, responds_json, write_operator_config

NAME = {"namespace": "demo", "name": "close"}
SPAN = ["--from", "2026-01-01T00:00", "--to", "2026-01-02T12:00:00+02:00"]
INSTANTS = {"from": "2026-01-01T00:00:00Z", "to": "2026-01-02T10:00:00Z"}


@pytest.mark.parametrize(
    ("words", "path", "body"),
    [
        (["trigger", "demo/close", "--overlap", "allow"], "/v1/trigger", NAME | {"overlap": "allow"}),
        (["enable", "demo/close", "--catch-up"], "/v1/enable", NAME | {"catch_up": True}),
        (
            ["backfill", "demo/close", *SPAN, "--include-skipped", "--force"],
            "/v1/backfill",
            NAME | INSTANTS | {"include_skipped": True, "force": True},
        ),
        (
            ["disable", "demo/close", "--until", "2027-01-01T09:00+01:00"],
            "/v1/disable",
            NAME | {"until": "2027-01-01T08:00:00Z"},
        ),
        (["backfill", "demo/close", *SPAN], "/v1/backfill", NAME | INSTANTS),
        (["disable", "demo/close", "--until", "2h"], "/v1/disable", NAME | {"until": "2023-06-30T05:34:18.518000Z"}),
        (["clock", "accept"], "/v1/clock/accept", {}),
    ],
)
def test_a_change_sends_its_key_and_a_lost_response_exits_3(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], path: str, body: dict[str, Any]
) -> None:
    with ScriptedVoter(responds_json(200, {"again": False}), hangs_up) as voter:
        for code in (0, 3):
            assert main([*words, "--key", KEY, "--config", write_operator_config(tmp_path, voter.url)]) == code
    assert [request.line for request in voter.requests] == [f"POST {path} HTTP/1.1"] * 2
    assert {request.headers["idempotency-key"] for request in voter.requests} == {KEY}
    assert [json.loads(request.body) for request in voter.requests] == [body] * 2
    assert capsys.readouterr().err.endswith(f"outcome unknown; repeat with --key {KEY}\n")


def test_backfill_prints_one_line_per_occurrence(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    left = [
        {"scheduled_for": "2026-01-01T01:00:00Z", "why": "has_run"},
        {"scheduled_for": "2026-01-01T02:00:00Z", "why": "excluded"},
    ]
    preview = {"dry_run": True, "creates": ["2026-01-01T00:00:00Z"], "left": left}
    done = {"schedule_id": "s1", "runs": ["r1"], "left": left, "again": False}
    with ScriptedVoter(responds_json(200, preview), responds_json(200, preview), responds(Backfilled, done)) as voter:
        words = ["backfill", "demo/close", *SPAN, "--config", write_operator_config(tmp_path, voter.url)]
        assert main([*words, "--dry-run"]) == 0
        assert capsys.readouterr().out.split("\n") == [
            "would create 2026-01-01T00:00:00Z",
            "would omit 2026-01-01T01:00:00Z (already has a run)",
            "would omit 2026-01-01T02:00:00Z (excluded)",
            (
                "1 occurrence has a run, which may have failed or been cancelled;"
                " see `fencepost why`, and use `fencepost rerun` for work that is missing"
            ),
            "",
        ]
        assert main([*words, "--dry-run", "--json"]) == 0
        assert json.loads(capsys.readouterr().out) == preview
        assert main(words) == 0
        assert "runs: r1\nomitted: 2026-01-01T01:00:00Z (already has a run)\n" in capsys.readouterr().out
    assert [json.loads(request.body).get("dry_run", False) for request in voter.requests] == [True, True, False]
    assert "idempotency-key" not in voter.requests[0].headers


def test_next_with_a_schedule_queries_a_voter(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    row = {"at": "2026-01-01T01:00:00Z", "local": "2026-01-01T02:00:00+01:00", "rule": "jitter"}
    explained = row | {"skipped": None, "because": "jitter delays the start by 1 s", "starts": "2026-01-01T01:00:01Z"}
    skipped = row | {"rule": "excluded", "skipped": "excluded", "because": "excluded from …"}
    no_clock = responds_json(403, {"detail": "this role may not read the owner's state"})
    with ScriptedVoter(
        responds_json(200, [row]), no_clock, responds_json(200, [explained, skipped]), no_clock, responds_json(200, [])
    ) as voter:
        config = ["--config", write_operator_config(tmp_path, voter.url)]
        assert main(["next", "demo/close", *config]) == 0
        captured = capsys.readouterr()
        assert captured.out.split("\n")[0].split() == ["AT", "LOCAL", "RULE"]
        assert (
            captured.err
            == "fencepost: no more occurrences; see the trigger, end and max_runs in `fencepost show demo/close`\n"
        )
        assert main(["next", "demo/close", "-n", "20", "--after", "2026-01-01", "--explain", *config]) == 0
        head, first, second, _ = capsys.readouterr().out.split("\n")
        assert head.split() == ["AT", "LOCAL", "RUNS", "STARTS", "RULE", "BECAUSE"]
        assert "yes   2026-01-01T01:00:01Z  jitter" in first
        assert "no    -" in second
        assert main(["next", "demo/close", "--json", *config]) == 0
        captured = capsys.readouterr()
        assert json.loads(captured.out) == []
        assert (
            captured.err
            == "fencepost: no more occurrences; see the trigger, end and max_runs in `fencepost show demo/close`\n"
        )
    assert [request.line for request in voter.requests[:3:2]] == [
        "GET /v1/next?namespace=demo&name=close&n=5 HTTP/1.1",
        "GET /v1/next?namespace=demo&name=close&n=20&after=2026-01-01T00%3A00%3A00Z&explain=true HTTP/1.1",
    ]


def test_why_queries_a_voter_for_a_time_range(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    row = {
        "at": "2026-01-01T01:00:00Z",
        "what": "overlap",
        "run_id": "r1",
        "says": "run r1 was in the way; it succeeded",
    }
    with ScriptedVoter(responds_json(200, [row]), responds_json(200, [row])) as voter:
        words = ["why", "demo/close", *SPAN, "--config", write_operator_config(tmp_path, voter.url)]
        assert main(words) == 0
        assert capsys.readouterr().out.split("\n")[1] == (
            "2026-01-01T01:00:00Z  -      1      overlap  run r1 was in the way; it succeeded"
        )
        assert main([*words, "--json"]) == 0
        assert json.loads(capsys.readouterr().out) == [row]
    span = "from=2026-01-01T00%3A00%3A00Z&to=2026-01-02T10%3A00%3A00Z"
    assert voter.requests[0].line == f"GET /v1/why?namespace=demo&name=close&{span} HTTP/1.1"


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (
            ["next", "demo/close", "--tz", "UTC"],
            '--tz applies only to a cron expression; schedule "demo/close" has its own',
        ),
        (["next", "demo/close", "--exclude", "sun"], "--exclude applies only to a cron expression"),
        (["next", "demo/close", "--dst-gap", "skip"], "--dst-gap applies only to a cron expression"),
        (["next", "demo/close", "-n", "1001"], "-n 1001 is too large"),
        (["next", "Demo/close"], 'invalid schedule name "Demo/close"'),
        (["next", "demo/close", "--after", "soon"], '--after "soon" is not a valid timestamp'),
        (["backfill", "demo/close", "--from", "soon", "--to", "2026-01-01"], '--from "soon" is not a valid timestamp'),
        (["backfill", "demo/close", "--from", "2026-01-01", "--to", "soon"], '--to "soon" is not a valid timestamp'),
        (["backfill", "demo/close", "--from", "2026-01-01"], "required: --to"),
        (["trigger", "demo/close", "--overlap", "skip"], 'invalid overlap "skip"'),
        (["clock", "set"], 'invalid command "set"'),
    ],
)
def test_a_usage_error_is_one_line_and_sends_no_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], words: list[str], message: str
) -> None:
    with ScriptedVoter() as voter:
        assert main([*words, "--config", write_operator_config(tmp_path, voter.url)]) == 2
    assert message in capsys.readouterr().err
    assert voter.requests == []


@pytest.mark.parametrize("what", ["*/5 * * * *", "@daily", "0 9 1/2 * *", "* * * * 1/2", "60"])
def test_a_cron_expression_is_not_taken_for_a_schedule_name(what: str) -> None:
    assert not is_schedule(what)


def test_a_list_of_schedules_shows_every_kind_of_trigger() -> None:
    named = {
        "namespace": "a",
        "name": "b",
        "cron": None,
        "every_s": None,
        "at": None,
        "timezone": "UTC",
        "enabled": True,
    }
    row = named | {"pool": "default", "next": None, "last": None, "blocked": None, "troubled_by": None}
    union = row | {"triggers": [{"cron": "0 9 * * *"}, {"every_s": 60}, {"at": ["2026-01-01T00:00:00Z"] * 3}]}
    text = plain(
        schedule_text.schedules(
            build(list[ScheduleForm], [union, row | {"at": ["2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"]}])
        )
    )
    assert "0 9 * * *, or every 1m, or at 2026-01-01T00:00:00Z and 2 more" in text
    assert "at 2026-01-01T00:00:00Z and 1 more" in text
    assert change_text.apply_preview(
        build(
            PreviewForm,
            {
                "creates": [],
                "changes": ["a/b"],
                "differences": {"a/b": ["overlap", "jitter"]},
                "unchanged": [],
                "pools": [],
            },
        )
    ) == ["would change a/b: overlap, jitter"]
    assert change_text.backfill_preview(build(BackfillForm, {"creates": [], "left": []})) == [
        "no run would be created",
        "no occurrences in this range",
    ]
