"""Builds credential responses, which never contain tokens."""

import sqlite3
from collections.abc import Iterable

from fencepost.cluster.http.auth import Principal
from fencepost.models.credentials import CredentialForm
from fencepost.runner.checkpoint.records import Credential, Invited
from fencepost.runner.checkpoint.tables import credentials, queries
from fencepost.runner.ids import instant_text


def credential_forms(db: sqlite3.Connection, own: Iterable[Principal]) -> list[CredentialForm]:
    """Return all credentials, by name; `own` are those of the voter's files."""
    now_ms = queries.head(db).now_ms
    kept = [_file_credential(db, each) for each in own]
    return sorted(
        [*kept, *(_replicated_credential(db, each, now_ms) for each in credentials.listed(db))],
        key=lambda one: one.name,
    )


def _file_credential(db: sqlite3.Connection, who: Principal) -> CredentialForm:
    """Describe a credential that is defined in the voter's configuration file."""
    return CredentialForm(
        name=who.name,
        role=who.role,
        namespaces=None if who.namespaces is None else tuple(sorted(who.namespaces)),
        pools=None if who.pools is None else tuple(sorted(who.pools)),
        rate_limit=who.rate_limit,
        open_attempts=_open_attempts(db, who.name, who.role),
    )


def _replicated_credential(db: sqlite3.Connection, row: Credential, now_ms: int) -> CredentialForm:
    """Describe a credential stored in the checkpoint, applying invitation and old-token expiry at `now_ms`."""
    is_late = row.invited is Invited.OPEN and now_ms >= row.invited_until_ms
    older_is_valid = row.older_until_ms is not None and now_ms < row.older_until_ms
    return CredentialForm(
        name=row.name,
        role=row.role,
        namespaces=row.namespaces,
        pools=row.pools,
        targets=row.targets,
        rate_limit=row.rate_limit,
        added=instant_text(row.added_ms),
        by=row.added_by,
        joined=None if row.joined_ms is None else instant_text(row.joined_ms),
        older_until=instant_text(row.older_until_ms) if older_is_valid and row.older_until_ms is not None else None,
        invitation="ended" if is_late else row.invited.value,
        invited_until=instant_text(row.invited_until_ms),
        open_attempts=_open_attempts(db, row.name, row.role),
    )


def _open_attempts(db: sqlite3.Connection, name: str, role: str) -> int | None:
    """Count a worker credential's open attempts; None for other roles."""
    return credentials.open_attempts(db, name) if role == "worker" else None
