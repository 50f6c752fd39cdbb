"""Operations on attempts: claims and permits, workers' reports, and deadlines that passed."""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType

from fencepost.worker.protocol import AnyReport, Binding


class RenderedNotification(Struct, frozen=True):
    """A webhook body or a command's environment variables; opaque to the state machine.

    Attributes:
        count: how many events it was rendered from. The claim is denied if more have arrived.
        listed: how many entries of the rule's queue it lists. The others wait for the next notification.
    """

    count: int
    body: str = ""
    env: dict[str, str] = {}
    listed: int | UnsetType = UNSET


class ClaimOp(Struct, frozen=True, gc=False, tag="claim"):
    """Bind the next attempt of a Pending run to a worker's incarnation.

    Attributes:
        authorities: the pools that the worker's credential is for.
        namespaces: the credential's namespaces; None for all.
        notification: required for the first claim of a notification, from cluster version 2.
        host: the worker's host, if the work will run there.
        without_unset: set only by an owner of release 0.5: the attempt is bound to the call without its `unset`.
        worker_pod: the worker's encoded `WorkerPod`, if the work will run in it.
        utc_offset_s: of the run's local time. It is ignored if the run already has one.
    """

    run_id: str
    attempt: int
    worker: str
    incarnation: str
    ledger: str
    authorities: tuple[str, ...]
    namespaces: tuple[str, ...] | None = None
    notification: RenderedNotification | UnsetType = UNSET
    host: str | UnsetType = UNSET
    without_unset: bool | UnsetType = UNSET
    worker_pod: str | UnsetType = UNSET
    utc_offset_s: int | UnsetType = UNSET


class CountedPermit(Struct, frozen=True, gc=False):
    """The rates that a new permit counts toward: its pool's, and that of its run's group."""

    rate_clock_ms: int
    for_pool: bool
    for_group: bool


class AdmitOp(Struct, frozen=True, gc=False, tag="admit"):
    """Grant the one permit of an attempt to exactly the stored claim and one reservation.

    Attributes:
        pools: the credential's current pools, which may have changed since the claim; None for all.
        namespaces: likewise.
        earlier: what recent polls show of an earlier attempt of the run, added by the owner: it is running, or its
            worker has yet to report it.
        idempotent: what the task declares in the worker's code, or `false` if any worker has reported that. Only
            `false` has an effect.
        counted: added by the owner if the pool has a rate.
    """

    worker: str
    binding: Binding
    reservation: str
    pools: tuple[str, ...] | None = None
    namespaces: tuple[str, ...] | None = None
    earlier: Literal["running", "unreported"] | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET
    counted: CountedPermit | UnsetType = UNSET


class ExpiredPermits(Struct, frozen=True):
    """The permits up to a time of the rate clock that were counted for a pool, or for its groups."""

    pool: str
    of_groups: bool
    until_ms: int


class ForgetPermits(Struct, frozen=True, tag="forget_permits"):
    """Store the rate clock, and delete up to `limit` permits of each item of `expired`."""

    rate_clock_ms: int
    expired: tuple[ExpiredPermits, ...]
    limit: int


class FenceOp(Struct, frozen=True, tag="fence"):
    """Permanently rule out a permit for an attempt.

    Attributes:
        worker: the requesting worker; None if the owner's deadline passed.
    """

    run_id: str
    attempt: int
    why: str
    worker: str | None = None


class ReportOp(Struct, frozen=True, gc=False, tag="report"):
    """Record a worker's report, exactly as received.

    Attributes:
        worker: name of the worker, as it authenticated.
        rejected_by: the worker's code version, if the report is a refusal and another version may accept the run.
    """

    worker: str
    report: AnyReport
    rejected_by: str | UnsetType = UNSET


class LastPoll(Struct, frozen=True):
    """A worker's last poll of this owner, if any, and the phase in which it listed an attempt."""

    worker: str
    poll: int | None = None
    incarnation: str | None = None
    phase: str | None = None


class LoseOp(Struct, frozen=True, tag="lose"):
    """Record that the owner's deadline has passed, and the outcome of an attempt cannot be confirmed (any more).

    Attributes:
        why: snake_case: `worker_out_of_contact`, `not_held`, `incarnation_replaced`, `stop_deadline`.
        evidence: `last_poll` as a sentence; stored only if that is unset, as under cluster version 1.
    """

    run_id: str
    attempt: int
    why: str
    evidence: str = ""
    last_poll: LastPoll | UnsetType = UNSET


class ResumeOp(Struct, frozen=True, tag="resume"):
    """Record that a worker's poll lists an attempt as monitored by this incarnation.

    Attributes:
        worker: its name, as it authenticated.
        ledger: identity of its ledger.
    """

    run_id: str
    attempt: int
    worker: str
    incarnation: str
    ledger: str


class AdoptOp(Struct, frozen=True, tag="adopt"):
    """Make a worker that has found an orphan's work the holder of that attempt.

    Attributes:
        row_revision: of the attempt when the owner judged it an orphan.
        execution_id: of the work that it found; None if it held the attempt before and still follows the work.
    """

    run_id: str
    attempt: int
    worker: str
    incarnation: str
    ledger: str
    row_revision: int
    execution_id: str | None = None


class CloseOp(Struct, frozen=True, tag="close"):
    """Expire a Pending run; refused before its start deadline."""

    run_id: str


class SetDeadlines(Struct, frozen=True, tag="set_deadlines"):
    """Change the start deadlines of Pending runs, by run ID. A run whose deadline has passed keeps it."""

    deadlines_ms: dict[str, int]


class FollowEdit(Struct, frozen=True, tag="follow_edit"):
    """Give a Pending run that never started its schedule's current definition.

    Attributes:
        schedule_revision: of the definition that the owner found a worker for.
    """

    run_id: str
    schedule_revision: int


class RouteRun(Struct, frozen=True, tag="route_run"):
    """Move a Pending run from the default pool to the one that its task declares."""

    run_id: str
    pool: str


class RecordRollback(Struct, frozen=True, tag="record_rollback"):
    """Freeze the cluster until a restore, because a worker proved that committed history is lost.

    Attributes:
        evidence: `token`, `epoch`, `claim` or `reported`.
    """

    worker: str
    evidence: str
