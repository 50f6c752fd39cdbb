"""The check of a tag, the package's description and the workflows."""

import re
import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
WORKFLOWS = ROOT / ".github/workflows"
VERSION = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"]
CHART = "deploy/helm/fencepost/Chart.yaml"
UPGRADE_GUIDE = "docs/operate/upgrade.md"
describe = runpy.run_path(ROOT / "deploy/release/description.py")["describe"]


def replace_first(path, pattern, text):
    path.write_text(re.sub(pattern, text, path.read_text(), count=1, flags=re.MULTILINE))


@pytest.fixture
def release(tmp_path):
    """Copy the files that state the version, and date the release in them."""
    for name in ("pyproject.toml", "CHANGELOG.md", "deploy/debian/changelog", CHART, UPGRADE_GUIDE):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    replace_first(tmp_path / "CHANGELOG.md", r"^(## \S+) .*", r"\1 (2030-01-31)")
    replace_first(
        tmp_path / UPGRADE_GUIDE, rf"^(\| {re.escape(VERSION)} \| \d+) .*", r"\1 | This release (2030-01-31) |"
    )
    return tmp_path


def check_tag(folder, tag):
    command = [sys.executable, ROOT / "deploy/release/check_tag.py", tag]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(("tag", "exit_code"), [("v{}", 0), ("{}", 1), ("v{}rc1", 1), ("v0.8.0", 1)])
def test_only_the_tag_of_the_current_version_is_accepted(release, tag, exit_code):
    done = check_tag(release, tag.format(VERSION))
    assert done.returncode == exit_code, done.stderr


@pytest.mark.parametrize(
    ("name", "pattern", "text", "problem"),
    [
        ("pyproject.toml", '^version = "', 'version = "9', "but the tag is"),
        (CHART, "^version: ", "version: 9", "but the tag is"),
        (CHART, '^appVersion: "', 'appVersion: "9', "but the tag is"),
        (CHART, "^appVersion.*", "", "has no version"),
        ("deploy/debian/changelog", r"\(", "(9", "but the tag is"),
        ("deploy/debian/changelog", ">  .*", ">  Fri, 31 Jan 2030 12:00:00 +0000", "needs a date"),  # a Thursday
        ("deploy/debian/changelog", ">  .*", ">  Sat, 30 Feb 2030 12:00:00 +0000", "needs a date"),
        ("deploy/debian/changelog", ">  .*", ">  Wed, 01 Jan 2020 12:00:00 +0000", "needs a date"),
        ("CHANGELOG.md", "^## ", "## 99.0.0 (unreleased)\n## ", "but the tag is"),
        ("CHANGELOG.md", "2030-01-31", "unreleased", "has no date"),
        (UPGRADE_GUIDE, r"This release \(2030-01-31\)", "Unreleased", "has no date"),
    ],
)
def test_a_tag_is_refused_if_one_file_disagrees(release, name, pattern, text, problem):
    replace_first(release / name, pattern, text)
    done = check_tag(release, f"v{VERSION}")
    assert done.returncode == 1
    (line,) = done.stderr.splitlines()
    assert line.startswith(name)
    assert problem in line


@pytest.mark.parametrize(
    ("repository", "expected"),
    [
        (None, "`a` "),
        (
            "https://example.org/r.git",
            "[`a`](https://example.org/r/blob/v1.2.3/a/b.txt#b) ![c](https://example.org/r/raw/v1.2.3/c.png)",
        ),
    ],
)
def test_relative_links_go_to_the_tag_or_become_text(repository, expected):
    assert describe("[`a`](a/b.txt#b) ![c](c.png)", "1.2.3", repository).splitlines()[0] == expected


def test_the_description_keeps_code_and_other_links():
    text = "[a](https://example.org/a) [b](#limits) `tasks[0](x)`\n```python\ntasks[0](x)\n```\n"
    assert describe(text, "1.2.3", None).startswith(text)


def test_only_the_last_jobs_can_publish_and_they_have_no_checkout():
    workflow = yaml.safe_load((WORKFLOWS / "release.yml").read_text())
    jobs = workflow["jobs"]
    publishers = {name: job["permissions"] for name, job in jobs.items() if job["permissions"] != {"contents": "read"}}
    assert publishers == {"pypi": {"id-token": "write"}, "github": {"contents": "write"}}
    assert set(jobs["pypi"]["needs"]) == jobs.keys() - publishers.keys()
    assert jobs["github"]["needs"] == "pypi"
    for name in publishers:
        assert not any("checkout" in step.get("uses", "") for step in jobs[name]["steps"])


@pytest.mark.host
def test_the_workflows_pass_actionlint():
    programs = "/opt/actionlint/bin"
    assert shutil.which("shellcheck", path=programs), "run .ci/install --extended"  # actionlint would go on without it
    subprocess.run(["actionlint", *WORKFLOWS.glob("*.yml")], cwd=ROOT, env={"PATH": programs}, check=True)
