"""Decides which occurrences of a schedule with `shift` a pause excuses. See DESIGN.md."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, takewhile

from msgspec.structs import replace

from fencepost.runner.calendar import BadExpression, Occurrence, Timing
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.shift.moves import Placed, due_until_ms, place, placements
from fencepost.runner.schedule_spec import MAX_MOVE_MS


def is_paused(row: Schedule) -> bool:
    return not row.enabled and row.deleted_ms is None


def unexcused(row: Schedule, end_ms: int) -> list[Placed]:
    """Return the occurrences that fall due by `end_ms`, and that a pause which ends then does not excuse.

    It excuses one only if it covers its nominal time, and its moved time under both the first and the last definition.
    """
    if not is_paused(row) or not row.is_shifted or row.reached_max_runs or row.spec.shadow:
        return []
    start_ms, moves = row.paused_ms or row.watermark_ms, row.move_state
    found = []
    with suppress(BadExpression):  # the stored zone is not installed any more, which must not prevent a change
        first, last = _timing_at_start(row), stored_timing(row)
        for each in _near_the_ends(row, start_ms, end_ms):
            occurrence = Occurrence(each.at_ms)
            # One that a restore has lost is due at once, wherever it moves.
            last_ms = place(last, moves, occurrence).due_ms if each.skipped == "restored" else each.due_ms
            covers_last = all(start_ms < time_ms <= end_ms for time_ms in (each.at_ms, last_ms))
            # What was due before the pause has been planned, so only its end can miss the first moved time.
            covers_first = place(first, moves, occurrence).due_ms <= end_ms
            if each.skipped not in {"excluded", "dst_gap"} and not (covers_first and covers_last):
                found.append(each)
    return found


def _timing_at_start(row: Schedule) -> Timing:
    start = row.move_state.pause_start
    if not start:
        return stored_timing(row)
    spec = replace(row.spec, shift=start.shift, exclude=start.exclude, calendars=start.calendars)
    return stored_timing(replace(row, spec=spec))


def _near_the_ends(row: Schedule, start_ms: int, end_ms: int) -> Iterator[Placed]:
    """Yield the undecided occurrences that fall due in a pause, except those that cannot move out of it."""
    moves = row.move_state
    if not row.spec.shift and not moves.pause_start:  # the calendar's own never moved, and may be very many
        carried_ms = (at_ms for at_ms in moves.carried if row.watermark_ms < at_ms <= end_ms)
        return (place(stored_timing(row), moves, Occurrence(at_ms)) for at_ms in carried_ms)
    last_ms = due_until_ms(row, end_ms)
    early_ms = min(last_ms, max(row.watermark_ms, start_ms + MAX_MOVE_MS))
    early = takewhile(lambda each: each.at_ms <= early_ms, placements(row, row.watermark_ms))
    late = takewhile(lambda each: each.at_ms <= last_ms, placements(row, max(early_ms, end_ms - MAX_MOVE_MS)))
    return chain(early, late)
