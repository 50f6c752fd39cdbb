"""An in-memory index of committed open attempts, for the owner's loop and worker polls."""

import sqlite3
from collections.abc import Iterable, Mapping

from fencepost.runner.checkpoint.records import Attempt, AttemptState
from fencepost.runner.checkpoint.states.former_holders import former_workers
from fencepost.runner.checkpoint.tables import queries

AttemptKey = tuple[str, int]
"""Run id and launch number."""
AttemptsByWorker = Mapping[str, Mapping[AttemptKey, Attempt]]


class OpenAttempts:
    """Every attempt that has a deadline, by worker, exactly as the committed tables have it.

    Loaded once and then updated by each commit. Uncommitted changes are excluded, because they may be rolled back.
    """

    def __init__(self) -> None:
        """Start without an index; `read` caches one only after the first commit."""
        self._index: dict[str, dict[AttemptKey, Attempt]] | None = None
        self._flushed: list[Attempt] = []
        self._may_cache = False

    def flushed(self, attempts: Iterable[Attempt]) -> None:
        """Buffer attempts that were written to the open transaction; `committed` moves them into the index."""
        self._flushed.extend(attempts)

    def committed(self) -> None:
        """Apply the buffered changes to the index, if it is loaded, clear them, and allow `read` to cache."""
        if self._index is not None:
            for attempt in self._flushed:
                _update_index(self._index, attempt)
        self._flushed.clear()
        self._may_cache = True

    def invalidate(self) -> None:
        """Invalidate the index until the next commit, which may include changes that are no longer buffered."""
        self._index, self._may_cache = None, False
        self._flushed.clear()

    def read(self, db: sqlite3.Connection) -> AttemptsByWorker:
        """Return open attempts by worker, read-only. A miss reads committed state from `db` and may cache it."""
        if self._index is not None:
            return self._index
        found: dict[str, dict[AttemptKey, Attempt]] = {}
        for attempt in queries.open_attempts(db):
            _update_index(found, attempt)
        if self._may_cache:
            self._index = found
        return found


def _update_index(index: dict[str, dict[AttemptKey, Attempt]], attempt: Attempt) -> None:
    """Index the attempt under its worker, or remove it from `index` if it is finished or Unknown."""
    key = (attempt.run_id, attempt.n)
    if attempt.adopted_from is not None:
        for worker in former_workers(attempt):
            _remove(index, worker, key)
    if attempt.ended_ms is None and attempt.state is not AttemptState.UNKNOWN:
        index.setdefault(attempt.worker, {})[key] = attempt
    else:
        _remove(index, attempt.worker, key)


def _remove(index: dict[str, dict[AttemptKey, Attempt]], worker: str, key: AttemptKey) -> None:
    if worker in index:
        index[worker].pop(key, None)
        if not index[worker]:
            del index[worker]
