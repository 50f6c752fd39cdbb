"""Reads and writes replicated credentials."""

import json
import sqlite3
from typing import Final

import msgspec
from msgspec.structs import astuple

from fencepost.runner.checkpoint.credential_record import Credential
from fencepost.runner.checkpoint.legacy import legacy_text
from fencepost.runner.checkpoint.tables.change_events import CHANGES
from fencepost.runner.checkpoint.tables.queries import WORKER_OR_INSTANCES

_COLUMNS: Final = ", ".join(Credential.__struct_fields__)
_PUT: Final = (
    f"INSERT OR REPLACE INTO credentials ({_COLUMNS}) VALUES ({', '.join('?' * len(Credential.__struct_fields__))})"  # noqa: S608 -- fields of a record
)


def list_all(db: sqlite3.Connection) -> tuple[Credential, ...]:
    """Return all credentials, ordered by name."""
    return tuple(map(_credential_of, db.execute(f"SELECT {_COLUMNS} FROM credentials ORDER BY name")))  # noqa: S608 -- as above


def by_name(db: sqlite3.Connection, name: str) -> Credential | None:
    """Return the credential with this name, or None."""
    row = db.execute(f"SELECT {_COLUMNS} FROM credentials WHERE name = ?", (name,)).fetchone()  # noqa: S608 -- as above
    return None if row is None else _credential_of(row)


def put(db: sqlite3.Connection, credential: Credential) -> None:
    """Insert or replace a credential."""
    db.execute(_PUT, [json.dumps(each) if isinstance(each, tuple) else each for each in astuple(credential)])


def delete(db: sqlite3.Connection, name: str) -> None:
    """Delete the credential with this name, if it exists."""
    db.execute("DELETE FROM credentials WHERE name = ?", (name,))


def count_open_attempts(db: sqlite3.Connection, worker: str) -> int:
    """Count the unfinished attempts of a worker and its instances."""
    query = f"SELECT COUNT(*) FROM attempts WHERE ended_ms IS NULL AND {WORKER_OR_INSTANCES}"  # noqa: S608 -- a constant
    count: int = db.execute(query, {"worker": worker}).fetchone()[0]
    return count


_REVOKED: Final = (
    f"SELECT 1 FROM events WHERE {CHANGES} AND to_state = 'revoked'"  # noqa: S608 -- a constant
    " AND ((json_extract(fact, '$.name'), json_extract(fact, '$.role')) = (?, 'worker') OR instr(why, ?) = 1)"
)


def was_revoked(db: sqlite3.Connection, worker: str) -> bool:
    """Return whether the audit log records that a worker credential with this name was ever revoked."""
    values = (worker, legacy_text.REVOKED_WORKER.format(worker))
    return db.execute(_REVOKED, values).fetchone() is not None


def _credential_of(row: tuple[object, ...]) -> Credential:
    """Decode a row of the credentials table, including its JSON scope columns."""
    columns = dict(zip(Credential.__struct_fields__, row, strict=True))
    names = {
        each: json.loads(str(columns[each])) for each in ("namespaces", "pools", "targets") if columns[each] is not None
    }
    return msgspec.convert({**columns, **names}, Credential)
