"""Answers of management that the program puts together from parts; all others are structs of its own."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from fencepost.runner.management.api.backfill import LeftForm, UnresolvedForm
from fencepost.runner.management.forms.blocked import BlockedForm
from fencepost.runner.management.forms.next_instants import PlannedForm
from fencepost.runner.management.forms.schedules import RunEndForm


class Healthy(Struct):
    """The process is serving requests."""

    healthy: Literal[True]


class Ready(Struct):
    """The voter is ready; includes the current leader."""

    ready: Literal[True]
    leader: str


class NotReady(Struct):
    """The voter is not ready.

    Attributes:
        why: explanation.
    """

    ready: Literal[False]
    leader: str | None
    why: str


class CalendarSize(Struct):
    """A calendar that `exclude` names, and how many dates it holds."""

    name: str
    dates: int


class ScheduleForm(Struct):
    """A schedule's status and its non-default `ScheduleBody` settings, without the target.

    Attributes:
        endpoint: destination of a webhook or remote job.
        task: name of the Python task.
        planned_runs: how many of `max_runs` were planned.
        anchor: start time of the interval.
        attempts: maximum number of launches; null for no limit.
        next: next occurrence that will run; null if the schedule is blocked or has none left.
        blocked: the condition that blocks it, if any.
        last: result of the latest finished or Unknown run.
        last_success: time of the latest retained success.
        troubled_by: its problem since the last success; null while healthy.
        planned_until: watermark: every occurrence up to this time was recorded as a run or a skip.
        pruned_until: runs and skips up to this time may have been pruned.
        slot_run_id: the run that owns the overlap slot.
        recent: states of its latest occurrences, oldest first, excluding intentional skips.
    """

    schedule_id: str
    enabled: bool
    anchor: str | None
    attempts: int | None
    next: PlannedForm | None
    blocked: BlockedForm | None
    last: RunEndForm | None
    last_success: str | None
    troubled_by: Literal["failed", "unknown", "missed", "overdue"] | None
    planned_until: str
    pruned_until: str | None
    slot_run_id: str | None
    row_revision: int
    disabled_until: str | UnsetType = UNSET
    recent: list[str] | UnsetType = UNSET
    endpoint: str | UnsetType = UNSET
    task: str | UnsetType = UNSET
    calendars: list[CalendarSize] | UnsetType = UNSET
    planned_runs: int | UnsetType = UNSET


class Decided(Struct):
    """The change is committed.

    Attributes:
        again: this is the stored response to an earlier request with the same Idempotency-Key.
    """

    again: bool


class AppliedSchedule(Struct):
    """The effect of an apply on one schedule or notification rule."""

    namespace: str
    name: str
    schedule_id: str
    outcome: Literal["created", "changed", "revived", "unchanged"]


class Applied(Decided):
    """The result of an apply. Pools and endpoints are listed only if they changed.

    Attributes:
        warnings: task calls that some or all workers cannot currently run.
    """

    pools: list[str]
    endpoints: list[str]
    schedules: list[AppliedSchedule]
    warnings: list[str] | UnsetType = UNSET


class ScheduleDeleted(Decided):
    """The schedule is deleted. Its unfinished runs continue.

    Attributes:
        unchanged: it was already deleted.
    """

    schedule_id: str
    open_runs: int
    unchanged: bool


class ScheduleSwitched(Decided):
    """The schedule is enabled or disabled. Its unfinished runs continue.

    Attributes:
        unchanged: it was already in this state.
    """

    schedule_id: str
    enabled: bool
    open_runs: int
    unchanged: bool
    until: str | UnsetType = UNSET


class EndpointDeleted(Decided):
    """The endpoint is deleted."""

    endpoint: str


class EndpointEnabled(Decided):
    """Deliveries to the endpoint resume.

    Attributes:
        was_off: it had been disabled after 410 Gone.
    """

    endpoint: str
    was_off: bool


class Triggered(Decided):
    """A run was created. For a test notification, only `run_id` is returned.

    Attributes:
        state: Pending, or Skipped if the schedule's overlap policy did not let it run.
        blocked_by: the unfinished run that blocked it.
        cancelled: runs that are being cancelled in its favor.
        displaced: queued runs that it replaced.
    """

    run_id: str
    state: str | UnsetType = UNSET
    reason: str | UnsetType | None = UNSET
    blocked_by: str | UnsetType = UNSET
    cancelled: list[str] | UnsetType = UNSET
    displaced: list[str] | UnsetType = UNSET


class Backfilled(Decided):
    """The created runs and the omitted occurrences."""

    schedule_id: str
    runs: list[str]
    left: list[LeftForm]
    before_creation: int | UnsetType = UNSET
    unresolved: list[UnresolvedForm] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET


class RunMoved(Decided):
    """The run's new state."""

    run_id: str
    state: str


class NotSent(Struct):
    """An omitted delivery, or a schedule whose missed occurrences were omitted."""

    why: str
    run_id: str | UnsetType = UNSET
    state: str | UnsetType = UNSET
    schedule_id: str | UnsetType = UNSET


class Redelivered(Decided):
    """The runs queued for redelivery.

    Attributes:
        more_from: if the request limit was reached, the `since` for the next request.
    """

    runs: list[str]
    left: list[NotSent]
    more_from: str | UnsetType = UNSET


class Frozen(Decided):
    """Whether the cluster is frozen now.

    Attributes:
        unchanged: it was already in this state.
        open_attempts: unfinished attempts, which continue.
    """

    frozen: bool
    unchanged: bool
    open_attempts: int


class Drained(Decided):
    """Whether the worker is drained.

    Attributes:
        unchanged: it was already in this state.
        open_attempts: its unfinished attempts.
        unknown: how many of them are Unknown.
    """

    worker: str
    drained: bool
    unchanged: bool
    open_attempts: int
    unknown: int


class AttestedAttempt(Struct):
    """An attested attempt and its run's new state."""

    run_id: str
    attempt: int
    state: Literal["Quiesced"]
    run_state: str


class SkippedMeanwhile(Struct, rename={"first": "from", "last": "to"}):
    """Occurrences skipped while an attested run was open; a backfill with `include_skipped` runs them."""

    schedule: str
    first: str
    last: str
    count: int


class Attested(Decided):
    """The attested attempt and its run's new state.

    Attributes:
        attesting_does_not: caveats on the meaning of an attestation.
    """

    run_id: str
    attempt: int
    state: Literal["Quiesced"]
    run_state: str
    attesting_does_not: list[str]
    skipped: list[SkippedMeanwhile] | UnsetType = UNSET


class IncarnationAttested(Decided):
    """The attested attempts of a lost worker incarnation.

    Attributes:
        attesting_does_not: caveats on the meaning of an attestation.
    """

    worker: str
    incarnation: str
    attested: list[AttestedAttempt]
    attesting_does_not: list[str]
    skipped: list[SkippedMeanwhile] | UnsetType = UNSET


class Replaced(Struct):
    """The voter's new disk identity.

    Attributes:
        entry: log index of the replacement.
    """

    voter: str
    disk_id: str
    entry: int


class Invited(Decided):
    """The credential's scope and the invitation's expiry time.

    Attributes:
        namespaces: namespaces that it may access; null for all.
        pools: pools that a worker may serve; null for all.
        admission_urls: URLs for workers and joining hosts.
        ca: the cluster's CA certificates in PEM; null without TLS.
    """

    credential: str
    role: str
    namespaces: list[str] | None
    pools: list[str] | None
    until: str
    admission_urls: list[str]
    ca: str | None


class Revoked(Decided):
    """The credential, or its previous token, is revoked.

    Attributes:
        had_older: whether a previous token existed; present only if `older` was requested.
        open_attempts: the worker's unfinished attempts; null for other roles.
        uninvited: credentials whose pending invitations were issued by this one and are now void.
        let_in: credentials that joined through this one's invitations; they remain valid.
    """

    credential: str
    had_older: bool | UnsetType = UNSET
    open_attempts: int | UnsetType | None = UNSET
    uninvited: list[str] | UnsetType = UNSET
    let_in: list[str] | UnsetType = UNSET


class Joined(Decided):
    """The host's credential is active.

    Attributes:
        certificate: host certificate in PEM, if requested and the cluster uses TLS.
    """

    credential: str
    certificate: str | UnsetType = UNSET
