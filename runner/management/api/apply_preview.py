"""The dry run of an apply."""

import sqlite3
from collections import defaultdict
from collections.abc import Sequence
from typing import Final
from uuid import UUID

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.definitions import Caution, PreviewForm
from fencepost.runner.checkpoint.apply.endpoints import UNKNOWN_ENDPOINT
from fencepost.runner.checkpoint.apply.idempotency import lost_result_reason
from fencepost.runner.checkpoint.apply.schedules import UNKNOWN_POOL, ApplyPlan, check_apply
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.stopped_work import notes_on_stop
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.permissions import protect_global_rules
from fencepost.runner.management.api.request_kinds import Read
from fencepost.runner.management.forms.deployment_text import (
    ApplyWarning,
    describe_warnings,
)
from fencepost.runner.management.forms.fact_text import describe_keys
from fencepost.runner.owner.long_work import is_long_check
from fencepost.runner.schedule_spec import EndpointSpec, ScheduleSpec

_KEYS_LOOK_OLD: Final = (
    "Cluster time is ahead of this voter's clock, so even a new Idempotency-Key would be refused as too old;"
    " correct the clock, or run `fencepost clock rewind` if it is right."
)


def preview(
    principal: Principal, op: Apply, warnings: Sequence[ApplyWarning], cautions: list[Caution], notes: Sequence[str]
) -> Read:
    """Return the read that lists what the state machine would change, or raises its refusal."""

    def query(db: sqlite3.Connection, commit: Commit, now_ms: int) -> PreviewForm:
        if lost_result_reason(commit.head, now_ms) is not None:
            raise Problem(409, "Conflict", _KEYS_LOOK_OLD, "not_done")
        plan = check_state(commit, op, principal)
        renames = {_full_name(edit.spec): edit.stored for edit in plan.edits if edit.renamed_from}
        names, limits = defaultdict[str, list[str]](list), queries.pool_limits(db)
        for edit in plan.edits:
            names[edit.outcome].append(_full_name(edit.spec))
        return PreviewForm(
            creates=names["created"],
            changes=names["changed"],
            differences={
                _full_name(edit.spec): list(describe_keys(edit.keys))
                for edit in plan.edits
                if edit.outcome == "changed"
            },
            revives=names["revived"],
            unchanged=names["unchanged"],
            pools=[pool.name for pool in plan.pools],
            new_pools=[pool.name for pool in plan.pools if pool.name not in limits],
            endpoints=[_full_name(spec) for spec, _ in plan.endpoints],
            new_endpoints=[_full_name(spec) for spec, stored in plan.endpoints if stored is None],
            warnings=describe_warnings(warnings, cautions, offer=None, restored_ms=commit.head.restored_ms),
            cautions=cautions or UNSET,
            renames={name: _full_name(row.spec) for name, row in renames.items() if row} or UNSET,
            deletes=sorted(map("/".join, plan.deployment.pruned_names)) or UNSET,
            notes=notes_on_stop(db, plan.deployment.pruned_names) or UNSET,
            definition_notes=list(notes) or UNSET,
        )

    return Read(query, needs_commit=True, needs_clock=True, is_long=is_long_check(op, principal.targets))


def check_state(commit: Commit, op: Apply, principal: Principal) -> ApplyPlan:
    """Return what the state machine would do with an apply now, or raise its refusal."""
    protect_global_rules(commit.tables, None, principal, op)
    specs = tuple(replace(spec, schedule_id=str(UUID(int=n))) for n, spec in enumerate(op.schedules))
    return dry_run(commit, replace(op, schedules=specs), principal, _check_listing_names)


def _check_listing_names(commit: Commit, op: Apply) -> ApplyPlan | OpResult:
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
