"""Requests and responses for resolving work that ended without success (docs/jobs/run-work-again.md)."""

from typing import Final, Literal, TypeAlias

from msgspec import UNSET, Struct, UnsetType, field

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import ActionForm, Decided, RunId, RunStateName, ScheduleName

Outcome: TypeAlias = Literal["done", "not_needed"]
Decision: TypeAlias = Literal["done", "not_needed", "undo"]
"""An outcome, or the removal of a resolution."""
DONE: Final = "done"
NOT_NEEDED: Final = "not_needed"
UNDO: Final = "undo"
PARTLY: Final = "partly"
"""Some of the work was done. That resolves nothing, and is stored as an audit event."""
PARTLY_DONE: Final = "partly_done"
"""The `op` of that event."""

RESOLVABLE: Final = ("Failed", "Quiesced", "Cancelled", "Skipped")
"""The states of the runs that can be resolved."""
RESOLVED_DONE: Final = "resolved_done"
RESOLVED_NOT_NEEDED: Final = "resolved_not_needed"
RESOLVED_REASONS: Final = (RESOLVED_DONE, RESOLVED_NOT_NEEDED)
"""The reasons for which a backfill omits resolved occurrences."""
UNRECORDED: Final = "unrecorded"
"""The skip reason of a resolved occurrence that had neither a run nor a skip."""

_CONTRADICTIONS: Final = {"not_started": "never started", "alive": "was still running"}


def outcome_text(outcome: str) -> str:
    """Return `done` or `not needed`."""
    return outcome.replace("_", " ")


def describe_contradiction(finding: str) -> str:
    """Return what a worker reported about the work, as a predicate in the past tense."""
    return _CONTRADICTIONS.get(finding, finding)


class ResolutionForm(Struct, frozen=True):
    """A person's decision that work which ended without success needs no further run.

    Attributes:
        outcome: `done` or `not_needed`.
        by: the credential that decided, or `run ID` if that run succeeded for the same period of `once`.
        because: the stated reason; null if the caller may not read job output.
        contradiction: set if a worker later reported something that contradicts `outcome`: `succeeded`, `failed`,
            `not_started` or `alive`. Otherwise null.
    """

    outcome: str
    by: str
    at: str
    because: str | None = None
    contradiction: str | None = None

    @property
    def summary(self) -> str:
        """The outcome, who decided it and any contradiction, as a predicate without the free text of `because`."""
        text = f"resolved as {outcome_text(self.outcome)} by {self.by}"
        if self.contradiction is None:
            return text
        return f"{text}, but its worker has since reported that it {describe_contradiction(self.contradiction)}"


class ResolveBody(Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/resolve, which requires the parameter `because`.

    Attributes:
        outcome: `done` if the work was done, `not_needed` if it need not be, or `undo` to remove the resolution.
            `partly` resolves nothing, and records that some of the work was done, for whoever decides next.
    """

    run_id: RunId
    outcome: Literal["done", "not_needed", "undo", "partly"]


class Resolved(Decided):
    """The run's resolution.

    Attributes:
        state: the run's state, which a resolution does not change.
        resolution: null after `undo`.
        commands: for work resolved as done, the CLI backfills that run the schedules which come after it.
        actions: the same `commands` as fields, each with a warning if it could repeat work.
    """

    run_id: str
    state: RunStateName
    resolution: ResolutionForm | None = None
    commands: list[str] = field(default_factory=list)
    actions: list[ActionForm] = field(default_factory=list)


class ResolveRangeBody(
    ScheduleName,
    frozen=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    kw_only=True,
    rename={"first": "from", "last": "to"},
):
    """Body of POST /v1/resolve/range, which requires the parameter `because` unless it is a dry run.

    Attributes:
        first: start of the range, inclusive; RFC 3339, UTC unless it has an offset. A date without a time is that
            whole day in the schedule's zone.
        last: end of the range, inclusive; written like `from`. Today's date ends now.
        outcome: `done` if the work was done, `not_needed` if it need not be, or `undo` to remove the resolution.
        dry_run: report the effect without changing anything.
        unless_resolved: keep any existing resolution instead of replacing it. It does not affect `undo`.
    """

    first: str
    last: str
    outcome: Decision
    dry_run: bool = False
    unless_resolved: bool = False


class OccurrencesForm(Struct, frozen=True, rename={"first": "from", "last": "to"}):
    """Consecutive occurrences of a schedule.

    Attributes:
        why: why these occurrences were skipped or, if the request left them unchanged, why it did.
        run_id: if an occurrence was left unchanged because it has a run, that run.
        replaces: `done` or `not_needed`, if they had been resolved that way before this request.
    """

    first: str
    last: str
    count: int
    why: str
    run_id: str | None = None
    replaces: str | None = None


class RangePreview(Struct, frozen=True, kw_only=True):
    """The result of a dry run, which changes nothing."""

    dry_run: Literal[True] = True
    changed: list[OccurrencesForm]
    left: list[OccurrencesForm]


class RangeResolved(Decided):
    """The occurrences whose resolution was stored or removed, and those that were left.

    Attributes:
        commands: for work resolved as done, the CLI backfills that run the schedules which come after it.
        actions: the same `commands` as fields, each with a warning if it could repeat work.
    """

    changed: list[OccurrencesForm]
    left: list[OccurrencesForm]
    commands: list[str] = field(default_factory=list)
    actions: list[ActionForm] = field(default_factory=list)


class ResolvePeriodBody(ScheduleName, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/resolve/period, which requires the parameter `because`.

    Attributes:
        period: a period of the schedule's `once`, such as `2027-05`.
        outcome: `done` if the work was done, `not_needed` if it need not be, or `undo` to remove the resolution.
    """

    period: str
    outcome: Decision


class PeriodResolved(RangeResolved, kw_only=True):
    """The period whose resolution was stored or removed. `changed` includes its scheduled runs, with their states.

    Attributes:
        warnings: a warning if a run has already succeeded in the period; otherwise omitted.
        manual_runs: the period's manual runs whose resolution was stored or removed.
        skips: the time of the period's coming occurrence, which will now be skipped; omitted if there is none.
        outstanding: after an `undo`, the time of the period's past occurrence, if that needs a decision again.
    """

    period: str
    warnings: list[str] | UnsetType = UNSET
    manual_runs: list[str]
    skips: str | UnsetType = UNSET
    outstanding: str | UnsetType = UNSET


RESOLVE_PERIOD: Final = Mutation("/v1/resolve/period", ResolvePeriodBody, PeriodResolved, Subject.SCHEDULE)
RESOLVE: Final = Mutation("/v1/resolve", ResolveBody, Resolved, Subject.RUN)
RESOLVE_RANGE: Final = Mutation("/v1/resolve/range", ResolveRangeBody, RangeResolved, Subject.SCHEDULE)
