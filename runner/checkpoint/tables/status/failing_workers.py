"""Finds workers that fail what others complete.

Each task, schedule or endpoint is judged by its own results, so the volume of others can delay a verdict, but does not
change it.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from heapq import nlargest
from operator import attrgetter
from typing import Any, Final, NamedTuple

from fencepost.runner.checkpoint.tables.schema import FAILED_ATTEMPT, JOB_RUN, JOB_TASK, RUN_TASK
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.ids import is_worker_listed

WINDOW_MS: Final = 900_000
MAX_SUCCESSES_PER_FAILURE: Final = 9
MIN_FAILED_RUNS: Final = 3
"""Consecutive failed runs of one task that a worker must have before it is blamed."""
MIN_WITNESSED: Final = 3
"""Successes of that task on other workers."""
_SUCCESSES_PER_STREAK_RUN: Final = 50
"""A worker with many successes needs a longer streak of failures."""
_NEWEST_FAILURES: Final = 500
"""Read by every search, and kept for each work and worker."""
_OLDER_SLICES: Final = 5
"""Of the same size. Each search reads them, continuing where the last one stopped."""
_WORKS_PER_SLICE: Final = 10
_SUCCESS_SAMPLE: Final = 1_000
_MAX_VERDICT_ROWS: Final = 10_000
"""Per search. Further work keeps its earlier verdict, and goes first in the next search."""
_OLD_SUCCESSES: Final = 10
"""Runs finish roughly in order. A sample stops after this many that finished before the window."""

_FAILED: Final = f"""
    SELECT attempts.ended_ms, attempts.run_id, n, worker, runs.schedule_id, runs.namespace,
        IIF(attempts.kind = 'task', runs.needs, IFNULL('endpoint:' || runs.endpoint, 'schedule:' || runs.schedule))
    FROM attempts INDEXED BY attempts_failed CROSS JOIN runs ON runs.run_id = attempts.run_id
    WHERE attempts.{FAILED_ATTEMPT} AND runs.resolution IS NULL AND (attempts.ended_ms, attempts.run_id, n) > (?, ?, ?)"""
_NEWEST_FAILED: Final = f"{_FAILED} ORDER BY attempts.ended_ms DESC LIMIT ?"
_OLDEST_FAILED: Final = f"{_FAILED} ORDER BY attempts.ended_ms, attempts.run_id, n LIMIT ?"
_WINNERS: Final = """
    SELECT IIF(state = 'Succeeded', (SELECT worker FROM attempts
        WHERE attempts.run_id = runs.run_id AND attempts.state = 'Succeeded' ORDER BY n DESC), NULL), ended_ms, run_id
    FROM runs INDEXED BY"""
# The last query covers a task's other schedules, but a backlog can fill its results with Pending runs.
_SUCCESSES: Final = (
    f"{_WINNERS} job_runs_by_task WHERE {JOB_RUN} AND {JOB_TASK} = :key AND state = 'Succeeded' ORDER BY ended_ms DESC",
    f"{_WINNERS} runs_of_schedule WHERE schedule_id = :schedule_id AND state = 'Succeeded' ORDER BY run_id DESC",
    f"{_WINNERS} runs_of_task WHERE namespace = :namespace AND {RUN_TASK} = :work ORDER BY run_id DESC",
)
_UNDRAINED: Final = (
    "SELECT json_extract(fact, '$.worker'), at_ms FROM events INDEXED BY events_of_undrains"
    " WHERE op = 'undrain' AND at_ms >= ?"
)


class FailingWorker(NamedTuple):
    """A worker that failed its latest runs of a task, schedule or endpoint (`work`), which succeeded elsewhere."""

    worker: str
    namespace: str
    work: str
    failed: int
    run_id: str


class _Result(NamedTuple):
    worker: str
    ended_ms: int
    run_id: str


@dataclass(slots=True)
class _Work:
    """The recent failures of a task, schedule or endpoint.

    Attributes:
        schedule_id: of one of them.
        failures: by worker.
        blamed: None until it is judged.
    """

    schedule_id: str
    failures: dict[str, set[_Result]] = field(default_factory=dict)
    blamed: list[FailingWorker] | None = None


class WorkerSearch:
    """Keeps the failures and verdicts that one search has no time to read again. Searches may overlap."""

    def __init__(self) -> None:
        self._works: dict[tuple[str, str], _Work] = {}  # by namespace and name; the oldest verdict first
        self._read_until = (0, "", 0)
        self._rows_read = 0

    def scan(self, now_ms: int) -> Sliced[tuple[list[FailingWorker], int, bool]]:
        """Continue the search. Return all failing workers, the rows read, and whether all work has a verdict."""
        db = yield
        if self._read_until[0] > now_ms:  # the clock was rewound
            self._works, self._read_until = {}, (0, "", 0)
        since_ms, rows_before = now_ms - WINDOW_MS, self._rows_read
        has_more = self._read_newest(db, since_ms)
        for _ in range(_OLDER_SLICES):
            if has_more:
                has_more = self._read_older((yield), since_ms)
        max_rows = self._rows_read + _MAX_VERDICT_ROWS
        for keys in batches(list(self._works), _WORKS_PER_SLICE):
            if self._rows_read >= max_rows:
                break
            db = yield
            undrained = db.execute(_UNDRAINED, (since_ms,)).fetchall()
            for key in keys:
                if self._rows_read < max_rows and (work := self._works.pop(key, None)) is not None:
                    work.blamed = self._judge(db, key, work, since_ms, undrained)
                    if work.failures:
                        self._works[key] = work
        blamed = sorted(each for work in self._works.values() for each in work.blamed or ())
        is_complete = not has_more and all(work.blamed is not None for work in self._works.values())
        return blamed, self._rows_read - rows_before, is_complete

    def _read_newest(self, db: sqlite3.Connection, since_ms: int) -> bool:
        """Return whether there are older failures."""
        rows = db.execute(_NEWEST_FAILED, (since_ms, "", 0, _NEWEST_FAILURES)).fetchall()
        if len(rows) < _NEWEST_FAILURES:  # these are all, so forget the expired and pruned ones at once
            keys = {row[-2:] for row in rows}
            self._works = {
                key: _Work(old.schedule_id, {}, old.blamed) for key, old in self._works.items() if key in keys
            }
        return self._keep(rows)

    def _read_older(self, db: sqlite3.Connection, since_ms: int) -> bool:
        rows = db.execute(_OLDEST_FAILED, (*max((since_ms, "", 0), self._read_until), _NEWEST_FAILURES)).fetchall()
        self._read_until = rows[-1][:3] if rows else self._read_until
        return self._keep(rows)

    def _keep(self, rows: Sequence[Any]) -> bool:
        """Store failures, and return whether they filled their slice."""
        self._rows_read += 2 * len(rows)
        for ended_ms, run_id, _, worker, schedule_id, namespace, name in rows:
            work = self._works.setdefault((namespace, name), _Work(schedule_id))
            work.failures.setdefault(worker, set()).add(_Result(worker, ended_ms, run_id))
        return len(rows) == _NEWEST_FAILURES

    def _judge(
        self,
        db: sqlite3.Connection,
        key: tuple[str, str],
        work: _Work,
        since_ms: int,
        undrained: Sequence[tuple[str, int]],
    ) -> list[FailingWorker]:
        """Discard a work's old failures, and return the workers to blame for the others."""
        by_time = attrgetter("ended_ms", "run_id")
        work.failures = {
            worker: set(nlargest(_NEWEST_FAILURES, recent, key=by_time))
            for worker, results in work.failures.items()
            if (recent := [each for each in results if each.ended_ms >= since_ms])
        }
        failures = sorted((each for results in work.failures.values() for each in results), key=by_time, reverse=True)
        self._rows_read += 1 + len(failures)
        if all(len(results) < MIN_FAILED_RUNS for results in work.failures.values()):
            return []
        name = key[1].removeprefix("endpoint:").removeprefix("schedule:")
        blamed = _blamed_workers(failures, self._successes(db, key, work.schedule_id, since_ms), undrained)
        return [FailingWorker(worker, key[0], name, len(runs), runs[0]) for worker, runs in blamed]

    def _successes(
        self, db: sqlite3.Connection, key: tuple[str, str], schedule_id: str, since_ms: int
    ) -> list[_Result]:
        values = {"key": "/".join(key), "namespace": key[0], "work": key[1], "schedule_id": schedule_id}
        found = set[_Result]()
        for query in _SUCCESSES:
            self._rows_read, old = self._rows_read + 3, 0
            with closing(db.execute(f"{query} LIMIT {_SUCCESS_SAMPLE}", values)) as rows:
                for worker, ended_ms, run_id in rows:
                    self._rows_read += 1 + (worker is not None)
                    if worker is not None and (ended_ms or 0) >= since_ms:
                        found.add(_Result(worker, ended_ms, run_id))
                    elif (old := old + (worker is not None)) == _OLD_SUCCESSES:
                        break
            if len(found) >= _SUCCESS_SAMPLE:
                break
        return list(found)


def _blamed_workers(
    failures: Sequence[_Result], successes: Sequence[_Result], undrained: Sequence[tuple[str, int]]
) -> Iterator[tuple[str, list[str]]]:
    """Yield each worker with the runs that it failed since its last success, if reliable workers succeeded meanwhile.

    A worker is reliable if it rarely failed the same work, which excludes an outage that affected all of them.

    Args:
        failures: newest first.
        undrained: names and times. An operator who undrains a worker has dealt with its earlier failures.
    """
    failed, succeeded = Counter(each.worker for each in failures), Counter(each.worker for each in successes)
    witnessed = sorted(
        each.ended_ms for each in successes if failed[each.worker] * MAX_SUCCESSES_PER_FAILURE <= succeeded[each.worker]
    )
    last_success_ms = {each.worker: each.ended_ms for each in sorted(successes, key=lambda each: each.ended_ms)}
    streaks: dict[str, dict[str, int]] = {}
    for each in failures:
        is_dealt_with = is_worker_listed(each.worker, [name for name, at_ms in undrained if at_ms >= each.ended_ms])
        if each.ended_ms > last_success_ms.get(each.worker, -1) and not is_dealt_with:
            streaks.setdefault(each.worker, {})[each.run_id] = each.ended_ms
    for worker, runs in sorted(streaks.items()):
        since = len(witnessed) - bisect_right(witnessed, min(runs.values()) - 1)
        if len(runs) >= max(MIN_FAILED_RUNS, succeeded[worker] // _SUCCESSES_PER_STREAK_RUN) and since >= MIN_WITNESSED:
            yield worker, list(runs)
