import asyncio
import threading
from pathlib import Path

import pytest

from fencepost.cluster.errors import FailStop
from fencepost.cluster.storage.flusher import FAST_S, SLOW_S, Flusher
from fencepost.cluster.storage.wal_flush import WalFlush
from tests.support.cycles import leaving_no_cycles
from tests.support.raft import ManualClock


async def threads_of(flusher: Flusher, clock: ManualClock, took_s: float, times: int) -> set[bool]:
    """Flush so often, each taking so long; return whether that was in the loop's thread."""
    seen = set()

    def flush() -> None:
        clock.mono += took_s
        seen.add(threading.current_thread() is threading.main_thread())

    for _ in range(times):
        await flusher.run(flush)
    return seen


async def test_a_fast_disk_is_flushed_in_the_loop() -> None:
    flusher = Flusher(clock := ManualClock())
    assert await threads_of(flusher, clock, SLOW_S / 2, 100) == {True}
    await flusher.close()


async def test_a_slow_disk_is_flushed_in_a_thread_and_one_that_recovers_in_the_loop_again() -> None:
    flusher = Flusher(clock := ManualClock())
    await threads_of(flusher, clock, 3 * SLOW_S, 10)
    assert await threads_of(flusher, clock, 3 * SLOW_S, 10) == {False}
    assert await threads_of(flusher, clock, (FAST_S + SLOW_S) / 2, 100) == {False}, "it does not go to and fro"
    await threads_of(flusher, clock, FAST_S / 10, 100)
    assert await threads_of(flusher, clock, FAST_S / 10, 10) == {True}
    await flusher.close()


async def test_one_slow_flush_does_not_mark_the_disk_slow() -> None:
    flusher = Flusher(clock := ManualClock())
    await threads_of(flusher, clock, SLOW_S * 5, 1)
    assert await threads_of(flusher, clock, SLOW_S / 10, 10) == {True}
    await flusher.close()


async def test_the_loop_runs_during_a_threaded_flush_and_close_waits_for_it() -> None:
    flusher, began, may_end = Flusher(ManualClock()), threading.Event(), threading.Event()
    ended = []
    flusher.off_loop = True

    def flush() -> None:
        began.set()
        may_end.wait()
        ended.append(True)

    flushing = asyncio.ensure_future(flusher.run(flush))
    await asyncio.to_thread(began.wait)
    flushing.cancel()  # as at the end of a process: the tick is cut short, the thread is not
    closing = asyncio.ensure_future(flusher.close())
    await asyncio.sleep(0)
    assert not ended
    assert not closing.done()
    may_end.set()
    await closing
    assert ended
    with pytest.raises(asyncio.CancelledError):
        await flushing


async def test_only_a_flush_that_outlasts_its_patience_is_announced_and_it_runs_once():
    flusher, may_end, announced, calls = Flusher(ManualClock()), threading.Event(), asyncio.Event(), []
    flusher.record_duration(1.0)
    flusher.on_finished = announced.set
    await flusher.run(lambda: None)
    assert not announced.is_set()

    def stalled():
        calls.append(may_end.wait())

    await flusher.run(stalled, patience_s=0)
    await flusher.run(stalled, patience_s=0)
    may_end.set()
    await announced.wait()
    await flusher.close()
    assert calls == [True]


@pytest.mark.parametrize("off_loop", [False, True])
async def test_a_flush_that_fails_reaches_the_loop(off_loop: bool) -> None:
    flusher = Flusher(ManualClock())
    flusher.off_loop = off_loop

    def flush() -> None:
        raise FailStop("the disk is gone")

    with pytest.raises(FailStop, match="the disk is gone"):
        await flusher.run(flush)
    await flusher.close()


def test_the_wal_is_opened_lazily_on_the_first_flush(tmp_path: Path) -> None:
    flush = WalFlush(tmp_path / "raft.db")
    with pytest.raises(FileNotFoundError):
        flush()
    (tmp_path / "raft.db-wal").write_bytes(b"frames")
    flush()
    flush.close()
    flush.close()


async def test_a_flush_in_the_thread_leaves_no_reference_cycle():
    flusher = Flusher(ManualClock())
    flusher.record_duration(60.0)
    with leaving_no_cycles():
        for _ in range(5):
            await flusher.run(lambda: None)
        await flusher.close()
