"""The stored copy of a pod's logs, and the position in each container's log that a restarted worker resumes from."""

import os
from contextlib import closing, suppress
from datetime import MAXYEAR, MINYEAR, datetime, timedelta
from typing import Final

import msgspec
from msgspec import Struct

from fencepost.log import get_logger
from fencepost.worker.engine.output import LAST_BYTES, BoundedOutput, tail_text
from fencepost.worker.engine.output_folder import OutputFolder
from fencepost.worker.engine.pods.model import AttemptKey

_MISSING_NOTE: Final = b"fencepost: the pod's log may be missing; empty output does not mean that the job did not run\n"

_log = get_logger("worker.pods")


class Position(Struct, frozen=True):
    """How much of a container's log was copied: `count` lines, starting at the first with the `newest` timestamp.

    Timestamps survive rotation, unlike offsets. They can repeat, and stdout and stderr can interleave out of order.
    """

    newest: datetime
    count: int


class Cursor:
    """Picks the new lines out of one response, which starts at `since` and so repeats some that were copied."""

    def __init__(self, position: Position | None) -> None:
        self._newest = None if position is None else position.newest
        self._count = self._repeats = 0 if position is None else position.count
        self.since = None if position is None else position.newest - timedelta(seconds=1)
        self.is_continuous = position is None
        """False until the response has repeated the last copied lines, which it cannot do after a rotation."""

    @property
    def position(self) -> Position | None:
        """The position after the accepted lines."""
        return None if self._newest is None else Position(self._newest, self._count)

    def accept(self, written: datetime) -> bool:
        """Advance past a line with this timestamp, and return whether it is new."""
        if self._newest is None or written > self._newest:
            self._newest, self._count, self._repeats = written, 1, 0
            return True
        if not self._repeats:
            self._count += 1
            return True
        self.is_continuous |= written == self._newest
        if self.is_continuous:
            self._repeats -= 1
        return False


class _Progress(Struct):
    size: int = 0
    positions: dict[str, Position] = {}
    has_gap: bool = False


class LogCopy:
    """An attempt's stdout files. No file stays open, because a worker may have thousands of pods.

    Attributes:
        error: why output could not be stored; empty if all of it could.
    """

    def __init__(self, folder: OutputFolder, key: AttemptKey) -> None:
        """Resume an earlier incarnation's copy if it is intact. Otherwise the first line replaces it."""
        self._folder, self._key, self._directory = folder, key, folder.directory(*key)
        self.progress, self.error, self._last = _Progress(), "", b""
        with suppress(OSError, ValueError, msgspec.MsgspecError):
            saved = msgspec.json.decode(
                (self._directory / "progress.json").read_bytes().partition(b"\n")[0], type=_Progress
            )
            start, last = folder.read_backward(*key, "out", saved.size, LAST_BYTES)
            positions = saved.positions.values()
            is_valid = positions and all(each.count > 0 and is_valid_timestamp(each.newest) for each in positions)
            is_zero_filled = last.endswith(b"\0")  # a power loss kept the file's length, but not its last bytes
            if is_valid and start + len(last) == saved.size and not is_zero_filled:
                self.progress, self._last = saved, last

    @property
    def tail(self) -> str:
        """The end of what was copied."""
        return tail_text(self._last)

    def append(self, container: str, text: bytes, position: Position) -> None:
        """Store a container's lines and then its position. After a crash between the two, they are overwritten."""
        progress = self.progress
        if not progress.positions:
            self._folder.delete(*self._key)
        if not self.error:
            with closing(BoundedOutput(str(self._directory / "out"), start=progress.size)) as output:
                output.write(text)
            self.error = output.error
            if self.error:
                _log.warning("output_not_stored", run_id=self._key[0], attempt=self._key[1], why=self.error)
        self._last = (self._last + text[-LAST_BYTES:])[-LAST_BYTES:]
        progress.size += len(text)
        progress.positions[container] = position
        self._save_progress()

    def record_gap(self) -> None:
        """Remember that lines may have been rotated away before they were copied."""
        if not self.progress.has_gap:
            self.progress.has_gap = True
            self._save_progress()

    def warn_if_empty(self) -> None:
        """If no line was copied, write a warning as the attempt's stderr. The first copied line removes it."""
        if not self.progress.positions:
            with closing(BoundedOutput(str(self._directory / "err"))) as stderr:
                stderr.write(_MISSING_NOTE)

    def _save_progress(self) -> None:
        """Overwrite the file's first line in one write. If that fails, the next incarnation copies more again."""
        if not self.error:
            with suppress(OSError):
                handle = os.open(self._directory / "progress.json", os.O_WRONLY | os.O_CREAT, 0o600)
                try:
                    os.write(handle, msgspec.json.encode(self.progress) + b"\n")
                finally:
                    os.close(handle)


def is_valid_timestamp(time: datetime) -> bool:
    """Return whether a timestamp can be compared with others and converted to UTC."""
    return time.tzinfo is not None and MINYEAR < time.year < MAXYEAR
