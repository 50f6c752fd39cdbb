"""Finds the next stored time at which the owner has work, for a clock that skips idle periods."""

import sqlite3
from typing import Final

from fencepost.runner.checkpoint.tables.schema import AWAITS_SKIP

_NEXT_DEADLINE: Final = f"""
SELECT MIN(at_ms) FROM (
    SELECT MIN(not_before_ms) AS at_ms FROM runs WHERE state = 'Pending' AND not_before_ms > :now_ms
    UNION ALL SELECT MIN(closing_ms) FROM runs WHERE state = 'Pending' AND closing_ms > :now_ms
    UNION ALL SELECT MIN(job_due_ms) FROM schedules WHERE job_due_ms > :now_ms
    UNION ALL SELECT MIN(overdue_ms) FROM schedules WHERE overdue_ms > :now_ms
    UNION ALL SELECT MIN(resume_ms) FROM schedules WHERE resume_ms > :now_ms
    UNION ALL SELECT MIN(check_ms) FROM period_records WHERE {AWAITS_SKIP} AND check_ms > :now_ms
)"""  # noqa: S608 - constants only


def next_deadline_ms(db: sqlite3.Connection, now_ms: int) -> int | None:
    """Return the earliest retry, start deadline, job, `expect` deadline, end of a pause or replaced time after `now_ms`.

    With a `now_ms` of -1, those that have passed count too. Pruning is left out, because it can happen in any later turn.
    """
    found: int | None = db.execute(_NEXT_DEADLINE, {"now_ms": now_ms}).fetchone()[0]
    return found
