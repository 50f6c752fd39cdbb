"""What waits for a sync, what shares one, and that none blocks the event loop."""

import asyncio
import os
import sqlite3
import threading
from contextlib import closing
from random import Random

import pytest
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.errors import LedgerBroken
from fencepost.worker.ledger import syncer
from fencepost.worker.ledger.disk_thread import DiskThread
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.row import (
    Acknowledge,
    Consume,
    Denied,
    Reserve,
    RowState,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.observation import release_when_durable
from fencepost.worker.outcome import Outcome, Receipt
from tests.support.ledger import BINDING, FrozenClock, open_ledger

CONSUME = Consume("i1", 7, 0.0, 30.0)
RECEIPT = StoreReceipt(Receipt("x", 1))
OUTCOME = StoreOutcome(Outcome(True, None, 0, 2))


class ManualDisk:
    """Runs a job only when the test finishes it."""

    def __init__(self):
        self.jobs = []

    def start(self, job, on_done):
        self.jobs.append((job, on_done))

    async def finish(self, fault=None):
        await settle()
        job, on_done = self.jobs.pop(0)
        job()
        on_done(fault)
        await settle()

    def close(self):
        pass


async def settle():
    for _ in range(5):
        await asyncio.sleep(0)


@pytest.fixture
def disk():
    return ManualDisk()


@pytest.fixture
def ledger(folder, disk, monkeypatch):
    monkeypatch.setattr(syncer, "LAZY_SYNC_S", 3600)
    with closing(open_with(folder, lambda: disk)) as opened:
        yield opened


def open_with(folder, runner):
    return Ledger.open(folder / "w1", worker="w1", clock=FrozenClock(), randomness=Random(1), runner=runner)


def reserve(ledger, run_id, kind="command"):
    return asyncio.ensure_future(ledger.step(run_id, 1, Reserve(replace(BINDING, run_id=run_id), "x", kind)))


async def launch(ledger, disk, run_id, kind="command"):
    reserve(ledger, run_id, kind)
    await disk.finish()
    consuming = asyncio.ensure_future(ledger.consume(run_id, 1, CONSUME, asked_mono_s=0))
    await disk.finish()
    assert isinstance(consuming.result(), LaunchCapability)


async def test_a_reservation_and_a_consumption_take_effect_only_once_synced(ledger, disk):
    reserving = reserve(ledger, "r1")
    await settle()
    assert (reserving.done(), ledger.unanswered()) == (False, ())
    await disk.finish()
    assert reserving.done()
    consuming = asyncio.ensure_future(ledger.consume("r1", 1, CONSUME, asked_mono_s=0, receipt=RECEIPT.receipt))
    await settle()
    again = asyncio.ensure_future(ledger.consume("r1", 1, CONSUME, asked_mono_s=0))
    await settle()
    assert (consuming.done(), ledger.row("r1", 1).state) == (False, RowState.RESERVED), (
        "a consumption must stay invisible until it is synced"
    )
    await disk.finish()
    assert (type(consuming.result()), type(again.result())) == (LaunchCapability, Denied)
    assert ledger.row("r1", 1).state is RowState.ACCEPTED


async def test_commits_made_during_a_sync_share_the_next_one(ledger, disk):
    reserving = []
    for run_id in ("r1", "r2", "r3"):
        reserving.append(reserve(ledger, run_id))
        await settle()
    await disk.finish()
    assert [each.done() for each in reserving] == [True, False, False]
    await disk.finish()
    assert ([each.done() for each in reserving], disk.jobs) == ([True] * 3, [])


async def test_a_local_result_waits_for_no_sync_and_its_keeper_is_released_after_one(ledger, disk):
    class Work:
        is_released = False

        def release(self):
            self.is_released = True

    await launch(ledger, disk, "r1")
    work = Work()
    async with asyncio.timeout(5):
        for command in (RECEIPT, OUTCOME, Acknowledge("recorded")):
            await ledger.step("r1", 1, command)
    release_when_durable(work, "command", ledger)
    assert (ledger.unanswered(), disk.jobs, work.is_released) == ((), [], False)
    reserve(ledger, "r2")
    await disk.finish()
    assert work.is_released


@pytest.mark.parametrize("kind", ["pod", "remote"])
async def test_the_receipt_of_work_that_survives_a_power_loss_is_synced(ledger, disk, kind):
    await launch(ledger, disk, "r1", kind)
    storing = asyncio.ensure_future(ledger.step("r1", 1, RECEIPT))
    await settle()
    assert not storing.done()
    await disk.finish()
    assert storing.done()


async def test_a_failed_sync_is_fatal_even_if_nothing_waits_for_it(ledger, disk, monkeypatch):
    await launch(ledger, disk, "r1")
    reserve(ledger, "r2").cancel()
    monkeypatch.setattr(syncer, "LAZY_SYNC_S", 0)
    await ledger.step("r1", 1, OUTCOME)
    await disk.finish(OSError(5, "Input/output error"))
    for call in (ledger.watch(), ledger.step("r1", 1, Acknowledge("recorded"))):
        with pytest.raises(LedgerBroken, match="Input/output error"):
            await call
    assert disk.jobs == [], "a failed sync must not be retried"


async def test_a_failed_sync_gives_no_capability(ledger, disk):
    reserve(ledger, "r1")
    await disk.finish()
    consuming = asyncio.gather(ledger.consume("r1", 1, CONSUME, asked_mono_s=0), return_exceptions=True)
    await disk.finish(OSError(5, "Input/output error"))
    assert [type(each) for each in await consuming] == [LedgerBroken]


async def test_a_restore_learned_during_a_checkpoint_precedes_a_queued_consumption(ledger, disk, folder):
    reserve(ledger, "r1")
    await disk.finish()
    deleting = asyncio.ensure_future(ledger.retention.delete_rows([]))
    consuming = asyncio.ensure_future(ledger.consume("r1", 1, CONSUME, asked_mono_s=0))
    await settle()
    newer = Lineage(BINDING.cluster_id, BINDING.generation + 1)
    assert ledger.adopt_lineage(newer, "restored") == [("r1", 1)]
    await disk.finish()
    await disk.finish()
    assert isinstance(consuming.result(), Denied)
    assert (deleting.done(), consuming.result().state) == (True, RowState.FENCED)
    ledger.close()
    with closing(open_ledger(folder / "w1")) as again:
        assert again.lineage == newer


async def test_syncs_and_checkpoints_run_in_the_thread_and_bound_the_wal(folder, monkeypatch):
    threads, connect = set(), sqlite3.connect
    monkeypatch.setattr(syncer, "WAL_BYTES", 64 << 10)
    ledger = open_with(folder, DiskThread)
    monkeypatch.setattr(os, "fdatasync", lambda _: threads.add(threading.current_thread().name))
    monkeypatch.setattr(sqlite3, "connect", lambda *args, **more: os.fdatasync(0) or connect(*args, **more))
    for number in range(40):
        await reserve(ledger, f"r{number}")
        assert (folder / "w1" / "ledger.db-wal").stat().st_size < 128 << 10
    await ledger.aclose()
    assert threads == {"fencepost-ledger"}
    with closing(open_ledger(folder / "w1")) as again:
        assert again.unanswered_count == 40


async def test_a_reader_that_pins_the_wal_does_not_make_every_sync_a_checkpoint(folder, monkeypatch):
    monkeypatch.setattr(syncer, "WAL_BYTES", 256 << 10)
    checkpoints, checkpoint = [], syncer.Syncer._checkpoint
    monkeypatch.setattr(syncer.Syncer, "_checkpoint", lambda *args: checkpoints.append(checkpoint(*args)))
    with closing(open_ledger(folder / "w1")) as ledger, closing(sqlite3.connect(folder / "w1" / "ledger.db")) as shell:
        shell.execute("BEGIN")
        shell.execute("SELECT * FROM attempt").fetchall()
        for number in range(40):
            await reserve(ledger, f"r{number}")
    assert 1 <= len(checkpoints) <= 3
