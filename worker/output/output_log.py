"""Copies job output and results to the worker's log as JSON lines (`log_output = true`).

A thread follows the files that keepers write, which are already masked. Jobs never wait for it: a slow consumer only
makes it fall behind. A cursor file per attempt lets the next incarnation resume, possibly repeating a few lines.
"""

import asyncio
import threading
from codecs import utf_8_decode
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Final

import msgspec

from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.ledger.ledger import Key, Ledger
from fencepost.worker.ledger.row import RowState
from fencepost.worker.output.log_sink import MAX_LINE_BYTES, LogSink, SinkClosed
from fencepost.worker.ports import Clock
from fencepost.worker.protocol import Claim, Count, Ordinal
from fencepost.worker.protocol.slots import MAX_SLOTS

MAX_BACKLOG: Final = 2 * MAX_SLOTS
"""While this many attempts are running or waiting to be logged, further ones are only counted."""
FLUSH_S: Final = 2.0
_STDERR: Final = 2
_CHUNK_BYTES: Final = 64 * 1024
_POLL_S: Final = 0.1
_POLL_S_PER_JOB: Final = 0.002  # bounds the CPU spent on many silent commands

Fields = dict[str, object]


class _Cursor(msgspec.Struct):
    """The content of a cursor file. `offsets` holds the number of bytes logged from each stream."""

    namespace: str
    schedule: str
    run_id: Annotated[str, msgspec.Meta(pattern=r"^[\w-]{1,64}\Z")]
    attempt: Ordinal
    offsets: dict[str, Count]


@dataclass(slots=True)
class _Entry:
    """An attempt that is not fully logged.

    Attributes:
        unterminated: the bytes read beyond each stream's offset, which do not yet form a line.
        result: None while the attempt runs; empty if it has no result to log.
        sizes: the final length of each stream, if known.
    """

    cursor: _Cursor
    unterminated: dict[str, bytes] = field(default_factory=dict)
    result: Fields | None = None
    sizes: dict[str, int] = field(default_factory=dict)


class OutputLog:
    """Logs the output of a worker's attempts. Call its public methods from the event loop."""

    def __init__(self, data_dir: Path, ledger: Ledger, clock: Clock, fd: int = _STDERR) -> None:
        """Prepare to copy job output from `data_dir` to `fd`. The thread is not started until `start`."""
        self._cursors = data_dir / "log-cursors"
        self._output = OutputFolder(data_dir / "output")
        self._ledger = ledger
        self._clock = clock
        self._sink = LogSink(fd)
        self._entries: dict[Key, _Entry] = {}
        self._dropped = 0
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._run, name="fencepost-output-log", daemon=True)

    def start(self, live: Collection[Key]) -> None:
        """Resume from stored cursors and start the thread. Attempts that are not in `live` have finished.

        Unreadable cursor files are deleted and counted as dropped.
        """
        for path in sorted(self._cursors.glob("*.json")):
            try:
                cursor = msgspec.json.decode(path.read_bytes(), type=_Cursor)
            except OSError, ValueError, RecursionError, msgspec.MsgspecError:  # power loss can corrupt a cursor
                self._dropped += 1
                with suppress(OSError):
                    path.unlink()
                continue
            key = cursor.run_id, cursor.attempt
            self._entries[key] = _Entry(cursor)
            if key not in live:
                self.finish(key)
        self._thread.start()

    def follow(self, claim: Claim) -> None:
        """Save a cursor and start logging an attempt before its launch; at `MAX_BACKLOG`, count it as dropped."""
        if len(self._entries) >= MAX_BACKLOG:
            self._dropped += 1
            return
        key = claim.binding.run_id, claim.binding.attempt
        row = self._ledger.row(*key)
        offsets = {"out": 0, "err": 0} if row is not None and row.kind == "command" else {}  # or an isolated task
        cursor = _Cursor(claim.binding.namespace, claim.schedule, *key, offsets)
        self._save_cursor(cursor)
        self._entries[key] = _Entry(cursor)

    def finish(self, key: Key) -> None:
        """Queue an attempt's result from the ledger, to be logged after its remaining output."""
        entry, row = self._entries.get(key), self._ledger.row(*key)
        if entry is None:
            return
        if row is not None and (outcome := row.outcome) is not None:
            entry.sizes = dict(zip(("out", "err"), outcome.output_sizes, strict=True))
            entry.result = {
                "outcome": "succeeded" if outcome.succeeded else "unknown" if outcome.is_interrupted else "failed",
                "reason": outcome.reason,
                "exit_code": outcome.exit_code,
                "http_status": outcome.http_status,
                "message": "\n".join(filter(None, (outcome.evidence, outcome.tail))),
            }
        elif row is not None and row.state is RowState.LOST:
            entry.result = {"outcome": "unknown", "message": row.evidence}
        else:
            entry.result = {}

    async def close(self) -> None:
        """Give the thread `FLUSH_S` to catch up, and leave the rest to the next incarnation."""
        self._closing.set()
        try:
            await asyncio.to_thread(self._thread.join, FLUSH_S)
        finally:
            self._sink.close()

    def _run(self) -> None:
        """Log one chunk of each attempt in turn, and the number of dropped attempts, until closed; sleep when idle."""
        reported = 0
        with suppress(SinkClosed):
            while True:
                is_closing, entries, progressed = self._closing.is_set(), self._entries.copy(), False
                if dropped := self._dropped - reported:
                    self._sink.write(_encode_lines(self._build_event("job_output_dropped", None, attempts=dropped)))
                    reported += dropped
                for key, entry in entries.items():
                    with suppress(OSError):  # out of descriptors, for example; retried in the next round
                        progressed |= self._log_progress(key, entry)
                if not progressed:
                    if is_closing:
                        return
                    followed = sum(bool(each.cursor.offsets) for each in entries.values())
                    self._closing.wait(max(_POLL_S, followed * _POLL_S_PER_JOB))

    def _log_progress(self, key: Key, entry: _Entry) -> bool:
        """Log new output, save the cursor and return True; else, if finished, log the result and delete the cursor."""
        result, cursor = entry.result, entry.cursor  # read first: once there is a result, the files are complete
        progress = [self._log_chunk(entry, stream, is_complete=result is not None) for stream in cursor.offsets]
        if any(progress):
            self._save_cursor(cursor)
        elif result is not None:
            if result:
                self._sink.write(_encode_lines(self._build_event("job_finished", cursor, **result)))
            del self._entries[key]
            self._cursor_path(cursor).unlink(missing_ok=True)
        return any(progress)

    def _log_chunk(self, entry: _Entry, stream: str, *, is_complete: bool) -> bool:
        """Log one chunk's complete lines and any gap, advancing the cursor; return whether any data was read."""
        cursor, held = entry.cursor, entry.unterminated.get(stream, b"")
        offset = cursor.offsets[stream] + len(held)
        start, data = self._output.read(cursor.run_id, cursor.attempt, stream, offset, _CHUNK_BYTES)
        if not data and not is_complete:
            return False
        if not data:  # the rest may have been evicted
            start = max(start, entry.sizes.get(stream, 0))
        fields = self._build_event("job_output", cursor, stream=f"std{stream}")
        if held and (start > offset or not data):
            self._sink.write(_encode_lines(fields | {"message": held.decode(errors="replace")}))
            held = b""
        if start > offset:
            self._sink.write(_encode_lines(fields | {"event": "job_output_dropped", "bytes": start - offset}))
        *lines, held = (held + data).split(b"\n")
        self._sink.write(
            part for line in lines for part in _encode_lines(fields | {"message": line.decode(errors="replace")})
        )
        if len(held) >= _CHUNK_BYTES:
            text, consumed = utf_8_decode(held, "replace")  # leaves an incomplete last character
            self._sink.write(_encode_lines(fields | {"message": text, "partial": True}))
            held = held[consumed:]
        entry.unterminated[stream], cursor.offsets[stream] = held, start + len(data) - len(held)
        return bool(data)

    def _build_event(self, event: str, cursor: _Cursor | None, **extra: object) -> Fields:
        """Return a log event with the timestamp, the worker and the attempt's labels."""
        at = datetime.fromtimestamp(self._clock.wall_ms() / 1000, UTC)
        names = () if cursor is None else ("namespace", "schedule", "run_id", "attempt")
        labels = {name: getattr(cursor, name) for name in names}
        return {"event": event, "level": "info", "at": at, "worker": self._ledger.worker, **labels, **extra}

    def _cursor_path(self, cursor: _Cursor) -> Path:
        """Return the file in which the cursor is saved."""
        return self._cursors / f"{cursor.run_id}.{cursor.attempt}.json"

    def _save_cursor(self, cursor: _Cursor) -> None:
        """Replace a cursor file atomically. A failure only affects where the next incarnation resumes."""
        with suppress(OSError):
            self._cursors.mkdir(mode=0o700, exist_ok=True)
            temporary = self._cursor_path(cursor).with_suffix(".tmp")
            temporary.write_bytes(msgspec.json.encode(cursor))
            temporary.replace(self._cursor_path(cursor))


def _encode_lines(fields: Fields) -> Iterator[bytes]:
    """Yield an event as JSON lines. A long message is split, and every part but the last is marked `partial`."""
    line, message = msgspec.json.encode(fields) + b"\n", str(fields.get("message", ""))
    middle = len(message) // 2
    if len(line) <= MAX_LINE_BYTES or not middle:
        yield line
    else:
        yield from _encode_lines(fields | {"message": message[:middle], "partial": True})
        yield from _encode_lines(fields | {"message": message[middle:]})
