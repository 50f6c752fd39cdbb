"""Explains the outcome of each occurrence in a time range."""

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from heapq import merge
from typing import Final

from msgspec import UNSET, UnsetType, structs

from fencepost.cluster.http.auth import Principal
from fencepost.models.common import ActionForm, Launch
from fencepost.models.queries import WhyQuery
from fencepost.models.schedules import BlockedForm, ExplainedForm, PlannedForm, WhyForm
from fencepost.runner.calendar import BadExpression, occurrences
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, Schedule
from fencepost.runner.checkpoint.states.occurrence import DELIBERATE, HAS_RUN, Verdict
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.legacy.surplus import periods_to_skip
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schedules.coverage import recorded_times
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.offers import offer
from fencepost.runner.management.advice.once.once_evidence import once_decides
from fencepost.runner.management.advice.rerun.repeat_evidence import assess_occurrences
from fencepost.runner.management.api.access.permissions import may_read_output, visible_schedule
from fencepost.runner.management.api.dependants.dependency_chains import Chain, DependencyChains, describe_slot_holder
from fencepost.runner.management.api.parameters import parse_timestamp
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import ReadContext
from fencepost.runner.management.api.rerun.backfill import too_many_occurrences, unprocessable
from fencepost.runner.management.api.schedules import calendar_evidence
from fencepost.runner.management.api.schedules.calendar_evidence import STEP
from fencepost.runner.management.api.schedules.time_ranges import RequestedRange, ScheduleRange
from fencepost.runner.management.forms.cutovers import explain_cutover
from fencepost.runner.management.forms.due_times import due_ms
from fencepost.runner.management.forms.leftover_work import leftovers_of_run
from fencepost.runner.management.forms.occurrence_lists import occurrence_forms, planned_until_ms, with_upstream_note
from fencepost.runner.management.forms.periods import explained_period, held_ahead, with_held_periods
from fencepost.runner.management.forms.why import (
    explain_before_dependency,
    explain_dependent,
    explain_future,
    explain_run,
    explain_skip,
    explain_unplanned,
    with_backfill_commands,
    with_resolution,
    with_verdict,
    without_held_backfill,
)
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.shift import moves
from fencepost.runner.schedule_spec import MAX_MOVE_MS
from fencepost.runner.shifted_runs import shifted_to

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS

Planned = dict[int, ExplainedForm]


@dataclass(frozen=True, slots=True)
class _Calendar:
    """The occurrences of a span, and those of them that lie in a skip range which the calendar reproduces."""

    planned: Planned
    reproduced: frozenset[int]


def explain_range(
    db: sqlite3.Connection, context: ReadContext, query: WhyQuery, principal: Principal
) -> Sliced[list[WhyForm]]:
    """Explain why each of a schedule's occurrences in a time range ran or did not.

    Without a start, the range is the last day. If that has too many occurrences, it is cut to the latest ones.
    """
    row, newest = visible_schedule(db, principal, (query.namespace, query.name)), query.first is None
    span = RequestedRange(query.namespace, query.name, query.first or query.last, query.last).times(
        db, context.now_ms()
    )
    if newest and span.first_ms == span.last_ms:  # a date is a day already
        span = replace(span, first_ms=span.last_ms - DAY_MS)
    chains = DependencyChains(db, context.diagnoser(db))
    chain = chains.chain_of(row)
    if newest:
        span = _with_shifted_into(span, chain[-1])
    blocked, slot_note = chains.first_blocker(chain), describe_slot_holder(db, row)
    planned_ms = planned_until_ms(chain[-1], queries.head(db), blocked)
    served, after_pauses = periods_to_skip(db, queries.head(db), chain), chains.blockers_after_pauses(chain)
    held = held_ahead(Commit.read_only(db, 0, VERSION), row, chain[-1], planned_ms)

    def forms(after_ms: int) -> Iterator[tuple[int, PlannedForm]]:
        """Return the explained occurrences after `after_ms` with their times, from the chain's root calendar."""
        found = occurrence_forms(
            chain[-1],
            after_ms,
            planned_ms,
            explain=True,
            blocked=blocked,
            after_pauses=after_pauses,
            slot_note=slot_note,
            served=served,
        )
        found = with_held_periods(found, held)
        return found if len(chain) == 1 else with_upstream_note(found, row, chain[1])

    try:
        if newest:
            span = yield from _truncate_to_latest(span, chain[-1])
        planned = yield from _enumerate_occurrences(span, forms)
    except BadExpression as error:
        raise unprocessable(str(error)) from error
    calendar = yield from _match_skips(span, chain[-1], planned)
    db = yield
    revisions, with_reasons = _revisions(chain), may_read_output(principal)
    return _explain_all(db, context, span, revisions, calendar, newest=newest, with_reasons=with_reasons)


def _with_shifted_into(span: ScheduleRange, root: Schedule) -> ScheduleRange:
    """Widen the last day to the scheduled times of the occurrences that `shift` made due in it, or that still wait."""
    if not root.is_shifted:
        return span
    times_ms = [span.first_ms, span.last_ms]
    with suppress(BadExpression):  # the enumeration reports it
        for each in moves.placements(root, span.first_ms - MAX_MOVE_MS):
            if each.at_ms > span.last_ms and each.due_ms > span.last_ms:
                break
            if each.due_ms >= span.first_ms:
                times_ms.append(each.at_ms)
    return replace(span, first_ms=min(times_ms), last_ms=max(times_ms))


def _enumerate_occurrences(
    span: ScheduleRange, forms: Callable[[int], Iterator[tuple[int, PlannedForm]]]
) -> Sliced[Planned]:
    """Enumerate the stored definition's occurrences in a range; raise a 422 if there are too many.

    Args:
        forms: yields the occurrences after a time.
    """
    planned: Planned = {}
    for at_ms, form in forms(span.first_ms - 1):
        if at_ms > span.last_ms:
            break
        if len(planned) == MAX_WAITING:
            raise too_many_occurrences(span, at_ms, "one query")
        assert isinstance(form, ExplainedForm), "asked for"
        planned[at_ms] = form
        if len(planned) % STEP == 0:
            yield
    return planned


def _match_skips(span: ScheduleRange, root: Schedule, planned: Planned) -> Sliced[_Calendar]:
    """Find which occurrences the recorded skips cover."""
    db = yield
    skips = coverage.skips_within(db, root.schedule_id, span.first_ms, span.last_ms, MAX_WAITING)
    slices = yield from calendar_evidence.reproducible_slices(root, skips, span.first_ms, span.last_ms)
    return _Calendar(planned, frozenset(at_ms for each in slices for at_ms in each.instants))


def _truncate_to_latest(span: ScheduleRange, root: Schedule) -> Sliced[ScheduleRange]:
    """Shorten a range to its last `MAX_WAITING` occurrences.

    Searches backward hour by hour, because calendars only iterate forward and a day may have 86,400.
    """
    timing, found = whole_timing(root), list[int]()
    until_ms = span.last_ms + 1
    while until_ms > span.first_ms and len(found) < MAX_WAITING:
        since_ms, of_hour = max(span.first_ms, until_ms - HOUR_MS), list[int]()
        for each in occurrences(timing, since_ms - 1):
            if each.at_ms >= until_ms:
                break
            of_hour.append(each.at_ms)
            if len(of_hour) % STEP == 0:
                yield
        yield
        found, until_ms = [*of_hour, *found], since_ms
    return span if len(found) < MAX_WAITING else replace(span, first_ms=found[-MAX_WAITING])


def _revisions(chain: Chain) -> list[int]:
    """Return the definition revision of each schedule in a dependency chain."""
    return [each.definition_revision for each in chain]


def _explain_all(
    db: sqlite3.Connection,
    context: ReadContext,
    span: ScheduleRange,
    revisions: list[int],
    calendar: _Calendar,
    *,
    newest: bool,
    with_reasons: bool,
) -> list[WhyForm]:
    """Explain each occurrence, including recorded ones from earlier definitions.

    Raises `Problem` if a definition changed meanwhile, or if there are too many and `newest` is not set.
    Each explanation includes whether it launched and any backfill command that would run it.
    """
    commit, diagnose = context.commit(db), context.diagnoser(db)
    row = queries.schedule_named(db, span.namespace, span.name)
    chains = DependencyChains(db, diagnose)
    chain = () if row is None else chains.chain_of(row)
    if row is None or _revisions(chain) != revisions:
        raise refusal_problem("stale_plan")
    planned = calendar.planned
    schedule_ids = (each.schedule_id for each in chain)
    within = (span.first_ms, span.last_ms)
    recorded = [recorded_times(db, each, within, MAX_WAITING + 1, newest=newest) for each in schedule_ids]
    times_ms = sorted(planned.keys() | set[int]().union(*recorded))
    if newest:
        times_ms = times_ms[-MAX_WAITING:]
    elif len(times_ms) > MAX_WAITING:
        raise too_many_occurrences(span, times_ms[MAX_WAITING], "one query")
    blocked = chains.first_blocker(chain)
    shifted = calendar_evidence.shifted_occurrences(db, chain[-1], list(planned))
    rows: list[tuple[WhyForm, ActionForm | None]] = []
    for at_ms in times_ms:
        form = _explain_one(commit, chain, at_ms, planned.get(at_ms), blocked, with_evidence=with_reasons)
        if chain[-1].moves is not None:
            form = structs.replace(form, shifted_to=_shifted_to(db, chain, at_ms, planned.get(at_ms)))
        decided = _deciding_schedule(
            commit, chain, at_ms, shifted=at_ms in shifted, reproduced=at_ms in calendar.reproduced
        )
        if decided is not None and decided[0] is chain[0]:
            form = with_resolution(form, decided[1].record, with_reason=with_reasons)
        form, action = (form, None) if decided is None else with_verdict(form, *decided)
        if decided is not None:
            form, action = without_held_backfill(commit, form, action, *decided, at_ms)
        # A backfill omits what the calendar has excluded since. That of a dependant has no calendar.
        is_excluded = at_ms in planned and planned[at_ms].skipped in DELIBERATE
        if is_excluded and decided is not None and decided[0] is chain[-1] and not _is_owed(*decided):
            action = None
        rows.append((form, action))
    forms = with_backfill_commands(rows, partial(_with_caution, db, chain), partial(offer, commit))
    cutovers = explain_cutover(chain[-1], within, commit.now_ms, is_recent=newest)
    return list(merge(forms, cutovers, key=lambda each: parse_timestamp(each.at, "at"))) if cutovers else forms


def _is_owed(row: Schedule, verdict: Verdict) -> bool:
    """Return whether a backfill runs an occurrence although its date is excluded, as after `shift`."""
    return row.moves is not None and verdict.record is not None and is_outstanding(verdict.record)


def _shifted_to(db: sqlite3.Connection, chain: Chain, at_ms: int, form: ExplainedForm | None) -> str | UnsetType:
    """Return the shifted time of an occurrence's run, or of one to come. Today's calendar cannot give that of a skip."""
    for schedule in chain:
        if isinstance(record := queries.run_or_skip_at(db, schedule.schedule_id, at_ms), Run):
            return shifted_to(record)
    return form.shifted_to if form is not None and at_ms > chain[-1].watermark_ms else UNSET


def _with_caution(db: sqlite3.Connection, chain: Chain, backfill: ActionForm) -> ActionForm:
    schedule = next(each for each in chain if each.spec.qualified_name == backfill.schedule)
    first_ms, last_ms = (parse_timestamp(each or "", "at") for each in (backfill.first, backfill.last))
    return backfill.assessed(assess_occurrences(db, schedule, first_ms, last_ms))


def _deciding_schedule(
    commit: Commit, chain: Chain, at_ms: int, *, shifted: bool, reproduced: bool
) -> tuple[Schedule, Verdict] | None:
    """Return the schedule in a dependency chain that ran or stopped an occurrence, and whether it launched.

    Returns None if the occurrence is still undecided.
    `shifted`: an earlier calendar recorded it at another time. `reproduced`: the calendar places it in a skip range.
    """
    db = commit.cache.db
    classify = partial(coverage.classify, db, commit.head, reproduced=reproduced)
    for row, upstream in zip(chain, (*chain[1:], None), strict=True):
        verdict = classify(row, at_ms, shifted=shifted and upstream is None, once_decides=once_decides(db, row))
        if verdict.record is not None or verdict.launch is Launch.POSSIBLE or verdict.upstream_reported_success:
            return None if row is not chain[0] and verdict.reason == HAS_RUN else (row, verdict)
        if (upstream is None and at_ms <= row.watermark_ms) or (upstream is not None and not verdict.forbidden):
            return row, verdict
    return None


def _explain_one(
    commit: Commit,
    chain: Chain,
    at_ms: int,
    form: ExplainedForm | None,
    blocked: BlockedForm | None,
    *,
    with_evidence: bool,
) -> WhyForm:
    """Explain one occurrence: by its run or skip, else by its upstream schedules, else as unplanned or to come."""
    db = commit.cache.db
    row, found = chain[0], queries.run_or_skip_at(db, chain[0].schedule_id, at_ms)
    leftovers = partial(leftovers_of_run, db, with_evidence=with_evidence)
    if isinstance(found, Run):
        at, period = format_timestamp(at_ms), explained_period(commit, found)
        return explain_run(at, found, blocked, is_held=row.is_held, leftovers=leftovers(found), period=period)
    form = form or ExplainedForm(format_timestamp(at_ms), "", None, None, None)
    if found is not None:
        blocker = None if found.blocked_by is None else queries.run(db, found.blocked_by)
        return explain_skip(form, found, blocker, row.spec.delivery_endpoint, leftovers(blocker))
    upstream_records = (queries.run_or_skip_at(db, each.schedule_id, at_ms) for each in chain[1:])
    upstream_record = next((each for each in upstream_records if each is not None), None)
    is_awaited = isinstance(upstream_record, Run) and upstream_record.state not in TERMINAL
    if chain[1:] and at_ms <= row.watermark_ms and not is_awaited:
        return explain_before_dependency(form, row, chain[1])
    if upstream_record is not None:
        upstream_run = upstream_record if isinstance(upstream_record, Run) else None
        return explain_dependent(form, upstream_record, leftovers(upstream_run))
    root = chain[-1]
    if at_ms <= root.watermark_ms:
        return explain_unplanned(form, root, at_ms)
    return explain_future(form, row, blocked, is_due=due_ms(root, at_ms) <= commit.head.now_ms)
