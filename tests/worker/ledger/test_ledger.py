import asyncio
import errno
import hashlib
import shutil
import sqlite3
import threading
from contextlib import closing
from pathlib import Path
from random import Random
from unittest import mock

import pytest
from msgspec.structs import replace

from fencepost.worker.capability import LaunchCapability
from fencepost.worker.errors import LedgerBroken, Unfit
from fencepost.worker.ledger.disk_thread import DiskThread
from fencepost.worker.ledger.file import FORMAT
from fencepost.worker.ledger.ledger import Ledger
from fencepost.worker.ledger.row import (
    Acknowledge,
    Consume,
    Denied,
    Done,
    Fence,
    Reason,
    RecordStop,
    Reserve,
    RowState,
    StoreOutcome,
    StoreReceipt,
)
from fencepost.worker.outcome import Outcome, Receipt
from fencepost.worker.protocol import Binding
from tests.support.ledger import BINDING, FrozenClock, open_ledger

CONSUME = Consume("i1", 7, 1.0, 60.0)


def contents(data_dir: Path) -> dict[str, str]:
    return {
        path.name: hashlib.sha256(path.read_bytes()).hexdigest()
        for path in data_dir.iterdir()
        if path.name not in {"ledger.db-shm", "ledger.db-wal"}
    }


async def test_a_row_survives_and_the_ledger_keeps_its_identity(folder: Path) -> None:
    first = open_ledger(folder / "w1")
    await first.step("r1", 1, Reserve(BINDING, "x1"))
    kept = first.id
    first.close()
    again = open_ledger(folder / "w1")
    row = again.row("r1", 1)
    assert again.id == kept
    assert row is not None
    assert (row.state, row.reservation, row.binding) == (RowState.RESERVED, "x1", BINDING)
    again.close()


async def test_only_its_owner_can_read_the_files(folder: Path) -> None:
    (folder / "w1").mkdir()
    (folder / "w1" / "ledger.db").touch(mode=0o644)
    for _ in range(2):  # one made by an earlier version, then one of its own
        ledger = open_ledger(folder / "w1")
        await ledger.step("r1", 1, Reserve(BINDING, "x1"))
        modes = {path.name: path.stat().st_mode & 0o777 for path in (folder / "w1").iterdir()}
        assert modes == dict.fromkeys(("ledger.db", "ledger.db-shm", "ledger.db-wal", "lock"), 0o600)
        ledger.close()
        (folder / "w1" / "ledger.db").unlink()


def test_sqlite_neither_syncs_nor_checkpoints_in_a_commit(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    (level,) = ledger._db.connection.execute("PRAGMA synchronous").fetchone()
    (mode,) = ledger._db.connection.execute("PRAGMA journal_mode").fetchone()
    (pages,) = ledger._db.connection.execute("PRAGMA wal_autocheckpoint").fetchone()
    assert (level, mode, pages) == (1, "wal", 0)
    ledger.close()


async def test_a_permit_yields_only_one_capability_even_across_restarts(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    await ledger.step("r1", 1, Reserve(BINDING, "x1"))
    assert isinstance(await ledger.consume("r1", 1, CONSUME, asked_mono_s=0), LaunchCapability)
    assert await ledger.consume("r1", 1, CONSUME, asked_mono_s=0) == Denied(Reason.ILLEGAL_MOVE, RowState.CONSUMED)
    ledger.close()
    again = open_ledger(folder / "w1")
    assert await again.consume("r1", 1, CONSUME, asked_mono_s=0) == Denied(Reason.ILLEGAL_MOVE, RowState.CONSUMED)
    assert await again.step("r1", 1, Reserve(BINDING, "x2")) == Denied(Reason.ILLEGAL_MOVE, RowState.CONSUMED)
    assert await again.consume("r9", 1, CONSUME, asked_mono_s=0) == Denied(Reason.ILLEGAL_MOVE, None), (
        "a permit must not be consumed without a reservation"
    )
    again.close()


async def test_a_fence_or_a_stop_before_consumption_leaves_no_capability(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    for attempt, command in ((1, Fence("why")), (2, RecordStop())):
        await ledger.step("r1", attempt, Reserve(BINDING, "x1"))
        await ledger.step("r1", attempt, command)
        assert await ledger.consume("r1", attempt, CONSUME, asked_mono_s=0) == Denied(
            Reason.ILLEGAL_MOVE, RowState.FENCED
        )
    ledger.close()


async def test_a_failed_write_breaks_the_ledger_and_gives_no_capability(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    await ledger.step("r1", 1, Reserve(BINDING, "x1"))
    ledger._db.connection.execute(
        "CREATE TEMP TRIGGER full BEFORE UPDATE ON main.attempt BEGIN SELECT RAISE(FAIL, 'full'); END"
    )
    with pytest.raises(LedgerBroken, match="full"):
        await ledger.consume("r1", 1, CONSUME, asked_mono_s=0)
    ledger.close()
    again = open_ledger(folder / "w1")
    row = again.row("r1", 1)
    assert row is not None
    assert row.state is RowState.RESERVED
    again.close()


def on_disk(data_dir: Path) -> dict[str, str]:
    """Return the state of each run's row as any other process would find it now."""
    with closing(sqlite3.connect(data_dir / "ledger.db")) as db:
        return dict(db.execute("SELECT run_id, state FROM attempt"))


def bindings(count: int) -> list[Binding]:
    return [replace(BINDING, run_id=f"r{n}") for n in range(count)]


async def test_concurrent_steps_share_one_commit_and_wait_for_it(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    commits: list[str] = []
    ledger._db.connection.set_trace_callback(
        lambda statement: commits.append(statement) if statement == "COMMIT" else None
    )

    async def launch(binding: Binding) -> None:
        await ledger.step(binding.run_id, 1, Reserve(binding, "x1"))
        assert on_disk(folder / "w1")[binding.run_id] == "reserved"
        assert isinstance(await ledger.consume(binding.run_id, 1, CONSUME, asked_mono_s=0), LaunchCapability)
        assert on_disk(folder / "w1")[binding.run_id] == "consumed"

    await asyncio.gather(*(launch(binding) for binding in bindings(50)))
    assert len(commits) == 2
    ledger.close()


async def test_several_attempts_share_a_page_of_the_file(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    keys = [(binding.run_id, 1) for binding in bindings(100)]
    long = replace(BINDING, occurrence="x" * 500)  # the ids of life are longer than those of these tests
    end = StoreOutcome(Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=2))
    await ledger.steps([(key, Reserve(long, "x1")) for key in keys])
    for command in (CONSUME, StoreReceipt(Receipt("x" * 100, 1)), end, Acknowledge("recorded")):
        await ledger.steps([(key, command) for key in keys])
    ledger.close()
    assert (folder / "w1" / "ledger.db").stat().st_size < 2_500 * len(keys), "rows must share pages"


async def test_a_failed_write_fails_all_waiters(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    await ledger.steps([((binding.run_id, 1), Reserve(binding, "x1")) for binding in bindings(3)])
    ledger._db.connection.execute("PRAGMA query_only = ON")
    asked = (ledger.consume(binding.run_id, 1, CONSUME, asked_mono_s=0) for binding in bindings(3))
    found = await asyncio.gather(*asked, return_exceptions=True)
    assert [type(each) for each in found] == [LedgerBroken] * 3
    assert {row.state for row in ledger.unanswered()} == {RowState.RESERVED}, "a failed write must not be cached"
    ledger.close()


async def test_a_cancelled_waiter_does_not_block_a_shared_commit(folder: Path) -> None:
    ledger = open_ledger(folder / "w1")
    steps = [asyncio.ensure_future(ledger.step(each.run_id, 1, Reserve(each, "x1"))) for each in bindings(3)]
    await asyncio.sleep(0)
    steps[0].cancel()
    steps[1].cancel()
    first, second, third = await asyncio.gather(*steps, return_exceptions=True)
    assert isinstance(first, asyncio.CancelledError)
    assert isinstance(second, asyncio.CancelledError)
    assert third == Done()
    assert on_disk(folder / "w1") == dict.fromkeys(("r0", "r1", "r2"), "reserved")
    ledger.close()


@pytest.mark.parametrize("seed", range(10))
async def test_in_memory_rows_match_the_file_after_a_restart(folder: Path, seed: int) -> None:
    random, ledger = Random(seed), open_ledger(folder / "w1")
    outcome = Outcome(succeeded=True, reason=None, exit_code=0, ended_ms=9)
    ways = (
        CONSUME,
        Fence("why"),
        RecordStop(),
        StoreReceipt(Receipt("x", 4)),
        StoreOutcome(outcome),
        Acknowledge("recorded"),
    )
    for _ in range(20):
        chosen = random.choices(bindings(6), k=random.randrange(1, 9))
        asked = [
            [((each.run_id, 1), command) for command in (Reserve(each, "x1"), *random.choices(ways, k=3))]
            for each in chosen
        ]
        await asyncio.gather(*(ledger.steps(each) for each in asked))
    known = {row.binding.run_id: row for row in ledger.unanswered()}
    every = [ledger.row(each.run_id, 1) for each in bindings(6)]
    ledger.close()
    again = open_ledger(folder / "w1")
    assert {row.binding.run_id: row for row in again.unanswered()} == known
    assert [again.row(each.run_id, 1) for each in bindings(6)] == every
    again.close()


async def test_only_old_acknowledged_rows_are_offered_and_deleted(folder: Path) -> None:
    clock = FrozenClock()
    ledger = open_ledger(folder / "w1", clock=clock)
    for attempt in (1, 2, 3):
        await ledger.step("r1", attempt, Reserve(BINDING, "x"))
        await ledger.step("r1", attempt, Fence("why"))
    clock.now_ms = 5_000
    await ledger.step("r1", 1, Acknowledge("fenced"))
    clock.now_ms = 6_000
    await ledger.step("r1", 2, Acknowledge("fenced"))
    assert [row.answered_ms for row in ledger.retention.answered_rows(before_ms=6_000, limit=10)] == [5_000]
    assert [row.answered_ms for row in ledger.retention.answered_rows(before_ms=9_000, limit=1)] == [5_000]
    await ledger.retention.delete_rows([("r1", 1), ("r1", 3), ("r1", 9)])
    assert [ledger.row("r1", n) is not None for n in (1, 2, 3)] == [False, True, True], "unreported rows must stay"
    assert [row.binding.run_id for row in ledger.unanswered()] == ["r1"]
    ledger.close()


def test_two_processes_do_not_share_a_directory(folder: Path) -> None:
    first = open_ledger(folder / "w1")
    before = contents(folder / "w1")
    with pytest.raises(Unfit, match="in use by another process"):
        open_ledger(folder / "w1")
    assert contents(folder / "w1") == before
    first.close()
    open_ledger(folder / "w1").close()


def test_another_workers_ledger_is_refused_unchanged(folder: Path) -> None:
    open_ledger(folder / "w1").close()
    before = contents(folder / "w1")
    with pytest.raises(Unfit, match="'w1', not of 'w2'"):
        open_ledger(folder / "w1", worker="w2")
    assert contents(folder / "w1") == before


@pytest.mark.parametrize("index", [True, False], ids=["killed", "power lost"])
async def test_another_workers_ledger_is_refused_unchanged_after_a_crash_too(folder: Path, *, index: bool) -> None:
    live = open_ledger(folder / "w1")
    await live.step("r1", 1, Reserve(BINDING, "x1"))
    shutil.copytree(folder / "w1", folder / "left")
    live.close()
    assert (folder / "left" / "ledger.db-wal").stat().st_size > 0
    if not index:
        (folder / "left" / "ledger.db-shm").unlink()
    before = {path.name: path.read_bytes() for path in (folder / "left").iterdir()}
    with pytest.raises(Unfit, match="'w1', not of 'w2'"):  # who it belongs to stands in the WAL only
        open_ledger(folder / "left", worker="w2")
    assert {path.name: path.read_bytes() for path in (folder / "left").iterdir()} == before
    again = open_ledger(folder / "left")
    assert again.row("r1", 1) is not None
    again.close()


def test_a_newer_format_is_refused_unchanged(folder: Path) -> None:
    open_ledger(folder / "w1").close()
    with sqlite3.connect(folder / "w1" / "ledger.db") as db:
        db.execute(f"PRAGMA user_version = {FORMAT + 1}")
    db.close()
    before = contents(folder / "w1")
    with pytest.raises(Unfit, match="upgrade Fencepost"):
        open_ledger(folder / "w1")
    assert contents(folder / "w1") == before


@pytest.mark.parametrize("content", [b"this is not a database, and long enough to be looked at" * 40])
def test_a_file_that_is_not_a_ledger_is_refused_unchanged(folder: Path, content: bytes) -> None:
    (folder / "w1").mkdir()
    (folder / "w1" / "ledger.db").write_bytes(content)
    with pytest.raises(Unfit, match="cannot be used as a ledger"):
        open_ledger(folder / "w1")
    assert (folder / "w1" / "ledger.db").read_bytes() == content


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ("body = '{'", "cannot be used as a ledger"),
        (
            "body = json_set(body, '$.state', 'paused')",
            "from a newer version .*: run that version",
        ),
    ],
)
async def test_a_ledger_with_a_row_that_cannot_be_read_is_refused_unchanged(
    folder: Path, change: str, why: str
) -> None:
    ledger = open_ledger(folder / "w1")
    await ledger.step("r1", 1, Reserve(BINDING, "x1"))
    ledger._db.connection.execute(f"UPDATE attempt SET {change}, sum = NULL")
    ledger.close()
    before = contents(folder / "w1")
    with pytest.raises(Unfit, match=why):
        open_ledger(folder / "w1")
    assert contents(folder / "w1") == before


def test_another_database_is_refused(folder: Path) -> None:
    (folder / "w1").mkdir()
    with sqlite3.connect(folder / "w1" / "ledger.db") as db:
        db.execute("CREATE TABLE something (else_ TEXT)")
    db.close()
    with pytest.raises(Unfit, match="is not a ledger"):
        open_ledger(folder / "w1")


def test_an_empty_file_from_an_interrupted_start_is_initialized(folder: Path) -> None:
    (folder / "w1").mkdir()
    (folder / "w1" / "ledger.db").touch()
    open_ledger(folder / "w1").close()


def test_a_folder_that_cannot_be_created_gives_a_one_line_error(folder: Path) -> None:
    (folder / "file").touch()
    with pytest.raises(Unfit, match="cannot be used"):
        open_ledger(folder / "file" / "w1")
    with pytest.raises(Unfit, match=r"No such file or directory; create or mount .*/missing$"):
        open_ledger(folder / "missing" / "w1")


async def test_a_row_that_is_not_text_is_skipped(folder: Path) -> None:
    """A byte that says of what type a value is may change like any other."""
    ledger = open_ledger(folder / "w1")
    await ledger.step("r1", 1, Reserve(BINDING, "x1"))
    await ledger.step("r1", 2, Reserve(BINDING, "x2"))
    ledger.close()
    with closing(sqlite3.connect(folder / "w1" / "ledger.db", isolation_level=None)) as db:
        db.execute("UPDATE attempt SET body = CAST(body AS BLOB) WHERE attempt = 1")
    again = open_ledger(folder / "w1")
    assert [row.reservation for row in again.unanswered()] == ["x2"]
    again.close()


@pytest.mark.parametrize(
    ("failing", "error"),
    [
        ("threading.Thread.start", RuntimeError("can't start new thread")),
        ("fencepost.worker.ledger.ledger.Syncer", OSError(errno.EMFILE, "Too many open files")),
    ],
)
def test_an_open_that_hits_a_resource_limit_leaves_the_ledger_unlocked(folder, failing, error):
    threads = set(threading.enumerate())
    with mock.patch(failing, side_effect=error), pytest.raises(type(error)):
        Ledger.open(folder, worker="w1", clock=FrozenClock(), randomness=Random(1), runner=DiskThread)

    with closing(open_ledger(folder)) as ledger:
        assert ledger.start_count == 2
    assert set(threading.enumerate()) <= threads
