"""Evaluates the conditions on the owner, from the same status that operators see, and submits their notifications.

A check reads the status, updates the conditions of single schedules and tasks (`work_tracker.py`), and *compares* all
conditions with the open alerts. Each part works in short steps, because every schedule can fail at once.
"""

import asyncio
import sqlite3
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from typing import Final, NamedTuple, NoReturn

from fencepost.cluster.errors import NotApplied, OutcomeUnknown
from fencepost.cluster.http.auth import Principal
from fencepost.conditions import find_conditions, health
from fencepost.conditions.definition import Condition
from fencepost.models.status.cluster import StatusForm
from fencepost.runner.authorization import VIEWER
from fencepost.runner.checkpoint.ops.job_ops import TrackJobs
from fencepost.runner.checkpoint.ops.schedule_ops import AlertMember, ConditionChanged, Ending
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.alerts.alert_endings import find_ending
from fencepost.runner.checkpoint.tables.alerts.open_alerts import (
    OpenAlerts,
    all_have_members,
    scan_members,
    scan_open_alerts,
)
from fencepost.runner.checkpoint.tables.jobs import job_deadlines
from fencepost.runner.management.api.alerts.work_conditions import WorkReader, without_job_ids
from fencepost.runner.management.api.alerts.work_tracker import WorkTracker
from fencepost.runner.management.api.recovery.unresolved import UnresolvedSearch
from fencepost.runner.management.api.service import Management
from fencepost.runner.management.api.status.probes import scan_overview
from fencepost.runner.management.api.status.work_account import WorkAccount
from fencepost.runner.management.forms.lost_work import is_under_review
from fencepost.runner.owner.health_watch import HealthOp, HealthWatch
from fencepost.runner.owner.problems import CHECK_EVERY_S, paging_facts, parse_ms, schedule_id_of
from fencepost.runner.owner.rule_alerts import OTHERS, PageDraft

MIN_REST_S: Final = 2.0
"""Between checks, if one takes nearly `CHECK_EVERY_S` or longer."""
TRACKING_S: Final = 4.0
"""After reading schedules for this long, a check goes on with what it has, so that a long outage pages from its start."""
COMPARED_PER_CHECK: Final = 5_000
"""While nothing changes, a comparison of more schedules, tasks and members is followed by so many checks without one."""
SLICES_PER_PART: Final = 8
"""The suspects in so many slices are sorted by name, and queued together."""
STEPS_PER_SLICE: Final = 2_000
SLICE_REST_S: Final = 0.005
ENDINGS_PER_READ: Final = 5
ENDINGS_PER_SLICE: Final = 100
OPS_PER_COMMAND: Final = 20
MEMBERS_PER_COMMAND: Final = 1_000
JOBS_PER_READ: Final = 200
JOB_READS_PER_CHECK: Final = 100
_READER: Final = Principal("conditions", VIEWER)
"""Sees every namespace, but no job output or operator's note, which must not reach a chat."""


async def monitor_conditions(management: Management) -> NoReturn:
    """Check every `CHECK_EVERY_S` while this voter is the owner. Cluster time may stand still, so it is not used."""
    monitor: ConditionMonitor | None = None
    untracked_after: tuple[str, str] | None = None
    took_s = 0.0
    while True:
        await asyncio.sleep(max(CHECK_EVERY_S - took_s, MIN_REST_S))
        began_s = management.clock.mono_s()
        if monitor is not None and monitor.epoch != management.owner.epoch:
            await monitor.close()
            monitor = None
        if monitor is None and (epoch := management.owner.epoch) is not None:
            monitor, untracked_after = ConditionMonitor(management, epoch), ("", "")
        if monitor is not None:
            with suppress(NotApplied, OutcomeUnknown):  # the next check compares with what was recorded
                await monitor.check()
                if untracked_after is not None:
                    untracked_after = await _track_stored_jobs(management, untracked_after)
        took_s = management.clock.mono_s() - began_s


class _Inputs(NamedTuple):
    """Everything but time that decides a comparison."""

    of_status: list[object]
    of_unlisted: list[int]
    stalled_pools: list[str]
    undecided: set[str]
    work_changes: int
    alerts: OpenAlerts


class ConditionMonitor:
    """The checks of one owner."""

    def __init__(self, management: Management, epoch: int) -> None:
        self.epoch = epoch
        self._management = management
        self._reader = management.reader(_READER)
        self._tracker = WorkTracker(epoch)
        self._watch = HealthWatch(management.console_url)
        self._compared_s: float | None = None
        # Those of the last comparison if it left nothing to do, and the checks that may therefore omit theirs.
        self._settled_inputs: _Inputs | None = None
        self._rest = 0

    @property
    def next_due_s(self) -> float:
        """The time from the last check until a problem pages or is over, if nothing changes."""
        return self._watch.next_due_s

    async def check(self) -> None:
        began_s = self._management.clock.mono_s()
        unresolved = UnresolvedSearch(_READER)
        status = await self._reader.scan(scan_overview(self._management, _READER, sys.maxsize, unresolved=unresolved))
        status = without_job_ids(status, "unresolved_hosts", "unknown_required")
        undecided, conditions = _undecided(self._management, status), find_conditions(status)
        now_ms, finds_late_work = parse_ms(status.checked_at or status.now), status.clock in {None, "ok"}
        account = WorkAccount(self._management, _READER, now_ms, finds_late_work, SLICES_PER_PART, is_for_pages=True)
        work = WorkReader(account, status)
        # An alert without members can end only once all work has been examined.
        self._tracker.may_pace = await self._reader.read(all_have_members)
        await self._track_work(work, until_s=began_s + TRACKING_S)
        await _run_paced(self._tracker.release())
        unlisted = await _run_paced(map(work.of_unknown_runs, unresolved.further_required_forms()))
        inputs = _Inputs(
            of_status=[paging_facts(each) for each in conditions if each.notify_after_s is not None],
            of_unlisted=await _run_paced(hash(paging_facts(each)) for each in unlisted),
            stalled_pools=list(health.stalled_pools(status)),
            undecided=undecided.union(self._tracker.undecided),
            work_changes=self._tracker.changes,
            alerts=await self._reader.scan(scan_open_alerts({})),
        )
        if self._rest and inputs == self._settled_inputs and self._elapsed_s(began_s) < self._watch.next_due_s:
            self._rest -= 1
            return
        self._settled_inputs = None
        await self._observe(status, conditions, unlisted, inputs.undecided, began_s)
        ops = await self._compare(status, now_ms)
        if not ops:
            self._settled_inputs = inputs
        for batch in _commands(ops):
            if self._management.owner.epoch == self.epoch:
                await self._management.owner.submit_all(batch)

    async def close(self) -> None:
        await _run_paced(self._watch.forget())
        await _run_paced(self._tracker.forget())

    async def _track_work(self, work: WorkReader, until_s: float) -> None:
        for number, reads in enumerate(self._tracker.rounds(work)):
            if number:
                if self._management.clock.mono_s() >= until_s:
                    return
                await asyncio.sleep(SLICE_REST_S)
            for query in reads:
                await self._reader.read(query)

    def _elapsed_s(self, now_s: float) -> float:
        """Return the time since the last comparison. A timer's error must not leave a problem just short of its delay."""
        since_s = 0.0 if self._compared_s is None else round(now_s - self._compared_s, 1)
        return max(since_s, CHECK_EVERY_S)

    async def _observe(
        self,
        status: StatusForm,
        conditions: Sequence[Condition],
        unlisted: Sequence[Condition],
        undecided: set[str],
        began_s: float,
    ) -> None:
        elapsed_s, self._compared_s = self._elapsed_s(began_s), began_s
        of_work = chain(unlisted, self._tracker.conditions())
        await _run_paced(self._watch.observe(status, conditions, of_work, elapsed_s, undecided))

    async def _compare(self, status: StatusForm, now_ms: int) -> list[HealthOp]:
        """Return the operations that bring the open alerts into line with the problems."""
        members = await self._reader.scan(scan_members())
        recorded = await self._reader.scan(scan_open_alerts(members))
        self._rest = (len(self._tracker) + sum(map(len, members.values()))) // COMPARED_PER_CHECK
        absent = await _run_paced(map(self._unless_pending, self._watch.absent_members(recorded)))
        endings = await self._read_endings(absent, now_ms)
        ops: list[HealthOp] = []
        for change in await _run_paced(self._watch.changes(status, recorded, endings)):
            for op in change:
                ops.append(await self._finish(op) if isinstance(op, PageDraft) else op)  # noqa: PERF401 -- awaits
        return ops

    def _unless_pending(self, member: AlertMember | None) -> AlertMember | None:
        """Return None for a member whose problem may be absent only because its schedule is in a backlog."""
        return None if member is None or self._tracker.is_pending(schedule_id_of(member.problem)) else member

    async def _read_endings(self, members: Sequence[AlertMember], now_ms: int) -> dict[AlertMember, Ending]:
        endings: dict[AlertMember, Ending] = {}
        for number, part in enumerate(slices.batches(members, ENDINGS_PER_SLICE)):
            if number:
                await asyncio.sleep(SLICE_REST_S)
            for batch in slices.batches(part, ENDINGS_PER_READ):
                endings.update(await self._reader.read(partial(_endings, members=batch, now_ms=now_ms)))
        return endings

    async def _finish(self, page: PageDraft) -> HealthOp:
        if page.contents is not None and page.op.subject.startswith(OTHERS):
            page.contents.is_partial = self._tracker.may_find_more(page.contents.first.problem, page.op.namespace)
        return await self._reader.run_budgeted(page.finish)


async def _track_stored_jobs(management: Management, after: tuple[str, str]) -> tuple[str, str] | None:
    """Have deadlines stored for the next required jobs that predate them. Return the name to go on from, or None."""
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


def _undecided(management: Management, status: StatusForm) -> set[str]:
    """Return the conditions whose absence from this status proves nothing."""
    undecided = {"stranded", "long_wait", "calendar_ending", "never_applied"} if status.survey is None else set()
    if not management.failures.found.is_complete:
        undecided |= {"task_failing", "worker_failing"}
    if status.clock != "ok":  # a wrong clock would make these expire
        undecided |= {"task_failing", "retries_failing", "jobs_interrupted", "pause_overdue", "late"}
    if any(each.is_serving is None for each in status.consoles):
        undecided |= {"no_console", "console_down"}
    if any(each.certificate_days is None for each in status.consoles):
        undecided.add("console_certificate")
    return undecided


def _commands(ops: Iterable[HealthOp]) -> Iterator[list[HealthOp]]:
    """Split operations into commands that apply quickly. Each member of an alert is a row to write."""
    command, members = list[HealthOp](), 0
    for op in ops:
        command.append(op)
        if isinstance(op, ConditionChanged) and op.update:
            members += len(op.update.members) + len(op.paged_daily or ())
        if len(command) == OPS_PER_COMMAND or members >= MEMBERS_PER_COMMAND:
            yield command
            command, members = [], 0
    if command:
        yield command


async def _run_paced[T](steps: Iterable[T | None]) -> list[T]:
    """Take all steps, with rests in between, and return the results that are not empty."""
    results: list[T] = []
    for batch in slices.batches(steps, STEPS_PER_SLICE):
        results += filter(None, batch)
        if len(batch) == STEPS_PER_SLICE:
            await asyncio.sleep(SLICE_REST_S)
    return results


def _endings(db: sqlite3.Connection, members: Sequence[AlertMember], now_ms: int) -> list[tuple[AlertMember, Ending]]:
    found = []
    for member in members:
        ending = find_ending(db, member, now_ms)
        # The attester is about to say what became of the work, and `stopped` would leave a pager's incident open.
        is_premature = ending == "stopped" and is_under_review(queries.attempts(db, member.example), now_ms)
        if ending is not None and not is_premature:
            found.append((member, ending))
    return found
