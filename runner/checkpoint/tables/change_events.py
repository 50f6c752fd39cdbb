"""Which audit events record a requested change, and the partial indexes that find them."""

from typing import Final

CHANGES: Final = (
    # Test frequent operations first, because SQLite rebuilds the IN list for each row that reaches it.
    "op != 'materialise' AND op != 'claim' AND op != 'admit' AND op != 'finish'"
    " AND op IN ('accept_clock', 'acquire', 'add', 'apply', 'attest', 'backfill', 'cancel', 'delete', 'disable', 'drain', 'enable',"
    " 'freeze', 'join', 'redeliver', 'replace', 'rerun', 'restore', 'revoke', 'rotate', 'trigger', 'undrain', 'unfreeze')"
)
"""SQL: the event records a requested change or a change of owner."""
REPLACEMENTS: Final = "op = 'replace_voter'"
"""SQL: the event records a disk replacement. `CHANGES` misses these, and is frozen because a released index uses it."""
RESOLUTIONS: Final = "op = 'resolve'"
"""SQL: the event records a resolution, which `CHANGES` misses too."""
RETRIES_NOW: Final = "op = 'retry_now'"
"""SQL: the event records that an operator ended a retry's wait; likewise."""
PARTLY_DONE_NOTES: Final = "op = 'partly_done'"
"""SQL: the event records that a run is partly done; likewise."""
JOB_CHANGES: Final = "(op = 'cancel_job' OR op = 'reschedule_job')"
"""SQL: the event records the cancellation or postponement of a job that had no run yet; likewise."""
LATER_CHANGES: Final = (REPLACEMENTS, RESOLUTIONS, RETRIES_NOW, JOB_CHANGES, PARTLY_DONE_NOTES)
"""The changes that `CHANGES` misses. Each has its own index."""

INDEXES: Final = (
    f"CREATE INDEX events_of_changes ON events (revision, ordinal) WHERE {CHANGES}",
    f"CREATE INDEX events_of_replacements ON events (revision, ordinal) WHERE {REPLACEMENTS}",
    f"CREATE INDEX events_of_resolutions ON events (revision, ordinal) WHERE {RESOLUTIONS}",
    f"CREATE INDEX events_of_retries_now ON events (revision, ordinal) WHERE {RETRIES_NOW}",
    f"CREATE INDEX events_of_job_changes ON events (revision, ordinal) WHERE {JOB_CHANGES}",
    f"CREATE INDEX events_of_partly_done ON events (revision, ordinal) WHERE {PARTLY_DONE_NOTES}",
)
