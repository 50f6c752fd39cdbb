"""Conditions of waiting work, Unknown runs, endpoints and notification rules."""

import re
from collections.abc import Iterator
from functools import cache, partial
from typing import Final

from fencepost.conditions import health, unconfirmed
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.manual import cite
from fencepost.models.status.cluster import StatusForm, StrandedForm
from fencepost.models.status.conditions import CALENDAR_WARNING, ConditionKey, is_calendar_ending
from fencepost.models.wording import abbreviate, plural, printable
from fencepost.worker.protocol.declarations import MAX_CHECKED, MAX_DECLARED

QUOTA_WARNING: Final = 0.8
DEPLOYMENT_S: Final = 3_600.0
"""How long a deployment may take from its first new worker to its apply."""
_PLAIN_EXAMPLE: Final = re.compile(r"[^:]*(:[\w:-]+)?", re.ASCII)
"""A schedule, or a job whose ID no chat service turns into a link. Callers choose job IDs freely."""
_LISTS: Final = {
    "stranded": "causes of waiting work",
    "overloaded": "overloaded namespaces",
    "held_up": "failing endpoints",
    "rollback_reports": "workers that report a rollback",
    "untracked_pods": "untracked pods",
    "unapplied": "namespaces with schedules that were never applied",
    "calendars": "calendars that end soon",
    "retrying": "work that is being retried",
    "unknown_required": "required schedules and tasks with an unknown outcome",
}

_STUCK_LINE: Final = " has the line at which it is stuck. Restart its worker if it does not return."

catalog: Final = Catalog()


def _describe_work(group: StrandedForm) -> tuple[str, int]:
    """Return a phrase that counts a group's work and gives an example, and the total."""
    counts = {"schedule": group.schedules, "scheduled job": group.jobs, "run": group.runs}
    work, total = ", ".join(plural(count, noun) for noun, count in counts.items() if count), sum(counts.values())
    example = f" ({'such as ' if total > 1 else ''}{group.example})" if _PLAIN_EXAMPLE.fullmatch(group.example) else ""
    return f"{'An estimated ' if group.is_estimate else ''}{work} in {group.namespace}{example}", total


def _describe_obstacle(group: StrandedForm) -> str:
    """Lead with any absent workers, because `says` considers only those that are connected."""
    if not group.absent_workers:
        return group.says
    names = abbreviate(group.absent_workers)
    is_one = len(group.absent_workers) == 1
    absent = f"worker {names} is absent. Start it" if is_one else f"workers {names} are absent. Start one"
    # An absent worker may serve the pool, so advice on the pools of the others would mislead.
    return absent if group.cause == "pool" else f"{absent}. Meanwhile, {group.says}"


def _causes_in_pool(cause: str, pool: str, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would explain why work of a pool is stranded for this cause."""
    is_drained = cause in {"pool", "drained"} and health.drained_workers(pool, status)
    is_unserved = cause == "pool" or not status.workers or health.pool_problem(pool, status)
    faults = health.worker_faults(pool, status) if is_unserved else []
    return [ConditionKey("pool_stalled", "", pool), *faults] if is_drained else faults


@catalog.define(
    "stranded",
    "critical",
    subject="cause and task, user or pool",
    cause="Schedules, jobs or runs cannot start, because no worker can run them.",
    next_step=f"See {cite('docs/incidents/troubleshooting.md')}.",
)
def _stranded(status: StatusForm) -> Iterator[Finding]:
    causes_in_pool = cache(partial(_causes_in_pool, status=status))
    for each in status.stranded or ():
        if each.cause != "slots":
            work, count = _describe_work(each)
            absent = f"; absent workers: {abbreviate(each.absent_workers)}" if each.absent_workers else ""
            yield Finding(
                f"{work} cannot start: {_describe_obstacle(each)}.",
                f"{each.cause}/{each.subject}",
                each.namespace,
                next_step="",
                count=count,
                explained_by=causes_in_pool(each.cause, each.pool or each.subject),
                waiting=work,
                detail=f"See {cite('docs/incidents/troubleshooting.md#work-that-cannot-start')}.",
                example=each.example,
                since=each.since,
                size=each.schedules,
                names=f"{health.stranded_name(each)}{absent}",
            )


@catalog.define(
    "long_wait",
    "warning",
    subject="pool",
    cause="Runs have waited over a minute for a free slot.",
    next_step=f"Add workers or raise the limits; see {cite('docs/jobs/limit-concurrency.md')}.",
    notify_after_s=900.0,
)
def _long_wait(status: StatusForm) -> Iterator[Finding]:
    mostly_blocked = [each.name for each in status.blocked_pools if 2 * each.unresolved >= each.limit]
    for each in status.stranded or ():
        if each.cause == "slots":
            work, count = _describe_work(each)
            causes = [
                *health.halts(status),
                *(_blockers(each.subject, status) if each.subject in mostly_blocked else ()),
                ConditionKey("overloaded", each.namespace),
            ]
            cause = f"Long wait since {each.since}: {work} {each.says}."
            yield Finding(
                cause,
                each.subject,
                each.namespace,
                next_step="",
                count=count,
                explained_by=causes,
                example=each.example,
                since=each.since,
            )


def _blockers(pool: str, status: StatusForm) -> list[ConditionKey]:
    return [*unconfirmed.pool_holders(pool, status), ConditionKey("pool_blocked", "", pool)]


@catalog.define(
    "overloaded",
    "warning",
    subject="namespace",
    cause="A namespace has more work than the cluster can start.",
    next_step=f"Reduce the load or add capacity; see {cite('docs/jobs/limit-concurrency.md')}.",
)
def _overloaded(status: StatusForm) -> Iterator[Finding]:
    for name, since in (status.overloaded or {}).items():
        cause = "Overloaded namespaces: {}. Their runs start late or are skipped."
        yield Finding(cause, namespace=name, label=f"{name} (since {since})", since=since)


@catalog.define(
    "past_timeout",
    "critical",
    subject="task",
    cause="A task is still running after its timeout. It keeps its slot.",
    next_step=f"`fencepost show RUN`{_STUCK_LINE}",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _past_timeout(status: StatusForm) -> Iterator[Finding]:
    for each in status.past_timeout:
        yield Finding(
            f"Task {each.task} in {each.namespace} does not stop: {plural(each.attempts, 'run')} past the timeout."
            + unconfirmed.describe_blocked((), each.pools, status),
            each.task,
            each.namespace,
            next_step=f"`fencepost show {each.run_id}`{_STUCK_LINE}",
            count=each.attempts,
            run_id=each.run_id,
            size=each.attempts,
        )


@catalog.define(
    "leftover_work",
    "warning",
    subject="task",
    cause="A task's function has finished, but its run waits for a thread, process or asyncio task that it started.",
    next_step="Start shared helpers in `fencepost.lifespan`. If the work never finishes, restart its worker.",
    is_failed_work=True,
)
def _leftover_work(status: StatusForm) -> Iterator[Finding]:
    for each in status.leftover_work:
        yield Finding(
            f"Task {each.task} in {each.namespace} has {plural(each.runs, 'run')} with leftover work: {each.says}.",
            each.task,
            each.namespace,
            next_step=f"If the work never finishes, restart the worker that `fencepost show {each.run_id}` names.",
            count=each.runs,
            run_id=each.run_id,
        )


@catalog.define(
    "task_helper",
    "info",
    subject="task",
    cause="In the last day, a run waited 5 minutes for a daemon thread, asyncio task or process that its task had"
    " started. Fencepost then assumed a long-lived helper, stopped waiting, and recorded the run as Succeeded.",
    next_step="Start a helper in `fencepost.detached()`. Wait for other work in the task.",
    notify_after_s=None,
)
def _task_helper(status: StatusForm) -> Iterator[Finding]:
    for each in status.task_helpers:
        names = f": {each.helpers}" if each.helpers else ""
        yield Finding(
            f"Task {each.task} in {each.namespace} succeeded with a helper still running after 5 minutes{names}.",
            each.task,
            each.namespace,
            run_id=each.run_id,
        )


@catalog.define(
    "endpoint",
    "warning",
    subject="endpoint",
    cause="Deliveries to an endpoint keep failing, or it is disabled with deliveries waiting.",
    next_step="See `fencepost endpoints`.",
)
def _endpoint(status: StatusForm) -> Iterator[Finding]:
    for endpoint in status.held_up:
        namespace, _, name = endpoint.name.partition("/")
        waiting = plural(endpoint.waiting, "delivery", "deliveries")
        subject = f"{waiting} waiting for endpoint" if endpoint.waiting else "Failing endpoint"
        cause = f"{subject} {endpoint.name}: {endpoint.says}."
        yield Finding(cause, name, namespace, next_step="", count=max(endpoint.waiting, 1))


@catalog.define(
    "notification",
    "warning",
    subject="notification rule",
    cause="A rule's notifications are not confirmed as delivered.",
    next_step="See `fencepost notify list`.",
)
def _notification(status: StatusForm) -> Iterator[Finding]:
    for text in status.untold:
        namespace, _, name = text.partition(":")[0].partition("/")
        cause = f"Notification delivery unconfirmed: {text}"
        endpoint = status.rule_endpoints.get(f"{namespace}/{name}", "")
        yield Finding(
            cause, name, namespace, next_step="", explained_by=[ConditionKey("endpoint", namespace, endpoint)]
        )


@catalog.define(
    "quota",
    "warning",
    subject="`jobs`, `job_bytes`, `definitions` or `definition_bytes`",
    cause=f"A namespace has used {QUOTA_WARNING:.0%} of its quota of one-off jobs or of definitions, such as schedules."
    " Only a namespace that has credentials limited to it is checked. At 100%, those credentials can add no more.",
    next_step=f"For jobs, raise `[job_quota]` on the voters; otherwise delete definitions. See {cite('docs/reference/http-api.md')}.",
    notify_after_s=SOON_S,
)
def _quota(status: StatusForm) -> Iterator[Finding]:
    for each in status.quotas:
        if each.used >= QUOTA_WARNING * each.limit:
            usage = f"{100 * each.used // each.limit}% of its quota of {each.limit:,} {each.unit.replace('_', ' ')}"
            yield Finding(f"Namespace {each.namespace} has used {usage}.", each.unit, each.namespace)


@catalog.define(
    "job_ids_forgotten",
    "info",
    subject="namespace",
    cause="A namespace has forgotten the IDs of its oldest removed jobs before their 400 days, so those jobs can run again.",
    next_step=(
        "Move jobs whose IDs need no protection to another namespace, or give them a `retention` under 7 days."
        f" See {cite('docs/reference/jobs.md')}."
    ),
    notify_after_s=None,
)
def _job_ids_forgotten(status: StatusForm) -> Iterator[Finding]:
    for each in status.forgotten_ids:
        cause = (
            f"Namespace {each.namespace} reached its limit of {each.limit:,} remembered job IDs."
            f" A job that was removed by {each.removed_until} runs again if it is submitted again."
        )
        yield Finding(cause, namespace=each.namespace)


@catalog.define(
    "never_applied",
    "warning",
    subject="namespace",
    cause="Every connected worker of a credential has imported a `fencepost.schedule(...)` that nobody has ever applied,"
    f" so it does not run. Each worker reports its first {MAX_DECLARED:,} declarations, and only the first"
    f" {MAX_CHECKED:,} of all workers together are checked. The condition `more_problems` reports any excess.",
    next_step="Run `fencepost apply --tasks MODULE`. To keep a schedule from running in this cluster, apply it with"
    " `shadow=True`.",
    notify_after_s=DEPLOYMENT_S,
)
def _never_applied(status: StatusForm) -> Iterator[Finding]:
    for each in status.unapplied or ():
        namespace = printable(each.namespace)  # no apply has validated these names
        names = ", ".join(f"{namespace}/{printable(name)}" for name in each.names)
        if each.count > len(each.names):
            names += f" and {each.count - len(each.names):,} more"
        options = " ".join(f"--tasks {printable(module)}" for module in each.modules or ["MODULE"])
        yield Finding(
            f"Declared in the workers' code, but never applied, so not running: {names}.",
            namespace=namespace,
            next_step=f"Add `fencepost apply {options}` to the deployment, and run it.",
            count=each.count,
            size=each.count,
            names=names,
        )


@catalog.define(
    "definitions_refused",
    "warning",
    subject="file or modules",
    cause="`fencepost up` cannot apply its definitions, because they are invalid or were refused. It keeps running the"
    " previous ones.",
    next_step="The log of `fencepost up` has the reason and the fix.",
    notify_after_s=SOON_S,
)
def _definitions_refused(status: StatusForm) -> Iterator[Finding]:
    for source in map(printable, status.refused_definitions):
        yield Finding(f"The definitions in {source} were refused, so the previous ones keep running.", source)


@catalog.define(
    "calendar_ending",
    "warning",
    subject="calendar",
    cause=f"The last date of a calendar is past or within {CALENDAR_WARNING.days} days, and schedules that exclude it"
    " continue after that.",
    next_step="Add the next dates or remove the calendar, and apply the schedules again.",
)
def _calendar_ending(status: StatusForm) -> Iterator[Finding]:
    for each in status.survey.calendars if status.survey else ():
        if is_calendar_ending(each.last_date, status.checked_at or status.now):
            cause = (
                f"Calendar {each.name} has no dates after {each.last_date}, and is excluded by"
                f" {plural(each.schedules, 'schedule')} in {each.namespace}."
            )
            yield Finding(cause, each.name, each.namespace, count=each.schedules)


@catalog.define(
    "more_problems",
    "info",
    subject="list in the status",
    cause="There are more problems of one kind than the status lists. Notification rules receive all of them.",
    next_step="The others appear as you resolve these.",
    notify_after_s=None,
)
def _more_problems(status: StatusForm) -> Iterator[Finding]:
    calendars = status.survey.calendars if status.survey else ()
    are_all_ending = all(is_calendar_ending(each.last_date, status.checked_at or status.now) for each in calendars)
    for name, label in _LISTS.items():
        if name in status.truncated and (name != "calendars" or are_all_ending):
            yield Finding("These lists are incomplete: {}.", name, label=label)
    if "declarations" in status.truncated:
        cause = "Workers declare too many schedules to check that each has been applied."
        yield Finding(cause, "declarations", next_step="Check them with `fencepost apply --tasks MODULE --dry-run`.")
