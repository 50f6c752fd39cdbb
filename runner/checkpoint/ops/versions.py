"""The cluster version that each operation and field requires (cluster/DESIGN.md, Versions)."""

from collections.abc import Mapping
from typing import Final, get_args

from msgspec import UNSET, Struct
from msgspec.structs import replace

from fencepost.runner.checkpoint.ops import Op
from fencepost.runner.checkpoint.ops.attempt_ops import ClaimOp, LoseOp, RenderedNotification
from fencepost.runner.checkpoint.ops.credential_ops import AddCredential
from fencepost.runner.checkpoint.ops.management_ops import Line, Note, Operation, Rerun
from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Backfill, Materialise, SetEnabled, SkipSlice, Trigger
from fencepost.runner.schedule_spec import Manual, OnNews, ScheduleSpec
from fencepost.worker.protocol.targets import PodTarget, WebhookTarget

FIRST_VERSION: Final = 1
OCCURRENCE_RULES: Final = 2
"""The cluster version from which operations obey `states.occurrence`."""

STORED_FACTS: Final = 2
"""The cluster version from which the state machine stores codes and fields instead of sentences."""
ENDPOINT_ALERTS: Final = 2
"""The cluster version from which a failing endpoint raises an event."""
SINCE: Final[Mapping[type[Struct] | tuple[type[Struct], str], int]] = {
    **{op: op.since for op in get_args(Op) if hasattr(op, "since")},
    SkipSlice: 2,
    PodTarget: 2,
    Manual: 2,
    (ScheduleSpec, "params"): 2,
    (Trigger, "params"): 2,
    (AddCredential, "targets"): 2,
    (AddCredential, "rate_limit"): 2,
    (Operation, "targets"): 2,
    (Apply, "force"): 2,
    (Backfill, "include_skipped"): 2,
    (Backfill, "force"): 2,
    (Backfill, "shifted"): 2,
    (Backfill, "slices"): 2,
    (Rerun, "force"): 2,
    (Materialise, "deferred"): 2,
    (SetEnabled, "until_ms"): 2,
    (ClaimOp, "notification"): 2,
    RenderedNotification: 2,
    (LoseOp, "last_poll"): 2,
    (Line, "fields"): 2,
    (WebhookTarget, "method"): 2,
    (WebhookTarget, "secret_fields"): 2,
    (OnNews, "service"): 2,
    (OnNews, "all_namespaces"): 2,
}
"""The version that introduced a struct or field. A field counts only when it is set."""


def downgrade(op: Op, version: int) -> Op:
    """Remove dispensable fields that a cluster version lacks, so that the operation need not wait for the upgrade."""
    match op if version < STORED_FACTS else None:
        case ClaimOp():
            return replace(op, notification=UNSET)
        case LoseOp():
            return replace(op, last_poll=UNSET)
        case Note(lines):
            return Note(tuple(replace(line, fields=UNSET) for line in lines))
        case _:
            return op


def required_version(value: object) -> int:
    """Return the lowest cluster version that supports an operation and all its contents."""
    if isinstance(value, Struct):
        kind = type(value)
        fields = {name: getattr(value, name) for name in kind.__struct_fields__}
        field_versions = (SINCE.get((kind, name), FIRST_VERSION) for name, each in fields.items() if each is not UNSET)
        return max(
            SINCE.get(kind, FIRST_VERSION), *field_versions, *map(required_version, fields.values()), FIRST_VERSION
        )
    if isinstance(value, tuple | list | dict):
        return max(map(required_version, value.values() if isinstance(value, dict) else value), default=FIRST_VERSION)
    return FIRST_VERSION
