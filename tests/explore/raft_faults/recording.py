"""Records voters' writes, syncs and messages in one total order, for the durability checker."""

import sqlite3
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from fencepost import fsync
from fencepost.cluster.errors import Applied
from fencepost.cluster.storage import wal
from tests.support.database_cleanup import closing_databases

RAFT, RAFT_WAL = "raft.db", "raft.db-wal"
CHECKPOINT, CHECKPOINT_WAL = "checkpoint.db", "checkpoint.db-wal"
INCOMING: Final = "checkpoint.db.incoming"
MARK: Final = "raft.mark"
SUMS: Final = "checkpoint.sums"
SUMS_MARK: Final = "checkpoint.mark"


@dataclass(frozen=True, slots=True)
class LogView:
    """What raft.db holds, read with plain SQL: `terms` are those of the entries from `first` on."""

    term: int
    voted_for: str | None
    commit_index: int
    first: int
    terms: tuple[int, ...]
    installing: tuple[int, int] | None
    in_doubt: bool = False

    @property
    def last(self) -> int:
        return self.first + len(self.terms) - 1

    def term_at(self, index: int) -> int | None:
        """Return the term of an entry, None where there is none."""
        return self.terms[index - self.first] if self.first <= index <= self.last else None


@dataclass(frozen=True, slots=True)
class StateView:
    """The applied position stored in checkpoint.db."""

    applied: int
    term: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class Swapped:
    """The voter's files were created or changed externally, invalidating the durability model."""

    voter: str


@dataclass(frozen=True, slots=True)
class Started:
    """A voter opened its files, after a power loss if `power`."""

    voter: str
    log: LogView
    power: bool


@dataclass(frozen=True, slots=True)
class StateFound:
    """A voter opened its checkpoint.db and found `state`."""

    voter: str
    state: StateView


@dataclass(frozen=True, slots=True)
class LogWritten:
    """A raft.db transaction committed; it may not survive a power failure."""

    voter: str
    log: LogView


@dataclass(frozen=True, slots=True)
class StateWritten:
    """A checkpoint.db transaction committed; it may not survive a power failure."""

    voter: str
    state: StateView


@dataclass(frozen=True, slots=True)
class FileSynced:
    """A file's writes are durable. A database name also covers its WAL."""

    voter: str
    name: str


@dataclass(frozen=True, slots=True)
class FolderSynced:
    """All directory changes are durable."""

    voter: str


@dataclass(frozen=True, slots=True)
class Removed:
    """A file was unlinked."""

    voter: str
    name: str


@dataclass(frozen=True, slots=True)
class Renamed:
    """A received snapshot containing `state` was renamed to checkpoint.db."""

    voter: str
    state: StateView


@dataclass(frozen=True, slots=True)
class EntryApplied:
    """The state machine applied an entry; `digest` covers all entries up to it."""

    voter: str
    index: int
    term: int
    digest: bytes


@dataclass(frozen=True, slots=True)
class Sent:
    """A frame was sent, so peers may act on it."""

    voter: str
    peer: str
    frame: bytes


@dataclass(frozen=True, slots=True)
class Answered:
    """A proposal was acknowledged as applied."""

    voter: str
    outcome: Applied


Event = (
    Swapped
    | Started
    | StateFound
    | LogWritten
    | StateWritten
    | FileSynced
    | FolderSynced
    | Removed
    | Renamed
    | EntryApplied
    | Sent
    | Answered
)
Listener = Callable[[Event], None]


class History:
    """Keeps the latest events and passes each to the listeners synchronously."""

    def __init__(self, keep: int | None = 30) -> None:
        self.events: deque[Event] = deque(maxlen=keep)
        self.listeners: list[Listener] = []
        self.opened: dict[str, object] = {}  # the disk that each voter opened last

    def record(self, event: Event) -> None:
        self.events.append(event)
        for listener in self.listeners:
            listener(event)


def log_view(db: sqlite3.Connection) -> LogView:
    state = db.execute("SELECT term, voted_for, commit_index, doubt IS NOT NULL FROM raft_state").fetchone()
    term, voted_for, commit_index, in_doubt = state
    rows = db.execute("SELECT idx, term FROM log ORDER BY idx").fetchall()
    noted = db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'installing'").fetchone()
    installing = db.execute("SELECT idx, term FROM installing").fetchone() if noted else None
    terms = tuple(term for _, term in rows)
    return LogView(term, voted_for, commit_index, rows[0][0], terms, installing, bool(in_doubt))


def state_view(db: sqlite3.Connection) -> StateView:
    return StateView(*db.execute("SELECT applied_index, applied_term, digest FROM cluster_applied").fetchone())


def state_of(path: Path) -> StateView:
    """Read a checkpoint file's applied position without modifying it, ignoring any WAL."""
    db = sqlite3.connect(f"{path.absolute().as_uri()}?mode=ro&immutable=1", uri=True)
    try:
        return state_view(db)
    finally:
        db.close()


FileListener = Callable[[str, Path], None]  # what was done, to what
WATCHED: dict[Path, FileListener] = {}
"""File operation callbacks by folder."""


@contextmanager
def files_watched() -> Iterator[None]:
    """Report each completed sync, unlink and rename to the folder's watcher.

    A background WAL checkpoint is also reported beforehand, since it syncs the WAL first. Nested use has no effect.
    """
    if hasattr(Path.replace, "is_watched"):
        yield
        return

    def notify(what: str, path: Path, folder: Path) -> None:
        """Call the folder's listener, if it has one."""
        if (function := WATCHED.get(folder)) is not None:
            function(what, path)

    def watched(function: Callable[..., Any], what: str, target: int = 0, before: str = "") -> Any:
        """Wrap a file operation to report `before`, if given, and afterwards `what`, for its argument number `target`."""

        def wrapper(*paths: Any, **options: Any) -> Any:
            path = paths[target]
            folder = path if what == "folder synced" else path.parent
            if before:
                notify(before, path, folder)
            result = function(*paths, **options)
            notify(what, path, folder)
            return result

        wrapper.is_watched = True
        return wrapper

    with (
        closing_databases(),
        patch.object(fsync, "sync_file", watched(fsync.sync_file, "file synced")),
        patch.object(fsync, "sync_folder", watched(fsync.sync_folder, "folder synced")),
        patch.object(wal, "backfill", watched(wal.backfill, "WAL copied", before="copying a WAL")),
        patch.object(Path, "unlink", watched(Path.unlink, "removed")),
        patch.object(Path, "replace", watched(Path.replace, "renamed", target=1)),
    ):
        yield
