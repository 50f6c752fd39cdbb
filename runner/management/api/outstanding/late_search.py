"""Finds late work. Each schedule or task takes a bounded number of rows, however much of its work is late.

Schedules need no stored deadline: their runs are indexed in order of time, and share one limit. So an edit of
`required` or `required_within` applies at once. One-off jobs that declare `required` are found through `job_deadlines`.
Those that are required by default are too many to store a deadline for each, and are their task's oldest open runs.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from itertools import islice, takewhile
from typing import Final, NamedTuple

from fencepost.runner.calendar import BadExpression
from fencepost.runner.calendar.definition import jittered_starts_ms
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Run, Schedule, SkipRange
from fencepost.runner.checkpoint.states import lateness
from fencepost.runner.checkpoint.states.dependency import Upstream, is_followed
from fencepost.runner.checkpoint.states.outstanding import is_outstanding
from fencepost.runner.checkpoint.tables import queries, slices
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.dependants.required_chains import chains_through, shortest_limit_ms
from fencepost.runner.checkpoint.tables.jobs import job_deadlines, task_counts
from fencepost.runner.checkpoint.tables.outstanding.outstanding_rows import TASK_PREFIX
from fencepost.runner.checkpoint.tables.recovery import time_jumps
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.schedules.busy_schedules import BusyScan
from fencepost.runner.checkpoint.tables.schema import JOB_RUN, JOB_TASK, KEEPS_SCHEDULE_BUSY
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.management.api.outstanding.late_in_freeze import FreezeDeadlines
from fencepost.runner.management.forms import due_times
from fencepost.runner.planning.calendars import stored_timing
from fencepost.runner.schedule_spec import max_lateness_ms

MAX_EXAMINED: Final = 20
"""Runs of one kind, per schedule or task."""
MAX_EARLY: Final = 5
"""How many open runs of each busy schedule are examined for a move to an earlier day."""
MAX_OLD_RUNS: Final = 500
"""How many of a task's oldest jobs in each open state are searched for those that are required by default."""


def _id_bound(at_ms: str) -> str:
    """Return SQL for a text above the IDs of all runs up to a time. Runs that a rewind left ahead may be due too."""
    prefix = f"printf('%08x-%04x~', MAX({at_ms}, 0) >> 16, MAX({at_ms}, 0) & 0xffff)"
    return f"IIF({time_jumps.BEFORE_NOW} = '~', {prefix}, '~')"


_OPEN: Final = "FROM runs INDEXED BY runs_open WHERE ended_ms IS NULL AND beside IN (0, 1) AND apart IN (0, 1)"


def _early_runs(schedule_id: str, due_ms: str) -> str:
    """Return SQL for the runs that `shift` moved to a time up to `due_ms`, but whose IDs have a later time.

    A move keeps the order of occurrences, so the first that fell due is among the first open runs.
    """
    first = f"SELECT run_id, triggered_ms, scheduled_for_ms {_OPEN} AND schedule_id = {schedule_id} LIMIT {MAX_EARLY}"
    return f"SELECT run_id FROM ({first}) WHERE triggered_ms <= {due_ms} AND scheduled_for_ms > {due_ms}"


_MAY_HAVE_OLD_RUN: Final = f"MIN(run_id) < {_id_bound(':now - :shortest')} OR MIN(triggered_ms) <= :now - :shortest"
_OLD_RUNS_OF_LINK: Final = (
    f"SELECT 1 FROM runs INDEXED BY open_runs_of_schedules WHERE {KEEPS_SCHEDULE_BUSY}"
    f" AND schedule_id = link_id AND run_id < {_id_bound(':now - within_ms')}"
)
_SUSPECTS: Final = (
    f"{chains_through()} SELECT DISTINCT namespace, name, required_id FROM chains"
    f" WHERE EXISTS ({_OLD_RUNS_OF_LINK}) OR EXISTS ({_early_runs('link_id', ':now - within_ms')})"
)
_OPEN_STATES: Final = ("Pending", "Active", "Cancelling", "Unknown")
_IS_OLD: Final = f"state = :state AND run_id < {_id_bound(':due')}"
_ANY_OLD_RUN: Final = f"SELECT 1 FROM runs INDEXED BY runs_by_state WHERE {_IS_OLD} LIMIT 1"
_OLD_JOBS: Final = (
    f"SELECT run_id, schedule_id FROM runs INDEXED BY job_runs_by_task WHERE {JOB_RUN}"
    f" AND {JOB_TASK} = :task AND {_IS_OLD} AND ended_ms IS NULL ORDER BY run_id LIMIT {MAX_OLD_RUNS}"
)
_OLD_DEFAULT_JOBS: Final = (
    f"SELECT run_id FROM ({_OLD_JOBS}) AS old WHERE"
    " (SELECT json_extract(spec, '$.required_by_default') FROM schedules WHERE schedule_id = old.schedule_id)"
    f" LIMIT {MAX_EXAMINED}"
)
_EARLY_RUNS: Final = _early_runs(":id", ":due")
_IS_REPEAT: Final = (
    "(IFNULL(backlog, 'delayed') != 'delayed' OR reopened_after > 0 OR outstanding_revision IS NOT NULL)"
)
_OLD_RUNS: Final = f"SELECT run_id {_OPEN} AND schedule_id = :id AND run_id < {_id_bound(':due')}"
_OLDEST_RUNS: Final = f"{_OLD_RUNS} LIMIT {MAX_EXAMINED}"
_FIRST_RUNS: Final = f"{_OLD_RUNS} AND NOT {_IS_REPEAT} LIMIT {MAX_EXAMINED}"
# A repeat that waits for the overlap slot has not had its turn.
_REPEATS: Final = f"{_OLD_RUNS} AND {_IS_REPEAT} AND (beside = 1 OR run_id = :slot) LIMIT {MAX_EXAMINED}"
_TASK_MOVED: Final = (
    f"SELECT MAX(ended_ms) FROM runs INDEXED BY job_runs_by_task WHERE {JOB_RUN} AND {JOB_TASK} = ? AND state = ?"
)
_REWOUND_TO: Final = "SELECT MAX(to_ms) FROM time_jumps WHERE to_ms < from_ms AND from_ms >= ?"


class PossiblyLateWork(NamedTuple):
    """Required work that may be late. `work` is as in `outstanding`: a schedule's ID, or a prefixed task."""

    namespace: str
    work: str


class LateOccurrence(NamedTuple):
    """A late occurrence.

    Attributes:
        late_ms: when it became late.
        run: its own, or the upstream run that it waits for; None if neither has been created.
    """

    late_ms: int
    run: Run | None


class LateWork(NamedTuple):
    """The late occurrences of one schedule, or of the one-off jobs of one task.

    Attributes:
        first: those that were examined, oldest first.
        number: a lower bound if `has_more`.
        latest_ms: when the last that is known became late.
        is_by_default: they are one-off jobs that are required only by default.
    """

    first: list[LateOccurrence]
    number: int
    has_more: bool
    latest_ms: int
    is_by_default: bool = False


def scan_possibly_late_work(
    namespaces: Collection[str] | None, now_ms: int, freeze: FreezeDeadlines, busy: BusyScan | None = None
) -> Sliced[list[PossiblyLateWork]]:
    """Return the schedules by name, and then the tasks, that `find` must examine.

    Args:
        busy: limits the search to its next part. Only the last part includes the work that a freeze holds back,
            and the jobs that are required by default.
    """
    busy = busy or BusyScan()
    db = yield
    values = {"now": now_ms, "shortest": shortest_limit_ms(db)}
    with_old_runs = yield from busy.select(_MAY_HAVE_OLD_RUN, _SUSPECTS, values, namespaces)
    held_back = (yield from freeze.suspects(namespaces, now_ms)) if busy.is_done else []
    schedules = yield from slices.merge(with_old_runs + held_back)
    found: list[PossiblyLateWork] = []
    for batch in slices.batches(schedules.items(), slices.INDEX_SLICE_ROWS):
        found += (PossiblyLateWork(namespace, schedule_id) for (namespace, _), schedule_id in batch)
        yield
    names = (yield from _scan_tasks_with_old_jobs(namespaces, now_ms)) if busy.is_done else set()
    names.update((yield from job_deadlines.scan_overdue_tasks(now_ms)))
    tasks = (PossiblyLateWork(namespace, f"{TASK_PREFIX}{task}") for namespace, task in sorted(names))
    return found + [each for each in tasks if namespaces is None or each.namespace in namespaces]


def _scan_tasks_with_old_jobs(namespaces: Collection[str] | None, now_ms: int) -> Sliced[set[tuple[str, str]]]:
    """Return the namespace and name of each task that has an old, unfinished job that is required by default."""
    db = yield
    values = {"due": now_ms - lateness.DEFAULT_WITHIN_MS}
    # Usually no run is that old, and then no task need be read.
    states = [state for state in _OPEN_STATES if db.execute(_ANY_OLD_RUN, values | {"state": state}).fetchone()]
    found, after = set[tuple[str, str]](), ""
    while states and (name := task_counts.next_task(db, after, namespaces)) is not None:
        if any(db.execute(_OLD_DEFAULT_JOBS, values | {"task": name, "state": each}).fetchone() for each in states):
            namespace, _, task = name.partition("/")
            found.add((namespace, task))
        after = name
        db = yield
    return found


def find(db: sqlite3.Connection, suspect: PossiblyLateWork, now_ms: int) -> LateWork | None:
    """Return a suspect's late occurrences, or None if it has none."""
    if suspect.work.startswith(TASK_PREFIX):
        namespace, task = suspect.namespace, suspect.work.removeprefix(TASK_PREFIX)
        return _of_task(db, namespace, task, now_ms) or _of_default_jobs(db, namespace, task, now_ms)
    schedule = queries.schedule(db, suspect.work)
    if schedule is None or not schedule.spec.is_required:
        return None
    unfinished = _unfinished_occurrences(db, schedule, now_ms)
    if schedule.spec.is_required_by_default:
        unfinished = _under_default(db, unfinished)
    return _late_among(unfinished, now_ms)


def _late_among(unfinished: Iterable[LateOccurrence], now_ms: int) -> LateWork | None:
    found = [each for each in unfinished if each.late_ms <= now_ms]
    found.sort(key=lambda each: each.late_ms)
    return LateWork(found, len(found), len(found) >= MAX_EXAMINED, found[-1].late_ms) if found else None


def late_span_ms(db: sqlite3.Connection, record: Run | SkipRange) -> tuple[int, int] | None:
    """Return from when and until when a finished or skipped occurrence was late; None if it never was."""
    schedule = queries.schedule_of_record(db, record)
    if isinstance(record, Run):
        late_ms, ended_ms = _start_ms(db, schedule, record) + _allowed_ms(db, schedule, record), record.ended_ms
    else:
        query = "SELECT MAX(at_ms) FROM events WHERE revision = ? AND ordinal = ?"
        ended_ms = db.execute(query, (record.line_revision, record.line_ordinal)).fetchone()[0]
        due_ms = due_times.due_ms(coverage.root_of(db, schedule), record.first_ms)
        late_ms = due_ms + lateness.allowed_ms(schedule.spec, schedule.spec.target)
    return None if ended_ms is None or ended_ms < late_ms else (late_ms, ended_ms)


def _of_task(db: sqlite3.Connection, namespace: str, task: str, now_ms: int) -> LateWork | None:
    number, latest_ms = job_deadlines.count_late(db, namespace, task, now_ms)
    entries = job_deadlines.passed(db, namespace, task, now_ms, MAX_EXAMINED, is_repeat=False)
    found = [LateOccurrence(each.late_ms, _run_of_job(db, each.schedule_id)) for each in entries]
    # Repeats are claimed in order, so the first ones are late if any is.
    repeats = []
    for entry in job_deadlines.passed(db, namespace, task, now_ms, MAX_EXAMINED, is_repeat=True):
        run = _run_of_job(db, entry.schedule_id)
        assert run is not None, "only a run can be repeated"
        late_ms = entry.late_ms - entry.from_ms + _turn_ms(db, run, entry.from_ms)
        if late_ms <= now_ms:
            repeats.append(LateOccurrence(late_ms, run))
    if not (found := sorted(found + repeats, key=lambda each: each.late_ms)):
        return None
    has_more = number == job_deadlines.MAX_COUNTED or len(repeats) == MAX_EXAMINED
    return LateWork(found, number + len(repeats), has_more, max(latest_ms or 0, found[-1].late_ms))


def _of_default_jobs(db: sqlite3.Connection, namespace: str, task: str, now_ms: int) -> LateWork | None:
    """Return those of a task's late jobs that are required only by default."""
    values = {"task": f"{namespace}/{task}", "due": now_ms - lateness.DEFAULT_WITHIN_MS}
    rows = (row for state in _OPEN_STATES for row in db.execute(_OLD_DEFAULT_JOBS, values | {"state": state}))
    unfinished = []
    for run in queries.runs_by_id(db, [run_id for (run_id,) in rows]):
        job = queries.schedule_of_record(db, run)
        unfinished.append(LateOccurrence(_start_ms(db, job, run) + _allowed_ms(db, job, run), run))
    found = _late_among(_under_default(db, unfinished), now_ms)
    return None if found is None else found._replace(is_by_default=True)


def _under_default(db: sqlite3.Connection, unfinished: Iterable[LateOccurrence]) -> Iterator[LateOccurrence]:
    """Leave out what is not late for work that is required only by default.

    A freeze or a hold is a person's decision, and the work gets a new day after it. A webhook is retried until its own
    limits, and is outstanding then.
    """
    if queries.head(db).frozen:
        return
    for late_ms, run in unfinished:
        if run is None or run.is_delivery:
            continue
        schedule = queries.schedule_of_record(db, run)
        if schedule.is_held:
            continue
        released_ms = _before_rewind_ms(db, events.last_release_ms(db, schedule.spec.qualified_name))
        yield LateOccurrence(max(late_ms, released_ms + lateness.DEFAULT_WITHIN_MS), run)


def _run_of_job(db: sqlite3.Connection, schedule_id: str) -> Run | None:
    row = db.execute("SELECT run_id FROM runs WHERE schedule_id = ?", (schedule_id,)).fetchone()
    return None if row is None else queries.run(db, row[0])


def _unfinished_occurrences(db: sqlite3.Connection, schedule: Schedule, now_ms: int) -> Iterator[LateOccurrence]:
    """Yield a schedule's old runs, the upstream runs that it waits for, and the occurrences that a freeze holds back."""
    spec = schedule.spec
    allowed_ms = lateness.allowed_ms(spec, spec.target)
    due_ms = now_ms - (allowed_ms if spec.required_within_s else lateness.DEFAULT_WITHIN_MS)
    for run in _old_runs(db, schedule, due_ms):
        yield LateOccurrence(_start_ms(db, schedule, run) + _allowed_ms(db, schedule, run), run)
    chain = [schedule]
    while _is_running(chain[-1]) and (upstream := coverage.upstream_of(db, chain[-1])) is not None:
        for run in _awaited_runs(db, chain, upstream, due_ms):
            yield LateOccurrence(_start_ms(db, upstream, run) + allowed_ms, run)
        chain.append(upstream)
    if queries.head(db).frozen and _is_running(chain[-1]):
        with suppress(BadExpression):  # it cannot be planned, which is reported as such
            for at_ms in islice(_unplanned_starts_ms(chain[-1], due_ms), MAX_EXAMINED):
                yield LateOccurrence(at_ms + allowed_ms, None)


def _is_running(schedule: Schedule) -> bool:
    """Return whether its occurrences are due. Those of a pause are excused."""
    return schedule.enabled and not schedule.spec.shadow and not schedule.reached_max_runs


def _old_runs(db: sqlite3.Connection, schedule: Schedule, due_ms: int) -> list[Run]:
    values = {"id": schedule.schedule_id, "due": due_ms, "slot": schedule.slot_run_id}
    rows = db.execute(_FIRST_RUNS, values).fetchall()
    if len(rows) < MAX_EXAMINED:  # otherwise the search would pass over any number of them
        rows += db.execute(_REPEATS, values).fetchall()
    rows += db.execute(_EARLY_RUNS, values).fetchall()
    return queries.runs_by_id(db, list(dict.fromkeys(run_id for (run_id,) in rows)))


def _awaited_runs(db: sqlite3.Connection, chain: list[Schedule], upstream: Schedule, due_ms: int) -> list[Run]:
    """Return the old runs of an upstream whose success would start required work at the end of the chain."""

    def is_awaited(run: Run) -> bool:
        return all(_awaits(db, link, run) for link in chain)

    if awaited := [run for run in _old_runs(db, upstream, due_ms) if is_awaited(run)]:
        return awaited
    # The overlap slot may be held by a run that starts no dependant, such as a manual one. If that run hangs, only the
    # first repeat in the queue behind it can report the delay.
    rows = db.execute(_OLDEST_RUNS, {"id": upstream.schedule_id, "due": due_ms})
    queued = queries.runs_by_id(db, [run_id for (run_id,) in rows])
    return list(islice(filter(is_awaited, queued), 1))


def _awaits(db: sqlite3.Connection, dependant: Schedule, run: Run) -> bool:
    """Return whether a success of this run, further up its chain, would start an occurrence that is still owed."""
    if run.scheduled_for_ms is None:
        return False
    success = Upstream(
        run_id=run.run_id, at_ms=run.scheduled_for_ms, succeeded=True, is_backfilled=lateness.is_repeat(run)
    )
    record = queries.run_or_skip_at(db, dependant.schedule_id, run.scheduled_for_ms)
    if record is not None and record.resolution is not None:
        return False
    is_owed = isinstance(record, SkipRange) and (is_outstanding(record) or not dependant.spec.is_required)
    return (record is None or is_owed) and is_followed(dependant, success, VERSION)


def _unplanned_starts_ms(root: Schedule, until_ms: int) -> Iterator[int]:
    for each in takewhile(lambda each: each.due_ms <= until_ms, due_times.unplanned_runs(root)):
        yield each.due_ms + _jitter_ms(root, each.at_ms)


def _allowed_ms(db: sqlite3.Connection, schedule: Schedule, run: Run) -> int:
    is_current = run.digest == schedule.digest
    frozen = None if is_current else queries.verified_target(db, run.schedule_id, run.digest)
    return lateness.allowed_ms(schedule.spec, run.with_timeout(frozen or schedule.spec.target))


def _start_ms(db: sqlite3.Connection, schedule: Schedule, run: Run) -> int:
    """Return the time from which a run's limit counts."""
    if lateness.is_repeat(run):
        return _turn_ms(db, run, _before_rewind_ms(db, events.requested_ms(db, run)))
    root = schedule
    while (upstream := coverage.upstream_of(db, root)) is not None:
        root = upstream
    due_ms = run.triggered_ms or run.scheduled_for_ms or 0
    if run.scheduled_for_ms is not None:
        with suppress(BadExpression):
            due_ms += _jitter_ms(root, run.scheduled_for_ms)
    return _before_rewind_ms(db, max(due_ms, min(schedule.created_ms or 0, run.created_ms)))


def _jitter_ms(root: Schedule, at_ms: int) -> int:
    """Compute an occurrence's jitter again, because a retry replaces the stored start."""
    if not root.spec.jitter_ms:
        return 0
    timing = stored_timing(root)
    return jittered_starts_ms(root.spec, root.schedule_id, timing, max_lateness_ms(root.spec), (at_ms,))[0] - at_ms


def _turn_ms(db: sqlite3.Connection, run: Run, asked_ms: int) -> int:
    if run.ended_ms is not None:
        return asked_ms  # its own end has moved the queue, so its turn is no longer known
    if run.is_job:
        task = f"{run.namespace}/{f'endpoint:{run.endpoint}' if run.is_delivery else run.needs}"
        moved_ms = max(db.execute(_TASK_MOVED, (task, state)).fetchone()[0] or 0 for state in ("Succeeded", "Failed"))
    else:
        moved_ms = db.execute("SELECT turn_ms FROM schedules WHERE schedule_id = ?", (run.schedule_id,)).fetchone()[0]
    attempts = queries.attempts(db, run.run_id)
    first_claim_ms = min((each.claimed_ms for each in attempts if each.n > run.reopened_after), default=None)
    return lateness.turn_ms(asked_ms, moved_ms and _before_rewind_ms(db, moved_ms), first_claim_ms)


def _before_rewind_ms(db: sqlite3.Connection, at_ms: int) -> int:
    """Return a time or, if a clock rewind left it in the future, the time of that rewind."""
    present_ms = time_jumps.present_ms(db)
    if present_ms is None or at_ms <= present_ms:
        return at_ms
    return db.execute(_REWOUND_TO, (at_ms,)).fetchone()[0] or at_ms
