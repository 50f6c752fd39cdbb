"""The compact form of old settled rows: what prevents a second launch or proves a rollback, and nothing else.

It is decoded to a `LedgerRow` whose other fields are blank. Releases before 0.4 ignore its table.
"""

import re
from collections.abc import Iterable
from typing import Final
from uuid import UUID
from zlib import crc32

import msgspec

from fencepost.log import get_logger
from fencepost.worker.ledger.row import EVICTED, LedgerRow, RowState
from fencepost.worker.outcome import Outcome
from fencepost.worker.protocol import Binding
from fencepost.worker.protocol.slots import KindName

SCHEMA: Final = (
    "CREATE TABLE IF NOT EXISTS compact (run BLOB NOT NULL, attempt INTEGER NOT NULL, body BLOB NOT NULL,"
    " sum INTEGER NOT NULL, PRIMARY KEY (run, attempt)) WITHOUT ROWID"
)
PUT: Final = "INSERT OR REPLACE INTO compact VALUES (?, ?, ?, ?)"
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

RunKey = bytes | str
Stored = tuple[RunKey, int, bytes, int]

_log = get_logger("worker.ledger")


class _Body(msgspec.Struct, array_like=True):
    """The stored fields, by position.

    Attributes:
        succeeded: None for a fenced row.
        loss: the outcome's `output_loss`; None for `EVICTED`.
    """

    generation: int
    epoch: int
    fingerprint: int
    kind: KindName
    token: int | None
    succeeded: bool | None
    out_bytes: int
    err_bytes: int
    loss: str | None


class Sweep(msgspec.Struct, frozen=True):
    """The progress of the check whether the owner has pruned the runs of compact rows.

    Attributes:
        number: counts the passes.
        after: the run ID and attempt that this pass has reached; None between passes.
    """

    number: int = 0
    started_ms: int = 0
    after: tuple[str, int] | None = None


def run_key(run_id: str) -> RunKey:
    """Return a run ID as it is stored: a UUID as 16 bytes, anything else unchanged."""
    return bytes.fromhex(run_id.replace("-", "")) if _UUID.fullmatch(run_id) else run_id


def consumed_binding(row: LedgerRow, claimed: Binding) -> Binding:
    """Return a row's binding for comparison with a claim: for a compact row, `claimed` itself if they were equal."""
    return claimed if row.is_compact and row.fingerprint == _fingerprint(claimed) else row.binding


def encode(row: LedgerRow) -> Stored:
    """Encode an acknowledged row that is not lost."""
    assert row.answer is not None, "only a settled row is compacted"
    assert row.state in {RowState.ENDED, RowState.FENCED}, "a lost row may still get evidence"
    binding, outcome = row.binding, row.outcome
    fingerprint = _fingerprint(binding) if row.fingerprint is None else row.fingerprint
    succeeded = None if outcome is None else outcome.succeeded
    sizes, loss = ((0, 0), "") if outcome is None else (outcome.output_sizes, outcome.output_loss)
    kept = binding.generation, binding.epoch, fingerprint, row.kind, row.token, succeeded, *sizes
    run, body = run_key(binding.run_id), msgspec.msgpack.encode(_Body(*kept, None if loss == EVICTED else loss))
    return run, binding.attempt, body, _checksum(run, binding.attempt, body)


def decode_valid_rows(found: Iterable[Stored]) -> list[LedgerRow]:
    """Decode stored rows, logging and skipping those that fail their checksum."""
    rows = []
    for run, attempt, body, checksum in found:
        if isinstance(body, bytes) and checksum == _checksum(run, attempt, body):
            run_id = str(UUID(bytes=run)) if isinstance(run, bytes) else run
            rows.append(_expand(run_id, attempt, msgspec.msgpack.decode(body, type=_Body)))
        else:
            _log.error("ignored a corrupt ledger row; its attempt is unknown", run_id=repr(run), attempt=attempt)
    return rows


def _expand(run_id: str, attempt: int, body: _Body) -> LedgerRow:
    outcome = None
    if body.succeeded is not None:
        sizes, loss = (body.out_bytes, body.err_bytes), EVICTED if body.loss is None else body.loss
        outcome = Outcome(body.succeeded, None, None, 0, output_sizes=sizes, output_loss=loss)
    return LedgerRow(
        binding=Binding("", body.generation, "", "", "", run_id, attempt, "", body.epoch, "", "", "", "", ""),
        reservation="",
        reserved_ms=0,
        kind=body.kind,
        state=RowState.FENCED if outcome is None else RowState.ENDED,
        token=body.token,
        outcome=outcome,
        answer="recorded",
        answered_ms=0,
        fingerprint=body.fingerprint,
    )


def _fingerprint(binding: Binding) -> int:
    return crc32(msgspec.msgpack.encode(binding))


def _checksum(run: RunKey, attempt: int, body: bytes) -> int:
    return crc32(body, crc32(f"{run!r}/{attempt}".encode(errors="replace"))) >> 1  # fits four bytes in SQLite
