"""The condition of schedules and tasks that are not succeeding now."""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from fencepost.conditions import health, late, outstanding
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.conditions.run_text import count_work, describe_doubt, describe_end, error_of, exception_of, name_job
from fencepost.models.status.cluster import StatusForm, TroubledForm
from fencepost.models.status.conditions import ConditionKey, RetryingForm, UnsuccessfulJobsForm
from fencepost.models.status.latest_run import LatestRunForm
from fencepost.models.wording import plural

NAME: Final = "failing"
SCHEDULE: Final = "unhealthy_schedules"
JOBS: Final = "task_failing"
RETRIES: Final = "retries_failing"
MAX_FAILURES: Final = 100
"""A schedule's failures are counted up to this."""
_SCHEDULE_PROBLEMS: Final[dict[str | None, str]] = {
    "recovering": "is running again after an unknown outcome",
    "missed": "missed a run",
    "overdue": "is overdue for a success",
    "blocked": "is blocked by a run that has not finished",
    "behind": "is falling behind",
}
"""Any other problem is told by how its run ended."""

catalog: Final = Catalog()


@catalog.define(
    NAME,
    "warning",
    subject="task or `endpoint:NAME`, or else schedule",
    cause="Work is *failing*: a schedule has failed, missed a time or got stuck, and has not recovered, or one-off jobs"
    " failed, missed their deadline or are being retried. Its [severity and page](alerts.md#failing-work) depend on how"
    " much fails.",
    next_step="Fix the cause. Then run `fencepost recover` for the work that is not retried.",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _failing(status: StatusForm) -> Iterator[Finding]:
    yield from _failing_jobs(status)
    yield from (of_schedule(each, status) for each in status.troubled)
    if "troubled" in status.truncated:
        cause = f"More than these {plural(len(status.troubled), 'schedule')} are unhealthy."
        yield Finding(cause, "*", problem=SCHEDULE, next_step="See `fencepost schedules`.")
    has_more_failing = "mass_failures" in status.truncated
    if status.unlisted_jobs or has_more_failing:
        yield Finding(
            f"More tasks have failed jobs than are listed.{_count_unlisted(status)}",
            "*",
            problem=JOBS,
            severity="critical" if has_more_failing else "info",
            count=max(status.unlisted_jobs, 1),
            awaits_decision=True,
        )


def _count_unlisted(status: StatusForm) -> str:
    return f" They have {count_work(status.unlisted_jobs, 'job')}." if status.unlisted_jobs else ""


def _failing_jobs(status: StatusForm) -> Iterator[Finding]:
    """Yield the findings about failed one-off jobs, and about all work that is being retried."""
    by_task: dict[tuple[str, str], list[UnsuccessfulJobsForm]] = {}
    for each in status.unsuccessful_jobs:
        if each.outcome != "interrupted":
            by_task.setdefault((each.namespace, each.task), []).append(each)
    for jobs in by_task.values():
        if jobs[0].is_mass_failure or not all(each.is_outstanding for each in jobs):
            yield _of_jobs(jobs, status)
    yield from (_of_retries(each, status) for each in status.retrying)


def _of_jobs(jobs: list[UnsuccessfulJobsForm], status: StatusForm) -> Finding:
    """Report a task's failed and expired jobs, of which the latest come first."""
    latest, count = jobs[0], sum(each.count for each in jobs)
    namespace, task, relapse = latest.namespace, latest.task, latest.relapsed_at
    number = count_work(count, "job", has_more=any(each.has_more for each in jobs))
    work = task.replace(":", " ", 1) if ":" in task else f"task {task}"
    outcomes = " or ".join(sorted((each.outcome for each in jobs), reverse=True))
    causes = [ConditionKey("endpoint", namespace, task.partition(":")[2])]
    # Jobs that are required only by default page once a day, which is too late for a task that has begun to fail.
    if all(each.is_outstanding and not each.is_by_default for each in jobs):
        causes.insert(0, outstanding.key_of(namespace, task))
    return Finding(
        f"{number} of {work} in {namespace} {outcomes}. {name_job(namespace, latest.job_id, count) or 'The latest run'}"
        f" {describe_end(latest)}",
        task,
        namespace,
        problem=JOBS,
        severity="critical" if latest.is_mass_failure else "info",
        count=count,
        explained_by=causes + _failing_worker(latest.worker, namespace, task, status),
        detail=f"Last success: {latest.last_success or 'none recorded'}.",
        run_id=latest.run_id,
        error=error_of(latest, status),
        exception=exception_of(latest),
        began=relapse,
        since=relapse or min(filter(None, (each.since for each in jobs)), key=datetime.fromisoformat, default=None),
        at=latest.ended_at,
        awaits_decision=True,
    )


def _of_retries(work: RetryingForm, status: StatusForm) -> Finding:
    number = count_work(work.count, "job" if work.task else "run", has_more=work.has_more)
    name = f"task {work.task} in {work.namespace}" if work.task else f"{work.namespace}/{work.schedule}"
    retried = "keep failing" if work.keeps_failing else f"{'is' if work.count == 1 else 'are'} being retried"
    attempt = LatestRunForm(state="Failed", reason=work.reason, exit_code=work.exit_code, exception=work.exception)
    return Finding(
        f"{number} of {name} {retried}. The latest attempt {describe_end(attempt)}",
        work.task or work.schedule or "",
        work.namespace,
        problem=RETRIES,
        severity="warning" if work.keeps_failing else "info",
        next_step=f"See `fencepost show {work.run_id}`.",
        count=work.count,
        explained_by=[*health.halts(status), ConditionKey("no_workers")] if work.keeps_failing else (),
        run_id=work.run_id,
        error=None if work.reason == "timeout" else work.error,  # its output shows only where it was stopped
        exception=exception_of(attempt),
        at=work.ended_at,
        since=work.since,
    )


def of_schedule(schedule: TroubledForm, status: StatusForm) -> Finding:
    namespace, _, name = schedule.name.partition("/")
    if schedule.state in {None, "Pending", "Skipped"} and (schedule.problem or schedule.by) != "failed":
        causes = [*health.halts(status), *_obstacles(schedule, namespace)]
    else:
        causes = _faults(schedule, namespace, name, status)
    if schedule.state in {"Pending", "Active", "Cancelling", "Unknown"}:
        causes = [*late.keys_of(namespace, name), *causes]
    if schedule.is_outstanding:
        causes = [outstanding.key_of(namespace, name), *causes]
    command = f"show {schedule.run_id}" if schedule.run_id else f"why {schedule.name}"
    return Finding(
        _describe_schedule(schedule),
        schedule.task or name,
        namespace,
        problem=SCHEDULE,
        next_step=f"See `fencepost {command}`.",
        explained_by=[ConditionKey("notification", namespace, name), *causes],
        detail=f"{describe_doubt(schedule)} Last success: {schedule.last_success or 'none recorded'}.".lstrip(),
        run_id=schedule.run_id,
        error=error_of(schedule, status),
        exception=exception_of(schedule),
        schedule_id=schedule.schedule_id,
        may_heal=schedule.may_heal,
        names=schedule.name,
        at=schedule.ended_at,
        since=schedule.since,
        awaits_decision=_awaits_decision(schedule),
    )


def _describe_schedule(schedule: TroubledForm) -> str:
    if problem := _SCHEDULE_PROBLEMS.get(schedule.problem or schedule.by):
        return f"Schedule {schedule.name} {problem}."
    if schedule.failures > 1:
        number = count_work(schedule.failures, "run", has_more=schedule.failures == MAX_FAILURES)
        return f"{number} of {schedule.name} in a row did not succeed. The latest {describe_end(schedule)}"
    return f"A run of {schedule.name} {describe_end(schedule)}"


def _awaits_decision(schedule: TroubledForm) -> bool:
    """The problem alone does not show that: its run may since have been rerun, cancelled or pruned."""
    if schedule.state == "Cancelling":
        return schedule.reason == "unresolved"
    return schedule.state in {"Failed", "Quiesced", "Unknown"}


def _obstacles(schedule: TroubledForm, namespace: str) -> list[ConditionKey]:
    """Return the conditions that would keep this schedule's runs from starting."""
    work, kind = schedule.task or schedule.kind, schedule.kind
    subjects = {"pool": schedule.pool, "kind": kind, "version": kind, "user": schedule.user}
    subjects |= dict.fromkeys(("task", "arguments", "drained", "not_started"), work)
    return [
        *(ConditionKey("stranded", namespace, f"{cause}/{subject}") for cause, subject in subjects.items()),
        ConditionKey("long_wait", namespace, schedule.pool),
        ConditionKey("overloaded", namespace),
        ConditionKey("endpoint", namespace, schedule.endpoint or ""),
    ]


def _faults(schedule: TroubledForm, namespace: str, name: str, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would explain the state of the run that a schedule's problem names."""
    endpoint = ConditionKey("endpoint", namespace, schedule.endpoint or "")
    if schedule.state in {"Unknown", "Cancelling"}:
        past_timeout = ConditionKey("past_timeout", namespace, schedule.task or "")
        return [*map(health.unresolved_key, health.hosts_of(schedule.worker, status)), past_timeout, endpoint]
    if schedule.state == "Active":
        return [ConditionKey("leftover_work", namespace, schedule.task or "")]
    work = schedule.task or schedule.endpoint or name
    return [endpoint, *_failing_worker(schedule.worker, namespace, work, status)] if schedule.state == "Failed" else []


def _failing_worker(name: str | None, namespace: str, work: str, status: StatusForm) -> list[ConditionKey]:
    """Return the condition of the worker on which some work last failed, if other workers complete that work."""
    if not any((each.worker, each.namespace, each.work) == (name, namespace, work) for each in status.failing_workers):
        return []
    ready = (each for each in status.workers or () if health.worker_state(each, status) is health.WorkerState.READY)
    return [ConditionKey("worker_failing", "", each.host or each.name) for each in ready if each.name == name]
