"""Every step of the safety argument names existing code, an invariant, and a mutant that edits that code."""

import ast
import re

import pytest

from tests.explore.mutants.faults import ROOT, read_faults
from tests.project.test_code_map import definitions_in

PAGE = (ROOT / "runner/SAFETY.md").read_text()
STEPS = re.findall(r"(?m)^(\d+)\. .*\n\n((?: +- .*\n)*)", PAGE)
TRUSTED = tuple(re.findall(r"`(.+?)`", PAGE.partition("\n## Trusted files\n")[2].partition("\n## ")[0]))
INVARIANTS = re.findall(r"(?m)^(\d+)\. ", (ROOT / "tests/invariants.md").read_text())
MUTANTS = {fault.name: fault for package in ("cluster", "product") for fault in read_faults(package)}


def test_the_steps_are_numbered_without_gaps_and_cover_every_cited_number():
    assert [int(number) for number, _ in STEPS] == list(range(1, len(STEPS) + 1))
    assert max(map(int, re.findall(r"[Ss]teps \d+ (?:to|and) (\d+)", PAGE))) <= len(STEPS)


@pytest.mark.parametrize("lines", [pytest.param(lines.splitlines(), id=number) for number, lines in STEPS])
def test_a_step_names_its_code_invariant_and_mutant(lines):
    assert lines
    for line in lines:
        path, name, invariant, mutant = re.fullmatch(r' +- `(.+)::(.+)`, invariant (\d+), mutant "(.+)"', line).groups()
        source = (ROOT / path).read_text()
        code = definitions_in(ast.parse(source).body)[name]
        edited = [
            source.count("\n", 0, source.index(each.find)) + 1 for each in MUTANTS[mutant].edits if each.file == path
        ]
        assert any(code.lineno <= number <= code.end_lineno for number in edited), f"{mutant!r} edits lines {edited}"
        assert invariant in INVARIANTS
        assert path.startswith(TRUSTED)


def test_the_trusted_files_exist():
    assert [path for path in TRUSTED if not (ROOT / path).exists()] == []
