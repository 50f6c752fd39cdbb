"""Decides which runs and skipped occurrences await a decision, and why (docs/reference/decisions.md).

Each record is judged by itself, so that the list needs no memory between pages, and has no item twice.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, time, timedelta
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

from msgspec.structs import replace

from fencepost.models.common import Launch
from fencepost.models.once import UPSTREAM_SETTLED
from fencepost.models.outstanding.decisions import Cause
from fencepost.models.schedules import MAY_HAVE_RUN_REASONS, REPLAYABLE
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.attempt import is_attestable
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, NOT_SUCCEEDED, UNKNOWN_TIMES, coverage_of
from fencepost.runner.checkpoint.states.once import stamp_of
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.resolution import is_done, resolution_of
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.outstanding import resolved, unsuccessful
from fencepost.runner.checkpoint.tables.rerun import nearby_runs
from fencepost.runner.checkpoint.tables.runs.grouped import with_effective_release
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.checkpoint.tables.status import open_failures
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.once import period_holders
from fencepost.runner.management.advice.rerun.repeat_evidence import down_chain
from fencepost.runner.management.api.schedules.calendar_evidence import locate_cut
from fencepost.runner.management.forms.periods import listed_period, run_times

Span: TypeAlias = tuple[int, int]
"""The first and last time of some occurrences."""

_NOT_BACKFILLED: Final = frozenset({*DELIBERATE, *MAY_HAVE_RUN_REASONS, UNKNOWN_TIMES})
"""The skips that an upstream's result does not affect."""
_MAX_HELD_SKIPS: Final = 10
"""How many of a schedule's ranges around one period are examined."""
_DAY: Final = timedelta(days=1)


class Part(NamedTuple):
    """Consecutive occurrences that await a decision. A stored range may have further ones that do not."""

    skip: SkipRange
    cause: Cause


def cause_of_run(db: sqlite3.Connection, run: Run, jobs_since_ms: int) -> Cause | None:
    """Return why a run awaits a decision; None if it does not."""
    if (resolution := resolution_of(run)) is not None:
        return "contradicted" if resolution.contradiction else None
    if run.state in {RunState.UNKNOWN, RunState.CANCELLING} and _needs_attestation(db, run.run_id):
        return "unconfirmed"
    if run.ended_ms is None or run.state is RunState.SUCCEEDED:
        return None
    return _cause_of_finished(db, run, is_recent=run.ended_ms >= jobs_since_ms)


def _cause_of_finished(db: sqlite3.Connection, run: Run, *, is_recent: bool) -> Cause | None:
    """Judge an unresolved run that has finished without success, or was released."""
    if is_outstanding(run):
        return "outstanding"
    if run.state is RunState.QUIESCED:
        return "interrupted"
    if run.is_job:
        is_failure = run.state is RunState.FAILED or not run.cancelled
        return "failed" if is_failure and is_recent else None
    if (period := listed_period(run)) and period.needs_nobody:
        return None
    return _cause_in_schedule(db, run)


def _cause_in_schedule(db: sqlite3.Connection, run: Run) -> Cause | None:
    """Judge a schedule's finished run that is not required."""
    schedule = queries.schedule_of_record(db, run)
    is_failure = run.state in {RunState.FAILED, RunState.UNKNOWN} or run.reason == MISSED_WINDOW
    if is_failure and _is_unhealthy(schedule) and open_failures.keeps_unhealthy(db, run.schedule_id, run.run_id):
        return "failed"
    if run.scheduled_for_ms is None:
        return "awaited" if run.state is RunState.FAILED and _holds_listed_skip(db, schedule, run) else None
    span = (run.scheduled_for_ms, run.scheduled_for_ms)
    if run.state is RunState.SKIPPED:
        if run.reason in REPLAYABLE and _was_during_lost_run(db, run.schedule_id, span):
            return "blocked"
        if run.reason not in _NOT_BACKFILLED and _spans_done_upstream(db, schedule, span):
            return "upstream_done"
    return "awaited" if _spans_awaited(db, schedule, span) else None


def parts_of_skip(db: sqlite3.Connection, skip: SkipRange) -> Sliced[list[Part]]:
    """Return the parts of a stored range that await a decision."""
    cause, spans = _judge_skip(db, skip)
    if cause is None:
        return []
    root = coverage.root_of(db, queries.schedule_of_record(db, skip))
    parts = []
    for span in spans:
        if (part := (yield from _cut(root, skip, span))) is None:
            return [Part(skip, cause)]  # its times have changed since, so it can only be decided as a whole
        parts.append(Part(part, cause))
    return parts


def _judge_skip(db: sqlite3.Connection, skip: SkipRange) -> tuple[Cause | None, Sequence[Span]]:
    """Return why a range awaits a decision, and the spans to which that applies."""
    schedule, whole = queries.schedule_of_record(db, skip), (skip.first_ms, skip.last_ms)
    if (resolution := resolution_of(skip)) is not None:
        return "contradicted" if resolution.contradiction else None, [whole]
    if is_outstanding(skip):
        return None if _awaits_upstream(db, schedule, skip) else "outstanding", [whole]
    is_miss = skip.reason == MISSED_WINDOW and _is_unhealthy(schedule)
    if is_miss and skip.last_ms > open_failures.newest_success(db, skip.schedule_id)[1]:
        return "failed", [whole]
    if skip.reason in REPLAYABLE and _was_blocked(db, skip):
        return "blocked", [whole]
    return _judge_in_chain(db, schedule, skip)


def _judge_in_chain(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange) -> tuple[Cause | None, Sequence[Span]]:
    """Judge a range that can matter only because of its upstream or its dependants."""
    whole = (skip.first_ms, skip.last_ms)
    if skip.reason == NOT_SUCCEEDED and skip.blocked_by is not None:
        is_ready = is_done(queries.run(db, skip.blocked_by)) and schedule.deleted_ms is None
        return "upstream_done" if is_ready else None, [whole]
    if skip.reason not in _NOT_BACKFILLED and (spans := _spans_done_upstream(db, schedule, whole)):
        return "upstream_done", spans
    if skip.reason != NOT_SUCCEEDED and (spans := _spans_awaited(db, schedule, whole)):
        return "awaited", spans
    return None, []


def follows_done_work(db: sqlite3.Connection, record: Run | SkipRange) -> bool:
    """Return whether a dependant's skip no longer waits, because a person or another run did its upstream's work."""
    if isinstance(record, Run):
        if record.state is not RunState.SKIPPED or record.scheduled_for_ms is None:
            return False
        span = (record.scheduled_for_ms, record.scheduled_for_ms)
    else:
        span = (record.first_ms, record.last_ms)
    return record.reason == UPSTREAM_SETTLED or bool(
        _spans_done_upstream(db, queries.schedule_of_record(db, record), span)
    )


def _needs_attestation(db: sqlite3.Connection, run_id: str) -> bool:
    """A released attempt blocks nothing. But after a restore, a later attempt of its run may be running anywhere."""
    generation = queries.head(db).generation
    attestable = (with_effective_release(db, each) for each in queries.attempts(db, run_id) if is_attestable(each))
    return any(not each.released or each.generation < generation for each in attestable)


def _is_unhealthy(schedule: Schedule) -> bool:
    return schedule.enabled and schedule.problem is not None


def _awaits_upstream(db: sqlite3.Connection, schedule: Schedule, skip: SkipRange) -> bool:
    """Return whether a run in progress up the chain starts this work if it succeeds.

    A dependant's skip is split off as soon as its upstream has a run, so the first time stands for all.
    """
    run = coverage.awaited_run(db, schedule, skip.first_ms) if skip.reason == NOT_SUCCEEDED else None
    return run is not None and run.state is not RunState.UNKNOWN


def _was_blocked(db: sqlite3.Connection, skip: SkipRange) -> bool:
    if skip.blocked_by is None:
        return _was_during_lost_run(db, skip.schedule_id, (skip.first_ms, skip.last_ms))
    return unsuccessful.was_lost(db, skip.blocked_by)


def _was_during_lost_run(db: sqlite3.Connection, schedule_id: str, span: Span) -> bool:
    for run in queries.runs_by_id(db, unsuccessful.lost_runs_before(db, schedule_id, span[1])):
        for attempt in queries.attempts(db, run.run_id):
            started_ms = attempt.started_ms or run.scheduled_for_ms or run.created_ms
            if attempt.ended_ms is not None and started_ms <= span[1] and span[0] <= attempt.ended_ms:
                return True
    return False


def _spans_done_upstream(db: sqlite3.Connection, dependant: Schedule, span: Span) -> list[Span]:
    """Return the first spans within this one for which a schedule's upstream is resolved as done."""
    upstream = coverage.upstream_of(db, dependant)
    if upstream is None or dependant.deleted_ms is not None:
        return []
    skips = coverage.skips_within(db, upstream.schedule_id, *span, SLICE_ROWS)
    times_ms = resolved.done_run_times(db, upstream.schedule_id, *span, SLICE_ROWS)
    return sorted(
        [*((each.first_ms, each.last_ms) for each in skips if is_done(each)), *zip(times_ms, times_ms, strict=True)]
    )


def _spans_awaited(db: sqlite3.Connection, upstream: Schedule, span: Span) -> list[Span]:
    """Return the disjoint spans within this one for which an outstanding dependant, however indirect, waits."""
    waiting: list[Span] = []
    for dependant in islice(down_chain(db, upstream.schedule_id), 1, None):
        for skip in coverage.skips_within(db, dependant.schedule_id, *span, SLICE_ROWS):
            at_ms = max(skip.first_ms, span[0])
            if skip.reason == NOT_SUCCEEDED and is_outstanding(skip) and _waits_for(db, dependant, upstream, at_ms):
                waiting.append((at_ms, skip.last_ms))
    merged: list[Span] = []
    for first_ms, last_ms in sorted(waiting):
        if merged and first_ms <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], last_ms))
        else:
            merged.append((first_ms, last_ms))
    return merged


def _waits_for(db: sqlite3.Connection, dependant: Schedule, upstream: Schedule, at_ms: int) -> bool:
    """Return whether no schedule between the two has a run or a resolution for this time."""
    link = coverage.upstream_of(db, dependant)
    while link is not None and link.schedule_id != upstream.schedule_id:
        record = queries.run_or_skip_at(db, link.schedule_id, at_ms)
        if isinstance(record, Run) or resolution_of(record) is not None:
            return False
        link = coverage.upstream_of(db, link)
    return True


def _holds_listed_skip(db: sqlite3.Connection, schedule: Schedule, run: Run) -> bool:
    """Return whether a manual run's period of `once` keeps a listed skip, or the upstream of one, from running."""
    if (stamp := stamp_of(run)) is None:
        return False
    # A local date is within a day of that in UTC.
    days = (stamp.period.first - _DAY, stamp.period.last + 2 * _DAY)
    first_ms, last_ms = (int(datetime.combine(day, time(), UTC).timestamp()) * 1_000 for day in days)
    commit = Commit.read_only(db, 0, VERSION)
    for skip in _skips_down_chain(db, schedule, (first_ms, last_ms)):
        for at_ms in _times_within(coverage.root_of(db, schedule), skip, (first_ms, last_ms)):
            blocked = period_holders.find_block(commit, schedule, replace(skip, first_ms=at_ms))
            holders = () if blocked is None else blocked.period.holding.holders
            if any(each.run_id == run.run_id for each in holders) and _judge_skip(db, skip)[0] is not None:
                return True
    return False


def _skips_down_chain(db: sqlite3.Connection, schedule: Schedule, span: Span) -> Iterator[SkipRange]:
    """Yield a schedule's unresolved skips, and those of the dependants that wait for it."""
    for each in down_chain(db, schedule.schedule_id):
        for skip in coverage.skips_within(db, each.schedule_id, *span, _MAX_HELD_SKIPS):
            if skip.resolution is None and (each.schedule_id == schedule.schedule_id or skip.reason == NOT_SUCCEEDED):
                yield skip


def _times_within(root: Schedule, skip: SkipRange, span: Span) -> list[int]:
    """Return the first few times of a range that are in a span."""
    if skip.count == 1:
        return [skip.first_ms]
    times_ms = islice(run_times(root, max(skip.first_ms, span[0]) - 1), _MAX_HELD_SKIPS)
    return [at_ms for at_ms in times_ms if at_ms <= min(skip.last_ms, span[1])]


def unrecorded_dependants(db: sqlite3.Connection, done: Run | SkipRange) -> Sliced[list[Part]]:
    """Return the occurrences that follow work which is resolved as done, but have neither a run nor a skip.

    A skip leaves no record in its dependants if it was deliberate, or if nothing in the chain is required.
    """
    if isinstance(done, Run):
        if done.scheduled_for_ms is None:
            return []
        at_ms = done.scheduled_for_ms
        revision = done.resolved_revision or done.revision
        done = SkipRange(
            done.schedule_id, done.namespace, done.schedule, at_ms, at_ms, 1, NOT_SUCCEEDED, revision, 0, 0
        )
    parts = []
    for schedule_id in nearby_runs.dependants(db, done.namespace, done.schedule):
        db = yield
        dependant = queries.schedule(db, schedule_id)
        if dependant is not None and not dependant.spec.shadow:
            parts += yield from _find_gaps(db, dependant, done)
    return parts


def _find_gaps(db: sqlite3.Connection, dependant: Schedule, done: SkipRange) -> Sliced[list[Part]]:
    """Return the stretches of an upstream's range in which a dependant existed, has no record, and did not run."""
    root, schedule_id = coverage.root_of(db, dependant), dependant.schedule_id
    after_ms = max(done.first_ms - 1, coverage_of(dependant).created_ms, dependant.pruned_before_ms or 0)
    parts = []
    while after_ms < done.last_ms:
        first_ms = done.first_ms if after_ms < done.first_ms else next(run_times(root, after_ms), None)
        if first_ms is None or first_ms > done.last_ms:
            break
        if (record := queries.run_or_skip_at(db, schedule_id, first_ms)) is not None:
            after_ms = record.last_ms if isinstance(record, SkipRange) else first_ms
        else:
            recorded_ms = coverage.recorded_times(db, schedule_id, (first_ms, done.last_ms), 1, newest=False)
            after_ms = min(recorded_ms, default=done.last_ms + 1) - 1
            gap = yield from _cut(root, done, (first_ms, after_ms))
            db = yield
            if gap is not None and _never_ran(db, dependant, gap):
                parts.append(Part(_as_skip_of(dependant, gap), "upstream_done"))
        db = yield
    return parts


def _never_ran(db: sqlite3.Connection, dependant: Schedule, gap: SkipRange) -> bool:
    """Return whether a backfill would run any of a gap. Lost history casts doubt only on the earlier times."""
    if coverage.classify(db, queries.head(db), dependant, gap.last_ms).launch is not Launch.NEVER:
        return False
    blocked = period_holders.find_block(Commit.read_only(db, 0, VERSION), dependant, gap) if gap.count == 1 else None
    return blocked is None or blocked.judgement.verdict != "settled"


def _as_skip_of(dependant: Schedule, gap: SkipRange) -> SkipRange:
    """Return a range that stands for a dependant's occurrences without a record."""
    revision = gap.resolved_revision or gap.revision
    name = dependant.spec.full_name
    return SkipRange(dependant.schedule_id, *name, gap.first_ms, gap.last_ms, gap.count, NOT_SUCCEEDED, revision, 0, 0)


def _cut(root: Schedule, skip: SkipRange, span: Span) -> Sliced[SkipRange | None]:
    """Return the part of a range that is in a span; None if the calendar no longer has its times."""
    if span[0] <= skip.first_ms and skip.last_ms <= span[1]:
        return skip
    try:
        cut = yield from locate_cut(root, skip, *span)
    except BadExpression:
        cut = None
    return None if cut is None else replace(skip, first_ms=cut.first_ms, last_ms=cut.last_ms, count=cut.count)
