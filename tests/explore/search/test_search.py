"""Every interleaving within the short bounds keeps the invariants and terminates (see README.md)."""

from collections.abc import Callable

import pytest

from tests.explore.search.bounds import Bounds
from tests.explore.search.walk import walk
from tests.explore.search.walks import SHORT

# Of each walk exactly so many: fewer would mean that steps were lost without anybody noticing.
STATES = {
    "one": 6_308,
    "retry": 7_256,
    "takeover": 7_676,
    "ledger": 10_632,
    "wiped": 5_126,
    "freeze": 9_663,
    "polls": 5_273,
    "keepers": 2_728,
    "release": 16_996,
    "overlap": 3_516,
    "line": 3_658,
    "queue": 3_878,
    "beside": 3_516,
    "restore": 2_346,
    "rerun": 16_381,
    "webhook": 17_100,
}


MARKS = {"one": (), "release": pytest.mark.host, "webhook": pytest.mark.host}


@pytest.mark.parametrize(
    "bounds",
    [pytest.param(each, marks=MARKS.get(each.name, pytest.mark.slow), id=each.name) for each in SHORT],
)
def test_no_interleaving_breaks_an_invariant(bounds: Bounds, record_property: Callable[[str, object], None]) -> None:
    found = walk(bounds)
    record_property("states visited", found.states)
    assert not found.traces, "\n".join(line for lines in found.traces.values() for line in lines)
    assert found.states == STATES[bounds.name]
