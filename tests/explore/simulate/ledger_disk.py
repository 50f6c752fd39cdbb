"""A worker's disk: syncs take virtual time or stall, and a power loss keeps any prefix of the unsynced commits."""

import os
import sqlite3
import sys
from pathlib import Path
from random import Random

from fencepost.worker.ledger.file import COLUMNS, decode_valid_rows
from tests.explore.raft_faults.power import zero_filled
from tests.explore.simulate.hosts import CrashInjector, Killed
from tests.explore.simulate.loop import Lifetime, Loop

WAL_HEADER, FRAME_HEADER, FRAME = 32, 24, 24 + 4096
SYNC_S = (0.0, 0.0002, 0.002, 0.03)
STALLS = 0.005  # share of the syncs on a disk that stalls
STALL_S = (0.2, 1.5)
WAL_BYTES = (64 << 10, 512 << 10)


def open_rows(db: sqlite3.Connection):
    return decode_valid_rows(db.execute(f"SELECT {COLUMNS} FROM attempt WHERE answered_ms IS NULL"))


class LedgerDisk:
    """Implements `DiskRunner` for an open ledger. A job takes effect at the end of its virtual duration.

    Attributes:
        reservations: the IDs of those that a completed sync has found.
        consumed: the attempts that a completed sync has found in that state.
    """

    def __init__(self, loop: Loop, lifetime: Lifetime, fuse: CrashInjector, folder: Path, random: Random, may_stall):
        self._loop, self._lifetime, self._fuse, self._folder, self._random = loop, lifetime, fuse, folder, random
        self._may_stall = may_stall
        self._sync_s = random.choice(SYNC_S)
        self.reservations, self.consumed = set(), set()

    def attach(self, db: sqlite3.Connection) -> None:
        """Start tracking a ledger that was just opened, and so is durable."""
        self._db, self._index = db, os.open(self._folder / "ledger.db-shm", os.O_RDONLY)
        self._durable_frames = self._wal_position()[1]

    def start(self, job, on_done) -> None:
        stalls = self._random.random() < STALLS and self._may_stall()
        duration_s = self._random.uniform(*STALL_S) if stalls else self._sync_s * self._random.uniform(0.5, 1.5)
        rows = open_rows(self._db)
        self._loop.after(duration_s, self._lifetime, self._finish, job, on_done, self._wal_position(), rows)

    def _finish(self, job, on_done, started_at: tuple[bytes, int], rows) -> None:
        """Run the job. A sync covers only the frames that were written before it started."""
        try:
            try:
                self._fuse.disk_operation(OSError(5, "Input/output error"))
            except OSError as fault:
                on_done(fault)
                return
            job()
            salt, frames = self._wal_position()
            self._durable_frames = started_at[1] if salt == started_at[0] else frames
            self.reservations.update(row.reservation for row in rows)
            self.consumed.update(
                (row.binding.run_id, row.binding.attempt) for row in rows if row.state.value == "consumed"
            )
            self._fuse.crash_point()
            on_done(None)
        except Killed:
            return

    def _wal_position(self) -> tuple[bytes, int]:
        """Return the WAL's salt, which changes when it restarts, and its number of committed frames."""
        header = os.pread(self._index, 48, 0)
        return header[32:40], int.from_bytes(header[16:20], sys.byteorder)

    def files_after_power_loss(self) -> dict[str, bytes]:
        """Return the contents of the ledger's files if the power failed now. The WAL may keep its length."""
        written = self._wal_position()[1]
        kept = self._random.choice((self._durable_frames, self._random.randint(self._durable_frames, written)))
        files = {name: (self._folder / name).read_bytes() for name in ("ledger.db", "ledger.db-wal")}
        wal, end = files["ledger.db-wal"], WAL_HEADER + kept * FRAME
        tail = Random(f"{kept} {written}")  # of its own, so that saved plans draw the same numbers
        torn = zero_filled(end + tail.randrange(FRAME_HEADER + 1), wal)
        files["ledger.db-wal"] = tail.choice((wal[:end], torn))
        return files

    def close(self) -> None:
        if self._index >= 0:
            os.close(self._index)
        self._index = -1
