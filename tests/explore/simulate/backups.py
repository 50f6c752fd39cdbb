"""Backups that are taken while everything goes wrong: each must hold the tables of its voter as they were then."""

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
    """One that somebody has; `content` is the file."""

    origin: image.Origin
    content: bytes


def rows_of(db: sqlite3.Connection) -> Rows:
    """Return what the state machine has in its tables."""
    named = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT LIKE 'cluster%' ORDER BY name"
    return {name: db.execute(f"SELECT * FROM {name}").fetchall() for (name,) in db.execute(named).fetchall()}


class Backups:
    """What people have taken so far, oldest first."""

    def __init__(self, world: "World") -> None:
        self._world = world
        self.taken: list[Backup] = []
        self._tables: dict[tuple[str, int], Rows] = {}
        self._open: list[BinaryIO] = []

    def on_copy_started(self, voter: str, checkpoint: CheckpointStore, job: "Future[OpenCopy]") -> None:
        """Remember what a voter has in its tables at the moment in which it begins to copy them."""
        with closing(open_reader(checkpoint.path)) as db:
            (index,) = db.execute("SELECT applied_index FROM cluster_applied").fetchone()
            self._tables[voter, index] = rows_of(db)
            self._world.checker.expect(index == checkpoint.applied_index, f"{voter} copies less than it has applied")
        self._world.generations.snapshot_checker(voter, index)
        job.add_done_callback(self._track_file)

    def _track_file(self, job: "Future[OpenCopy]") -> None:
        if not job.cancelled() and job.exception() is None:
            self._open.append(job.result().file)

    def close(self) -> None:
        """Close what the dead had open."""
        for file in self._open:
            file.close()

    def save_and_check(self, reply: Reply) -> image.Origin:
        """Make a backup of the copy that a voter has sent, as `fencepost backup` does, and hold it against the voter's tables."""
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
        self.taken.append(backup)
        self._world.generations.keep(backup)
        return origin


def _load_tables(backup: Backup) -> Iterator[tuple[str, list[tuple[object, ...]]]]:
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
        image.load(BytesIO(backup.content), db)
        yield from rows_of(db).items()
