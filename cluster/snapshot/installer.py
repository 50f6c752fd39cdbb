"""Installs a verified snapshot as checkpoint.db. A crash at any step leaves either the old or the new state.

An intent record in raft.db distinguishes an interrupted installation from mismatched files.
"""

from collections.abc import Callable
from typing import Final

import structlog

from fencepost import fsync
from fencepost.cluster.entry import INITIAL_INDEX
from fencepost.cluster.errors import REPLACE_DISK, RESTORE, Unfit, fail_stop_on_error
from fencepost.cluster.snapshot.copy import Copy
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.raft_db import LogStore

Step = Callable[[], None]
MAX_LOGGED_INDICES: Final = 10

_log = structlog.get_logger("cluster.snapshot")


def install_steps(log: LogStore, checkpoint: CheckpointStore, copy: Copy) -> tuple[Step, ...]:
    """Return the ordered steps that replace checkpoint.db with a snapshot and restart the log; each is durable.

    Args:
        log: synced.
        checkpoint: older than the copy, its WAL empty.
        copy: checked as a whole, its bytes synced.
    """

    def rename() -> None:
        """Durably replace the checkpoint file with the received snapshot; a failure stops the voter."""
        with fail_stop_on_error("installing a snapshot"):
            copy.path.replace(checkpoint.path)
            fsync.sync_folder(checkpoint.path.parent)

    return (
        lambda: log.record_install_intent(copy.index, copy.term),
        checkpoint.close_for_replacement,
        rename,
        lambda: log.start_at(copy.index, copy.term),
        lambda: checkpoint.reopen(copy.page_checksums),
    )


def recover_stores(log: LogStore, checkpoint: CheckpointStore, *, alone: bool = False) -> None:
    """At startup, complete or discard an interrupted installation, and check that the two stores match.

    The tables are saved only up to the synced log, so tables ahead of it belong to another log. The exception is a
    rolled-back raft.db, whose log then restarts at the checkpoint.

    Corrupt entries are never applied or sent. The log restarts after applied ones, and a leader resends the others.

    Args:
        alone: this is a single-voter cluster, so lost entries cannot be recovered.

    Raises:
        Unfit: the stores do not match, a single voter has lost entries, or another process is reading checkpoint.db.
            Both stores are unchanged.
    """
    if checkpoint.is_corrupt and checkpoint.applied_index < log.first_index:  # a crash interrupted an earlier discard
        _discard_corrupt_checkpoint(log, checkpoint, alone=alone)
    index, term = checkpoint.applied_index, checkpoint.applied_term
    if log.corrupt_indices:
        _drop_corrupt_entries(log, index, term, alone=alone)
    behind = any(corrupt <= index for corrupt in log.corrupt_indices)
    intent = log.pending_install()
    fits = index <= log.last_index and log.entry(index).term == term
    ahead = not fits and intent != (index, term)
    if ahead and (log.may_vote or index <= log.commit_index or term > log.term):
        raise Unfit(
            f"checkpoint.db has applied entry {index} of term {term}, which is missing from raft.db; {REPLACE_DISK}"
        )
    if checkpoint.is_corrupt:
        _discard_corrupt_checkpoint(log, checkpoint, alone=alone)
        index, term = checkpoint.applied_index, checkpoint.applied_term
        ahead, behind, fits = False, False, True
    if ahead or behind:
        checkpoint.finish_wal()
        if checkpoint.durable_index != index:  # the log must start at a durable entry
            raise Unfit(
                "another process is reading checkpoint.db and blocks its recovery; stop that process and restart"
            )
    log.persist_startup_state()
    if intent == (index, term):
        with fail_stop_on_error("installing a snapshot"):
            fsync.sync_folder(checkpoint.path.parent)  # the process that renamed it may have died before its sync
        log.start_at(index, term)
    elif behind or not fits:
        log.start_at(index, term)
    elif intent is not None:
        log.clear_install_intent()


def _discard_corrupt_checkpoint(log: LogStore, checkpoint: CheckpointStore, *, alone: bool) -> None:
    """Replace a corrupt checkpoint with an empty one, to be filled from a snapshot or a single voter's log.

    Raises `Unfit` instead if a single voter's log is compacted.
    """
    if alone and log.first_index > INITIAL_INDEX:
        raise Unfit(
            f"{checkpoint.path}: the file is corrupt (checksum mismatch); {REPLACE_DISK}, or remove"
            " checkpoint.sums from the same directory to use the file without verification"
        )
    _log.error("checkpoint.db is corrupt", log_starts_at=log.first_index)
    checkpoint.discard(None if alone else (log.first_index, log.entries[0].term))


def _drop_corrupt_entries(log: LogStore, index: int, term: int, *, alone: bool) -> None:
    """Log and drop corrupt entries; raise `Unfit` instead if a sole voter would lose one after `index`."""
    lost = sorted(corrupt for corrupt in log.corrupt_indices if corrupt > index)
    if alone and lost:
        raise Unfit(f"entry {lost[0]} of raft.db is corrupt, and no other voter has it; check the disk, and {RESTORE}")
    _log.error(
        "log entries are corrupt",
        indices=sorted(log.corrupt_indices)[:MAX_LOGGED_INDICES],
        count=len(log.corrupt_indices),
    )
    log.drop_corrupt_entries(index, term)
