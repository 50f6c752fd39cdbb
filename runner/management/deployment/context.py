"""What a check is given: the request, and the stored state that it is compared with."""

import sqlite3
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.cluster.http.auth import Principal
from fencepost.models.definitions import ApplyBody
from fencepost.models.queries import ApplyQuery
from fencepost.runner.calendar.timestamps import parse_utc_ms
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Cutover
from fencepost.runner.checkpoint.records import Head, Schedule
from fencepost.runner.checkpoint.tables.recovery import restored
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.ports import DiagnoseTarget
from fencepost.runner.planning.cutovers import Decision
from fencepost.runner.planning.edited_rows import edited_row
from fencepost.runner.planning.shift.replanning import replan
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec, changed_keys
from fencepost.runner.workers.fleet import Fleet

_MAX_SEPARATE_RESTORES: Final = 3


class ApplyRequest(NamedTuple):
    """An apply as the caller sent it.

    Attributes:
        outcomes: for a retry, what the earlier try did to each schedule, such as `created`. Otherwise None.
    """

    body: ApplyBody
    options: ApplyQuery
    principal: Principal
    outcomes: Mapping[FullName, str] | None = None

    @property
    def is_retry(self) -> bool:
        return self.outcomes is not None


class State(NamedTuple):
    """The checkpoint and the workers during one step of the owner's loop.

    Attributes:
        commit: read-only, with this voter's time.
        stored_head: has the time of the last command instead.
    """

    commit: Commit
    stored_head: Head
    fleet: Fleet
    diagnose: DiagnoseTarget


@dataclass(frozen=True)
class Context:
    """An apply, matched with the stored schedules.

    Attributes:
        plan: for a retry, only the rows that the earlier try has left under the declared names.
        decisions: the cutovers that the review has found so far.
    """

    request: ApplyRequest
    op: Apply
    plan: Deployment
    state: State
    decisions: dict[FullName, Decision] = field(default_factory=dict)

    @property
    def commit(self) -> Commit:
        return self.state.commit

    @property
    def db(self) -> sqlite3.Connection:
        return self.state.commit.tables

    @cached_property
    def lost_ms(self) -> tuple[tuple[int, int], ...]:
        """The spans of history that restores have lost. Each cutover carries them, so the oldest are merged."""
        if (latest_ms := self.commit.head.restored_ms) is None:  # a rewind lowers it, but not the time of an event
            return ()
        histories = restored.lost_histories(self.db)
        spans = [((since and parse_utc_ms(since)) or 0, min(until_ms, latest_ms)) for since, until_ms in histories]
        oldest, latest = spans[:-_MAX_SEPARATE_RESTORES], spans[-_MAX_SEPARATE_RESTORES:]
        return ((min(oldest)[0], max(until_ms for _, until_ms in oldest)), *latest) if oldest else (*latest,)

    @cached_property
    def declared(self) -> Mapping[FullName, ScheduleSpec]:
        return {spec.full_name: spec for spec in self.op.schedules}

    @cached_property
    def declared_dependants(self) -> Mapping[FullName, list[ScheduleSpec]]:
        """The definitions that have `after`, by the name that it gives."""
        found: dict[FullName, list[ScheduleSpec]] = {}
        for spec in self.op.schedules:
            if isinstance(spec.trigger, After):
                found.setdefault((spec.namespace, spec.trigger.schedule), []).append(spec)
        return found

    @cached_property
    def created(self) -> frozenset[FullName]:
        """The schedules that the apply creates or revives, or that its earlier try did."""
        if (outcomes := self.request.outcomes) is None:
            return frozenset(spec.full_name for spec in self.plan.created(self.op.schedules))
        return frozenset(name for name, outcome in outcomes.items() if outcome in {"created", "revived"})

    @cached_property
    def handled(self) -> frozenset[FullName]:
        """The names that the apply declares, renames, prunes or withdraws."""
        return frozenset({*self.declared, *self.plan.new_names, *self.plan.pruned_names, *(self.op.withdrawn or ())})

    def all_dependants(self, spec: ScheduleSpec) -> Iterator[ScheduleSpec]:
        """Yield the definitions that run after one, directly or through others."""
        seen, waiting = {spec.full_name}, [spec]
        while waiting:
            for dependant in self.declared_dependants.get(waiting.pop().full_name, ()):
                if dependant.full_name not in seen:  # another check refuses a cycle
                    seen.add(dependant.full_name)
                    waiting.append(dependant)
                    yield dependant

    def revives(self, spec: ScheduleSpec) -> bool:
        row = self.plan.rows.get(spec.full_name)
        return row is not None and row.deleted_ms is not None

    def continued_row(self, spec: ScheduleSpec) -> Schedule | None:
        """Return the row that a definition continues, under its new name, such that a rename alone is no change."""
        row = self.plan.rows.get(spec.full_name)
        return None if row is None else replace(row, spec=replace(row.spec, name=spec.name))

    def source_row(self, spec: ScheduleSpec) -> Schedule | None:
        """Return the row whose work a definition takes over: the one that it replaces, or else its own."""
        return self.plan.replaced.get(spec.full_name) or self.plan.rows.get(spec.full_name)

    def cutover_of(self, spec: ScheduleSpec) -> Cutover | None:
        decision = self.decisions.get(spec.full_name)
        return None if decision is None else decision.cutover

    def row_after(self, spec: ScheduleSpec) -> Schedule:
        """Predict the row of a definition. This may search its calendar, and raise `BadExpression`."""
        row, head, cutover = self.continued_row(spec), self.commit.head, self.cutover_of(spec)
        is_shifted = spec.shift or (row is not None and row.is_shifted)
        return edited_row(
            row, spec, head, cutover, replan(row, spec, head, head.now_ms, cutover) if is_shifted else None
        )

    def is_unchanged(self, spec: ScheduleSpec) -> bool:
        if spec.full_name in self.decisions:
            return False
        row = self.continued_row(spec)
        return row is not None and row.deleted_ms is None and not changed_keys(row.spec, spec)

    def applied_row(self, spec: ScheduleSpec, *outcomes: str) -> Schedule | None:
        """Return a definition's row if the earlier try had one of these outcomes, and nobody has edited it since."""
        outcome = (self.request.outcomes or {}).get(spec.full_name)
        return self.plan.rows[spec.full_name] if outcome in outcomes and self.is_unchanged(spec) else None
