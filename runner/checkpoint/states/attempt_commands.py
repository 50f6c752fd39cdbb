"""The input and output of `attempt.step`: commands, the facts that their guards need, and decisions.

A worker's reports are commands too, and are defined in `worker.protocol`. Reason codes are stored or sent to workers,
so their values never change. `attempt_guards` defines the terms used here, and explains each `Reason`.
"""

from typing import Final

from msgspec import Struct

from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import LastPoll
from fencepost.runner.checkpoint.records import AttemptState, IdentityEnum, RunState
from fencepost.worker.protocol import (
    Accept,
    AnyReport,
    Binding,
    CannotTell,
    ConfirmStopped,
    Finish,
    Forfeit,
    HandOver,
    Quiet,
)
from fencepost.worker.protocol.kinds import Kind

NOT_CONSUMED: Final = "not_consumed"
"""Reason of an attempt that its own incarnation fenced durably before it consumed the permit."""
NOT_STARTED: Final = "not_started"
"""Reason of an attempt that provably never started because of a problem on its worker. It uses no retry."""
REFUSED: Final = "refused"
"""Reason of an attempt whose target was rejected before the launch. It uses a retry."""
CANNOT_TELL: Final = "cannot_tell"
"""Reason of an attempt whose worker cannot observe its outcome."""
CANCELLED_BEFORE_LAUNCH: Final = "cancelled"
"""Reason of an attempt that a cancellation fenced before it had a permit."""
EXIT: Final = "exit"
"""Reason of an attempt whose command exited with an error, or whose failure was reported without a reason."""
PROVED_STOPPED: Final = "proved_quiet"
"""Reason of an attempt without a result, whose host proved that it has stopped."""
PROCESS_EXITED: Final = "process_exited"
"""Reason of an idempotent attempt whose worker process has exited. Work that it started may still be running."""


class Claim(Struct, frozen=True, gc=False):
    """Create attempt `n` of a run, and assign it to one worker process. This does not yet allow a launch.

    Attributes:
        authorities: the pools that the worker's credential is bound to.
        namespaces: that credential's namespaces; None for all.
        timeout_ms: a delivery's request timeout at the time of the claim; None for other work.
        kind: of the run's target.
        exempt: the pool's limit does not apply.
    """

    run_id: str
    n: int
    worker: str
    incarnation: str
    ledger: str
    owner: str
    epoch: int
    generation: int
    pool: str
    digest: str
    authorities: frozenset[str]
    namespace: str
    namespaces: frozenset[str] | None
    timeout_ms: int | None = None
    kind: Kind = "command"
    exempt: bool = False
    host: str | None = None
    worker_pod: str | None = None


class Admit(Struct, frozen=True, gc=False):
    """Grant the permit to exactly the stored claim and one reservation.

    Attributes:
        requested: the binding that the worker sent.
        stored: the binding as the checkpoint's own rows state it.
        token: fencing token of the permit, if it is granted now.
        pools: the requesting credential's pools; None for all.
        namespaces: likewise.
        idempotent: the setting to record with the permit.
    """

    requested: Binding
    stored: Binding
    reservation: str
    token: int
    pools: frozenset[str] | None = None
    namespaces: frozenset[str] | None = None
    idempotent: bool | None = None


class Fence(Struct, frozen=True, gc=False):
    """Permanently rule out a permit. `worker` gives up its own claim; None if the owner takes the claim back."""

    why: str
    worker: str | None


class Cancel(Struct, frozen=True, gc=False):
    """Request a stop, or fence the attempt if it has no permit."""


class Lose(Struct, frozen=True, gc=False):
    """The owner's deadline has passed: the outcome cannot be confirmed."""

    why: str
    evidence: str = ""
    last_poll: LastPoll | None = None


class Resume(Struct, frozen=True, gc=False):
    """The worker monitors a lost or handed-over attempt again.

    Attributes:
        ledger: identity of that worker's ledger.
    """

    incarnation: str
    ledger: str


class ConfirmExit(Struct, frozen=True, gc=False):
    """A worker has confirmed the exit of a task's or command's main process, or of a worker that launched nothing.

    That is no proof of a stop, because the work's subprocesses and remote work may continue.

    Attributes:
        ledger: identity of that worker's ledger.
    """

    ledger: str


class Adopt(Struct, frozen=True, gc=False):
    """Another worker takes over the attempt.

    Attributes:
        row_revision: of the attempt when the owner judged it an orphan.
        execution_id: of the work that the worker found; None if it held the attempt before and still follows the work.
    """

    worker: str
    incarnation: str
    ledger: str
    row_revision: int
    execution_id: str | None


class Attest(Struct, frozen=True, gc=False):
    """An attestation that the attempt has stopped, valid for one row revision.

    Attributes:
        despite: the reason for overriding a report that the job is alive.
        sign_of_life: evidence from recent polls that the job is running. Polls are not replicated, so the owner adds it.
    """

    attester: str
    statement: str
    evidence: str
    row_revision: int
    despite: str | None = None
    sign_of_life: str | None = None


class Restore(Struct, frozen=True, gc=False):
    """The cluster was restored from a backup: what happened since is not known."""

    run_id: str
    n: int
    pool: str
    digest: str
    generation: int


Command = Claim | Admit | Fence | Cancel | AnyReport | Lose | Resume | ConfirmExit | Adopt | Attest | Restore
COMMANDS: Final[tuple[type[Command], ...]] = (
    Claim,
    Admit,
    Fence,
    Cancel,
    Accept,
    Finish,
    ConfirmStopped,
    Forfeit,
    HandOver,
    CannotTell,
    Quiet,
    Lose,
    Resume,
    ConfirmExit,
    Adopt,
    Attest,
    Restore,
)
REPORTS: Final = (Accept, Finish, ConfirmStopped, Forfeit, HandOver, CannotTell, Quiet, Lose)
"""Commands that are kept as evidence if they cause no transition."""


class Facts(Struct, frozen=True, gc=False):
    """The state outside an attempt that its guards need.

    Most defaults let a guard pass, so a caller must set every field that its command's guards read. Callers read the
    rows while they apply the command, so the values cannot be stale.

    Attributes:
        next_n: the attempt number that must come next.
        attempt_open: the run has an attempt that is neither terminal nor released.
        slot_free_or_own: the run holds its schedule's slot, or the slot is free.
        capacity_free: the run's pool has a free slot, or the run needs none.
        due_ms: earliest time of a claim or permit.
        expires_ms: the run's start deadline, or None.
        retired: the whole incarnation was attested as stopped.
        frozen: a freeze denies claims and permits. False for a notification, which is exempt.
        schedule_held: `disable --hold` denies claims and permits for this schedule's runs.
        generation: the current one; reports about earlier generations are only evidence.
        worker: name of the worker that reports, as it authenticated; None for the owner.
        accepts_host_proof: the host's proof that the job stopped replaces an attestation (`on_unknown = "prove"`).
        idempotent: the run is under `idempotent = true`.
        is_interruption: the reported failure counts as an interruption (`repeats.is_interruption`).
        awaited: the run is waiting to retry this attempt, so a late 2xx still counts.
        endpoint: why a delivery's endpoint accepts no attempt now, or None.
        version: the cluster version whose rules apply to the command.
    """

    run_state: RunState = RunState.PENDING
    next_n: int = 1
    attempt_open: bool = False
    slot_free_or_own: bool = True
    capacity_free: bool = True
    due_ms: int = 0
    expires_ms: int | None = None
    retired: bool = False
    frozen: bool = False
    schedule_held: bool = False
    generation: int = 0
    worker: str | None = None
    accepts_host_proof: bool = False
    idempotent: bool = False
    is_interruption: bool = False
    awaited: bool = False
    endpoint: Reason | None = None
    version: int = VERSION


NO_FACTS: Final = Facts()
"""For the commands whose guards look at the attempt alone."""


class Reason(IdentityEnum):
    """Reason codes for denying a command."""

    ILLEGAL_MOVE = "illegal_move"
    ALREADY_PERMITTED = "already_permitted"
    FENCED = "fenced"
    RUN_NOT_PENDING = "run_not_pending"
    ATTEMPT_DIFFERS = "attempt_differs"
    ATTEMPT_OPEN = "attempt_open"
    NOT_DUE = "not_due"
    WINDOW_PASSED = "window_passed"
    SLOT_HELD = "slot_held"
    POOL_FULL = "pool_full"
    ENDPOINT_OFF = "endpoint_off"
    CIRCUIT_OPEN = "endpoint_rests"
    ENDPOINT_FULL = "endpoint_full"
    AUTHORITY_DIFFERS = "authority_differs"
    INCARNATION_RETIRED = "incarnation_retired"
    FROZEN = "frozen"
    SCHEDULE_HELD = "schedule_held"
    RUN_CANCELLING = "run_cancelling"
    BINDING_DIFFERS = "binding_differs"
    WORKER_DIFFERS = "worker_differs"
    LEDGER_DIFFERS = "ledger_differs"
    INCARNATION_DIFFERS = "incarnation_differs"
    EXECUTION_DIFFERS = "execution_differs"
    GENERATION_DIFFERS = "generation_differs"
    STILL_STOPPING = "still_stopping"
    INCOMPLETE = "incomplete"
    ROW_CHANGED = "row_changed"
    STILL_ALIVE = "still_alive"
    PERMIT_UNUSED = "permit_unused"
    HELD = "held"
    OUT_OF_SIGHT = "out_of_sight"
    RELEASED = "released"
    MAY_BE_ANSWERED = "may_be_answered"
    NOT_AWAITED = "not_awaited"
    BOUND_TO_HOST = "bound_to_host"
    MAY_OVERLAP = "may_overlap"


class Moved(Struct, frozen=True, gc=False):
    """The command took effect; `again` if it was a repetition."""

    again: bool = False


class Granted(Struct, frozen=True, gc=False):
    """This reservation has the permit; `again` if it had it already."""

    token: int
    again: bool = False


class PermitExists(Struct, frozen=True, gc=False):
    """The fence is refused, because a permit exists or may exist."""

    state: AttemptState


class Kept(Struct, frozen=True, gc=False):
    """A report kept only as evidence; `why` names the guard that prevented a transition."""

    why: Reason | None = None


class Denied(Struct, frozen=True, gc=False):
    """The command was denied and had no effect."""

    reason: Reason
    state: AttemptState | None


Decision = Moved | Granted | PermitExists | Kept | Denied
