"""The suite's result does not depend on the process state that its caller passes down."""

import subprocess
import sys

import pytest

from tests.support.processes import ENVIRON, ROOT


@pytest.mark.processes
def test_terminal_tests_pass_in_a_background_job_with_an_unusual_environment():
    caller = 'trap "" INT QUIT HUP; umask 077; FORCE_COLOR=1 COLUMNS=20 FENCEPOST_CONFIG=/missing exec "$@"'
    tests = ["tests/fencepost/commands/test_top.py", "tests/fencepost/cli/test_terminal.py"]
    command = ["sh", "-c", caller, "sh", sys.executable, "-m", "pytest", "-q", "-m", "", *tests]
    done = subprocess.run(command, cwd=ROOT, env=ENVIRON, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout
