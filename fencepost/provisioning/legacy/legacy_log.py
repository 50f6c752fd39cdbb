"""Applies log entries of release 0.0.1 that no voter's checkpoint contains yet.

Each command is translated and applied by the current state machine at cluster version 1. That machine has more checks
than the old one. If it rejects an operation that the old one may have accepted, the migration stops.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec

from fencepost.cluster.entry import REGULAR, Entry
from fencepost.errors import Failure
from fencepost.provisioning.legacy.legacy_disks import CATCH_UP
from fencepost.provisioning.legacy.legacy_tables import Row, TargetDigests, convert_spec
from fencepost.runner.checkpoint import ops
from fencepost.runner.checkpoint.apply.machine import Checkpoint
from fencepost.runner.checkpoint.ops.management_ops import AttestOp
from fencepost.runner.checkpoint.states.attempt_numbers import find_attempt
from fencepost.runner.checkpoint.tables import queries
from fencepost.worker.ledger.legacy import reports_live_processes
from fencepost.worker.protocol import CommandTarget

_REJECTED_BY_BOTH: Final = frozenset(
    {"disabled", "fenced", "frozen", "no_such_run", "no_such_schedule", "not_due", "schedule_deleted", "terminal"}
)
# In that release, attesting a single attempt also retired its worker's incarnation.
_RETIRE: Final = (
    "INSERT OR IGNORE INTO retired (worker, incarnation, at_ms, revision)"
    " SELECT worker, incarnation, head.now_ms, head.revision FROM attempts, head WHERE run_id = ? AND n = ?"
)


def replay(
    db: sqlite3.Connection,
    machine: Checkpoint,
    entries: Sequence[Entry],
    digests: TargetDigests,
    keys: set[tuple[str, str]],
) -> None:
    """Translate legacy log entries and apply them to converted tables, inside the caller's transaction.

    Skips commands with a stale epoch or revision. An attestation also retires the attempt's incarnation.

    Args:
        keys: principal and key of each request so far; updated in place.

    Raises:
        Failure: an entry cannot be read, or may have had another result in release 0.0.1.
    """
    for entry in entries:
        if not entry.command.startswith(REGULAR):
            continue  # a no-op or a disk replacement; every voter gets a new disk
        try:
            old = msgspec.msgpack.decode(entry.command[len(REGULAR) :], type=Row)
            command = msgspec.convert(old | {"ops": [_translate(db, op, digests) for op in old["ops"]]}, ops.Command)
        except (msgspec.MsgspecError, ValueError, KeyError, TypeError) as error:
            raise Failure(f"log entry {entry.index} cannot be converted ({error}); {CATCH_UP}") from error
        head = queries.head(db)
        if (command.expect_epoch, command.expect_revision) != (head.epoch, head.revision):
            continue  # the compare-and-set failed in that release too
        for op in command.ops:
            if isinstance(op, ops.Change) and (op.operation.principal, op.operation.key) not in keys:
                keys.add((op.operation.principal, op.operation.key))
                db.execute("DELETE FROM operations WHERE key = ?", (op.operation.key,))  # another principal's use
        results = machine.apply(db, ops.encode(command)).results
        machine.flush(db)
        for op, result in zip(command.ops, results, strict=True):
            if result.kind in {"refused", "denied"} and not result.again and result.reason not in _REJECTED_BY_BOTH:
                raise Failure(
                    f"no voter has applied log entry {entry.index}, and this release would reject it"
                    f" ({result.reason}); {CATCH_UP}"
                )
            if isinstance(op, AttestOp) and result.kind == "done":
                db.execute(_RETIRE, (op.run_id, op.attempt))
                machine.clear_caches()


def _translate(db: sqlite3.Connection, op: Row, digests: TargetDigests) -> Row:
    """Return a legacy operation in the current format, adding the targets of an `apply` to `digests`."""
    match op["type"]:
        case "apply":
            for spec in op["schedules"]:
                digests.add(msgspec.convert(spec["target"], CommandTarget))
            return op | {"schedules": [convert_spec(spec) for spec in op["schedules"]]}
        case "admit":
            return op | {"binding": op["binding"] | {"digest": digests.convert(op["binding"]["digest"])}}
        case "accept" | "finish" | "confirm_stopped" | "forfeit":
            return {"type": "report", "worker": op["worker"], "report": op | {"kind": op["type"]}}
        case "lose" if op["worker"] is not None:
            attempt = find_attempt(queries.attempts(db, op["run_id"]), op["attempt"])
            added = {
                "kind": "cannot_tell",
                "incarnation": "" if attempt is None else attempt.incarnation,
                "alive": reports_live_processes(op["evidence"]),
            }
            return {"type": "report", "worker": op["worker"], "report": op | added}
        case _:
            return op
