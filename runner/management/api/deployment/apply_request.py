"""Checks the permissions and options of an apply request, and adds its source and pruning to the operation."""

from collections.abc import Sequence
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.common import NAME_FORM
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import ApplyQuery
from fencepost.runner.checkpoint.apply.access.target_scope import OUT_OF_SCOPE
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Origin, Pruning
from fencepost.runner.ids import NAME
from fencepost.runner.management.api.access.permissions import require_access
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.deployment.ownership import named_namespaces, used_namespaces
from fencepost.runner.management.deployment.validation import invalid_item
from fencepost.runner.schedule_spec import FullName

MAX_NAMED_NAMESPACES: Final = 100
MAX_GROUPS: Final = 10_000
"""The limit on an apply's files and modules times its namespaces. Each pair costs a query."""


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
    _check_sources(options, body)
    for namespace in (*namespaces, *(namespace for namespace, _ in _withdrawn(body))):
        require_access(principal, namespace)


def _check_sources(options: ApplyQuery, body: ApplyBody) -> None:
    if not body.sources:
        return
    namespaces = used_namespaces(options, body)
    if options.set is not None or any(each.kind not in namespaces for each in body.sources):
        raise _invalid_option("sources exclude set, and require their kind as source, or from_code for both kinds.")
    if sum(len(namespaces[each.kind]) for each in body.sources) > MAX_GROUPS:
        raise _invalid_option(f"The files and modules times their namespaces exceed {MAX_GROUPS:,}; add --set NAME.")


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
    return replace(op, origin=origin, pruning=_pruning(options, body, principal) if options.prune else UNSET)


def _pruning(options: ApplyQuery, body: ApplyBody, principal: Principal) -> Pruning:
    """Return what to prune, which includes no rule that the caller could not apply."""
    pruning = Pruning(used_namespaces(options, body), limit=options.max_deletions)
    if options.source == "code" or principal.targets is not None:
        return pruning
    return replace(pruning, rules="all" if principal.namespaces is None else "namespace")


def check_request(body: ApplyBody, principal: Principal, *, may_be_empty: bool = False) -> None:
    """Check an apply's permissions, and reject an empty body and duplicate names.

    Raises:
        Problem: 403 or 422, naming the first invalid item.
    """
    schedules, endpoints = (
        [(each.namespace, each.name) for each in group] for group in (body.schedules, body.endpoints)
    )
    rules = [(each.storage_namespace, each.name) for each in body.notify]
    if principal.namespaces is not None and (body.pools or any(each.namespace in {None, "*"} for each in body.notify)):
        detail = 'Pools, cluster rules and rules with namespace = "*" require a credential for all namespaces.'
        raise Problem(403, "Forbidden", detail, "not_done")
    if principal.targets is not None and (body.endpoints or body.notify):
        raise refusal_problem(OUT_OF_SCOPE, {"violation": "operation"})
    for namespace, _ in (*schedules, *endpoints, *rules):
        require_access(principal, namespace)
    if not (may_be_empty or body.pools or body.schedules or body.endpoints or body.notify):
        raise invalid_item("the body", "is empty; add at least one schedule, notify, endpoint or pool")
    _require_unique("pool", [pool.name for pool in body.pools])
    _require_unique("schedule or rule", list(map("/".join, (*schedules, *rules))))
    _require_unique("endpoint", list(map("/".join, endpoints)))


def _require_unique(kind: str, names: Sequence[str]) -> None:
    """Raise a 422 for the first duplicate name; `kind` labels it in the message."""
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise invalid_item(f"{kind} {name}", "is defined twice in one apply; remove or rename one")
        seen.add(name)
