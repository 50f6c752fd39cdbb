"""The management API's calls that take query parameters or change nothing. Each is returned for a client to send.

For any other call, use its `Mutation` in `fencepost.models`.
Schedules and endpoints are named `NAMESPACE/NAME`. `contracts/openapi/management.yaml` describes the parameters.
"""

from collections.abc import Sequence
from typing import TypeAlias
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from fencepost.models.calls import Change, Read
from fencepost.models.cluster import StatusForm, WorkersForm
from fencepost.models.credentials import CredentialForm
from fencepost.models.definitions import APPLY, Applied, ApplyBody, PreviewForm
from fencepost.models.deliveries import (
    REDELIVER,
    DeliveryForm,
    EndpointForm,
    MissedRangeForm,
    NotifyForm,
    RedeliverBody,
    RedeliveryForm,
)
from fencepost.models.jobs import JobForm
from fencepost.models.runs import EventForm, OutputForm, RangeForm, RunForm, ShowForm, SpanForm, UnknownForm
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    BackfillBody,
    BackfillForm,
    CountForm,
    ExplainedForm,
    PlannedForm,
    ScheduleForm,
    UpcomingForm,
    WhyForm,
)

RunOrRange: TypeAlias = RunForm | RangeForm
DeliveryOrRange: TypeAlias = DeliveryForm | MissedRangeForm


def status() -> Read[StatusForm]:
    """Build the request for one voter's view of the cluster. Only the owner's includes the workers."""
    return Read("/v1/status", StatusForm)


def workers() -> Read[WorkersForm]:
    """Build the request for the owner's view of the workers and clocks."""
    return Read("/v1/workers", WorkersForm)


def credentials() -> Read[list[CredentialForm]]:
    """Build the request that lists credentials, without their tokens."""
    return Read("/v1/credentials", list[CredentialForm])


def schedules(
    *,
    schedule: str | None = None,
    match: str | None = None,
    only: str | None = None,
    after: str | None = None,
    recent: int | None = None,
    limit: int | None = None,
) -> Read[list[ScheduleForm]]:
    """Build the request that lists schedules by name, each with the states of its last `recent` occurrences.

    `match` is a substring of the name, `only` a condition such as "disabled", and `after` the page cursor.
    """
    query = {"schedule": schedule, "match": match, "only": only, "after": after, "recent": recent, "limit": limit}
    return Read("/v1/schedules", list[ScheduleForm], query)


def schedule_counts(*, match: str | None = None) -> Read[CountForm]:
    """Build the request that counts the schedules whose name contains `match`."""
    return Read("/v1/schedules/count", CountForm, {"match": match})


def definition(name: str) -> Read[ApplyBody]:
    """Build the request for a schedule, notification rule or endpoint with its target, as an apply body."""
    return Read(f"/v1/schedules/{quote(name)}", ApplyBody)


def endpoints() -> Read[list[EndpointForm]]:
    """Build the request that lists endpoints by name."""
    return Read("/v1/endpoints", list[EndpointForm])


def notification_rules() -> Read[list[NotifyForm]]:
    """Build the request that lists notification rules by name."""
    return Read("/v1/notify", list[NotifyForm])


def deliveries(
    *, endpoint: str | None = None, state: str | None = None, before: str | None = None, limit: int | None = None
) -> Read[list[DeliveryOrRange]]:
    """Build the request that lists undelivered webhooks, or those in `state`, newest first."""
    query = {"limit": limit, "endpoint": endpoint, "state": state, "before": before}
    return Read("/v1/deliveries", list[DeliveryOrRange], query)


def runs(
    *,
    schedule: str | None = None,
    exclude: Sequence[str] = (),
    state: str | None = None,
    worker: str | None = None,
    since: str | None = None,
    until: str | None = None,
    before: str | None = None,
    limit: int | None = None,
) -> Read[list[RunOrRange]]:
    """Build the request that lists runs and skipped ranges, newest first, except for schedules in `exclude`."""
    call = Read("/v1/runs", list[RunOrRange], {"limit": limit, "schedule": schedule, "not": ",".join(exclude) or None})
    return call.with_query(since=since, until=until, state=state, worker=worker, before=before)


def run(reference: str) -> Read[ShowForm]:
    """Build the request for a run by its ID, by the ID's last digits, or as the latest run of a schedule."""
    return Read(f"/v1/runs/{quote(reference, safe='')}", ShowForm)


def jobs(
    *,
    namespace: str | None = None,
    prefix: str | None = None,
    state: str | None = None,
    after: str | None = None,
    limit: int | None = None,
) -> Read[list[JobForm]]:
    """Build the request that lists one-off jobs by ID prefix. A filtered page may be empty yet have a next page."""
    query = {"namespace": namespace, "prefix": prefix, "state": state, "after": after, "limit": limit}
    return Read("/v1/jobs", list[JobForm], query)


def job(namespace: str, job_id: str) -> Read[JobForm]:
    """Build the request for a one-off job, by the ID that it was submitted with."""
    return Read("/v1/job", JobForm, {"namespace": namespace, "id": job_id})


def output(
    run_id: str,
    *,
    stream: str | None = None,
    attempt: int | None = None,
    offset: int | None = None,
    before: int | None = None,
) -> Read[OutputForm]:
    """Build the request for the chunk of output that starts at byte `offset` or ends at byte `before`."""
    query = {"stream": stream, "offset": offset, "before": before, "attempt": attempt}
    return Read(f"{run(run_id).path}/output", OutputForm, query)


def events(
    *,
    run_id: str | None = None,
    schedule: str | None = None,
    changes: bool = False,
    before: str | None = None,
    limit: int | None = None,
) -> Read[list[EventForm]]:
    """Build the request for audit events, newest first; with `changes`, only requested changes and takeovers."""
    query = {"limit": limit, "run_id": run_id, "schedule": schedule, "changes": changes, "before": before}
    return Read("/v1/events", list[EventForm], query)


def unknown(
    *, worker: str | None = None, incarnation: str | None = None, limit: int | None = None
) -> Read[list[UnknownForm]]:
    """Build the request that lists attempts that are not confirmed stopped, by worker and incarnation."""
    return Read("/v1/unknown", list[UnknownForm], {"worker": worker, "incarnation": incarnation, "limit": limit})


def history(*, until: str | None = None, limit: int | None = None) -> Read[list[SpanForm]]:
    """Build the request that counts occurrences by state in ten-minute buckets, oldest first."""
    return Read("/v1/history", list[SpanForm], {"until": until, "limit": limit})


def next_occurrences(
    schedule: str, *, count: int | None = None, after: str | None = None, explain: bool = False
) -> Read[list[ExplainedForm | PlannedForm]]:
    """Build the request for a schedule's next occurrences, always explained if it is blocked or dependent."""
    namespace, _, name = schedule.partition("/")
    query = {"namespace": namespace, "name": name, "n": count, "after": after, "explain": explain}
    return Read("/v1/next", list[ExplainedForm | PlannedForm], query)


def upcoming(*, until: str | None = None, limit: int | None = None) -> Read[list[UpcomingForm]]:
    """Build the request that lists schedules by their next occurrence."""
    return Read("/v1/upcoming", list[UpcomingForm], {"until": until, "limit": limit})


def why(schedule: str, *, first: str | None, last: str) -> Read[list[WhyForm]]:
    """Build the request that explains the outcome of each occurrence in a time range, inclusive."""
    namespace, _, name = schedule.partition("/")
    return Read("/v1/why", list[WhyForm], {"namespace": namespace, "name": name, "from": first, "to": last})


def apply(body: ApplyBody | msgspec.Raw, *, force: bool = False) -> Change[Applied]:
    """Build the request that creates or updates definitions atomically. Only the server validates a raw body.

    `force` runs a past `at` even if another schedule already ran the same target at that time.
    """
    return Change(APPLY.path, APPLY.model, {"force": force}, msgspec.json.encode(body))


def preview_apply(body: ApplyBody | msgspec.Raw, *, force: bool = False) -> Read[PreviewForm]:
    """Build the dry-run request for the changes that `apply` would make."""
    return Read(APPLY.path, PreviewForm, {"force": force, "dry_run": True}, msgspec.json.encode(body))


def preview_backfill(body: BackfillBody) -> Read[BackfillForm]:
    """Build the dry-run request for the runs that `backfill` would create."""
    return Read(BACKFILL_SCHEDULE.path, BackfillForm, body=msgspec.json.encode(replace(body, dry_run=True)))


def preview_redelivery(body: RedeliverBody) -> Read[RedeliveryForm]:
    """Build the dry-run request for the deliveries that `redeliver` would send."""
    return Read(REDELIVER.path, RedeliveryForm, body=msgspec.json.encode(replace(body, dry_run=True)))
