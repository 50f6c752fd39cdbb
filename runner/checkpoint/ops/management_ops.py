"""Operations of people on runs and on the register itself, each under its operation key."""

from typing import Final

from msgspec import UNSET, Struct, UnsetType

from fencepost.runner.schedule_spec import Missed


class Operation(Struct, frozen=True):
    """Who asked for a management change, under which key; the checkpoint keeps its result.

    Attributes:
        principal: name of the authenticated caller.
        key: UUIDv7 text that the client minted.
        digest: lower-case hex sha256 of the request's body; the same key with another digest is refused.
        because: why they want it, in their own words; it goes into the trail.
    """

    principal: str
    key: str
    digest: str
    because: str | None = None


class CancelOp(Struct, frozen=True, tag="cancel"):
    """Cancel one run: it is Cancelling before any worker is told."""

    operation: Operation
    run_id: str


class AttestOp(Struct, frozen=True, tag="attest"):
    """A named human's statement of quiescence about one attempt.

    Attributes:
        row_revision: the attempt's row revision that the attester read; another one is refused (`row_changed`).
        despite: why the attester goes on although the last word heard says that the work lives; None to be refused then.
        heard: the last word that the owner itself heard of the attempt, if it says that the work lives; the owner adds it.
    """

    operation: Operation
    run_id: str
    attempt: int
    attester: str
    statement: str
    evidence: str
    row_revision: int
    despite: str | None = None
    heard: str | None = None


class AttestedRow(Struct, frozen=True):
    """One attempt that an attestation covers, at the row revision that the attester read."""

    run_id: str
    attempt: int
    row_revision: int


class AttestIncarnationOp(Struct, frozen=True, tag="attest_incarnation"):
    """A named human's statement of quiescence about all that one lost process life left uncertain; all or nothing.

    Attributes:
        attempts: every attempt of that incarnation that can be attested, as the attester read them.
        despite: why the attester goes on although the last word heard says that some of it lives.
        heard: when the owner last heard that incarnation itself, if it is in contact; the owner adds it.
    """

    operation: Operation
    worker: str
    incarnation: str
    attester: str
    statement: str
    evidence: str
    attempts: tuple[AttestedRow, ...]
    despite: str | None = None
    heard: str | None = None


class SetFrozen(Struct, frozen=True, tag="set_frozen"):
    """Freeze: no materialisation, claims or permits; reports, cancels and attestations go on. Or end that."""

    operation: Operation
    frozen: bool


class SetDrained(Struct, frozen=True, tag="set_drained"):
    """Drain: no more claims for one worker, whatever its incarnation; what it has goes on. Or end that."""

    operation: Operation
    worker: str
    drained: bool


class MissedInstants(Struct, frozen=True):
    """Instants of one skipped range that are to run after all.

    Attributes:
        schedule_revision: of the definition that they were worked out from; another one is refused.
        first_ms: names the range.
        instants: oldest first.
        left: what stays skipped of the range; together with the instants all of it.
    """

    schedule_id: str
    schedule_revision: int
    first_ms: int
    instants: tuple[int, ...]
    left: tuple[Missed, ...]


class Redeliver(Struct, frozen=True, tag="redeliver"):
    """Send deliveries that have ended once more under the same key, until a new deadline, and those that were missed.

    Attributes:
        succeeded: also what succeeded.
    """

    operation: Operation
    run_ids: tuple[str, ...]
    missed: tuple[MissedInstants, ...] = ()
    succeeded: bool = False


class Rerun(Struct, frozen=True, tag="rerun"):
    """Run an occurrence that has ended once more: same instant, same idempotency key.

    Attributes:
        succeeded: also if it succeeded.
        despite: why nothing of it lives although the last word heard says so; None to be refused then.
        heard: the last word that the owner itself heard of the run, if it says that the work lives; the owner adds it.
        force: also if it may have been rerun between a backup and its restore.
    """

    operation: Operation
    run_id: str
    succeeded: bool = False
    despite: str | None = None
    heard: str | None = None
    force: bool | UnsetType = UNSET


class AcceptClock(Struct, frozen=True, tag="accept_clock"):
    """Trust the clocks as they stand: an operator confirms a step of them. Changes no row; the trail records it."""

    operation: Operation


class NoteBackup(Struct, frozen=True, tag="note_backup"):
    """Put on the trail that somebody has taken a backup and checked it.

    Attributes:
        voter: whose tables are in it.
        applied_index: the last log entry that they hold.
    """

    operation: Operation
    voter: str
    applied_index: int


REFUSED: Final = "refused"
"""What `Line.what` says of a caller who was answered 401 or 403."""


class LineFields(Struct, frozen=True, omit_defaults=True):
    """The `Fact` fields of rejected requests or of a replaced disk."""

    voter: str
    disk_id: str | None = None
    request: str | None = None
    address: str | None = None
    count: int | None = None


class Line(Struct, frozen=True):
    """A line of the trail about what no row of the checkpoint tells.

    Attributes:
        actor: who did it, or tried to.
        what: the operation, snake_case.
        why: `fields` as a sentence; stored only if they are unset, as under cluster version 1.
    """

    actor: str
    what: str
    why: str
    fields: LineFields | UnsetType = UNSET


class Note(Struct, frozen=True, tag="note"):
    """Put on the trail what happened outside of the checkpoint: somebody was refused, a voter's disk was replaced."""

    lines: tuple[Line, ...]


class ForgetOperations(Struct, frozen=True, tag="forget_operations"):
    """Drop the kept results of operation keys older than the retention (7 days), oldest first, at most `limit`."""

    before_ms: int
    limit: int


ManagementChange = (
    CancelOp | AttestOp | AttestIncarnationOp | SetDrained | SetFrozen | Redeliver | Rerun | AcceptClock | NoteBackup
)
