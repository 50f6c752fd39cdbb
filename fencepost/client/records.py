"""Values derived from the runs and attempts in responses."""

from datetime import datetime
from typing import Final, TypeAlias
from urllib.parse import unquote

from fencepost.models.common import JOB_PREFIX
from fencepost.models.deliveries import DeliveryForm, MissedRangeForm
from fencepost.models.facts import ValueChange
from fencepost.models.params import param_assignments
from fencepost.models.periods import RunPeriodForm
from fencepost.models.recovery.restored import UndecidedRun
from fencepost.models.runs import AttemptForm, AttemptInFull, EventForm, RangeForm, RunForm, ShowForm, UnknownForm
from fencepost.models.wording import NOT_RETRIED

AnyRun: TypeAlias = RunForm | ShowForm | RangeForm

IN_PROGRESS: Final = frozenset({"Pending", "Active", "Cancelling"})
_REASON_WORDS: Final = {
    "incarnation_replaced": "worker crashed",
    "worker_out_of_contact": "worker out of contact",
    "cannot_tell": "result lost",
    "not_held": "result lost",
    "stop_deadline": "stop not confirmed",
    "unresolved": "stop not confirmed",
    "proved_quiet": "stop confirmed",
}


def schedule_of(run: AnyRun) -> str:
    """Return the schedule's `NAMESPACE/NAME`."""
    return f"{run.namespace}/{run.schedule}"


def printed_name(row: AnyRun | UnknownForm | UndecidedRun | DeliveryForm | MissedRangeForm) -> str:
    """Return `NAMESPACE/NAME` with the slashes of a job's ID, which commands accept too.

    Other characters stay percent-encoded, so that the name is one word for a shell and for awk.
    """
    return f"{row.namespace}/{row.schedule}".replace("%2F", "/")


def written_name(run: AnyRun) -> str:
    """Return `NAMESPACE/NAME` for a person to read, with a job's ID as its caller wrote it.

    A backtick stays encoded, because it would present the ID as a suggested command.
    """
    return unquote(schedule_of(run)).replace("`", "%60")


def is_of_job(run: AnyRun) -> bool:
    return run.schedule.startswith(JOB_PREFIX)


def is_manual(run: AnyRun) -> bool:
    """Return whether the run was triggered rather than scheduled."""
    return run.scheduled_for is None


def first_due(run: AnyRun) -> str:
    """Return the scheduled or trigger time; for a skipped range, that of its first occurrence."""
    return run.scheduled_for if isinstance(run, RangeForm) else run.scheduled_for or run.triggered_at or ""


def last_due(run: AnyRun) -> str:
    """Return the scheduled or trigger time; for a skipped range, that of its last occurrence."""
    return run.scheduled_until if isinstance(run, RangeForm) else first_due(run)


def occurrence_count(run: AnyRun) -> int:
    """Return the size of a skipped range, or 1 for a run."""
    return run.count if isinstance(run, RangeForm) else 1


def describe_reason(reason: str) -> str:
    """Return plain words for the codes of a crash. Other codes explain themselves, and filters take them."""
    return _REASON_WORDS.get(reason, reason)


def may_have_run_despite_skip(row: AnyRun) -> bool:
    """Return whether a restore may have lost the run of outstanding work that is skipped for another reason.

    The row of a restore that only fell within its period has a time. A voter of 0.12.0 sends `after_backup`.
    """
    if row.state != "Skipped" or row.reason == "restored" or not row.outstanding:
        return False
    return any(each.code in {"restored", "after_backup"} and not each.at for each in row.outstanding.reasons)


def restore_notes(row: AnyRun) -> list[str]:
    """Return what a list of runs adds to a skip's reason, so that it is not taken for work that never ran."""
    return ["may have run before the restore"] if may_have_run_despite_skip(row) else []


def blocking_run(run: AnyRun) -> str | None:
    """Return the ID of the run that caused a range to be skipped."""
    return run.blocked_by if isinstance(run, RangeForm) else None


def period_of(run: AnyRun) -> RunPeriodForm | None:
    """Return a run's period under `once`; None without it, and for a skipped range."""
    return None if isinstance(run, RangeForm) else run.period or None


def describe_manual(run: AnyRun) -> str:
    """Return what a list says of a manual run. Only its period tells the triggers of two months apart."""
    period = period_of(run)
    return f"triggered for {period.label}" if period else "triggered"


def is_answered_by_holder(run: AnyRun) -> bool:
    """Return whether a run is skipped because another has the same work in its period, so that it needs no decision."""
    period = period_of(run)
    return period is not None and period.needs_nobody and not run.outstanding


def last_attempt(run: AnyRun) -> AttemptForm | None:
    """Return the run's latest attempt, or None if it was never claimed."""
    return run.attempts[-1] if run.attempts else None


def unconfirmed_host(run: AnyRun) -> str | None:
    """Return the recorded host of a run that is Unknown or whose stop is unresolved; None for other runs."""
    attempt = last_attempt(run)
    return attempt.host if attempt and (run.state == "Unknown" or run.reason == "unresolved") else None


def permitted_attempts(run: AnyRun) -> list[int]:
    """Return the numbers of the attempts that received a permit, and so may have output."""
    return [attempt.n for attempt in run.attempts if attempt.permit is not None]


def value_changes(event: EventForm) -> tuple[ValueChange, ...]:
    return (event.fact and event.fact.changes) or ()


def duration_s(attempt: AttemptForm | None) -> float | None:
    """Return how long an attempt ran; None unless both its start and its finish are recorded."""
    if attempt is None or not attempt.started_at or not attempt.ended_at:
        return None
    return max(
        0.0, (datetime.fromisoformat(attempt.ended_at) - datetime.fromisoformat(attempt.started_at)).total_seconds()
    )


def is_attestable(attempt: AttemptInFull) -> bool:
    """Return whether an attempt is Unknown, or Cancelling with a stop that its worker cannot confirm."""
    return attempt.state == "Unknown" or (attempt.state == "Cancelling" and attempt.unresolved)


def parameter_assignments(run: ShowForm) -> list[str]:
    """Return `NAME=JSON` for each parameter of a manual run; empty if the caller may not read the run's evidence."""
    values = next((each.fact.params for each in run.events if each.fact and each.fact.params), {})
    return param_assignments(values)


def describe_cancel_reply(state: str) -> str:
    """Describe the effect of an accepted cancellation, given the state that it returned."""
    if state == "Cancelling":
        return "The cancellation is recorded. Running work may still succeed; the state of the run shows how it ends."
    if state == "Cancelled":
        return "No attempt is running, and no further one will start."
    return f"No further attempt will start. The run keeps the result of an earlier one: {state}."


def may_be_complete(run: ShowForm) -> bool:
    """Return `run.may_be_complete`, extended to the deliveries and Succeeded runs for which the voter omits it."""
    was_in_flight = run.state == "Cancelled" and any(each.reason == "possibly_complete" for each in run.attempts)
    return run.may_be_complete is True or was_in_flight or run.reported_result == "succeeded"


def describe_withdrawal(run: ShowForm) -> str | None:
    """Describe why a run's latest rerun or retry was withdrawn; None if it was not."""
    latest = next((each for each in run.events if each.op in {"rerun", "withdraw"}), None)
    if latest is None or latest.op != "withdraw":
        return None
    withdrawn = "retry" if latest.fact and latest.fact.code == "retry_withdrawn" else "rerun"
    return f"Its {withdrawn} was withdrawn: {latest.why}."


def describe_unrequested_failure(run: ShowForm) -> str | None:
    """Explain why a task's failure was not retried under `false`. Its reason, `permanent`, reads like a refusal."""
    if run.state != "Failed" or run.idempotent is not False or describe_withdrawal(run):
        return None
    failure = next((each for each in reversed(run.attempts) if each.reason == run.reason), None)
    if failure is None:
        return None
    # Only a task's own declaration makes the worker report the failure as permanent.
    is_unrequested = failure.retry_excluded or (failure.reason == "raised" and not failure.failure_kind)
    return NOT_RETRIED if is_unrequested else None


def describe_idempotent(*, idempotent: bool) -> str:
    if idempotent:
        # No promise: a run that was cancelled, released or restored, or has no attempts left, is not retried.
        return "yes: a repeat is harmless, so work that is cut off or lost can be retried"
    return "no: only a failure that asks for it is retried"


def describe_cancelled_work(run: AnyRun) -> str | None:
    """Describe whether a Cancelled run's work started and what it reported; None for other runs."""
    if isinstance(run, RangeForm) or run.state != "Cancelled":
        return None
    return describe_cancellation(started=run.started, reported_result=run.reported_result)


def describe_cancellation(*, started: bool | None, reported_result: str | None) -> str:
    """Describe how far the work of a Cancelled run or job got."""
    if reported_result == "succeeded":
        return "started and reported success; possibly complete"
    if started:
        return "started and reported a failure" if reported_result else "started; result unknown"
    return "may have started" if started is None else "never started"
