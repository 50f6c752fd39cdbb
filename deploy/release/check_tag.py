"""Checks that the current directory has the release that a tag names: `python3 deploy/release/check_tag.py TAG`."""

import argparse
import re
import sys
from email.utils import format_datetime, parsedate_to_datetime
from pathlib import Path

DEBIAN_CHANGELOG = "deploy/debian/changelog"
# The first match in each file is its current version.
VERSIONS = (
    ("pyproject.toml", r'^version = "(.+)"'),
    ("deploy/helm/fencepost/Chart.yaml", r"^version: (\S+)"),
    ("deploy/helm/fencepost/Chart.yaml", r'^appVersion: "(.+)"'),
    (DEBIAN_CHANGELOG, r"^fencepost \((.+)-\d+\)"),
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

    if not has_valid_debian_date(Path(DEBIAN_CHANGELOG).read_text(encoding="utf-8")):
        problems.append(f"{DEBIAN_CHANGELOG} needs a date after the previous entry's. Use the output of `date -R`.")
    return problems


def has_valid_debian_date(changelog: str) -> bool:
    """Return whether the newest entry has a real date with its weekday, later than the entry before it."""
    newest, previous, *_ = re.findall(r"^ -- .+>  (.*)$", changelog, re.MULTILINE)
    try:
        date = parsedate_to_datetime(newest)
    except ValueError:
        return False
    return date.tzinfo is not None and format_datetime(date) == newest and date > parsedate_to_datetime(previous)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tag", help="such as v1.2.3")
    if problems := find_problems(parser.parse_args().tag):
        sys.exit("\n".join(problems))
