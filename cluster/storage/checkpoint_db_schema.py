"""The cluster's own tables in checkpoint.db: its identity, cluster version, applied index and digest."""

import sqlite3
from pathlib import Path
from typing import Final

from fencepost.cluster.entry import INITIAL_INDEX, TABLES_INDEX
from fencepost.cluster.errors import Unfit
from fencepost.cluster.membership import configuration
from fencepost.cluster.ports import Identity
from fencepost.cluster.storage.sqlite import UNREADABLE, open_unmodified, unusable_file_error
from fencepost.manual.kubernetes import restore_guide

FORMAT: Final = 9
FILE_NAME: Final = "checkpoint.db"
BASE_VERSION: Final = 1  # every new cluster starts here
_NO_DIGEST: Final = bytes(32)
PLACEHOLDER_DIGEST: Final = b"\xff" * 32
"""The digest of placeholder tables. Their voter applies no entries until it installs a snapshot."""

_SCHEMA: Final = """
CREATE TABLE cluster_applied (
  one INTEGER PRIMARY KEY CHECK (one = 1), format INTEGER NOT NULL, cluster_version INTEGER NOT NULL,
  cluster_id TEXT NOT NULL, generation INTEGER NOT NULL,
  applied_index INTEGER NOT NULL, applied_term INTEGER NOT NULL, digest BLOB NOT NULL)
"""


def create(
    db: sqlite3.Connection, identity: Identity, *, version: int = BASE_VERSION, index: int = INITIAL_INDEX
) -> None:
    """Create `cluster_applied`, with its row at applied `index`, and `cluster_disk`, in the caller's transaction."""
    db.execute(_SCHEMA)
    db.execute(configuration.SCHEMA)
    row = (FORMAT, version, identity.cluster_id, identity.generation, index, _NO_DIGEST)
    db.execute("INSERT INTO cluster_applied VALUES (1, ?, ?, ?, ?, ?, 0, ?)", row)


def reset_for_new_cluster(db: sqlite3.Connection, identity: Identity, version: int) -> None:
    """Turn a database of state machine tables into a new cluster's checkpoint, in one transaction.

    Any previous cluster's metadata is dropped.
    """
    db.execute("BEGIN IMMEDIATE")
    for table in ("cluster_applied", "cluster_disk"):
        db.execute(f"DROP TABLE IF EXISTS {table}")
    create(db, identity, version=version, index=TABLES_INDEX)
    db.execute("COMMIT")


def mark_placeholder(db: sqlite3.Connection, index: int, term: int) -> None:
    """Mark newly created tables as a placeholder for the state at `index`, in the same transaction."""
    db.execute(
        "UPDATE cluster_applied SET applied_index = ?, applied_term = ?, digest = ?", (index, term, PLACEHOLDER_DIGEST)
    )


def tables_exist(db: sqlite3.Connection) -> bool:
    """Whether `cluster_applied`, and therefore every table, exists; a crash while they were created leaves none."""
    return db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'cluster_applied'").fetchone() is not None


def read_applied_state(path: Path, db: sqlite3.Connection, identity: Identity) -> tuple[int, int, int, bytes]:
    """Return the cluster version, applied index, applied term and digest.

    Raises:
        Unfit: the file has another format, cluster or generation.
    """
    row = db.execute(
        "SELECT format, cluster_id, generation, cluster_version, applied_index, applied_term, digest"
        " FROM cluster_applied"
    ).fetchone()
    if row is None or row[0] != FORMAT:
        raise Unfit(f"{path}: written by another version of Fencepost; start that version, or move the file away")
    if row[1:3] != (identity.cluster_id, identity.generation):
        raise Unfit(
            f"{path}: belongs to another cluster or restore generation than {identity.name}'s disk. The directory mixes two"
            f" voters' files: delete it, then copy it again or repeat the restore (see {restore_guide()})"
        )
    return int(row[3]), int(row[4]), int(row[5]), bytes(row[6])


def check_file(path: Path, identity: Identity) -> None:
    """Check read-only that checkpoint.db, if it exists, has this format, cluster and restore generation.

    Raises:
        Unfit: as `read_applied_state`, or the file cannot be read.
    """
    if not path.is_file():
        return
    try:
        with open_unmodified(path) as db:
            if tables_exist(db):
                read_applied_state(path, db, identity)
    except UNREADABLE as error:
        raise unusable_file_error(path, error) from error
