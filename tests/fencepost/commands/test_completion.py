"""Completions in each shell, with the script from `fencepost completion`."""

import os
import select
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from fencepost.main import main
from fencepost.models.schedules import ScheduleForm
from tests.support.scripted_voter import ScriptedVoter, responds, responds_json, write_operator_config

SCHEDULE = {
    "namespace": "ops",
    "cron": "0 3 * * *",
    "timezone": "UTC",
    "pool": "default",
    "enabled": True,
    "blocked": {"why": "blocked", "says": "a run is in the way"},
    **dict.fromkeys(("next", "last", "troubled_by", "every_s", "at")),
}
PATH = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
IN_BASH = """
source {script}
COMP_LINE={line!r}; COMP_WORDS=({line} {last!r}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); COMP_POINT=${{#COMP_LINE}}
$(complete -p fencepost | sed 's/.*-F \\([^ ]*\\).*/\\1/')
printf '%s\\n' "${{COMPREPLY[@]}}"
"""


@pytest.fixture
def script(tmp_path: Path, capsys: pytest.CaptureFixture[str], request: pytest.FixtureRequest) -> Path:
    """Return the file of a shell, under the name that it looks for."""
    assert main(["completion", request.param]) == 0
    path = tmp_path / {"bash": "fencepost", "zsh": "_fencepost", "fish": "fencepost.fish"}[request.param]
    path.write_text(capsys.readouterr().out)
    return path


def ran(words: list[str], **environ: str) -> list[str]:
    environment = {**os.environ, "PATH": PATH, **environ}
    done = subprocess.run(words, capture_output=True, text=True, env=environment, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split("\n")[:-1]


def in_bash(script: Path, line: str, last: str, **environ: str) -> set[str]:
    return set(ran(["bash", "-c", IN_BASH.format(script=script, line=line, last=last)], **environ))


@pytest.mark.parametrize("script", ["bash"], indirect=True)
def test_bash_completes_commands_options_choices_and_names_of_schedules(tmp_path: Path, script: Path) -> None:
    assert in_bash(script, "fencepost", "ca") == {"cancel", "calendar"}
    assert in_bash(script, "fencepost endpoint", "") == {"enable", "delete"}
    assert in_bash(script, "fencepost runs", "--st") == {"--state"}
    assert "Succeeded" in in_bash(script, "fencepost runs --state", "")
    rows = [SCHEDULE | {"name": "backup"}, SCHEDULE | {"name": "ping"}]
    listing = (responds(list[ScheduleForm], rows), responds_json(403, {"detail": "the clock state is not needed"}))
    with ScriptedVoter(*listing, *listing) as voter:
        config = write_operator_config(tmp_path, voter.url)
        assert in_bash(script, "fencepost trigger", "ops/p", FENCEPOST_CONFIG=config) == {"ops/ping"}
        assert in_bash(script, "fencepost trigger", "", FENCEPOST_CONFIG=config) == {"ops/backup", "ops/ping"}


@pytest.mark.host
@pytest.mark.parametrize("script", ["fish"], indirect=True)
def test_fish_completes_too(script: Path) -> None:
    assert shutil.which("fish"), "no fish here: apt-get install fish"
    asked = "complete -C 'fencepost ca'; complete -C 'fencepost endpoint '"
    completed = [line.partition("\t")[0] for line in ran(["fish", "--no-config", "-c", f"source {script}; {asked}"])]
    assert completed == ["calendar", "cancel", "delete", "enable"]


@pytest.mark.host
@pytest.mark.parametrize("script", ["zsh"], indirect=True)
def test_zsh_completes_too(script: Path) -> None:
    assert shutil.which("zsh"), "no zsh here: apt-get install zsh"
    ours, theirs = os.openpty()
    environment = {**os.environ, "PATH": PATH, "TERM": "dumb"}
    start = f"fpath=({script.parent} $fpath); autoload -Uz compinit; compinit -u -d {script.parent}/dump; PS1=READY\n"
    with subprocess.Popen(
        ["zsh", "-f", "-i"], stdin=theirs, stdout=theirs, stderr=theirs, env=environment, start_new_session=True
    ) as shell:
        for typed, shown in (
            (start, "\rREADY"),
            ("fencepost canc\t", "cancel "),
            ("\x15fencepost endpoint en\t", "enable "),
        ):
            os.write(ours, typed.encode())
            output, deadline = "", time.monotonic() + 60
            while shown not in output:
                assert time.monotonic() < deadline, output
                if select.select([ours], [], [], 0.1)[0]:
                    output += os.read(ours, 65_536).decode(errors="replace")
        shell.kill()
    os.close(ours)
    os.close(theirs)
