"""Answers the owner's requests for job output. The reader repeats a request whose response is lost."""

import asyncio
from base64 import b64encode
from collections.abc import Awaitable, Callable, Collection, Sequence

from fencepost.log import get_logger
from fencepost.worker.admission.client import Admission, RequestFailed
from fencepost.worker.engine.base import HostEngine
from fencepost.worker.ledger.incarnation import Incarnation
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.protocol import MAX_PIECE_BYTES, VERSION, OutputPiece, Outputs, OutputWanted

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
        """`refresh` downloads the latest stdout of an attempt that runs elsewhere."""
        self._refresh = refresh
        self._ledger = ledger
        self._engine = engine
        self._admission = admission
        self._incarnation = incarnation

    async def send(self, wanted: Sequence[OutputWanted], live: Collection[Key]) -> None:
        """Refresh remote logs and send one chunk per request; a failed read or send is only logged.

        Chunks of attempts in `live` are marked as possibly growing.
        """
        if self._refresh is not None:
            keys = {(each.run_id, each.attempt) for each in wanted if each.stream == "out"}
            await asyncio.gather(*map(self._refresh, keys))
        chunks = []
        for each in wanted:
            try:
                chunks.append(self._read_chunk(each, may_grow=(each.run_id, each.attempt) in live))
            except OSError as fault:  # left unanswered, because an empty chunk would mean that the output ends here
                _log.warning("output_unreadable", run_id=each.run_id, attempt=each.attempt, why=str(fault))
        if not chunks:
            return
        lineage = (self._incarnation.lineage.cluster_id, self._incarnation.lineage.generation)
        try:
            await self._admission.outputs(Outputs(VERSION, self._incarnation.next_number(), chunks, *lineage))
        except RequestFailed as fault:
            _log.debug("request_failed", why=str(fault))

    def _read_chunk(self, wanted: OutputWanted, *, may_grow: bool) -> OutputPiece:
        """Read the requested output as base64, noting whether this worker knows the attempt at all."""
        offset, data = self._engine.read_output(
            wanted.run_id, wanted.attempt, wanted.stream, wanted.offset, MAX_PIECE_BYTES, back=wanted.back
        )
        is_known = bool(data) or self._ledger.row(wanted.run_id, wanted.attempt) is not None
        return OutputPiece(wanted.id, offset, b64encode(data).decode("ascii"), may_grow, is_known)
