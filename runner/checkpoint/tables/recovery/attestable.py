"""Queries the attempts that can be attested."""

import json
import sqlite3
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from fencepost.runner.checkpoint.records import Attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access.events import newest_of_attempt_ms
from fencepost.runner.checkpoint.tables.rows import ATTEMPT_COLUMNS, attempt_of
from fencepost.runner.checkpoint.tables.schema import ATTESTABLE, OPEN
from fencepost.worker.protocol.kinds import TARGET_KINDS

RUN_NAMESPACE: Final = (
    "IFNULL(NULLIF(attempts.namespace, ''), (SELECT namespace FROM runs WHERE runs.run_id = attempts.run_id))"
)
"""SQL: the namespace of an attempt's run. The placeholder that a restore gives a Pending run stores none."""

_ELSEWHERE: Final = ", ".join(f"'{kind}'" for kind, row in TARGET_KINDS.items() if row.runs_elsewhere)
_KIND_WANTED: Final = f"NOT (? AND kind IN ({_ELSEWHERE}))"
_IN_NAMESPACES: Final = "(? OR +namespace IN (SELECT value FROM json_each(?)))"
_BY_INCARNATION: Final = (
    f"{ATTESTABLE} AND worker = ? AND incarnation = ? AND {_KIND_WANTED} AND {_IN_NAMESPACES}"
    " ORDER BY run_id, n LIMIT ?"
)
_ON_HOST: Final = (
    "SELECT COUNT(*) FROM attempts INDEXED BY attempts_attestable"  # noqa: S608 -- constants of this package
    f" WHERE {ATTESTABLE} AND worker > '' AND host = ? AND {_IN_NAMESPACES}"
)
"""It seeks past the placeholders of a restore, which have neither a worker nor a host."""
_AWAITED: Final = (
    f"SELECT COUNT(*) FROM attempts WHERE {OPEN} AND worker = ? AND incarnation = ?"  # noqa: S608 -- constants of this package
    f" AND state != 'Claimed' AND unresolved = 0 AND {_KIND_WANTED} AND {_IN_NAMESPACES}"
)
SLICE_ATTEMPTS: Final = 100
"""A summary reads each attempt of a slice several times, with its run and schedule."""
_KEY: Final = "worker, incarnation, run_id, n"
_PAST_CURSOR: Final = (
    f"FROM attempts INDEXED BY attempts_attestable WHERE {ATTESTABLE}"
    f" AND ({_KEY}) > (:after0, :after1, :after2, :after3)"
)
IN_SLICE: Final = f"{_PAST_CURSOR} AND ({_KEY}) <= (:last0, :last1, :last2, :last3)"
"""SQL, from `FROM` on: the attempts within the bounds that `Slices` returns."""

Cursor = tuple[str, str, str, int]
"""A pagination cursor: worker, incarnation, run and attempt."""
FIRST_CURSOR: Final[Cursor] = ("", "", "", 0)
_LAST_CURSOR: Final[Cursor] = ("\U0010ffff", "", "", 0)
Namespaces = Collection[str] | None
"""The namespaces whose attempts count; None for all."""


def _namespace_parameters(namespaces: Namespaces) -> tuple[bool, str]:
    return namespaces is None, json.dumps(list(namespaces or ()))


def of_incarnation(
    db: sqlite3.Connection,
    worker: str,
    incarnation: str,
    limit: int,
    *,
    local: bool = False,
    namespaces: Namespaces = None,
) -> list[Attempt]:
    """Return up to `limit` of an incarnation's Unknown attempts and unresolved stops, ordered by run and number.

    `local` leaves out pods and remote jobs.
    """
    parameters = (worker, incarnation, local, *_namespace_parameters(namespaces), limit)
    return list(queries.attempts_where(db, _BY_INCARNATION, parameters))


def count_on_host(db: sqlite3.Connection, host: str, namespaces: Namespaces = None) -> int:
    """Count the Unknown attempts and unresolved stops whose work ran on a host of this name."""
    count: int = db.execute(_ON_HOST, (host, *_namespace_parameters(namespaces))).fetchone()[0]
    return count


def incarnations_on_host(attempts: Iterable[Attempt]) -> list[tuple[str, str]]:
    """Return the workers and incarnations of these attempts, except of pods and remote jobs, which run on other hosts."""
    return sorted({(each.worker, each.incarnation) for each in attempts if not TARGET_KINDS[each.kind].runs_elsewhere})


def in_slice(
    db: sqlite3.Connection, bounds: Mapping[str, object], limit: int, **among: Collection[str] | None
) -> list[Attempt]:
    """Return the first Unknown attempts and unresolved stops within the bounds that `Slices` returned.

    Args:
        among: the accepted values of each column; None accepts all.
    """
    filters = {column: json.dumps(list(values)) for column, values in among.items() if values is not None}
    # The plus sign keeps SQLite seeking by the bounds.
    operands = {column: RUN_NAMESPACE if column == "namespace" else f"+{column}" for column in filters}
    accepted = "".join(f" AND {operands[each]} IN (SELECT value FROM json_each(:{each}))" for each in filters)  # noqa: S608 -- keywords
    query = f"SELECT {ATTEMPT_COLUMNS} {IN_SLICE}{accepted} ORDER BY {_KEY} LIMIT :limit"
    return [attempt_of(row) for row in db.execute(query, {**bounds, **filters, "limit": limit})]


def cursor_of(attempt: Attempt) -> Cursor:
    return attempt.worker, attempt.incarnation, attempt.run_id, attempt.n


class Slices:
    """Divides the attempts that can be attested into ranges for `IN_SLICE`.

    Attributes:
        after: the cursor after which the next range begins.
    """

    def __init__(self, after: Cursor = FIRST_CURSOR) -> None:
        self.after = after

    @property
    def is_done(self) -> bool:
        return self.after == _LAST_CURSOR

    def next_bounds(self, db: sqlite3.Connection, attempts: int | None = None) -> dict[str, object]:
        """Return the bounds of the next `attempts`, by default `SLICE_ATTEMPTS`."""
        after: dict[str, object] = {f"after{index}": value for index, value in enumerate(self.after)}
        find_end = f"SELECT {_KEY} {_PAST_CURSOR} ORDER BY {_KEY} LIMIT 1 OFFSET {(attempts or SLICE_ATTEMPTS) - 1}"
        self.after = db.execute(find_end, after).fetchone() or _LAST_CURSOR
        return after | {f"last{index}": value for index, value in enumerate(self.after)}


def unknown_elsewhere(db: sqlite3.Connection, bounds: Mapping[str, object]) -> list[Attempt]:
    """Return the Unknown pods and remote jobs within the bounds that `Slices` returned."""
    query = f"SELECT {ATTEMPT_COLUMNS} {IN_SLICE} AND +state = 'Unknown' AND kind IN ({_ELSEWHERE}) ORDER BY {_KEY}"
    return [attempt_of(row) for row in db.execute(query, bounds)]


def count_in_flight(
    db: sqlite3.Connection, worker: str, incarnation: str, *, local: bool = False, namespaces: Namespaces = None
) -> int:
    """Count an incarnation's permitted attempts that are neither finished nor lost; `local` as in `of_incarnation`."""
    count: int = db.execute(_AWAITED, (worker, incarnation, local, *_namespace_parameters(namespaces))).fetchone()[0]
    return count


def last_transition_ms(db: sqlite3.Connection, attempt: Attempt) -> int | None:
    """Return when an attempt last changed state; None if its events were pruned."""
    return newest_of_attempt_ms(db, attempt.run_id, attempt.n)
