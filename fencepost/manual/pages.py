"""Finds the manual's files and splits its pages into sections.

A page's name is its path in docs/, without `.md`. The linked files from outside docs/ are under `source/`.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

_PACKAGED: Final = Path(__file__).with_name("files")
ROOT: Final = _PACKAGED if _PACKAGED.is_dir() else Path(__file__).parents[2] / "docs"
"""A wheel has the files that deploy/manual/bundle.py collects. An editable installation reads the checkout."""
CONTENTS: Final = "README"
LINK: Final = re.compile(r"\[([^\[\]\n]*)\]\(([^)\s]+)\)")
_SOURCE: Final = "source/"
_FENCE: Final = re.compile(r"(?ms)(^ *```.*?^ *```$)")
_HEADING: Final = re.compile(r"(#+) (.+)")


class Section(NamedTuple):
    """A heading, with the Markdown from it to the next heading of any level."""

    level: int
    heading: str
    anchor: str
    text: str


def read_runbook() -> str:
    """Return the recovery runbook and the page of each situation that it lists, for readers that cannot follow links."""
    runbook = (ROOT / "recovery.md").read_text(encoding="utf-8")
    links = LINK.findall(find_section(runbook, "find-your-situation") or "")
    situations = [(ROOT / path).read_text(encoding="utf-8") for _, path in links if path.startswith("incidents/")]
    return "\n".join([runbook, *situations])


def locate(name: str) -> Path | None:
    """Return the file of a page or linked file, if it exists. Also accepts its path in a checkout."""
    name = name.removeprefix("docs/")
    if not re.fullmatch(r"(\w[\w@.-]{0,99}/){0,9}\w[\w@.-]{0,99}", name):
        return None
    in_checkout = ROOT != _PACKAGED and name.startswith(_SOURCE)
    path = ROOT.parent / name.removeprefix(_SOURCE) if in_checkout else ROOT / name
    return next((each for each in (path.with_name(f"{path.name}.md"), path) if each.is_file()), None)


def name_of(path: Path) -> str:
    """Return the name under which `locate` finds a file."""
    name = posixpath.relpath(path.as_posix(), ROOT.as_posix()).removesuffix(".md")
    return _SOURCE + name.removeprefix("../") if name.startswith("../") else name


def all_pages() -> Iterator[tuple[str, str]]:
    """Yield the name and Markdown of each page, without the table of contents and the linked files."""
    for path in sorted(ROOT.rglob("*.md")):
        if (name := name_of(path)) != CONTENTS and not name.startswith(_SOURCE):
            yield name, path.read_text(encoding="utf-8")


def split_code(markdown: str) -> Iterator[tuple[str, bool]]:
    """Yield consecutive parts of the text, each with whether it is a fenced code block."""
    return ((part, index % 2 == 1) for index, part in enumerate(_FENCE.split(markdown)))


def sections(markdown: str) -> list[Section]:
    """Split a page at its headings, whose anchors are those of GitHub. Text before the title is left out."""
    found: list[tuple[re.Match[str], list[str]]] = []
    for part, is_code in split_code(markdown):
        for line in part.splitlines(keepends=True):
            if not is_code and (heading := _HEADING.match(line)):
                found.append((heading, []))
            if found:
                found[-1][1].append(line)
    result, seen = [], Counter[str]()
    for heading, lines in found:
        slug = re.sub(r"[^\w -]", "", heading[2].lower()).replace(" ", "-")
        anchor = f"{slug}-{seen[slug]}" if seen[slug] else slug
        result.append(Section(len(heading[1]), heading[2].replace("`", ""), anchor, "".join(lines)))
        seen[slug] += 1
    return result


def find_section(markdown: str, anchor: str) -> str | None:
    """Return the section with this anchor, or else the only one whose anchor contains it, with its subsections."""
    parts = sections(markdown)
    matches = [each for each in parts if each.anchor == anchor] or [each for each in parts if anchor in each.anchor]
    if len(matches) != 1:
        return None
    first, *rest = parts[parts.index(matches[0]) :]
    count = next((index for index, each in enumerate(rest) if each.level <= first.level), len(rest))
    return "".join(each.text for each in (first, *rest[:count]))
