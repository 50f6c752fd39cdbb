"""Operations that resolve work. See `states.resolution`."""

from datetime import date

from msgspec import UNSET, Struct, UnsetType

from fencepost.models.outstanding.resolutions import Decision
from fencepost.runner.checkpoint.ops.management_ops import Operation


class Resolve(Struct, frozen=True, tag="resolve"):
    """Store, replace or remove the resolution of a finished run.

    Attributes:
        only_quiesced: the caller is recovery staff, who may resolve no other state.
        keeps_existing: refuse to replace a resolution, because the run was selected by filters and not named.
    """

    operation: Operation
    run_id: str
    outcome: Decision
    only_quiesced: bool = False
    keeps_existing: bool = False


class NotePartlyDone(Struct, frozen=True, tag="note_partly_done"):
    """Audit that some of a finished run's work was done.

    Attributes:
        only_quiesced: see `Resolve`.
    """

    operation: Operation
    run_id: str
    only_quiesced: bool = False


class SkipCut(Struct, frozen=True):
    """Where the occurrences of a requested range lie within a stored skip range. Only the calendar can tell.

    Attributes:
        range_ms: the first time of the stored range.
        offset: how many of its occurrences precede them.
        previous_ms: the last of those; None if there are none.
        next_ms: the calendar's next time. The stored range may grow beyond it while the operation waits.
    """

    range_ms: int
    offset: int
    previous_ms: int | None
    first_ms: int
    last_ms: int
    count: int
    next_ms: int | None


class ResolveRange(Struct, frozen=True, tag="resolve_range"):
    """Store, replace or remove the resolutions of a schedule's occurrences that have no run, between two times.

    Attributes:
        schedule_revision: the definition that the times were computed from; refused if it has changed.
        instants: the times in the range that no skip range spans, ascending.
        cuts: for the skip ranges at its two ends, if the calendar reproduces them.
        unplanned_after_ms: the watermark of a paused schedule, if `instants` has every time from there to its last.
        unless_resolved: replace no resolution. It does not affect a removal.
        due_until_ms: under `shift`, the nominal time up to which the occurrences of a paused schedule have fallen due.
    """

    operation: Operation
    namespace: str
    name: str
    outcome: Decision
    first_ms: int
    last_ms: int
    schedule_revision: int = 0
    instants: tuple[int, ...] = ()
    cuts: tuple[SkipCut, ...] = ()
    unplanned_after_ms: int | None = None
    unless_resolved: bool | UnsetType = UNSET
    due_until_ms: int | UnsetType = UNSET


class ResolvePeriod(ResolveRange, frozen=True, kw_only=True, tag="resolve_period"):
    """Store, replace or remove the resolution of a period of `once`. The range spans that period's occurrences.

    Attributes:
        day: the local date of its occurrence, or its first date if it has none.
        coming_ms: the time of that occurrence, if it has yet to fall due. Otherwise that is `passed_ms`.
        replaces_ms: see `Trigger`.
    """

    day: date
    coming_ms: int | None = None
    passed_ms: int | None = None
    replaces_ms: int | None = None


ResolutionChange = Resolve | NotePartlyDone | ResolveRange | ResolvePeriod
