"""The condition of required work that has neither succeeded nor been resolved."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from msgspec.structs import replace

from fencepost.conditions import health
from fencepost.conditions.definition import SOON_S, Catalog, Finding, Link, Message
from fencepost.models.once import PERIOD_HELD, UPSTREAM_SETTLED
from fencepost.models.outstanding.outstanding_work import OutstandingGroupForm
from fencepost.models.rerun.verdicts import ReasonForm
from fencepost.models.status.cluster import StatusForm
from fencepost.models.status.conditions import ConditionKey

NAME: Final = "outstanding"
_LIST: Final = Link(
    "`fencepost runs --outstanding` says how to run or resolve each",
    "Run or resolve it",
    "runs?outstanding=true",
)
_CAUSES: Final = {
    "ended": "Required work is outstanding: {}.",
    "upstream": "Required work is outstanding, because its upstream has no recorded success: {}.",
    "unknown": "Required work is outstanding, and its outcome is unknown: {}.",
    "rerunning": "Required work is outstanding, and its redelivery, rerun or backfill has not finished: {}.",
}

catalog: Final = Catalog()


def key_of(namespace: str, name: str) -> ConditionKey:
    """Return the key for a schedule, or for the one-off jobs of a task or `endpoint:NAME`."""
    return ConditionKey(NAME, namespace, name)


@catalog.define(
    NAME,
    "critical",
    subject="schedule, or a one-off job's task or `endpoint:NAME`",
    cause="An occurrence of required work ended without success or was skipped, and has neither succeeded nor been"
    " resolved since. An occurrence that a new time added to its period counts too, unless it is idempotent.",
    next_step=Message(_LIST, "."),
    notify_after_s=SOON_S,
    is_failed_work=True,
)
def _outstanding(status: StatusForm) -> Iterator[Finding]:
    for group in status.outstanding_groups:
        unit = "job" if group.schedule_id is None else "occurrence"
        is_running = group.stage == "rerunning" or group.upstream_problem == "running"
        yield Finding(
            _cause_of(group),
            group.name,
            group.namespace,
            label=f"{group.namespace}/{group.name} ({group.count:,} {unit}{'s' * (group.count != 1)})",
            count=group.count,
            explained_by=_causes(group, status),
            detail=_describe_latest(group),
            shorter_details=partial(_describe_with_fewer_reasons, group),
            run_id=group.latest.run_id,
            schedule_id=group.schedule_id,
            upstream=group.upstream,
            at=None if group.latest.run_id else group.latest.until or group.latest.at,  # a run's failure has its own
            since=group.since,
            awaits_decision=not is_running,
            # One stage's cause must not silence the work at another.
            part=group.stage,
            may_heal=is_running or group.is_under_review,
            # The count would miss an occurrence that replaces a resolved one, and a time one in the same millisecond.
            size=group.revision,
            pages_daily=group.is_by_default,
        )
    if "outstanding_groups" in status.truncated:
        yield Finding("More schedules or tasks than these have outstanding work.", "*")


def _cause_of(group: OutstandingGroupForm) -> str:
    if group.latest.reason == "earlier_definition":  # a surplus occurrence is outstanding even if it is not required
        return "Work is outstanding after an edit of its schedule: {}."
    if group.latest.reason in {PERIOD_HELD, UPSTREAM_SETTLED}:  # and so are these, whose holder may be a resolution
        return "Work is outstanding after a skip under `once`: {}."
    if group.stage == "upstream" and group.upstream is None:
        return _CAUSES["ended"]  # the upstream may have succeeded or been resolved since
    return _CAUSES.get(group.stage, _CAUSES["ended"])


def _causes(group: OutstandingGroupForm, status: StatusForm) -> list[ConditionKey]:
    """Return the conditions that would already have paged for the group's latest occurrence."""
    if group.upstream is not None and group.upstream_problem == "outstanding":
        return [key_of(group.namespace, group.upstream)]
    if group.upstream is not None and group.upstream_problem == "unhealthy":
        return [ConditionKey("unhealthy_schedules", group.namespace, group.upstream_task or group.upstream)]
    return [health.unresolved_key(host) for host in status.unresolved_hosts if group.worker in host.workers]


def _describe_with_fewer_reasons(group: OutstandingGroupForm) -> Iterator[str]:
    """Yield the description without the last reason, then without the last two, and so on."""
    latest = group.latest
    view = "runs --outstanding" if latest.run_id is None else f"show {latest.run_id}"
    cautions = [each for each in latest.reasons if each.text]
    for limit in reversed(range(len(cautions))):
        successes = sum(each.successes for each in cautions[limit:])
        omitted = f"Not shown: {len(cautions) - limit} more, with {successes} runs that succeeded."
        hidden = [replace(each, text=None) for each in cautions[limit:]]
        rest = ReasonForm("unrecorded", f"{omitted} First check every reason in `fencepost {view}`.")
        yield _describe_latest(
            replace(group, latest=replace(latest, reasons=(*cautions[:limit], rest, *hidden)).with_note())
        )


def _describe_latest(group: OutstandingGroupForm) -> str:
    """Describe a group's latest occurrence for a page. A job's ID is a caller's text, so it is left out.

    A page can list several groups and has the commands of only one, so this names it.
    """
    latest = group.latest
    reason = f" ({latest.reason.replace('_', ' ')})" if latest.reason else ""
    due = latest.at if latest.until is None else f"{latest.at} to {latest.until}"
    has_command = bool(latest.offered_command or latest.resolve_command)
    is_partial = has_command and latest.count < group.count and not group.resolve_all_command
    condition = "If it is not needed" if latest.is_surplus else "If it was done"
    parts = (
        f"The latest of {group.namespace}/{group.name}, due {due}, is {latest.state}{reason}.",
        f"This page has commands for only {latest.count:,} of the {group.count:,}." if is_partial else "",
        latest.full_note,
        latest.offered_command and f"To run it: `{latest.offered_command}`.",
        latest.resolve_command and f"{condition}: `{latest.resolve_command}`.",
        group.resolve_all_command and f"If none of them is needed: `{group.resolve_all_command}`.",
    )
    return " ".join(filter(None, parts))
