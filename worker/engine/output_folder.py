"""The on-disk layout of job output: one directory per day, containing one per attempt."""

import os
import re
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

_TIMESTAMP_DIGITS: Final = 12  # a run ID starts with its scheduled time in milliseconds, as hex
_PART_NAME: Final = re.compile(r"(?P<stream>[a-z]+)(?:\.(?P<offset>[0-9]+))?")


class OutputFolder:
    """Locates, reads and deletes the output that keepers write."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def directory(self, run_id: str, attempt: int) -> Path:
        """Return `ROOT/DATE/RUN_ID.ATTEMPT` without creating it. DATE comes from the run ID, or is "undated"."""
        try:
            scheduled_ms = int(run_id.replace("-", "")[:_TIMESTAMP_DIGITS], 16)
            day = datetime.fromtimestamp(scheduled_ms / 1000, UTC).strftime("%Y-%m-%d")
        except (ValueError, OverflowError):
            day = "undated"
        return self._root / day / f"{run_id}.{attempt}"

    def read(self, run_id: str, attempt: int, stream: str, offset: int, max_bytes: int) -> tuple[int, bytes]:
        """Read from `offset`, skipping discarded bytes; return the actual start offset and the data.

        At the end of the output, the data is empty and the offset unchanged.
        """
        directory = self.directory(run_id, attempt)
        parts = self._list_parts(directory, stream)
        within = max((begin for begin in parts if begin <= offset), default=None)
        for begin in sorted(begin for begin in parts if begin == within or begin > offset):
            with (
                suppress(FileNotFoundError),
                (directory / parts[begin]).open("rb") as file,
            ):  # may have been rotated away
                if offset - begin >= file.seek(0, os.SEEK_END):  # a seek far beyond the end fails
                    continue
                file.seek(max(0, offset - begin))
                found = file.read(max_bytes)
                if found:
                    return max(begin, offset), found
        return offset, b""

    def read_backward(self, run_id: str, attempt: int, stream: str, end: int, max_bytes: int) -> tuple[int, bytes]:
        """Read the chunk that ends at `end`, or at the end of the output; return its start offset and the data.

        The chunk never spans discarded bytes.
        """
        directory = self.directory(run_id, attempt)
        start, found = end, b""
        for begin, name in sorted(self._list_parts(directory, stream).items(), reverse=True):
            if begin >= start or len(found) == max_bytes:
                continue
            with suppress(FileNotFoundError), (directory / name).open("rb") as file:
                part_end = begin + file.seek(0, os.SEEK_END)
                if found and part_end < start:
                    break
                until = min(start, part_end)
                start = max(begin, until - max_bytes + len(found))
                file.seek(start - begin)
                found = file.read(until - start) + found
        return start if found else 0, found

    def delete(self, run_id: str, attempt: int) -> None:
        """Delete an attempt's output, and the day's directory if it becomes empty."""
        directory = self.directory(run_id, attempt)
        shutil.rmtree(directory, ignore_errors=True)
        with suppress(OSError):
            directory.parent.rmdir()

    def _list_parts(self, directory: Path, stream: str) -> dict[int, str]:
        """Return a stream's file names, such as `out` and `out.4096`, by start offset. Other files are ignored."""
        names = os.listdir(directory) if directory.exists() else []  # noqa: PTH208 - only names are needed
        parts = (_PART_NAME.fullmatch(name) for name in names)
        return {int(part["offset"] or 0): part[0] for part in parts if part is not None and part["stream"] == stream}
