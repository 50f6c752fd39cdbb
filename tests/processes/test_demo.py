"""`make demo` finishes by itself with a verdict."""

import subprocess
import sys

import pytest

from tests.support.processes import ENVIRON, ROOT


def run_demo(seconds):
    command, env = [sys.executable, ROOT / "deploy/demo/demo.py"], {**ENVIRON, "DEMO_SECONDS": seconds}
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


@pytest.mark.processes
def test_the_demo_kills_the_owner_and_ends_with_its_verdict_and_the_next_step():
    done = run_demo("8")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "kill -9 of the owner" in done.stdout
    verdict, next_step = done.stdout.splitlines()[-2:]
    assert verdict.startswith("PASSED")
    page = next_step.partition("`fencepost docs ")[2].partition("`")[0]
    assert (ROOT / "docs" / f"{page}.md").is_file()


@pytest.mark.parametrize("seconds", ["4", "86401", "-1", "ten"])
def test_an_invalid_duration_names_the_valid_ones(seconds):
    done = run_demo(seconds)
    assert done.returncode == 2
    assert "from 5 to 86400, or 0 to run until Ctrl-C" in done.stderr
