"""A voter's garbage collections stay short while its memory grows."""

import asyncio
import subprocess
import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from fencepost.process.voter import garbage_collection
from fencepost.process.voter.garbage_collection import MIDDLE_COLLECTIONS, YOUNG_OBJECTS

PROGRAM = """
import gc
from fencepost.process.voter.garbage_collection import limit_collection_pauses

def print_examined(phase, info):
    if phase == "start":
        print(sum(len(gc.get_objects(generation)) for generation in range(info["generation"] + 1)))

limit_collection_pauses()
gc.callbacks.append(print_examined)
problems = [[] for _ in range(300_000)]
gc.callbacks.clear()
"""


@pytest.mark.processes
def test_no_collection_examines_more_objects_as_they_accumulate():
    output = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=True, timeout=60).stdout
    assert max(map(int, output.split())) < 3 * YOUNG_OBJECTS


async def test_a_full_collection_runs_only_when_it_is_due_and_announced(monkeypatch):
    steps, counts = [], [MIDDLE_COLLECTIONS, MIDDLE_COLLECTIONS - 1]

    @asynccontextmanager
    async def long_work():
        steps.append("announced")
        yield
        raise asyncio.CancelledError

    collector = SimpleNamespace(get_count=lambda: (0, 0, counts.pop()), collect=lambda: steps.append("collected"))
    monkeypatch.setattr(garbage_collection, "gc", collector)
    monkeypatch.setattr(garbage_collection, "CHECK_EVERY_S", 0)
    with pytest.raises(asyncio.CancelledError):
        await garbage_collection.announce_full_collections(long_work)
    assert (steps, counts) == (["announced", "collected"], [])
