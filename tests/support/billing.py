"""A copy of an example project, the billing guide's commands and a PostgreSQL server."""

import os
import re
import shutil
import subprocess
import sys
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.peers.postgres import Postgres
from tests.processes.frameworks.test_django import stop_database
from tests.support.processes import ENVIRON, HANG_S, ROOT

EXAMPLE = ROOT / "examples/billing"
GUIDE = (ROOT / "examples/billing/README.md").read_text()
COMMANDS = re.findall(r"(?m)^\$ (.*)", GUIDE)


def guide_command(words):
    """Return the guide's only command that contains these words."""
    (command,) = (each for each in COMMANDS if words in each)
    return command


class Project:
    """The example in a folder of its own, without the data of a demo that was run in the checkout."""

    def __init__(self, parent, database=None, example=EXAMPLE):
        self.folder = parent / "project"
        ignored = (example / ".gitignore").read_text().replace("/", "").split()
        shutil.copytree(example, self.folder, ignore=shutil.ignore_patterns(*ignored))
        self.env = {name: value for name, value in ENVIRON.items() if not name.startswith(("BILLING_", "PG"))}
        paths = [ROOT, *os.environ["PYTHONPATH"].split(":")]
        self.env["PYTHONPATH"] = ":".join(str(Path(each).absolute()) for each in paths)
        self.env["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        if database:
            self.env |= {"BILLING_DATABASE": "postgres", "PGHOST": str(database.folder), "PGUSER": "postgres"}

    def move_nightly_run(self):
        """Keep the occurrence hours away. If it ran during a test, it would hold the day that the test triggers."""
        hour = (datetime.now(UTC).hour + 12) % 24
        for module in self.folder.rglob("*.py"):
            module.write_text(re.sub(r'cron="0 \d+ \* \* \*"', f'cron="0 {hour} * * *"', module.read_text()))

    def run(self, line, timeout_s=HANG_S):
        """Run a shell command that must succeed, and return its output."""
        options = {"cwd": self.folder, "env": self.env, "timeout": timeout_s}
        done = subprocess.run(["bash", "-c", line], capture_output=True, text=True, check=False, **options)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def start(self, line, log):
        with log.open("ab") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            return subprocess.Popen(["bash", "-c", f"exec {line}"], cwd=self.folder, env=self.env, **streams)


@contextmanager
def running_postgres():
    with TemporaryDirectory(dir="/tmp") as folder:
        database = Postgres(Path(folder))
        try:
            database.start()
            yield database
        finally:
            stop_database(database)
