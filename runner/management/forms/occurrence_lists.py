"""Lists a schedule's next occurrences, with local times and explanations."""

import heapq
from collections.abc import Callable, Iterator, Sequence
from datetime import tzinfo
from functools import lru_cache, partial
from itertools import islice, takewhile
from operator import itemgetter
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.common import Fold, Gap
from fencepost.models.once import PERIOD_OMITTED
from fencepost.models.schedules import BlockedForm, ExplainedForm, PlannedForm
from fencepost.runner.calendar import (
    Occurrence,
    Timing,
    describe_rule,
    jittered_starts_ms,
    next_run,
    occurrences,
)
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.periods import Span, times_within
from fencepost.runner.calendar.pinned_zone import decode_pin
from fencepost.runner.calendar.tally import unmerged_tallies
from fencepost.runner.calendar.zones import zone
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.cutovers import with_cutover
from fencepost.runner.management.forms.due_times import past_until_ms, without_skips
from fencepost.runner.management.forms.shifted_occurrences import explain_placement
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.shift import moves
from fencepost.runner.schedule_spec import (
    LATENESS_MS,
    Cron,
    Every,
    ScheduleSpec,
    ServedPeriod,
    at_times,
    max_lateness_ms,
)

MAX_COUNTED: Final = 2_000
"""How many runs or days are counted to project the remaining `max_runs`."""
_SURPLUS: Final = "its period ran or may have run at an earlier time, and the work is not idempotent"
_OMITTED: Final = "an edit, such as a later `start`, removed it"
_MAY_HAVE_ENDED: Final = "only if `max_runs` is not reached by then, which is too far ahead to count"
DAY_MS: Final = 86_400_000
MINUTE_MS: Final = 60_000
_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))

StartMs = Callable[[int], int]


def planned_until_ms(root: Schedule, head: Head, blocked: BlockedForm | None) -> int:
    """Return the time after which occurrences are still to come. During a freeze, that includes overdue ones."""
    is_frozen = blocked is not None and blocked.why == "frozen"
    return root.watermark_ms if is_frozen else past_until_ms(root, head.now_ms)


def occurrence_forms(
    row: Schedule,
    after_ms: int,
    planned_ms: int,
    *,
    explain: bool = False,
    blocked: BlockedForm | None = None,
    after_pauses: Sequence[tuple[int, BlockedForm | None]] = (),
    slot_note: str | None = None,
    served: Sequence[ServedPeriod] = (),
) -> Iterator[tuple[int, PlannedForm]]:
    """Yield the time and response of each occurrence after `after_ms`, within `max_runs`.

    Args:
        planned_ms: occurrences up to this time are already counted toward `max_runs`.
        blocked: if set, every occurrence is explained.
        after_pauses: ascending, the last scheduled time in each pause that ends, and what replaces `blocked` then.
        slot_note: describes the slot holder; added to the next occurrence, or to all during a freeze.
        served: the chain's `periods_to_skip`. If one has a coming occurrence, every occurrence is explained.

    Raises:
        BadExpression: as `occurrences`.
    """
    timing = whole_timing(row)
    counted_ms = planned_ms if row.resume_ms is None else past_until_ms(row, row.resume_ms - 1)
    remaining = _remaining_runs(row, timing, counted_ms, after_ms)
    may_have_ended = remaining is None and row.spec.max_runs is not None
    surplus_ms = {at_ms for at_ms in _surplus_times(timing, served) if at_ms > planned_ms}
    explain = explain or blocked is not None or may_have_ended or bool(surplus_ms)
    list_forms = _shifted_forms if row.is_shifted else _calendar_forms
    omitted = _omitted_forms(row, timing, after_ms) if explain else ()
    own = with_cutover(list_forms(row, timing, after_ms, explain=explain), row, after_ms, planned_ms)
    for at_ms, listed in heapq.merge(own, omitted, key=itemgetter(0)):
        is_coming = at_ms > planned_ms
        blocked = next((each for end_ms, each in reversed(after_pauses) if end_ms < at_ms), blocked)
        if is_coming and remaining == 0:
            return
        if is_coming and (early_ms := row.early_until_ms(at_ms)) is not None:
            yield from occurrence_forms(
                row, early_ms, planned_ms, explain=explain, blocked=blocked, after_pauses=after_pauses, served=served
            )
            return
        if at_ms in surplus_ms and blocked is None:
            rule = None if listed.rule == "jitter" else listed.rule
            yield at_ms, replace(listed, rule=rule, skipped="earlier_definition", because=_SURPLUS, starts=UNSET)
            continue
        will_run = is_coming and not (isinstance(listed, ExplainedForm) and listed.skipped)
        if will_run and remaining is not None and at_ms > counted_ms:
            remaining -= 1
        if not isinstance(listed, ExplainedForm):
            yield at_ms, listed
            continue
        form = listed
        if will_run and blocked is not None:
            form = replace(form, skipped=blocked.why, because=_describe_block(row, blocked, slot_note), starts=UNSET)
        elif will_run and slot_note is not None and after_ms <= planned_ms:
            form, slot_note = _with_note(form, slot_note), None
        yield at_ms, _with_note(form, _MAY_HAVE_ENDED) if may_have_ended and not form.skipped else form


def _is_spliced_after(row: Schedule, after_ms: int) -> bool:
    return row.splice is not None and after_ms < row.splice.after_ms


def _surplus_times(timing: Timing, served: Sequence[ServedPeriod]) -> set[int]:
    """Return the occurrences for which a change of times under an earlier release has left no room."""
    found = {at_ms for each in served for at_ms in times_within(timing, Span(each.from_ms, each.until_ms)) or ()}
    return found.difference(at_times(timing.trigger))


def _calendar_forms(
    row: Schedule, timing: Timing, after_ms: int, *, explain: bool
) -> Iterator[tuple[int, PlannedForm]]:
    """Yield what the calendar alone says about each occurrence. Only an explained list has the skipped ones."""
    start_ms = partial(_start_ms, row, timing) if row.spec.jitter_ms else None
    if explain:
        return ((each.at_ms, _explained_form(timing, each, start_ms)) for each in occurrences(timing, after_ms))
    return ((each.at_ms, _planned_form(timing, each, start_ms)) for each in _unskipped_occurrences(timing, after_ms))


def _omitted_forms(row: Schedule, timing: Timing, after_ms: int) -> Iterator[tuple[int, PlannedForm]]:
    """Yield the former time of each coming period that an edit, such as a later `start`, left without an occurrence."""
    for at_ms in (each.at_ms for each in row.omissions if each.at_ms > after_ms):
        local = format_local_time(at_ms, timing.in_force(at_ms).zone)
        yield at_ms, ExplainedForm(format_timestamp(at_ms), local, None, PERIOD_OMITTED, _OMITTED)


def _shifted_forms(row: Schedule, timing: Timing, after_ms: int, *, explain: bool) -> Iterator[tuple[int, PlannedForm]]:
    """Like `_calendar_forms`, for a schedule that `is_shifted`."""
    placements = moves.placements(row, after_ms)
    for placed in placements if explain else without_skips(placements):
        form = explain_placement(timing, placed)
        if row.spec.jitter_ms and placed.skipped is None:
            starts_ms = placed.due_ms + _start_ms(row, timing, placed.at_ms) - placed.at_ms
            rule = form.rule or ("jitter" if starts_ms > placed.due_ms else None)
            because = _with_jitter_note(form.because, placed.due_ms, starts_ms)
            form = replace(form, rule=rule, because=because, starts=format_timestamp(starts_ms))
        plain = PlannedForm(
            form.at, form.local, form.rule, shifted_to=form.shifted_to, shifted_local=form.shifted_local
        )
        yield placed.at_ms, form if explain else plain


def _describe_block(row: Schedule, blocked: BlockedForm, slot_note: str | None) -> str:
    if blocked.why != "frozen":
        return blocked.says
    return "; ".join(filter(None, (_describe_catch_up_after_freeze(row.spec), slot_note)))


def _with_note(form: ExplainedForm, note: str) -> ExplainedForm:
    return replace(form, because="; ".join(filter(None, (form.because, note))))


def next_form(row: Schedule, planned_ms: int, served: Sequence[ServedPeriod] = ()) -> PlannedForm | None:
    """Describe a schedule's first run after `planned_ms`, or return None. Raises `BadExpression` for invalid timing.

    Plain cron schedules with the same expression and time zone share one calendar search per minute.

    Args:
        served: the chain's `periods_to_skip`, whose surplus occurrences are passed over.
    """
    spec = row.spec
    if served:
        timing = whole_timing(row)
        surplus_ms = _surplus_times(timing, served)
        # Starting the search after them keeps them from counting toward `max_runs`.
        while (due := next_run(timing, planned_ms)) is not None and due.at_ms in surplus_ms:
            planned_ms = due.at_ms
    is_unbounded = spec.start_ms is None and spec.end_ms is None and spec.max_runs is None
    is_plain = not (
        spec.exclude or spec.jitter_ms or row.early_spans or row.moves or _is_spliced_after(row, planned_ms)
    )
    if isinstance(spec.trigger, Cron) and is_unbounded and is_plain:
        rules = (spec.timezone, row.zone_offsets, zone(spec.timezone))
        shared = _next_cron_run(spec.trigger, rules, spec.dst_gap, spec.dst_fold, planned_ms - planned_ms % MINUTE_MS)
        if shared is not None and shared[0] > planned_ms:
            return shared[1]
    return next((form for _, form in occurrence_forms(row, planned_ms, planned_ms)), None)


@lru_cache(maxsize=8_192)
def _next_cron_run(
    cron: Cron, rules: tuple[str, str | None, tzinfo], gap: Gap, fold: Fold, after_ms: int
) -> tuple[int, PlannedForm] | None:
    """Return the time and response of an expression's first run after `after_ms`, or None.

    Args:
        rules: the time zone's name, pinned offsets and installed data, on all of which the result depends.
    """
    timezone, offsets, _ = rules
    timing = Timing(cron, timezone, policy=DstPolicy(gap, fold), pin=decode_pin(timezone, offsets))
    occurrence = next_run(timing, after_ms)
    return None if occurrence is None else (occurrence.at_ms, _planned_form(timing, occurrence, None))


def with_upstream_note(
    forms: Iterator[tuple[int, PlannedForm]], row: Schedule, after: Schedule
) -> Iterator[tuple[int, PlannedForm]]:
    """Yield upstream occurrences with a note that `after` must succeed first; none if `row` reached `max_runs`."""
    if row.reached_max_runs:
        return
    for at_ms, form in forms:
        if isinstance(form, ExplainedForm) and form.skipped is None:
            because = "; ".join(filter(None, (form.because, f"once {schedule_name(after)} has succeeded")))
            yield at_ms, replace(form, because=because, starts=UNSET)
        else:
            yield at_ms, form


def planned_forms(timing: Timing, after_ms: int) -> Iterator[PlannedForm]:
    """Yield the occurrences after `after_ms` that are not skipped.

    Raises:
        BadExpression: as `occurrences`.
    """
    return (_planned_form(timing, occurrence, None) for occurrence in _unskipped_occurrences(timing, after_ms))


def explained_forms(timing: Timing, after_ms: int) -> Iterator[ExplainedForm]:
    """Yield all occurrences after `after_ms`, including skipped ones, with explanations.

    Raises:
        BadExpression: as `occurrences`.
    """
    return (_explained_form(timing, occurrence, None) for occurrence in occurrences(timing, after_ms))


def _remaining_runs(row: Schedule, timing: Timing, planned_ms: int, after_ms: int) -> int | None:
    """Return how much of `max_runs` remains at `after_ms`; None if unlimited or too much to count."""
    if row.spec.max_runs is None:
        return None
    remaining = max(0, row.spec.max_runs - row.planned_runs)
    if after_ms <= planned_ms:
        return remaining
    if remaining <= MAX_COUNTED:  # a rare schedule has far fewer runs than days
        runs = islice(_unskipped_occurrences(timing, planned_ms), remaining)
        return remaining - sum(1 for _ in takewhile(lambda each: each.at_ms <= after_ms, runs))
    is_plain = isinstance(row.spec.trigger, Every) and not row.spec.exclude  # counted in one step
    until_ms = after_ms if is_plain else min(after_ms, planned_ms + MAX_COUNTED * DAY_MS)
    for counted, tally in enumerate(unmerged_tallies(timing, planned_ms, until_ms)):
        remaining -= tally.count if tally.skipped is None else 0
        if remaining <= 0:
            return 0
        if counted == MAX_COUNTED:
            return None
    return remaining if until_ms == after_ms else None


def _unskipped_occurrences(timing: Timing, after_ms: int) -> Iterator[Occurrence]:
    """Yield the occurrences after `after_ms` that the calendar does not skip."""
    while (occurrence := next_run(timing, after_ms)) is not None:
        yield occurrence
        after_ms = occurrence.at_ms


def _planned_form(timing: Timing, occurrence: Occurrence, start_ms: StartMs | None) -> PlannedForm:
    """Describe an occurrence by its UTC time, local time and the rule that affects it."""
    return PlannedForm(
        format_timestamp(occurrence.at_ms), _local_time(timing, occurrence), _applied_rule(occurrence, start_ms)
    )


def _explained_form(timing: Timing, occurrence: Occurrence, start_ms: StartMs | None) -> ExplainedForm:
    """Describe an occurrence with its explanation, any skip reason and its start time after jitter."""
    starts = None if start_ms is None or occurrence.skipped is not None else start_ms(occurrence.at_ms)
    return ExplainedForm(
        at=format_timestamp(occurrence.at_ms),
        local=_local_time(timing, occurrence),
        rule=_applied_rule(occurrence, start_ms),
        skipped=occurrence.skipped,
        because=_with_jitter_note(describe_rule(timing, occurrence), occurrence.at_ms, starts),
        starts=UNSET if starts is None else format_timestamp(starts),
    )


def _start_ms(row: Schedule, timing: Timing, at_ms: int) -> int:
    """Return when the occurrence at `at_ms` starts, after jitter."""
    (start,) = jittered_starts_ms(row.spec, row.schedule_id, timing, max_lateness_ms(row.spec), (at_ms,))
    return start


def _local_time(timing: Timing, occurrence: Occurrence) -> str:
    """Format an occurrence's time in the schedule's time zone."""
    return format_local_time(occurrence.at_ms, timing.in_force(occurrence.at_ms).zone)


def _applied_rule(occurrence: Occurrence, start_ms: StartMs | None) -> str | None:
    """Return the occurrence's calendar rule, else "jitter" if its start is delayed, else None."""
    if occurrence.rule is not None or start_ms is None:
        return occurrence.rule
    return "jitter" if start_ms(occurrence.at_ms) > occurrence.at_ms else None


def _with_jitter_note(message: str | None, at_ms: int, starts: int | None) -> str | None:
    """Append the jitter delay to `message` if the start time `starts` differs from `at_ms`."""
    if starts is None or starts == at_ms:
        return message
    delay = f"jitter delays the start by {(starts - at_ms) / 1000:g} s"
    return delay if message is None else f"{message}; {delay}"


def _describe_catch_up_after_freeze(spec: ScheduleSpec) -> str:
    """Describe how a schedule will catch up after a freeze."""
    late_s = max_lateness_ms(spec) // 1_000
    late = next(f"up to {late_s // size_s} {unit} late" for size_s, unit in _UNITS if late_s % size_s == 0)
    if spec.starts_until_next:
        late = "until the next is due"
    is_dense = isinstance(spec.trigger, Every) and spec.trigger.interval_s * 1_000 < LATENESS_MS
    if spec.is_delivery:
        then = f"all are sent, {late}"
    elif spec.catch_up.policy == "all":
        then = f"the latest {spec.catch_up.limit} run, {late}"
    elif spec.catch_up.policy == "none" or is_dense:
        then = f"only those of the last {LATENESS_MS // 1_000} s run"
    else:
        then = f"the latest one runs, {late}"
    return f"waits for the unfreeze; then {then}; `fencepost unfreeze` ends the freeze"


def schedule_name(row: Schedule) -> str:
    """Return NAMESPACE/NAME."""
    return f"{row.spec.namespace}/{row.spec.name}"
