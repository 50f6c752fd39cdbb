"""Takes backfilled occurrences out of their skip ranges.

A range stores only its ends and a count. Where the calendar reproduces it, it is split around the new runs. Otherwise
only its ends are known: the row keeps them as bounds and its count falls. A run takes precedence over a range.
"""

import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby, pairwise

from msgspec.structs import replace

from fencepost.models.facts import Fact
from fencepost.models.schedules import REPLAYABLE
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.schedule_ops import SkipSlice
from fencepost.runner.checkpoint.records import Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import Verdict
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.ids import format_timestamp

Part = tuple[int, int, int]
"""First time, last time and count."""


def stale_slice_reason(db: sqlite3.Connection, schedule: Schedule, slices: Iterable[SkipSlice]) -> str | None:
    """Return `stale_plan` if a slice no longer fits its range, for example after a concurrent backfill.

    A slice lists consecutive occurrences within a stored skip range. Returns None if all slices fit.
    """
    for each in slices:
        skip = queries.skip_at(db, schedule.schedule_id, each.first_ms)
        if skip is None or not is_partition(skip, _split_at_slice(skip, each)):
            return "stale_plan"
    return None


def remove_occurrences(
    commit: Commit, schedule: Schedule, chosen: Mapping[int, Verdict], slices: Iterable[SkipSlice], cause: Cause
) -> None:
    """Shrink, split or delete stored skip ranges so that they no longer count the chosen occurrences."""
    by_range = {each.first_ms: each for each in slices}
    for skip in dict.fromkeys(each.record for each in chosen.values() if isinstance(each.record, SkipRange)):
        if (sliced := by_range.get(skip.first_ms)) is not None:
            taken = {at_ms for at_ms in sliced.instants if at_ms in chosen}
            groups = groupby(_split_at_slice(skip, sliced), key=lambda part: part[0] in taken)
            rest = [_merge_parts(list(group)) for is_chosen, group in groups if not is_chosen]
        else:
            count = skip.count - len({skip.first_ms, skip.last_ms} & chosen.keys())
            rest = [(skip.first_ms, skip.last_ms, count)] if count > 0 else []
        # A range that keeps its bounds spans the new run, and would deny that run's launch once it has been pruned.
        replace_range(commit, skip if sliced is not None else replace(skip, outlives_pruning=None), rest, cause)
        commit.mark_changed(f"skip:{schedule.schedule_id}.{skip.first_ms}")


def replace_range(commit: Commit, skip: SkipRange, parts: Sequence[Part], cause: Cause) -> None:
    """Replace a range by the parts of it that stay skipped; each has its own audit event.

    This also clears the schedule's `tail_skip_ms`, so that its next skip starts a new range.
    """
    commit.cache.drop_skip(skip, with_event=not parts)
    for n, part in enumerate(parts):
        insert_part(commit, skip, part, cause if n else None)
    # The next skip starts a new range, so that it cannot extend this one across the new runs.
    commit.cache.update_schedule(skip.schedule_id, tail_skip_ms=None, revision=commit.revision)
    commit.mark_changed(f"schedule:{skip.schedule_id}")


def insert_part(commit: Commit, skip: SkipRange, part: Part, cause: Cause | None) -> None:
    """Store a part of a deleted range, with its marks. Without a `cause`, it takes over that range's audit event."""
    first_ms, last_ms, count = part
    rest = replace(skip, first_ms=first_ms, last_ms=last_ms, count=count, revision=commit.revision)
    if cause is not None:
        first = format_timestamp(first_ms)
        fact = Fact("skipped", skip.reason, skip.namespace, skip.schedule, scheduled_for=first, count=count)
        ordinal = commit.audit(replace(cause, fact=fact), to_state=RunState.SKIPPED.value)
        rest = replace(rest, line_revision=commit.revision, line_ordinal=ordinal)
    commit.cache.insert_skip(rest)
    commit.mark_changed(f"skip:{skip.schedule_id}.{first_ms}")


def ranges_with_unknown_times(
    db: sqlite3.Connection, schedule: Schedule, times_ms: Sequence[int], slices: Iterable[SkipSlice]
) -> list[dict[str, object]]:
    """List the span, count and reason of skips that a backfill cannot replay because their exact times are unknown.

    These lie inside the replayable skip ranges that overlap the span of `times_ms` and have no entry in `slices`.
    """
    if not times_ms:
        return []
    sliced = {each.first_ms for each in slices}
    listed: list[dict[str, object]] = []
    for skip in coverage.skips_within(db, schedule.schedule_id, times_ms[0], times_ms[-1], MAX_WAITING):
        if skip.reason in REPLAYABLE and skip.resolution is None and skip.first_ms not in sliced:
            ends = (queries.run_or_skip_at(db, skip.schedule_id, at_ms) for at_ms in {skip.first_ms, skip.last_ms})
            count = skip.count - sum(not isinstance(each, Run) for each in ends)
            span = {"from": format_timestamp(skip.first_ms), "to": format_timestamp(skip.last_ms)}
            listed += [{**span, "count": count, "why": skip.reason}] if count > 0 else []
    return listed


def _split_at_slice(skip: SkipRange, sliced: SkipSlice) -> list[Part]:
    """Return a range as the part before a slice, each occurrence of the slice, and the part after it."""
    later = skip.count - sliced.offset - len(sliced.instants)
    before = [] if sliced.previous_ms is None else [(skip.first_ms, sliced.previous_ms, sliced.offset)]
    after = [] if sliced.next_ms is None or later == 0 else [(sliced.next_ms, skip.last_ms, later)]
    return [*before, *((at_ms, at_ms, 1) for at_ms in sliced.instants), *after]


def _merge_parts(parts: Sequence[Part]) -> Part:
    """Merge ordered parts into one that spans them and has their total count."""
    return parts[0][0], parts[-1][1], sum(count for _, _, count in parts)


def is_partition(skip: SkipRange, parts: Sequence[Part]) -> bool:
    """Return whether ordered parts are valid ranges that add up to exactly this one."""
    valid = all(count == 1 if first == last else 1 < count <= last - first + 1 for first, last, count in parts)
    ordered = all(earlier[1] < later[0] for earlier, later in pairwise(parts))
    return bool(parts) and valid and ordered and _merge_parts(parts) == (skip.first_ms, skip.last_ms, skip.count)
