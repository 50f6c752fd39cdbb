"""Finds the risks of a payment that replaces a pruned one, without a rename that links the two."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from itertools import product
from typing import Final, NamedTuple

from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Retiming
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.checks.chains import root_after_apply
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.params import default_target
from fencepost.runner.planning.cutovers import compare_rows
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.runner.target_fields import program_of, work_of

_MAX_PAIRS_PER_TASK: Final = 4
"""More pairs of a new and a pruned schedule suggest that the task has a schedule for each tenant."""
_MAX_PAIRS: Final = 20
"""Bounds the calendars that one apply compares."""


class _Pair(NamedTuple):
    """A new schedule and a pruned one of its task. `is_sole` means that their source replaces no other of that task."""

    new: ScheduleSpec
    old: Schedule
    is_sole: bool


def check_replacements(context: Context) -> Iterator[Finding]:
    """Find each new payment that may be a pruned one with another name, other arguments and other times.

    It is refused if it repeats the current period, and nothing else can have replaced the pruned one.
    """
    if not context.plan.removed:
        return
    pairs = sorted(_find_pairs(context.op, context.plan), key=lambda each: not each.is_sole)
    for new, old, is_sole in pairs[:_MAX_PAIRS]:
        if new.shadow or has_same_times(new, old):
            continue
        facts = {"other": old.spec.qualified_name}
        start_ms = _start_without_repeat_ms(context, new, old)
        if isinstance(new.trigger, After):
            # No calendar rules a repeat out, because the upstream may yet succeed for a time in the past.
            facts["upstream"] = f"{new.namespace}/{new.trigger.schedule}"
        elif start_ms is not None:
            facts["start"] = format_timestamp(start_ms)
        else:
            continue
        code = Code.REPEATING_REPLACEMENT if is_sole and start_ms is not None else Code.POSSIBLE_REPLACEMENT
        yield Finding(code, new.qualified_name, facts)


def check_merges(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """Find each schedule that may take on the work of a pruned one, in a period in which its new time does not run."""
    if context.request.options.immediately or not context.plan.removed:
        return
    for spec in specs:
        decision, source = context.decisions.get(spec.full_name), context.source_row(spec)
        if decision is None or decision.comparison is None or source is None:
            continue
        withheld_ms = decision.comparison.boundary.withheld_ms or 0
        if withheld_ms <= context.commit.now_ms or not (spec.is_required or is_not_idempotent(spec)):
            continue
        target = default_target(spec)
        if work_of(target) == work_of(default_target(source.spec)):
            continue
        pruned = (row.spec for row in context.plan.removed if row.spec.namespace == spec.namespace)
        if other := next((each for each in pruned if program_of(default_target(each)) == program_of(target)), None):
            facts = {"other": other.qualified_name, "new": format_timestamp(withheld_ms)}
            yield Finding(Code.MERGE_MUST_WAIT, spec.qualified_name, facts)


def _start_without_repeat_ms(context: Context, new: ScheduleSpec, old: Schedule) -> int | None:
    """Return the `start` that a new schedule would need to repeat no period of a pruned one; None if it needs none."""
    head = context.commit.head
    if (root := root_after_apply(context, new)) is None:
        return None
    try:
        successor = edited_row(root[1], root[0], head, None)
        found = compare_rows(coverage.root_of(context.db, old), successor, head.now_ms, Retiming(old.spec.full_name))
    except BadExpression:  # the stored zone is not installed any more, and this apply may be the repair
        return None
    withheld_ms = None if found is None else found.boundary.withheld_ms
    if found is None or withheld_ms is None or withheld_ms < max(head.now_ms + 1, root[0].start_ms or 0):
        return None
    return found.boundary.first_ms or withheld_ms + 1000


def check_returns(context: Context) -> Iterator[Finding]:
    """Find each pruned payment that is declared again, together with the schedule that took over its work.

    Two declarations usually show that both are meant to run. Here, the old one may be back only for its outstanding work.
    """
    plan = context.plan
    returning = {}
    for spec in plan.created(context.op.schedules):
        row = plan.rows.get(spec.full_name)
        if row is not None and row.was_pruned and is_not_idempotent(spec):
            returning[spec.namespace, row.deleted_ms, work_of(default_target(spec))] = spec
    if not returning:
        return
    for spec in context.op.schedules:
        row = plan.live_row(spec)
        if row is None or spec.is_rule:
            continue
        # The apply that pruned the one created the other.
        if old := returning.get((spec.namespace, row.created_ms, work_of(default_target(spec)))):
            yield Finding(Code.RETURNS_BESIDE_REPLACEMENT, old.qualified_name, {"other": spec.qualified_name})


def _find_pairs(op: Apply, plan: Deployment) -> Iterator[_Pair]:
    """Pair new schedules with the pruned ones of their task, except those that an equal target already links."""
    arriving = defaultdict[Hashable, list[tuple[ScheduleSpec, str | None]]](list)
    for index, spec in enumerate(op.schedules):
        if not (spec.is_rule or plan.live_row(spec) or spec.full_name in plan.replaced):
            source = source_of(op, index)
            arriving[spec.namespace, program_of(default_target(spec))].append(
                (spec, source.set_name if source else None)
            )
    if not arriving:
        return
    replaced_ids = {row.schedule_id for row in plan.replaced.values()}
    leaving = defaultdict[Hashable, list[Schedule]](list)
    for row in plan.removed:
        if not (row.spec.is_rule or row.schedule_id in replaced_ids):
            leaving[row.spec.namespace, program_of(default_target(row.spec))].append(row)
    for key, arrivals in arriving.items():
        rows = leaving[key]
        if len(arrivals) * len(rows) > _MAX_PAIRS_PER_TASK:
            continue
        within_set = Counter(set_name for (_, set_name), old in product(arrivals, rows) if old.set_name == set_name)
        for (new, set_name), old in product(arrivals, rows):
            if is_not_idempotent(new) or is_not_idempotent(old.spec):
                yield _Pair(new, old, is_sole=old.set_name == set_name and within_set[set_name] == 1)
