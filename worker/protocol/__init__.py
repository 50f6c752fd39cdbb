"""The messages between a worker and the owner. This package is the only worker code that the runner imports.

Bodies are JSON, or msgpack with `Content-Type: application/msgpack` (docs/reference/http-api.md). Every mutating
request has at most `MAX_ITEMS` items and gets one `Answer` per item, in order. Timestamps are Unix milliseconds. Either
side may run a newer release; an item that the other cannot read must not affect the rest (cluster/DESIGN.md, Versions).
"""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.worker.protocol.adoption import MAX_ADOPTIONS
from fencepost.worker.protocol.adoption import Orphan as Orphan
from fencepost.worker.protocol.adoption import PodSummary as PodSummary
from fencepost.worker.protocol.adoption import Sighting as Sighting
from fencepost.worker.protocol.claims import NOTIFICATION_PREFIX as NOTIFICATION_PREFIX
from fencepost.worker.protocol.claims import Binding as Binding
from fencepost.worker.protocol.claims import Claim as Claim
from fencepost.worker.protocol.claims import Id as Id
from fencepost.worker.protocol.declarations import Declarations
from fencepost.worker.protocol.history import HistoryMark, Witnessed
from fencepost.worker.protocol.kinds import kind_of as kind_of
from fencepost.worker.protocol.left_out import BlockedLoop, LeftOut
from fencepost.worker.protocol.offers import MAX_OFFERS, OfferRequest, Offers
from fencepost.worker.protocol.resources import Resources
from fencepost.worker.protocol.returned import Returned
from fencepost.worker.protocol.slots import MAX_POOLS, MAX_SLOTS, KindName, Places, Taken
from fencepost.worker.protocol.targets import IDEMPOTENT_EXTENSION as IDEMPOTENT_EXTENSION
from fencepost.worker.protocol.targets import LARGEST as LARGEST
from fencepost.worker.protocol.targets import MAX_SECRETS as MAX_SECRETS
from fencepost.worker.protocol.targets import NAME_PATTERN as NAME_PATTERN
from fencepost.worker.protocol.targets import CommandTarget as CommandTarget
from fencepost.worker.protocol.targets import Endpoint as Endpoint
from fencepost.worker.protocol.targets import Name as Name
from fencepost.worker.protocol.targets import Ordinal as Ordinal
from fencepost.worker.protocol.targets import PodTarget as PodTarget
from fencepost.worker.protocol.targets import RemoteTarget as RemoteTarget
from fencepost.worker.protocol.targets import SecretName as SecretName
from fencepost.worker.protocol.targets import SharedDefaults as SharedDefaults
from fencepost.worker.protocol.targets import Target as Target
from fencepost.worker.protocol.targets import TaskTarget as TaskTarget
from fencepost.worker.protocol.targets import Value as Value
from fencepost.worker.protocol.targets import WebhookTarget as WebhookTarget
from fencepost.worker.protocol.task_form import TaskForm
from fencepost.worker.protocol.worker_pod import WorkerPod
from fencepost.worker.task_policy import MAX_RETRY_IN_MS

VERSION: Final = 1
MAX_ITEMS: Final = 1_000
MAX_BODY_BYTES: Final = 1 << 20
MAX_POLL_S: Final = 5.0
MAX_TAIL_BYTES: Final = 1024
MAX_PIECE_BYTES: Final = 128 * 1024

GRANT_EXPIRY_S: Final = 60.0
"""A permit expires this long after the worker first requested it."""

MAX_RETRY_AFTER_MS: Final = 3_600_000
"""The cap on `Retry-After`, so that a delivery still gets many attempts before its deadline."""

RESOLVED: Final = "resolved"
"""The reason in an `evidence` answer if a pod's attempt is finished or attested, so that the pod may be deleted."""

COPY_HEADER: Final = "Fencepost-Copy"
"""Identifies an instance among workers that share a credential. Each is a separate worker, `CREDENTIAL/COPY`."""
COPY_PATTERN: Final = r"[0-9a-f]{8}"
HOST_PATTERN: Final = r"[A-Za-z0-9][A-Za-z0-9._:/-]{0,252}"
"""A host name, Kubernetes node name or instance ID. It needs no quoting in the commands that are printed with it."""

Count = Annotated[int, Meta(ge=0, le=LARGEST)]
Instant = Annotated[int, Meta(ge=-LARGEST, le=LARGEST)]
ExitCode = Annotated[int, Meta(ge=-(1 << 31), lt=1 << 32)]
Word = Annotated[str, Meta(max_length=64)]  # an enumeration that newer releases may extend
Text = Annotated[str, Meta(max_length=1024)]
HostName = Annotated[str, Meta(max_length=253, pattern=rf"^{HOST_PATTERN}$(?!\n)")]


Phase = Literal["reserved", "consumed", "accepted", "ended", "gone"]


class Held(Struct, frozen=True, omit_defaults=True):
    """An attempt in the worker's ledger whose final report is not yet acknowledged.

    Attributes:
        phase: its ledger phase, or `gone` if an earlier poll listed it and it is no longer held.
        observable: this process can still observe the work or its recorded result.
        unverified: this process has reattached to a pod or remote job, and has not yet seen it running.
    """

    run_id: Id
    attempt: Ordinal
    phase: Word
    observable: bool
    unverified: bool = False


class Poll(Struct, frozen=True):
    """A worker's heartbeat: its identity, held attempts and free capacity.

    Attributes:
        ledger: ledger ID, 128 random bits. It authorizes reports on this ledger's attempts, so it appears only in
            messages between the worker and the voters.
        life: the ledger's durable start counter; the incarnation with the higher value is newer.
        number: message sequence number within this incarnation; older messages are ignored.
        epoch: epoch of the last owner to reply, initially 0; only that owner trusts the absence of a row in `held`.
        slots: number of additional attempts that it can accept.
        held: its attempts; if `since` is not 0, only the changes since the acknowledged poll with that number. A full
            list may continue in the next poll.
        places: total slots by kind and pool; None if it reports only `slots`.
        taken: occupied slots, for `places`.
        pools: the subset of its credential's pools that it serves; None for all.
        wait_s: long-poll timeout, at most `MAX_POLL_S`.
        cluster_id: the ledger's cluster, set by the first poll reply; initially "".
        generation: highest generation that this ledger has seen, initially 0. An owner of another cluster or an earlier
            generation rejects every message with 409.
        serves: target kinds that it can launch (`command`, `webhook`, `task`, `remote`, `pod`); None for all but pods.
        tasks: its registered Python tasks; it is assigned no others.
        leaves: it is shutting down gracefully and accepts no more work.
        extensions: the target fields added after 0.1.0 that this worker supports, each as `KIND.FIELD`, and
            `run.idempotent` if it can honor `idempotent = false`.
        reserve: number of notifications that it can accept beyond `slots`.
        users: the users that its commands may name; None if it is too old to list them.
        witnessed: what its ledger has seen in `generation`; None before release 0.4.
        code_version: equal for workers that have loaded the same code; "" if unknown.
        host: the name or instance ID of its host; None if it is too old to report one.
        sightings: other workers' pods and remote jobs that it has found; None if it cannot adopt any.
        left_out: present if it runs outside Linux.
        blocked_loop: present while it omits its `async def` tasks from `tasks`.
        pod: present if it runs in Kubernetes.
        declared: present if its code declares schedules, and only if `since` is 0.
    """

    version: Count
    incarnation: Id
    ledger: Id
    life: Ordinal
    number: Count
    epoch: Count
    slots: Annotated[int, Meta(ge=0, le=MAX_SLOTS)]
    held: Annotated[list[Held], Meta(max_length=MAX_ITEMS)]
    wait_s: Annotated[float, Meta(ge=0, le=MAX_POLL_S)] = 0.0
    pools: Annotated[list[Id], Meta(max_length=MAX_POOLS)] | None = None
    cluster_id: Id = ""
    generation: Count = 0
    serves: Annotated[list[KindName], Meta(max_length=64)] | None = None
    tasks: Annotated[list[TaskForm], Meta(max_length=MAX_ITEMS)] = []
    since: Count = 0
    places: Places | None = None
    taken: Annotated[list[Taken], Meta(max_length=MAX_ITEMS)] = []
    leaves: bool = False
    extensions: Annotated[list[Word], Meta(max_length=256)] = []
    reserve: Annotated[int, Meta(ge=0, le=MAX_SLOTS)] = 0
    users: Annotated[list[Id], Meta(max_length=MAX_ITEMS)] | None = None
    code_version: Id = ""
    host: HostName | None = None
    witnessed: Witnessed | None = None
    resources: Resources | None = None
    sightings: Annotated[list[Sighting], Meta(max_length=MAX_ADOPTIONS)] | None = None
    left_out: LeftOut | UnsetType = UNSET
    pod: WorkerPod | UnsetType = UNSET
    declared: Declarations | UnsetType = UNSET
    blocked_loop: BlockedLoop | UnsetType = UNSET


class Stop(Struct, frozen=True):
    """A request to stop a Cancelling attempt and confirm that it has stopped."""

    run_id: str
    attempt: int


StreamName = Literal["out", "err"]


class OutputWanted(Struct, frozen=True):
    """A request for an attempt's output from an offset. Respond once, with an `OutputPiece`.

    Attributes:
        id: request ID to echo in the response.
        back: read the chunk that ends at the offset, or at the end of the output if that is earlier.
    """

    id: str
    run_id: str
    attempt: int
    stream: StreamName
    offset: int
    back: bool = False


class PollReply(Struct, frozen=True):
    """Level-triggered: *all* open claims of this incarnation that the poll does not list, and *all* stops of this worker.

    Attributes:
        retired: a human attested this incarnation quiescent; it must launch nothing more.
        relist: the owner has no state from earlier polls; the next poll must list all held attempts.
        urls: the current admission URLs of all voters.
        mark: the owner's position in the history, for `Poll.witnessed`.
        rollback: history was lost; the worker must launch only notifications until the next generation.
        orphans: attempts of lost workers that it may adopt if it finds their work. Offers are repeated periodically.
        adopted: attempts that it has adopted and does not list. It stores them and follows their work.
        resolved: those of the poll's sightings whose attempt is finished or attested, so that the pod may be deleted.
        released: execution IDs of sighted pods that are deleted and stopped, and on which no record depends.
        reads_slot_updates: this owner acts on `Reports.slot_update`, so a freed slot needs no new poll.
        pause_s: the owner has too few connections to hold this poll. Without new work, wait up to this long instead.
        makes_offers: this owner acts on `Reports.offers` and `Reports.permits`.
        allows_pacing: these claims compete for no slot, so the worker may space out its requests.
    """

    version: int
    owner: str
    epoch: int
    cluster_id: str
    generation: int
    claims: list[Claim]
    stops: list[Stop]
    retired: bool = False
    wanted: list[OutputWanted] = []
    relist: bool = False
    urls: list[str] = []
    mark: HistoryMark | None = None
    rollback: bool = False
    orphans: list[Orphan] = []
    adopted: list[Orphan] = []
    resolved: list[Sighting] = []
    reads_slot_updates: bool = False
    pause_s: float = 0.0
    makes_offers: bool = False
    allows_pacing: bool = False
    released: list[str] | UnsetType = UNSET


class PermitRequest(Struct, frozen=True, gc=False):
    """Ask for the one permit of an attempt, after it was reserved durably under `reservation`.

    Attributes:
        offered: the binding is from an offer, so the attempt may not exist, or may be another worker's.
        idempotent: what the task declares in this worker's code, if anything.
    """

    binding: Binding
    reservation: Id
    offered: bool | UnsetType = UNSET
    idempotent: bool | UnsetType = UNSET


class Permits(Struct, frozen=True):
    """Body of POST /v1/permits; `cluster_id` and `generation` as in a poll."""

    version: Count
    number: Count
    items: Annotated[list[PermitRequest], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0


class FenceRequest(Struct, frozen=True):
    """Ask that no permit may ever exist for this attempt."""

    binding: Binding


class Fences(Struct, frozen=True):
    """Body of POST /v1/fences; `cluster_id` and `generation` as in a poll."""

    version: Count
    number: Count
    items: Annotated[list[FenceRequest], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0


class Report(Struct, frozen=True, tag_field="kind", kw_only=True):
    """A worker's report on one attempt, repeated until it gets a final response.

    Attributes:
        incarnation: the incarnation that reserved the attempt, which may differ from the reporting one.
        ledger: identity of the ledger file that the report comes from.
        evidence: description of the evidence from the ledger and the host.
        host: a pod's node, once it has one.
    """

    run_id: Id
    attempt: Ordinal
    incarnation: Id
    ledger: Id
    evidence: Text = ""
    host: HostName | UnsetType = UNSET


class Accept(Report, frozen=True, gc=False, tag="accept", kw_only=True):
    """The engine accepted the work. For a pod, it is repeated with new `evidence` to explain a delay."""

    execution_id: Annotated[str, Meta(max_length=256)]
    started_ms: Instant


class Acceptance(Struct, frozen=True, gc=False):
    """An unacknowledged `Accept`, included in a final report; the owner records it first."""

    execution_id: Annotated[str, Meta(max_length=256)]
    started_ms: Instant


FailureReason = Literal[
    "exit", "raised", "remote", "http", "no_connection", "no_answer", "timeout", "refused", "not_started"
]

RETRY_REQUESTED: Final = "retry_requested"
"""The `failure_kind` of a task that asked for a retry."""
# The values of `Finish.retry_request`.
EXPLICIT: Final = "explicit"
LISTED: Final = "listed"
AFTER_STOP: Final = "after_stop"
CUT_OFF: Final = "cut_off"
"""The `failure_kind` of work that was stopped at a point that it did not choose, and so may have had its effect."""
KILL: Final = "kill"
"""The `stop_cause` of a stop that nothing requested, as for lack of memory."""
KILLED_EXIT_CODES: Final = (137, 143)
"""What a shell or container exits with after SIGKILL and SIGTERM. The owner counts them as cut-offs."""


class Finish(Report, frozen=True, gc=False, tag="finish", kw_only=True):
    """The engine's definite result, observed before any stop request was recorded.

    Attributes:
        accepted: the acceptance, unless an `Accept` was already acknowledged.
        reason: None on success. Otherwise `exit` (command), `raised` (task), `remote` (remote engine), `http` (non-2xx
            response), `no_connection` (the webhook was not sent), `no_answer` (missing or incomplete response),
            `timeout`, `refused` (target rejected before launch) or `not_started` (host out of resources, permit void or
            task not called; always retried).
        tail: for failed work, the end of the output or traceback, or the start of the webhook response; at most
            `MAX_TAIL_BYTES` of UTF-8.
        http_status: webhook response status; None without a response.
        retry_after_ms: delay requested by the response, at most `MAX_RETRY_AFTER_MS`.
        permanent: the failure must not be retried.
        retry_in_ms: the delay that a task chose instead of the backoff.
        retry_excluded: it is `permanent` only because `retry_on` does not list it, or because the task declares
            `idempotent=False` and did not ask for a retry.
        failure_kind: `retry_requested` if a task raised `RetryLater` or, without a stop request, an exception that
            `retry_on` lists. `cut_off` if the work failed otherwise after a timeout, shutdown or eviction, or a signal
            killed it. Absent for other failures and for webhooks.
        forbids_repeat: the task declares `idempotent=False` and did not ask for a retry. This overrides
            `retry_excluded` unless the permit recorded that declaration.
        stop_cause: what cut the work short: `timeout`, `shutdown` or `kill`. It is shown to people, and decides nothing.
        retry_request: how a task asked for a retry: `after_stop` after a stop request, or else `explicit` with only
            `RetryLater`, or `listed` through `retry_on`.
        killed_processes: how many background processes were still running when a command exited, and were killed.
        returned: the value of a job's task that has succeeded and stores its result.
    """

    succeeded: bool
    reason: Annotated[str, Meta(max_length=64, pattern=r"^(?!not_consumed\Z)")] | None = None  # that is a `Forfeit`
    exit_code: ExitCode | None = None
    ended_ms: Instant
    tail: Text = ""
    accepted: Acceptance | None = None
    http_status: Annotated[int, Meta(ge=0, le=999)] | None = None
    retry_after_ms: Annotated[int, Meta(ge=0, le=MAX_RETRY_AFTER_MS)] | None = None
    permanent: bool | UnsetType = UNSET
    retry_in_ms: Annotated[int, Meta(ge=0, le=MAX_RETRY_IN_MS)] | UnsetType = UNSET
    retry_excluded: bool | UnsetType = UNSET
    failure_kind: Word | UnsetType = UNSET
    forbids_repeat: bool | UnsetType = UNSET
    retry_request: Word | UnsetType = UNSET
    stop_cause: Word | UnsetType = UNSET
    killed_processes: Count | UnsetType = UNSET
    returned: Returned | UnsetType = UNSET


WorkResult = Literal["succeeded", "failed", "not_started", "unknown"]
"""What stopped work reported about itself. After a stop request, a reported success may mean that it gave up."""

POSSIBLY_COMPLETE: Final = "possibly_complete"
"""Reason of a Cancelled attempt whose work reported success, or was still in flight."""
PERMANENT: Final = "permanent"
"""Reason of a Failed attempt whose `Finish` was permanent. Never sent, because older voters would store it and retry."""
INTERRUPTED: Final = "interrupted"
"""Reason of a Quiesced attempt that was cut short, and whose work may or may not have finished."""
HOOK: Final = "hook"
"""The `stop_cause` of a task that succeeded, but one of whose hooks then raised, as a failed commit does."""
BACKGROUND: Final = "background"
"""The `stop_cause` of work that reported success before its background processes or asyncio tasks were killed."""


class ConfirmStopped(Report, frozen=True, tag="confirm_stopped", kw_only=True):
    """After a stop request: all of the work has stopped, regardless of its result.

    Attributes:
        consumed: whether the permit was consumed; False means that the attempt was fenced locally.
        result: what the work reported: `succeeded`, `failed`, `not_started` or `unknown`.
        in_flight: a task gave up without a result, but work that it had started may have completed. `result` is then
            `succeeded`, so that every release guards its rerun.
    """

    consumed: bool
    exit_code: ExitCode | None = None
    ended_ms: Instant
    accepted: Acceptance | None = None
    result: Word | UnsetType = UNSET
    in_flight: bool | UnsetType = UNSET


class Forfeit(Report, frozen=True, tag="forfeit"):
    """The same incarnation durably fenced this attempt in its ledger before consuming it."""


class HandOver(Report, frozen=True, tag="hand_over", kw_only=True):
    """The worker is shutting down gracefully and leaves the work running for its next incarnation to adopt.

    Attributes:
        by: the incarnation that is shutting down; `incarnation` is the one that reserved the attempt.
    """

    by: Id


class CannotTell(Report, frozen=True, tag="cannot_tell", kw_only=True):
    """The outcome cannot be observed any more (or the ledger has no row).

    Attributes:
        alive: the worker last saw the job's processes running.
        process_exited: the main process of this task or command has exited, or the worker process that never consumed
            the permit has. Subprocesses and remote work may still be running, so this is no proof of a stop.
        never_launched: the ledger shows that the work never started. It selects advice, and changes no state.
    """

    alive: bool = False
    process_exited: bool | UnsetType = UNSET
    never_launched: bool | UnsetType = UNSET


class Interruption(Struct, frozen=True):
    """Something cut the work short, such as a timeout or shutdown, so it may or may not have finished.

    Attributes:
        result: what the work reported, as in `ConfirmStopped`.
    """

    result: Word
    ended_ms: Instant


class Quiet(Report, frozen=True, tag="quiet", kw_only=True):
    """The host proves that the work is not running and cannot start; its result is unknown.

    Attributes:
        interrupted: the worker saw the work stop, so the attempt is Quiesced whatever its schedule's `on_unknown`.
        in_flight: as in `ConfirmStopped`.
        stop_cause: as in `Finish`, or `hook` if a task's hook raised after its success, or `background` if its
            background processes were killed. `background` prevents a retry.
        never_launched: as in `CannotTell`.
    """

    interrupted: Interruption | UnsetType = UNSET
    stop_cause: Word | UnsetType = UNSET
    in_flight: bool | UnsetType = UNSET
    never_launched: bool | UnsetType = UNSET


AnyReport = Accept | Finish | ConfirmStopped | Forfeit | HandOver | CannotTell | Quiet


class AttemptRef(Struct, frozen=True, gc=False):
    """Names an attempt."""

    run_id: Id
    attempt: Ordinal


class SlotUpdate(Struct, frozen=True):
    """A worker's free capacity, with fields as in `Poll`. It supersedes that of every message with a lower number.

    Attributes:
        unlisted: attempts that are counted in `taken`, but that no poll has listed yet.
    """

    incarnation: Id
    ledger: Id
    slots: Annotated[int, Meta(ge=0, le=MAX_SLOTS)]
    reserve: Annotated[int, Meta(ge=0, le=MAX_SLOTS)]
    taken: Annotated[list[Taken], Meta(max_length=MAX_ITEMS)]
    unlisted: Annotated[list[AttemptRef], Meta(max_length=MAX_ITEMS)] | UnsetType = UNSET


class Reports(Struct, frozen=True):
    """Body of POST /v1/reports; `cluster_id` and `generation` as in a poll.

    Attributes:
        slot_update: lets the command that records these results also claim runs for the slots that they freed.
        permits: requests for offers, in slots that `slot_update` counts as free. That command grants those that it claims.
        offers: asks for the next offers.
    """

    version: Count
    number: Count
    items: Annotated[list[AnyReport], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0
    slot_update: SlotUpdate | UnsetType = UNSET
    permits: Annotated[list[PermitRequest], Meta(max_length=MAX_OFFERS)] | UnsetType = UNSET
    offers: OfferRequest | UnsetType = UNSET


class OutputPiece(Struct, frozen=True):
    """A chunk of output; empty if no more is available.

    Attributes:
        id: ID of the output request.
        offset: byte offset of the chunk; greater than requested if the bytes in between were discarded.
        data: as base64, of at most `MAX_PIECE_BYTES`.
        may_grow: the attempt may still write.
        is_known: the attempt exists in the worker's ledger or on its disk.
        loss: why the stored output is, or may be, incomplete.
    """

    id: Id
    offset: Count
    data: Annotated[str, Meta(max_length=(MAX_PIECE_BYTES + 2) // 3 * 4)]
    may_grow: bool
    is_known: bool
    loss: Text = ""


class Outputs(Struct, frozen=True):
    """Body of POST /v1/outputs; `cluster_id` and `generation` as in a poll."""

    version: Count
    number: Count
    items: Annotated[list[OutputPiece], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0


class Answer(Struct, frozen=True, gc=False):
    """The owner's decision on one item.

    Attributes:
        kind: `granted`, `denied`, `permit_exists`, `fenced`, `recorded`, `evidence` (stored without a state change) or
            `no_such_run`.
        reason: why it was denied, in snake_case. With `evidence`, `resolved` means that a pod is no longer needed.
        token: the fencing token of a granted permit.
        mark: covers `token`, for `Poll.witnessed`.
    """

    kind: Word
    reason: str | None = None
    token: int | None = None
    mark: HistoryMark | UnsetType = UNSET


class Answers(Struct, frozen=True):
    """Reply to permits, fences and reports: one answer per item, in order.

    Attributes:
        permits: the answers to `Reports.permits`. An owner before release 0.7 ignores those requests.
        offers: the reply to `Reports.offers`.
    """

    items: list[Answer]
    permits: list[Answer] | UnsetType = UNSET
    offers: Offers | UnsetType = UNSET


class NotOwner(Struct, frozen=True):
    """Body of a 421 response: the owner, if known, and all known admission URLs."""

    owner: str | None
    urls: list[str]
