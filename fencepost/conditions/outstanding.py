"""The condition of work that needs a decision: it has neither succeeded nor been resolved, and nothing retries it."""

from collections.abc import Iterator
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import RUN_RECOVER, SOON_S, Catalog, Finding
from fencepost.conditions.run_text import describe_doubt, describe_end, error_of, exception_of, label_work
from fencepost.models.once import PERIOD_HELD, UPSTREAM_SETTLED
from fencepost.models.outstanding.outstanding_work import OutstandingGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey, ContradictedForm, UnsuccessfulJobsForm
from fencepost.models.status.latest_run import LatestRunForm

NAME: Final = "outstanding"
INTERRUPTED: Final = "jobs_interrupted"
_WITHOUT_REQUIREMENT: Final[dict[str | None, str]] = {
    "earlier_definition": "Work is outstanding after an edit of its schedule: {}.",
    **dict.fromkeys((PERIOD_HELD, UPSTREAM_SETTLED), "Work is outstanding after a skip under `once`: {}."),
}
"""By reason, the skips that are outstanding even if their work is not required."""

catalog: Final = Catalog()


def key_of(namespace: str, name: str) -> ConditionKey:
    """Return the key for a schedule, or for the one-off jobs of a task or `endpoint:NAME`."""
    return ConditionKey(NAME, namespace, name)


@catalog.define(
    NAME,
    "critical",
    subject="schedule, or a one-off job's task or `endpoint:NAME`; for resolved work, its run, or its schedule and time",
    cause="Work *needs a decision*, and nothing retries it. It is required work that did not succeed, any one-off job"
    " that was interrupted in the last 24 hours, or work that a person resolved and whose worker then reported otherwise."
    " If a person has just attested the run, the page waits 15 minutes, so that they can decide first.",
    next_step=RUN_RECOVER,
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _outstanding(status: StatusForm) -> Iterator[Finding]:
    yield from map(_of_contradiction, status.contradicted)
    yield from (_of_required_work(each, status) for each in status.outstanding_groups)
    interrupted = (each for each in status.unsuccessful_jobs if each.outcome == "interrupted")
    yield from (_of_interrupted(each, status) for each in interrupted if not each.is_outstanding)
    if "outstanding_groups" in status.truncated:
        total = sum(status.outstanding_counts.values())
        unlisted = total - sum(each.count for each in status.outstanding_groups)
        cause = f"In all, {total:,} runs are outstanding. Only the first are listed."
        yield Finding(cause, "*", count=max(unlisted, 1), awaits_decision=True)


def _of_required_work(group: OutstandingGroupForm, status: StatusForm) -> Finding:
    latest = group.latest
    run = group.run or LatestRunForm(run_id=latest.run_id, state=latest.state, reason=latest.reason)
    is_running = group.stage == "rerunning" or group.upstream_problem == "running"
    unit = "job" if group.schedule_id is None else "run"
    cause = _WITHOUT_REQUIREMENT.get(latest.reason, "Required work is outstanding: {}.")
    return Finding(
        f"{cause} {_describe_latest(group, run)}",
        group.name,
        group.namespace,
        next_step="See `fencepost runs --outstanding`.",
        label=label_work(group.namespace, group.name, group.count, unit, latest.job_id),
        count=group.count,
        explained_by=_causes(group, status),
        detail=describe_doubt(run),
        run_id=latest.run_id,
        error=None if is_running else error_of(run, status),
        exception=exception_of(run),
        schedule_id=group.schedule_id,
        upstream=group.upstream,
        at=run.ended_at or group.since,
        since=group.since,
        awaits_decision=not is_running,
        # One stage's cause must not silence the work at another.
        part=group.stage,
        may_heal=is_running or group.is_under_review,
        # The count would miss an occurrence that replaces a resolved one, and a time one in the same millisecond.
        size=group.revision,
        pages_daily=group.is_by_default,
        pages_once=not group.has_reminders,
    )


def _describe_latest(group: OutstandingGroupForm, run: LatestRunForm) -> str:
    if group.stage == "rerunning":
        return "Its redelivery, rerun or backfill has not finished."
    if group.upstream is not None:
        return f"It waits for {group.namespace}/{group.upstream}."
    return f"The latest run {describe_end(run)}"


def _causes(group: OutstandingGroupForm, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would already have paged for the group's latest occurrence."""
    if group.upstream is not None and group.upstream_problem == "outstanding":
        return [key_of(group.namespace, group.upstream)]
    if group.upstream is not None and group.upstream_problem == "unhealthy":
        return [ConditionKey("unhealthy_schedules", group.namespace, group.upstream_task or group.upstream)]
    return list(map(health.unresolved_key, health.hosts_of(group.worker, status)))


def _of_interrupted(jobs: UnsuccessfulJobsForm, status: StatusForm) -> Finding:
    return Finding(
        f"Work needs a decision: {{}}. The latest run {describe_end(jobs)}",
        jobs.task,
        jobs.namespace,
        problem=INTERRUPTED,
        label=label_work(jobs.namespace, jobs.task, jobs.count, "job", jobs.job_id, has_more=jobs.has_more),
        count=jobs.count,
        detail=describe_doubt(jobs),
        run_id=jobs.run_id,
        error=error_of(jobs, status),
        may_heal=jobs.is_under_review,
        began=jobs.ended_at,
        at=jobs.ended_at,
        since=jobs.since,
        awaits_decision=True,
        size=jobs.count,
    )


def _of_contradiction(work: ContradictedForm) -> Finding:
    name = f"{work.namespace}/{work.schedule or work.task}"
    if work.run_id is None:
        times = f"at {work.first}" if work.first == work.last else f"between {work.first} and {work.last}"
        subject = f"An occurrence of {name} {times}"
    else:
        subject = f"A run of {name}" if work.schedule else f"A job of {work.task} in {work.namespace}"
    return Finding(
        f"{subject} was {work.resolution.summary}.",
        work.run_id or f"{work.schedule}@{work.first}",
        work.namespace,
        problem="resolution_contradicted",
        run_id=work.run_id,
        names=name,
        awaits_decision=True,
    )
