"""The result of matching an apply with the stored schedules: a plan or a refusal."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from fencepost.models.definitions import Caution
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.ops.schedule_ops import Omitted, Withdrawal
from fencepost.runner.checkpoint.records import Schedule
from fencepost.runner.checkpoint.tables.deployment.schedule_sources import SourceGroup
from fencepost.runner.checkpoint.tables.schedules.schedule_lists import Summary
from fencepost.runner.schedule_spec import FullName, ScheduleSpec, ServedPeriod

FORMER_NAME: Final = "former_name"
HAS_DEPENDANTS: Final = "has_dependants"
MOVED_TARGET: Final = "moved_target"
NEVER_RUNS: Final = "never_runs"
OTHER_SET: Final = "other_set"
POSSIBLE_DUPLICATE: Final = "possible_duplicate"
PROBABLE_RENAME: Final = "probable_rename"
RENAME_CONFLICT: Final = "rename_conflict"
STRICT: Final = "strict"
TOO_MANY_DELETIONS: Final = "too_many_deletions"
UNCONFIRMED_DELETIONS: Final = "unconfirmed_deletions"


@dataclass(slots=True)
class Deployment:
    """The stored rows that an apply concerns.

    Attributes:
        rows: the row that each definition continues, by the definition's name.
        displaced: the tombstones that have a renamed schedule's new name. Each takes its old name instead.
        removed: what it prunes, or at least `MAX_ROWS` of that.
        remaining: the rest of what it prunes, unless it `has_unlisted`.
        unlisted_in: the groups that it prunes, if later steps prune further schedules of them.
        first_step: if it is too large for one command, what to prune before anything else is changed.
        inferred: the new names of the schedules that it renames without `renamed_from`.
        replaced: for a new schedule, the removed one that did the same work.
        left_out_ms: the `Schedule.left_out_ms` to store for a retimed schedule, by NAMESPACE/NAME.
        required_times: the occurrences to record as skipped for it, by the same key.
        served: the periods that earlier definitions have served, by the same key.
        omitted: the periods of `once` that are left without an occurrence, by the same key.
    """

    rows: dict[FullName, Schedule]
    displaced: list[Schedule] = field(default_factory=list)
    removed: list[Schedule] = field(default_factory=list)
    remaining: list[Summary] = field(default_factory=list)
    unlisted_in: list[SourceGroup] = field(default_factory=list)
    first_step: list[Schedule] = field(default_factory=list)
    inferred: set[FullName] = field(default_factory=set)
    replaced: dict[FullName, Schedule] = field(default_factory=dict)
    left_out_ms: dict[str, int] = field(default_factory=dict)
    required_times: dict[str, tuple[int, ...]] = field(default_factory=dict)
    served: dict[str, tuple[ServedPeriod, ...]] = field(default_factory=dict)
    omitted: dict[str, list[Omitted]] = field(default_factory=dict)
    withdrawals: list[Withdrawal] = field(default_factory=list)
    cautions: list[Caution] = field(default_factory=list)

    @property
    def has_unlisted(self) -> bool:
        return bool(self.unlisted_in)

    @property
    def pruned_names(self) -> set[FullName]:
        return {*(row.spec.full_name for row in self.removed), *(row.full_name for row in self.remaining)}

    @property
    def new_names(self) -> dict[FullName, str]:
        """The new name of each renamed schedule, by its old name."""
        return {row.spec.full_name: name for (_, name), row in self.rows.items() if row.spec.name != name}

    @property
    def temporary_names(self) -> dict[FullName, str]:
        """The name under which each displaced tombstone waits for a rename to free another, by its old name."""
        return {row.spec.full_name: f"#{row.schedule_id}" for row in self.displaced}

    @property
    def continued_ids(self) -> set[str]:
        return {row.schedule_id for row in self.rows.values()}

    def live_row(self, spec: ScheduleSpec) -> Schedule | None:
        """Return the row that a definition edits; None if it creates or revives one."""
        row = self.rows.get(spec.full_name)
        return row if row is not None and row.deleted_ms is None else None

    def retimed_times(self, spec: ScheduleSpec) -> tuple[int, ...]:
        """Return a definition's `required_times`, without those that `once` records as lost to a restore."""
        lost_ms = {each.omission.at_ms for each in self.omitted.get(spec.qualified_name, ()) if each.is_lost}
        return tuple(at_ms for at_ms in self.required_times.get(spec.qualified_name, ()) if at_ms not in lost_ms)

    def created(self, specs: Iterable[ScheduleSpec]) -> list[ScheduleSpec]:
        """Return the definitions that create or revive a schedule. Notification rules are left out."""
        return [spec for spec in specs if not spec.is_rule and self.live_row(spec) is None]


def name_refusal(spec: ScheduleSpec, other: str, reason: str = RENAME_CONFLICT, **facts: str) -> OpResult:
    """Return the refusal of `spec` because of another schedule of its namespace; by default, of merging the two."""
    detail = {"schedule": spec.qualified_name, "conflicts_with": f"{spec.namespace}/{other}"}
    return OpResult("refused", reason, detail=detail | facts)


def target_refusal(reason: str, spec: ScheduleSpec, old: FullName, **facts: str) -> OpResult:
    """Return the refusal of `spec` because it does the work of the schedule `old`."""
    detail = {"schedule": spec.qualified_name, "same_target_as": "/".join(old)}
    return OpResult("refused", reason, detail=detail | facts)


def strict_refusal(cautions: Sequence[Caution]) -> OpResult:
    return OpResult("refused", STRICT, detail={"cautions": msgspec.to_builtins(cautions)})
