"""A failed test prints the end of the logs of its own processes and its fixtures', and keeps them."""

import subprocess
import sys

import pytest

from tests.support.failures import FAILURES, TAIL_LINES
from tests.support.processes import ENVIRON

SUITE = r"""
import shutil, subprocess
import pytest

def run(script, path):
    with path.open("ab") as log:
        subprocess.run(["sh", "-c", script], stdout=log, stderr=log, check=True)

@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shared")
    run(r"printf 'shared \377\n' >&2", folder / "node1.log")
    yield
    shutil.rmtree(folder)

def test_passes(shared, tmp_path):
    run("echo unrelated", tmp_path / "other.log")

@pytest.mark.parametrize("label", ['a/b:"c"' * 50])
def test_fails(shared, tmp_path, label):
    run("true", tmp_path / "deleted.log")
    (tmp_path / "deleted.log").unlink()
    run("seq 5000", tmp_path / "node1.log")
    assert False
"""


@pytest.mark.processes
def test_a_failure_prints_and_keeps_each_log(tmp_path):
    (tmp_path / "test_suite.py").write_text(SUITE)
    plugins = ["--disable-plugin-autoload", "-p", "xdist.plugin", "-p", "tests.support.failures"]
    command = [sys.executable, "-m", "pytest", *plugins, "-n1", "--basetemp=temp", "--rootdir=.", "test_suite.py"]
    output = subprocess.run(command, cwd=tmp_path, env=ENVIRON, capture_output=True, text=True, check=False).stdout
    numbers = [str(each) for each in range(1, 5_001)]

    assert "1 failed, 1 passed" in output
    assert [line for line in output.splitlines() if line.isdigit()] == numbers[-TAIL_LINES:]
    assert "\nshared \ufffd\n" in output
    assert "(not kept: [Errno 2] No such file" in output
    assert "unrelated" not in output
    shared, own = sorted((tmp_path / FAILURES).glob("*/*"))
    assert shared.read_bytes() == b"shared \xff\n"
    assert own.read_text().split() == numbers
