"""The state machine of a ledger row. Its transition table prevents a second submission of an attempt.

The functions are pure; `ledger/ledger.py` loads and stores the rows.
"""

from enum import Enum
from types import MappingProxyType
from typing import Final, assert_never

from msgspec import Struct
from msgspec.structs import replace

from fencepost.manual import cite
from fencepost.worker.ledger.lineage import Host
from fencepost.worker.outcome import RESULT_LOST, Outcome, Receipt
from fencepost.worker.protocol import Binding, Claim
from fencepost.worker.protocol.kinds import TARGET_KINDS
from fencepost.worker.protocol.slots import KindName

Key = tuple[str, int]
"""A run ID and an attempt number."""

MAX_EVIDENCE: Final = 1024
_ENDS_WITH_HOST: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if not row.runs_elsewhere)
EVICTED: Final = (
    f"the output was evicted to make room on the worker's disk; see {cite('docs/jobs/job-logs.md')} to keep more"
)


class RowState(Enum):
    """An attempt's progress on this worker."""

    RESERVED = "reserved"  # stored before the permit is requested
    CONSUMED = "consumed"  # the permit is used; the work may have been submitted
    ACCEPTED = "accepted"  # the engine's receipt is stored
    ENDED = "ended"  # a definite result is stored
    FENCED = "fenced"  # never consumed, and never will be
    LOST = "lost"  # the result is unknown: it cannot be observed any more, or the work was interrupted


class LedgerRow(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The durable state of one attempt. Field names are part of the stored format.

    Attributes:
        binding: the claim's binding, which names the incarnation that reserved it.
        reservation: the idempotency key of the permit request.
        kind: selects the engine after a restart. A newer release may have stored an unknown kind.
        host: where the attempt was reserved and launched, if known.
        claim: for a remote job, the result of `claim_to_store`.
        permit_known: the owner confirmed that a permit exists.
        token: the fencing token of the consumed permit.
        accept_answered: the owner has answered the `Accept` report.
        stop_noted_ms: when a cancellation was recorded; later completion is reported as a confirmed stop.
        evidence: why the row was fenced or lost.
        alive: the work had running processes when it was lost.
        quiet: the host proved that the work is not running and cannot start.
        answer: the final answer to the last report; None while the report is pending.
        answered_ms: when that answer arrived, or when the owner last confirmed that it still has the run.
        isolated_task: the work is a task under a keeper. Its `kind` is `command`, so that version 0.1, which ignores
            this field, resumes it instead of reporting it dead.
        history: observations that a pod's final status may no longer show, by subject. Reported if it has no result.
        fingerprint: only in a compact row, a checksum of the original binding.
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

    @property
    def is_compact(self) -> bool:
        """Whether most fields are blank (see `compact`)."""
        return self.fingerprint is not None


class Reserve(Struct, frozen=True):
    """Create the row, before its permit is requested. The fields are as in `LedgerRow`."""

    binding: Binding
    reservation: str
    kind: KindName = "command"
    host: Host | None = None
    claim: Claim | None = None
    isolated_task: bool = False


class Adopt(Struct, frozen=True):
    """Create the row of work that another worker launched. It has no permit to consume."""

    binding: Binding
    kind: KindName
    receipt: Receipt
    claim: Claim | None = None


class Consume(Struct, frozen=True):
    """Consume a granted permit.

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
    """The owner has answered whether a permit exists for a fenced row."""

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
    """

    evidence: str
    alive: bool = False
    quiet: bool = False
    outcome: Outcome | None = None


def outcome_command(outcome: Outcome) -> StoreOutcome | MarkLost:
    """Return the command that stores an outcome.

    Interrupted work is stored as lost but provably stopped. Every release reads such a row, and its report, as neither
    a success nor a failure to retry.
    """
    if outcome.reason == RESULT_LOST:
        return MarkLost(outcome.evidence, quiet=True)
    return MarkLost(outcome.evidence, quiet=True, outcome=outcome) if outcome.is_interrupted else StoreOutcome(outcome)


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

    ILLEGAL_MOVE = "illegal_move"
    OTHER_INCARNATION = "other_incarnation"
    GRANT_EXPIRED = "grant_expired"
    SETTLED = "settled"


class Done(Struct, frozen=True):
    """The command was applied."""


class Denied(Struct, frozen=True):
    """The command changed nothing."""

    reason: Reason
    state: RowState | None


Decision = Done | Denied

_R = RowState
TRANSITIONS: Final = MappingProxyType[tuple[RowState | None, type[Command]], RowState](
    {
        (None, Reserve): _R.RESERVED,
        (None, Adopt): _R.ACCEPTED,
        (_R.RESERVED, Consume): _R.CONSUMED,
        (_R.RESERVED, Fence): _R.FENCED,
        (_R.RESERVED, RecordStop): _R.FENCED,
        (_R.RESERVED, MarkLost): _R.LOST,
        (_R.CONSUMED, StoreReceipt): _R.ACCEPTED,
        (_R.CONSUMED, StoreOutcome): _R.ENDED,
        (_R.CONSUMED, RecordStop): _R.CONSUMED,
        (_R.CONSUMED, MarkLost): _R.LOST,
        (_R.ACCEPTED, AcknowledgeAccept): _R.ACCEPTED,
        (_R.ACCEPTED, StoreOutcome): _R.ENDED,
        (_R.ACCEPTED, RecordStop): _R.ACCEPTED,
        (_R.ACCEPTED, RecordHistory): _R.ACCEPTED,
        (_R.ACCEPTED, MarkLost): _R.LOST,
        (_R.ENDED, AcknowledgeAccept): _R.ENDED,
        (_R.ENDED, Acknowledge): _R.ENDED,
        (_R.ENDED, ExtendRetention): _R.ENDED,
        (_R.ENDED, RecordEviction): _R.ENDED,
        (_R.FENCED, RecordStop): _R.FENCED,
        (_R.FENCED, RecordPermit): _R.FENCED,
        (_R.FENCED, Acknowledge): _R.FENCED,
        (_R.FENCED, ExtendRetention): _R.FENCED,
        (_R.LOST, StoreOutcome): _R.ENDED,
        (_R.LOST, MarkLost): _R.LOST,
        (_R.LOST, RecordStop): _R.LOST,
        (_R.LOST, AcknowledgeAccept): _R.LOST,
        (_R.LOST, Acknowledge): _R.LOST,
        (_R.LOST, ExtendRetention): _R.LOST,
        (_R.LOST, RecordEviction): _R.LOST,
    }
)


def step(row: LedgerRow | None, command: Command, *, now_ms: int) -> tuple[LedgerRow | None, Decision]:
    """Apply a command to a row (None if it does not exist); return the resulting row and the decision.

    Pure. Denies moves outside `TRANSITIONS` and most changes to an acknowledged row. A late outcome or new evidence
    for a lost row requires its acknowledgement and clears it, so that the row is reported again.
    """
    state = row.state if row is not None else None
    target = TRANSITIONS.get((state, type(command)))
    if target is None:
        return row, Denied(Reason.ILLEGAL_MOVE, state)
    if row is None:
        assert isinstance(command, Reserve | Adopt), "only these make a row"
        return _new_row(command, target, now_ms), Done()
    # New evidence waits until the previous report is acknowledged, so that the two answers cannot be confused.
    is_lost = state is RowState.LOST
    is_update = is_lost and isinstance(command, StoreOutcome | MarkLost)
    needs_answer = isinstance(command, ExtendRetention | RecordEviction) or (
        is_lost and isinstance(command, RecordStop)
    )
    if (row.answer is not None) is not (is_update or needs_answer):
        return row, Denied(Reason.SETTLED if row.answer is not None else Reason.ILLEGAL_MOVE, state)
    if is_update:
        row = replace(row, answer=None, answered_ms=None)
    refusal = _denial_reason(row, command)
    if refusal is not None:
        return row, Denied(refusal, state)
    return _update_fields(replace(row, state=target), command, now_ms), Done()


def must_sync(row: LedgerRow | None, command: Command) -> bool:
    """Return whether a command must be durable before anything acts on it. `row` is the row after the command.

    If a power loss undoes an acknowledgement, the report is repeated. If one undoes the receipt or result of work that
    ends with the host, the row is still consumed, and the cluster has the result or records an unknown outcome.
    """
    if isinstance(command, StoreReceipt | StoreOutcome):
        return row is None or row.kind not in _ENDS_WITH_HOST
    return not isinstance(command, Acknowledge | AcknowledgeAccept)


def _new_row(command: Reserve | Adopt, state: RowState, now_ms: int) -> LedgerRow:
    row = LedgerRow(
        binding=command.binding, reservation="", reserved_ms=now_ms, kind=command.kind, claim=command.claim, state=state
    )
    if isinstance(command, Reserve):
        return replace(row, reservation=command.reservation, host=command.host, isolated_task=command.isolated_task)
    receipt = command.receipt
    return replace(row, permit_known=True, consumed_ms=receipt.started_ms, receipt=receipt, accept_answered=True)


def _denial_reason(row: LedgerRow, command: Command) -> Reason | None:
    """Return the reason to deny a command that the transition table allows, if there is one.

    Denies consuming an expired or another incarnation's permit, and stopping lost work that is not remote or a pod.
    """
    if isinstance(command, RecordStop) and row.state is RowState.LOST and row.claim is None and row.kind != "pod":
        return Reason.ILLEGAL_MOVE  # only a remote job or a pod can still be stopped
    if not isinstance(command, Consume):
        return None
    if command.incarnation != row.binding.incarnation:
        return Reason.OTHER_INCARNATION
    return Reason.GRANT_EXPIRED if command.waited_s > command.limit_s else None


def _update_fields(row: LedgerRow, command: Command, now_ms: int) -> LedgerRow:  # noqa: C901, PLR0911, PLR0912 - one line per command
    """Return the row with the data of an already validated command applied."""
    match command:  # the steps of a normal run come first, because cases are tried in order
        case Consume():
            return replace(row, token=command.token, permit_known=True, consumed_ms=now_ms)
        case StoreReceipt():
            return replace(row, receipt=command.receipt)
        case StoreOutcome():
            return replace(row, outcome=command.outcome, receipt=row.receipt if command.was_submitted else None)
        case Acknowledge():
            return replace(row, answer=command.answer, answered_ms=now_ms)
        case Reserve() | Adopt():
            raise AssertionError("these only make a row")
        case Fence(why=why, permit_known=known):
            return replace(row, evidence=why[:MAX_EVIDENCE], permit_known=known)
        case RecordPermit(exists=exists):
            return replace(row, permit_known=exists)
        case RecordStop():
            return row if row.stop_noted_ms is not None else replace(row, stop_noted_ms=now_ms)
        case MarkLost(evidence=evidence, alive=alive, quiet=quiet):
            outcome = command.outcome or row.outcome
            return replace(row, evidence=evidence[:MAX_EVIDENCE], alive=alive, quiet=quiet, outcome=outcome)
        case RecordHistory(history=history):
            return replace(row, history=history)
        case AcknowledgeAccept():
            return replace(row, accept_answered=True)
        case ExtendRetention():
            return replace(row, answered_ms=now_ms)
        case RecordEviction():
            return replace(row, outcome=row.outcome and replace(row.outcome, output_loss=EVICTED))
        case _:
            assert_never(command)
