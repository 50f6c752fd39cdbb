"""Keeps simulated disks in memory. The simulation decides which writes survive a crash, so fsync is irrelevant."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.explore.raft_faults.recording import files_watched
from tests.explore.raft_faults.world import World
from tests.support.memory_disk import MEMORY_DISK


@pytest.fixture
def tmp_path() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(dir=MEMORY_DISK) as home:
        yield Path(home)


@pytest.fixture(autouse=True)
def _watched() -> Iterator[None]:
    """Record file operations in every test."""
    with files_watched():
        yield


@pytest.fixture(autouse=True)
def _close_live_voters(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Close the raw descriptors of the simulated voters that are still running when a test ends."""
    worlds, init = [], World.__init__

    def tracked_init(world, *args, **kwargs):
        init(world, *args, **kwargs)
        worlds.append(world)

    monkeypatch.setattr(World, "__init__", tracked_init)
    yield
    for process in (each for world in worlds for each in world.live.values()):
        process.log._wal_flush.close()
        process.log._mark.close()
