"""The cluster's own tables in checkpoint.db: its identity, cluster version, applied index and digest."""

import sqlite3
from pathlib import Path
from typing import Final

from fencepost.cluster.entry import INITIAL_INDEX, TABLES_INDEX
from fencepost.cluster.errors import Unfit
from fencepost.cluster.membership import configuration
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.sqlite import UNREADABLE, unchanged, unusable

FORMAT: Final = 9
FILE_NAME: Final = "checkpoint.db"
BASE_VERSION: Final = 1  # of every new cluster
_NO_DIGEST: Final = bytes(32)
VOID: Final = b"\xff" * 32
"""The digest of tables that are not there: their voter applies nothing before it has a leader's."""

_SCHEMA: Final = """
CREATE TABLE cluster_applied (
  one INTEGER PRIMARY KEY CHECK (one = 1), format INTEGER NOT NULL, cluster_version INTEGER NOT NULL,
  cluster_id TEXT NOT NULL, generation INTEGER NOT NULL,
  applied_index INTEGER NOT NULL, applied_term INTEGER NOT NULL, digest BLOB NOT NULL)
"""


def create(
    db: sqlite3.Connection, identity: Identity, *, version: int = BASE_VERSION, index: int = INITIAL_INDEX
) -> None:
    """Create the tables of a new cluster, inside the caller's transaction.

    Args:
        version: of the cluster.
        index: of the entry that its logs begin with.
    """
    db.execute(_SCHEMA)
    db.execute(configuration.SCHEMA)
    row = (FORMAT, version, identity.cluster_id, identity.generation, index, _NO_DIGEST)
    db.execute("INSERT INTO cluster_applied VALUES (1, ?, ?, ?, ?, ?, 0, ?)", row)


def create_anew(db: sqlite3.Connection, identity: Identity, version: int) -> None:
    """Make a new cluster's checkpoint of a database that holds the state machine's tables, in a transaction of its own.

    What another cluster, or an earlier genesis, has kept there of its own is dropped.
    """
    db.execute("BEGIN IMMEDIATE")
    for table in ("cluster_applied", "cluster_disk"):
        db.execute(f"DROP TABLE IF EXISTS {table}")
    create(db, identity, version=version, index=TABLES_INDEX)
    db.execute("COMMIT")


def make_void(db: sqlite3.Connection, index: int, term: int) -> None:
    """Say of tables that were just created that they lack everything up to an entry, inside the same transaction."""
    db.execute("UPDATE cluster_applied SET applied_index = ?, applied_term = ?, digest = ?", (index, term, VOID))


def is_made(db: sqlite3.Connection) -> bool:
    """Whether the tables exist; a crash while they were created leaves none."""
    return db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'cluster_applied'").fetchone() is not None


def read(path: Path, db: sqlite3.Connection, identity: Identity) -> tuple[int, int, int, bytes]:
    """Return cluster version, applied index, its term and the digest there.

    Raises:
        Unfit: the file is of another version of this program, cluster or generation.
    """
    row = db.execute(
        "SELECT format, cluster_id, generation, cluster_version, applied_index, applied_term, digest"
        " FROM cluster_applied"
    ).fetchone()
    if row is None or row[0] != FORMAT:
        raise Unfit(f"{path}: written by another version of this program; start that version, or move the file away")
    if row[1:3] != (identity.cluster_id, identity.generation):
        raise Unfit(
            f"{path}: it belongs to another cluster or restore generation than {identity.name}'s disk: this folder mixes two"
            " voters. Remove all of it, and copy it again or repeat the restore (docs/how-to/disaster-recovery.md)"
        )
    return int(row[3]), int(row[4]), int(row[5]), bytes(row[6])


def inspect(path: Path, identity: Identity) -> None:
    """Check a voter's file, if it exists, before any file in its folder is opened for writing.

    Raises:
        Unfit: as `read`, or the file cannot be read.
    """
    if not path.is_file():
        return
    try:
        with unchanged(path) as db:
            if is_made(db):
                read(path, db, identity)
    except UNREADABLE as error:
        raise unusable(path, error) from error
