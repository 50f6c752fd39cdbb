"""Extracts a stopped single voter's complete state, to seed a larger cluster."""

from pathlib import Path

from fencepost.cluster.errors import RESTORE, FailStop, Unfit, advising_restore
from fencepost.cluster.ports import Identity, StateMachine
from fencepost.cluster.snapshot.installer import recover_stores
from fencepost.cluster.storage import checkpoint_db_schema, raft_db_schema
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_identity import Tables
from fencepost.cluster.storage.raft_db import LogStore


@advising_restore(alone=True)
def fully_applied_tables(data_dir: Path, identity: Identity, machine: StateMachine) -> Tables:
    """Apply all remaining log entries and return the tables.

    A single voter is its own majority, so every entry on its disk is committed, even after a kill. The voter can still
    start afterwards. The caller holds the directory lock.

    Raises:
        Unfit: the voter has lost data, or its disk fails.
    """
    log = LogStore(data_dir / raft_db_schema.FILE_NAME)
    try:
        path = data_dir / checkpoint_db_schema.FILE_NAME
        checkpoint = CheckpointStore(path, identity, machine, log.first_index)
        try:
            recover_stores(log, checkpoint, alone=True)
            if log.problem is not None:
                raise Unfit(f"{data_dir}: {log.problem}")
            if log.corruption is not None:
                raise Unfit(f"{path}: the file is corrupt: {log.corruption}; {RESTORE}")
            for entry in log.entries_after(checkpoint.applied_index, log.last_index - checkpoint.applied_index):
                checkpoint.apply(entry)
            checkpoint.finish_wal()
            return Tables(path, checkpoint.cluster_version)
        finally:
            checkpoint.close()
    except FailStop as fault:
        raise Unfit(f"{data_dir}: {fault}") from fault
    finally:
        log.close()
