"""The operations of the management API. Each returns a call for a client to send.

Schedules and endpoints are named `NAMESPACE/NAME`. `contracts/openapi/management.yaml` describes the parameters.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Generic, TypeAlias, TypeVar
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from fencepost.client.calls import Change, Read
from fencepost.models import changes, requests
from fencepost.models.cluster import CredentialForm, StatusForm, WorkersForm
from fencepost.models.deliveries import DeliveryForm, EndpointForm, MissedRangeForm, NotifyForm, RedeliveryForm
from fencepost.models.jobs import JobBody, JobChanged, JobForm, JobName
from fencepost.models.runs import EventForm, OutputForm, RangeForm, RunForm, ShowForm, SpanForm, UnknownForm
from fencepost.models.schedules import CountForm, ExplainedForm, PlannedForm, ScheduleForm, UpcomingForm, WhyForm

B = TypeVar("B")
T = TypeVar("T")

RunOrRange: TypeAlias = RunForm | RangeForm
DeliveryOrRange: TypeAlias = DeliveryForm | MissedRangeForm


def status() -> Read[StatusForm]:
    """Get one voter's view of the cluster. Only the owner's includes the workers."""
    return Read("/v1/status", StatusForm)


def workers() -> Read[WorkersForm]:
    """Get the owner's view of the workers and clocks."""
    return Read("/v1/workers", WorkersForm)


def credentials() -> Read[list[CredentialForm]]:
    """List credentials, without their tokens."""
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
    """List schedules by name, each with the states of its last `recent` occurrences."""
    query = {"schedule": schedule, "match": match, "only": only, "after": after, "recent": recent, "limit": limit}
    return Read("/v1/schedules", list[ScheduleForm], query)


def schedule_counts(*, match: str | None = None) -> Read[CountForm]:
    """Count the schedules whose name contains `match`."""
    return Read("/v1/schedules/count", CountForm, {"match": match})


def definition(name: str) -> Read[requests.ApplyBody]:
    """Get a schedule, notification rule or endpoint with its target, as an apply body."""
    return Read(f"/v1/schedules/{quote(name)}", requests.ApplyBody)


def endpoints() -> Read[list[EndpointForm]]:
    """List endpoints by name."""
    return Read("/v1/endpoints", list[EndpointForm])


def notification_rules() -> Read[list[NotifyForm]]:
    """List notification rules by name."""
    return Read("/v1/notify", list[NotifyForm])


def deliveries(
    *, endpoint: str | None = None, state: str | None = None, before: str | None = None, limit: int | None = None
) -> Read[list[DeliveryOrRange]]:
    """List undelivered webhooks, or those in `state`, newest first."""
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
    """List runs and skipped ranges, newest first, except those of the schedules in `exclude`."""
    call = Read("/v1/runs", list[RunOrRange], {"limit": limit, "schedule": schedule, "not": ",".join(exclude) or None})
    return call.with_query(since=since, until=until, state=state, worker=worker, before=before)


def run(reference: str) -> Read[ShowForm]:
    """Get a run by its ID, by the ID's last digits, or as the latest run of a schedule."""
    return Read(f"/v1/runs/{quote(reference, safe='')}", ShowForm)


def jobs(
    *,
    namespace: str | None = None,
    prefix: str | None = None,
    state: str | None = None,
    after: str | None = None,
    limit: int | None = None,
) -> Read[list[JobForm]]:
    """List one-off jobs whose ID starts with `prefix`. A filtered page may be empty and still have a next page."""
    query = {"namespace": namespace, "prefix": prefix, "state": state, "after": after, "limit": limit}
    return Read("/v1/jobs", list[JobForm], query)


def job(namespace: str, job_id: str) -> Read[JobForm]:
    """Get a one-off job by the ID that it was submitted with."""
    return Read("/v1/job", JobForm, {"namespace": namespace, "id": job_id})


def output(
    run_id: str,
    *,
    stream: str | None = None,
    attempt: int | None = None,
    offset: int | None = None,
    before: int | None = None,
) -> Read[OutputForm]:
    """Read the chunk of output that starts at byte `offset` or ends at byte `before`."""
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
    """List audit events, newest first; with `changes`, only requested changes and takeovers."""
    query = {"limit": limit, "run_id": run_id, "schedule": schedule, "changes": changes, "before": before}
    return Read("/v1/events", list[EventForm], query)


def unknown(
    *, worker: str | None = None, incarnation: str | None = None, limit: int | None = None
) -> Read[list[UnknownForm]]:
    """List attempts that are not confirmed stopped, by worker and incarnation."""
    return Read("/v1/unknown", list[UnknownForm], {"worker": worker, "incarnation": incarnation, "limit": limit})


def history(*, until: str | None = None, limit: int | None = None) -> Read[list[SpanForm]]:
    """Count occurrences by state in ten-minute buckets, oldest first."""
    return Read("/v1/history", list[SpanForm], {"until": until, "limit": limit})


def next_occurrences(
    schedule: str, *, count: int | None = None, after: str | None = None, explain: bool = False
) -> Read[list[ExplainedForm | PlannedForm]]:
    """List a schedule's next occurrences. Those of a blocked or dependent schedule are always explained."""
    namespace, _, name = schedule.partition("/")
    query = {"namespace": namespace, "name": name, "n": count, "after": after, "explain": explain}
    return Read("/v1/next", list[ExplainedForm | PlannedForm], query)


def upcoming(*, until: str | None = None, limit: int | None = None) -> Read[list[UpcomingForm]]:
    """List schedules by their next occurrence."""
    return Read("/v1/upcoming", list[UpcomingForm], {"until": until, "limit": limit})


def why(schedule: str, *, first: str | None, last: str) -> Read[list[WhyForm]]:
    """Explain the outcome of each occurrence in a time range, inclusive."""
    namespace, _, name = schedule.partition("/")
    return Read("/v1/why", list[WhyForm], {"namespace": namespace, "name": name, "from": first, "to": last})


def apply(body: requests.ApplyBody | msgspec.Raw, *, force: bool = False) -> Change[changes.Applied]:
    """Create or update definitions atomically. A raw body is left to the server to validate."""
    return Change("/v1/apply", changes.Applied, {"force": force}, msgspec.json.encode(body))


def preview_apply(body: requests.ApplyBody | msgspec.Raw, *, force: bool = False) -> Read[changes.PreviewForm]:
    """Get the changes that `apply` would make."""
    return Read("/v1/apply", changes.PreviewForm, {"force": force, "dry_run": True}, msgspec.json.encode(body))


def preview_backfill(body: requests.BackfillBody) -> Read[changes.BackfillForm]:
    """Get the runs that `backfill` would create."""
    return Read(backfill.path, changes.BackfillForm, body=msgspec.json.encode(replace(body, dry_run=True)))


def preview_redelivery(body: requests.RedeliverBody) -> Read[RedeliveryForm]:
    """Get the deliveries that `redeliver` would send."""
    return Read(redeliver.path, RedeliveryForm, body=msgspec.json.encode(replace(body, dry_run=True)))


@dataclass(frozen=True)
class Mutation(Generic[B, T]):
    """A mutating operation whose only input is its body."""

    path: str
    body: type[B]
    model: type[T]

    def __call__(self, body: B) -> Change[T]:
        """Return the call that sends `body`."""
        return Change(self.path, self.model, body=msgspec.json.encode(body))


delete: Final = Mutation("/v1/delete", requests.ScheduleName, changes.ScheduleDeleted)
enable: Final = Mutation("/v1/enable", requests.EnableBody, changes.ScheduleSwitched)
disable: Final = Mutation("/v1/disable", requests.DisableBody, changes.ScheduleSwitched)
trigger: Final = Mutation("/v1/trigger", requests.ManualBody, changes.Triggered)
backfill: Final = Mutation("/v1/backfill", requests.BackfillBody, changes.Backfilled)

submit_job: Final = Mutation("/v1/jobs", JobBody, JobChanged)
cancel_job: Final = Mutation("/v1/jobs/cancel", JobName, JobChanged)

cancel: Final = Mutation("/v1/cancel", requests.CancelBody, changes.RunMoved)
rerun: Final = Mutation("/v1/rerun", requests.RerunBody, changes.RunMoved)
attest: Final = Mutation("/v1/attest", requests.AttestBody, changes.Attested)
attest_incarnation: Final = Mutation(
    "/v1/attest/incarnation", requests.AttestIncarnationBody, changes.IncarnationAttested
)

redeliver: Final = Mutation("/v1/redeliver", requests.RedeliverBody, changes.Redelivered)
enable_endpoint: Final = Mutation("/v1/endpoints/enable", requests.ScheduleName, changes.EndpointEnabled)
delete_endpoint: Final = Mutation("/v1/endpoints/delete", requests.ScheduleName, changes.EndpointDeleted)

freeze: Final = Mutation("/v1/freeze", requests.EmptyBody, changes.Frozen)
unfreeze: Final = Mutation("/v1/unfreeze", requests.EmptyBody, changes.Frozen)
drain: Final = Mutation("/v1/drain", requests.WorkerBody, changes.Drained)
undrain: Final = Mutation("/v1/undrain", requests.WorkerBody, changes.Drained)
accept_clock: Final = Mutation("/v1/clock/accept", requests.EmptyBody, changes.Decided)
record_backup: Final = Mutation("/v1/backup", requests.BackupBody, changes.Decided)
replace_voter: Final = Mutation("/v1/voters/replace", requests.ReplaceBody, changes.Replaced)

add_credential: Final = Mutation("/v1/credentials/add", requests.AddCredentialBody, changes.Invited)
rotate_credential: Final = Mutation("/v1/credentials/rotate", requests.RotateCredentialBody, changes.Invited)
revoke_credential: Final = Mutation("/v1/credentials/revoke", requests.RevokeCredentialBody, changes.Revoked)
join: Final = Mutation("/v1/join", requests.JoinBody, changes.Joined)
