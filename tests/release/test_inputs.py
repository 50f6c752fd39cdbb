"""Dating a release keeps the results of the release check. Every other change discards them."""

import os
import re
import subprocess
import sys

import pytest

from tests.release import check
from tests.release.inputs import RELEASE_DATES, hash_inputs

CHANGELOG, DEBIAN, GUIDE = "CHANGELOG.md", "deploy/debian/changelog", "docs/operate/upgrade.md"
FILES = {
    CHANGELOG: "## 2.0.0 (unreleased)\n\n- Faster.\n\n## 1.0.0 (2029-05-01)\n",
    DEBIAN: " -- A <a@b>  Tue, 01 Jan 2030 12:00:00 +0000\n -- B <b@b>  Tue, 01 May 2029 12:00:00 +0000\n",
    GUIDE: "| 1.0.0 | 1 | 0123abc |\n| 2.0.0 | 2 | Unreleased |\n",
    "code.py": "LIMIT = 1\n",
    ".gitignore": "build/\n",
    ".ci/run": """#!/bin/sh\necho run >> build/runs\necho '["t", "passed"]' >> "$TEST_JOURNAL"\n""",
    "Makefile": "extended-host:\n\t.ci/run\n",
}


def git(checkout, *words):
    identity = ("-c", "user.name=Test", "-c", "user.email=test@example.org")
    env = {"PATH": os.environ["PATH"]}  # without the caller's configuration and hooks
    subprocess.run(["git", *identity, *words], cwd=checkout, env=env, check=True, capture_output=True)


def commit(checkout, *edits):
    for name, old, new in edits:
        (checkout / name).write_text((checkout / name).read_text().replace(old, new))
    git(checkout, "add", "--all")
    git(checkout, "commit", "--message=Change")


@pytest.fixture
def checkout(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / ".ci/run").chmod(0o755)
    git(tmp_path, "init")
    commit(tmp_path)
    return tmp_path


def test_the_released_commit_has_a_verdict_and_a_later_change_has_none(checkout, monkeypatch):
    def run_check(*options):
        """Return the exit code, and how many parts have run so far."""
        monkeypatch.setattr(sys, "argv", ["check", "host", *options])
        return check.main(), len((checkout / "build/runs").read_text().split())

    monkeypatch.setattr(check, "ROOT", checkout)
    assert run_check() == (0, 2)
    commit(
        checkout,
        (CHANGELOG, "unreleased", "2030-01-31"),
        (DEBIAN, "Tue, 01 Jan", "Thu, 31 Jan"),
        (GUIDE, "Unreleased", "This release (2030-01-31)"),
    )
    assert run_check("--only") == run_check() == (0, 2)
    commit(checkout, ("code.py", "1", "2"))
    assert run_check("--only") == (1, 2)
    assert run_check("--only", "host") == (0, 3)
    assert run_check("--only") == (1, 3)
    assert run_check() == (0, 4)


@pytest.mark.parametrize(
    "edit",
    [
        (CHANGELOG, "Faster", "Slower"),
        (CHANGELOG, "2.0.0", "2.0.1"),
        (CHANGELOG, "unreleased", "tomorrow"),
        (CHANGELOG, "2029-05-01", "2029-05-02"),
        (DEBIAN, "A <a@b>", "C <c@b>"),
        (DEBIAN, "Tue, 01 May", "Wed, 02 May"),
        (GUIDE, "| 2 |", "| 3 |"),
        (GUIDE, "0123abc", "0123abd"),
        (GUIDE, "Unreleased", "4567def"),
    ],
    ids=lambda edit: edit[2],
)
def test_another_edit_of_a_dated_file_changes_the_hash(checkout, edit):
    before = hash_inputs(checkout)
    commit(checkout, edit)
    assert hash_inputs(checkout) != before


def test_names_and_modes_change_the_hash(checkout):
    hashes = {hash_inputs(checkout)}
    (checkout / "code.py").chmod(0o755)
    commit(checkout)
    hashes.add(hash_inputs(checkout))
    (checkout / "code.py").rename(checkout / "code2.py")
    commit(checkout)
    assert len({*hashes, hash_inputs(checkout)}) == 3


def test_each_pattern_finds_a_date_in_the_projects_own_file():
    for path, pattern in RELEASE_DATES.items():
        assert re.search(pattern, (check.ROOT / path.decode()).read_bytes(), re.MULTILINE), path
