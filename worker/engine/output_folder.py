"""The on-disk layout of job output: one directory per day, containing one per attempt."""

import os
import re
import shutil
from collections.abc import Collection, Iterator
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

_TIMESTAMP_DIGITS: Final = 12  # a run ID starts with its scheduled time in milliseconds, as hex
_PART_NAME: Final = re.compile(r"(?P<stream>[a-z]+)(?:\.(?P<offset>[0-9]+))?")
_ATTEMPT_NAME: Final = re.compile(r"(?P<run_id>[\w-]{1,64})\.(?P<attempt>[0-9]{1,15})", re.ASCII)
_BLOCK_BYTES: Final = 512


class OutputLimits(NamedTuple):
    """The limits on the output of finished attempts. Directories count as files."""

    max_bytes: int = 1 << 30
    max_files: int = 100_000


class Usage(NamedTuple):
    """The disk space and inodes of an attempt's directory, and when a file in it was last written."""

    size: int
    files: int
    written_ms: int


def _relative_path(run_id: str, attempt: int) -> str:
    try:
        scheduled_ms = int(run_id.replace("-", "")[:_TIMESTAMP_DIGITS], 16)
        day = datetime.fromtimestamp(scheduled_ms / 1000, UTC).date().isoformat()
    except ValueError, OverflowError:
        day = "undated"
    return f"{day}/{run_id}.{attempt}"


class OutputFolder:
    """Locates, reads and deletes the output that keepers write."""

    def __init__(self, root: Path) -> None:
        self._root = root

    def directory(self, run_id: str, attempt: int) -> Path:
        """Return `ROOT/DATE/RUN_ID.ATTEMPT` without creating it. DATE comes from the run ID, or is "undated"."""
        return self._root / _relative_path(run_id, attempt)

    def read(self, run_id: str, attempt: int, stream: str, offset: int, max_bytes: int) -> tuple[int, bytes]:
        """Read from `offset`, skipping discarded bytes; return the actual start offset and the data.

        At the end of the output, the data is empty and the offset unchanged. The chunk continues into the next file,
        because a reader takes a short one for the end of the output, but never spans discarded bytes.
        """
        directory = self.directory(run_id, attempt)
        parts = self._list_parts(directory, stream)
        within = max((begin for begin in parts if begin <= offset), default=None)
        start, found = offset, b""
        for begin in sorted(begin for begin in parts if begin == within or begin > offset):
            if found and (begin != start + len(found) or len(found) == max_bytes):
                break
            with (
                suppress(FileNotFoundError),
                (directory / parts[begin]).open("rb") as file,
            ):  # may have been rotated away
                if offset - begin >= file.seek(0, os.SEEK_END):  # a seek far beyond the end fails
                    continue
                file.seek(max(0, offset - begin))
                start = start if found else max(begin, offset)
                found += file.read(max_bytes - len(found))
        return start if found else offset, found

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

    def attempts(self) -> Iterator[tuple[str, int]]:
        """Yield the run ID and attempt of each directory, in no order. Unreadable directories are skipped."""
        for day in self._root.glob("*"):
            with suppress(OSError), os.scandir(day) as entries:
                names = (_ATTEMPT_NAME.fullmatch(entry.name) for entry in entries)
                yield from ((name["run_id"], int(name["attempt"])) for name in names if name is not None)

    def written_ms(self, run_id: str, attempt: int) -> int:
        """Return when a file of an attempt was last written; 0 if it has none. Changes nothing."""
        with suppress(OSError), os.scandir(self.directory(run_id, attempt)) as entries:
            return max((each.stat(follow_symlinks=False).st_mtime_ns for each in entries), default=0) // 1_000_000
        return 0

    def trim(self, run_id: str, attempt: int, unneeded: Collection[str]) -> Usage | None:
        """Delete the named files of a finished attempt and measure the rest; None, and no directory, if none is left."""
        directory, kept = f"{self._root}/{_relative_path(run_id, attempt)}", []  # a Path costs more than finding none
        try:
            with os.scandir(directory) as entries:
                for entry in entries:
                    if entry.name in unneeded:
                        with suppress(OSError):
                            os.unlink(entry)  # noqa: PTH108 - not a Path
                    else:
                        kept.append(entry.stat(follow_symlinks=False))
            if not kept:
                self.delete(run_id, attempt)
                return None
            # Some file systems report blocks only once they are written back.
            size = sum(max(each.st_size, each.st_blocks * _BLOCK_BYTES) for each in (Path(directory).stat(), *kept))
        except OSError:
            return None
        return Usage(size, len(kept) + 1, max(each.st_mtime_ns for each in kept) // 1_000_000)

    def _list_parts(self, directory: Path, stream: str) -> dict[int, str]:
        """Return a stream's file names, such as `out` and `out.4096`, by start offset. Other files are ignored."""
        names = os.listdir(directory) if directory.exists() else []  # noqa: PTH208 - only names are needed
        parts = (_PART_NAME.fullmatch(name) for name in names)
        return {int(part["offset"] or 0): part[0] for part in parts if part is not None and part["stream"] == stream}
