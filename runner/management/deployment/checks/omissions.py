"""Finds the schedules that an apply omits and leaves running, although they are or may be its own."""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator
from itertools import chain, islice

from msgspec import UNSET

from fencepost.models.wording import MAX_NAMED, abbreviate
from fencepost.runner.calendar import BadExpression
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS, groups_of, may_delete, pruned_groups
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.deployment import schedule_sources
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import SourceGroup
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.management.deployment.checks.times import has_ended
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding
from fencepost.runner.management.deployment.ownership import describe_source, own_sources, used_namespaces
from fencepost.runner.schedule_spec import AppliedBy


def check_omissions(context: Context) -> Iterator[Finding]:
    """Find what the apply's own sources have dropped, what was last applied with them, and what nobody has adopted."""
    request = context.request
    own = own_sources(request)
    if not (own or context.op.pruning):
        return
    groups = [] if context.op.pruning else groups_of(own, used_namespaces(request.options, request.body))
    omitted = _read_rows(context, _omitted_ids(context, groups))
    others = _read_rows(context, chain(_companion_ids(context, omitted), _unadopted_ids(context)))
    found = defaultdict[tuple[Code, AppliedBy | None], list[Schedule]](list)
    for rows in (omitted, others):
        for count, row in enumerate(rows):
            # The last row that is read stands for the unread ones, which may be running.
            is_running = count == MAX_ROWS or _is_running(row, context.commit.now_ms)
            code = _code_of(context, row, own) if is_running else Code.OMITTED_AND_IDLE
            found[code, row.applied_by].append(row)
    for (code, source), rows in found.items():
        names = sorted(row.spec.qualified_name for row in rows)
        facts = {"source": describe_source(source), "options": _prune_options(context, rows)}
        facts |= {"first": names[0], "name": names[0].partition("/")[2]}
        yield Finding(code, abbreviate(names), facts)


def _code_of(context: Context, row: Schedule, own: Container[AppliedBy]) -> Code:
    if row.set_name is None:
        return Code.UNADOPTED
    if context.request.body.withdrawn is not UNSET:  # `up` cannot prune, and has paused all that it knows of
        return Code.LEFT_RUNNING
    if row.applied_by in own:
        return Code.OMITTED
    # Another named set is a deployment of its own, so taking one schedule from it says little about the rest.
    is_related = row.applied_by is not None and row.applied_by.named_set in {None, context.request.options.set}
    return Code.LEFT_BY_PRUNING if context.op.pruning and is_related else Code.LEFT_RUNNING


def _is_running(row: Schedule, now_ms: int) -> bool:
    if not row.enabled and row.resume_ms is None:
        return False
    try:
        return not has_ended(row.spec, row, now_ms)
    except BadExpression:  # its time zone is not installed any more, and may be installed again
        return True


def _prune_options(context: Context, rows: Iterable[Schedule]) -> str:
    """Return the options that an apply lacks to delete these schedules, if they are its own."""
    used = used_namespaces(context.request.options, context.request.body)
    unused = {row.spec.namespace for row in rows if row.source and row.spec.namespace not in used.get(row.source, ())}
    prune = [] if context.op.pruning else ["--prune"]
    return " ".join([*prune, *(f"--namespace {namespace}" for namespace in sorted(unused))])


def _read_rows(context: Context, ids: Iterable[str]) -> list[Schedule]:
    return schedule_lists.by_id(context.db, list(islice(ids, MAX_ROWS + 1)))


def _omitted_ids(context: Context, groups: Iterable[SourceGroup]) -> Iterator[str]:
    """Yield the schedules of these groups that the apply omits. Paused ones come last, so that they hide no other."""
    limit, paused_ids = len(context.handled) + MAX_ROWS + 1, list[str]()
    for group in groups:
        first = schedule_sources.first_schedules(context.db, group, limit)
        omitted = {name: each for name, each in first.items() if (group.namespace, name) not in context.handled}
        if not omitted:
            continue
        unpaused = schedule_sources.first_unpaused(context.db, group, limit)
        yield from (each for name, each in unpaused.items() if (group.namespace, name) not in context.handled)
        paused_ids += (each for name, each in omitted.items() if name not in unpaused)
    yield from paused_ids[:MAX_NAMED]


def _companion_ids(context: Context, omitted: list[Schedule]) -> Iterator[str]:
    """Yield the further omitted schedules that were last applied together with one that the apply declares or owns."""
    op, request = context.op, context.request
    owned = (spec for index, spec in enumerate(op.schedules) if (source := source_of(op, index)) and source.set_name)
    rows = [*filter(None, map(context.plan.live_row, owned)), *context.plan.removed, *omitted]
    known = context.handled.union(row.spec.full_name for row in omitted)
    visible = request.principal.namespaces
    for applied_with in sorted({row.applied_with for row in rows if row.applied_with}):
        together = schedule_sources.applied_together(context.db, applied_with, len(known) + MAX_ROWS + 1)
        for name, schedule_id in together.items():
            if name not in known and (visible is None or name[0] in visible):
                yield schedule_id


def _unadopted_ids(context: Context) -> Iterator[str]:
    """Yield the definitions from a file or code that belong to nobody, and that 0.11.0's pruning would have deleted."""
    pruning = context.op.pruning
    if not pruning or context.request.options.set is not None:
        return
    namespaces = dict(pruning.namespaces)
    namespaces.setdefault("code", namespaces.get("file", ()))  # files alone pruned code too
    sources = [AppliedBy(kind, None) for kind in ("code", "file") if kind in namespaces]
    groups = sorted(set(groups_of(sources, namespaces)).difference(pruned_groups(context.op)))
    yield from _omitted_ids(context, groups)
    for group in groups:
        for rule in schedule_lists.summaries_by_id(context.db, schedule_sources.rule_ids(context.db, group)):
            if rule.full_name not in context.handled and may_delete(pruning, rule):
                yield rule.schedule_id
