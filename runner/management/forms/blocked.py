"""Explains why a schedule is blocked, with the command that resolves it."""

from typing import Final, Literal

from fencepost.models.schedules import BlockedForm
from fencepost.runner.checkpoint.apply.freeze import Freeze
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import UNRESOLVED
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.schedule_spec import LATENESS_MS, Every, ScheduleSpec, max_lateness_ms
from fencepost.runner.workers.task_fit import TargetProblem

_UNITS: Final = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))
_STATES: Final = {
    RunState.PENDING: "is waiting to start",
    RunState.ACTIVE: "is still running",
    RunState.CANCELLING: "is being stopped",
    RunState.UNKNOWN: "is Unknown",
    RunState.SUCCEEDED: "succeeded",
    RunState.FAILED: "failed",
    RunState.CANCELLED: "was cancelled",
    RunState.QUIESCED: "has stopped, with an unknown result",
    RunState.SKIPPED: "was skipped",
}


def blocked_form(
    row: Schedule, freeze: Freeze | None, uncertain: Run | None, problem: TargetProblem | None
) -> BlockedForm | None:
    """Return the first condition that blocks a schedule, or None.

    The order is: deleted, disabled, shadow mode, freeze, `uncertain` run, no compatible worker.

    Args:
        uncertain: a blocking run with an unconfirmed outcome.
        problem: why workers cannot run its target.
    """
    if row.deleted_ms is not None:
        summary = f"deleted at {format_timestamp(row.deleted_ms)}"
        return _form_from_advice("deleted", Advice(summary, "restore it from its file with {}", "fencepost apply"))
    if not row.enabled:
        until = "" if row.resume_ms is None else f" until {format_timestamp(row.resume_ms)}"
        return _form_from_advice(
            "disabled", Advice(f"disabled{until}", "resume it with {}", f"fencepost enable {schedule_name(row)}")
        )
    if row.spec.shadow:
        return _form_from_advice(
            "shadow", Advice("in shadow mode: occurrences are recorded but not run until `shadow` is removed")
        )
    if freeze is not None:
        summary = f"the cluster was frozen at {format_timestamp(freeze.since_ms)} by {freeze.by}"
        return _form_from_advice("frozen", Advice(summary, "resume with {}", "fencepost unfreeze"))
    if uncertain is not None:
        return _form_from_advice("blocked", describe_blocker(uncertain), uncertain.run_id)
    return (
        _form_from_advice("no_task", Advice(describe_missing_worker(problem), "see {}", "fencepost status"))
        if problem is not None and problem.waits
        else None
    )


def _form_from_advice(
    why: Literal["deleted", "disabled", "shadow", "frozen", "blocked", "no_task"],
    advice: Advice,
    run_id: str | None = None,
) -> BlockedForm:
    """Describe why a schedule is blocked, with the advice's text, summary and command, and any blocking run."""
    return BlockedForm(why, run_id, str(advice), advice.summary, advice.command)


def describe_catch_up_after_freeze(spec: ScheduleSpec) -> str:
    """Describe how a schedule will catch up after a freeze."""
    late_s = max_lateness_ms(spec) // 1_000
    late = next(f"up to {late_s // size_s} {unit} late" for size_s, unit in _UNITS if late_s % size_s == 0)
    is_dense = isinstance(spec.trigger, Every) and spec.trigger.interval_s * 1_000 < LATENESS_MS
    if spec.is_delivery:
        then = f"all are sent, {late}"
    elif spec.catch_up.policy == "all":
        then = f"the latest {spec.catch_up.limit} run, {late}"
    elif spec.catch_up.policy == "none" or is_dense:
        then = f"only those of the last {LATENESS_MS // 1_000} s run"
    else:
        then = f"the latest one runs, {late}"
    return f"waits for the unfreeze; then {then}; `fencepost unfreeze` ends the freeze"


def describe_missing_worker(problem: TargetProblem) -> str:
    """Explain that a schedule's runs wait because no worker can run its task."""
    return f"{problem.message}; its runs wait for a compatible worker"


def schedule_name(row: Schedule) -> str:
    """Return NAMESPACE/NAME."""
    return f"{row.spec.namespace}/{row.spec.name}"


def describe_blocker(run: Run) -> Advice:
    """Describe a blocking run and the next step."""
    state = describe_run(run)
    return state._replace(summary=f"blocked by a run that {state.summary}")


def describe_run(run: Run) -> Advice:
    """Describe a run's state as a predicate ("is still running"), with the next command to run."""
    if run.state is RunState.ACTIVE:
        return Advice(_STATES[run.state], "to stop it, run {}", f"fencepost cancel {run.run_id}")
    is_unresolved = run.state is RunState.CANCELLING and run.reason == UNRESOLVED
    state = "was cancelled, and its stop is not confirmed" if is_unresolved else _STATES[run.state]
    return Advice(state, "see {}", f"fencepost show {run.run_id}")
