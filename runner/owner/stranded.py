"""Counts the work that cannot start, by cause, for `status`, the metrics and notifications.

Each job has its own arguments, so no index can count those that the workers reject. The owner therefore surveys all
waiting work in slices, and `status` surveys a small cluster itself. Jobs that are not yet due can number millions, so
beyond the first slice they have a survey of their own, which does not hold up the other. The main survey still
sees one of each task and pool, and counts those whose task or pool no worker has, for up to `MAX_COUNTING_SLICES`.
Any other count of jobs comes from the slower survey, and is marked as an estimate.
"""

import sqlite3
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from math import inf
from typing import Final, NamedTuple

from fencepost.models.status.cluster import StrandedCause
from fencepost.runner.checkpoint.apply.rerun.follow_edit import edited_target
from fencepost.runner.checkpoint.ops.attempt_ops import FollowEdit
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import RequireByTask
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.runs.throttles import Throttles
from fencepost.runner.checkpoint.tables.runs.waiting import (
    FAILED_STARTS,
    FUTURE_JOBS,
    START,
    JobKey,
    Position,
    Waiting,
    count_later_jobs,
    read_soonest_by_need,
    read_waiting,
)
from fencepost.runner.ids import is_job
from fencepost.runner.owner.task_settings import required_changes
from fencepost.runner.schedule_spec import LATENESS_MS
from fencepost.runner.workers.fleet import Fleet
from fencepost.runner.workers.task_fit import TargetProblem
from fencepost.worker.protocol import TaskTarget, WebhookTarget
from fencepost.worker.protocol.kinds import kind_of

SLICE_ROWS: Final = 500
SLICE_KEYS: Final = 2_000
"""Jobs that a slice counts without decoding them. SQLite may still look up each row."""
MAX_COUNTING_SLICES: Final = 10
SLICE_INTERVAL_S: Final = 0.2
FAST_SLICES: Final = 10
SLOW_SLICE_INTERVAL_S: Final = 1.0
"""After `FAST_SLICES`. A slice takes up to 35 ms, so a survey of any length then uses a few percent of a core."""
MIN_REST_S: Final = 5.0
"""Between surveys."""
MAX_FRESH_SCHEDULES: Final = 20
"""With more, a status uses the last survey. Reading this many again costs about as much as the rest of a status."""
LONG_WAIT_MS: Final = LATENESS_MS
MAX_SUBJECTS: Final = 20
"""Groups per namespace. Further work is counted by cause alone, under the subject `OTHERS`."""
OTHERS: Final = "*"
MAX_NAMED: Final = 100
_OF_RUNS: Final = frozenset[StrandedCause]({"not_started", "slots"})
"""Causes that the workers' polls do not show."""
_OF_NEEDS: Final = frozenset[StrandedCause]({"task", "pool"})
"""Causes that all jobs of a namespace, pool and task share."""


class GroupKey(NamedTuple):
    """Identifies a `StrandedGroup`; `cause` and `subject` are those of its `TargetProblem`."""

    namespace: str
    cause: StrandedCause
    subject: str


@dataclass(slots=True)
class StrandedGroup:
    """The work of one namespace that cannot start for one reason.

    Attributes:
        example: the first that was found, which `message` describes.
        uncalled: name and problem of the first schedules, and the first Pending job, whose task no worker can call.
        since_ms: when the oldest run became ready.
        is_estimate: its jobs that are not yet due were counted only in part, or by the slower survey.
    """

    example: Waiting
    message: str
    counts: Counter[str] = field(default_factory=Counter)
    uncalled: list[tuple[str, TargetProblem]] = field(default_factory=list)
    since_ms: int | None = None
    is_estimate: bool = False

    def add(self, work: Waiting, problem: TargetProblem, ready_ms: int | None) -> None:
        self.counts[work.what] += 1
        if isinstance(work.target, TaskTarget) and problem.cause not in _OF_RUNS and len(self.uncalled) < MAX_NAMED:
            has_job = bool(self.uncalled) and is_job(self.uncalled[-1][0])
            if work.what == "schedule" or (work.what == "run" and is_job(work.name) and not has_job):
                self.uncalled.append((work.name, problem))
        if ready_ms is not None:
            self.since_ms = min(ready_ms, self.since_ms or ready_ms)


@dataclass(slots=True)
class Survey:
    """One pass over the waiting work.

    Attributes:
        earlier_turns: the previous survey's `turns`.
        turns: since when each queued run has had its schedule's overlap slot, and room under its pool's throttle.
            The checkpoint does not store this.
        position: where to continue; None once complete.
        has_more_jobs: it stopped after the first slice of jobs that are not yet due.
        saw_every_task: beyond that slice, it saw a job of each task and pool.
        ready_since_ms: by namespace and pool, when the oldest run became ready.
        ready_runs: by namespace, pool and any endpoint, the ready runs that more workers would start.
        calendars: the number of schedules by the last date, namespace and name of a calendar that they will outlast.
    """

    earlier_turns: Mapping[str, int]
    turns: dict[str, int] = field(default_factory=dict)
    groups: dict[GroupKey, StrandedGroup] = field(default_factory=dict)
    position: Position | None = START
    slices: int = 0
    schedules: int = 0
    has_more_jobs: bool = False
    saw_every_task: bool = False
    ready_since_ms: dict[tuple[str, str], int] = field(default_factory=dict)
    ready_runs: Counter[tuple[str, str, str | None]] = field(default_factory=Counter)
    calendars: Counter[tuple[str, str, str]] = field(default_factory=Counter)
    _subjects: Counter[str] = field(default_factory=Counter)
    _counting_slices: int = 0
    _uncounted: list[tuple[JobKey, Waiting, TargetProblem]] = field(default_factory=list)

    def advance(self, db: sqlite3.Connection, fleet: Fleet, now_ms: int, *, all_jobs: bool = False) -> list[Waiting]:
        """Count the next slice, and return the work in it."""
        assert self.position is not None, "the survey is complete"
        found: list[Waiting] = []
        if not self.has_more_jobs:
            is_last = self.position >= FUTURE_JOBS and not all_jobs
            found, self.position = read_waiting(db, self.position, SLICE_ROWS, now_ms)
            if is_last and self.position is not None:
                found += self._sample_later_jobs(db, fleet, self.position)
        self.slices += 1
        self.schedules += sum(work.what == "schedule" for work in found)
        frozen, throttles = queries.head(db).frozen, Throttles.as_stored(db)
        for work in found:
            worker_problem = _worker_problem(work, fleet)
            ready_ms = None if frozen else self._ready_ms(work, now_ms, throttles)
            if ready_ms is not None:
                scope = work.namespace, work.pool
                self.ready_since_ms[scope] = min(ready_ms, self.ready_since_ms.get(scope, ready_ms))
                self._count_if_startable(work, fleet, has_fitting_worker=worker_problem is None)
            for name, last_date in work.calendar_ends:
                self.calendars[last_date, work.namespace, name] += 1
            if (problem := worker_problem or _run_problem(work, ready_ms, now_ms)) is not None:
                self._group(work, problem).add(work, problem, ready_ms)
        if self.has_more_jobs:
            self._count_later_jobs(db)
        return found

    def _count_if_startable(self, work: Waiting, fleet: Fleet, *, has_fitting_worker: bool) -> None:
        """Count a ready run, unless its pool has workers and none fits it: more of the same would not help."""
        has_workers = fleet.diagnose(None, work.pool, work.namespace) is None
        if has_fitting_worker or not has_workers:
            endpoint = work.target.endpoint if isinstance(work.target, WebhookTarget) else None
            self.ready_runs[work.namespace, work.pool, endpoint] += 1

    def _sample_later_jobs(self, db: sqlite3.Connection, fleet: Fleet, after: Position) -> list[Waiting]:
        """Return a job of each task and pool that has none up to `after`, and note which of the rest to count."""
        soonest, self.saw_every_task = read_soonest_by_need(db, SLICE_ROWS)
        self.has_more_jobs = True
        for key, work in soonest.items():
            if (problem := _worker_problem(work, fleet)) is not None and problem.cause in _OF_NEEDS:
                self._uncounted.append((max(key, (key[0], *after[1:])), work, problem))
        return [work for key, work in soonest.items() if key[1:] > after[1:]]

    def _count_later_jobs(self, db: sqlite3.Connection) -> None:
        """Count up to `SLICE_KEYS` jobs of `_uncounted`, by tasks in turn, and complete the survey after the last slice."""
        self._counting_slices += 1
        left = SLICE_KEYS
        while self._uncounted and left:
            after, work, problem = self._uncounted.pop(0)
            count, rest = count_later_jobs(db, after, left)
            if count:
                self._group(work, problem).counts["job"] += count
            if rest is not None:
                self._uncounted.append((rest, work, problem))
            left -= count
        if not self._uncounted or self._counting_slices == MAX_COUNTING_SLICES:
            self.position = None
            for _, work, problem in self._uncounted:
                self._group(work, problem).is_estimate = True

    def has_counted_jobs(self, key: GroupKey) -> bool:
        """Return whether it has counted all of a group's jobs that are not yet due, which may be none."""
        is_partial = self.position is not None or (key in self.groups and self.groups[key].is_estimate)
        return not is_partial and (not self.has_more_jobs or (self.saw_every_task and key.cause in _OF_NEEDS))

    def _ready_ms(self, work: Waiting, now_ms: int, throttles: Throttles) -> int | None:
        if work.run_id is None or work.ready_ms is None or work.ready_ms > now_ms:
            return None
        is_throttled = work.pool in throttles.by_pool
        if is_throttled and throttles.holds_back(work.run_id, work.pool, work.namespace, work.group):
            return None  # more workers would not start it
        if not (work.was_queued or is_throttled):
            return work.ready_ms
        self.turns[work.run_id] = self.earlier_turns.get(work.run_id, now_ms)
        return max(work.ready_ms, self.turns[work.run_id])

    def _group(self, work: Waiting, problem: TargetProblem) -> StrandedGroup:
        key = GroupKey(work.namespace, problem.cause, problem.subject)
        if key not in self.groups and self._subjects[key.namespace] >= MAX_SUBJECTS:
            key = key._replace(subject=OTHERS)
        if key not in self.groups:
            self._subjects[key.namespace] += 1
            self.groups[key] = StrandedGroup(work, problem.message)
        return self.groups[key]


@dataclass(slots=True, eq=False)
class _Series:
    """Surveys that follow one another, with rests between them.

    Attributes:
        latest: the last complete survey.
        next_s: served time of the next slice.
    """

    latest: Survey | None = None
    current: Survey | None = None
    next_s: float = 0.0

    def record_slice(self, survey: Survey, served_s: float) -> None:
        interval_s = SLICE_INTERVAL_S if survey.slices < FAST_SLICES else SLOW_SLICE_INTERVAL_S
        self.current, self.next_s = survey, served_s + interval_s
        if survey.position is None:
            self.latest, self.current = survey, None
            self.next_s = served_s + MIN_REST_S


@dataclass(slots=True, eq=False)
class StrandedWatch:
    """Paces the owner's surveys and keeps the last results."""

    _main: _Series = field(default_factory=_Series)
    _jobs: _Series | None = None

    @property
    def latest(self) -> Survey | None:
        """The last complete survey."""
        return self._main.latest

    @property
    def next_s(self) -> float:
        """The served time of the next slice."""
        return min(self._main.next_s, inf if self._jobs is None else self._jobs.next_s)

    def advance(
        self, db: sqlite3.Connection, fleet: Fleet, now_ms: int, served_s: float, version: int
    ) -> list[FollowEdit | RequireByTask]:
        """Survey one slice and schedule the next; return the operations that free its stranded runs, or make work required."""
        if self._jobs is not None and served_s < self._main.next_s:
            survey = self._jobs.current or Survey({}, position=FUTURE_JOBS)
            survey.advance(db, fleet, now_ms, all_jobs=True)
            self._jobs.record_slice(survey, served_s)
            return []
        survey = self._main.current or self._new_survey()
        found = survey.advance(db, fleet, now_ms)
        self._main.record_slice(survey, served_s)
        if survey.position is None:
            self._jobs = (self._jobs or _Series()) if survey.has_more_jobs else None
        following = [op for work in found if (op := _follow_edit(db, work, fleet, version)) is not None]
        required = required_changes(db, found, fleet) if Feature.REQUIRED_BY_TASK.is_in(version) else ()
        return [*following, *required]

    def expedite(self, served_s: float) -> None:
        """Survey again now, because a schedule was edited, unless that takes more than one slice."""
        if self._main.current is None and (self.latest is None or self.latest.slices == 1):
            self._main.next_s = min(self._main.next_s, max(served_s, self._main.next_s - MIN_REST_S + SLICE_INTERVAL_S))

    def wait_s(self, served_s: float) -> float | None:
        """Return the time until the next slice of a survey in progress."""
        is_resting = all(each is None or each.current is None for each in (self._main, self._jobs))
        return None if is_resting else max(self.next_s - served_s, 0.01)

    def groups(self, db: sqlite3.Connection, fleet: Fleet, now_ms: int) -> dict[GroupKey, StrandedGroup]:
        """Return what cannot start now, reading at most one slice; nothing until all workers have had time to poll.

        If there is more, or there are many schedules, the counts are those of the last survey, or of as much as
        the first one has covered.
        """
        if not fleet.complete:
            return {}
        survey = self.latest
        if survey is None or (survey.slices == 1 and survey.schedules <= MAX_FRESH_SCHEDULES):
            survey = self._main.current  # if there is one, a slice is not enough
            if survey is None:
                survey = self._new_survey()
                survey.advance(db, fleet, now_ms)
        groups, of_jobs = dict(survey.groups), self._jobs and (self._jobs.latest or self._jobs.current)
        for key, jobs in of_jobs.groups.items() if of_jobs else ():  # both surveys count the soonest jobs
            if survey.has_counted_jobs(key):
                continue
            if key in groups:
                groups[key] = replace(groups[key], counts=groups[key].counts | jobs.counts)
            else:
                groups[key] = jobs
        return {
            key: replace(group, is_estimate=group.counts["job"] > 0 and not survey.has_counted_jobs(key))
            for key, group in sorted(groups.items())
            if key.cause in _OF_RUNS or _worker_problem(group.example, fleet) is not None
        }

    def _new_survey(self) -> Survey:
        return Survey({} if self.latest is None else self.latest.turns)


def _follow_edit(db: sqlite3.Connection, work: Waiting, fleet: Fleet, version: int) -> FollowEdit | None:
    """Return the operation for a run that no worker fits, if one fits its schedule's edited definition.

    Until one does, the run keeps its call: the old workers may only be restarting.
    """
    if work.run_id is None or is_job(work.name) or _worker_problem(work, fleet) is None:
        return None
    run = queries.run(db, work.run_id)
    schedule = None if run is None else queries.schedule(db, run.schedule_id)
    if run is None or schedule is None or (target := edited_target(db, run, schedule, version)) is None:
        return None
    problem = fleet.diagnose(target, schedule.spec.pool, run.namespace)
    return None if problem is not None and problem.waits else FollowEdit(run.run_id, schedule.definition_revision)


def _worker_problem(work: Waiting, fleet: Fleet) -> TargetProblem | None:
    problem = fleet.diagnose(work.target, work.pool, work.namespace)
    return problem if problem is not None and problem.waits and not (problem.refused and work.lacks_params) else None


def _run_problem(work: Waiting, ready_ms: int | None, now_ms: int) -> TargetProblem | None:
    """Return why a run does not start although a worker fits it.

    The message omits the worker's error text, which only callers with the permission for `show` may read.
    """
    if work.failed_on is not None:
        subject = work.target.task if isinstance(work.target, TaskTarget) else kind_of(work.target)
        failure = f"the last {FAILED_STARTS} attempts failed before the work began, most recently on {work.failed_on}"
        return TargetProblem("not_started", subject, f"{failure}; `fencepost show {work.run_id}` has the error")
    if ready_ms is not None and now_ms - ready_ms >= LONG_WAIT_MS:
        message = f"waiting for a free slot in pool {work.pool}; `fencepost show {work.run_id}` names the limit"
        return TargetProblem("slots", work.pool, message)
    return None
