"""Lists the work that awaits a decision."""

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from typing import Final

from fencepost.cluster.http.listener import Request
from fencepost.models.outstanding.decisions import DECISION_STATES, DecisionForm, LikeJob
from fencepost.models.queries import LIST_DECISIONS, DecisionsQuery, FilterQuery
from fencepost.runner.checkpoint.records import Run, RunState, SkipRange
from fencepost.runner.checkpoint.states.resolution import is_done
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.cursors import RunCursor
from fencepost.runner.checkpoint.tables.jobs.unsuccessful_jobs import WINDOW_MS
from fencepost.runner.checkpoint.tables.outstanding import unsuccessful
from fencepost.runner.checkpoint.tables.outstanding.job_shapes import read_shapes
from fencepost.runner.checkpoint.tables.outstanding.unsuccessful import Scope
from fencepost.runner.checkpoint.tables.schedules import coverage
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.rerun.repeat_evidence import down_chain
from fencepost.runner.management.api import full_pages
from fencepost.runner.management.api.filters import selection_of
from fencepost.runner.management.api.outstanding import decision_causes
from fencepost.runner.management.api.outstanding.decision_forms import Describer
from fencepost.runner.management.api.outstanding.like_jobs import Folder
from fencepost.runner.management.api.parameters import bad_request, parse_before
from fencepost.runner.management.api.request_kinds import Page, ParsedRequest, Read, ReadContext
from fencepost.runner.management.api.router import Router
from fencepost.runner.management.api.runs.run_reference import resolve_name

router: Final = Router()

MAX_SLICES: Final = 100
"""Per request, so that the response comes within any client's timeout."""
MAX_JUDGED: Final = 2_000
"""Likewise, of the candidates in those slices."""
JOBS_PER_STEP: Final = 20
"""A schedule's record can lead to a search of its chain, so it has a step to itself."""
FOLDED_PER_STEP: Final = 100
"""A folded job costs less than a tenth of an item."""


@router.get(LIST_DECISIONS)
def get_decisions(request: Request, query: DecisionsQuery) -> ParsedRequest:
    states = DECISION_STATES if query.state is None else tuple(dict.fromkeys(query.state.split(",")))
    if other := [state for state in states if state not in DECISION_STATES]:
        raise bad_request(f"state is {other[0][:100]!r}; write any of: {', '.join(DECISION_STATES)}.")
    after = parse_before(query.after, RunCursor.parse, "after") or unsuccessful.START
    principal = request.principal
    namespaces = selection_of(FilterQuery(namespace=query.namespace), principal).namespaces

    def start(db: sqlite3.Connection, context: ReadContext) -> object:
        commit, is_running = context.commit(db), context.owner.is_still_running
        scope, chain = Scope(namespaces, None, states, commit.now_ms - WINDOW_MS), None
        if query.schedule is not None:
            named = resolve_name(db, principal, query.schedule, or_schedule=True)
            if query.namespace not in {None, named.spec.namespace}:
                return Page([], None)
            chain = [each.schedule_id for each in down_chain(db, named.schedule_id)]
            upstream = coverage.upstream_of(db, named)
            scope = scope._replace(schedule_ids=chain if upstream is None else [upstream.schedule_id, *chain])
        folder = Folder(commit.head.generation, is_brief=query.brief) if query.fold else None
        search = _Search(scope, chain, Describer(principal, is_running, query.brief), folder, commit.version)
        return search.fill_page(after, query.limit)

    return Read(start)


@dataclass(frozen=True, slots=True)
class _Search:
    """One request's search.

    Attributes:
        chain: if the request names a schedule, its ID and then those of its dependants.
    """

    scope: Scope
    chain: list[str] | None
    describer: Describer
    folder: Folder | None
    version: int

    def fill_page(self, after: RunCursor, limit: int) -> Sliced[Page]:
        forms: list[DecisionForm] = []
        judged = page_bytes = 0
        for _ in range(MAX_SLICES):
            db = yield
            candidates, reached = unsuccessful.next_candidates(db, self.scope, after)
            while candidates:
                room = min(JOBS_PER_STEP, limit - len(forms))
                found, size = yield from self._list_next(candidates, room)
                batch, candidates = candidates[:size], candidates[size:]
                forms += (each for each in found if isinstance(each, DecisionForm))
                page_bytes += full_pages.encoded_size(found)
                judged += len(batch)
                if len(forms) >= limit or judged >= MAX_JUDGED or page_bytes >= full_pages.MAX_PAGE_BYTES:
                    return _page(forms, batch[-1])
            if reached is None:
                return _page(forms, None)
            after = reached
        return _page(forms, after)

    def _list_next(
        self, candidates: list[RunCursor], room: int
    ) -> Sliced[tuple[Sequence[DecisionForm | LikeJob], int]]:
        """Judge the first candidates, of which `room` may need an item. Return what they list, and their number."""
        if self.folder is not None and candidates[0].rank:
            db = yield
            commit = Commit.read_only(db, 0, self.version)
            run_ids = [each.id for each in candidates[:FOLDED_PER_STEP]]
            jobs = read_shapes(db, commit.head, run_ids)
            if run_ids[0] in jobs:
                leading = (jobs[each] for each in takewhile(jobs.__contains__, run_ids))
                return self.folder.list_jobs(leading, partial(self._list_job, commit), room)
            room = next((n for n, each in enumerate(run_ids[:room]) if each in jobs), room)
        return (yield from self._list_items(candidates[:room])), room

    def _list_items(self, batch: list[RunCursor]) -> Sliced[list[DecisionForm]]:
        """Each record is read in the step that judges it, because commands are applied between steps."""
        forms: list[DecisionForm] = []
        commit = None
        for position in batch:
            if commit is None:
                db = yield
                commit = Commit.read_only(db, 0, self.version)
            record = commit.cache.run(position.id) if position.rank else _skip_ending_at(db, position)
            if record is None:
                continue
            if isinstance(record, Run):
                forms += self._list_run(commit, record)
                if record.is_job:
                    continue
            forms += yield from self._list_ranges(db, record)
            commit = None
        return forms

    def _list_job(self, commit: Commit, run_id: str) -> DecisionForm | None:
        run = commit.cache.run(run_id)
        return None if run is None else next(iter(self._list_run(commit, run)), None)

    def _list_run(self, commit: Commit, run: Run) -> list[DecisionForm]:
        if run.state.value not in self.scope.states or not self._is_selected(commit.cache.db, run):
            return []
        cause = decision_causes.cause_of_run(commit.cache.db, run, self.scope.jobs_since_ms)
        return [] if cause is None else [self.describer.describe(commit, run, cause)]

    def _list_ranges(self, db: sqlite3.Connection, record: Run | SkipRange) -> Sliced[list[DecisionForm]]:
        """Return the parts of a range, and the dependants' occurrences that have no record of their own."""
        if RunState.SKIPPED.value not in self.scope.states:
            return []
        parts = (yield from decision_causes.parts_of_skip(db, record)) if isinstance(record, SkipRange) else []
        if is_done(record):
            db = yield
            parts += yield from decision_causes.unrecorded_dependants(db, record)
        forms = []
        for skip, cause in parts:
            db = yield
            if queries.has_schedule(db, skip.schedule_id) and self._is_selected(db, skip):
                forms.append(self.describer.describe(Commit.read_only(db, 0, self.version), skip, cause))
        return forms

    def _is_selected(self, db: sqlite3.Connection, record: Run | SkipRange) -> bool:
        if self.chain is None or record.schedule_id == self.chain[0]:
            return True
        return record.schedule_id in self.chain and decision_causes.follows_done_work(db, record)


def _skip_ending_at(db: sqlite3.Connection, position: RunCursor) -> SkipRange | None:
    """A range that has grown since is left to its new position."""
    skips = coverage.skips_within(db, position.id, position.at_ms, position.at_ms, 1)
    return next((each for each in skips if each.last_ms == position.at_ms), None)


def _page(forms: list[DecisionForm], reached: RunCursor | None) -> Page:
    return Page(forms, None if reached is None else str(reached), rows_per_step=len(forms) + 1)
