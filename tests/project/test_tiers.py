"""Every test belongs to exactly one tier, and every tier is run by exactly one of the two entry points."""

import ast
import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.tiers import EXTENDED, GATE, TIERS_BY_PATH, may_have_tests, tier_of

ROOT = Path(__file__).parents[2]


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


@pytest.mark.parametrize(
    ("node_id", "markers", "tier"),
    [
        ("tests/test_a.py::test_a", set(), "fast"),
        ("tests/test_a.py::test_a", {"processes"}, "integration"),
        ("tests/test_a.py::test_a", {"host", "gate"}, "integration"),
        ("tests/test_a.py::test_a", {"host", "processes"}, "host"),
        ("tests/test_a.py::test_a", {"exclusive", "extended"}, "exclusive"),
        ("tests/test_a.py::test_a", {"vm", "host", "processes"}, "vm"),
        ("tests/explore/storms/test_storms.py::test_a", {"processes"}, "storms"),
        ("tests/explore/mutants/test_sample.py::test_a", {"host"}, "mutants"),
    ],
)
def test_markers_and_path_select_the_tier(node_id, markers, tier):
    assert tier_of(node_id, markers) == tier


@pytest.mark.parametrize("markers", [{"gate", "exclusive"}])
def test_markers_of_two_tiers_are_an_error(markers):
    with pytest.raises(ValueError, match="is in the tiers"):
        tier_of("tests/test_a.py::test_a", markers)


@pytest.mark.parametrize(
    ("path", "source", "tiers"),
    [
        ("tests/test_a.py", "pytestmark = [pytest.mark.timeout(9), pytest.mark.processes]", set()),
        ("tests/test_a.py", "pytestmark = [pytest.mark.host, pytest.mark.vm]", {"vm"}),
        ("tests/explore/simulate/test_pairs.py", "", {"fast", "pairs"}),
    ],
)
def test_a_tier_imports_only_the_files_that_can_have_its_tests(path, source, tiers):
    importing = {tier for tier in (*GATE, *EXTENDED) if may_have_tests(tier, path, source)}
    assert importing == {"integration", "host", *tiers}


@pytest.mark.parametrize("prefix", TIERS_BY_PATH)
def test_the_tiers_by_path_are_where_the_table_says(prefix):
    """After a rename, they would otherwise move into the gate."""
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
