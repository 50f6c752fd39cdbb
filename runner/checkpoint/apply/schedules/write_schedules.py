"""Stores and prunes the schedules of a checked apply, in batches.

SQLite opens a statement journal for every write to `schedules`, because of its triggers and expression indexes. Inside the
leader's savepoint, each costs time in proportion to the pages changed so far, so one statement per schedule is quadratic.
"""

# ruff: noqa: S608 -- statements are built from constants; values are always bound

import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply.access import value_changes
from fencepost.runner.checkpoint.apply.alerts import notifications, rule_edits
from fencepost.runner.checkpoint.apply.dependants.dependency_edits import Handover, record_handover
from fencepost.runner.checkpoint.apply.legacy.left_out import record_left_out
from fencepost.runner.checkpoint.apply.runs import overlap, run_limit
from fencepost.runner.checkpoint.apply.schedules import first_watermark
from fencepost.runner.checkpoint.apply.schedules.restraints import is_paused
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Cutover, RequireByTask
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states import occurrence, zone_history
from fencepost.runner.checkpoint.tables import payloads
from fencepost.runner.checkpoint.tables.batch_writes import execute_for_rows
from fencepost.runner.checkpoint.tables.schedules import coverage, schedule_lists
from fencepost.runner.checkpoint.tables.schedules.spec_column import encode_spec
from fencepost.runner.checkpoint.tables.schema import listens_of
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.params import default_target
from fencepost.runner.schedule_spec import After, AppliedBy, FullName, ScheduleSpec
from fencepost.worker.protocol import CommandTarget, Target
from fencepost.worker.protocol.frozen_target import digest_of, has_order

NO_TARGET: Final = CommandTarget(argv=("",))
"""Replaces the target of a deleted schedule, which may be long or hold secrets. No schedule file can contain it."""
NO_DIGEST: Final = ""

_LABELS: Final = ("source", "set_name", "former_names", "former_targets", "applied_with")
_DEFINED: Final = (
    *("name", "spec", "digest", "beside_limit", "listens", "well_ms", "overdue_ms", "definition_revision", "revision"),
    *first_watermark.PlanningStart._fields,
    *_LABELS,
    "left_out_ms",
    "predecessor_until_ms",
    "served",
    "former_zones",
    "former_times",
)
_COVERAGE: Final = occurrence.Coverage._fields
"""Columns that are null before `Feature.COVERAGE`. Until then, an apply also keeps `paused_ms` and `deleted_digest`."""
_COLUMNS: Final = ("schedule_id", "namespace", "enabled", "resume_ms", *_DEFINED, *_COVERAGE)
_UPSERT: Final = f"""
    INSERT INTO schedules ({", ".join(_COLUMNS)}) VALUES {{rows}}
    ON CONFLICT (schedule_id) DO UPDATE SET tail_skip_ms = NULL,
        {", ".join(f"{name} = excluded.{name}" for name in _DEFINED)},
        {", ".join(f"{name} = IFNULL(excluded.{name}, {name})" for name in _COVERAGE)},
        paused_ms = IIF(excluded.created_ms IS NOT NULL AND excluded.enabled, NULL, paused_ms),
        deleted_digest = IIF(excluded.created_ms IS NULL, deleted_digest, NULL),
        enabled = excluded.enabled, resume_ms = excluded.resume_ms, held_ms = IIF(excluded.enabled, NULL, held_ms),
        -- A revived schedule is healthy and restarts its `max_runs` count, unless it was pruned.
        planned_runs = IIF(deleted_ms IS NULL OR pruned_enabled IS NOT NULL, planned_runs, 0),
        troubled_by = IIF(deleted_ms IS NOT NULL AND pruned_enabled IS NULL, NULL, troubled_by),
        deleted_ms = NULL, pruned_enabled = NULL, pruned_resume_ms = NULL"""
_FROM_ROWS: Final = " FROM (VALUES {rows}) WHERE schedule_id = column1"
_RELABEL: Final = f"UPDATE schedules SET ({', '.join(_LABELS)}, revision) = (column2, column3, column4, column5, column6, column7){_FROM_ROWS}"
_RENAME: Final = f"UPDATE schedules SET (name, spec, revision) = (column2, column3, column4){_FROM_ROWS}"
_PUT_SPEC: Final = f"UPDATE schedules SET (spec, revision) = (column2, column3){_FROM_ROWS}"
# A hold stays in force, so that removing a schedule does not release its runs.
_PRUNE: Final = (
    f"UPDATE schedules SET spec = column2, deleted_digest = digest, digest = '{NO_DIGEST}', deleted_ms = column3,"
    " pruned_enabled = enabled, pruned_resume_ms = resume_ms, enabled = 0, resume_ms = NULL, tail_skip_ms = NULL,"
    f" overdue_ms = NULL, definition_revision = column4, revision = column4{_FROM_ROWS}"
)
_NOTIFY_AGAIN: Final = "UPDATE schedules SET troubled_by = 'untold' WHERE troubled_by = 'failed'"


class Edit(Struct, frozen=True, gc=False):
    """A definition with its stored row, its encoded target and the keys in which it differs from that row.

    Attributes:
        source: the source to store; likewise the fields after it.
    """

    spec: ScheduleSpec
    stored: Schedule | None
    target: bytes
    keys: list[str]
    source: AppliedBy | None = None
    former_names: str | None = None
    former_targets: str | None = None
    left_out_ms: int | None = None
    required_times: tuple[int, ...] = ()
    predecessor_until_ms: int | None = None
    served: str | None = None
    applied_with: str | None = None
    cutover: Cutover | None = None

    @property
    def renamed_from(self) -> str | None:
        return None if self.stored is None or self.stored.spec.name == self.spec.name else self.stored.spec.name

    @property
    def schedule_id(self) -> str:
        return self.spec.schedule_id if self.stored is None else self.stored.schedule_id

    @property
    def needs_replanning(self) -> bool:
        """Whether it changes a schedule that has `shift`, or gives it to one."""
        is_shifted = bool(self.spec.shift) or (self.stored is not None and self.stored.is_shifted)
        return is_shifted and self.outcome != "unchanged"

    @property
    def labels(self) -> tuple[str | None, ...]:
        """The values of `_LABELS`."""
        return *(self.source or (None, None)), self.former_names, self.former_targets, self.applied_with

    @property
    def outcome(self) -> str:
        """One of "created", "revived", "changed" and "unchanged"."""
        if self.stored is None:
            return "created"
        return "revived" if self.stored.deleted_ms is not None else "changed" if self.keys else "unchanged"


def put_schedules(commit: Commit, edits: Sequence[Edit], principal: str) -> list[dict[str, Any]]:
    """Store and audit new and changed schedules, skipping occurrences that they no longer await; return all outcomes."""
    outcomes: list[dict[str, Any]] = []
    rows, relabelled = list[tuple[object, ...]](), list[tuple[object, ...]]()
    targets, replaced, rules = dict[str, bytes](), list[str](), list[ScheduleSpec]()
    db = commit.tables  # the loop buffers only audit events
    for edit in edits:
        spec, stored, outcome, old_name = edit.spec, edit.stored, edit.outcome, edit.renamed_from
        if stored is not None:
            spec = msgspec.structs.replace(spec, schedule_id=stored.schedule_id)
        entry = {"namespace": spec.namespace, "name": spec.name, "schedule_id": spec.schedule_id, "outcome": outcome}
        outcomes.append(entry if old_name is None else entry | {"renamed_from": old_name})
        if stored is not None and outcome == "unchanged":
            if edit.labels != tuple(getattr(stored, name) for name in _LABELS):
                relabelled.append((spec.schedule_id, *edit.labels, commit.revision))
                commit.mark_changed(f"schedule:{spec.schedule_id}")
            continue
        handover = Handover()
        if stored is not None:
            known = msgspec.structs.replace(stored, predecessor_until_ms=edit.predecessor_until_ms)
            handover = record_handover(commit, db, known, spec)
            run_limit.before_edit(db, stored)
        digest = digest_of(edit.target)
        rows.append(_row(commit, db, spec, edit, digest, handover))
        store_order(commit, db, spec.schedule_id, default_target(spec))
        if stored is None or stored.digest != digest:
            targets[digest] = edit.target
            replaced += () if stored is None else (stored.digest,)
        rules += (spec,) if spec.is_rule else ()
        commit.mark_changed(f"schedule:{spec.schedule_id}")
        keys = tuple(edit.keys) if outcome == "changed" else None
        fact = Fact("schedule", namespace=spec.namespace, name=spec.name, keys=keys, renamed_from=old_name)
        if stored is not None and keys and commit.has(Feature.VALUE_CHANGES):
            changes = value_changes.of_schedule(
                stored.spec,
                spec,
                has_new_target=stored.digest != digest,
                hides_logins=commit.has(Feature.HIDDEN_LOGINS),
            )
            fact = msgspec.structs.replace(fact, changes=changes)
        commit.audit(Cause(principal, "apply", fact=fact), to_state=outcome)
    _write_in_batches(commit, _UPSERT, rows)
    _write_in_batches(commit, _RELABEL, relabelled)
    payloads.replace_all(commit.tables, targets, replaced)
    _notify_again(commit, rules)
    _record_left_out(commit, [each for each in edits if each.required_times])
    for edit in edits:
        if edit.spec.is_rule and edit.stored is not None and edit.stored.spec.is_rule and edit.outcome != "unchanged":
            rule_edits.on_rule_edited(commit, edit.stored, principal)
    return outcomes


def store_order(commit: Commit, db: sqlite3.Connection, schedule_id: str, target: Target) -> None:
    """Keep the order of the dictionaries in a schedule's target. The caller stores the target itself."""
    if has_order(target) and commit.has(Feature.ORDERED_ARGUMENTS):
        payloads.store_order(db, schedule_id, target)


def _encode(commit: Commit, spec: ScheduleSpec) -> bytes:
    return encode_spec(spec, ordered=commit.has(Feature.ORDERED_ARGUMENTS), compact=commit.has(Feature.COMPACT_SPECS))


def put_required_defaults(commit: Commit, defaults: Mapping[str, bool]) -> None:
    """Store the `required_by_default` of schedules, given by ID. Their runs and skips keep their marks."""
    values = []
    for row in schedule_lists.by_id(commit.tables, list(defaults)):
        spec = msgspec.structs.replace(row.spec, required_by_default=defaults[row.schedule_id] or msgspec.UNSET)
        values.append((row.schedule_id, _encode(commit, spec), commit.revision))
        commit.mark_changed(f"schedule:{row.schedule_id}")
    _write_in_batches(commit, _PUT_SPEC, values)


def require_by_task(commit: Commit, op: RequireByTask) -> OpResult:
    """Store whether a schedule's task makes it required. Its runs and skips keep their marks."""
    row = commit.cache.schedule(op.schedule_id)
    if row is None or row.spec.is_job or row.definition_revision != op.schedule_revision:
        return OpResult("refused", "stale_plan")
    spec = row.spec.as_required_by_task if op.is_required else row.spec.as_declared
    if spec != row.spec:
        _write_in_batches(commit, _PUT_SPEC, [(row.schedule_id, _encode(commit, spec), commit.revision)])
        commit.mark_changed(f"schedule:{row.schedule_id}")
    return OpResult("done")


def _record_left_out(commit: Commit, edits: Sequence[Edit]) -> None:
    # Dependants come last, because their upstreams may leave out the same times.
    for edit in sorted(edits, key=lambda each: isinstance(each.spec.trigger, After)):
        record_left_out(commit, edit.schedule_id, edit.required_times, is_new=edit.stored is None)


def _write_in_batches(commit: Commit, statement: str, rows: Sequence[tuple[object, ...]]) -> None:
    if rows:  # `commit.db` clears the cache
        execute_for_rows(commit.db, statement, rows)


def _row(
    commit: Commit, db: sqlite3.Connection, spec: ScheduleSpec, edit: Edit, digest: str, handover: Handover
) -> tuple[object, ...]:
    """Return the values of `_COLUMNS`."""
    stored = edit.stored
    current = None if stored is None or stored.deleted_ms is not None else stored
    healthy_ms = (
        commit.now_ms if current is None or current.healthy_ms is None or current.spec.shadow else current.healthy_ms
    )
    enabled, resume_ms = pause_after(spec, stored, commit.now_ms)
    expected = notifications.expect_deadline(spec, healthy_ms, enabled=enabled)
    return (
        *(spec.schedule_id, spec.namespace, enabled, resume_ms, spec.name, _encode(commit, spec), digest),
        *(overlap.concurrency_limit(spec), listens_of(spec), *expected.values(), commit.revision, commit.revision),
        *first_watermark.planning_start(spec, stored, commit.head, commit.version, edit.cutover),
        *edit.labels,
        edit.left_out_ms,
        edit.predecessor_until_ms,
        edit.served,
        _former_zones(commit, db, edit),
        first_watermark.former_times_after(spec, stored, edit.cutover),
        *(_coverage(commit, edit, handover) if commit.has(Feature.COVERAGE) else (None, None, None)),
    )


def _coverage(commit: Commit, edit: Edit, handover: Handover) -> occurrence.Coverage:
    is_recorded = handover.has_recorded_pause
    covered = occurrence.coverage_after(edit.spec, edit.stored, commit.now_ms, has_recorded_pause=is_recorded)
    if edit.cutover is None:
        return covered
    return covered._replace(retimed_ms=max(commit.now_ms, edit.cutover.splice.until_ms))


def _former_zones(commit: Commit, db: sqlite3.Connection, edit: Edit) -> str | None:
    stored, splice = edit.stored, None if edit.cutover is None else edit.cutover.splice
    if splice is None:
        if stored is None or edit.spec.is_rule or not commit.has(Feature.LOCAL_TIMES):
            return None
        if occurrence.has_same_times(edit.spec, stored):
            return stored.former_zones
    upstream = None if stored is None else coverage.upstream_of(db, stored)
    return zone_history.former_zones_after_retiming(stored, upstream, commit.now_ms, commit.version, splice)


def pause_after(spec: ScheduleSpec, stored: Schedule | None, now_ms: int) -> tuple[bool, int | None]:
    """Return `enabled` and `resume_ms` after a definition is applied. A pruned one returns with its unexpired pause."""
    if stored is not None and stored.deleted_ms is None:
        return stored.enabled, stored.resume_ms
    if stored is None or not is_paused(stored) or stored.spec.is_rule is not spec.is_rule:
        return True, None
    has_expired = stored.pruned_resume_ms is not None and stored.pruned_resume_ms <= now_ms
    return (True, None) if has_expired else (False, stored.pruned_resume_ms)


def tombstone_spec(spec: ScheduleSpec) -> bytes:
    """Return the `spec` column of a deleted schedule."""
    bare = msgspec.structs.replace(spec, target=NO_TARGET, exclude=(), calendars=(), params=msgspec.UNSET)
    return encode_spec(bare, ordered=False)


def audit_deletion(commit: Commit, row: Schedule, principal: str, reason: str | None = None) -> None:
    """Record that a schedule was deleted, and mark its row as changed."""
    namespace, name = row.spec.full_name
    commit.mark_changed(f"schedule:{row.schedule_id}")
    fact = Fact("schedule", reason, namespace, name)
    if reason == "pruned" and commit.operation is not None and commit.has(Feature.STORED_REFUSALS):
        # If a later step of this apply is refused, the key shows that a part of it took effect.
        fact = msgspec.structs.replace(fact, key=commit.operation.key)
    # Deletions are indexed by the name in `why`.
    commit.audit(Cause(principal, "delete", f"{namespace}/{name}", fact=fact), to_state="deleted")


def prune_schedules(commit: Commit, rows: Sequence[Schedule], principal: str) -> None:
    """Replace schedules with tombstones that keep their pause and progress. Unfinished runs continue."""
    values = [(row.schedule_id, tombstone_spec(row.spec), commit.now_ms, commit.revision) for row in rows]
    _write_in_batches(commit, _PRUNE, values)
    payloads.replace_all(commit.tables, {}, (row.digest for row in rows))
    for row in rows:
        audit_deletion(commit, row, principal, "pruned")


def rename_tombstones(commit: Commit, rows: Sequence[Schedule], names: Mapping[FullName, str]) -> None:
    """Give tombstones the new names that `names` has for them."""
    specs = {row.schedule_id: msgspec.structs.replace(row.spec, name=names[row.spec.full_name]) for row in rows}
    update_tombstones(commit, specs)


def update_tombstones(commit: Commit, specs: Mapping[str, ScheduleSpec]) -> None:
    """Replace the names and definitions of deleted schedules, given by ID. They stay deleted."""
    values = []
    for schedule_id, spec in specs.items():
        values.append((schedule_id, spec.name, tombstone_spec(spec), commit.revision))
        commit.mark_changed(f"schedule:{schedule_id}")
    _write_in_batches(commit, _RENAME, values)


def _notify_again(commit: Commit, rules: Sequence[ScheduleSpec]) -> None:
    """Re-arm the notifications of ongoing failures, which these new or changed rules have not reported."""
    if any(rule.is_global_rule for rule in rules):
        commit.db.execute(_NOTIFY_AGAIN)
    else:
        for namespace in {rule.namespace for rule in rules}:
            commit.db.execute(f"{_NOTIFY_AGAIN} AND namespace = ?", (namespace,))
