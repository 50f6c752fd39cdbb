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
    "hour_unless_queued": "up to 1 h late, not counting a wait behind Active runs",
    "next_occurrence": "until the next occurrence is due",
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
        why: `blocked` by a run that is not confirmed stopped, `no_task` if no worker can run its target, or the state of
            the schedule or cluster.
        run_id: the blocking run, if any.
        says: explanation, with the command that resolves the condition.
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
        shifted_to: present if it is due at this time instead of `at`.
        shifted_local: the same time in the schedule's time zone.
    """

    shifted_to: str | UnsetType = UNSET
    shifted_local: str | UnsetType = UNSET


class PlannedForm(ShiftFields, frozen=True):
    """A planned occurrence.

    Attributes:
        rule: the special case that applies, if any. While new times wait for their cutover, it is `former_time` for the
            occurrences before that, and `cutover` for the first one after it.
    """

    at: str
    local: str
    rule: str | None


class ExplainedForm(PlannedForm, frozen=True):
    """A planned or skipped occurrence, with the reason.

    Attributes:
        skipped: `dst_gap`, `excluded`, `no_business_day`, `shift_removed`, `earlier_definition`, `period_held`,
            `period_omitted` or a `BlockedForm` reason; null if it will run. With `frozen` and `no_task` it waits and
            may run later.
        because: explanation of the rule that applied; null if none did.
        starts: start time including jitter, if the schedule has any.
    """

    skipped: str | None
    because: str | None
    starts: str | UnsetType = UNSET


class UpcomingForm(Struct, frozen=True):
    """A schedule that is due soon, and its next occurrence.

    Attributes:
        every_s: its interval, if it has one.
        at: during a freeze, the latest occurrence that unfreezing now would start, if any.
        skipped: see `ExplainedForm`, also for `because`.
        starts: during a freeze, the number of occurrences that unfreezing now would start.
        blocked_by: the unfinished run that holds the schedule's overlap slot.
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
        what: the state of its run; else why it has none: the reason of its skip, `pruned`, `before_definition`,
            `earlier_definition`, `retimed`, `max_runs`, `deleted`, `disabled`, `frozen`; `due` or `planned` if it will
            have one; `blocked` if something is in its way; `waits` while a run of the schedule that it runs after has
            not ended; `cutover` for the time after which a change of times takes effect.
        run_id: its run, or the blocking run; null if there is neither.
        says: explanation, with a suggested command.
        launch: `never_launched`, `may_have_run` (which includes recorded launches) or `deliberately_skipped`; null
            while that is undecided.
        resolution: present if a person has resolved it.
        period: that of its run, under `once`.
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
        because: its stated reason; null if it had none, or the credential may not read evidence.
    """

    at: str
    by: str
    because: str | None


class AwaitingUpstreamForm(Struct, frozen=True, kw_only=True):
    """The occurrences of a dependant that start when an unfinished run, anywhere up its chain, succeeds.

    Attributes:
        has_more: the search stopped at a limit, so `count` is a lower bound.
        latest: when the latest of them was due.
        upstream: NAMESPACE/NAME of the schedule that the latest waits for.
        run_id: that schedule's run.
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
        anchor: start time of the interval.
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
        planned_until: watermark: every occurrence up to this time was recorded as a run or a skip.
        pruned_until: runs and skips up to this time may have been pruned.
        slot_run_id: the run that owns the overlap slot.
        held: it is disabled, and its runs wait until it is enabled.
        pause: who disabled it and why, while it is disabled and the audit log has that event.
        recent: states of its latest occurrences, oldest first, excluding intentional skips.
        source: where it was last applied from, if that was recorded.
        set: the name of its set, if it has one.
        source_name: the file or module that it belongs to, if it has no set.
        required_by_default: present if it is required without declaring that.
        default_window: present if it sets no catch-up window, so that `catch_up.window_s` is only the default hour.
            Under `hour_unless_queued`, a wait behind Active runs does not count. Under `next_occurrence`, a run may
            also start until the next one is due.
        cutover: present while its new times wait, because they would add a run to a period or take one away.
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
        """Describe the default catch-up window, if that applies."""
        return _LATEST_STARTS[self.default_window] if self.default_window else None


class ManualBody(ScheduleName, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Body of POST /v1/trigger.

    Attributes:
        overlap: `allow` runs it concurrently with the schedule's unfinished runs, without blocking any.
        params: values of the schedule's parameters; integers and booleans may be given as strings.
        force: run even if the schedule's `once` would refuse it. This requires the parameter `because`.
        period: under `once`, the period whose work the run does, such as `2027-05`. Its job receives the scheduled time
            of that period's occurrence.
        dry_run: report what the schedule's `once` would make of the run, without starting it.
    """

    overlap: Literal["allow"] | None = None
    params: ParamValues = field(default_factory=dict)
    force: bool = False
    period: str | None = None
    dry_run: bool = False


class TriggerPreview(Struct, frozen=True, kw_only=True):
    """The result of a trigger's dry run, which changes nothing. Without `once`, its fields are null.

    Attributes:
        period: the label of the period that the run would take.
        due: the time of that period's occurrence.
        shifted_to: when that occurrence is due instead, if `shift` moves it.
        refusal: the code with which the trigger would be refused for its period, if any.
        problem: the cause of that refusal, as a clause.
        held_by: the run that holds the period, if one does. It may have been pruned.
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
        queued_behind: present if it cannot start yet, because this run of the schedule must finish first.
        replaces: under `once`, the time of the occurrence whose work it does; omitted if there is none.
        shifted_to: present if `shift` makes that occurrence due at this time instead.
        warnings: that the schedule has unsettled work, such as a retry that waits; omitted if there are none.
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
        until: when to enable the schedule again, without catch-up; RFC 3339, UTC by default.
        hold: also keep its runs, retries and backfills from starting until it is enabled. Running jobs continue.
        withdrawn: its file or code no longer declares it, so the pause is not taken for a forgotten one.
    """

    until: str | None = None
    hold: bool = False
    withdrawn: bool = False


class ScheduleSwitched(Decided):
    """The schedule is enabled or disabled. Its unfinished runs continue unless they are suspended.

    Attributes:
        unchanged: it was already in this state.
        pending_runs: how many of `open_runs` wait for their first or next attempt.
        held: none of its runs starts until it is enabled.
        replaced_until: the end that the pause had before, or null if it had none; omitted unless this changed that end.
        skipped: the occurrences of a dependant that the pause left out, which a plain backfill runs; omitted if none.
        notes: the pause that this replaces, and the required work that it stops or has left outstanding, in sentences.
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
        pending_runs: how many of `open_runs` wait for their first or next attempt.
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
        include_skipped: also run skipped occurrences that never launched; deliberate skips are left alone.
        force: also run occurrences that may already have run (pruned, restored, or served by an earlier definition).
            It also runs those beyond `max_runs`. It overrides the holder of a period of `once` only if `from` equals
            `to`.
        succeeded: like `force`, and even if a manual run did their work, or it succeeded in lost history.
        mark: of the offered action. The request is refused with `outdated` if its work has changed since.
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
        before_creation: how many of them predate the schedule.
        may_have_run: how many of them need `force`, because they may already have run.
        mark: for a backfill that relies on this response.
        verdict: as in a run's details; omitted if the range has nothing to examine.
        reasons: its evidence, as rows; omitted if there are none. The last of `warnings` has them in words.
        awaits_run: as in a run's details.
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
    """The created runs and the omitted occurrences."""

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
