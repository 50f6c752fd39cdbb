"""Limits and enumerations that the API and the scheduler share."""

from enum import StrEnum
from typing import Final, Literal, TypeAlias

# Per request. The state machine enforces these too, so changing one needs a new cluster version.
MAX_SCHEDULES: Final = 1_000
MAX_POOLS: Final = 100
MAX_CALENDARS: Final = 100
MAX_ENDPOINTS: Final = 1_000
MAX_RULES: Final = 100
MAX_ATTESTED: Final = 1_000

DEFAULT_RETENTION_S: Final = 30 * 86_400
ClusterNewsKind: TypeAlias = Literal["no_worker", "voter_away"]
"""Cluster-wide events that a notification rule can subscribe to."""
NewsKind: TypeAlias = (
    Literal["failed", "recovered", "unknown", "missed", "overdue", "endpoint_off", "succeeded"] | ClusterNewsKind
)
"""Event types that a notification rule can subscribe to."""
Overlap: TypeAlias = Literal["skip", "queue_one", "queue_all", "cancel_previous", "allow"]
Gap = Literal["next", "skip"]
Fold = Literal["first", "last", "both"]


class Launch(StrEnum):
    """Whether an occurrence was launched."""

    NEVER = "never_launched"
    POSSIBLE = "may_have_run"
    DECLINED = "deliberately_skipped"
