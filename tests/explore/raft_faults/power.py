"""Power-failure model: any subset of unsynced writes and any prefix of directory changes may survive.

A file system may write pages of different files, and of one file, in any order; only a sync that returned says that
they are there. So what is lost is drawn for each file on its own: nothing, all, a tail cut at any byte, or any set of
pages or sectors, which leaves torn frames and holes. A file's length can be durable before its bytes, which then read
as zeros.
"""

import os
from collections.abc import Mapping
from pathlib import Path
from random import Random
from typing import Final

PAGE: Final = 4096
SECTOR: Final = 512
WAL_HEADER: Final = 32
Content = dict[str, bytes]  # of a folder, by name


class Inode:
    """A file's inode number and durable content."""

    def __init__(self, number: int, synced: bytes) -> None:
        self.number, self.synced = number, synced


class Folder:
    """Tracks the durable and cached contents of a voter's files."""

    def __init__(self, path: Path, names: tuple[str, ...]) -> None:
        """Track the named files, treating their current content as durable."""
        self._names = names
        self._paths = self._at(path)
        self._numbers: dict[str, int] = {}
        self._live: dict[str, Inode] = {}
        self._states: list[dict[str, Inode]] = []
        self._unsynced_headers: dict[str, bytes] = {}
        self._rescan()
        for name, inode in self._live.items():
            inode.synced = self._read(name)
        self.folder_synced()

    # ---- what was synced

    def file_synced(self, name: str) -> None:
        """Mark a file's current content, but not its directory entry, as durable."""
        if name not in self._live:
            self._rescan()
        if name in self._live:
            self._live[name].synced = self._read(name)

    def named_and_synced(self, name: str) -> None:
        """Mark a file's content and directory entry as durable, as SQLite does on its first sync."""
        self.file_synced(name)
        if name in self._live and len(self._states) > 1:
            self._states = [{**state, name: self._live[name]} for state in self._states]

    def wal_restarted(self, name: str, *, syncs: bool = True) -> bool:
        """Record any restart of a WAL by a commit, which syncs the new header if it `syncs`; return whether it did."""
        if name not in self._live:
            self._rescan()
        header = self._read(name, WAL_HEADER)
        if not syncs:
            self._unsynced_headers[name] = header
        if header in {self._live[name].synced[:WAL_HEADER], self._unsynced_headers.get(name)}:
            return False
        self._live[name].synced = header  # the remaining frames have the old salt and are ignored
        return True

    def folder_synced(self) -> None:
        """Mark the current directory entries as durable."""
        self._rescan()
        self._states = [self._live]

    def renamed_or_removed(self) -> None:
        """Record a directory change, which a power loss may undo."""
        self._rescan()

    # ---- crash images

    def now(self) -> Content:
        """Return what a process that starts now would see: the page cache survives kill -9."""
        self._rescan()
        return {name: self._read(name) for name in self._live}

    def durable(self) -> Content:
        """Return the contents after a worst-case power failure."""
        return {name: inode.synced for name, inode in self._states[0].items()}

    def lengths_only(self) -> Content:
        """Return the contents after a power failure that keeps every file's length, but only its synced bytes."""
        now = self.now()
        return {name: inode.synced[: len(now[name])].ljust(len(now[name]), b"\0") for name, inode in self._live.items()}

    def after_power_loss(self, random: Random) -> Content:
        """Return the contents after a random power failure."""
        self._rescan()
        now = {self._live[name].number: self._read(name) for name in self._live}
        names = random.choice(self._states)
        return {
            name: torn_write(random, inode.synced, now.get(inode.number, inode.synced)) for name, inode in names.items()
        }

    def moved_to(self, path: Path, *, survived: bool) -> None:
        """Track the files at a new path. With `survived`, unsynced data remains in the page cache."""
        was, states = self._live, self._states
        self._paths = self._at(path)
        self._numbers, self._live, self._states = {}, {}, []
        self._rescan()
        if not survived:
            for name, inode in self._live.items():
                inode.synced = self._read(name)
            self.folder_synced()
            return
        for inode in {each for state in states for each in state.values()}:
            inode.number = 0  # unless it is one of those that have moved, nothing but its synced bytes is left
        for name, inode in self._live.items():
            was[name].number = inode.number
        self._live = {name: was[name] for name in self._live}
        self._states = states if states[-1] == self._live else [*states, self._live]

    def _rescan(self) -> None:
        """Stat the files, and append a directory state if any name now has a different inode."""
        numbers = {name: self._inode_number(place) for name, place in self._paths.items()}
        if numbers == self._numbers:
            return
        self._numbers = numbers
        known = {inode.number: inode for inode in self._live.values()}
        live = {name: known.get(number) or Inode(number, b"") for name, number in numbers.items() if number}
        self._live = live
        self._states.append(live)

    def _inode_number(self, path: str) -> int:
        """Return a file's inode number, or 0 if it is missing."""
        try:
            return os.stat(path).st_ino  # noqa: PTH116 - looked at after every commit of a long fuzz
        except FileNotFoundError:
            return 0

    def _read(self, name: str, size: int = -1) -> bytes:
        with open(self._paths[name], "rb") as file:  # noqa: PTH123 - as above
            return file.read(size)

    def _at(self, path: Path) -> dict[str, str]:
        """Return the path of each tracked file in a folder."""
        return {name: str(path / name) for name in self._names}


def write_out(content: Mapping[str, bytes], folder: Path) -> None:
    folder.mkdir(parents=True)
    for name, each in content.items():
        (folder / name).write_bytes(each)


def torn_write(random: Random, before: bytes, after: bytes) -> bytes:
    """Return a random partially written state between `before` and `after`."""
    if not after or before == after:
        return random.choice((before, after))  # a file is emptied as a whole, or not at all
    match random.randrange(6):
        case 0:
            return before
        case 1:
            return after
        case 2:
            return up_to(random.randint(0, len(after)), before, after)
        case 3:
            return zero_filled(random.randint(min(len(before), len(after)), len(after)), after)
        case kind:
            return _pieces(random, before, after, PAGE if kind == 4 else SECTOR)


def up_to(offset: int, before: bytes, after: bytes) -> bytes:
    """Return the file with only the writes before offset `offset` applied."""
    return after[:offset] + before[offset:]


def zero_filled(offset: int, written: bytes) -> bytes:
    """Return a file whose length is durable, but whose bytes are durable only before `offset`."""
    return written[:offset].ljust(len(written), b"\0")


def _pieces(random: Random, before: bytes, after: bytes, size: int) -> bytes:
    """Return a file with the old or new length, in which each block of `size` bytes is randomly old or new."""
    length = random.choice((len(before), len(after)))
    mixed = bytearray(length)
    for start in range(0, length, size):
        source = random.choice((before, after))
        piece = source[start : start + size][: length - start]
        mixed[start : start + len(piece)] = piece  # what was never written reads as zeros
    return bytes(mixed)
