"""Evaluates the conditions on the owner, from the same status that operators see, and submits their notifications."""

import asyncio
import dataclasses
import sqlite3
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn, TypeVar

from msgspec.structs import replace

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.conditions import find_conditions, find_of_type
from fencepost.conditions.definition import Condition, LateSpan
from fencepost.models.cluster import StatusForm
from fencepost.models.conditions import PausedForm
from fencepost.models.late import LateGroupForm
from fencepost.runner.authorization import VIEWER
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.job_ops import TrackJobs
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, Ending
from fencepost.runner.checkpoint.tables import job_deadlines, outstanding, queries
from fencepost.runner.checkpoint.tables.alert_endings import find_ending
from fencepost.runner.checkpoint.tables.alerts import Members, open_alerts, read_members
from fencepost.runner.management.advice.outstanding import group_forms
from fencepost.runner.management.api import late as late_work
from fencepost.runner.management.api import late_search
from fencepost.runner.management.api.probes import status_query
from fencepost.runner.management.api.schedule_problems import find_suspects, paused_forms, troubled_forms
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.forms.lost_work import is_under_review
from fencepost.runner.owner.health_watch import HealthWatch
from fencepost.runner.owner.problems import REQUIRED_WORK, parse_ms

T = TypeVar("T")
R = TypeVar("R")
CHECK_EVERY_S: Final = 10.0
SLICE_ROWS: Final = 50
ROWS_PER_READ: Final = 5
"""Between reads, a slice yields if it has used its time: a schedule with a long backfill takes milliseconds."""
STEPS_PER_SLICE: Final = 2_000
SLICE_REST_S: Final = 0.01
OPS_PER_COMMAND: Final = 20
JOBS_PER_READ: Final = 200
JOB_READS_PER_CHECK: Final = 100
_READER: Final = Principal("conditions", VIEWER)
"""Sees every namespace, but no job output or operator's note, which must not reach a chat."""


async def monitor_conditions(management: Management) -> NoReturn:
    """Check every `CHECK_EVERY_S` while this voter is the owner. Cluster time may stand still, so checks are counted."""
    epoch, watch = None, HealthWatch()
    untracked_after: tuple[str, str] | None = None
    while True:
        await asyncio.sleep(CHECK_EVERY_S)
        if management.owner.epoch != epoch:
            epoch, watch = management.owner.epoch, HealthWatch(management.console_url)
            untracked_after = ("", "")
        if epoch is not None:
            with suppress(NotApplied, OutcomeUnknown):  # the next check compares with what was recorded
                await _check(management, watch, epoch)
                if untracked_after is not None:
                    untracked_after = await _track_stored_jobs(management, untracked_after)


async def _track_stored_jobs(management: Management, after: tuple[str, str]) -> tuple[str, str] | None:
    """Have deadlines stored for the next required jobs that predate them. Return the name to go on from, or None."""
    if not Feature.LATE_WORK.is_in(management.node.status().cluster_version):
        return after
    for _ in range(JOB_READS_PER_CHECK):
        found, last = await management.node.read(
            partial(job_deadlines.find_untracked, after=after, limit=JOBS_PER_READ)
        )
        if found and (await management.owner.submit(TrackJobs(tuple(found)))).kind != "done":
            break
        if last is None:
            return None
        after = last
        await asyncio.sleep(SLICE_REST_S)
    return after


async def _check(management: Management, watch: HealthWatch, epoch: int) -> None:
    read, members = management.node.read, Members()
    status = await read(status_query(management, _READER, sys.maxsize))
    undecided, now_ms = _undecided(management, status), parse_ms(status.checked_at or status.now)
    conditions = await _all_conditions(management, status, now_ms)
    async for _ in _paced(watch.observe(status, conditions, CHECK_EVERY_S, undecided)):
        pass
    while await read(partial(read_members, members=members)):  # noqa: ASYNC110 -- rests between slices
        await asyncio.sleep(SLICE_REST_S)
    recorded = await read(partial(open_alerts, members=members))
    endings = await _read_in_slices(management, partial(_endings, now_ms=now_ms), watch.absent_members(recorded))
    ops = [op async for change in _paced(watch.changes(status, recorded, dict(endings))) for op in change]
    for start in range(0, len(ops), OPS_PER_COMMAND):
        if management.owner.epoch == epoch:
            await management.owner.submit_all(ops[start : start + OPS_PER_COMMAND])


def _undecided(management: Management, status: StatusForm) -> set[str]:
    """Return the conditions whose absence from this status proves nothing."""
    undecided = {"stranded", "long_wait", "calendar_ending"} if status.survey is None else set()
    if not management.failures.is_complete:
        undecided |= {"task_failing", "worker_failing"}
    if status.clock != "ok":  # a wrong clock would make these expire
        undecided |= {"task_failing", "retries_failing", "jobs_interrupted", "pause_overdue", "late"}
    if any(each.is_serving is None for each in status.consoles):
        undecided |= {"no_console", "console_down"}
    if any(each.certificate_days is None for each in status.consoles):
        undecided.add("console_certificate")
    return undecided


async def _all_conditions(management: Management, status: StatusForm, now_ms: int) -> list[Condition]:
    """Return the conditions of a status that lists no schedules, and those of every schedule and task that may page."""
    groups = await management.node.read(lambda db: list(outstanding.groups(db, None)))
    describe = partial(
        group_forms, now_ms=now_ms, is_running=management.owner.is_still_running, version=status.cluster_version
    )
    described = await _read_in_slices(management, describe, groups)
    status = replace(status, outstanding_groups=described, late=await _late_groups(management, status, now_ms))
    conditions = find_conditions(status)
    present = {each.key for each in conditions}

    def unhealthy(db: sqlite3.Connection, ids: Sequence[str]) -> list[Condition]:
        return find_of_type(
            "unhealthy_schedules", replace(status, troubled=[*troubled_forms(db, ids, now_ms)]), present
        )

    def overdue(_: sqlite3.Connection, paused: Sequence[PausedForm]) -> list[Condition]:
        return find_of_type("pause_overdue", replace(status, paused=list(paused)), present)

    suspects = await management.node.read(partial(find_suspects, namespaces=None, now_ms=now_ms))
    conditions += await _read_in_slices(management, unhealthy, suspects)
    if any(each.upstream_problem == "unhealthy" for each in described) or any(each.upstream for each in status.late):
        # Their cause was not among the conditions when they were first found.
        present |= {each.key for each in conditions}
        others = [each for each in conditions if each.name not in REQUIRED_WORK]
        conditions = others + [each for name in sorted(REQUIRED_WORK) for each in find_of_type(name, status, present)]
    if Feature.LATE_WORK.is_in(status.cluster_version):
        spans = dict(await _read_in_slices(management, _late_spans, groups))
        conditions = [_with_late_span(each, spans) if each.name == "outstanding" else each for each in conditions]
    version = status.cluster_version
    paused = await management.node.read(lambda db: list(paused_forms(db, None, now_ms, version, is_overdue=True)))
    return conditions + await _read_in_slices(management, overdue, paused)


async def _late_groups(management: Management, status: StatusForm, now_ms: int) -> list[LateGroupForm]:
    def describe(db: sqlite3.Connection, suspects: Sequence[late_search.Suspect]) -> Iterable[LateGroupForm]:
        fleet = management.owner.fleet(queries.drained_workers(db))
        return late_work.late_forms(db, suspects, now_ms, fleet.diagnose, status.cluster_version)

    suspects = await management.node.read(lambda db: late_work.find_suspects(db, status, None, now_ms))
    return await _read_in_slices(management, describe, suspects)


def _late_spans(
    db: sqlite3.Connection, groups: Sequence[outstanding.Group]
) -> Iterable[tuple[tuple[str, ...], LateSpan]]:
    """Yield the namespace, work and stage of each outstanding group whose newest occurrence was late, and when."""
    for group in groups:
        newest = outstanding.newest(db, group)
        if newest is not None and (span := late_search.late_span_ms(db, newest[1])) is not None:
            yield (group.namespace, group.work, group.stage), LateSpan(*span)


def _with_late_span(condition: Condition, spans: Mapping[tuple[str, ...], LateSpan]) -> Condition:
    finding = condition.finding
    work = finding.schedule_id or f"{outstanding.TASK_PREFIX}{finding.subject}"
    span = spans.get((finding.namespace, work, finding.part))
    return condition._replace(finding=dataclasses.replace(finding, was_late=span))


async def _paced(steps: Iterable[T]) -> AsyncIterator[T]:
    for n, step in enumerate(steps, 1):
        yield step
        if n % STEPS_PER_SLICE == 0:
            await asyncio.sleep(SLICE_REST_S)


async def _read_in_slices(
    management: Management, query: Callable[[sqlite3.Connection, Sequence[T]], Iterable[R]], items: Sequence[T]
) -> list[R]:
    """Apply a query to every item, resting between slices so that a mass failure does not slow the owner."""
    found: list[R] = []
    read = management.reader(_READER).read
    for start in range(0, len(items), ROWS_PER_READ):
        if start and start % SLICE_ROWS == 0:
            await asyncio.sleep(SLICE_REST_S)
        await read(lambda db: found.extend(query(db, items[start : start + ROWS_PER_READ])))  # noqa: B023 -- awaited at once
    return found


def _endings(db: sqlite3.Connection, members: Sequence[AlertMember], now_ms: int) -> list[tuple[AlertMember, Ending]]:
    found = []
    for member in members:
        ending = find_ending(db, member, now_ms)
        # The attester is about to say what became of the work, and `stopped` would leave a pager's incident open.
        is_premature = ending == "stopped" and is_under_review(queries.attempts(db, member.example), now_ms)
        if ending is not None and not is_premature:
            found.append((member, ending))
    return found
