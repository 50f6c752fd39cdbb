"""Pure functions that turn due occurrences into operations and compute next fire times."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec import Struct

from fencepost.runner.calendar import (
    BadExpression,
    ForcedSkip,
    Plan,
    Timing,
    next_occurrence,
    plan,
    plan_all,
    shadowed,
    skip,
    starts_ms,
    timing_of,
)
from fencepost.runner.calendar.zone_cutover import updated_offsets
from fencepost.runner.checkpoint.ops import Materialise, PinZone
from fencepost.runner.checkpoint.ops.versions import OCCURRENCE_RULES, SINCE
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.schedule_spec import AnyOf, Every, window_ms
from fencepost.worker.protocol import WebhookTarget

# Plans per schedule in one command. Catching up after a long outage takes several (calendar.planning).
MAX_CHAINED: Final = 2
# Approximate limit on occurrences enumerated per turn: at most 0.1 s of work.
MAX_WALKED: Final = 5_000
COST_PER_DAY: Final = 6  # counting one day costs as much as enumerating this many occurrences
DAY_MS: Final = 86_400_000


class NextFireTime(Struct, frozen=True, gc=False):
    """A schedule's next occurrence, valid for one definition revision and watermark.

    Attributes:
        next_ms: Unix time; None if it will not fire again.
        fault: why it cannot be planned, for example after a change of time zone data.
    """

    definition_revision: int
    watermark_ms: int
    next_ms: int | None
    fault: str | None = None


class Planned(NamedTuple):
    """A schedule's due occurrences, and its next fire time after commit; None if that needs the updated row."""

    op: Materialise
    fire_time: NextFireTime | None


@dataclass(frozen=True, slots=True)
class Cutoff:
    """Occurrences up to `until_ms` are recorded as skipped for `reason`, regardless of the catch-up policy."""

    until_ms: int
    reason: ForcedSkip


def cutoffs(head: Head) -> tuple[Cutoff, ...]:
    """Return the cutoff of a restore, if any: earlier occurrences may already have run."""
    return () if head.restored_ms is None else (Cutoff(head.restored_ms, "restored"),)


def edit_cutoffs(head: Head, now_ms: int) -> tuple[Cutoff, ...]:
    """Return the cutoffs for catching up before an edit. During a freeze, all due occurrences are skipped."""
    return (*cutoffs(head), Cutoff(now_ms, "frozen")) if head.frozen else cutoffs(head)


def next_fire_time_of(row: Schedule) -> NextFireTime:
    """Compute an enabled schedule's next fire time."""
    if row.has_run_out:
        return NextFireTime(row.definition_revision, row.watermark_ms, None)
    try:
        planned = next_occurrence(
            timing_of(row.spec, row.anchor_ms, row.defined_ms, offsets=row.zone_offsets), row.watermark_ms
        )
    except BadExpression as fault:
        return NextFireTime(row.definition_revision, row.watermark_ms, None, str(fault))
    return NextFireTime(row.definition_revision, row.watermark_ms, planned.at_ms if planned else None)


def is_current(fire_time: NextFireTime, row: Schedule) -> bool:
    """Whether a fire time matches the schedule's current definition and watermark."""
    return fire_time.definition_revision == row.definition_revision and fire_time.watermark_ms == row.watermark_ms


def zone_pins(schedules: Sequence[Schedule], head: Head, now_ms: int, version: int) -> dict[str, PinZone]:
    """Return, by schedule ID, the updates of pinned UTC offsets that must commit before the schedule is planned."""
    pins: dict[str, PinZone] = {}
    for row in schedules if version >= SINCE[PinZone] else ():
        restored_ms = head.restored_ms or 0
        lost_ms = (row.watermark_ms, restored_ms) if row.watermark_ms < restored_ms else None
        try:
            offsets = updated_offsets(row.spec, row.zone_offsets, now_ms, lost_ms)
        except BadExpression:
            continue  # reported through its fire time
        if offsets is not None:
            pins[row.schedule_id] = PinZone(row.schedule_id, row.definition_revision, row.watermark_ms, offsets)
    return pins


def due(
    schedules: Sequence[Schedule],
    fire_times: Mapping[str, NextFireTime],
    now_ms: int,
    limit: int,
    barred: Sequence[Cutoff] = (),
) -> list[Planned]:
    """Plan up to `limit` due schedules, most overdue first, stopping early after `MAX_WALKED` occurrences."""
    reached: list[tuple[int, str, Schedule]] = []
    for row in schedules:
        fire_time = fire_times.get(row.schedule_id)
        if fire_time is not None and fire_time.next_ms is not None and fire_time.next_ms <= now_ms:
            reached.append((fire_time.next_ms, row.schedule_id, row))
    reached.sort(key=lambda entry: entry[:2])
    found: list[Planned] = []
    instants = 0
    for _, _, row in reached[:limit]:
        planned = _chain(row, now_ms, 1, barred)[0]
        found += planned
        instants += planning_cost(row, [each.op for each in planned])
        if instants >= MAX_WALKED:
            break
    return found


def planning_cost(row: Schedule, planned: Sequence[Materialise]) -> int:
    """Estimate the cost of these plans, in enumerated occurrences.

    Unions are fully enumerated, plain intervals are computed directly, and others are counted per day.
    """
    spec, written = row.spec, sum(len(op.due) + len(op.missed) for op in planned)
    if isinstance(spec.trigger, AnyOf):
        return written + sum(missed.count for op in planned for missed in op.missed)
    if isinstance(spec.trigger, Every) and not spec.exclude:
        return written
    return written + sum(op.until_ms - op.after_ms for op in planned) * COST_PER_DAY // DAY_MS


def catch_up(row: Schedule, now_ms: int, barred: Sequence[Cutoff] = ()) -> tuple[list[Materialise], bool]:
    """Plan a schedule's due occurrences; return the operations and whether they reach `now_ms`.

    An edit moves the watermark to now, so earlier occurrences must be recorded first or they would be lost. A disabled
    schedule has none.
    """
    if not row.enabled or row.has_run_out:
        return [], True
    planned, reached = _chain(row, now_ms, MAX_CHAINED, barred)
    return [each.op for each in planned], reached


def before_edit(row: Schedule, head: Head, now_ms: int, version: int) -> tuple[list[Materialise], bool]:
    """Return the planning operations to commit before an edit, and whether they cover the whole backlog.

    A schedule that is disabled in a backup may have been enabled since, so its possible runs count toward `max_runs`.
    """
    if row.enabled:
        return catch_up(row, now_ms, edit_cutoffs(head, now_ms))
    is_counted = row.spec.max_runs is not None and not row.has_run_out and row.deleted_ms is None
    restored_ms = 0 if isinstance(row.spec.target, WebhookTarget) else head.restored_ms or 0
    if version < OCCURRENCE_RULES or not is_counted or restored_ms <= row.watermark_ms:
        return [], True
    planned, reached = _chain(row, restored_ms, MAX_CHAINED, cutoffs(head))
    return [each.op for each in planned], reached


def starting(row: Schedule, head: Head, now_ms: int) -> list[int]:
    """Return the occurrences that would run if a freeze were lifted now, oldest first."""
    return [at_ms for op in catch_up(row, now_ms, cutoffs(head))[0] for at_ms in op.due]


def _chain(row: Schedule, now_ms: int, links: int, barred: Sequence[Cutoff]) -> tuple[list[Planned], bool]:
    """Make up to `links` consecutive plans from the watermark; also return whether they reach `now_ms`."""
    found: list[Planned] = []
    watermark_ms = row.watermark_ms
    for _ in range(links):
        try:
            timing = timing_of(row.spec, row.anchor_ms, row.defined_ms, offsets=row.zone_offsets)
            look = _plan_once(row, timing, watermark_ms, now_ms, barred)
            delayed = starts_ms(row.spec, row.schedule_id, timing, window_ms(row.spec), look.due)
        except BadExpression:
            return found, True  # reported through its fire time; allow the edit that fixes it
        if look.missed or look.due or watermark_ms < look.until_ms < now_ms:
            planned = (watermark_ms, look.until_ms, look.missed, look.due, look.caught_up, delayed)
            op = Materialise(row.schedule_id, row.definition_revision, *planned)
            # Only the row knows how many count toward `max_runs`. A partial plan does not know the next occurrence,
            # and a fire time with nothing due would keep the schedule ahead of all others until it next fires.
            unknown = row.spec.max_runs is not None or look.next_ms == look.until_ms
            found.append(
                Planned(op, None if unknown else NextFireTime(row.definition_revision, look.until_ms, look.next_ms))
            )
        watermark_ms = look.until_ms
        if watermark_ms >= now_ms:
            return found, True
    return found, False


def _plan_once(row: Schedule, timing: Timing, watermark_ms: int, now_ms: int, barred: Sequence[Cutoff]) -> Plan:
    """Make one plan from the watermark, first skipping up to any cutoff.

    A restore skips no webhooks: receivers deduplicate them, and their deadline restarts at the restore.
    """
    delivers, restored_ms = isinstance(row.spec.target, WebhookTarget), None
    for bar in barred:
        if delivers and bar.reason == "restored":
            restored_ms = bar.until_ms
        elif bar.until_ms > watermark_ms:
            return skip(timing, watermark_ms, min(bar.until_ms, now_ms), bar.reason)
    if row.spec.shadow:
        return shadowed(timing, watermark_ms, now_ms)
    if delivers:
        return plan_all(timing, window_ms(row.spec), watermark_ms, now_ms, restored_ms)
    return plan(timing, row.spec.catch_up, watermark_ms, now_ms)
