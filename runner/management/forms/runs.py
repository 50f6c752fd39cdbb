"""What management answers of runs, attempts and events (docs/reference/http-api.md), and how rows become it.

Instants are texts; a key whose value is `UNSET` is left out. Argument lists and environments of commands are in none of
these forms: they may hold secrets.
"""

from collections.abc import Sequence
from typing import Literal, TypedDict

from msgspec import UNSET, Struct, UnsetType

from fencepost import deprecated
from fencepost.runner.checkpoint.apply.new_runs.new_run import exit_codes
from fencepost.runner.checkpoint.records import Attempt, Event, Run, SkipRange
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.ids import idempotency_key, instant_text
from fencepost.runner.management.forms.explain import unknown_because, why_uncertain
from fencepost.runner.management.forms.requests import RetryBody
from fencepost.runner.management.forms.schedules import retry_body
from fencepost.runner.schedule_spec import Retry


class AttemptForm(Struct, frozen=True, kw_only=True):
    """Summary of an attempt.

    Attributes:
        permit: the fencing token, or null without a permit.
        exit_code: exit code of a command.
        http_status: response status of a delivery.
    """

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


class AttemptInFull(AttemptForm, frozen=True, kw_only=True):
    """Details of an attempt.

    Attributes:
        reason: reason code for its state.
        unresolved: it is Cancelling, and its worker is lost or cannot observe it.
        released: its outcome is unknown, but it holds no slot or capacity (on_unknown = release).
        superseded: deprecated; always false.
        claimed_at: when it was bound to its worker.
        admitted_at: when its permit was committed.
        tail: the end of its output, for work that did not succeed.
        evidence: reports that were recorded without changing its state.
        row_revision: revision that an attestation must match, which rejects attestations of stale data.
    """

    reason: str | None
    unresolved: bool
    released: bool
    superseded: bool
    claimed_at: str
    admitted_at: str | None
    tail: str
    evidence: str
    row_revision: int


class RunForm(Struct, frozen=True, kw_only=True):
    """Summary of a run. A manual run has `triggered_at` and a null `scheduled_for`.

    Attributes:
        timezone: the schedule's current time zone.
        idempotency_key: identifies the occurrence to jobs and endpoints; the same on every attempt.
        caught_up: the catch-up policy that allowed a late run; null if it was on time.
        late_s: seconds from the scheduled time to the run's creation; null for a manual run.
        beside: it runs concurrently, without taking the schedule's overlap slot.
        pool: worker pool.
        endpoint: destination of a delivery; null for other runs.
    """

    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str | None
    triggered_at: str | UnsetType = UNSET
    run_id: str
    idempotency_key: str
    state: str
    reason: str | None
    caught_up: str | None
    late_s: float | None
    beside: bool
    pool: str
    endpoint: str | None
    attempts: list[AttemptForm]


class RangeForm(Struct, frozen=True, kw_only=True):
    """Consecutive occurrences that were skipped for the same reason.

    Attributes:
        blocked_by: the unfinished run that blocked them, if any.
    """

    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str
    scheduled_until: str
    count: int
    run_id: None = None
    state: Literal["Skipped"] = "Skipped"
    reason: str
    blocked_by: str | None
    attempts: list[AttemptForm] = []


class SpanForm(Struct, frozen=True):
    """Occurrence counts for one time bucket.

    Attributes:
        at: start of the bucket.
        states: occurrences per run state, capped at 200; omits empty states and intentional skips.
    """

    at: str
    states: dict[str, int]


class EventForm(Struct, frozen=True, kw_only=True, rename={"from_state": "from", "to_state": "to"}):
    """An audit log entry: actor, operation, old and new state, reason and any evidence.

    Attributes:
        schedule: NAMESPACE/NAME of the run's schedule; null if there is no run or it was pruned.
        run_state: the run's new state; null if unchanged.
    """

    revision: int
    at: str
    actor: str
    run_id: str | None
    schedule: str | None
    attempt: int | None
    op: str
    from_state: str | None
    to_state: str | None
    run_state: str | None
    why: str | None
    evidence: str | None


class UnknownForm(Struct, frozen=True, kw_only=True):
    """An attempt that recovery staff can attest.

    Attributes:
        state: `Unknown`, or `Cancelling` (whose stop stays unconfirmed).
        worker: null, like `incarnation`, for a placeholder created by a restore, which has no recorded claim.
        released: it holds no slot or capacity (on_unknown = release), so attestation is optional.
        superseded: deprecated; always false.
        since: when it entered this state; null if its events were pruned.
        why: explanation of the uncertainty.
        row_revision: revision that an attestation must match.
    """

    namespace: str
    schedule: str
    timezone: str
    scheduled_for: str | None
    run_id: str
    run_state: str
    attempt: int
    state: str
    released: bool
    superseded: bool
    worker: str | None
    incarnation: str | None
    since: str | None
    reason: str | None
    why: str
    permit: int | None
    evidence: str
    row_revision: int


class ShowForm(Struct, frozen=True, kw_only=True):
    """A run with its attempts and audit log.

    Attributes:
        caught_up: see `RunForm`, also for `late_s` and `beside`.
        endpoint: destination of a delivery; null for a command.
        attempts_allowed: maximum number of launches; null for no limit.
        retry: the retry policy frozen into the run.
        not_before: earliest time of a claim.
        events: newest first.
        unknown_because: explanation of an uncertain outcome; null otherwise.
        waits_for: why a Pending run is waiting; null in other states.
        restored: present if its result comes from a backup, so that a later rerun may be missing.
    """

    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str | None
    triggered_at: str | UnsetType = UNSET
    run_id: str
    idempotency_key: str
    state: str
    reason: str | None
    caught_up: str | None
    late_s: float | None
    beside: bool
    pool: str
    endpoint: str | None
    not_before: str
    attempts_allowed: int | None
    retry: RetryBody
    holds_slot: bool
    created_at: str
    ended_at: str | None
    attempts: list[AttemptInFull]
    events: list[EventForm]
    unknown_because: str | None
    waits_for: str | None
    restored: bool | UnsetType = UNSET


class _Occurrence(TypedDict):
    namespace: str
    schedule: str
    schedule_id: str
    timezone: str
    scheduled_for: str | None
    triggered_at: str | UnsetType
    run_id: str
    idempotency_key: str
    state: str
    reason: str | None
    caught_up: str | None
    late_s: float | None
    beside: bool
    pool: str
    endpoint: str | None


class _Launch(TypedDict):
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


def run_form(run: Run, attempts: Sequence[Attempt], timezone: str) -> RunForm:
    """Return a run as `runs` lists it."""
    return RunForm(**_occurrence(run, timezone), attempts=[AttemptForm(**_launch(attempt)) for attempt in attempts])


def range_form(row: SkipRange, timezone: str) -> RangeForm:
    """Return a skipped range as `runs` lists it."""
    return RangeForm(
        namespace=row.namespace,
        schedule=row.schedule,
        schedule_id=row.schedule_id,
        timezone=timezone,
        scheduled_for=instant_text(row.first_ms),
        scheduled_until=instant_text(row.last_ms),
        count=row.count,
        reason=row.reason,
        blocked_by=row.blocked_by,
    )


def show_form(
    run: Run, attempts: Sequence[Attempt], events: Sequence[Event], waits: str | None, timezone: str
) -> ShowForm:
    """Return a run with all that is recorded of it, and what it waits for."""
    return ShowForm(
        **_occurrence(run, timezone),
        not_before=instant_text(run.not_before_ms),
        attempts_allowed=run.attempts_allowed,
        retry=_frozen_retry(run),
        holds_slot=run.holds_slot,
        created_at=instant_text(run.created_ms),
        ended_at=_text(run.ended_ms if run.state in TERMINAL else None),
        attempts=[_in_full(attempt) for attempt in attempts],
        events=[event_form(event, (run.namespace, run.schedule)) for event in events],
        unknown_because=unknown_because(run, attempts),
        waits_for=waits,
    )


def unknown_form(run: Run, attempt: Attempt, since_ms: int | None, timezone: str) -> UnknownForm:
    """Return an attempt that a human may attest."""
    return UnknownForm(
        namespace=run.namespace,
        schedule=run.schedule,
        timezone=timezone,
        scheduled_for=_text(run.scheduled_for_ms),
        run_id=run.run_id,
        run_state=run.state.value,
        attempt=attempt.n,
        state=attempt.state.value,
        released=attempt.released,
        superseded=deprecated.SUPERSEDED,
        worker=attempt.worker or None,
        incarnation=attempt.incarnation or None,
        since=_text(since_ms),
        reason=attempt.reason,
        why=why_uncertain(run, attempt),
        permit=attempt.token,
        evidence=attempt.evidence,
        row_revision=attempt.revision,
    )


def event_form(event: Event, schedule: tuple[str, str] | None) -> EventForm:
    """Return one line of the trail; `schedule` is that of its run."""
    return EventForm(
        revision=event.revision,
        at=instant_text(event.at_ms),
        actor=event.actor,
        run_id=event.run_id,
        schedule=None if schedule is None else "/".join(schedule),
        attempt=event.attempt,
        op=event.op,
        from_state=event.from_state,
        to_state=event.to_state,
        run_state=event.run_state,
        why=event.why,
        evidence=event.evidence,
    )


def _frozen_retry(run: Run) -> RetryBody:
    codes = exit_codes(run)
    kept = None if codes is None else tuple(sorted(codes))
    return retry_body(Retry(run.attempts_allowed, run.backoff_ms, run.factor_milli, run.max_backoff_ms, kept))


def _occurrence(run: Run, timezone: str) -> _Occurrence:
    return {
        "namespace": run.namespace,
        "schedule": run.schedule,
        "schedule_id": run.schedule_id,
        "timezone": timezone,
        "scheduled_for": _text(run.scheduled_for_ms),
        "triggered_at": UNSET if run.triggered_ms is None else instant_text(run.triggered_ms),
        "run_id": run.run_id,
        "idempotency_key": idempotency_key(run.schedule_id, run.occurrence),
        "state": run.state.value,
        "reason": run.reason,
        "caught_up": run.caught_up,
        "late_s": None if run.scheduled_for_ms is None else (run.created_ms - run.scheduled_for_ms) / 1_000,
        "beside": run.beside,
        "pool": run.pool,
        "endpoint": run.endpoint,
    }


def _launch(attempt: Attempt) -> _Launch:
    return {
        "n": attempt.n,
        "state": attempt.state.value,
        "worker": attempt.worker,
        "incarnation": attempt.incarnation,
        "epoch": attempt.epoch,
        "permit": attempt.token,
        "execution_id": attempt.execution_id,
        "started_at": _text(attempt.started_ms),
        "ended_at": _text(attempt.ended_ms),
        "exit_code": attempt.exit_code,
        "http_status": attempt.http_status,
    }


def _in_full(attempt: Attempt) -> AttemptInFull:
    return AttemptInFull(
        **_launch(attempt),
        reason=attempt.reason,
        unresolved=attempt.unresolved,
        released=attempt.released,
        superseded=deprecated.SUPERSEDED,
        claimed_at=instant_text(attempt.claimed_ms),
        admitted_at=_text(attempt.admitted_ms),
        tail=attempt.tail,
        evidence=attempt.evidence,
        row_revision=attempt.revision,
    )


def _text(ms: int | None) -> str | None:
    return None if ms is None else instant_text(ms)
