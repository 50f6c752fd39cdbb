"""Locks, validates and opens or creates the ledger's SQLite file.

The ledger records which attempts a worker has launched. That record is reliable only if one process writes it at a
time, it belongs to this worker, and its content is what was written. This module checks all three. The table `attempt`
has a row per attempt, and the table `ledger` has the *metadata*, as names and values.
It cannot detect a reverted or cloned data directory, which could show launched work as never launched. The failure
model assumes that a ledger is never reverted, and that copies never run concurrently.

Checksums on each row and on the metadata detect corruption. A corrupt row is ignored, so its attempt is not reported
and becomes Unknown; only a webhook is sent again. No other work is repeated: the cluster never reads a missing row as
"not launched", and grants no second permit to launch. SQLite's own check reads the whole file, so a large one gets it
only after a corrupt page was met.

`Unfit` means that the ledger cannot be opened. `LedgerBroken` stops a worker whose open ledger has failed.
"""

# ruff: noqa: S608 -- only constant column names are interpolated; values are always bound

import fcntl
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec

from fencepost.fsync import sync_folder
from fencepost.full_disk import full_disk_advice
from fencepost.log import get_logger
from fencepost.worker.errors import DataDirLocked, LedgerBroken, Unfit
from fencepost.worker.ledger import compact
from fencepost.worker.ledger.incarnation import random_id
from fencepost.worker.ledger.legacy import flag_live_attempts
from fencepost.worker.ledger.lineage import Lineage
from fencepost.worker.ledger.row import LedgerRow
from fencepost.worker.ports import Randomness
from fencepost.worker.protocol.history import Witnessed

FORMAT: Final = 3
"""The version of the file's layout, stored as SQLite's `user_version`."""
MAX_CHECKED_BYTES: Final = 8 << 20
"""A larger file is checked at startup only if `SUSPECT` exists."""
SUSPECT: Final = "ledger.suspect"

_SCHEMA: Final = (
    "CREATE TABLE ledger (name TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID",
    """CREATE TABLE attempt (
        run_id TEXT NOT NULL,
        attempt INTEGER NOT NULL,
        state TEXT NOT NULL,          -- as in body, for a person with a SQLite shell
        answered_ms INTEGER,          -- as in body, for the index
        body TEXT NOT NULL,           -- LedgerRow as JSON
        sum INTEGER,                  -- CRC-32 of all of that; NULL if format 2 has written it
        PRIMARY KEY (run_id, attempt)
    )""",  # a rowid table fits several bodies on a page; WITHOUT ROWID would need a page for each
    "CREATE INDEX unanswered ON attempt (run_id, attempt) WHERE answered_ms IS NULL",
    "CREATE INDEX answered ON attempt (answered_ms) WHERE answered_ms IS NOT NULL",
    "CREATE INDEX lost ON attempt (run_id, attempt) WHERE state = 'lost'",
)

LOCK: Final = "lock"
COPY_LOCK: Final = "copy.lock"
_LOCKS: Final = ((LOCK, fcntl.LOCK_EX),)
COPY_LOCKS: Final = ((COPY_LOCK, fcntl.LOCK_EX), (LOCK, fcntl.LOCK_SH))
"""The locks of an instance, one of several workers that share a credential. `COPY_LOCK` excludes other instances.

It shares `LOCK` with its isolated tasks, so that version 0.1 skips the ledger while one of them runs. An embedded
worker of that version would report every unfinished task in the ledger as dead.
"""
COLUMNS: Final = "run_id, attempt, state, answered_ms, body, sum"
SELECT_METADATA: Final = "SELECT name, value FROM ledger WHERE name != 'sum' ORDER BY name"
_SELECT_UNANSWERED: Final = f"SELECT {COLUMNS} FROM attempt WHERE answered_ms IS NULL ORDER BY run_id, attempt"
_SELECT_LOST: Final = f"SELECT {COLUMNS} FROM attempt WHERE state = 'lost' ORDER BY run_id, attempt"

_encoder: Final = msgspec.json.Encoder()
_decoder: Final = msgspec.json.Decoder(LedgerRow)
_log = get_logger("worker.ledger")

Stored = tuple[str, int, str, int | None, str, int | None]  # as `COLUMNS`


@dataclass(frozen=True, slots=True)
class OpenLedgerFile:
    """A locked ledger file and the state loaded from it.

    Attributes:
        locks: descriptors that lock the directory until they are closed.
        ledger_id: a random ID, generated when the file was created.
        start_count: the start counter, including this start.
        lineage: the ledger's cluster, and its generation, which rises with each restore from a backup.
        witnessed: the latest position seen in that generation's history. It exposes voters that were reverted.
        unanswered: rows without a final acknowledgement, by run ID (and so by time) and attempt.
        lost: rows whose outcome cannot be observed, acknowledged or not.
    """

    db: sqlite3.Connection
    locks: list[int]
    ledger_id: str
    start_count: int
    lineage: Lineage
    witnessed: Witnessed
    unanswered: Sequence[LedgerRow]
    lost: Sequence[LedgerRow]

    def close(self) -> None:
        """Close a file that no `Ledger` has taken over. The locks go last, so that a successor is the only writer."""
        self.db.close()
        while self.locks:
            os.close(self.locks.pop())


def open_file(data_dir: Path, worker: str, randomness: Randomness, *, is_copy: bool = False) -> OpenLedgerFile:
    """Lock a data directory, open, migrate or create its ledger, and increment its start counter. Raises Unfit.

    Args:
        is_copy: the worker is an instance (see `COPY_LOCKS`).
    """
    path = data_dir / "ledger.db"
    required_locks = COPY_LOCKS if is_copy else _LOCKS
    with ExitStack() as on_failure:
        # Lock first. A second process would take the running attempts of the first for those of a crashed worker.
        locks = []
        for name, mode in required_locks:
            lock = acquire_lock(data_dir, name, mode)
            on_failure.callback(os.close, lock)
            locks.append(lock)
        try:
            _check_existing(path, worker)  # before any write, so that a rejected file stays as it was
            _make_private(path)
            # The event loop uses the connection, but other threads may open and close it.
            db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
            on_failure.callback(db.close)
            opened = _initialize_and_load(db, locks, worker, randomness)
            (data_dir / SUSPECT).unlink(missing_ok=True)  # the check that it requested has passed
            # Both the ledger and its directory may be new, and would vanish in a power loss.
            sync_folder(data_dir)
            sync_folder(data_dir.parent)
        except msgspec.ValidationError as fault:
            # The row passed its checksum, so it is not corrupt, and skipping it would discard real evidence.
            raise Unfit(f"{path} contains an attempt from a newer version ({fault}): run that version") from fault
        except (sqlite3.Error, UnicodeDecodeError, OSError, msgspec.MsgspecError) as fault:
            advice = _open_error_advice(fault, data_dir)
            raise Unfit(f"{path} cannot be used as a ledger ({one_line(fault)}): {advice}") from fault
        on_failure.pop_all()  # the caller now owns the connection and the locks
    return opened


def legacy_lineage(data_dir: Path) -> Lineage | None:
    """Return the cluster ID and generation of an old-format ledger, or None. Raises Unfit if the folder is in use.

    This changes nothing. `open_file` would migrate the ledger, after which the old release could no longer open it. A
    starting worker therefore calls this first, and waits until that cluster's voters have been migrated.
    """
    path = data_dir / "ledger.db"
    # This hides no fault, because `open_file` reports a ledger that cannot be read.
    with suppress(sqlite3.Error, OSError, ValueError), ExitStack() as held:
        if not path.exists():
            return None
        lock = acquire_lock(data_dir, LOCK, fcntl.LOCK_EX)
        held.callback(os.close, lock)
        db = held.enter_context(open_read_only(path))
        if 0 < read_format(db) < FORMAT:
            metadata = dict(db.execute("SELECT name, value FROM ledger"))
            return Lineage(metadata.get("cluster_id", ""), int(metadata.get("generation", 0)))
    return None


def mark_if_corrupt(data_dir: Path, fault: Exception) -> None:
    """After an error that reports a corrupt page, have the next start check the whole file.

    A large file is not checked otherwise, so the worker would restart, take more work and fail on that page again.
    """
    error_name = getattr(fault, "sqlite_errorname", "")
    if error_name.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
        with suppress(OSError):  # the caller must still report the original error
            (data_dir / SUSPECT).touch(0o600)


def write_failure(data_dir: Path, fault: Exception) -> LedgerBroken:
    """Return the error that stops the worker after a failed write or sync, and apply `mark_if_corrupt`."""
    mark_if_corrupt(data_dir, fault)
    details = (str(fault), full_disk_advice(data_dir))
    why = "; ".join(detail for detail in details if detail)
    return LedgerBroken(f"a write to the ledger failed: {why}")


def one_line(fault: Exception) -> str:
    """Return an error's message as one line. SQLite may quote a statement of several."""
    return " ".join(str(fault).split())


def _open_error_advice(fault: Exception, data_dir: Path) -> str:
    """Return the fix for a ledger that cannot be opened."""
    if isinstance(fault, sqlite3.OperationalError | OSError):
        # The ledger itself is probably intact, so the operator must not be advised to abandon it.
        fix = full_disk_advice(data_dir) or "check free disk space and write permissions"
        return f"{fix}. Keep the directory: with another data_dir, this worker's unfinished jobs become Unknown"
    return "repair it or use another data_dir"


def encode_row(run_id: str, attempt: int, row: LedgerRow) -> Stored:
    """Encode a row as the values of `COLUMNS`, including its checksum."""
    state = str(row.state)
    body = _encoder.encode(row).decode()
    checksum = _row_checksum(run_id, attempt, state, row.answered_ms, body)
    return run_id, attempt, state, row.answered_ms, body, checksum


def decode_valid_rows(found: Iterable[Stored]) -> list[LedgerRow]:
    """Decode stored rows. One that fails its checksum is logged and skipped, because it could report a false result."""
    rows = []
    for stored in found:
        run_id, attempt, _, _, body, _ = stored
        if is_intact(stored):
            rows.append(_decoder.decode(body))
        else:
            _log.error("ignored a corrupt ledger row; its attempt is unknown", run_id=run_id, attempt=attempt)
    return rows


def is_intact(stored: Stored) -> bool:
    """Return whether a stored row shows no sign of corruption."""
    run_id, attempt, state, answered_ms, body, checksum = stored
    is_text = isinstance(body, str)  # corruption can turn a text column into bytes
    if not is_text:
        return False
    if checksum is None:
        return True  # formats before 3 had no checksums
    return checksum == _row_checksum(run_id, attempt, state, answered_ms, body)


def read_format(db: sqlite3.Connection) -> int:
    """Return the file's format; 0 if no ledger was ever committed to it."""
    version: int = db.execute("PRAGMA user_version").fetchone()[0]
    return version


def read_metadata_entry(db: sqlite3.Connection, name: str) -> str | None:
    """Return one metadata value, or None. This does not verify the checksum; `_check_existing` does."""
    found = db.execute("SELECT value FROM ledger WHERE name = ?", (name,)).fetchone()
    return None if found is None else found[0]


def update_metadata_checksum(db: sqlite3.Connection) -> None:
    """Call this in every transaction that changes the metadata, or the next start rejects the file as corrupt."""
    db.execute("INSERT OR REPLACE INTO ledger VALUES ('sum', ?)", (_metadata_checksum(db),))


def write_lineage(db: sqlite3.Connection, lineage: Lineage) -> None:
    """Store the cluster ID and restore generation. Both entries exist in every opened ledger (`_migrate`).

    The caller holds a transaction, and must call `update_metadata_checksum` in it.
    """
    entries = [(lineage.cluster_id, "cluster_id"), (str(lineage.generation), "generation")]
    db.executemany("UPDATE ledger SET value = ? WHERE name = ?", entries)


def write_witnessed(db: sqlite3.Connection, generation: int, witnessed: Witnessed) -> None:
    """Store the position seen in the cluster's history, labelled with its restore generation.

    An earlier release may advance the generation and leave this entry as it is. Without the label, the old position
    would then make the restored cluster look as if its voters had been reverted.
    """
    value = _encoder.encode({generation: witnessed}).decode()
    db.execute("INSERT OR REPLACE INTO ledger VALUES ('witnessed', ?)", (value,))


def _metadata_checksum(db: sqlite3.Connection) -> str:
    """Return the CRC-32 of all other metadata entries. Their order and repr are part of the stored format."""
    entries = tuple(db.execute(SELECT_METADATA).fetchall())
    return str(crc32(repr(entries).encode(errors="replace")))


def _row_checksum(run_id: str, attempt: int, state: str, answered_ms: int | None, body: str) -> int:
    """Return the CRC-32 of all of a row's columns, so that corruption cannot attach its body to another attempt."""
    header = f"{run_id}/{attempt}/{state}/{answered_ms}"
    header_checksum = crc32(header.encode(errors="replace"))
    return crc32(body.encode(errors="replace"), header_checksum)


def unusable_directory(data_dir: Path, fault: OSError) -> Unfit:
    """Return the error for a data directory that cannot be created or opened."""
    is_missing = isinstance(fault, FileNotFoundError)
    fix = f"create or mount {data_dir.parent}" if is_missing else "make it a directory that this user can write"
    return Unfit(f"data_dir {data_dir} cannot be used: {fault.strerror}; {fix}")


def acquire_lock(data_dir: Path, name: str, mode: int) -> int:
    """Lock a file in the data directory and return its descriptor. The kernel releases the lock if the process dies.

    Raises:
        DataDirLocked: another process has the lock. This never waits for it.
        Unfit: the directory is unusable, or cannot be locked.
    """
    try:
        # The parent is not created. It may be a volume that is not mounted yet, and that holds the real ledger.
        data_dir.mkdir(mode=0o700, exist_ok=True)
        # O_CLOEXEC keeps a job that outlives the worker from inheriting the lock.
        lock = os.open(data_dir / name, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as fault:
        raise unusable_directory(data_dir, fault) from fault
    try:
        fcntl.flock(lock, mode | fcntl.LOCK_NB)
    except OSError as fault:
        os.close(lock)
        if not isinstance(fault, BlockingIOError | PermissionError):  # a lock emulated by fcntl may give EACCES
            raise Unfit(f"data_dir {data_dir} cannot be locked: {fault.strerror}; use a local file system") from fault
        raise DataDirLocked(f"data_dir {data_dir} is in use by another process: stop that one first") from fault
    return lock


def _make_private(path: Path) -> None:
    """Create the ledger file if it is missing, and hide its files from other users: rows hold job output."""
    # SQLite would create it with a wider mode. New WAL files inherit the mode of the database.
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    for suffix in ("", "-wal", "-shm"):
        with suppress(FileNotFoundError):
            path.with_name(path.name + suffix).chmod(0o600)


@contextmanager
def open_read_only(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a ledger without changing any file, even if a crash has left a write-ahead log (WAL).

    The caller holds the folder's lock, so SQLite needs neither its own locks nor a WAL index on disk.
    """
    wal = path.with_name(path.name + "-wal")
    has_wal = wal.exists() and wal.stat().st_size > 0
    # `immutable` creates no WAL, but would ignore the commits in an existing one. `unix-none` reads them without locks.
    options = "vfs=unix-none" if has_wal else "immutable=1"
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&{options}", uri=True)) as db:
        db.execute("PRAGMA locking_mode = EXCLUSIVE")  # keeps the WAL index in memory
        yield db


def check_format(path: Path, version: int) -> None:
    """Raise Unfit for a newer format, which may record launches in a way that this version would overlook."""
    if version > FORMAT:
        raise Unfit(f"{path} has format {version} but this version supports {FORMAT}: upgrade Fencepost")


def _check_existing(path: Path, worker: str) -> None:
    """Raise Unfit if an existing ledger is too new, another worker's or corrupt. Opens it read-only."""
    if not path.exists() or path.stat().st_size == 0:
        return  # a new ledger gets a new ID, so it cannot use the permits of a deleted or emptied one
    with open_read_only(path) as db:
        version = read_format(db)
        check_format(path, version)
        if version == 0:
            # A ledger gets its tables and its format in one commit, so these tables are another program's.
            if _has_tables(db):
                raise Unfit(f"{path} is not a ledger: use another data_dir")
            return  # its creation was interrupted, and it is empty
        name = read_metadata_entry(db, "worker")
        if name is None:
            raise Unfit(f"{path} is corrupt (the worker name is missing): check the disk, and use another data_dir")
        # Attempts are bound to a worker's name, so their results could not be reported under another.
        if name != worker:
            raise Unfit(f"{path} is the ledger of worker {name!r}, not of {worker!r}: give each its own data_dir")
        if _has_corrupt_page(db, path) or _has_corrupt_metadata(db, version):
            raise Unfit(f"{path} is corrupt: check the disk, and use another data_dir")


def _has_tables(db: sqlite3.Connection) -> bool:
    """Return whether the file has any schema. Only a file without one is made into a new ledger."""
    return db.execute("SELECT 1 FROM sqlite_schema").fetchone() is not None


def _has_corrupt_page(db: sqlite3.Connection, path: Path) -> bool:
    """Return whether SQLite's check finds a corrupt page, which would otherwise stop the worker after it took work."""
    is_large = path.stat().st_size > MAX_CHECKED_BYTES
    if is_large and not path.with_name(SUSPECT).exists():
        return False  # the check would slow every start, and each row's checksum is still verified when it is read
    verdict: str = db.execute("PRAGMA integrity_check(1)").fetchone()[0]
    return verdict != "ok"


def _has_corrupt_metadata(db: sqlite3.Connection, version: int) -> bool:
    """Return whether the metadata fails its checksum. It identifies the ledger, so it cannot be skipped."""
    stored = db.execute("SELECT value FROM ledger WHERE name = 'sum'").fetchone()
    if version != FORMAT or stored is None:
        return False  # earlier formats maintain no checksum
    return bool(stored[0] != _metadata_checksum(db))


def _initialize_and_load(
    db: sqlite3.Connection, locks: list[int], worker: str, randomness: Randomness
) -> OpenLedgerFile:
    """Durably create or migrate the schema and increment the start counter, and load the unanswered and lost rows."""
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA synchronous = FULL")
    db.execute("PRAGMA secure_delete = ON")  # a result or traceback can quote the job's arguments

    # One transaction, so that neither a crash nor a row that cannot be decoded leaves a half-migrated ledger.
    db.execute("BEGIN IMMEDIATE")
    if not _has_tables(db):
        _create_tables(db, worker, randomness)
    if read_format(db) < FORMAT:
        _migrate(db)
    db.execute(compact.SCHEMA)
    # By this counter the cluster tells the current process from its predecessors, whose messages may arrive late.
    db.execute("UPDATE ledger SET value = CAST(value AS INTEGER) + 1 WHERE name = 'life'")
    update_metadata_checksum(db)
    metadata = dict(db.execute("SELECT name, value FROM ledger").fetchall())
    unanswered = decode_valid_rows(db.execute(_SELECT_UNANSWERED))
    lost = decode_valid_rows(db.execute(_SELECT_LOST))
    # This also syncs what a crashed process left unsynced, so every loaded row is durable before it is reported.
    db.execute("COMMIT")

    # From here on, `Syncer` syncs and checkpoints, so that SQLite does neither on the event loop.
    db.execute("PRAGMA synchronous = NORMAL")
    db.execute("PRAGMA wal_autocheckpoint = 0")

    lineage = Lineage(metadata["cluster_id"], int(metadata["generation"]))
    by_generation = msgspec.json.decode(metadata.get("witnessed", "{}"), type=dict[int, Witnessed])
    return OpenLedgerFile(
        db=db,
        locks=locks,
        ledger_id=metadata["id"],
        start_count=int(metadata["life"]),
        lineage=lineage,
        witnessed=by_generation.get(lineage.generation, Witnessed()),
        unanswered=unanswered,
        lost=lost,
    )


def _create_tables(db: sqlite3.Connection, worker: str, randomness: Randomness) -> None:
    """Create an empty ledger, which `_migrate` completes in the same transaction."""
    for statement in _SCHEMA:
        db.execute(statement)
    # The ID is random, so that a ledger which replaces a deleted one cannot report on that one's attempts.
    metadata = [("id", random_id(randomness)), ("worker", worker), ("life", "0")]
    db.executemany("INSERT INTO ledger (name, value) VALUES (?, ?)", metadata)


def _migrate(db: sqlite3.Connection) -> None:
    """Bring a new or older ledger to `FORMAT`, within the caller's transaction. Each step adds only what is missing."""
    # Format 1 kept its cluster and generation only in its rows. Left blank, they would let it join any cluster.
    copy_from_rows = (
        "INSERT OR IGNORE INTO ledger"
        " SELECT :name, COALESCE(MAX(json_extract(body, '$.binding.' || :name)), :default) FROM attempt"
    )
    db.execute(copy_from_rows, {"name": "cluster_id", "default": ""})
    db.execute(copy_from_rows, {"name": "generation", "default": "0"})
    has_checksums = db.execute("SELECT 1 FROM pragma_table_info('attempt') WHERE name = 'sum'").fetchone()
    if not has_checksums:
        db.execute("ALTER TABLE attempt ADD COLUMN sum INTEGER")
    flag_live_attempts(db)
    db.execute(f"PRAGMA user_version = {FORMAT}")
