"""The account of the one-off jobs that are failing, and of the workers that fail them.

Only failures are indexed. Successes are sampled, so the cost does not depend on how many runs are retained.
"""

# ruff: noqa: S608 -- every statement is put together from constants of this package; values are always bound

import sqlite3
from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, NamedTuple
from uuid import UUID

from fencepost.runner.checkpoint.tables.jobs.unsuccessful_jobs import (
    FAILURES,
    MAX_COUNTED,
    WINDOW_MS,
    UnsuccessfulJobs,
    latest,
    scan_by_task,
)
from fencepost.runner.checkpoint.tables.schema import JOB_TASK, RUN_TASK
from fencepost.runner.checkpoint.tables.slices import Sliced, visit
from fencepost.runner.checkpoint.tables.status import retrying
from fencepost.runner.checkpoint.tables.status.failing_workers import (
    MAX_SUCCESSES_PER_FAILURE,
    FailingWorker,
    WorkerSearch,
)

MIN_FAILED_JOBS: Final = 10
MANY_FAILED_JOBS: Final = 1_000
"""This many count as a mass failure however many jobs succeeded."""
MIN_SPELL_MS: Final = 900_000
_FAILURE_SAMPLE: Final = 50
_BURST_SUCCESSES_PER_FAILURE: Final = 1
"""Stricter than for a sample, because the worst ten of many occasional failures are close together by chance."""
_SUCCESS_SAMPLE: Final = 1_000
_MAX_SAMPLE_ROWS: Final = 8_000
"""Per search. Further tasks keep their earlier verdict, and go first in the next search."""

_HISTORY: Final = (
    f"SELECT run_id, state, ended_ms FROM runs INDEXED BY runs_of_task WHERE namespace = ? AND {RUN_TASK} = ?"
    f" AND run_id <= ? ORDER BY run_id DESC LIMIT {MAX_COUNTED}"
)
_SUCCEEDED: Final = "runs INDEXED BY runs_of_namespace WHERE namespace = ? AND state = 'Succeeded'"
_SUCCEEDED_BETWEEN: Final = (
    f"SELECT run_id, {JOB_TASK} FROM {_SUCCEEDED} AND run_id BETWEEN ? AND ? ORDER BY run_id LIMIT {_SUCCESS_SAMPLE}"
)


class FailingTask(NamedTuple):
    """The failed or expired one-off jobs of a task, or of a webhook endpoint, within `WINDOW_MS`.

    Attributes:
        task: the task's name, or `endpoint:NAME`.
        run_id: of the latest.
        since_ms: the end of its last healthy spell, if one was seen.
    """

    namespace: str
    task: str
    failed: int
    run_id: str
    since_ms: int | None


class Verdict(NamedTuple):
    """What a sample of a task's runs showed. `since_ms`, as in `FailingTask`, was derived from `jobs`."""

    is_failing: bool = False
    since_ms: int | None = None
    jobs: UnsuccessfulJobs | None = None


class TaskFailures(NamedTuple):
    """What a search found about NAMESPACE/TASK; see `Failures`."""

    key: str
    jobs: Sequence[UnsuccessfulJobs]
    mass_failure: FailingTask | None
    keeps_failing: bool


@dataclass(slots=True)
class Failures:
    """The result of one search. Its keys are NAMESPACE/TASK.

    Attributes:
        jobs: by outcome, the latest first.
        retried: for each task that has jobs in a retry, whether they `keeps_failing`.
        rows_read: its approximate cost.
        verdicts: of the tasks with `MIN_FAILED_JOBS`; the oldest verdict first.
        worker_search: continued by the next search.
        is_complete: every task and worker that needs a verdict has one.
        paging: the tasks that call for a page, other than for their outstanding jobs.
        by_urgency: all tasks: those that page, and then those whose jobs are not reported as outstanding.
    """

    jobs: dict[str, list[UnsuccessfulJobs]] = field(default_factory=dict)
    tasks: dict[str, FailingTask] = field(default_factory=dict)
    retried: dict[str, bool] = field(default_factory=dict)
    workers: list[FailingWorker] = field(default_factory=list)
    rows_read: int = 0
    verdicts: dict[str, Verdict] = field(default_factory=dict)
    worker_search: WorkerSearch = field(default_factory=WorkerSearch)
    is_complete: bool = True
    paging: list[str] = field(default_factory=list)
    by_urgency: list[str] = field(default_factory=list)

    def of_task(self, key: str) -> TaskFailures:
        return TaskFailures(key, self.jobs.get(key, ()), self.tasks.get(key), self.retried.get(key, False))


def scan_failures(now_ms: int, previous: Failures) -> Sliced[Failures]:
    """Search the recent failures of all namespaces."""
    found = Failures(worker_search=previous.worker_search)
    found.workers, worker_rows, knows_workers = yield from found.worker_search.scan(now_ms)
    # A job that uses up its attempts meanwhile is then found by one of the two.
    found.retried = yield from retrying.scan_tasks(now_ms)
    counts, latest_failure = Counter[str](), dict[str, UnsuccessfulJobs]()

    def add(jobs: UnsuccessfulJobs) -> None:
        found.jobs.setdefault(jobs.key, []).append(jobs)
        found.rows_read += 10 + jobs.number // 10
        if jobs.outcome in FAILURES:
            counts[jobs.key] += jobs.number
            latest_failure.setdefault(jobs.key, jobs)

    def keep_verdict(key: str) -> None:
        if counts[key] >= MIN_FAILED_JOBS:
            found.verdicts[key] = previous.verdicts[key]

    def note_mass_failure(key: str) -> None:
        verdict = found.verdicts.get(key, Verdict())
        if counts[key] >= MANY_FAILED_JOBS or verdict.is_failing:
            namespace, _, task = key.partition("/")
            found.tasks[key] = FailingTask(namespace, task, counts[key], latest_failure[key].run_id, verdict.since_ms)

    yield from visit((yield from scan_by_task(now_ms)), add)
    yield from visit(previous.verdicts, keep_verdict)
    unjudged = yield from _select(counts, lambda key: counts[key] >= MIN_FAILED_JOBS and key not in found.verdicts)
    wanted, max_rows = [*unjudged, *found.verdicts], found.rows_read + _MAX_SAMPLE_ROWS
    for key in wanted:
        if found.rows_read >= max_rows:
            break
        db = yield
        found.verdicts[key] = _judge(db, latest_failure[key], counts[key], now_ms, found)
    yield from visit(counts, note_mass_failure)
    yield from _rank(found)
    found.rows_read += worker_rows + 5 * len(found.retried)
    found.is_complete = knows_workers and len(found.verdicts) == len(wanted)
    return found


def _rank(found: Failures) -> Sliced[None]:
    """Fill in `paging` and `by_urgency`."""

    def undecided(key: str) -> list[str]:
        return [each.outcome for each in found.jobs[key] if not each.is_outstanding]

    interrupted = yield from _select(found.jobs, lambda key: "interrupted" in undecided(key))
    keep_failing = yield from _select(found.retried, lambda key: found.retried[key])
    found.paging = yield from _select(chain(found.tasks, interrupted, keep_failing))
    unreported = yield from _select(found.jobs, lambda key: bool(undecided(key)))
    found.by_urgency = yield from _select(chain(found.paging, unreported, found.retried, found.jobs))


def _select(keys: Iterable[str], is_wanted: Callable[[str], bool] = lambda _: True) -> Sliced[list[str]]:
    """Return the wanted keys in order, each once."""
    selected: dict[str, None] = {}

    def consider(key: str) -> None:
        if is_wanted(key):
            selected[key] = None

    yield from visit(keys, consider)
    return list(selected)


def _judge(db: sqlite3.Connection, jobs: UnsuccessfulJobs, failed: int, now_ms: int, found: Failures) -> Verdict:
    """Remove a task's verdict from `found`, and return the new one."""
    earlier = found.verdicts.pop(jobs.key, Verdict())
    if failed < MANY_FAILED_JOBS and not _had_high_rate(db, jobs.key, now_ms, found):
        return Verdict()
    is_unchanged = earlier.jobs is not None and earlier.jobs.ended_ms == jobs.ended_ms
    since_ms = None if is_unchanged else _relapse_ms(db, jobs, earlier.jobs, found)
    return Verdict(is_failing=True, since_ms=since_ms or earlier.since_ms, jobs=jobs)


def _relapse_ms(
    db: sqlite3.Connection, jobs: UnsuccessfulJobs, earlier: UnsuccessfulJobs | None, cost: Failures
) -> int | None:
    """Return when a task began to fail after its last healthy spell, reading little more than its runs since `earlier`.

    A series of successes is a healthy spell if the failure rate since then would have put `MIN_FAILED_JOBS` in it, by
    its number of jobs or by its length in time. A task that keeps failing at any rate therefore has none.
    """
    failures_ms, results, successes, old_rows = list[int](), 0, 0, 0
    # Jobs finish out of order, so the latest failure need not be the last in the history.
    last_id, _ = max(latest(db, jobs.key, FAILURES, (0, jobs.ended_ms), _FAILURE_SAMPLE), default=("", 0))
    with closing(db.execute(_HISTORY, (*jobs.key.split("/", 1), last_id))) as rows:
        for run_id, state, ended_ms in rows:
            cost.rows_read, old_rows = cost.rows_read + 1, old_rows + (earlier is None or run_id < earlier.run_id)
            successes += state == "Succeeded"
            if successes and len(failures_ms) >= MIN_FAILED_JOBS and ended_ms is not None:
                first_ms, tenth_ms = failures_ms[-1], failures_ms[-MIN_FAILED_JOBS]
                is_long = first_ms - ended_ms >= max(MIN_SPELL_MS, tenth_ms - first_ms)
                is_rate_high = results <= len(failures_ms) * (MAX_SUCCESSES_PER_FAILURE + 1)
                if is_rate_high and (is_long or successes * len(failures_ms) >= MIN_FAILED_JOBS * results):
                    return first_ms
            if state in {"Failed", "Skipped"}:
                failures_ms.append(ended_ms)
                results, successes = results + successes + 1, 0
            if old_rows >= _SUCCESS_SAMPLE:
                break
    return None


def _had_high_rate(db: sqlite3.Connection, key: str, now_ms: int, cost: Failures) -> bool:
    """Return whether a task's failure rate was high around its latest or its median failure, or in a burst.

    The median keeps an outage visible after the task has gone back to an occasional failure.
    """
    failed = [run_id for run_id, _ in latest(db, key, FAILURES, (now_ms - WINDOW_MS, now_ms), MANY_FAILED_JOBS)]
    if len(failed) < MIN_FAILED_JOBS:  # some were rerun or resolved since they were counted
        return False
    offsets = sorted({0, max(0, len(failed) - _FAILURE_SAMPLE) // 2})
    samples = [(sorted(failed[each : each + _FAILURE_SAMPLE]), MAX_SUCCESSES_PER_FAILURE) for each in offsets]
    samples += [(each, _BURST_SUCCESSES_PER_FAILURE) for each in _bursts(sorted(failed))]
    return any(_is_rate_high(db, key, sample, ratio, cost) for sample, ratio in samples)


def _bursts(failed: list[str]) -> list[list[str]]:
    """Return the last `MIN_FAILED_JOBS` of some sorted run IDs, and those that were due closest together."""
    due, last = [UUID(each).int for each in failed], len(failed) - MIN_FAILED_JOBS
    densest = min(range(last + 1), key=lambda n: due[n + MIN_FAILED_JOBS - 1] - due[n])
    return [failed[n : n + MIN_FAILED_JOBS] for n in sorted({densest, last})]


def _is_rate_high(db: sqlite3.Connection, key: str, failed: Sequence[str], max_ratio: int, cost: Failures) -> bool:
    """Compare failed runs, sorted by ID and so by due time, with the task's successes that were due between them."""
    rows = db.execute(_SUCCEEDED_BETWEEN, (key.partition("/")[0], failed[0], failed[-1])).fetchall()
    cost.rows_read += len(failed) + len(rows)
    covered = bisect_right(failed, rows[-1][0]) if len(rows) == _SUCCESS_SAMPLE else len(failed)
    return [task for _, task in rows].count(key) <= covered * max_ratio
