"""Keeps an apply's cutovers current. An occurrence can pass between the review and the proposal."""

from collections.abc import Mapping
from contextlib import suppress

from msgspec.structs import replace

from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Cutover
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.planning.cutovers import decide
from fencepost.runner.schedule_spec import FullName, ScheduleSpec


def with_current_cutovers(op: Op, rows: Mapping[FullName, Schedule], head: Head, now_ms: int) -> Op:
    """Return an operation whose cutovers hold at `now_ms`. If one would now be refused, its review expires instead."""
    if not isinstance(op, Apply) or not op.review or all(now_ms < each.expires_ms for each in op.cutovers.values()):
        return op
    cutovers, head = dict(op.cutovers), replace(head, now_ms=now_ms)
    for spec in op.schedules:
        cutover = cutovers.get(spec.qualified_name)
        if cutover is None or now_ms < cutover.expires_ms:
            continue
        if (current := _decide_again(cutover, spec, rows, head)) is None:
            return replace(op, review=replace(op.review, until_ms=now_ms))
        cutovers[spec.qualified_name] = current
    return replace(op, review=replace(op.review, cutovers=cutovers))


def _decide_again(
    cutover: Cutover, spec: ScheduleSpec, rows: Mapping[FullName, Schedule], head: Head
) -> Cutover | None:
    retiming = cutover.retiming
    if (source := rows.get(retiming.source)) is None:
        return None
    row = rows.get(spec.full_name) if retiming.is_replacement else source
    with suppress(BadExpression):
        decision = decide(source, row, spec, retiming, head)
        if decision is not None and (decision.comparison is None or decision.comparison.boundary.is_in_order):
            return decision.cutover
    return None
