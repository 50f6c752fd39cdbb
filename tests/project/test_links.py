"""Links, anchors and cited documentation paths must exist.

Source files cite a heading as (docs/reference/run-states.md, Run ids): verbatim, up to its first comma.
"""

import re
from functools import cache
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDERS = (
    "bench",
    "cluster",
    "contracts",
    "deploy",
    "docs",
    "examples",
    "fencepost",
    "runner",
    "sdk",
    "tests",
    "worker",
)
FILES = [
    path
    for path in sorted([*ROOT.glob("*"), *(path for folder in FOLDERS for path in (ROOT / folder).rglob("*"))])
    if path.is_file()
    and not path.is_symlink()
    and not {"__pycache__", "node_modules", "build", "saved"} & set(path.relative_to(ROOT).parts)
]
PAGES = [path for path in FILES if path.suffix == ".md"]
CITATION = re.compile(
    r"(docs|/usr/share/doc/fencepost|(?<![\w/])(?:runner|worker))/([\w/-]+\.md)(?:, ([A-Z][^,.:;()\n]*))?"
)
ELSEWHERE = re.compile(r'https?://\S+|Shipped\("\S+')
"""A URL, or a page of the previous release."""
LINK = re.compile(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)")
PATH = re.compile(rf"`((?:{'|'.join(FOLDERS)})/[^`\s:]*)(?:::[\w.]+)?`")


def prose(page):
    return re.sub(r"(?ms)^ *```.*?^ *```$", "", page.read_text())


@cache
def headings(page):
    return [each.replace("`", "") for each in re.findall(r"^#+ (.+)$", prose(page), re.MULTILINE)]


@cache
def anchors(page):
    return {re.sub(r"[^\w -]", "", each.lower()).replace(" ", "-") for each in headings(page)}


def test_cited_pages_and_headings_exist():
    citations = [
        (path, ROOT / ("docs" if folder.startswith("/") else folder) / page, heading)
        for path in FILES
        for folder, page, heading in CITATION.findall(ELSEWHERE.sub("", path.read_text(errors="replace")))
    ]
    assert {".py", ".service"} <= {path.suffix for path, _, _ in citations}
    broken = [
        f"{path.relative_to(ROOT)}: {page.name} {heading}"
        for path, page, heading in citations
        if not page.exists() or (heading and heading not in {each.partition(",")[0] for each in headings(page)})
    ]
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_links_and_paths_resolve(page):
    text = prose(page)
    bases = (ROOT, ROOT / "tests", page.parent)
    broken = [path for path in PATH.findall(text) if not any(any(base.glob(path)) for base in bases)]
    for path, anchor in LINK.findall(text):
        target = page.parent / path if path else page
        if not target.exists() or (anchor and anchor not in anchors(target)):
            broken.append(f"{path}#{anchor}")
    assert not broken, "\n".join(broken)


def test_the_index_lists_every_page():
    docs = ROOT / "docs"
    listed = {docs / path for path, _ in LINK.findall(prose(docs / "README.md"))} | {docs / "README.md"}
    assert not [page.name for page in docs.rglob("*.md") if not {page, page.parent} & listed]
