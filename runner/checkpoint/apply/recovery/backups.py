"""Records backups. Their only trace in the checkpoint is an audit event."""

import sqlite3
from typing import Final

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.ops.management_ops import NoteBackup
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit, Handlers

_NEWEST: Final = "SELECT at_ms FROM events WHERE op = 'backup' ORDER BY revision DESC, ordinal DESC LIMIT 1"


def record_backup(commit: Commit, op: NoteBackup) -> OpResult:
    """Record a verified backup in the audit log."""
    fact = Fact("backup", voter=op.voter, index=op.applied_index)
    commit.audit(Cause(op.operation.principal, "backup", fact=fact))
    return OpResult("done")


def latest_backup_ms(db: sqlite3.Connection) -> int | None:
    """Return when the latest backup was recorded, or None."""
    found = db.execute(_NEWEST).fetchone()
    return None if found is None else int(found[0])


CHANGES: Final[Handlers] = {NoteBackup: record_backup}
