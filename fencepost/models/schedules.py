"""Requests and responses for schedules and their occurrences."""

from typing import Final, Literal, TypeAlias

from msgspec import UNSET, Struct, UnsetType, field

from fencepost.models.calls import Mutation, Subject
from fencepost.models.common import Decided, Launch, Name, Overlap, RunStateName, ScheduleName, Source
from fencepost.models.definitions import CatchUpBody, RetryBody, ScheduleSettings, TriggerBody
from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.params import ParamValues
from fencepost.models.periods import RecentPeriodForm, RunPeriodForm
from fencepost.models.recovery.attestations import SkippedMeanwhile
from fencepost.models.rerun.marks import MarkText
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, Assessment, ReasonForm

ScheduleProblem = Literal["failed", "unknown", "missed", "overdue"]
StallKind = Literal["blocked", "behind"]


NOT_SUCCEEDED: Final = "not_succeeded"
"""The reason of a dependant's skip, if its upstream has no success for that time."""
DefaultWindow: TypeAlias = Literal["hour", "hour_unless_queued", "next_occurrence"]
_LATEST_STARTS: Final[dict[DefaultWindow, str]] = {
    "hour": "up to 1 h late",
    "hour_unless_queued": "up to 1 h late, or later behind Active runs if the next occurrence is not yet due",
    "next_occurrence": "until the next occurrence is due, and for at least 1 h",
}
MAX_RUNS: Final = "max_runs"
REPEATS_MANUAL_RUN: Final = "repeats_manual_run"
REPLAYABLE: Final = ("overlap", "queue_full", "missed_window", "superseded", "frozen")
"""Skip reasons that `--include-skipped` replays. The state machine uses these, so a change needs a cluster version."""
MAY_HAVE_RUN_REASONS: Final = ("pruned", "restored", "earlier_definition")
"""Reasons that `--force` overrides."""
WAITING: Final = frozenset({"frozen", "no_task"})
"""Conditions under which occurrences wait instead of being skipped."""


class BlockedForm(Struct, frozen=True):
    """A condition that blocks a schedule until an operator resolves it.

    Attributes:
        why: `blocked` by a run that is not confirmed stopped, `no_task` if no worker can run its work, `frozen` if the
            cluster is, or else the schedule's state. A `shadow` schedule only records its times.
        run_id: the blocking run, if any.
        says: why the schedule cannot run, with the CLI command that fixes it.
        summary: the explanation alone.
        command: the command alone, if there is one.
    """

    why: Literal["deleted", "disabled", "shadow", "frozen", "blocked", "no_task"]
    run_id: str | None
    says: str
    summary: str | None = None
    command: str | None = None


class ShiftFields(Struct, frozen=True, kw_only=True):
    """Where `shift` moves an occurrence.

    Attributes:
        shifted_to: present if `shift` moves it to a business day, so that it is due at this time instead of `at`.
        shifted_local: the same time in the schedule's time zone.
    """

    shifted_to: str | UnsetType = UNSET
    shifted_local: str | UnsetType = UNSET


class PlannedForm(ShiftFields, frozen=True):
    """A planned occurrence.

    Attributes:
        at: the scheduled time in UTC. `local` is the same time in the schedule's time zone.
        rule: what affects it, if anything: `gap` or `fold` (a clock change), `excluded`, `shift` or `jitter`. If an edit
            of the times has yet to take effect, the old times have `former_time`, and the first new one has `cutover`.
    """

    at: str
    local: str
    rule: str | None


class ExplainedForm(PlannedForm, frozen=True):
    """A planned or skipped occurrence, with the reason.

    Attributes:
        skipped: why it will not run, or null: `dst_gap` (a clock change), `excluded`, `no_business_day`,
            `shift_removed`, `earlier_definition`, `period_held` (`once` allows no second run), `period_omitted` or a
            `why` of `BlockedForm`. With `frozen` and `no_task` it waits and may run later.
        because: why it is skipped or moved, in words; null if no special case applies.
        starts: start time including jitter, if the schedule has any.
    """

    skipped: str | None
    because: str | None
    starts: str | UnsetType = UNSET


class UpcomingForm(Struct, frozen=True):
    """A schedule that is due soon, and its next occurrence.

    Attributes:
        every_s: its interval, if it has one.
        at: its next occurrence. If the cluster is frozen, the latest occurrence that unfreezing now would start, if any.
        skipped: why the occurrence will not run, as a code of `ExplainedForm`, or null. `because` has the reason in words.
        starts: during a freeze, the number of occurrences that unfreezing now would start.
        blocked_by: the schedule's unfinished run that this occurrence would overlap, if any.
        shifted_to: present if `shift` makes it due at this time instead of `at`.
    """

    namespace: str
    name: str
    timezone: str
    every_s: int | None
    at: str
    skipped: str | None
    because: str | None
    starts: int | UnsetType = UNSET
    blocked_by: str | None = None
    shifted_to: str | UnsetType = UNSET

    @property
    def due_at(self) -> str:
        return self.shifted_to or self.at


class WhyForm(Struct, frozen=True):
    """The outcome of one occurrence.

    Attributes:
        what: the state of the occurrence's run, or else why it has none. It was skipped (a skip reason, `pruned`,
            `before_definition`, `earlier_definition`, `retimed`, `max_runs`, `deleted`, `disabled`, `frozen`), is still
            to run (`due`, `planned`), is `blocked`, or `waits` for a run of its upstream. `cutover` marks when an edit
            of the times takes effect.
        run_id: its run, or the blocking run; null if there is neither.
        says: explanation, with a suggested command.
        launch: `never_launched`, `may_have_run` (which includes recorded launches) or `deliberately_skipped`; null
            while that is undecided.
        resolution: present if a person has resolved it.
        period: the day or other period that its run counts for under `once`.
        shifted_to: present if `shift` moved its run, or will move it, from `at` to this time.
    """

    at: str
    what: str
    run_id: str | None
    says: str
    launch: Launch | None = None
    resolution: ResolutionForm | UnsetType = UNSET
    period: RunPeriodForm | UnsetType = UNSET
    shifted_to: str | UnsetType = UNSET


class RunEndForm(Struct, frozen=True):
    """A run's result and finish time; for an Unknown run, the time it was recorded.

    Attributes:
        resolved: present if a person has resolved the run.
    """

    run_id: str
    state: str
    at: str
    resolved: bool | UnsetType = UNSET


class CountForm(Struct, frozen=True):
    """Numbers of all, disabled and unhealthy schedules."""

    schedules: int
    disabled: int
    troubled: int


class CalendarSize(Struct):
    """A calendar that `exclude` names, and how many dates it holds."""

    name: str
    dates: int


class PauseForm(Struct, frozen=True):
    """The request that disabled a schedule.

    Attributes:
        because: its stated reason; null if it had none, or the credential may not read job output.
    """

    at: str
    by: str
    because: str | None


class AwaitingUpstreamForm(Struct, frozen=True, kw_only=True):
    """The occurrences of a dependant that start when an unfinished run, anywhere up its chain, succeeds.

    Attributes:
        count: how many occurrences wait for a run of a schedule that this one runs after.
        has_more: the search stopped at a limit, so `count` is a lower bound.
        latest: when the latest of them was due.
        upstream: NAMESPACE/NAME of the schedule that the latest of them waits for.
        run_id: the unfinished run of that schedule.
    """

    count: int
    has_more: bool
    latest: str
    upstream: str
    run_id: str


class CutoverForm(Struct, frozen=True):
    """A change of times that has yet to take effect.

    Attributes:
        at: the new times begin after this.
        former: the triggers that stay in force until then.
        timezone: of those triggers.
    """

    at: str
    former: tuple[TriggerBody, ...]
    timezone: str


class ScheduleForm(ScheduleSettings, frozen=True, kw_only=True, forbid_unknown_fields=False):
    """A schedule's status and its non-default `ScheduleBody` settings, without the target.

    Attributes:
        endpoint: destination of a webhook or remote job.
        task: name of the Python task.
        planned_runs: how many occurrences count toward `max_runs`.
        anchor: the time from which the intervals of `every_s` are counted.
        attempts: maximum number of launches; null for no limit.
        next: next occurrence that will run; null if the schedule is blocked or has none left.
        blocked: the condition that blocks it, if any.
        last: result of the latest finished or Unknown run.
        last_success: time of the latest retained success.
        troubled_by: what keeps it unhealthy; null if there is none.
        stalled: present while an earlier run blocks its occurrences, or they fall behind.
        recovering: present while `troubled_by` is `unknown`, but that run is being retried or its worker is back.
        awaiting_upstream: present if the request names this schedule, and occurrences wait for an upstream run.
        periods: present if the request names this schedule, and it has `once`: those of its last 12 periods that have
            an occurrence or a run, newest first.
        next_period: present beside `periods` if a later period has an occurrence: the first such period.
        planned_until: every occurrence up to this time has been recorded, as a run or as skipped.
        pruned_until: runs and skips up to this time may have been pruned.
        slot_run_id: the unfinished run that a new occurrence would overlap, if any.
        held: it is disabled, and its runs wait until it is enabled.
        pause: who disabled it and why, while it is disabled and the audit log has that event.
        recent: states of its latest occurrences, oldest first, excluding intentional skips.
        source: where it was last applied from, if that was recorded.
        set: the group name that it was applied under with `--set`, if any.
        source_name: the file or module that declares it, unless it was applied with `--set`.
        required_by_default: present if it is required without declaring that.
        default_window: present if it sets no `catch_up.window_s`, so that a run may start an hour late. Under
            `hour_unless_queued`, a wait behind Active runs does not count. Under `next_occurrence`, a run may also
            start until the next one is due.
        cutover: present while an edit of its times is postponed, so that no day or other period gains or loses a run.
    """

    # These settings are redeclared without their defaults, so that they are always sent.
    cron: str | None
    every_s: int | None
    at: str | tuple[str, ...] | None
    timezone: str
    catch_up: CatchUpBody | None
    overlap: Overlap | None
    pool: Name
    on_unknown: Literal["hold", "prove", "release"] | None
    retry: RetryBody
    retention_s: int

    schedule_id: str
    enabled: bool
    anchor: str | None
    attempts: int | None
    next: PlannedForm | None
    blocked: BlockedForm | None
    last: RunEndForm | None
    last_success: str | None
    troubled_by: ScheduleProblem | None
    stalled: StallKind | UnsetType = UNSET
    recovering: bool | UnsetType = UNSET
    awaiting_upstream: AwaitingUpstreamForm | UnsetType = UNSET
    periods: list[RecentPeriodForm] | UnsetType = UNSET
    next_period: RecentPeriodForm | UnsetType = UNSET
    planned_until: str
    pruned_until: str | None
    slot_run_id: str | None
    row_revision: int
    disabled_until: str | UnsetType = UNSET
    held: bool | UnsetType = UNSET
    pause: PauseForm | UnsetType = UNSET
    recent: list[str] | UnsetType = UNSET
    endpoint: str | UnsetType = UNSET
    task: str | UnsetType = UNSET
    calendars: list[CalendarSize] | UnsetType = UNSET
    planned_runs: int | UnsetType = UNSET
    source: Source | UnsetType = UNSET
    source_name: str | UnsetType = UNSET
    set: str | UnsetType = UNSET
    required_by_default: bool | UnsetType = UNSET
    default_window: DefaultWindow | UnsetType = UNSET
    cutover: CutoverForm | UnsetType = UNSET

    @property
    def latest_start(self) -> str | None:
        """How late a run may still start, in words; None if the schedule sets its own catch-up window."""
        return _LATEST_STARTS[self.default_window] if self.default_window else None


class ManualBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/trigger.

    Attributes:
        overlap: `allow` runs it concurrently with the schedule's unfinished runs, without blocking any.
        params: values of the schedule's parameters; integers and booleans may be given as strings.
        force: run even if `once`, the schedule's limit of one run per period, refuses it. This requires `because`.
        period: if the schedule has `once`, the period whose work the run does, such as `2027-05`. Its job receives the
            scheduled time of that period's occurrence.
        dry_run: start nothing, and report which period of `once` the run would take, or why it would be refused.
    """

    overlap: Literal["allow"] | None = None
    params: ParamValues = field(default_factory=dict)
    force: bool = False
    period: str | None = None
    dry_run: bool = False


class TriggerPreview(Struct, frozen=True, kw_only=True):
    """The result of a trigger's dry run, which changes nothing. Without `once`, its fields are null.

    Attributes:
        period: the day or other period of `once` that the manual run would count for, such as `2027-05`.
        due: when that period's regular run is scheduled.
        shifted_to: when that regular run is due instead, if `shift` moves it to a business day.
        refusal: the error code with which `once` would refuse the manual run, if it would.
        problem: the cause of that refusal, as a clause.
        held_by: the run that has already taken the period, if any. It may have been pruned.
    """

    dry_run: Literal[True] = True
    period: str | None = None
    due: str | None = None
    shifted_to: str | None = None
    refusal: str | None = None
    problem: str | None = None
    held_by: str | None = None
    warnings: tuple[str, ...] = ()


class Triggered(Decided):
    """A run was created. For a test notification, only `run_id` is returned.

    Attributes:
        state: Pending, or Skipped if the schedule's overlap policy did not let it run.
        blocked_by: the unfinished run that blocked it.
        cancelled: runs that are being cancelled in its favor.
        displaced: queued runs that it replaced.
        queued_behind: the ID of another run of the schedule, if that must finish before the new run can start.
        replaces: under `once`, the time of the scheduled occurrence whose work this run does; omitted if there is none.
        shifted_to: present if `shift` makes that occurrence due at this time instead.
        warnings: sentences on the schedule's other open work, such as a retry that waits; omitted if there are none.
    """

    run_id: str
    state: RunStateName | UnsetType = UNSET
    reason: str | UnsetType | None = UNSET
    blocked_by: str | UnsetType = UNSET
    cancelled: list[str] | UnsetType = UNSET
    displaced: list[str] | UnsetType = UNSET
    queued_behind: str | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET
    replaces: str | UnsetType = UNSET
    shifted_to: str | UnsetType = UNSET


class EnableBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/enable.

    Attributes:
        catch_up: apply the catch-up policy to occurrences missed while disabled.
    """

    catch_up: bool = False


class DisableBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/disable.

    Attributes:
        until: when to resume, in RFC 3339, UTC by default. Occurrences during the pause are not run afterwards.
        hold: also keep its runs, retries and backfills from starting until it is enabled. Running jobs continue.
        withdrawn: you removed the schedule from its file or code, so the pause is not taken for a forgotten one.
    """

    until: str | None = None
    hold: bool = False
    withdrawn: bool = False


class ScheduleSwitched(Decided):
    """The schedule is enabled or disabled. Its unfinished runs continue unless they are suspended.

    Attributes:
        unchanged: it was already in this state.
        pending_runs: how many of its unfinished runs (`open_runs`) wait for their first or next attempt.
        held: none of its runs starts until it is enabled.
        replaced_until: present if this request changed the end of an existing pause: the earlier end, or null for none.
        skipped: if it runs after another schedule, any occurrences that the pause left out. A plain backfill runs them.
        notes: sentences on any earlier pause that this replaces, and the required work that it stops or left outstanding.
        warnings: work that may run twice now that the schedule is enabled, in sentences.
    """

    schedule_id: str
    enabled: bool
    open_runs: int
    unchanged: bool
    until: str | UnsetType = UNSET
    pending_runs: int | UnsetType = UNSET
    held: bool | UnsetType = UNSET
    skipped: SkippedMeanwhile | UnsetType = UNSET
    notes: list[str] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET
    replaced_until: str | UnsetType | None = UNSET


class ScheduleDeleted(Decided):
    """The schedule is deleted. Its unfinished runs continue.

    Attributes:
        unchanged: it was already deleted.
        pending_runs: how many of its unfinished runs (`open_runs`) wait for their first or next attempt.
        notes: the required work that this stops, in sentences.
    """

    schedule_id: str
    open_runs: int
    unchanged: bool
    pending_runs: int | UnsetType = UNSET
    notes: list[str] | UnsetType = UNSET


class BackfillBody(
    ScheduleName,
    frozen=True,
    forbid_unknown_fields=True,
    omit_defaults=True,
    kw_only=True,
    rename={"first": "from", "last": "to"},
):
    """Body of POST /v1/backfill.

    Attributes:
        first: start of the range, inclusive; RFC 3339, UTC unless it has an offset. A date without a time is that
            whole day in the schedule's zone.
        last: end of the range, inclusive; written like `from`. Today's date ends now.
        dry_run: report the effect on each occurrence without changing anything.
        include_skipped: also run skipped occurrences that never launched, unless skipped on purpose, as by `exclude`.
        force: also run occurrences that may have run: their records were deleted or lost in a restore, or an earlier
            definition covered them. Also run those beyond `max_runs`. If `from` equals `to`, also ignore the limit of
            `once` on its period.
        succeeded: like `force`, and even if a manual run did their work, or a restore lost the record of their success.
        mark: from the suggested action or preview. If the work has changed since, the request is refused with `outdated`.
    """

    first: str
    last: str
    dry_run: bool = False
    include_skipped: bool = False
    force: bool = False
    succeeded: bool = False
    mark: MarkText | None = None


class LeftForm(Struct, frozen=True):
    """An occurrence that the backfill does not run, with the reason."""

    scheduled_for: str
    why: str


class UnresolvedForm(Struct, frozen=True, rename={"first": "from", "last": "to"}):
    """Skipped occurrences between two times that cannot be replayed because their original times are unknown."""

    first: str
    last: str
    count: int
    why: str


class BackfillForm(Struct, frozen=True, kw_only=True):
    """The result of a backfill dry run, which changes nothing.

    Attributes:
        creates: the occurrences that would get a run, oldest first.
        left: the occurrences that would not run, each with the reason.
        before_creation: how many of `creates` are from before the schedule existed.
        unresolved: skipped occurrences that cannot be run, because their exact times are no longer known.
        may_have_run: how many of `creates` need `force`, because they may already have run.
        mark: send it with the real backfill, which is then refused if the work has changed since this preview.
        verdict: `never_launched`, `may_have_run` or `succeeded`; omitted if the range has nothing to examine.
        reasons: the evidence that the work may have run; omitted if there is none. The last of `warnings` has it in words.
        awaits_run: the ID of an unfinished run that may be doing the same work. Wait for its result first.
    """

    dry_run: Literal[True] = True
    creates: list[str]
    left: list[LeftForm]
    before_creation: int | UnsetType = UNSET
    unresolved: list[UnresolvedForm] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET
    may_have_run: int | UnsetType = UNSET
    mark: str | UnsetType = UNSET
    reasons: tuple[ReasonForm, ...] | UnsetType = UNSET
    awaits_run: str | UnsetType = UNSET
    verdict: str | UnsetType = UNSET

    @property
    def assessment(self) -> Assessment:
        return Assessment(self.verdict or MAY_HAVE_RUN, self.reasons or ())

    @property
    def other_warnings(self) -> list[str]:
        """Those of `warnings` that are not the caution."""
        warnings = self.warnings or []
        return warnings[:-1] if self.assessment.rows else warnings


class Backfilled(Decided):
    """The created runs and the omitted occurrences.

    Attributes:
        runs: the IDs of the new runs. `before_creation` counts those for times before the schedule existed.
        left: the occurrences that got no run, with reasons. `unresolved` has skipped ones whose exact times are lost.
        may_have_run: how many of the new runs needed `force`, because their work may already have run.
    """

    schedule_id: str
    runs: list[str]
    left: list[LeftForm]
    before_creation: int | UnsetType = UNSET
    unresolved: list[UnresolvedForm] | UnsetType = UNSET
    warnings: list[str] | UnsetType = UNSET
    may_have_run: int | UnsetType = UNSET


TRIGGER_SCHEDULE: Final = Mutation("/v1/trigger", ManualBody, Triggered, Subject.SCHEDULE)
ENABLE_SCHEDULE: Final = Mutation("/v1/enable", EnableBody, ScheduleSwitched, Subject.SCHEDULE)
DISABLE_SCHEDULE: Final = Mutation("/v1/disable", DisableBody, ScheduleSwitched, Subject.SCHEDULE)
DELETE_SCHEDULE: Final = Mutation("/v1/delete", ScheduleName, ScheduleDeleted, Subject.SCHEDULE)
BACKFILL_SCHEDULE: Final = Mutation("/v1/backfill", BackfillBody, Backfilled, Subject.SCHEDULE)
