"""Chooses the deployment rules of a command's cluster version."""

import sqlite3
from collections.abc import Sequence
from typing import Final

from fencepost.runner.checkpoint.apply.deployment.inventory import read_inventory
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment, name_refusal
from fencepost.runner.checkpoint.apply.deployment.pruning import GoneNames
from fencepost.runner.checkpoint.apply.deployment.rules import plan_deployment
from fencepost.runner.checkpoint.apply.deployment.waiting_work import check_waiting_work
from fencepost.runner.checkpoint.apply.legacy import version5_matching as version5
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables.once.once_ids import live_owner
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.schedule_spec import ScheduleSpec

ONCE_ID_TAKEN: Final = "once_id_taken"


def match_rows(commit: Commit, op: Apply) -> Deployment | OpResult:
    """Return the rows that an apply concerns, or the refusal of a rename or deletion."""
    return commit.compute_once(op, _match_rows)


def _plan_by_current_rules(commit: Commit, op: Apply) -> Deployment | OpResult:
    stored = read_inventory(commit.tables, op, ignores_limits=commit.has(Feature.WORK_WITHOUT_LIMITS))
    plan = plan_deployment(op, stored, commit.now_ms)
    if isinstance(plan, OpResult):
        return plan
    return refuse_shared_id(commit.tables, op.schedules, plan) or check_waiting_work(commit, op, plan)


def _match_rows(commit: Commit, op: Apply) -> Deployment | OpResult:
    if commit.has(Feature.RECORDED_DEPENDANTS):
        return _plan_by_current_rules(commit, op)
    if commit.has(Feature.CHECKED_DEPLOYMENTS):
        return plan_deployment(op, read_inventory(commit.tables, op), commit.now_ms)
    if commit.has(Feature.DEPLOYMENTS):
        return version5.match_rows(commit.tables, op)
    return Deployment(schedule_lists.by_name(commit.tables, (spec.full_name for spec in op.schedules)))


def refuse_shared_id(db: sqlite3.Connection, specs: Sequence[ScheduleSpec], plan: Deployment) -> OpResult | None:
    """Refuse an apply that would leave two schedules with one `id`, even if one is disabled or in shadow mode.

    They would take each other's periods.
    """
    declaring = [(spec, spec.once.id) for spec in specs if spec.once]
    if not declaring:
        return None
    # A continued row gets the `id` of its new definition. A withdrawn one is not deleted, and so keeps its own.
    continued_ids, gone = plan.continued_ids, GoneNames(db, plan)
    first_names: dict[tuple[str, str], str] = {}
    for spec, once_id in declaring:
        first_name = first_names.setdefault((spec.namespace, once_id), spec.name)
        if first_name != spec.name:
            return name_refusal(spec, first_name, ONCE_ID_TAKEN, once_id=once_id)
        row = plan.live_row(spec)
        if row is not None and row.spec.once and row.spec.once.id == once_id:
            continue  # the usual case, which needs no query
        owner = live_owner(db, spec.namespace, once_id)
        if owner is not None and owner[0] not in continued_ids and (spec.namespace, owner[1]) not in gone:
            return name_refusal(spec, owner[1], ONCE_ID_TAKEN, once_id=once_id)
    return None
