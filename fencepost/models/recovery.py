"""Requests and responses for attesting that work has stopped (docs/recovery.md)."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation
from fencepost.models.common import MAX_ATTEMPT, MAX_ATTESTED, AuditText, Decided, RunId


class AttestBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest: a named person's statement and evidence that an attempt has stopped.

    Attributes:
        attempt: attempt number.
        row_revision: `row_revision` of that attempt as `GET /v1/runs/{id}` showed it.
        despite_evidence: reason for overriding a last report that the work is still running.
    """

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    attester: AuditText
    statement: AuditText
    evidence: AuditText
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]
    despite_evidence: AuditText | None = None


class AttestedBody(Struct, frozen=True, forbid_unknown_fields=True):
    """An attempt covered by an attestation, as listed by `GET /v1/unknown`."""

    run_id: RunId
    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)]
    row_revision: Annotated[int, Meta(ge=0, le=2**53)]


class AttestIncarnationBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest/incarnation: one attestation for all unconfirmed attempts of a lost worker process.

    Attributes:
        attempts: exactly what `GET /v1/unknown?worker=…&incarnation=…` listed; anything else is refused.
        despite_evidence: reason for overriding a last report that some of the work is still running.
    """

    worker: Annotated[str, Meta(min_length=1, max_length=64)]
    incarnation: Annotated[str, Meta(min_length=1, max_length=64)]
    attester: AuditText
    statement: AuditText
    evidence: AuditText
    attempts: Annotated[tuple[AttestedBody, ...], Meta(max_length=MAX_ATTESTED)]
    despite_evidence: AuditText | None = None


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


ATTEST: Final = Mutation("/v1/attest", AttestBody, Attested)
ATTEST_INCARNATION: Final = Mutation("/v1/attest/incarnation", AttestIncarnationBody, IncarnationAttested)
