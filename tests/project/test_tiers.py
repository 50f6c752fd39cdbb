"""Every test belongs to exactly one tier, and every tier is run by exactly one of the two entry points."""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.project.durations import find_slow_functions, write_table
from tests.release.journal import Entry
from tests.support.releases import CLUSTER_VERSIONS
from tests.support.tiers import EXTENDED, GATE, TIERS_BY_PATH, read_slow_functions, tier_of

ROOT = Path(__file__).parents[2]
UPGRADES = (
    "tests/processes/test_upgrade.py::test_rolling_upgrade_from_debians_python_with_the_voters_first",
    "tests/processes/test_upgrade.py::test_rolling_upgrade_with_the_worker_first",
    "tests/processes/test_upgrade_from_older_releases.py::test_a_rolling_upgrade_can_be_undone_until_a_majority_is_new[0.11.0-None]",
    "tests/processes/test_upgrade.py::test_rollback_before_the_last_voter",
    "tests/processes/test_upgrade.py::test_the_old_cli_works_against_a_new_cluster",
    "tests/processes/test_version_hold.py::test_three_voters_return_to_the_previous_release_after_work_under_a_hold",
)
DATA = (
    "test_a_cluster_continues_from_the_data_folders",
    "test_two_voters_continue_without_the_third",
    "test_a_cluster_is_restored_from_the_backup",
)
PROMISES = (
    *UPGRADES,
    "tests/upgrades/test_replay.py::test_scenarios_replay_as_the_previous_release_runs_them",
    *(f"tests/upgrades/test_release_data.py::{test}[{release}]" for test in DATA for release in CLUSTER_VERSIONS),
    "tests/upgrades/test_busy_clusters.py::test_a_stored_cluster_continues[0.12.0-killed-two voters]",
    "tests/upgrades/test_busy_clusters.py::test_a_stored_cluster_continues[0.12.0-held-two voters]",
    "tests/upgrades/test_busy_clusters.py::test_a_cluster_of_the_real_build_continues[0.1.0-kill-two voters]",
    "tests/processes/recovery/test_restore.py::test_workers_continue_after_a_restore_and_nothing_is_launched_twice",
)
"""The tests of what users rely on in an upgrade or a disaster. They stay in the gate, however long they take."""


def tiers_run_by(*words):
    """Return the tiers that make would run on the project's own Python."""
    env = {"PATH": os.environ["PATH"]}  # without the variables of an enclosing make
    commands = subprocess.run(["make", "-n", *words], cwd=ROOT, env=env, capture_output=True, text=True, check=True)
    return re.findall(r"\s\.venv/bin/python -m pytest .*--tier (\w+)", commands.stdout)


def test_the_gate_and_the_extended_parts_run_each_tier_once():
    targets = re.findall(r"^stage .* make (test\S*)$", (ROOT / ".ci" / "run").read_text(), re.MULTILINE)
    assert tiers_run_by(*targets) == list(GATE)
    assert tiers_run_by("test-extended") == list(EXTENDED)
    assert [tiers_run_by("test-extended", f"PART={part}") for part in EXTENDED] == [[part] for part in EXTENDED]


def test_the_gate_tests_the_promises():
    files = sorted({test.partition("::")[0] for test in PROMISES})
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", *(f"--tier={tier}" for tier in GATE), *files]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert set(PROMISES) - set(done.stdout.splitlines()) == set()


@pytest.mark.parametrize(
    ("node_id", "markers", "tier"),
    [
        ("a.py::test_unlisted", set(), "quick"),
        ("a.py::test_slow", set(), "integration"),
        ("a.py::test_slow[1]", set(), "integration"),
        ("a.py::test_unlisted", {"processes"}, "integration"),
        ("a.py::test_unlisted", {"host", "gate"}, "integration"),
        ("a.py::test_slow", {"host", "processes"}, "host"),
        ("a.py::test_slow", {"exhaustive"}, "exhaustive"),
        ("a.py::test_unlisted", {"exhaustive", "host", "gate"}, "exhaustive"),
        ("a.py::test_unlisted", {"random"}, "seeds"),
        ("a.py::test_unlisted", {"exclusive", "exhaustive"}, "exclusive"),
        ("a.py::test_unlisted", {"vm", "host", "processes"}, "vm"),
        ("tests/explore/storms/test_storms.py::test_a", {"random", "processes"}, "storms"),
        ("tests/explore/mutants/test_kills.py::test_a", {"exhaustive", "host"}, "mutants"),
        ("tests/explore/simulate/test_seeds.py::test_a[fixed-1-to-5]", {"exhaustive"}, "seeds"),
        ("tests/upgrades/test_busy_clusters.py::test_a", {"exhaustive", "host"}, "exhaustive"),
        ("tests/explore/mutants/test_new.py::test_a", set(), "quick"),
    ],
)
def test_markers_path_and_duration_select_the_tier(node_id, markers, tier):
    assert tier_of(node_id, markers, {"a.py::test_slow", "a.py::test_deleted"}) == tier


def test_the_fastest_functions_fill_the_budget_of_the_quick_tier():
    cpu_s = {"a.py::many[1]": 2, "a.py::many[2]": 2, "a.py::one": 3, "a.py::tiny": 1, "a.py::huge": 9}
    entries = {test: Entry("passed", cpu_s=each) for test, each in cpu_s.items()}
    assert find_slow_functions(entries, budget_s=7) == {"a.py::many": 4, "a.py::huge": 9}
    assert find_slow_functions(entries, budget_s=8) == {"a.py::huge": 9}


def test_the_table_is_written_from_the_latest_entries_of_a_journal(tmp_path):
    journal, table = tmp_path / "journal", tmp_path / "table"
    journal.write_text('["a.py::t", "failed", "", 9]\n["a.py::u[x y]", "passed", "", 5]\n["a.py::t", "passed", "", 1]')
    write_table(journal, table, budget_s=2)
    assert read_slow_functions(table) == {"a.py::u"}


@pytest.mark.parametrize("prefix", TIERS_BY_PATH)
def test_the_tiers_by_path_are_where_the_table_says(prefix):
    """After a rename, their part would otherwise be empty."""
    path, _, name = prefix.partition("::")
    assert (ROOT / path).exists()
    assert not name or f"def {name}" in (ROOT / path).read_text()


def test_no_test_is_in_a_file_that_pytest_does_not_collect():
    hidden = [
        f"{path.relative_to(ROOT)}::{node.name}"
        for path in (ROOT / "tests").rglob("*.py")
        if not path.name.startswith("test_") and "def test_" in (text := path.read_text())
        for node in ast.parse(text).body
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_")
    ]
    assert hidden == []
