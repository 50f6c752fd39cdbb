"""Builds the management API's read requests and dry runs, for a client to send.

`fencepost.models.queries` describes their parameters. For a change, use its `Mutation` in `fencepost.models`.
"""

from typing import Final
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from fencepost.models import queries
from fencepost.models.calls import Call, Change, Read
from fencepost.models.definitions import APPLY, Applied, ApplyBody, PreviewForm
from fencepost.models.deliveries import REDELIVER, RedeliverBody, RedeliveryForm
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.models.outstanding.resolutions import RESOLVE_RANGE, RangePreview, ResolveRangeBody
from fencepost.models.schedules import (
    BACKFILL_SCHEDULE,
    TRIGGER_SCHEDULE,
    BackfillBody,
    BackfillForm,
    ManualBody,
    TriggerPreview,
)
from fencepost.models.status.cluster import StatusForm

workers: Final = queries.LIST_WORKERS.call
credentials: Final = queries.LIST_CREDENTIALS.call
schedules: Final = queries.LIST_SCHEDULES.call
schedule_counts: Final = queries.COUNT_SCHEDULES.call
definitions: Final = queries.LIST_DEFINITIONS.call
endpoints: Final = queries.LIST_ENDPOINTS.call
notification_rules: Final = queries.LIST_RULES.call
deliveries: Final = queries.LIST_DELIVERIES.call
runs: Final = queries.LIST_RUNS.call
run: Final = queries.GET_RUN.call_on
output: Final = queries.READ_OUTPUT.call_on
decisions: Final = queries.LIST_DECISIONS.call
events: Final = queries.LIST_EVENTS.call
unknown: Final = queries.LIST_UNKNOWN.call
restored: Final = queries.GET_RESTORED.call
history: Final = queries.COUNT_HISTORY.call
next_occurrences: Final = queries.LIST_NEXT.call
upcoming: Final = queries.LIST_UPCOMING.call
why: Final = queries.EXPLAIN_RANGE.call
jobs: Final = queries.LIST_JOBS.call
job: Final = queries.GET_JOB.call
tasks: Final = queries.LIST_TASKS.call
matches: Final = queries.LIST_MATCHES.call


def unfinished(listing: Call[object] | None = None, *, only_jobs: bool = False) -> Read[UnfinishedForm]:
    """Build the count of the unfinished required runs that pass the filters of a list of outstanding work.

    Send it before the list, so that a run which fails in between appears in both, and not in neither.
    """
    given = {} if listing is None else listing.query
    filters = {name: value for name, value in given.items() if name in queries.UnfinishedQuery.__struct_fields__}
    return queries.COUNT_UNFINISHED.call(one_off=only_jobs).with_query(**filters)


def owner_advice(view: StatusForm) -> Read[list[queries.RunOrRange]] | None:
    """Return the read that gets the outstanding items of a follower's status from the owner; None if it is not needed.

    A follower offers no rerun of attested work, because only the owner knows whether a worker still runs it.
    """
    if view.owner in {None, view.node}:
        return None
    if view.workers is None:  # the owner has just failed to list them, so do not wait for it again
        return None
    if all(each.action for each in view.outstanding):
        return None
    return runs(limit=len(view.outstanding)).with_query(outstanding=True)


def status() -> Read[StatusForm]:
    """Build the request for one voter's view of the cluster. Only the owner's includes the workers."""
    return Read("/v1/status", StatusForm)


def definition(name: str) -> Read[ApplyBody]:
    """Build the request for a schedule, notification rule or endpoint with its target, as an apply body."""
    return Read(f"/v1/schedules/{quote(name)}", ApplyBody)


def apply(body: ApplyBody | msgspec.Raw, *, force: bool = False) -> Change[Applied]:
    """Build the request that creates or updates definitions atomically. Only the server validates a raw body.

    `force` accepts repeated or lost work.
    """
    return Change(APPLY.path, APPLY.model, {"force": force}, msgspec.json.encode(body))


def preview_apply(body: ApplyBody | msgspec.Raw, *, force: bool = False) -> Read[PreviewForm]:
    return Read(APPLY.path, PreviewForm, {"force": force, "dry_run": True}, msgspec.json.encode(body))


def source_query(declared: int | None, *, has_files: bool) -> dict[str, str | int | None]:
    """Return an apply's source parameters. `declared` counts the leading schedules from code; None if it has no code."""
    return {"source": "file", "from_code": declared} if has_files else {"source": "code"}


def preview_trigger(body: ManualBody) -> Read[TriggerPreview]:
    return Read(TRIGGER_SCHEDULE.path, TriggerPreview, body=msgspec.json.encode(replace(body, dry_run=True)))


def preview_backfill(body: BackfillBody) -> Read[BackfillForm]:
    return Read(BACKFILL_SCHEDULE.path, BackfillForm, body=msgspec.json.encode(replace(body, dry_run=True)))


def preview_resolution(body: ResolveRangeBody) -> Read[RangePreview]:
    return Read(RESOLVE_RANGE.path, RangePreview, body=msgspec.json.encode(replace(body, dry_run=True)))


def preview_redelivery(body: RedeliverBody) -> Read[RedeliveryForm]:
    return Read(REDELIVER.path, RedeliveryForm, body=msgspec.json.encode(replace(body, dry_run=True)))
