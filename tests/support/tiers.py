"""Assigns each test to one tier, from its markers and its path. `pytest --tier NAME` runs a tier."""

import re
from collections.abc import Set as AbstractSet

GATE = ("fast", "integration")
"""The tiers that `.ci/run` runs."""
EXTENDED = ("seeds", "pairs", "mutants", "storms", "model", "host", "exclusive", "vm")
"""The tiers that `make test-extended` runs, each as a part of the same name."""

TIERS_BY_PATH = {
    "tests/explore/simulate/test_fresh_seeds.py::test_fresh_": "seeds",
    "tests/explore/simulate/test_pairs.py::test_every_pair": "pairs",
    "tests/explore/mutants/": "mutants",
    "tests/explore/storms/test_storms.py": "storms",
    "tests/explore/search/test_full_walks.py": "model",
}
"""The tiers of random and exhaustive tests, by the prefix of their node ID."""
_MARKED_AS_SLOWER = re.compile(r"^pytestmark = .*mark\.(processes|host|extended)\b", re.MULTILINE)


def tier_of(node_id: str, markers: AbstractSet[str]) -> str:
    """Return a test's tier, or raise ValueError if its markers ask for two."""
    part = next((tier for prefix, tier in TIERS_BY_PATH.items() if node_id.startswith(prefix)), None)
    if "exclusive" in markers:
        part = "exclusive"
    if "vm" in markers:
        part = "vm"
    extended = part or ("host" if "extended" in markers else None)
    asked = {
        "integration": "gate" in markers and "extended" not in markers,
        extended or "host": extended is not None or ("host" in markers and "gate" not in markers),
    }
    tiers = [tier for tier, is_asked in asked.items() if is_asked]
    if len(tiers) > 1:
        raise ValueError(f"{node_id} is in the tiers {' and '.join(tiers)}: remove one of {sorted(markers)}")
    return tiers[0] if tiers else "integration" if "processes" in markers else "fast"


def may_have_tests(tier: str, path: str, source: str) -> bool:
    """Return whether a test file can have tests of a tier. Importing every file takes half a minute in each process."""
    if tier == "fast":
        return not _MARKED_AS_SLOWER.search(source)
    if tier in {"exclusive", "vm"}:
        return f"mark.{tier}" in source
    prefixes = [prefix.partition("::")[0] for prefix, owner in TIERS_BY_PATH.items() if owner == tier]
    return not prefixes or path.startswith(tuple(prefixes))
