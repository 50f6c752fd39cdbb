"""Requests and responses for the runs that a restore left without a result (docs/incidents/disaster-recovery.md)."""

from typing import Annotated, Final

from msgspec import Meta, Struct

from fencepost.models.bulk import MAX_BATCH, NOT_SELECTED, BatchResult, RefusalForm
from fencepost.models.calls import Mutation
from fencepost.models.common import AuditText, BulkAction
from fencepost.models.recovery.attestations import AttestedBody
from fencepost.models.rerun.verdicts import ReasonForm

LIST_COMMAND: Final = BulkAction(verb="rerun", filters=("--restored",)).preview_command
NEEDS_DECISION: Final = RefusalForm(
    NOT_SELECTED.code,
    "restored work needs a decision if it is not idempotent, was cancelled or deleted, or reported a success",
)


def attest_restored_command(recovery_config: str | None) -> str:
    """Return the command that attests all restored runs, with placeholders for the attester's input."""
    config = recovery_config or "DIR/recovery.toml"
    return f"fencepost attest --restored --config {config} --attester NAME --statement TEXT --evidence TEXT"


class RestoredForm(Struct, frozen=True, kw_only=True):
    """The restored runs in the caller's namespaces that have not been rerun, resolved or pruned.

    Attributes:
        unattested: how many runs that a restore left without a result still await an attestation.
        rerunnable: how many attested runs `command` would rerun.
        undecided: how many others are attested. A person must resolve or rerun each.
        caution: what a person must read before `command`. It includes the backup's age.
        command: the CLI command that reruns them in bulk; null if it would select nothing.
        reasons: the evidence behind `caution`, one row per fact.
    """

    unattested: int
    rerunnable: int
    undecided: int
    caution: str
    command: str | None
    reasons: tuple[ReasonForm, ...] = ()


class UndecidedRun(Struct, frozen=True):
    """An attested run that a rerun of restored work leaves to a person."""

    run_id: str
    namespace: str
    schedule: str


class RestoredDetails(Struct, frozen=True, kw_only=True):
    """The restored runs, and what workers report about them.

    Attributes:
        generation: a number that each restore raises. With `revision`, it identifies the state described here.
        running: the IDs of the unattested runs that a worker lists, or last reported, as running.
        undecided: the first 100 attested runs that a person must resolve or rerun one by one.
        mark: send it with the rerun of an `undecided` run, which is then refused if the run has changed meanwhile.
        retry_after_s: workers may still report, so attestations are refused for this long; otherwise null.
    """

    summary: RestoredForm
    generation: int
    revision: int
    running: list[str]
    undecided: list[UndecidedRun]
    mark: str | None
    retry_after_s: int | None


class AttestRestoredBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/attest/restored/batch. The statement must cover every worker host, pod and remote job.

    Attributes:
        generation: from `GET /v1/restored` when you checked. Each restore raises it, and an older one is refused.
        attempts: the attempts to attest, as `GET /v1/unknown` listed them. One whose `restored` is false is refused.
    """

    generation: Annotated[int, Meta(ge=1, le=2**53)]
    attester: AuditText
    statement: AuditText
    evidence: AuditText
    attempts: Annotated[tuple[AttestedBody, ...], Meta(max_length=MAX_BATCH)]


ATTEST_RESTORED: Final = Mutation("/v1/attest/restored/batch", AttestRestoredBody, BatchResult)
