"""Conditions of schedules, jobs, runs, endpoints and notification rules."""

from collections.abc import Iterator
from functools import cache, partial
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.models.cluster import StatusForm, StrandedForm
from fencepost.models.wording import plural

catalog: Final = Catalog()


def _describe_work(group: StrandedForm) -> tuple[str, int]:
    """Return a phrase that counts a group's work and gives an example, and the total."""
    counts = {"schedule": group.schedules, "scheduled job": group.jobs, "run": group.runs}
    work, total = ", ".join(plural(count, noun) for noun, count in counts.items() if count), sum(counts.values())
    return f"{work} in {group.namespace} ({'such as ' if total > 1 else ''}{group.example})", total


@catalog.define(
    "stranded",
    "critical",
    subject="cause and task, user or pool",
    cause="Schedules, jobs or runs cannot start, because no worker can run them.",
    next_step="See docs/how-to/troubleshooting.md.",
)
def _stranded(status: StatusForm) -> Iterator[Finding]:
    has_faulty_workers = cache(partial(health.has_faulty_workers, status=status))
    for each in status.stranded or ():
        if each.cause != "slots":
            work, count = _describe_work(each)
            yield Finding(
                f"{work} cannot start: {each.says}.",
                f"{each.cause}/{each.subject}",
                each.namespace,
                next_step="",
                count=count,
                is_symptom=each.cause == "pool" and has_faulty_workers(each.subject),
            )
    for call in (status.uncalled or ()) if status.stranded is None else ():  # all that an older owner reports
        namespace, _, name = call.name.partition("/")
        yield Finding(f"{call.name} cannot run: {call.says}.", name, namespace, next_step="")


@catalog.define(
    "long_wait",
    "warning",
    subject="pool",
    cause="Runs have waited over a minute for a free slot.",
    next_step="Add workers or raise the limits; see docs/how-to/limit-concurrency.md.",
    notify_after_s=900.0,
)
def _long_wait(status: StatusForm) -> Iterator[Finding]:
    blocked = {pool.name for pool in status.blocked_pools}
    is_halted = health.disks_block_work(status)
    for each in status.stranded or ():
        if each.cause == "slots":
            work, count = _describe_work(each)
            is_symptom = is_halted or each.subject in blocked or each.namespace in (status.overloaded or ())
            cause = f"Long wait since {each.since}: {work} {each.says}."
            yield Finding(cause, each.subject, each.namespace, next_step="", count=count, is_symptom=is_symptom)


@catalog.define(
    "overloaded",
    "warning",
    subject="namespace",
    cause="A namespace has more work than the cluster can start.",
    next_step="Reduce their load or add capacity; see docs/how-to/overload.md.",
)
def _overloaded(status: StatusForm) -> Iterator[Finding]:
    for name, since in (status.overloaded or {}).items():
        cause = "Overloaded namespaces: {}. Their runs start late or are skipped."
        yield Finding(cause, namespace=name, label=f"{name} (since {since})")


@catalog.define(
    "unresolved",
    "critical",
    subject="host",
    cause="Runs have an unknown outcome, and are held until their worker reports or an operator attests.",
    next_step="See `fencepost unknown`.",
    notify_after_s=2 * SOON_S,
)
def _unresolved(status: StatusForm) -> Iterator[Finding]:
    if status.unresolved:
        yield Finding(f"{plural(status.unresolved, 'run')} with an unknown outcome.", count=status.unresolved)


@catalog.define(
    "unhealthy_schedules",
    "warning",
    subject="task, or else schedule",
    cause="A schedule failed, missed an occurrence, is overdue or had an Unknown run, and has not succeeded since.",
    next_step="See `fencepost schedules`.",
    notify_after_s=SOON_S,
)
def _unhealthy_schedules(status: StatusForm) -> Iterator[Finding]:
    for each in status.troubled:
        namespace, _, name = each.name.partition("/")
        label = f"{each.name} ({each.by})"
        yield Finding("Unhealthy schedules: {}.", name, namespace, label=label, is_symptom=each.by == "unknown")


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
        yield Finding(cause, name, namespace, next_step="", is_symptom=bool(status.held_up))
