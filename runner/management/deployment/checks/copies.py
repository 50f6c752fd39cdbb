"""Finds the copies that an apply leaves running: schedules that it omits, and that do the work of one that it declares.

A rename without pruning makes one. The owner looks for them before it proposes the apply, because only a calendar shows
whether a schedule can still run.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.checkpoint.apply.deployment.inventory import digests_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS, identity_of
from fencepost.runner.checkpoint.apply.deployment.upstreams import with_current_upstreams
from fencepost.runner.checkpoint.limits import MAX_CHAIN
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states.repeats import is_not_idempotent
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.deployment.similar_schedules import find_similar_ids
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.management.advice.ports import UNSENT
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import Code, Finding, group_findings
from fencepost.runner.management.deployment.ownership import own_sources
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, AppliedBy, Cron, Every, FullName, ScheduleSpec
from fencepost.runner.target_fields import work_of

_MAX_COMPARED: Final = 10
"""The copies that one definition is compared with. Only the most harmful is reported."""


class _Link(NamedTuple):
    """A schedule as the apply leaves it, with its stored row unless it is new."""

    spec: ScheduleSpec
    work: bytes
    row: Schedule | None


class _Copy(NamedTuple):
    """A definition, and an omitted schedule that does its work at its times.

    Attributes:
        is_paused: that schedule, or an upstream that the two do not share, is paused without an end.
        is_payment: one of the two is not idempotent.
    """

    spec: ScheduleSpec
    row: Schedule
    is_paused: bool
    is_payment: bool


def check_copies(context: Context) -> Iterator[Finding]:
    """Find each definition that has a copy."""
    finder = _CopyFinder(context.db, context.op, context.plan, context.commit)
    unmatched = set(context.created)
    # Two searches, so that existing pairs cannot use up the limit on rows and hide a new one.
    for copy in finder.find(context.created):
        unmatched.discard(copy.spec.full_name)
        yield Finding.of_caution(_caution_of(copy), Code.OMITTED_COPY if copy.is_payment else Code.HARMLESS_COPY)
    if finder.has_stopped_early:
        unchecked = [spec for spec in context.op.schedules if spec.full_name in unmatched and is_not_idempotent(spec)]
        yield from group_findings(Finding(Code.UNCHECKED_COPIES, spec.qualified_name) for spec in unchecked)
    for copy in finder.find(context.declared.keys() - context.created):
        yield Finding.of_caution(_caution_of(copy), Code.EXISTING_COPY)
    own = own_sources(context.request)
    for spec, row in finder.find_retimed(unmatched, own):
        # Once the new name exists, it ignores the pause, and no edit of it is compared with the old one's runs.
        code = Code.OMITTED_COPY if _is_own_and_paused(row, own) else Code.RETIMED_COPY
        yield Finding(code, spec.qualified_name, {"other": row.spec.qualified_name})


def check_enabled_copies(commit: Commit, row: Schedule) -> Iterator[Finding]:
    """Find the work that is not idempotent, and that runs twice now that this schedule is enabled."""
    rows = {each.spec.full_name: each for each in _with_dependants(commit, row)}
    op = Apply(UNSENT, (), tuple(each.spec for each in rows.values()))
    finder = _CopyFinder(commit.tables, op, Deployment(rows), commit)
    for copy in finder.find(rows):
        if copy.is_payment and not copy.is_paused:
            yield Finding(Code.ENABLED_COPY, copy.spec.qualified_name, {"other": copy.row.spec.qualified_name})
    if finder.has_stopped_early and any(map(is_not_idempotent, op.schedules)):
        yield Finding(Code.UNCHECKED_COPIES, row.spec.qualified_name)


def _with_dependants(commit: Commit, row: Schedule) -> Iterator[Schedule]:
    """Yield an enabled schedule, and the enabled ones that it leads to."""
    if row.enabled:
        yield row
        for dependant in commit.cache.load_schedules(commit.cache.dependants(*row.spec.full_name)):
            yield from _with_dependants(commit, dependant)


def _is_own_and_paused(row: Schedule, own: Collection[AppliedBy]) -> bool:
    """Return whether the omission of a schedule gets only a note, although it belongs to the apply."""
    return row.applied_by in own and not row.enabled and row.resume_ms is None


def _harm_of(copy: _Copy) -> tuple[bool, bool]:
    return copy.is_payment, not copy.is_paused


def _caution_of(copy: _Copy) -> Caution:
    row = copy.row
    restraint = "held" if row.is_held else "paused" if copy.is_paused or not row.enabled else None
    return Caution("omitted_copy", copy.spec.qualified_name, row.spec.qualified_name, restraint)


class _CopyFinder:
    """Compares schedules by their chains: each schedule, followed by its upstreams up to the one with a calendar."""

    def __init__(self, db: sqlite3.Connection, op: Apply, plan: Deployment, commit: Commit) -> None:
        self.set_name = op.origin.set_name if op.origin else None
        self.has_stopped_early = False
        self._db = db
        self._now_ms = commit.now_ms
        self._specs = [spec for spec in with_current_upstreams(db, op.schedules, plan.new_names) if not spec.is_rule]
        self._digests = {spec.full_name: digests_of(spec) for spec in self._specs}
        self._links: dict[FullName, _Link | None] = {}
        # An earlier release may have stored the same call in another form, which only its digest reveals.
        self._work_by_digest: dict[str, bytes] = {}
        for spec in self._specs:
            work = work_of(default_target(spec))
            self._links[spec.full_name] = _Link(spec, work, plan.live_row(spec))
            self._work_by_digest |= dict.fromkeys(self._digests[spec.full_name], work)
        declared = {spec.full_name for spec in op.schedules}
        self._handled = {*declared, *plan.new_names, *plan.pruned_names, *(op.withdrawn or ())}
        # A dependant that the apply omits still has the old name of a renamed upstream.
        for (namespace, old_name), new_name in plan.new_names.items():
            self._links.setdefault((namespace, old_name), self._links[namespace, new_name])

    def find(self, names: Collection[FullName]) -> Iterator[_Copy]:
        """Yield the most harmful copy of each of these definitions that has one."""
        specs = [spec for spec in self._specs if spec.full_name in names]
        omitted = self._read_omitted(specs) if specs else {}
        if not omitted:
            return
        for spec in specs:
            chain = self._chain_of(spec.full_name)
            if not self._can_run(chain):
                continue
            rows = omitted.get(self._identity_of(chain), ())
            similar = [
                _Copy(
                    spec,
                    row,
                    self._is_paused(row, beside=chain),
                    is_not_idempotent(spec) or is_not_idempotent(row.spec),
                )
                for row in rows
            ]
            similar.sort(key=_harm_of, reverse=True)
            for copy in similar[:_MAX_COMPARED]:
                if self._can_run(self._chain_of(copy.row.spec.full_name), beside=chain):
                    yield copy
                    break

    def _is_paused(self, row: Schedule, beside: Sequence[_Link]) -> bool:
        shared = {link.spec.full_name for link in beside}
        own = [link.row for link in self._chain_of(row.spec.full_name) if link.spec.full_name not in shared]
        return any(each is not None and not each.enabled and each.resume_ms is None for each in own)

    def find_retimed(
        self, names: Collection[FullName], own: Collection[AppliedBy]
    ) -> Iterator[tuple[ScheduleSpec, Schedule]]:
        """Yield each of these definitions that may be both a rename and a retiming of a payment."""
        specs = [spec for spec in self._specs if spec.full_name in names and is_not_idempotent(spec)]
        if not specs:
            return
        by_target = defaultdict[Hashable, list[Schedule]](list)
        for row in self._read_similar(specs, any_times=True):
            by_target[row.spec.namespace, row.spec.pool, self._link_of(row).work].append(row)
        for spec in specs:
            similar = by_target[spec.namespace, spec.pool, work_of(default_target(spec))][:_MAX_COMPARED]
            running = [row for row in similar if self._runs_beside(spec, row)]
            of_set = [row for row in running if self.set_name is not None and row.set_name == self.set_name]
            paused = [row for row in running if _is_own_and_paused(row, own)]
            if related := paused or of_set:
                yield spec, related[0]
            # Outside a set, omitting a schedule is normal. Several with one target show that they are meant to coexist.
            elif len(running) == 1 and running[0].spec.params == spec.params:
                yield spec, running[0]

    def _runs_beside(self, spec: ScheduleSpec, row: Schedule) -> bool:
        if isinstance(spec.trigger, After) and isinstance(row.spec.trigger, After):
            return False  # they follow different work
        chain = self._chain_of(spec.full_name)
        return self._can_run(chain) and self._can_run(self._chain_of(row.spec.full_name), beside=chain)

    def _read_similar(self, specs: Sequence[ScheduleSpec], *, any_times: bool = False) -> Iterator[Schedule]:
        """Yield the rows in order of harm, and decode only as many as the caller takes."""
        wanted = [(spec, self._digests[spec.full_name]) for spec in specs]
        # Many schedules can share a target, and a note is not worth decoding them all at each apply.
        limit = min(MAX_ROWS, _MAX_COMPARED * len(specs)) if any_times else MAX_ROWS
        ids = islice(
            find_similar_ids(self._db, wanted, self._handled, set_name=self.set_name, any_times=any_times), limit
        )
        while batch := list(islice(ids, _MAX_COMPARED)):
            rows = {row.schedule_id: row for row in schedule_lists.by_id(self._db, batch)}
            self._links |= {row.spec.full_name: self._link_of(row) for row in rows.values()}
            yield from (rows[schedule_id] for schedule_id in batch)

    def _read_omitted(self, specs: Sequence[ScheduleSpec]) -> Mapping[Hashable, Sequence[Schedule]]:
        """Return the omitted schedules that resemble these definitions and can still run, by their chain's identity."""
        found = defaultdict[Hashable, list[Schedule]](list)
        for count, row in enumerate(self._read_similar(specs), start=1):
            self.has_stopped_early |= count == MAX_ROWS
            chain = self._chain_of(row.spec.full_name)
            if not self._can_run(chain):
                continue
            copies = found[self._identity_of(chain)]
            # Paused copies must not crowd out one that runs.
            if len(copies) < _MAX_COMPARED or (row.enabled and not any(each.enabled for each in copies)):
                copies.append(row)
                if len(copies) >= _MAX_COMPARED and self._has_enough(found, specs):
                    break
        return found

    def _has_enough(self, found: Mapping[Hashable, Sequence[Schedule]], specs: Sequence[ScheduleSpec]) -> bool:
        """Return whether each definition has as many copies as it is compared with, and one of them is enabled."""
        copies = (found.get(self._identity_of(self._chain_of(spec.full_name)), ()) for spec in specs)
        return all(len(rows) >= _MAX_COMPARED and any(row.enabled for row in rows) for rows in copies)

    def _chain_of(self, name: FullName) -> list[_Link]:
        """Return a schedule and its upstreams. A broken or cyclic chain, which the state machine refuses, is empty."""
        chain: list[_Link] = []
        while len(chain) <= MAX_CHAIN and (link := self._link_named(name)):
            chain.append(link)
            if not isinstance(link.spec.trigger, After):
                return chain
            name = (link.spec.namespace, link.spec.trigger.schedule)
        return []

    def _link_named(self, name: FullName) -> _Link | None:
        if name not in self._links:
            row = queries.schedule_named(self._db, *name)
            self._links[name] = None if row is None or row.deleted_ms is not None else self._link_of(row)
        return self._links[name]

    def _link_of(self, row: Schedule) -> _Link:
        return _Link(row.spec, self._work_by_digest.get(row.digest) or work_of(default_target(row.spec)), row)

    def _identity_of(self, chain: Sequence[_Link]) -> Hashable:
        return tuple(identity_of(link.spec, link.work) for link in chain)

    def _can_run(self, chain: Sequence[_Link], beside: Sequence[_Link] = ()) -> bool:
        """Return whether a chain has a run left within the `start` and `end` of both chains. A pause does not count."""
        if not chain or any(map(_launches_nothing, chain)):
            return False
        specs = [link.spec for link in (*chain, *beside)]
        start_ms = max((spec.start_ms for spec in specs if spec.start_ms is not None), default=None)
        end_ms = min((spec.end_ms for spec in specs if spec.end_ms is not None), default=None)
        if start_ms is not None and end_ms is not None and end_ms < start_ms:
            return False
        root = chain[-1]
        if end_ms is None and isinstance(root.spec.trigger, Cron | Every):
            return True
        # Exclusions are ignored, because searching past them can take long.
        bounded = replace(root.spec, start_ms=start_ms, end_ms=end_ms, exclude=())
        anchor_ms = self._now_ms if root.row is None else root.row.anchor_ms
        try:
            return next_run(timing_of(bounded, anchor_ms), self._now_ms) is not None
        except BadExpression:  # its time zone is not installed any more, and may be installed again
            return True


def _launches_nothing(link: _Link) -> bool:
    if link.spec.shadow:
        return True
    planned_runs = 0 if link.row is None else link.row.planned_runs
    return link.spec.max_runs is not None and planned_runs >= link.spec.max_runs
