"""What pages and comments point to is there.

A comment cites a heading of a page as (docs/design/architecture.md, Invariants): as far as its first comma, and to the letter.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDERS = ("bench", "cluster", "contracts", "deploy", "docs", "fencepost", "runner", "tests", "worker")
PAGES = [
    ROOT / "README.md",
    ROOT / "deploy" / "README.md",
    *sorted((ROOT / "docs").rglob("*.md")),
    *sorted(ROOT.glob("*/DESIGN.md")),
]
CITED = re.compile(r"\b(docs/[\w/-]+\.md), ([A-Z][^,.:;()\n]*)")
LINK = re.compile(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)")
PATH = re.compile(rf"`((?:{'|'.join(FOLDERS)})/[^`\s:]*)(?:::[\w.]+)?`")


def headings(page: Path) -> list[str]:
    """Return the headings of a page, without their markup."""
    return [each.replace("`", "") for each in re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)]


def test_a_cited_heading_exists() -> None:
    files = [
        path for folder in FOLDERS for path in (ROOT / folder).rglob("*") if path.suffix in {".md", ".py", ".toml"}
    ]
    cited = {found for path in files for found in CITED.findall(path.read_text())}
    assert cited
    assert not [
        (page, name) for page, name in cited if name not in {each.partition(",")[0] for each in headings(ROOT / page)}
    ]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_a_page_leads_to_what_is_there(page: Path) -> None:
    text = page.read_text()
    below = (ROOT, ROOT / "tests")  # the status page leaves out `tests/`
    assert not [path for path in PATH.findall(text) if not any((folder / path).exists() for folder in below)]
    for path, anchor in LINK.findall(text):
        target = page.parent / path if path else page
        assert target.exists(), path
        anchors = (
            {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings(target)} if anchor else {""}
        )
        assert anchor in anchors, f"{path}#{anchor}"
