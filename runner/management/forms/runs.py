"""Converts run, attempt and event rows to API responses (docs/reference/http-api.md).

They omit arguments and environments, which may contain secrets.
"""

from collections.abc import Sequence
from typing import TypedDict

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.models.common import RunStateName
from fencepost.models.definitions import RetryBody
from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.periods import RunPeriodForm
from fencepost.models.runs import (
    AttemptForm,
    AttemptInFull,
    EventForm,
    RangeForm,
    RunForm,
    ShowForm,
    UnknownForm,
    WaitingForm,
)
from fencepost.runner.checkpoint.apply.runs.new_run import retried_exit_codes
from fencepost.runner.checkpoint.records import Attempt, Event, Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.attempt import is_attestable
from fencepost.runner.checkpoint.states.completion import may_be_complete
from fencepost.runner.checkpoint.states.resolution import result_outside_attempts
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.ids import format_timestamp, idempotency_key
from fencepost.runner.management.forms.explain import (
    STILL_RUNNING,
    advise_verification,
    engine_of,
    explain_uncertainty,
    has_process_exited,
    waiting_text,
    why_uncertain,
)
from fencepost.runner.management.forms.fact_text import describe_event, describe_reports, evidence_lines
from fencepost.runner.management.forms.periods import listed_period
from fencepost.runner.management.forms.resolutions import resolution_form
from fencepost.runner.management.forms.schedules import retry_body
from fencepost.runner.schedule_spec import Retry
from fencepost.runner.shifted_runs import shifted_to
from fencepost.worker.protocol.worker_pod import WorkerPod


class _RunFields(TypedDict):
    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str | None
    shifted_to: str | UnsetType
    triggered_at: str | UnsetType
    run_id: str
    idempotency_key: str
    state: RunStateName
    reason: str | None
    caught_up: str | None
    late_s: float | None
    beside: bool
    pool: str
    group: str | UnsetType
    endpoint: str | None
    resolution: ResolutionForm | UnsetType
    period: RunPeriodForm | UnsetType


class _AttemptFields(TypedDict):
    n: int
    state: str
    worker: str
    incarnation: str
    epoch: int
    permit: int | None
    execution_id: str | None
    started_at: str | None
    ended_at: str | None
    exit_code: int | None
    http_status: int | None
    host: str | None


def run_form(run: Run, attempts: Sequence[Attempt], timezone: str) -> RunForm:
    """Build a run's entry in the run list, with a summary of each attempt."""
    return RunForm(
        **_run_fields(run, timezone), attempts=[AttemptForm(**_attempt_fields(attempt)) for attempt in attempts]
    )


def range_form(row: SkipRange, timezone: str) -> RangeForm:
    """Build the run list's entry for a range of skipped occurrences."""
    return RangeForm(
        namespace=row.namespace,
        schedule=row.schedule,
        schedule_id=row.schedule_id,
        timezone=timezone,
        scheduled_for=format_timestamp(row.first_ms),
        scheduled_until=format_timestamp(row.last_ms),
        count=row.count,
        reason=row.reason,
        blocked_by=row.blocked_by,
        resolution=resolution_form(row),
    )


def show_form(
    run: Run,
    attempts: Sequence[Attempt],
    events: list[EventForm],
    waiting: WaitingForm | None,
    timezone: str,
    *,
    will_retry: bool = False,
) -> ShowForm:
    """Return a run's details, with its attempts and events."""
    is_unsuccessful = run.state not in {RunState.PENDING, RunState.ACTIVE, RunState.SUCCEEDED}
    summary = explain_uncertainty(run, attempts, will_retry=will_retry)
    uncertainty = summary + advise_verification(run, attempts)
    return ShowForm(
        **_run_fields(run, timezone),
        not_before=format_timestamp(run.not_before_ms),
        attempts_allowed=run.attempts_allowed,
        retry=_stored_retry_policy(run),
        holds_slot=run.holds_slot,
        created_at=format_timestamp(run.created_ms),
        ended_at=_optional_timestamp(run.ended_ms if run.state in TERMINAL else None),
        attempts=[_attempt_details(attempt) for attempt in attempts],
        events=events,
        unknown_because=" ".join(uncertainty) or None,
        uncertainty=uncertainty,
        process_exited=(bool(attempts) and has_process_exited(run, attempts[-1])) or UNSET,
        uncertainty_summary=summary or UNSET,
        will_retry=will_retry or UNSET,
        waits_for=None if waiting is None else waiting_text(waiting),
        waiting=waiting,
        may_be_complete=(
            is_unsuccessful and not run.is_delivery and may_be_complete(attempts, result_outside_attempts(run))
        )
        or UNSET,
    )


def as_still_running(form: ShowForm, attempts: Sequence[Attempt]) -> ShowForm:
    """Correct the details of a run whose attested or lost attempt a worker lists as running."""
    form = replace(form, still_running=True)
    if any(map(is_attestable, attempts)):  # that explanation claims no stop
        return form
    return replace(
        form, unknown_because=STILL_RUNNING, uncertainty=[STILL_RUNNING], uncertainty_summary=[STILL_RUNNING]
    )


def unknown_form(run: Run, attempt: Attempt, since_ms: int | None, timezone: str, generation: int) -> UnknownForm:
    """Return the list entry of an attestable attempt; `generation` is the cluster's."""
    job_task = run.needs if run.is_job and run.kind == "task" else None
    return UnknownForm(
        namespace=run.namespace,
        schedule=run.schedule,
        timezone=timezone,
        scheduled_for=_optional_timestamp(run.scheduled_for_ms),
        run_id=run.run_id,
        run_state=run.state.value,
        attempt=attempt.n,
        state=attempt.state.value,
        released=attempt.released,
        worker=attempt.worker or None,
        incarnation=attempt.incarnation or None,
        since=_optional_timestamp(since_ms),
        reason=attempt.reason,
        why=why_uncertain(run, attempt),
        permit=attempt.token,
        evidence=evidence_lines(attempt),
        reports=describe_reports(attempt),
        row_revision=attempt.revision,
        host=attempt.host,
        kind=run.kind,
        restored=attempt.generation < generation,
        engine=engine_of(run, attempt),
        worker_pod=_worker_pod(attempt),
        task=job_task or UNSET,
    )


def event_form(event: Event, schedule: tuple[str, str] | None, *, with_evidence: bool) -> EventForm:
    """Render an audit event; `schedule` is its run's namespace and name."""
    fact, why, evidence = describe_event(event, with_evidence=with_evidence)
    return EventForm(
        revision=event.revision,
        at=format_timestamp(event.at_ms),
        actor=event.actor,
        run_id=event.run_id,
        schedule=None if schedule is None else "/".join(schedule),
        attempt=event.attempt,
        op=event.op,
        from_state=event.from_state,
        to_state=event.to_state,
        run_state=event.run_state,
        why=why,
        evidence=evidence,
        fact=fact,
    )


def _stored_retry_policy(run: Run) -> RetryBody:
    """Return the retry policy stored on the run, in its API form."""
    codes = retried_exit_codes(run)
    kept = None if codes is None else tuple(sorted(codes))
    jitter_ms = run.retry_jitter_ms or UNSET
    return retry_body(
        Retry(run.attempts_allowed, run.backoff_ms, run.factor_milli, run.max_backoff_ms, kept, jitter_ms)
    )


def _run_fields(run: Run, timezone: str) -> _RunFields:
    """Return the identity, timing and state fields that the run forms share."""
    due_ms = None if run.scheduled_for_ms is None else run.triggered_ms or run.scheduled_for_ms
    return {
        "namespace": run.namespace,
        "schedule": run.schedule,
        "schedule_id": run.schedule_id,
        "timezone": timezone,
        "scheduled_for": _optional_timestamp(run.scheduled_for_ms),
        "shifted_to": shifted_to(run),
        "triggered_at": UNSET if due_ms is not None or run.triggered_ms is None else format_timestamp(run.triggered_ms),
        "run_id": run.run_id,
        "idempotency_key": idempotency_key(run.schedule_id, run.occurrence),
        "state": run.state.value,
        "reason": run.reason,
        "caught_up": run.caught_up,
        "late_s": None if due_ms is None else (run.created_ms - due_ms) / 1_000,
        "beside": run.concurrent,
        "pool": run.pool,
        "group": run.group_name or UNSET,
        "endpoint": run.endpoint,
        "resolution": resolution_form(run),
        "period": listed_period(run),
    }


def _attempt_fields(attempt: Attempt) -> _AttemptFields:
    """Return the fields that the attempt forms share."""
    return {
        "n": attempt.n,
        "state": attempt.state.value,
        "worker": attempt.worker,
        "incarnation": attempt.incarnation,
        "epoch": attempt.epoch,
        "permit": attempt.token,
        "execution_id": attempt.execution_id,
        "started_at": _optional_timestamp(attempt.started_ms),
        "ended_at": _optional_timestamp(attempt.ended_ms),
        "exit_code": attempt.exit_code,
        "http_status": attempt.http_status,
        "host": attempt.host,
    }


def _attempt_details(attempt: Attempt) -> AttemptInFull:
    """Build the detailed view of an attempt, including its output tail and evidence."""
    return AttemptInFull(
        **_attempt_fields(attempt),
        reason=attempt.reason,
        unresolved=attempt.unresolved,
        released=attempt.released,
        claimed_at=format_timestamp(attempt.claimed_ms),
        admitted_at=_optional_timestamp(attempt.admitted_ms),
        tail=attempt.tail,
        evidence=evidence_lines(attempt),
        reports=describe_reports(attempt),
        row_revision=attempt.revision,
        failure_kind=attempt.failure_kind or UNSET,
        retry_excluded=bool(attempt.retry_excluded) or UNSET,
        worker_pod=_worker_pod(attempt),
    )


def _worker_pod(attempt: Attempt) -> WorkerPod | UnsetType:
    return UNSET if attempt.worker_pod is None else WorkerPod.decode(attempt.worker_pod)


def _optional_timestamp(ms: int | None) -> str | None:
    """Format Unix milliseconds as a UTC timestamp; None stays None."""
    return None if ms is None else format_timestamp(ms)
