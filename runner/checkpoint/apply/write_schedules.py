"""Stores the schedules of a checked apply, in batches.

SQLite opens a statement journal for every write to `schedules`, because of its triggers and expression indexes. Inside the
leader's savepoint, each costs time in proportion to the pages changed so far, so one statement per schedule is quadratic.
"""

from collections.abc import Sequence
from itertools import chain
from typing import Any, Final

import msgspec
from msgspec import Struct

from fencepost.models.facts import Fact
from fencepost.runner.checkpoint.apply import notifications, overlap
from fencepost.runner.checkpoint.apply.new_runs import first_watermark
from fencepost.runner.checkpoint.apply.new_runs.dependency_edits import skip_waiting_occurrences
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.states import occurrence
from fencepost.runner.checkpoint.tables import payloads
from fencepost.runner.checkpoint.tables.schema import listens_of
from fencepost.runner.checkpoint.tables.transaction import Cause, Commit
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol.frozen_target import digest_of

ROWS_PER_STATEMENT: Final = 100

_DEFINED: Final = (
    *("spec", "digest", "beside_limit", "listens", "well_ms", "overdue_ms", "definition_revision", "revision"),
    *first_watermark.PlanningStart._fields,
)
_COVERAGE: Final = occurrence.Coverage._fields
"""Null before `Feature.COVERAGE`, which leaves them and `paused_ms` and `deleted_digest` as they are."""
_COLUMNS: Final = ("schedule_id", "namespace", "name", *_DEFINED, *_COVERAGE)
_INSERT: Final = f"INSERT INTO schedules (enabled, {', '.join(_COLUMNS)}) VALUES "  # noqa: S608 -- constants
_ROW: Final = f"(1{', ?' * len(_COLUMNS)})"
_OR_UPDATE: Final = f"""
    ON CONFLICT (schedule_id) DO UPDATE SET tail_skip_ms = NULL,
        {", ".join(f"{name} = excluded.{name}" for name in _DEFINED)},
        {", ".join(f"{name} = IFNULL(excluded.{name}, {name})" for name in _COVERAGE)},
        paused_ms = IIF(excluded.created_ms IS NOT NULL AND (enabled OR deleted_ms IS NOT NULL), NULL, paused_ms),
        deleted_digest = IIF(excluded.created_ms IS NULL, deleted_digest, NULL),
        -- A revived schedule is enabled and healthy, and restarts its `max_runs` count.
        planned_runs = IIF(deleted_ms IS NULL, planned_runs, 0), troubled_by = IIF(deleted_ms IS NULL, troubled_by, NULL),
        enabled = enabled OR deleted_ms IS NOT NULL, deleted_ms = NULL"""
_NOTIFY_AGAIN: Final = "UPDATE schedules SET troubled_by = 'untold' WHERE troubled_by = 'failed'"

_encoder = msgspec.json.Encoder(order="deterministic")


class Edit(Struct, frozen=True, gc=False):
    """A definition with its stored row, its encoded target and the keys in which it differs from that row."""

    spec: ScheduleSpec
    stored: Schedule | None
    target: bytes
    keys: list[str]

    @property
    def outcome(self) -> str:
        """One of "created", "revived", "changed" and "unchanged"."""
        if self.stored is None:
            return "created"
        return "revived" if self.stored.deleted_ms is not None else "changed" if self.keys else "unchanged"


def put_schedules(commit: Commit, edits: Sequence[Edit], principal: str) -> list[dict[str, Any]]:
    """Store and audit new and changed schedules, skipping occurrences that they no longer await; return all outcomes."""
    outcomes: list[dict[str, Any]] = []
    rows: list[tuple[object, ...]] = []
    targets, replaced, rules = dict[str, bytes](), list[str](), list[ScheduleSpec]()
    db = commit.tables  # the loop buffers only audit events
    for edit in edits:
        spec, stored, outcome = edit.spec, edit.stored, edit.outcome
        if stored is not None:
            spec = msgspec.structs.replace(spec, schedule_id=stored.schedule_id)
        outcomes.append(
            {"namespace": spec.namespace, "name": spec.name, "schedule_id": spec.schedule_id, "outcome": outcome}
        )
        if outcome == "unchanged":
            continue
        if stored is not None and outcome == "changed":
            skip_waiting_occurrences(commit, db, stored, spec)
        digest = digest_of(edit.target)
        rows.append(_row(commit, spec, stored, digest))
        if stored is None or stored.digest != digest:
            targets[digest] = edit.target
            replaced += () if stored is None else (stored.digest,)
        rules += (spec,) if spec.is_rule else ()
        commit.mark_changed(f"schedule:{spec.schedule_id}")
        keys = tuple(edit.keys) if outcome == "changed" else None
        fact = Fact("schedule", namespace=spec.namespace, name=spec.name, keys=keys)
        commit.audit(Cause(principal, "apply", fact=fact), to_state=outcome)
    for start in range(0, len(rows), ROWS_PER_STATEMENT):
        batch = rows[start : start + ROWS_PER_STATEMENT]
        commit.db.execute(_INSERT + ", ".join([_ROW] * len(batch)) + _OR_UPDATE, list(chain.from_iterable(batch)))
    payloads.replace_all(commit.tables, targets, replaced)
    _notify_again(commit, rules)
    return outcomes


def _row(commit: Commit, spec: ScheduleSpec, stored: Schedule | None, digest: str) -> tuple[object, ...]:
    """Return the values of `_COLUMNS`."""
    current = None if stored is None or stored.deleted_ms is not None else stored
    healthy_ms = commit.now_ms if current is None or current.well_ms is None or current.spec.shadow else current.well_ms
    expected = notifications.expect_deadline(spec, healthy_ms, enabled=current is None or current.enabled)
    return (
        *(spec.schedule_id, spec.namespace, spec.name, _encoder.encode(spec), digest),
        *(overlap.concurrency_limit(spec), listens_of(spec), *expected.values(), commit.revision, commit.revision),
        *first_watermark.planning_start(spec, stored, commit.head, commit.version),
        *(
            occurrence.coverage_after(spec, stored, commit.now_ms)
            if commit.has(Feature.COVERAGE)
            else (None, None, None)
        ),
    )


def _notify_again(commit: Commit, rules: Sequence[ScheduleSpec]) -> None:
    """Re-arm the notifications of ongoing failures, which these new or changed rules have not reported."""
    if any(rule.is_global_rule for rule in rules):
        commit.db.execute(_NOTIFY_AGAIN)
    else:
        for namespace in {rule.namespace for rule in rules}:
            commit.db.execute(f"{_NOTIFY_AGAIN} AND namespace = ?", (namespace,))
