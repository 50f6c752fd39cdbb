"""Every mutant breaks a stated rule and still applies to the code. Running them all is too slow for the gate."""

import ast
import re
from collections.abc import Iterator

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


def find_problems(fault: Fault) -> Iterator[str]:
    yield from misfits(fault)
    if fault.test:
        file, _, function = fault.test.partition("[")[0].partition("::")
        path = ROOT / "tests" / file
        if not path.exists() or (f"def {function}(" if function else "def test_") not in path.read_text():
            yield f"{fault.test} does not exist"
    elif not fault.walk:
        yield "it needs a test or a walk, because simulator seeds change with the code"
    texts = {edit.file: (ROOT / edit.file).read_text() for edit in fault.edits}
    for edit in fault.edits:
        if edit.find == edit.put:
            yield f"an edit of {edit.file} changes nothing"
        texts[edit.file] = texts[edit.file].replace(edit.find, edit.put)
    for file, text in texts.items():
        try:
            ast.parse(text)
        except SyntaxError as error:
            yield f"it breaks the syntax of {file}: {error}"


def test_a_mutant_matches_the_source_and_names_an_existing_check() -> None:
    problems = [f"{fault.name}: {problem}" for fault in (*FAULTS, *PRODUCT) for problem in find_problems(fault)]
    assert not problems, "\n".join(problems)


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
