"""The tables of totals, `tallies` and `stored`, and their triggers. Released databases have the triggers as they are."""

from typing import Final

# Occurrences per run state, stored because counting them would scan all retained runs.
# `rows.add_to_run_totals` counts runs, which are written and deleted in sets; triggers count skips.
TALLIES: Final = """
CREATE TABLE tallies (
    state TEXT PRIMARY KEY, count INTEGER NOT NULL
) STRICT, WITHOUT ROWID"""

# Quota usage per namespace: live definitions, and bytes including tombstones. One-off jobs are counted separately.
# `used_ids.py` explains the last two columns.
STORED: Final = """
CREATE TABLE stored (
    namespace TEXT PRIMARY KEY, definitions INTEGER NOT NULL, bytes INTEGER NOT NULL, jobs INTEGER, job_bytes INTEGER,
    used_ids INTEGER, forgotten_ids_ms INTEGER
) STRICT, WITHOUT ROWID"""

_COUNT: Final = "INSERT INTO tallies (state, count) VALUES ({state}, {count}) ON CONFLICT (state) DO UPDATE SET count = count + excluded.count;"
_COUNTED: Final = {
    "INSERT ON skips": (("'Skipped'", "NEW.count"),),
    "UPDATE OF count ON skips": (("'Skipped'", "NEW.count - OLD.count"),),
    "DELETE ON skips": (("'Skipped'", "-OLD.count"),),
}

_STORE: Final = (
    "INSERT INTO stored (namespace, definitions, bytes) VALUES ({row}.namespace, {definitions}, {bytes}) ON CONFLICT (namespace)"
    " DO UPDATE SET definitions = definitions + excluded.definitions, bytes = bytes + excluded.bytes;"
)
_IS_LIVE: Final = {"schedules": "({row}.deleted_ms IS NULL)", "endpoints": "1"}
_DEFINED: Final = {
    "INSERT": ("NEW", "{new}", "LENGTH(NEW.spec)"),
    "UPDATE": ("NEW", "{new} - {old}", "LENGTH(NEW.spec) - LENGTH(OLD.spec)"),
    "DELETE": ("OLD", "-{old}", "-LENGTH(OLD.spec)"),
}

TRIGGERS: Final = tuple(
    f"CREATE TRIGGER tally_{n} AFTER {when} BEGIN "
    + " ".join(_COUNT.format(state=state, count=count) for state, count in changes)
    + " END"
    for n, (when, changes) in enumerate(_COUNTED.items(), 1)
) + tuple(
    f"CREATE TRIGGER {table}_{event.lower()} AFTER {event}{' OF spec' if event == 'UPDATE' else ''} ON {table} BEGIN "
    + _STORE.format(
        row=row, bytes=size, definitions=count.format(new=lives.format(row="NEW"), old=lives.format(row="OLD"))
    )
    + " END"
    for table, lives in _IS_LIVE.items()
    for event, (row, count, size) in _DEFINED.items()
)
