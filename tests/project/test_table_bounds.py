"""Every table that the product creates has a stated bound in the manual."""

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
PAGE = ROOT / "runner/checkpoint/tables/BOUNDS.md"


def created_tables(source):
    return set(re.findall(r"""CREATE\s+TABLE\s+(?:IF\s+NOT\s+EXISTS\s+)?["`]?(\w+)""", source))


def test_every_table_has_a_stated_bound():
    sources = [path for folder in ("cluster", "runner", "worker") for path in (ROOT / folder).rglob("*.py")]
    created = set().union(*(created_tables(path.read_text()) for path in sources))
    rows = re.findall(r"(?m)^\| `\w+\.db` \| (.+?) \| \w.* \|$", PAGE.read_text())
    stated = {name for row in rows for name in re.findall(r"`(\w+)`", row)}
    assert {"runs", "log", "attempt"} <= created, "the search misses a database"
    assert created == stated, "state what bounds each table in runner/checkpoint/tables/BOUNDS.md"
