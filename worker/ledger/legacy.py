"""Support for ledgers and reports written by release 0.0.1."""

import re
import sqlite3
from typing import Final

_LIVE_PROCESSES: Final = re.compile(r"\balive(?: now)?: process\(es\) \d")


def reports_live_processes(evidence: str) -> bool:
    """Return whether evidence lists processes that were still running. Old ledgers recorded this only as text."""
    return _LIVE_PROCESSES.search(evidence) is not None


def flag_live_attempts(db: sqlite3.Connection) -> None:
    """Set `alive` on lost attempts whose processes were running, so that the worker reports when they exit."""
    lost = "SELECT run_id, attempt, json_extract(body, '$.evidence') FROM attempt WHERE state = 'lost' AND sum IS NULL"
    db.executemany(
        "UPDATE attempt SET body = json_set(body, '$.alive', json('true')) WHERE run_id = ? AND attempt = ?",
        [(run_id, n) for run_id, n, evidence in db.execute(lost) if reports_live_processes(evidence or "")],
    )
