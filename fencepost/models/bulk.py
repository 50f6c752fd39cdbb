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
        definition_changed: present if its rerun would keep a definition that its schedule no longer has.
        delayed: present if a cancellation matches a live or triggered run that queued behind a backfill or rerun.
        dependants: the schedules that the success of its rerun concerns; omitted if there are none.
        in_doubt: present if its rerun may repeat an effect. The run's details have the reason, as `caution`.
        action: the rerun of this run alone, if a bulk rerun passes over it because it is not idempotent.
        error: for a rerun or resolution, the line that explains the latest failure, if the caller may read it.
        earlier_errors: the other errors of the attempts that launched, oldest first; omitted if there are none.
        verdict: as in a run's details; omitted like `reasons`.
        reasons: the evidence that its rerun calls for caution; omitted if it has a refusal that `needs` would not lift.
        needs: which of `may_have_run` and `permanent` its bulk rerun needs, whether or not the selection has them.
        cancelled: present if it is to be rerun, but its latest request was a cancellation. It may have ended in any state.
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
        unselected: the Quiesced runs that a rerun without `state` leaves, although they satisfy its filters; for
            `retry_now`, every run with a refusal. Do not send them.
        retry_after_s: a match was restored from a backup, and its rerun is refused for this long, while workers report.
        mark: for a rerun that relies on this page and later ones.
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
        force: also rerun runs whose result was restored from a backup.
        permanent: also rerun runs that failed with `PermanentError`.
        may_have_run: also rerun work that is not idempotent and may have had an effect.
        timeout_ms: as in a single rerun.
        current: as in a single rerun.
        mark: as in a single rerun, for each run. The reruns under this key do not outdate it.
        schedule: NAMESPACE/NAME that the selection names. If there is none, the request is refused with 404. Unless the
            action has begun under this key, that refusal is stored for all of its batches.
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
        schedule: as in a batch of reruns.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)]
    schedule: str | None = None


class CancelBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/cancel/batch.

    Attributes:
        only_pending: leave whatever is neither Scheduled nor Pending when its turn comes.
        schedule: as in a batch of reruns.
    """

    run_ids: Annotated[list[RunId], Meta(max_length=MAX_BATCH)] = []
    jobs: Annotated[list[JobName], Meta(max_length=MAX_BATCH)] = []
    only_pending: bool = False
    schedule: str | None = None


class ResolveBatchBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/resolve/batch, which requires the parameter `because`. It replaces no existing resolution.

    Attributes:
        outcome: as for a single run.
        schedule: as in a batch of reruns.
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
        definition_changed: present if its rerun keeps a definition that its schedule no longer has.
        commands: the backfills that run the dependants of a run that is resolved as done; omitted if there are none.
        dependants: the schedules that the success of its rerun concerns; omitted if there are none.
        actions: `commands` as fields, each with its caution.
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
