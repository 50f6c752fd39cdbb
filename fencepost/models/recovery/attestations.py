"""Requests and responses for attesting that work has stopped (docs/recovery.md)."""

from typing import Annotated, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from fencepost.models.calls import Mutation
from fencepost.models.common import MAX_ATTEMPT, MAX_ATTESTED, ActionForm, AuditText, Decided, RunId
from fencepost.models.runs import QueuedRuns
from fencepost.worker.protocol import HostName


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

    A credential that is limited to some namespaces covers only their attempts, and does not retire the incarnation.

    Attributes:
        attempts: exactly what `GET /v1/unknown?worker=…&incarnation=…` listed, except pods and remote jobs, which do
            not stop with their worker. Anything else is refused.
        despite_evidence: reason for overriding a last report that some of the work is still running.
    """

    worker: Annotated[str, Meta(min_length=1, max_length=64)]
    incarnation: Annotated[str, Meta(min_length=1, max_length=64)]
    attester: AuditText
    statement: AuditText
    evidence: AuditText
    attempts: Annotated[tuple[AttestedBody, ...], Meta(max_length=MAX_ATTESTED)]
    despite_evidence: AuditText | None = None


class AttestHostBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/attest/host: one attestation for unconfirmed attempts that stopped with their host.

    Attributes:
        attempts: those to cover, as `GET /v1/unknown?host=…` listed them. Their incarnations on the host must be out of
            contact. They are retired, unless the credential is limited to some namespaces.
        despite_evidence: reason for overriding a last report that some of the work is still running.
    """

    host: HostName
    attester: AuditText
    statement: AuditText
    evidence: AuditText
    attempts: Annotated[tuple[AttestedBody, ...], Meta(max_length=MAX_ATTESTED)]
    despite_evidence: AuditText | None = None


class AttestedAttempt(Struct):
    """An attested attempt and its run's new state.

    Attributes:
        run_state: `Pending` if the run is idempotent and will be retried.
        rerun_refusal: present if the run is Quiesced, but a rerun without an override would be refused with this code.
        action: the rerun of a Quiesced run, with its caution; present unless that would be refused.
        needs_single_rerun: present if a bulk rerun passes over the run, because it is not idempotent.
    """

    run_id: str
    attempt: int
    state: Literal["Quiesced"]
    run_state: str
    rerun_refusal: str | UnsetType = UNSET
    action: ActionForm | UnsetType = UNSET
    needs_single_rerun: bool | UnsetType = UNSET


class SkippedMeanwhile(Struct, rename={"first": "from", "last": "to"}):
    """Occurrences skipped while an attested run was open, or a dependant was paused; a backfill with `include_skipped` runs them.

    Attributes:
        action: that backfill, with its caution.
    """

    schedule: str
    first: str
    last: str
    count: int
    action: ActionForm | UnsetType = UNSET

    def backfill(self, *, include_skipped: bool) -> ActionForm:
        """Return `action`, or for an old stored result a backfill with the default caution."""
        return self.action or ActionForm(
            verb="backfill", schedule=self.schedule, first=self.first, last=self.last, include_skipped=include_skipped
        )


class Attested(Decided):
    """The attested attempt and its run's new state.

    Attributes:
        run_state: `Pending` if the run is idempotent and will be retried.
        attesting_does_not: caveats on the meaning of an attestation.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools with Pending runs in which it freed a slot.
        rerun_refusal: present if the run is Quiesced, but a rerun without an override would be refused with this code.
        action: the rerun of a Quiesced run, with its caution; present unless that would be refused.
        needs_single_rerun: present if a bulk rerun passes over the run, because it is not idempotent.
    """

    run_id: str
    attempt: int
    state: Literal["Quiesced"]
    run_state: str
    attesting_does_not: list[str]
    skipped: list[SkippedMeanwhile] | UnsetType = UNSET
    queued: list[QueuedRuns] | UnsetType = UNSET
    freed_pools: list[str] | UnsetType = UNSET
    rerun_refusal: str | UnsetType = UNSET
    action: ActionForm | UnsetType = UNSET
    needs_single_rerun: bool | UnsetType = UNSET


class IncarnationAttested(Decided):
    """The attested attempts of a lost worker incarnation.

    Attributes:
        attesting_does_not: caveats on the meaning of an attestation.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools with Pending runs in which it freed a slot.
    """

    worker: str
    incarnation: str
    attested: list[AttestedAttempt]
    attesting_does_not: list[str]
    skipped: list[SkippedMeanwhile] | UnsetType = UNSET
    queued: list[QueuedRuns] | UnsetType = UNSET
    freed_pools: list[str] | UnsetType = UNSET


class RetiredIncarnation(Struct):
    """A worker process that may launch nothing more."""

    worker: str
    incarnation: str


class HostAttested(Decided):
    """The attested attempts of a lost host.

    Attributes:
        at: when the attestation was committed.
        remaining: unconfirmed attempts on a host of this name that the attestation did not list.
        attesting_does_not: caveats on the meaning of an attestation.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools with Pending runs in which it freed a slot.
    """

    host: str
    attested: list[AttestedAttempt]
    retired: list[RetiredIncarnation]
    remaining: int
    at: str
    attesting_does_not: list[str]
    skipped: list[SkippedMeanwhile] | UnsetType = UNSET
    queued: list[QueuedRuns] | UnsetType = UNSET
    freed_pools: list[str] | UnsetType = UNSET


ATTEST: Final = Mutation("/v1/attest", AttestBody, Attested)
ATTEST_INCARNATION: Final = Mutation("/v1/attest/incarnation", AttestIncarnationBody, IncarnationAttested)
ATTEST_HOST: Final = Mutation("/v1/attest/host", AttestHostBody, HostAttested)
