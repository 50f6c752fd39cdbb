"""Replays a stopped voter's log into a copy of its tables, for a backup. The voter's directory is not modified."""

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from fencepost.cluster.entry import Entry
from fencepost.cluster.errors import FailStop, Unfit
from fencepost.cluster.ports import Identity, StateMachine
from fencepost.cluster.storage import checkpoint_db_schema, raft_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.sqlite import UNREADABLE, open_unmodified, open_writer, unusable_file_error


class LogTail(NamedTuple):
    """The log entries that a voter's tables lack.

    It includes entries beyond the stored commit index, which lags: after a crash, any of them may have been
    acknowledged. Their callers were otherwise told that the outcome is unknown.

    Attributes:
        problem: why later entries are missing from `entries`, or None.
        corruption: why the voter considers its tables corrupt, or None.
    """

    entries: Sequence[Entry] = ()
    problem: str | None = None
    corruption: str | None = None


def read_log_tail(data_dir: Path, identity: Identity, tables: sqlite3.Connection) -> LogTail:
    """Return the intact entries that follow `tables`. The caller holds the directory lock."""
    path, corruption = data_dir / raft_db_schema.FILE_NAME, None
    try:
        with open_unmodified(path) as db:
            term, _, commit_index, _, corruption = raft_db_schema.read_raft_state(path, db)
            rows, corrupt = raft_db_schema.read_log(path, db, term, commit_index)
        tables_path = data_dir / checkpoint_db_schema.FILE_NAME
        _, applied_index, applied_term, _ = checkpoint_db_schema.read_applied_state(tables_path, tables, identity)
    except (Unfit, *UNREADABLE) as error:
        return LogTail(problem=str(error), corruption=corruption)
    log = [Entry(*row) for row in rows]
    later = [entry for entry in log if entry.index > applied_index]
    continues = any(e.index == applied_index and (e.term == applied_term or e.index in corrupt) for e in log)
    if later and not continues:
        return LogTail(problem=f"it does not continue from entry {applied_index}", corruption=corruption)
    intact = list(takewhile(lambda entry: entry.index not in corrupt, later))
    problem = f"entry {later[len(intact)].index} is corrupt" if len(intact) < len(later) else None
    return LogTail(intact, problem, corruption)


def replay_into(
    copy: Path, tables: sqlite3.Connection, entries: Sequence[Entry], identity: Identity, machine: StateMachine
) -> None:
    """Copy `tables` to a new file and apply `entries` there. Other files appear beside it.

    Raises:
        Unfit: the copy cannot be written, or an entry cannot be applied.
    """
    try:
        with closing(open_writer(copy, "NORMAL", create=True)) as db:
            tables.backup(db)
        with closing(CheckpointStore(copy, identity, machine)) as checkpoint:
            for entry in entries:
                checkpoint.apply(entry)
            checkpoint.finish_wal()
    except UNREADABLE as error:
        raise unusable_file_error(copy, error) from error
    except FailStop as fault:
        raise Unfit(str(fault)) from fault
