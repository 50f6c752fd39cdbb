"""Explains why a schedule is blocked, with the command that resolves it."""

from typing import Final, Literal

from msgspec.structs import replace

from fencepost.models.schedules import BlockedForm, ExplainedForm
from fencepost.runner.calendar.local_clock import format_local_time
from fencepost.runner.calendar.zones import zone
from fencepost.runner.checkpoint.apply.recovery.freeze import Freeze
from fencepost.runner.checkpoint.records import Run, RunState, Schedule
from fencepost.runner.checkpoint.states.run import MISSED_WINDOW, UNRESOLVED
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.forms.advice import Advice
from fencepost.runner.management.forms.occurrence_lists import schedule_name
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol import INTERRUPTED, POSSIBLY_COMPLETE

_STATES: Final = {
    RunState.PENDING: "is waiting to start",
    RunState.ACTIVE: "is still running",
    RunState.CANCELLING: "is being stopped",
    RunState.UNKNOWN: "may still be running",
    RunState.SUCCEEDED: "succeeded",
    RunState.FAILED: "failed",
    RunState.CANCELLED: "was cancelled",
    RunState.QUIESCED: "has stopped, and may be complete",  # its worker may since have reported a success
    RunState.SKIPPED: "was skipped",
}
_STATES_BY_REASON: Final[dict[tuple[RunState, str | None], str]] = {
    (RunState.CANCELLING, UNRESOLVED): "was cancelled, but may still be running",
    (RunState.CANCELLED, POSSIBLY_COMPLETE): "was cancelled, but may be complete",
    (RunState.QUIESCED, INTERRUPTED): "was interrupted, and may or may not have finished",
    (RunState.SKIPPED, MISSED_WINDOW): "was skipped, because it did not start within its catch-up window or deadline",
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
        summary = f"disabled{pause_end(row)}{', and its runs are suspended' if row.is_held else ''}"
        return _form_from_advice(
            "disabled", Advice(summary, "resume it with {}", f"fencepost enable {schedule_name(row)}")
        )
    if row.spec.shadow:
        return _form_from_advice(
            "shadow", Advice("in shadow mode: occurrences are recorded but not run until `shadow` is removed")
        )
    if freeze is not None:
        return _form_from_advice("frozen", _freeze_advice(freeze))
    if uncertain is not None:
        return _form_from_advice("blocked", describe_blocker(uncertain), uncertain.run_id)
    return (
        _form_from_advice("no_task", Advice(describe_problem(problem), "see {}", "fencepost status"))
        if problem is not None and problem.waits
        else None
    )


def _freeze_advice(freeze: Freeze) -> Advice:
    if freeze.rollback is not None:
        return Advice(
            "the cluster's data was rolled back, so it is frozen until a restore", "see {}", "fencepost status"
        )
    summary = f"the cluster was frozen at {format_timestamp(freeze.since_ms)} by {freeze.by}"
    return Advice(summary, "resume with {}", "fencepost unfreeze")


def pause_end(row: Schedule) -> str:
    """Return " until TIME" for a timed pause, or else an empty string."""
    return "" if row.resume_ms is None else f" until {format_timestamp(row.resume_ms)}"


def _form_from_advice(
    why: Literal["deleted", "disabled", "shadow", "frozen", "blocked", "no_task"],
    advice: Advice,
    run_id: str | None = None,
) -> BlockedForm:
    """Describe why a schedule is blocked, with the advice's text, summary and command, and any blocking run."""
    return BlockedForm(why, run_id, str(advice), advice.summary, advice.command)


def describe_problem(problem: TargetProblem) -> str:
    """Explain why workers cannot run a target, and whether its runs wait as a result."""
    return f"{problem.message}; its runs wait for a compatible worker" if problem.waits else problem.message


def describe_blocker(run: Run, leftovers: str = "") -> Advice:
    """Describe a blocking run and the next step."""
    state = describe_run(run, leftovers)
    return state._replace(summary=f"blocked by a run that {state.summary}")


def describe_run(run: Run, leftovers: str = "") -> Advice:
    """Describe a run's state as a predicate ("is still running"), with the next command to run.

    Args:
        leftovers: from `leftovers_of_run`. Cancelling such a run would not stop a thread or process.
    """
    if leftovers:
        return Advice(f"{_STATES[run.state]}: {leftovers}")
    state = _STATES_BY_REASON.get((run.state, run.reason), _STATES[run.state])
    if run.state is RunState.UNKNOWN or run.reason == UNRESOLVED:
        return Advice(state, "run {}", "fencepost recover")
    return Advice(state, "see {}", f"fencepost show {run.run_id}")


def waiting_for_upstream_form(run: Run, timezone: str) -> ExplainedForm:
    """Describe the dependent occurrence that waits for this upstream run."""
    assert run.scheduled_for_ms is not None, "only planned runs are waited for"
    skipped = "blocked" if run.state is RunState.UNKNOWN else None
    because = f"waits for {run.namespace}/{run.schedule}: its run {describe_run(run)}"
    local = format_local_time(run.scheduled_for_ms, zone(timezone))
    form = ExplainedForm(format_timestamp(run.scheduled_for_ms), local, None, skipped, because)
    if run.moved_ms is None or run.moved_ms == run.scheduled_for_ms:
        return form
    shifted_local = format_local_time(run.moved_ms, zone(timezone))
    return replace(form, rule="shift", shifted_to=format_timestamp(run.moved_ms), shifted_local=shifted_local)
