"""Single-byte corruption of a backup."""

import io
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

from fencepost.cluster.snapshot import image
from fencepost.cluster.snapshot.copy import InvalidCopy
from fencepost.cluster.storage import checkpoint_db_schema
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from tests.explore.changed_bytes.verdict import Fate, Verdict
from tests.explore.changed_bytes.voter import workload
from tests.support.checkpoint import CLUSTER
from tests.support.raft import identity

NAME = "a.backup"


class BackupFolder:
    """A folder with one backup in it."""

    def make(self, folder: Path, copy: Callable[[], None]) -> None:
        """Write a backup of a short workload."""
        folder.mkdir()
        machine = Checkpoint(CLUSTER)
        with closing(sqlite3.connect(":memory:", isolation_level=None)) as db:
            machine.create(db)
            checkpoint_db_schema.create(db, identity())
            for command in workload():
                machine.apply(db, command)
            machine.flush(db)
            with (folder / NAME).open("wb") as file:
                image.write(db, file, voter="node1", taken_ms=1)
        copy()

    def resume(self, folder: Path) -> int:
        """Read the whole backup and return its number of records."""
        return sum(1 for _ in image.read(io.BytesIO((folder / NAME).read_bytes())))

    def classify(self, folder: Path, baseline: int) -> Verdict:
        """Check that the reader detects the corruption; every byte of a backup is protected."""
        try:
            self.resume(folder)
        except InvalidCopy as why:
            return Verdict(Fate.REFUSED, str(why))
        return Verdict(Fate.HARM, f"it is read as if nothing had changed; it has {baseline} records")
