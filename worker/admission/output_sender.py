"""Answers the owner's requests for job output. The reader repeats a request whose response is lost."""

import asyncio
from base64 import b64encode
from collections.abc import Awaitable, Callable, Collection, Sequence
from typing import Final

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.engine.base import HostEngine
from fencepost.worker.engine.linux.host import boot_id
from fencepost.worker.engine.output import MERGED_STDERR
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import LedgerRow, RowState
from fencepost.worker.protocol import LARGEST, MAX_PIECE_BYTES, VERSION, OutputPiece, Outputs, OutputWanted
from fencepost.worker.protocol.kinds import TARGET_KINDS

_MAX_LOSS_CHARS: Final = 500
_KINDS_WITH_OUTPUT: Final = frozenset(kind for kind, row in TARGET_KINDS.items() if row.has_exit_code)

_log = get_logger("worker.output")


class OutputSender:
    """Reads stored output from the engine and sends it to the owner."""

    def __init__(
        self,
        ledger: Ledger,
        engine: HostEngine,
        admission: Admission,
        incarnation: Incarnation,
        refresh: Callable[[Key], Awaitable[str]] | None = None,
    ) -> None:
        """`refresh` downloads the latest stdout of an attempt that runs elsewhere, and returns any loss."""
        self._refresh = refresh
        self._ledger = ledger
        self._engine = engine
        self._admission = admission
        self._incarnation = incarnation

    async def send(self, wanted: Sequence[OutputWanted], live: Collection[Key]) -> None:
        """Refresh remote logs and send one chunk per request; a failed read or send is only logged.

        Chunks of attempts in `live` are marked as possibly growing.
        """
        losses: dict[Key, str] = {}
        if self._refresh is not None:
            keys = {(each.run_id, each.attempt) for each in wanted if each.stream == "out"}
            losses = dict(zip(keys, await asyncio.gather(*map(self._refresh, keys)), strict=True))
        chunks = []
        for each in wanted:
            key = (each.run_id, each.attempt)
            try:
                chunks.append(self._read_chunk(each, losses.get(key, ""), may_grow=key in live))
            except OSError as fault:  # left unanswered, because an empty chunk would mean that the output ends here
                _log.warning("output_unreadable", run_id=each.run_id, attempt=each.attempt, why=str(fault))
        if not chunks:
            return
        lineage = (self._incarnation.lineage.cluster_id, self._incarnation.lineage.generation)
        try:
            await self._admission.outputs(Outputs(VERSION, self._incarnation.next_number(), chunks, *lineage))
        except RequestFailed as fault:
            _log.debug("request_failed", why=str(fault))

    def _read_chunk(self, wanted: OutputWanted, download_loss: str, *, may_grow: bool) -> OutputPiece:
        """Read the requested output as base64, noting any loss and whether this worker knows the attempt at all."""
        key = (wanted.run_id, wanted.attempt)
        row = self._ledger.row(*key)
        outcome = None if row is None else row.outcome
        loss = download_loss or (self._engine.output_loss(*key) if outcome is None else outcome.output_loss)
        try:
            offset, data = self._engine.read_output(
                *key, wanted.stream, wanted.offset, MAX_PIECE_BYTES, back=wanted.back
            )
        except OSError:
            if not loss:
                raise
            offset, data = 0 if wanted.back else wanted.offset, b""  # a directory that it cannot write or read
        if row is not None and not may_grow:
            loss = loss or self._later_loss(wanted, row)
        if row is not None and row.kind == "pod" and wanted.stream == "err":
            loss = MERGED_STDERR
        is_known = bool(data) or row is not None
        return OutputPiece(
            wanted.id, offset, b64encode(data).decode("ascii"), may_grow, is_known, loss[:_MAX_LOSS_CHARS]
        )

    def _later_loss(self, wanted: OutputWanted, row: LedgerRow) -> str:
        """Return why the files of an attempt that is no longer running are, or may be, shorter than its stream."""
        if row.outcome is None:
            is_unknown = row.state is RowState.LOST and row.kind in _KINDS_WITH_OUTPUT
            return "the worker lost track of the attempt, so output may be missing" if is_unknown else ""
        size = row.outcome.output_sizes[wanted.stream == "err"]
        start, last = self._engine.read_output(wanted.run_id, wanted.attempt, wanted.stream, LARGEST, 1, back=True)
        missing = size - start - len(last)
        if missing > 0:
            return f"{missing} bytes of std{wanted.stream} are no longer on the worker's disk"
        # Output is never synced, so its length can outlive its bytes. A job may also have printed the zeros.
        if last == b"\0" and (row.host is None or row.host.boot != boot_id()):
            return f"std{wanted.stream} ends in zeros, which a power failure can leave in place of output"
        return ""
