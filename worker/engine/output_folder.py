"""Where the output of all attempts stands on a worker's disk: a folder for each day, and in it one for each attempt."""

import os
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

_INSTANT_DIGITS: Final = 12  # of a run id: its instant in milliseconds (docs/reference/run-states.md, Run ids)


class OutputFolder:
    """The output that keepers write, as the worker finds, reads and deletes it."""

    def __init__(self, root: Path) -> None:
        """Keep everything below a folder, which keepers make."""
        self._root = root

    def place(self, run_id: str, attempt: int) -> Path:
        """Return the folder of an attempt."""
        try:
            instant_ms = int(run_id.replace("-", "")[:_INSTANT_DIGITS], 16)
            day = datetime.fromtimestamp(instant_ms / 1000, UTC).strftime("%Y-%m-%d")
        except (ValueError, OverflowError):
            day = "undated"
        return self._root / day / f"{run_id}.{attempt}"

    def read(self, run_id: str, attempt: int, stream: str, offset: int, most: int) -> tuple[int, bytes]:
        """Return output from an offset on, at most so much, and where it really begins: further on, if some was cut out.

        Nothing, at the same offset, if there is no more (yet).
        """
        place = self.place(run_id, attempt)
        parts = self._parts(place, stream)
        within = max((begin for begin in parts if begin <= offset), default=None)
        for begin in sorted(begin for begin in parts if begin == within or begin > offset):
            with suppress(FileNotFoundError), (place / parts[begin]).open("rb") as file:  # cut out since it was listed
                file.seek(max(0, offset - begin))
                found = file.read(most)
                if found:
                    return max(begin, offset), found
        return offset, b""

    def read_back(self, run_id: str, attempt: int, stream: str, end: int, most: int) -> tuple[int, bytes]:
        """Return output up to an offset, or up to its end if that comes before, and where it begins.

        At most so much, and nothing from before a place where something was cut out.
        """
        place = self.place(run_id, attempt)
        begins, found = end, b""
        for begin, name in sorted(self._parts(place, stream).items(), reverse=True):
            if begin >= begins or len(found) == most:
                continue
            with suppress(FileNotFoundError), (place / name).open("rb") as file:
                kept_to = begin + file.seek(0, os.SEEK_END)
                if found and kept_to < begins:
                    break
                until = min(begins, kept_to)
                begins = max(begin, until - most + len(found))
                file.seek(begins - begin)
                found = file.read(until - begins) + found
        return begins if found else 0, found

    def forget(self, run_id: str, attempt: int) -> None:
        """Delete the output of an attempt, and the folder of its day if that is empty then."""
        place = self.place(run_id, attempt)
        shutil.rmtree(place, ignore_errors=True)
        with suppress(OSError):
            place.parent.rmdir()

    def _parts(self, place: Path, stream: str) -> dict[int, str]:
        """Return the names of a stream's files, by where in it they begin."""
        names = os.listdir(place) if place.exists() else []  # noqa: PTH208 - their names are all that matters
        return {0 if name == stream else int(name.rpartition(".")[2]): name for name in names if _is_of(name, stream)}


def _is_of(name: str, stream: str) -> bool:
    return name.partition(".")[0] == stream
