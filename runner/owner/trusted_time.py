"""The owner's `now`: the median of the voters' clocks, and when not to believe it (docs/design/architecture.md, Time). Pure.

No single clock decides when work is due. A step of the median, wall advance minus monotonic advance, is believed
only once the clocks of a majority have agreed for a while; until then `now` runs on by the monotonic clock alone, so
that reports and cancellations go on with a plausible instant while nothing new is materialised.
A step far ahead is believed by no machine. What it makes due, ended or old cannot be taken back: `now` never goes back.
So it takes a person's word, or clocks that are right again.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from fencepost.cluster.ports import PeerClock
from fencepost.runner.ids import LATEST_INSTANT_MS
from fencepost.runner.settings import Timing

LEAP_MS: Final = 3_600_000
"""Clocks that step further ahead than this are believed only if a person accepts them."""
OUTAGE_MS: Final = 7 * 24 * 3_600_000
"""So long a cluster may have been down before a person must say that it was."""


class ClockState(Enum):
    """What an operator is told of the clocks."""

    OK = "ok"
    STEPPED = "clock_stepped"  # not believed: nothing is materialised
    BEHIND = "clock_behind"  # believed, but earlier than what is committed: nothing falls due until they reach it


@dataclass(frozen=True, slots=True)
class Reckoning:
    """One look at the clocks; the next look starts from it.

    Attributes:
        now_ms: what a command carries, milliseconds since the epoch, UTC; never before the last committed now.
        median_ms: what the clocks said, believed or not.
        mono_s: the monotonic instant of the look, seconds.
        stepped: the clocks are not believed: nothing is materialised.
        agreed_since_s: monotonic instant since when a majority agrees and no step was seen; None if it does not.
        credible_ms: clocks that are later than this are not believed without a person's word.
    """

    now_ms: int
    median_ms: int
    mono_s: float
    stepped: bool
    agreed_since_s: float | None
    credible_ms: int


def state_of(reckoning: Reckoning | None, timing: Timing) -> ClockState:
    """Return what an operator is told; before the first look there is nothing to tell."""
    if reckoning is None:
        return ClockState.OK
    if reckoning.stepped:
        return ClockState.STEPPED
    behind_ms = reckoning.now_ms - reckoning.median_ms
    return ClockState.BEHIND if behind_ms > _ms(timing.clock_step_s) else ClockState.OK


def accepted(reckoning: Reckoning) -> Reckoning:
    """Return the same look, with the clocks believed as they stand, because a person says that the step was meant.

    The next look takes `now` from them; before that nothing is written under another instant than this one.
    """
    return replace(reckoning, stepped=False)


def fresh_clocks(own_wall_ms: int, peers: Iterable[PeerClock], *, mono_s: float, seen_s: float) -> tuple[int, ...]:
    """Return this voter's clock and its peers' as they stand now, sorted.

    A peer's clock counts if it was seen within the last `seen_s`, advanced by the monotonic time since; the frame's
    travel time is not added, which can only make it read early.
    """
    heard = (
        peer.wall_ms + _ms(mono_s - peer.seen_mono_s) for peer in peers if 0 <= mono_s - peer.seen_mono_s <= seen_s
    )
    return tuple(sorted((own_wall_ms, *heard)))


def look(
    before: Reckoning | None,
    clocks: Sequence[int],
    *,
    mono_s: float,
    committed_ms: int,
    unset_ms: int,
    voters: int,
    timing: Timing,
) -> Reckoning:
    """Reckon `now` from sorted clocks.

    Args:
        before: the previous look of this epoch; None at the takeover.
        clocks: sorted clocks as `fresh_clocks` returns them, at least one.
        mono_s: the monotonic clock, seconds.
        committed_ms: the checkpoint's last committed now; 0 before the first command of a cluster.
        unset_ms: what this voter's own clock would show if nobody had set it since the process began. At a takeover it
            tells clocks that stepped from a cluster that was down.
        voters: how many voters the cluster has; a majority of them must agree to end a step.
        timing: the limits.
    """
    limit_ms = _ms(timing.clock_step_s)
    median_ms = clocks[(len(clocks) - 1) // 2]
    if before is None:
        now_ms, credible_ms = committed_ms, _credible_at_takeover(committed_ms, unset_ms, voters)
        step = committed_ms - median_ms > limit_ms or median_ms > credible_ms
    else:
        passed_ms = _ms(mono_s - before.mono_s)
        now_ms, credible_ms = before.now_ms + passed_ms, before.credible_ms + passed_ms
        step = abs(median_ms - before.median_ms - passed_ms) > limit_ms
    since_s = _agreed_since(before, clocks, step=step, voters=voters, mono_s=mono_s, limit_ms=limit_ms)
    steady = since_s is not None and mono_s - since_s >= timing.clock_steady_s
    doubted = step or (before is not None and before.stepped)
    if doubted and steady and median_ms <= credible_ms:
        doubted = False
    now_ms = max(now_ms if doubted else median_ms, committed_ms)
    if not doubted and median_ms >= now_ms:  # while `now` stands still, time passes all the same
        credible_ms = now_ms + LEAP_MS
    return Reckoning(now_ms, median_ms, mono_s, doubted, since_s, credible_ms)


def _credible_at_takeover(committed_ms: int, unset_ms: int, voters: int) -> int:
    """Return up to when clocks are believed by a voter that did not look at them before.

    What was committed last may be old, because the cluster was down. Then this voter's own clock has come as far by itself.
    A lone voter may have been down for any time: it is somebody's own machine, and no other clock could say more.
    """
    if committed_ms == 0:
        return LATEST_INSTANT_MS
    credible_ms = max(committed_ms, unset_ms) + LEAP_MS
    return credible_ms if voters == 1 else min(credible_ms, committed_ms + OUTAGE_MS)


def _agreed_since(
    before: Reckoning | None, clocks: Sequence[int], *, step: bool, voters: int, mono_s: float, limit_ms: int
) -> float | None:
    """Return since when a majority agrees: a step, or a look without agreement, starts the count anew."""
    majority = voters // 2 + 1
    windows = zip(clocks, clocks[majority - 1 :], strict=False)
    if not any(last - first <= limit_ms for first, last in windows):
        return None
    if step or before is None or before.agreed_since_s is None:
        return mono_s
    return before.agreed_since_s


def _ms(seconds: float) -> int:
    return round(seconds * 1000)
