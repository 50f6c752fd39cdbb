"""The release check resumes where it stopped, and passes only if every test of every part has passed."""

import os
import shlex
import subprocess
import sys

import pytest
import yaml

from tests.explore.seed_batches import batches
from tests.release.check import ROOT, Part, load_part, run_part, summarize
from tests.release.journal import Entry, read_journal
from tests.support.failures import FAILURES
from tests.support.tiers import EXTENDED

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
SUITE_WITH_A_NODE = """
import pytest

@pytest.fixture(scope="module")
def node():
    pytest.skip("needs cgroup v1")

def test_plain(): pass

@pytest.mark.real_node
def test_pod(node): pass
"""
SEEDED_SUITE = """
import pytest
from tests.explore.seed_batches import batches

@pytest.mark.parametrize("batch", batches(8))
def test_seeds(batch, request):
    with request.path.with_name("ran").open("a") as file:
        print(*batch.draw(), file=file)
"""
SUITE_WITH_A_CRASH = """
import os, subprocess, sys

def test_idle(): pass
def test_crash(): os._exit(9)
def test_passed_earlier(): assert False

def test_busy_child():
    subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.2: pass"], check=True)
"""
PARTIAL = "A partial check passed. It does not cover the tests marked LEFT OUT."
PASSED, FAILED, SKIPPED = Entry("passed"), Entry("failed"), Entry("skipped", "needs root")


def suite_command(folder, suite, workers=0):
    """Write a test file, and return a command that runs it with the options that the Makefile passes."""
    (folder / "test_suite.py").write_text(suite)
    plugins = "--disable-plugin-autoload -p xdist.plugin -p no:cacheprovider"
    plugins += " -p tests.release.journal"
    options = f'-n {workers} --rootdir {folder} -c /dev/null --journal="$TEST_JOURNAL" --without="$TEST_WITHOUT"'
    paths = f"--confcutdir {folder} --basetemp {folder}/temp {folder}"
    return ["sh", "-c", f"{sys.executable} -m pytest {plugins} {options} {paths}"]


def dry_run(command, **variables):
    env = {"PATH": os.environ["PATH"], **variables}
    return subprocess.check_output([*shlex.split(command), "--dry-run"], cwd=ROOT, env=env, text=True)


def test_a_part_resumes_and_keeps_its_result(tmp_path):
    command = suite_command(tmp_path, SUITE)

    def run(commit):
        (tmp_path / "ran").write_text("")
        run_part(tmp_path, "host", commit, command)
        return (tmp_path / "ran").read_text().split(), load_part(tmp_path, "host")

    everything, first = run("a")
    assert (len(everything), first.exit_code) == (4, 9)
    assert [*first.tests("failed")] == ["test_suite.py::test_cleanup"]
    assert first.tests("skipped") == {"test_suite.py::test_needs_root": "needs root"}
    (tmp_path / "fixed").touch()
    retried, second = run("a")
    assert retried == ["test_cleanup", "test_needs_root", "test_last"]
    assert (second.exit_code, len(second.tests("passed"))) == (0, 4)
    assert second.elapsed_s > first.elapsed_s > 0
    assert run("b") == ([], second)


def test_xdist_workers_leave_out_passed_tests_report_cpu_time_and_outlast_a_crash(tmp_path):
    (tmp_path / "host.jsonl").write_text('["test_suite.py::test_passed_earlier", "passed"]')
    run_part(tmp_path, "host", "a", suite_command(tmp_path, SUITE_WITH_A_CRASH, workers=1))
    entries = {test.partition("::")[2]: entry for test, entry in load_part(tmp_path, "host").entries.items()}
    assert {test: entry.outcome for test, entry in entries.items()} == {
        "test_passed_earlier": "passed",
        "test_idle": "passed",
        "test_crash": "failed",
        "test_busy_child": "passed",
    }
    assert entries["test_idle"].cpu_s < 0.2 <= entries["test_busy_child"].cpu_s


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
@pytest.mark.parametrize("without", ["", "real_node"])
def test_anything_but_a_pass_fails_the_check(part, problem, without):
    lines, has_passed = summarize([Part("gate", "a", 0, {"g": PASSED}), part], "a", without)
    assert (problem in lines, has_passed) == (True, False)


def test_a_result_that_was_kept_names_its_commit():
    parts = [Part("gate", "b", 0, {"t": PASSED}), Part("host", "a", 0, {"u": PASSED}, 130.0)]
    lines, has_passed = summarize(parts, "b")
    assert (lines[2], has_passed) == (
        "host         1 passed, 0 failed, 0 skipped in 2 min, kept from commit a",
        True,
    )


def test_a_skipped_module_fails_the_check_until_its_tests_have_run():
    skipped = {"a.py::t": PASSED, "b.py": SKIPPED}
    assert not summarize([Part("host", "a", 0, skipped)], "a")[1]
    assert summarize([Part("host", "a", 0, skipped | {"b.py::t": PASSED})], "a")[1]


def test_tests_that_are_left_out_are_listed_and_fail_a_full_check(tmp_path):
    command = suite_command(tmp_path, SUITE_WITH_A_NODE)

    def report(without=""):
        lines, has_passed = summarize([load_part(tmp_path, "host")], "a", without)
        return lines[2:], has_passed

    run_part(tmp_path, "host", "a", command, without="real_node")
    assert report("real_node") == (["host: LEFT OUT test_suite.py::test_pod", PARTIAL], True)
    skipped = "host: SKIPPED test_suite.py::test_pod"
    assert report() == ([f"{skipped}: left out by WITHOUT=real_node", "The release check did not pass."], False)
    run_part(tmp_path, "host", "a", command)
    assert report() == ([f"{skipped}: needs cgroup v1", "The release check did not pass."], False)


@pytest.mark.parametrize(("without", "has_passed"), [("vm", True), ("real_node,vm", True), ("real_node", False)])
def test_a_whole_part_can_be_left_out(without, has_passed):
    part = Part("vm", "a", 0, {"t": Entry("skipped", "left out by WITHOUT=vm")})
    lines, result = summarize([part], "a", without)
    assert (result, lines[2:] == ["vm: LEFT OUT t", PARTIAL]) == (has_passed, has_passed)


def test_more_fresh_seeds_extend_a_part_that_has_passed(tmp_path):
    command = suite_command(tmp_path, SEEDED_SUITE)

    def count_seeds(fresh_seeds):
        (tmp_path / "ran").write_text("")
        env = {**os.environ, "TEST_JOURNAL": str(tmp_path / "journal"), "FRESH_SEEDS": fresh_seeds}
        subprocess.run(command, cwd=ROOT, env=env, check=True)
        return len((tmp_path / "ran").read_text().split())

    assert count_seeds("") == 8 + 8
    assert count_seeds("11") == 3


def batches_marked(marker, default):
    return [each.values[0] for each in batches(default) if marker in {mark.name for mark in each.marks}]


@pytest.mark.parametrize("default", [4, 60, 400])
def test_the_batches_have_each_seed_once(monkeypatch, default):
    monkeypatch.setenv("FRESH_SEEDS", "1001")
    assert [each for batch in batches_marked("random", default) for each in batch.positions] == list(range(1_001))


def test_only_the_random_batches_draw_fresh_seeds(monkeypatch):
    def draw(marker):
        return [seed for batch in batches_marked(marker, 60) for seed in batch.draw()]

    monkeypatch.setenv("FRESH_SEEDS", "30")
    assert draw("exhaustive") == list(range(1_000, 1_060))
    assert draw("random") != draw("random")


def job_of(workflow):
    job, *_ = yaml.safe_load((ROOT / ".github/workflows" / workflow).read_text())["jobs"].values()
    return job


def test_every_test_run_of_every_part_writes_the_journal():
    parts = dry_run("make release-check").partition("tests.release.check")[2].split()
    assert parts
    for part in parts:
        lines = dry_run(f"make extended-{part}", TEST_JOURNAL="part.jsonl").splitlines()
        assert {"--journal=part.jsonl" in line for line in lines if " -m pytest " in line} == {True}, part


def test_each_part_is_in_either_the_release_check_or_the_scheduled_search():
    checked = dry_run("make release-check").partition("tests.release.check")[2].split()
    searched = job_of("search.yml")["strategy"]["matrix"]["part"]
    assert searched == ["model", "mutants", "storms", "seeds", "pairs", "soak", "newest"]
    assert job_of("release-check.yml")["strategy"]["matrix"]["part"] == ["gate", *checked]
    assert sorted(checked + searched) == sorted([*EXTENDED, "newest"])


@pytest.mark.parametrize("workflow", ["ci.yml", "release-check.yml", "search.yml"])
def test_a_failed_job_uploads_its_plans_and_logs(workflow):
    *_, upload = [step for step in job_of(workflow)["steps"] if "upload-artifact" in step.get("uses", "")]
    assert (upload["if"], upload["with"]["path"]) == ("failure()", str(FAILURES))


def test_the_release_job_leaves_out_real_nodes():
    steps = job_of("release-check.yml")["steps"]
    (command,) = [step["run"] for step in steps if "release-check" in step.get("run", "")]
    assert dry_run(command.replace('"$PART"', "host")).split()[-4:] == ["--only", "host", "--without", "real_node"]
    assert "--without=real_node" in dry_run("make extended-host", TEST_WITHOUT="real_node")


def test_the_environment_does_not_narrow_the_check():
    narrowed = dry_run("make release-check", PART="gate", WITHOUT="real_node", FRESH_SEEDS="1")
    assert narrowed == dry_run("make release-check")


def test_exactly_the_files_that_need_cgroup_v1_have_the_node_marker():
    for path in (ROOT / "tests").rglob("test_*.py"):
        if path.samefile(__file__):
            continue
        text = path.read_text()
        starts_node = path.parent.name == "real_node" or "running_node(" in text
        limits_memory = "memory.limit_in_bytes" in text
        assert ("pytest.mark.real_node" in text) == (starts_node or limits_memory), path


def test_a_line_that_was_cut_short_is_ignored(tmp_path):
    (tmp_path / "journal").write_text('\n["t", "passed", ""]\n["u", "pas\n["v", "failed", ""]')
    assert read_journal(tmp_path / "journal") == {"t": PASSED, "v": FAILED}
