"""Idempotency keys: a change is applied once, and a retry gets the stored result."""

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from fencepost.models.uuid7 import derive_key
from fencepost.runner.checkpoint.ops import Change
from fencepost.runner.checkpoint.ops.features import Feature
from fencepost.runner.checkpoint.ops.management_ops import ForgetOperations, Refuse, ReserveKey
from fencepost.runner.checkpoint.ops.results import OpResult
from fencepost.runner.checkpoint.records import Head
from fencepost.runner.checkpoint.tables import queries
from fencepost.runner.checkpoint.tables.access import events
from fencepost.runner.checkpoint.tables.insert_buffer import ResultRow
from fencepost.runner.checkpoint.tables.jobs import removed_jobs, used_ids
from fencepost.runner.checkpoint.tables.result_keys import idempotency_key_of, result_keys
from fencepost.runner.checkpoint.tables.transaction import Commit, Handlers

RESULT_RETENTION_MS: Final = 7 * 24 * 3_600_000
"""Minimum retention of a result. Once it is pruned, its key and all older keys are refused."""
MAX_KEY_CHARS: Final = 64
STORED_PROBLEM: Final = "stored_problem"
"""The member of a result's `detail` that holds the response of a `Refuse`."""
START_DIGEST: Final = "start"
"""The digest of every result under a `start_key`, because all requests of a bulk action share it."""

_UUID_CHARS: Final = 36
_UUID_VERSION_AT: Final = 14
_HEX: Final = frozenset("0123456789abcdef")

_encoder = msgspec.msgpack.Encoder()


def apply_once(commit: Commit, op: Change, change: Callable[[], OpResult]) -> OpResult:
    """Apply a change once per key, and return the stored result to retries. Refusals are stored too.

    A key is refused if it is too long, was used for another request, or predates a restore or pruning.
    """
    operation, row_keys = op.operation, result_keys(op)
    is_new = commit.cache.unused.keys.issuperset(row_keys)
    stored = None if is_new else queries.result_of(commit.cache.db, op)
    if stored is not None:
        digest, result = stored
        if digest != operation.digest:
            return OpResult("refused", "key_reused")
        return replace(result, again=True, changed=())
    if len(operation.key) > MAX_KEY_CHARS:
        return OpResult("refused", "bad_key")
    minted_ms = key_time_ms(operation.key, default_ms=commit.now_ms)
    if (reason := lost_result_reason(commit.head, minted_ms)) is not None:
        return OpResult("refused", reason)
    result = change()
    # If the client's clock is ahead, retention counts from the key's own timestamp.
    kept_from_ms = max(commit.now_ms, minted_ms)
    if result.kind == "partial":  # its key stays unused until the last step
        return result
    kept = replace(result, caller=operation.principal) if commit.has(Feature.RESULT_CALLERS) else result
    commit.cache.insert_result(ResultRow(row_keys[0], operation.digest, _encoder.encode(kept), kept_from_ms))
    return result


def start_key(key: str) -> str:
    """Return the key whose result shows that a bulk action has begun under `key`."""
    return derive_key(key, "start")


def lost_result_reason(head: Head, minted_ms: int) -> str | None:
    """Return why a key of this time may have had a result that is no longer stored, or None if it cannot have."""
    # The backup lacks later results, so this may be a retry.
    if minted_ms < (head.restored_ms or 0):
        return "key_before_restore"
    # Compare with pruned keys, not with the time: changes must still work after a clock jumps years ahead.
    return "key_too_old" if minted_ms < head.forgotten_ms else None


def key_time_ms(key: str, *, default_ms: int) -> int:
    """Return the timestamp of a UUIDv7 key, or `default_ms` for any other string."""
    if len(key) != _UUID_CHARS or key[_UUID_VERSION_AT] != "7":
        return default_ms
    stamp = key[:8] + key[9:13]
    return int(stamp, 16) if _HEX.issuperset(stamp) else default_ms


def prune_results(commit: Commit, op: ForgetOperations) -> OpResult:
    """Delete up to `op.limit` expired results of operation keys, oldest first, and report how many.

    This advances `head.forgotten_ms`, so that these keys and older unknown ones are refused from then on.
    Expired audit events use what remains of the limit, and are counted too. `removed_jobs` and `used_ids` each have a
    limit of their own, because about as many rows expire as results. The largest count is reported, so that any
    backlog shows.
    """
    before_ms = min(op.before_ms, commit.now_ms - RESULT_RETENTION_MS)
    oldest = "SELECT key FROM operations WHERE kept_from_ms < ? ORDER BY kept_from_ms, key LIMIT ?"
    rows = commit.tables.execute(oldest, (before_ms, max(op.limit, 0))).fetchall()
    commit.tables.executemany("DELETE FROM operations WHERE key = ?", rows)
    keys = [idempotency_key_of(row_key) for (row_key,) in rows]
    for key in keys:
        commit.mark_changed(f"operation:{key}")
    after_ms = max((key_time_ms(key, default_ms=-1) + 1 for key in keys), default=0)
    commit.head = replace(commit.head, forgotten_ms=max(commit.head.forgotten_ms, after_ms))
    count, id_count = len(rows), 0
    if op.events is True:
        count += events.delete_expired(commit.tables, commit.now_ms, max(op.limit - count, 0))
        id_count = used_ids.delete_expired(commit.tables, commit.now_ms, max(op.limit, 0))
    job_count = removed_jobs.prune(commit.tables, commit.head.forgotten_ms, max(op.limit, 0))
    return OpResult("done", detail={"forgotten": max(count, job_count, id_count)})


def _refuse(_: Commit, op: Refuse) -> OpResult:
    return OpResult("refused", op.code, detail={STORED_PROBLEM: op.problem})


def _reserve_key(_commit: Commit, _op: ReserveKey) -> OpResult:
    return OpResult("done")


CHANGES: Final[Handlers] = {Refuse: _refuse, ReserveKey: _reserve_key}
"""Their only effect is the result that `apply_once` stores."""
