"""Imported commands that start background processes."""

import json
import subprocess
from pathlib import Path

import pytest

from tests.support.imported import run_import

WORK = "(sleep 0.2; echo done >> {})"


def dkron(command: str) -> str:
    config = {"shell": "true", "command": command}
    return json.dumps([{"name": "a", "schedule": "@daily", "executor": "shell", "executor_config": config}])


@pytest.mark.parametrize(
    "line", [f"{WORK} &", f"nohup sh -c '{WORK}' >/dev/null 2>&1 &  # in peace", f"(cd / && {WORK} &)"]
)
@pytest.mark.parametrize("form", ["crontab", "dkron"])
def test_trailing_ampersand_is_removed(tmp_path: Path, form: str, line: str) -> None:
    line = line.format(tmp_path / "result")
    found = run_import(tmp_path, dkron(line) if form == "dkron" else f"@daily {line}\n")
    (schedule,) = found.schedules.values()
    assert schedule.command is not None
    subprocess.run(schedule.command.argv, check=True)
    assert (tmp_path / "result").read_text() == "done\n"
    assert "removed the trailing &" in found.comments()


@pytest.mark.parametrize(
    "line",
    [
        "a & b",
        "a & b &",
        "wait-for-it & b",
        "for i in 1 2; do a $i & done",
        "curl http://localhost/?a=1&b=2",
        "a &> /dev/null",
        "setsid a &",
        "setsid a",
    ],
)
def test_other_background_processes_block_the_job(tmp_path: Path, line: str) -> None:
    found = run_import(tmp_path, f"@daily {line}\n")
    assert found.schedules == {}
    assert "in the background" in found.comments().partition("# line 1:")[2]


@pytest.mark.parametrize(
    "line",
    [
        "a && b",
        "a 2>&1 | b",
        "a & b & wait",
        "a & b; wait $!",
        "curl 'http://localhost/?a=1&b=2'",
        'echo "a & b"',
        r"echo a \& b",
        r"[ $(( $(date +\%V) & 1 )) = 0 ] && a",
        "a # b & c",
        "setsid --wait a",
    ],
)
def test_foreground_commands_are_unchanged(tmp_path: Path, line: str) -> None:
    (schedule,) = run_import(tmp_path, f"@daily {line}\n").schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv[2] == line.replace(r"\%", "%")


def test_bash_may_redirect_both_streams(tmp_path: Path) -> None:
    (schedule,) = run_import(tmp_path, "SHELL=/bin/bash\n@daily a &> b &\n").schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv == ("/bin/bash", "-c", "cd; a &> b")
