"""Copies skips down a chain of dependent schedules that has required work, so that no occurrence lacks a record.

A copy has the reason `not_succeeded` and names no run. Only the calendar knows the times inside a range, so the copies
are split wherever the original is. A dependant's occurrence therefore has a skip of its own once its upstream has a run.
"""

from collections.abc import Iterator

from fencepost.models.common import Launch
from fencepost.runner.checkpoint.apply.outstanding.outstanding_marks import heirs_of, leads_to_required, mark_record
from fencepost.runner.checkpoint.apply.runs import skip_ranges
from fencepost.runner.checkpoint.apply.runs.materialise import insert_skip
from fencepost.runner.checkpoint.apply.runs.skip_ranges import Part
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule, SkipRange
from fencepost.runner.checkpoint.states.dependency import Upstream, is_followed
from fencepost.runner.checkpoint.states.occurrence import (
    EARLIER_DEFINITION,
    NOT_SUCCEEDED,
    RETIMED,
    coverage_of,
    is_inherited,
)
from fencepost.runner.checkpoint.states.outstanding import KEPT
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.checkpoint.tables.outstanding import outstanding_rows
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import MAX_MOVE_MS, After


def follow_skips(commit: Commit) -> None:
    """Split and copy skips along their chains. This empties `dropped_skips`, `skips_to_copy` and `failure_skips`."""
    dropped = commit.cache.dropped_skips
    while dropped:
        _split_twins(commit, dropped.popitem()[1])
    if not commit.has(Feature.CHAINED_FAILURES):
        commit.failure_skips.clear()
    while commit.skips_to_copy or commit.failure_skips:
        if commit.skips_to_copy:
            _copy_to_dependants(commit, commit.skips_to_copy.pop())
        else:
            _pass_failure_on(commit, commit.failure_skips.pop())


def queue_failure(commit: Commit, dependant: Schedule, at_ms: int) -> None:
    """Have an upstream failure pass through a dependant, if that has a skip which a success would replace with a run.

    The skip may be from an earlier failure, since which the chain has grown.
    """
    skip = commit.cache.skip_at(dependant.schedule_id, at_ms)
    if skip is None or skip.count > 1 or skip.reason != NOT_SUCCEEDED:
        return
    if skip.resolution is None and _follows_success(commit, dependant, at_ms):
        commit.failure_skips.append(skip)


def _pass_failure_on(commit: Commit, skip: SkipRange) -> None:
    """Record a failure for each dependant that a success would start. Unlike other skips, it reaches newer ones too."""
    schedule = commit.cache.schedule(skip.schedule_id)
    assert schedule is not None, "it was read in this operation"
    at_ms = skip.first_ms
    for dependant in heirs_of(commit, schedule, skip):
        if _follows_success(commit, dependant, at_ms) and _is_undecided(commit, dependant, at_ms):
            insert_skip(commit, dependant, (at_ms, at_ms, 1), NOT_SUCCEEDED, awaits_kept=skip.retained_from_ms == KEPT)
        queue_failure(commit, dependant, at_ms)


def _follows_success(commit: Commit, dependant: Schedule, at_ms: int) -> bool:
    return is_followed(dependant, Upstream(run_id="", at_ms=at_ms, succeeded=True), commit.version)


def _is_undecided(commit: Commit, dependant: Schedule, at_ms: int) -> bool:
    """Return whether an occurrence has no record, and neither a predecessor nor lost history may have run it."""
    if commit.cache.skip_at(dependant.schedule_id, at_ms) is not None:
        return False  # the usual case, which is spared the queries below
    verdict = coverage.classify(commit.tables, commit.head, dependant, at_ms, version=commit.version)
    return verdict.record is None and verdict.launch is not Launch.POSSIBLE


def _copy_to_dependants(commit: Commit, skip: SkipRange) -> None:
    """Record a skip's occurrences for each dependant that waits for them. Each copy is queued for its own dependants."""
    schedule = commit.cache.schedule(skip.schedule_id)
    assert schedule is not None, "it has just skipped"
    for dependant in heirs_of(commit, schedule, skip):
        is_earlier = _latest_due_ms(commit, schedule, skip) <= coverage_of(dependant).served_until_ms
        if is_earlier and not (_lost_to_retiming(commit, dependant, skip) or _is_held_back(commit, dependant, skip)):
            continue  # it did not exist yet, or had another trigger
        span_ms = (skip.first_ms, skip.last_ms)
        if not coverage.recorded_times(commit.tables, dependant.schedule_id, span_ms, 1, newest=False):
            awaits_kept = skip.retained_from_ms == KEPT
            insert_skip(commit, dependant, (*span_ms, skip.count), NOT_SUCCEEDED, awaits_kept=awaits_kept)


def record_for_required(commit: Commit, schedule: Schedule, at_ms: int, *, includes_paused: bool = False) -> None:
    """Make the required work down a chain outstanding, because a skip of its upstream stands for a period without a run.

    Unlike a copy, this reaches dependants that did not follow that time. They were due at another time of the period.
    """
    for dependant in commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name)):
        is_stopped = dependant.spec.shadow or dependant.reached_max_runs or not (dependant.enabled or includes_paused)
        if is_stopped or not leads_to_required(commit, dependant):
            continue
        if queries.run_or_skip_at(commit.tables, dependant.schedule_id, at_ms) is None:
            insert_skip(commit, dependant, (at_ms, at_ms, 1), NOT_SUCCEEDED, awaits_kept=True)
        mark_if_required(commit, dependant, at_ms)
        record_for_required(commit, dependant, at_ms, includes_paused=includes_paused)


def mark_if_required(commit: Commit, schedule: Schedule, at_ms: int) -> None:
    """Make a single skip of required work outstanding, although a pause has excused it."""
    skip = commit.cache.skip_at(schedule.schedule_id, at_ms)
    if skip is not None and skip.count == 1 and skip.outstanding_revision is None and schedule.spec.is_required:
        mark_record(commit, schedule, skip)


def _latest_due_ms(commit: Commit, schedule: Schedule, skip: SkipRange) -> int:
    """Return the latest time at which a skipped occurrence can have been due. It may have waited for a business day."""
    shift = coverage.root_of(commit.tables, schedule).spec.shift if skip.count == 1 else None
    return skip.last_ms + (MAX_MOVE_MS if shift and shift.to == "next" else 0)


def _lost_to_retiming(commit: Commit, dependant: Schedule, skip: SkipRange) -> bool:
    """Return whether a retiming has moved an occurrence that a new dependant awaited to before its creation."""
    covered = coverage_of(dependant)
    if covered.created_ms < covered.served_until_ms or predecessors.has_known_predecessor(dependant):
        return False  # an earlier definition may have done that period's work
    original = commit.cache.skip_at(coverage.root_of(commit.tables, dependant).schedule_id, skip.first_ms)
    return original is not None and original.reason == RETIMED


def _is_held_back(commit: Commit, dependant: Schedule, skip: SkipRange) -> bool:
    """Return whether a success would have reached a newer dependant, had a predecessor not held back one above it."""
    if not commit.has(Feature.SHARED_TARGETS) or not _follows_success(commit, dependant, skip.first_ms):
        return False
    link = dependant
    while (upstream := coverage.upstream_of(commit.tables, link)) is not None:
        record = commit.cache.skip_at(upstream.schedule_id, skip.first_ms)
        if record is None or not is_inherited(record):
            return record is not None and record.reason == EARLIER_DEFINITION
        link = upstream
    return False


def _split_twins(commit: Commit, old: SkipRange) -> None:
    """Split a range's copies and its original as it was split itself. Each split is queued for the next in the chain."""
    schedule = commit.cache.schedule(old.schedule_id)
    if old.count == 1 or schedule is None:
        return
    for twin in list(_twins_of(commit, schedule, old)):
        parts = _records_within(commit, old)
        if len(parts) > 1 and skip_ranges.is_partition(twin, parts):
            skip_ranges.replace_range(commit, twin, parts, Cause(commit.voter, "materialise"))


def all_copies(commit: Commit, schedule: Schedule, skip: SkipRange) -> Iterator[SkipRange]:
    """Yield the unresolved copies of a skip, down the whole chain."""
    for dependant, copy in _copies_of(commit, schedule, skip):
        if copy.resolution is None:
            yield copy
            yield from all_copies(commit, dependant, copy)


def _twins_of(commit: Commit, schedule: Schedule, skip: SkipRange) -> Iterator[SkipRange]:
    """Yield the ranges with the same occurrences directly downstream and upstream."""
    yield from (copy for _, copy in _copies_of(commit, schedule, skip))
    upstream = coverage.upstream_of(commit.tables, schedule) if is_inherited(skip) else None
    if upstream is not None and (original := _same_range(commit, upstream, skip)) is not None:
        yield original


def _copies_of(commit: Commit, schedule: Schedule, skip: SkipRange) -> Iterator[tuple[Schedule, SkipRange]]:
    dependants = commit.cache.load_schedules(commit.cache.dependants(*schedule.spec.full_name))
    for dependant in (*dependants, *_deleted_dependants(commit, schedule)):
        copy = _same_range(commit, dependant, skip)
        if copy is not None and is_inherited(copy):
            yield dependant, copy


def _deleted_dependants(commit: Commit, schedule: Schedule) -> list[Schedule]:
    """Return the deleted dependants whose copies are outstanding. A rewind must take their future back too."""
    waiting = commit.cache.load_schedules(
        outstanding_rows.works_at_stage(commit.tables, schedule.spec.namespace, "upstream")
    )
    return [each for each in waiting if each.deleted_ms is not None and each.spec.trigger == After(schedule.spec.name)]


def _same_range(commit: Commit, schedule: Schedule, skip: SkipRange) -> SkipRange | None:
    found = commit.cache.skip_at(schedule.schedule_id, skip.first_ms)
    return found if found is not None and (found.last_ms, found.count) == (skip.last_ms, skip.count) else None


def _records_within(commit: Commit, old: SkipRange) -> list[Part]:
    """Return the runs and skip ranges that have taken the place of a range, in time order."""
    db, span_ms = commit.tables, (old.first_ms, old.last_ms)
    skips = coverage.skips_starting_within(db, old.schedule_id, *span_ms)
    parts = [(each.first_ms, each.last_ms, each.count) for each in skips]
    skip_ends = {at_ms for each in skips for at_ms in (each.first_ms, each.last_ms)}
    # One request creates at most `MAX_WAITING` runs, and leaves at most one range more than that.
    recorded = coverage.recorded_times(db, old.schedule_id, span_ms, MAX_WAITING + 1, newest=False)
    return sorted([*parts, *((at_ms, at_ms, 1) for at_ms in recorded - skip_ends)])
