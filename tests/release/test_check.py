"""The release check resumes where it stopped, and passes only if every test of every part has passed."""

import sys

import pytest

from tests.release.check import Part, load_part, run_part, summarize
from tests.release.journal import read_outcomes

SUITE = """
import os
from pathlib import Path
import pytest

HERE = Path(__file__).parent

@pytest.fixture(autouse=True)
def count_runs(request):
    with (HERE / "ran").open("a") as file:
        print(request.node.name, file=file)
    yield
    assert request.node.name != "test_cleanup" or (HERE / "fixed").exists()

def test_first(): pass
def test_cleanup(): pass

def test_needs_root():
    if not (HERE / "fixed").exists():
        pytest.skip("needs root")

def test_last():
    if not (HERE / "fixed").exists():
        os._exit(9)
"""
PASSED, FAILED, SKIPPED = ("passed", ""), ("failed", ""), ("skipped", "needs root")


@pytest.mark.slow
@pytest.mark.parametrize("workers", [0, pytest.param(2, marks=pytest.mark.extended)])
def test_a_part_resumes_on_its_commit_and_starts_again_on_another(tmp_path, workers):
    (tmp_path / "test_suite.py").write_text(SUITE)
    options = f"-n {workers} -p tests.release.journal -p no:cacheprovider --rootdir {tmp_path} -c /dev/null"
    command = ["sh", "-c", f'{sys.executable} -m pytest {options} --journal="$TEST_JOURNAL" {tmp_path}']

    def run(commit):
        (tmp_path / "ran").write_text("")
        run_part(tmp_path, "host", commit, command)
        return sorted((tmp_path / "ran").read_text().split()), summarize([load_part(tmp_path, "host")], commit)

    everything, (lines, has_passed) = run("a")
    assert (len(everything), has_passed) == (4, False)
    assert "host: FAILED test_suite.py::test_cleanup" in lines
    assert "host: SKIPPED test_suite.py::test_needs_root: needs root" in lines
    (tmp_path / "fixed").touch()
    report = ["commit a", "host     4 passed, 0 failed, 0 skipped", "The release check passed."]
    assert run("a") == (["test_cleanup", "test_last", "test_needs_root"], (report, True))
    assert run("a") == ([], (report, True))
    assert run("b")[0] == everything


@pytest.mark.parametrize(
    ("part", "problem"),
    [
        (Part("host", None, None, {}), "host: not run"),
        (Part("host", "a", None, {"t": PASSED}), "host: not finished"),
        (Part("host", "a", 2, {"t": PASSED}), "host: exit code 2"),
        (Part("host", "a", 0, {}), "host: no test passed"),
        (Part("host", "a", 0, {"t": PASSED, "u": SKIPPED}), "host: SKIPPED u: needs root"),
        (Part("host", "a", 1, {"g": FAILED}), "host: FAILED g"),
    ],
)
def test_anything_but_a_pass_fails_the_check(part, problem):
    lines, has_passed = summarize([Part("gate", "a", 0, {"g": PASSED}), part], "a")
    assert (problem in lines, has_passed) == (True, False)


def test_a_skip_is_covered_by_another_part_and_an_earlier_commit_is_named():
    parts = [Part("gate", "b", 0, {"t": PASSED, "u": SKIPPED}), Part("python", "a", 0, {"u": PASSED})]
    lines, has_passed = summarize(parts, "b")
    assert (lines[2], has_passed) == ("python   1 passed, 0 failed, 0 skipped, at the earlier commit a", True)


def test_a_skipped_module_fails_the_check_until_its_tests_have_run():
    skipped = {"a.py::t": PASSED, "b.py": SKIPPED}
    assert not summarize([Part("host", "a", 0, skipped)], "a")[1]
    assert summarize([Part("host", "a", 0, skipped | {"b.py::t": PASSED})], "a")[1]


def test_a_line_that_was_cut_short_is_ignored(tmp_path):
    (tmp_path / "journal").write_text('\n["t", "passed", ""]\n["u", "pas\n["v", "failed", ""]')
    assert read_outcomes(tmp_path / "journal") == {"t": PASSED, "v": FAILED}
