"""Builds credential responses, which never contain tokens."""

import sqlite3
from collections.abc import Iterable

from fencepost.cluster.http.auth import Principal
from fencepost.models.access.credentials import CredentialForm
from fencepost.runner.checkpoint.credential_record import Credential, InvitationState
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import credentials
from fencepost.runner.checkpoint.tables.slices import Sliced
from fencepost.runner.ids import format_timestamp


def scan_credentials(configured: Iterable[Principal]) -> Sliced[list[CredentialForm]]:
    """Return all credentials, by name; `configured` are those of the voter's files."""
    db = yield
    now_ms, replicated = queries.head(db).now_ms, credentials.list_all(db)
    # Each has its own slice, because a worker's credential can have thousands of attempts to count.
    forms = list[CredentialForm]()
    for principal in configured:
        forms.append(_file_credential((yield), principal))
    for row in replicated:
        forms.append(_replicated_credential((yield), row, now_ms))
    return sorted(forms, key=lambda one: one.name)


def _file_credential(db: sqlite3.Connection, principal: Principal) -> CredentialForm:
    """Describe a credential that is defined in the voter's configuration file."""
    return CredentialForm(
        name=principal.name,
        role=principal.role,
        namespaces=None if principal.namespaces is None else tuple(sorted(principal.namespaces)),
        pools=None if principal.pools is None else tuple(sorted(principal.pools)),
        rate_limit=principal.rate_limit,
        open_attempts=_count_open_attempts(db, principal.name, principal.role),
    )


def _replicated_credential(db: sqlite3.Connection, row: Credential, now_ms: int) -> CredentialForm:
    """Describe a credential stored in the checkpoint, applying invitation and old-token expiry at `now_ms`."""
    is_expired = row.invited is InvitationState.OPEN and now_ms >= row.invited_until_ms
    older_is_valid = row.older_until_ms is not None and now_ms < row.older_until_ms
    return CredentialForm(
        name=row.name,
        role=row.role,
        namespaces=row.namespaces,
        pools=row.pools,
        targets=row.targets,
        rate_limit=row.rate_limit,
        added=format_timestamp(row.added_ms),
        by=row.added_by,
        joined=None if row.joined_ms is None else format_timestamp(row.joined_ms),
        older_until=format_timestamp(row.older_until_ms) if older_is_valid and row.older_until_ms is not None else None,
        invitation="ended" if is_expired else row.invited.value,
        invited_until=format_timestamp(row.invited_until_ms),
        open_attempts=_count_open_attempts(db, row.name, row.role),
    )


def _count_open_attempts(db: sqlite3.Connection, name: str, role: str) -> int | None:
    """Count a worker credential's open attempts; None for other roles."""
    return credentials.count_open_attempts(db, name) if role == "worker" else None
