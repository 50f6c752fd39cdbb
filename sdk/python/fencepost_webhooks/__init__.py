"""Receive Fencepost's webhooks: `verify` each request, then do its work `once`, in your own transaction."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from standardwebhooks import Webhook, WebhookVerificationError

__all__ = ["SCHEMA", "NoTransaction", "Refused", "once", "verify"]

SCHEMA = "CREATE TABLE IF NOT EXISTS fencepost_seen (key TEXT PRIMARY KEY, seen TIMESTAMP DEFAULT CURRENT_TIMESTAMP)"
"""The table that `once` needs, in SQLite and PostgreSQL: create it with your own tables."""

_KEY = re.compile(r"[0-9a-f]{64}")


class Refused(Exception):
    """The request has an invalid or expired signature. Respond with 401 and do not process it."""


class NoTransaction(Exception):
    """`once` was called outside a transaction, where the key would be stored even if your work failed."""


def verify(body: bytes, headers: Mapping[str, str], secrets: str | Sequence[str]) -> str:
    """Verify a request's signature and return its idempotency key.

    Args:
        body: the raw bytes, before any parsing.
        headers: the request headers; names are case-insensitive.
        secrets: the endpoint's `whsec_…` secret, or both secrets during a rotation.

    Raises:
        Refused: no secret matches, or the request was signed more than 5 minutes ago.
    """
    found = {name.lower(): value for name, value in headers.items()}
    for secret in [secrets] if isinstance(secrets, str) else secrets:
        signer = Webhook(secret)
        try:
            signer.verify(body, found, json_parse=False)
        except WebhookVerificationError, ValueError:  # a malformed header raises ValueError
            continue
        key = found["webhook-id"]  # the only copy of the key that the signature covers
        if _KEY.fullmatch(key):
            return key
    raise Refused("invalid signature, or the request is more than 5 minutes old")


def once(connection: Any, key: str) -> bool:
    """Record a key in your transaction. Return True the first time and False for a duplicate.

    Do the work on the same connection and commit both together. A rollback discards the key too, so the next request
    does the work. A concurrent duplicate waits here for the other transaction.

    Args:
        connection: a `sqlite3` or `psycopg` connection in a transaction. Both begin one unless set to autocommit.

    Raises:
        NoTransaction: the connection is in autocommit mode; the key was not recorded.
        ValueError: the key is malformed.
    """
    if not _KEY.fullmatch(key):
        raise ValueError("invalid idempotency key: pass the value that `verify` returned")
    if not _is_transaction(connection):
        raise NoTransaction("begin a transaction first, so that the key and your work are committed together")
    noted = connection.execute(f"INSERT INTO fencepost_seen (key) VALUES ('{key}') ON CONFLICT DO NOTHING")  # noqa: S608 -- validated as hex
    return bool(noted.rowcount == 1)


def _is_transaction(connection: Any) -> bool:
    """Return whether the next statement runs in a transaction, explicit or begun by the driver."""
    if hasattr(connection, "in_transaction"):  # sqlite3
        autocommit = connection.autocommit
        begins = connection.isolation_level is not None if autocommit == -1 else not autocommit
        return bool(connection.in_transaction or begins)
    return not connection.autocommit or connection.info.transaction_status != 0  # 0 is psycopg's IDLE
