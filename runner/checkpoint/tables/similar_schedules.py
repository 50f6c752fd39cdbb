"""Finds the stored schedules that have the target and the times of given definitions."""

import sqlite3
from collections.abc import Collection, Sequence
from typing import Final

from msgspec import json

from fencepost.runner.checkpoint.tables.schema import IS_SCHEDULE, LAST_DIGEST, RUNS_AFTER
from fencepost.runner.schedule_spec import After, FullName, ScheduleSpec

_SIMILAR: Final = f"""
    SELECT schedule_id FROM schedules INDEXED BY schedules_by_target
    WHERE {IS_SCHEDULE} AND {LAST_DIGEST} IN (SELECT value FROM json_each(:digests)) AND deleted_ms IS NULL
        AND namespace IN (SELECT value FROM json_each(:namespaces))
        AND namespace || '/' || name NOT IN (SELECT value FROM json_each(:ignored))
        AND (:any_times OR json_array(
            namespace, digest, json_extract(spec, '$.pool'), json_extract(spec, '$.timezone'),
            json(IIF({RUNS_AFTER} IS NULL, json_extract(spec, '$.trigger'), NULL))
        ) IN (SELECT value FROM json_each(:identities)))
    ORDER BY json_extract(spec, '$.idempotent') IS 0 DESC, set_name IS :set_name DESC, name LIMIT :limit
"""  # noqa: S608 -- constants


def find_similar_ids(
    db: sqlite3.Connection,
    wanted: Sequence[tuple[ScheduleSpec, str]],
    ignored: Collection[FullName],
    *,
    set_name: str | None,
    limit: int,
    any_times: bool = False,
) -> list[str]:
    """Return the schedules with a definition's namespace, target, pool, time zone and trigger. Any `after` matches.

    Args:
        wanted: definitions, each with a digest of its target.
        set_name: schedules that are not idempotent come first, and among equals those of this set.
        any_times: the namespace and target are enough.
    """
    lists = {
        "digests": [digest for _, digest in wanted],
        "namespaces": [spec.namespace for spec, _ in wanted],
        "ignored": ["/".join(name) for name in ignored],
        "identities": [
            (spec.namespace, digest, spec.pool, spec.timezone, None if type(spec.trigger) is After else spec.trigger)
            for spec, digest in wanted
        ],
    }
    values = {name: json.encode(each).decode() for name, each in lists.items()}
    options = {"set_name": set_name, "limit": limit, "any_times": any_times}
    return [row[0] for row in db.execute(_SIMILAR, values | options)]
