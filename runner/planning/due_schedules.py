"""Pure functions that turn due occurrences into operations and compute next fire times."""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from heapq import heappop, heappush
from itertools import islice
from sys import intern
from typing import Final, NamedTuple

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.runner.calendar import (
    BadExpression,
    ForcedSkip,
    Plan,
    Timing,
    jittered_starts_ms,
    next_occurrence,
    occurrences,
    plan,
    plan_all,
    plan_shadow,
    plan_skipped,
)
from fencepost.runner.calendar.zone_cutover import updated_offsets
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.schedule_ops import Materialise, PinZone
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, RESTORED
from fencepost.runner.checkpoint.tables.schedules.planned import Need, need_of
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.planning.late_starts import catch_up_at, late_deadline_ms
from fencepost.runner.planning.shift.moved_plans import next_due_ms, plan_moved
from fencepost.runner.schedule_spec import AnyOf, Every, Missed, max_lateness_ms

# Plans per schedule in one command. Catching up after a long outage takes several (calendar.planning).
MAX_CHAINED: Final = 2
# Approximate limit on occurrences enumerated per turn: at most 0.1 s of work.
MAX_ENUMERATED_PER_TURN: Final = 5_000
MAX_MISSED_TIMES: Final = 140  # listed in one plan under `once`, which spans at most 100 days and a catch-up window
COST_PER_DAY: Final = 6  # counting one day costs as much as enumerating this many occurrences
MOVED_PLAN_COST: Final = 100  # it places the occurrences of two months
DAY_MS: Final = 86_400_000
_SKIPPING: Final = frozenset({"skip", "queue_one"})  # overlap policies that skip most deferred occurrences


class NextFireTime(Struct, frozen=True, gc=False):
    """A schedule's next occurrence, valid for one definition revision and watermark.

    Attributes:
        next_ms: Unix time; None if it will not fire again.
        error: why it cannot be planned, for example after a change of time zone data.
        exclusive: its runs queue for the overlap slot.
        catches_up: its catch-up policy runs a misfire.
    """

    namespace: str
    exclusive: bool
    definition_revision: int
    watermark_ms: int
    next_ms: int | None
    need: Need
    error: str | None = None
    catches_up: bool = True


class Planned(NamedTuple):
    """A schedule's due occurrences, and its next fire time after commit; None if that needs the updated row."""

    op: Materialise
    fire_time: NextFireTime | None


class Contention(NamedTuple):
    """The load under which a turn plans.

    Attributes:
        claims: by namespace, the part of the limit that claims of existing runs will use.
        deferred_since_ms: since when load has delayed planning a schedule; None if it has not.
        excused_since_ms: for a schedule and the current time, the `behind_ms` of `calendar.plan`.
    """

    claims: Mapping[str, int]
    deferred_since_ms: Callable[[Schedule], int | None]
    excused_since_ms: Callable[[Schedule, int], int | None] = lambda _, __: None


UNCONTENDED: Final = Contention({}, lambda _: None)


@dataclass(frozen=True, slots=True)
class Cutoff:
    """Occurrences up to `until_ms` are recorded as skipped for `reason`, regardless of the catch-up policy."""

    until_ms: int
    reason: ForcedSkip


def restore_cutoffs(head: Head) -> tuple[Cutoff, ...]:
    """Return the cutoff of a restore, if any: earlier occurrences may already have run."""
    return () if head.restored_ms is None else (Cutoff(head.restored_ms, "restored"),)


def edit_cutoffs(head: Head, now_ms: int) -> tuple[Cutoff, ...]:
    """Return the cutoffs for catching up before an edit. During a freeze, all due occurrences are skipped."""
    return (*restore_cutoffs(head), Cutoff(now_ms, "frozen")) if head.frozen else restore_cutoffs(head)


def next_fire_time_of(row: Schedule) -> NextFireTime:
    """Compute an enabled schedule's next fire time.

    `next_ms` is None if no occurrence remains or the expression is invalid; the error is then in `error`.
    """
    if row.reached_max_runs:
        return _fire_time(row, row.watermark_ms, None)
    try:
        if row.moves is not None and row.is_shifted:
            # `next_due_ms` knows when a plan can reach an omitted period.
            return _fire_time(replace(row, omitted=None), row.watermark_ms, next_due_ms(row))
        timing = stored_timing(row)
        planned = next_occurrence(timing, row.watermark_ms)
        while planned is not None and (early_ms := row.early_until_ms(planned.at_ms)) is not None:
            planned = next_occurrence(timing, early_ms)
    except BadExpression as error:
        return _fire_time(row, row.watermark_ms, None, str(error))
    return _fire_time(row, row.watermark_ms, planned.at_ms if planned else None)


def _fire_time(row: Schedule, watermark_ms: int, next_ms: int | None, error: str | None = None) -> NextFireTime:
    """Wrap these times in a `NextFireTime`, with the schedule's namespace, revision and whether runs may overlap."""
    if (omitted_ms := _omitted_after(row, watermark_ms)) is not None and error is None and not row.reached_max_runs:
        next_ms = min(omitted_ms, next_ms or omitted_ms)
    namespace, exclusive = intern(row.spec.namespace), row.spec.overlap != "allow"
    catches_up = row.spec.catch_up.policy != "none"
    return NextFireTime(
        namespace, exclusive, row.definition_revision, watermark_ms, next_ms, need_of(row.spec), error, catches_up
    )


def _omitted_after(row: Schedule, watermark_ms: int) -> int | None:
    """Return the former time of a period that an edit left out. The plan that reaches it records that period."""
    if row.omitted is None:
        return None
    return next((each.at_ms for each in row.omissions if each.at_ms > watermark_ms), None)


def is_current(fire_time: NextFireTime, row: Schedule) -> bool:
    """Whether a fire time matches the schedule's current definition and watermark."""
    return fire_time.definition_revision == row.definition_revision and fire_time.watermark_ms == row.watermark_ms


def zone_pins(schedules: Sequence[Schedule], head: Head, now_ms: int) -> dict[str, PinZone]:
    """Return, by schedule ID, the updates of pinned UTC offsets that must commit before the schedule is planned."""
    pins: dict[str, PinZone] = {}
    for row in schedules:
        if row.spec.timezone == "UTC":
            continue
        restored_ms = head.restored_ms or 0
        lost_ms = (row.watermark_ms, restored_ms) if row.watermark_ms < restored_ms else None
        kept_ms = _offsets_kept_until_ms(row, now_ms)
        try:
            offsets = updated_offsets(row.spec, row.zone_offsets, now_ms, lost_ms, kept_until_ms=kept_ms)
        except BadExpression:
            continue  # reported through its fire time
        if offsets is not None:
            pins[row.schedule_id] = PinZone(row.schedule_id, row.definition_revision, row.watermark_ms, offsets)
    return pins


def _offsets_kept_until_ms(row: Schedule, now_ms: int) -> int | None:
    """Return the time that separates the occurrences which must stay from those to come, unless the clock does.

    A new occurrence that moved to before the end of the former times would be lost.
    """
    former_ms = 0 if row.splice is None else row.splice.until_ms
    if row.is_shifted:
        return max(row.watermark_ms, row.move_state.until_ms, former_ms)
    return former_ms if former_ms > now_ms else None


def plan_due(
    schedules: Sequence[Schedule],
    fire_times: Mapping[str, NextFireTime],
    now_ms: int,
    limit: int,
    skip_cutoffs: Sequence[Cutoff] = (),
    *,
    contention: Contention = UNCONTENDED,
) -> list[Planned]:
    """Plan due schedules until about `limit` runs would start or `MAX_ENUMERATED_PER_TURN` occurrences were enumerated.

    The namespace that has used the least of the limit goes next, with its most overdue schedule; ties follow the order
    of `schedules`. Claims of a namespace's existing runs come before all but its first plan.
    """
    queues = _due_by_namespace(schedules, fire_times, now_ms)
    claims = dict(contention.claims)
    rotation = [(0, rank, name) for rank, name in enumerate(dict.fromkeys((*queues, *claims)))]
    plans: list[Planned] = []
    enumerated = 0
    while queues and limit > 0 and enumerated < MAX_ENUMERATED_PER_TURN:
        used, rank, name = heappop(rotation)
        cost = 1
        if name in queues and not (used and claims.get(name)):
            row = queues[name].popleft()
            if not queues[name]:
                del queues[name]
            behind_ms = contention.excused_since_ms(row, now_ms)
            for op, fire_time in _consecutive_plans(row, now_ms, 1, skip_cutoffs, behind_ms)[0]:
                parts = split_deferred(row, op, contention.deferred_since_ms(row))
                plans += [Planned(part, fire_time) for part in parts]
                enumerated += planning_cost(row, parts)
                running = parts[0] if row.spec.overlap in _SKIPPING else op
                cost = max(len(running.due) - (running.deferred or 0), 1)
        elif claims.get(name):
            claims[name] -= 1
        else:
            continue
        limit -= cost
        heappush(rotation, (used + cost, rank, name))
    return plans


def _due_by_namespace(
    schedules: Sequence[Schedule], fire_times: Mapping[str, NextFireTime], now_ms: int
) -> dict[str, deque[Schedule]]:
    """Group the due schedules by namespace, in order of first appearance; each group is most overdue first."""
    groups: dict[str, list[tuple[int, str, Schedule]]] = {}
    for row in schedules:
        fire_time = fire_times.get(row.schedule_id)
        if fire_time is not None and fire_time.next_ms is not None and fire_time.next_ms <= now_ms:
            groups.setdefault(row.spec.namespace, []).append((fire_time.next_ms, row.schedule_id, row))
    return {name: deque(row for _, _, row in sorted(group)) for name, group in groups.items()}


def split_deferred(row: Schedule, op: Materialise, since_ms: int | None) -> tuple[Materialise, ...]:
    """Split a plan in two, so that occurrences which load has deferred since `since_ms` meet the overlap policy.

    The occurrences of one plan all queue, which suits an outage but would let an overload build an unbounded backlog.
    Those of a second plan find the slot taken, as if the first had been planned on time and its run had waited.
    The plan stays whole if none was deferred, if it catches up, or if the schedule's runs may overlap.
    In the common case, one plan with `deferred` set has the same effect for less work.
    """
    if since_ms is None or op.caught_up or row.spec.overlap == "allow" or row.spec.is_delivery or op.moved:
        return (op,)
    count = max(bisect_right(op.due, since_ms), 1)
    if count >= len(op.due):
        return (op,)
    if row.spec.overlap in _SKIPPING and row.slot_run_id is None and not op.missed:
        return (replace(op, deferred=len(op.due) - count),)
    if row.spec.overlap == "cancel_previous":
        count = len(op.due) - 1  # the newest supersedes all others
    at_ms = op.due[count - 1]
    ranges = sum(each.last_ms < at_ms for each in op.missed)
    first = replace(op, until_ms=at_ms, missed=op.missed[:ranges], due=op.due[:count], starts_ms=op.starts_ms[:count])
    return (
        replace(first, last_deadline_ms=UNSET),
        replace(op, after_ms=at_ms, missed=op.missed[ranges:], due=op.due[count:], starts_ms=op.starts_ms[count:]),
    )


def planning_cost(row: Schedule, planned: Sequence[Materialise]) -> int:
    """Estimate the cost of these plans, in enumerated occurrences.

    Unions are fully enumerated, plain intervals are computed directly, and others are counted per day.
    """
    spec, written = row.spec, sum(len(op.due) + len(op.missed) for op in planned)
    if row.moves is not None and row.is_shifted:
        return written + MOVED_PLAN_COST
    if isinstance(spec.trigger, AnyOf):
        return written + sum(missed.count for op in planned for missed in op.missed)
    if isinstance(spec.trigger, Every) and not spec.exclude:
        return written
    return written + sum(op.until_ms - op.after_ms for op in planned) * COST_PER_DAY // DAY_MS


def plan_catch_up(
    row: Schedule, now_ms: int, skip_cutoffs: Sequence[Cutoff] = (), behind_ms: int | None = None
) -> tuple[list[Materialise], bool]:
    """Plan due occurrences in up to `MAX_CHAINED` operations; return them and whether they reach `now_ms`.

    An edit moves the watermark to now, so earlier occurrences must be recorded first or they would be lost. A disabled
    schedule has none.
    """
    if not row.enabled or row.reached_max_runs:
        return [], True
    planned, reached = _consecutive_plans(row, now_ms, MAX_CHAINED, skip_cutoffs, behind_ms)
    return [each.op for each in planned], reached


def plan_before_edit(
    row: Schedule, head: Head, now_ms: int, behind_ms: int | None = None
) -> tuple[list[Materialise], bool]:
    """Return the planning operations to commit before an edit, and whether they cover the whole backlog.

    A schedule that is disabled in a backup may have been enabled since, so its possible runs count toward `max_runs`.
    """
    if row.enabled:
        return plan_catch_up(row, now_ms, edit_cutoffs(head, now_ms), behind_ms)
    is_counted = row.spec.max_runs is not None and not row.reached_max_runs and row.deleted_ms is None
    restored_ms = 0 if row.spec.is_delivery else head.restored_ms or 0
    if not is_counted or not restored_ms:
        return [], True
    if restored_ms <= row.watermark_ms and not row.is_shifted:
        return [], True
    planned, reached = _consecutive_plans(row, restored_ms, MAX_CHAINED, restore_cutoffs(head))
    return [each.op for each in planned], reached


def due_after_unfreeze(row: Schedule, head: Head, now_ms: int) -> list[int]:
    """Return the occurrences that would run if a freeze were lifted now, oldest first."""
    return [at_ms for op in plan_catch_up(row, now_ms, restore_cutoffs(head))[0] for at_ms in op.due]


def _consecutive_plans(
    row: Schedule, now_ms: int, max_plans: int, skip_cutoffs: Sequence[Cutoff], behind_ms: int | None = None
) -> tuple[list[Planned], bool]:
    """Make up to `max_plans` consecutive plans from the watermark; also return whether they reach `now_ms`.

    An invalid expression stops planning and counts as reaching `now_ms`.
    """
    if row.moves is not None and row.is_shifted:
        return _moved_plan(row, now_ms, skip_cutoffs, behind_ms)
    plans: list[Planned] = []
    watermark_ms = row.watermark_ms
    for _ in range(max_plans):
        try:
            timing = stored_timing(row)
            step = _plan_stretch(row, timing, watermark_ms, now_ms, skip_cutoffs, behind_ms)
            delayed = (
                jittered_starts_ms(row.spec, row.schedule_id, timing, max_lateness_ms(row.spec), step.due)
                if row.spec.jitter_ms
                else ()
            )
            deadline_ms = late_deadline_ms(row, step.due[-1], step.due[-1]) if step.due else UNSET
        except BadExpression:
            return plans, True  # reported through its fire time; allow the edit that fixes it
        reaches_omission = _omitted_after(row, watermark_ms) != _omitted_after(row, step.until_ms)
        if step.missed or step.due or reaches_omission or watermark_ms < step.until_ms < now_ms:
            missed = _split_at_limit(row, timing, step.missed, [each.op for each in plans])
            planned = (watermark_ms, step.until_ms, missed, step.due, step.caught_up, delayed)
            op = Materialise(row.schedule_id, row.definition_revision, *planned, last_deadline_ms=deadline_ms)
            if row.spec.once and (missed_times := _times_inside(timing, step.missed)):
                op = replace(op, missed_times=missed_times)
            # Only the row knows how many count toward `max_runs`. A partial plan does not know the next occurrence,
            # and a fire time with nothing due would keep the schedule ahead of all others until it next fires.
            unknown = row.spec.max_runs is not None or row.early_spans is not None or step.next_ms == step.until_ms
            plans.append(Planned(op, None if unknown else _fire_time(row, step.until_ms, step.next_ms)))
        watermark_ms = step.until_ms
        if watermark_ms >= now_ms:
            return plans, True
    return plans, False


def _moved_plan(
    row: Schedule, now_ms: int, skip_cutoffs: Sequence[Cutoff], behind_ms: int | None
) -> tuple[list[Planned], bool]:
    """Like `_consecutive_plans`, for a schedule that `is_shifted`. Its next fire time needs the updated row."""
    try:
        op, reached = plan_moved(row, now_ms, {each.reason: each.until_ms for each in skip_cutoffs}, behind_ms)
    except BadExpression:
        return [], True
    return [] if op is None else [Planned(op, None)], reached


def _split_at_limit(
    row: Schedule, timing: Timing, missed: tuple[Missed, ...], earlier: Sequence[Materialise]
) -> tuple[Missed, ...]:
    """Split the range in which required work reaches `max_runs`. The state machine can stop only between ranges."""
    if row.spec.max_runs is None or not row.spec.is_required:
        return missed
    counted = [each.count for op in earlier for each in op.missed if each.reason not in DELIBERATE]
    left = row.spec.max_runs - row.planned_runs - sum(counted) - sum(len(op.due) for op in earlier)
    for n, each in enumerate(missed):
        if each.reason in DELIBERATE:
            continue
        if each.reason != RESTORED and 0 < left < each.count and left <= MAX_WAITING:
            last, following = islice(occurrences(timing, each.first_ms - 1), left - 1, left + 1)
            within = replace(each, last_ms=last.at_ms, count=left)
            beyond = replace(each, first_ms=following.at_ms, count=each.count - left)
            return *missed[:n], within, beyond, *missed[n + 1 :]
        left -= each.count
    return missed


def _times_inside(timing: Timing, missed: Sequence[Missed]) -> tuple[int, ...]:
    """Return the occurrences of the ranges that have several, as far as `MAX_MISSED_TIMES` allows whole ranges."""
    times_ms: list[int] = []
    for each in missed:
        if each.reason not in DELIBERATE and 1 < each.count <= MAX_MISSED_TIMES - len(times_ms):
            inside = islice(occurrences(timing, each.first_ms - 1), each.count)
            times_ms += (occurrence.at_ms for occurrence in inside if occurrence.at_ms <= each.last_ms)
    return tuple(times_ms)


def _plan_stretch(
    row: Schedule, timing: Timing, watermark_ms: int, now_ms: int, skip_cutoffs: Sequence[Cutoff], behind_ms: int | None
) -> Plan:
    """Plan from the watermark to now, or to the next early span. Lateness is measured at `now_ms` in both cases."""
    after_ms, until_ms = _next_stretch(row, watermark_ms, now_ms)
    bounded = replace(timing, end_ms=until_ms) if until_ms < now_ms and timing.is_within_end(until_ms) else timing
    step = _forced_plan(row, bounded, after_ms, now_ms, skip_cutoffs) or plan(
        bounded, catch_up_at(row, timing, now_ms), after_ms, now_ms, behind_ms
    )
    return step if step.until_ms <= until_ms else Plan(until_ms, step.missed, step.due, step.caught_up, until_ms)


def _next_stretch(row: Schedule, watermark_ms: int, now_ms: int) -> tuple[int, int]:
    """Return the bounds of the next plan: from the watermark to now, without entering one of the early spans."""
    after_ms = watermark_ms
    for first_ms, last_ms in row.early_spans_ms:
        if first_ms > after_ms + 1:
            return min(after_ms, now_ms), min(first_ms - 1, now_ms)
        after_ms = max(after_ms, last_ms)
    return max(watermark_ms, min(after_ms, now_ms)), now_ms


def _forced_plan(
    row: Schedule, timing: Timing, watermark_ms: int, now_ms: int, skip_cutoffs: Sequence[Cutoff]
) -> Plan | None:
    """Plan up to a pending cutoff, or by the rule for shadows or webhooks. None if the catch-up policy applies.

    A restore skips no webhooks: receivers deduplicate them, and their deadline restarts at the restore.
    """
    is_webhook, restored_ms = row.spec.is_delivery, None
    for cutoff in skip_cutoffs:
        if is_webhook and cutoff.reason == "restored":
            restored_ms = cutoff.until_ms
        elif cutoff.until_ms > watermark_ms:
            return plan_skipped(timing, watermark_ms, min(cutoff.until_ms, now_ms), cutoff.reason)
    if row.spec.shadow:
        return plan_shadow(timing, watermark_ms, now_ms)
    if is_webhook:
        return plan_all(timing, max_lateness_ms(row.spec), watermark_ms, now_ms, restored_ms)
    return None
