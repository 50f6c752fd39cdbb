"""The versions of Fencepost that a benchmark compares: this checkout, and another commit."""

import compileall
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from bench.support.processes import ENVIRON, ROOT, Failed

PACKAGES: Final = ("fencepost", "cluster", "runner", "worker")
STUB_WORKER: Final = "bench/support/noop_worker.py"
"""It replaces a part of the worker, so each build runs its own."""


class Build(NamedTuple):
    """A source tree of the product. It runs with this checkout's dependencies and benchmark tasks."""

    title: str
    source: Path

    @property
    def environ(self) -> dict[str, str]:
        """The environment of a Python process that imports this build, whatever its working directory."""
        return {**ENVIRON, "PYTHONPATH": os.pathsep.join((str(self.source), str(ROOT))), "PYTHONSAFEPATH": "1"}

    def run_probe(self, module: str, *arguments: str) -> dict[str, float]:
        """Run a module of `bench.support` on this build, and return the JSON that it prints. Raises `Failed`."""
        argv = [sys.executable, "-m", f"bench.support.{module}", *arguments]
        process = subprocess.run(argv, env=self.environ, capture_output=True, text=True, check=False)
        if process.returncode != 0:
            raise Failed(f"{module} exited with {process.returncode} on {self.title}: {process.stderr.strip()}")
        return dict(json.loads(process.stdout))


CHECKOUT: Final = Build("this checkout", ROOT)


def cache_folder() -> Path:
    """Return the directory that keeps builds and the peers' environment between runs."""
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "fencepost-bench"


def compile_checkout() -> None:
    """Write bytecode, as `export` does. With PYTHONDONTWRITEBYTECODE, every process would compile the source again."""
    for package in (*PACKAGES, "bench"):
        compileall.compile_dir(ROOT / package, quiet=1)


def export(revision: str) -> Build:
    """Return the build of a commit, exporting it to the user's cache on first use. Raises `Failed`."""
    commit = _git("rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").decode().strip()
    source = cache_folder() / commit
    if not source.exists():
        source.parent.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=source.parent) as work:
            tree = Path(work, "tree")
            tree.mkdir()
            subprocess.run(["tar", "-x", "-C", tree], input=_git("archive", commit, *PACKAGES, STUB_WORKER), check=True)
            compileall.compile_dir(tree, quiet=1)
            tree.rename(source)
    return Build(commit[:8], source)


def _git(*arguments: str) -> bytes:
    process = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, check=False)
    if process.returncode != 0:
        raise Failed(f"--against needs a commit of this repository; git printed: {process.stderr.decode().strip()}")
    return process.stdout
