"""Every interleaving within the short bounds keeps the invariants and terminates (see README.md)."""

from collections.abc import Callable

import pytest

from tests.explore.search.bounds import Bounds
from tests.explore.search.walk import walk
from tests.explore.search.walks import SHORT

# Of each walk exactly so many: fewer would mean that steps were lost without anybody noticing.
STATES = {
    "one": 3_337,
    "retry": 3_772,
    "takeover": 4_121,
    "ledger": 5_588,
    "wiped": 2_771,
    "freeze": 5_118,
    "polls": 2_961,
    "keepers": 1_453,
    "release": 5_752,
    "overlap": 1_532,
    "line": 1_606,
    "queue": 1_734,
    "beside": 1_532,
    "restore": 1_359,
    "rerun": 11_366,
    "webhook": 18_095,
    "exhausted": 32,
    "adopt": 4_660,
    "sibling": 1_585,
    "power": 1_007,
    "outlives": 915,
    "compact": 3_399,
    "rollback": 2_518,
    "rewind": 4_356,
    "offer-crash": 2_729,
    "offer-takeover": 1_890,
    "offer-cancel": 2_076,
    "exit": 10_515,
    "idempotent": 3_492,
    "once": 600,
}


@pytest.mark.parametrize("bounds", SHORT, ids=lambda bounds: bounds.name)
def test_no_interleaving_breaks_an_invariant(bounds: Bounds, record_property: Callable[[str, object], None]) -> None:
    found = walk(bounds)
    record_property("states visited", found.states)
    assert not found.traces, "\n".join(line for wrong, lines in found.traces.items() for line in (wrong, *lines))
    assert found.states == STATES[bounds.name]
