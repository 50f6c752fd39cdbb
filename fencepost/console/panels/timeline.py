"""A run's timeline, built from its audit events."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Final

from fencepost.client.records import AnyRun, duration_s, last_attempt
from fencepost.console.panels.changes import actor_name
from fencepost.console.panels.output import last_line
from fencepost.console.times import duration
from fencepost.models.outstanding.resolutions import UNDO
from fencepost.models.runs import AttemptInFull, EventForm, ShowForm
from fencepost.runner.management.forms.fact_text import loss_reason
from fencepost.worker.protocol.leftover_work import LEFTOVER_WORK

MIN_SAMPLES: Final = 5
_CREATIONS: Final = frozendict(
    {"materialise": "Due", "after": "Due", "trigger": "Triggered", "backfill": "Backfilled", "restore": "Restored"}
)
_TRANSITIONS: Final = frozendict(
    {
        "adopt": "Adopted",
        "attest": "Attested",
        "cancel": "Cancelled",
        "close": "Expired",
        "contradict": "Contradicted",
        "displace": "Displaced",
        "hand_over": "Handed over",
        "redeliver": "Redelivered",
        "rerun": "Rerun",
        "follow_edit": "Took the current definition",
        "route_run": "Moved to another pool",
        "resume": "Contact resumed",
        "partly_done": "Reported as partly done",
        "retry_now": "Wait ended",
        "withdraw": "Rerun withdrawn",
    }
)
_JOB_REQUESTS: Final = frozendict({"submit_job": "Submitted", "reschedule_job": "Rescheduled"})
_FINAL_STATES: Final = frozenset({"Succeeded", "Failed", "Cancelled", "NotLaunched", "Quiesced"})
_STATE_LABELS: Final = frozendict({"NotLaunched": "Never launched", "Cancelling unresolved": "Stop not confirmed"})


@dataclass(frozen=True, slots=True)
class Step:
    """One line of the timeline.

    Attributes:
        at: None for the current state.
        quote: untrusted text from a user, job or endpoint.
        state: the name of its icon; "" for none.
        known: it is recorded; otherwise it is drawn dashed.
        worker: the worker whose report is awaited.
        awaits: the run that must finish first.
    """

    at: str | None
    title: str
    detail: str = ""
    quote: str = ""
    state: str = ""
    known: bool = True
    worker: str | None = None
    awaits: str | None = None


def timeline(run: ShowForm, pool_problem: str | None = None) -> list[Step]:
    """Convert a run's audit events to display steps, oldest first, plus its current state if unfinished or Unknown."""
    steps: list[Step] = []
    attempts = {attempt.n: attempt for attempt in run.attempts}
    for event in reversed(run.events):
        attempt = attempts.get(event.attempt or 0)
        if event.op == "admit":
            continue
        if event.op == "claim":
            claimant = (event.fact and event.fact.worker) or (attempt.worker if attempt else None)
            title = _comma_join(f"Attempt {event.attempt}", claimant)
            steps.append(Step(event.at, title, _describe_backoff(attempts.get((event.attempt or 0) - 1), event)))
        elif event.op == "resolve":
            title = "Resolution removed" if event.fact and event.fact.reason == UNDO else f"Resolved as {event.why}"
            steps.append(Step(event.at, title, f"by {event.actor}", event.evidence or ""))
        elif event.op in _JOB_REQUESTS:
            steps.append(Step(event.at, _JOB_REQUESTS[event.op], f"by {event.actor}", event.evidence or ""))
        else:
            steps.append(_event_step(run, event, attempt))
    return [*steps, *_current_step(run, pool_problem)]


def _event_step(run: ShowForm, event: EventForm, attempt: AttemptInFull | None) -> Step:
    """Convert an audit event to a timeline step, quoting its evidence or the attempt's last output line."""
    op, state, evidence = event.op, event.to_state or "", event.evidence or ""
    label = _STATE_LABELS.get(state, state)
    if event.from_state is None and op in _CREATIONS:
        return _creation_step(run, event)
    if op == "accept":
        if run.endpoint:
            return Step(event.at, "Sent", f"to endpoint {run.endpoint}")
        return Step(event.at, "Started", f"as {attempt.execution_id}" if attempt else "")
    if op == "lose":
        reason, message = (event.fact.reason, event.fact.message or "") if event.fact else (event.why, evidence)
        return Step(event.at, label, loss_reason(reason), message, _icon_name(state))
    if state in _FINAL_STATES and op not in _TRANSITIONS:
        detail, quote = (_describe_result(attempt), last_line(attempt.tail)) if attempt else ("", "")
        return Step(event.at, label, detail, quote, _icon_name(state))
    actor = (
        f"by {actor_name(event)}"
        if op in {"attest", "cancel", "partly_done", "redeliver", "rerun", "retry_now"}
        else ""
    )
    title = "Stop requested" if state == "Cancelling" else _TRANSITIONS.get(op, op.replace("_", " ").capitalize())
    if event.fact and event.fact.code == "retry_withdrawn":
        title = "Retry withdrawn"
    detail = _comma_join(actor, "" if op == "attest" else event.why)
    if op in {"adopt", "resume"} and event.fact and event.fact.worker:
        detail = f"by {event.fact.worker}"  # `why` has the incarnation too
    return Step(event.at, title, detail, evidence, _icon_name(state) if state in _FINAL_STATES else "")


def _creation_step(run: ShowForm, event: EventForm) -> Step:
    """Return a run's first step: who requested it, or when it was due and how late it was recorded."""
    title = _CREATIONS[event.op]
    if title != "Due":
        return Step(event.at, title, f"by {event.actor}", event.evidence or "")
    late = f"recorded {duration(run.late_s)} later" if run.late_s and run.late_s >= 1 else ""
    return Step(run.shifted_to or run.scheduled_for, title, _comma_join(late, "caught up" if run.caught_up else ""))


def _current_step(run: ShowForm, pool_problem: str | None) -> Iterator[Step]:
    """Yield a step for the current state of an unfinished or Unknown run; nothing for other runs."""
    attempt = run.attempts[-1] if run.attempts else None
    worker = (attempt and attempt.worker) or None
    match run.state:
        case "Pending":
            yield _waiting_step(run, pool_problem)
        case "Active" if attempt and attempt.state == "Accepted":
            leftovers = (each.message or "" for each in attempt.reports if each.execution_id == LEFTOVER_WORK)
            yield Step(None, "Running", quote=next(leftovers, ""), state="active", worker=worker)
        case "Active":
            yield Step(None, "Launch not confirmed", state="active", known=False, worker=worker)
        case "Cancelling" if not (attempt and attempt.unresolved):
            yield Step(None, "Stopping", "not confirmed yet", state="cancelling", known=False, worker=worker)
        case "Cancelling" | "Unknown" if run.never_launched:
            yield Step(None, "Never launched", "according to its worker’s records", state="unknown", known=False)
        case "Cancelling" | "Unknown" if run.process_exited:
            yield Step(None, "Unconfirmed", "its result; its process has exited", state="unknown", known=False)
        case "Cancelling" | "Unknown":
            yield Step(None, "Unconfirmed", "whether it is still running, and its result", state="unknown", known=False)
        case _:
            pass


def _waiting_step(run: ShowForm, pool_problem: str | None) -> Step:
    """Return the timeline step that shows what a pending run waits for: another run, a worker or another cause."""
    step, waiting = Step(None, "Waiting", state="pending", known=False), run.waiting
    if waiting and waiting.run_id:
        return replace(step, awaits=waiting.run_id)
    if waiting and waiting.code == "no_worker" and pool_problem:
        return replace(step, detail=f"for a worker: {pool_problem}")
    reason = waiting.summary if waiting else run.waits_for
    return replace(step, detail=f"for {reason}") if reason else step


def _describe_backoff(previous: AttemptInFull | None, claim: EventForm) -> str:
    """Describe the delay between the previous attempt and this claim; empty if unknown or under a second."""
    if previous is None or previous.ended_at is None:
        return ""
    delay_s = (datetime.fromisoformat(claim.at) - datetime.fromisoformat(previous.ended_at)).total_seconds()
    return f"after a delay of {duration(delay_s)}" if delay_s >= 1 else ""


def _describe_result(attempt: AttemptInFull) -> str:
    """Return the attempt's nonzero exit code, HTTP status or reason as text."""
    if attempt.exit_code:
        return f"exit {attempt.exit_code}"
    if attempt.http_status:
        return f"HTTP {attempt.http_status}"
    return "the task raised an exception" if attempt.reason == "raised" else (attempt.reason or "").replace("_", " ")


def typical_duration(rows: Sequence[AnyRun]) -> str | None:
    """Return the interquartile range of the durations, such as `14 to 17 min`; None for too few runs."""
    durations = sorted(seconds for row in rows if (seconds := duration_s(last_attempt(row))) is not None)
    if len(durations) < MIN_SAMPLES:
        return None
    quarter = len(durations) // 4
    (low, unit), (high, high_unit) = (duration(round(durations[n])).split()[:2] for n in (quarter, -1 - quarter))
    return (
        f"{high} {high_unit}"
        if (low, unit) == (high, high_unit)
        else f"{low}{'' if unit == high_unit else f' {unit}'} to {high} {high_unit}"
    )


def _icon_name(state: str) -> str:
    """Return a state's timeline icon: its lower-case name, with NotLaunched shown as `cancelled`.

    An unresolved cancellation is shown as `cancelling`.
    """
    return {"NotLaunched": "cancelled", "Cancelling unresolved": "cancelling"}.get(state, state.lower())


def _comma_join(*parts: str | None) -> str:
    """Join the non-empty parts with commas."""
    return ", ".join(part for part in parts if part)
