"""What management answers of runs, attempts and events (docs/design/architecture.md, On the wire), and how rows become it.

Instants are texts; a key whose value is `UNSET` is left out. Argument lists and environments of commands are in none of
these forms: they may hold secrets.
"""

from collections.abc import Sequence
from typing import Literal, TypedDict

from msgspec import UNSET, Struct, UnsetType

from fencepost.runner.checkpoint.apply.new_runs.new_run import exit_codes
from fencepost.runner.checkpoint.records import Attempt, Event, Run, SkipRange
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.ids import idempotency_key, instant_text
from fencepost.runner.management.forms.explain import unknown_because, why_uncertain
from fencepost.runner.management.forms.requests import RetryBody
from fencepost.runner.management.forms.schedules import retry_body
from fencepost.runner.schedule_spec import Retry


class AttemptForm(Struct, frozen=True, kw_only=True):
    """One attempt as `runs` lists it.

    Attributes:
        permit: the fencing token, or null without a permit.
        exit_code: of a command.
        http_status: of the answer to a delivery.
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
    """One attempt as `show` lists it.

    Attributes:
        reason: why it is in its state, snake_case.
        unresolved: Cancelling, and its worker is lost or cannot tell.
        released: its outcome is unknown, and it holds nothing (on_unknown = release).
        claimed_at: when it was bound to its worker.
        admitted_at: when its permit was committed.
        tail: the end of its output, for work that did not succeed.
        evidence: what was said of it and changed nothing.
        row_revision: what an attestation must name, so that nobody attests what they did not read.
    """

    reason: str | None
    unresolved: bool
    released: bool
    claimed_at: str
    admitted_at: str | None
    tail: str
    evidence: str
    row_revision: int


class RunForm(Struct, frozen=True, kw_only=True):
    """One run as `runs` lists it; `triggered_at` and a null `scheduled_for` for a manual one.

    Attributes:
        timezone: of its schedule, as it is now.
        idempotency_key: what commands and endpoints know the occurrence by, the same on every attempt.
        caught_up: the catch-up policy that let it run although it was late; null if it was in time.
        late_s: how long after its instant it was put on record, seconds; null for a manual one.
        beside: it runs beside its schedule's overlap slot.
        pool: whose workers it is for.
        endpoint: where a delivery goes; null for any other run.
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
    """Neighbouring planned instants that were skipped for one reason, as `runs` lists them.

    Attributes:
        blocked_by: the open run that was in the way; null where no run was.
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
    """How many instants of a span came to what.

    Attributes:
        at: where the span begins.
        states: run state to instants, 200 at most; a state that none is in is left out, and so is what was meant to be skipped.
    """

    at: str
    states: dict[str, int]


class EventForm(Struct, frozen=True, kw_only=True, rename={"from_state": "from", "to_state": "to"}):
    """One transition: actor, op, both states, the reason, and the evidence if there is more than the reason.

    Attributes:
        schedule: NAMESPACE/NAME of the schedule of its run; null if it is of none, or the run is not kept any more.
        run_state: what the run became when its attempt moved; null if it stayed as it was.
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
    """One attempt that a human may attest, as `unknown` lists it.

    Attributes:
        state: `Unknown`, or `Cancelling` (whose stop stays unconfirmed).
        worker: null, as `incarnation`, for a place that a restore made: no claim of it is on record.
        released: it holds nothing (on_unknown = release), so nobody has to attest it.
        since: when it came into its state; null if its trail is gone.
        why: what is known of why, in words.
        row_revision: what an attestation must name.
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
    worker: str | None
    incarnation: str | None
    since: str | None
    reason: str | None
    why: str
    permit: int | None
    evidence: str
    row_revision: int


class ShowForm(Struct, frozen=True, kw_only=True):
    """One run with its trail.

    Attributes:
        caught_up: as `RunForm` says, and so are `late_s` and `beside`.
        endpoint: where a delivery goes; null for a command.
        attempts_allowed: launches in all; null for no limit.
        retry: the policy that it froze.
        not_before: no claim before this instant.
        events: newest first.
        unknown_because: what is known and what is not, in words; null if nothing is uncertain.
        waits_for: what a Pending run waits for, in words; null for any other run.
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
        claimed_at=instant_text(attempt.claimed_ms),
        admitted_at=_text(attempt.admitted_ms),
        tail=attempt.tail,
        evidence=attempt.evidence,
        row_revision=attempt.revision,
    )


def _text(ms: int | None) -> str | None:
    return None if ms is None else instant_text(ms)
