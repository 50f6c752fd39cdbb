"""Finds the schedules that a set keeps in another namespace, although it may have moved them."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping

from fencepost.models.common import Source
from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.deployment.former_names import declared_former_names, source_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS
from fencepost.runner.checkpoint.ops import schedule_ops
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables.deployment.similar_schedules import find_namesakes, find_payment_elsewhere
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.deployment.checks.times import has_ended
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import AppliedBy, Manual, ScheduleSpec
from fencepost.runner.target_fields import task_or_work_of, work_of


def check_other_namespaces(context: Context) -> Iterator[Finding]:
    """Find each schedule whose name or work its set also keeps in another namespace, if the caller can see that."""
    op, plan = context.op, context.plan
    if not op.origin or op.origin.source == "client":
        return
    handled = context.handled
    set_name, visible = op.origin.set_name, context.request.principal.namespaces
    by_name = {
        (name, source): spec
        for index, spec in enumerate(op.schedules)
        if not spec.is_rule and (set_name or plan.live_row(spec) is None)
        for name in (spec.name, *declared_former_names(op, spec))
        for source in _sources_of_namesakes(source_of(op, index), op.origin.source)
    }
    wanted = {(name, source.set_name) for name, source in by_name}
    namesake_ids = find_namesakes(context.db, wanted, handled, visible, MAX_ROWS) if wanted else []
    pairs = list(_pair_by_name(plan, by_name, schedule_lists.by_id(context.db, namesake_ids)))

    reported = {spec.full_name for spec, _ in pairs}
    arriving = [spec for spec in op.schedules if spec.full_name not in reported and _takes_on_work(plan, spec)]
    payment_ids = []
    if set_name is not None and arriving:
        payment_ids = find_payment_elsewhere(context.db, arriving, handled, set_name, visible, MAX_ROWS)
        rows = [row for row in schedule_lists.by_id(context.db, payment_ids) if is_not_idempotent(row.spec)]
        pairs += _pair_by_work(arriving, rows, context.commit.now_ms)

    for spec, row in pairs:
        caution = Caution("other_namespace", spec.qualified_name, row.spec.qualified_name)
        yield Finding.to_record(schedule_ops.Finding(caution))
    if set_name is not None and MAX_ROWS in {len(namesake_ids), len(payment_ids)}:
        reported = {spec.full_name for spec, _ in pairs}
        unchecked = [spec for spec in arriving if spec.full_name not in reported and is_not_idempotent(spec)]
        yield from group_findings(Finding(Code.UNCHECKED_COPIES, spec.qualified_name) for spec in unchecked)


def _sources_of_namesakes(source: AppliedBy | None, kind: Source) -> list[AppliedBy]:
    """Return the sources under which a definition may be stored elsewhere. Without a set, it may be unadopted there."""
    assert source is not None, "the apply has an origin"
    if source.named_set is not None:
        return [source]
    return [source, AppliedBy(kind if source.kind == "client" else source.kind, None)]


def _pair_by_name(
    plan: Deployment, by_name: Mapping[tuple[str, AppliedBy], ScheduleSpec], rows: Iterable[Schedule]
) -> Iterator[tuple[ScheduleSpec, Schedule]]:
    unpaired = dict[tuple[str, AppliedBy | None], ScheduleSpec](by_name.items())
    for row in rows:
        key = (row.spec.name, row.applied_by)
        spec = unpaired.get(key)
        if spec is None or spec.namespace == row.spec.namespace:
            continue
        if _may_be_copy(spec, row, is_new=plan.live_row(spec) is None):
            del unpaired[key]
            yield spec, row


def _takes_on_work(plan: Deployment, spec: ScheduleSpec) -> bool:
    """Return whether a definition starts to do its work with this apply. Only that apply warns of the work's old place."""
    if not _runs_by_itself(spec):
        return False
    row = plan.live_row(spec)
    if row is None or not _runs_by_itself(row.spec):
        return True
    return work_of(default_target(row.spec)) != work_of(default_target(spec))


def _runs_by_itself(spec: ScheduleSpec) -> bool:
    return not (spec.is_rule or spec.shadow or isinstance(spec.trigger, Manual))


def _pair_by_work(
    specs: Iterable[ScheduleSpec], rows: Iterable[Schedule], now_ms: int
) -> Iterator[tuple[ScheduleSpec, Schedule]]:
    by_work = defaultdict[bytes, list[Schedule]](list)
    for row in rows:
        by_work[work_of(default_target(row.spec))].append(row)
    for spec in specs:
        others = (row for row in by_work[work_of(default_target(spec))] if row.spec.namespace != spec.namespace)
        if running := next((row for row in others if _runs_beside(spec, row, now_ms)), None):
            yield spec, running


def _runs_beside(spec: ScheduleSpec, row: Schedule, now_ms: int) -> bool:
    """Return whether a schedule has a run left once a definition has started. A pause does not count."""
    try:
        return _runs_by_itself(row.spec) and not has_ended(row.spec, row, max(now_ms, (spec.start_ms or 0) - 1))
    except BadExpression:  # its time zone is not installed any more, and may be installed again
        return True


def _may_be_copy(spec: ScheduleSpec, row: Schedule, *, is_new: bool) -> bool:
    """Return whether a definition may do the work of its namesake in another namespace."""
    target = default_target(spec)
    other = default_target(row.spec)
    if row.applied_by is None or row.applied_by.named_set is None:  # only the target shows that they are related
        return work_of(target) == work_of(other)
    # A move may come with an edit. Later applies keep warning for as long as both run one task or command.
    return is_new or task_or_work_of(target) == task_or_work_of(other)
