"""The work that awaits a person's decision (docs/reference/decisions.md)."""

from typing import Final, Literal, TypeAlias

from msgspec import Struct

from fencepost.models.outstanding.outstanding_work import OutstandingForm
from fencepost.models.outstanding.resolutions import RESOLVABLE
from fencepost.models.runs import RangeForm, ShowForm
from fencepost.worker.protocol import TaskTarget

Cause: TypeAlias = Literal[
    "contradicted", "unconfirmed", "outstanding", "interrupted", "failed", "blocked", "upstream_done", "awaited"
]
"""Why work is listed, in order of precedence."""

DECISION_STATES: Final = ("Unknown", "Cancelling", *RESOLVABLE)
MAX_ARGUMENT_CHARS: Final = 300


class LikeJob(Struct, frozen=True, kw_only=True, gc=False):
    """A one-off job that has the cause, group, verdict and evidence of the item that lists it.

    Attributes:
        at: when it was due.
        mark: send it with this job's rerun, which is then refused if the job has changed meanwhile.
        arguments: the first 300 characters of its arguments as JSON; null if its `DecisionForm` has no `call`.
        has_other_errors: its output differs from that of the `DecisionForm`, but only in what identifies the job.
    """

    run_id: str
    job_id: str
    at: str
    mark: str
    arguments: str | None
    has_other_errors: bool


class DecisionForm(Struct, frozen=True, kw_only=True):
    """A run, or a range of skipped occurrences, that awaits a decision. `brief` empties the fields `group` to `call`.

    Attributes:
        cause: why it is listed; see `fencepost docs reference/decisions`. Clients must tolerate unknown causes.
        schedule: the schedule's name; null for a one-off job.
        job_id: null for a schedule.
        task: the Python task; null for other work.
        endpoint: null unless it is a webhook.
        run_id: null for a range of skipped occurrences, of which there are `count`.
        at: when it was due or triggered; the first occurrence of a range.
        until: the last occurrence of a range; otherwise the same as `at`.
        state: of the run; `Skipped` for a range.
        reason: reason code for the state.
        revision: changes whenever the work or its resolution does.
        upstreams: NAMESPACE/NAME of the schedules that it runs after, nearest first.
        group: an opaque key. Apply one decision to several items only if they have the same key.
        errors: the distinct errors of the attempts that launched, whole and oldest first.
        advice: the commands that run or resolve the work, with any warnings, even if the work is not required.
        run: the run's details, whose `events` omit the routine steps of an attempt; null for a range.
        skip: the skipped occurrences that this item covers; null for a run.
        call: a one-off job's task with its arguments; null for a credential that may not read them.
        alike: with `fold=true`, other jobs that ended in the same way. This item's `count` and commands do not cover them.
    """

    cause: str
    namespace: str
    schedule: str | None
    job_id: str | None
    task: str | None
    endpoint: str | None
    run_id: str | None
    at: str
    until: str
    count: int
    state: str
    reason: str | None
    revision: int
    upstreams: tuple[str, ...] = ()
    group: str | None = None
    errors: tuple[str, ...] = ()
    advice: OutstandingForm | None = None
    run: ShowForm | None = None
    skip: RangeForm | None = None
    call: TaskTarget | None = None
    alike: list[LikeJob] = []

    @property
    def name(self) -> str:
        """NAMESPACE/NAME of the schedule, or NAMESPACE/job:ID."""
        return f"{self.namespace}/{self.schedule or f'job:{self.job_id}'}"

    @property
    def key(self) -> str:
        """Identifies the item from one listing to the next."""
        return self.run_id or f"{self.name}@{self.at}"
