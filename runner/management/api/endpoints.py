"""What a request asks for, decided from the request alone: a query to run, or an op to build."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeVar

from msgspec import UNSET

from fencepost.cluster.http.auth import digest_of
from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.models.requests import (
    AddCredentialBody,
    ApplyBody,
    AttestBody,
    AttestIncarnationBody,
    BackfillBody,
    BackupBody,
    CancelBody,
    DisableBody,
    EmptyBody,
    EnableBody,
    JoinBody,
    ManualBody,
    RedeliverBody,
    ReplaceBody,
    RerunBody,
    RevokeCredentialBody,
    RotateCredentialBody,
    ScheduleName,
    WorkerBody,
)
from fencepost.runner.authorization import HANDS_OUT, JOIN
from fencepost.runner.checkpoint.ops import (
    AcceptClock,
    AddCredential,
    CancelOp,
    Delete,
    DeleteEndpoint,
    EnableEndpoint,
    JoinCredential,
    NoteBackup,
    Rerun,
    RevokeCredential,
    RotateCredential,
    SetDrained,
    SetEnabled,
    SetFrozen,
    Trigger,
)
from fencepost.runner.checkpoint.tables.cursors import EventMark, RunMark
from fencepost.runner.checkpoint.tables.schedule_lists import ONLY
from fencepost.runner.ids import LATEST_INSTANT_MS
from fencepost.runner.management.api import backfill, deliveries, parameters, reads, run_output, trail, why
from fencepost.runner.management.api.apply import ahead, check, nothing, preview
from fencepost.runner.management.api.attest import (
    ATTESTING,
    attest_incarnation_op,
    attest_op,
    check_statement,
    place_after,
)
from fencepost.runner.management.api.named_run import of_named
from fencepost.runner.management.api.parameters import body_of, known, mark, named, number, state
from fencepost.runner.management.api.permissions import demand
from fencepost.runner.management.api.plain_line import is_one_plain_line
from fencepost.runner.management.api.request_kinds import (
    Change,
    DeferredChange,
    Page,
    ParsedRequest,
    Read,
    ReadCredentials,
    ReadUpcoming,
    ReadWorkers,
    Replacement,
)
from fencepost.runner.management.definitions.spelling import decode_apply

DEFAULT_INSTANTS: Final = 20
MOST_UPCOMING: Final = 200
MOST_RECENT: Final = 50
SPANS: Final = 72
MOST_SPANS: Final = 200
SPAN_S: Final = 600
MOST_SPAN_S: Final = 86_400
N = TypeVar("N", bound=ScheduleName)


@dataclass(frozen=True, slots=True)
class Endpoint:
    """One path, and how its requests are read.

    Attributes:
        parse: raises a Problem for a request that cannot be meant.
    """

    method: str
    path: str
    parse: Callable[[Request], ParsedRequest]


def _by_name(listed: Callable[..., Page]) -> Callable[[Request], ParsedRequest]:
    """Return how to read a request for a list that goes by namespace and name."""

    def parse(request: Request) -> ParsedRequest:
        known(request, {"after", "limit"})
        after = named(request, "after") or ("", "")
        limit = number(request, default=reads.MOST_ROWS)
        return Read(partial(listed, principal=request.principal, after=after, limit=limit))

    return parse


def _schedules(request: Request) -> ParsedRequest:
    known(request, {"schedule", "match", "only", "recent", "after", "limit"})
    only = next((each for each in ONLY if each == request.query.get("only")), None)
    if only is None and "only" in request.query:
        raise parameters.bad(f"only is {request.query['only']!r}; write {' or '.join(ONLY)}.")
    recent = number(request, "recent", 0, least=0, most=MOST_RECENT)
    wanted = reads.Listed(named(request), request.query.get("match", ""), only, recent)
    after, limit = named(request, "after") or ("", ""), number(request, default=reads.MOST_ROWS)
    query = partial(reads.schedules, principal=request.principal, wanted=wanted, after=after, limit=limit)
    return Read(query, of_calls=True)


def _counted(request: Request) -> ParsedRequest:
    known(request, {"match"})
    return Read(partial(reads.counted, principal=request.principal, match=request.query.get("match", "")))


def _workers(request: Request) -> ParsedRequest:
    known(request, set())
    return ReadWorkers()


def _deliveries(request: Request) -> ParsedRequest:
    known(request, {"endpoint", "state", "before", "limit"})
    return Read(
        partial(
            deliveries.listed,
            principal=request.principal,
            named=named(request, "endpoint"),
            state=state(request),
            before=mark(request, RunMark.read),
            limit=number(request),
        )
    )


def _definition(request: Request) -> ParsedRequest:
    known(request, set())
    name = request.params["namespace"], request.params["name"]
    return Read(partial(reads.definition, principal=request.principal, named=name))


def _runs(request: Request) -> ParsedRequest:
    known(request, {"schedule", "not", "state", "worker", "since", "until", "before", "limit"})
    without = request.query.get("not")
    return Read(
        partial(
            reads.runs,
            principal=request.principal,
            named=named(request),
            state=state(request),
            before=mark(request, RunMark.read),
            limit=number(request),
            span_ms=(parameters.instant_ms(request, "since"), parameters.instant_ms(request, "until")),
            without=() if without is None else [parameters.pair(each, "not") for each in without.split(",")],
            worker=request.query.get("worker"),
        )
    )


def _show(request: Request) -> ParsedRequest:
    known(request, set())
    principal = request.principal
    return of_named(request.params["id"], principal, lambda db, run_id, calls: reads.show(db, principal, run_id, calls))


def _unknown(request: Request) -> ParsedRequest:
    known(request, {"worker", "incarnation", "after", "limit"})
    return Read(
        partial(
            reads.unknown,
            principal=request.principal,
            worker=request.query.get("worker"),
            incarnation=request.query.get("incarnation"),
            after=place_after(request.query.get("after")),
            limit=number(request),
        )
    )


def _events(request: Request) -> ParsedRequest:
    known(request, {"run_id", "schedule", "changes", "before", "limit"})
    return Read(
        partial(
            trail.events,
            principal=request.principal,
            run_id=request.query.get("run_id"),
            changes=parameters.flag(request, "changes"),
            named=named(request),
            before=mark(request, EventMark.read),
            limit=number(request),
        )
    )


def _history(request: Request) -> ParsedRequest:
    known(request, {"until", "span_s", "limit"})
    until_ms = parameters.instant_ms(request, "until")
    span_s = number(request, "span_s", SPAN_S, most=MOST_SPAN_S)
    spans = number(request, default=SPANS, most=MOST_SPANS)
    return Read(partial(reads.history, principal=request.principal, until_ms=until_ms, span_s=span_s, spans=spans))


def _next(request: Request) -> ParsedRequest:
    known(request, {"namespace", "name", "n", "after", "explain"})
    return Read(
        partial(
            reads.planned,
            principal=request.principal,
            named=parameters.schedule(request),
            after_ms=parameters.instant_ms(request, "after"),
            count=number(request, "n", DEFAULT_INSTANTS),
            explain=parameters.flag(request, "explain"),
        ),
        of_calls=True,
    )


def _upcoming(request: Request) -> ParsedRequest:
    known(request, {"until", "limit"})
    until_ms = parameters.instant_ms(request, "until")
    return ReadUpcoming(LATEST_INSTANT_MS if until_ms is None else until_ms, number(request, most=MOST_UPCOMING))


def _why(request: Request) -> ParsedRequest:
    known(request, {"namespace", "name", "from", "to"})
    named, last = parameters.schedule(request), request.query.get("to", "")
    if "from" not in request.query:
        return why.parsed(why.last_day(*named, last), request.principal, newest=True)
    return why.parsed(backfill.span_of(*named, request.query["from"], last), request.principal)


def _apply(request: Request) -> ParsedRequest:
    known(request, {"dry_run", "force"})
    body = body_of(request, ApplyBody, decode_apply)
    check(body, request.principal)
    bounded = request.principal.namespaces is not None
    force = parameters.flag(request, "force")
    if parameters.flag(request, "dry_run"):
        return Read(partial(preview, body=body, bounded=bounded, force=force))
    return DeferredChange(partial(ahead, body=body, bounded=bounded, force=force), again=Change(nothing))


def _trigger(request: Request) -> ParsedRequest:
    body = _of_schedule(request, ManualBody)
    return Change(lambda operation, _: Trigger(operation, body.namespace, body.name, body.overlap == "allow"))


def _enable(request: Request) -> ParsedRequest:
    body = _of_schedule(request, EnableBody)
    return Change(
        lambda operation, _: SetEnabled(operation, body.namespace, body.name, enabled=True, catch_up=body.catch_up)
    )


def _disable(request: Request) -> ParsedRequest:
    body = _of_schedule(request, DisableBody)
    until_ms = UNSET if body.until is None else parameters.moment_of(body.until, "until")
    return Change(
        lambda operation, _: SetEnabled(operation, body.namespace, body.name, enabled=False, until_ms=until_ms)
    )


def _backfill(request: Request) -> ParsedRequest:
    return backfill.parsed(_of_schedule(request, BackfillBody))


def _accept_clock(request: Request) -> ParsedRequest:
    known(request, set())
    body_of(request, EmptyBody)
    return Change(lambda operation, _: AcceptClock(operation))


def _note_backup(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, BackupBody)
    return Change(lambda operation, _: NoteBackup(operation, body.voter, body.applied_index))


def _delete(request: Request) -> ParsedRequest:
    name = _of_schedule(request, ScheduleName)
    return Change(lambda operation, _: Delete(operation, name.namespace, name.name))


def _delete_endpoint(request: Request) -> ParsedRequest:
    name = _of_schedule(request, ScheduleName)
    return Change(lambda operation, _: DeleteEndpoint(operation, name.namespace, name.name))


def _enable_endpoint(request: Request) -> ParsedRequest:
    name = _of_schedule(request, ScheduleName)
    return Change(lambda operation, _: EnableEndpoint(operation, name.namespace, name.name))


def _cancel(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, CancelBody)
    return Change(lambda operation, _: CancelOp(operation, body.run_id))


def _rerun(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, RerunBody)
    check_statement(body)
    return Change(
        lambda operation, _: Rerun(
            operation, body.run_id, body.succeeded, body.despite_evidence, force=body.force or UNSET
        )
    )


def _redeliver(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, RedeliverBody)
    if body.run_id is not None and (body.endpoint, body.since, body.dry_run) == (None, None, False):
        of_run = partial(deliveries.one_run, run_id=body.run_id, principal=request.principal, delivered=body.delivered)
        return DeferredChange(of_run, again=Change(deliveries.nothing))
    if body.run_id is not None or body.endpoint is None or body.since is None:
        raise parameters.bad("Name one run, or an endpoint and since.")
    name = parameters.pair(body.endpoint, "endpoint")
    asked = deliveries.Again(name, parameters.moment_of(body.since, "since"), body.delivered)
    if body.dry_run:
        return Read(partial(deliveries.rehearsed, asked=asked, principal=request.principal))
    again = Change(deliveries.nothing)
    return DeferredChange(partial(deliveries.deferred, asked=asked, principal=request.principal), again=again)


def _set_frozen(request: Request, *, frozen: bool) -> ParsedRequest:
    known(request, set())
    body_of(request, EmptyBody)
    return Change(lambda operation, _: SetFrozen(operation, frozen))


def _set_drained(request: Request, *, drained: bool) -> ParsedRequest:
    known(request, set())
    body = body_of(request, WorkerBody)
    return Change(lambda operation, _: SetDrained(operation, body.worker, drained))


def _attest(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, AttestBody)
    check_statement(body)
    return Change(lambda operation, _: attest_op(body, operation), ATTESTING)


def _attest_incarnation(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, AttestIncarnationBody)
    check_statement(body)
    return Change(lambda operation, _: attest_incarnation_op(body, operation), ATTESTING)


def _replace(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, ReplaceBody)
    return Replacement(body.voter, body.disk_id)


def _credentials(request: Request) -> ParsedRequest:
    known(request, set())
    return ReadCredentials()


def _add_credential(request: Request) -> ParsedRequest:
    known(request, set())
    body, who = body_of(request, AddCredentialBody), request.principal
    if body.role not in HANDS_OUT[who.role]:
        may = " or ".join(HANDS_OUT[who.role])
        detail = f"A credential of role {who.role!r} adds those of role {may}, not of {body.role[:64]!r}."
        raise Problem(403, "Forbidden", detail, "not_done")
    if body.pools is not None and body.role != "worker":
        raise parameters.bad("Only a worker has pools.")
    namespaces, pools = (None if names is None else tuple(names) for names in (body.namespaces, body.pools))
    return Change(
        lambda operation, _: AddCredential(operation, body.name, body.role, namespaces, pools, body.invitation)
    )


def _rotate_credential(request: Request) -> ParsedRequest:
    known(request, set())
    body, who = body_of(request, RotateCredentialBody), request.principal
    return Change(lambda operation, _: RotateCredential(operation, body.name, body.invitation, HANDS_OUT[who.role]))


def _revoke_credential(request: Request) -> ParsedRequest:
    known(request, set())
    body, who = body_of(request, RevokeCredentialBody), request.principal
    return Change(lambda operation, _: RevokeCredential(operation, body.name, body.older, HANDS_OUT[who.role]))


def _join(request: Request) -> ParsedRequest:
    known(request, set())
    body = body_of(request, JoinBody)
    if not is_one_plain_line(body.host):
        raise parameters.bad("host is not one line of plain text.")
    invitation = digest_of(request.headers["authorization"].encode("utf-8", "surrogateescape")).hex()
    return Change(
        lambda operation, _: JoinCredential(operation, invitation, body.digest, body.host),
        certificate_request=body.certificate_request,
    )


ENDPOINTS: Final = (
    Endpoint("GET", "/v1/schedules", _schedules),
    Endpoint("GET", "/v1/schedules/count", _counted),
    Endpoint("GET", "/v1/schedules/{namespace}/{name}", _definition),
    Endpoint("GET", "/v1/endpoints", _by_name(reads.endpoints)),
    Endpoint("GET", "/v1/deliveries", _deliveries),
    Endpoint("GET", "/v1/notify", _by_name(reads.rules)),
    Endpoint("GET", "/v1/workers", _workers),
    Endpoint("POST", "/v1/endpoints/delete", _delete_endpoint),
    Endpoint("POST", "/v1/endpoints/enable", _enable_endpoint),
    Endpoint("GET", "/v1/runs", _runs),
    Endpoint("GET", "/v1/runs/{id}", _show),
    Endpoint("GET", "/v1/runs/{id}/output", run_output.parsed),
    Endpoint("GET", "/v1/events", _events),
    Endpoint("GET", "/v1/unknown", _unknown),
    Endpoint("GET", "/v1/history", _history),
    Endpoint("GET", "/v1/next", _next),
    Endpoint("GET", "/v1/upcoming", _upcoming),
    Endpoint("GET", "/v1/why", _why),
    Endpoint("POST", "/v1/apply", _apply),
    Endpoint("POST", "/v1/trigger", _trigger),
    Endpoint("POST", "/v1/enable", _enable),
    Endpoint("POST", "/v1/disable", _disable),
    Endpoint("POST", "/v1/backfill", _backfill),
    Endpoint("POST", "/v1/delete", _delete),
    Endpoint("POST", "/v1/cancel", _cancel),
    Endpoint("POST", "/v1/rerun", _rerun),
    Endpoint("POST", "/v1/redeliver", _redeliver),
    Endpoint("POST", "/v1/freeze", partial(_set_frozen, frozen=True)),
    Endpoint("POST", "/v1/unfreeze", partial(_set_frozen, frozen=False)),
    Endpoint("POST", "/v1/drain", partial(_set_drained, drained=True)),
    Endpoint("POST", "/v1/undrain", partial(_set_drained, drained=False)),
    Endpoint("POST", "/v1/clock/accept", _accept_clock),
    Endpoint("POST", "/v1/backup", _note_backup),
    Endpoint("POST", "/v1/attest", _attest),
    Endpoint("POST", "/v1/attest/incarnation", _attest_incarnation),
    Endpoint("POST", "/v1/voters/replace", _replace),
    Endpoint("GET", "/v1/credentials", _credentials),
    Endpoint("POST", "/v1/credentials/add", _add_credential),
    Endpoint("POST", "/v1/credentials/rotate", _rotate_credential),
    Endpoint("POST", "/v1/credentials/revoke", _revoke_credential),
    Endpoint("POST", JOIN, _join),
)


def _of_schedule(request: Request, form: type[N]) -> N:
    known(request, set())
    body = body_of(request, form)
    demand(request.principal, body.namespace)
    return body
