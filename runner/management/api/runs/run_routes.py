"""Runs: list, show, output, history and rerun."""

import dataclasses
import sqlite3
from collections.abc import Collection, Sequence
from functools import partial
from math import inf
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.jobs import ALL_JOBS
from fencepost.models.queries import (
    COUNT_HISTORY,
    GET_RUN,
    LIST_RUNS,
    MAX_ROWS,
    READ_OUTPUT,
    FilterQuery,
    HistoryQuery,
    NoQuery,
    OutputQuery,
    RunOrRange,
    RunsQuery,
)
from fencepost.models.rerun.verdicts import SUCCEEDED
from fencepost.models.runs import RERUN, RerunBody, ShowForm, SpanForm, WaitingForm
from fencepost.runner.checkpoint.apply.recovery.attestation import is_retried_once_attested
from fencepost.runner.checkpoint.apply.recovery.freeze import current_freeze
from fencepost.runner.checkpoint.apply.rerun.follow_edit import has_earlier_definition
from fencepost.runner.checkpoint.apply.rerun.marks import mark_of_run
from fencepost.runner.checkpoint.apply.runs.overlap import concurrency_limit, queued_behind
from fencepost.runner.checkpoint.apply.runs.write_run import effective_idempotent
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.ops.management_ops import Rerun
from fencepost.runner.checkpoint.records import Event, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.recovery.time_jumps import present_ms
from fencepost.runner.checkpoint.tables.runs import grouped, slot_queue
from fencepost.runner.checkpoint.tables.runs.history import Bucket, HistoryCount
from fencepost.runner.checkpoint.tables.runs.run_lists import page_of_history, page_of_outstanding
from fencepost.runner.checkpoint.tables.runs.selection import Selection
from fencepost.runner.checkpoint.tables.schedules.coverage import is_from_backup
from fencepost.runner.checkpoint.tables.schedules.planned import is_pool_shared
from fencepost.runner.checkpoint.tables.schedules.schedule_zones import timezones
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.checkpoint.tables.webhooks.deliveries import may_have_been_delivered
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.advice.outstanding.outstanding_items import describe_if_outstanding, without_polls
from fencepost.runner.management.advice.outstanding.outstanding_lists import OutstandingPage
from fencepost.runner.management.advice.ports import UNSENT, DiagnoseTarget, IsStillRunning
from fencepost.runner.management.advice.rerun.cancelled_work import with_cancelled_work
from fencepost.runner.management.advice.rerun.known_repeats import find_repeat_of_run
from fencepost.runner.management.advice.rerun.repeat_evidence import examine_run
from fencepost.runner.management.advice.rerun.rerun_dependants import dependants_of_rerun
from fencepost.runner.management.advice.rerun.rerun_warning import (
    find_refused_repeat,
    rerun_warnings,
    unmarked_rerun_warnings,
)
from fencepost.runner.management.advice.rerun.retry_now import waiting_retry_time, with_retry_time
from fencepost.runner.management.api import parameters
from fencepost.runner.management.api.access.permissions import may_read_output, redact_output, visible_run
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.held_reads import awaited_rows_of
from fencepost.runner.management.api.outstanding.outstanding_params import with_arguments, with_params
from fencepost.runner.management.api.parameters import (
    body_without_query,
    check_statement,
    name_parts,
    parse_before,
    time_ms,
)
from fencepost.runner.management.api.recovery.pool_queues import count_queues, uncounted_queues
from fencepost.runner.management.api.recovery.restore_wait import require_visible_and_reported
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import (
    Change,
    DeferredChange,
    OwnerRequest,
    Page,
    ParsedRequest,
    Read,
    ReadContext,
)
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.runs import run_output
from fencepost.runner.management.api.runs.run_reference import resolve_name, resolve_run
from fencepost.runner.management.api.stored_results import scope_refusal
from fencepost.runner.management.forms.explain import frozen_waiting_reason, held_waiting_reason, waiting_reason
from fencepost.runner.management.forms.interruptions import blocks_group
from fencepost.runner.management.forms.lost_work import never_launched
from fencepost.runner.management.forms.periods import explained_period
from fencepost.runner.management.forms.resolutions import resolution_form
from fencepost.runner.management.forms.runs import as_still_running, event_form, range_form, run_form, show_form
from fencepost.runner.management.forms.throttled import throttled_waiting_reason
from fencepost.runner.management.forms.webhooks.endpoints import endpoint_waiting_reason
from fencepost.runner.workers.attempt_history import retried_failures
from fencepost.runner.workers.repeated_losses import was_lost_twice

router: Final = Router()


@router.get(LIST_RUNS)
def get_runs(request: Request, query: RunsQuery) -> ParsedRequest:
    without = query.exclude
    return Read(
        partial(
            list_runs,
            principal=request.principal,
            full_name=name_parts(query.schedule),
            state=None if query.state is None else RunState(query.state),
            before=parse_before(query.before, RunCursor.parse),
            limit=query.limit,
            without=() if without is None else [parameters.split_name(each, "not") for each in without.split(",")],
            selection=dataclasses.replace(selection_of(query, request.principal), worker=query.worker),
        )
    )


@router.get(GET_RUN, may_wait=True)
def get_run(request: Request, _: NoQuery) -> ParsedRequest:
    """Parse a request for one run's details: by ID, unique ID suffix, or NAMESPACE/NAME for a schedule's latest run."""
    principal = request.principal

    def show(db: sqlite3.Connection, context: ReadContext) -> Sliced[ShowForm]:
        db, run_id = yield from resolve_run(db, principal, request.params["id"])
        version, is_running = context.commit(db).version, context.owner.is_still_running
        form = show_run(db, principal, run_id, context.diagnoser(db), version, is_running)
        (counted,) = yield from count_queues(principal, [form])
        return counted

    def awaited_rows(db: sqlite3.Connection, _: ReadContext) -> Sliced[tuple[str, ...]]:
        db, run_id = yield from resolve_run(db, principal, request.params["id"])
        return awaited_rows_of(visible_run(db, principal, run_id))

    return Read(show, awaited_rows)


@router.get(READ_OUTPUT)
def get_output(request: Request, query: OutputQuery) -> ParsedRequest:
    """Parse a request for a chunk of a run's output, which the owner fetches from the worker."""
    output_request = run_output.parse(request, query)
    return OwnerRequest(
        lambda voter: run_output.fetch_output(voter.node, voter.owner, output_request, request.principal)
    )


@router.get(COUNT_HISTORY)
def get_history(request: Request, query: HistoryQuery) -> ParsedRequest:
    namespaces = selection_of(FilterQuery(namespace=query.namespace), request.principal).namespaces
    return Read.of_tables(partial(count_history, query=query, namespaces=namespaces, until_ms=time_ms(query.until)))


@router.post(RERUN, precondition=require_visible_and_reported)
def post_rerun(request: Request) -> ParsedRequest:
    """Parse a request to run a finished run again; `despite_evidence` must be one plain line."""
    body = body_without_query(request, RerunBody)
    check_statement(body)
    op = Rerun(
        UNSENT,
        body.run_id,
        body.succeeded,
        body.despite_evidence,
        force=body.force or UNSET,
        timeout_ms=body.timeout_ms or UNSET,
        current=body.current or UNSET,
        mark=requested_mark(body.mark),
    )
    prepare = partial(_rerun_with_warnings, op=op, principal=request.principal)
    return DeferredChange(prepare, retry=lambda db, context, _: prepare(db, context, is_retry=True))


def _rerun_with_warnings(
    db: sqlite3.Connection, context: ReadContext, op: Rerun, principal: Principal, *, is_retry: bool = False
) -> Change:
    commit = context.commit(db)
    repeat = None if is_retry else find_refused_repeat(commit, op)
    if repeat is not None and scope_refusal(commit, principal, op) is None:
        raise refusal_problem(repeat.code, {"run_id": op.run_id}, repeat.advice)
    retry_at = waiting_retry_time(commit, op.run_id)
    change = Change(
        lambda operation, _: replace(op, operation=operation),
        review_refusal=lambda _db, refusal, _fleet: with_retry_time(refusal, retry_at),
    )
    warnings = rerun_warnings(commit, op, context.diagnoser(db))
    sentences = warnings.sentences()
    if not op.mark:
        sentences += unmarked_rerun_warnings(commit, op.run_id, is_retry=is_retry)
    fields = {"warnings": sentences, "dependants": warnings.dependants}
    return dataclasses.replace(change, extra_fields={name: value for name, value in fields.items() if value})


def _filter_id(db: sqlite3.Connection, principal: Principal, full_name: tuple[str, str]) -> str:
    return resolve_name(db, principal, "/".join(full_name), or_schedule=True).schedule_id


def list_runs(
    db: sqlite3.Connection,
    context: ReadContext,
    principal: Principal,
    full_name: tuple[str, str] | None,
    state: RunState | None,
    before: RunCursor | None,
    limit: int,
    selection: Selection,
    without: Sequence[tuple[str, str]] = (),
) -> Sliced[Page]:
    """Return runs and skip ranges, newest first, or outstanding ones oldest first.

    Args:
        selection: without `until_ms`, runs that are dated in the future, because the clock was rewound, are left
            out, unless an unfinished state is asked for.
        without: schedules that are left out; may include `ALL_JOBS`.

    Raises:
        Problem: 404: no schedule has one of these names.
    """
    schedule_id = None if full_name is None else _filter_id(db, principal, full_name)
    excluded = [each for each in without if "/".join(each) != ALL_JOBS]
    is_bounded_by_now = (
        selection.until_ms is None and not selection.outstanding and (state is None or state in TERMINAL)
    )
    selection = dataclasses.replace(
        selection,
        schedule_id=schedule_id,
        states=None if state is None else (state.value,),
        until_ms=present_ms(db) if is_bounded_by_now else selection.until_ms,
        without=[_filter_id(db, principal, each) for each in excluded] or None,
        without_jobs=len(excluded) < len(without) or None,
    )
    commands: set[str] = set()

    def read_part(cursor: RunCursor | None, wanted: int) -> Sliced[tuple[list[RunOrRange], RunCursor | None]]:
        db = yield
        if selection.outstanding:
            rows, reached = page_of_outstanding(db, selection, cursor, wanted)
        else:
            db, rows, reached = yield from page_of_history(db, selection, cursor, wanted)
        return (yield from _history_forms(db, context, rows, principal, selection, commands)), reached

    must_fill = not (selection.outstanding or selection.needs_run)  # released clients take a short page for the last
    return fill_page(read_part, before, limit, inf if must_fill else None)


def _history_forms(
    db: sqlite3.Connection,
    context: ReadContext,
    rows: Sequence[Run | SkipRange],
    principal: Principal,
    selection: Selection,
    commands: set[str],
) -> Sliced[list[RunOrRange]]:
    is_running, version = context.owner.is_still_running, context.node.cluster_version
    attempts = queries.attempts_by_run(db, {row.run_id for row in rows if isinstance(row, Run)})
    zones = timezones(db, {row.schedule_id for row in rows})
    describe_alone = partial(describe_if_outstanding, db, is_running=is_running, version=version, upstreams={})
    page = OutstandingPage(db, rows, describe_alone, selection if selection.outstanding else None, commands)

    def form_of(row: Run | SkipRange) -> RunOrRange:
        zone, described = zones[row.schedule_id], page.describe(row)
        item = with_params(db, principal, described) if described else UNSET
        if isinstance(row, SkipRange):
            return replace(range_form(row, zone), outstanding=item)
        form = with_cancelled_work(run_form(row, attempts[row.run_id], zone), db, row)
        return replace(form, outstanding=item)

    forms = []
    for row in rows:
        forms.append(form_of(row))
        if forms[-1].outstanding:
            yield  # its advice takes a millisecond, and more if it searches a chain of dependants
    return forms


def count_history(
    db: sqlite3.Connection, query: HistoryQuery, namespaces: Collection[str] | None, until_ms: int | None
) -> Sliced[list[SpanForm]]:
    """Count occurrences per state in equal time buckets. The last bucket contains `until_ms`, by default now."""
    span_ms = query.span_s * 1_000
    now_ms = queries.head(db).now_ms
    last_ms = now_ms if until_ms is None else until_ms
    first_ms = max(0, last_ms // span_ms - query.limit + 1) * span_ms
    count = HistoryCount(first_ms, span_ms, query.limit, namespaces, query.task)
    buckets = yield from (count.by_failure(now_ms) if query.by_failure else count.by_due_time())
    return [_span_form(first_ms + n * span_ms, bucket, query) for n, bucket in enumerate(buckets)]


def _span_form(at_ms: int, bucket: Bucket, query: HistoryQuery) -> SpanForm:
    at, states = format_timestamp(at_ms), dict(bucket.states)
    if not query.by_failure:  # released callers look up each capped state in `states`
        return SpanForm(at, states, sorted(bucket.capped & states.keys()))
    return SpanForm(
        at, states, sorted(bucket.capped), dict(bucket.retried), dict(bucket.resolved), bucket.may_be_pruned
    )


def show_run(
    db: sqlite3.Connection,
    principal: Principal,
    run_id: str,
    diagnose: DiagnoseTarget,
    version: int = VERSION,
    is_running: IsStillRunning = without_polls,
) -> ShowForm:
    """Return one run with its attempts, newest events and reason for waiting, redacted for the principal.

    Raises:
        Problem: 404: there is no such run, or it is not of the principal's namespaces.
    """
    run = visible_run(db, principal, run_id)
    events = queries.events(db, run_id=run_id, limit=MAX_ROWS + 1)
    waiting = read_waiting_reason(db, run, diagnose)
    form = run_details(Commit.read_only(db, 0, version), principal, run, events, is_running, waiting)
    item = describe_if_outstanding(db, run, is_running, version)
    queue = next(iter(uncounted_queues(db, queries.attempts(db, run_id)).values()), UNSET)
    outstanding = with_arguments(db, principal, item) if item else UNSET
    return replace(form, outstanding=outstanding, pool_queue=queue, blocks_group=blocks_group(db, run) or UNSET)


def run_details(
    commit: Commit,
    principal: Principal,
    run: Run,
    events: Sequence[Event],
    is_running: IsStillRunning,
    waiting: WaitingForm | None = None,
) -> ShowForm:
    """Return a run's details with these events, but without `outstanding`, `pool_queue` and `blocks_group`."""
    db, schedule, stored = commit.cache.db, commit.cache.schedule_of(run), commit.cache.attempts(run.run_id)
    has_evidence = may_read_output(principal, run)
    shown = [event_form(each, (run.namespace, run.schedule), with_evidence=has_evidence) for each in events[:MAX_ROWS]]
    attempts = [grouped.with_effective_release(db, each) for each in redact_output(principal, run, stored)]
    will_retry = is_retried_once_attested(commit, run)
    is_finished = run.state in TERMINAL  # a later edit did not decide its result
    idempotent = run.idempotent if is_finished else effective_idempotent(run, schedule.spec)
    effective, zone = replace(run, idempotent=idempotent), schedule.spec.timezone
    form = with_cancelled_work(show_form(effective, attempts, shown, waiting, zone, will_retry=will_retry), db, run)
    form = replace(
        form,
        idempotent=UNSET if idempotent is None else idempotent,
        period=explained_period(commit, run),
        has_older_events=len(events) > MAX_ROWS or UNSET,
        maybe_delivered=may_have_been_delivered(db, run),
        never_launched=never_launched(commit.head, stored) or UNSET,
        resolution=resolution_form(run, with_reason=has_evidence),
        definition_changed=has_earlier_definition(commit, run) or UNSET,
        restored=is_from_backup(db, commit.head, run, stored) or UNSET,
    )
    if is_running(commit.head, run.run_id, stored):
        form = as_still_running(form, attempts)
    if not will_retry:  # a retry keeps the overlap slot
        form = replace(form, queued=queued_behind(commit, run) or UNSET)
    if not is_finished:
        return form
    form = replace(form, verdict=SUCCEEDED)
    if run.state is not RunState.SUCCEEDED:
        doubt, awaited = examine_run(commit, run)
        if (repeat := find_repeat_of_run(commit, run)) is not None:
            form, doubt = replace(form, repeats=repeat.kind), repeat.judge(doubt)
        form = replace(form, verdict=doubt.verdict, caution=doubt.caution or UNSET, reasons=doubt.reasons or UNSET)
        form = replace(form, awaits_run=awaited or UNSET)
    return replace(form, mark=str(mark_of_run(commit, run)), dependants=dependants_of_rerun(commit, run) or UNSET)


def read_waiting_reason(db: sqlite3.Connection, run: Run, diagnose: DiagnoseTarget) -> WaitingForm | None:
    """Return why a Pending run has not started, or None for a run in any other state."""
    if run.state is not RunState.PENDING:
        return None
    schedule = queries.schedule(db, run.schedule_id)
    if schedule is not None and schedule.is_held:
        return held_waiting_reason(schedule)
    freeze = current_freeze(db)
    if freeze is not None and not run.is_notification:
        return frozen_waiting_reason(freeze)
    now_ms = queries.head(db).now_ms
    endpoint = None if run.endpoint is None else queries.endpoint(db, run.namespace, run.endpoint)
    if endpoint is not None and (waits := endpoint_waiting_reason(endpoint, now_ms)) is not None:
        return waits
    holder, first = (None, None) if run.concurrent or schedule is None else _blocker_and_queue_head(db, schedule, run)
    problem = diagnose(None, run.pool, run.namespace)
    if problem is None and (target := queries.verified_target(db, run.schedule_id, run.digest)) is not None:
        problem = diagnose(target, run.pool, run.namespace)
    return waiting_reason(
        run,
        slot_run_id=holder,
        first_queued=first,
        pool=None if run.is_notification else queries.pool(db, run.pool),
        throttled=throttled_waiting_reason(db, run),
        now_ms=now_ms,
        problem=problem,
        shared=is_pool_shared(db, run.pool, run.namespace),
        is_retry=bool(retried_failures(run, queries.attempts(db, run.run_id))),
        is_suspect=was_lost_twice(queries.attempts(db, run.run_id)),
    )


def _blocker_and_queue_head(db: sqlite3.Connection, schedule: Schedule, run: Run) -> tuple[str | None, str | None]:
    """Return the IDs of the overlap slot's holder, possibly `run` itself, and of the first queued run, if any.

    If no other run holds the slot but the concurrency limit is reached, the first concurrent run counts as holder.
    """
    holder = schedule.slot_run_id
    if holder in {None, run.run_id}:
        concurrent = slot_queue.concurrent_runs(db, schedule.schedule_id)
        holder = concurrent[0] if len(concurrent) >= concurrency_limit(schedule.spec) else holder
    return holder, next(iter(slot_queue.queued_runs(db, schedule.schedule_id)), None)
