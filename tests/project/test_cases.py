"""Every regression case in behaviour.md lists tests that exist."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]


def test_every_case_lists_existing_tests():
    cases = (TESTS / "project" / "behaviour.md").read_text().split("\n### ")[1:]
    assert cases
    for case in cases:
        tests = re.findall(r"`([\w/]+\.py)::(\w+)`", case)
        assert tests, case
        for file, name in tests:
            assert re.search(rf"^(async )?def {name}\(", (TESTS / file).read_text(), re.MULTILINE), (file, name)
