"""Matches an apply's definitions with the stored rows: which it continues, renames and prunes. Writes nothing."""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Container, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from fencepost.runner.checkpoint.apply import renames
from fencepost.runner.checkpoint.apply.moved_work import find_move
from fencepost.runner.checkpoint.apply.restraints import restraint_of
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables import queries, schedule_lists
from fencepost.runner.checkpoint.tables.schedule_lists import Summary
from fencepost.runner.checkpoint.tables.transaction import Commit
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

MAX_ROWS: Final = 1_050
"""The definitions that one command may apply and prune together."""
DELETIONS_PER_STEP: Final = 500
"""A larger apply first prunes in steps of this size, so that no old schedule runs beside a new one."""

HAS_DEPENDANTS: Final = "has_dependants"
MOVED_TARGET: Final = "moved_target"
PROBABLE_RENAME: Final = "probable_rename"
POSSIBLE_DUPLICATE: Final = "possible_duplicate"
TOO_MANY_DELETIONS: Final = "too_many_deletions"
UNCONFIRMED_DELETIONS: Final = "unconfirmed_deletions"

ByDigest = Mapping[str, Sequence[ScheduleSpec]]


@dataclass(slots=True)
class Deployment:
    """The stored rows that an apply concerns.

    Attributes:
        rows: the row that each definition continues, by the definition's name.
        displaced: the tombstones that have a renamed schedule's new name. Each takes its old name instead.
        removed: what it prunes, or at least `MAX_ROWS` of that.
        remaining: the rest of what it prunes.
        first_step: if it is too large for one command, what to prune before anything else is changed.
        unowned: omitted schedules in the pruned namespaces that stay because they have no recorded owner.
    """

    rows: dict[FullName, Schedule]
    displaced: list[Schedule] = field(default_factory=list)
    removed: list[Schedule] = field(default_factory=list)
    remaining: list[Summary] = field(default_factory=list)
    first_step: list[Schedule] = field(default_factory=list)
    unowned: list[Summary] = field(default_factory=list)

    @property
    def pruned_names(self) -> set[FullName]:
        return {*(row.spec.full_name for row in self.removed), *(row.full_name for row in self.remaining)}

    @property
    def new_names(self) -> dict[FullName, str]:
        """The new name of each renamed schedule, by its old name."""
        return {row.spec.full_name: name for (_, name), row in self.rows.items() if row.spec.name != name}


def match_rows(commit: Commit, op: Apply) -> Deployment | OpResult:
    """Return the rows that an apply concerns, or the refusal of a rename or deletion."""
    return commit.compute_once(op, _match_rows)


def _match_rows(commit: Commit, op: Apply) -> Deployment | OpResult:
    db = commit.tables
    named = schedule_lists.by_name(db, (spec.full_name for spec in op.schedules))
    if not commit.has(Feature.DEPLOYMENTS):
        return Deployment(named)
    renamed = renames.find_renamed(db, op, named)
    if isinstance(renamed, OpResult):
        return renamed
    for spec in op.schedules if renamed else ():
        if spec.full_name in renamed and spec.full_name in named and restraint_of(db, named[spec.full_name]):
            return renames.conflict(spec, renamed[spec.full_name].spec.name)
    found = Deployment(named | renamed, [named[name] for name in renamed if name in named])
    return (_select_removals(db, op, op.pruning, found) if op.pruning else None) or found


def _select_removals(db: sqlite3.Connection, op: Apply, pruning: Pruning, found: Deployment) -> OpResult | None:
    """Add what the apply prunes to `found`, and the renames that this implies; or return a refusal."""
    omitted, others = _find_omitted(db, op, pruning, {row.schedule_id for row in found.rows.values()})
    found.unowned = [row for row in others if row.source is None]
    arrivals = _arrivals_by_digest(op.schedules, found.rows) if omitted or others else {}
    for each in found.unowned:
        for spec in (spec for spec in arrivals.get(each.digest, ()) if spec.namespace == each.namespace):
            return _refusal(POSSIBLE_DUPLICATE, spec, each.full_name)
    if sum(row.digest in arrivals for row in omitted) > MAX_ROWS:  # each step would have to read them all
        return OpResult("refused", TOO_MANY_DELETIONS)
    # An upstream has to wait for its dependants, which this apply may be about to edit.
    upstreams = _upstreams(db, omitted) if len(op.schedules) + len(omitted) > MAX_ROWS else set()
    omitted.sort(key=lambda row: (row.full_name in upstreams, row.digest in arrivals))
    found.remaining = [row for row in omitted[MAX_ROWS:] if row.digest not in arrivals]
    loaded = [*omitted[:MAX_ROWS], *(row for row in omitted[MAX_ROWS:] if row.digest in arrivals)]
    found.removed = _rename_twins(db, schedule_lists.by_id(db, [row.schedule_id for row in loaded]), arrivals, found)
    if len(op.schedules) + len(found.removed) + len(found.remaining) > MAX_ROWS:
        found.first_step = _first_step([row for row in found.removed if row.spec.full_name not in upstreams], arrivals)
    if found.remaining and not found.first_step:
        return OpResult("refused", TOO_MANY_DELETIONS)
    if pruning.limit is not None and len(found.removed) + len(found.remaining) > pruning.limit:
        return OpResult("refused", UNCONFIRMED_DELETIONS)
    created = {
        digest: unmatched
        for digest, specs in arrivals.items()
        if (unmatched := [spec for spec in specs if not _continues_live_row(spec, found.rows)])
    }
    if move := find_move(db, op.schedules, found.rows, found.removed):
        reason = MOVED_TARGET if move.is_edit else PROBABLE_RENAME
        return _refusal(reason, move.new, move.old.spec.full_name, restraint=move.restraint)
    return _find_lost_restraint(db, found.removed, created) or _find_copy(db, others, created)


def _first_step(removable: Sequence[Schedule], arrivals: Container[str]) -> list[Schedule]:
    """Return what to prune first. It never leaves just one of several equal schedules, which would then be renamed."""
    step, rest = removable[:DELETIONS_PER_STEP], defaultdict[Hashable, list[Schedule]](list)
    for row in removable[DELETIONS_PER_STEP:]:
        if row.digest in arrivals:
            rest[_work_of(row.spec, row.digest)].append(row)
    begun = dict.fromkeys(_work_of(row.spec, row.digest) for row in step if row.digest in arrivals)
    return [*step, *(rest[work][0] for work in begun if len(rest[work]) == 1)]


def _find_lost_restraint(db: sqlite3.Connection, removed: Iterable[Schedule], created: ByDigest) -> OpResult | None:
    """Refuse a new schedule with the target of a pruned one whose restraint (`restraint_of`) it would lose; else None."""
    for row in removed:
        if row.digest in created and not row.spec.is_rule and (restraint := restraint_of(db, row)):
            return _refusal(PROBABLE_RENAME, created[row.digest][0], row.spec.full_name, restraint=restraint)
    return None


def _find_copy(db: sqlite3.Connection, others: Iterable[Summary], created: ByDigest) -> OpResult | None:
    """Return the refusal of a new schedule that does the work of another owner's at the same times, or None.

    A rename looks like that after a change of set name, or an edit by hand. At most `MAX_ROWS` rows are compared.
    """
    if not (ids := [row.schedule_id for row in others if row.digest in created]):
        return None
    new = {_work_of(spec, digest): spec for digest, specs in created.items() for spec in specs}
    for row in schedule_lists.by_id(db, ids[:MAX_ROWS]):
        spec = new.get(_work_of(row.spec, row.digest))
        if spec is not None and spec.trigger == row.spec.trigger:
            return _refusal(POSSIBLE_DUPLICATE, spec, row.spec.full_name)
    return None


def _find_omitted(
    db: sqlite3.Connection, op: Apply, pruning: Pruning, kept_ids: Container[str]
) -> tuple[list[Summary], list[Summary]]:
    """Return the omitted definitions that an apply prunes, and the omitted schedules that it does not own."""
    reach = {(source, namespace) for source, each in pruning.namespaces.items() for namespace in each}
    set_name, prunable, others = op.origin.set_name if op.origin else None, list[Summary](), list[Summary]()
    for each in schedule_lists.summaries(db, sorted({namespace for _, namespace in reach})):
        if each.schedule_id in kept_ids:
            continue
        if _is_prunable(each, pruning, set_name, reach):
            prunable.append(each)
        elif not each.is_rule:
            others.append(each)
    return prunable, others


def _is_prunable(
    row: Summary, pruning: Pruning, set_name: str | None, reach: Container[tuple[str | None, str]]
) -> bool:
    """Return whether an apply of this set deletes a stored definition that it omits."""
    if row.set_name != set_name:
        return False
    if row.is_rule and (pruning.rules == "none" or (pruning.rules == "namespace" and row.watches_cluster)):
        return False
    return pruning.any_source or (row.source, row.namespace) in reach


def _continues_live_row(spec: ScheduleSpec, rows: Mapping[FullName, Schedule]) -> bool:
    return (row := rows.get(spec.full_name)) is not None and row.deleted_ms is None


def _arrivals_by_digest(specs: Iterable[ScheduleSpec], rows: Mapping[FullName, Schedule]) -> ByDigest:
    """Return the schedules that an apply creates or revives, by the digest of their target."""
    arrivals = defaultdict[str, list[ScheduleSpec]](list)
    for spec in specs:
        if not (spec.is_rule or _continues_live_row(spec, rows)):
            for digest in equivalent_digests(default_target(spec)):
                arrivals[digest].append(spec)
    return arrivals


def _upstreams(db: sqlite3.Connection, rows: Iterable[Summary]) -> set[FullName]:
    """Return the schedules that others run after, in the namespaces of these rows."""
    namespaces = {row.namespace for row in rows}
    return {(namespace, name) for namespace in namespaces for name in queries.dependants(db, namespace)}


def _rename_twins(
    db: sqlite3.Connection,
    omitted: Sequence[Schedule],
    arrivals: ByDigest,
    found: Deployment,
) -> list[Schedule]:
    """Rename each omitted schedule that exactly one new schedule replaces, in `found`; return the others."""
    twins = [row for row in omitted if row.digest in arrivals and not row.spec.is_rule]
    pairs = defaultdict[Hashable, tuple[list[Schedule], list[ScheduleSpec]]](lambda: ([], []))
    for row in twins:
        pairs[_work_of(row.spec, row.digest)][0].append(row)
    for digest in dict.fromkeys(row.digest for row in twins):
        for spec in arrivals[digest]:
            pairs[_work_of(spec, digest)][1].append(spec)
    renamed: set[str] = set()
    for (row, *_), (spec, *_) in (pair for pair in pairs.values() if len(pair[0]) == len(pair[1]) == 1):
        tombstone = found.rows.get(spec.full_name)
        if tombstone is None or (tombstone.spec.name == spec.name and not restraint_of(db, tombstone)):
            found.displaced += () if tombstone is None else (tombstone,)
            found.rows[spec.full_name] = row
            renamed.add(row.schedule_id)
    return [row for row in omitted if row.schedule_id not in renamed]


def _work_of(spec: ScheduleSpec, digest: str) -> Hashable:
    """Return what a schedule runs, where and when. An upstream's name is left out, because it may change too."""
    return spec.namespace, digest, spec.pool, spec.timezone, None if type(spec.trigger) is After else spec.trigger


def find_orphan(
    db: sqlite3.Connection, found: Deployment, specs: Collection[ScheduleSpec], gone: Container[FullName]
) -> OpResult | None:
    """Return the refusal of pruning a schedule that another still runs after, or None.

    Args:
        specs: the definitions that the apply stores.
        gone: the names that it prunes or renames.
    """
    pruned = found.pruned_names
    links = {
        (namespace, name): upstream
        for namespace in sorted({namespace for namespace, _ in pruned})
        for upstream, dependants in queries.dependants(db, namespace).items()
        for name in dependants
        if (namespace, name) not in gone
    }
    links |= {spec.full_name: spec.trigger.schedule if type(spec.trigger) is After else "" for spec in specs}
    for (namespace, name), upstream in links.items():
        if (namespace, upstream) in pruned:
            detail = {"schedule": f"{namespace}/{name}", "runs_after": f"{namespace}/{upstream}"}
            return OpResult("refused", HAS_DEPENDANTS, detail=detail)
    return None


def _refusal(reason: str, spec: ScheduleSpec, old: FullName, **detail: str) -> OpResult:
    names = {"schedule": "/".join(spec.full_name), "same_target_as": "/".join(old)}
    return OpResult("refused", reason, detail=names | detail)
