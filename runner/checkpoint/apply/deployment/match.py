"""Chooses the deployment rules of a command's cluster version."""

from fencepost.runner.checkpoint.apply.deployment.inventory import read_inventory
from fencepost.runner.checkpoint.apply.deployment.once_ids import refuse_shared_id
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.rules import plan_deployment
from fencepost.runner.checkpoint.apply.deployment.version5 import matching as version5
from fencepost.runner.checkpoint.apply.deployment.waiting_work import check_waiting_work
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.tables import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit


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
