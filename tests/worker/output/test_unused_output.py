"""A short disk also evicts the output of unused instances, in one order with the running instance's own."""

import asyncio
import fcntl
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from random import Random

import pytest

from fencepost.worker.engine.output_folder import OutputFolder, OutputLimits
from fencepost.worker.ledger import copies
from fencepost.worker.ledger.row import EVICTED, Acknowledge, MarkLost
from fencepost.worker.output import unused_output
from fencepost.worker.output.output_retention import OutputRetention
from fencepost.worker.output.unused_output import UnusedOutput
from tests.support.ledger import FrozenClock
from tests.support.tasks import until
from tests.worker.output.test_output_retention import SETTLED, Store, disk


class Volume:
    """Three instances that share a directory. The first keeps running, and the others stop when a test says so."""

    def __init__(self, root):
        self.root, self.opened, self._seeds, seconds = root, [], count(), count(1)
        self.own, *self.others = (Store(None, *reversed(self.start()), seconds) for _ in range(3))
        self.unused = UnusedOutput(self.own.data_dir, self.own.ledger, FrozenClock(), Random(0))

    def start(self, credential="web"):
        options = {"clock": FrozenClock(), "randomness": Random(next(self._seeds))}
        ledger, folder = copies.open_instance(self.root, credential=credential, **options)
        self.opened.append(ledger)
        return ledger, folder

    def scale_down(self):
        for each in self.others:
            each.ledger.close()

    def stored(self):
        return "".join(sorted(each.name.partition(".")[0] for each in self.root.glob("*/output/*/*")))

    async def retain(self, room_for, limits=OutputLimits()):  # noqa: B008 - immutable
        """Run until eviction pauses, on a disk that is short while more than `room_for` attempts have output."""
        paused = []

        class Retention(OutputRetention):
            async def _evict_batch(self):
                paused.append(not await super()._evict_batch())
                return not paused[-1]

        def measure(_):
            return disk(free_mib=0 if len(self.stored()) > room_for else 4_000)

        retention = Retention(self.own.data_dir, self.own.ledger, limits, FrozenClock(), measure, self.unused)
        task = asyncio.create_task(retention.run())
        await until(lambda: any(paused) or task.done())
        assert task.cancel()
        await asyncio.wait([task])
        return self.stored()


@pytest.fixture
async def volume(folder, monkeypatch):
    monkeypatch.setattr(unused_output, "_LOCK_PAUSE_S", 0)
    made = Volume(folder)
    yield made
    for each in made.opened:
        each.close()


@pytest.mark.parametrize(("room_for", "kept"), [(6, "abcdef"), (4, "cdef"), (2, "ef"), (0, "")])
async def test_the_oldest_output_on_the_volume_is_evicted_until_there_is_room(volume, room_for, kept):
    stores = [volume.others[0], volume.own, volume.others[1]] * 2
    for store, run_id in zip(stores, "abcdef", strict=True):
        await store.put(run_id)
    volume.scale_down()
    assert await volume.retain(room_for) == kept
    ledgers = [volume.own.ledger, volume.start()[0], volume.start()[0]]
    losses = {row.binding.run_id: row.outcome.output_loss for each in ledgers for row in each.rows_of_runs("abcdef")}
    assert losses == {run_id: "" if run_id in kept else EVICTED for run_id in "abcdef"}


async def test_the_limits_of_one_instance_do_not_evict_the_output_of_another(volume):
    await volume.others[0].put("a")
    await volume.own.put("b")
    volume.scale_down()
    assert await volume.retain(9, OutputLimits(1, 1)) == "a"


async def test_files_that_an_outcome_may_still_need_are_kept(volume):
    acknowledged = Acknowledge("recorded")
    states = (), SETTLED[:1], (MarkLost("why"), acknowledged), (MarkLost("why", quiet=True), acknowledged), SETTLED
    for run_id, commands in zip("abcde", states, strict=True):
        await volume.others[0].put(run_id, commands)
    volume.scale_down()
    assert await volume.retain(0) == "abc"


@pytest.mark.parametrize("reason", ["running", "starting", "other_credential", "unreadable"])
async def test_a_directory_that_may_be_needed_is_left_alone(volume, reason):
    await volume.own.put("b")
    if reason == "other_credential":
        await Store(None, *reversed(volume.start("batch"))).put("a")
        volume.opened[-1].close()
    else:
        await volume.others[0].put("a")
    if reason != "running":
        volume.scale_down()
    if reason == "unreadable":
        (volume.others[0].data_dir / "ledger.db").write_bytes(b"x" * 4_096)
    starting = os.open(volume.root, os.O_RDONLY)
    if reason == "starting":
        fcntl.flock(starting, fcntl.LOCK_SH)
    assert await volume.retain(0) == "a"
    os.close(starting)


@pytest.mark.parametrize("change", ["still running", "has a late result"])
async def test_an_instance_that_started_after_the_scan_keeps_its_output(volume, change):
    await volume.others[0].put("a", (MarkLost("why", quiet=True), Acknowledge("recorded")))
    volume.others[0].ledger.close()
    await volume.unused.scan()
    assert volume.unused.oldest_ms is not None
    ledger, _ = volume.start()
    if change == "has a late result":
        with closing(ledger):
            await ledger.step("a", 1, SETTLED[0])
    assert await volume.retain(0) == "a"


async def test_an_instance_that_starts_during_an_eviction_still_takes_the_ledger(volume, monkeypatch):
    await volume.others[0].put("a")
    await volume.others[0].put("b", SETTLED[:1])
    volume.scale_down()
    delete, starts = OutputFolder.delete, []
    with ThreadPoolExecutor() as pool:

        def delete_during_a_start(output, *key):
            with copies.exclude_starts(volume.root) as could_start:
                starts.append((could_start, pool.submit(volume.start)))
            delete(output, *key)

        monkeypatch.setattr(OutputFolder, "delete", delete_during_a_start)
        assert await volume.retain(0) == "b"
    ((could_start, start),) = starts
    assert (could_start, start.result()[1]) == (False, volume.others[0].data_dir)
