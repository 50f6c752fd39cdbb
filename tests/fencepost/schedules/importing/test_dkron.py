"""Importing dkron jobs."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from fencepost.models.common import Overlap
from fencepost.models.definitions import CatchUpBody, RetryBody
from tests.support.imported import Imported, run_import, runs
from tests.support.scripted_voter import ScriptedVoter, responds_json


def job(folder: Path, *, executor: str = "shell", config: dict[str, str] | None = None, **more: Any) -> Imported:
    return run_import(folder, json.dumps([listed(executor=executor, config=config, **more)]))


def listed(*, executor: str = "shell", config: dict[str, str] | None = None, **more: Any) -> dict[str, Any]:
    """A job with the members that dkron's API always lists."""
    return {
        "id": "one",
        "name": "one",
        "displayname": "",
        "timezone": "",
        "schedule": "0 30 2 * * *",
        "owner": "",
        "success_count": 26,
        "last_success": "2026-10-27T04:37:12.396866367Z",
        "disabled": False,
        "tags": {"role": "web:1"},
        "metadata": None,
        "retries": 0,
        "dependent_jobs": None,
        "parent_job": "",
        "processors": {},
        "concurrency": "allow",
        "executor": executor,
        "executor_config": {"command": "date"} if config is None else config,
        "status": "success",
        "next": "2026-12-24T02:30:00Z",
        "ephemeral": False,
        "expires_at": None,
        **more,
    }


def test_policies(tmp_path: Path) -> None:
    found = job(tmp_path, timezone="Europe/Berlin", retries=2, concurrency="forbid", expires_at="2027-01-01T00:00:00Z")
    schedule = found.schedules["one"]
    assert (schedule.cron, schedule.timezone, schedule.end) == ("30 2 * * *", "Europe/Berlin", "2027-01-01T00:00:00Z")
    assert (schedule.overlap, schedule.retry, schedule.catch_up) == (None, RetryBody(3), CatchUpBody(policy="none"))
    assert "with `pool`" in found.comments()
    allowed: Overlap | None = job(tmp_path).schedules["one"].overlap
    assert allowed == "allow"


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("@every 1h30m10s", 5_410),
        ("@every 90s", 90),
        ("@every 500ms", 1),
    ],
)
def test_intervals(tmp_path: Path, schedule: str, expected: int) -> None:
    assert job(tmp_path, schedule=schedule).schedules["one"].every_s == expected


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("*/20 * * * * *", "2026-10-28 23:30:20"),
        ("@minutely", "2026-10-28 23:31:00"),
        ("@weekly", "2026-11-01 00:00:00"),
        ("@at 2026-12-31T23:59:00+01:00", "2026-12-31 22:59:00"),
        ("0 ~ * * * *", "2026-10-29 00:22:00"),  # o, n and e are 111 + 110 + 101 = 322
        ("0 0 ~ ~ * *", "2026-11-15 10:00:00"),
    ],
)
def test_occurrences(tmp_path: Path, schedule: str, expected: str) -> None:
    assert runs(job(tmp_path, schedule=schedule).schedules["one"], count=1) == [expected]


def test_shell_executor(tmp_path: Path) -> None:
    plain = {"command": "/bin/say 'two words' \"$HOME\"", "env": "A=1,B=x=y", "cwd": "/srv", "timeout": "1h30m"}
    command = job(tmp_path, config=plain).schedules["one"].command
    assert command is not None
    assert command.argv == ("/bin/say", "two words", "$HOME")
    assert command.env == {"A": "1", "B": "x=y", "ENV_JOB_NAME": "one"}
    assert (command.cwd, command.timeout_ms) == ("/srv", 5_400_000)
    shell = job(tmp_path, config={"command": "a | b", "shell": "true"}).schedules["one"].command
    assert shell is not None
    assert shell.argv == ("/bin/sh", "-c", "a | b")


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({"disabled": True}, "is disabled"),
        ({"ephemeral": True}, "after its first success"),
        ({"parent_job": "first", "schedule": ""}, "runs after first, which is missing"),
        ({"schedule": "@at 2020-01-01T00:00:00Z"}, "no future occurrence"),
        ({"executor": "kafka"}, "executor 'kafka'"),
        ({"config": {"command": "a && b"}}, "without a shell"),
        ({"config": {"command": "a", "payload": "aGk="}}, "payload"),
        ({"executor": "http", "config": {"url": "http://a", "expectCode": "200,$(touch X)000"}}, "expectCode"),
        ({"executor": "http", "config": {"url": "http://a", "headers": '["@/etc/passwd"]'}}, "begins with @"),
        ({"executor": "http", "config": {"url": "file:///etc/passwd"}}, "invalid URL"),
        ({"schedule": "never"}, "'never'"),
        ({"new_field": 1}, "new_field"),
        ({"config": {"command": "a", "new_key": "1"}}, "new_key"),
        ({"config": {"command": "a $(b c)"}}, "without a shell"),
        ({"tags": {"role": "web:3"}}, "3 nodes"),
        ({"retries": "many"}, "retries"),
    ],
)
def test_untranslatable_jobs_are_commented_out(tmp_path: Path, more: dict[str, Any], why: str) -> None:
    found = job(tmp_path, **more)
    assert not found.schedules
    assert why in found.comments()


def test_dependent_jobs(tmp_path: Path) -> None:
    last = listed(name="last", parent_job="Load_DB 2", schedule="")
    second = listed(name="Load_DB 2", parent_job="first", schedule="")
    orphan = listed(name="orphan", parent_job="off", schedule="")
    jobs = [last, second, listed(name="first"), listed(name="off", disabled=True), orphan]
    found = run_import(tmp_path, json.dumps(jobs))
    assert {name: each.after for name, each in found.schedules.items()} == {
        "first": None,
        "load_db-2": "first",
        "last": "load_db-2",
    }
    assert found.schedules["last"].cron is None
    assert "runs after off, which is missing" in found.comments()


def test_multi_node_jobs_are_reported(tmp_path: Path) -> None:
    assert "on all nodes" in job(tmp_path, tags=None).comments()
    assert "on 3 nodes" in job(tmp_path, tags={"role": "web:3"}).comments()
    assert "nodes" not in job(tmp_path).comments()


@pytest.mark.skipif(shutil.which("curl") is None, reason="the command of a request is curl")
@pytest.mark.parametrize(
    ("method", "body", "expects"), [("GET", "", ""), ("POST", "@all", "201,202"), ("PUT", "x=1", "200")]
)
def test_http_executor(tmp_path: Path, method: str, body: str, expects: str) -> None:
    with ScriptedVoter(responds_json(201, "made")) as server:
        headers = json.dumps(["X-Team: billing"])
        config = {
            "method": method,
            "url": f"{server.url}/hook?a={{7,8}}[1-2]",
            "body": body,
            "headers": headers,
            "expectCode": expects,
        }
        command = job(tmp_path, executor="http", config=config).schedules["one"].command
        assert command is not None
        done = subprocess.run(command.argv, capture_output=True, text=True, check=False, timeout=60)
    (request,) = server.requests
    assert (request.line, request.body) == (f"{method} /hook?a={{7,8}}[1-2] HTTP/1.1", body.encode())
    assert request.headers["x-team"] == "billing"
    assert "content-type" not in request.headers
    assert "made" in done.stdout + done.stderr
    assert (done.returncode == 0) == (expects != "200")


@pytest.mark.parametrize(
    ("command", "argv"),
    [
        ("rm -rf /srv/build@2/tmp", ("rm", "-rf", "/srv/build@2/tmp")),
        ("get http://a:1/b,c +%F файл #x", ("get", "http://a:1/b,c", "+%F", "файл", "#x")),
        (r"""a ';' \; "" b\ c "\$d"'\e'""", ("a", ";", ";", "", "b c", "$d\\e")),
    ],
)
def test_commands_split_at_whitespace_only(tmp_path, command, argv):
    assert job(tmp_path, config={"command": command}).only().command.argv == argv


def test_a_manual_job_becomes_a_manual_schedule(tmp_path):
    assert job(tmp_path, schedule="@manually", timezone="Europe/Berlin").schedules["one"].manual


def test_the_legacy_shell_field_is_ignored(tmp_path):
    assert job(tmp_path, config={"command": "echo a"}, shell=True).only().command.argv == ("echo", "a")


def test_a_dependant_that_the_file_lacks_is_listed_as_not_imported(tmp_path):
    assert "# job report\n# Not imported" in job(tmp_path, dependent_jobs=["report"]).job_comments()
