"""A submission inside `atomic()` logs a warning. The cases run under Django's own test runner, in another process."""

import subprocess
import sys

import pytest

from tests.support.django_state import import_path
from tests.support.processes import ENVIRON, HANG_S, ROOT, running_cluster

pytestmark = [pytest.mark.host, pytest.mark.processes, pytest.mark.gate]


def test_only_submissions_inside_the_applications_transactions_are_logged(tmp_path):
    argv = [sys.executable, "-W", "error", "-m", "tests.support.django_submissions"]
    with running_cluster(tmp_path, voters=1, workers=0) as cluster:
        env = {
            **ENVIRON,
            "PYTHONPATH": import_path(),
            "FENCEPOST_CONFIG": str(cluster.dir / "operator.toml"),
        }
        done = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
    assert done.returncode == 0, done.stderr
    assert "Ran 13 tests" in done.stderr
