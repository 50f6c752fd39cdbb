"""The figures of one-off jobs by task (docs/reference/jobs.md)."""

from collections.abc import Iterable
from datetime import datetime

from msgspec import UNSET, Struct, UnsetType

from fencepost.models.wording import format_duration


class JobCount(Struct, frozen=True):
    """The number of a task's retained jobs in one state.

    Attributes:
        is_capped: counting stopped at a limit, so there may be more.
        hourly: the jobs that finished in each hour, from `TaskForm.since` on; empty for unfinished and resolved jobs.
    """

    count: int
    is_capped: bool
    hourly: list[int]

    def __str__(self) -> str:
        return f"{self.count:,}{'+' * self.is_capped}"


class TaskFailure(Struct, frozen=True, kw_only=True):
    """A job that failed, was interrupted, or is being retried after an error.

    Attributes:
        state: Pending or Active if the job is being retried. The other fields then describe its failed attempt.
        error: the exception, or the last line of the response; null if the caller may not read job output.
    """

    run_id: str
    state: str
    reason: str | None
    ended_at: str
    error: str | None


class TaskForm(Struct, frozen=True, kw_only=True):
    """A task's one-off jobs that are due and unfinished, or that finished since `since`, by their current state.

    A resolved job counts only as resolved.

    Attributes:
        task: the task's name, or `endpoint:NAME` for webhooks.
        since: 24 hours ago, rounded down to the minute.
        interrupted: the jobs that stopped without a result (Quiesced).
        expired: Skipped, because they missed their deadline.
        waiting: Pending, also for a retry.
        running: Active or Cancelling.
        resolved: a person has resolved them, as done or as not needed.
        median_s: duration of the latest successes; null if there are none.
        last_failure: the job that most recently finished as Failed or Quiesced; without one, `last_retried_error`.
        last_retried_error: the job with the latest error among those that are being retried; null if there is none.
    """

    namespace: str
    task: str
    since: str
    succeeded: JobCount
    failed: JobCount
    interrupted: JobCount
    expired: JobCount
    unknown: JobCount
    waiting: JobCount
    running: JobCount
    median_s: float | None
    last_failure: TaskFailure | None
    resolved: JobCount | UnsetType = UNSET
    last_retried_error: TaskFailure | None = None

    @property
    def latest_error(self) -> TaskFailure | None:
        """The later of `last_failure` and `last_retried_error`."""
        errors = [each for each in (self.last_failure, self.last_retried_error) if each is not None]
        return max(errors, key=lambda each: datetime.fromisoformat(each.ended_at), default=None)

    @property
    def median_text(self) -> str | None:
        if self.median_s is None:
            return None
        return f"{self.median_s * 1_000:.0f} ms" if self.median_s < 1 else format_duration(self.median_s)

    @property
    def unsuccessful(self) -> int:
        return self.failed.count + self.interrupted.count + self.expired.count + self.unknown.count


def worst_first(tasks: Iterable[TaskForm]) -> list[TaskForm]:
    return sorted(tasks, key=lambda each: (-each.unsuccessful, -each.waiting.count, each.namespace, each.task))
