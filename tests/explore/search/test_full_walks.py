"""Every interleaving within the full bounds keeps the invariants and terminates (see README.md)."""

import pytest

from tests.explore.search.walk import walk
from tests.explore.search.walks import FULL

pytestmark = [pytest.mark.host, pytest.mark.timeout(4 * 3_600)]


@pytest.mark.parametrize("bounds", FULL, ids=lambda bounds: bounds.name)
def test_no_interleaving_breaks_an_invariant(bounds, record_property):
    found = walk(bounds)
    record_property("states visited", found.states)
    assert not found.traces, "\n".join(line for lines in found.traces.values() for line in lines)
    assert found.whole, f"the search stopped at {found.states:,} states"
