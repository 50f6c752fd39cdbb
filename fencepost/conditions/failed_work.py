"""Conditions of schedules and jobs that should have succeeded and did not. Causes explain them, and never hide them."""

import re
import shlex
from collections.abc import Iterator
from datetime import datetime
from functools import cache, partial
from typing import Final
from urllib.parse import urlencode

from msgspec.structs import replace

from fencepost.conditions import health, late, outstanding
from fencepost.conditions.definition import SOON_S, Catalog, Finding, Link, Message, show_run
from fencepost.conditions.health import WorkerState
from fencepost.models.common import ActionForm, BulkAction
from fencepost.models.outstanding.resolve_commands import format_resolve
from fencepost.models.rerun.marks import Mark
from fencepost.models.status.cluster import StatusForm, TroubledForm
from fencepost.models.status.conditions import ConditionKey, PausedForm, UnsuccessfulJobsForm
from fencepost.models.status.interruptions import describe_interruption
from fencepost.models.wording import abbreviate, plural

_CHECK_EFFECTS: Final = "Nothing retries such work, and it may be partly or fully done: check its effects"
_NEVER_LAUNCHED: Final = "Its worker stopped before the launch, and nothing retries it: rerun it if it is still needed"
_RUNS: Final = {
    "failed": "failed",
    "interrupted": "was stopped before it had a result",
    "restored": "has no result in the restored backup, and may never have run",
    "unknown": "has an unknown outcome",
    "recovering": "is no longer Unknown, and has yet to finish",
    "missed": "did not start in time",
    "overdue": "has not finished, and a success is overdue",
    "blocked": "has not finished, and no occurrence gets through",
    "behind": "is late, and later occurrences wait for it",
}
"""What each problem of a schedule means for the run that it names."""
_SEE_RESTORED: Final = "Nothing retries such work. `fencepost status` prints the next step."
_PLAIN_JOB_ID: Final = re.compile(r"[\w-]+([:/][\w-]+)*", re.ASCII)
"""Callers choose job IDs freely. One that could be an address, a link or markup stays out of pages."""
_PAUSED: Final = "schedules?only=disabled"
_ENABLE: Final = Link("with `fencepost enable NS/NAME`", "a paused schedule", _PAUSED)
_SEE_SCHEDULES: Final = Message(
    "See ", Link("`fencepost schedules`", "the unhealthy schedules", "schedules?only=troubled"), "."
)

catalog: Final = Catalog()


@catalog.define(
    "task_failing",
    "critical",
    subject="task, or `endpoint:NAME`",
    cause="One-off jobs of a task failed or expired in the last 24 hours and were neither rerun nor resolved: 1,000 or more, at least"
    " 10 that made up a tenth of its jobs at the time, or 10 of 20 consecutive jobs.",
    next_step="Fix the cause and check the jobs' effects. Then run the `fencepost rerun` command that it prints, or"
    " `redeliver` for webhooks.",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _task_failing(status: StatusForm) -> Iterator[Finding]:
    by_task = _failed_jobs_by_task(status)
    for each in status.failing_tasks:
        unlisted = [UnsuccessfulJobsForm(each.namespace, each.task, "failed", each.failed, each.run_id)]
        jobs = by_task.get((each.namespace, each.task), unlisted)
        # Backticks would present the job's text as a suggested command.
        error = f", the latest with: {each.error.removesuffix('.')}".replace("`", "'") if each.error else ""
        causes = [ConditionKey("endpoint", each.namespace, each.task.partition(":")[2])]
        # Jobs that are required only by default page once a day, which is too late for a task that has begun to fail.
        if not any(group.is_by_default for group in jobs):
            causes = _outstanding_key(jobs) + causes
        yield Finding(
            f"{_describe_jobs(jobs)}{error}.{_withdrawal_suffix(jobs[0])}",
            each.task,
            each.namespace,
            next_step=Message("See ", show_run(each.run_id), ". ", _recovery_step(jobs, status)),
            count=each.failed,
            explained_by=causes + _failing_worker(jobs[0].worker, each.namespace, each.task, status),
            detail=_describe_latest(jobs[0]),
            run_id=each.run_id,
            exception=_exception(jobs[0]) if jobs[0].run_id == each.run_id else None,
            began=each.since,
            since=each.since,
            at=_latest_end(jobs),
            awaits_decision=(each.namespace, each.task) in by_task or "unsuccessful_jobs" in status.truncated,
        )


@catalog.define(
    "jobs_failed",
    "info",
    subject="task, or `endpoint:NAME`",
    cause="One-off jobs of a task failed or expired in the last 24 hours, but too few for `task_failing`.",
    next_step="See `fencepost show RUN`.",
    notify_after_s=None,
    is_failed_work=True,
)
def _jobs_failed(status: StatusForm) -> Iterator[Finding]:
    failing = {(each.namespace, each.task) for each in status.failing_tasks}
    for (namespace, task), jobs in _failed_jobs_by_task(status).items():
        if (namespace, task) not in failing:
            yield Finding(
                f"{_describe_jobs(jobs)} in the last 24 hours.{_withdrawal_suffix(jobs[0])}",
                task,
                namespace,
                next_step=Message("See ", show_run(jobs[0].run_id), "."),
                count=sum(each.count for each in jobs),
                explained_by=_outstanding_key(jobs),
                run_id=jobs[0].run_id,
                at=_latest_end(jobs),
                awaits_decision=True,
            )


@catalog.define(
    "jobs_interrupted",
    "critical",
    subject="task",
    cause="In the last 24 hours, a one-off job was interrupted, or was attested, proved stopped or released without a"
    " result. It was not cancelled, rerun or resolved. After an attestation, its page waits 15 minutes.",
    next_step=f"{_CHECK_EFFECTS} before you rerun it.",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _jobs_interrupted(status: StatusForm) -> Iterator[Finding]:
    for each in status.unsuccessful_jobs:
        if each.outcome == "interrupted":
            others = Message(", and ", _list_jobs(each, "the others")) if each.count > 1 else ""
            advice = _NEVER_LAUNCHED if each.never_launched and each.count == 1 else _CHECK_EFFECTS
            next_step = Message(f"{advice}. See ", show_run(each.run_id), others, ".")
            is_restored = each.restored == each.count and not each.has_more
            yield Finding(
                _describe_interrupted(each) + _withdrawal_suffix(each),
                each.task,
                each.namespace,
                next_step=_SEE_RESTORED if is_restored else next_step,
                count=each.count,
                detail=_describe_latest(each),
                run_id=each.run_id,
                may_heal=each.is_under_review,
                explained_by=_outstanding_key([each]),
                began=each.ended_at,
                at=each.ended_at,
                summary=_summarize_interrupted(each),
                awaits_decision=True,
                size=each.count,
                is_restored=is_restored,
            )


def _describe_interrupted(jobs: UnsuccessfulJobsForm) -> str:
    subject = f"{_count_jobs([jobs])} {'was' if jobs.count == 1 else 'were'}"
    if jobs.failed_later and jobs.count == 1:
        return f"{_count_jobs([jobs])} {_describe_end(jobs)}."
    if not jobs.restored:
        return f"{subject} interrupted."
    if jobs.restored == jobs.count:
        return f"{subject} left without a result by a restore, and may never have run."
    return f"{subject} left without a result: {jobs.restored:,} by a restore, and the rest by an interruption."


def _summarize_interrupted(jobs: UnsuccessfulJobsForm) -> str:
    if jobs.restored:
        return ""
    end = f"{_describe_end(jobs)}.{_withdrawal_suffix(jobs)}"
    if jobs.count == 1:
        return f"In {jobs.namespace}, {_name_job(jobs)} of task {jobs.task} {end}"
    return f"{_describe_interrupted(jobs)} The latest, {_name_job(jobs)}, {end}"


def _name_job(jobs: UnsuccessfulJobsForm) -> str:
    is_plain = jobs.job_id is not None and _PLAIN_JOB_ID.fullmatch(jobs.job_id)
    return f"job {jobs.job_id}" if is_plain else f"run {jobs.run_id}"


def _describe_end(work: TroubledForm | UnsuccessfulJobsForm) -> str:
    """Say what happened to interrupted work, as the predicate of a sentence."""
    if work.failed_later:
        return f"lost an attempt, and then failed{_reason_suffix(work)}"
    if work.never_launched:
        return "never launched"
    if work.state == "Unknown":  # it was released, and may still be running
        return _RUNS["unknown"]
    return describe_interruption(work.stop_cause)


def _withdrawal_suffix(work: TroubledForm | UnsuccessfulJobsForm) -> str:
    return " The latest rerun was withdrawn before it started." if work.rerun_withdrawn else ""


def _latest_end(jobs: list[UnsuccessfulJobsForm]) -> str | None:
    return max((each.ended_at for each in jobs if each.ended_at), key=datetime.fromisoformat, default=None)


def _outstanding_key(jobs: list[UnsuccessfulJobsForm]) -> list[ConditionKey]:
    """Return the condition that reports the latest of a task's unsuccessful jobs, if they are required."""
    is_reported = all(each.is_outstanding for each in jobs)
    return [outstanding.key_of(jobs[0].namespace, jobs[0].task)] if is_reported else []


def _failed_jobs_by_task(status: StatusForm) -> dict[tuple[str, str], list[UnsuccessfulJobsForm]]:
    found: dict[tuple[str, str], list[UnsuccessfulJobsForm]] = {}
    for each in status.unsuccessful_jobs:
        if each.outcome != "interrupted":
            found.setdefault((each.namespace, each.task), []).append(each)
    return found


def _count_jobs(jobs: list[UnsuccessfulJobsForm]) -> str:
    task, count = jobs[0].task, sum(each.count for each in jobs)
    number = f"{count:,} or more jobs" if any(each.has_more for each in jobs) else f"{count:,} job{'s' * (count != 1)}"
    return f"{number} of {task.replace(':', ' ', 1) if ':' in task else f'task {task}'} in {jobs[0].namespace}"


def _describe_jobs(jobs: list[UnsuccessfulJobsForm]) -> str:
    return f"{_count_jobs(jobs)} {' or '.join(sorted((each.outcome for each in jobs), reverse=True))}"


def _describe_latest(jobs: UnsuccessfulJobsForm) -> str:
    success = f"Last success: {jobs.last_success or 'none recorded'}."
    if jobs.outcome == "interrupted" and not jobs.restored:
        return f"The latest, {_name_job(jobs)}, {_describe_end(jobs)}. {success}"
    return f"The latest is {jobs.state}{_reason_suffix(jobs)}. {success}"


def _exception(work: TroubledForm | UnsuccessfulJobsForm) -> str | None:
    """Return the class that the work raised, unless that was only its response to a timeout."""
    return None if work.reason == "timeout" else work.exception


def _reason_suffix(work: TroubledForm | UnsuccessfulJobsForm) -> str:
    if exception := _exception(work):
        return f" (raised {exception})"
    if (work.reason == "exit" or work.failed_later) and work.exit_code is not None:
        return f" (exit code {work.exit_code})"
    if work.http_status is not None:
        return f" (HTTP status {work.http_status})"
    return f" ({work.reason.replace('_', ' ')})" if work.reason and work.reason != "interrupted" else ""


def _recovery_step(jobs: list[UnsuccessfulJobsForm], status: StatusForm) -> Message:
    """Advise a command that selects only work which reported a failure or never started.

    It covers more jobs than a status can examine, so it always has a caution, and must hold for any mix of them. The
    latest only decides whether the rerun or its preview is advised: both print the commands of the jobs that they leave.
    """
    namespace, task = jobs[0].namespace, jobs[0].task
    if (endpoint := task.removeprefix("endpoint:")) != task:
        action = ActionForm(verb="redeliver", endpoint=f"{namespace}/{endpoint}", first="TIME")
        redeliver = Link(f"run `{action.command}`", "redeliver them", "deliveries")
        return Message("Some may have been delivered, under the same keys. Once the cause is fixed, ", redeliver, ".")
    states = [word for state in sorted(each.state for each in jobs) for word in ("--state", state)]
    filters = ("--namespace", namespace, "--task", task, "--one-off", *states, "--ended-since", "24h")
    bulk = BulkAction(verb="rerun", filters=filters)
    page = _rerun_page(jobs)
    if any(each.needs_single_rerun for each in jobs):
        examined = "The latest" if len(jobs) == 1 else "At least one"
        caution = f"{examined} is not idempotent and may have had effects; a bulk rerun passes over such jobs."
        preview = Link(f"run `{bulk.preview_command}`", "preview their rerun", page)
        return Message(f"{caution} For the errors and cautions, ", preview, ".")
    bulk = bulk.offered(Mark(status.generation, status.revision))
    rerun = Link(f"run `{bulk.command}`", "rerun these jobs", page)
    if all(each.only_postponed for each in jobs):
        cause = "The latest only raised `RetryLater`, until it had no `attempts` left."
        return Message(f"{cause} The rerun's preview counts any with effects. Once the cause is fixed, ", rerun, ".")
    return Message("Some may have had effects; the rerun's preview counts them. Once the cause is fixed, ", rerun, ".")


def _rerun_page(jobs: list[UnsuccessfulJobsForm]) -> str:
    """Return the list of these jobs, with the preview of their rerun open. A list can filter by only one state."""
    states = ",".join(sorted(each.state for each in jobs))
    listed = {"state": states} if len(jobs) == 1 else {}
    return _jobs_page(jobs[0].namespace, jobs[0].task, **listed, rerun=states)


def _list_jobs(jobs: UnsuccessfulJobsForm, label: str) -> Link:
    command = f"fencepost jobs --namespace {jobs.namespace} --task {shlex.quote(jobs.task)} --state {jobs.state}"
    return Link(f"list them with `{command}`", label, _jobs_page(jobs.namespace, jobs.task, state=jobs.state))


def _jobs_page(namespace: str, task: str, **filters: str) -> str:
    return "jobs?" + urlencode({"namespace": namespace, "task": task, **filters})


def _failing_worker(name: str | None, namespace: str, work: str, status: StatusForm) -> list[ConditionKey]:
    """Return the condition of the worker on which some work last failed, if other workers complete that work."""
    if not any((each.worker, each.namespace, each.work) == (name, namespace, work) for each in status.failing_workers):
        return []
    ready = (each for each in status.workers or () if health.worker_state(each, status) is WorkerState.READY)
    return [ConditionKey("worker_failing", "", each.host or each.name) for each in ready if each.name == name]


@catalog.define(
    "unhealthy_schedules",
    "warning",
    subject="task, or else schedule",
    cause="A schedule failed, was interrupted, missed an occurrence, is overdue or had an Unknown run, and has not"
    " recovered since. Or its occurrences are blocked by an earlier run, or fall behind.",
    next_step=_SEE_SCHEDULES,
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _unhealthy_schedules(status: StatusForm) -> Iterator[Finding]:
    halts = cache(partial(health.halts, status))
    for each in status.troubled:
        namespace, _, name = each.name.partition("/")
        never_started = each.state in {None, "Pending", "Skipped"} and (each.problem or each.by) != "failed"
        causes = [*halts(), *_obstacles(each, namespace)] if never_started else _faults(each, namespace, name, status)
        if each.state in {"Pending", "Active", "Cancelling", "Unknown"}:
            causes = [*late.keys_of(namespace, name), *causes]
        if each.is_outstanding:
            causes = [outstanding.key_of(namespace, name), *causes]
        withdrawn = ", rerun withdrawn" if each.rerun_withdrawn else ""
        yield Finding(
            "Unhealthy schedules: {}.",
            each.task or name,
            namespace,
            label=f"{each.name} ({_problem_of(each) or each.by}{withdrawn})",
            explained_by=[ConditionKey("notification", namespace, name), *causes],
            detail=_describe_schedule(each),
            run_id=each.run_id,
            exception=_exception(each),
            schedule_id=each.schedule_id,
            may_heal=each.may_heal,
            names=each.name,
            is_restored=each.is_restored,
            at=each.ended_at,
            summary=_describe_run(each) if each.run_id else "",
            awaits_decision=_awaits_decision(each),
        )
    if "troubled" in status.truncated:
        yield Finding(f"More than these {plural(len(status.troubled), 'schedule')} are unhealthy.", "*")


def _awaits_decision(schedule: TroubledForm) -> bool:
    """The problem alone does not show that: its run may since have been rerun, cancelled or pruned."""
    if schedule.state == "Cancelling":
        return schedule.reason == "unresolved"
    return schedule.state in {"Failed", "Quiesced", "Unknown"}


def _problem_of(schedule: TroubledForm) -> str | None:
    if schedule.state == "Cancelled" and schedule.problem in {"failed", "unknown"}:
        return "cancelled"
    return "restored" if schedule.is_restored and schedule.problem == "interrupted" else schedule.problem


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
        hosts = (each for each in status.unresolved_hosts if schedule.worker in each.workers)
        past_timeout = ConditionKey("past_timeout", namespace, schedule.task or "")
        return [*map(health.unresolved_key, hosts), past_timeout, endpoint]
    if schedule.state == "Active":
        return [ConditionKey("leftover_work", namespace, schedule.task or "")]
    work = schedule.task or schedule.endpoint or name
    return [endpoint, *_failing_worker(schedule.worker, namespace, work, status)] if schedule.state == "Failed" else []


def _describe_run(schedule: TroubledForm) -> str:
    problem = _problem_of(schedule) or ""
    if problem == "cancelled":
        resolve = format_resolve(str(schedule.run_id), "not_needed", "cancelled")
        return f"A run of {schedule.name} was cancelled. If its work is not needed, record that with `{resolve}`."
    if problem == "interrupted" and (schedule.stop_cause or schedule.failed_later):
        end = _describe_end(schedule)
    else:
        end = _RUNS.get(problem, "did not succeed") + _reason_suffix(schedule)
    return f"A run of {schedule.name} {end}.{_withdrawal_suffix(schedule)}"


def _describe_schedule(each: TroubledForm) -> str:
    success = f"Last success: {each.last_success or 'none recorded'}."
    if each.run_id is None:
        return Message(
            f"{success} ",
            Link(f"`fencepost why {each.name}`", "Its page", f"schedules/{each.name}"),
            " explains each occurrence.",
        )
    advice = f" {_NEVER_LAUNCHED if each.never_launched else _CHECK_EFFECTS}." if each.problem == "interrupted" else ""
    return Message(f"{_describe_run(each)} {success}{advice} Start with ", show_run(each.run_id), ".")


@catalog.define(
    "pause_overdue",
    "warning",
    subject="schedule",
    cause="A schedule has been paused for over a day, without an end. It has `expect`, or it or a schedule that runs"
    " after it is required. Work that is required only by default pages once, when an occurrence has passed.",
    next_step=Message("Resume ", _ENABLE, ", or set an end with `fencepost disable NS/NAME --until TIME`."),
    notify_after_s=SOON_S,
)
def _pause_overdue(status: StatusForm) -> Iterator[Finding]:
    for each in status.paused:
        if each.stops:
            finding = _paused_finding("Paused for over a day, which stops required work: {}.", each)
            finding = replace(finding, pages_once=each.is_required_by_default)
            dependants = [name for name in each.stops if name != each.name]
            yield replace(finding, label=f"{finding.label} and {abbreviate(dependants)}") if dependants else finding
        elif each.has_expect:
            yield _paused_finding("Paused for over a day, although a success is expected: {}.", each)


@catalog.define(
    "paused_schedules",
    "info",
    subject="schedule",
    cause="Any other schedule has been paused for over a day, without an end.",
    next_step=Message("Resume ", _ENABLE, "."),
    notify_after_s=None,
)
def _paused_schedules(status: StatusForm) -> Iterator[Finding]:
    others = (each for each in status.paused if not each.has_expect and not each.stops)
    yield from (_paused_finding("Paused for over a day: {}.", each) for each in others)
    if "paused" in status.truncated:
        yield Finding(
            f"More than these {len(status.paused)} are paused.",
            "*",
            next_step=Message("See ", Link("`fencepost schedules`", "the paused schedules", _PAUSED), "."),
        )


def _paused_finding(cause: str, paused: PausedForm) -> Finding:
    namespace, _, name = paused.name.partition("/")
    label = f"{paused.name} (since {paused.since})" if paused.since else paused.name
    return Finding(cause, name, namespace, label=label, schedule_id=paused.schedule_id)
