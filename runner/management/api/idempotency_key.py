"""Client-generated idempotency keys that identify retries (runner/DESIGN.md, Identity and keys)."""

import hashlib
import sqlite3
from typing import Final

from msgspec import UNSET

from fencepost.cluster.http.listener import Request
from fencepost.cluster.http.problem import Problem
from fencepost.runner.checkpoint.apply.idempotency import lost_result_reason
from fencepost.runner.checkpoint.ops.management_ops import Operation
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.ids import uuid7_ms
from fencepost.runner.management.api.parameters import BECAUSE
from fencepost.runner.management.api.plain_line import is_one_plain_line
from fencepost.runner.management.api.replies import refusal_problem

MAX_BECAUSE_CHARS: Final = 500
"""Maximum length of `because`."""
SKEW_MS: Final = 3_600_000
"""How far a client's clock may be ahead. Keys are retained until 7 days after their timestamp."""
HOW_TO_GENERATE: Final = (
    "Its timestamp guards against repeats after a restore. Generate one with"
    " `python -c 'import fencepost; print(fencepost.new_key())'` or any UUIDv7 library; fencepost.Client does so itself."
)
_MAY_DIFFER_IN_RETRY: Final = frozenset({"source", "from_code", "strict", "max_deletions"})
"""Parameters of an apply: stored digests omit the first three, and clients derive the last from the current state."""


def operation_of(request: Request) -> Operation:
    """Build a change's `Operation`: caller, target patterns, Idempotency-Key, request digest and `because` comment.

    The digest covers path, query and body: the same key on another path is another request.

    Raises:
        Problem: 400 for a missing or invalid key, or an invalid `because`.
    """
    key = request.headers.get("idempotency-key")
    if key is None:
        raise _bad_request(f"A change requires an Idempotency-Key header with a new UUIDv7. {HOW_TO_GENERATE}")
    if uuid7_ms(key) is None:
        raise _bad_request(f"Idempotency-Key is not a UUIDv7 in lower-case hex with hyphens. {HOW_TO_GENERATE}")
    because = request.query.get(BECAUSE)
    if because is not None and not (
        because.strip() and len(because) <= MAX_BECAUSE_CHARS and is_one_plain_line(because)
    ):
        raise _bad_request(f"because must be one plain line of 1 to {MAX_BECAUSE_CHARS} characters.")
    digest = hashlib.sha256(digest_prefix(request, request.path) + request.body).hexdigest()
    targets = UNSET if request.principal.targets is None else request.principal.targets
    return Operation(principal=request.principal.name, key=key, digest=digest, because=because, targets=targets)


def digest_prefix(request: Request, path: str) -> bytes:
    """Return what a request's digest covers before its body, if it is sent to `path`."""
    query = (f"{name}={value}" for name, value in sorted(request.query.items()) if name not in _MAY_DIFFER_IN_RETRY)
    return "\n".join([request.method, path, *query, ""]).encode()


def is_future_key(operation: Operation, now_ms: int) -> bool:
    """Return whether a key's timestamp is more than `SKEW_MS` in the future."""
    return (uuid7_ms(operation.key) or 0) > now_ms + SKEW_MS


def reject_future_key(db: sqlite3.Connection, *, operation: Operation) -> None:
    """Raise a 400 for an idempotency key dated over `SKEW_MS` after checkpoint time, unless it has a stored result."""
    if is_future_key(operation, queries.head(db).now_ms) and queries.stored_result(db, operation.key) is None:
        raise _bad_request(
            "Idempotency-Key is dated over an hour in the future; correct this host's or the client's clock."
        )


def reject_lost_key(db: sqlite3.Connection, *, operation: Operation) -> None:
    """Raise an error with an unknown outcome if the key's result may have been pruned or lost in a restore."""
    reason = lost_result_reason(queries.head(db), uuid7_ms(operation.key) or 0)
    if reason is not None and queries.stored_result(db, operation.key) is None:
        raise refusal_problem(reason, {"reason": reason, "again": False})


def _bad_request(detail: str) -> Problem:
    """Return a 400 Problem."""
    return Problem(400, "Bad Request", detail, "not_done")
