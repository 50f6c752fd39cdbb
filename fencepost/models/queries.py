"""The management API's read routes, each with its query parameters and its response type.

The server validates a query against the JSON Schema of its struct, and the OpenAPI document publishes the same schema.
"""

from typing import Annotated, Final, Literal, TypeAlias

from msgspec import Meta, Struct, field

from fencepost.models.access.credentials import CredentialForm
from fencepost.models.bulk import BulkAction, MatchesForm
from fencepost.models.calls import ReadRoute
from fencepost.models.common import MAX_ATTEMPT, MAX_SCHEDULES, RUN_STATES, Source
from fencepost.models.definitions import ApplyBody, DefinitionForm
from fencepost.models.deliveries import DeliveryForm, EndpointForm, MissedRangeForm, NotifyForm
from fencepost.models.jobs import SCHEDULED, JobForm, JobOrder
from fencepost.models.outstanding.decisions import DecisionForm
from fencepost.models.outstanding.outstanding_work import UnfinishedForm
from fencepost.models.recovery.restored import RestoredDetails
from fencepost.models.runs import EventForm, OutputForm, RangeForm, RunForm, ShowForm, SpanForm, UnknownForm
from fencepost.models.schedules import CountForm, ExplainedForm, PlannedForm, ScheduleForm, UpcomingForm, WhyForm
from fencepost.models.status.cluster import WorkersForm
from fencepost.models.tasks import TaskForm
from fencepost.worker.protocol import StreamName

MAX_ROWS: Final = 1_000
DEFAULT_ROWS: Final = 50
DEFAULT_DECISIONS: Final = 200
DEFAULT_SCHEDULE_LIMIT: Final = 1_000
MAX_SCHEDULE_LIMIT: Final = 10_000
NAMES_PER_PAGE: Final = 50
"""The names that a page of definitions examines. This many of the longest fit in a request line."""
TIME: Final = "x-time"
"""Marks the schema of a time. Its value is `past` where a bare duration means that long ago, and otherwise `any`."""

_TIME_FORMS: Final = "RFC 3339 timestamp (UTC unless it has an offset), `now`, `today`, `yesterday` or `18h ago`."
_CURSOR: Final = Meta(description="Pagination cursor from the previous page's `Fencepost-Next` header.")

Time = Annotated[str, Meta(description=_TIME_FORMS, extra_json_schema={TIME: "any"})]
PastTime = Annotated[str, Meta(description=_TIME_FORMS, extra_json_schema={TIME: "past"})]
Text = Annotated[str, Meta(min_length=1)]
FullName = Annotated[str, Meta(pattern="^[^/]+/[^/]+$")]
Cursor = Annotated[str, _CURSOR]
NameCursor = Annotated[FullName, _CURSOR]
Limit = Annotated[int, Meta(ge=1, le=MAX_ROWS, description="Maximum number of rows per page.")]
Offset = Annotated[int, Meta(ge=0, le=10**15 - 1)]
State = Annotated[str, Meta(description="Filter by state.", extra_json_schema={"enum": RUN_STATES})]
JobState = Annotated[str, Meta(description="Filter by state.", extra_json_schema={"enum": (SCHEDULED, *RUN_STATES)})]

RunOrRange: TypeAlias = RunForm | RangeForm
DeliveryOrRange: TypeAlias = DeliveryForm | MissedRangeForm


class NoQuery(Struct):
    """The query of a route without parameters."""


class SchedulesQuery(Struct, kw_only=True):
    """Selects a page of schedules.

    Attributes:
        schedule: NAMESPACE/NAME: only this schedule.
        match: Substring of NAMESPACE/NAME.
        only: Only paused schedules, or only unhealthy ones: failed, missed, overdue, stalled or with an Unknown run.
        recent: Include the states of this many of each schedule's latest occurrences.
    """

    schedule: FullName | None = None
    match: str | None = None
    only: Literal["disabled", "troubled"] | None = None
    recent: Annotated[int, Meta(ge=0, le=50)] = 0
    after: NameCursor | None = None
    limit: Limit = MAX_ROWS


class CountQuery(Struct, kw_only=True):
    """Selects the schedules to count."""

    match: Annotated[str, Meta(description="Substring of NAMESPACE/NAME.")] | None = None


class NamesQuery(Struct, kw_only=True):
    """Selects a page of a list that is sorted by namespace and name."""

    after: NameCursor | None = None
    limit: Limit = MAX_ROWS


class DefinitionsQuery(Struct, kw_only=True):
    """Selects a page of definitions.

    Attributes:
        names: NAMESPACE/NAME of each schedule, notification rule or endpoint, separated by commas.
    """

    names: Text
    after: NameCursor | None = None
    limit: Limit = NAMES_PER_PAGE


class DeliveriesQuery(Struct, kw_only=True):
    """Selects a page of webhook deliveries.

    Attributes:
        endpoint: NAMESPACE/NAME: only deliveries to this endpoint.
    """

    endpoint: FullName | None = None
    state: State | None = None
    before: Cursor | None = None
    limit: Limit = DEFAULT_ROWS


class FilterQuery(Struct, kw_only=True):
    """The filters that lists and bulk actions share. A filtered page may be empty and yet have a next page.

    Attributes:
        namespace: Filter by namespace.
        task: Only this task, or `endpoint:NAME` for webhooks.
        prefix: Only one-off jobs whose ID starts with this.
        host: Only work whose latest attempt was on this host.
        since: Excludes work that was due earlier. If `shift` moved a run, its original and its new time both count.
        until: Excludes work that was due later.
        by_failure: Apply `since` and `until` to the time of a run's failure, if any, as `/v1/history` does.
        ended_since: Only work that finished at or after this time.
        outstanding: Only required work that has neither succeeded nor been resolved. Runs are then listed oldest first.
    """

    namespace: str | None = None
    task: str | None = None
    prefix: str | None = None
    host: str | None = None
    since: PastTime | None = None
    until: Time | None = None
    by_failure: bool = False
    ended_since: PastTime | None = None
    outstanding: bool = False


class RunsQuery(FilterQuery, kw_only=True):
    """Selects a page of runs and skipped ranges.

    Attributes:
        schedule: NAMESPACE/NAME: only runs of this schedule.
        exclude: Comma-separated schedules to exclude, each as NAMESPACE/NAME.
        worker: Only runs with an attempt on this worker.
    """

    schedule: FullName | None = None
    exclude: str | None = field(default=None, name="not")
    state: State | None = None
    worker: str | None = None
    before: Cursor | None = None
    limit: Limit = DEFAULT_ROWS


class UnfinishedQuery(FilterQuery, kw_only=True):
    """Selects the required runs to count. It takes a list's filters, and ignores `ended_since` and `outstanding`.

    Attributes:
        schedule: NAMESPACE/NAME: only runs of this schedule.
        worker: Only runs with an attempt on this worker.
        one_off: Only one-off jobs.
    """

    schedule: FullName | None = None
    worker: str | None = None
    one_off: bool = False


class DecisionsQuery(Struct, kw_only=True):
    """Selects a page of the work that awaits a decision. A page may be empty and yet have a next page.

    Attributes:
        namespace: Filter by namespace.
        schedule: NAMESPACE/NAME: only this schedule, and its dependants' skipped occurrences that no longer wait for it.
        state: Comma-separated run states. A range of skipped occurrences has the state Skipped.
        brief: Only identify each item, without its errors, advice and details.
        fold: List one-off jobs that ended in the same way under the first one's `alike`, which is much faster.
        limit: Number of rows per page. A page can exceed it by a few ranges of skipped occurrences.
    """

    namespace: str | None = None
    schedule: FullName | None = None
    state: str | None = None
    brief: bool = False
    fold: bool = False
    after: Cursor | None = None
    limit: Annotated[int, Meta(ge=1, le=MAX_ROWS)] = DEFAULT_DECISIONS


class MatchesQuery(FilterQuery, kw_only=True):
    """Selects a page of the runs and Scheduled jobs to rerun, cancel or resolve, in the order in which to send them.

    Attributes:
        action: The change to preview.
        schedule: NAMESPACE/NAME: only this schedule's runs. The runs of notifications match only if this names their rule.
        worker: Only runs with an attempt on this worker.
        one_off: Only one-off jobs.
        backfilled: Only runs that were backfilled or rerun.
        restored: Select the attested runs that a restore left without a result, unless they were rerun or resolved.
            Only for a rerun, with `force`. Those that need a person's decision are returned in `unselected`.
        state: Comma-separated states. Defaults to Failed, or to all that a cancellation or `retry_now` can select.
        succeeded: Preview `POST /v1/rerun/batch` with this field of its body set.
        force: Preview `POST /v1/rerun/batch` with this field of its body set.
        permanent: Preview `POST /v1/rerun/batch` with this field of its body set.
        current: Preview `POST /v1/rerun/batch` with this field of its body set.
        may_have_run: Preview `POST /v1/rerun/batch` with this field of its body set.
        mark: The `mark` of a suggested rerun. Runs that have changed since it was suggested are refused.
        undo: For `resolve`: select the runs whose resolution is to be removed.
        as_of: The first page's `as_of`. A cancellation then omits newer work, and other actions omit runs changed since.
        after: `next` of the previous page.
    """

    action: BulkAction
    schedule: FullName | None = None
    worker: str | None = None
    one_off: bool = False
    backfilled: bool = False
    restored: bool = False
    state: str | None = None
    succeeded: bool = False
    force: bool = False
    permanent: bool = False
    current: bool = False
    may_have_run: bool = False
    mark: str | None = None
    undo: bool = False
    as_of: str | None = None
    after: str | None = None


class OutputQuery(Struct, kw_only=True):
    """Selects a chunk of a run's output.

    Attributes:
        attempt: Attempt number; defaults to the latest launched attempt.
        stream: Standard output, or standard error.
        offset: Starting byte offset.
        before: Read the chunk that ends before this byte instead of starting at `offset`. A value past the end returns
            the last chunk.
    """

    attempt: Annotated[int, Meta(ge=1, le=MAX_ATTEMPT)] | None = None
    stream: StreamName = "out"
    offset: Offset = 0
    before: Offset | None = None


class EventsQuery(Struct, kw_only=True):
    """Selects a page of the audit log.

    Attributes:
        run_id: Filter by run.
        schedule: NAMESPACE/NAME: only changes to this schedule's definition and, with `changes`, to its runs and skips.
        changes: Only users' requests, and changes of the cluster's owner. Up to 1,000 events of one change stay
            together, so a page may exceed `limit`.
        before: Or pass an event's `revision`, to list the events before it.
    """

    run_id: str | None = None
    schedule: FullName | None = None
    changes: bool = False
    before: Cursor | None = None
    limit: Limit = DEFAULT_ROWS


class UnknownQuery(Struct, kw_only=True):
    """Selects a page of the attempts that are not confirmed stopped.

    Attributes:
        worker: Filter by worker.
        incarnation: Filter by the ID of one worker process. A worker gets a new incarnation at each start.
        host: Filter by the host or Kubernetes node on which the work ran.
    """

    worker: str | None = None
    incarnation: str | None = None
    host: str | None = None
    after: Cursor | None = None
    limit: Limit = DEFAULT_ROWS


class HistoryQuery(Struct, kw_only=True):
    """Selects the time buckets in which to count occurrences.

    Attributes:
        until: Excludes later occurrences.
        span_s: Bucket width in seconds.
        limit: Number of time buckets.
        namespace: Filter by namespace.
        task: Only the one-off jobs of this task, or of `endpoint:NAME` for webhooks.
        by_failure: Count each run at the time of its failure: when it ended without success, became Unknown or
            Cancelling, or last had a failed or lost attempt. Otherwise a run counts at its due time.
    """

    until: Time | None = None
    span_s: Annotated[int, Meta(ge=1, le=86_400)] = 600
    limit: Annotated[int, Meta(ge=1, le=200)] = 72
    namespace: str | None = None
    task: str | None = None
    by_failure: bool = False


class NextQuery(Struct, kw_only=True):
    """Selects a schedule's next occurrences.

    Attributes:
        namespace: Identifies the schedule.
        name: Identifies the schedule.
        count: Number of occurrences.
        after: List only later occurrences. By default, those that are neither past nor already recorded.
        explain: Also list the occurrences that will be skipped, and explain any that is skipped or moved.
    """

    namespace: Text
    name: Text
    count: Annotated[int, Meta(ge=1, le=MAX_ROWS)] = field(default=20, name="n")
    after: Time | None = None
    explain: bool = False


class UpcomingQuery(Struct, kw_only=True):
    """Selects the schedules that are due soonest.

    Attributes:
        until: Excludes later occurrences.
        limit: Maximum number of rows.
    """

    until: Time | None = None
    limit: Annotated[int, Meta(ge=1, le=200)] = DEFAULT_ROWS


class WhyQuery(Struct, kw_only=True):
    """Selects the occurrences to explain.

    Attributes:
        namespace: Identifies the schedule.
        name: Identifies the schedule.
        first: Start of the range; defaults to one day before `to`. In `from` and `to`, a date without a time means that
            whole day in the schedule's time zone.
        last: End of the range, inclusive.
    """

    namespace: Text
    name: Text
    first: PastTime | None = field(default=None, name="from")
    last: Time = field(name="to")


class JobsQuery(FilterQuery, kw_only=True):
    """Selects a page of one-off jobs.

    Attributes:
        order: By namespace and ID, or with the latest due time first.
        without_resolved: Omit the jobs that a person has resolved, which `/v1/tasks` also counts separately.
    """

    state: JobState | None = None
    without_resolved: bool = False
    order: JobOrder = "id"
    after: Cursor | None = None
    limit: Limit = DEFAULT_ROWS


class TasksQuery(Struct, kw_only=True):
    """Selects a page of tasks."""

    namespace: Annotated[str, Meta(description="Filter by namespace.")] | None = None
    after: NameCursor | None = None
    limit: Limit = MAX_ROWS


class JobQuery(Struct, kw_only=True):
    """Names a one-off job. Its ID is in the query, because proxies normalize slashes and dots in paths.

    Attributes:
        namespace: The job's namespace.
        id: The ID that the job was submitted with.
    """

    namespace: Text
    id: Text


class MetricsQuery(Struct, kw_only=True):
    """Limits the number of series.

    Attributes:
        schedules: Maximum number of schedules with their own series, unhealthy ones first.
    """

    schedules: Annotated[int, Meta(ge=0, le=MAX_SCHEDULE_LIMIT)] = DEFAULT_SCHEDULE_LIMIT


class SubmitQuery(Struct, kw_only=True):
    """The options of a job's submission.

    Attributes:
        base64_args: The task arguments that hold Base64-encoded bytes, separated by commas. A new job is refused with
            `base64_not_decoded` if a connected worker would pass them to the task without decoding them.
    """

    base64_args: Text | None = None


class ApplyQuery(Struct, kw_only=True):
    """The options of an apply.

    Attributes:
        dry_run: Report the changes without applying them.
        force: Apply although it would repeat work that is not idempotent, or lose required work without a record.
            Otherwise that is refused, usually with the code `unsafe_edit` or `possible_duplicate`.
        base64_args: The task arguments that hold Base64-encoded bytes, separated by commas. The request is refused with
            `base64_not_decoded` if a connected worker would pass them to the task without decoding them.
        source: Where you wrote the definitions, which `prune` goes by. If omitted, a stored one keeps its source.
        from_code: With `source=file`, the body's first N schedules were declared in Python, and get the source `code`.
        set: A group name under which `prune` tracks these definitions, instead of their file or module.
        prune: Also delete the definitions that this set, file or module applied before and the body now omits, in the
            namespaces that the body uses. It needs `set`, or the body's `sources`.
        namespaces: Further namespaces to prune, separated by commas.
        max_deletions: Refuse the request with `unconfirmed_deletions` if it would prune more definitions.
        strict: Also refuse the request, with the code `strict`, if it looks like a rename or might repeat or drop work.
        immediately: Change a schedule's times at once, even if a day or other period then gets an extra run or loses one,
            which a warning names. By default the change waits until that cannot happen. This also ends such a wait.
    """

    dry_run: bool = False
    force: bool = False
    base64_args: Text | None = None
    source: Source | None = None
    from_code: Annotated[int, Meta(ge=0, le=MAX_SCHEDULES)] | None = None
    set: Text | None = None
    prune: bool = False
    namespaces: Text | None = None
    max_deletions: Offset | None = None
    strict: bool = False
    immediately: bool = False


LIST_WORKERS: Final = ReadRoute("/v1/workers", NoQuery, WorkersForm)
LIST_CREDENTIALS: Final = ReadRoute("/v1/credentials", NoQuery, list[CredentialForm])
LIST_SCHEDULES: Final = ReadRoute("/v1/schedules", SchedulesQuery, list[ScheduleForm])
COUNT_SCHEDULES: Final = ReadRoute("/v1/schedules/count", CountQuery, CountForm)
GET_DEFINITION: Final = ReadRoute("/v1/schedules/{namespace}/{name}", NoQuery, ApplyBody)
LIST_DEFINITIONS: Final = ReadRoute("/v1/definitions", DefinitionsQuery, list[DefinitionForm])
LIST_ENDPOINTS: Final = ReadRoute("/v1/endpoints", NamesQuery, list[EndpointForm])
LIST_RULES: Final = ReadRoute("/v1/notify", NamesQuery, list[NotifyForm])
LIST_DELIVERIES: Final = ReadRoute("/v1/deliveries", DeliveriesQuery, list[DeliveryOrRange])
LIST_RUNS: Final = ReadRoute("/v1/runs", RunsQuery, list[RunOrRange])
COUNT_UNFINISHED: Final = ReadRoute("/v1/unfinished", UnfinishedQuery, UnfinishedForm)
LIST_DECISIONS: Final = ReadRoute("/v1/decisions", DecisionsQuery, list[DecisionForm])
GET_RUN: Final = ReadRoute("/v1/runs/{id}", NoQuery, ShowForm)
READ_OUTPUT: Final = ReadRoute("/v1/runs/{id}/output", OutputQuery, OutputForm)
LIST_EVENTS: Final = ReadRoute("/v1/events", EventsQuery, list[EventForm])
LIST_UNKNOWN: Final = ReadRoute("/v1/unknown", UnknownQuery, list[UnknownForm])
GET_RESTORED: Final = ReadRoute("/v1/restored", NoQuery, RestoredDetails)
COUNT_HISTORY: Final = ReadRoute("/v1/history", HistoryQuery, list[SpanForm])
LIST_NEXT: Final = ReadRoute("/v1/next", NextQuery, list[ExplainedForm | PlannedForm])
LIST_UPCOMING: Final = ReadRoute("/v1/upcoming", UpcomingQuery, list[UpcomingForm])
EXPLAIN_RANGE: Final = ReadRoute("/v1/why", WhyQuery, list[WhyForm])
LIST_JOBS: Final = ReadRoute("/v1/jobs", JobsQuery, list[JobForm])
LIST_TASKS: Final = ReadRoute("/v1/tasks", TasksQuery, list[TaskForm])
GET_JOB: Final = ReadRoute("/v1/job", JobQuery, JobForm)
LIST_MATCHES: Final = ReadRoute("/v1/matches", MatchesQuery, MatchesForm)
