"""Every interleaving within the full bounds keeps the invariants and terminates, and planted bugs are found (see README.md)."""

from dataclasses import replace

import pytest

from tests.explore.mutants.checkout import temporary_checkout
from tests.explore.mutants.faults import read_faults
from tests.explore.mutants.run import run_mutant
from tests.explore.search.walk import walk
from tests.explore.search.walks import FULL

pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(4 * 3_600)]


@pytest.mark.parametrize("bounds", FULL, ids=lambda bounds: bounds.name)
def test_no_interleaving_breaks_an_invariant(bounds, record_property):
    found = walk(bounds)
    record_property("states visited", found.states)
    assert not found.traces, "\n".join(line for wrong, lines in found.traces.items() for line in (wrong, *lines))
    assert found.whole, f"the search stopped at {found.states:,} states"


@pytest.mark.parametrize("fault", [each for each in read_faults("product") if each.walk], ids=lambda fault: fault.name)
def test_a_planted_bug_is_found_by_its_walk(fault):
    with temporary_checkout() as checkout:
        verdict = run_mutant("product", replace(fault, test=None), checkout)
    assert verdict.killed, verdict.detail
    assert "vacuous" not in verdict.detail
