"""Add the fixtures of a new release: `python -m tests.upgrades.freeze VERSION`.

They are written once, by the release's own code (`record.py`), and never regenerated.
"""

import argparse
import hashlib
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.processes import ENVIRON
from tests.support.releases import CLUSTER_VERSIONS, COMMITS, export_source, fixtures_of
from tests.upgrades.log_recorder import SCENARIO_MODULES

HERE = Path(__file__).parent
RELEASES = HERE / "releases"
VERSIONS = HERE / "versions"
"""For each released cluster version, the logs of its scenarios as the release before it ran them."""
MANIFEST = "SHA256SUMS"
RECORDER = (
    *("busy_cluster", "busy_load", "formats", "log_recorder", "messages"),
    *("record", "record_busy", "record_replacement", "replay", "scenario_steps"),
)


def checksums(folder: Path) -> str:
    """Return the checksums of a folder's files in the format of sha256sum."""
    files = sorted(path for path in folder.rglob("*") if path.is_file() and path.name != MANIFEST)
    return "".join(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.relative_to(folder)}\n" for path in files)


def install_recorder(source: Path) -> None:
    """Copy the recorder into a release's source tree, where it uses that release's test support package."""
    for name in (*RECORDER, *SCENARIO_MODULES):
        shutil.copy(HERE / f"{name}.py", source / "tests" / "upgrades")


def run_recorder(release: str, module: str, out: Path, *arguments: str) -> None:
    """Run a module of the recorder inside a release's source tree. It writes to the folder `out`."""
    with tempfile.TemporaryDirectory() as work:
        source = Path(work, "source")
        export_source(COMMITS[release], source)
        install_recorder(source)
        command = [sys.executable, "-m", f"tests.upgrades.{module}", out, *arguments]
        subprocess.run(command, cwd=source, env={**ENVIRON, "PYTHONPATH": str(source)}, check=True)


def release_before(version: int) -> str:
    return [release for release, its_version in CLUSTER_VERSIONS.items() if its_version < version][-1]


def record_version_scenarios(version: int, out: Path) -> None:
    """Write the logs of a cluster version's scenarios, as the real build of the release before it runs them."""
    run_recorder(release_before(version), "log_recorder", out, f"version_{version}_scenarios")


def freeze(release: str) -> None:
    folder, version = fixtures_of(release), CLUSTER_VERSIONS[release]
    if folder.exists():
        sys.exit(f"{folder} exists, and a release's fixtures are never regenerated")
    with tempfile.TemporaryDirectory() as data, tempfile.TemporaryDirectory() as scenarios:
        run_recorder(release, "record", Path(data))
        record_version_scenarios(version, Path(scenarios))
        for recorded, target in ((Path(data), folder), (Path(scenarios), VERSIONS / str(version))):
            (recorded / MANIFEST).write_text(checksums(recorded))
            shutil.copytree(recorded, target)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=CLUSTER_VERSIONS, help="its version, as in docs/operate/upgrade.md")
    freeze(parser.parse_args().release)
