"""Explains the outcome of each occurrence in a time range."""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.models.common import Launch
from fencepost.models.schedules import BlockedForm, ExplainedForm, PlannedForm, WhyForm
from fencepost.runner.calendar import BadExpression, occurrences, timing_of
from fencepost.runner.checkpoint.apply.limits import MAX_WAITING
from fencepost.runner.checkpoint.records import Head, Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states.occurrence import HAS_RUN, Verdict
from fencepost.runner.checkpoint.tables import coverage, queries
from fencepost.runner.ids import instant_text
from fencepost.runner.management.api import calendar_evidence
from fencepost.runner.management.api.backfill import Span, span_of, too_many, unprocessable
from fencepost.runner.management.api.calendar_evidence import STEP
from fencepost.runner.management.api.dependency_chains import Chain, Chains, describe_slot_holder
from fencepost.runner.management.api.permissions import visible_schedule
from fencepost.runner.management.api.replies import refusal
from fencepost.runner.management.api.request_kinds import Calls, Read, Steps
from fencepost.runner.management.forms.next_instants import occurrence_forms, once_succeeded, planned_until_ms
from fencepost.runner.management.forms.why import (
    classified,
    explain_before_dependency,
    explain_dependent,
    explain_future,
    explain_run,
    explain_skip,
    never_planned,
    with_backfill_commands,
)
from fencepost.worker.protocol import WebhookTarget

HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS

Planned = dict[int, ExplainedForm]


@dataclass(frozen=True, slots=True)
class _Calendar:
    """The occurrences of a span, and those of them that lie in a skip range which the calendar reproduces."""

    planned: Planned
    reproduced: frozenset[int]


def last_day(namespace: str, name: str, last: str) -> Span:
    """Return the 24 hours that end at `last`, or raise a 400."""
    span = span_of(namespace, name, last, last)
    return replace(span, first_ms=span.last_ms - DAY_MS)


def explain_range(span: Span, principal: Principal, *, newest: bool = False) -> Read:
    """Return the read that explains a range.

    Args:
        newest: truncate a range with too many occurrences to the latest ones, instead of refusing it.
    """
    return Read(partial(_read_schedule, span=span, principal=principal, newest=newest), of_calls=True)


def _read_schedule(db: sqlite3.Connection, span: Span, principal: Principal, newest: bool, calls: Calls) -> Steps[Read]:  # noqa: FBT001 - by its name
    """Read the schedule and its upstream chain, and return steps that enumerate its occurrences in the span."""
    row = visible_schedule(db, principal, (span.namespace, span.name))
    lines = Chains(db, calls)
    line = lines.of(row)
    held, met = lines.blocked(line), describe_slot_holder(db, row)
    planned_ms = planned_until_ms(line[-1], queries.head(db), held)

    def forms(after_ms: int) -> Iterator[tuple[int, PlannedForm]]:
        """Return the explained occurrences after `after_ms` with their times, from the chain's root calendar."""
        found = occurrence_forms(line[-1], after_ms, planned_ms, explain=True, blocked=held, meets=met)
        return found if len(line) == 1 else once_succeeded(found, row, line[1])

    return _enumerate(span, line, forms, newest=newest)


def _enumerate(
    span: Span, line: Chain, forms: Callable[[int], Iterator[tuple[int, PlannedForm]]], *, newest: bool
) -> Steps[Read]:
    """Enumerate the stored definition's occurrences in a range, in steps; return the read that explains them.

    Args:
        forms: yields the occurrences after a time.

    Raises:
        Problem: 422 if there are too many.
    """
    planned: Planned = {}
    try:
        if newest:
            span = yield from _latest_part(span, line[-1])
        for at_ms, form in forms(span.first_ms - 1):
            if at_ms > span.last_ms:
                break
            if len(planned) == MAX_WAITING:
                raise too_many(span, at_ms, "one query")
            assert isinstance(form, ExplainedForm), "asked for"
            planned[at_ms] = form
            if len(planned) % STEP == 0:
                yield
    except BadExpression as fault:
        raise unprocessable(str(fault)) from fault

    def compare(skips: Sequence[SkipRange]) -> Steps[Read]:
        """Find which occurrences the recorded skips cover, then return the read that explains the whole range."""
        slices = yield from calendar_evidence.slices_of(line[-1], skips, span.first_ms, span.last_ms)
        calendar = _Calendar(planned, frozenset(at_ms for each in slices for at_ms in each.instants))
        return Read(
            partial(_explain_all, span=span, revisions=_revisions(line), calendar=calendar, newest=newest),
            of_calls=True,
        )

    return Read(
        lambda db: compare(coverage.skips_within(db, line[-1].schedule_id, span.first_ms, span.last_ms, MAX_WAITING))
    )


def _latest_part(span: Span, planner: Schedule) -> Steps[Span]:
    """Shorten a range to its last `MAX_WAITING` occurrences.

    Searches backward hour by hour, because calendars only iterate forward and a day may have 86,400.
    """
    when, found = timing_of(planner.spec, planner.anchor_ms, offsets=planner.zone_offsets), list[int]()
    until_ms = span.last_ms + 1
    while until_ms > span.first_ms and len(found) < MAX_WAITING:
        since_ms, of_hour = max(span.first_ms, until_ms - HOUR_MS), list[int]()
        for each in occurrences(when, since_ms - 1):
            if each.at_ms >= until_ms:
                break
            of_hour.append(each.at_ms)
            if len(of_hour) % STEP == 0:
                yield
        yield
        found, until_ms = [*of_hour, *found], since_ms
    return span if len(found) < MAX_WAITING else replace(span, first_ms=found[-MAX_WAITING])


def _revisions(line: Chain) -> list[int]:
    """Return the definition revision of each schedule in a dependency chain."""
    return [each.definition_revision for each in line]


def _explain_all(
    db: sqlite3.Connection,
    span: Span,
    revisions: list[int],
    calendar: _Calendar,
    newest: bool,  # noqa: FBT001 -- by its name, as all of them
    calls: Calls,
) -> list[WhyForm]:
    """Explain each occurrence, including recorded ones from earlier definitions.

    Raises `Problem` if a definition changed meanwhile, or if there are too many and `newest` is not set.
    """
    row = queries.schedule_named(db, span.namespace, span.name)
    lines = Chains(db, calls)
    line = () if row is None else lines.of(row)
    if row is None or _revisions(line) != revisions:
        raise refusal("stale_plan")
    planned = calendar.planned
    spans = (each.schedule_id for each in line)
    within = (span.first_ms, span.last_ms)
    recorded = [queries.recorded_instants(db, each, within, MAX_WAITING + 1, newest=newest) for each in spans]
    instants = sorted(planned.keys() | set[int]().union(*recorded))
    if newest:
        instants = instants[-MAX_WAITING:]
    elif len(instants) > MAX_WAITING:
        raise too_many(span, instants[MAX_WAITING], "one query")
    held = lines.blocked(line)
    head = queries.head(db)
    shifted = calendar_evidence.shifted(db, line[-1], list(planned))
    rows: list[tuple[WhyForm, str | None]] = []
    for at_ms in instants:
        form = _explain_one(db, head, line, at_ms, planned.get(at_ms), held)
        decided = _decided_by(db, head, line, at_ms, shifted=at_ms in shifted, reproduced=at_ms in calendar.reproduced)
        rows.append((form, None) if decided is None else classified(form, head, *decided))
    return with_backfill_commands(rows)


def _decided_by(
    db: sqlite3.Connection, head: Head, line: Chain, at_ms: int, *, shifted: bool, reproduced: bool
) -> tuple[Schedule, Verdict] | None:
    """Return the schedule of an `after` chain at which an occurrence stopped, and its class; None if it is undecided."""
    for row, upstream in zip(line, (*line[1:], None), strict=True):
        verdict = coverage.classify(db, head, row, at_ms, shifted=shifted and upstream is None, reproduced=reproduced)
        if verdict.record is not None or verdict.launch is Launch.POSSIBLE:
            return None if row is not line[0] and verdict.reason == HAS_RUN else (row, verdict)
        if (upstream is None and at_ms <= row.watermark_ms) or (upstream is not None and not verdict.forbidden):
            return row, verdict
    return None


def _explain_one(
    db: sqlite3.Connection, head: Head, line: Chain, at_ms: int, form: ExplainedForm | None, held: BlockedForm | None
) -> WhyForm:
    """Explain one occurrence: by its run or skip, else by its upstream schedules, else as unplanned or to come."""
    row, found = line[0], queries.run_or_skip_at(db, line[0].schedule_id, at_ms)
    if isinstance(found, Run):
        return explain_run(instant_text(at_ms), found, held)
    form = form or ExplainedForm(instant_text(at_ms), "", None, None, None)
    if found is not None:
        blocker = None if found.blocked_by is None else queries.run(db, found.blocked_by)
        target = row.spec.target
        return explain_skip(form, found, blocker, target.endpoint if isinstance(target, WebhookTarget) else None)
    if line[1:] and at_ms <= row.watermark_ms:
        return explain_before_dependency(form, row, line[1])
    for above in line[1:]:
        theirs = queries.run_or_skip_at(db, above.schedule_id, at_ms)
        if theirs is not None:
            return explain_dependent(form, theirs)
    planner = line[-1]
    if at_ms <= planner.watermark_ms:
        return never_planned(form, planner, at_ms)
    return explain_future(form, row, held, is_due=at_ms <= head.now_ms)
