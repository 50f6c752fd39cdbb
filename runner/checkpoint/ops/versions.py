"""The cluster version that each operation and field requires (cluster/DESIGN.md, Versions)."""

from collections.abc import Mapping
from typing import Final

from msgspec import UNSET, Struct

from fencepost.runner.checkpoint.ops import LOWEST_RUNNING_VERSION
from fencepost.runner.checkpoint.ops.attempt_ops import AdmitOp, ForgetPermits, RouteRun, SetDeadlines
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.schedule_ops import (
    ConditionChanged,
    Materialise,
    NamedOccurrence,
    RequireByTask,
    Review,
    SetEnabled,
)
from fencepost.runner.checkpoint.ops.task_setting_ops import StoreTaskSettings
from fencepost.runner.schedule_spec import CatchUp, Missed, PoolSpec, Retry, ScheduleSpec
from fencepost.worker.protocol import Finish
from fencepost.worker.protocol.targets import CommandTarget, TaskTarget

SINCE: Final[Mapping[type[Struct] | tuple[type[Struct], str], Feature]] = {
    (CommandTarget, "pipefail"): Feature.PIPEFAIL,
    (TaskTarget, "store_result"): Feature.STORED_RESULTS,
    (Finish, "returned"): Feature.STORED_RESULTS,
    (SetEnabled, "is_withdrawal"): Feature.OPEN_PAUSES,
    (ConditionChanged, "paged_daily"): Feature.DAILY_PAGES,
    RequireByTask: Feature.REQUIRED_BY_TASK,
    (ScheduleSpec, "required_by_task"): Feature.REQUIRED_BY_TASK,
    RouteRun: Feature.TASK_POOLS,
    StoreTaskSettings: Feature.STORED_TASK_SETTINGS,
    (Retry, "postpones"): Feature.EXCUSED_POSTPONEMENTS,
    (NamedOccurrence, "moved_ms"): Feature.SHIFTED_TRIGGERS,
    (CatchUp, "is_default"): Feature.LATE_STARTS,
    (Materialise, "last_deadline_ms"): Feature.LATE_STARTS,
    SetDeadlines: Feature.LATE_STARTS,
    (Review, "cutovers"): Feature.CUTOVERS,
    (ScheduleSpec, "group"): Feature.GROUPS,
    (PoolSpec, "throttle"): Feature.GROUPS,
    (AdmitOp, "counted"): Feature.GROUPS,
    ForgetPermits: Feature.GROUPS,
}
"""The feature that introduced each struct or field after `LOWEST_RUNNING_VERSION`. A field counts only when it is set."""
REASONS_SINCE: Final[Mapping[str, Feature]] = {}
"""Likewise for the reasons that a plan can give for a skip."""


def required_version(value: object) -> int:
    """Return the lowest cluster version at which an operation and all its contents can be proposed."""
    if isinstance(value, Struct):
        kind = type(value)
        fields = {name: getattr(value, name) for name in kind.__struct_fields__}
        if kind is TaskTarget:
            del fields["args"]  # plain JSON, which is slow to walk for every job of a held cluster
        features = (SINCE.get(kind), *(SINCE.get((kind, name)) for name, each in fields.items() if each is not UNSET))
        if isinstance(value, Missed):
            features += (REASONS_SINCE.get(value.reason),)
        own = (feature.since for feature in features if feature is not None)
        return max((LOWEST_RUNNING_VERSION, *own, *map(required_version, fields.values())))
    if isinstance(value, tuple | list | dict):
        items = value.values() if isinstance(value, dict) else value
        return max(map(required_version, items), default=LOWEST_RUNNING_VERSION)
    return LOWEST_RUNNING_VERSION
