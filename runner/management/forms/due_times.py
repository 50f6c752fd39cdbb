"""Relates a calendar's scheduled times to the clock. Under `shift`, an occurrence falls due at another time.

Each function takes the *root* of a chain: the schedule that has the calendar.
"""

from collections.abc import Iterator
from contextlib import suppress

from fencepost.runner.calendar import BadExpression, Occurrence, next_run
from fencepost.runner.calendar.timing import MAX_SKIPS
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.shift import moves
from fencepost.runner.planning.shift.moves import Placed
from fencepost.runner.planning.shift.pauses import is_paused
from fencepost.runner.schedule_spec import After, Manual


def past_until_ms(root: Schedule, now_ms: int) -> int:
    """Return the scheduled time after which occurrences are still to come. Under `shift`, it can precede `now_ms`."""
    if root.is_shifted:
        with suppress(BadExpression):  # whoever lists its occurrences reports that
            return moves.due_until_ms(root, now_ms)
    return max(root.watermark_ms, now_ms)


def scheduled_now_ms(root: Schedule, now_ms: int) -> int:
    """Return the present or, if `shift` has brought a later occurrence forward to the past, its scheduled time."""
    if root.moves is None:
        return now_ms
    # One that has fallen due in a pause is still undecided.
    return max(now_ms, root.watermark_ms if is_paused(root) else past_until_ms(root, now_ms))


def due_ms(root: Schedule, at_ms: int) -> int:
    """Return when the current definition makes an occurrence due."""
    if root.spec.shift:
        with suppress(BadExpression):
            return moves.place(stored_timing(root), root.move_state, Occurrence(at_ms)).due_ms
    return at_ms


def unplanned_runs(root: Schedule) -> Iterator[Placed]:
    """Yield the occurrences after a schedule's watermark that its calendar does not skip.

    Raises:
        BadExpression: it cannot be planned.
    """
    if isinstance(root.spec.trigger, After | Manual):
        return
    after_ms = root.watermark_ms
    if root.is_shifted:
        yield from without_skips(moves.undecided(root))
        if root.spec.shift:
            return
        after_ms = max(after_ms, root.move_state.until_ms)
    timing = stored_timing(root)
    while (found := next_run(timing, after_ms)) is not None:
        after_ms = found.at_ms
        yield Placed(after_ms, after_ms)


def without_skips(placed: Iterator[Placed]) -> Iterator[Placed]:
    """Yield the occurrences that run. Like `next_run`, it gives up after `MAX_SKIPS` consecutive skips."""
    skips = 0
    for each in placed:
        skips = 0 if each.skipped is None else skips + 1
        if skips > MAX_SKIPS:
            return
        if each.skipped is None:
            yield each
