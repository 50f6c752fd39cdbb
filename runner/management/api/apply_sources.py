"""The sources, sets and pruning of an apply request: their fields in its operation, and the warnings about them."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import NAME_FORM, Source
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import ApplyQuery
from fencepost.models.wording import abbreviate
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.write_schedules import pause_after
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Pruning
from fencepost.runner.checkpoint.states.occurrence import has_same_times
from fencepost.runner.checkpoint.tables import outstanding, schedule_lists
from fencepost.runner.ids import NAME
from fencepost.runner.management.api.permissions import require_access
from fencepost.runner.management.forms.deployment_text import keep_command
from fencepost.runner.schedule_spec import AppliedBy, FullName

MAX_NAMED_NAMESPACES: Final = 100


def named_namespaces(options: ApplyQuery) -> list[str]:
    return [] if options.namespaces is None else options.namespaces.split(",")


def check_options(options: ApplyQuery, body: ApplyBody, principal: Principal) -> None:
    """Raise a 400 for options that contradict each other or the body, or a 403 for a namespace out of scope."""
    namespaces = named_namespaces(options)
    if options.source is None and (options.prune or options.set is not None):
        raise _invalid_option("prune and set require source; add source=code, source=file or source=client.")
    if not options.prune and (namespaces or options.max_deletions is not None):
        raise _invalid_option("namespaces and max_deletions require prune=true.")
    if options.from_code is not None and (options.source != "file" or options.from_code > len(body.schedules)):
        raise _invalid_option("from_code requires source=file, and at least that many schedules.")
    if len(namespaces) > MAX_NAMED_NAMESPACES:
        raise _invalid_option(f"namespaces has {len(namespaces)} names; the maximum is {MAX_NAMED_NAMESPACES}.")
    for name in (*namespaces, *(() if options.set is None else (options.set,))):
        if NAME.fullmatch(name) is None:
            raise _invalid_option(f"{name[:100]!r} is not the name of a set or namespace; write {NAME_FORM}.")
    if options.prune and body.withdrawn:
        raise _invalid_option("withdrawn cannot be combined with prune=true; remove one of them.")
    for namespace in (*namespaces, *(namespace for namespace, _ in _withdrawn(body))):
        require_access(principal, namespace)


def _withdrawn(body: ApplyBody) -> tuple[FullName, ...]:
    parts = (each.partition("/") for each in body.withdrawn or ())
    return tuple((namespace, name) for namespace, _, name in parts)


def _invalid_option(detail: str) -> Problem:
    """Return a 400 whose code tells it from that of a voter which does not know the options."""
    return Problem(400, "Bad Request", detail, "not_done", code="invalid_option")


def with_source(op: Apply, options: ApplyQuery, body: ApplyBody, principal: Principal) -> Apply:
    """Add the source of the definitions and, with `prune`, what may be deleted."""
    op = replace(op, withdrawn=_withdrawn(body) or UNSET)
    if options.source is None:
        return op
    origin = Origin(options.source, options.set, options.from_code or 0)
    return replace(op, origin=origin, pruning=_pruning(origin, options, body, principal) if options.prune else UNSET)


def _pruning(origin: Origin, options: ApplyQuery, body: ApplyBody, principal: Principal) -> Pruning:
    """Return what to prune. Each source reaches the namespaces that it uses, and no rule that it could not apply."""
    named = named_namespaces(options)
    used = {each.namespace for each in body.schedules[origin.from_code :]}
    # A rule for the cluster is stored in its endpoint's namespace, whose unnamed definitions may be another team's.
    used |= {rule.storage_namespace for rule in body.notify if origin.set_name or rule.namespace not in {None, "*"}}
    namespaces: dict[Source, tuple[str, ...]] = {origin.source: tuple(sorted({*used, *named}))}
    if options.from_code is not None:
        namespaces["code"] = tuple(sorted({*(each.namespace for each in body.schedules[: origin.from_code]), *named}))
    any_source = origin.source == "file" and origin.set_name is None and options.from_code is None
    if origin.source == "code" or principal.targets is not None:
        return Pruning(namespaces, any_source, "none", options.max_deletions)
    return Pruning(
        namespaces, any_source, "all" if principal.namespaces is None else "namespace", options.max_deletions
    )


def source_warnings(op: Apply, found: Deployment, now_ms: int) -> Iterator[str]:
    """Yield warnings about definitions that change or lack a source, return paused, or are another's and pruned."""
    affected = defaultdict[str, list[str]](list)
    for index, spec in enumerate(op.schedules):
        if (row := found.rows.get(spec.full_name)) is None:
            continue
        if row.deleted_ms is not None and not pause_after(spec, row, now_ms)[0]:
            affected["disabled before it was pruned, and still disabled; see `fencepost enable`"].append(
                "/".join(spec.full_name)
            )
        source = source_of(op, index)
        if row.deleted_ms is None and row.applied_by and source and row.applied_by != source:
            affected[f"taken over from {_describe(row.applied_by)} by {_describe(source)}"].append(
                "/".join(spec.full_name)
            )
    for row in found.removed if op.pruning and op.pruning.any_source else ():
        if row.applied_by and row.source != "file":
            message = (
                f"pruned although it came from {_describe(row.applied_by)}; with --set, files prune only their own"
            )
            affected[message].append("/".join(row.spec.full_name))
    for each in found.unsourced:
        message = (
            "not pruned, because an earlier release recorded no source;"
            f" remove it with `fencepost delete NS/NAME`, or keep it with `{keep_command('NS/NAME')}`"
        )
        affected[message].append("/".join(each.full_name))
    return (f"{abbreviate(names)}: {message}" for message, names in affected.items())


def reused_name_warnings(db: sqlite3.Connection, op: Apply, found: Deployment) -> Iterator[str]:
    """Yield a warning for each new schedule under the former name of one that the apply leaves as it is."""
    created = {
        spec.full_name
        for spec in op.schedules
        if not spec.is_rule and ((row := found.rows.get(spec.full_name)) is None or row.deleted_ms is not None)
    }
    handled = {row.schedule_id for row in (*found.rows.values(), *found.removed)}
    for (namespace, name), rows in sorted(schedule_lists.by_former_name(db, created).items()):
        for row in rows:
            if row.deleted_ms is None and row.schedule_id not in handled:
                yield (
                    f"{namespace}/{name}: a new schedule under a former name of {namespace}/{row.spec.name},"
                    " which remains; if they do the same work, remove one with `fencepost delete`"
                )


def outstanding_warnings(db: sqlite3.Connection, op: Apply, found: Deployment) -> Iterator[str]:
    """Yield a warning for each schedule whose outstanding work the apply makes harder or impossible to run."""
    for spec in op.schedules:
        stored = found.rows.get(spec.full_name)
        is_retimed = stored is not None and stored.has_kept_work and not has_same_times(spec, stored)
        if stored is not None and is_retimed and outstanding.has_long_range(db, spec.namespace, stored.schedule_id):
            yield (
                f"{spec.qualified_name}: once its times change, only the first and last of its consecutive outstanding"
                " skips can be backfilled without --force; backfill or resolve them before you apply this; see"
                " `fencepost runs --outstanding`"
            )
    for row in found.removed:
        if count := outstanding.count_of_work(db, row.spec.namespace, row.schedule_id):
            yield (
                f"{row.spec.qualified_name}: its outstanding work ({count:,} in all) cannot run once it is deleted;"
                " apply it again to run that work, or resolve it; see `fencepost runs --outstanding`"
            )


def _describe(source: AppliedBy) -> str:
    kind = "code" if source.kind == "code" else f"a {source.kind}"
    return kind if source.set_name is None else f"{kind} of set {source.set_name}"
