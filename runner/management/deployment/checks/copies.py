"""Finds the copies that an apply leaves running: schedules that it omits, and that do the work of one that it declares.

A rename without pruning makes one. The owner looks for them before it proposes the apply, because only a calendar shows
whether a schedule can still run. The check therefore works at every cluster version.
"""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterator, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from fencepost.models.definitions import Caution
from fencepost.runner.calendar import BadExpression, next_run, timing_of
from fencepost.runner.checkpoint.apply.deployment.inventory import digests_of
from fencepost.runner.checkpoint.apply.deployment.plan import Deployment
from fencepost.runner.checkpoint.apply.deployment.pruning import MAX_ROWS, identity_of
from fencepost.runner.checkpoint.apply.deployment.upstreams import with_current_upstreams
from fencepost.runner.checkpoint.ops.schedule_ops import Apply
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.similar_schedules import find_similar_ids
from fencepost.runner.management.deployment.context import Context
from fencepost.runner.management.deployment.findings import RULES, Code, Finding
from fencepost.runner.schedule_spec import After, Cron, Every, FullName, ScheduleSpec

_MAX_COMPARED: Final = 10
"""The copies that one definition is compared with. Only the most harmful is reported."""


class _Link(NamedTuple):
    """A schedule as the apply leaves it, with its stored row unless it is new."""

    spec: ScheduleSpec
    digest: str
    row: Schedule | None


def check_copies(context: Context) -> Iterator[Finding]:
    """Find each definition that has a copy."""
    finder = _CopyFinder(context.db, context.op, context.plan, context.commit.now_ms)
    unmatched = set(context.created)
    # Two searches, so that existing pairs cannot use up the limit on rows and hide a new one.
    for spec, row in finder.find(context.created):
        unmatched.discard(spec.full_name)
        yield Finding.of_caution(_caution_of(spec, row), _code_of(spec, row, finder.set_name))
    for spec, row in finder.find(context.declared.keys() - context.created):
        yield Finding.of_caution(_caution_of(spec, row), Code.EXISTING_COPY)
    for spec, row in finder.find_retimed(unmatched):
        yield Finding(Code.RETIMED_COPY, spec.qualified_name, {"other": row.spec.qualified_name})


def _code_of(new: ScheduleSpec, old: Schedule, set_name: str | None) -> Code:
    if new.idempotent is not False and old.spec.idempotent is not False:
        return Code.HARMLESS_COPY
    # Only a named set shows that one author declared both, and has stopped declaring one.
    is_same_set = set_name is not None and old.set_name == set_name
    return Code.COPY_IN_SET if is_same_set else Code.OMITTED_COPY


def _harm_of(new: ScheduleSpec, old: Schedule, set_name: str | None) -> int:
    return RULES[_code_of(new, old, set_name)].level.value


def _caution_of(spec: ScheduleSpec, row: Schedule) -> Caution:
    restraint = None if row.enabled else "held" if row.is_held else "paused"
    return Caution("omitted_copy", spec.qualified_name, row.spec.qualified_name, restraint)


class _CopyFinder:
    """Compares schedules by their chains: each schedule, followed by its upstreams up to the one with a calendar."""

    def __init__(self, db: sqlite3.Connection, op: Apply, plan: Deployment, now_ms: int) -> None:
        self.set_name = op.origin.set_name if op.origin else None
        self._db = db
        self._now_ms = now_ms
        self._specs = [spec for spec in with_current_upstreams(db, op.schedules, plan.new_names) if not spec.is_rule]
        self._digests = {spec.full_name: digests_of(spec) for spec in self._specs}
        # An earlier release may have stored the same target under another digest.
        self._current_digests = {each: digests[0] for digests in self._digests.values() for each in digests}
        declared = {spec.full_name for spec in op.schedules}
        self._handled = {*declared, *plan.new_names, *plan.pruned_names, *(op.withdrawn or ())}
        self._links: dict[FullName, _Link | None] = {
            spec.full_name: _Link(spec, self._digests[spec.full_name][0], plan.live_row(spec)) for spec in self._specs
        }
        # A dependant that the apply omits still has the old name of a renamed upstream.
        for (namespace, old_name), new_name in plan.new_names.items():
            self._links.setdefault((namespace, old_name), self._links[namespace, new_name])

    def find(self, names: Collection[FullName]) -> Iterator[tuple[ScheduleSpec, Schedule]]:
        """Yield each of these definitions that has copies, with the most harmful one."""
        specs = [spec for spec in self._specs if spec.full_name in names]
        omitted = self._read_omitted(specs) if specs else {}
        if not omitted:
            return
        for spec in specs:
            chain = self._chain_of(spec.full_name)
            if not self._can_run(chain):
                continue
            similar = omitted.get(self._identity_of(chain), ())[:_MAX_COMPARED]
            for row in sorted(similar, key=partial(_harm_of, spec, set_name=self.set_name), reverse=True):
                if self._can_run(self._chain_of(row.spec.full_name), beside=chain):
                    yield spec, row
                    break

    def find_retimed(self, names: Collection[FullName]) -> Iterator[tuple[ScheduleSpec, Schedule]]:
        """Yield each of these definitions that may be both a rename and a retiming of a payment."""
        specs = [spec for spec in self._specs if spec.full_name in names and spec.idempotent is False]
        if not specs:
            return
        by_target = defaultdict[Hashable, list[Schedule]](list)
        for row in self._read_similar(specs, any_times=True):
            by_target[row.spec.namespace, row.spec.pool, self._current_digests.get(row.digest)].append(row)
        for spec in specs:
            similar = by_target[spec.namespace, spec.pool, self._digests[spec.full_name][0]][:_MAX_COMPARED]
            running = [row for row in similar if self._runs_beside(spec, row)]
            of_set = [row for row in running if self.set_name is not None and row.set_name == self.set_name]
            if of_set:
                yield spec, of_set[0]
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
        wanted = [(spec, digest) for spec in specs for digest in self._digests[spec.full_name]]
        # Many schedules can share a target, and a note is not worth decoding them all at each apply.
        limit = min(MAX_ROWS, _MAX_COMPARED * len(specs)) if any_times else MAX_ROWS
        ids = islice(
            find_similar_ids(self._db, wanted, self._handled, set_name=self.set_name, any_times=any_times), limit
        )
        while batch := list(islice(ids, _MAX_COMPARED)):
            rows = {row.schedule_id: row for row in schedule_lists.by_id(self._db, batch)}
            self._links |= {row.spec.full_name: _Link(row.spec, row.digest, row) for row in rows.values()}
            yield from (rows[schedule_id] for schedule_id in batch)

    def _read_omitted(self, specs: Sequence[ScheduleSpec]) -> Mapping[Hashable, Sequence[Schedule]]:
        """Return the omitted schedules that resemble these definitions and can still run, by their chain's identity."""
        found = defaultdict[Hashable, list[Schedule]](list)
        for row in self._read_similar(specs):
            chain = self._chain_of(row.spec.full_name)
            if not self._can_run(chain):
                continue
            copies = found[self._identity_of(chain)]
            copies.append(row)
            if len(copies) == _MAX_COMPARED and self._has_enough(found, specs):
                break
        return found

    def _has_enough(self, found: Mapping[Hashable, Sequence[Schedule]], specs: Sequence[ScheduleSpec]) -> bool:
        """Return whether each definition has as many copies as it is compared with."""
        identities = (self._identity_of(self._chain_of(spec.full_name)) for spec in specs)
        return all(len(found.get(each, ())) >= _MAX_COMPARED for each in identities)

    def _chain_of(self, name: FullName) -> list[_Link]:
        """Return a schedule and its upstreams. A broken or cyclic chain, which the state machine refuses, is empty."""
        chain: list[_Link] = []
        while len(chain) <= queries.MAX_CHAIN and (link := self._link_named(name)):
            chain.append(link)
            if not isinstance(link.spec.trigger, After):
                return chain
            name = (link.spec.namespace, link.spec.trigger.schedule)
        return []

    def _link_named(self, name: FullName) -> _Link | None:
        if name not in self._links:
            row = queries.schedule_named(self._db, *name)
            self._links[name] = None if row is None or row.deleted_ms is not None else _Link(row.spec, row.digest, row)
        return self._links[name]

    def _identity_of(self, chain: Sequence[_Link]) -> Hashable:
        return tuple(identity_of(link.spec, self._current_digests.get(link.digest, link.digest)) for link in chain)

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
