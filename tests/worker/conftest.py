from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.clock import VirtualLoop
from tests.support.commands import kill_all
from tests.support.memory_disk import MEMORY_DISK
from tests.support.worker import World


@pytest.fixture
def loop() -> Iterator[VirtualLoop]:
    """A virtual-time event loop, which the test must run itself."""
    loop = VirtualLoop()
    yield loop
    loop.close()


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder on a fast disk, since every commit is synced."""
    with TemporaryDirectory(dir=MEMORY_DISK) as name:
        yield Path(name)


@pytest.fixture
async def kill_leftovers(folder: Path) -> AsyncIterator[None]:
    """Kill commands left by a failed test, so that they cannot affect other tests."""
    yield
    kill_all(folder)


@pytest.fixture
def world(loop: VirtualLoop, folder: Path) -> World:
    """A worker's fake environment on `loop`, with its ledger in `folder`."""
    return World(loop, folder / "w1")
