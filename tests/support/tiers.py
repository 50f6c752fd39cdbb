"""Assigns each test to one tier, from its markers, its path and its duration. `pytest --tier NAME` runs a tier."""

from collections.abc import Container
from collections.abc import Set as AbstractSet
from pathlib import Path

DURATIONS = Path(__file__).parents[1] / "durations.txt"
GATE = ("quick", "integration")
"""The tiers that `.ci/run` runs."""
EXTENDED = ("host", "exhaustive", "exclusive", "vm", "model", "mutants", "storms", "seeds", "pairs", "soak")
"""The tiers that `make test-extended` runs, each as a part of the same name."""

TIERS_BY_PATH = {
    "tests/explore/simulate/test_pairs.py::test_every_pair": "pairs",
    "tests/explore/soak/": "soak",
    "tests/explore/mutants/": "mutants",
    "tests/explore/storms/test_storms.py": "storms",
    "tests/explore/search/test_full_walks.py": "model",
    "tests/explore/once/": "model",
    "tests/explore/test_component_seeds.py": "seeds",
    "tests/explore/simulate/test_seeds.py": "seeds",
    "tests/explore/simulate/test_wrong_clock.py::test_further_seeds": "seeds",
    "tests/explore/simulate/test_adoption.py::test_fixed_seeds": "seeds",
    "tests/explore/simulate/test_bursts.py::test_fixed_seeds": "seeds",
}
"""The random and exhaustive tests that belong to the scheduled search, by the prefix of their node ID."""
TIERS_BY_MARKER = {"vm": "vm", "exclusive": "exclusive", "random": "seeds", "exhaustive": "exhaustive"}
"""The markers that keep a test out of the gate. The first that a test has decides."""


def read_slow_functions(table: Path = DURATIONS) -> set[str]:
    return {line.partition(" ")[0] for line in table.read_text().splitlines() if not line.startswith("#")}


def function_of(node_id: str) -> str:
    """Return a test's node ID without its parameters."""
    return node_id.partition("[")[0]


def tier_of(node_id: str, markers: AbstractSet[str], slow_functions: Container[str]) -> str:
    """Return a test's tier. `slow_functions` decides only between the two tiers of the gate."""
    for marker, tier in TIERS_BY_MARKER.items():
        if marker in markers:
            return next((own for prefix, own in TIERS_BY_PATH.items() if node_id.startswith(prefix)), tier)
    if "host" in markers:
        return "integration" if "gate" in markers else "host"
    if "processes" in markers or function_of(node_id) in slow_functions:
        return "integration"
    return "quick"
