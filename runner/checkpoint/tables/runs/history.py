"""Counts occurrences by state and time, in a bounded number of short queries.

A run's ID starts with its due time, so a covering index is enough to count it. Each state has its own row limit:
no number of successes can hide a failure. The queries are not one snapshot, so a run that changes meanwhile can be
miscounted until the next request.

Runs that belong at another time are counted first, and the scans by ID then pass over them.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any, Final, TypeAlias

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schema import (
    HAS_PRUNED_HISTORY,
    JOB_RUN,
    JOB_TASK,
    RESCHEDULED,
    RESOLVED,
    RUN_TASK,
)
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.status.failure_times import (
    ATTEMPTS_BY_TIME,
    FAILURE_MS,
    FAILURE_OR_DUE_MS,
    RETRIED_STATES,
    RUNS_IN_STATE,
    UNCERTAIN_STATES,
    UNSUCCESSFUL_RUNS,
    UNSUCCESSFUL_STATES,
)
from fencepost.runner.ids import MAX_TIMESTAMP_MS

Rows: TypeAlias = Sequence[Any]


@dataclass(frozen=True, slots=True)
class Limits:
    """The rows that a scan may read. After the newest `total`, it reads `per_bucket` for each earlier bucket.

    The scans of several namespaces share `total`, but each gets at least one query.
    """

    per_query: int
    total: int
    per_bucket: int = 200


SUCCESS_LIMITS: Final = Limits(per_query=2_500, total=250_000)
RUN_LIMITS: Final = Limits(per_query=500, total=25_000)
SKIP_LIMITS: Final = Limits(per_query=100, total=10_000, per_bucket=20)
"""Low, because one range can add to every bucket."""
CLOCK_MARGIN_MS: Final = 60_000
"""A worker's clock can date a result before its run was due."""
DELIBERATE_SKIPS: Final = ("excluded", "dst_gap", "shadow")
RETRIED: Final = "retried"
"""In `Bucket.capped`: the counts of `Bucket.retried` are lower bounds."""
MAX_TASKS: Final = 500
"""The tasks whose retention is read."""
_SKIPPED: Final = RunState.SKIPPED.value
_NEXT_RESCHEDULED: Final = (
    f"SELECT namespace FROM runs INDEXED BY runs_rescheduled WHERE {RESCHEDULED} AND namespace > :after"
    " ORDER BY namespace LIMIT 1"
)
_TASK_OF_JOB: Final = f"IIF({JOB_RUN}, {RUN_TASK}, NULL)"
_JOBS: Final = f"runs INDEXED BY job_runs_by_task WHERE {JOB_RUN}"
_JOBS_IN_STATE: Final = f"{_JOBS} AND {JOB_TASK} = :task AND state = +:state"
_PRUNED_UNTIL: Final = (
    "SELECT pruned_before_ms FROM schedules INDEXED BY schedules_pruned_by_time"
    f" WHERE {HAS_PRUNED_HISTORY} AND namespace = :namespace AND pruned_before_ms >= :since_ms ORDER BY 1 DESC LIMIT 1"
)
_RETENTION_OF_PREVIOUS_TASK: Final = f"""
    SELECT {JOB_TASK}, (SELECT json_extract(spec, '$.retention_s') FROM schedules WHERE schedule_id = runs.schedule_id)
    FROM {_JOBS} AND {JOB_TASK} >= :first AND {JOB_TASK} < :end ORDER BY 1 DESC, state DESC, ended_ms DESC LIMIT 1"""


@dataclass(slots=True)
class Bucket:
    """The counts of one period; see `SpanForm`."""

    states: Counter[str] = field(default_factory=Counter)
    retried: Counter[str] = field(default_factory=Counter)
    resolved: Counter[str] = field(default_factory=Counter)
    capped: set[str] = field(default_factory=set)
    may_be_pruned: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class _Scan:
    """A range of an index, read in descending order of `key`. Each row holds the key and then `columns`.

    Attributes:
        source: the SQL after `FROM`, with a `WHERE` clause.
        edges: the key at which each bucket starts, and the key at which the scan ends.
        affects: the counts that are lower bounds if rows are left unread.
    """

    source: str
    values: Mapping[str, object]
    key: str
    columns: tuple[str, ...] = ()
    edges: Sequence[Any]
    limits: Limits
    affects: Collection[str]


def _fetch(statement: str, values: Mapping[str, object]) -> Sliced[Rows]:
    """Run a statement in a slice of its own."""
    db = yield
    return db.execute(statement, values).fetchall()


class HistoryCount:
    """One count of `spans` buckets from `since_ms`. With a `task`, it covers only that task's one-off jobs."""

    def __init__(
        self, since_ms: int, span_ms: int, spans: int, namespaces: Collection[str] | None, task: str | None = None
    ) -> None:
        """Start with empty buckets. None stands for all namespaces."""
        self._namespaces = namespaces
        self._task = task
        self._since_ms = since_ms
        self._span_ms = span_ms
        self._edges_ms = [since_ms + n * span_ms for n in range(spans + 1)]
        self._id_edges = [RunCursor(at_ms, 0, "").first_run_id for at_ms in self._edges_ms]
        # Work can end at any time after it was due.
        self._end_edges_ms = [since_ms - CLOCK_MARGIN_MS, *self._edges_ms[1:-1], MAX_TIMESTAMP_MS]
        self._buckets = [Bucket() for _ in range(spans)]
        self._moved: set[str] = set()  # the runs that do not count at the time in their ID
        self._rows_read = Counter[tuple[str, ...]]()

    def by_due_time(self) -> Sliced[list[Bucket]]:
        """Count every run at its due time, and return the buckets, oldest first."""
        yield from self._count_due([state.value for state in RunState])
        return self._buckets

    def by_failure(self, now_ms: int) -> Sliced[list[Bucket]]:
        """Count as `failure_times` dates the runs, and return the buckets, oldest first."""
        namespaces = yield from self._list_namespaces()
        for namespace in namespaces:
            for state in UNSUCCESSFUL_STATES:
                yield from self._count_unsuccessful(namespace, state)
            for state in UNCERTAIN_STATES:
                yield from self._count_uncertain(namespace, state)
        yield from self._count_retried()
        yield from self._count_due(RETRIED_STATES)
        yield from self._mark_pruned_schedules(namespaces)
        yield from self._mark_pruned_jobs(namespaces, now_ms)
        return self._buckets

    def _list_namespaces(self) -> Sliced[list[str]]:
        if self._namespaces is not None:
            return sorted(self._namespaces)
        rows = yield from _fetch("SELECT namespace FROM stored", {})
        return [name for (name,) in rows]

    def _includes(self, namespace: str, task: str | None) -> bool:
        return (self._namespaces is None or namespace in self._namespaces) and self._task in {None, task}

    def _count_due(self, states: Sequence[str]) -> Sliced[None]:
        yield from self._count_rescheduled(states)
        scopes: Sequence[str | None] = [None]
        if self._namespaces is not None or self._task is not None:
            scopes = yield from self._list_namespaces()
        count_state = self._count_runs if self._task is None else self._count_jobs
        for namespace in scopes:
            for state in states:
                limits = SUCCESS_LIMITS if state == RunState.SUCCEEDED.value else RUN_LIMITS
                yield from count_state(namespace, state, limits)
            if self._task is None:
                yield from self._count_skips(namespace)

    def _count_unsuccessful(self, namespace: str, state: str) -> Sliced[None]:
        def add(rows: Rows) -> None:
            for ended_ms, run_id, is_resolved in rows:
                bucket = self._move(run_id, state, ended_ms)
                if bucket is not None and is_resolved:
                    bucket.resolved[state] += 1

        scan = _Scan(
            source=UNSUCCESSFUL_RUNS if self._task is None else _JOBS_IN_STATE,
            values={"namespace": namespace, "task": f"{namespace}/{self._task}", "state": state},
            key="ended_ms",
            columns=("run_id", RESOLVED),
            edges=self._edges_ms,
            limits=RUN_LIMITS,
            affects=[state],
        )
        yield from self._read(scan, add)

    def _count_uncertain(self, namespace: str, state: str) -> Sliced[None]:
        def add(rows: Rows) -> None:
            for run_id, at_ms, task in rows:
                if self._includes(namespace, task):
                    self._move(run_id, state, at_ms)

        scan = _Scan(
            source=RUNS_IN_STATE,
            values={"namespace": namespace, "state": state},
            key="run_id",
            columns=(FAILURE_OR_DUE_MS, _TASK_OF_JOB),
            edges=[*("" for _ in self._buckets), self._id_edges[-1]],  # a run of any age can belong to any bucket
            limits=RUN_LIMITS,
            affects=[state],
        )
        yield from self._read(scan, add)

    def _count_retried(self) -> Sliced[None]:
        """Count the runs that went on after a failed or lost attempt."""

        def add(rows: Rows) -> None:
            for _, run_id, state, namespace, task, failure_ms in rows:
                if failure_ms is None or state not in RETRIED_STATES or not self._includes(namespace, task):
                    continue
                if (bucket := self._move(run_id, state, failure_ms)) is not None:
                    bucket.retried[state] += 1

        # A task can postpone itself thousands of times, and each would search all the others for a failure.
        failure_ms = f"IIF(postponed, NULL, {FAILURE_MS})"
        for source, key in ATTEMPTS_BY_TIME:
            scan = _Scan(
                source=source,
                values={},
                key=key,
                columns=("runs.run_id", "runs.state", "runs.namespace", _TASK_OF_JOB, failure_ms),
                edges=self._end_edges_ms,
                limits=RUN_LIMITS,
                affects=[RETRIED],
            )
            yield from self._read(scan, add)

    def _mark_pruned_schedules(self, namespaces: Sequence[str]) -> Sliced[None]:
        if self._task is not None:
            return
        for namespace in namespaces:
            rows = yield from _fetch(_PRUNED_UNTIL, {"namespace": namespace, "since_ms": self._since_ms})
            for (until_ms,) in rows:
                self._mark_pruned(until_ms)

    def _mark_pruned_jobs(self, namespaces: Sequence[str], now_ms: int) -> Sliced[None]:
        """A deleted job leaves no trace, so take the retention of one recent job for that of its task."""
        tasks = 0
        for namespace in namespaces:
            first = f"{namespace}/{self._task or ''}"
            end = first + (" " if self._task else "\x7f")  # names are printable ASCII without spaces
            while tasks < MAX_TASKS and (
                rows := (yield from _fetch(_RETENTION_OF_PREVIOUS_TASK, {"first": first, "end": end}))
            ):
                tasks += 1
                end, retention_s = rows[0]
                self._mark_pruned(now_ms - retention_s * 1_000)

    def _mark_pruned(self, until_ms: int) -> None:
        for bucket in self._buckets[: max(self._bucket_number(until_ms) + 1, 0)]:
            bucket.may_be_pruned = True

    def _count_rescheduled(self, states: Sequence[str]) -> Sliced[None]:
        """Count the jobs that were postponed past the time in their ID."""

        def add(rows: Rows) -> None:
            for due_ms, run_id, state, task in rows:
                if state in states and self._task in {None, task}:
                    self._move(run_id, state, due_ms)

        namespace = ""
        while found := (yield from _fetch(_NEXT_RESCHEDULED, {"after": namespace})):
            namespace = found[0][0]
            if self._namespaces is not None and namespace not in self._namespaces:
                continue
            scan = _Scan(
                source=f"runs INDEXED BY runs_rescheduled WHERE {RESCHEDULED} AND namespace = :namespace",
                values={"namespace": namespace},
                key="triggered_ms",
                columns=("run_id", "state", RUN_TASK),
                edges=self._end_edges_ms,
                limits=RUN_LIMITS,
                affects=states,
            )
            yield from self._read(scan, add)

    def _count_runs(self, namespace: str | None, state: str, limits: Limits) -> Sliced[None]:
        index = "runs_by_state WHERE TRUE" if namespace is None else "runs_of_namespace WHERE namespace = :namespace"
        scan = _Scan(
            # Without the plus sign, SQLite compiles the statement again for each state.
            source=f"runs INDEXED BY {index} AND state = +:state",
            values={"namespace": namespace, "state": state},
            key="run_id",
            edges=self._id_edges,
            limits=limits,
            affects=[state],
        )
        yield from self._read(scan, partial(self._add_runs, state))

    def _count_jobs(self, namespace: str | None, state: str, limits: Limits) -> Sliced[None]:
        """Count the task's jobs in a state. Their index is ordered by finish time, which unfinished jobs lack."""
        scan = _Scan(
            source=_JOBS_IN_STATE,
            values={"task": f"{namespace}/{self._task}", "state": state},
            key="ended_ms",
            columns=("run_id",),
            edges=self._end_edges_ms,
            limits=limits,
            affects=[state],
        )
        yield from self._read(scan, partial(self._add_runs, state))
        unfinished = f"SELECT run_id FROM {scan.source} AND ended_ms IS NULL LIMIT :limit OFFSET :offset"
        for offset in range(0, limits.total, limits.per_query):
            rows = yield from _fetch(unfinished, {**scan.values, "limit": limits.per_query, "offset": offset})
            self._add_runs(state, rows)
            if len(rows) < limits.per_query:
                return
        for bucket in self._buckets:
            bucket.capped.add(state)

    def _count_skips(self, namespace: str | None) -> Sliced[None]:
        def add(rows: Rows) -> None:
            for last_ms, first_ms, count, reason, is_resolved in rows:
                if reason not in DELIBERATE_SKIPS:
                    self._add_skip_range(first_ms, last_ms, count, is_resolved=is_resolved)

        index = "skips_by_time WHERE TRUE" if namespace is None else "skips_of_namespace WHERE namespace = :namespace"
        scan = _Scan(
            source=f"skips INDEXED BY {index}",
            values={"namespace": namespace},
            key="last_ms",
            columns=("first_ms", "count", "reason", RESOLVED),
            edges=self._end_edges_ms,
            limits=SKIP_LIMITS,
            affects=[_SKIPPED],
        )
        yield from self._read(scan, add)

    def _read(self, scan: _Scan, add: Callable[[Rows], None]) -> Sliced[None]:
        """Pass a scan's rows to `add`, and mark the buckets to which its unread rows may belong."""
        key, limits = scan.key, scan.limits
        select = f"SELECT {', '.join([key, *scan.columns])} FROM {scan.source} AND {key} >= :low"
        page = f"{select} AND {key} <= :high ORDER BY {key} DESC LIMIT {limits.per_query} OFFSET :ties"
        reached = scan.edges[-1]
        ties = 0  # rows with the key `reached` that have been read
        kind = (scan.source, *scan.affects)
        for _ in range(0, max(limits.total - self._rows_read[kind], 1), limits.per_query):
            rows = yield from _fetch(page, {**scan.values, "low": scan.edges[0], "high": reached, "ties": ties})
            self._rows_read[kind] += len(rows)
            add(rows)
            if len(rows) < limits.per_query:
                return
            if rows[-1][0] != reached:
                reached, ties = rows[-1][0], 0
            ties += sum(row[0] == reached for row in rows)
        # Sample the earlier buckets, so that none of them looks empty.
        sample = f"{select} AND {key} < :high ORDER BY {key} DESC LIMIT {limits.per_bucket}"
        for bucket, (low, high) in zip(self._buckets, pairwise(scan.edges), strict=True):
            if low <= reached:
                bucket.capped.update(scan.affects)
                rows = yield from _fetch(sample, {**scan.values, "low": low, "high": min(high, reached)})
                add(rows)

    def _add_runs(self, state: str, rows: Rows) -> None:
        """Count rows whose last column is a run ID."""
        run_ids = sorted(row[-1] for row in rows if row[-1] not in self._moved)
        positions = [bisect_left(run_ids, edge) for edge in self._id_edges]
        for bucket, (start, end) in zip(self._buckets, pairwise(positions), strict=True):
            if start < end:
                bucket.states[state] += end - start

    def _move(self, run_id: str, state: str, at_ms: int) -> Bucket | None:
        """Count a run at this time, unless it has been moved already. Return the bucket that gained it, if any."""
        if run_id in self._moved:
            return None
        self._moved.add(run_id)
        n = self._bucket_number(at_ms)
        if not 0 <= n < len(self._buckets):
            return None
        self._buckets[n].states[state] += 1
        return self._buckets[n]

    def _add_skip_range(self, first_ms: int, last_ms: int, count: int, *, is_resolved: bool) -> None:
        """Spread a range's occurrences evenly over its duration, because their times are not stored."""

        def count_before(at_ms: int) -> int:
            if at_ms <= first_ms:
                return 0
            if at_ms > last_ms:
                return count
            return 1 + (at_ms - 1 - first_ms) * (count - 1) // (last_ms - first_ms)

        first = max(self._bucket_number(first_ms), 0)
        last = min(self._bucket_number(last_ms), len(self._buckets) - 1)
        for n in range(first, last + 1):
            if share := count_before(self._edges_ms[n + 1]) - count_before(self._edges_ms[n]):
                self._buckets[n].states[_SKIPPED] += share
                if is_resolved:
                    self._buckets[n].resolved[_SKIPPED] += share

    def _bucket_number(self, at_ms: int) -> int:
        return (at_ms - self._since_ms) // self._span_ms
