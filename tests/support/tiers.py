"""Assigns each test to one tier, from its markers, its path and its duration. `pytest --tier NAME` runs a tier."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from pathlib import Path
from typing import NamedTuple

from tests.support.gate import stays_in_gate

DURATIONS = Path(__file__).parents[1] / "durations.txt"
GATE = ("quick", "integration")
"""The tiers that `.ci/run` runs."""
EXTENDED = ("slow", "host", "exhaustive", "exclusive", "vm", "model", "mutants", "storms", "seeds", "pairs", "soak")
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


class Duration(NamedTuple):
    tier: str
    cpu_s: float


def read_durations(table: Path = DURATIONS) -> dict[str, Duration]:
    """Return the test functions that were measured as too slow for `make test`."""
    rows = (line.split() for line in table.read_text().splitlines() if not line.startswith("#"))
    return {function: Duration(tier, float(cpu_s)) for function, tier, cpu_s in rows}


def file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


def function_of(node_id: str) -> str:
    """Return a test's node ID without its parameters."""
    return node_id.partition("[")[0]


def tier_of(node_id: str, markers: AbstractSet[str], durations: Mapping[str, Duration]) -> str:
    """Return a test's tier. `durations` decides only between the gate's tiers and `slow`."""
    for marker, tier in TIERS_BY_MARKER.items():
        if marker in markers:
            return next((own for prefix, own in TIERS_BY_PATH.items() if node_id.startswith(prefix)), tier)
    if "host" in markers and "gate" not in markers:
        return "host"
    measured = durations.get(function_of(node_id))
    if measured and measured.tier == "slow" and not stays_in_gate(node_id):
        return "slow"
    return "integration" if measured or starts_processes(markers) else "quick"


def starts_processes(markers: AbstractSet[str]) -> bool:
    return "processes" in markers or "host" in markers
