"""Keeps simulated disks in memory. The simulation decides which writes survive a crash, so fsync is irrelevant."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.explore.raft_faults.recording import files_watched

MEMORY = Path("/dev/shm")


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as home:
        yield Path(home)


@pytest.fixture(autouse=True)
def _watched() -> Iterator[None]:
    """Record file operations in every test."""
    with files_watched():
        yield
