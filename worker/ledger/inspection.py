"""Reads the ledger of another worker instance on a shared volume, without changing it.

A ledger, a worker's durable record of attempts, is *unused* while no process holds its lock. Each function here holds
that lock while it reads, so it never sees a write in progress. Once the lock is released, the result only helps to
choose a ledger: whoever opens that ledger reads its rows again before acting on them.

A row is *unanswered* until the cluster acknowledges its final report. It is *lost* if its result is unknown, and then
also *quiet* if its work has provably stopped.
"""

# ruff: noqa: S608 -- only constant column names and conditions are interpolated

import fcntl
import os
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final

import msgspec

from fencepost.worker.errors import DataDirLocked, Unfit
from fencepost.worker.ledger import file
from fencepost.worker.ledger.row import Key, LedgerRow

_SELECT_UNSETTLED: Final = (
    "SELECT run_id, attempt FROM attempt WHERE answered_ms IS NULL UNION ALL"
    " SELECT run_id, attempt FROM attempt WHERE state = 'lost' AND json_extract(body, '$.quiet') IS NOT 1"
)
"""The attempts that have something left to report, or may still be running. It must agree with `Ledger.is_settled`."""


class Backlog(Enum):
    """The most urgent work that an unused ledger has for the process that takes it."""

    UNREPORTED = auto()
    LOST = auto()  # reported as lost, but a late outcome or a proof of its stop may still resolve it
    NONE = auto()


@dataclass(frozen=True, slots=True)
class UnusedLedger:
    """What a ledger held while no process had it.

    Attributes:
        start_count: its start counter. If that is the same at the next read, no process has opened the ledger in between.
        lost: the lost rows that have no outcome.
    """

    cluster_id: str
    start_count: int
    unanswered: Sequence[LedgerRow]
    lost: Sequence[LedgerRow]


def read_backlog(data_dir: Path) -> Backlog:
    """Return the backlog of an instance's ledger; NONE if it is in use or unreadable.

    A starting instance ranks ledgers by it. NONE is no proof that a ledger may be deleted.
    """
    # This hides no fault, because opening the ledger reports it.
    with suppress(Unfit, sqlite3.Error, OSError, ValueError), _inspect_instance(data_dir) as db:
        if db.execute("SELECT 1 FROM attempt WHERE answered_ms IS NULL").fetchone():
            return Backlog.UNREPORTED
        if db.execute(_SELECT_UNSETTLED).fetchone():
            return Backlog.LOST
    return Backlog.NONE


def read_unused_ledger(data_dir: Path, worker: str) -> UnusedLedger | None:
    """Read an instance's ledger; None if it is in use, was never created or is another worker's.

    Raises:
        Unfit: it is unreadable, or from a newer version.
    """
    path = data_dir / "ledger.db"
    try:
        if not _has_ledger(data_dir):
            return None
        with _inspect_instance(data_dir) as db:
            version = file.read_format(db)
            file.check_format(path, version)
            if version != file.FORMAT:
                return None  # its creation was interrupted, or it needs a migration, which would change it
            metadata = dict(db.execute(file.SELECT_METADATA))
            if metadata.get("worker") != worker:
                return None
            unanswered = _select_intact_rows(db, "answered_ms IS NULL")
            lost = _select_intact_rows(db, "state = 'lost'")
        return UnusedLedger(
            cluster_id=metadata["cluster_id"],
            start_count=int(metadata["life"]),
            unanswered=unanswered,
            lost=[row for row in lost if row.outcome is None],
        )
    except DataDirLocked:
        return None
    except (sqlite3.Error, OSError, ValueError, KeyError, TypeError, msgspec.MsgspecError) as fault:
        why = file.one_line(fault)
        raise Unfit(f"{path} cannot be read ({why}): check the disk, permissions and Fencepost version") from fault


@contextmanager
def hold_unused_ledger(data_dir: Path, worker: str) -> Iterator[frozenset[Key]]:
    """Lock an instance's ledger for the block, and yield the attempts that are unanswered or may still be running.

    The lock keeps that set true while the caller deletes the output of other attempts. This works on a full disk.

    Raises:
        Unfit: the ledger is in use, missing, unreadable, newer or not this worker's.
    """
    with ExitStack() as held:
        try:
            if not _has_ledger(data_dir):
                raise Unfit(f"{data_dir} is not the directory of an instance")
            db = held.enter_context(_inspect_instance(data_dir))
            # In a newer format, the query below could miss attempts whose files are still needed.
            if file.read_metadata_entry(db, "worker") != worker or file.read_format(db) > file.FORMAT:
                raise Unfit(f"{data_dir} belongs to another worker or a newer version")
            unsettled = frozenset(db.execute(_SELECT_UNSETTLED))
        except (sqlite3.Error, OSError, ValueError) as fault:
            raise Unfit(f"the ledger in {data_dir} cannot be read: {fault}") from fault
        yield unsettled  # outside the `try`, so that the caller's own errors are not blamed on the ledger


def _has_ledger(data_dir: Path) -> bool:
    """Return whether a directory holds a ledger. A symbolic link does not count: it may lead out of the volume."""
    return not data_dir.is_symlink() and (data_dir / "ledger.db").exists()


def _select_intact_rows(db: sqlite3.Connection, condition: str) -> list[LedgerRow]:
    """Return the rows that match a constant SQL condition. Corrupt ones are not logged, because scans repeat often.

    Skipping one is safe: the cluster never takes a missing row as proof that nothing launched.
    """
    found = db.execute(f"SELECT {file.COLUMNS} FROM attempt WHERE {condition}")
    return file.decode_valid_rows(row for row in found if file.is_intact(row))


@contextmanager
def _inspect_instance(data_dir: Path) -> Iterator[sqlite3.Connection]:
    """Take the locks that an instance would, and open its ledger read-only. Raises DataDirLocked if it is in use."""
    with ExitStack() as held:
        for name, mode in file.COPY_LOCKS:
            lock = file.acquire_lock(data_dir, name, mode)
            held.callback(os.close, lock)
            # Closing is not enough: if the application has forked, the child's descriptor would keep the lock.
            held.callback(fcntl.flock, lock, fcntl.LOCK_UN)
        yield held.enter_context(file.open_read_only(data_dir / "ledger.db"))
