"""Bulk actions: select the runs and jobs, and rerun or cancel them in batches."""

import re
import sqlite3
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from msgspec import UNSET, structs

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.listener import Request
from fencepost.models.bulk import (
    CANCEL_BATCH,
    COUNTED_STATES,
    DEFAULT_STATES,
    MAX_BATCH,
    NOT_IDEMPOTENT,
    RERUN_BATCH,
    RETRY_NOW_BATCH,
    STATES,
    CancelBatchBody,
    MatchesForm,
    MatchForm,
    RerunBatchBody,
    RetryNowBatchBody,
    without_unselected,
)
from fencepost.models.jobs import SCHEDULED
from fencepost.models.outstanding.resolutions import DONE, UNDO
from fencepost.models.queries import LIST_MATCHES, MatchesQuery
from fencepost.models.rerun.marks import Mark
from fencepost.runner.checkpoint.apply.rerun.follow_edit import has_earlier_definition
from fencepost.runner.checkpoint.ops.job_ops import CancelJob
from fencepost.runner.checkpoint.ops.management_ops import CancelOp, Rerun, RetryNow
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.states.completion import is_declared_permanent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.jobs import job_rows
from fencepost.runner.checkpoint.tables.runs.selection import Selection, page_of_jobs, page_of_oldest_runs, page_of_runs
from fencepost.runner.checkpoint.tables.schedules.schedule_zones import timezones
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import job_name
from fencepost.runner.management.advice.offers import requested_mark
from fencepost.runner.management.advice.outstanding import restored_work
from fencepost.runner.management.advice.outstanding.failure_groups import failure_group
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.advice.rerun.known_repeats import REPEAT_CODES, find_repeat_of_run, needs_single_rerun
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_run
from fencepost.runner.management.advice.rerun.rerun_advice import rerun_action
from fencepost.runner.management.advice.rerun.rerun_dependants import dependants_of_rerun
from fencepost.runner.management.api.access.permissions import (
    redact_output,
    require_access,
    visible_earlier_errors,
    visible_error_of,
    visible_schedule,
)
from fencepost.runner.management.api.bulk.batch_refusals import Includes, Item, predict_refusal, refusal_form
from fencepost.runner.management.api.bulk.batches import submit_batch
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.jobs.job_routes import job_form
from fencepost.runner.management.api.outstanding.resolution_routes import resolve_op
from fencepost.runner.management.api.parameters import bad_request, body_without_query, check_mark, name_parts
from fencepost.runner.management.api.recovery import restore_wait
from fencepost.runner.management.api.request_kinds import OwnerRequest, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.forms.runs import run_form
from fencepost.runner.workers.fleet import Fleet
from fencepost.worker.protocol import PERMANENT

router: Final = Router()

_AS_OF: Final = re.compile(r"([0-9]{1,18})\.([0-9]{1,15})")
_CURSOR: Final = re.compile(r"([0-2]):([!-~]*)")


@router.get(LIST_MATCHES)
def get_matches(request: Request, query: MatchesQuery) -> ParsedRequest:
    """Parse a request for a page of a bulk action's matches. An empty filter is refused, because it is often a slip."""
    if empty := [name for name, value in request.query.items() if not value]:
        raise bad_request(f"{empty[0]} is empty; give it a value, or leave it out.")
    default = DEFAULT_STATES[query.action] + COUNTED_STATES[query.action]
    if query.outstanding and query.action in {"rerun", "resolve"}:
        default += (RunState.SKIPPED.value,)  # an expired run is as outstanding as a failed one
    if query.restored:
        if query.action != "rerun" or query.state not in {None, RunState.QUIESCED.value}:
            raise bad_request("restored selects Quiesced runs to rerun; leave out any other state or action.")
        default = (RunState.QUIESCED.value,)
    states = default if query.state is None else tuple(dict.fromkeys(query.state.split(",")))
    if other := [state for state in states if state not in STATES[query.action]]:
        raise bad_request(f"state is {other[0]!r}; to {query.action}, write any of: {', '.join(STATES[query.action])}.")
    if query.action == "retry_now" and query.ended_since is not None:
        raise bad_request("ended_since matches no Pending run; select by due time, with since and until.")
    _check_as_of_and_mark(query)
    if query.namespace is not None:
        require_access(request.principal, query.namespace)
    selection = replace(selection_of(query, request.principal), states=states, worker=query.worker)
    selection = replace(selection, prefix=query.prefix or "") if query.one_off else selection
    selection = replace(selection, backfilled=query.backfilled or None, restored=query.restored or None)

    def read(db: sqlite3.Connection, context: ReadContext) -> Sliced[MatchesForm]:
        page = yield from list_matches(db, context, query, selection, request.principal)
        db = yield
        page = _without_unselected(db, page, query)
        return _with_restore_wait(db, page, context.fleet()) if query.action == "rerun" else page

    return Read(read)


def _check_as_of_and_mark(query: MatchesQuery) -> None:
    check_mark(query.mark)
    if query.mark is not None and query.action != "rerun":
        raise bad_request(f"mark applies only to a rerun; leave it out to {query.action}.")
    if query.as_of is None or _AS_OF.fullmatch(query.as_of):
        return
    raise bad_request(f"as_of is {query.as_of[:100]!r}; use the value from the first page or try.")


def _with_restore_wait(db: sqlite3.Connection, page: MatchesForm, fleet: Fleet) -> MatchesForm:
    run_ids = [each.run.run_id for each in page.matches if each.run is not None and each.refusal is None]
    if restore_wait.first_deferred_run(db, run_ids, fleet) is None:
        return page
    return structs.replace(page, retry_after_s=restored_work.retry_after_s(fleet))


@router.post(RERUN_BATCH)
def post_rerun_batch(request: Request) -> ParsedRequest:
    body = body_without_query(request, RerunBatchBody)
    rerun = partial(Rerun, succeeded=body.succeeded, force=body.force or UNSET, timeout_ms=body.timeout_ms or UNSET)
    mark = requested_mark(body.mark)
    ops = [
        rerun(UNSENT, run_id, current=body.current or UNSET, unless_resolved=True, mark=mark) for run_id in body.run_ids
    ]
    return OwnerRequest(
        partial(
            submit_batch,
            request=request,
            items=ops,
            schedule=body.schedule,
            includes=Includes(body.permanent, body.may_have_run),
        ),
        is_change=True,
    )


@router.post(RETRY_NOW_BATCH)
def post_retry_now_batch(request: Request) -> ParsedRequest:
    body = body_without_query(request, RetryNowBatchBody)
    ops = [RetryNow(UNSENT, run_id) for run_id in body.run_ids]
    return OwnerRequest(partial(submit_batch, request=request, items=ops, schedule=body.schedule), is_change=True)


@router.post(CANCEL_BATCH)
def post_cancel_batch(request: Request) -> ParsedRequest:
    body = body_without_query(request, CancelBatchBody)
    ops: list[Item] = [
        CancelJob(UNSENT, job.namespace, job_name(job.id), body.only_pending or UNSET) for job in body.jobs
    ]
    ops += [CancelOp(UNSENT, run_id, body.only_pending or UNSET) for run_id in body.run_ids]
    return OwnerRequest(partial(submit_batch, request=request, items=ops, schedule=body.schedule), is_change=True)


def list_matches(
    db: sqlite3.Connection, context: ReadContext, query: MatchesQuery, selection: Selection, principal: Principal
) -> Sliced[MatchesForm]:
    """Return a page of matches, each with the refusal that it would get. Raises a 404 for an unknown schedule."""
    if (name := name_parts(query.schedule)) is None:
        selection = replace(selection, without_notifications=True)
    else:
        schedule_id = visible_schedule(db, principal, name).schedule_id
        is_selected = selection.namespaces is None or name[0] in selection.namespaces
        selection = replace(selection, schedule_id=schedule_id, namespaces=[name[0]])
        selection = selection if is_selected else replace(selection, states=())
    head = queries.head(db)
    as_of = query.as_of or f"{head.revision}.{head.now_ms}"
    passes = _passes(query, selection, *map(int, as_of.split(".")))
    cursor = _CURSOR.fullmatch(query.after or "0:")
    if cursor is None or int(cursor[1]) >= len(passes):
        raise bad_request(f"after is {(query.after or '')[:100]!r}; use `next` of the previous page.")

    def read_part(after: str, limit: int) -> Sliced[tuple[list[MatchForm], str | None]]:
        first, _, position = after.partition(":")
        matches: list[MatchForm] = []
        for index in range(int(first), len(passes)):
            is_scheduled = passes[index].states == (SCHEDULED,)
            find = page_of_jobs if is_scheduled else page_of_runs if query.action == "cancel" else page_of_oldest_runs
            db, ids, reached = yield from find((yield), passes[index], position or None, limit - len(matches))
            for each in ids:  # in a slice of its own, because its advice can search a chain of dependants
                match = (_job_match if is_scheduled else _run_match)(context.commit(db), query, principal, each)
                matches += [] if match is None else [match]
                db = yield
            if reached is not None:
                return matches, f"{index}:{reached}"
            position = ""
        return matches, None

    found = yield from fill_page(read_part, cursor[0], MAX_BATCH, max_searches=1)
    page = MatchesForm(list(found.rows), as_of, found.next)
    return structs.replace(page, mark=str(Mark(head.generation, head.revision))) if query.action == "rerun" else page


def _without_unselected(db: sqlite3.Connection, page: MatchesForm, query: MatchesQuery) -> MatchesForm:
    if query.action == "retry_now":
        return _without_refused(page)
    if query.restored:
        return restored_work.without_undecided(db, page)
    return page if query.state else without_unselected(page, query.action)


def _without_refused(page: MatchesForm) -> MatchesForm:
    """Move the refused matches to `unselected`. If it were sent, a queued run that fails meanwhile would lose its backoff."""
    accepted = [each for each in page.matches if each.refusal is None]
    refused = [each for each in page.matches if each.refusal is not None]
    return structs.replace(page, matches=accepted, unselected=refused)


def _passes(query: MatchesQuery, selection: Selection, revision: int, at_ms: int) -> Sequence[Selection]:
    """Divide a selection into the scans that find its matches as of a revision and time, in the order to act on them.

    A cancellation takes waiting work first, so that none starts in a slot that a cancelled run frees. Its last scan also
    finds runs that were Active during the scan before, and now await a retry.
    """
    if query.action in {"resolve", "retry_now"}:
        return [replace(selection, ended_by=revision)]
    if query.action == "rerun":
        # A cursor has the number of its scan, and must stay valid on an owner of the previous release, whose first scan is empty.
        return [replace(selection, states=()), replace(selection, ended_by=revision)]
    states, selection = selection.states or (), replace(selection, created_by=(revision, at_ms))
    has_jobs = SCHEDULED in states and (query.schedule is None or f"/{job_name('')}" in query.schedule)
    pending = ("Pending",) if "Pending" in states else ()
    return [
        replace(selection, states=(SCHEDULED,) if has_jobs else ()),
        replace(selection, states=pending),
        replace(selection, states=("Active", *pending) if "Active" in states else (), changed_after=revision),
    ]


def _job_match(commit: Commit, _: MatchesQuery, principal: Principal, schedule_id: str) -> MatchForm | None:
    """Describe a job, unless it has been removed since it was found."""
    db = commit.tables
    if (job := next(iter(job_rows.by_ids(db, [schedule_id])), None)) is None:
        return None
    refusal = refusal_form(predict_refusal(commit, CancelJob(UNSENT, job.spec.namespace, job.spec.name), principal))
    return MatchForm(job=job_form(db, commit.head.cluster_id, job), refusal=refusal)


def _run_match(commit: Commit, query: MatchesQuery, principal: Principal, run_id: str) -> MatchForm | None:
    """Describe a run, unless it has been pruned since it was found."""
    if (run := commit.cache.run(run_id)) is None:
        return None
    is_rerun = query.action == "rerun"
    zones = timezones(commit.cache.db, {run.schedule_id})  # not `commit.tables`, whose flush would evict the run
    op = _previewed_op(query, principal, run.run_id)
    refusal = refusal_form(predict_refusal(commit, op, principal, Includes(query.permanent, query.may_have_run)))
    attempts = commit.cache.attempts(run.run_id)
    form = run_form(run, attempts, zones[run.schedule_id])
    is_outdated = is_rerun and not query.current and has_earlier_definition(commit, run)
    is_delayed = query.action == "cancel" and run.backlog == "delayed"
    match = MatchForm(run=form, refusal=refusal, definition_changed=is_outdated or UNSET, delayed=is_delayed or UNSET)
    if query.action in {"rerun", "resolve"}:
        group = failure_group(commit.cache.db, run, redact_output(principal, run, attempts))
        match = structs.replace(match, group=group)
    if query.action in {"rerun", "resolve"} and attempts and run.state is not RunState.SUCCEEDED:
        match = structs.replace(match, error=visible_error_of(principal, run, attempts[-1]) or UNSET)
        match = structs.replace(match, earlier_errors=visible_earlier_errors(principal, run, attempts) or UNSET)
    return _with_rerun_advice(match, commit, query, run) if is_rerun else match


def _with_rerun_advice(match: MatchForm, commit: Commit, query: MatchesQuery, run: Run) -> MatchForm:
    """Add what a person needs to decide on a rerun: its verdict and its overrides."""
    attempts, refusal = commit.cache.attempts(run.run_id), match.refusal
    if refusal is not None and refusal != NOT_IDEMPOTENT and refusal.code not in {PERMANENT, *REPEAT_CODES}:
        return match
    # The suggested rerun has no override, so it would be refused if the selection needed one.
    if refusal == NOT_IDEMPOTENT and not (query.succeeded or query.force):
        action, doubt, _ = rerun_action(commit, run)
        match = structs.replace(match, action=action)
    else:
        doubt = assess_run(commit, run)
    if refusal is not None and refusal.code in REPEAT_CODES:  # none of `needs` overrides it
        repeat = find_repeat_of_run(commit, run)
        return structs.replace(match, verdict=(repeat.judge(doubt) if repeat else doubt).verdict, reasons=doubt.reasons)
    if refusal is None:
        dependants = dependants_of_rerun(commit, run)
        match = structs.replace(match, dependants=dependants or UNSET, in_doubt=bool(doubt.caution) or UNSET)
    is_needed = {"may_have_run": needs_single_rerun(commit, run), "permanent": is_declared_permanent(run, attempts)}
    needs = tuple(name for name, applies in is_needed.items() if applies)
    return structs.replace(
        match,
        verdict=doubt.verdict,
        reasons=doubt.reasons or UNSET,
        needs=needs or UNSET,
        cancelled=run.cancelled or UNSET,
    )


def _previewed_op(query: MatchesQuery, principal: Principal, run_id: str) -> Item:
    """Return the operation that the action's batch would submit for a run."""
    if query.action == "cancel":
        return CancelOp(UNSENT, run_id)
    if query.action == "retry_now":
        return RetryNow(UNSENT, run_id)
    if query.action == "resolve":  # both outcomes have the same refusals
        return resolve_op(principal, run_id, UNDO if query.undo else DONE, is_bulk=True)
    return Rerun(
        UNSENT,
        run_id,
        query.succeeded,
        force=query.force or UNSET,
        current=query.current or UNSET,
        unless_resolved=True,
        mark=requested_mark(query.mark),
    )
