"""Adds thousands of schedules and runs to the payouts scenario, for scale tests."""

from collections.abc import Iterator
from typing import Any

import msgspec

from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.planning.due_schedules import next_fire_time_of
from tests.support.incident import ms
from tests.support.management import Voter

TEAMS = 50
FIRST_MS, SPAN_MS = ms("16T15:00:00"), 12 * 3_600_000


def insert_bulk_rows(owner: Voter, schedules: int = 10_000, runs: int = 20_000) -> None:
    """Insert copies of one schedule and one successful run, marking every 500th run as failed."""
    columns, one = _first_row(owner, "schedules", "name = 'fx-rates'")
    spec = msgspec.json.decode(one["spec"])

    def schedule_rows() -> Iterator[dict[str, Any]]:
        for n in range(schedules):
            names = {"schedule_id": f"s{n:06}", "namespace": f"team-{n % TEAMS}", "name": f"job-{n}"}
            yield {**one, **names, "spec": msgspec.json.encode({**spec, **names})}

    _insert(owner, "schedules", columns, schedule_rows())
    columns, run = _first_row(owner, "runs", "state = 'Succeeded'")
    attempt_columns, attempt = _first_row(owner, "attempts", "state = 'Succeeded'")
    ids = [_run_id(FIRST_MS + SPAN_MS * n // runs, n) for n in range(runs)]

    def run_rows() -> Iterator[dict[str, Any]]:
        for n, run_id in enumerate(ids):
            of = n % schedules
            names = {"schedule_id": f"s{of:06}", "namespace": f"team-{of % TEAMS}", "schedule": f"job-{of}"}
            at = {"scheduled_for_ms": FIRST_MS + SPAN_MS * n // runs, "occurrence": str(n)}
            yield {**run, **names, **at, "run_id": run_id, "state": "Failed" if n % 500 == 0 else "Succeeded"}

    _insert(owner, "runs", columns, run_rows())
    _insert(owner, "attempts", attempt_columns, ({**attempt, "run_id": run_id} for run_id in ids))
    planned = [(next_fire_time_of(row).next_ms, row.schedule_id) for row in queries.schedules(owner.db)]
    owner.owner.soonest = sorted((next_ms, schedule_id) for next_ms, schedule_id in planned if next_ms is not None)


def _run_id(at_ms: int, n: int) -> str:
    """Return a run ID that sorts by `at_ms` and then `n`."""
    digits = f"{at_ms:012x}"
    return f"{digits[:8]}-{digits[8:]}-8000-8000-{n:012x}"


def _first_row(owner: Voter, table: str, where: str) -> tuple[list[str], dict[str, Any]]:
    """Return a table's column names and its first matching row."""
    columns = [row[1] for row in owner.db.execute(f"PRAGMA table_info({table})")]
    return columns, dict(zip(columns, owner.db.execute(f"SELECT * FROM {table} WHERE {where}").fetchone(), strict=True))


def _insert(owner: Voter, table: str, columns: list[str], rows: Iterator[dict[str, Any]]) -> None:
    values = (tuple(row[column] for column in columns) for row in rows)
    owner.db.executemany(f"INSERT INTO {table} VALUES ({', '.join('?' * len(columns))})", values)
