"""Every mutant breaks a stated rule and still applies to the code. Running them all is too slow for the gate."""

import ast
import re

import pytest

from tests.explore.mutants.faults import ROOT, Fault, misfits, read_faults

FAULTS = read_faults("cluster")
PRODUCT = read_faults("product")
SCRIPTS = ROOT / "tests" / "explore" / "raft_faults" / "hazards"
HAZARDS = range(1, 25)  # as the audit numbers them


def numbered_items(page: str) -> list[str]:
    return re.findall(r"(?m)^(\d+)\. ", (ROOT / page).read_text())


STATED = {
    *(f"invariant {number}" for number in numbered_items("tests/invariants.md")),
    *(f"guarantee {number}" for number in numbered_items("docs/internals/guarantees.md")),
    *(f"hazard {number}" for number in HAZARDS),
}


def test_every_mutant_breaks_a_stated_invariant_guarantee_or_hazard() -> None:
    assert {fault.name: fault.breaks for fault in (*FAULTS, *PRODUCT) if fault.breaks not in STATED} == {}


@pytest.mark.parametrize("fault", [*FAULTS, *PRODUCT], ids=lambda fault: fault.name)
def test_a_mutant_matches_the_source_and_names_an_existing_check(fault: Fault) -> None:
    assert misfits(fault) == []
    assert fault.test or fault.walk, "CI needs a repeatable check: simulator seeds change with the code"
    if fault.test:
        file, _, function = fault.test.partition("[")[0].partition("::")
        assert (f"def {function}(" if function else "def test_") in (ROOT / "tests" / file).read_text()
    texts = {edit.file: (ROOT / edit.file).read_text() for edit in fault.edits}
    for edit in fault.edits:
        assert edit.find != edit.put
        texts[edit.file] = texts[edit.file].replace(edit.find, edit.put)
    for text in texts.values():
        ast.parse(text)


@pytest.mark.parametrize("number", HAZARDS)
def test_every_hazard_has_a_design_row_tests_and_mutants(number: int) -> None:
    design = (ROOT / "cluster" / "DESIGN.md").read_text()
    (named,) = re.findall(rf"^\| {number} [^|]+\|[^|]+\|[^|]+\| `(test_\w+)` \|$", design, re.MULTILINE)
    script = (SCRIPTS / f"{named}.py").read_text()
    assert re.search(rf"def test_hazard_{number:02}_\w+?_ours_", script)
    assert [fault for fault in FAULTS if fault.breaks == f"hazard {number}"]


def test_enough_product_mutants_exist_and_are_covered_by_the_simulator() -> None:
    assert len({fault.name for fault in PRODUCT}) == len(PRODUCT) >= 30
    assert sum(fault.left is None for fault in PRODUCT) >= 20
