"""The effect of a submitted job: one line in a file, which shows how often it ran.

The peers' workers import this module too, so it uses only the standard library.
"""

import os
from collections import Counter
from functools import cache
from pathlib import Path
from typing import Final

from bench.support.processes import Failed

_FILE_NAME: Final = "effects.txt"
_DIGITS: Final = 9
"""Lines have one length, so the file's size gives their number."""


def record(order: int) -> None:
    """Append a job's number to the file in the worker's working directory."""
    os.write(_descriptor(), f"{order:0{_DIGITS}}\n".encode())


@cache
def _descriptor() -> int:
    return os.open(_FILE_NAME, os.O_WRONLY | os.O_APPEND)


class Effects:
    """Reads the effects of the workers that run in one directory, at no cost to the measured system."""

    def __init__(self, folder: Path) -> None:
        """Create or empty the file."""
        self._path = folder / _FILE_NAME
        self._path.write_bytes(b"")

    def count(self) -> int:
        return self._path.stat().st_size // (_DIGITS + 1)

    def last_s(self) -> float:
        """Return the Unix time of the last effect."""
        return self._path.stat().st_mtime

    def check_none_ran_twice(self) -> None:
        """Raise `Failed` if a job has more than one effect."""
        lines = self._path.read_bytes().split()
        if extra := len(lines) - len(set(lines)):
            raise Failed(f"no job may run twice; extra runs: {extra}")

    def check_each_ran_once(self, jobs: int) -> None:
        """Raise `Failed` unless the effects are exactly those of the jobs 0 to `jobs` - 1."""
        found = Counter(map(int, self._path.read_bytes().split()))
        expected = Counter(range(jobs))
        if found != expected:
            missing = (expected - found).total()
            extra = (found - expected).total()
            raise Failed(f"each of {jobs} jobs must run once; missing runs: {missing}, extra runs: {extra}")
