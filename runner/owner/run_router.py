"""Moves Pending runs from the default pool to the pool that workers report for their task (`workers.reported_settings`).

This concerns the runs of schedules that call a task by name, and jobs that were submitted before the report. Until such
a run has moved, no worker gets it.
"""

import json
import math
import sqlite3
from collections.abc import Hashable, Iterable
from itertools import islice
from typing import Final

from fencepost.runner.checkpoint.limits import DEFAULT_POOL
from fencepost.runner.checkpoint.ops.attempt_ops import RouteRun
from fencepost.runner.workers.reported_settings import REFRESH_S, PoolOf

SLICE_RUNS: Final = 500

_PENDING: Final = (
    "SELECT run_id FROM runs INDEXED BY runs_by_state WHERE state = 'Pending' AND run_id > ? ORDER BY run_id LIMIT ?"
)
_IN_POOL: Final = (
    "SELECT run_id, needs, namespace FROM json_each(?) AS listed CROSS JOIN runs ON run_id = listed.value"
    " WHERE state = 'Pending' AND pool = ?"
)


class RunRouter:
    """Examines each run that changes, and all Pending runs after a new report or pool. Before any report, it is idle.

    Attributes:
        is_behind: the last slice moved nothing, but more runs remain to be examined.
    """

    def __init__(self) -> None:
        self._basis: Hashable = None
        self._unexamined: dict[str, None] = {}
        self._sweep_after: str | None = None
        self._next_sweep_s = math.inf
        self.is_behind = False

    def record_changes(self, keys: Iterable[str]) -> None:
        """Note an operation's `OpResult.changed`."""
        if self._basis is not None:
            self._unexamined.update((key.removeprefix("run:"), None) for key in keys if key.startswith("run:"))

    def advance(self, db: sqlite3.Connection, pool_of: PoolOf, basis: Hashable, served_s: float) -> list[RouteRun]:
        """Examine the next slice, and return its moves. `basis` changes whenever further runs may have to move."""
        if basis != self._basis or (self._sweep_after is None and served_s >= self._next_sweep_s):
            self._basis, self._sweep_after, self._next_sweep_s = basis, "", math.inf
        if self._sweep_after is not None and len(self._unexamined) < SLICE_RUNS:
            found = [run_id for (run_id,) in db.execute(_PENDING, (self._sweep_after, SLICE_RUNS))]
            self._unexamined |= dict.fromkeys(found)
            self._sweep_after = found[-1] if len(found) == SLICE_RUNS else None
        run_ids = list(islice(self._unexamined, SLICE_RUNS))
        rows = db.execute(_IN_POOL, (json.dumps(run_ids), DEFAULT_POOL)) if run_ids else ()
        moves: dict[str, RouteRun] = {}
        for run_id, needs, namespace in rows:
            if (pool := pool_of(needs, DEFAULT_POOL, namespace)) is None:
                continue
            if pool.is_defined:
                moves[run_id] = RouteRun(run_id, pool.name)
            else:  # an earlier report of another pool may come to apply again
                self._next_sweep_s = min(self._next_sweep_s, served_s + REFRESH_S)
        for run_id in set(run_ids).difference(moves):  # a turn may leave moves out, so those are examined again
            del self._unexamined[run_id]
        self.is_behind = not moves and (bool(self._unexamined) or self._sweep_after is not None)
        return list(moves.values())
