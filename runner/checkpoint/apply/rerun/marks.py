"""Refuses an offered rerun, redelivery or backfill if the facts behind the offer have changed.

One list of changes, each with its revision, serves both sides. An offer's mark is the latest of them, and a command is
refused if any is later than its mark. So a fresh mark always passes, and it stays the same until something changes.

The list leaves out the schedule's other occurrences. They are other work, so neither ordinary later runs nor the
other commands of the same advice outdate a mark. The exceptions are an occurrence that a retiming has made the same
work, and those that a manual run may stand for. Nothing here writes.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from typing import Literal, NamedTuple, TypeAlias

from fencepost.models.rerun.marks import OUTDATED, Mark
from fencepost.runner.checkpoint.apply.once.local_days import day_at, day_of_run
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import BACKFILLED, Head, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import is_pruned
from fencepost.runner.checkpoint.states.resolution import is_resolved
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy import surplus
from fencepost.runner.checkpoint.tables.rerun import nearby_runs, revisions
from fencepost.runner.checkpoint.tables.rerun.nearby_runs import MAX_SUMMARIES
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.local_dates import Dates, add_days, period_dates, times_in_any_zone

Span: TypeAlias = tuple[int, int]


class Change(NamedTuple):
    """The latest change of one kind in one schedule."""

    revision: int
    kind: Literal["attempt", "resolution", "edit", "removal", "manual_run", "same_period", "occurrence", "pruned"]
    schedule: Schedule


def mark_of_run(commit: Commit, run: Run) -> Mark:
    """Return the mark for the rerun or redelivery of a run."""
    return _latest(commit.head, _changes_of_run(commit, run, bulk_key=None))


def mark_of_span(commit: Commit, schedule: Schedule, span_ms: Span) -> Mark:
    """Return the mark for the backfill of an inclusive span."""
    # Its times are not enumerated yet. To list a change that the check leaves out is harmless.
    may_have_gaps = is_pruned(schedule, span_ms[0]) or schedule.early_spans is not None
    return _latest(commit.head, _changes_of_span(commit, schedule, span_ms, has_gaps=may_have_gaps))


def check_run(commit: Commit, mark: Mark, run: Run, bulk_key: str | None = None) -> OpResult | None:
    """Return the refusal of a marked rerun or redelivery, or None.

    Args:
        bulk_key: identifies the bulk rerun that it is part of, whose other reruns do not outdate it.
    """
    subject = {"run_id": run.run_id, "state": run.state.value}
    return _check(commit.head, mark, _changes_of_run(commit, run, bulk_key), subject)


def check_span(
    commit: Commit, mark: Mark, schedule: Schedule, span_ms: Span, times_ms: Sequence[int]
) -> OpResult | None:
    """Return the refusal of a marked backfill of these times, which were found in that span, or None."""
    db = commit.tables
    has_gaps = any(_has_lost_its_record(db, schedule, at_ms) for at_ms in times_ms)
    first, last = map(format_timestamp, span_ms)
    subject = {"schedule": schedule.spec.qualified_name, "from": first, "to": last}
    return _check(commit.head, mark, _changes_of_span(commit, schedule, span_ms, has_gaps=has_gaps), subject)


def _latest(head: Head, changes: Iterable[Change]) -> Mark:
    return Mark(head.generation, max(change.revision for change in changes))


def _check(head: Head, mark: Mark, changes: Iterable[Change], subject: dict[str, str]) -> OpResult | None:
    if mark.generation < head.generation:
        # The restore may have lost any change, including an earlier use of this same command.
        return OpResult("refused", OUTDATED, detail={**subject, "change": "restore"})
    if mark > Mark(head.generation, head.revision):
        # It is mistyped or from another cluster, and would hide every change up to its revision.
        return OpResult("refused", OUTDATED, detail={**subject, "change": "unknown_mark"})
    for change in changes:
        if change.revision > mark.revision:
            detail = {**subject, "change": change.kind, "changed_schedule": change.schedule.spec.qualified_name}
            return OpResult("refused", OUTDATED, detail=detail)
    return None


def _changes_of_run(commit: Commit, run: Run, bulk_key: str | None) -> Iterator[Change]:
    schedule = commit.cache.schedule_of(run)
    # A rerun changes the row when it is queued, so the second of two commands is refused before any launch.
    yield Change(run.revision, "attempt", schedule)
    yield Change(run.resolved_revision or 0, "resolution", schedule)
    if run.is_job or run.is_notification:  # no other run can do its work
        yield _last_edit(schedule)
        return
    db = commit.tables
    yield from _changes_of_schedule(db, schedule, bulk_key)
    if run.scheduled_for_ms is not None:  # a manual run neither follows an upstream nor starts a dependant
        yield from _edits_upstream(db, schedule)
        yield from _changes_of_chain(db, schedule, (run.scheduled_for_ms, run.scheduled_for_ms), bulk_key)
    elif commit.has(Feature.MANUAL_RUN_MARKS):
        yield from _successes_beside(db, schedule, run)


def _successes_beside(db: sqlite3.Connection, schedule: Schedule, manual: Run) -> Iterator[Change]:
    """Yield the success of the occurrences that a manual run's caution names first."""
    if is_pruned(schedule, manual.created_ms):
        return  # its caution says so, and each further pruning would make other successes the first
    since_ms = nearby_runs.first_candidate_ms(db, schedule.schedule_id, manual.created_ms)
    yield Change(revisions.of_first_successes(db, schedule.schedule_id, since_ms), "occurrence", schedule)


def _changes_of_span(commit: Commit, schedule: Schedule, span_ms: Span, *, has_gaps: bool) -> Iterator[Change]:
    db = commit.tables
    yield Change(revisions.of_starts(db, schedule.schedule_id, *span_ms), "attempt", schedule)
    yield Change(revisions.of_resolutions(db, schedule.schedule_id, *span_ms), "resolution", schedule)
    if has_gaps:  # any of the pruned records may have been one of these
        yield Change(revisions.of_deleted(db, schedule.schedule_id).pruned, "pruned", schedule)
    yield from _changes_of_schedule(db, schedule, bulk_key=None)
    yield from _edits_upstream(db, schedule)
    yield from _changes_of_chain(db, schedule, span_ms, bulk_key=None)
    if span_ms[0] == span_ms[1]:
        yield from _changes_under_once(commit, schedule, span_ms[0])


def _changes_under_once(commit: Commit, schedule: Schedule, at_ms: int) -> Iterator[Change]:
    """Yield the backfills and reruns in an occurrence's period. Its forced backfill would override them as holders."""
    if not (once := schedule.spec.once):
        return
    day, is_guess = day_at(commit, schedule, at_ms)
    margin = 1 if is_guess else 0
    earliest, latest = add_days(day, -margin), add_days(day, margin)
    dates = Dates(period_dates(once.per, earliest).first, period_dates(once.per, latest).last)
    db, schedule_id = commit.tables, schedule.schedule_id
    for other_ms in sorted(
        coverage.recorded_times(db, schedule_id, times_in_any_zone(dates), MAX_SUMMARIES, newest=True)
    ):
        run = queries.run_or_skip_at(db, schedule_id, other_ms)
        if isinstance(run, Run) and run.backlog in BACKFILLED and dates.includes(day_of_run(commit, run).day):
            yield Change(run.revision, "same_period", schedule)


def _changes_of_chain(
    db: sqlite3.Connection, schedule: Schedule, span_ms: Span, bulk_key: str | None
) -> Iterator[Change]:
    """Yield the changes of a schedule's dependants and then those of its period. Its upstreams are read once for all."""
    chain = [schedule, *surplus.upstreams_of(db, schedule)]
    yield from _changes_downstream(db, chain, span_ms, bulk_key)
    yield from _changes_of_period(db, chain, span_ms)


def _changes_of_period(db: sqlite3.Connection, chain: Sequence[Schedule], span_ms: Span) -> Iterator[Change]:
    """Yield the starts of the same work at its old or new time. No version before 10 stores such a period."""
    schedule, *upstreams = chain
    for schedule_id, first_ms, last_ms in surplus.counterparts(schedule, upstreams, *span_ms, only_guarded=True):
        yield Change(revisions.of_starts(db, schedule_id, first_ms, last_ms), "same_period", schedule)
        counterpart = queries.schedule(db, schedule_id)
        if counterpart is not None and is_pruned(counterpart, first_ms):  # the run that paid may be among the pruned
            yield Change(revisions.of_deleted(db, schedule_id).pruned, "pruned", counterpart)


def _changes_of_schedule(db: sqlite3.Connection, schedule: Schedule, bulk_key: str | None) -> Iterator[Change]:
    """Yield the changes that concern all of a schedule's work. A manual run may stand in for any occurrence."""
    yield _last_edit(schedule)
    yield Change(revisions.of_manual_runs(db, schedule.schedule_id, bulk_key), "manual_run", schedule)
    yield Change(revisions.of_deleted(db, schedule.schedule_id).forgotten, "pruned", schedule)


def _last_edit(schedule: Schedule) -> Change:
    return Change(schedule.definition_revision, "edit" if schedule.deleted_ms is None else "removal", schedule)


def _edits_upstream(db: sqlite3.Connection, schedule: Schedule) -> Iterator[Change]:
    """A dependant has the times of its chain. After an edit there, a run at another time may do the same work."""
    while schedule.deleted_ms is None and (upstream := coverage.upstream_of(db, schedule)) is not None:
        yield _last_edit(upstream)
        schedule = upstream


def _changes_downstream(
    db: sqlite3.Connection, upstreams: Sequence[Schedule], span_ms: Span, bulk_key: str | None
) -> Iterator[Change]:
    """Yield the changes of the dependants that a success may start. A paused one counts: it can be enabled by then."""
    # The first change is named in the result, which must be the same on every voter.
    for schedule_id in sorted(nearby_runs.dependants(db, *upstreams[0].spec.full_name)):
        if is_settled(db, schedule_id, span_ms):
            continue  # it is not started again, so neither are its own dependants
        dependant = queries.schedule(db, schedule_id)
        assert dependant is not None, "it was listed a moment ago"
        # If it was resolved at the time of the offer, nothing examined whether it is safe to start.
        yield Change(revisions.of_resolutions(db, schedule_id, *span_ms), "resolution", dependant)
        yield from _changes_of_schedule(db, dependant, bulk_key)
        chain = [dependant, *upstreams]
        yield from _changes_of_period(db, chain, span_ms)
        yield from _changes_downstream(db, chain, span_ms, bulk_key)


def is_settled(db: sqlite3.Connection, dependant_id: str, span_ms: Span) -> bool:
    """Return whether an upstream's success is known not to start a dependant. It does start a Skipped run."""
    if span_ms[0] != span_ms[1]:
        return False
    record = queries.run_or_skip_at(db, dependant_id, span_ms[0])
    has_run = isinstance(record, Run) and record.state is not RunState.SKIPPED
    return has_run or is_resolved(record)


def _has_lost_its_record(db: sqlite3.Connection, schedule: Schedule, at_ms: int) -> bool:
    if not is_pruned(schedule, at_ms):
        return False
    record = queries.run_or_skip_at(db, schedule.schedule_id, at_ms)
    if isinstance(record, SkipRange):
        return not record.outlives_pruning  # it may span a run that was backfilled and then pruned
    return record is None
