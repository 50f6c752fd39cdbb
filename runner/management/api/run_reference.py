"""Resolves a run from its id, a suffix of its id, or a schedule name, which selects the latest run."""

import re
import sqlite3
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.runner.checkpoint.records import Run, RunState
from fencepost.runner.checkpoint.states.run import TERMINAL
from fencepost.runner.checkpoint.tables import jobs, queries
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp, is_job, job_id, job_name
from fencepost.runner.management.api.permissions import may_access, visible_schedule
from fencepost.runner.management.api.request_kinds import DiagnoseTarget, Read, Steps

ID_SUFFIX: Final = re.compile(r"[0-9a-f-]{8,35}")
BATCH_SIZE: Final = 5_000  # ids per step; about 2 ms
MAX_LISTED: Final = 10

Query = Callable[[sqlite3.Connection, str], object]
"""Builds the response for a run id, or raises a 404."""
DiagnosingQuery = Callable[[sqlite3.Connection, str, DiagnoseTarget, int], object]
"""A `Query` that also receives `DiagnoseTarget` and the cluster version."""


def resolve_run(reference: str, principal: Principal, answer: DiagnosingQuery) -> Read:
    """Return a read that resolves a run reference and passes the id to `answer`.

    A reference is a run ID, a unique ID suffix, or NAMESPACE/NAME for the latest run that was not skipped. The
    name of a one-off job selects its only run, even if skipped.

    Raises:
        Problem: when evaluated: 404 for no visible match, 409 for several.
    """
    namespace, _, name = reference.partition("/")
    # Unlike other names, job IDs are case-sensitive.
    canonical = f"{namespace.lower()}/{job_name(job_id(name))}" if is_job(name) else reference.lower()
    return Read(
        partial(_resolve, reference=canonical, principal=principal, answer=answer),
        needs_diagnosis=True,
        needs_commit=True,
    )


def _resolve(
    db: sqlite3.Connection,
    reference: str,
    principal: Principal,
    answer: DiagnosingQuery,
    diagnose: DiagnoseTarget,
    commit: Commit,
) -> object:
    """Call `answer` for a run id, an id suffix or the latest run of NAMESPACE/NAME; raise 404 if that has none."""

    def answer_for(db: sqlite3.Connection, run_id: str) -> object:
        """Call `answer` for the resolved run ID, supplying `diagnose`."""
        return answer(db, run_id, diagnose, commit.version)

    namespace, slash, name = reference.partition("/")
    if slash:
        schedule = visible_schedule(db, principal, (namespace, name))
        latest = queries.latest_run_id(db, schedule.schedule_id)
        if latest is None and (job := jobs.by_name(db, namespace, name)) is not None:
            skipped = queries.run(db, job.run_id(queries.head(db).cluster_id))
            latest = None if skipped is None else skipped.run_id
        if latest is None:
            detail = f"No run of {reference} is retained; `fencepost why {reference}` explains its occurrences."
            if is_job(name):
                detail = f"{reference} has no run; `fencepost jobs` shows its state."
            raise Problem(404, "Not Found", detail, "not_done")
        return answer_for(db, latest)
    if queries.run(db, reference) is not None or ID_SUFFIX.fullmatch(reference) is None:
        return answer_for(db, reference)
    return _SuffixSearch(db, reference, principal, answer_for).scan_next_batch(db)


class _SuffixSearch:
    """Scans all run ids for a suffix, yielding regularly. A suffix index would slow down every run."""

    def __init__(self, db: sqlite3.Connection, suffix: str, principal: Principal, answer: Query) -> None:
        """Scan the few unfinished runs first, so that none is missed by finishing during the search."""
        self._suffix, self._principal, self._answer = suffix, principal, answer
        self._matches: set[str] = set()
        self._remaining_states = [state for state in RunState if state in TERMINAL]
        self._before: str | None = None
        for state in RunState:
            if state not in TERMINAL:
                self._add_suffix_matches(queries.run_ids(db, state))

    def scan_next_batch(self, db: sqlite3.Connection) -> object:
        """Scan the next batch of finished runs; return the next step or the response."""
        ids = queries.run_ids(db, self._remaining_states[0], before=self._before, limit=BATCH_SIZE)
        self._add_suffix_matches(ids)
        self._before = ids[-1] if len(ids) == BATCH_SIZE else None
        if self._before is None:
            self._remaining_states.pop(0)
        return self._continue_search() if self._remaining_states else self._answer_match(db)

    def _add_suffix_matches(self, ids: Iterable[str]) -> None:
        """Add the run IDs that end with the suffix to `_matches`, without checking their visibility."""
        self._matches.update(each for each in ids if each.endswith(self._suffix))

    def _continue_search(self) -> Steps[Read]:
        """Yield to the event loop once, then return the read that scans the next batch."""
        yield  # to the event loop
        return Read(self.scan_next_batch)

    def _answer_match(self, db: sqlite3.Connection) -> object:
        """Answer for the only visible match, or for the suffix itself if there is none; raise 409 if ambiguous."""
        runs = [run for each in sorted(self._matches) if (run := queries.run(db, each)) is not None]
        visible = [run for run in runs if may_access(self._principal, run.namespace)]
        if len(visible) <= 1:
            return self._answer(db, visible[0].run_id if visible else self._suffix)
        named = "; ".join(map(_describe_run, visible[:MAX_LISTED]))
        more = f"; and {len(visible) - MAX_LISTED} more" if len(visible) > MAX_LISTED else ""
        detail = f"{len(visible)} runs end in {self._suffix}: {named}{more}. Give more digits."
        raise Problem(409, "Conflict", detail, "not_done")


def _describe_run(run: Run) -> str:
    """Return `ID (namespace/schedule, time, state)`."""
    at_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    assert at_ms is not None, "a run is planned or triggered"
    return f"{run.run_id} ({run.namespace}/{run.schedule}, {format_timestamp(at_ms)}, {run.state.value})"
