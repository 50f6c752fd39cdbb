"""Finds the dependants that an apply holds back, because a predecessor may have done their work."""

from collections.abc import Iterator, Sequence

from fencepost.runner.checkpoint.tables.dependants import predecessors
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.schedule_spec import After, ScheduleSpec, changed_keys


def check_predecessors(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    return (Finding(Code.HELD_BACK, spec.qualified_name) for spec in specs if _gains_predecessor(context, spec))


def recheck_predecessors(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    for spec in specs:
        row = context.applied_row(spec, "created", "revived")
        if row is None or spec.shadow or row.predecessor_until_ms is None:
            continue
        if row.predecessor_until_ms == row.defined_ms:
            yield Finding(Code.HELD_BACK, spec.qualified_name)


def _gains_predecessor(context: Context, spec: ScheduleSpec) -> bool:
    if not isinstance(spec.trigger, After) or spec.shadow:
        return False
    live = context.plan.live_row(spec)
    if live is not None and not changed_keys(live.spec, spec):
        return False
    stored = context.plan.rows.get(spec.full_name)
    until_ms = predecessors.until_ms_after(
        context.db,
        spec,
        stored,
        context.commit.now_ms,
        context.commit.version,
        is_replacement=spec.full_name in context.plan.replaced,
        same_namespace=context.op.bounded,
    )
    known_ms = None if stored is None else stored.predecessor_until_ms
    return until_ms not in {None, known_ms, predecessors.SHARED}
