"""The conditions of required work that has no result yet, and of required work that nobody would be paged for."""

from collections.abc import Iterator
from datetime import datetime
from typing import Final

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding
from fencepost.conditions.run_text import label_work
from fencepost.manual import cite
from fencepost.models.outstanding.late import LateGroupForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey

NAME: Final = "late"

catalog: Final = Catalog()


def keys_of(namespace: str, name: str) -> list[ConditionKey]:
    """Return the conditions that report the unfinished runs of a required schedule or task."""
    return [ConditionKey("unresolved", namespace, name), ConditionKey(NAME, namespace, name)]


@catalog.define(
    NAME,
    "critical",
    subject="schedule, or a one-off job's task or `endpoint:NAME`",
    cause="Work is *late*: it is required, and unfinished after its `required_within`, whatever holds it up. Nothing is"
    " stopped.",
    next_step="See `fencepost status`.",
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _late(status: StatusForm) -> Iterator[Finding]:
    for group in status.late:
        unit = "job" if group.schedule_id is None else "run"
        work = label_work(group.namespace, group.name, group.count, unit, group.job_id, has_more=group.has_more)
        subject = "It" if group.count == 1 else "The first"
        yield Finding(
            f"Required work is late: {work}, since {group.since}. {subject} waits for {group.waits_for}.",
            group.name,
            group.namespace,
            next_step=f"See `fencepost show {group.run_id}`." if group.run_id else "",
            count=group.count,
            explained_by=_causes(group, status),
            run_id=group.run_id,
            schedule_id=group.schedule_id,
            upstream=group.upstream,
            at=group.latest,
            since=group.since,
            # The count would miss an occurrence that replaces a finished one.
            size=round(datetime.fromisoformat(group.latest).timestamp() * 1000),
            pages_daily=group.is_by_default,
            pages_once=not group.has_reminders,
        )
    if "late" in status.truncated:
        yield Finding("More schedules or tasks than these have late work.", "*")


def _causes(group: LateGroupForm, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would already have paged for the group. None does if its runs wait for several things."""
    namespace, causes = group.namespace, []
    if group.state is None:
        return []
    if group.upstream is not None:
        causes += keys_of(namespace, group.upstream)
    if group.state in {"Unknown", "Cancelling"}:
        causes.append(ConditionKey("unresolved", namespace, group.name))
        causes += map(health.unresolved_key, health.hosts_of(group.worker, status))
        causes.append(ConditionKey("past_timeout", namespace, group.task or ""))
    if group.state == "Pending":
        causes += [ConditionKey("stranded", namespace, each) for each in (f"task/{group.task}", f"pool/{group.pool}")]
    if group.upstream is not None:
        causes.append(ConditionKey("unhealthy_schedules", namespace, group.task or group.upstream))
    return causes


@catalog.define(
    "required_unpaged",
    "info",
    subject="namespace",
    cause="A namespace has work that declares `required`, and no enabled notification rule receives its conditions.",
    next_step='Add a rule with `on = ["condition"]`, unless Prometheus pages for it; see'
    f" {cite('docs/jobs/notifications.md')}.",
    notify_after_s=None,
)
def _required_unpaged(status: StatusForm) -> Iterator[Finding]:
    for namespace in status.unpaged_namespaces:
        yield Finding("No notification rule would page for the required work in {}.", "", namespace, label=namespace)
