"""What is written by hand of each operation of management; `management_document` puts the rest beside it."""

from dataclasses import dataclass
from typing import Final

from fencepost.runner.authorization import JOIN
from fencepost.runner.management.api.apply import PreviewForm
from fencepost.runner.management.api.backfill import BackfillForm
from fencepost.runner.management.api.backup import SQLITE
from fencepost.runner.management.api.run_output import OutputForm
from fencepost.runner.management.api.status import StatusForm, WorkersForm
from fencepost.runner.management.forms import requests as bodies
from fencepost.runner.management.forms.credentials import CredentialForm
from fencepost.runner.management.forms.deliveries import DeliveryForm, MissedRangeForm, RedeliveryForm
from fencepost.runner.management.forms.endpoints import EndpointForm
from fencepost.runner.management.forms.next_instants import ExplainedForm, PlannedForm, UpcomingForm
from fencepost.runner.management.forms.notify import NotifyForm
from fencepost.runner.management.forms.runs import EventForm, RangeForm, RunForm, ShowForm, SpanForm, UnknownForm
from fencepost.runner.management.forms.schedules import CountForm
from fencepost.runner.management.forms.why import WhyForm
from tests.contracts import management_answers as answers


@dataclass(frozen=True)
class Operation:
    """One path with its method.

    Attributes:
        name: what a generated client calls it.
        answer: the forms of a 200, one of them; None for text.
        takes: its parameters, by component.
        body: what it is told; then it is a change, and takes an Idempotency-Key.
        refusals: statuses beside those that every operation has.
        listed: the answer is a list of such forms.
        file: the media type of a 200 that is a file.
        stale: a voter that cannot ask the owner answers from its own checkpoint, and says so.
    """

    name: str
    summary: str
    description: str = ""
    answer: tuple[type, ...] | None = None
    takes: tuple[str, ...] = ()
    body: type | None = None
    refusals: tuple[int, ...] = ()
    listed: bool = False
    stale: bool = False
    file: str | None = None

    @property
    def rehearses(self) -> bool:
        """Whether `dry_run` asks what a change would do."""
        return self.body is not None and self.stale

    @property
    def paged(self) -> bool:
        return any(each.startswith("limit") for each in self.takes)


def _read(name: str, summary: str, *answer: type, **more: object) -> Operation:
    return Operation(name, summary, answer=answer, **{"stale": True, **more})  # type: ignore[arg-type]


def _list(name: str, summary: str, *answer: type, **more: object) -> Operation:
    return _read(name, summary, *answer, listed=True, **more)


def _change(
    name: str, summary: str, body: type, *answer: type, refusals: str = "404 409 422", **more: object
) -> Operation:
    refused = tuple(map(int, refusals.split()))
    return Operation(name, summary, answer=answer, body=body, refusals=refused, **more)  # type: ignore[arg-type]


OPERATIONS: Final = {
    ("GET", "/healthz"): Operation("healthz", "Whether the process serves", answer=(answers.Healthy,)),
    ("GET", "/readyz"): Operation(
        "readyz", "Whether the voter can do its part", "200 if so, else 503 and why not.", answer=(answers.Ready,)
    ),
    ("GET", "/metrics"): Operation(
        "metrics",
        "The asked voter's numbers, as Prometheus reads them",
        "docs/how-to/monitoring.md names each.",
        takes=("schedules",),
    ),
    ("GET", "/v1/status"): Operation(
        "status", "The cluster as the asked voter sees it", "Never passed on to the owner.", answer=(StatusForm,)
    ),
    ("GET", "/v1/workers"): Operation("workers", "Who polls the owner", answer=(WorkersForm,)),
    ("GET", "/v1/schedules"): _list(
        "list_schedules",
        "Schedules, by namespace and name",
        answers.ScheduleForm,
        takes=("one_schedule", "match", "only", "recent", "after", "limit_of_names"),
        refusals=(404, 409),
    ),
    ("GET", "/v1/schedules/count"): _read(
        "count_schedules",
        "How many schedules there are, and how many of them are disabled or in trouble",
        CountForm,
        takes=("match",),
    ),
    ("GET", "/v1/schedules/{namespace}/{name}"): _read(
        "definition",
        "What a person would apply to get this schedule, rule or endpoint as it is stored",
        bodies.ApplyBody,
        takes=("its_namespace", "its_name"),
        description="With the endpoint and the calendars that it names.",
        refusals=(404, 409),
    ),
    ("GET", "/v1/endpoints"): _list(
        "list_endpoints",
        "Endpoints, by namespace and name",
        EndpointForm,
        takes=("after", "limit_of_names"),
    ),
    ("GET", "/v1/notify"): _list(
        "list_rules",
        "Rules of notices, by namespace and name",
        NotifyForm,
        takes=("after", "limit_of_names"),
    ),
    ("GET", "/v1/deliveries"): _list(
        "list_deliveries",
        "Webhooks that have not arrived, newest instant first",
        DeliveryForm,
        MissedRangeForm,
        description="With `state`, those in that state instead.",
        takes=("endpoint", "state", "before", "limit"),
        refusals=(404,),
    ),
    ("GET", "/v1/runs"): _list(
        "list_runs",
        "Runs and skipped instants, newest first",
        RunForm,
        RangeForm,
        description="Of one `worker`, a page may have fewer rows than `limit`, and still go on.",
        takes=("schedule", "not", "state", "worker_of_runs", "since", "until", "before", "limit"),
        refusals=(404,),
    ),
    ("GET", "/v1/runs/{id}"): _read(
        "show_run",
        "One run with its attempts and its trail",
        ShowForm,
        takes=("id",),
        description="409 if several runs end in these digits.",
        refusals=(404, 409),
    ),
    ("GET", "/v1/runs/{id}/output"): Operation(
        "read_output",
        "A piece of what the run's command wrote",
        "Its worker is asked: 503 while that is away, 410 once it keeps nothing of the attempt, 409 if nothing was launched. Read on from `next` while `may_grow` is true or `data` is not empty.",
        (OutputForm,),
        takes=("exact_id", "attempt", "stream", "offset", "before_byte"),
        refusals=(404, 409, 410),
    ),
    ("GET", "/v1/events"): _list(
        "list_events",
        "The trail: who changed what, newest first",
        EventForm,
        description="A page may have fewer rows than `limit`, and still go on.",
        takes=("run_id", "defined", "changes", "before_event", "limit"),
        refusals=(404,),
    ),
    ("GET", "/v1/unknown"): _list(
        "list_unknown",
        "Attempts whose end nobody can confirm, by worker and incarnation",
        UnknownForm,
        takes=("worker", "incarnation", "after_attempt", "limit"),
    ),
    ("GET", "/v1/history"): _list(
        "history",
        "How many instants came to each state, in spans of one length, oldest first",
        SpanForm,
        takes=("until", "span_s", "limit_of_spans"),
    ),
    ("GET", "/v1/next"): _list(
        "next_instants",
        "The next instants of a schedule",
        PlannedForm,
        ExplainedForm,
        takes=("namespace", "name", "n", "after_instant", "explain"),
        refusals=(404, 409),
    ),
    ("GET", "/v1/upcoming"): Operation(
        "upcoming",
        "The schedules that fire next, soonest first, each with its next instant",
        "Only the owner reckons with all of them: 503 while there is none.",
        answer=(UpcomingForm,),
        takes=("until", "limit_of_upcoming"),
        listed=True,
    ),
    ("GET", "/v1/why"): _list(
        "why",
        "What became of each planned instant of a span, or what is in its way",
        WhyForm,
        description="422 for a span with more than 1000 instants.",
        takes=("namespace", "name", "from", "to"),
        refusals=(404, 409, 422),
    ),
    ("POST", "/v1/apply"): _change(
        "apply",
        "Create or change schedules, rules, endpoints and pools",
        bodies.ApplyBody,
        answers.Applied,
        PreviewForm,
        description="All or none of it takes effect; what the body does not name is left alone. docs/reference/schedule-file.md has the range of each number; what is out of it is answered 422.",
        takes=("dry_run",),
        refusals="409 422",
        stale=True,
    ),
    ("POST", "/v1/delete"): _change(
        "delete",
        "End the planning of a schedule or a rule",
        bodies.ScheduleName,
        answers.ScheduleDeleted,
        description="An apply of the same name brings it back.",
    ),
    ("POST", "/v1/enable"): _change("enable", "Plan a schedule again", bodies.EnableBody, answers.ScheduleSwitched),
    ("POST", "/v1/disable"): _change(
        "disable", "Plan nothing of a schedule until it is enabled", bodies.ScheduleName, answers.ScheduleSwitched
    ),
    ("POST", "/v1/trigger"): _change(
        "trigger", "Run a schedule now, or have a rule send a test", bodies.ManualBody, answers.Triggered
    ),
    ("POST", "/v1/backfill"): _change(
        "backfill",
        "Make runs of past instants that nothing is on record of",
        bodies.BackfillBody,
        answers.Backfilled,
        BackfillForm,
        description="422 for a span with more than 1000 instants.",
        stale=True,
    ),
    ("POST", "/v1/endpoints/delete"): _change(
        "delete_endpoint", "Delete an endpoint that nothing uses", bodies.ScheduleName, answers.EndpointDeleted
    ),
    ("POST", "/v1/endpoints/enable"): _change(
        "enable_endpoint",
        "Send to an endpoint again that said that it is gone",
        bodies.ScheduleName,
        answers.EndpointEnabled,
        refusals="404 422",
    ),
    ("POST", "/v1/cancel"): _change(
        "cancel",
        "Stop a run",
        bodies.CancelBody,
        answers.RunMoved,
        description="It is Cancelling until its worker confirms the stop.",
    ),
    ("POST", "/v1/rerun"): _change(
        "rerun",
        "Run an occurrence of a command once more",
        bodies.RerunBody,
        answers.RunMoved,
        description="409 while anything of it is uncertain.",
    ),
    ("POST", "/v1/redeliver"): _change(
        "redeliver",
        "Send webhooks once more that have ended or were missed",
        bodies.RedeliverBody,
        answers.Redelivered,
        RedeliveryForm,
        stale=True,
    ),
    ("POST", "/v1/freeze"): _change(
        "freeze",
        "Start nothing new in the whole cluster",
        bodies.EmptyBody,
        answers.Frozen,
        refusals="422",
    ),
    ("POST", "/v1/unfreeze"): _change(
        "unfreeze", "Let the cluster start work again", bodies.EmptyBody, answers.Frozen, refusals="422"
    ),
    ("POST", "/v1/drain"): _change(
        "drain", "Give a worker no more work", bodies.WorkerBody, answers.Drained, refusals="404 422"
    ),
    ("POST", "/v1/undrain"): _change("undrain", "Give a worker work again", bodies.WorkerBody, answers.Drained),
    ("POST", "/v1/clock/accept"): _change(
        "accept_clock",
        "Go on by the clocks as they are after a jump",
        bodies.EmptyBody,
        answers.Decided,
        refusals="422",
    ),
    ("GET", "/v1/backup"): Operation(
        "copy_tables",
        "A copy of the asked voter's own tables, to make a backup of",
        "Never passed on to the owner. An SQLite database whose tables may differ between versions of this program; `fencepost backup` makes a file of it that any program reads (docs/how-to/backup.md). Everything that people wrote into schedules is in it.",
        stale=True,
        file=SQLITE,
    ),
    ("POST", "/v1/backup"): _change(
        "note_backup",
        "Say that a backup was taken and checked",
        bodies.BackupBody,
        answers.Decided,
        description="It goes on the trail; `status` and the metrics tell how old the newest one is.",
        refusals="422",
    ),
    ("POST", "/v1/voters/replace"): _change(
        "replace_voter",
        "Let a new disk speak for a voter",
        bodies.ReplaceBody,
        answers.Replaced,
        description="A repeat with any key is answered as done.",
        refusals="409",
    ),
    ("POST", "/v1/attest"): _change(
        "attest",
        "State that nothing of an uncertain attempt is alive",
        bodies.AttestBody,
        answers.Attested,
        description="docs/recovery.md says what to make sure of first.",
    ),
    ("POST", "/v1/attest/incarnation"): _change(
        "attest_incarnation",
        "State that nothing of a lost worker process is alive",
        bodies.AttestIncarnationBody,
        answers.IncarnationAttested,
        refusals="409 422",
    ),
    ("GET", "/v1/credentials"): Operation(
        "list_credentials",
        "Credentials, by name: whose they are and what they are for, never a value",
        answer=(CredentialForm,),
        listed=True,
    ),
    ("POST", "/v1/credentials/add"): _change(
        "add_credential",
        "Make a credential that a host may take up",
        bodies.AddCredentialBody,
        answers.Invited,
        description="An operator adds operators, viewers and workers; recovery staff add recovery staff (403).",
        refusals="409 422",
    ),
    ("POST", "/v1/credentials/rotate"): _change(
        "rotate_credential",
        "Invite a host to take up a new value of a credential",
        bodies.RotateCredentialBody,
        answers.Invited,
        description="The present value goes on for a day after that.",
    ),
    ("POST", "/v1/credentials/revoke"): _change(
        "revoke_credential", "End a credential at once", bodies.RevokeCredentialBody, answers.Revoked
    ),
    ("POST", JOIN): _change(
        "join",
        "Take a credential up, as a new host",
        bodies.JoinBody,
        answers.Joined,
        description="The bearer is the invitation. The admission listener answers this as well, since other hosts reach that.",
    ),
}
