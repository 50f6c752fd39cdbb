"""Responses to mutating requests and their dry runs."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType


class PreviewForm(Struct, frozen=True, kw_only=True):
    """The result of `apply?dry_run=true`, as `namespace/name` and pool names. Nothing is written.

    Attributes:
        differences: the keys that would change, per object.
        revives: deleted schedules that would be restored, enabled and with their previous ID.
        pools: pools that would be created or get a different limit.
        new_pools: pools that would be created.
        endpoints: endpoints that would be created or changed.
        new_endpoints: endpoints that would be created.
        warnings: task calls that some or all workers cannot currently run.
    """

    dry_run: Literal[True] = True
    creates: list[str]
    changes: list[str]
    differences: dict[str, list[str]]
    revives: list[str]
    unchanged: list[str]
    pools: list[str]
    new_pools: list[str]
    endpoints: list[str] = []
    new_endpoints: list[str] = []
    warnings: list[str] = []


class LeftForm(Struct, frozen=True):
    """An occurrence that the backfill does not run, with the reason."""

    scheduled_for: str
    why: str


class UnresolvedForm(Struct, frozen=True, rename={"first": "from", "last": "to"}):
    """Skipped occurrences between two times that cannot be replayed because their original times are unknown."""

    first: str
    last: str
    count: int
    why: str


class BackfillForm(Struct, frozen=True, kw_only=True):
    """The result of a backfill dry run, which changes nothing.

    Attributes:
        creates: the occurrences that would get a run, oldest first.
        before_creation: how many of them predate the schedule.
    """

    dry_run: Literal[True] = True
    creates: list[str]
    left: list[LeftForm]
    before_creation: int | UnsetType = UNSET
    unresolved: list[UnresolvedForm] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET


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
        cursor: if the request limit was reached, the `after` for the next request. Unlike `more_from`, it is exact.
        more_from: if the request limit was reached, the `since` for the next request.
    """

    runs: list[str]
    left: list[NotSent]
    more_from: str | UnsetType = UNSET
    cursor: str | UnsetType = UNSET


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
