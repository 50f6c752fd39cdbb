"""Lists webhook deliveries and builds redelivery operations."""

import sqlite3
from bisect import insort
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Final, NamedTuple
from uuid import UUID

from msgspec import UNSET

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.deliveries import MissedForm, RedeliveryForm
from fencepost.models.queries import DeliveryOrRange
from fencepost.runner import ids
from fencepost.runner.calendar import BadExpression, Occurrence, Timing, occurrences
from fencepost.runner.calendar.tally import unmerged_tallies
from fencepost.runner.checkpoint.apply.webhooks import redeliver
from fencepost.runner.checkpoint.apply.webhooks.endpoints import NO_SUCH_ENDPOINT
from fencepost.runner.checkpoint.limits import MAX_WAITING
from fencepost.runner.checkpoint.ops.management_ops import MissedInstants, Redeliver
from fencepost.runner.checkpoint.records import Endpoint, Run, RunState, Schedule, SkipRange
from fencepost.runner.checkpoint.states.resolution import is_resolved
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.schedules.coverage import held_schedule_ids
from fencepost.runner.checkpoint.tables.slices import SLICE_ROWS, Sliced
from fencepost.runner.checkpoint.tables.webhooks import deliveries
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.api.access.permissions import may_access
from fencepost.runner.management.api.dry_run import dry_run
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.replies import refusal_problem
from fencepost.runner.management.api.request_kinds import Change, Page, ReadContext
from fencepost.runner.management.forms.webhooks.deliveries import delivery_form, missed_form
from fencepost.runner.planning.calendars import whole_timing
from fencepost.runner.planning.shift.moves import place
from fencepost.runner.schedule_spec import Missed

STEP: Final = 200  # calendar items between yields to the event loop
UNDELIVERED: Final = (RunState.PENDING, RunState.ACTIVE, RunState.CANCELLING, RunState.FAILED, RunState.SKIPPED)


@dataclass(frozen=True, slots=True)
class RedeliveryRequest:
    """A request to redeliver an endpoint's webhooks since a given time.

    Attributes:
        delivered: include successful deliveries.
        after: the cursor of the previous batch, a run ID; empty for the first.
    """

    endpoint: tuple[str, str]
    since_ms: int
    delivered: bool
    after: str = ""


@dataclass(frozen=True, slots=True)
class _MissedRange:
    """A missed range and the time from which it is redelivered."""

    schedule: Schedule
    skip: SkipRange
    from_ms: int


class _Delivery(NamedTuple):
    """A run, or an occurrence of the missed range at `range_index` with the ID that its run will have."""

    at_ms: int
    run_id: str
    range_index: int | None


@dataclass(frozen=True, slots=True)
class Selection:
    """The runs and missed occurrences selected for redelivery.

    Attributes:
        more_from_ms: where to continue if the selection exceeds one operation.
        unclear: ranges that the current definition does not reproduce.
        cursor: the last selected run ID, if more remain.
        resolved: how many deliveries are left out because a person has resolved them.
    """

    run_ids: tuple[str, ...]
    missed: tuple[MissedInstants, ...]
    more_from_ms: int | None
    unclear: tuple[SkipRange, ...]
    cursor: str | None
    resolved: int = 0


def list_deliveries(
    db: sqlite3.Connection,
    principal: Principal,
    full_name: tuple[str, str] | None,
    state: RunState | None,
    before: RunCursor | None,
    limit: int,
) -> Sliced[Page[DeliveryOrRange]]:
    """Return a page of deliveries and missed ranges, newest first; by default the undelivered ones.

    Raises:
        Problem: 404 for an unknown or hidden endpoint.
    """
    named = None if full_name is None else [_visible_endpoint(db, principal, full_name)]
    states = UNDELIVERED if state is None else (state,)

    def read_part(cursor: RunCursor | None, wanted: int) -> Sliced[tuple[list[DeliveryOrRange], RunCursor | None]]:
        endpoints = {(each.namespace, each.name): each for each in named or ()} or (
            yield from _scan_endpoints(principal)
        )
        rows: list[Run | SkipRange] = []
        for name in endpoints:
            yield from deliveries.scan_newest(name, states, cursor, wanted, rows)
        return _describe((yield), rows[::-1], endpoints), RunCursor.of(rows[0]) if len(rows) == wanted else None

    return fill_page(read_part, before, limit)


def _scan_endpoints(principal: Principal) -> Sliced[dict[tuple[str, str], Endpoint]]:
    found: dict[tuple[str, str], Endpoint] = {}
    while True:
        after = next(reversed(found), ("", ""))
        rows = queries.endpoints((yield), namespaces=principal.namespaces, after=after, limit=SLICE_ROWS)
        found |= {(each.namespace, each.name): each for each in rows}
        if len(rows) < SLICE_ROWS:
            return found


def _describe(
    db: sqlite3.Connection, found: Sequence[Run | SkipRange], endpoints: Mapping[tuple[str, str], Endpoint]
) -> list[DeliveryOrRange]:
    """Describe each run as it is now, unless it was pruned after a slice found it."""
    current = (row if isinstance(row, SkipRange) else queries.run(db, row.run_id) for row in found)
    rows = [row for row in current if row is not None]
    attempts = queries.attempts_by_run(db, {row.run_id for row in rows if not isinstance(row, SkipRange)})
    pending = [row for row in rows if not isinstance(row, SkipRange) and row.state is RunState.PENDING]
    held_schedules = held_schedule_ids(db)
    held = {row.run_id for row in pending if row.schedule_id in held_schedules}
    return [
        missed_form(row)
        if isinstance(row, SkipRange)
        else delivery_form(
            row, attempts[row.run_id], endpoints[row.namespace, row.endpoint or ""], held=row.run_id in held
        )
        for row in rows
    ]


def prepare(db: sqlite3.Connection, request: RedeliveryRequest, principal: Principal) -> Sliced[Change]:
    """Return the change that resends an endpoint's oldest matching webhooks.

    Raises:
        Problem: 404 for an unknown or hidden endpoint; 409 if it is disabled or no delivery matches.
    """
    selection = yield from _select_redeliveries(db, request, principal)
    if not selection.run_ids and not selection.missed:
        message = f"no delivery to {'/'.join(request.endpoint)} failed or was missed since {format_timestamp(request.since_ms)}"
        if selection.resolved:
            message += f", except {selection.resolved:,} that a person has resolved"
        raise Problem(409, "Conflict", f"Refused: {message}.", "not_done")
    more: dict[str, object] = {"resolved": selection.resolved} if selection.resolved else {}
    if selection.more_from_ms is not None:
        more |= {"more_from": format_timestamp(selection.more_from_ms), "cursor": selection.cursor}
    return Change(
        lambda operation, _: Redeliver(operation, selection.run_ids, selection.missed, request.delivered), more
    )


def prepare_retry(request: RedeliveryRequest, principal: Principal) -> Change:
    """Return an empty change, which gets the stored result of its key; raise a 404 for a hidden namespace."""
    if not may_access(principal, request.endpoint[0]):
        raise refusal_problem(NO_SUCH_ENDPOINT)
    return Change(lambda operation, _: Redeliver(operation, ()))


def preview(
    db: sqlite3.Connection, context: ReadContext, request: RedeliveryRequest, principal: Principal
) -> Sliced[RedeliveryForm]:
    """Return the webhooks that `prepare` would resend, or raise the state machine's refusal."""
    selection = yield from _select_redeliveries(db, request, principal)
    db = yield
    commit = context.commit(db)
    op, accepted = (
        Redeliver(UNSENT, selection.run_ids, selection.missed, request.delivered),
        list[str | MissedInstants](),
    )
    dry_run(commit, op, principal, partial(redeliver.check_redelivery, accept=accepted.append))
    run_ids = [each for each in accepted if isinstance(each, str)]
    missed = [
        MissedForm(
            each.schedule_id,
            format_timestamp(each.instants[0]),
            format_timestamp(each.instants[-1]),
            len(each.instants),
        )
        for each in accepted
        if isinstance(each, MissedInstants)
    ]
    return RedeliveryForm(
        runs=run_ids,
        missed=missed,
        count=len(run_ids) + sum(each.count for each in missed),
        more_from=None if selection.more_from_ms is None else format_timestamp(selection.more_from_ms),
        unclear=[missed_form(each) for each in selection.unclear],
        cursor=selection.cursor,
        resolved=selection.resolved or UNSET,
    )


def _visible_endpoint(db: sqlite3.Connection, principal: Principal, full_name: tuple[str, str]) -> Endpoint:
    """Return the endpoint (namespace, name); raise the same Problem whether it is missing or not accessible."""
    found = queries.endpoint(db, *full_name) if may_access(principal, full_name[0]) else None
    if found is None:
        raise refusal_problem(NO_SUCH_ENDPOINT)
    return found


def _require_enabled(endpoint: Endpoint | None) -> None:
    """Raise a 409 for a disabled endpoint, whose deliveries would only expire."""
    if endpoint is not None and endpoint.off:
        name = f"{endpoint.namespace}/{endpoint.name}"
        message = f"endpoint {name} is disabled; run `fencepost endpoint enable {name}` first"
        raise Problem(409, "Conflict", f"Refused: {message}.", "not_done")


def _select_redeliveries(db: sqlite3.Connection, request: RedeliveryRequest, principal: Principal) -> Sliced[Selection]:
    """Select the oldest deliveries to resend; raise if the endpoint is not visible or is off.

    It takes Failed, Skipped and missed deliveries, and Succeeded ones too if `request.delivered` is set.
    Resolved ones are only counted.
    """
    _require_enabled(_visible_endpoint(db, principal, request.endpoint))
    states = (RunState.FAILED, RunState.SKIPPED, *((RunState.SUCCEEDED,) if request.delivered else ()))
    since_ms = max(
        request.since_ms, UUID(request.after).int >> 80 if request.after else 0
    )  # an ID starts with its time
    cluster_id, unresolved = queries.head(db).cluster_id, list[_MissedRange]()
    runs, resolved = yield from deliveries.scan_since(
        request.endpoint, states, since_ms, request.after, MAX_WAITING + 1
    )

    def add(schedule: Schedule, skips: list[SkipRange]) -> None:
        nonlocal resolved
        first_ms = max(since_ms, (schedule.pruned_before_ms or 0) + 1)
        for skip in skips:
            if is_resolved(skip):
                resolved += skip.count
            else:
                missed = _MissedRange(schedule, skip, max(skip.first_ms, first_ms))
                insort(unresolved, missed, key=lambda each: each.from_ms)

    yield from deliveries.scan_missed(request.endpoint, since_ms, add)
    selection = yield from _take_oldest(runs, unresolved, cluster_id, request.after)
    return replace(selection, resolved=resolved)


def _take_oldest(
    runs: Sequence[tuple[int, str]], missed_ranges: Sequence[_MissedRange], cluster_id: str, after: str
) -> Sliced[Selection]:
    """Select the oldest runs and missed occurrences beyond the run ID `after` that fit into one operation.

    Run IDs sort by time and are known before a missed occurrence has a run, so the last one is an exact cursor.
    Deliveries with the same time stay in one batch, unless they alone exceed it.
    Ranges that the current calendar does not reproduce are left out and returned in `unclear`.
    """
    oldest, unclear = [_Delivery(at_ms, run_id, None) for at_ms, run_id in runs], list[SkipRange]()
    for index, missed in enumerate(missed_ranges):
        yield
        times_ms = yield from _missed_times(missed, MAX_WAITING + 2)
        if times_ms is None:
            unclear.append(missed.skip)
        for at_ms in times_ms or ():
            run_id = ids.run_id(cluster_id, missed.schedule.schedule_id, format_timestamp(at_ms), at_ms)
            if len(oldest) > MAX_WAITING and (at_ms, run_id) > oldest[-1][:2]:
                break
            if run_id > after:
                insort(oldest, _Delivery(at_ms, run_id, index), key=itemgetter(0, 1))
                del oldest[MAX_WAITING + 1 :]
    yield
    more_from_ms = cursor = None
    if len(oldest) > MAX_WAITING:
        more_from_ms = oldest.pop().at_ms
        oldest = [each for each in oldest if each.at_ms < more_from_ms] or oldest
        cursor = max(each.run_id for each in oldest)
    times_by_range = defaultdict[int, list[int]](list)
    for each in oldest:
        if each.range_index is not None:
            times_by_range[each.range_index].append(each.at_ms)
    ops = []
    for index, times_ms in sorted(times_by_range.items()):
        yield
        ops.append((yield from _split_range(missed_ranges[index], times_ms)))
    run_ids = tuple(run_id for _, run_id in runs if cursor is None or run_id <= cursor)
    return Selection(run_ids, tuple(ops), more_from_ms, tuple(unclear), cursor)


def _missed_times(missed: _MissedRange, limit: int) -> Sliced[list[int] | None]:
    """Return up to `limit` missed times from `missed.from_ms`; None if the definition no longer reproduces the range."""
    row, skip = missed.schedule, missed.skip
    timing = whole_timing(row)
    try:
        whole = yield from _skip_ranges_between(timing, skip.first_ms - 1, skip.last_ms)
        if whole != [Missed(skip.first_ms, skip.last_ms, skip.count, "missed_window")]:
            return None
        found = []
        for one in islice(occurrences(timing, missed.from_ms - 1), limit):
            if one.at_ms > skip.last_ms:
                break
            found.append(one.at_ms)
            if len(found) % STEP == 0:
                yield
    except BadExpression:
        return None
    return found


def _split_range(missed: _MissedRange, times_ms: Sequence[int]) -> Sliced[MissedInstants]:
    """Return the consecutive `times_ms` to redeliver, with the skip ranges that remain before and after them."""
    row, skip = missed.schedule, missed.skip
    timing = whole_timing(row)
    before = yield from _skip_ranges_between(timing, skip.first_ms - 1, times_ms[0] - 1)
    after = yield from _skip_ranges_between(timing, times_ms[-1], skip.last_ms)
    left = tuple(before + after)
    revision = missed.schedule.definition_revision
    is_moved = bool(row.spec.shift) and skip.count == 1
    moved_ms = place(timing, row.move_state, Occurrence(skip.first_ms)).due_ms if is_moved else UNSET
    return MissedInstants(skip.schedule_id, revision, skip.first_ms, tuple(times_ms), left, moved_ms)


def _skip_ranges_between(timing: Timing, after_ms: int, until_ms: int) -> Sliced[list[Missed]]:
    """Return the occurrences in a span as consecutive ranges per skip reason, which defaults to `missed_window`."""
    found: list[Missed] = []
    for n, each in enumerate(unmerged_tallies(timing, after_ms, until_ms), 1):
        reason = each.skipped or "missed_window"
        if found and found[-1].reason == reason:
            found[-1] = Missed(found[-1].first_ms, each.last_ms, found[-1].count + each.count, reason)
        else:
            found.append(Missed(each.first_ms, each.last_ms, each.count, reason))
        if n % STEP == 0:
            yield
    return found
