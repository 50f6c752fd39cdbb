"""Builds of earlier releases, installed from git history. They use the dependencies of the current environment."""

import fcntl
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.processes import ENVIRON, HANG_S, ROOT

_TABLE = re.findall(r"(?m)^\| ([\d.]+) \| (\w+) \| ([0-9a-f]+) \|$", (ROOT / "docs/operate/upgrade.md").read_text())
COMMITS = {release: commit for release, _, commit in _TABLE}
"""The commit of each release, oldest first, from the table in the upgrade guide."""
CLUSTER_VERSIONS = {release: int(version) for release, version, _ in _TABLE if version.isdigit()}
"""The releases whose data opens without a migration, oldest first, and the highest cluster version of each."""
PREVIOUS = [*CLUSTER_VERSIONS][-1]
"""The only release whose processes and programs must work with this build. The data of every release must."""
CACHE = ROOT / ".venv" / "releases"


def fixtures_of(release: str) -> Path:
    """Return the folder with the data that a release wrote."""
    return ROOT / "tests" / "upgrades" / "releases" / COMMITS[release]


def release_build(release: str = PREVIOUS) -> Path:
    """Install a release or a commit once; return its folder, for use as PYTHONPATH or as `program=` of a `Cluster`."""
    commit = COMMITS.get(release, release)
    build = CACHE / commit
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{commit}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not build.exists():
            with tempfile.TemporaryDirectory(dir=CACHE) as work:
                source, installed = Path(work, "source"), Path(work, "installed")
                export_source(commit, source)
                options = ["--quiet", "--no-deps", "--no-index", "--no-build-isolation", "--target", installed]
                subprocess.run([sys.executable, "-m", "pip", "install", *options, source], check=True)
                imported = run_python(installed, "-c", "import fencepost; print(fencepost.__file__)").stdout
                assert Path(imported.strip()).is_relative_to(installed), f"{imported} shadows release {commit}"
                installed.rename(build)
    return build


def export_source(commit: str, folder: Path) -> None:
    """Write the source tree of a commit to a new folder."""
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    assert archive.returncode == 0, f"commit {commit} is missing; run `git fetch --unshallow`: {archive.stderr}"
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)


def run_python(build: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    """Run Python with `fencepost` imported from a build, never from the working directory."""
    env = {**ENVIRON, "PYTHONPATH": str(build)}
    command = [sys.executable, "-P", *arguments]
    return subprocess.run(command, env=env, capture_output=True, text=True, timeout=HANG_S, check=False)
