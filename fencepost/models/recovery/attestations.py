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
        despite_evidence: if the worker last reported the work as running, why you know that it has stopped.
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

    That process may then launch nothing more. A credential that is limited to some namespaces attests only their
    attempts, and does not bar the process.

    Attributes:
        attempts: exactly what `GET /v1/unknown?worker=…&incarnation=…` listed, except pods and remote jobs, which do
            not stop with their worker. Anything else is refused.
        despite_evidence: if a worker last reported some of the work as running, why you know that it has stopped.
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
        attempts: the attempts to attest, as `GET /v1/unknown?host=…` listed them. Their worker processes must be out of
            contact, and may then launch nothing more, unless your credential is limited to some namespaces.
        despite_evidence: if a worker last reported some of the work as running, why you know that it has stopped.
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
        rerun_refusal: present if the run has stopped (Quiesced), but a plain rerun would be refused with this error code.
        action: the suggested rerun of the stopped run, with any warning; absent if that rerun would be refused.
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
        attesting_does_not: sentences to show the attester about what an attestation does not do.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools in which the attestation freed a slot for waiting runs.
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
        attesting_does_not: sentences to show the attester about what an attestation does not do.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools in which the attestation freed a slot for waiting runs.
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
        retired: the host's worker processes that may now launch nothing more.
        at: when the attestation was committed.
        remaining: unconfirmed attempts on a host of this name that the attestation did not list.
        attesting_does_not: sentences to show the attester about what an attestation does not do.
        queued: the runs that were waiting, and can now start.
        freed_pools: the full pools in which the attestation freed a slot for waiting runs.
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
