"""Counts occurrences by state and due time, in a bounded number of short queries.

A run's ID starts with its due time, so a covering index is enough to count it. Each state has its own row limit:
no number of successes can hide a failure. The queries are not one snapshot, so a run that changes meanwhile can be
miscounted until the next request.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any, Final, TypeAlias, TypeVar

from fencepost.runner.checkpoint.records import RunState
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schema import FAILED_ATTEMPT, JOB_RUN, JOB_TASK, RESCHEDULED, RUN_TASK
from fencepost.runner.ids import MAX_TIMESTAMP_MS

T = TypeVar("T")
Rows: TypeAlias = Sequence[Any]
Statement: TypeAlias = tuple[str, Mapping[str, object]]
Queries: TypeAlias = Generator[Statement, Rows, T]
"""Yields each statement with its values and receives its rows, so that the caller can do other work in between."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The rows that one scan may read. After its newest `total`, it reads `per_bucket` for each earlier bucket."""

    per_query: int
    total: int
    per_bucket: int = 200


SUCCESS_LIMITS: Final = Limits(per_query=2_500, total=250_000)
RUN_LIMITS: Final = Limits(per_query=1_000, total=25_000)
SKIP_LIMITS: Final = Limits(per_query=100, total=10_000, per_bucket=20)
"""Low, because one range can add to every bucket."""
CLOCK_MARGIN_MS: Final = 60_000
"""A worker's clock can date a result before its run was due."""
DELIBERATE_SKIPS: Final = ("excluded", "dst_gap", "shadow")
RETRIED: Final = "retried"
"""In `Bucket.capped`: the counts of `Bucket.retried` are lower bounds."""
_RETRIED_STATES: Final = (RunState.PENDING.value, RunState.ACTIVE.value, RunState.SUCCEEDED.value)
_SKIPPED: Final = RunState.SKIPPED.value
_NEXT_RESCHEDULED: Final = (
    f"SELECT namespace FROM runs INDEXED BY runs_rescheduled WHERE {RESCHEDULED} AND namespace > :after"
    " ORDER BY namespace LIMIT 1"
)


@dataclass(slots=True)
class Bucket:
    """The counts of one period; see `SpanForm`."""

    states: Counter[str] = field(default_factory=Counter)
    retried: Counter[str] = field(default_factory=Counter)
    capped: set[str] = field(default_factory=set)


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
        self._with_error: set[str] = set()
        self._rescheduled: set[str] = set()

    def queries(self) -> Queries[list[Bucket]]:
        """Count, and return the buckets, oldest first."""
        yield from self._find_errors()
        yield from self._count_rescheduled()
        namespaces = self._namespaces
        if namespaces is None and self._task is not None:
            rows = yield "SELECT namespace FROM stored WHERE jobs > 0", {}
            namespaces = [name for (name,) in rows]
        scopes: Sequence[str | None] = [None] if namespaces is None else sorted(namespaces)
        count_state = self._count_runs if self._task is None else self._count_jobs
        for namespace in scopes:
            for state in RunState:
                limits = SUCCESS_LIMITS if state is RunState.SUCCEEDED else RUN_LIMITS
                yield from count_state(namespace, state.value, limits)
            if self._task is None:
                yield from self._count_skips(namespace)
        return self._buckets

    def _find_errors(self) -> Queries[None]:
        """Collect the runs that have a failed attempt. A task that postponed itself had no error."""

        def add(rows: Rows) -> None:
            self._with_error.update(run_id for _, run_id, is_postponed in rows if not is_postponed)

        scan = _Scan(
            source=f"attempts INDEXED BY attempts_failed WHERE {FAILED_ATTEMPT}",
            values={},
            key="ended_ms",
            columns=("run_id", "postponed"),
            edges=self._end_edges_ms,
            limits=RUN_LIMITS,
            affects=[RETRIED],
        )
        yield from self._read(scan, add)

    def _count_rescheduled(self) -> Queries[None]:
        """Count the jobs that were postponed past the time in their ID, and keep them out of the other scans."""

        def add(rows: Rows) -> None:
            for due_ms, run_id, state, task in rows:
                self._rescheduled.add(run_id)
                n = self._bucket_number(due_ms)
                if 0 <= n < len(self._buckets) and self._task in {None, task}:
                    self._add_to_bucket(self._buckets[n], state, [run_id])

        namespace = ""
        while found := (yield _NEXT_RESCHEDULED, {"after": namespace}):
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
                affects=[state.value for state in RunState],
            )
            yield from self._read(scan, add)

    def _count_runs(self, namespace: str | None, state: str, limits: Limits) -> Queries[None]:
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

    def _count_jobs(self, namespace: str | None, state: str, limits: Limits) -> Queries[None]:
        """Count the task's jobs in a state. Their index is ordered by finish time, which unfinished jobs lack."""
        scan = _Scan(
            source=f"runs INDEXED BY runs_of_job_task WHERE {JOB_RUN} AND {JOB_TASK} = :task AND state = +:state",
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
            rows = yield unfinished, {**scan.values, "limit": limits.per_query, "offset": offset}
            self._add_runs(state, rows)
            if len(rows) < limits.per_query:
                return
        for bucket in self._buckets:
            bucket.capped.add(state)

    def _count_skips(self, namespace: str | None) -> Queries[None]:
        def add(rows: Rows) -> None:
            for last_ms, first_ms, count, reason in rows:
                if reason not in DELIBERATE_SKIPS:
                    self._add_skip_range(first_ms, last_ms, count)

        index = "skips_by_time WHERE TRUE" if namespace is None else "skips_of_namespace WHERE namespace = :namespace"
        scan = _Scan(
            source=f"skips INDEXED BY {index}",
            values={"namespace": namespace},
            key="last_ms",
            columns=("first_ms", "count", "reason"),
            edges=self._end_edges_ms,
            limits=SKIP_LIMITS,
            affects=[_SKIPPED],
        )
        yield from self._read(scan, add)

    def _read(self, scan: _Scan, add: Callable[[Rows], None]) -> Queries[None]:
        """Pass a scan's rows to `add`, and mark the buckets to which its unread rows may belong."""
        key, limits = scan.key, scan.limits
        select = f"SELECT {', '.join([key, *scan.columns])} FROM {scan.source} AND {key} >= :low"
        page = f"{select} AND {key} <= :high ORDER BY {key} DESC LIMIT {limits.per_query} OFFSET :ties"
        reached = scan.edges[-1]
        ties = 0  # rows with the key `reached` that have been read
        for _ in range(0, limits.total, limits.per_query):
            rows = yield page, {**scan.values, "low": scan.edges[0], "high": reached, "ties": ties}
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
                rows = yield sample, {**scan.values, "low": low, "high": min(high, reached)}
                add(rows)

    def _add_runs(self, state: str, rows: Rows) -> None:
        """Count rows whose last column is a run ID."""
        run_ids = sorted(row[-1] for row in rows if row[-1] not in self._rescheduled)
        positions = [bisect_left(run_ids, edge) for edge in self._id_edges]
        for bucket, (start, end) in zip(self._buckets, pairwise(positions), strict=True):
            if start < end:
                self._add_to_bucket(bucket, state, run_ids[start:end])

    def _add_to_bucket(self, bucket: Bucket, state: str, run_ids: Sequence[str]) -> None:
        bucket.states[state] += len(run_ids)
        if state in _RETRIED_STATES and (retried := self._with_error.intersection(run_ids)):
            bucket.retried[state] += len(retried)

    def _add_skip_range(self, first_ms: int, last_ms: int, count: int) -> None:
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

    def _bucket_number(self, at_ms: int) -> int:
        return (at_ms - self._since_ms) // self._span_ms
