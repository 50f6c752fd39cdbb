"""Runs earlier releases on Debian's own Python, as their Debian package did."""

import fcntl
import re
import shutil
import subprocess
import sys
import tomllib
from functools import cache
from pathlib import Path
from unittest.mock import patch

from tests.support.processes import ROOT, Cluster
from tests.support.releases import CACHE, COMMITS

DEBIAN_PYTHON = Path("/usr/bin/python3")
LAST_RELEASE = "0.12.0"
"""The last release that supports Python 3.11. Its locked libraries serve the earlier ones too."""


class OnDebiansPython(Cluster):
    """Starts the voters and workers of earlier releases on Debian's Python. Their tasks must use its syntax."""

    def start(self, *names, program=ROOT, options=()):
        command = self.program if program == ROOT else [interpreter_for(program), "-m", "fencepost"]
        with patch.object(self, "program", command):
            super().start(*names, program=program, options=options)


@cache
def interpreter_for(build):
    """Create the environment once, and compile a build for it; return its interpreter."""
    folder = CACHE / f"debian-python-{COMMITS[LAST_RELEASE]}"
    python, ready = folder / "bin" / "python", folder / ".ready"
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not ready.exists():
            shutil.rmtree(folder, ignore_errors=True)
            subprocess.run([DEBIAN_PYTHON, "-m", "venv", "--without-pip", folder], check=True)
            requirements = folder / "requirements.txt"
            requirements.write_text(_runtime_requirements())
            # Otherwise pip would take the packages on the tests' PYTHONPATH for installed.
            options = ["--ignore-installed", "--quiet", "--no-deps", "--require-hashes", "--requirement", requirements]
            subprocess.run([sys.executable, "-m", "pip", "--python", python, "install", *options], check=True)
            ready.touch()
        subprocess.run([python, "-m", "compileall", "-q", build], check=True)
    return python


def _runtime_requirements():
    """Return the entries of the release's lock file that it needs without any extra."""
    declared = tomllib.loads(_released("pyproject.toml"))["project"]["dependencies"]
    entries = {
        name: entry for entry, name in re.findall(r"(?m)^(([\w.-]+)==.*\n(?: .*\n)+)", _released("requirements.lock"))
    }
    needed = [re.match(r"[\w.-]+", each)[0] for each in declared]
    for parent in needed:  # grows, because each entry ends by naming the packages that need it
        needed += [name for name, entry in entries.items() if name not in needed and parent in entry.split()[1:]]
    return "".join(entries[name] for name in needed)


def _released(path):
    return subprocess.check_output(["git", "show", f"{COMMITS[LAST_RELEASE]}:{path}"], cwd=ROOT, text=True)
