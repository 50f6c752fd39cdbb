"""Stored output stays within its limits, and only that of settled attempts is evicted."""

import asyncio
import os
from contextlib import closing
from itertools import count
from types import SimpleNamespace

import pytest

from fencepost.worker.engine.output_folder import OutputFolder, OutputLimits
from fencepost.worker.ledger.row import EVICTED, Acknowledge, Consume, MarkLost, Reserve, StoreOutcome
from fencepost.worker.outcome import Outcome
from fencepost.worker.output.output_retention import OutputRetention, eviction_cause
from tests.support.clock import VirtualClock
from tests.support.fake_owner import claim
from tests.support.worker import START_MS

MIB = 1 << 20
SETTLED = (StoreOutcome(Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=9)), Acknowledge("recorded"))


def disk(free_mib=4_000, total_mib=5_120, inodes=10**5, total_inodes=10**6):
    return SimpleNamespace(f_frsize=MIB, f_bavail=free_mib, f_blocks=total_mib, f_favail=inodes, f_files=total_inodes)


class Store:
    def __init__(self, loop, data_dir, ledger, seconds=None):
        self.loop, self.data_dir, self.ledger = loop, data_dir, ledger
        self.folder, self._seconds = OutputFolder(data_dir / "output"), seconds or count(1)

    async def put(self, run_id, commands=SETTLED, files=("out",)):
        directory = self.folder.directory(run_id, 1)
        directory.mkdir(parents=True)
        for name in files:
            (directory / name).write_bytes(b"x" * 100_000)
            os.utime(directory / name, (written_s := next(self._seconds), written_s))
        binding = claim((run_id, 1), incarnation="i1", ledger="l1").binding
        steps = (Reserve(binding, "x1"), Consume("i1", 7, 1.0, 60.0), *commands)
        await self.ledger.steps([((run_id, 1), command) for command in steps])

    def retain(self, limits, before=(), during=(), measure=lambda _: disk()):
        async def scenario():
            for arguments in before:
                await self.put(*arguments)
            retention = OutputRetention(self.data_dir, self.ledger, limits, VirtualClock(START_MS, self.loop), measure)
            task = asyncio.create_task(retention.run())
            await asyncio.sleep(2)
            for arguments in during:
                await self.put(*arguments)
            await asyncio.sleep(2)
            assert task.cancel()
            await asyncio.wait([task])

        self.loop.run_until_complete(scenario())
        return self.stored()

    def stored(self):
        return "".join(sorted(run_id for run_id, _ in self.folder.attempts()))


@pytest.fixture
def store(loop, world):
    with closing(world.open()) as ledger:
        yield Store(loop, world.data_dir, ledger)


@pytest.mark.parametrize("limits", [OutputLimits(max_bytes=350_000), OutputLimits(max_files=7)])
@pytest.mark.parametrize(("before", "during"), [("zkcmab", ""), ("zkcm", "ab"), ("", "zkcmab")])
def test_the_output_that_finished_first_is_evicted_and_its_row_says_so(store, limits, before, during):
    assert store.retain(limits, before, during) == "abm"
    assert [store.ledger.row(run_id, 1).outcome.output_loss for run_id in "zkcmab"] == [EVICTED] * 3 + [""] * 3


def test_files_that_an_outcome_may_still_need_are_never_deleted(store):
    files = ("out", "request.json", "result.json")
    states = {
        "a": (),
        "b": SETTLED[:1],
        "c": (MarkLost("why"), Acknowledge("recorded")),
        "d": (MarkLost("why", quiet=True), Acknowledge("recorded")),
        "e": SETTLED,
    }
    attempts = [(run_id, commands, files) for run_id, commands in states.items()]
    assert store.retain(OutputLimits(1, 1), attempts, measure=lambda _: disk(0)) == "abc"
    assert all((store.folder.directory(run_id, 1) / name).exists() for run_id in "abc" for name in files)
    assert all(store.ledger.row(run_id, 1) for run_id in states)


def test_the_request_and_result_of_a_settled_task_are_deleted(store):
    attempts = [
        ("a", SETTLED, ("request.json", "result.json", "process_lock")),
        ("b", SETTLED, ("request.json", "out")),
    ]
    assert store.retain(OutputLimits(), attempts) == "b"
    assert [path.name for path in store.folder.directory("b", 1).iterdir()] == ["out"]


@pytest.mark.parametrize("left", [lambda n: disk(free_mib=322 - n), lambda n: disk(inodes=2_002 - n)])
def test_a_short_disk_evicts_only_until_it_has_room(store, left):
    assert store.retain(OutputLimits(), "abcde", measure=lambda _: left(len(store.stored()))) == "de"


def test_eviction_is_recorded_in_a_compact_row(store):
    store.retain(OutputLimits(), "ab")
    assert store.loop.run_until_complete(store.ledger.retention.compact_oldest(keep=0, limit=9)) == 2
    assert store.retain(OutputLimits(max_files=2)) == "b"
    assert [store.ledger.row(run_id, 1).outcome.output_loss for run_id in "ab"] == [EVICTED, ""]


@pytest.mark.parametrize(
    ("found", "is_recent", "cause"),
    [
        (disk(200), False, "low disk space"),
        (disk(200), True, ""),
        (disk(90), True, "low disk space"),
        (disk(200, total_mib=300), False, ""),
        (disk(90, total_mib=128), False, "low disk space"),
        (disk(inodes=100), True, "few free inodes"),
        (disk(inodes=0, total_inodes=0), False, ""),
    ],
)
def test_what_counts_as_a_short_disk(found, is_recent, cause):
    assert eviction_cause(1, 1, OutputLimits(), found, is_recent=is_recent) == cause
