"""The README's example returns its result, and after a crash prints the README's excerpt of `fencepost recover`."""

import re
import subprocess
import sys

import pytest

from tests.support.examples import at_local_noon, write_python_examples
from tests.support.one_machine import dev
from tests.support.processes import ENVIRON, FENCEPOST, ROOT, wait_for
from tests.support.pseudo_terminal import Terminal

pytestmark = pytest.mark.processes

PAY_AND_DIE = """
import os
import signal


def print(*words):
    with open("bank", "a") as bank:
        bank.write(" ".join(words) + "\\n")
    os.kill(os.getpid(), signal.SIGKILL)
"""
"""Replaces the `print` that stands for the payment in the README."""


def write_crashing_example(folder):
    write_python_examples("README.md", folder)
    jobs = folder / "jobs.py"
    jobs.write_text(at_local_noon(jobs.read_text()) + PAY_AND_DIE)
    (folder / "schedules.toml").touch()


def read_passages():
    """Return the parts of the excerpt between its lines of dots."""
    (excerpt,) = re.findall(r"(?ms)^\$ fencepost recover\n(.+?)^```", (ROOT / "README.md").read_text())
    return [passage.strip() for passage in excerpt.split("...\n") if passage]


def test_the_readme_quotes_the_recovery_of_its_payout(tmp_path):
    def run(*words):
        return subprocess.check_output([*FENCEPOST, *words], cwd=tmp_path, env=ENVIRON, text=True)

    write_crashing_example(tmp_path)
    with dev(tmp_path, "--tasks", "jobs") as (_, log):
        wait_for("the schedule", lambda: "billing/payout created" in log.read_text())
        assert subprocess.check_output([sys.executable, "ask.py"], cwd=tmp_path, env=ENVIRON, text=True) == "60\n"
        run("trigger", "billing/payout")
        wait_for("the restarted worker's report", lambda: "cannot_tell" in run("unknown", "--json"))
        with Terminal("recover", config=tmp_path / ".fencepost" / "operator.toml") as person:
            person.answer("Has it stopped? [", "y")
            person.answer("Your name: ", "Ada")
            person.answer("did you see? ", "no process is left")
            person.answer("Type yes", "yes")
            person.answer("Was it done? [", "d")
            person.answer("How do you know", "the bank lists the transfer")
            assert person.finish() == 0
        again = subprocess.run([*FENCEPOST, "trigger", "billing/payout"], cwd=tmp_path, env=ENVIRON, check=False)
        assert again.returncode == 1

    assert (tmp_path / "bank").read_text() == "paying out eu\n"
    rest = person.screen
    for passage in read_passages():
        assert passage in rest
        rest = rest.partition(passage)[2]
