"""A monthly payment for each of many customers."""

import sqlite3
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Final

from msgspec import convert

from fencepost.models.definitions import ScheduleBody
from fencepost.runner.management.definitions.schedule import spec_of
from fencepost.runner.management.definitions.triggers import Calendars
from fencepost.runner.schedule_spec import ScheduleSpec
from fencepost.worker.protocol.frozen_target import digest_of

NAMESPACE: Final = "bench"
_WITH_ORDER: Final = """REPLACE({}, '"order":0', '"order":' || n)"""
_WITH_NAME: Final = "REPLACE({}, 'customer-0', 'customer-' || n)"
_WITH_ID: Final = "REPLACE({}, model.schedule_id, copies.schedule_id)"
_COPIED: Final = {
    "schedules": {
        "schedule_id": "copies.schedule_id",
        "name": _WITH_NAME.format("model.name"),
        "spec": f"CAST({_WITH_ID.format(_WITH_NAME.format(_WITH_ORDER.format('model.spec')))} AS BLOB)",
        "digest": "copies.digest",
    },
    "payloads": {"digest": "copies.digest", "target": "copies.target"},
    "events": {"ordinal": "n", "fact": _WITH_NAME.format("model.fact")},
}
"""By table, the SQL of the columns in which customers differ."""


def name_of(customer: int) -> str:
    return f"customer-{customer}"


def schedule_of(customer: int, due_s: int, task: str) -> dict[str, object]:
    """Return a monthly payment with an occurrence at `due_s`."""
    due = datetime.fromtimestamp(due_s, UTC)
    return {
        "namespace": NAMESPACE,
        "name": name_of(customer),
        "cron": f"{due.second} {due.minute} {due.hour} {due.day} * *",
        "required": True,
        "idempotent": False,
        "call": {"task": task, "args": {"order": customer}},
    }


def stored_spec(customer: int, schedule: Mapping[str, object]) -> ScheduleSpec:
    return spec_of(convert(schedule, ScheduleBody), Calendars(), _schedule_id(customer))


def copy_first(db: sqlite3.Connection, customers: Iterable[int]) -> None:
    """Copy the rows of customer 0, the only schedule of a checkpoint. That costs a third as much as an apply."""
    (model,) = db.execute("SELECT target FROM payloads").fetchone()
    targets = {n: model.replace(b'"order":0', b'"order":%d' % n) for n in customers}
    db.execute("PRAGMA cache_size = -1000000")  # 1 GB, so that no page is written twice
    db.execute("BEGIN")
    db.execute("CREATE TEMP TABLE copies (n, schedule_id, digest, target)")
    rows = ((n, _schedule_id(n), digest_of(target), target) for n, target in targets.items())
    db.executemany("INSERT INTO copies VALUES (?, ?, ?, ?)", rows)
    for table, changed in _COPIED.items():
        columns = (row[1] for row in db.execute(f"PRAGMA table_info({table})"))
        selected = ", ".join(changed.get(column, f"model.{column}") for column in columns)
        originals = f"{table} WHERE op = 'apply'" if table == "events" else table
        db.execute(f"CREATE TEMP TABLE model AS SELECT * FROM {originals}")  # noqa: S608 -- our names
        db.execute(f"INSERT INTO {table} SELECT {selected} FROM copies CROSS JOIN model")  # noqa: S608 -- our names
        db.execute("DROP TABLE model")
    db.execute("DROP TABLE copies")
    db.execute("COMMIT")


def _schedule_id(customer: int) -> str:
    return f"01900000-0000-7000-8001-{customer:012d}"
