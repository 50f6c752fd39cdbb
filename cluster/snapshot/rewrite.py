"""Rewrites a checkpoint.db that cannot shrink, because release 0.3.0 or an earlier one created it."""

import sqlite3
from contextlib import closing

import structlog

from fencepost import fsync
from fencepost.cluster.errors import fail_stop_on_error
from fencepost.cluster.snapshot.compaction import Bounds, has_excess_free_pages
from fencepost.cluster.snapshot.copy import INCOMING
from fencepost.cluster.storage.checkpoint_db import CheckpointStore
from fencepost.cluster.storage.disk_space import DiskSpace
from fencepost.cluster.storage.sqlite import enable_shrinking, open_reader

_log = structlog.get_logger("cluster.storage")


def rewrite_if_sparse(checkpoint: CheckpointStore, disk_space: DiskSpace, bounds: Bounds) -> None:
    """At startup, rewrite a checkpoint.db that cannot shrink, if it has excess free pages and a copy fits on disk.

    The new file has no free pages, and can shrink.
    The tables must be verified. Both files have the same applied index, so a crash may leave either.

    Raises:
        FailStop: the disk failed while the file was replaced.
    """
    path, fresh = checkpoint.path, checkpoint.path.with_name(INCOMING)
    size = path.stat().st_size
    if size <= bounds.spare_bytes or checkpoint.can_shrink():
        return
    free = checkpoint.reusable_bytes()
    if not has_excess_free_pages(size, free, bounds):
        return
    if not disk_space.has_space_for(size - free):
        _log.warning("too little disk space to rewrite checkpoint.db", needed_bytes=size - free, reusable_bytes=free)
        return
    if not checkpoint.finish_wal():
        return
    _log.info("rewriting checkpoint.db", bytes=size, reusable_bytes=free)
    try:
        with closing(open_reader(path)) as db:
            enable_shrinking(db)
            db.execute("VACUUM INTO ?", (str(fresh.absolute()),))
        fsync.sync_file(fresh)
    except (sqlite3.Error, OSError) as error:
        _log.warning("cannot rewrite checkpoint.db", error=str(error))
        fresh.unlink(missing_ok=True)
        return
    checkpoint.close_for_replacement()
    with fail_stop_on_error("replacing checkpoint.db"):
        fresh.replace(path)
        fsync.sync_folder(path.parent)
    checkpoint.reopen()
