"""Requests and responses for rerunning, cancelling and resolving many runs (docs/jobs/run-work-again.md)."""

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from fencepost.models.calls import Mutation
from fencepost.models.common import ActionForm, JobStateName, RunId
from fencepost.models.jobs import SCHEDULED, JobForm, JobName
from fencepost.models.outstanding.resolutions import RESOLVABLE, Decision
from fencepost.models.rerun.marks import MarkText
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.runs import DependantForm, RunForm, RunTimeoutMs

BulkAction: TypeAlias = Literal["rerun", "cancel", "resolve", "retry_now"]

MAX_BATCH: Final = 200
STATES: Final = {
    "rerun": ("Failed", "Quiesced", "Cancelled", "Skipped", "Succeeded"),
    "cancel": (SCHEDULED, "Pending", "Active"),
    "resolve": RESOLVABLE,
    "retry_now": ("Pending",),
}
"""The states that each action can select."""
DEFAULT_STATES: Final = {
    "rerun": ("Failed",),
    "cancel": STATES["cancel"],
    "resolve": ("Failed",),
    "retry_now": ("Pending",),
}
COUNTED_STATES: Final = {"rerun": ("Quiesced",), "cancel": (), "resolve": ("Quiesced",), "retry_now": ()}
"""The states that a selection without `state` reports as left."""


class RefusalForm(Struct, frozen=True):
    """Why a run or job is left unchanged.

    Attributes:
        code: the error code of the same change to one run or job, `permanent` or `not_selected`.
    """

    code: str
    message: str


class MatchForm(Struct, frozen=True, kw_only=True):
    """A run, or a Scheduled job, that matches a selection.

    Attributes:
        run: null for a Scheduled job.
        job: null for a run.
        refusal: why the action would be refused now; null if it would not.
        definition_changed: present if the schedule was edited, and the rerun would still use the old definition.
        delayed: for a cancellation, present if this on-time or manual run is queued behind a backfill or rerun.
        dependants: the schedules that run after it, and whether its rerun's success starts each; omitted if none.
        in_doubt: present if its rerun may repeat an effect. The run's details have the reason, as `caution`.
        action: the rerun of this run alone, if a bulk rerun passes over it because it is not idempotent.
        error: for a rerun or resolution, the line that explains the latest failure, if the caller may read it.
        earlier_errors: the errors of its earlier attempts that differ from `error`, oldest first; omitted if none.
        verdict: `never_launched`, `may_have_run` or `succeeded`; omitted like `reasons`.
        reasons: the evidence that a rerun could repeat work; omitted if the options in `needs` would not lift `refusal`.
        needs: the options (`may_have_run`, `permanent`) that a bulk rerun needs for this run, even if you passed them.
        cancelled: for a rerun, present if the last request for this run was to cancel it, whatever state it ended in.
        group: for a rerun or resolution, an opaque key that is equal for runs that failed in the same way.
    """

    run: RunForm | None = None
    job: JobForm | None = None
    refusal: RefusalForm | None = None
    definition_changed: bool | UnsetType = UNSET
    delayed: bool | UnsetType = UNSET
    dependants: list[DependantForm] | UnsetType = UNSET
    in_doubt: bool | UnsetType = UNSET
    action: ActionForm | UnsetType = UNSET
    error: str | UnsetType = UNSET
    reasons: tuple[ReasonForm, ...] | UnsetType = UNSET
    needs: tuple[str, ...] | UnsetType = UNSET
    earlier_errors: tuple[str, ...] | UnsetType = UNSET
    cancelled: bool | UnsetType = UNSET
    group: str | UnsetType = UNSET
    verdict: str | UnsetType = UNSET


class MatchesForm(Struct, frozen=True):
    """A page of a selection. It may be empty and yet have a next page.

    Attributes:
        as_of: identifies the moment of the selection; pass it with every later page.
        next: the next page's `after`; null on the last page.
        unselected: runs that match the filters, but that you must not send in the batch: interrupted (Quiesced) runs,
            if a rerun names no `state`, and for `retry_now`, every run with a refusal.
        retry_after_s: after a restore, how much longer the rerun of a match is refused, so that workers can report.
        mark: send it with the rerun of this page and later ones, so that runs which have changed meanwhile are refused.
    """

    matches: list[MatchForm]
    as_of: str
    next: str | None
    unselected: list[MatchForm] = []
    retry_after_s: int | UnsetType = UNSET
    mark: str | UnsetType = UNSET


NOT_SELECTED: Final = RefusalForm(
    "not_selected",
    "Quiesced work may be complete, and only Failed runs are selected by default; "
    "check its effects, then select it with --state Quiesced",
)

NOT_IDEMPOTENT: Final = RefusalForm(
    NOT_SELECTED.code,  # released clients know that this code does not affect the exit code
    "the work is not idempotent, and may have had an effect; "
    "check each run's effects, then rerun it by its ID, or include all with --may-have-run",
)


def without_unselected(page: MatchesForm, action: BulkAction) -> MatchesForm:
    """Return a page of a selection without `state`, with its runs in `COUNTED_STATES` moved to `unselected`."""
    matches, unselected = list[MatchForm](), list(page.unselected)
    for each in page.matches:
        is_resolved = each.refusal is not None and each.refusal.code == "resolved"  # selecting it would not help
        if each.run is not None and each.run.state in COUNTED_STATES[action] and not is_resolved:
            unselected.append(replace(each, refusal=NOT_SELECTED, dependants=UNSET, in_doubt=UNSET, needs=UNSET))
        else:
            matches.append(each)
    return replace(page, matches=matches, unselected=unselected)


class RerunBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/rerun/batch.

    Attributes:
        succeeded: also rerun work that reported success.
        force: also rerun runs whose result was restored from a backup, and which may have been rerun since that backup.
        permanent: also rerun runs that failed with `PermanentError`.
        may_have_run: also rerun work that is not idempotent and may have had an effect.
        timeout_ms: a new timeout for each later attempt of these runs.
        current: give each run its schedule's current definition, in place of the one that it was created with.
        mark: from `GET /v1/matches`. A run that has changed since, except under this Idempotency-Key, is refused.
        schedule: NAMESPACE/NAME of the schedule whose runs you selected. If it does not exist, the batch gets 404.
            Unless an earlier batch was accepted, so do all later ones with this Idempotency-Key.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)]
    succeeded: bool = False
    force: bool = False
    permanent: bool = False
    timeout_ms: RunTimeoutMs | None = None
    current: bool = False
    schedule: str | None = None
    may_have_run: bool = False
    mark: MarkText | None = None


class RetryNowBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/retry-now/batch.

    Attributes:
        schedule: NAMESPACE/NAME of the schedule whose runs you selected; 404 if there is none, as in `RerunBatchBody`.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)]
    schedule: str | None = None


class CancelBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/cancel/batch.

    Attributes:
        only_pending: cancel only work that is still Scheduled or Pending, so that no running job is stopped.
        schedule: NAMESPACE/NAME of the schedule whose runs you selected; 404 if there is none, as in `RerunBatchBody`.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)] = []
    jobs: Annotated[list[JobName], Meta(max_length=MAX_BATCH)] = []
    only_pending: bool = False
    schedule: str | None = None


class ResolveBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/resolve/batch, which requires the parameter `because`. It replaces no existing resolution.

    Attributes:
        outcome: `done` if the work was done, `not_needed` if it need not be, or `undo` to remove the resolution.
        schedule: NAMESPACE/NAME of the schedule whose runs you selected; 404 if there is none, as in `RerunBatchBody`.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)]
    outcome: Decision
    schedule: str | None = None


class ItemResult(Struct, frozen=True, kw_only=True):
    """What happened to one run or job.

    Attributes:
        run_id: null for a job that has no run.
        job: NAMESPACE/ID, if it was named as a job.
        state: its state after the change; null if it was refused.
        again: an earlier request with the same Idempotency-Key decided this.
        warning: why its rerun or retry cannot start; omitted otherwise.
        definition_changed: present if the schedule was edited, and the rerun still uses the old definition.
        commands: if the run was resolved as done, the CLI backfills that run the schedules after it; omitted if none.
        dependants: the schedules that run after it, and whether its rerun's success starts each; omitted if none.
        actions: the same `commands` as fields, each with a warning if it could repeat work.
        in_doubt: present if its rerun may repeat an effect.
    """

    run_id: str | None = None
    job: str | None = None
    state: JobStateName | None = None
    refusal: RefusalForm | None = None
    again: bool = False
    warning: str | UnsetType = UNSET
    definition_changed: bool | UnsetType = UNSET
    commands: list[str] | UnsetType = UNSET
    dependants: list[DependantForm] | UnsetType = UNSET
    actions: list[ActionForm] | UnsetType = UNSET
    in_doubt: bool | UnsetType = UNSET


class BatchResult(Struct, frozen=True):
    """The results of a batch, in the order of the request, jobs first."""

    results: list[ItemResult]


RERUN_BATCH: Final = Mutation("/v1/rerun/batch", RerunBatchBody, BatchResult)
RETRY_NOW_BATCH: Final = Mutation("/v1/retry-now/batch", RetryNowBatchBody, BatchResult)
CANCEL_BATCH: Final = Mutation("/v1/cancel/batch", CancelBatchBody, BatchResult)
RESOLVE_BATCH: Final = Mutation("/v1/resolve/batch", ResolveBatchBody, BatchResult)
