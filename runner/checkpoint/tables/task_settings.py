"""The settings that workers have reported of their tasks. Only a new owner reads them."""

import sqlite3
from collections.abc import Iterable

import msgspec

from fencepost.runner.checkpoint.ops.task_setting_ops import TaskSetting


def add(db: sqlite3.Connection, settings: Iterable[TaskSetting], revision: int) -> None:
    rows = ((_encode(each), revision) for each in settings)
    db.executemany("INSERT OR REPLACE INTO task_settings (report, revision) VALUES (?, ?)", rows)


def remove(db: sqlite3.Connection, settings: Iterable[TaskSetting]) -> None:
    db.executemany("DELETE FROM task_settings WHERE report = ?", ((_encode(each),) for each in settings))


def oldest_first(db: sqlite3.Connection) -> list[TaskSetting]:
    rows = db.execute("SELECT report FROM task_settings ORDER BY revision, report")
    return [msgspec.json.decode(report, type=TaskSetting) for (report,) in rows]


def _encode(setting: TaskSetting) -> str:
    return msgspec.json.encode(setting).decode()
