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
MOVED: Final = {
    "jobs/backfill": "jobs/run-work-again#backfill",
    "jobs/deploy-an-application": "jobs/production#deploy-a-worker-in-a-container",
    "jobs/embed-a-worker": "jobs/production#embed-a-worker-in-an-application",
    "jobs/retries-and-timeouts#outcomes-after-a-cancellation-timeout-or-shutdown": (
        "reference/run-states#outcomes-after-a-cancellation-timeout-or-shutdown"
    ),
    "recovery#10-resolve-an-unknown-pod": "incidents/pod-unknown",
    "recovery#7-if-an-attested-job-reappears": "incidents/attested-job-still-running",
    "recovery#reverted-voter": "incidents/data-rolled-back",
    "reference/cautions": "jobs/run-work-again#cautions",
    "reference/cautions#reasons-for-caution": "reference/required-work#reasons-for-caution",
    "reference/cron-and-time-zones#a-new-time-does-not-pay-twice": (
        "reference/pruning-and-renaming#a-new-time-does-not-pay-twice"
    ),
    "reference/cron-and-time-zones#changing-the-time-of-a-schedule": (
        "reference/pruning-and-renaming#changing-the-time-of-a-schedule"
    ),
    "reference/cron-and-time-zones#schedule-edits": "reference/pruning-and-renaming#schedule-edits",
    "reference/data-files#what-bounds-each-table": "internals/table-bounds",
    "reference/dev": "reference/python-tasks#reloading-in-development",
    "reference/outcomes": "reference/run-states#outcomes-after-a-cancellation-timeout-or-shutdown",
    "reference/overrides": "jobs/run-work-again#overrides",
    "reference/python-tasks#tracked-work": "reference/task-isolation#tracked-work",
    "reference/python-tasks#what-tracking-changes-in-your-process": (
        "reference/task-isolation#what-tracking-changes-in-your-process"
    ),
    "reference/resolutions": "reference/required-work#resolutions",
    "reference/retry-requests": "jobs/retries-and-timeouts#what-asks-for-a-retry",
    "reference/task-context": "reference/python-tasks#hooks",
    "reference/task-context#context-variables": "reference/task-isolation#context-variables",
    "reference/tracked-work": "reference/task-isolation#tracked-work",
    "reference/waiting-runs": "reference/python-tasks#deployments-and-waiting-runs",
}
"""Where to find the pages that were removed, and the moved sections that earlier releases cite.

A section of a removed page needs its own entry only if it changed its heading, or went to another page than the rest.
"""
_SOURCE: Final = "source/"
_FENCE: Final = re.compile(r"(?ms)(^ *```.*?^ *```$)")
_HEADING: Final = re.compile(r"(#+) (.+)")


class Section(NamedTuple):
    """A heading, with the Markdown from it to the next heading of any level."""

    level: int
    heading: str
    anchor: str
    text: str


def follow_move(location: str) -> str:
    """Return the current location of a page or section."""
    path, _, anchor = location.partition("#")
    name = path.removeprefix("docs/").removesuffix(".md")
    if (section := f"{name}#{anchor}") in MOVED:
        return MOVED[section]
    if name not in MOVED:
        return location
    new_page = MOVED[name].partition("#")[0]
    return f"{new_page}#{anchor}" if anchor else MOVED[name]


def read_runbook() -> str:
    """Return the recovery runbook and the page of each situation that it lists, for readers that cannot follow links."""
    runbook = (ROOT / "recovery.md").read_text(encoding="utf-8")
    links = LINK.findall(find_section(runbook, "find-your-situation") or "")
    situations = [(ROOT / path).read_text(encoding="utf-8") for _, path in links if path.startswith("incidents/")]
    return "\n".join([runbook, *situations])


def locate(name: str) -> Path | None:
    """Return the file of a page or linked file, if it exists. Also accepts the paths that older releases print."""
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
