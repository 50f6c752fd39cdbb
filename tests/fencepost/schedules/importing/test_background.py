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
def test_trailing_ampersand_needs_review_and_is_removed_from_the_draft(tmp_path: Path, form: str, line: str) -> None:
    line = line.format(tmp_path / "result")
    found = run_import(tmp_path, dkron(line) if form == "dkron" else f"@daily {line}\n")
    subprocess.run(found.draft()["command"]["argv"], check=True)
    assert (tmp_path / "result").read_text() == "done\n"
    assert "A daemon never finishes" in found.comments()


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
        'su app -c "/bin/long &"',
        "runuser -l app --command 'cd /srv; nohup a >/dev/null 2>&1 &'",
        "flock /run/a.lock -c \"bash -lc 'a & b'\"",
        "screen -dmS x /bin/k",
        "pgrep k || /usr/bin/screen -S x -d -m /bin/k",
        "tmux new-session -s x -d /bin/k",
        "/etc/init.d/foo restart",
        "sudo service foo start >/dev/null",
        "su app -c '/etc/init.d/foo force-reload'",
        "start-stop-daemon --quiet --start --exec /bin/k",
        "rsync --daemon",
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
        "su app -c 'a & b & wait'",
        "ssh other 'sh -c \"a &\"'",
        "docker exec app service foo restart",
        "wc -c 'a &'",
        "screen -DmS x /bin/k",
        "screen -S x -X quit",
        "service foo reload",
        "/etc/init.d/foo status",
        "systemctl restart foo",
        "gradle --no-daemon build",
    ],
)
def test_foreground_commands_are_unchanged(tmp_path: Path, line: str) -> None:
    (schedule,) = run_import(tmp_path, f"@daily {line}\n").schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv[2] == line.replace(r"\%", "%")


def test_bash_may_redirect_both_streams(tmp_path: Path) -> None:
    (schedule,) = run_import(tmp_path, "SHELL=/bin/bash\n@daily a &> b\n").schedules.values()
    assert schedule.command is not None
    assert schedule.command.argv == ("/bin/bash", "-c", "cd; a &> b")


def test_a_dkron_command_without_a_shell_is_reviewed_too(tmp_path):
    found = run_import(tmp_path, dkron("screen -dmS x /bin/k").replace('"true"', '"false"'))
    assert found.draft()["command"]["argv"] == ["screen", "-dmS", "x", "/bin/k"]


@pytest.mark.parametrize(("kill_mode", "active"), [("process", 0), ("control-group", 1)])
def test_a_unit_is_reviewed_only_if_systemd_let_its_processes_live(tmp_path, kill_mode, active):
    unit = f"[Timer]\nOnCalendar=daily\n[Service]\nKillMode={kill_mode}\nExecStart=/bin/sh -c 'a &'\n"
    assert len(run_import(tmp_path, unit).schedules) == active
