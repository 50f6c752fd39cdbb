"""Decides which occurrences between a schedule's watermark and now run, and which are skipped.

Each call does bounded work and reports its progress in `Plan.until_ms`. All raise BadExpression as `occurrences` does.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import islice, takewhile
from typing import Final, Literal

from fencepost.runner.calendar.tally import Tally, tallies, unmerged_tallies
from fencepost.runner.calendar.timing import Occurrence, Timing, next_occurrence, next_run, occurrences
from fencepost.runner.schedule_spec import LATENESS_MS, CatchUp, Missed

# These limits keep each call under about 0.1 s.
MAX_COUNTED: Final = 5_000
MAX_RANGES: Final = 500
MAX_ENUMERATED: Final = 200
MAX_SPAN_MS: Final = 100 * 86_400_000

ForcedSkip = Literal["restored", "frozen"]
"""Reasons to skip occurrences regardless of the catch-up policy."""


@dataclass(slots=True)  # not frozen, which would triple the cost of construction
class Plan:
    """The result of one planning step for one schedule.

    Attributes:
        until_ms: the new watermark; every occurrence up to it is in `missed` or `due`. If a work limit left it earlier
            than now, plan again from there.
        missed: skipped ranges, oldest first; none contains a time in `due`.
        due: the scheduled times to run, oldest first.
        caught_up: how many leading items of `due` are misfires.
        next_ms: the first occurrence after `until_ms`; `until_ms` itself if unknown, and None if there is none.
    """

    until_ms: int
    missed: tuple[Missed, ...]
    due: tuple[int, ...]
    caught_up: int = 0
    next_ms: int | None = field(default=0, compare=False)


def plan(timing: Timing, catch_up: CatchUp, watermark_ms: int, now_ms: int, behind_ms: int | None = None) -> Plan:
    """Decide which occurrences in `(watermark_ms, now_ms]` run and which are skipped, under a catch-up policy.

    Occurrences at most 60 s late all run. Older ones within the window follow the policy, and the rest are missed.
    Exclusions and DST gaps keep their own skip reasons.
    Work limits may stop the plan before `now_ms`.

    Args:
        behind_ms: the time since which this plan has been delayed only by the owner's backlog. That delay counts
            toward the catch-up window, but not toward the 60 s after which an occurrence is a misfire.
    """
    if now_ms <= watermark_ms:
        return Plan(watermark_ms, (), (), next_ms=watermark_ms)
    expired_ms = max(watermark_ms, now_ms - max(catch_up.window_s * 1000, LATENESS_MS) - 1)
    late_ms = max(expired_ms, (now_ms if behind_ms is None else min(behind_ms, now_ms)) - LATENESS_MS - 1)
    expired, until_ms = _count_ranges(timing, watermark_ms, expired_ms)
    if until_ms < expired_ms:
        return Plan(until_ms, _skip_records(expired), (), next_ms=until_ms)
    late, until_ms = _count_ranges(timing, expired_ms, late_ms)
    recent: list[Occurrence] = []
    next_ms: int | None = until_ms
    if until_ms == late_ms:
        until_ms, next_ms = now_ms, None
        for each in occurrences(timing, late_ms):
            if each.at_ms > now_ms or len(recent) == MAX_COUNTED:
                until_ms, next_ms = (now_ms if each.at_ms > now_ms else recent[-1].at_ms), each.at_ms
                break
            recent.append(each)
    if late_ms == watermark_ms and len(recent) == 1 and recent[0].skipped is None:  # fast path: one punctual occurrence
        return Plan(until_ms, (), (recent[0].at_ms,), 0, next_ms)
    missed, caught_up = list[Tally](), tuple[int, ...]()
    if late:
        keep = _catch_up_limit(catch_up) - _count_newer(timing, catch_up, recent, until_ms, late_ms, now_ms)
        missed, caught_up = _split_newest(timing, late, keep)
    skips = tuple(Tally(each.at_ms, each.at_ms, 1, each.skipped) for each in recent if each.skipped is not None)
    due = (*caught_up, *(each.at_ms for each in recent if each.skipped is None))
    return Plan(until_ms, _skip_records((*expired, *missed, *skips), due), due, len(caught_up), next_ms)


def plan_all(timing: Timing, window_ms: int, watermark_ms: int, now_ms: int, counts_from_ms: int | None = None) -> Plan:
    """Plan `(watermark_ms, now_ms]`, running every occurrence within the window: oldest first, up to `MAX_ENUMERATED`.

    Args:
        counts_from_ms: if set, the window of earlier occurrences starts here instead of at their scheduled time.
    """
    if now_ms <= watermark_ms:
        return Plan(watermark_ms, (), (), next_ms=watermark_ms)
    expired_ms = now_ms - window_ms - 1
    is_counted = counts_from_ms is not None and expired_ms < counts_from_ms
    expired_ms = watermark_ms if is_counted else max(watermark_ms, expired_ms)
    expired, until_ms = _count_ranges(timing, watermark_ms, expired_ms)
    if until_ms < expired_ms:
        return Plan(until_ms, _skip_records(expired), (), next_ms=until_ms)
    found: list[Occurrence] = []
    until_ms, next_ms = now_ms, None
    for each in occurrences(timing, expired_ms):
        if each.at_ms > now_ms or len(found) == MAX_ENUMERATED:
            until_ms, next_ms = (until_ms if each.at_ms > now_ms else found[-1].at_ms), each.at_ms
            break
        found.append(each)
    skips = tuple(Tally(each.at_ms, each.at_ms, 1, each.skipped) for each in found if each.skipped is not None)
    due = tuple(each.at_ms for each in found if each.skipped is None)
    return Plan(until_ms, _skip_records((*expired, *skips), due), due, next_ms=next_ms)


def plan_skipped(timing: Timing, watermark_ms: int, until_ms: int, reason: ForcedSkip) -> Plan:
    """Return a plan that skips the occurrences in `(watermark_ms, until_ms]`, as far as the work limits allow.

    Under `frozen`, exclusions and DST gaps keep their own skip reasons. Any other reason yields a single range.
    """
    if until_ms <= watermark_ms:
        return Plan(watermark_ms, (), (), next_ms=watermark_ms)
    found, reached_ms = _count_ranges(timing, watermark_ms, until_ms)
    if reason == "frozen" or not found:
        # Frozen occurrences can be backfilled, so excluded ones keep their own reason.
        return Plan(reached_ms, _skip_records(found, default_reason="frozen"), (), next_ms=reached_ms)
    count = sum(each.count for each in found)
    missed = Missed(found[0].first_ms, found[-1].last_ms, count, reason)
    return Plan(reached_ms, (missed,), (), next_ms=reached_ms)


def plan_shadow(timing: Timing, watermark_ms: int, now_ms: int) -> Plan:
    """Plan `(watermark_ms, now_ms]` in shadow mode, which records every occurrence as skipped."""
    if now_ms <= watermark_ms:
        return Plan(watermark_ms, (), (), next_ms=watermark_ms)
    found, until_ms = _count_ranges(timing, watermark_ms, now_ms)
    following = next_occurrence(timing, until_ms) if until_ms == now_ms else None
    next_ms = until_ms if until_ms < now_ms else None if following is None else following.at_ms
    return Plan(until_ms, _skip_records(found, default_reason="shadow"), (), next_ms=next_ms)


def _count_ranges(timing: Timing, after_ms: int, until_ms: int) -> tuple[list[Tally], int]:
    """Return the occurrences in `(after_ms, until_ms]` as counted ranges, and the time up to which they are complete.

    Counting stops early at `MAX_SPAN_MS`, `MAX_COUNTED` ranges, or `MAX_RANGES` stretches of one skip reason.
    """
    if after_ms >= until_ms:
        return [], until_ms
    until_ms = min(until_ms, after_ms + MAX_SPAN_MS)
    # Counting goes day by day, which would cost a punctual monthly schedule 30 empty days for each run.
    first = next_occurrence(timing, after_ms)
    if first is None or first.at_ms > until_ms:
        return [], until_ms
    found: list[Tally] = []
    ranges = 0
    for each in unmerged_tallies(timing, after_ms, until_ms):
        ranges += not found or found[-1].skipped != each.skipped
        if ranges > MAX_RANGES or len(found) == MAX_COUNTED:
            return found, found[-1].last_ms
        found.append(each)
    return found, until_ms


def _occurrences_between(timing: Timing, after_ms: int, until_ms: int) -> Iterator[Occurrence]:
    """Return the occurrences after `after_ms`, up to and including `until_ms`."""
    return takewhile(lambda each: each.at_ms <= until_ms, occurrences(timing, after_ms))


def _catch_up_limit(catch_up: CatchUp) -> int:
    """Return how many missed occurrences the catch-up policy runs at most."""
    match catch_up.policy:
        case "none":
            return 0
        case "latest":
            return 1
        case "all":
            return catch_up.limit


def _count_newer(
    timing: Timing, catch_up: CatchUp, recent: Sequence[Occurrence], until_ms: int, late_ms: int, now_ms: int
) -> int:
    """Count the runnable occurrences that are newer than the plan's misfires and use up the catch-up limit, up to it.

    Under `latest`, any one due by `now_ms` counts, including the on-time ones in `recent`. Under `all`, only misfires
    that the plan did not reach do: those in `(until_ms, late_ms]`.
    """
    limit = _catch_up_limit(catch_up)
    if catch_up.policy == "latest":
        if until_ms < late_ms:
            found = next_run(timing, until_ms)
            return int(found is not None and found.at_ms <= now_ms)
        return int(any(each.skipped is None for each in recent))
    if until_ms >= late_ms:
        return 0
    count = 0
    for each in islice(unmerged_tallies(timing, until_ms, min(late_ms, until_ms + MAX_SPAN_MS)), MAX_COUNTED):
        count, until_ms = count + (each.count if each.skipped is None else 0), each.last_ms
        if count >= limit:
            return limit
    while count < limit and (found := next_run(timing, until_ms)) is not None and found.at_ms <= late_ms:
        count, until_ms = count + 1, found.at_ms
    return count


def _split_newest(timing: Timing, late: Sequence[Tally], keep: int) -> tuple[list[Tally], tuple[int, ...]]:
    """Split off the newest `keep` runnable occurrences. Return the remaining ranges and those times, oldest first."""
    remaining: deque[Tally] = deque()
    run: deque[int] = deque()
    for each in reversed(late):
        if each.skipped is not None or keep <= 0:
            remaining.appendleft(each)
            continue
        kept = _last_times(timing, each, min(keep, each.count))
        keep -= len(kept)
        run.extendleft(reversed(kept))
        if len(kept) < each.count:
            remaining.extendleft(reversed(list(_count_ranges(timing, each.first_ms - 1, kept[0] - 1)[0])))
    return list(remaining), tuple(run)


def _last_times(timing: Timing, within: Tally, count: int) -> list[int]:
    """Return the last `count` scheduled times of a runnable range."""
    if within.count == 1:
        return [within.last_ms]
    after_ms = within.first_ms - 1
    if count < within.count:
        # Binary search for the latest whole second that still leaves `count` occurrences.
        low_s, high_s = after_ms // 1000, within.last_ms // 1000
        while low_s < high_s:
            middle_s = (low_s + high_s + 1) // 2
            enough = sum(each.count for each in tallies(timing, middle_s * 1000 - 1, within.last_ms)) >= count
            low_s, high_s = (middle_s, high_s) if enough else (low_s, middle_s - 1)
        after_ms = max(after_ms, low_s * 1000 - 1)
    return list(deque((each.at_ms for each in _occurrences_between(timing, after_ms, within.last_ms)), count))


def _skip_records(
    ranges: Iterable[Tally],
    due: Sequence[int] = (),
    default_reason: Literal["missed_window", "shadow", "frozen"] = "missed_window",
) -> tuple[Missed, ...]:
    """Convert ranges to skip records, merging neighbours with the same reason unless a due run separates them.

    Args:
        default_reason: the reason for occurrences that would otherwise have run.
    """
    found: list[Missed] = []
    for each in ranges:
        reason = each.skipped or default_reason
        last = found[-1] if found else None
        if last is None or last.reason != reason or any(last.last_ms < at_ms < each.first_ms for at_ms in due):
            found.append(Missed(each.first_ms, each.last_ms, each.count, reason))
        else:
            found[-1] = Missed(last.first_ms, each.last_ms, last.count + each.count, reason)
    return tuple(found)
