"""A claim, and the values that it binds an attempt to."""

from typing import Annotated, Final

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.worker.protocol.targets import Endpoint, Target

NOTIFICATION_PREFIX: Final = "notice/"
"""The prefix reserved for occurrences of notifications."""

Id = Annotated[str, Meta(max_length=64)]


class Binding(Struct, frozen=True, gc=False, forbid_unknown_fields=True):
    """The values that a claim binds an attempt to. A permit requires an exact match with the stored binding.

    The numbers need no upper bound, because any mismatch is denied.

    Attributes:
        occurrence: `scheduled_for` as text, or `manual/` and the trigger id.
        digest: lower-case hex sha256 of the frozen target.
        authority: execution authority: the pool the worker's credential must be bound to.
    """

    cluster_id: Id
    generation: int
    namespace: Id
    schedule_id: Id
    occurrence: Annotated[str, Meta(max_length=128)]
    run_id: Id
    attempt: Annotated[int, Meta(ge=1)]
    owner: Id
    epoch: int
    worker: Id
    incarnation: Id
    ledger: Id
    digest: Id
    authority: Id

    @property
    def is_notification(self) -> bool:
        return self.occurrence.startswith(NOTIFICATION_PREFIX)


class Claim(Struct, frozen=True):
    """An open claim, sent by the owner to the assigned worker.

    Attributes:
        schedule: the schedule's name (its id is in the binding).
        scheduled_for: value of FENCEPOST_SCHEDULED_FOR: the scheduled time, or the trigger time of a manual run
            that names no period.
        idempotency_key: lower-case hex sha256 of schedule_id and occurrence.
        not_before_ms: earliest time of a permit.
        endpoint: destination of a webhook or remote job; None for other work.
        is_last_attempt: for a task, whether a failure would use up the run's attempts. It affects only messages.
        idempotent: the run's effective setting, if it has one. It affects messages and the timing of a shutdown.
        utc_offset_s: of the schedule's time zone at `scheduled_for`, if the cluster knows it.
        shifted_to: the time to which `shift` has moved the occurrence, if that differs from `scheduled_for`.
        shifted_offset_s: of the schedule's time zone at `shifted_to`, if the cluster knows it.
        excused_delay_ms: the longest delay of a `RetryLater` that would use no attempt, or negative if its job has
            used up that right. It affects only messages.
    """

    binding: Binding
    schedule: str
    scheduled_for: str
    idempotency_key: str
    target: Target
    not_before_ms: int
    endpoint: Endpoint | None = None
    is_last_attempt: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    utc_offset_s: Annotated[int, Meta(gt=-86_400, lt=86_400)] | UnsetType = UNSET
    shifted_to: str | UnsetType = UNSET
    shifted_offset_s: Annotated[int, Meta(gt=-86_400, lt=86_400)] | UnsetType = UNSET
    excused_delay_ms: int | UnsetType = UNSET
