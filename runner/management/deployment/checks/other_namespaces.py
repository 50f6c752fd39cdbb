"""Finds the schedules that a source keeps in another namespace, although it may have moved them."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product, starmap
from typing import TypeAlias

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
from fencepost.runner.management.deployment.ownership import describe_source
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import AppliedBy, FullName, Manual, ScheduleSpec
from fencepost.runner.target_fields import work_of

_Pair: TypeAlias = tuple[ScheduleSpec, Schedule]


def check_other_namespaces(context: Context) -> Iterator[Finding]:
    """Find each new schedule whose name or work its source keeps in another namespace that the caller may change."""
    op, plan = context.op, context.plan
    if not op.origin or op.origin.source == "client":
        return
    handled = context.handled
    set_name, visible = op.origin.set_name, context.request.principal.namespaces
    by_name = defaultdict[tuple[str, AppliedBy], list[ScheduleSpec]](list)
    for index, spec in enumerate(op.schedules):
        if spec.full_name in context.created:
            sources = _sources_of_namesakes(source_of(op, index), op.origin.source)
            for key in product((spec.name, *declared_former_names(op, spec)), sources):
                by_name[key].append(spec)
    wanted = {(name, source.set_name) for name, source in by_name}
    namesake_ids = find_namesakes(context.db, wanted, handled, visible, MAX_ROWS) if wanted else []
    twins, suspects = _pair_by_name(by_name, schedule_lists.by_id(context.db, namesake_ids))

    reported = {spec.full_name for spec, _ in (*twins, *suspects)}
    arriving = [spec for spec in op.schedules if spec.full_name not in reported and _takes_on_work(plan, spec)]
    payment_ids = []
    if set_name is not None and arriving:
        payment_ids = find_payment_elsewhere(context.db, arriving, handled, set_name, visible, MAX_ROWS)
        rows = [row for row in schedule_lists.by_id(context.db, payment_ids) if is_not_idempotent(row.spec)]
        suspects += _pair_by_work(arriving, rows, context.commit.now_ms)

    yield from group_findings(starmap(_finding_of_twin, twins))
    for spec, row in suspects:
        caution = Caution("other_namespace", spec.qualified_name, row.spec.qualified_name)
        yield Finding.to_record(schedule_ops.Finding(caution))
    if MAX_ROWS in {len(namesake_ids), len(payment_ids)}:
        reported = {spec.full_name for spec, _ in suspects}
        unchecked = [spec for spec in arriving if spec.full_name not in reported and is_not_idempotent(spec)]
        yield from group_findings(Finding(Code.UNCHECKED_COPIES, spec.qualified_name) for spec in unchecked)


def _finding_of_twin(spec: ScheduleSpec, row: Schedule) -> Finding:
    facts = {"source": describe_source(row.applied_by), "namespace": row.spec.namespace}
    return Finding(Code.TWIN_IN_OTHER_NAMESPACE, spec.qualified_name, facts)


def _sources_of_namesakes(source: AppliedBy | None, kind: Source) -> list[AppliedBy]:
    """Return the sources under which a definition may be stored elsewhere. Without a set, it may be unadopted there."""
    assert source is not None, "the apply has an origin"
    if source.named_set is not None:
        return [source]
    return [source, AppliedBy(kind if source.kind == "client" else source.kind, None)]


def _pair_by_name(
    by_name: Mapping[tuple[str, AppliedBy], Sequence[ScheduleSpec]], rows: Iterable[Schedule]
) -> tuple[list[_Pair], list[_Pair]]:
    """Return the definitions that have a twin, and the others that may be copies, each with one such namesake."""
    namesakes = defaultdict[tuple[str, AppliedBy | None], list[tuple[Schedule, bytes]]](list)
    for row in rows:
        namesakes[row.spec.name, row.applied_by].append((row, work_of(default_target(row.spec))))
    twins, suspects = dict[FullName, _Pair](), dict[FullName, _Pair]()
    for (name, source), specs in by_name.items():
        for spec in specs if (name, source) in namesakes else ():
            work = work_of(default_target(spec))
            for row, other_work in namesakes[name, source]:
                if row.spec.namespace == spec.namespace:
                    continue
                if other_work == work and _is_twin(spec, row):
                    twins.setdefault(spec.full_name, (spec, row))
                    break
                # A move may come with an edit. Outside a named set, only the work shows that the two are related.
                if other_work == work or source.named_set is not None:
                    suspects.setdefault(spec.full_name, (spec, row))
    return list(twins.values()), [pair for name, pair in suspects.items() if name not in twins]


def _is_twin(spec: ScheduleSpec, row: Schedule) -> bool:
    """Return whether a namesake with the same work has a known source, and would repeat work that forbids it."""
    return row.set_name is not None and row.spec.pool == spec.pool and is_not_idempotent(spec)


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


def _pair_by_work(specs: Iterable[ScheduleSpec], rows: Iterable[Schedule], now_ms: int) -> Iterator[_Pair]:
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
