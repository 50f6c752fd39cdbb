"""A temporary copy of the checkout, in which one mutant at a time is applied and checked."""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.explore.mutants.faults import copy_checkout
from tests.support.memory_disk import MEMORY_DISK

VARIABLES = {"PYTHONHASHSEED": "0", "PYTHONDONTWRITEBYTECODE": "", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}


class Checkout:
    def __init__(self, home: Path, server: subprocess.Popen[str]) -> None:
        self.home = home
        self._server = server
        self._passed: set[tuple[str, ...]] = set()

    def run(self, command: tuple[str, ...]) -> tuple[int, str]:
        """Run `python -m` on the copy, with a fixed hash seed. Return its exit code and output."""
        print(json.dumps(command), file=self._server.stdin, flush=True)
        try:
            exit_code, output = json.loads(self._server.stdout.readline())
        except BaseException:
            self._server.kill()  # after a timeout, the next command would receive this one's reply
            raise
        return exit_code, output

    def unmutated_failure(self, command: tuple[str, ...]) -> str | None:
        """Run a command unless it has already passed, and return its output if it fails. No mutant may be applied."""
        if command not in self._passed:
            exit_code, output = self.run(command)
            if exit_code != 0:
                return output
            self._passed.add(command)
        return None


@contextmanager
def temporary_checkout() -> Iterator[Checkout]:
    with tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home, tempfile.TemporaryDirectory() as temp_root:
        copy_checkout(Path(home))
        inherited = filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep))
        path = os.pathsep.join([home, *map(os.path.abspath, inherited)])
        # Concurrent pytest runs would otherwise race to delete each other's old temporary directories.
        env = {**os.environ, **VARIABLES, "PYTHONPATH": path, "PYTEST_DEBUG_TEMPROOT": temp_root}
        command = [sys.executable, "-m", "tests.explore.mutants.fork_server"]
        with subprocess.Popen(
            command, cwd=home, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as server:
            yield Checkout(Path(home), server)
