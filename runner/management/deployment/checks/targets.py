"""Compares the targets of an apply with the connected workers, and looks for likely mistakes in them."""

from collections.abc import Iterator, Sequence

from fencepost.runner.management.definitions.base64_arguments import find_base64_problem
from fencepost.runner.management.definitions.schedule import target_warning
from fencepost.runner.management.deployment.checks.times import stays_ended
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.management.forms.blocked import describe_problem
from fencepost.runner.params import default_target, has_required_params
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol import TaskTarget


def check_calls(context: Context) -> Iterator[Finding]:
    """Find the calls that lack a default of their task, or whose Base64 arguments it may not decode."""
    return group_findings(_find_call_problems(context))


def _find_call_problems(context: Context) -> Iterator[Finding]:
    fleet = context.state.fleet
    option = context.request.options.base64_args
    base64_args = () if option is None else option.split(",")
    for each in context.request.body.schedules:
        if each.call is None:
            continue
        name = f"{each.namespace}/{each.name}"
        if text := fleet.describe_missed_defaults(each.call, each):
            yield Finding(Code.WORKER_MISMATCH, name, {"text": text})
        if context.request.is_retry:  # it is too late to refuse, whichever workers have connected since
            continue
        if problem := find_base64_problem(fleet, each.call, each.pool, each.namespace, base64_args):
            code = Code.MISREAD_BASE64 if problem.is_misread else Code.WORKER_MISMATCH
            yield Finding(code, name, {"text": problem.text})


def check_targets(context: Context, specs: Sequence[ScheduleSpec]) -> Iterator[Finding]:
    """Find the targets that workers cannot run now, and likely mistakes in them."""
    mismatches = []
    for spec in specs:
        target = default_target(spec)
        problem = context.state.diagnose(target, spec.pool, spec.namespace)
        if problem is None or (problem.cause == "arguments" and has_required_params(spec)):
            continue
        if problem.cause == "pool" and problem.subject in {each.name for each in context.request.body.pools} - {
            spec.pool
        }:
            continue  # this apply defines the pool of its task
        if problem.refused and _must_fit_workers(context, spec):
            yield Finding(Code.REJECTED_ARGUMENTS, spec.qualified_name, {"text": problem.message})
        else:
            mismatches.append(Finding(Code.WORKER_MISMATCH, spec.qualified_name, {"text": describe_problem(problem)}))
    yield from group_findings(mismatches)
    for spec in specs:
        if text := target_warning(spec):
            yield Finding(Code.TARGET_MISTAKE, spec.qualified_name, {"text": text})


def _must_fit_workers(context: Context, spec: ScheduleSpec) -> bool:
    """Return whether a schedule is new or changed, may still run, and calls a task that the caller has not checked."""
    if context.request.is_retry or context.is_unchanged(spec):
        return False
    if isinstance(spec.target, TaskTarget) and spec.target.task in (context.request.body.checked_tasks or ()):
        return False
    return not stays_ended(spec, context.continued_row(spec), context.state.stored_head.now_ms)
