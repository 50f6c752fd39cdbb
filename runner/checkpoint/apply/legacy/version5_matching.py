"""Matches an apply's definitions with the stored rows: which it continues, renames and prunes. Writes nothing."""

import sqlite3
from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence

from fencepost.runner.checkpoint.apply.deployment.plan import (
    MOVED_TARGET,
    POSSIBLE_DUPLICATE,
    PROBABLE_RENAME,
    TOO_MANY_DELETIONS,
    UNCONFIRMED_DELETIONS,
    Deployment,
    name_refusal,
    target_refusal,
)
from fencepost.runner.checkpoint.apply.deployment.pruning import (
    MAX_ROWS,
    first_step,
    identity_of,
    namespaces_of,
    split_omitted,
    upstreams_among,
)
from fencepost.runner.checkpoint.apply.legacy import version5_renames
from fencepost.runner.checkpoint.apply.legacy.version5_moved_work import find_move, restraint_of
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Pruning
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.schedules import schedule_lists
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import FullName, ScheduleSpec
from fencepost.worker.protocol.unset_fields import equivalent_digests

ByDigest = Mapping[str, Sequence[ScheduleSpec]]


def match_rows(db: sqlite3.Connection, op: Apply) -> Deployment | OpResult:
    """Return the rows that an apply concerns, or the refusal of a rename or deletion."""
    named = schedule_lists.by_name(db, (spec.full_name for spec in op.schedules))
    renamed = version5_renames.find_renamed(db, op, named)
    if isinstance(renamed, OpResult):
        return renamed
    for spec in op.schedules if renamed else ():
        if spec.full_name in renamed and spec.full_name in named and restraint_of(db, named[spec.full_name]):
            return name_refusal(spec, renamed[spec.full_name].spec.name)
    found = Deployment(named | renamed, [named[name] for name in renamed if name in named])
    return (_select_removals(db, op, op.pruning, found) if op.pruning else None) or found


def _select_removals(db: sqlite3.Connection, op: Apply, pruning: Pruning, found: Deployment) -> OpResult | None:
    """Add what the apply prunes to `found`, and the renames that this implies; or return a refusal."""
    kept_ids = {row.schedule_id for row in found.rows.values()}
    omitted, others = split_omitted(op, pruning, schedule_lists.summaries(db, namespaces_of(pruning), kept_ids))
    arrivals = _arrivals_by_digest(op.schedules, found.rows) if omitted or others else {}
    for each in (row for row in others if row.source is None):
        for spec in (spec for spec in arrivals.get(each.digest, ()) if spec.namespace == each.namespace):
            return target_refusal(POSSIBLE_DUPLICATE, spec, each.full_name)
    if sum(row.digest in arrivals for row in omitted) > MAX_ROWS:  # each step would have to read them all
        return OpResult("refused", TOO_MANY_DELETIONS)
    # An upstream has to wait for its dependants, which this apply may be about to edit.
    upstreams = upstreams_among(db, omitted) if len(op.schedules) + len(omitted) > MAX_ROWS else set()
    omitted.sort(key=lambda row: (row.full_name in upstreams, row.digest in arrivals))
    found.remaining = [row for row in omitted[MAX_ROWS:] if row.digest not in arrivals]
    loaded = [*omitted[:MAX_ROWS], *(row for row in omitted[MAX_ROWS:] if row.digest in arrivals)]
    found.removed = _rename_twins(db, schedule_lists.by_id(db, [row.schedule_id for row in loaded]), arrivals, found)
    if len(op.schedules) + len(found.removed) + len(found.remaining) > MAX_ROWS:
        found.first_step = first_step([row for row in found.removed if row.spec.full_name not in upstreams], arrivals)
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
        return target_refusal(reason, move.new, move.old.spec.full_name, restraint=move.restraint)
    return _find_lost_restraint(db, found.removed, created) or _find_copy(db, others, created)


def _find_lost_restraint(db: sqlite3.Connection, removed: Iterable[Schedule], created: ByDigest) -> OpResult | None:
    """Refuse a new schedule with the target of a pruned one whose restraint (`restraint_of`) it would lose; else None."""
    for row in removed:
        if row.digest in created and not row.spec.is_rule and (restraint := restraint_of(db, row)):
            return target_refusal(PROBABLE_RENAME, created[row.digest][0], row.spec.full_name, restraint=restraint)
    return None


def _find_copy(db: sqlite3.Connection, others: Iterable[Summary], created: ByDigest) -> OpResult | None:
    """Return the refusal of a new schedule that does the work of another source's at the same times, or None.

    A rename looks like that after a change of set name, or an edit by hand. At most `MAX_ROWS` rows are compared.
    """
    if not (ids := [row.schedule_id for row in others if row.digest in created]):
        return None
    new = {identity_of(spec, digest): spec for digest, specs in created.items() for spec in specs}
    for row in schedule_lists.by_id(db, ids[:MAX_ROWS]):
        spec = new.get(identity_of(row.spec, row.digest))
        if spec is not None and spec.trigger == row.spec.trigger:
            return target_refusal(POSSIBLE_DUPLICATE, spec, row.spec.full_name)
    return None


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
        pairs[identity_of(row.spec, row.digest)][0].append(row)
    for digest in dict.fromkeys(row.digest for row in twins):
        for spec in arrivals[digest]:
            pairs[identity_of(spec, digest)][1].append(spec)
    renamed: set[str] = set()
    for (row, *_), (spec, *_) in (pair for pair in pairs.values() if len(pair[0]) == len(pair[1]) == 1):
        tombstone = found.rows.get(spec.full_name)
        if tombstone is None or (tombstone.spec.name == spec.name and not restraint_of(db, tombstone)):
            found.displaced += () if tombstone is None else (tombstone,)
            found.rows[spec.full_name] = row
            renamed.add(row.schedule_id)
    return [row for row in omitted if row.schedule_id not in renamed]
