"""Conditions of work that has failed with an error, and that Fencepost is still retrying."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding, Message, show_run
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey, RetryingForm

WORK_RETRYING: Final = "work_retrying"
_FIX: Final = "Fix the cause. Retries continue while the jobs have attempts left."

catalog: Final = Catalog()


@catalog.define(
    "retries_failing",
    "warning",
    subject="task",
    cause="At least 10 one-off jobs of a task have been failing for 5 minutes and are still being retried, and none"
    " of its jobs has succeeded in that time.",
    next_step=_FIX,
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _retries_failing(status: StatusForm) -> Iterator[Finding]:
    for each in status.retrying:
        if each.keeps_failing:
            yield Finding(
                f"{_count_work(each)} keep failing, and none has succeeded for at least 5 minutes. {_describe_error(each)}",
                each.task or "",
                each.namespace,
                next_step=Message(f"{_FIX} See ", show_run(each.run_id), "."),
                count=each.count,
                explained_by=[*health.halts(status), ConditionKey("no_workers")],
                run_id=each.run_id,
                at=each.ended_at,
                exception=_exception(each),
            )


# Not `is_failed_work`, or one passing error would fail `doctor --strict` in a deployment.
@catalog.define(
    WORK_RETRYING,
    "info",
    subject="a one-off job's task, or else schedule",
    cause="Work other than a webhook or notification is being retried after an error. `RetryLater` is no error.",
    next_step="See `fencepost show RUN`.",
    notify_after_s=None,
)
def _work_retrying(status: StatusForm) -> Iterator[Finding]:
    for each in status.retrying:
        if not each.keeps_failing:
            verb = "is" if each.count == 1 else "are"
            yield Finding(
                f"{_count_work(each)} {verb} being retried. {_describe_error(each)}",
                each.task or each.schedule or "",
                each.namespace,
                next_step=Message("See ", show_run(each.run_id), "."),
                count=each.count,
                run_id=each.run_id,
                at=each.ended_at,
            )


def _count_work(work: RetryingForm) -> str:
    number = f"More than {work.count:,}" if work.has_more else f"{work.count:,}"
    suffix = "" if work.count == 1 else "s"
    if work.task is None:
        return f"{number} run{suffix} of {work.namespace}/{work.schedule}"
    return f"{number} job{suffix} of task {work.task} in {work.namespace}"


def _exception(work: RetryingForm) -> str | None:
    return None if work.reason == "timeout" else work.exception


def _describe_error(work: RetryingForm) -> str:
    if work.reason == "timeout":  # its output and exception show only where it was stopped
        error = "timeout"
    elif work.error:
        # Backticks would present the job's text as a suggested command.
        error = work.error.removesuffix(".").replace("`", "'")
    elif work.exception:
        error = work.exception
    elif work.reason == "exit" and work.exit_code is not None:
        error = f"exit code {work.exit_code}"
    else:
        error = (work.reason or "not reported").replace("_", " ")
    return f"Latest error: {error}."
