"""Only a terminal gets colours, and pipes, voters and workers do not load the library for them."""

import os
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from rich.console import Console

from fencepost.cli.terminal import Terminal
from fencepost.models.runs import RunForm
from tests.support.scripted_voter import ScriptedVoter, responds, write_operator_config

RUN_ID = "01a281d5-c440-8111-92d6-d7e144518eb0"
RUN = {
    "namespace": "demo",
    "schedule": "close",
    "scheduled_for": "2026-03-29T01:00:00Z",
    "run_id": RUN_ID,
    "state": "Failed",
    "reason": "exit",
    "attempts": [],
}


def on_a_terminal(words: list[str], **environ: str) -> str:
    """Return what a command writes to a terminal of 80 columns."""
    ours, theirs = os.openpty()
    known = {name: value for name, value in os.environ.items() if name not in {"NO_COLOR", "FORCE_COLOR", "COLORTERM"}}
    environment = {**known, "TERM": "xterm", "COLUMNS": "80", "LINES": "24", **environ}
    with subprocess.Popen([sys.executable, "-m", "fencepost", *words], stdout=theirs, env=environment) as process:
        os.close(theirs)
        output = b""
        while piece := _read(ours):
            output += piece
    os.close(ours)
    assert process.returncode == 0
    return output.decode().replace("\r\n", "\n")


def _read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 4_096)
    except OSError:  # the other end is closed
        return b""


def test_a_terminal_gets_colours_and_short_ids_unless_disabled(tmp_path: Path) -> None:
    with ScriptedVoter(*[responds(list[RunForm], [RUN])] * 3) as voter:
        words = ["runs", "--config", write_operator_config(tmp_path, voter.url)]
        coloured = on_a_terminal(words)
        assert "\x1b[31mFailed\x1b[0m" in coloured
        assert "  44518eb0  " in coloured
        assert RUN_ID not in coloured
        plain = on_a_terminal(words, NO_COLOR="1")
        assert "\x1b[31m" not in plain
        assert "Failed" in plain
        assert "\x1b" not in on_a_terminal(words, TERM="dumb")


@pytest.mark.parametrize(
    "value", ['start = "2027-01-04T07:00:00Z"', "--from 2027-01-01T06:00:00Z --to 2027-01-02T06:00:00Z"]
)
def test_a_time_that_the_reader_must_copy_is_not_shortened(value: str) -> None:
    terminal = Terminal(Console(width=120), now=datetime(2027, 1, 3, tzinfo=UTC), local=False)
    printed = terminal.render([f"it ran at 2027-01-03T06:00:00Z; write {value}"])
    assert printed == f"it ran at Jan  3 06:00Z; write {value}"


def test_rich_is_not_imported_without_a_terminal(tmp_path: Path) -> None:
    with ScriptedVoter(responds(list[RunForm], [RUN])) as voter:
        words = ["runs", "--config", write_operator_config(tmp_path, voter.url)]
        program = f"import sys, fencepost.main; assert fencepost.main.main({words}) == 0 and 'rich' not in sys.modules"
        done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "\x1b" not in done.stdout
