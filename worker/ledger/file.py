"""Locks, validates and opens or creates the ledger's SQLite file.

Checksums on each row and on the metadata detect corruption. A corrupt row is ignored, so its attempt is not reported
and becomes Unknown. SQLite's own check reads the whole file, so a large one gets it only after a corrupt page was met.
"""

# ruff: noqa: S608 -- only constant column names are interpolated; values are always bound

import fcntl
import os
import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import Final
from zlib import crc32

import msgspec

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
_COPY_LOCKS: Final = ((COPY_LOCK, fcntl.LOCK_EX), (LOCK, fcntl.LOCK_SH))
"""An instance shares `LOCK` with its isolated tasks, so that version 0.1 skips the ledger while one of them runs.

An embedded worker of that version would report every unfinished task in the ledger as dead.
"""
COLUMNS: Final = "run_id, attempt, state, answered_ms, body, sum"
_METADATA: Final = "SELECT name, value FROM ledger WHERE name != 'sum' ORDER BY name"
_SELECT_UNSETTLED: Final = (
    "SELECT run_id, attempt FROM attempt WHERE answered_ms IS NULL UNION ALL"
    " SELECT run_id, attempt FROM attempt WHERE state = 'lost' AND json_extract(body, '$.quiet') IS NOT 1"
)

_encoder: Final = msgspec.json.Encoder()
_decoder: Final = msgspec.json.Decoder(LedgerRow)
_log = get_logger("worker.ledger")

Stored = tuple[str, int, str, int | None, str, int | None]  # as `COLUMNS`


class Backlog(Enum):
    """The most urgent work that an unused ledger has for the process that takes it."""

    UNREPORTED = auto()
    LOST = auto()  # reported as lost, but a late outcome or a proof of its stop may still resolve it
    NONE = auto()


@dataclass(frozen=True, slots=True)
class OpenLedgerFile:
    """A locked ledger file and the state loaded from it.

    Attributes:
        locks: descriptors that lock the directory until they are closed.
        ledger_id: a random ID, generated when the file was created.
        life: the start counter, including this start.
        unanswered: rows without a final acknowledgement, by run ID (and so by time) and attempt.
        lost: rows whose outcome cannot be observed, acknowledged or not.
    """

    db: sqlite3.Connection
    locks: Sequence[int]
    ledger_id: str
    life: int
    lineage: Lineage
    witnessed: Witnessed
    unanswered: Sequence[LedgerRow]
    lost: Sequence[LedgerRow]


@dataclass(frozen=True, slots=True)
class UnusedLedger:
    """What a ledger held while no process had it, as in `OpenLedgerFile`. `lost` omits rows that have an outcome."""

    cluster_id: str
    life: int
    unanswered: Sequence[LedgerRow]
    lost: Sequence[LedgerRow]


def open_file(data_dir: Path, worker: str, randomness: Randomness, *, is_copy: bool = False) -> OpenLedgerFile:
    """Lock a data directory, open, migrate or create its ledger, and increment its start counter. Raises Unfit."""
    path = data_dir / "ledger.db"
    with ExitStack() as undoing:
        locks = []
        for name, mode in _COPY_LOCKS if is_copy else _LOCKS:
            locks.append(_acquire_lock(data_dir, name, mode))
            undoing.callback(os.close, locks[-1])
        try:
            _check_existing(path, worker)
            _make_private(path)
            db = undoing.enter_context(closing(sqlite3.connect(path, isolation_level=None, check_same_thread=False)))
            opened = _initialize_and_load(db, locks, worker, randomness)
            (data_dir / SUSPECT).unlink(missing_ok=True)
            _sync_folder(data_dir)
        except msgspec.ValidationError as fault:
            raise Unfit(f"{path} contains an attempt from a newer version ({fault}): run that version") from fault
        except (sqlite3.Error, UnicodeDecodeError, OSError, msgspec.MsgspecError) as fault:
            why = " ".join(str(fault).split())  # SQLite may quote a statement of several lines
            raise Unfit(f"{path} cannot be used as a ledger ({why}): {_open_error_advice(fault, data_dir)}") from fault
        undoing.pop_all()
    return opened


def legacy_lineage(data_dir: Path) -> Lineage | None:
    """Return the cluster ID and generation of an old-format ledger, or None. Raises Unfit if the folder is in use."""
    path = data_dir / "ledger.db"
    # `open_file` reports a ledger that cannot be read.
    with suppress(sqlite3.Error, OSError, ValueError), ExitStack() as held:
        if path.exists():
            held.callback(os.close, _acquire_lock(data_dir, LOCK, fcntl.LOCK_EX))
            db = held.enter_context(_open_read_only(path))
            if 0 < db.execute("PRAGMA user_version").fetchone()[0] < FORMAT:
                values = dict(db.execute("SELECT name, value FROM ledger"))
                return Lineage(values.get("cluster_id", ""), int(values.get("generation", 0)))
    return None


def read_backlog(data_dir: Path) -> Backlog:
    """Return the backlog of an instance's ledger; NONE if it is in use or unreadable. Does not change the ledger."""
    # `open_file` reports a ledger that cannot be read.
    with suppress(Unfit, sqlite3.Error, OSError, ValueError), _inspect_instance(data_dir) as db:
        if db.execute("SELECT 1 FROM attempt WHERE answered_ms IS NULL").fetchone():
            return Backlog.UNREPORTED
        if db.execute(_SELECT_UNSETTLED).fetchone():
            return Backlog.LOST
    return Backlog.NONE


def read_unused_ledger(data_dir: Path, worker: str) -> UnusedLedger | None:
    """Read an instance's ledger without changing it; None if it is in use, was never created or is another worker's.

    Raises:
        Unfit: it is unreadable, or from a newer version.
    """
    path = data_dir / "ledger.db"
    try:
        if data_dir.is_symlink() or not path.exists():
            return None
        with _inspect_instance(data_dir) as db:
            (version,) = db.execute("PRAGMA user_version").fetchone()
            _check_format(path, version)
            values = dict(db.execute(_METADATA)) if version == FORMAT else {}
            if values.get("worker") != worker:
                return None
            conditions = "answered_ms IS NULL", "state = 'lost'"
            unanswered, lost = (
                decode_valid_rows(filter(_is_intact, db.execute(f"SELECT {COLUMNS} FROM attempt WHERE {each}")))
                for each in conditions
            )
        lost = [row for row in lost if row.outcome is None]
        return UnusedLedger(values["cluster_id"], int(values["life"]), unanswered, lost)
    except DataDirLocked:
        return None
    except (sqlite3.Error, OSError, ValueError, KeyError, TypeError, msgspec.MsgspecError) as fault:
        why = " ".join(str(fault).split())
        raise Unfit(f"{path} cannot be read ({why}): check the disk, permissions and Fencepost version") from fault


@contextmanager
def hold_unused_ledger(data_dir: Path, worker: str) -> Iterator[frozenset[tuple[str, int]]]:
    """Lock an instance's directory, and yield the attempts that are not `Ledger.is_settled`. Works on a full disk.

    Raises:
        Unfit: the ledger is in use, missing, unreadable, newer or not this worker's.
    """
    with ExitStack() as held:
        try:
            if data_dir.is_symlink() or not (data_dir / "ledger.db").exists():
                raise Unfit(f"{data_dir} is not the directory of an instance")
            db = held.enter_context(_inspect_instance(data_dir))
            owner = db.execute("SELECT value FROM ledger WHERE name = 'worker'").fetchone()
            if owner != (worker,) or db.execute("PRAGMA user_version").fetchone()[0] > FORMAT:
                raise Unfit(f"{data_dir} belongs to another worker or a newer version")
            unsettled = frozenset(db.execute(_SELECT_UNSETTLED))
        except (sqlite3.Error, OSError, ValueError) as fault:
            raise Unfit(f"the ledger in {data_dir} cannot be read: {fault}") from fault
        yield unsettled


@contextmanager
def _inspect_instance(data_dir: Path) -> Iterator[sqlite3.Connection]:
    """Lock an instance's directory and open its ledger read-only. Raises DataDirLocked if it is in use."""
    with ExitStack() as held:
        for name, mode in _COPY_LOCKS:
            held.callback(os.close, lock := _acquire_lock(data_dir, name, mode))
            held.callback(fcntl.flock, lock, fcntl.LOCK_UN)  # closing is not enough if the application has forked
        yield held.enter_context(_open_read_only(data_dir / "ledger.db"))


def mark_if_corrupt(data_dir: Path, fault: Exception) -> None:
    """After an error that reports a corrupt page, have the next start check the whole file."""
    if getattr(fault, "sqlite_errorname", "").startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB")):
        with suppress(OSError):
            (data_dir / SUSPECT).touch(0o600)


def write_failure(data_dir: Path, fault: Exception) -> LedgerBroken:
    """Return the error for a failed write or sync, after `mark_if_corrupt`."""
    mark_if_corrupt(data_dir, fault)
    why = "; ".join(filter(None, (str(fault), full_disk_advice(data_dir))))
    return LedgerBroken(f"a write to the ledger failed: {why}")


def _open_error_advice(fault: Exception, data_dir: Path) -> str:
    """Return the fix for a ledger that cannot be opened."""
    if isinstance(fault, sqlite3.OperationalError | OSError):
        fix = full_disk_advice(data_dir) or "check free disk space and write permissions"
        return f"{fix}. Keep the directory: with another data_dir, this worker's unfinished jobs become Unknown"
    return "repair it or use another data_dir"


def encode_row(run_id: str, attempt: int, row: LedgerRow) -> Stored:
    """Encode a row as the values of `COLUMNS`, including its checksum."""
    state, body = row.state.value, _encoder.encode(row).decode()
    return run_id, attempt, state, row.answered_ms, body, _row_checksum(run_id, attempt, state, row.answered_ms, body)


def decode_valid_rows(found: Iterable[Stored]) -> list[LedgerRow]:
    """Decode stored rows, logging and skipping those that fail their checksum."""
    rows = []
    for row in found:
        if _is_intact(row):
            rows.append(_decoder.decode(row[-2]))
        else:
            _log.error("ignored a corrupt ledger row; its attempt is unknown", run_id=row[0], attempt=row[1])
    return rows


def _is_intact(row: Stored) -> bool:
    values, body, checksum = row[:-1], row[-2], row[-1]
    # Corruption can also turn a text column into bytes.
    return isinstance(body, str) and checksum in {None, _row_checksum(*values)}


def update_metadata_checksum(db: sqlite3.Connection) -> None:
    """Update the metadata checksum. Call it in the transaction that changes the metadata."""
    db.execute("INSERT OR REPLACE INTO ledger VALUES ('sum', ?)", (str(_checksum(db.execute(_METADATA).fetchall())),))


def write_witnessed(db: sqlite3.Connection, generation: int, witnessed: Witnessed) -> None:
    """Store what was seen in a generation. Earlier releases keep this entry, but may advance the generation."""
    value = _encoder.encode({generation: witnessed}).decode()
    db.execute("INSERT OR REPLACE INTO ledger VALUES ('witnessed', ?)", (value,))


def _checksum(values: Sequence[object]) -> int:
    """Return the CRC-32 of the ledger's metadata rows, computed from their repr."""
    return crc32(repr(tuple(values)).encode(errors="replace"))


def _row_checksum(run_id: str, attempt: int, state: str, answered_ms: int | None, body: str) -> int:
    """Return a row's CRC-32. This runs on every write, so it avoids reformatting the body."""
    of = f"{run_id}/{attempt}/{state}/{answered_ms}"
    return crc32(body.encode(errors="replace"), crc32(of.encode(errors="replace")))


def unusable_directory(data_dir: Path, fault: OSError) -> Unfit:
    """Return the error for a data directory that cannot be created or opened."""
    is_missing = isinstance(fault, FileNotFoundError)
    fix = f"create or mount {data_dir.parent}" if is_missing else "make it a directory that this user can write"
    return Unfit(f"data_dir {data_dir} cannot be used: {fault.strerror}; {fix}")


def _acquire_lock(data_dir: Path, name: str, mode: int) -> int:
    """Lock a file in the data directory and return its descriptor. Creates the directory, but not its parent.

    Raises Unfit, without waiting, if the lock is held or the directory is unusable.
    """
    try:
        data_dir.mkdir(mode=0o700, exist_ok=True)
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
    """Create the ledger file if it is missing, and set its files to mode 0600, which new WAL files inherit."""
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
    for each in (path, *(path.with_name(path.name + end) for end in ("-wal", "-shm"))):
        with suppress(FileNotFoundError):
            each.chmod(0o600)


@contextmanager
def _open_read_only(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a ledger without changing any file, even if a crash has left a WAL.

    The caller holds the folder's lock, so SQLite needs neither its own locks nor a WAL index on disk.
    """
    wal = path.with_name(path.name + "-wal")
    options = "vfs=unix-none" if wal.exists() and wal.stat().st_size > 0 else "immutable=1"
    with closing(sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&{options}", uri=True)) as db:
        db.execute("PRAGMA locking_mode = EXCLUSIVE")
        yield db


def _check_format(path: Path, version: int) -> None:
    if version > FORMAT:
        raise Unfit(f"{path} has format {version} but this version supports {FORMAT}: upgrade Fencepost")


def _check_existing(path: Path, worker: str) -> None:
    """Raise Unfit if an existing ledger is too new, another worker's or corrupt. Opens it read-only."""
    if not path.exists() or path.stat().st_size == 0:
        return
    with _open_read_only(path) as db:
        (version,) = db.execute("PRAGMA user_version").fetchone()
        _check_format(path, version)
        if version == 0:
            if db.execute("SELECT 1 FROM sqlite_schema").fetchone():
                raise Unfit(f"{path} is not a ledger: use another data_dir")
            return  # its creation was interrupted, and it is empty
        (owner,) = db.execute("SELECT value FROM ledger WHERE name = 'worker'").fetchone() or (None,)
        if owner is None:
            raise Unfit(f"{path} is corrupt (the worker name is missing): check the disk, and use another data_dir")
        if owner != worker:
            raise Unfit(f"{path} is the ledger of worker {owner!r}, not of {worker!r}: give each its own data_dir")
        checksum = db.execute("SELECT value FROM ledger WHERE name = 'sum'").fetchone()
        # A corrupt page would otherwise crash the worker at a later write.
        is_checked = path.stat().st_size <= MAX_CHECKED_BYTES or path.with_name(SUSPECT).exists()
        damaged = is_checked and db.execute("PRAGMA integrity_check(1)").fetchone() != ("ok",)
        if damaged or (
            version == FORMAT
            and checksum is not None
            and checksum[0] != str(_checksum(db.execute(_METADATA).fetchall()))
        ):
            raise Unfit(f"{path} is corrupt: check the disk, and use another data_dir")


def _initialize_and_load(
    db: sqlite3.Connection, locks: Sequence[int], worker: str, randomness: Randomness
) -> OpenLedgerFile:
    """Durably create or migrate the schema and increment the start counter, and load the open rows."""
    db.execute("PRAGMA journal_mode = WAL")
    db.execute("PRAGMA synchronous = FULL")
    db.execute("PRAGMA secure_delete = ON")  # a result or traceback can quote the job's arguments
    db.execute("BEGIN IMMEDIATE")
    if not db.execute("SELECT 1 FROM sqlite_schema").fetchone():
        for statement in _SCHEMA:
            db.execute(statement)
        metadata = [("id", random_id(randomness)), ("worker", worker), ("life", "0")]
        db.executemany("INSERT INTO ledger (name, value) VALUES (?, ?)", metadata)
    if db.execute("PRAGMA user_version").fetchone()[0] < FORMAT:
        # Format 1 kept its lineage only in its rows.
        for name in ("cluster_id", "generation"):
            seen = "SELECT ?, COALESCE(MAX(json_extract(body, '$.binding.' || ?)), ?) FROM attempt"
            db.execute(f"INSERT OR IGNORE INTO ledger {seen}", (name, name, "" if name == "cluster_id" else "0"))
        if not db.execute("SELECT 1 FROM pragma_table_info('attempt') WHERE name = 'sum'").fetchone():
            db.execute("ALTER TABLE attempt ADD COLUMN sum INTEGER")
        flag_live_attempts(db)
        db.execute(f"PRAGMA user_version = {FORMAT}")
    db.execute(compact.SCHEMA)
    db.execute("UPDATE ledger SET value = CAST(value AS INTEGER) + 1 WHERE name = 'life'")
    update_metadata_checksum(db)
    values = dict(db.execute("SELECT name, value FROM ledger").fetchall())
    unanswered = decode_valid_rows(
        db.execute(f"SELECT {COLUMNS} FROM attempt WHERE answered_ms IS NULL ORDER BY run_id, attempt")
    )
    lost = decode_valid_rows(db.execute(f"SELECT {COLUMNS} FROM attempt WHERE state = 'lost' ORDER BY run_id, attempt"))
    db.execute("COMMIT")  # also syncs what a crashed process left unsynced
    db.execute("PRAGMA synchronous = NORMAL")  # from here on, `Syncer` syncs and checkpoints
    db.execute("PRAGMA wal_autocheckpoint = 0")
    lineage = Lineage(values["cluster_id"], int(values["generation"]))
    by_generation = msgspec.json.decode(values.get("witnessed", "{}"), type=dict[int, Witnessed])
    witnessed = by_generation.get(lineage.generation, Witnessed())
    return OpenLedgerFile(db, locks, values["id"], int(values["life"]), lineage, witnessed, unanswered, lost)


def _sync_folder(folder: Path) -> None:
    """Fsync a directory and its parent, because both the ledger and the directory may be new."""
    for directory in (folder, folder.parent):
        handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)
