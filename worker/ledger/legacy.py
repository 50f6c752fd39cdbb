"""Support for ledgers and reports written by release 0.0.1.

A *lost* attempt is one whose result the worker cannot observe. That release recorded its surviving processes only in
the text of its evidence. Later ones read the field `alive`, and would otherwise overlook that the work still runs.
"""

import re
import sqlite3
from typing import Final

_LIVE_PROCESSES: Final = re.compile(r"\balive(?: now)?: process\(es\) \d")


def reports_live_processes(evidence: str) -> bool:
    """Return whether evidence lists processes that were still running. Old ledgers recorded this only as text."""
    return _LIVE_PROCESSES.search(evidence) is not None


def flag_live_attempts(db: sqlite3.Connection) -> None:
    """Set `alive` on lost attempts whose processes were running, so that the worker reports when they exit.

    It runs in the transaction that migrates the ledger, and changes no row's state.
    """
    # Only old rows lack a checksum (`sum`). Editing any other row here would make it read as corrupt.
    lost_rows = db.execute(
        "SELECT run_id, attempt, json_extract(body, '$.evidence') FROM attempt WHERE state = 'lost' AND sum IS NULL"
    )
    alive = [(run_id, attempt) for run_id, attempt, evidence in lost_rows if reports_live_processes(evidence or "")]
    db.executemany(
        "UPDATE attempt SET body = json_set(body, '$.alive', json('true')) WHERE run_id = ? AND attempt = ?", alive
    )
