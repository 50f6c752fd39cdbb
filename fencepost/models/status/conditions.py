"""Conditions that need an operator, and the measurements behind them."""

import re
from datetime import date, datetime, timedelta
from typing import Final, Literal, NamedTuple, TypeAlias

from msgspec import Struct

from fencepost.models.outstanding.resolutions import ResolutionForm
from fencepost.models.status.latest_run import LatestRunForm

Severity: TypeAlias = Literal["critical", "warning", "info"]
JobOutcome: TypeAlias = Literal["failed", "expired", "interrupted"]
CALENDAR_WARNING: Final = timedelta(days=30)


def is_calendar_ending(last_date: str, now: str) -> bool:
    """Return whether a calendar's last date is past, or within `CALENDAR_WARNING` of a timestamp."""
    return date.fromisoformat(last_date) <= datetime.fromisoformat(now).date() + CALENDAR_WARNING


def plain_reason(reason: str | None) -> str | None:
    """Return a run's reason if it is a plain code. A worker supplies it, and must not put a link or command in a page."""
    return reason if reason and re.fullmatch(r"[a-z_]{1,40}", reason) else None


class ConditionKey(NamedTuple):
    """Identifies a condition while it lasts. `namespace` and `subject` may be empty."""

    name: str
    namespace: str = ""
    subject: str = ""

    def __str__(self) -> str:
        return "/".join(self)


class ConditionForm(Struct, frozen=True, kw_only=True):
    """A condition that is present now.

    Attributes:
        name: a stable name from `fencepost docs reference/conditions`. Later releases may add names.
        severity: `critical` if work is stopped, failing or at risk; `info` if no action is needed.
        namespace: null if it concerns the cluster.
        subject: the voter, worker, host, pool, task or other thing affected; null for the cluster or namespace itself.
        count: the number of affected runs, jobs or schedules, or else 1.
        is_symptom: another condition, named in `caused_by`, explains this one.
        key: `NAME/NAMESPACE/SUBJECT`, with empty parts for null. Schedules that call one task share a key.
        caused_by: the `key` of a present condition that explains this one.
        is_pending: nobody is notified of it yet, for example because the schedule's next run may succeed.
    """

    name: str
    severity: Severity
    namespace: str | None
    subject: str | None
    count: int
    cause: str
    next_step: str
    is_symptom: bool
    key: str = ""
    caused_by: str | None = None
    is_pending: bool = False


class UnsuccessfulJobsForm(LatestRunForm, frozen=True, kw_only=True):
    """The one-off jobs of a task that had one outcome in the last 24 hours and were not rerun, and the latest of them.

    Attributes:
        task: its name; `endpoint:NAME` for webhook jobs.
        outcome: `failed`, `expired` or `interrupted`.
        has_more: counting stopped at `count`.
        since: when the first of them finished.
        last_success: when a retained job of the task last succeeded.
        is_by_default: the latest job counts as required without declaring `required`.
        job_id: the ID of the latest job.
        is_mass_failure: so many jobs of the task failed or expired that it pages.
        relapsed_at: when the task began to fail that often again, after a recovery; null if this voter saw no relapse.
    """

    namespace: str
    task: str
    outcome: str
    count: int
    run_id: str
    state: str = "Failed"
    has_more: bool = False
    since: str | None = None
    last_success: str | None = None
    is_by_default: bool = False
    job_id: str | None = None
    is_mass_failure: bool = False
    relapsed_at: str | None = None


class RetryingForm(Struct, frozen=True, kw_only=True):
    """The one-off jobs of a task, or the runs of a schedule, that await or make a retry after an error.

    Attributes:
        task: null for a schedule.
        schedule: null for one-off jobs.
        count: how many runs are being retried after an error.
        has_more: counting stopped at `count`.
        keeps_failing: at least 10 of the jobs have been failing for 5 minutes, and none has succeeded in that time.
        since: when the first of them failed.
        run_id: the run with the latest error, which the remaining fields describe.
        exception: the class that it raised, without its module.
        error: its exception or last line of output; null if there is none or the caller may not read it.
    """

    namespace: str
    task: str | None
    schedule: str | None
    count: int
    has_more: bool
    keeps_failing: bool
    run_id: str
    reason: str | None
    exit_code: int | None
    exception: str | None
    error: str | None
    ended_at: str | None = None
    since: str | None = None


class ContradictedForm(Struct, frozen=True, kw_only=True):
    """A run or a range of skipped occurrences whose resolution a worker's later report contradicts.

    Attributes:
        schedule: null for a one-off job, whose ID may be private.
        resolution: what a person decided about the work, and the worker's report that contradicts it.
        task: the task of a one-off job, or `endpoint:NAME` for a webhook; null for a schedule.
        run_id: null for a range of skipped occurrences.
        first: the time of a range's first occurrence, and `last` that of its last; both null for a run.
    """

    namespace: str
    schedule: str | None
    resolution: ResolutionForm
    task: str | None = None
    run_id: str | None = None
    first: str | None = None
    last: str | None = None


class PausedForm(Struct, frozen=True):
    """A schedule (`NAMESPACE/NAME`) that has been paused for over a day, without an end.

    Attributes:
        since: when the pause began; null if that was not recorded.
        has_expect: the schedule sets `expect`, the longest time that it may go without a success.
        stops: the required schedules that the pause stops, which may include this one.
        is_required_by_default: no schedule in `stops` declares `required`, and the pause has passed over an occurrence.
    """

    name: str
    schedule_id: str
    since: str | None
    has_expect: bool
    stops: list[str] = []
    is_required_by_default: bool = False


class FailingWorkerForm(Struct, frozen=True):
    """A worker that has only failed some work lately, while other workers completed it.

    Attributes:
        work: the task that fails on this worker, or else the endpoint or schedule.
        failed: how many of a sample of recent failures were runs of that work on this worker.
        run_id: the latest of them.
    """

    worker: str
    namespace: str
    work: str
    failed: int
    run_id: str


class UnresolvedHostForm(Struct, frozen=True):
    """The attempts on one host that await attestation; if `host` is null, those of one worker.

    Attributes:
        pools: the pools in which the host's unconfirmed attempts hold slots.
        run_id: the run of the attempt that was assigned to a worker last.
        claimed_at: when that attempt was assigned.
        work: the first few affected schedules and tasks of one-off jobs, as `NAMESPACE/NAME`.
        more_work: how many schedules and tasks `work` leaves out.
        worker_pods: the Kubernetes pods of their workers, as `NAMESPACE/NAME`.
        since: when the attempt of `run_id` became unconfirmed; null if its events were pruned.
        blocked_schedules: the first few schedules that start no further run until these attempts are confirmed stopped.
        blocked_groups: how many groups of jobs, such as customers, can start nothing because these attempts hold a slot.
        group_names: the names of the first few of those groups.
        job_id: the one-off job that `run_id` belongs to; null for a schedule.
    """

    host: str | None
    workers: list[str]
    attempts: int
    pools: list[str] = []
    run_id: str | None = None
    claimed_at: str | None = None
    work: list[str] = []
    more_work: int = 0
    worker_pods: list[str] = []
    since: str | None = None
    blocked_schedules: list[str] = []
    blocked_groups: int = 0
    group_names: list[str] = []
    job_id: str | None = None


class PastTimeoutForm(Struct, frozen=True):
    """The attempts of a task that are still running although their timeout has passed; `run_id` is the oldest."""

    namespace: str
    task: str
    attempts: int
    run_id: str
    pools: list[str] = []


class UntrackedPodForm(Struct, frozen=True):
    """A job's pod whose attempt the cluster has no record of.

    Attributes:
        namespace: the Fencepost namespace of the pod's schedule.
        state: `exited`, `stopped` (without an exit code), `not_started`, `unfinished`, or `unconfirmed` if its node has
            not confirmed a stop. Clients must tolerate other values.
        exit_code: the first nonzero exit code of its containers, or 0; null unless it has exited.
        is_marked: the pod carries this cluster's ID. Otherwise it has none, and may belong to another Fencepost cluster.
        is_deleted: its deletion was requested.
    """

    kubernetes_namespace: str
    name: str
    namespace: str
    schedule: str
    run_id: str
    attempt: int
    state: str
    exit_code: int | None
    is_marked: bool
    is_deleted: bool


class UnappliedForm(Struct, frozen=True):
    """The schedules of a namespace that workers' code declares, and that nobody has ever applied.

    Attributes:
        count: how many schedules the workers' code declares in this namespace that nobody has applied.
        names: the names of the first few.
        modules: the task modules of a worker that declares the first of them.
    """

    namespace: str
    count: int
    names: list[str]
    modules: list[str]


class LeftoverWorkForm(Struct, frozen=True):
    """The runs of a task whose function has finished, but which wait for work that it started.

    Attributes:
        runs: how many runs of the task wait for a thread or process that their finished function started.
        run_id: the oldest of those runs.
        says: what that run waits for, and the fix; for callers who may read job output, also the function's result.
    """

    namespace: str
    task: str
    runs: int
    run_id: str
    says: str


class TaskHelpersForm(Struct, frozen=True):
    """A task whose run succeeded in the last day while a daemon thread, asyncio task or process of it was running.

    Attributes:
        run_id: the latest such run.
        helpers: the names of those threads, tasks or processes, for callers who may read job output.
    """

    namespace: str
    task: str
    run_id: str
    helpers: str | None


class QuotaForm(Struct, frozen=True):
    """A namespace's usage of `jobs`, `job_bytes`, `definitions` or `definition_bytes`."""

    namespace: str
    unit: str
    used: int
    limit: int


class ForgottenIdsForm(Struct, frozen=True):
    """A namespace that has forgotten job IDs early. The jobs that were removed up to `removed_until` can run again."""

    namespace: str
    removed_until: str
    limit: int


class CalendarEndForm(Struct, frozen=True):
    """The last date of a calendar, and how many enabled schedules that exclude it continue after that date."""

    last_date: str
    namespace: str
    name: str
    schedules: int


class SurveyForm(Struct, frozen=True):
    """Results of the owner's last pass over schedules and waiting runs.

    Attributes:
        ready_since: for each pool, since when its oldest waiting run has been ready to start but for a free slot.
        calendars: the calendars of excluded dates that run out first; long lists are truncated.
    """

    ready_since: dict[str, str]
    calendars: list[CalendarEndForm]
