"""The pages and examples of the previous release as it shipped them, and a terminal that runs their commands on some build."""

import os
import re
import shlex
import signal
import subprocess
import sys
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.one_machine import fencepost_on_reserved_ports
from tests.support.processes import ENVIRON, FENCEPOST, HANG_S, ROOT, wait_for
from tests.support.releases import COMMITS, PREVIOUS, release_build

BUILDS = [pytest.param("current", marks=pytest.mark.gate), "released"]
"""The release check also runs the release's own build, which shows that the expected values are that release's."""


def build_named(name):
    return ROOT if name == "current" else release_build(PREVIOUS)


class Shipped:
    """One file of the previous release. It is read from git history, so it cannot be adapted to a newer build."""

    def __init__(self, path):
        self.text = subprocess.check_output(["git", "show", f"{COMMITS[PREVIOUS]}:{path}"], cwd=ROOT, text=True)
        self.python = re.findall(r"(?s)```python\n(.*?)```", self.text)
        self.toml = re.findall(r"(?s)```toml\n(.*?)```", self.text)
        self.commands = re.findall(r"(?m)^\$ (.*?)(?:  +# .*)?$", self.text)  # without trailing comments

    def write_files(self, folder):
        """Append each code block that starts with `# NAME` to that file in `folder`."""
        for name, text in re.findall(r"(?s)```\w+\n# (\S+)\n(.*?)```", self.text):
            write(folder / name, text)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a") as file:
        file.write(text)


def pages_with_examples(language, *folders):
    """Return the previous release's pages in these folders that have an example in this language."""
    search = ["git", "grep", "-l", f"```{language}", COMMITS[PREVIOUS], "--", *folders]
    return {line.partition(":")[2] for line in subprocess.check_output(search, cwd=ROOT, text=True).split()}


class Terminal:
    """Runs command lines in a folder, with `fencepost` imported from a build."""

    def __init__(self, folder, build, **variables):
        packages = Path(find_spec("django").origin).parents[1]
        path = os.pathsep.join(map(str, (build, ROOT / "sdk" / "python", packages)))
        self.folder, self.env = folder, {**ENVIRON, "PYTHONPATH": path, **variables}
        (module,) = (build / "fencepost" / "process").rglob("one_machine.py")  # releases differ in its package
        self._dev_package = ".".join(module.parent.relative_to(build).parts)

    def _argv(self, line):
        program, *words = shlex.split(line)
        if program == "curl":
            return [program, *words]
        if program == "fencepost":
            return [*(fencepost_on_reserved_ports(self._dev_package) if words[0] == "dev" else FENCEPOST), *words]
        return [sys.executable, *([] if program == "python" else ["-m", program]), *words]

    def call(self, line, stdin="", timeout_s=HANG_S):
        options = {"capture_output": True, "text": True, "timeout": timeout_s, "input": stdin}
        return subprocess.run(self._argv(line), cwd=self.folder, env=self.env, check=False, **options)

    def run(self, line, exit_code=0, stdin="", timeout_s=HANG_S):
        """Check a command's exit code, and return its standard output."""
        done = self.call(line, stdin, timeout_s)
        assert done.returncode == exit_code, f"{line}: exit code {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    @contextmanager
    def background(self, line, *, until="", stop=signal.SIGINT, exit_code=0):
        """Start a server, wait until it has printed a text and yield its output file; then check how it stops."""
        output = self.folder / "background.log"
        with output.open("w") as file:
            pipes = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            env = {**self.env, "PYTHONUNBUFFERED": "1"}
            process = subprocess.Popen(self._argv(line), cwd=self.folder, env=env, **pipes)
        try:
            wait_for(f"{line} to print {until!r}", lambda: until in output.read_text() or process.poll() is not None)
            assert process.poll() is None, output.read_text()
            yield output
        finally:
            process.send_signal(stop)
            try:
                process.wait(HANG_S)
            finally:
                process.kill()
                process.wait()
        assert process.returncode == exit_code, output.read_text()
