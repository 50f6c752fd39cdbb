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
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import instant_text, is_job, job_id, job_name
from fencepost.runner.management.api.permissions import may_access, visible_schedule
from fencepost.runner.management.api.request_kinds import Calls, Read, Steps

ENDING: Final = re.compile(r"[0-9a-f-]{8,35}")
AT_ONCE: Final = 5_000  # ids per step; about 2 ms
MOST_NAMED: Final = 10

Query = Callable[[sqlite3.Connection, str], object]
"""Builds the response for a run id, or raises a 404."""
CallsQuery = Callable[[sqlite3.Connection, str, Calls], object]
"""A `Query` that also receives `Calls`."""


def resolve_run(named: str, principal: Principal, answer: CallsQuery) -> Read:
    """Return a read that resolves a run reference and passes the id to `answer`.

    Raises:
        Problem: when evaluated: 404 for no visible match, 409 for several.
    """
    namespace, _, name = named.partition("/")
    # Unlike other names, job IDs are case-sensitive.
    canonical = f"{namespace.lower()}/{job_name(job_id(name))}" if is_job(name) else named.lower()
    return Read(partial(_resolve, named=canonical, principal=principal, answer=answer), of_calls=True)


def _resolve(db: sqlite3.Connection, named: str, principal: Principal, answer: CallsQuery, calls: Calls) -> object:
    """Call `answer` for a run id, an id suffix or the latest run of NAMESPACE/NAME; raise 404 if that has none."""

    def answered(db: sqlite3.Connection, run_id: str) -> object:
        """Call `answer` for the resolved run ID, supplying `calls`."""
        return answer(db, run_id, calls)

    namespace, slash, name = named.partition("/")
    if slash:
        schedule = visible_schedule(db, principal, (namespace, name))
        latest = queries.latest_run(db, schedule.schedule_id)
        if latest is None:
            detail = f"No run of {named} is retained; `fencepost why {named}` explains its occurrences."
            if is_job(name):
                detail = f"{named} has no run; `fencepost jobs` shows its state."
            raise Problem(404, "Not Found", detail, "not_done")
        return answered(db, latest)
    if queries.run(db, named) is not None or ENDING.fullmatch(named) is None:
        return answered(db, named)
    return _Search(db, named, principal, answered).look(db)


class _Search:
    """Scans all run ids for a suffix, in steps. A suffix index would slow down every run."""

    def __init__(self, db: sqlite3.Connection, ending: str, principal: Principal, answer: Query) -> None:
        """Scan the few unfinished runs first, so that none is missed by finishing during the search."""
        self._suffix, self._principal, self._answer = ending, principal, answer
        self._matches: set[str] = set()
        self._left = [state for state in RunState if state in TERMINAL]
        self._before: str | None = None
        for state in RunState:
            if state not in TERMINAL:
                self._add_suffix_matches(queries.run_ids(db, state))

    def look(self, db: sqlite3.Connection) -> object:
        """Scan the next batch of finished runs; return the next step or the response."""
        ids = queries.run_ids(db, self._left[0], before=self._before, limit=AT_ONCE)
        self._add_suffix_matches(ids)
        self._before = ids[-1] if len(ids) == AT_ONCE else None
        if self._before is None:
            self._left.pop(0)
        return self._continue_search() if self._left else self._answer_match(db)

    def _add_suffix_matches(self, ids: Iterable[str]) -> None:
        self._matches.update(each for each in ids if each.endswith(self._suffix))

    def _continue_search(self) -> Steps[Read]:
        """Pause for one step, then return the read that continues the search."""
        yield  # to the event loop
        return Read(self.look)

    def _answer_match(self, db: sqlite3.Connection) -> object:
        """Answer for the only visible match, or for the suffix itself if there is none; raise 409 if ambiguous."""
        runs = [run for each in sorted(self._matches) if (run := queries.run(db, each)) is not None]
        seen = [run for run in runs if may_access(self._principal, run.namespace)]
        if len(seen) <= 1:
            return self._answer(db, seen[0].run_id if seen else self._suffix)
        named = "; ".join(map(_describe_run, seen[:MOST_NAMED]))
        more = f"; and {len(seen) - MOST_NAMED} more" if len(seen) > MOST_NAMED else ""
        detail = f"{len(seen)} runs end in {self._suffix}: {named}{more}. Give more digits."
        raise Problem(409, "Conflict", detail, "not_done")


def _describe_run(run: Run) -> str:
    """Return `ID (namespace/schedule, time, state)`."""
    at_ms = run.triggered_ms if run.scheduled_for_ms is None else run.scheduled_for_ms
    assert at_ms is not None, "a run is planned or triggered"
    return f"{run.run_id} ({run.namespace}/{run.schedule}, {instant_text(at_ms)}, {run.state.value})"
