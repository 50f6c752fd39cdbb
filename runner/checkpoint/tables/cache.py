"""A write-behind cache of the checkpoint's rows."""

import sqlite3
from collections import Counter
from collections.abc import Sequence
from typing import Final, Unpack

from msgspec.structs import replace

from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import SubmitJob
from fencepost.runner.checkpoint.records import (
    Attempt,
    Endpoint,
    Event,
    Head,
    Pool,
    Run,
    RunState,
    Schedule,
    ScheduleUpdates,
    SkipRange,
)
from fencepost.runner.checkpoint.states.attempt import holds_capacity
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt, with_attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables import rows as writing
from fencepost.runner.checkpoint.tables.access import events, routine_events
from fencepost.runner.checkpoint.tables.batch_writes import execute_for_rows
from fencepost.runner.checkpoint.tables.cache_contents import CachedRows, Changes
from fencepost.runner.checkpoint.tables.insert_buffer import InsertBuffer, JobRow, ResultRow, Unused, look_up
from fencepost.runner.checkpoint.tables.jobs import job_deadlines, job_rows
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.runs import slot_queue
from fencepost.runner.checkpoint.tables.runs.open_attempts import OpenAttempts
from fencepost.runner.checkpoint.tables.runs.run_counts import COUNTED, RunCounts
from fencepost.runner.checkpoint.tables.runs.slot_queue import QueueCounts
from fencepost.runner.ids import is_job

MAX_CACHED: Final = 20_000
"""The cache is trimmed after a flush, or before a read between commands, if it holds more runs and schedules than this."""

SENDING: Final = frozenset({RunState.ACTIVE, RunState.CANCELLING})
"""States of a delivery with an attempt in flight."""

_HAS_RUN: Final = "SELECT 1 FROM runs WHERE schedule_id = ? AND scheduled_for_ms = ?"

_EXTEND_SKIP: Final = (
    "UPDATE skips SET last_ms = ?, count = count + ?, revision = ?, outstanding_revision = ?, retained_from_ms = ?"
    " WHERE schedule_id = ? AND first_ms = ? AND reason = ? AND blocked_by IS ? AND (outstanding_revision IS NULL) = ?"
)
_MARK_SKIP: Final = (
    "UPDATE skips SET outstanding_revision = ?, retained_from_ms = ? WHERE schedule_id = ? AND first_ms = ?"
)
_DROP_SKIP: Final = "DELETE FROM skips WHERE schedule_id = ? AND first_ms = ? RETURNING counted"
_DELETE_EVENT: Final = "DELETE FROM events WHERE revision = ? AND ordinal = ?"


class Cache:
    """Caches the rows that commands use, and writes them in batches.

    Operations that plan, launch and finish runs go through the cache. Others edit the tables directly, which clears it.

    Attributes:
        credentials_changed: set by an operation that changed credentials.
        unused: what `look_up_submissions` found free, less what has been taken since.
        dropped_skips: the ranges that the current operation has deleted or split, by schedule ID and first time.
        skips_to_count: likewise the ranges that it has written, if they may count toward `max_runs`.
        count_changes: by schedule ID, what it has yet to add to `planned_runs`.
    """

    def __init__(self, db: sqlite3.Connection, open_attempts: OpenAttempts, run_counts: RunCounts) -> None:
        """Start empty.

        Args:
            db: the connection whose transactions the changes are part of.
            open_attempts: gets each attempt that is written.
            run_counts: receives each flushed run transition.
        """
        self._db = db
        self._open_attempts = open_attempts
        self._run_counts = run_counts
        self._cached = CachedRows()
        self._changes = Changes()
        self._inserts = InsertBuffer()
        self.unused = Unused()
        self.credentials_changed = False
        self.dropped_skips: dict[tuple[str, int], SkipRange] = {}
        self.skips_to_count: set[tuple[str, int]] = set()
        self.count_changes: Counter[str] = Counter()

    @property
    def db(self) -> sqlite3.Connection:
        """The connection, on which every row that is not cached is current. Do not keep the value."""
        self._inserts.write(self._db)
        return self._db

    def tables(self) -> sqlite3.Connection:
        """Flush and return the connection.

        Callers may read anything, but write only uncached rows: finished runs and their attempts, events, skips,
        payloads and stored results. Call this again after any other method.
        """
        self.flush()
        return self.db

    def flush_and_clear(self) -> sqlite3.Connection:
        """Flush and clear the cache, and return the connection for arbitrary writes."""
        self.flush()
        self._cached = CachedRows()
        self.unused = Unused()
        return self.db

    def flush(self) -> None:
        """Write all changes inside the caller's transaction; evict finished work, and more if over the limit."""
        db, cached, changes = self.db, self._cached, self._changes
        if not changes:
            return
        self._changes = Changes()
        writing.HEAD.overwrite(db, () if changes.head is None else (changes.head,))
        if changes.new_runs:
            writing.RUNS.insert(db, map(cached.runs.__getitem__, changes.new_runs))
        writing.RUNS.update(db, ((row, cached.runs[run_id]) for run_id, row in changes.runs.items()))
        if changes.new_attempts:
            writing.ATTEMPTS.insert(db, map(self._cached_attempt, changes.new_attempts))
        self._open_attempts.flushed(map(self._cached_attempt, (*changes.new_attempts, *changes.attempts)))
        if changes.attempts:
            writing.ATTEMPTS.update(db, ((row, self._cached_attempt(key)) for key, row in changes.attempts.items()))
        if changes.schedules:
            writing.SCHEDULES.update(db, ((row, cached.schedules[each]) for each, row in changes.schedules.items()))
        if changes.endpoints:
            writing.ENDPOINTS.overwrite(db, map(cached.endpoints.__getitem__, changes.endpoints))
        if changes.skips:
            writing.SKIPS.insert(db, changes.skips.values())
        if changes.events:
            writing.EVENTS.insert(db, changes.events)
        execute_for_rows(db, routine_events.INSERT, changes.routine_rows)
        writing.add_to_run_totals(db, changes.tallies.items())
        self._run_counts.flushed(changes.counts)
        for run_id in changes.ended:
            cached.evict_if_finished(run_id)
        self.evict_if_full()

    def evict_if_full(self) -> None:
        """Shrink the cache to at most half the limit, if it is over the limit and has no unflushed changes."""
        if self._cached.size > MAX_CACHED and not self._changes:
            self._cached = self._cached.trimmed(MAX_CACHED // 4)

    # Reads. Rows that are not cached are current in the tables.

    def head(self) -> Head:
        """Return the checkpoint's head, loading and caching it on first use."""
        if self._cached.head is None:
            self._cached.head = queries.head(self.db)
        return self._cached.head

    def schedule(self, schedule_id: str) -> Schedule | None:
        """Return a schedule, loading and caching it on first use, or None if it has no row."""
        found = self._cached.schedules.get(schedule_id)
        if found is None:
            found = queries.schedule(self.db, schedule_id)
            if found is not None:
                self._cached.schedules[schedule_id] = found
        return found

    def load_schedules(self, schedule_ids: Sequence[str]) -> list[Schedule]:
        """Return those of these schedules that exist, in the same order. One query loads all that are not cached."""
        cached = self._cached.schedules
        if missing := [each for each in schedule_ids if each not in cached]:
            cached.update((row.schedule_id, row) for row in queries.schedules_by_id(self.db, missing))
        return [cached[each] for each in schedule_ids if each in cached]

    def schedule_of(self, run: Run) -> Schedule:
        """Return a run's schedule, whose row outlives it."""
        return self._cached.schedules.get(run.schedule_id) or self._existing_schedule(run.schedule_id)

    def rules(self, namespace: str | None) -> tuple[Schedule, ...]:
        """Return the enabled notification rules of a namespace, or the cluster's for None.

        The rows are cached, so only their definitions are current.
        Rules for all namespaces are included in both cases.
        """
        found = self._cached.rules.get(namespace)
        if found is None:
            found = self._cached.rules[namespace] = queries.notification_rules(self.db, namespace)
        return found

    def dependants(self, namespace: str, name: str) -> tuple[str, ...]:
        """Return the IDs of the schedules that directly depend on this one. Most namespaces need no query."""
        has_any = self._cached.has_dependencies.get(namespace)
        if has_any is None:
            has_any = self._cached.has_dependencies[namespace] = queries.has_dependencies(self.db, namespace)
        if not has_any or is_job(name):  # no schedule runs after a job, and their names would fill the cache
            return ()
        found = self._cached.dependants.get((namespace, name))
        if found is None:
            found = tuple(queries.dependants_of(self.db, namespace, name).values())
            self._cached.dependants[namespace, name] = found
        return found

    def run(self, run_id: str) -> Run | None:
        """Return the run with `holds_slot` refreshed, or None. A miss loads it and its attempts into the cache."""
        found = self._cached.runs.get(run_id)
        if found is None:
            found = queries.run(self.db, run_id)
            if found is None:
                return None
            self._cache_run(found, tuple(queries.attempts(self.db, run_id)))
        holds_slot = self.schedule_of(found).slot_run_id == run_id
        if found.holds_slot is not holds_slot:
            found = self._cached.runs[run_id] = replace(found, holds_slot=holds_slot)
        return found

    def load_runs(self, run_ids: Sequence[str]) -> None:
        """Cache those of these runs that exist, with their attempts and schedules, in three queries."""
        if not (missing := [each for each in run_ids if each not in self._cached.runs]):
            return
        runs = queries.runs_by_id(self.db, missing)
        attempts = queries.attempts_by_run(self.db, [run.run_id for run in runs])
        for run in runs:
            self._cache_run(run, tuple(attempts[run.run_id]))
        self.load_schedules([run.schedule_id for run in runs])

    def attempts(self, run_id: str) -> tuple[Attempt, ...]:
        """Return an existing run's attempts, oldest first. A miss loads the run into the cache."""
        if run_id not in self._cached.attempts:
            self._existing_run(run_id)
        return self._cached.attempts[run_id]

    def queue_counts(self, schedule_id: str) -> QueueCounts:
        """Return a schedule's cached, mutable queue counts, including unflushed changes; load them on first use."""
        found = self._cached.queue_counts.get(schedule_id)
        if found is None:
            found = self._cached.queue_counts[schedule_id] = slot_queue.queue_counts(self.db, schedule_id)
        return found

    def next_queued_run(self, schedule_id: str) -> str | None:
        """Return the run that gets a schedule's free slot next, or None. Flushes the cache if any run is queued."""
        if self.queue_counts(schedule_id).queued == 0:
            return None
        self.flush()
        return slot_queue.next_queued_run(self.db, schedule_id)

    def has_run(self, schedule_id: str, at_ms: int) -> bool:
        """Return whether the occurrence at this time has a run."""
        if at_ms > self.queue_counts(schedule_id).newest_ms:
            return False
        is_new = (schedule_id, at_ms) in self._changes.occurrences
        return is_new or self.db.execute(_HAS_RUN, (schedule_id, at_ms)).fetchone() is not None

    def skip_at(self, schedule_id: str, first_ms: int) -> SkipRange | None:
        """Return the skip range that starts at this time, or None."""
        return self._changes.skips.get((schedule_id, first_ms)) or queries.skip_at(self.db, schedule_id, first_ms)

    def pool(self, name: str) -> Pool | None:
        """Return a pool with its occupied slots, loading and caching it on first use, or None."""
        found = self._cached.pools.get(name)
        if found is None:
            found = queries.pool(self.db, name)
            if found is not None:
                self._cached.pools[name] = found
        return found

    def endpoint(self, namespace: str, name: str) -> Endpoint | None:
        """Return an endpoint with its number of attempts in flight, or None. A miss flushes the cache."""
        found = self._cached.endpoints.get((namespace, name))
        if found is None:
            found = queries.endpoint(self.tables(), namespace, name)
            if found is not None:
                self._cached.endpoints[namespace, name] = found
        return found

    def is_retired(self, worker: str, incarnation: str) -> bool:
        """Return whether this incarnation was attested as stopped, which bars it from claims and permits."""
        key = (worker, incarnation)
        if key not in self._cached.retired:
            self._cached.retired[key] = queries.is_retired(self.db, worker, incarnation)
        return self._cached.retired[key]

    def look_up_submissions(self, submissions: Sequence[SubmitJob]) -> None:
        """Find out in advance which submissions are new, so that applying those needs no query."""
        if submissions:
            self.unused = look_up(self.db, submissions)

    def job_usage(self, namespace: str) -> tuple[int, int]:
        """Return the number and bytes of a namespace's retained jobs."""
        if namespace not in self._cached.job_usage:
            self._cached.job_usage[namespace] = job_rows.usage(self.db, namespace)
        return self._cached.job_usage[namespace]

    # Writes. Counters are loaded before the change, so that it is not counted twice.

    def finish_command(self, head: Head) -> None:
        """Replace the cached head, which the next flush writes, and insert the buffered rows.

        They cannot wait for the flush. A full disk postpones that, and a read in the meantime must not write them.
        """
        self._cached.head = self._changes.head = head
        self._inserts.write(self._db)

    def insert_run(self, run: Run) -> None:
        """Cache a new run and update the queue, retention and state counters; the next flush inserts it."""
        queue = self.queue_counts(run.schedule_id)
        queue.add(run, 1)
        if run.scheduled_for_ms is not None:
            queue.newest_ms = max(queue.newest_ms, run.scheduled_for_ms)
            kept_runs = self.schedule_of(run).kept_runs + 1
            self.update_schedule(run.schedule_id, kept_runs=kept_runs, revision=run.revision)
        self.count_for_metrics(run.schedule_id, run.state)
        self._add_run(run)
        self._update_outstanding(run)

    def _add_run(self, run: Run) -> None:
        """Cache a new run, and list it for the next flush."""
        self._changes.new_runs[run.run_id] = None
        self._changes.occurrences.add((run.schedule_id, run.scheduled_for_ms))
        self._changes.tallies[run.state] += 1
        self._cache_run(run, ())

    def insert_job(self, row: JobRow, target: bytes) -> None:
        """Buffer a new job with its encoded target, and charge it to its namespace's quota."""
        self._inserts.add_job(row, target)
        # The same command may submit this job again.
        self.unused.names.discard((row.namespace, row.name))
        self.unused.schedule_ids.discard(row.schedule_id)
        if row.namespace in self._cached.job_usage:
            count, size = self._cached.job_usage[row.namespace]
            self._cached.job_usage[row.namespace] = (count + 1, size + row.job_bytes)

    def charge_job_bytes(self, namespace: str, size: int) -> None:
        """Add to the bytes of a namespace's retained jobs at once. A negative size is a refund."""
        job_rows.charge_quota(self.db, [job_rows.JobCharge(namespace, target_bytes=size)])
        self._cached.job_usage.pop(namespace, None)

    def insert_job_run(self, job: Schedule, run: Run) -> None:
        """Cache a job's only run, and its current row, which must already count that run in `kept_runs`."""
        assert run.scheduled_for_ms is not None, "a job's run is its one occurrence"
        self._cached.schedules[job.schedule_id] = job
        # The run is exempt from overlap limits, so it is in no queue.
        queue = QueueCounts(queued=0, pending=0, concurrent=0, newest_ms=run.scheduled_for_ms)
        self._cached.queue_counts[job.schedule_id] = queue
        self._add_run(run)

    def insert_result(self, row: ResultRow) -> None:
        """Buffer the result of an idempotency key."""
        self._inserts.results.append(row)
        self.unused.keys.discard(row.key)

    def put_run(self, run: Run) -> None:
        """Replace an existing run in the cache and update the counters that depend on it; the next flush writes it."""
        before = self._cached.runs.get(run.run_id) or self._existing_run(run.run_id)
        if not (before.overlap_exempt and run.overlap_exempt):
            queue = self.queue_counts(run.schedule_id)
            queue.add(before, -1)
            queue.add(run, 1)
        if run.state is not before.state:
            self._changes.tallies[before.state] -= 1
            self._changes.tallies[run.state] += 1
            self.count_for_metrics(run.schedule_id, run.state)
        if run.is_delivery:
            self._update_in_flight(before, run)
        if before.outstanding_revision is not None or run.outstanding_revision is not None:
            outstanding_rows.update(self.db, run, is_by_default=self._is_job_required_by_default(run))
        if run.ended_ms is not None and before.ended_ms is None and self._is_required_job(run):
            job_deadlines.remove(self._db, run.schedule_id)
        if run.run_id not in self._changes.new_runs:
            self._changes.runs.setdefault(run.run_id, before)
        self._cache_run(run, self._cached.attempts[run.run_id])

    def _is_required_job(self, run: Run) -> bool:
        spec = self.schedule_of(run).spec
        return spec.required is True and spec.is_job

    def _is_job_required_by_default(self, record: Run | SkipRange) -> bool:
        return isinstance(record, Run) and record.is_job and self.schedule_of(record).spec.is_required_by_default

    def put_deadline(self, deadline: job_deadlines.JobDeadline) -> None:
        """Write a job's deadline at once, without writing the buffered jobs of its batch."""
        job_deadlines.put(self._db, deadline)

    def put_attempt(self, attempt: Attempt) -> None:
        """Add or replace an attempt in the cache and update its pool's occupied slots; the next flush writes it."""
        others, key = self.attempts(attempt.run_id), (attempt.run_id, attempt.n)
        before = find_attempt(others, attempt.n)
        held = holds_capacity(attempt) - (before is not None and holds_capacity(before))
        if held != 0 and not attempt.exempt and (pool := self.pool(attempt.authority)) is not None:
            self._cached.pools[pool.name] = replace(pool, held=pool.held + held)
        if before is None:
            self._changes.new_attempts[key] = None
        elif key not in self._changes.new_attempts:
            self._changes.attempts.setdefault(key, before)
        self._cached.attempts[attempt.run_id] = with_attempt(others, attempt)

    def delete_attempt(self, run_id: str, n: int) -> None:
        """Flush, then delete a finished attempt with its audit events."""
        db = self.tables()
        self._cached.attempts[run_id] = tuple(each for each in self.attempts(run_id) if each.n != n)
        db.execute("DELETE FROM attempts WHERE run_id = ? AND n = ?", (run_id, n))
        events.delete_of_attempt(db, run_id, n)

    def put_endpoint(self, endpoint: Endpoint) -> None:
        """Replace the cached endpoint; the next flush writes its circuit breaker state."""
        key = (endpoint.namespace, endpoint.name)
        self._cached.endpoints[key], self._changes.endpoints[key] = endpoint, None

    def update_schedule(self, schedule_id: str, *, revision: int, **updates: Unpack[ScheduleUpdates]) -> None:
        """Set the revision and the given fields of an existing schedule in the cache; the next flush writes them."""
        before = self._existing_schedule(schedule_id)
        self._changes.schedules.setdefault(schedule_id, before)
        self._cached.schedules[schedule_id] = replace(before, revision=revision, **updates)

    def delete_job(self, schedule_id: str) -> None:
        """Flush, then delete and evict a job that has no run, and refund its quota."""
        job_rows.delete(self.tables(), schedule_id)
        self._cached.job_usage.clear()
        self._cached.evict_schedule(schedule_id)

    def insert_skip(self, skip: SkipRange) -> None:
        """Insert a skip range immediately."""
        writing.SKIPS.insert(self.db, (skip,))
        self._update_outstanding(skip)
        if skip.counted is not None:  # it is part of a range that was dropped
            self.count_changes[skip.schedule_id] += skip.counted
        self._note_skip(skip, skip.first_ms)

    def buffer_skip(self, skip: SkipRange) -> None:
        """Add a skip range; the next flush inserts it."""
        key = (skip.schedule_id, skip.first_ms)
        assert key not in self._changes.skips, "two skip ranges start at the same time"
        self._changes.skips[key] = skip
        self._note_skip(skip, skip.first_ms)
        self._update_outstanding(skip)

    def extend_skip(self, first_ms: int, skip: SkipRange) -> bool:
        """Add `skip` to the stored range at `first_ms`; False if that is missing or differs in cause or marks."""
        if (buffered := self._changes.skips.pop((skip.schedule_id, first_ms), None)) is not None:
            self.insert_skip(buffered)
        values = (skip.last_ms, skip.count, skip.revision, skip.outstanding_revision, skip.retained_from_ms)
        key = (skip.schedule_id, first_ms, skip.reason, skip.blocked_by, skip.outstanding_revision is None)
        is_extended = self.db.execute(_EXTEND_SKIP, (*values, *key)).rowcount > 0
        if is_extended and skip.outstanding_revision is not None:
            extended = queries.skip_at(self.db, skip.schedule_id, first_ms)
            assert extended is not None, "it was updated a moment ago"
            outstanding_rows.update(self.db, extended)
            self._note_skip(skip, first_ms)
        return is_extended

    def put_skip_marks(self, skip: SkipRange) -> None:
        """Flush, then store a range's `outstanding_revision` and `retained_from_ms`."""
        marks = (skip.outstanding_revision, skip.retained_from_ms)
        self.tables().execute(_MARK_SKIP, (*marks, skip.schedule_id, skip.first_ms))
        self._update_outstanding(skip)
        self._note_skip(skip, skip.first_ms)

    def _note_skip(self, skip: SkipRange, first_ms: int) -> None:
        schedule = self.schedule(skip.schedule_id)
        if skip.counted is not None or (schedule is not None and schedule.spec.max_runs is not None):
            self.skips_to_count.add((skip.schedule_id, first_ms))

    def drop_skip(self, skip: SkipRange, *, with_event: bool = True) -> None:
        """Flush, then delete a skip range and, if `with_event`, its audit event."""
        db = self.tables()
        for (counted,) in db.execute(_DROP_SKIP, (skip.schedule_id, skip.first_ms)).fetchall():
            self.count_changes[skip.schedule_id] -= counted or 0
        if with_event:
            db.execute(_DELETE_EVENT, (skip.line_revision, skip.line_ordinal))
        if skip.outstanding_revision is not None:
            outstanding_rows.remove(db, skip)
        self.dropped_skips.setdefault((skip.schedule_id, skip.first_ms), skip)

    def _update_outstanding(self, record: Run | SkipRange) -> None:
        """Bring the lookup table in step with a record's mark. Work that was never outstanding costs no statement."""
        if record.outstanding_revision is not None:
            outstanding_rows.update(self.db, record, is_by_default=self._is_job_required_by_default(record))

    def count_for_metrics(self, schedule_id: str, state: RunState, by: int = 1) -> None:
        """Add `by` to a schedule's metric for `state`. One-off jobs and states outside `COUNTED` are ignored."""
        if state in COUNTED and not self._existing_schedule(schedule_id).spec.is_job:
            self._changes.counts[schedule_id, state] += by

    def forget_metrics(self, schedule_id: str) -> None:
        """Drop the counters of a schedule whose tombstone is being removed."""
        self._run_counts.forget(schedule_id)

    def add_event(self, event: Event, version: int) -> None:
        """Buffer an audit event for the next flush, compactly if it is routine and the cluster version allows."""
        row = routine_events.encode(event) if Feature.COMPACT_EVENTS.is_in(version) else None
        if row is None:
            self._changes.events.append(event)
        else:
            self._changes.routine_rows.append(row)

    def add_routine_row(self, row: routine_events.RoutineRow) -> None:
        """Buffer an encoded audit event for the next flush."""
        self._changes.routine_rows.append(row)

    def _update_in_flight(self, before: Run, run: Run) -> None:
        """Adjust the endpoint's in-flight count, if it is cached, when a webhook run starts or stops being sent."""
        cached = self._cached.endpoints.get((run.namespace, run.endpoint or ""))
        if cached is not None:
            held = cached.held + (run.state in SENDING) - (before.state in SENDING)
            self._cached.endpoints[cached.namespace, cached.name] = replace(cached, held=held)

    def _cache_run(self, run: Run, attempts: tuple[Attempt, ...]) -> None:
        """Cache a run and its attempts, and list a finished run for eviction."""
        self._cached.runs[run.run_id], self._cached.attempts[run.run_id] = run, attempts
        if run.ended_ms is not None:
            self._changes.ended.append(run.run_id)

    def _cached_attempt(self, key: tuple[str, int]) -> Attempt:
        """Return the attempt with this run ID and number, which must be cached."""
        run_id, n = key
        found = find_attempt(self._cached.attempts[run_id], n)
        assert found is not None, "a changed attempt is known"
        return found

    def _existing_run(self, run_id: str) -> Run:
        """Return a run that must exist."""
        found = self.run(run_id)
        assert found is not None, "an attempt without its run"
        return found

    def _existing_schedule(self, schedule_id: str) -> Schedule:
        """Return a schedule that must exist."""
        found = self.schedule(schedule_id)
        assert found is not None, "a schedule's row outlives its runs"
        return found
