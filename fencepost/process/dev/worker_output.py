"""Shows what in-process tasks write to the standard streams of `fencepost dev`'s worker, which go to its log file."""

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from fencepost.process.dev.supervised_process import ERROR_PREFIX
from fencepost.worker.engine.python_tasks.escaping import escape

OWN_LINE_KEY: Final = "internal"
"""The first key of the JSON lines that the worker itself logs."""
_MAX_BYTES: Final = 64 * 1024
_OUTPUT_LOG_PREFIX: Final = b'{"event":"job_'
_FAILURE: Final = re.compile(r"run ([\w-]+), attempt \d+: failed")
_COLOR: Final = re.compile(r"\x1b\[[0-9;:]*m")
"""Loggers such as structlog's ConsoleRenderer write colors even to a file. Escaped, they would bury the text."""
_INDENT: Final = " " * 10


class WorkerOutput:
    """Follows the log from its current end.

    Attributes:
        logged_runs: the IDs of runs whose failure it has printed, to avoid a second traceback.
    """

    def __init__(self, log: Path, write: Callable[[str], None]) -> None:
        self._log, self._write = log, write
        self.logged_runs = set[str]()
        self._offset = log.stat().st_size if log.exists() else 0

    def print_new_lines(self) -> None:
        """Print the complete lines added since the last call, except for the worker's own. Skip most of a flood."""
        try:
            size = self._log.stat().st_size
            start = self._offset if self._offset <= size else 0  # it was truncated
            skipped = max(0, size - start - _MAX_BYTES)
            with self._log.open("rb") as file:
                file.seek(start + skipped)
                data = file.read(_MAX_BYTES)
        except OSError:
            return
        *lines, unfinished = data.split(b"\n")
        self._offset = start + skipped + len(data) - (0 if skipped and not lines else len(unfinished))
        if skipped:
            lines[:1] = [f"… {self._log} has the full output".encode()]
        own = (b'{"%s": true' % OWN_LINE_KEY.encode(), _OUTPUT_LOG_PREFIX, ERROR_PREFIX.encode())
        shown = [line.decode(errors="replace").removesuffix("\r") for line in lines if not line.startswith(own)]
        if shown:
            self.logged_runs.update(_FAILURE.findall("\n".join(shown)))
            self._write("\n".join(_INDENT + escape(_COLOR.sub("", line)) for line in shown))
