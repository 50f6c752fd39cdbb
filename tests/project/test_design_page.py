"""Generated tables and pages match the code, and the README has the manual's guarantees."""

import re

from tests.project.design_tables import DOCS, PAGES, TABLE, generated_pages, regenerate_tables
from tests.project.introductions import INTRODUCTIONS


def test_generated_tables_match_the_code() -> None:
    for path, tables in PAGES.items():
        page = path.read_text()
        assert [found[2] for found in TABLE.finditer(page)] == tables
        assert regenerate_tables(page) == page, "renew them: make generate"


def test_generated_pages_match_the_code() -> None:
    pages = generated_pages()
    assert set(pages) == {DOCS / path for path in INTRODUCTIONS}
    for path, text in pages.items():
        assert path.read_text() == text, "renew them: make generate"


def test_the_readme_states_the_same_guarantees():
    readme, page = (
        path.read_text().partition("\n## Guarantees\n")[2].partition("\n## ")[0]
        for path in (DOCS.parent / "README.md", DOCS / "internals" / "guarantees.md")
    )
    stated = re.findall(r"^\d\. \*\*(.*?)\*\*", page, re.MULTILINE)
    assert re.findall(r"^\d\. (.*)", readme, re.MULTILINE) == stated != []
