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
from tests.support.releases import COMMITS, export_source, fixtures_of
from tests.upgrades.log_recorder import SCENARIO_MODULES

HERE = Path(__file__).parent
RELEASES = HERE / "releases"
MANIFEST = "SHA256SUMS"
RECORDER = ("formats", "log_recorder", "messages", "record", "record_replacement", "replay", "scenario_steps")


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


def freeze(release: str) -> None:
    folder = fixtures_of(release)
    if folder.exists():
        sys.exit(f"{folder} exists, and a release's fixtures are never regenerated")
    with tempfile.TemporaryDirectory() as work:
        recorded = Path(work, "recorded")
        recorded.mkdir()
        run_recorder(release, "record", recorded)
        (recorded / MANIFEST).write_text(checksums(recorded))
        shutil.copytree(recorded, folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", choices=COMMITS, help="its version, as in docs/operate/upgrade.md")
    freeze(parser.parse_args().release)
