"""Lists and counts schedules, a slice at a time."""

import sqlite3
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import islice
from math import inf
from typing import Final

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.cluster.http.problem import Problem
from fencepost.models.schedules import CountForm, PauseForm, ScheduleForm, StallKind
from fencepost.runner.checkpoint.ops import VERSION
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.legacy.surplus import periods_to_skip
from fencepost.runner.checkpoint.tables.schedules import schedule_lists, stalls
from fencepost.runner.checkpoint.tables.slices import Sliced, batches
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.ids import format_timestamp
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.management.advice.rerun.waiting_occurrences import find_waiting
from fencepost.runner.management.api.access.permissions import live_schedule, may_read_output
from fencepost.runner.management.api.dependants.dependency_chains import DependencyChains
from fencepost.runner.management.api.full_pages import fill_page
from fencepost.runner.management.api.once.recent_periods import next_period, recent_periods
from fencepost.runner.management.api.request_kinds import Page
from fencepost.runner.management.api.status.schedule_problems import recovering_among
from fencepost.runner.management.forms.due_times import past_until_ms
from fencepost.runner.management.forms.periods import held_ahead
from fencepost.runner.management.forms.schedules import schedule_form
from fencepost.runner.planning.late_starts import for_planning
from fencepost.runner.schedule_spec import FullName

ROWS_PER_SLICE: Final = 50
FORMS_PER_SLICE: Final = 20
"""A rare date takes some milliseconds to find."""


@dataclass(frozen=True, slots=True)
class ScheduleList:
    """One request for a list of schedules.

    Attributes:
        match: a substring of NAMESPACE/NAME.
        recent: how many recent results to include.
        wall_ms: this voter's time.
    """

    principal: Principal
    match: str
    only: schedule_lists.Only | None
    recent: int
    diagnose: DiagnoseTarget
    wall_ms: int

    def named(self, db: sqlite3.Connection, full_name: FullName) -> Page:
        """Return a page with this schedule alone.

        Raises:
            Problem: 404 or 409 if it is unknown, deleted, a job or a notification rule.
        """
        row = live_schedule(db, self.principal, full_name)
        if row.spec.is_rule:
            detail = f"{'/'.join(full_name)} is a notification rule, not a schedule; see `fencepost notify list`."
            raise Problem(404, "Not Found", detail, "not_done")
        forms = self._describe(db, [row], stalls.kinds_among(db, [row], self.wall_ms))
        commit = Commit.read_only(db, 0, VERSION)
        if waiting := find_waiting(commit, row):
            forms = (replace(form, awaiting_upstream=waiting) for form in forms)
        if row.spec.once:
            now_ms = max(self.wall_ms, commit.head.now_ms)
            periods = recent_periods(commit, row, row.spec.once, now_ms)
            coming = next_period(commit, row, row.spec.once, now_ms)
            forms = (replace(form, periods=periods, next_period=coming) for form in forms)
        return Page(forms, None)

    def scan_page(self, after: FullName, limit: int) -> Sliced[Page[ScheduleForm]]:
        """Return a page by namespace and name. A schedule that no longer matches when it is read gives way to the next."""
        unread: dict[FullName, str] = {}
        is_last = False

        def read_part(cursor: FullName, wanted: int) -> Sliced[tuple[list[ScheduleForm], FullName | None]]:
            nonlocal unread, is_last
            if not unread:
                unread = yield from self._scan_ids(cursor, limit)
                is_last = len(unread) < limit
            ids = {name: unread.pop(name) for name in list(islice(unread, wanted))}
            db = yield
            rows = schedule_lists.by_id(db, list(ids.values()))
            stalled = stalls.kinds_among(db, rows, self.wall_ms)
            rows = [row for row in rows if row.spec.full_name in ids and self._is_listed(row, stalled)]
            forms: list[ScheduleForm] = []
            for batch in batches(self._describe(db, rows, stalled), FORMS_PER_SLICE):
                forms += batch
                yield
            return forms, None if is_last and not unread else max(ids)

        return fill_page(read_part, after, limit, max_searches=inf)

    def _scan_ids(self, after: FullName, limit: int) -> Sliced[dict[FullName, str]]:
        namespaces = self.principal.namespaces
        found = yield from schedule_lists.scan_ids(namespaces, after, limit, self.match, self.only)
        if self.only == "troubled":
            held_up = yield from stalls.scan_stalls(namespaces, self.wall_ms, limit, after, self.match)
            found |= {name: schedule_id for name, schedule_id, _ in held_up}
        return dict(sorted(found.items())[:limit])

    def _is_listed(self, row: Schedule, stalled: Mapping[str, StallKind]) -> bool:
        if row.deleted_ms is not None:
            return False
        if self.only == "troubled":
            return row.enabled and (row.problem is not None or row.schedule_id in stalled)
        return self.only is None or not row.enabled

    def _describe(
        self, db: sqlite3.Connection, rows: list[Schedule], stalled: Mapping[str, StallKind]
    ) -> Iterator[ScheduleForm]:
        """Read the rest of what these rows show. The forms are built lazily, because each needs a calendar search."""
        head, chains = queries.head(db), DependencyChains(db, self.diagnose, rows)
        recovering = recovering_among(db, rows, self.wall_ms)
        results = schedule_lists.newest_results(db, [row.schedule_id for row in rows])
        commit = Commit.read_only(db, 0, VERSION)
        builders = []
        for row in rows:
            links, schedule_id = chains.chain_of(row), row.schedule_id
            held = held_ahead(commit, row, links[-1], past_until_ms(links[-1], head.now_ms)) if row.once_history else {}
            recent = schedule_lists.recent_states(db, schedule_id, self.recent) if self.recent else UNSET
            build = partial(
                schedule_form,
                row,
                head.now_ms,
                chains.first_blocker(links),
                results[schedule_id],
                links[-1],
                recent,
                served=periods_to_skip(db, head, links),
                held_until_ms=max(held, default=0),
                starts_until_next=for_planning(db, row).spec.starts_until_next,
            )
            fields: dict[str, object] = {} if row.enabled else {"pause": self._pause_form(db, row)}
            if schedule_id in stalled:
                fields["stalled"] = stalled[schedule_id]
            if schedule_id in recovering:
                fields["recovering"] = True
            builders.append((build, fields))
        return (replace(build(), **fields) for build, fields in builders)

    def _pause_form(self, db: sqlite3.Connection, row: Schedule) -> PauseForm | UnsetType:
        if (event := events.pause_event(db, row)) is None:
            return UNSET
        evidence = event.evidence if may_read_output(self.principal) else None
        return PauseForm(format_timestamp(event.at_ms), event.actor, evidence)


def scan_counts(principal: Principal, match: str, now_ms: int) -> Sliced[CountForm]:
    """Count the matching schedules. The unhealthy ones include those that are only stalled."""
    total, disabled, troubled = yield from schedule_lists.scan_counts(principal.namespaces, match)
    suspects = yield from stalls.scan_suspects(principal.namespaces, now_ms)
    for names in batches(suspects, ROWS_PER_SLICE):
        db = yield
        rows = schedule_lists.by_id(db, [suspects[name] for name in names if match in "/".join(name)])
        troubled += len(stalls.kinds_among(db, [row for row in rows if row.problem is None], now_ms))
    return CountForm(total, disabled, troubled)
