"""Finds the risks of a payment that replaces a pruned one, without a rename that links the two."""

from collections import defaultdict
from collections.abc import Hashable, Iterator
from itertools import islice, product
from typing import Final

from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.deployment.checks.retiming import find_repeat, read_retiming
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, ScheduleSpec
from fencepost.runner.target_fields import program_of, work_of

_MAX_PAIRS_PER_PROGRAM: Final = 4
"""More pairs of a new and a pruned schedule suggest that the program has a schedule for each tenant."""
_MAX_PAIRS: Final = 20
"""Bounds the calendars that one apply compares."""


def check_replacements(context: Context) -> Iterator[Finding]:
    """Find each new payment that may be a pruned one with another name, other arguments and other times.

    It may repeat the current period. One tenant leaving as another arrives looks the same, so this is only a note.
    """
    if not context.plan.removed:
        return
    for new, old in islice(_find_pairs(context.op, context.plan), _MAX_PAIRS):
        as_replacement = Deployment(context.plan.rows, replaced={new.full_name: old})
        retiming = read_retiming(context.commit, new, as_replacement, context.declared)
        if retiming is None:
            continue
        facts = {"other": old.spec.qualified_name}
        if isinstance(new.trigger, After):
            # No calendar rules a repeat out, because the upstream may yet succeed for a time in the past.
            facts["upstream"] = f"{new.namespace}/{new.trigger.schedule}"
        elif (repeat := find_repeat(retiming, context.commit.head)) is not None:
            facts["start"] = format_timestamp(repeat.start_ms)
        else:
            continue
        yield Finding(Code.POSSIBLE_REPLACEMENT, new.qualified_name, facts)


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


def _find_pairs(op: Apply, plan: Deployment) -> Iterator[tuple[ScheduleSpec, Schedule]]:
    """Pair new schedules with the pruned ones of their program, except those that an equal target already links."""
    arriving = defaultdict[Hashable, list[ScheduleSpec]](list)
    for spec in plan.created(op.schedules):
        if spec.full_name not in plan.replaced:
            arriving[spec.namespace, program_of(default_target(spec))].append(spec)
    if not arriving:
        return
    replaced_ids = {row.schedule_id for row in plan.replaced.values()}
    leaving = defaultdict[Hashable, list[Schedule]](list)
    for row in plan.removed:
        if not (row.spec.is_rule or row.schedule_id in replaced_ids):
            leaving[row.spec.namespace, program_of(default_target(row.spec))].append(row)
    for key, specs in arriving.items():
        if len(specs) * len(leaving[key]) > _MAX_PAIRS_PER_PROGRAM:
            continue
        for new, old in product(specs, leaving[key]):
            if is_not_idempotent(new) or is_not_idempotent(old.spec):
                yield new, old
