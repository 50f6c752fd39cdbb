"""Checks that a backup taken during faults equals its voter's tables at that time, and is current or marked as stale."""

import sqlite3
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import closing
from dataclasses import dataclass
from io import BytesIO
from typing import TYPE_CHECKING, BinaryIO

from fencepost.cluster.http.listener import Reply
from fencepost.cluster.snapshot import image
from fencepost.cluster.snapshot.copy import OpenCopy
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.sqlite import open_reader

if TYPE_CHECKING:
    from tests.explore.simulate.world import World

Rows = dict[str, list[tuple[object, ...]]]


@dataclass(frozen=True)
class Backup:
    """A backup's origin and file content."""

    origin: image.Origin
    content: bytes


def rows_of(db: sqlite3.Connection) -> Rows:
    """Return the rows of each state machine table."""
    named = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'cluster%' ORDER BY name"
    return {name: db.execute(f"SELECT * FROM {name}").fetchall() for (name,) in db.execute(named).fetchall()}


class Backups:
    """Takes and checks backups; `taken` lists them oldest first."""

    def __init__(self, world: World) -> None:
        self._world = world
        self.taken: list[Backup] = []
        self._tables: dict[tuple[str, int], Rows] = {}
        self._open: list[BinaryIO] = []

    def on_copy_started(self, voter: str, checkpoint: CheckpointStore, job: Future[OpenCopy]) -> None:
        """Snapshot a voter's tables as it starts a copy, and check that they hold all its applied entries."""
        with closing(open_reader(checkpoint.path)) as db:
            (index,) = db.execute("SELECT applied_index FROM cluster_applied").fetchone()
            self._tables[voter, index] = rows_of(db)
            self._world.checker.expect(index == checkpoint.applied_index, f"{voter} copies less than it has applied")
        self._world.generations.snapshot_checker(voter, index)
        job.add_done_callback(self._track_file)

    def _track_file(self, job: Future[OpenCopy]) -> None:
        """Remember a successful copy's open file, for `close`."""
        if not job.cancelled() and job.exception() is None:
            self._open.append(job.result().file)

    def close(self) -> None:
        """Close all copies, including those that killed voters left open."""
        for file in self._open:
            file.close()

    def position(self) -> tuple[int, int]:
        """Return the generation and the newest index that any voter has applied, which covers all it acknowledged."""
        return self._world.generations.generation, self._world.checker.newest_index

    def save_and_check(self, reply: Reply, began: tuple[int, int]) -> image.Origin:
        """Convert a voter's copy to a backup, check it, keep it for restores and return its origin.

        `began` is the `position` before the request was sent.
        """
        assert reply.file is not None
        with reply.file as copy, closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            db.deserialize(copy.read())
            written = BytesIO()
            origin = image.write(db, written, voter=reply.headers["Fencepost-Voter"], taken_ms=0)
        backup = Backup(origin, written.getvalue())
        expected = self._tables[origin.voter, origin.applied_index]
        found = dict(_load_tables(backup))
        for name in expected.keys() | found.keys():
            same = expected.get(name) == found.get(name)
            self._world.checker.expect(same, f"a backup of {origin.voter} at {origin.applied_index} has other {name}")
        if "Fencepost-Stale" not in reply.headers:
            self._world.checker.expect(
                (origin.generation, origin.applied_index) >= began,
                f"an unmarked backup of {origin.voter} at {origin.applied_index} lacks the earlier entry {began[1]}",
            )
        self.taken.append(backup)
        self._world.generations.keep(backup)
        return origin


def _load_tables(backup: Backup) -> Iterator[tuple[str, list[tuple[object, ...]]]]:
    """Load a backup into memory and yield each table's name and rows."""
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        image.load(BytesIO(backup.content), db)
        yield from rows_of(db).items()
