"""List the second tier of trusted files in the safety argument: `make generate`."""

import re
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path

ROOT = Path(__file__).parents[2]
SAFETY_PAGE = ROOT / "runner/SAFETY.md"
TIERS = ("The core", "Other files that the steps name", "Their dependencies")
"""Each has a section."""


def listed_paths(page: str, tier: str) -> list[str]:
    """Return the files and directories in a tier's section."""
    section = page.partition(f"\n### {tier}\n")[2].partition("\n#")[0]
    return re.findall(r"`(.+?)`", section)


def _source_files(paths: Iterable[str]) -> set[Path]:
    files = set()
    for path in paths:
        files.update((ROOT / path).rglob("*.py") if path.endswith("/") else [ROOT / path])
    return files


def named_files_table(page: str) -> str:
    """Return the table of the files that the steps name, without those of the core."""
    rows = ["| Directory | Files |", "|---|---|"]
    in_steps = _source_files(re.findall(r"(?m)^ +- `(.+?)::", page))
    named = sorted(in_steps - _source_files(listed_paths(page, TIERS[0])), key=lambda file: (file.parent, file.name))
    for directory, files in groupby(named, key=lambda file: file.parent):
        names = ", ".join(f"`{file.name}`" for file in files)
        rows.append(f"| `{directory.relative_to(ROOT)}/` | {names} |")
    return "\n".join(rows)
