"""The dry run of an apply."""

from collections import defaultdict

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.models.definitions import PreviewForm
from fencepost.runner.checkpoint.apply.schedules.schedule_changes import UNKNOWN_POOL, ApplyPlan, check_apply
from fencepost.runner.checkpoint.apply.webhooks.endpoints import UNKNOWN_ENDPOINT
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.outstanding.stopped_work import notes_on_removal
from fencepost.runner.management.deployment.report import Report
from fencepost.runner.management.deployment.wording import describe_cautions
from fencepost.runner.management.forms.fact_text import describe_keys
from fencepost.runner.schedule_spec import EndpointSpec, ScheduleSpec


def build_preview(commit: Commit, plan: ApplyPlan, report: Report) -> PreviewForm:
    """List what the state machine would change, with the findings."""
    db = commit.tables
    cautions = report.cautions()
    renames = {_full_name(edit.spec): edit.stored for edit in plan.edits if edit.renamed_from}
    pruned_names = (report.context.plan if plan.deployment.has_unlisted else plan.deployment).pruned_names
    names, limits = defaultdict[str, list[str]](list), queries.pool_limits(db)
    for edit in plan.edits:
        names[edit.outcome].append(_full_name(edit.spec))
    return PreviewForm(
        creates=names["created"],
        changes=names["changed"],
        differences={
            _full_name(edit.spec): list(describe_keys(edit.keys)) for edit in plan.edits if edit.outcome == "changed"
        },
        revives=names["revived"],
        unchanged=names["unchanged"],
        pools=[pool.name for pool in plan.pools],
        new_pools=[pool.name for pool in plan.pools if pool.name not in limits],
        endpoints=[_full_name(spec) for spec, _ in plan.endpoints],
        new_endpoints=[_full_name(spec) for spec, stored in plan.endpoints if stored is None],
        warnings=report.warnings(None) + describe_cautions(cautions, None),
        cautions=cautions or UNSET,
        renames={name: _full_name(row.spec) for name, row in renames.items() if row} or UNSET,
        deletes=sorted(map("/".join, pruned_names)) or UNSET,
        notes=notes_on_removal(db, pruned_names, commit.now_ms) or UNSET,
        definition_notes=report.notes(None, report.context.row_after, commit) or UNSET,
    )


def check_listing_names(commit: Commit, op: Apply) -> ApplyPlan | OpResult:
    """Run `check_apply`, and add the defined names to the refusal of an unknown pool or endpoint."""
    result = check_apply(commit, op)
    if isinstance(result, ApplyPlan) or result.reason not in {UNKNOWN_POOL, UNKNOWN_ENDPOINT}:
        return result
    names = {*queries.pool_limits(commit.tables), *(pool.name for pool in op.pools)}
    if result.reason == UNKNOWN_ENDPOINT:
        namespace = result.detail["schedule"].partition("/")[0]
        names = {each.name for each in queries.endpoints(commit.tables, namespaces=[namespace])}
        names |= {each.name for each in op.endpoints if each.namespace == namespace}
    return replace(result, detail={**result.detail, "defined": ", ".join(sorted(names))})


def _full_name(spec: ScheduleSpec | EndpointSpec) -> str:
    return f"{spec.namespace}/{spec.name}"
