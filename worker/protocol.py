"""The messages between a worker and the owner, over the admission listener (docs/design/architecture.md, On the wire).

Bodies are msgspec structs, as JSON by default and as msgpack by `Content-Type: application/msgpack`. Every changing
request is a list of at most `MAX_ITEMS` items with one `Answer` per item, in order. All instants are integers in
milliseconds since the Unix epoch, UTC, and end in `_ms`; lengths of time are in seconds and end in `_s`.
Either side may run a later program. What the other does not know costs itself alone (cluster/DESIGN.md, Versions).
"""

# ruff: noqa: PLC0414 -- `X as X` re-exports the target types, which are part of the protocol

from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from fencepost.worker.places import MAX_PLACES, MAX_POOLS, KindName, Places, Taken
from fencepost.worker.targets import LARGEST as LARGEST
from fencepost.worker.targets import MAX_SECRETS as MAX_SECRETS
from fencepost.worker.targets import NAME_PATTERN as NAME_PATTERN
from fencepost.worker.targets import CommandTarget as CommandTarget
from fencepost.worker.targets import Endpoint as Endpoint
from fencepost.worker.targets import Name as Name
from fencepost.worker.targets import Ordinal as Ordinal
from fencepost.worker.targets import RemoteTarget as RemoteTarget
from fencepost.worker.targets import SecretName as SecretName
from fencepost.worker.targets import Target as Target
from fencepost.worker.targets import TaskTarget as TaskTarget
from fencepost.worker.targets import Value as Value
from fencepost.worker.targets import WebhookTarget as WebhookTarget
from fencepost.worker.targets import kind_of as kind_of
from fencepost.worker.task_form import TaskForm

VERSION: Final = 1
MAX_ITEMS: Final = 1_000
MAX_BODY_BYTES: Final = 1 << 20
MAX_POLL_S: Final = 5.0
MAX_TAIL_BYTES: Final = 1024
MAX_PIECE_BYTES: Final = 128 * 1024

GRANT_EXPIRY_S: Final = 60.0
"""A worker drops a grant that comes later than this after its first ask, so an unused permit is void by then."""

MAX_RETRY_AFTER_MS: Final = 3_600_000
"""A worker reports a longer `Retry-After` as this: a delivery is tried many times before its deadline."""

COPY_HEADER: Final = "Fencepost-Copy"
"""Names one of several workers that share a credential: each is a worker of its own, called `CREDENTIAL/COPY`."""
COPY_PATTERN: Final = r"[0-9a-f]{8}"

Count = Annotated[int, Meta(ge=0, le=LARGEST)]
Instant = Annotated[int, Meta(ge=-LARGEST, le=LARGEST)]
ExitCode = Annotated[int, Meta(ge=-(1 << 31), lt=1 << 32)]
Id = Annotated[str, Meta(max_length=64)]
Word = Annotated[str, Meta(max_length=64)]  # one of several, of which a later program may know more
Text = Annotated[str, Meta(max_length=1024)]


class Binding(Struct, frozen=True, gc=False, forbid_unknown_fields=True):
    """All that a claim binds an attempt to; a permit is granted only to exactly the stored one.

    Its numbers have no upper limit of their own: one that is not exactly the stored one is denied, whatever it is.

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


class Claim(Struct, frozen=True):
    """An open claim as the owner lists it to its worker.

    Attributes:
        schedule: the schedule's name (its id is in the binding).
        scheduled_for: text for FENCEPOST_SCHEDULED_FOR: the occurrence's instant, or the trigger instant of a manual run.
        idempotency_key: lower-case hex sha256 of schedule_id and occurrence.
        not_before_ms: no permit is granted before this instant.
        endpoint: where a webhook or a remote job goes; None for other work.
    """

    binding: Binding
    schedule: str
    scheduled_for: str
    idempotency_key: str
    target: Target
    not_before_ms: int
    endpoint: Endpoint | None = None


Phase = Literal["reserved", "consumed", "accepted", "ended", "gone"]


class Held(Struct, frozen=True):
    """One attempt that the worker's ledger has a row for and whose last report was not finally answered.

    Attributes:
        phase: how far its own row has come (`Phase`); `gone`: an earlier poll listed it, and it is held no more.
        observable: this process can still see the work (or its recorded end).
    """

    run_id: Id
    attempt: Ordinal
    phase: Word
    observable: bool


class Poll(Struct, frozen=True):
    """A worker's contact: what it is, what it holds, what it has room for.

    Attributes:
        ledger: identity of its ledger, 128 random bits. Whoever shows it speaks for the attempts that this ledger began, so it
            stands in messages between worker and voters, and nowhere else.
        life: counts the starts of this ledger, durably: of two incarnations of one ledger the higher is the newer.
        number: grows with every message of this incarnation; an older one is ignored.
        epoch: of the owner that replied last, 0 before; only that owner trusts the absence of a row in `held`.
        slots: how many more attempts it would take now.
        held: what it holds; if `since` is not 0, only what of that has changed since the answered poll of that number.
            A full list may go on in the next poll.
        places: how many it takes at once, by kind and pool; None if it tells only `slots`.
        taken: what is at work there, for `places`.
        pools: those that this process serves, of those that its credential is for; None for all of them.
        wait_s: how long the owner may hold the reply back if nothing is new, at most `MAX_POLL_S`.
        cluster_id: the cluster that this ledger belongs to: that of its first answered poll; "" before.
        generation: the highest one that an owner named to this ledger, 0 before the first. An owner of another
            cluster, or of an earlier generation, refuses each message (409).
        serves: the kinds of target that this process can launch, by name: `command`, `webhook`, `task`, `remote`; None for all that there are.
        tasks: the Python functions that its program has; no other is offered to it.
        leaves: this process ends as planned, and takes nothing more.
        extensions: the target fields added after 0.1.0 that this worker supports, each as `KIND.FIELD`.
    """

    version: Count
    incarnation: Id
    ledger: Id
    life: Ordinal
    number: Count
    epoch: Count
    slots: Annotated[int, Meta(ge=0, le=MAX_PLACES)]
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


class Stop(Struct, frozen=True):
    """An attempt of this worker that is Cancelling: stop it, if it is alive, and report that."""

    run_id: str
    attempt: int


StreamName = Literal["out", "err"]


class OutputWanted(Struct, frozen=True):
    """Somebody wants to read what an attempt of this worker wrote, from an offset on: answer it once, with a piece.

    Attributes:
        id: names the question in its answer.
        back: the piece that ends at the offset instead, or at the end of the output if that comes before.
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
        relist: this owner does not know what earlier polls listed: the next one lists all that is held.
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


class PermitRequest(Struct, frozen=True, gc=False):
    """Ask for the one permit of an attempt, after it was reserved durably under `reservation`."""

    binding: Binding
    reservation: Id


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
    """What a worker reports of one attempt; repeated until it is answered for good.

    Attributes:
        incarnation: the process life that reserved the attempt (not always the one that reports).
        ledger: identity of the ledger file that the report comes from.
        evidence: what the ledger and the host prove, in words.
    """

    run_id: Id
    attempt: Ordinal
    incarnation: Id
    ledger: Id
    evidence: Text = ""


class Accept(Report, frozen=True, gc=False, tag="accept", kw_only=True):
    """The engine accepted the work."""

    execution_id: Annotated[str, Meta(max_length=256)]
    started_ms: Instant


class Acceptance(Struct, frozen=True, gc=False):
    """An acceptance inside the report of an end, if no `Accept` was answered before; the owner records it first."""

    execution_id: Annotated[str, Meta(max_length=256)]
    started_ms: Instant


FailureReason = Literal["exit", "raised", "remote", "http", "no_answer", "timeout", "refused", "not_started"]


class Finish(Report, frozen=True, gc=False, tag="finish", kw_only=True):
    """The engine's definite result, observed before any stop was noted.

    Attributes:
        accepted: the acceptance, unless an `Accept` was answered before.
        reason: None on success; else `exit` (of a command), `raised` (by a task), `remote` (as a remote engine
            says), `http` (an answer that is no 2xx), `no_answer` (none, or
            not all of it), `timeout`, `refused` (nothing was started or sent, for what it asks for), or `not_started` (nor
            was it then, since its host had no room for it or its permit was void: it is tried again in any case).
        tail: the end of the output of work that did not succeed, or of the traceback of a task, or the start of the
            answer to a webhook, at most
            `MAX_TAIL_BYTES` of UTF-8.
        http_status: of the answer to a webhook, None if there was none.
        retry_after_ms: how long the answer asked to wait, a length, at most `MAX_RETRY_AFTER_MS`.
    """

    succeeded: bool
    reason: Annotated[str, Meta(max_length=64, pattern=r"^(?!not_consumed\Z)")] | None = None  # that is a `Forfeit`
    exit_code: ExitCode | None = None
    ended_ms: Instant
    tail: Text = ""
    accepted: Acceptance | None = None
    http_status: Annotated[int, Meta(ge=0, le=999)] | None = None
    retry_after_ms: Annotated[int, Meta(ge=0, le=MAX_RETRY_AFTER_MS)] | None = None


class ConfirmStopped(Report, frozen=True, tag="confirm_stopped", kw_only=True):
    """After a stop was noted: nothing of the work is alive any more, however it ended.

    Attributes:
        consumed: whether launch permission was ever consumed; False stands for a local fence.
    """

    consumed: bool
    exit_code: ExitCode | None = None
    ended_ms: Instant
    accepted: Acceptance | None = None


class Forfeit(Report, frozen=True, tag="forfeit"):
    """The same incarnation durably fenced this attempt in its ledger before consuming it."""


class HandOver(Report, frozen=True, tag="hand_over", kw_only=True):
    """This process ends as planned and leaves the work running: its next life takes it up.

    Attributes:
        by: the life that ends; `incarnation` is the one that reserved the attempt.
    """

    by: Id


class CannotTell(Report, frozen=True, tag="cannot_tell", kw_only=True):
    """The outcome cannot be observed any more (or the ledger has no row).

    Attributes:
        alive: the host showed processes of the work when the worker looked.
    """

    alive: bool = False


class Quiet(Report, frozen=True, tag="quiet", kw_only=True):
    """The host proves that nothing of the work is alive, nor can begin; how it ended is not known."""


AnyReport = Accept | Finish | ConfirmStopped | Forfeit | HandOver | CannotTell | Quiet


class Reports(Struct, frozen=True):
    """Body of POST /v1/reports; `cluster_id` and `generation` as in a poll."""

    version: Count
    number: Count
    items: Annotated[list[AnyReport], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0


class OutputPiece(Struct, frozen=True):
    """A piece of an output, or nothing if there is no more (yet).

    Attributes:
        id: of the question.
        offset: where the piece begins; further on than asked for, if what lies between was not kept.
        data: as base64, of at most `MAX_PIECE_BYTES`.
        may_grow: the attempt may still write.
        is_known: the worker's ledger or disk knows the attempt.
    """

    id: Id
    offset: Count
    data: Annotated[str, Meta(max_length=(MAX_PIECE_BYTES + 2) // 3 * 4)]
    may_grow: bool
    is_known: bool


class Outputs(Struct, frozen=True):
    """Body of POST /v1/outputs; `cluster_id` and `generation` as in a poll."""

    version: Count
    number: Count
    items: Annotated[list[OutputPiece], Meta(max_length=MAX_ITEMS)]
    cluster_id: Id = ""
    generation: Count = 0


class Answer(Struct, frozen=True, gc=False):
    """The final answer to one item.

    Attributes:
        kind: `granted`, `denied`, `permit_exists`, `fenced`, `recorded`, `evidence` (kept, and nothing moved) or `no_such_run`.
        reason: why it was denied, in snake_case; None otherwise.
        token: the fencing token of a granted permit.
    """

    kind: Word
    reason: str | None = None
    token: int | None = None


class Answers(Struct, frozen=True):
    """Reply to permits, fences and reports: one answer per item, in order."""

    items: list[Answer]


class NotOwner(Struct, frozen=True):
    """Body of a 421: who owns, as far as this voter knows, and all admission URLs it knows."""

    owner: str | None
    urls: list[str]
