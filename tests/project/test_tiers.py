"""Every test belongs to exactly one tier, and every tier is run by exactly one of the two entry points."""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.project.durations import assign_tiers, write_table
from tests.release.journal import Entry, read_journal
from tests.support.gate import KEPT
from tests.support.releases import CLUSTER_VERSIONS, PREVIOUS
from tests.support.tiers import EXTENDED, GATE, TIERS_BY_PATH, Duration, file_of, read_durations, tier_of

ROOT = Path(__file__).parents[2]
PROMISE = "tests/processes/test_crash_rows.py::test_a"
DATA = (
    "test_a_cluster_continues_from_the_data_folders",
    "test_two_voters_continue_without_the_third",
    "test_a_cluster_is_restored_from_the_backup",
)
CASES = (
    "processes/test_upgrade.py::test_rolling_upgrade_from_debians_python_with_the_voters_first",
    "processes/test_upgrade.py::test_rolling_upgrade_with_the_worker_first",
    "processes/test_upgrade.py::test_rollback_before_the_last_voter",
    "processes/test_upgrade.py::test_the_old_cli_works_against_a_new_cluster",
    *(f"upgrades/test_release_data.py::{test}[{release}]" for test in DATA for release in CLUSTER_VERSIONS),
    f"upgrades/test_busy_clusters.py::test_a_stored_cluster_continues[{PREVIOUS}-killed-two voters]",
    f"upgrades/test_busy_clusters.py::test_a_stored_cluster_continues[{PREVIOUS}-held-two voters]",
    "upgrades/test_busy_clusters.py::test_a_cluster_of_the_real_build_continues[0.1.0-kill-two voters]",
    "processes/recovery/test_restore.py::test_workers_continue_after_a_restore_and_nothing_is_launched_twice",
    "processes/test_crash_rows.py::test_each_worker_crash_has_its_documented_outcome",
    "processes/test_crash_rows.py::test_each_owner_change_has_its_documented_outcome",
    *(
        f"explore/simulate/test_product.py::test_saved_plans_violate_nothing[{plan.stem}]"
        for plan in (ROOT / "tests/explore/simulate/regressions").glob("*.json")
    ),
)
"""Cases of `PROMISES` that a marker could take out of the gate, while others of their file stay."""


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
    required = [*KEPT, *(f"tests/{case}" for case in CASES)]
    paths = sorted({file_of(test) for test in required})
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", *(f"--tier={tier}" for tier in GATE), *paths]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert [test for test in required if f"\n{test}" not in f"\n{done.stdout}"] == []


@pytest.mark.parametrize(
    ("node_id", "markers", "tier"),
    [
        ("a.py::test_unlisted", set(), "quick"),
        ("a.py::test_listed", set(), "integration"),
        ("a.py::test_listed[1]", set(), "integration"),
        ("a.py::test_slow[1]", set(), "slow"),
        ("a.py::test_slow", {"host", "gate"}, "slow"),
        (PROMISE, {"processes"}, "integration"),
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
    durations = {
        "a.py::test_listed": Duration("integration", 1),
        "a.py::test_slow": Duration("slow", 9),
        PROMISE: Duration("slow", 9),
    }
    assert tier_of(node_id, markers, durations) == tier


@pytest.mark.parametrize(
    ("quick_budget_s", "gate_budget_s", "expected"),
    [
        (4, 92, {"a.py::many": "integration", "b.py::alone": "slow"}),
        (4, 101, {"a.py::many": "integration", "b.py::alone": "integration"}),
        (1, 0, {"a.py::one": "slow", "a.py::many": "slow", "b.py::alone": "slow"}),
    ],
)
def test_the_fastest_functions_fill_each_budget_beside_the_promises_and_one_of_each_file(
    quick_budget_s, gate_budget_s, expected
):
    kept = {"c.py::alone": 4, f"{PROMISE}_first": 30, PROMISE: 50}
    cpu_s = {"a.py::many[1]": 2, "a.py::many[2]": 2, "a.py::one": 3, "a.py::tiny": 1, "b.py::alone": 9, **kept}
    entries = {test: Entry("passed", cpu_s=each) for test, each in cpu_s.items()}
    tiers = {function: each.tier for function, each in assign_tiers(entries, quick_budget_s, gate_budget_s).items()}
    assert tiers == {**expected, **dict.fromkeys(kept, "integration")}


def test_the_table_is_written_from_the_latest_entries_of_a_journal(tmp_path):
    journal, table = tmp_path / "journal", tmp_path / "table"
    journal.write_text('["a.py::t", "failed", "", 9]\n["a.py::u[x y]", "passed", "", 5]\n["a.py::t", "passed", "", 1]')
    write_table(assign_tiers(read_journal(journal), quick_budget_s=2, gate_budget_s=5), table)
    assert read_durations(table) == {"a.py::u": ("slow", 5)}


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
