"""Finds the stored schedules that have the target and the times of given definitions.

An application may give thousands of schedules one target, and put each at every start. The search therefore seeks on
the index's columns instead of parsing definitions, and reads only as many rows as its caller takes.
"""

import sqlite3
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from typing import Final

from msgspec import json

from fencepost.runner.checkpoint.tables.schema import IS_SCHEDULE, LAST_DIGEST, PLACEMENT, SPEC_NOT_IDEMPOTENT
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec

_SAME_TARGET: Final = f"""
    SELECT schedule_id FROM json_each(:wanted) AS wanted CROSS JOIN schedules INDEXED BY schedules_by_work
    WHERE {IS_SCHEDULE} AND deleted_ms IS NULL
        AND {LAST_DIGEST} = json_extract(wanted.value, '$[0]') AND namespace = json_extract(wanted.value, '$[1]')
        AND ({SPEC_NOT_IDEMPOTENT}) = :not_idempotent
        AND namespace || '/' || name NOT IN (SELECT value FROM json_each(:ignored))
"""  # noqa: S608 -- constants
_SAME_PLACEMENT: Final = f"{_SAME_TARGET} AND {PLACEMENT} = json_extract(wanted.value, '$[2]')"


def find_similar_ids(
    db: sqlite3.Connection,
    wanted: Sequence[tuple[ScheduleSpec, str]],
    ignored: Collection[FullName],
    *,
    set_name: str | None,
    any_times: bool = False,
) -> Iterator[str]:
    """Yield the schedules with a definition's namespace, target, pool, time zone and trigger. Any `after` matches.

    Args:
        wanted: definitions, each with a digest of its target.
        set_name: schedules that are not idempotent come first, and among equals those of this set.
        any_times: the namespace and target are enough.
    """
    keys = {(digest, spec.namespace, "" if any_times else _placement_of(spec)) for spec, digest in wanted}
    values = {
        "wanted": json.encode(sorted(keys)).decode(),
        "ignored": json.encode(["/".join(name) for name in ignored]).decode(),
        "set_name": set_name,
    }
    query = _SAME_TARGET if any_times else _SAME_PLACEMENT
    if set_name is not None:  # sorting reads every match
        query += " ORDER BY set_name IS :set_name DESC, name"
    for not_idempotent in (True, False):
        with closing(db.execute(query, values | {"not_idempotent": not_idempotent})) as rows:
            yield from (schedule_id for (schedule_id,) in rows)


def _placement_of(spec: ScheduleSpec) -> str:
    """Return the value of `PLACEMENT` for a definition."""
    trigger = "after" if isinstance(spec.trigger, After) else json.encode(spec.trigger).decode()
    return f"{spec.pool} {spec.timezone} {trigger}"
