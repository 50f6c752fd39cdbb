"""Outstanding work: occurrences of required work that have neither succeeded nor been resolved."""

from typing import Final, Literal, Self, TypeAlias

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from fencepost.models.common import ActionForm
from fencepost.models.params import ParamValue, param_assignments
from fencepost.models.rerun.verdicts import MAY_HAVE_RUN, Assessment, ReasonForm
from fencepost.models.status.latest_run import LatestRunForm

Stage: TypeAlias = Literal["ended", "upstream", "unknown", "rerunning"]
"""What an outstanding occurrence waits for: a person's decision, its upstream, an attestation, or its rerun."""
SCHEDULE_IS_DELETED: Final = (
    "Its schedule was deleted, so it cannot run until that is applied again, in place of any that has replaced it."
)
_CHECK_EACH: Final = (
    "Check each occurrence: the range covers all {:,}, so narrow it to resolve only those that were done."
)


class OutstandingForm(Struct, frozen=True, kw_only=True):
    """An outstanding run, or a range of outstanding occurrences that have no run.

    Attributes:
        schedule: its name; null for a one-off job.
        job_id: null for a schedule.
        task: null for other targets.
        run_id: null for a range.
        at: when it was due or triggered; the first occurrence of a range.
        until: the last occurrence of a range; null if there is only one.
        state: of the run; `Skipped` for a range.
        reason: reason code for the state.
        verdict: `never_launched`, `may_have_run` or `succeeded`. Treat any other as `may_have_run`.
        may_have_run: this work, or other work that `action` starts, was cut off, or another run may have done it. It is
            false after an ordinary failure, which may also have had an effect, so check `verdict` too.
        note: what to know or do first, in full sentences, including the caution of `action`; may be empty.
        resolve_command: the CLI command that records it as done; null while it cannot be resolved, or its upstream runs.
        action: the suggested command that runs it. Absent if it cannot run now, needs an override such as `force`,
            needs your choice between an old and a new definition, or has the same command as another item of the list.
        reasons: the evidence for the verdict, as rows, also if there is no `action`.
        guidance: the part of `note` that says why it cannot run, or what running it does.
        next_step: the part of `note` that names commands.
        params: in lists, the parameters of a manual run; absent if the caller may not read job output.
        arguments: its arguments, if another run has taken its period under `once`; absent if the caller may not read them.
        holder_arguments: the arguments of that other run; absent also if it was pruned.
    """

    namespace: str
    schedule: str | None
    job_id: str | None = None
    task: str | None = None
    run_id: str | None
    at: str
    until: str | None = None
    count: int = 1
    state: str
    reason: str | None = None
    may_have_run: bool = False
    note: str = ""
    resolve_command: str | None = None
    action: ActionForm | UnsetType = UNSET
    reasons: tuple[ReasonForm, ...] = ()
    guidance: str = ""
    params: dict[str, ParamValue] | UnsetType = UNSET
    arguments: str | UnsetType = UNSET
    holder_arguments: str | UnsetType = UNSET
    verdict: str = MAY_HAVE_RUN
    next_step: str = ""

    def with_note(self) -> Self:
        """Return it with `note` made from its other fields."""
        # The caution comes right before any command. Without an action, those are in the next step.
        caution, steps = self.assessment.caution, (self.guidance, self.next_step)
        return replace(self, note=" ".join(filter(None, (*steps, caution) if self.action else (caution, *steps))))

    def without_command(self, guidance: str) -> Self:
        """Return it with other guidance in place of the command that runs it."""
        return replace(self, action=UNSET, guidance=guidance, next_step="").with_note()

    @property
    def assessment(self) -> Assessment:
        return Assessment(self.verdict, self.reasons)

    @property
    def verdict_text(self) -> str:
        """The verdict as a sentence; empty while the work is under way again."""
        return "" if self.state in {"Pending", "Active"} else self.assessment.describe(is_offered=bool(self.action))

    @property
    def offered_command(self) -> str | None:
        """The command that runs it, if there is one."""
        return self.action.command if self.action else None

    @property
    def range_warning(self) -> str:
        """A resolution covers the whole range, so one effect must not pass for all. Empty if that cannot happen."""
        may_be_mixed = self.until is not None and self.may_have_run and self.resolve_command is not None
        return _CHECK_EACH.format(self.count) if may_be_mixed else ""

    @property
    def full_note(self) -> str:
        """What running text has before the commands."""
        return " ".join(filter(None, (self.note, self.range_warning)))

    @property
    def params_text(self) -> str:
        """The parameters in order of name; empty if there are none."""
        return ", ".join(sorted(param_assignments(self.params or {})))

    @property
    def name(self) -> str:
        """NAMESPACE/NAME of the schedule, or NAMESPACE/job:ID."""
        return f"{self.namespace}/{self.schedule or f'job:{self.job_id}'}"


class OutstandingGroupForm(Struct, frozen=True, kw_only=True):
    """The outstanding occurrences of one schedule, or of the one-off jobs of one task, that wait for the same thing.

    Attributes:
        name: the schedule, or the jobs' task or `endpoint:NAME`.
        schedule_id: null for one-off jobs.
        stage: what these occurrences wait for: a person's decision (`ended`), the schedule that they run after
            (`upstream`), an attestation (`unknown`), or their own rerun or backfill (`rerunning`).
        latest: the occurrence that joined the group last, preferring the jobs that declare `required`.
        revision: the audit log's revision at which `latest` joined the group.
        upstream: in the stage `upstream`, the schedule whose own problem keeps `latest` from running.
        upstream_task: that schedule's task.
        upstream_problem: `outstanding`, `unhealthy`, or `running` if it is at work on that occurrence again.
        worker: in the stage `unknown`, the worker of `latest`; null if `on_unknown = "release"` has released the run.
        is_under_review: a person attested `latest` a short while ago, so it does not page yet.
        is_by_default: they are one-off jobs that count as required without declaring `required`.
        has_reminders: an open alert is sent again daily; false if the work is required only by default, without `once`.
        since: when the first of them became outstanding; null if that is no longer on record.
        run: how `latest` ended; null for a range.
    """

    namespace: str
    name: str
    schedule_id: str | None
    stage: str
    count: int
    latest: OutstandingForm
    revision: int
    upstream: str | None = None
    upstream_task: str | None = None
    upstream_problem: str | None = None
    worker: str | None = None
    is_under_review: bool = False
    is_by_default: bool = False
    has_reminders: bool = True
    since: str | None = None
    run: LatestRunForm | None = None


class UnfinishedForm(Struct, frozen=True, kw_only=True):
    """The required runs that have no result yet, and so are neither done nor outstanding.

    Attributes:
        count: how many required runs are Pending, Active, Cancelling or Unknown.
        unknown: how many of them are Unknown.
        is_capped: the search stopped at a limit, so there may be more.
    """

    count: int
    unknown: int
    is_capped: bool

    @property
    def summary(self) -> str:
        """The numbers as a clause, for beneath a list of outstanding work."""
        runs = f"{self.count:,} other required {'run is' if self.count == 1 else 'runs are'} unfinished"
        if self.is_capped:
            runs = f"at least {runs}"
        return f"{runs}, {self.unknown:,} of them Unknown" if self.unknown else runs
