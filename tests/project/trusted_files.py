"""Measure the three tiers of trusted files in the safety argument, and list the second: `make generate`."""

import re
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).parents[2]
SAFETY_PAGE = ROOT / "runner/SAFETY.md"
TIERS = ("The core", "Other files that the steps name", "Their dependencies")
"""Each has a row in the table of sizes, and a section."""
ROUNDING = 500


def listed_paths(page: str, tier: str) -> list[str]:
    """Return the files and directories in a tier's section."""
    section = page.partition(f"\n### {tier}\n")[2].partition("\n#")[0]
    return re.findall(r"`(.+?)`", section)


def files_by_tier(page: str) -> dict[str, set[Path]]:
    """Return each tier's source files. A file belongs to the first tier that includes it."""
    core = _source_files(listed_paths(page, TIERS[0]))
    named = _source_files(re.findall(r"(?m)^ +- `(.+?)::", page)) - core
    dependencies = _source_files(listed_paths(page, TIERS[2])) - core - named
    return dict(zip(TIERS, (core, named, dependencies), strict=True))


def _source_files(paths: Iterable[str]) -> set[Path]:
    files = set()
    for path in paths:
        files.update((ROOT / path).rglob("*.py") if path.endswith("/") else [ROOT / path])
    return files


def count_lines(files: Iterable[Path]) -> int:
    return sum(file.read_bytes().count(b"\n") for file in files)


def sizes_table(page: str) -> str:
    rows = ["| Tier | Lines, about |", "|---|---|"]
    for tier, files in files_by_tier(page).items():
        rows.append(f"| {tier} | {round(count_lines(files) / ROUNDING) * ROUNDING:,} |")
    return "\n".join(rows)


def named_files_table(page: str) -> str:
    rows = ["| Directory | Files |", "|---|---|"]
    named = sorted(files_by_tier(page)[TIERS[1]], key=lambda file: (file.parent, file.name))
    for directory, files in groupby(named, key=lambda file: file.parent):
        names = ", ".join(f"`{file.name}`" for file in files)
        rows.append(f"| `{directory.relative_to(ROOT)}/` | {names} |")
    return "\n".join(rows)
