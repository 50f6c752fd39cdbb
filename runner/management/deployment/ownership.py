"""Works out whom the definitions of an apply belong to: its set, or else their files and modules."""

import hashlib
from typing import Final

import msgspec
from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.problem import Problem
from fencepost.models.common import Source
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import ApplyQuery
from fencepost.runner.checkpoint.apply.deployment.former_names import source_of
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Ownership
from fencepost.runner.management.deployment.context import ApplyRequest
from fencepost.runner.schedule_spec import AppliedBy

_NOBODY: Final = AppliedBy("client", None)
_NOTHING_TO_PRUNE: Final = (
    "--prune deletes only what belongs to the apply's own set, file or module. Standard input, a pipe and a request"
    " without `sources` name no file or module; add --set NAME, or apply the file itself."
)


def named_namespaces(options: ApplyQuery) -> list[str]:
    return [] if options.namespaces is None else options.namespaces.split(",")


def used_namespaces(options: ApplyQuery, body: ApplyBody) -> dict[Source, tuple[str, ...]]:
    """Return the namespaces that an apply uses or names, for each kind of source that it has."""
    if options.source is None:
        return {}
    named, from_code = named_namespaces(options), options.from_code or 0
    used = {each.namespace for each in body.schedules[from_code:]}
    # A rule for the cluster is stored in its endpoint's namespace, whose unnamed definitions may be another team's.
    used |= {rule.storage_namespace for rule in body.notify if options.set or rule.namespace not in {None, "*"}}
    namespaces = {options.source: tuple(sorted({*used, *named}))}
    if options.from_code is not None:
        namespaces["code"] = tuple(sorted({*(each.namespace for each in body.schedules[:from_code]), *named}))
    return namespaces


def own_sources(request: ApplyRequest) -> list[AppliedBy]:
    """Return the sources that an apply declares in full. An edit by name has none."""
    options, body = request.options, request.body
    if options.set is not None:
        return [AppliedBy(kind, options.set) for kind in sorted(used_namespaces(options, body))]
    return sorted({AppliedBy.implicit(each.kind, each.name) for each in body.sources or ()})


def with_ownership(request: ApplyRequest, op: Apply) -> Apply:
    """Add the source of each definition, and limit any pruning to the apply's own.

    Raises:
        Problem: 400 if an edit by name is to prune.
    """
    if not op.origin or op.origin.ownership:
        return op
    own = own_sources(request)
    # The namespaces tell apart two teams whose files have the same name.
    namespaces = sorted({spec.namespace for spec in op.schedules})
    applied_with = hashlib.sha256(msgspec.json.encode([own, namespaces])).hexdigest()[:16]
    ownership = Ownership(_source_of_each(request.body, op), applied_with)
    if op.pruning and not (own and all(each.set_name for each in ownership.sources)):
        raise Problem(400, "Bad Request", _NOTHING_TO_PRUNE, "not_done", code="invalid_option")
    pruning = replace(op.pruning, sources=tuple(own)) if op.pruning else UNSET
    return replace(op, origin=replace(op.origin, ownership=ownership), pruning=pruning)


def _source_of_each(body: ApplyBody, op: Apply) -> tuple[AppliedBy, ...]:
    if body.sources is UNSET or (op.origin and op.origin.set_name):
        return tuple(source_of(op, index) or _NOBODY for index in range(len(op.schedules)))
    owners, default = dict[str, AppliedBy](), _NOBODY
    for each in body.sources:
        source = AppliedBy.implicit(each.kind, each.name)
        if each.definitions is UNSET:
            default = source
        else:
            owners |= dict.fromkeys(each.definitions, source)
    return tuple(owners.get(spec.qualified_name, default) for spec in op.schedules)


def describe_source(source: AppliedBy | None) -> str:
    if source is None:
        return "a client"
    if source.implicit_name is not None:
        return f"{'module' if source.kind == 'code' else 'file'} {source.implicit_name}"
    kind = "code" if source.kind == "code" else f"a {source.kind}"
    return kind if source.set_name is None else f"{kind} of set {source.set_name}"
