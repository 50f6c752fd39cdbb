"""Checks that the current directory has the release that a tag names: `python3 deploy/release/check_tag.py TAG`."""

import argparse
import re
import sys
from pathlib import Path

# The first match in each file is its current version.
VERSIONS = (
    ("pyproject.toml", r'^version = "(.+)"'),
    ("deploy/helm/fencepost/Chart.yaml", r"^version: (\S+)"),
    ("deploy/helm/fencepost/Chart.yaml", r'^appVersion: "(.+)"'),
    ("deploy/debian/changelog", r"^fencepost \((.+)-\d+\)"),
    ("CHANGELOG.md", r"^## (\S+)"),
)
UPGRADE_GUIDE = "docs/operate/upgrade.md"


def find_problems(tag: str) -> list[str]:
    problems = []
    for path, pattern in VERSIONS:
        found = re.search(pattern, Path(path).read_text(encoding="utf-8"), re.MULTILINE)
        if found is None:
            problems.append(f"{path} has no version: no line matches {pattern}")
        elif tag != f"v{found[1]}":
            problems.append(f"{path} has `{found[0]}`, but the tag is {tag}. Change the version, or tag v{found[1]}.")

    version = tag.removeprefix("v")
    dated_heading = rf"^## {re.escape(version)} \(\d{{4}}-\d\d-\d\d\)$"
    if not re.search(dated_heading, Path("CHANGELOG.md").read_text(encoding="utf-8"), re.MULTILINE):
        problems.append(f"CHANGELOG.md has no date for {version}. Give it the heading `## {version} (YYYY-MM-DD)`.")

    # The package includes the manual, so an installed release would otherwise call itself unreleased.
    dated_row = rf"^\| {re.escape(version)} \| \d+ \| This release \(\d{{4}}-\d\d-\d\d\) \|$"
    if not re.search(dated_row, Path(UPGRADE_GUIDE).read_text(encoding="utf-8"), re.MULTILINE):
        problems.append(
            f"{UPGRADE_GUIDE} has no date for {version}."
            " In the table of releases, give it `This release (YYYY-MM-DD)` in place of a commit."
        )
    return problems


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tag", help="such as v1.2.3")
    if problems := find_problems(parser.parse_args().tag):
        sys.exit("\n".join(problems))
