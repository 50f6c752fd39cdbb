"""Places the occurrences of a schedule with `shift`: when each falls due, and whether it runs. See DESIGN.md."""

from collections import deque
from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import chain, dropwhile, groupby, islice, takewhile
from typing import Literal, NamedTuple

from msgspec.structs import replace

from fencepost.models.shift import NO_BUSINESS_DAY, SHIFT_REMOVED
from fencepost.runner.calendar import Occurrence, Timing, occurrences
from fencepost.runner.calendar.shifting import is_excluded, local_day, moved_ms
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.schedule_spec import MAX_MOVE_MS, Moves

Reason = Literal["excluded", "dst_gap", "no_business_day", "shift_removed", "restored"]


class Placed(NamedTuple):
    """An occurrence under the current definition.

    Attributes:
        at_ms: its nominal time.
        due_ms: when it runs, or is recorded as skipped.
        skipped: why it does not run.
    """

    at_ms: int
    due_ms: int
    skipped: Reason | None = None


def placements(row: Schedule, after_ms: int) -> Iterator[Placed]:
    """Yield the occurrences with a nominal time after `after_ms`, ascending. Those after the watermark are undecided.

    It also serves a schedule without `shift`, whose occurrences are due at their nominal times.

    Raises:
        BadExpression: as `occurrences` does.
    """
    timing, moves = stored_timing(row), row.move_state
    nominal = _own_occurrences(row, timing, after_ms)
    if carried := [Occurrence(at_ms) for at_ms in moves.carried if at_ms > after_ms]:
        nominal = (next(same) for _, same in groupby(merge(carried, nominal, key=_at_ms), key=_at_ms))
    placed = (_unless_lost(row, moves, place(timing, moves, each)) for each in nominal)
    if timing.shift is None:
        return placed
    # The planner makes no run wait for an occurrence that is already decided.
    parts = groupby(placed, key=lambda each: each.at_ms > row.watermark_ms)
    return chain.from_iterable(_in_order(part) for _, part in parts)


def undecided(row: Schedule) -> Iterator[Placed]:
    """Yield the occurrences that planning has yet to record. Once `shift` is removed, only those that it left behind."""
    found = placements(row, row.watermark_ms)
    if row.spec.shift:
        return found
    until_ms = row.move_state.until_ms
    return takewhile(lambda each: each.at_ms <= until_ms, found)


def upcoming(row: Schedule, now_ms: int) -> Iterator[Placed]:
    """Yield the occurrences that fall due after `now_ms`, whether their nominal times are past or not."""
    after_ms = max(row.watermark_ms, now_ms - MAX_MOVE_MS if row.is_shifted else now_ms)
    return dropwhile(lambda each: each.due_ms <= now_ms, placements(row, after_ms))


def due_until_ms(row: Schedule, now_ms: int) -> int:
    """Return the nominal time up to which every occurrence has fallen due by `now_ms`, although it may be paused."""
    reached_ms = max(row.watermark_ms, now_ms - MAX_MOVE_MS)
    for each in placements(row, reached_ms) if row.spec.shift else ():
        if each.due_ms > now_ms:
            return max(reached_ms, min(now_ms, each.at_ms - 1))
        reached_ms = each.at_ms
    return max(reached_ms, now_ms)


def place(timing: Timing, moves: Moves, occurrence: Occurrence) -> Placed:
    """Place one occurrence, regardless of its neighbours."""
    at_ms = occurrence.at_ms
    is_carried = at_ms in moves.carried
    if timing.shift is None and is_carried:
        return Placed(at_ms, at_ms, SHIFT_REMOVED if is_excluded(timing, at_ms) else None)
    if timing.shift is None or occurrence.skipped is not None:
        return Placed(at_ms, at_ms, occurrence.skipped)
    if at_ms <= moves.unmoved_until_ms and not is_carried:
        return Placed(at_ms, at_ms, "excluded" if is_excluded(timing, at_ms) else None)
    due_ms = moved_ms(timing, at_ms)
    return Placed(at_ms, at_ms, NO_BUSINESS_DAY) if due_ms is None else Placed(at_ms, due_ms)


def shared_days(row: Schedule, planned: list[Placed]) -> set[int]:
    """Return the local dates on which several occurrences run, among the dates of the `planned` ones."""
    timing = stored_timing(row)
    # Moved times are in order, so only the nearest occurrence on each side can add a shared day.
    neighbours = [*_preceding(row, planned[0].at_ms), *islice(placements(row, planned[-1].at_ms), 1)]
    days = [local_day(timing, each.due_ms) for each in (*neighbours, *planned) if each.skipped is None]
    return {day for day, same in groupby(sorted(days)) if len(list(same)) > 1}


def _preceding(row: Schedule, at_ms: int) -> list[Placed]:
    """Return the occurrence before a nominal time, if one is near enough to move to the same day."""
    for reach_ms in (MAX_MOVE_MS // 16, MAX_MOVE_MS) if row.spec.shift else ():  # the first finds a daily one cheaply
        if earlier := list(takewhile(lambda each: each.at_ms < at_ms, placements(row, at_ms - reach_ms))):
            return earlier[-1:]
    return []


def _own_occurrences(row: Schedule, timing: Timing, after_ms: int) -> Iterator[Occurrence]:
    """Yield the calendar's occurrences, except the undecided ones that an edit or a pause has passed over."""
    if after_ms < row.watermark_ms:
        # The calendar is followed back to before its definition, as a backfill does.
        past = occurrences(replace(timing, defined_ms=None), after_ms)
        yield from takewhile(lambda each: each.at_ms <= row.watermark_ms, past)
    yield from occurrences(timing, max(after_ms, row.watermark_ms, row.move_state.calendar_from_ms))


def _unless_lost(row: Schedule, moves: Moves, placed: Placed) -> Placed:
    """Skip an undecided occurrence that an earlier definition placed before a restore, wherever it would move now."""
    if row.watermark_ms < placed.at_ms <= moves.lost_until_ms and not row.spec.is_delivery:
        reachable_ms = placed.at_ms - MAX_MOVE_MS  # no plan reaches further ahead
        return Placed(placed.at_ms, min(placed.due_ms, max(moves.edited_ms, reachable_ms)), "restored")
    return placed


def _in_order(placed: Iterable[Placed]) -> Iterator[Placed]:
    """Keep the nominal order, which lets one watermark record the progress.

    A run waits for an earlier one that is due later, as after a DST change. A skip never delays a run: it is
    recorded sooner instead.
    """
    skips: deque[Placed] = deque()
    due_ms = 0
    for each in placed:
        while skips and skips[0].due_ms < each.at_ms - MAX_MOVE_MS:
            yield skips.popleft()  # no later occurrence can be due before it
        if each.skipped is not None:
            skips.append(each)
            continue
        due_ms = max(due_ms, each.due_ms)
        yield from (skip._replace(due_ms=min(skip.due_ms, due_ms)) for skip in skips)
        skips.clear()
        yield each._replace(due_ms=due_ms)
    yield from skips


def _at_ms(occurrence: Occurrence) -> int:
    return occurrence.at_ms
