"""Summaries of the management operations. Query, body and response types come from the endpoints."""

from dataclasses import dataclass, replace
from typing import Final, get_args, get_origin

from fencepost.failover.probe import OwnerView
from fencepost.models.queries import MetricsQuery, NoQuery
from fencepost.models.status.cluster import Healthy, Ready, StatusForm
from fencepost.runner.authorization import JOIN
from fencepost.runner.management.api.parameters import query_schema
from fencepost.runner.management.api.recovery.backup import SQLITE
from fencepost.runner.management.api.routes import ENDPOINTS

_BATCH: Final = (
    "Each item is decided as by a single request. Send all batches of one action under one Idempotency-Key: no run or"
    " job is changed twice under it."
)


@dataclass(frozen=True)
class Operation:
    """One path with its method.

    Attributes:
        name: what a generated client calls it.
        answer: the possible types of a 200 body; None for text.
        in_path: its path parameters, by component.
        body: the request type. An operation with one is a mutation and takes an Idempotency-Key.
        refusals: error statuses in addition to the common ones.
        listed: the response is a list of such objects.
        file: the media type of a 200 that is a file.
        stale: a voter that cannot ask the owner answers from its own checkpoint, and says so.
        needs_reason: the parameter `because` is required.
    """

    name: str
    summary: str
    description: str = ""
    answer: tuple[type, ...] | None = None
    in_path: tuple[str, ...] = ()
    query: type = NoQuery
    body: type | None = None
    refusals: tuple[int, ...] = ()
    listed: bool = False
    stale: bool = False
    file: str | None = None
    needs_reason: bool = False

    @property
    def rehearses(self) -> bool:
        """Whether `dry_run` asks what a change would do."""
        return self.body is not None and self.stale

    @property
    def paged(self) -> bool:
        return "limit" in query_schema(self.query)


def _read(name: str, summary: str, **more: object) -> Operation:
    """Describe a read, which by default may be answered from stale state."""
    return Operation(name, summary, **{"stale": True, **more})  # type: ignore[arg-type]  # each keyword has its own type


def _change(name: str, summary: str, refusals: str = "404 409 422", **more: object) -> Operation:
    """Describe a mutation. `refusals` lists its additional error statuses, separated by spaces."""
    refused = tuple(map(int, refusals.split()))
    return Operation(name, summary, refusals=refused, **more)  # type: ignore[arg-type]  # each keyword has its own type


OPERATIONS: Final = {
    ("GET", "/healthz"): Operation("healthz", "Check liveness", answer=(Healthy,)),
    ("GET", "/readyz"): Operation(
        "readyz", "Check readiness", "Returns 200 if ready, otherwise 503 with the reason.", answer=(Ready,)
    ),
    ("GET", "/metrics"): Operation(
        "metrics",
        "Get this voter's Prometheus metrics",
        "See `fencepost docs reference/metrics-and-health-checks`.",
        query=MetricsQuery,
    ),
    ("GET", "/v1/owner"): Operation(
        "owner",
        "Get the owner as seen by this voter",
        "Answered from memory, and never forwarded.",
        answer=(OwnerView,),
    ),
    ("GET", "/v1/status"): Operation(
        "status", "Get cluster status as seen by this voter", "Never forwarded to the owner.", answer=(StatusForm,)
    ),
    ("GET", "/v1/workers"): Operation("workers", "List workers"),
    ("GET", "/v1/schedules"): _read(
        "list_schedules",
        "List schedules by namespace and name",
        refusals=(404, 409),
    ),
    ("GET", "/v1/schedules/count"): _read(
        "count_schedules",
        "Count all, disabled and unhealthy schedules",
    ),
    ("GET", "/v1/schedules/{namespace}/{name}"): _read(
        "definition",
        "Get a schedule, notification rule or endpoint as an apply body",
        in_path=("its_namespace", "its_name"),
        description="Includes the referenced endpoint and calendars.",
        refusals=(404, 409),
    ),
    ("GET", "/v1/definitions"): _read(
        "list_definitions",
        "List the definitions with the given names",
        description="Omits names that are unknown, deleted or outside the credential's scope. A page can be short or "
        "empty and yet have a successor.",
    ),
    ("GET", "/v1/endpoints"): _read(
        "list_endpoints",
        "List endpoints by namespace and name",
    ),
    ("GET", "/v1/notify"): _read(
        "list_rules",
        "List notification rules by namespace and name",
    ),
    ("GET", "/v1/deliveries"): _read(
        "list_deliveries",
        "List undelivered webhooks, newest first",
        description="With `state`, lists the deliveries in that state instead.",
        refusals=(404,),
    ),
    ("GET", "/v1/runs"): _read(
        "list_runs",
        "List runs and skipped occurrences, newest first",
        description="With `worker`, a page shorter than `limit` is not necessarily the last.",
        refusals=(404,),
    ),
    ("GET", "/v1/runs/{id}"): _read(
        "show_run",
        "Get a run with its attempts and events",
        in_path=("id",),
        description="Returns 409 if an abbreviated ID or a name is ambiguous.",
        refusals=(404, 409),
    ),
    ("GET", "/v1/runs/{id}/output"): Operation(
        "read_output",
        "Read a chunk of a run's output",
        (
            "Output is fetched from the worker. Returns 503 if the worker is unreachable, 410 if the output was "
            "deleted, and 409 if nothing was launched. Continue from `next` while `may_grow` is true or `data` is "
            "not empty."
        ),
        in_path=("exact_id",),
        refusals=(404, 409, 410),
    ),
    ("GET", "/v1/events"): _read(
        "list_events",
        "List audit log events, newest first",
        description="A page shorter than `limit` is not necessarily the last.",
        refusals=(404,),
    ),
    ("GET", "/v1/restored"): _read("restored", "Count the runs that a restore left without a result"),
    ("GET", "/v1/unknown"): _read(
        "list_unknown",
        "List attempts that are not confirmed stopped, by worker and incarnation",
    ),
    ("GET", "/v1/history"): _read(
        "history",
        "Count occurrences by state and time bucket, oldest first",
    ),
    ("GET", "/v1/next"): _read(
        "next_instants",
        "List a schedule's next occurrences",
        refusals=(404, 409),
    ),
    ("GET", "/v1/upcoming"): Operation(
        "upcoming",
        "List schedules by their next occurrence",
        "Returns 503 while the cluster has no owner.",
    ),
    ("GET", "/v1/why"): _read(
        "why",
        "Explain the outcome of each occurrence in a time range",
        description="Returns 422 if the range has more than 1000 occurrences.",
        refusals=(404, 409, 422),
    ),
    ("POST", "/v1/apply"): _change(
        "apply",
        "Create, change, rename or prune schedules, rules, endpoints and pools",
        description=(
            "Atomic. Objects that the body omits are unchanged, unless `prune` deletes them. "
            "Returns 422 for values outside the ranges in "
            "`fencepost docs reference/schedule-file`. Besides the fields of `ApplyBody`, the body may use a schedule file's "
            "forms, such as `every` with a duration, `command.shell` and numbers in `env`."
        ),
        refusals="409 422",
        stale=True,
    ),
    ("POST", "/v1/delete"): _change(
        "delete",
        "Delete a schedule or notification rule",
        description="Applying the same name restores it.",
    ),
    ("POST", "/v1/enable"): _change("enable", "Resume a schedule"),
    ("POST", "/v1/disable"): _change("disable", "Pause a schedule"),
    ("POST", "/v1/trigger"): _change("trigger", "Run a schedule now, or send a test notification", stale=True),
    ("POST", "/v1/backfill"): _change(
        "backfill",
        "Run past occurrences that never launched",
        description="Returns 422 if the range has more than 1000 occurrences.",
        stale=True,
    ),
    ("POST", "/v1/endpoints/delete"): _change("delete_endpoint", "Delete an unused endpoint"),
    ("POST", "/v1/endpoints/enable"): _change(
        "enable_endpoint",
        "Resume deliveries to an endpoint",
        refusals="404 422",
    ),
    ("GET", "/v1/jobs"): _read(
        "list_jobs",
        "List one-off jobs by namespace and ID",
        description="With a filter, a page shorter than `limit` is not necessarily the last.",
    ),
    ("GET", "/v1/tasks"): _read(
        "list_tasks",
        "Count the last 24 hours' one-off jobs by task",
        description="Sorted by name. Tasks without such jobs are omitted, so a short page is not necessarily the last.",
    ),
    ("GET", "/v1/unfinished"): _read(
        "count_unfinished",
        "Count the required runs that have no result yet",
        description="Call it before you list outstanding work, so that a run which fails in between is not missed.",
        refusals=(404,),
    ),
    ("GET", "/v1/decisions"): _read(
        "list_decisions",
        "List the runs and skipped ranges that await a decision",
        description="Runs come first, and then ranges, each oldest first. Continue until a page has no `Fencepost-Next`.",
        refusals=(404,),
    ),
    ("GET", "/v1/job"): _read("get_job", "Get a one-off job", refusals=(404,)),
    ("POST", "/v1/jobs"): _change(
        "submit_job",
        "Submit a one-off job, or return the one with its ID",
        "409 422",
        description="A 409 with the code `job_outcome_unknown` means that an earlier try may have created the job, and that"
        " repeating the request cannot find out. See `fencepost docs reference/jobs`.",
    ),
    ("POST", "/v1/jobs/batch"): _change(
        "submit_jobs",
        "Submit up to 200 one-off jobs",
        "409",
        description="Each job is accepted or refused on its own, as by `POST /v1/jobs`. Batches may share an"
        " Idempotency-Key; a job that was already accepted or refused under that key gets the same result again.",
    ),
    ("POST", "/v1/jobs/reschedule"): _change("reschedule_job", "Postpone a one-off job that is not due yet"),
    ("POST", "/v1/jobs/cancel"): _change("cancel_job", "Cancel a one-off job"),
    ("POST", "/v1/cancel"): _change(
        "cancel",
        "Cancel a run",
        description="It is Cancelling until its worker confirms the stop.",
    ),
    ("POST", "/v1/rerun"): _change(
        "rerun",
        "Start a new attempt of a finished run",
        description="Returns 409 while any attempt is not confirmed stopped.",
    ),
    ("GET", "/v1/matches"): _read(
        "list_matches",
        "Select the runs and Scheduled jobs to rerun, retry now, cancel or resolve",
        description="Use it to preview a bulk action, and send the matches to its batch route. A run whose state changes between pages may appear twice.",
        refusals=(404,),
    ),
    ("POST", "/v1/rerun/batch"): _change("rerun_batch", "Rerun up to 200 runs", "404 409", description=_BATCH),
    ("POST", "/v1/retry-now"): _change(
        "retry_now",
        "End a run's wait for its next retry",
        description="Returns 409 unless the run is Pending after a failed attempt, and its retry is not due yet.",
    ),
    ("POST", "/v1/retry-now/batch"): _change(
        "retry_now_batch", "End the wait of up to 200 retries", "404 409", description=_BATCH
    ),
    ("POST", "/v1/cancel/batch"): _change(
        "cancel_batch", "Cancel up to 200 runs and 200 jobs", "404 409", description=_BATCH
    ),
    ("POST", "/v1/resolve"): _change(
        "resolve",
        "Record that a finished run's work was done, or is not needed",
        description="It launches nothing and changes no state. Recovery staff may resolve only Quiesced runs.",
        needs_reason=True,
    ),
    ("POST", "/v1/resolve/batch"): _change(
        "resolve_batch", "Resolve up to 200 runs", "404 409", description=_BATCH, needs_reason=True
    ),
    ("POST", "/v1/resolve/period"): _change(
        "resolve_period",
        "Resolve a whole period of a schedule's `once`",
        description="Returns 409 while a run of the period is unfinished, and 422 if the schedule has no such period.",
        needs_reason=True,
        stale=True,
    ),
    ("POST", "/v1/resolve/range"): _change(
        "resolve_range",
        "Resolve a schedule's past occurrences that have no run",
        description="A dry run needs no `because`. Returns 422 if the range ends in the future.",
        needs_reason=True,
        stale=True,
    ),
    ("POST", "/v1/redeliver"): _change(
        "redeliver",
        "Redeliver finished or missed webhooks",
        stale=True,
    ),
    ("POST", "/v1/freeze"): _change(
        "freeze",
        "Stop launching work cluster-wide",
        refusals="422",
    ),
    ("POST", "/v1/unfreeze"): _change("unfreeze", "Resume launching work", refusals="422"),
    ("POST", "/v1/drain"): _change("drain", "Stop assigning work to a worker", refusals="404 422"),
    ("POST", "/v1/undrain"): _change("undrain", "Resume assigning work to a worker"),
    ("POST", "/v1/clock/accept"): _change(
        "accept_clock",
        "Accept the current time after a clock step",
        refusals="422",
    ),
    ("POST", "/v1/clock/rewind"): _change(
        "rewind_clock",
        "Move cluster time back to the voters' clocks",
        refusals="409 422",
    ),
    ("GET", "/v1/backup"): Operation(
        "copy_tables",
        "Download this voter's database for a backup",
        (
            "Unless the response has the header `Fencepost-Stale`, the copy contains every change that was "
            "acknowledged before the request. Returns an SQLite database with a version-specific schema; `fencepost "
            "backup` converts it to a portable file (`fencepost docs operate/backup`). It contains all schedule definitions in "
            "full."
        ),
        stale=True,
        file=SQLITE,
    ),
    ("POST", "/v1/backup"): _change(
        "note_backup",
        "Record a verified backup",
        description="Adds an audit log entry. Status and metrics report the age of the latest backup.",
        refusals="422",
    ),
    ("POST", "/v1/apply/refusal"): _change(
        "report_refusal",
        "Report that `fencepost up` cannot apply its definitions",
        description="Raises the condition `definitions_refused` for two minutes. Nothing is stored.",
        refusals="",
    ),
    ("POST", "/v1/voters/replace"): _change(
        "replace_voter",
        "Admit a voter's replacement disk",
        description="Repeating it is harmless, even with a different Idempotency-Key.",
        refusals="409",
    ),
    ("POST", "/v1/attest"): _change(
        "attest",
        "Attest that an unconfirmed attempt has stopped",
        description="Complete the checks in `fencepost docs recovery` first.",
    ),
    ("POST", "/v1/attest/incarnation"): _change(
        "attest_incarnation",
        "Attest that all work of a lost worker incarnation has stopped",
        refusals="404 409 422",
    ),
    ("POST", "/v1/attest/host"): _change(
        "attest_host",
        "Attest that the listed attempts stopped with their host",
        refusals="404 409 422",
    ),
    ("POST", "/v1/attest/restored/batch"): _change(
        "attest_restored_batch", "Attest up to 200 attempts from before a restore", "409", description=_BATCH
    ),
    ("GET", "/v1/credentials"): Operation(
        "list_credentials",
        "List credentials by name, without tokens",
    ),
    ("POST", "/v1/credentials/add"): _change(
        "add_credential",
        "Create a credential and its invitation",
        description="Operators can add operators, inspectors, viewers and workers. Only recovery staff can add recovery staff.",
        refusals="409 422",
    ),
    ("POST", "/v1/credentials/rotate"): _change(
        "rotate_credential",
        "Create an invitation to rotate a credential",
        description="The old token stays valid for 24 hours after the invitation is redeemed.",
    ),
    ("POST", "/v1/credentials/pools"): _change(
        "set_worker_pools",
        "Replace the pools of a worker's credential",
        description="It applies from the worker's next poll. Running attempts continue.",
        refusals="404 409 422",
    ),
    ("POST", "/v1/credentials/revoke"): _change("revoke_credential", "Revoke a credential immediately"),
    ("POST", JOIN): _change(
        "join",
        "Redeem an invitation",
        description=(
            "Use the invitation secret as the bearer token. Also served by the admission listener, which remote "
            "hosts can reach."
        ),
    ),
}


for _each in ENDPOINTS:
    _key = _each.method, _each.path
    _listed = get_origin(_each.responses[0]) is list
    _item = get_args(_each.responses[0])[0] if _listed else None
    _answer = (get_args(_item) or (_item,)) if _listed else _each.responses
    OPERATIONS[_key] = replace(OPERATIONS[_key], query=_each.query, body=_each.body, answer=_answer, listed=_listed)
