"""Looks up the time zones of schedules."""

import json
import sqlite3
from collections.abc import Collection
from typing import Final

_ZONES: Final = (
    "SELECT schedule_id, json_extract(spec, '$.timezone') FROM schedules"
    " WHERE schedule_id IN (SELECT value FROM json_each(?))"
)


def timezones(db: sqlite3.Connection, schedule_ids: Collection[str]) -> dict[str, str]:
    """Map each schedule ID to its time zone, deleted schedules included; an unknown ID maps to UTC."""
    return dict.fromkeys(schedule_ids, "UTC") | dict(db.execute(_ZONES, (json.dumps([*schedule_ids]),)).fetchall())
