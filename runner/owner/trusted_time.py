"""Computes the owner's `now` from the median of the voters' clocks (see Time in docs/internals/architecture.md).

No single clock decides when work is due. A step of the median, relative to the monotonic clock, is trusted only after a
majority has agreed for a while. Until then `now` follows the monotonic clock, so reports and cancellations get
plausible timestamps, and no runs are created.

A large forward step is never trusted automatically, because the launches that it causes cannot be undone. An operator
must accept it or correct the clocks.
"""

from collections.abc import Iterable, Sequence
from enum import Enum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from fencepost.cluster.ports import PeerClock
from fencepost.runner.ids import MAX_TIMESTAMP_MS
from fencepost.runner.settings import Timing

MAX_TRUSTED_STEP_MS: Final = 3_600_000
"""A larger forward step needs an operator's acceptance."""
MAX_TRUSTED_OUTAGE_MS: Final = 7 * 24 * 3_600_000
"""A longer apparent outage needs an operator's acceptance."""


class ClockState(Enum):
    """The clock status shown to operators."""

    OK = "ok"
    STEPPED = "clock_stepped"  # untrusted: no runs are created
    BEHIND = "clock_behind"  # trusted, but before the committed time: no runs are created until they catch up


class TimeEstimate(Struct, frozen=True, gc=False):
    """The time derived from one sample of the clocks, and the state for the next sample.

    Attributes:
        now_ms: the Unix time for commands; never before the last committed one.
        median_ms: the median clock, trusted or not.
        mono_s: when the sample was taken.
        stepped: the clocks are untrusted, so no runs are created.
        agreed_since_s: monotonic time since which a majority has agreed without a step, or None.
        credible_ms: the latest time that can be trusted without an operator.
        behind: the median is earlier than `now_ms` by more than a step.
    """

    now_ms: int
    median_ms: int
    mono_s: float
    stepped: bool
    agreed_since_s: float | None
    credible_ms: int
    behind: bool = False

    @property
    def halted(self) -> bool:
        """Whether `now_ms` is too doubtful to create, expire or prune runs by."""
        return self.stepped or self.behind

    def may_jump_ahead(self, timing: Timing) -> bool:
        """Return whether the clocks are in doubt, and `now_ms` would skip a period if they turn out to be right."""
        return self.stepped and self.median_ms - self.now_ms > _ms(timing.clock_step_s)


def clock_state_of(estimate: TimeEstimate | None) -> ClockState:
    """Return STEPPED after an untrusted clock jump, BEHIND if the clocks lag the committed time, else OK."""
    if estimate is None:
        return ClockState.OK
    if estimate.stepped:
        return ClockState.STEPPED
    return ClockState.BEHIND if estimate.behind else ClockState.OK


def with_step_accepted(estimate: TimeEstimate) -> TimeEstimate:
    """Return the estimate with `stepped` cleared, for an accepted step. `now_ms` changes only at the next sample."""
    return replace(estimate, stepped=False)


def fresh_clocks(own_wall_ms: int, peers: Iterable[PeerClock], *, mono_s: float, max_age_s: float) -> tuple[int, ...]:
    """Return the sorted current wall clocks of this voter and of peers seen within `max_age_s`.

    Peer clocks are advanced by the time since their frame arrived. Network delay is ignored, so they can only read
    early.
    """
    peer_clocks = (
        peer.wall_ms + _ms(mono_s - peer.seen_mono_s) for peer in peers if 0 <= mono_s - peer.seen_mono_s <= max_age_s
    )
    return tuple(sorted((own_wall_ms, *peer_clocks)))


def estimate_time(
    before: TimeEstimate | None,
    clocks: Sequence[int],
    *,
    mono_s: float,
    committed_ms: int,
    unstepped_ms: int,
    voters: int,
    timing: Timing,
    trusts_any_outage: bool = False,
) -> TimeEstimate:
    """Compute `now` from the voters' clocks, and detect steps.

    `now` is the median clock, but never before `committed_ms`. While a step is untrusted, it follows monotonic time.

    Args:
        before: this epoch's previous result; None at takeover.
        clocks: the non-empty result of `fresh_clocks`.
        committed_ms: the checkpoint's time; 0 in a new cluster.
        unstepped_ms: this voter's wall clock at startup plus monotonic time since. At takeover, it distinguishes a clock
            step from an outage.
        voters: the cluster size. A majority must agree before a step is trusted.
        trusts_any_outage: for development, where a machine may be off for months.
    """
    limit_ms = _ms(timing.clock_step_s)
    median_ms = clocks[(len(clocks) - 1) // 2]
    if before is None:
        now_ms, credible_ms = (
            committed_ms,
            _credible_at_takeover(committed_ms, unstepped_ms, any_outage=trusts_any_outage),
        )
        step = committed_ms - median_ms > limit_ms or median_ms > credible_ms
    else:
        passed_ms = _ms(mono_s - before.mono_s)
        now_ms, credible_ms = before.now_ms + passed_ms, before.credible_ms + passed_ms
        step = abs(median_ms - before.median_ms - passed_ms) > limit_ms
    since_s = _agreed_since(before, clocks, step=step, voters=voters, mono_s=mono_s, limit_ms=limit_ms)
    steady = since_s is not None and mono_s - since_s >= timing.clock_steady_s
    untrusted = step or (before is not None and before.stepped)
    if untrusted and steady and median_ms <= credible_ms:
        untrusted = False
    now_ms = max(now_ms if untrusted else median_ms, committed_ms)
    if not untrusted and median_ms >= now_ms:  # otherwise `now` is frozen, but the limit keeps advancing
        credible_ms = now_ms + MAX_TRUSTED_STEP_MS
    return TimeEstimate(now_ms, median_ms, mono_s, untrusted, since_s, credible_ms, now_ms - median_ms > limit_ms)


def _credible_at_takeover(committed_ms: int, unstepped_ms: int, *, any_outage: bool) -> int:
    """Return the latest time that a new owner trusts; in a new cluster (`committed_ms` is 0), any time.

    The committed time may be old after an outage, in which case this voter's clock got there without stepping.
    """
    if committed_ms == 0:
        return MAX_TIMESTAMP_MS
    credible_ms = max(committed_ms, unstepped_ms) + MAX_TRUSTED_STEP_MS
    return credible_ms if any_outage else min(credible_ms, committed_ms + MAX_TRUSTED_OUTAGE_MS)


def _agreed_since(
    before: TimeEstimate | None, clocks: Sequence[int], *, step: bool, voters: int, mono_s: float, limit_ms: int
) -> float | None:
    """Return the monotonic time since which a majority of clocks has agreed within `limit_ms`; None if none does.

    `clocks` must be sorted. A step or an earlier disagreement restarts the period at `mono_s`.
    """
    majority = voters // 2 + 1
    windows = zip(clocks, clocks[majority - 1 :], strict=False)
    if not any(last - first <= limit_ms for first, last in windows):
        return None
    if step or before is None or before.agreed_since_s is None:
        return mono_s
    return before.agreed_since_s


def _ms(seconds: float) -> int:
    """Convert seconds to the nearest millisecond."""
    return round(seconds * 1000)
