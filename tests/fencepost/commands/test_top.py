"""`fencepost top` on a real terminal: it quits on request, even without a voter, and restores the terminal."""

import os
import select
import signal
import subprocess
import sys
import termios
import time
from pathlib import Path

import pytest

from fencepost.main import main
from fencepost.models.status.cluster import StatusForm
from tests.support.scripted_voter import (
    Responder,
    ScriptedVoter,
    closed_url,
    responds,
    responds_json,
    write_operator_config,
)

STATUS = {
    "node": "node1",
    "owner": "node1",
    "voters": [{"name": "node1", "connected": True, "applied_index": 1}],
    "workers": [{"name": "worker1", "incarnation": "a", "last_contact_s": 0.1}],
    "runs": {},
    "clock": "ok",
    "unresolved": 0,
    "troubled": [],
}
HANG_S = 60.0


class Watched:
    """`top` with a person in front of it."""

    def __init__(self, config: str) -> None:
        self.ours, theirs = os.openpty()
        self.before = termios.tcgetattr(self.ours)
        environ = {**os.environ, "TERM": "xterm", "COLUMNS": "80", "LINES": "24"}
        words = [sys.executable, "-m", "fencepost", "top", "--config", config]
        self.process = subprocess.Popen(
            words, stdin=theirs, stdout=theirs, stderr=theirs, env=environ, start_new_session=True
        )
        self.theirs = theirs
        self.output = ""

    def wait_for(self, words: str) -> None:
        deadline = time.monotonic() + HANG_S
        while words not in self.output:
            assert time.monotonic() < deadline, self.output
            if select.select([self.ours], [], [], 0.1)[0]:
                self.output += os.read(self.ours, 65_536).decode(errors="replace")

    def ends(self) -> int:
        try:
            self.wait_for("\x1b[?1049l")  # the screen from before is back
            return self.process.wait(HANG_S)
        finally:
            self.process.kill()
            assert termios.tcgetattr(self.ours) == self.before
            os.close(self.theirs)
            os.close(self.ours)


def picture() -> tuple[Responder, ...]:
    return responds(StatusForm, STATUS), responds_json(200, []), responds_json(200, []), responds_json(200, [])


def test_q_quits_while_no_voter_is_reachable(tmp_path: Path) -> None:
    top = Watched(write_operator_config(tmp_path, closed_url()))
    top.wait_for("cannot connect to any voter")
    os.write(top.ours, b"q")
    assert top.ends() == 0


def test_the_last_screen_stays_with_its_age_when_the_voter_is_unreachable(tmp_path: Path) -> None:
    with ScriptedVoter(*picture()) as voter:
        top = Watched(write_operator_config(tmp_path, voter.url))
        top.wait_for("Owner: node1")
        top.wait_for("Last updated")
        top.output = ""
        top.wait_for("Owner: node1")
        top.process.send_signal(signal.SIGINT)
        assert top.ends() == 0


def test_top_requires_a_terminal(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["top", "--config", write_operator_config(tmp_path, closed_url())]) == 2
    assert "`fencepost status`" in capsys.readouterr().err
