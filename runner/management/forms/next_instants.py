"""Lists a schedule's next occurrences, with local times and explanations."""

from collections.abc import Callable, Iterator
from datetime import tzinfo
from functools import lru_cache, partial
from itertools import islice, takewhile
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.common import Fold, Gap
from fencepost.models.schedules import BlockedForm, ExplainedForm, PlannedForm
from fencepost.runner.calendar import Occurrence, Timing, describe_rule, next_run, occurrences, starts_ms, timing_of
from fencepost.runner.calendar.dst import DstPolicy
from fencepost.runner.calendar.local_clock import local_text
from fencepost.runner.calendar.pinned_zone import decode_pin
from fencepost.runner.calendar.zones import zone
from fencepost.runner.checkpoint.records import Head, Run, RunState, Schedule
from fencepost.runner.ids import instant_text
from fencepost.runner.management.forms.blocked import after_freeze, describe_run, name_of
from fencepost.runner.schedule_spec import Cron, window_ms

MOST_COUNTED: Final = 1_000
"""How many runs are counted to project the remaining `max_runs`."""
MINUTE_MS: Final = 60_000

StartMs = Callable[[int], int]


def planned_until_ms(planner: Schedule, head: Head, blocked: BlockedForm | None) -> int:
    """Return the time after which occurrences are still to come. During a freeze, that includes overdue ones."""
    is_frozen = blocked is not None and blocked.why == "frozen"
    return planner.watermark_ms if is_frozen else max(planner.watermark_ms, head.now_ms)


def occurrence_forms(
    row: Schedule,
    after_ms: int,
    planned_ms: int,
    *,
    explain: bool = False,
    blocked: BlockedForm | None = None,
    meets: str | None = None,
) -> Iterator[tuple[int, PlannedForm]]:
    """Yield the time and response of each occurrence after `after_ms`, within `max_runs`.

    Args:
        planned_ms: occurrences up to this time are already counted toward `max_runs`.
        blocked: if set, every occurrence is explained.
        meets: describes the slot holder; added to the next occurrence, or to all during a freeze.

    Raises:
        BadExpression: as `occurrences`.
    """
    when = timing_of(row.spec, row.anchor_ms, offsets=row.zone_offsets)
    start_ms = partial(_start_ms, row, when) if row.spec.jitter_ms else None
    left = _remaining_runs(row, when, planned_ms, after_ms)
    explain = explain or blocked is not None
    for found in occurrences(when, after_ms) if explain else _runs(when, after_ms):
        if found.at_ms > planned_ms and left == 0:
            return
        if found.at_ms > planned_ms and found.skipped is None and left is not None:
            left -= 1
        if not explain:
            yield found.at_ms, _planned(when, found, start_ms)
            continue
        form = _explained(when, found, start_ms)
        if found.at_ms > planned_ms and found.skipped is None:
            if blocked is not None and blocked.why == "frozen":
                says = "; ".join(filter(None, (after_freeze(row.spec), meets)))
                form = replace(form, skipped=blocked.why, because=says, starts=UNSET)
            elif blocked is not None:
                form = replace(form, skipped=blocked.why, because=blocked.says, starts=UNSET)
            elif meets is not None and after_ms <= planned_ms:
                form, meets = replace(form, because="; ".join(filter(None, (form.because, meets)))), None
        yield found.at_ms, form


def next_form(row: Schedule, planned_ms: int) -> PlannedForm | None:
    """Return the first of `occurrence_forms` after `planned_ms`, or None. Raises `BadExpression` like it.

    Plain cron schedules with the same expression and time zone share one calendar search per minute.
    """
    spec = row.spec
    is_unbounded = spec.start_ms is None and spec.end_ms is None and spec.max_runs is None
    if isinstance(spec.trigger, Cron) and is_unbounded and not spec.exclude and not spec.jitter_ms:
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
    when = Timing(cron, timezone, policy=DstPolicy(gap, fold), pin=decode_pin(timezone, offsets))
    found = next_run(when, after_ms)
    return None if found is None else (found.at_ms, _planned(when, found, None))


def once_succeeded(
    forms: Iterator[tuple[int, PlannedForm]], row: Schedule, after: Schedule
) -> Iterator[tuple[int, PlannedForm]]:
    """Yield upstream occurrences with a note that `after` must succeed first; none if `row` reached `max_runs`."""
    if row.has_run_out:
        return
    for at_ms, form in forms:
        if isinstance(form, ExplainedForm) and form.skipped is None:
            because = "; ".join(filter(None, (form.because, f"once {name_of(after)} has succeeded")))
            yield at_ms, replace(form, because=because, starts=UNSET)
        else:
            yield at_ms, form


def awaited_form(run: Run, timezone: str) -> ExplainedForm:
    """Describe the dependent occurrence that waits for this upstream run."""
    assert run.scheduled_for_ms is not None, "only planned runs are waited for"
    skipped = "blocked" if run.state is RunState.UNKNOWN else None
    because = f"waits for {run.namespace}/{run.schedule}: its run {describe_run(run)}"
    local = local_text(run.scheduled_for_ms, zone(timezone))
    return ExplainedForm(instant_text(run.scheduled_for_ms), local, None, skipped, because)


def following(when: Timing, after_ms: int) -> Iterator[PlannedForm]:
    """Yield the occurrences after `after_ms` that are not skipped.

    Raises:
        BadExpression: as `occurrences`.
    """
    return (_planned(when, found, None) for found in _runs(when, after_ms))


def explained(when: Timing, after_ms: int) -> Iterator[ExplainedForm]:
    """Yield all occurrences after `after_ms`, including skipped ones, with explanations.

    Raises:
        BadExpression: as `occurrences`.
    """
    return (_explained(when, found, None) for found in occurrences(when, after_ms))


def _remaining_runs(row: Schedule, when: Timing, planned_ms: int, after_ms: int) -> int | None:
    """Return how much of `max_runs` remains at `after_ms`; None if unlimited or too much to count."""
    if row.spec.max_runs is None:
        return None
    left = max(0, row.spec.max_runs - row.planned_runs)
    if after_ms <= planned_ms:
        return left
    if left > MOST_COUNTED:
        return None
    return left - sum(
        1 for _ in takewhile(lambda found: found.at_ms <= after_ms, islice(_runs(when, planned_ms), left))
    )


def _runs(when: Timing, after_ms: int) -> Iterator[Occurrence]:
    """Yield the occurrences after `after_ms` that the calendar does not skip."""
    while (found := next_run(when, after_ms)) is not None:
        yield found
        after_ms = found.at_ms


def _planned(when: Timing, found: Occurrence, start_ms: StartMs | None) -> PlannedForm:
    """Describe an occurrence by its UTC time, local time and the rule that affects it."""
    return PlannedForm(instant_text(found.at_ms), _local(when, found), _rule(found, start_ms))


def _explained(when: Timing, found: Occurrence, start_ms: StartMs | None) -> ExplainedForm:
    """Describe an occurrence with its explanation, any skip reason and its start time after jitter."""
    starts = None if start_ms is None or found.skipped is not None else start_ms(found.at_ms)
    return ExplainedForm(
        at=instant_text(found.at_ms),
        local=_local(when, found),
        rule=_rule(found, start_ms),
        skipped=found.skipped,
        because=_with_jitter_note(describe_rule(when, found), found.at_ms, starts),
        starts=UNSET if starts is None else instant_text(starts),
    )


def _start_ms(row: Schedule, when: Timing, at_ms: int) -> int:
    """Return when the occurrence at `at_ms` starts, after jitter."""
    (start,) = starts_ms(row.spec, row.schedule_id, when, window_ms(row.spec), (at_ms,))
    return start


def _local(when: Timing, found: Occurrence) -> str:
    """Format an occurrence's time in the schedule's time zone."""
    return local_text(found.at_ms, when.zone)


def _rule(found: Occurrence, start_ms: StartMs | None) -> str | None:
    """Return the occurrence's calendar rule, else "jitter" if its start is delayed, else None."""
    if found.rule is not None or start_ms is None:
        return found.rule
    return "jitter" if start_ms(found.at_ms) > found.at_ms else None


def _with_jitter_note(words: str | None, at_ms: int, starts: int | None) -> str | None:
    if starts is None or starts == at_ms:
        return words
    delay = f"jitter delays the start by {(starts - at_ms) / 1000:g} s"
    return delay if words is None else f"{words}; {delay}"
