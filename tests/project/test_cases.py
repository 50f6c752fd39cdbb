"""Every regression case in behaviour.md has a test."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]


def test_every_case_has_a_test_with_its_number():
    cases = re.findall(r"(?m)^\| C(\d+) ", (TESTS / "project" / "behaviour.md").read_text())
    tested = {each for file in TESTS.rglob("test_*.py") for each in re.findall(r"def test_c(\d+)", file.read_text())}
    assert cases
    assert [case for case in cases if case not in tested] == []
