"""The part of the schema for groups and rates."""

from typing import Final

NO_GROUP: Final = "group_name IS NULL"
IN_GROUP_QUEUE: Final = "group_name IS NOT NULL AND state = 'Pending'"
GROUP_ORDER: Final = "printf('%016d%-36s', runs.created_revision, runs.schedule_id) || runs.run_id"
"""SQL: orders the runs of a group that are due in the same millisecond. The jobs of a batch have ascending schedule IDs."""
IN_GROUP_ORDER: Final = "not_before_ms, created_revision, schedule_id, run_id"
"""SQL: the columns by which a group's runs start."""
HOLDS_GROUP_SLOT: Final = "group_name IS NOT NULL AND (state = 'Active' OR state = 'Cancelling' OR state = 'Unknown')"
"""SQL: the run's work may be running. Unlike in `HOLDING`, a release makes no difference."""

# See `runs/permits.py`.
_PERMITS: Final = """
CREATE TABLE permits (
    pool TEXT NOT NULL, subject TEXT NOT NULL, at_ms INTEGER NOT NULL, n INTEGER NOT NULL,
    PRIMARY KEY (pool, subject, at_ms, n)
) STRICT, WITHOUT ROWID"""

GROUP_STATEMENTS: Final = (
    _PERMITS,
    "CREATE INDEX permits_by_age ON permits (pool, (subject != ''), at_ms)",
    f"CREATE INDEX runs_by_group ON runs (pool, namespace, group_name, {IN_GROUP_ORDER}) WHERE {IN_GROUP_QUEUE}",
    f"CREATE INDEX runs_holding_group ON runs (pool, namespace, group_name, state) WHERE {HOLDS_GROUP_SLOT}",
)
