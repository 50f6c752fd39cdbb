"""The compact form of old ledger rows whose final report was acknowledged.

Such a row must stay for as long as the cluster has its run. Its existence denies a second reservation of the attempt.
It also exposes a *rollback*: voters that were reverted to old data, and assign the attempt again under another
*binding* (the values that identify one assignment). The compact form keeps the fields that these checks read, and the
size of the output. It is decoded to a `LedgerRow` whose other fields are blank.

Releases before 0.4 ignore this table.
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
"""The columns of `SCHEMA`: run, attempt, body and checksum."""

_log = get_logger("worker.ledger")


class _Body(msgspec.Struct, array_like=True):
    """The stored fields. They are encoded by position, so their order is part of the stored format.

    Attributes:
        fingerprint: a checksum of the original binding.
        token: the fencing token of the consumed permit; None if this ledger consumed none.
        succeeded: None for a fenced row, which never launched and so has no outcome.
        loss: the outcome's `output_loss`. None stands for the long text of `EVICTED`.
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
        number: counts the passes, and selects which of the rows without output this one checks.
        after: the run ID and attempt that this pass has reached; None between passes.
    """

    number: int = 0
    started_ms: int = 0
    after: tuple[str, int] | None = None


def run_key(run_id: str) -> RunKey:
    """Return a run ID as it is stored: a UUID as 16 bytes, anything else unchanged."""
    # Only the canonical spelling matches, so decoding returns the same text and two IDs never share a key.
    if _UUID.fullmatch(run_id):
        return bytes.fromhex(run_id.replace("-", ""))
    return run_id


def consumed_binding(row: LedgerRow, claimed: Binding) -> Binding:
    """Return the binding of a row, for comparison with a new assignment's. A difference can prove a rollback."""
    # A compact row's binding is mostly blank, so even a redelivery of its own claim would differ and raise a false
    # alarm. The fingerprint recognizes that claim.
    if row.is_compact and row.fingerprint == _fingerprint(claimed):
        return claimed
    return row.binding


def encode(row: LedgerRow) -> Stored:
    """Encode a row that will never be reported again: the compact form lacks the fields of a report.

    Callers pass only acknowledged rows that are ended or fenced. No command makes such a row reportable again.
    """
    assert row.answer is not None, "only an acknowledged row is compacted"
    assert row.state in {RowState.ENDED, RowState.FENCED}, "a lost row may still get evidence"
    binding = row.binding
    # A row that is already compact has a blank binding, so its fingerprint cannot be computed again.
    fingerprint = _fingerprint(binding) if row.fingerprint is None else row.fingerprint
    body = _Body(
        generation=binding.generation,
        epoch=binding.epoch,
        fingerprint=fingerprint,
        kind=row.kind,
        token=row.token,
        succeeded=None,
        out_bytes=0,
        err_bytes=0,
        loss="",
    )
    if row.outcome is not None:
        body.succeeded = row.outcome.succeeded
        body.out_bytes, body.err_bytes = row.outcome.output_sizes
        body.loss = None if row.outcome.output_loss == EVICTED else row.outcome.output_loss
    run = run_key(binding.run_id)
    encoded = msgspec.msgpack.encode(body)
    return run, binding.attempt, encoded, _checksum(run, binding.attempt, encoded)


def decode_valid_rows(found: Iterable[Stored]) -> list[LedgerRow]:
    """Decode stored rows, logging and skipping corrupt ones.

    A corrupt row could give false evidence. A missing one gives none: it never counts as proof that nothing launched.
    """
    rows = []
    for run, attempt, body, checksum in found:
        # Corruption can also change a column's type.
        is_intact = isinstance(body, bytes) and checksum == _checksum(run, attempt, body)
        if not is_intact:
            _log.error("ignored a corrupt ledger row; its attempt is unknown", run_id=repr(run), attempt=attempt)
            continue
        run_id = str(UUID(bytes=run)) if isinstance(run, bytes) else run
        rows.append(_expand(run_id, attempt, msgspec.msgpack.decode(body, type=_Body)))
    return rows


def _expand(run_id: str, attempt: int, body: _Body) -> LedgerRow:
    """Rebuild a row. It is final and acknowledged, so its blank fields are never launched or reported.

    Pruning and the rollback check send the blank binding in a permit request, to learn what the cluster still knows.
    It matches no assignment, so it is never granted.
    """
    outcome = None
    if body.succeeded is not None:
        outcome = Outcome(
            succeeded=body.succeeded,
            reason=None,
            exit_code=None,
            ended_ms=0,
            output_sizes=(body.out_bytes, body.err_bytes),
            output_loss=EVICTED if body.loss is None else body.loss,
        )
    binding = Binding(
        run_id=run_id,
        attempt=attempt,
        generation=body.generation,
        epoch=body.epoch,
        cluster_id="",
        namespace="",
        schedule_id="",
        occurrence="",
        owner="",
        worker="",
        incarnation="",
        ledger="",
        digest="",
        authority="",
    )
    return LedgerRow(
        binding=binding,
        reservation="",
        reserved_ms=0,
        kind=body.kind,
        state=RowState.FENCED if outcome is None else RowState.ENDED,
        token=body.token,
        outcome=outcome,
        answer="recorded",  # only marks it as acknowledged; the real answer is not kept
        answered_ms=0,
        fingerprint=body.fingerprint,
    )


def _fingerprint(binding: Binding) -> int:
    """Return a checksum of a binding. A collision can miss a rollback, but the row still denies a second launch."""
    # This is stored. If the encoding of `Binding` changed, a redelivered claim would look like a rollback.
    return crc32(msgspec.msgpack.encode(binding))


def _checksum(run: RunKey, attempt: int, body: bytes) -> int:
    """Return a row's checksum. It covers the key, so that corruption cannot attach the body to another attempt."""
    key_checksum = crc32(f"{run!r}/{attempt}".encode(errors="replace"))
    return crc32(body, key_checksum) >> 1  # SQLite's integers are signed, so only 31 bits fit in four bytes
