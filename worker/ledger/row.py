"""The state machine of a ledger row, which prevents a second launch of an attempt.

The *owner* (the leading voter) assigns an attempt to one *incarnation* (one lifetime of a worker process), and grants
it at most one *permit* to launch. The worker records each step in the attempt's row:

    reserved -> consumed -> accepted -> ended

Work is launched only after the step from `reserved` to `consumed` is durable. No transition leads back to `reserved`,
so that step happens at most once. A row that will never launch is `fenced`, and one without a known result is `lost`.

The row of an *offer* is reserved before the cluster has its attempt. It is `discarded` if the owner makes no such claim.

The worker derives its reports from the row, and repeats them until the row is *acknowledged*: it holds the owner's
final answer. The functions here are pure; `ledger.py` loads and stores the rows. The failure model assumes that a
ledger is never reverted, and that copies never run concurrently: either could show launched work as `reserved`.

An *engine* starts the work, and returns a *receipt*: its execution ID and start time. A worker can also *adopt* a pod
or remote job that another launched. To *attest* is to state, as an operator, that work has stopped.
"""

from enum import Enum, StrEnum
from typing import Final, assert_never

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.manual import cite
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.outcome import RESULT_LOST, Outcome, Receipt
from fencepost.worker.protocol import Binding, Claim
from fencepost.worker.protocol.kinds import TARGET_KINDS
from fencepost.worker.protocol.slots import KindName

Key = tuple[str, int]
"""A run ID and an attempt number."""

MAX_EVIDENCE: Final = 1024  # the protocol's limit on a report's evidence, in characters
_ENDS_WITH_HOST: Final = frozenset(name for name, kind in TARGET_KINDS.items() if not kind.runs_elsewhere)
EVICTED: Final = (
    f"the output was evicted to make room on the worker's disk; see {cite('docs/jobs/job-logs.md')} to keep more"
)


class RowState(StrEnum):
    """An attempt's progress on this worker."""

    RESERVED = "reserved"  # stored before the permit is requested
    CONSUMED = "consumed"  # the permit is used; the work may have been submitted
    ACCEPTED = "accepted"  # the engine's receipt is stored
    ENDED = "ended"  # a definite result is stored
    FENCED = "fenced"  # never consumed, and never will be
    LOST = "lost"  # the result is unknown: it cannot be observed any more, or the work was interrupted
    DISCARDED = "discarded"  # an unused offer; never stored, because committing it deletes the row


class LedgerRow(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The durable state of one attempt. Field names are part of the stored format.

    Attributes:
        binding: identifies the attempt, and the worker, ledger and incarnation that it was assigned to.
        reservation: the idempotency key of the permit request.
        kind: selects the engine after a restart. A newer release may have stored an unknown kind.
        host: where the attempt was reserved and launched, if known.
        claim: only for a remote job, what a later incarnation needs to query or stop it (`claim_to_store`).
        permit_known: the owner confirmed that a permit exists.
        token: the fencing token of the consumed permit.
        accept_answered: the owner has answered the `Accept` report.
        stop_noted_ms: when a cancellation was recorded. A fenced row is then reported as a confirmed stop, and so is an
            ended one, unless its outcome is `before_stop`.
        evidence: why the row was fenced or lost.
        alive: lost work was running at the last check, or its processes could not be listed. False proves nothing.
        quiet: the host proved that the work is not running and cannot start.
        answer: the final answer to the last report; None while the report is pending.
        answered_ms: when that answer arrived, or when the owner last confirmed that it still has the run.
        isolated_task: the work is a task in its own process. Its `kind` is `command`, so that version 0.1, which
            ignores this field, resumes it instead of reporting it dead.
        history: observations that a pod's final status may no longer show, by subject. Reported if it has no result.
        fingerprint: only in a compact row, a checksum of the original binding.
        offered: it was reserved for an offer, and the cluster is not known to have a permit for it.
        process_exited: as in `protocol.CannotTell`. That is no proof of stop.
        never_launched: as in `protocol.CannotTell`.
    """

    binding: Binding
    reservation: str
    reserved_ms: int
    kind: KindName = "command"
    host: Host | None = None
    claim: Claim | None = None
    state: RowState = RowState.RESERVED
    permit_known: bool = False
    token: int | None = None
    consumed_ms: int | None = None
    receipt: Receipt | None = None
    accept_answered: bool = False
    stop_noted_ms: int | None = None
    outcome: Outcome | None = None
    evidence: str = ""
    alive: bool = False
    quiet: bool = False
    answer: str | None = None
    answered_ms: int | None = None
    isolated_task: bool = False
    history: dict[str, str] | None = None
    fingerprint: int | None = None
    offered: bool = False
    process_exited: bool = False
    never_launched: bool = False

    @property
    def is_compact(self) -> bool:
        """Whether this old row was shrunk to save space, so that most of its fields are blank (`compact.py`)."""
        return self.fingerprint is not None


class Reserve(Struct, frozen=True):
    """Create the row, before its permit is requested. The fields are as in `LedgerRow`."""

    binding: Binding
    reservation: str
    kind: KindName = "command"
    host: Host | None = None
    claim: Claim | None = None
    isolated_task: bool = False
    offered: bool = False


class DiscardOffer(Struct, frozen=True):
    """Delete the row of an offer that has no permit, so that the attempt can be reserved under a real claim."""

    reservation: str


class ConfirmOffer(Struct, frozen=True):
    """The cluster has a permit for this fenced or lost offer, so its row is reported like any other."""

    reservation: str


class Adopt(Struct, frozen=True):
    """Create the row of work that another worker launched. It has no permit to consume."""

    binding: Binding
    kind: KindName
    receipt: Receipt
    claim: Claim | None = None


class Consume(Struct, frozen=True):
    """Consume a granted permit. The row cannot verify the grant; `Invocation` sends this only after receiving one.

    Attributes:
        incarnation: the incarnation that wants to launch.
        waited_s: the time since the first permit request, including suspension.
        limit_s: the wait after which the grant has expired.
    """

    incarnation: str
    token: int
    waited_s: float
    limit_s: float


class Fence(Struct, frozen=True):
    """Close an unconsumed row, so that it can never launch."""

    why: str
    permit_known: bool = False


class RecordPermit(Struct, frozen=True):
    """Record whether a fenced row has a permit to return. With False, the worker asks the owner again."""

    exists: bool


class StoreReceipt(Struct, frozen=True):
    """The engine accepted the work."""

    receipt: Receipt


class StoreOutcome(Struct, frozen=True):
    """The engine reported a definite result.

    Attributes:
        was_submitted: False withdraws a receipt that was stored in advance.
    """

    outcome: Outcome
    was_submitted: bool = True


class RecordStop(Struct, frozen=True):
    """The owner committed a cancellation of this attempt."""


class RecordHistory(Struct, frozen=True):
    """Replace the row's `history`."""

    history: dict[str, str]


class MarkLost(Struct, frozen=True):
    """Mark the outcome as unobservable, or add new evidence to an acknowledged lost row.

    Attributes:
        alive: the work has running processes.
        quiet: the host proves that the work is not running and cannot start.
        outcome: of interrupted work; see `outcome_command`.
        process_exited: as in `LedgerRow`.
        never_launched: as in `LedgerRow`.
    """

    evidence: str
    alive: bool = False
    quiet: bool = False
    outcome: Outcome | None = None
    process_exited: bool = False
    never_launched: bool = False


class AcknowledgeAccept(Struct, frozen=True):
    """The owner answered the `Accept` report."""


class Acknowledge(Struct, frozen=True):
    """The owner gave a final answer to the row's last report."""

    answer: str


class ExtendRetention(Struct, frozen=True):
    """Restart the row's retention period, because the owner still has the run."""


class RecordEviction(Struct, frozen=True):
    """The attempt's output was deleted to free disk space."""


Command = (
    Reserve
    | DiscardOffer
    | ConfirmOffer
    | Adopt
    | Consume
    | Fence
    | RecordPermit
    | StoreReceipt
    | StoreOutcome
    | RecordStop
    | RecordHistory
    | MarkLost
    | AcknowledgeAccept
    | Acknowledge
    | RecordEviction
    | ExtendRetention
)


class Reason(Enum):
    """Why a command changed nothing."""

    ILLEGAL_MOVE = "illegal_move"  # the row's state does not allow it
    OTHER_INCARNATION = "other_incarnation"  # another process reserved the attempt
    GRANT_EXPIRED = "grant_expired"  # the permit is too old to use
    SETTLED = "settled"  # the row is already acknowledged
    NOT_OFFERED = "not_offered"  # the row has a permit, or belongs to another reservation


class Done(Struct, frozen=True):
    """The command was applied."""


class Denied(Struct, frozen=True):
    """The command changed nothing."""

    reason: Reason
    state: RowState | None


Decision = Done | Denied

# (state, command) -> next state. A pair that is not listed is denied.
TRANSITIONS: Final = frozendict[tuple[RowState | None, type[Command]], RowState](
    {
        # Only an attempt without a row can be reserved, so an assignment that arrives twice starts nothing new.
        # A consumed row is deleted only once the cluster no longer has its attempt (`retention.py`).
        (None, Reserve): RowState.RESERVED,
        # Another worker submitted adopted work. Its row starts past `Consume`, so this worker cannot launch it again.
        (None, Adopt): RowState.ACCEPTED,
        # `Consume` and `Fence` both need `reserved`, so only the first succeeds. A fence thus proves "never launched".
        (RowState.RESERVED, Consume): RowState.CONSUMED,
        (RowState.RESERVED, Fence): RowState.FENCED,
        (RowState.RESERVED, RecordStop): RowState.FENCED,
        (RowState.RESERVED, MarkLost): RowState.LOST,
        # From here on the work may be running. A stop request is only recorded: the engine must confirm the stop.
        (RowState.CONSUMED, StoreReceipt): RowState.ACCEPTED,
        (RowState.CONSUMED, StoreOutcome): RowState.ENDED,
        (RowState.CONSUMED, RecordStop): RowState.CONSUMED,
        (RowState.CONSUMED, MarkLost): RowState.LOST,
        (RowState.ACCEPTED, AcknowledgeAccept): RowState.ACCEPTED,
        (RowState.ACCEPTED, StoreOutcome): RowState.ENDED,
        (RowState.ACCEPTED, RecordStop): RowState.ACCEPTED,
        (RowState.ACCEPTED, RecordHistory): RowState.ACCEPTED,
        (RowState.ACCEPTED, MarkLost): RowState.LOST,
        # `ended` and `fenced` are final, because the owner may start the next attempt once either is reported.
        (RowState.ENDED, AcknowledgeAccept): RowState.ENDED,
        (RowState.ENDED, Acknowledge): RowState.ENDED,
        (RowState.ENDED, ExtendRetention): RowState.ENDED,
        (RowState.ENDED, RecordEviction): RowState.ENDED,
        (RowState.FENCED, RecordStop): RowState.FENCED,
        (RowState.FENCED, RecordPermit): RowState.FENCED,
        (RowState.FENCED, Acknowledge): RowState.FENCED,
        (RowState.FENCED, ExtendRetention): RowState.FENCED,
        # `lost` is not final: a result or a proof of stop may still be found.
        (RowState.LOST, StoreOutcome): RowState.ENDED,
        (RowState.LOST, MarkLost): RowState.LOST,
        (RowState.LOST, RecordStop): RowState.LOST,
        (RowState.LOST, AcknowledgeAccept): RowState.LOST,
        (RowState.LOST, Acknowledge): RowState.LOST,
        (RowState.LOST, ExtendRetention): RowState.LOST,
        (RowState.LOST, RecordEviction): RowState.LOST,
        # These apply only while the row is `offered`, which `Consume` clears. So no launch is ever forgotten.
        (RowState.RESERVED, DiscardOffer): RowState.DISCARDED,
        (RowState.FENCED, DiscardOffer): RowState.DISCARDED,
        (RowState.LOST, DiscardOffer): RowState.DISCARDED,
        (RowState.FENCED, ConfirmOffer): RowState.FENCED,
        (RowState.LOST, ConfirmOffer): RowState.LOST,
    }
)


def step(row: LedgerRow | None, command: Command, *, now_ms: int) -> tuple[LedgerRow | None, Decision]:
    """Apply a command to a row (None if it does not exist); return the resulting row and the decision.

    A denied command leaves the row unchanged.
    """
    state = None if row is None or row.state is RowState.DISCARDED else row.state
    next_state = TRANSITIONS.get((state, type(command)))
    if next_state is None:
        return row, Denied(Reason.ILLEGAL_MOVE, state)
    if row is None or state is None:
        assert isinstance(command, Reserve | Adopt), "only Reserve and Adopt create a row"
        return _new_row(command, next_state, now_ms), Done()

    reason = _offer_denial_reason(row, command) or _denial_reason(row, command)
    if reason is not None:
        return row, Denied(reason, state)
    if state is RowState.LOST and isinstance(command, StoreOutcome | MarkLost):
        # The owner has not seen this evidence. Clearing the acknowledgement makes the worker report the row again.
        row = replace(row, answer=None, answered_ms=None)
    row = replace(row, state=next_state)
    return _update_fields(row, command, now_ms), Done()


def outcome_command(outcome: Outcome) -> StoreOutcome | MarkLost:
    """Return the command that stores the outcome of work that has stopped.

    Work without a definite result may have had its effect. Stored as a failure, it could be retried and so run twice.
    It is stored as lost but provably stopped instead, which every release reads as neither a success nor a failure.
    Only a webhook is then sent again. The proof is the engine's, which returns no `Outcome` while work may be running.
    """
    if outcome.reason == RESULT_LOST:
        return MarkLost(outcome.evidence, quiet=True)
    if outcome.is_interrupted:  # the outcome is kept, because the report gives its `result` and time
        return MarkLost(outcome.evidence, quiet=True, outcome=outcome)
    return StoreOutcome(outcome)


def must_sync(row: LedgerRow | None, command: Command) -> bool:
    """Return whether a command must be durable before anything acts on it. `row` is the row after the command.

    Most must. If a power loss undid a `Consume`, for example, the ledger would show launched work as never launched.
    """
    if isinstance(command, StoreReceipt | StoreOutcome):
        # A power loss that undoes these leaves the row consumed, so nothing is launched again. If it also ends the
        # work, the cluster keeps a reported result or records an unknown one. A pod or remote job survives it, and the
        # next incarnation continues from the row: a missing pod without a receipt is reported as never started.
        # An in-process task's receipt must be durable too, and is, because it shares the commit of its `Consume`.
        return row is None or row.kind not in _ENDS_WITH_HOST
    # If a power loss undoes one of these, the worker repeats a report or a fence, which has no effect.
    return not isinstance(command, Acknowledge | AcknowledgeAccept | DiscardOffer)


def _new_row(command: Reserve | Adopt, state: RowState, now_ms: int) -> LedgerRow:
    """Return the first version of a row."""
    row = LedgerRow(
        binding=command.binding, reservation="", reserved_ms=now_ms, kind=command.kind, claim=command.claim, state=state
    )
    if isinstance(command, Reserve):
        return replace(
            row,
            reservation=command.reservation,
            host=command.host,
            isolated_task=command.isolated_task,
            offered=command.offered,
        )
    # Another worker consumed the permit and launched the work. Only its result is left to report.
    receipt = command.receipt
    return replace(row, permit_known=True, consumed_ms=receipt.started_ms, receipt=receipt, accept_answered=True)


def _offer_denial_reason(row: LedgerRow, command: Command) -> Reason | None:
    """Deny a command about an offer unless the row is still that offer. A lost row may otherwise have launched."""
    if type(command) is not DiscardOffer and type(command) is not ConfirmOffer:
        return None
    is_that_offer = row.offered and row.reservation == command.reservation
    return None if is_that_offer else Reason.NOT_OFFERED


def _denial_reason(row: LedgerRow, command: Command) -> Reason | None:
    """Return the reason to deny a command that `TRANSITIONS` allows, if there is one."""
    is_acknowledged = row.answer is not None
    if _requires_acknowledged_row(row, command):
        if not is_acknowledged:
            return Reason.ILLEGAL_MOVE
    elif is_acknowledged:
        # The owner has this row's final report, and would never learn of the change.
        return Reason.SETTLED

    if isinstance(command, Consume):
        # A permit is valid for one process. A successor cannot even tell its age, which only that process measured.
        if command.incarnation != row.binding.incarnation:
            return Reason.OTHER_INCARNATION
        # Once a permit has expired, an operator may attest that the attempt is stopped. It must not start after that.
        # The sync that follows can stall, so `Invocation` and the engine check the age again before the launch.
        if command.waited_s > command.limit_s:
            return Reason.GRANT_EXPIRED

    if isinstance(command, RecordStop) and row.state is RowState.LOST:
        # Only a remote job or a pod can still be sent a stop. Recording one for other lost work would report its late
        # result as the effect of a stop that it never received.
        is_remote_job = row.claim is not None
        if not is_remote_job and row.kind != "pod":
            return Reason.ILLEGAL_MOVE
    return None


def _requires_acknowledged_row(row: LedgerRow, command: Command) -> bool:
    """Return whether a command applies only after the row's acknowledgement. All others apply only before it."""
    if isinstance(command, ExtendRetention | RecordEviction):
        return True  # retention starts at the acknowledgement
    # A lost row does not change while its report is pending. The answer to that report would be taken for an answer to
    # the new evidence, which would then never be sent. The worker rechecks the row once it is acknowledged.
    # `RecordStop` changes no pending report. It is listed because lost work can be cancelled after the
    # acknowledgement. Denying it until then loses nothing, because the owner repeats its stop request.
    return row.state is RowState.LOST and isinstance(command, StoreOutcome | MarkLost | RecordStop)


def _update_fields(row: LedgerRow, command: Command, now_ms: int) -> LedgerRow:  # noqa: C901, PLR0911, PLR0912 - one case per command
    """Copy a command's data into the row. `step` has already allowed the command and set the new state."""
    match command:  # the steps of a normal run come first, because cases are tried in order
        case Consume():
            return replace(row, token=command.token, permit_known=True, consumed_ms=now_ms, offered=False)
        case StoreReceipt():
            return replace(row, receipt=command.receipt)
        case StoreOutcome():
            # A receipt that was stored in advance would report refused work as started.
            receipt = row.receipt if command.was_submitted else None
            return replace(row, outcome=command.outcome, receipt=receipt)
        case Acknowledge():
            if row.outcome is not None and row.outcome.returned is not UNSET:
                row = replace(row, outcome=replace(row.outcome, returned=UNSET))  # the row stays for days
            return replace(row, answer=command.answer, answered_ms=now_ms)
        case Reserve() | Adopt():
            raise AssertionError("Reserve and Adopt never apply to an existing row")
        case Fence():
            offered = row.offered and not command.permit_known
            return replace(row, evidence=command.why[:MAX_EVIDENCE], permit_known=command.permit_known, offered=offered)
        case DiscardOffer():
            return row
        case ConfirmOffer():
            return replace(row, permit_known=True, offered=False)
        case RecordPermit():
            # This only selects the next report. The row is fenced, so neither value allows a launch.
            return replace(row, permit_known=command.exists)
        case RecordStop():
            if row.stop_noted_ms is not None:
                return row  # the owner repeats a stop request until it is confirmed; keep the time of the first
            return replace(row, stop_noted_ms=now_ms, offered=False)  # only a permitted attempt gets a stop request
        case MarkLost():
            # This overwrites `quiet`, so callers must preserve a proof of stop. `recovery.recheck_lost` sends nothing
            # weaker for a quiet row, and callers that repeat a report keep the flag. A concurrent `MarkLost` is denied,
            # because storing the proof leaves the row unacknowledged.
            evidence = command.evidence[:MAX_EVIDENCE]
            outcome = command.outcome or row.outcome  # a repeated proof of stop must not erase an interruption
            row = replace(row, process_exited=row.process_exited or command.process_exited)
            row = replace(row, never_launched=row.never_launched or command.never_launched)
            return replace(row, evidence=evidence, alive=command.alive, quiet=command.quiet, outcome=outcome)
        case RecordHistory():
            return replace(row, history=command.history)
        case AcknowledgeAccept():
            return replace(row, accept_answered=True)
        case ExtendRetention():
            return replace(row, answered_ms=now_ms)
        case RecordEviction():
            if row.outcome is None:
                return row  # a lost row, whose output is already reported as possibly missing
            return replace(row, outcome=replace(row.outcome, output_loss=EVICTED))
        case _:
            assert_never(command)
